//! The plan of a comparison, from its flags.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Result, bail};
use clap::ValueEnum;
use quorate_core::{Durability, Policy};
use quorate_load::raw::LIMITS_TAKE;
use quorate_netsim::Condition;

use super::contender::usual_policies;
use super::faults::{FAULTS, Script};
use super::parts::Part;
use super::results::Load;
use crate::cluster::layout::{MAX_NODES, typed};
use crate::fault::{Fault, offered};

/// Number of clients at which costs are compared.
pub(crate) const COST_CLIENTS: usize = 64;
/// Number of clients on a connection in the loads that show what sharing gains.
pub(crate) const SHARE: usize = 16;
/// Largest number of requests in flight in an open loop.
pub(crate) const OPEN_CLIENTS: usize = 256;
/// Number of keys that are written.
pub(crate) const KEYS: u64 = 10_000;
/// Estimated time to start a cluster.
const START: Duration = Duration::from_millis(1500);

/// Compare protocols and replication modes with etcd and Redis, under the same load and the same faults.
#[derive(Debug, Clone, clap::Args)]
pub(crate) struct Args {
    /// Policy to compare: `protocol/mode/write_ack/read_level/durability`, where parts at the end may be left out. Can be repeated
    /// [default: raft, paxos and primary-backup, each with push, pull and mixed].
    #[arg(long = "policy")]
    pub(super) policies: Vec<Policy>,
    /// Take about ten minutes: short measurements, two rounds.
    #[arg(long)]
    quick: bool,
    /// Seconds for each measurement [default: 5; quick: 1].
    #[arg(long)]
    seconds: Option<u64>,
    /// Number of rounds; in each, every server is measured once [default: 5; quick: 2].
    #[arg(long)]
    pub(super) rounds: Option<u32>,
    /// Numbers of clients that each wait for an answer, a list [default: 1,4,16,64,256; quick: 1,16,64,256].
    #[arg(long, value_delimiter = ',')]
    clients: Vec<usize>,
    /// Maximum number of clients that share a connection. With 1, the first policy and the peers are also measured with 16.
    #[arg(long = "clients-per-connection", alias = "share", default_value_t = 1)]
    share: usize,
    /// Requests a second that are sent without waiting for answers, a list; 0 for none [default: 1000,4000,16000; quick: 2000].
    #[arg(long, value_delimiter = ',')]
    rate: Vec<u32>,
    /// Sizes of a value in bytes, a list. Everything is measured with the first, costs also with the others [default: 256,16,1024,4096; quick: 256,16,4096].
    #[arg(long, value_delimiter = ',')]
    payload: Vec<usize>,
    /// Numbers of members, a list. Everything is measured with the first, costs also with the others [default: 3,5,7].
    #[arg(long, value_delimiter = ',')]
    members: Vec<u16>,
    /// Faults to inject, in this order, a list.
    #[arg(long, value_parser = offered(&FAULTS), value_delimiter = ',', default_values = ["kill", "one-way", "slow-disk", "slow-links", "wipe"])]
    fault: Vec<Fault>,
    /// Requests a second while faults are injected. A fifth are reads.
    #[arg(long, default_value_t = 500)]
    fault_rate: u32,
    /// Other servers to compare with, if they are installed, a list.
    #[arg(long, value_enum, value_delimiter = ',', default_values_t = [Peer::Etcd, Peer::Redis])]
    peers: Vec<Peer>,
    /// Programs of the benchmarks to run as well, a list [default: all; quick: none].
    #[arg(long, value_enum, value_delimiter = ',')]
    parts: Vec<Part>,
    /// Numbers of keys for the part `keys`, a list.
    #[arg(long, value_delimiter = ',', default_values_t = [200_000, 2_000_000, 20_000_000])]
    keys: Vec<u64>,
    /// Program of etcd.
    #[arg(long, value_name = "PATH", default_value = "etcd")]
    pub(crate) etcd: PathBuf,
    /// Program of Redis or Valkey.
    #[arg(long, value_name = "PATH", default_value = "redis-server")]
    pub(crate) redis: PathBuf,
    /// Directory for the results [default: target/compare].
    #[arg(long)]
    pub(crate) out: Option<PathBuf>,
    /// Seed for the requests and the times of the faults.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Server program to run, instead of a new build.
    #[arg(long)]
    pub(crate) server: Option<PathBuf>,
    /// Measure nothing, and draw the page again from the results in --out.
    #[arg(long)]
    pub(crate) redraw: bool,
    /// Instead, measure real servers under these conditions of `cargo xtask networks`, a list, with
    /// rates, delays and losses below TCP. Needs `ip` and `tc`. Takes --policy, --rounds (3 by
    /// default), --server and --out [default: those of the manual, in about 25 minutes].
    #[arg(
        long,
        value_name = "CONDITION",
        num_args = 0..,
        value_delimiter = ',',
        value_parser = Condition::named,
        conflicts_with_all = [
            "quick", "seconds", "clients", "share", "rate", "payload", "members", "fault",
            "fault_rate", "peers", "parts", "keys", "etcd", "redis", "seed", "redraw",
        ],
    )]
    pub(crate) networks: Option<Vec<Condition>>,
}

/// Other server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(crate) enum Peer {
    /// Three processes of etcd.
    Etcd,
    /// Redis with replicas, `appendfsync always` and `WAIT 1`.
    Redis,
    /// No other server.
    None,
}

/// The plan of a comparison.
#[derive(Clone, Debug)]
pub(crate) struct Plan {
    pub(crate) policies: Vec<Policy>,
    pub(crate) peers: Vec<Peer>,
    pub(crate) quick: bool,
    pub(crate) rounds: u32,
    pub(crate) measure: Duration,
    /// The time before a measurement that does not count.
    pub(crate) warm: Duration,
    /// Clients of the closed loop, ascending.
    pub(crate) clients: Vec<usize>,
    pub(crate) share: usize,
    /// Requests a second in open loop, ascending.
    pub(crate) rates: Vec<u32>,
    /// Bytes of a value: the usual size, then those for which only costs are compared.
    pub(crate) payloads: Vec<usize>,
    /// Numbers of members, likewise.
    pub(crate) members: Vec<u16>,
    pub(crate) script: Option<Script>,
    pub(crate) trials: u32,
    pub(crate) parts: Vec<Part>,
    /// Numbers of keys for [`Part::Keys`].
    pub(crate) keys: Vec<u64>,
    pub(crate) seed: u64,
}

impl Plan {
    /// Returns the plan for these flags. An error names the flag.
    pub(crate) fn new(args: &Args) -> Result<Self> {
        let quick = args.quick;
        let pick = |full: u64, short: u64| if quick { short } else { full };
        let seconds = args.seconds.unwrap_or(pick(5, 1));
        within("seconds", &[seconds], 1..=3600)?;
        let rounds = args.rounds.unwrap_or(pick(5, 2) as u32);
        within("rounds", &[rounds], 1..=1000)?;
        let usual = [&[1, 4, 16, 64, 256][..], &[1, 16, 64, 256]][usize::from(quick)];
        let clients = list(&args.clients, usual);
        within("clients", &clients, 1..=4096)?;
        within("clients-per-connection", &[args.share], 1..=4096)?;
        let usual = [&[256, 16, 1024, 4096][..], &[256, 16, 4096]][usize::from(quick)];
        let payloads = list(&args.payload, usual);
        within("payload", &payloads, 1..=1 << 20)?;
        let members = list(&args.members, &[3, 5, 7]);
        within("members", &members, 1..=MAX_NODES)?;
        within("keys", &args.keys, 1..=1 << 32)?;
        let rates = rates(args)?;
        let policies = list(&args.policies, &usual_policies());
        once("clients", &clients)?;
        once("payload", &payloads)?;
        once("members", &members)?;
        once("policy", &policies)?;
        let script = script(args, &policies, members[0])?;
        Ok(Self {
            peers: peers(args, members[0])?,
            policies,
            quick,
            rounds,
            measure: Duration::from_secs(seconds),
            warm: Duration::from_millis(pick(1000, 250)),
            clients: sorted(clients),
            share: args.share,
            rates,
            payloads,
            script,
            members,
            trials: pick(3, 1) as u32,
            parts: parts(args),
            keys: args.keys.clone(),
            seed: args.seed,
        })
    }

    pub(crate) fn takes(&self) -> Duration {
        let contenders = (self.policies.len() + self.peers.len()) as u32;
        let load = self.warm + self.measure + Duration::from_millis(300);
        let loads = self.clients.len() + self.rates.len() + self.payloads.len() - 1;
        let usual = (START + load * loads as u32) * contenders;
        let sizes = (self.members.len() - 1) as u32;
        let costs = (START + load) * sizes * self.scaled().count() as u32;
        let beside = load * self.beside().count() as u32 * (1 + self.peers.len() as u32);
        let steady = (usual + costs + beside + 2 * LIMITS_TAKE) * self.rounds;
        let faults = self.script.as_ref().map_or(Duration::ZERO, |script| {
            (START * 2 + script.length) * self.policies.len() as u32 * self.trials
        });
        steady + faults
    }

    /// Returns the loads with shared connections and with reads, for the first policy and the peers.
    pub(crate) fn beside(&self) -> impl Iterator<Item = Load> + '_ {
        let many = self.clients.iter().filter(|&&count| count >= COST_CLIENTS);
        let shared = many.clone().filter(|_| self.share == 1);
        (shared.copied().map(Load::Shared))
            .chain(many.clone().copied().map(Load::Reads))
            .chain(many.copied().map(Load::LocalReads))
    }

    /// Returns the policies whose costs are compared by members: in a first look, one for each protocol.
    pub(crate) fn scaled(&self) -> impl Iterator<Item = Policy> + '_ {
        let mut seen = Vec::new();
        self.policies.iter().copied().filter(move |policy| {
            let new = !seen.contains(&policy.protocol);
            seen.push(policy.protocol);
            new || !self.quick
        })
    }
}

/// Returns the given values, or the usual ones.
fn list<T: Clone>(given: &[T], usual: &[T]) -> Vec<T> {
    if given.is_empty() { usual } else { given }.to_vec()
}

fn sorted<T: Ord>(mut list: Vec<T>) -> Vec<T> {
    list.sort_unstable();
    list
}

fn within<T: Display + Ord>(flag: &str, values: &[T], range: RangeInclusive<T>) -> Result<()> {
    if let Some(value) = values.iter().find(|value| !range.contains(value)) {
        let (least, most) = range.into_inner();
        bail!("--{flag} {value}: must be {least} to {most}");
    }
    Ok(())
}

fn once<T: Display + PartialEq>(flag: &str, list: &[T]) -> Result<()> {
    for (place, value) in list.iter().enumerate() {
        if list[..place].contains(value) {
            bail!("--{flag} {value} is given twice");
        }
    }
    Ok(())
}

fn rates(args: &Args) -> Result<Vec<u32>> {
    if args.rate == [0] {
        return Ok(Vec::new());
    }
    let usual: &[_] = if args.quick {
        &[2000]
    } else {
        &[1000, 4000, 16_000]
    };
    let rates = list(&args.rate, usual);
    within("rate", &rates, 1..=1_000_000)?;
    once("rate", &rates)?;
    Ok(sorted(rates))
}

fn parts(args: &Args) -> Vec<Part> {
    let usual = if args.quick {
        &[]
    } else {
        Part::value_variants()
    };
    let mut parts = list(&args.parts, usual);
    parts.retain(|part| *part != Part::None);
    parts
}

fn peers(args: &Args, members: u16) -> Result<Vec<Peer>> {
    let peers: BTreeSet<_> = args.peers.iter().copied().collect();
    let given = || args.peers.iter().map(typed).collect::<Vec<_>>().join(",");
    if peers.contains(&Peer::None) && peers.len() > 1 {
        bail!("--peers {}: `none` excludes all others", given());
    }
    if peers.contains(&Peer::Redis) && members < 2 {
        let given = given();
        bail!("--peers {given}: WAIT 1 needs a replica, so at least two members");
    }
    let peers = peers.into_iter().filter(|&peer| peer != Peer::None);
    Ok(peers.collect())
}

fn script(args: &Args, policies: &[Policy], members: u16) -> Result<Option<Script>> {
    let faults = args.fault.iter().copied();
    let faults: Vec<_> = faults.filter(|&fault| fault != Fault::None).collect();
    if faults.is_empty() {
        return Ok(None);
    }
    if faults.len() < args.fault.len() {
        bail!("--fault: `none` excludes all others");
    }
    within("fault-rate", &[args.fault_rate], 1..=100_000)?;
    if members < 3 {
        bail!(
            "--members {members}: fewer than three members do not survive a fault; add --fault none"
        );
    }
    let forgetful = |policy: &Policy| policy.durability == Durability::Memory;
    if faults.contains(&Fault::Wipe) && policies.iter().any(forgetful) {
        bail!("--fault wipe: with durability `memory` there is no data to delete");
    }
    let script = Script::draw(&faults, args.fault_rate, args.seed, args.quick);
    Ok(Some(script))
}

#[cfg(test)]
pub(crate) mod tests;
