//! Hosts that each have several logs on one disk and one network.

use std::time::Duration;

use quorate_core::{NodeId, Rng};

use super::{
    AnyProtocol, PAXOS_LINKED, PAXOS_PULL, PRIMARY_BACKUP, PRIMARY_BACKUP_LINKED,
    PRIMARY_BACKUP_PUSH, PaxosProtocol, RAFT_LINKED, RAFT_MIXED, RaftProtocol,
};
use crate::client::Typed;
use crate::differential::Trial;
use crate::world::{Family, Load, LogPlan, LogType, World};
use crate::{Campaign, Clients, Cluster, ExtendedPlan, Ledger, Options, Report, Summary};

/// Hosts with logs of Raft, Multi-Paxos and primary-backup, with and without replication modes.
pub const HOSTS: Hosts = Hosts {
    protocols: &[
        &RaftProtocol,
        &PaxosProtocol,
        &PRIMARY_BACKUP,
        &RaftProtocol,
        &PaxosProtocol,
        &PRIMARY_BACKUP,
        &RAFT_LINKED,
        &PAXOS_LINKED,
        &PRIMARY_BACKUP_LINKED,
        &RAFT_MIXED,
        &PAXOS_PULL,
        &PRIMARY_BACKUP_PUSH,
    ],
};

/// Simulation of three to five hosts that share their disks and connections among several logs.
///
/// One log gets a flood of large writes, one is quiet, and up to two have the given ledger as their
/// workload. [`Options::members`] is the number of hosts.
#[derive(Clone, Copy)]
pub struct Hosts {
    protocols: &'static [&'static (dyn LogType + Sync)],
}

/// Workload of the log that fills the journal and the memory.
const FLOOD: Ledger = Ledger {
    keys: 1,
    reads: 10,
    filling: 7_000,
};

/// Rare states that a campaign has to reach.
const RARE: &[&str] = &[
    "a founding was cut off",
    "a founding was refused after a move",
    "a former directory was put back",
    "a log came back after a removal that failed",
    "a log kept its records in a damaged journal",
    "a log refused commands under pressure",
    "a log rested",
    "a log rested while hosts vouched",
    "a copy took its word back",
    "the end of a sync waited for the next turn",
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
    "a clean stop kept a machine on disk",
    "a damaged host was refused without a repair",
    "a folder that did not fit was restored",
    "a machine on disk started from its folder",
    "two histories of a log met",
    "entries stood for a heartbeat",
];

impl Hosts {
    /// Draws the logs of a run.
    fn logs<'a>(&self, extended: &ExtendedPlan, ledger: &'a Ledger) -> Vec<LogPlan<'a>> {
        let (plan, hosts) = (&extended.plan, extended.plan.members as u64);
        let mut rng = Rng::new(plan.seed ^ 0x6c6f_6773);
        // One name begins with another, and each sorts differently against the shared journal.
        let logs = [
            ("a", Load::Flood),
            ("ab", Load::Quiet),
            ("b", Load::Steady),
            ("0", Load::Steady),
        ];
        let logs = logs.into_iter().take(2 + rng.below(3) as usize);
        let logs = logs.map(|(name, load)| {
            let first = rng.below(hosts);
            let voters = [1, 2, 3, 3, 3, 3, 3, 3, 3, 5][rng.below(10) as usize].min(hosts);
            let members = (first..first + voters).map(|one| NodeId(one % hosts + 1));
            let mut members: Vec<_> = members.collect();
            members.sort_unstable();
            let (ledger, count, think, sessions) = match load {
                Load::Flood => (&FLOOD, 8, 700, None),
                Load::Quiet => (ledger, 1, 500, None),
                Load::Steady => (ledger, 3, 600, plan.clients.sessions),
            };
            LogPlan {
                name: name.to_owned(),
                kind: self.protocols[rng.below(self.protocols.len() as u64) as usize].for_log(),
                workload: Box::new(Typed::new(ledger)),
                cluster: Cluster {
                    left: members.len(),
                    members,
                    learners: Vec::new(),
                    changes: true,
                    seed: rng.next(),
                    limits: plan.limits,
                    lease: plan.lease,
                },
                clients: Clients {
                    count,
                    think: Duration::from_millis(think),
                    sessions,
                    ..plan.clients
                },
                load,
            }
        });
        logs.collect()
    }
}

impl AnyProtocol for Hosts {
    fn name(&self) -> &'static str {
        "hosts"
    }

    fn draw(&self, seed: u64, options: &Options) -> ExtendedPlan {
        ExtendedPlan::draw_for_hosts(seed, options)
    }

    fn run_ledger(&self, plan: &ExtendedPlan, ledger: &Ledger, readable: bool) -> Report {
        World::new(plan, Family::Hosts, self.logs(plan, ledger), readable).run_to_end()
    }

    fn shrink(&self, plan: &ExtendedPlan, report: &Report, runs_max: u32) -> Vec<usize> {
        plan.shrink_with(&|plan| self.run(plan, false), report, runs_max)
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
