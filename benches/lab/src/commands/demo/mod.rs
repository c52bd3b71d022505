//! `cargo xtask demo`: a cluster of real processes under load and faults, and a check of its guarantees.

mod faults;
mod grow;
mod growth;
mod report;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Result, bail};
use quorate_netsim::{Condition, Failure};

use self::grow::Grower;
use crate::check::resting_keys;
use crate::cluster::Cluster;
use crate::cluster::layout::{self, Choice, Layout};
use crate::fault::{Fault, PlannedFault, offered};
use crate::load::{ClientPlan, Requests};
use crate::report::console::{Console, Tone};
use crate::scenario::{self, Checks, Load, Run, Scenario};
use crate::workspace::{self, DataDir, Profile};

/// Default length of the load, and the least for each fault.
const SECONDS: u64 = 20;
const SECONDS_PER_FAULT: u64 = 2;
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
#[expect(clippy::struct_excessive_bools, reason = "each is a flag")]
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
    /// Grow from three hosts to six: the data splits and spreads by itself, and one order changes between Raft and Multi-Paxos. The load lasts
    /// until that is done. Up to three faults hit the change of policy, the rebalance and the splits [default: three kills].
    #[arg(long, conflicts_with_all = ["nodes", "network", "member"])]
    grow: bool,
    /// Run 64 typed logs on six hosts of a `Cluster` in three zones. Lose a host, add one, restart
    /// all, and cut a zone off, without any order. Takes no other option.
    #[arg(long, exclusive = true)]
    heal: bool,
    /// Take one busy log of a `Cluster` through all six changes between the protocols and through
    /// the modes, and kill hosts meanwhile. Takes no other option.
    #[arg(long, exclusive = true)]
    switch: bool,
    /// Empty a busy tenant of a `Cluster` by mistake, and bring it back from the archive. Then
    /// destroy all hosts, and restore all tenants. Takes no other option.
    #[arg(long, exclusive = true)]
    undo: bool,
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
            let voters = condition.members() - condition.learners;
            (self.nodes, self.clients) = (voters as u16, condition.clients as u16);
        }
        if self.fault.is_empty() && self.grow {
            (self.fault, self.kills) = (vec![Fault::Kill], self.kills.or(Some(3)));
        } else if self.fault.is_empty() {
            let failure = self.network.as_ref().map(|condition| condition.failure);
            self.fault = match failure {
                None => vec![Fault::Kill, Fault::Pause],
                Some(Failure::Leader | Failure::Follower) => vec![Fault::Kill],
                Some(Failure::CutOff) => vec![Fault::Partition],
                Some(Failure::Partition) => vec![Fault::PartialPartition],
            };
            let last = (failure == Some(Failure::Follower)).then_some(self.nodes);
            self.member = self.member.or(last);
        }
        self.release |= self.measures_growth();
        self
    }

    fn measures_growth(&self) -> bool {
        self.grow && self.fault == [Fault::None]
    }

    /// Returns the length of the load, and its faults.
    fn plan(&self) -> (Duration, Vec<PlannedFault>) {
        let plan = |length| faults::plan(&self.fault, self.kills.unwrap_or(1), length);
        let least = plan(Duration::ZERO).len() as u64 * SECONDS_PER_FAULT;
        let length = Duration::from_secs(self.seconds.unwrap_or(SECONDS.max(least)));
        (length, plan(length))
    }

    /// Returns the size and the policy of the cluster, what they become, and its clients.
    fn describe(&self, Layout { nodes, policy, .. }: &Layout) -> String {
        let clients = self.clients;
        if self.grow {
            let (hosts, last) = (grow::HOSTS, grow::last_policy(*policy).protocol);
            format!("{nodes} to {hosts} hosts, {policy} to {last}, {clients} clients")
        } else {
            format!("{nodes} members, {policy}, {clients} clients")
        }
    }
}

/// Runs a demo. Returns `true` if every check holds.
pub(crate) async fn run(args: &Args, console: Console) -> Result<bool> {
    let own_programs = [
        (args.heal, "--heal"),
        (args.switch, "--switch"),
        (args.undo, "--undo"),
    ];
    if let Some((_, flag)) = own_programs.iter().find(|(is_chosen, _)| *is_chosen) {
        bail!("this demo is a program of its own: run `cargo xtask demo {flag}`");
    }
    let args = &args.clone().completed();
    if let Some(member) = args.member
        && !(1..=args.nodes).contains(&member)
    {
        bail!("--member {member}: members are 1 to {}", args.nodes);
    }
    let (_, plan) = args.plan();
    let fits = |it: &PlannedFault| matches!(it.kind, Fault::Kill | Fault::Pause | Fault::Wipe);
    if args.grow && (plan.len() > grow::FAULTY.len() || !plan.iter().all(fits)) {
        bail!(
            "--grow takes up to three of the faults kill, pause and wipe: change --fault or --kills"
        );
    }
    let binary = workspace::server(args.server.as_deref(), Profile::of(args.release))?;
    let dir = DataDir::new(args.dir.as_deref(), args.keep)?;
    if args.measures_growth() {
        // The files of a build reach the disk half a minute later, and would hold up the syncs of the servers.
        rustix::fs::sync();
    }
    let most = match &args.network {
        // A member behind a relay takes the ports of two.
        Some(condition) => 2 * condition.members() as u16,
        None if args.grow => grow::HOSTS,
        None => args.nodes,
    };
    let layout = Layout::new(&binary, &dir.path, args.nodes, most, args.choice.policy()?)?;
    let cluster = Cluster::bound(layout);
    let cluster = if args.grow {
        cluster.managed()
    } else {
        cluster
    };
    let outcome = show(args, cluster, console).await;
    dir.finish(matches!(outcome, Ok(true)));
    outcome
}

async fn show(args: &Args, mut cluster: Cluster, console: Console) -> Result<bool> {
    let (length, plan) = args.plan();
    announce(args, &cluster, console);
    let mut requests = Requests::Mixed(Duration::ZERO);
    if let Some(condition) = &args.network {
        cluster.start_behind(condition).await?;
        requests = Requests::Registers {
            members: condition.clients_at.clone(),
            value_bytes: condition.value,
            reads: condition.reads,
        };
    } else {
        cluster.start_all().await?;
    }
    if args.grow {
        resting_keys::write(&cluster.layout.client_addr(1), grow::STATE_MIB).await?;
    }
    let mut growth = None;
    let mut samples = scenario::run(Scenario {
        cluster: &mut cluster,
        load: Load::Clients(ClientPlan {
            count: args.clients.into(),
            requests,
            seed: args.seed,
            expected: length,
        }),
        faults: async |run: &mut Run<'_>| {
            if args.grow {
                growth = Some(Grower::new(run, args).run(&plan).await?);
                return Ok(());
            }
            run.follow(&plan, |leader, last, kind| {
                let last = last.map(|event| (event.fault, event.member));
                args.member
                    .unwrap_or(faults::target(leader, last, kind, args.nodes))
            })
            .await?;
            run.pass_until(length).await
        },
        checks: Checks::Promises,
    })
    .await?;
    if let Some(growth) = &mut growth {
        samples.checks.extend(growth.check(&cluster).await?);
        if samples.events.is_empty() {
            samples
                .checks
                .push(growth.is_undisturbed(&samples.timeline));
        }
        cluster.all_run()?;
    }
    let holds = report::print(
        &args.describe(&cluster.layout),
        &samples,
        growth.as_ref(),
        console,
    );
    if let Some(path) = &args.json {
        let json = report::json(&cluster.layout, args.clients, &samples, growth.as_ref());
        workspace::write(path, &format!("{json:#}\n"))?;
    }
    if !holds {
        println!("\nlogs of the members:");
        for id in cluster.ids() {
            println!("  {}", cluster.layout.output(id).stderr.display());
        }
    }
    Ok(holds)
}

fn announce(args: &Args, cluster: &Cluster, console: Console) {
    let mut headline = args.describe(&cluster.layout);
    if !args.grow {
        headline = format!("{headline}, {} s", args.plan().0.as_secs());
    }
    println!("{}", console.paint(Tone::Strong, &headline));
    if let Some(Condition { name, about, .. }) = &args.network {
        println!("network {name}: {about}");
    }
    let (addresses, dir) = (cluster.addresses().join(" "), cluster.layout.dir.display());
    println!("clients at {addresses}; data and logs in {dir}");
    match (&args.server, args.release) {
        (Some(server), _) => println!("server: {}", server.display()),
        (None, true) => println!("server: optimised build"),
        (None, false) => println!("server: quick build; --release builds a faster one"),
    }
}
