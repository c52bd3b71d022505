//! Hosts that found a cluster, and place their logs by themselves.

use quorate_core::{Policy, Protocol, ReplicationMode};

use super::{
    AnyProtocol, PAXOS_LINKED, PRIMARY_BACKUP, PRIMARY_BACKUP_LINKED, PaxosProtocol, RAFT_LINKED,
    RaftProtocol,
};
use crate::differential::Trial;
use crate::world::{Family, LogType, Managed, World};
use crate::{Campaign, ExtendedPlan, Ledger, Options, Report, Summary};

/// Cluster with logs of Raft, Multi-Paxos and primary-backup.
pub const CLUSTER: ManagedHosts = ManagedHosts { protocol_of };

/// Simulation of the catalog, the planner and the keepers of `quorate-cluster`, over real logs.
///
/// [`Options::members`] is the number of hosts at the start.
#[derive(Clone, Copy)]
pub struct ManagedHosts {
    protocol_of: fn(Policy) -> &'static dyn LogType,
}

// Otherwise this crate would compile all protocols, for all its users.
#[inline]
fn protocol_of(policy: Policy) -> &'static dyn LogType {
    match (policy.protocol, policy.strategy == ReplicationMode::Auto) {
        (Protocol::Raft, false) => &RaftProtocol,
        (Protocol::Raft, true) => &RAFT_LINKED,
        (Protocol::Paxos, false) => &PaxosProtocol,
        (Protocol::Paxos, true) => &PAXOS_LINKED,
        (Protocol::PrimaryBackup, false) => &PRIMARY_BACKUP,
        (Protocol::PrimaryBackup, true) => &PRIMARY_BACKUP_LINKED,
    }
}

/// Rare states that a campaign has to reach.
const RARE: &[&str] = &[
    "a cluster met all its goals",
    "a cluster needed an operator",
    "a copy has failed",
    "a copy that applied nothing was named",
    "a copy was deleted",
    "a copy was set aside",
    "a copy took no entries for lack of room",
    "a former directory was put back",
    "a host got another address",
    "a host was in a crash loop",
    "a keeper promoted a backup",
    "a keeper switched the version of a log",
    "a log got other founders",
    "a log in memory was founded again",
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
    "hosts stopped right after a move",
    "logs served without the catalog",
    "several hosts started on older copies",
    "the view knew that a log took no writes",
];

impl AnyProtocol for ManagedHosts {
    fn name(&self) -> &'static str {
        "cluster"
    }

    fn draw(&self, seed: u64, options: &Options) -> ExtendedPlan {
        ExtendedPlan::draw_for_cluster(seed, options)
    }

    fn run_ledger(&self, plan: &ExtendedPlan, ledger: &Ledger, readable: bool) -> Report {
        let (managed, catalog) = Managed::new(&plan.plan, self.protocol_of, ledger);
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
        let all = RARE.iter().copied();
        all.filter(|mark| !summary.marks.contains_key(mark))
            .collect()
    }

    /// Does nothing, because a script is for one log.
    fn try_script(&self, _: &mut Trial) {}
}
