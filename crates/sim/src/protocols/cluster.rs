//! Hosts that found a cluster, and place their logs by themselves.

use quorate_core::{Policy, Protocol};

use super::AnyProtocol;
use super::switchable::SwitchableProtocol;
use crate::differential::Trial;
use crate::world::{Family, LogType, Managed, World};
use crate::{Campaign, ExtendedPlan, Ledger, Options, Report, Summary};

/// Cluster with logs of Raft, Multi-Paxos and primary-backup.
pub const CLUSTER: ManagedHosts = ManagedHosts {
    name: "cluster",
    protocol_of: switchable,
    draw: ExtendedPlan::draw_for_cluster,
    rare: RARE,
};

/// Cluster whose logs often change their protocols, with further faults that aim at those changes.
pub const SWITCHES: ManagedHosts = ManagedHosts {
    name: "switches",
    protocol_of: switchable,
    draw: ExtendedPlan::draw_for_switches,
    rare: RARE_IN_SWITCHES,
};

/// Simulation of the catalog, the planner and the keepers of `quorate-placement`, over real logs.
///
/// [`Options::members`] is the number of hosts at the start.
#[derive(Clone, Copy)]
pub struct ManagedHosts {
    name: &'static str,
    protocol_of: fn(Policy) -> &'static dyn LogType,
    draw: fn(u64, &Options) -> ExtendedPlan,
    rare: &'static [&'static str],
}

// Otherwise this crate would compile all protocols, for all its users.
#[inline]
fn switchable(policy: Policy) -> &'static dyn LogType {
    match policy.protocol {
        Protocol::Raft => &SwitchableProtocol(Protocol::Raft),
        Protocol::Paxos => &SwitchableProtocol(Protocol::Paxos),
        Protocol::PrimaryBackup => &SwitchableProtocol(Protocol::PrimaryBackup),
    }
}

/// Rare states that a campaign of [`SWITCHES`] has to reach.
const RARE_IN_SWITCHES: &[&str] = &[
    "a copy could not prove that it can be sealed",
    "a copy fetched a generation that had no primary",
    "a copy fetched a later generation",
    "a copy started between two generations",
    "a disk was lost during a switch",
    "a former directory was put back",
    "a log kept its protocol behind a seal",
    "a log was moved",
    "a log went from Multi-Paxos to Raft",
    "a log went from Multi-Paxos to primary-backup",
    "a log went from Raft to Multi-Paxos",
    "a log went from Raft to primary-backup",
    "a log went from primary-backup to Multi-Paxos",
    "a log went from primary-backup to Raft",
    "entries were committed behind a seal",
    "race: a drop met a change of the policy",
];

/// Rare states that a campaign of [`CLUSTER`] has to reach.
const RARE: &[&str] = &[
    "a cluster met all its goals",
    "a cluster met all its goals between overlapping scenes",
    "a cluster needed an operator",
    "a copy has failed",
    "a copy that applied nothing was named",
    "a copy was deleted",
    "a copy was set aside",
    "a copy took no entries for lack of room",
    "a disk that hung was named",
    "a former directory was put back",
    "a host got another address",
    "a host received nothing",
    "a host was in a crash loop",
    "a keeper promoted a backup",
    "a keeper switched the version of a log",
    "a log got other founders",
    "a log in memory was founded again",
    "a log rested while hosts vouched",
    "a new log got a short turn",
    "a log was moved",
    "a log was readmitted on a new directory",
    "a log was restored",
    "a move evened out the hosts",
    "a move was undone",
    "a read copy left its log",
    "a removed host was told so",
    "a running log changed its mode",
    "a restore replaced a log",
    "a restore was given up",
    "a snapshot was installed",
    "a stop was approved",
    "a stop was refused",
    "a third of the hosts was cut off",
    "all seeds came back empty",
    "an empty disk joined under a removed id",
    "an older copy with its own quorum was opened",
    "an heir stopped before its move was done",
    "an older copy of the catalog waited",
    "an operator promoted a backup in a cluster",
    "an operator took a next step",
    "hosts stopped right after a move",
    "logs served without the catalog",
    "race: a drain ended a move",
    "race: a drain met a change of the policy",
    "race: a drain met a restore",
    "race: a drop met a move",
    "race: a drop met a restore",
    "race: a log was dropped with its replacement",
    "race: a log was settled too late",
    "race: a move met a move",
    "race: a move met a planned seal",
    "race: a move met a restore",
    "race: a move met a seal",
    "race: a move took a read copy",
    "race: a move was finished too late",
    "race: a move was planned too late",
    "race: a planned seal gave way",
    "race: a policy met a move",
    "race: a policy met a planned seal",
    "race: a policy met a restore",
    "race: a policy met a seal",
    "race: a removal was taken back",
    "race: a restore ended a move",
    "race: a seal was ordered too late",
    "race: a second restore was refused",
    "race: read copies were placed too late",
    "several hosts started on older copies",
    "the view knew that a log took no writes",
];

impl AnyProtocol for ManagedHosts {
    fn name(&self) -> &'static str {
        self.name
    }

    fn draw(&self, seed: u64, options: &Options) -> ExtendedPlan {
        (self.draw)(seed, options)
    }

    fn run_ledger(&self, plan: &ExtendedPlan, ledger: &Ledger, readable: bool) -> Report {
        let (managed, catalog) = Managed::new(plan, self.protocol_of, ledger);
        let world = World::new(plan, Family::Hosts, vec![catalog], readable);
        world.managed_by(managed).run_to_end()
    }

    fn shrink(&self, plan: &ExtendedPlan, report: &Report, runs_max: u32) -> Vec<usize> {
        plan.shrink_with(&|plan| self.run(plan, false), report, runs_max)
    }

    fn campaign(&self, campaign: Campaign, progress: &(dyn Fn(&Summary) + Sync)) -> Summary {
        let run = |seed| self.run(&self.draw(seed, &campaign.options), false);
        campaign.run_each(&run, progress)
    }

    fn missed(&self, summary: &Summary) -> Vec<&'static str> {
        let all = self.rare.iter().copied();
        all.filter(|mark| !summary.marks.contains_key(mark))
            .collect()
    }

    /// Does nothing, because a script is for one log.
    fn try_script(&self, _: &mut Trial) {}
}
