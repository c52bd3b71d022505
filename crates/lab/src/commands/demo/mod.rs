//! `cargo xtask demo`: a cluster of real processes under load and faults, and a check of its guarantees.

mod faults;
mod grow;
mod growth;
mod network;
mod plot;
mod report;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Result, bail};
use quorate_netsim::Condition;
use tokio::time::{Instant, sleep};

use self::faults::{InjectedFault, PlannedFault};
use self::grow::Grower;
use self::report::Report;
use crate::check::{promises, resting_keys};
use crate::cluster::Cluster;
use crate::cluster::layout::{self, Choice, Layout};
use crate::cluster::promotion::BeforeFailover;
use crate::fault::{Fault, offered};
use crate::load::{Load, Requests};
use crate::report::console::{Console, Progress, Tone};
use crate::workspace::{self, Profile};

/// Default length of the load, and the least for each fault.
const SECONDS: u64 = 20;
const SECONDS_PER_FAULT: u64 = 2;
const TICK: Duration = Duration::from_millis(100);
const FAULTS: [(Fault, &str); 8] = [
    (Fault::Kill, "Kill the member (SIGKILL), and restart it"),
    (Fault::Pause, "Pause the member (SIGSTOP), and continue it"),
    (
        Fault::Partition,
        "Cut the member off from the others, but not from its clients",
    ),
    (
        Fault::PartialPartition,
        "Cut the member off, and all other links except those of the next member",
    ),
    (
        Fault::CorruptState,
        "Damage the member's state in memory, and wait until it has repaired itself",
    ),
    (Fault::FlipBit, "Kill it, and flip a bit on its disk"),
    (Fault::Wipe, "Kill the member, and delete its data"),
    (Fault::None, "Inject no fault"),
];

/// Run a cluster under load, inject faults, and check that no acknowledged write is lost and no read is stale.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Number of members.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=layout::MAX_NODES.into()))]
    nodes: u16,
    /// Duration of the load in seconds [default: 20, and at least 2 for each fault].
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..=86_400))]
    seconds: Option<u64>,
    /// Number of clients, each with one command in flight.
    #[arg(long, default_value_t = 32, value_parser = clap::value_parser!(u16).range(1..=4096))]
    clients: u16,
    /// Faults to inject, in this order. Each hits the leader, or its successor if the leader had the one before [default: kill
    /// pause, or the failure of --network].
    #[arg(long, value_parser = offered(&FAULTS), value_delimiter = ',')]
    fault: Vec<Fault>,
    /// Run with the members, links and clients of a condition of `cargo xtask networks`, such as narrow5 or far-follower.
    #[arg(long, value_name = "NAME", value_parser = Condition::named, conflicts_with_all = ["nodes", "clients"])]
    network: Option<Condition>,
    /// Grow from three hosts to six: split into six shards, rebalance, and change between Raft and Multi-Paxos. The load lasts
    /// until that is done. Up to three faults hit the change of policy, the rebalance and the splits [default: three kills].
    #[arg(long, conflicts_with_all = ["nodes", "network", "member"])]
    grow: bool,
    /// Number of kills in a row for `kill` [default: 1].
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=1000))]
    kills: Option<u32>,
    /// Member to inject the faults into [default: the leader].
    #[arg(long = "member", alias = "victim")]
    member: Option<u16>,
    #[command(flatten)]
    choice: Choice,
    /// Keep data and logs in this directory, which must be empty or new [default: a temporary one].
    #[arg(long)]
    dir: Option<PathBuf>,
    /// Keep the temporary directory with data and logs.
    #[arg(long)]
    keep: bool,
    /// Write the report to this file, too, as JSON.
    #[arg(long)]
    json: Option<PathBuf>,
    /// Server program to run, instead of a new build.
    #[arg(long)]
    server: Option<PathBuf>,
    /// Build an optimised server, as for published figures, which takes minutes longer. --grow --fault none implies it.
    #[arg(long)]
    release: bool,
    /// Seed for the requests of the clients.
    #[arg(long, default_value_t = 1)]
    seed: u64,
}

impl Args {
    /// Returns the arguments with the defaults that depend on the network, or on growth.
    fn completed(mut self) -> Self {
        if let Some(condition) = &self.network {
            (self.nodes, self.clients) = (network::voters(condition), condition.clients as u16);
        }
        if self.fault.is_empty() && self.grow {
            (self.fault, self.kills) = (vec![Fault::Kill], self.kills.or(Some(3)));
        } else if self.fault.is_empty() {
            self.fault = vec![Fault::Kill, Fault::Pause];
            if let Some((fault, member)) = self.network.as_ref().map(network::failure) {
                (self.fault, self.member) = (vec![fault], self.member.or(member));
            }
        }
        self.release |= self.measures_growth();
        self
    }

    fn measures_growth(&self) -> bool {
        self.grow && self.fault == [Fault::None]
    }

    /// Returns the faults of a load of this length.
    fn plan(&self, length: Duration) -> Vec<PlannedFault> {
        faults::plan(&self.fault, self.kills.unwrap_or(1), length)
    }
}

/// Runs a demo. Returns `true` if every check holds.
pub(crate) async fn run(args: &Args, console: Console) -> Result<bool> {
    let args = &args.clone().completed();
    if let Some(member) = args.member
        && !(1..=args.nodes).contains(&member)
    {
        bail!("--member {member}: members are 1 to {}", args.nodes);
    }
    let plan = args.plan(Duration::ZERO);
    let fits = |it: &PlannedFault| matches!(it.kind, Fault::Kill | Fault::Pause | Fault::Wipe);
    if args.grow && (plan.len() > grow::FAULTY.len() || !plan.iter().all(fits)) {
        bail!(
            "--grow takes up to three of the faults kill, pause and wipe: change --fault or --kills"
        );
    }
    let binary = match &args.server {
        Some(server) => server.clone(),
        None => workspace::server(Profile::of(args.release))?,
    };
    let (dir, temporary) = workspace::data_dir(args.dir.as_deref(), args.keep)?;
    if args.measures_growth() {
        // The files of a build reach the disk half a minute later, and would hold up the syncs of the servers.
        rustix::fs::sync();
    }
    let hosts = if args.grow { grow::HOSTS } else { args.nodes };
    // A member behind a relay takes the ports of two.
    let ports = args
        .network
        .as_ref()
        .map_or(hosts, |condition| 2 * condition.members() as u16);
    let layout = Layout {
        binary,
        dir,
        nodes: args.nodes,
        base_port: layout::free_ports(layout::BASE_PORT, ports)?,
        policy: args.choice.policy()?,
        allow_faults: true,
    };
    let outcome = Demo::new(args, layout, console).run().await;
    if let Some(dir) = temporary
        && !matches!(outcome, Ok(true))
    {
        println!("data and logs are kept in {}", dir.keep().display());
    }
    outcome
}

struct Demo<'a> {
    args: &'a Args,
    console: Console,
    cluster: Cluster,
    plan: Vec<PlannedFault>,
    length: Duration,
    progress: Progress,
    /// Acknowledged writes that may be lost with killed primaries.
    exposed: u64,
}

impl<'a> Demo<'a> {
    fn new(args: &'a Args, layout: Layout, console: Console) -> Self {
        let count = args.plan(Duration::from_secs(1)).len() as u64;
        let seconds = args
            .seconds
            .unwrap_or(SECONDS.max(count * SECONDS_PER_FAULT));
        let length = Duration::from_secs(seconds);
        Self {
            args,
            console,
            cluster: Cluster::bound(layout),
            plan: args.plan(length),
            length,
            progress: console.progress(length),
            exposed: 0,
        }
    }

    async fn run(mut self) -> Result<bool> {
        self.announce();
        let (requests, _links) = if let Some(condition) = &self.args.network {
            let links = network::start(condition, &mut self.cluster).await?;
            (network::requests(condition), Some(links))
        } else {
            self.cluster.start_all().await?;
            (Requests::Mixed(Duration::ZERO), None)
        };
        if self.args.grow {
            resting_keys::write(&self.cluster.layout.client_addr(1)).await?;
        }
        let mut load = Load::start(
            self.cluster.addresses(),
            self.args.clients.into(),
            self.args.seed,
            self.length,
            requests,
        );
        self.progress = self.console.progress(self.length);
        let (mut growth, faults) = if self.args.grow {
            let (growth, faults) = Grower::new(&mut self, &load).run().await?;
            (Some(growth), faults)
        } else {
            (None, self.inject_all(&load).await?)
        };
        self.progress.clear();
        let mut ledgers = load.stop().await;
        let timeline = load.recorder().finish();
        self.cluster.all_run()?;

        println!("the load has ended; checking all members");
        let began = Instant::now();
        let mut checks = promises(&self.cluster, &load, &mut ledgers, self.exposed).await;
        if let Some(growth) = &mut growth {
            checks.extend(growth.check(&self.cluster).await?);
            checks.extend(faults.is_empty().then(|| growth.is_undisturbed(&load)));
        }
        let took = format!("checked in {:.1} s", began.elapsed().as_secs_f64());
        println!("{}", self.console.paint(Tone::Faint, &took));
        self.cluster.all_run()?;
        let layout = self.cluster.layout.clone();
        let clients = self.args.clients.into();
        let report = Report {
            layout,
            clients,
            timeline,
            faults,
            checks,
            growth,
            errors: load.errors(),
        };
        report.print(self.console);
        if let Some(path) = &self.args.json {
            report.write_json(path)?;
        }
        self.conclude(&report);
        Ok(report.holds())
    }

    fn announce(&self) {
        let layout = &self.cluster.layout;
        let cluster = report::describe(layout, self.args.grow);
        let mut headline = format!("{cluster}, {} clients", self.args.clients);
        if !self.args.grow {
            headline = format!("{headline}, {} s", self.length.as_secs());
        }
        println!("{}", self.console.paint(Tone::Strong, &headline));
        if let Some(Condition { name, about, .. }) = &self.args.network {
            println!("network {name}: {about}");
        }
        let addresses = self.cluster.addresses().join(" ");
        println!(
            "clients at {addresses}; data and logs in {}",
            layout.dir.display()
        );
        let build = match (&self.args.server, self.args.release) {
            (Some(server), _) => server.display().to_string(),
            (None, true) => "optimised build".to_owned(),
            (None, false) => "quick build; --release builds a faster one".to_owned(),
        };
        println!("server: {build}");
    }

    /// Carries out the plan, and returns when the load has run its time.
    async fn inject_all(&mut self, load: &Load) -> Result<Vec<InjectedFault>> {
        let mut faults: Vec<InjectedFault> = Vec::new();
        for planned in self.plan.clone() {
            self.pass_until(planned.from, load).await?;
            let last = faults.last().map(|fault| (fault.kind, fault.member));
            faults.push(self.inject(planned, last, load).await?);
        }
        self.pass_until(self.length, load).await?;
        Ok(faults)
    }

    async fn inject(
        &mut self,
        planned: PlannedFault,
        last: Option<(Fault, u16)>,
        load: &Load,
    ) -> Result<InjectedFault> {
        let kind = planned.kind;
        let leader = self.cluster.leader().await?;
        let member = self
            .args
            .member
            .unwrap_or_else(|| faults::target(leader, last, kind, self.args.nodes));
        let led = member == leader;
        let acknowledged = || load.recorder().totals().writes;
        let appoints = !self.cluster.layout.policy.protocol.is_consensus();
        // After a partial partition, the only backup that reaches a quorum is behind.
        let has_successor = !kind.ends_by_itself() && kind != Fault::PartialPartition;
        let before = if appoints && led && has_successor {
            Some(BeforeFailover::of(&self.cluster, member, acknowledged()).await?)
        } else {
            None
        };
        let from = load.recorder().now();
        kind.inject(&mut self.cluster, member).await?;
        let at_fault = acknowledged();
        let role = if led { "the leader" } else { "a follower" };
        self.event(
            from,
            &format!("member {member}, {role}: {}", faults::words(kind).0),
            Tone::Bad,
        );
        if let Some(before) = before {
            let promotion = self.cluster.promote_without(member).await?;
            if matches!(kind, Fault::Kill | Fault::FlipBit | Fault::Wipe) {
                // A primary that survives reports itself how many entries it had to remove.
                let clients = self.args.clients.into();
                self.exposed += before.exposed(promotion, at_fault, clients);
            }
            let what = format!("member {} was promoted", promotion.member);
            self.event(load.recorder().now(), &what, Tone::Good);
        }
        // A fault that begins late, because the one before took long to heal, still lasts as long.
        if !kind.ends_by_itself() {
            self.pass_until(from + planned.lasts, load).await?;
        }
        let end = load.recorder().now();
        let restart = kind.clear(&mut self.cluster, member).await?;
        if let Some(condition) = &self.args.network {
            network::lose_messages(condition, &self.cluster).await?;
        }
        let to = if kind.ends_by_itself() {
            load.recorder().now()
        } else {
            end
        };
        self.event(
            to,
            &format!("member {member}: {}", faults::words(kind).1),
            Tone::Good,
        );
        Ok(InjectedFault {
            kind,
            member,
            led,
            from,
            to,
            restart,
        })
    }

    fn event(&self, at: Duration, what: &str, tone: Tone) {
        let what = self.console.paint(tone, what);
        self.progress
            .line(&format!("  {:>4.1} s  {what}", at.as_secs_f64()));
    }

    /// Shows the progress, and fails if a member ends unexpectedly.
    async fn pass_until(&mut self, time: Duration, load: &Load) -> Result<()> {
        loop {
            self.cluster.all_run()?;
            let now = load.recorder().now();
            let totals = load.recorder().totals();
            let message = format!(
                "{} writes and {} reads acknowledged, {} rejected, {} unknown",
                totals.writes, totals.reads, totals.refused, totals.unknown
            );
            self.progress.update(&message);
            if now >= time {
                return Ok(());
            }
            sleep(TICK.min(time.saturating_sub(now))).await;
        }
    }

    fn conclude(&self, report: &Report) {
        if !report.holds() {
            println!("\nlogs of the members:");
            let layout = &self.cluster.layout;
            for id in self.cluster.ids() {
                println!("  {}", layout.output(id).stderr.display());
            }
        }
    }
}
