//! `cargo xtask compare`: servers under the same load and the same faults, and one page about it.

mod charts;
mod contender;
mod csv;
mod faults;
mod keys;
mod leader_time;
mod manual;
#[cfg(target_os = "linux")]
pub(crate) mod networks;
mod parts;
mod plan;
mod report;
mod results;
#[cfg(test)]
mod sample;
mod servers;
mod steady;
mod summary;
mod tables;
mod trial;

use std::path::Path;
use std::time::Instant;

use anyhow::Result;

use self::contender::Contender;
pub(crate) use self::plan::Args;
use self::plan::Plan;
use self::results::{About, Results};
use self::servers::Servers;
use crate::report::console::{Console, Tone};
use crate::workspace::{self, DataDir, Origin};

/// Compares servers. Returns `true` if every policy kept its promises.
pub(crate) async fn run(args: &Args, console: Console) -> Result<bool> {
    let usual = workspace::root().join("target/compare");
    let out = args.out.as_ref().unwrap_or(&usual);
    #[cfg(target_os = "linux")]
    if let Some(conditions) = &args.networks {
        return networks::run(args, conditions, out).await.map(|()| true);
    }
    if args.redraw {
        return conclude(&Results::load(out)?, out, console);
    }
    let plan = Plan::new(args)?;
    let out = workspace::create(out)?;
    let dir = DataDir::beside(&out)?;
    let servers = Servers::find(&plan, args, &dir.path).await?;
    announce(&plan, &servers, console);
    let results = measure(&plan, servers, console).await;
    dir.finish(results.is_ok());
    let results = results?;
    results.save(&out)?;
    conclude(&results, &out, console)
}

fn announce(plan: &Plan, servers: &Servers, console: Console) {
    for line in &servers.skipped {
        println!("{line}");
    }
    let names: Vec<_> = servers.contenders.iter().map(Contender::name).collect();
    println!("{}", console.paint(Tone::Strong, &names.join(", ")));
    let minutes = plan.takes().as_secs().div_ceil(60);
    println!(
        "{} rounds, {} s for each measurement, seed {}: takes about {minutes} minutes",
        plan.rounds,
        plan.measure.as_secs(),
        plan.seed
    );
}

async fn measure(plan: &Plan, servers: Servers, console: Console) -> Result<Results> {
    let (began, origin) = (Instant::now(), Origin::now(&servers.dir));
    if origin.machine.forgets() {
        println!(
            "{} is in memory, where syncs cost nothing; choose a directory on a disk with --out",
            servers.dir.display()
        );
    }
    let mut progress = console.progress(plan.takes());
    let (limits, steady) = steady::run(plan, &servers, &mut progress).await?;
    let trials = trial::run(plan, &servers, &mut progress).await?;
    let mut parts = Vec::new();
    for part in &plan.parts {
        progress.update(part.title());
        parts.push(part.measure(plan, &servers).await?);
    }
    let about = About {
        origin: origin.ended(),
        minutes: began.elapsed().as_secs_f64() / 60.0,
        seed: plan.seed,
        rounds: plan.rounds,
        seconds: plan.measure.as_secs_f64(),
        members: plan.members[0],
        payload: plan.payloads[0],
        share: plan.share,
    };
    Ok(Results {
        about,
        contenders: servers.contenders,
        skipped: servers.skipped,
        limits,
        steady,
        trials,
        parts,
    })
}

/// Writes the page and the tables, and prints them. Returns `true` if every policy kept its promises.
fn conclude(results: &Results, out: &Path, console: Console) -> Result<bool> {
    let mut files = csv::all(results);
    files.push(("throughput.svg", report::picture(results)));
    report::page(results, console).publish(out, &files)?;
    manual::publish_all(results);
    for trial in &results.trials {
        let name = results.contenders[trial.contender].name();
        for broken in &trial.broken {
            println!("{} {name}: {broken}", console.paint(Tone::Bad, "✗"));
        }
    }
    Ok(results.holds())
}
