//! `cargo xtask overload`: a cluster before, during and after three times the load that it can sustain.

mod report;
mod results;
mod sustainable;
mod watch;

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Result;
use quorate_load::{Keys, RatePhase, Workload};

use self::results::{About, Results};
use crate::check;
use crate::cluster::Cluster;
use crate::cluster::layout::{Choice, Layout};
use crate::load::cores::Cores;
use crate::load::generator::{DRAIN, Generator};
use crate::report::chart;
use crate::report::console::{Console, Tone};
use crate::scenario::{self, Checks, Load, Run, Scenario};
use crate::workspace::{self, DataDir, Origin, Profile};

/// Largest number of requests in flight. It is more than members admit, so that they have to reject some.
const CLIENTS: usize = 9000;
const MEMBERS: u16 = 3;
/// Rate during the overload, as a multiple of the sustainable one.
const OVERLOAD: u32 = 3;
/// Rate before and after, in percent of the sustainable one.
const COMFORTABLE: u32 = 60;

/// Measure the load that a cluster sustains, send it three times as much, and show rates and latency before, during and after.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Seconds of each of the three phases: before, during and after the overload.
    #[arg(long, default_value_t = 8, value_parser = clap::value_parser!(u64).range(3..=300))]
    seconds: u64,
    /// Writes a second that the cluster sustains [default: measured].
    #[arg(long, value_parser = clap::value_parser!(u32).range(10..=300_000))]
    sustainable: Option<u32>,
    /// Size of a value, in bytes.
    #[arg(long, default_value_t = 256, value_parser = clap::value_parser!(u32).range(1..=65_536))]
    payload: u32,
    /// Small values that each request writes, too. They make a request more expensive for the members than for the load, which
    /// could not overload them otherwise.
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u16).range(0..=1000))]
    beside: u16,
    #[command(flatten)]
    choice: Choice,
    /// Directory for the results [default: target/overload].
    #[arg(long)]
    out: Option<PathBuf>,
    /// Server program to run, instead of a new build.
    #[arg(long)]
    server: Option<PathBuf>,
    /// Seed for the requests of the clients.
    #[arg(long, default_value_t = 1)]
    seed: u64,
}

/// Overloads a cluster. Returns `true` if every check holds.
pub(crate) async fn run(args: &Args, console: Console) -> Result<bool> {
    let policy = args.choice.safe_policy()?;
    let usual = workspace::root().join("target/overload");
    let out = workspace::create(args.out.as_ref().unwrap_or(&usual))?;
    let binary = workspace::server(args.server.as_deref(), Profile::Release)?;
    let dir = DataDir::beside(&out)?;
    let mut layout = Layout::new(&binary, &dir.path, MEMBERS, MEMBERS, policy)?;
    layout.allow_faults = false;
    let results = measure(args, Cluster::bound(layout), &out, console).await;
    dir.finish(results.as_ref().is_ok_and(|it| check::all_hold(&it.checks)));
    let results = results?;
    let picture = chart::draw(&report::timeline(&results), true);
    let files = [
        ("results.json", serde_json::to_string(&results)? + "\n"),
        ("overload.svg", picture.into_string()),
    ];
    report::page(&results, console).publish(&out, &files)?;
    Ok(check::all_hold(&results.checks))
}

async fn measure(
    args: &Args,
    mut cluster: Cluster,
    out: &Path,
    console: Console,
) -> Result<Results> {
    let (policy, origin) = (cluster.layout.policy, Origin::now(out));
    let (payload, beside) = (args.payload, args.beside);
    let headline =
        format!("{MEMBERS} members, {policy}, {payload} B and {beside} small values a request");
    println!("{}", console.paint(Tone::Strong, &headline));
    let cores = Cores::divide();
    cores.inspect(|cores| cores.start_members());
    let started = cluster.start_all().await;
    cores.inspect(|cores| cores.together());
    started?;
    let mut load = generator(args);
    load.cores = cores;
    let sustainable = match args.sustainable {
        Some(rate) => rate,
        None => sustainable::find(&mut cluster, &load).await?,
    };
    println!(
        "the cluster sustains {sustainable} requests a second; sending {OVERLOAD} times as many"
    );
    let (length, mut probes) = (load.measure, Vec::new());
    let surge = RatePhase {
        from: length / 3,
        to: length / 3 * 2,
        rate: sustainable * OVERLOAD,
    };
    (load.rate, load.surge) = (Some((sustainable * COMFORTABLE / 100).max(1)), Some(surge));
    let samples = scenario::run(Scenario {
        cluster: &mut cluster,
        load: Load::Generator(load),
        faults: async |run: &mut Run<'_>| {
            probes = watch::probe(run.cluster.addresses(), run.begin, length + DRAIN).await;
            println!("the load has ended; looking for its writes on all members");
            Ok(())
        },
        checks: Checks::Promises,
    })
    .await?;
    let about = About {
        origin: origin.ended(),
        policy,
        members: MEMBERS,
        payload,
        beside,
        apart: cores.is_some(),
        sustainable,
    };
    Ok(Results::new(about, surge, length, &samples, &probes))
}

/// Returns the load of all three phases, without its rates.
fn generator(args: &Args) -> Generator {
    let workload = Workload {
        seed: args.seed,
        keys: Keys::Fresh,
        payload: args.payload as usize,
        reads: 0,
    };
    Generator {
        beside: args.beside,
        // Rejected requests are not repeated, so that they can be counted.
        insist: Duration::ZERO,
        ..Generator::new(workload, CLIENTS, Duration::from_secs(args.seconds * 3))
    }
}
