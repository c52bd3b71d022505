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
use quorate_core::{Durability, Policy};
use quorate_load::{Answer, Connection};
use tokio::time::{Instant, sleep};

use self::churn::{Churn, Done};
use self::plan::{SoakStep, plan};
use self::report::Report;
use self::watch::{Seen, Watch};
use crate::check::linearizable::History;
use crate::check::promises;
use crate::cluster::Cluster;
use crate::cluster::layout::{self, Choice, Layout};
use crate::load::client::RESPONSE_TIMEOUT;
use crate::load::{Load, Requests};
use crate::report::console::{Console, Progress, Tone};
use crate::workspace::{self, Profile};

const FOUNDERS: u16 = 3;
/// New members in one period: one in the place of a wiped one, two that are added.
const COME: u16 = 3;
/// Shortest period: all its changes take as long.
const PERIOD_MIN: u64 = 15;
/// Snapshots of every member in one period.
const SNAPSHOTS: u32 = 12;
/// Number of clients whose history is checked, beside those of the load.
const HISTORY_CLIENTS: usize = 4;
/// Flags for small files, so that much space is reclaimed within minutes.
const FLAGS: &str =
    "--segment-bytes 8388608 --max-request-bytes 2097152 --snapshot-every-bytes 33554432";
/// Longest election timeout, with the servers' defaults.
const ELECTION: Duration = Duration::from_millis(600);
/// Size of a value of the initial state, and the number of values that are sent at once.
const VALUE: usize = 1024;
const AT_ONCE: usize = 256;
/// Pause of a client between two commands: memory and disk must not follow the speed of the host.
const PACE: Duration = Duration::from_millis(10);
const TICK: Duration = Duration::from_millis(100);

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
    let policy = checked(args.choice.policy()?)?;
    let binary = match &args.server {
        Some(server) => server.clone(),
        None => workspace::server(Profile::of(args.release))?,
    };
    let (dir, temporary) = workspace::data_dir(args.dir.as_deref(), false)?;
    let periods = args.length().as_secs().div_ceil(args.period().as_secs());
    let most = u64::from(FOUNDERS) + periods * u64::from(COME);
    let most = u16::try_from(most).ok().filter(|most| *most < 999);
    let most = most.context("there are not enough ports for all members of the run; choose a longer --period or fewer --minutes")?;
    let layout = Layout {
        binary,
        dir,
        nodes: FOUNDERS,
        base_port: layout::free_ports(layout::BASE_PORT, most)?,
        policy,
        allow_faults: false,
    };
    let outcome = Soak::start(args, layout, console).await?.run().await;
    if let Some(dir) = temporary
        && !matches!(outcome, Ok(true))
    {
        println!("data and logs are kept in {}", dir.keep().display());
    }
    outcome
}

fn checked(policy: Policy) -> Result<Policy> {
    if policy.durability == Durability::Memory {
        bail!("with durability `memory` there is no data to delete; choose another");
    }
    if !policy.keeps_acknowledged() {
        bail!(
            "policy {policy} may lose acknowledged writes, so there is nothing to check; choose another"
        );
    }
    Ok(policy)
}

struct Soak<'a> {
    args: &'a Args,
    console: Console,
    churn: Churn,
    load: Load,
    history: History,
    watch: Watch,
    progress: Progress,
    done: Vec<Done>,
    wipes: u32,
}

impl<'a> Soak<'a> {
    async fn start(args: &'a Args, layout: Layout, console: Console) -> Result<Self> {
        let headline = format!(
            "{FOUNDERS} members, {}, {} clients, {} min, all changes every {} s",
            layout.policy,
            args.clients,
            args.minutes,
            args.period().as_secs()
        );
        println!("{}", console.paint(Tone::Strong, &headline));
        println!("data and logs in {}", layout.dir.display());
        let mut cluster = Cluster::bound(layout).with_flags(FLAGS);
        cluster.start_all().await?;
        fill(&cluster, args.state_mib).await?;
        let load = Load::start(
            cluster.addresses(),
            args.clients.into(),
            args.seed,
            args.length(),
            Requests::Mixed(PACE),
        );
        let churn = Churn::new(cluster);
        Ok(Self {
            history: History::start(load.addresses(), HISTORY_CLIENTS, args.seed),
            watch: Watch::start(churn.voters(), args.period() / SNAPSHOTS),
            progress: console.progress(args.length()),
            args,
            console,
            churn,
            load,
            done: Vec::new(),
            wipes: 0,
        })
    }

    async fn run(mut self) -> Result<bool> {
        for (due, step) in plan(self.args.length(), self.args.period()) {
            self.pass_until(due).await?;
            self.carry_out(step).await?;
        }
        self.pass_until(self.args.length()).await?;
        self.progress.clear();
        println!("the load has ended; checking all members");
        self.check().await
    }

    async fn carry_out(&mut self, step: SoakStep) -> Result<()> {
        match step {
            SoakStep::Transfer => {
                let from = self.now();
                let what = self.churn.transfer().await?;
                self.note(what, from, true);
            }
            SoakStep::Wipe => {
                let from = self.now();
                self.wipes += 1;
                let leaving = self.churn.choose(self.wipes % 2 == 1).await?;
                self.publish();
                let what = self.churn.wipe(leaving).await?;
                self.note(what, from, false);
            }
            SoakStep::GrowAndShrink => {
                for _ in 0..2 {
                    let from = self.now();
                    let what = self.churn.add().await?;
                    self.note(what, from, true);
                }
                for leads in [true, false] {
                    let from = self.now();
                    let leaving = self.churn.choose(leads).await?;
                    self.publish();
                    let what = self.churn.remove(leaving).await?;
                    self.note(what, from, true);
                }
            }
        }
        Ok(())
    }

    /// Records a change, and tells clients and watchers of the members that there are now.
    fn note(&mut self, what: String, from: Duration, planned: bool) {
        let to = self.now();
        let shown = self.console.paint(Tone::Good, &what);
        self.progress
            .line(&format!("  {:>5.1} s  {shown}", from.as_secs_f64()));
        self.done.push(Done {
            what,
            from,
            to,
            planned,
        });
        self.publish();
    }

    fn publish(&self) {
        let voters = self.churn.voters();
        let addresses = voters.iter().map(|voter| voter.address.clone());
        self.load.addresses().set(addresses.collect());
        self.watch.set(voters);
    }

    fn now(&self) -> Duration {
        self.load.recorder().now()
    }

    /// Shows the progress, and fails if a member ends unexpectedly.
    async fn pass_until(&mut self, time: Duration) -> Result<()> {
        loop {
            self.churn.cluster.all_run()?;
            let now = self.now();
            let totals = self.load.recorder().totals();
            let Seen {
                samples, snapshots, ..
            } = self.watch.seen();
            let taken = samples.last().map_or(String::new(), |last| {
                format!(
                    ", {:.0} MiB memory, {:.0} MiB disk at most",
                    last.most_memory, last.most_disk
                )
            });
            let message = format!(
                "{} writes, {} reads, {} rejected, {} unknown; {snapshots} snapshots{taken}",
                totals.writes, totals.reads, totals.refused, totals.unknown
            );
            self.progress.update(&message);
            if now >= time {
                return Ok(());
            }
            sleep(TICK.min(time.saturating_sub(now))).await;
        }
    }

    async fn check(mut self) -> Result<bool> {
        let mut ledgers = self.load.stop().await;
        let timeline = self.load.recorder().finish();
        let seen = self.watch.stop();
        let cluster = &mut self.churn.cluster;
        cluster.all_run()?;
        let began = Instant::now();
        let mut checks = self.history.judge(&cluster.members()).await;
        checks.extend(promises(cluster, &self.load, &mut ledgers, 0).await);
        cluster.all_run()?;
        println!("checked in {:.1} s", began.elapsed().as_secs_f64());
        let every = self.args.period() / SNAPSHOTS;
        let rounds = (timeline.length.as_nanos() / every.as_nanos()) as u64;
        let report = Report {
            policy: cluster.layout.policy,
            timeline,
            done: self.done,
            seen,
            checks,
            election: ELECTION,
            snapshots_due: rounds * u64::from(FOUNDERS),
        };
        Ok(report.print(self.console))
    }
}

/// Writes a state of this size, so that snapshots and catching up take their time.
async fn fill(cluster: &Cluster, mib: u64) -> Result<()> {
    let address = cluster.layout.client_addr(cluster.leader().await?);
    let mut connection = Connection::open(&address, RESPONSE_TIMEOUT).await?;
    let keys = mib as usize * (1 << 20) / VALUE;
    for first in (0..keys).step_by(AT_ONCE) {
        let mut command = vec!["MSET".to_owned()];
        for key in first..keys.min(first + AT_ONCE) {
            // No two values are equal, as those of a real store would not be.
            let part = format!("{key:x};");
            command.extend([format!("state:{key}"), part.repeat(VALUE / part.len())]);
        }
        let answer = connection.ask(&command).await;
        let answer = answer.context("cannot write the initial state")?;
        if !matches!(answer, Answer::Text(_)) {
            bail!("cannot write the initial state: {answer:?}");
        }
    }
    Ok(())
}
