//! The protocols of this workspace, with and without configurable replication modes.
//!
//! Each is a [`Protocol`], so it runs with any [`Workload`](crate::Workload). [`ALL`] has them as trait objects with the
//! built-in workload.

mod cluster;
mod hosts;
mod linked;
mod member_log;
mod paxos;
mod paxos_model;
mod primary_backup;
mod raft;
mod raft_model;
mod switchable;

use quorate_core::ReplicationMode::{Mixed, Pull, Push};

pub use cluster::{CLUSTER, ManagedHosts, SWITCHES};
pub use hosts::{HOSTS, Hosts};
pub use linked::LinkedProtocol;
pub use paxos::PaxosProtocol;
pub use paxos_model::PaxosModel;
pub use primary_backup::{PRIMARY_BACKUP, PRIMARY_BACKUP_LEVELS, PrimaryBackupProtocol};
pub use raft::RaftProtocol;
pub use raft_model::RaftModel;

use crate::differential::Trial;
use crate::{Campaign, ExtendedPlan, Ledger, Options, Protocol, Report, Summary};

type Raft = LinkedProtocol<RaftProtocol>;
type Paxos = LinkedProtocol<PaxosProtocol>;
type PrimaryBackup = LinkedProtocol<PrimaryBackupProtocol>;

/// Raft in push mode.
pub const RAFT_PUSH: Raft = Raft::new("raft-push", RaftProtocol, Some(Push));
/// Raft in pull mode.
pub const RAFT_PULL: Raft = Raft::new("raft-pull", RaftProtocol, Some(Pull));
/// Raft in mixed mode.
pub const RAFT_MIXED: Raft = Raft::new("raft-mixed", RaftProtocol, Some(Mixed));
/// Raft with a random mode for each member.
pub const RAFT_LINKED: Raft = Raft::new("raft-linked", RaftProtocol, None);
/// Multi-Paxos in push mode.
pub const PAXOS_PUSH: Paxos = Paxos::new("paxos-push", PaxosProtocol, Some(Push));
/// Multi-Paxos in pull mode.
pub const PAXOS_PULL: Paxos = Paxos::new("paxos-pull", PaxosProtocol, Some(Pull));
/// Multi-Paxos in mixed mode.
pub const PAXOS_MIXED: Paxos = Paxos::new("paxos-mixed", PaxosProtocol, Some(Mixed));
/// Multi-Paxos with a random mode for each member.
pub const PAXOS_LINKED: Paxos = Paxos::new("paxos-linked", PaxosProtocol, None);
/// Primary-backup in push mode.
pub const PRIMARY_BACKUP_PUSH: PrimaryBackup =
    PrimaryBackup::new("primary-backup-push", PRIMARY_BACKUP, Some(Push));
/// Primary-backup in pull mode.
pub const PRIMARY_BACKUP_PULL: PrimaryBackup =
    PrimaryBackup::new("primary-backup-pull", PRIMARY_BACKUP, Some(Pull));
/// Primary-backup in mixed mode.
pub const PRIMARY_BACKUP_MIXED: PrimaryBackup =
    PrimaryBackup::new("primary-backup-mixed", PRIMARY_BACKUP, Some(Mixed));
/// Primary-backup with a random mode for each member.
pub const PRIMARY_BACKUP_LINKED: PrimaryBackup =
    PrimaryBackup::new("primary-backup-linked", PRIMARY_BACKUP, None);

/// All protocols.
///
/// The engine is compiled for each of them in the program that uses this or [`named`]. A program that needs only one is built
/// much faster with the constant of that one.
pub const ALL: [&dyn AnyProtocol; 16] = [
    &RaftProtocol,
    &RAFT_PUSH,
    &RAFT_PULL,
    &RAFT_MIXED,
    &RAFT_LINKED,
    &PaxosProtocol,
    &PAXOS_PUSH,
    &PAXOS_PULL,
    &PAXOS_MIXED,
    &PAXOS_LINKED,
    &PRIMARY_BACKUP,
    &PRIMARY_BACKUP_LEVELS,
    &PRIMARY_BACKUP_PUSH,
    &PRIMARY_BACKUP_PULL,
    &PRIMARY_BACKUP_MIXED,
    &PRIMARY_BACKUP_LINKED,
];

/// Returns the protocol with this name.
// Otherwise this crate would compile all protocols, for all its users.
#[inline]
pub fn named(name: &str) -> Option<&'static dyn AnyProtocol> {
    ALL.into_iter().find(|protocol| protocol.name() == name)
}

/// A [`Protocol`] of any type with the built-in workload.
pub trait AnyProtocol: Sync {
    /// Returns the name.
    fn name(&self) -> &'static str;

    /// Draws the plan of a seed.
    fn draw(&self, seed: u64, options: &Options) -> ExtendedPlan;

    /// Runs a plan. With `readable`, the report contains the trace.
    fn run(&self, plan: &ExtendedPlan, readable: bool) -> Report {
        self.run_ledger(plan, &Ledger::drawn(plan.plan.seed), readable)
    }

    /// Runs a plan with this ledger as the workload.
    fn run_ledger(&self, plan: &ExtendedPlan, ledger: &Ledger, readable: bool) -> Report;

    /// Returns the indices of a minimal set of faults with which the same invariant still fails.
    fn shrink(&self, plan: &ExtendedPlan, report: &Report, runs_max: u32) -> Vec<usize>;

    /// Runs many seeds. `progress` is called from time to time.
    fn campaign(&self, campaign: Campaign, progress: &(dyn Fn(&Summary) + Sync)) -> Summary;

    /// Returns the rare states that no seed of a campaign reached.
    fn missed(&self, summary: &Summary) -> Vec<&'static str>;

    /// Runs the script of a differential test.
    fn try_script(&self, trial: &mut Trial);
}

impl<P: Protocol + Sync> AnyProtocol for P {
    fn name(&self) -> &'static str {
        Protocol::name(self)
    }

    fn draw(&self, seed: u64, options: &Options) -> ExtendedPlan {
        ExtendedPlan::draw_for(self, seed, options)
    }

    fn run_ledger(&self, plan: &ExtendedPlan, ledger: &Ledger, readable: bool) -> Report {
        plan.run(self, ledger, readable)
    }

    fn shrink(&self, plan: &ExtendedPlan, report: &Report, runs_max: u32) -> Vec<usize> {
        plan.shrink(self, &Ledger::drawn(plan.plan.seed), report, runs_max)
    }

    fn campaign(&self, campaign: Campaign, progress: &(dyn Fn(&Summary) + Sync)) -> Summary {
        let options = campaign.options.of(self);
        Campaign {
            options,
            ..campaign
        }
        .run(self, Ledger::drawn, progress)
    }

    fn missed(&self, summary: &Summary) -> Vec<&'static str> {
        summary.missed(self)
    }

    fn try_script(&self, trial: &mut Trial) {
        trial.run(self);
    }
}
