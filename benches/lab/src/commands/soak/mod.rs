//! `cargo xtask soak`: minutes under load, with snapshots, transfers, and members that are added, removed and replaced.
//!
//! Afterwards it checks that no write is lost or doubled, that no read was stale, and that memory and disk do not grow.

mod churn;
mod plan;
mod report;
mod usage;
mod watch;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use quorate_core::Durability;

use self::churn::Churn;
use self::plan::plan;
use self::watch::Seen;
use crate::check::resting_keys;
use crate::cluster::Cluster;
use crate::cluster::layout::{Choice, Layout};
use crate::load::{ClientPlan, Requests};
use crate::report::console::{Console, Tone};
use crate::scenario::{self, Checks, Load, Run, Scenario};
use crate::workspace::{self, DataDir, Profile};

const FOUNDERS: u16 = 3;
/// New members in one period: one in the place of a wiped one, two that are added.
const COME: u16 = 3;
/// Shortest period: all its changes take as long.
const PERIOD_MIN: u64 = 15;
/// Snapshots of every member in one period.
const SNAPSHOTS: u32 = 12;
/// Flags for small files, so that much space is reclaimed within minutes.
const FLAGS: &str =
    "--segment-bytes 8388608 --max-request-bytes 2097152 --snapshot-every-bytes 33554432";
/// Pause of a client between two commands: memory and disk must not follow the speed of the host.
const PACE: Duration = Duration::from_millis(10);

/// Run a cluster under load for minutes while members are added, removed and replaced, and check for lost writes and growth.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Duration in minutes.
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u64).range(1..=300))]
    minutes: u64,
    /// Seconds in which one member loses its disk, two are added and removed, and leadership is transferred three times
    /// [default: 60, or a third of the run].
    #[arg(long, value_parser = clap::value_parser!(u64).range(PERIOD_MIN..=3600))]
    period: Option<u64>,
    /// Number of clients, each with one command in flight.
    #[arg(long, default_value_t = 24, value_parser = clap::value_parser!(u16).range(1..=4096))]
    clients: u16,
    /// Size of the state before the load begins, in MiB.
    #[arg(long, default_value_t = 16, value_parser = clap::value_parser!(u64).range(0..=4096))]
    state_mib: u64,
    #[command(flatten)]
    choice: Choice,
    /// Keep data and logs in this directory, which must be empty or new [default: a temporary one].
    #[arg(long)]
    dir: Option<PathBuf>,
    /// Server program to run, instead of a new build.
    #[arg(long)]
    server: Option<PathBuf>,
    /// Build an optimised server, as for published figures, which takes minutes longer.
    #[arg(long)]
    release: bool,
    /// Seed for the requests of the clients.
    #[arg(long, default_value_t = 1)]
    seed: u64,
}

impl Args {
    fn length(&self) -> Duration {
        Duration::from_secs(self.minutes * 60)
    }

    fn period(&self) -> Duration {
        let seconds = self.period.unwrap_or(60.min(self.minutes * 60 / 3));
        Duration::from_secs(seconds)
    }
}

/// Runs a soak. Returns `true` if every check holds.
pub(crate) async fn run(args: &Args, console: Console) -> Result<bool> {
    if args.choice.policy()?.durability == Durability::Memory {
        bail!("with durability `memory` there is no data to delete; choose another");
    }
    let policy = args.choice.safe_policy()?;
    let binary = workspace::server(args.server.as_deref(), Profile::of(args.release))?;
    let dir = DataDir::new(args.dir.as_deref(), false)?;
    let periods = args.length().as_secs().div_ceil(args.period().as_secs());
    let most = u64::from(FOUNDERS) + periods * u64::from(COME);
    let most = u16::try_from(most).ok().filter(|most| *most < 999);
    let most = most.context("there are not enough ports for all members of the run; choose a longer --period or fewer --minutes")?;
    let mut layout = Layout::new(&binary, &dir.path, FOUNDERS, most, policy)?;
    layout.allow_faults = false;
    let outcome = soak(args, Cluster::bound(layout).with_flags(FLAGS), console).await;
    dir.finish(matches!(outcome, Ok(true)));
    outcome
}

async fn soak(args: &Args, mut cluster: Cluster, console: Console) -> Result<bool> {
    let (length, period, policy) = (args.length(), args.period(), cluster.layout.policy);
    let about = format!("{FOUNDERS} members, {policy}, {} clients", args.clients);
    let (minutes, seconds) = (args.minutes, period.as_secs());
    let headline = format!("{about}, {minutes} min, all changes every {seconds} s");
    println!("{}", console.paint(Tone::Strong, &headline));
    println!("data and logs in {}", cluster.layout.dir.display());
    cluster.start_all().await?;
    let leader = cluster.layout.client_addr(cluster.leader().await?);
    resting_keys::write(&leader, args.state_mib).await?;
    let (every, mut seen) = (period / SNAPSHOTS, Seen::default());
    let samples = scenario::run(Scenario {
        cluster: &mut cluster,
        load: Load::Clients(ClientPlan {
            count: args.clients.into(),
            requests: Requests::Mixed(PACE),
            seed: args.seed,
            expected: length,
        }),
        faults: async |run: &mut Run<'_>| {
            seen = Churn::new(run, every)
                .run(plan(length, period), length)
                .await?;
            Ok(())
        },
        checks: Checks::Linearizable,
    })
    .await?;
    let rounds = (samples.timeline.length.as_nanos() / every.as_nanos()) as u64;
    let due = rounds * u64::from(FOUNDERS);
    Ok(report::print(&about, samples, &seen, due, console))
}
