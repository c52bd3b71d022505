//! Runs of hosts that each have several logs on one disk and one network.
//!
//! All decisions are those of `quorate-host`. The files here do what the tasks and threads in
//! `quorate-node` do around them, inject faults, and check the results.
//!
//! | file | content |
//! |---|---|
//! | `world.rs` | hosts, logs and the loop over events |
//! | `journal.rs` | start and end of a host, and its shared journal |
//! | `directory.rs` | opening, repair, removal and import of a log |
//! | `running.rs` | event loop, admission and frames of an open log |
//! | `member.rs` | a replica of any protocol behind one trait |
//! | `faults.rs` | faults, operators and clients |
//! | `checks.rs`, `progress.rs` | invariants |

mod checks;
mod directory;
mod faults;
mod journal;
mod member;
mod progress;
mod running;
mod world;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use quorate_core::Rng;

use self::member::Hosted;
use self::world::World;
use crate::differential::Trial;
use crate::protocols::{AnyProtocol, PRIMARY_BACKUP, PaxosProtocol, RaftProtocol};
use crate::run::panicked;
use crate::{Campaign, ExtendedPlan, Ledger, Moment, Options, Plan, Report, Summary};

/// Hosts with logs of Raft, Multi-Paxos and primary-backup.
pub const HOSTS: Hosts = Hosts {
    protocols: &[&RaftProtocol, &PaxosProtocol, &PRIMARY_BACKUP],
};

/// Simulation of three to five hosts that share their disks and connections among several logs.
///
/// Faults depend on the state of the run, so a plan lists none, and they cannot be minimised. The
/// workload is fixed. [`Options::members`] is the number of hosts.
#[derive(Clone, Copy)]
pub struct Hosts {
    protocols: &'static [&'static dyn Hosted],
}

/// Rare states that a campaign has to reach.
const RARE: &[&str] = &[
    "a founding was cut off",
    "a founding was refused after a move",
    "a log came back after a removal that failed",
    "a log kept its records in a damaged journal",
    "a log refused commands under pressure",
    "a log rested",
    "a log shrank under pressure",
    "a log took back its records after a repair",
    "a log was founded again",
    "a log was imported",
    "a log was opened again in a running host",
    "a log was readmitted on a new directory",
    "a message waited for credentials",
    "a removal was cut off",
    "a running log had to replace a damaged record",
    "a repair was cut off",
    "a segment was compacted",
    "an export was cut off",
    "an import was cut off",
    "members were changed",
    "records were copied",
    "records were copied on a full disk",
    "the host ended while it copied records",
    "the host ended while it freed segments",
    "the other logs served beside a stalled one",
    "the shared journal failed",
    "the shared journal was replaced",
    "two histories of a log met",
];

/// Returns the memory budget of each host, in bytes.
const fn budget(plan: &Plan) -> u64 {
    // A log that ignores the pressure has to exceed it.
    plan.limits.log_bytes / 4
}

impl AnyProtocol for Hosts {
    fn name(&self) -> &'static str {
        "hosts"
    }

    fn draw(&self, seed: u64, options: &Options) -> ExtendedPlan {
        let mut rng = Rng::new(seed ^ 0x68_6f73_7473);
        let hosts = [3, 3, 3, 4, 4, 5][rng.below(6) as usize];
        let lasts = Duration::from_secs(5 + rng.below(8));
        let lasts = options.lasts.unwrap_or(lasts);
        let options = Options {
            members: Some(options.members.unwrap_or(hosts)),
            lasts: Some(lasts),
            ..Options::default()
        };
        let mut plan = Plan::draw(seed, &options);
        plan.faults.clear();
        (plan.heals, plan.core) = (Moment::START.after(lasts), (1 << plan.members) - 1);
        let (limits, around) = (&mut plan.limits, &mut plan.around);
        limits.election_timeout = Duration::from_millis(400 + rng.below(400));
        limits.heartbeat_interval = limits.election_timeout / 3;
        (limits.log_bytes, limits.uncommitted_bytes) = (512 << (10 + rng.below(2)), 16 << 10);
        (around.pending_bytes, around.backlog_bytes) = (16 << 10, 64 << 10);
        around.snapshot_every = [4 << 10, 32 << 10, 1 << 20][rng.below(3) as usize];
        around.chunk_bytes = around.chunk_bytes.max(4 << 10);
        around.request_timeout = Duration::from_secs(2);
        around.retry_interval = Duration::from_millis(500);
        let longest = |rng: &mut Rng| Duration::from_millis([1, 5, 20][rng.below(3) as usize]);
        around.sync = (Duration::from_micros(100), longest(&mut rng));
        plan.network.delay = (Duration::from_micros(100), longest(&mut rng));
        plan.into()
    }

    fn run_ledger(&self, plan: &ExtendedPlan, _: &Ledger, readable: bool) -> Report {
        let mut world = World::new(self.protocols, &plan.plan, readable);
        let outcome = catch_unwind(AssertUnwindSafe(|| world.run()));
        let outcome = outcome.unwrap_or_else(|panic| Err(panicked(panic.as_ref())));
        let committed = world.committed();
        let (hash, lines, marks) = world.trace.finish();
        Report {
            seed: plan.plan.seed,
            violation: outcome.err(),
            state: None,
            hash,
            simulated: Duration::from_nanos(world.now.0),
            events: world.events,
            committed,
            requests: world.requests,
            marks,
            lines,
        }
    }

    fn shrink(&self, _: &ExtendedPlan, _: &Report, _: u32) -> Vec<usize> {
        Vec::new()
    }

    fn campaign(&self, campaign: Campaign, progress: &(dyn Fn(&Summary) + Sync)) -> Summary {
        let run = |seed| self.run(&self.draw(seed, &campaign.options), false);
        campaign.run_each(&run, progress)
    }

    fn missed(&self, summary: &Summary) -> Vec<&'static str> {
        let all = RARE.iter().copied();
        all.filter(|mark| !summary.marks.contains_key(mark))
            .collect()
    }

    /// Does nothing, because a script is for one log.
    fn try_script(&self, _: &mut Trial) {}
}
