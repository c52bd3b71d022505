//! `cargo xtask compare`: servers under the same load and the same faults, and one page about it.

mod aftermath;
mod contender;
mod csv;
mod faults;
mod page;
mod parts;
mod plan;
mod results;
#[cfg(test)]
mod sample;
mod servers;
mod steady;
mod summary;
mod tables;
mod trial;

use std::fs;
use std::path::{self, Path, PathBuf};

use anyhow::{Context, Result};
use quorate_load::raw::{self, Machine};
use tempfile::TempDir;
use tokio::time::Instant;

use self::contender::Contender;
pub(crate) use self::plan::Args;
use self::plan::{Peer, Plan};
use self::results::{About, Results};
use self::servers::Programs;
use crate::report::console::{Console, Tone};
use crate::workspace::{self, Profile, command_line};

/// Compares servers. Returns `true` if every policy kept its promises.
pub(crate) async fn run(args: &Args, console: Console) -> Result<bool> {
    let out = args
        .out
        .clone()
        .unwrap_or_else(|| workspace::root().join("target/compare"));
    if args.redraw {
        let results = Results::load(&out)?;
        return conclude(&results, &out, console);
    }
    let plan = Plan::new(args)?;
    fs::create_dir_all(&out).with_context(|| format!("cannot create {}", out.display()))?;
    let out = out.canonicalize()?;
    let (contenders, skipped) = contenders(&plan, args);
    for line in &skipped {
        println!("{line}");
    }
    let programs = programs(args, &contenders).await?;
    // Beside the results, so that it is on a disk and not in memory.
    let dir =
        TempDir::with_prefix_in("data-", &out).context("cannot create a directory for data")?;
    announce(&plan, &contenders, console);
    let results = measure(&plan, contenders, skipped, &programs, dir.path(), console).await;
    if results.is_err() {
        println!("data and logs are kept in {}", dir.keep().display());
    }
    let results = results?;
    results.save(&out)?;
    conclude(&results, &out, console)
}

/// Returns the contenders that can be compared on this host, and the reasons why others cannot.
fn contenders(plan: &Plan, args: &Args) -> (Vec<Contender>, Vec<String>) {
    let mut contenders: Vec<_> = plan
        .policies
        .iter()
        .map(|&policy| Contender::Quorate(policy))
        .collect();
    let mut skipped = Vec::new();
    let mut add = |program, contender: fn(String) -> Contender| match servers::version(program) {
        Ok(version) => contenders.push(contender(version)),
        Err(why) => skipped.push(why),
    };
    for &peer in &plan.peers {
        match peer {
            Peer::Etcd => add(&args.etcd, Contender::Etcd),
            Peer::Redis => add(&args.redis, Contender::Redis),
            Peer::None => {}
        }
    }
    (contenders, skipped)
}

async fn programs(args: &Args, contenders: &[Contender]) -> Result<Programs> {
    let server = match &args.server {
        Some(server) => server
            .canonicalize()
            .with_context(|| format!("cannot find the server program {}", server.display()))?,
        None => workspace::server(Profile::Release)?,
    };
    let beside = contenders
        .iter()
        .any(|one| matches!(one, Contender::Etcd(_)));
    let etcd_load = if beside {
        Some(workspace::build_etcd_load().await?)
    } else {
        None
    };
    let (etcd, redis) = (absolute(&args.etcd)?, absolute(&args.redis)?);
    let mut others = contenders.iter();
    let has_redis = others.any(|one| matches!(one, Contender::Redis(_)));
    Ok(Programs {
        server,
        etcd,
        redis,
        has_redis,
        etcd_load,
    })
}

/// Returns a path that holds in any directory, unless it is only a name.
fn absolute(program: &Path) -> Result<PathBuf> {
    if program.components().count() == 1 {
        return Ok(program.to_owned());
    }
    Ok(path::absolute(program)?)
}

fn announce(plan: &Plan, contenders: &[Contender], console: Console) {
    let names: Vec<_> = contenders.iter().map(Contender::name).collect();
    println!("{}", console.paint(Tone::Strong, &names.join(", ")));
    let minutes = plan.takes().as_secs().div_ceil(60);
    println!(
        "{} rounds, {} s for each measurement, seed {}: takes about {minutes} minutes",
        plan.rounds,
        plan.measure.as_secs(),
        plan.seed
    );
}

async fn measure(
    plan: &Plan,
    contenders: Vec<Contender>,
    skipped: Vec<String>,
    programs: &Programs,
    dir: &Path,
    console: Console,
) -> Result<Results> {
    let (began, date) = (Instant::now(), raw::date());
    let mut machine = Machine::look(dir);
    if machine.forgets() {
        println!(
            "{} is in memory, where syncs cost nothing; choose a directory on a disk with --out",
            dir.display()
        );
    }
    let mut progress = console.progress(plan.takes());
    let (limits, steady) = steady::run(plan, &contenders, programs, dir, &mut progress).await?;
    let trials = trial::run(plan, &contenders, programs, dir, &mut progress).await?;
    let mut parts = Vec::new();
    for part in &plan.parts {
        progress.update(part.title());
        parts.push(part.measure(plan, programs, dir).await?);
    }
    drop(progress);
    machine.load.1 = raw::load_average();
    let about = About {
        command: command_line(),
        commit: raw::commit(&workspace::root()),
        date,
        minutes: began.elapsed().as_secs_f64() / 60.0,
        seed: plan.seed,
        rounds: plan.rounds,
        seconds: plan.measure.as_secs_f64(),
        members: plan.members[0],
        payload: plan.payloads[0],
        share: plan.share,
        machine,
    };
    Ok(Results {
        about,
        contenders,
        skipped,
        limits,
        steady,
        trials,
        parts,
    })
}

/// Writes the page and the tables, and prints them. Returns `true` if every policy kept its promises.
fn conclude(results: &Results, out: &Path, console: Console) -> Result<bool> {
    let mut files: Vec<(PathBuf, String)> = vec![
        (out.join("index.html"), page::draw(results)),
        (out.join("throughput.svg"), page::throughput_chart(results)),
    ];
    for (name, text) in csv::all(results) {
        files.push((out.join(name), text));
    }
    for (path, text) in &files {
        fs::write(path, text).with_context(|| format!("cannot write {}", path.display()))?;
    }
    tables::print(results, console);
    println!("\n{}", out.join("index.html").display());
    Ok(results.holds())
}
