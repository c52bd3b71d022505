//! Faults that [`Fault`](crate::Fault) has no variants for.
//!
//! Existing programs match all variants of `Fault` and name all fields of [`Plan`], so both must stay as they are. An
//! [`ExtendedPlan`] contains later additions.

use std::time::Duration;

use super::Plan;
use crate::{Cluster, ClusterFault, HistoryFault, HostFault, Moment};

/// A plan with faults of later kinds.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ExtendedPlan {
    /// Plan without these faults.
    pub plan: Plan,
    /// Additional faults.
    pub extra: Vec<ExtraFault>,
}

/// An additional fault with its time.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ExtraFault {
    /// Start.
    pub at: Moment,
    /// Duration.
    pub lasts: Duration,
    /// Fault.
    pub kind: ExtraFaultKind,
}

/// Kinds of faults that [`Fault`](crate::Fault) does not have. Members count from zero.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ExtraFaultKind {
    /// At the end, a member returns without some of the data that it had confirmed.
    Forget {
        /// Member.
        member: usize,
        /// Lost data.
        loss: Loss,
    },
    /// At the end, the directory of a follower reverts to its content at the start, although the disk should keep all synced
    /// data.
    ///
    /// This is skipped if the leader has changed meanwhile, because then no member could notice it.
    OldDisk,
    /// An operator requests new voters, none of which is a voter now.
    ReplaceVoters,
    /// The leader and all members without a vote lose their links to the other voters.
    CutFromVoters,
    /// The state of a member changes in memory. Reads still see the right one, but its digest is wrong.
    DamageState {
        /// Member.
        member: usize,
    },
    /// At the end, the host restarts, and the first records that the member has written during the fault are corrupted.
    DamageRecords {
        /// Member.
        member: usize,
    },
    /// A bit flips in every snapshot of every running member.
    DamageSnapshots,
    /// All running voters restart, each with other old records corrupted.
    ///
    /// This and the next fault are skipped unless members take back their logs.
    DamageJournals,
    /// All voters but one restart with all their snapshots corrupted.
    LoseSnapshots {
        /// Member whose snapshots stay.
        except: usize,
    },
    /// Like [`Self::DamageState`], but later snapshots of the member have the wrong state, too.
    CorruptState {
        /// Member.
        member: usize,
    },
    /// A fault of a run in which a member can have several directories.
    History(HistoryFault),
    /// A fault of a host with several logs. Other runs skip it.
    Host {
        /// Host.
        member: usize,
        /// Log, modulo their number.
        log: usize,
        /// Fault.
        fault: HostFault,
    },
    /// An order or a fault in a cluster. Other runs skip it.
    Cluster(ClusterFault),
    /// Each host can send entries and snapshots only at this rate, to all others together. Other messages overtake them.
    NarrowLinks {
        /// Rate of each host.
        bytes_per_second: u64,
    },
    /// During the whole run, the state is large and snapshots travel slowly. Between the start of
    /// this fault and the end of all faults, every voter must catch up while the clients write.
    LargeState {
        /// Size of a snapshot of the empty state.
        bytes: usize,
        /// Rate at which each member sends snapshots.
        snapshot_bytes_per_second: u64,
    },
    /// At the end, all members restart, and the directory of the appointed leader reverts to its
    /// content at the start. That leader has not restarted meanwhile, so its start number is right.
    ///
    /// The end waits until every quorum has a backup with all that the leader has stored.
    OldPrimaryDisk,
    /// Members crash, and start with another build of the state machine. No seed draws this.
    ///
    /// At the end, the operator takes back a build that rewrites. If all members have got a build
    /// that does not, the operator accepts it on the first member.
    #[doc(hidden)]
    OtherBuild {
        /// Members, one bit each.
        members: u16,
        /// `true` if the build gives old commands another result.
        rewrites: bool,
    },
    /// Applying a command blocks its host. No seed draws this.
    #[doc(hidden)]
    SlowCommands {
        /// Duration of one command.
        each: Duration,
    },
}

/// Data that a disk has lost although the member had confirmed it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Loss {
    /// Everything. Each start is that of a new disk.
    Everything,
    /// Everything written since the start of the fault, which was not synced when the host lost power.
    Latest,
}

impl ExtraFault {
    /// Creates a fault that starts at `at`.
    pub const fn new(at: Moment, lasts: Duration, kind: ExtraFaultKind) -> Self {
        Self { at, lasts, kind }
    }
}

impl ExtraFaultKind {
    /// Returns the name of the kind.
    pub const fn class(&self) -> &'static str {
        match self {
            Self::Forget { .. } => "returns with less",
            Self::OldDisk | Self::OldPrimaryDisk => "old disk",
            Self::History(_) => "several directories",
            Self::Host { .. } => "host with several logs",
            Self::Cluster(_) => "cluster",
            Self::NarrowLinks { .. } => "narrow links",
            Self::LargeState { .. } => "large state",
            Self::OtherBuild { .. } => "other build",
            Self::SlowCommands { .. } => "slow commands",
            Self::ReplaceVoters => "all voters replaced",
            Self::CutFromVoters => "leader cut off from voters",
            Self::DamageState { .. } | Self::CorruptState { .. } => "damaged state",
            Self::DamageRecords { .. } => "damaged records",
            Self::DamageSnapshots | Self::DamageJournals | Self::LoseSnapshots { .. } => {
                "damage on most members"
            }
        }
    }
}

impl std::fmt::Display for ExtraFault {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} for {:?}: {:?}", self.at, self.lasts, self.kind)
    }
}

impl From<Plan> for ExtendedPlan {
    fn from(plan: Plan) -> Self {
        let extra = Vec::new();
        Self { plan, extra }
    }
}

impl ExtendedPlan {
    /// Returns the number of faults.
    pub fn count(&self) -> usize {
        self.plan.faults.len() + self.extra.len()
    }

    /// Returns the plan with only these faults, by index. Those of [`Plan::faults`] come first.
    pub fn keeping(&self, kept: &[usize]) -> Self {
        let first = self.plan.faults.len();
        let extra = kept.iter().filter_map(|index| {
            let index = index.checked_sub(first)?;
            self.extra.get(index).cloned()
        });
        Self {
            plan: self.plan.keeping(kept),
            extra: extra.collect(),
        }
    }

    /// Returns the members that lose some confirmed data, one bit each. The others form a quorum without them.
    fn returning(&self) -> u16 {
        let returning = self.extra.iter().map(|fault| match fault.kind {
            ExtraFaultKind::Forget { member, .. } | ExtraFaultKind::CorruptState { member } => {
                1 << member
            }
            // The member is chosen at the start of the fault. Any one stands for it here.
            ExtraFaultKind::OldDisk | ExtraFaultKind::OldPrimaryDisk => 1,
            ExtraFaultKind::ReplaceVoters
            | ExtraFaultKind::CutFromVoters
            | ExtraFaultKind::History(_)
            | ExtraFaultKind::Host { .. }
            | ExtraFaultKind::Cluster(_)
            | ExtraFaultKind::NarrowLinks { .. }
            | ExtraFaultKind::LargeState { .. }
            | ExtraFaultKind::OtherBuild { .. }
            | ExtraFaultKind::SlowCommands { .. }
            | ExtraFaultKind::DamageState { .. }
            | ExtraFaultKind::DamageSnapshots
            | ExtraFaultKind::DamageJournals
            | ExtraFaultKind::LoseSnapshots { .. }
            | ExtraFaultKind::DamageRecords { .. } => 0,
        });
        returning.fold(0, |all, one| all | one)
    }

    /// Returns the settings that all members share.
    pub(crate) fn cluster(&self) -> Cluster {
        self.plan.cluster_without(self.returning())
    }
}
