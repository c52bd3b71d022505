//! Plan of a run. It contains everything that is drawn from the seed, except for the random numbers of the network.

mod bandwidth;
mod catching_up;
mod changes;
mod clocks;
mod cluster;
mod damage;
mod deposed;
mod dice;
mod disks;
mod distance;
mod draw;
mod extra;
mod histories;
mod hosts;
mod leases;
mod orders;
mod outages;
mod promises;
mod renames;
mod repairs;
mod returns;
mod sessions;
mod shortage;
mod snapshots;
mod strikes;
mod traps;
mod votes;

use std::fmt;
use std::time::Duration;

use quorate_core::{NodeId, ReplicationMode};

use crate::disk::Survival;
use crate::{Cluster, Limits, Moment, Rot};

pub use cluster::{ClusterFault, Scene};
pub use draw::Options;
pub use extra::{ExtendedPlan, ExtraFault, ExtraFaultKind, Loss};
pub use histories::{HISTORY_SEEDS, HistoryFault};
pub use hosts::HostFault;
pub(crate) use traps::cut;

/// Largest number of members at the start, and of voters at any time.
pub const MEMBERS_MAX: usize = 7;

/// Largest number of hosts, including those that are added later.
pub const HOSTS_MAX: usize = 12;

/// Largest number of hosts in a cluster. Faults reach only the first [`HOSTS_MAX`].
pub(crate) const PLACES_MAX: usize = 64;

/// Plan of a run.
#[derive(Clone, Debug)]
pub struct Plan {
    /// Seed.
    pub seed: u64,
    /// Number of members at the start.
    pub members: usize,
    /// Number of learners among them, which are the last ones.
    pub learners: usize,
    /// Number of further hosts that can be added.
    pub spares: usize,
    /// `true` if operators change the members. Then all members with intact disks are healed.
    pub changes: bool,
    /// `true` if only the smallest possible quorum is healed after membership changes.
    pub bare: bool,
    /// Members whose disks are corrupted or wiped, one bit each. Operators never give them a majority.
    pub lost: u16,
    /// Largest difference between clock speeds in parts per million, if leases are enabled.
    pub lease: Option<u32>,
    /// Limits of the protocol.
    pub limits: Limits,
    /// Limits of replica, journal and snapshots.
    pub around: Around,
    /// Network without faults.
    pub network: NetworkMix,
    /// Behaviour of clients.
    pub clients: Clients,
    /// Faults with their times.
    pub faults: Vec<Planned>,
    /// End of all faults.
    pub heals: Moment,
    /// Members that are healed, one bit each. The others stay down, so the cluster may have only a bare majority.
    pub core: u16,
    /// `true` to corrupt more disks than a cluster can survive. It may then stop, but not violate a guarantee.
    pub unsafe_disks: bool,
}

/// Limits of replicas, journals and snapshots.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Around {
    /// Timeout of client requests.
    pub request_timeout: Duration,
    /// Interval at which members repeat unanswered requests.
    pub retry_interval: Duration,
    /// Largest number of pending requests at a member.
    pub pending_max: usize,
    /// Largest size of pending commands at a member, in bytes.
    pub pending_bytes: u64,
    /// Size of committed but unapplied entries above which a member proposes no more, in bytes.
    pub backlog_bytes: u64,
    /// Largest size of a batch in bytes.
    pub batch_bytes: u64,
    /// Applied bytes between two snapshots.
    pub snapshot_every: u64,
    /// Size of a snapshot chunk in bytes.
    pub chunk_bytes: u32,
    /// Bytes applied in one event.
    pub apply_bytes: u64,
    /// Resolution of timers. Coarse timers fire at the same time.
    pub timer_grain: Duration,
    /// `true` if all members draw the same random numbers and start at the same time.
    pub in_step: bool,
    /// Shortest and longest duration of a sync.
    pub sync: (Duration, Duration),
    /// Longest delay between a sync and the report of its completion.
    pub told_late: Duration,
    /// `true` if reads from disk return fewer bytes than requested.
    pub short_reads: bool,
}

/// Network without faults.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NetworkMix {
    /// Shortest and longest delay of a message.
    pub delay: (Duration, Duration),
    /// `true` if links keep the order of messages.
    pub ordered: bool,
}

/// Behaviour of clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Clients {
    /// Number of clients. Each has one request at a time.
    pub count: u64,
    /// Longest pause between two requests.
    pub think: Duration,
    /// Timeout after which the outcome counts as unknown.
    pub patience: Duration,
    /// Number of retries at other members after a rejection.
    pub retries: u32,
    /// Time to live of client sessions. `None` for clients without sessions.
    pub sessions: Option<Duration>,
}

impl Clients {
    /// Returns `true` if they send more than a hundred requests a second.
    fn are_busy(&self) -> bool {
        self.think < Duration::from_millis(10) * self.count as u32
    }
}

/// A fault with its time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Planned {
    /// Start.
    pub at: Moment,
    /// Duration.
    pub lasts: Duration,
    /// Fault.
    pub fault: Fault,
}

/// Kinds of faults. Members count from zero. [`ExtraFaultKind`] has more.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fault {
    /// Messages are lost, duplicated and delayed.
    Weather {
        /// Lost messages per thousand.
        lost: u16,
        /// Duplicated messages per thousand.
        doubled: u16,
        /// Late messages per thousand.
        late: u16,
        /// Longest delay of a late message.
        late_by: Duration,
        /// Longest additional delay of every message.
        slow: Duration,
    },
    /// Members are disconnected. Each sender has a bit for each receiver that it cannot reach, so all shapes of partitions
    /// are possible.
    Cut([u16; HOSTS_MAX]),
    /// One direction of a link is slow.
    SlowLink {
        /// Sender.
        from: usize,
        /// Receiver.
        to: usize,
        /// Additional delay.
        by: Duration,
    },
    /// A connection has failed without the sender's notice. Messages in flight and all later ones are lost until the end of
    /// the fault.
    HalfOpen {
        /// Sender.
        from: usize,
        /// Receiver, whose own messages arrive.
        to: usize,
    },
    /// The leader at the start of the fault is affected.
    Leader(Blow),
    /// The process is killed, and starts again at the end.
    Kill(usize),
    /// The host loses power, and starts again at the end.
    PowerLoss {
        /// Member.
        member: usize,
        /// Unsynced data that survives.
        survival: Survival,
    },
    /// The host loses power during one of its next disk calls.
    ///
    /// With [`Survival::Everything`], only the process ends. The next one finds all written data, but unsynced data can be
    /// lost later.
    CrashInCall {
        /// Member.
        member: usize,
        /// Number of the disk call, counted from the start of the fault.
        call: u64,
        /// Unsynced data that survives.
        survival: Survival,
    },
    /// The host loses power, and again during the recovery.
    CrashInRecovery {
        /// Member.
        member: usize,
        /// Number of the disk call during the recovery.
        call: u64,
        /// Unsynced data that survives, both times.
        survival: Survival,
    },
    /// The process is paused. Its clock continues.
    Pause(usize),
    /// The monotonic clock has a wrong speed.
    Drift {
        /// Member.
        member: usize,
        /// Difference in parts per million. Positive values are fast.
        ppm: i64,
    },
    /// The wall clock jumps.
    Jump {
        /// Member.
        member: usize,
        /// Difference in milliseconds.
        millis: i64,
    },
    /// Syncs take longer.
    SlowDisk {
        /// Member.
        member: usize,
        /// Additional delay.
        by: Duration,
    },
    /// One of the next disk calls fails with an I/O error.
    DiskError {
        /// Member.
        member: usize,
        /// Number of the disk call, counted from the start of the fault.
        call: u64,
    },
    /// The disk is almost full.
    DiskFull {
        /// Member.
        member: usize,
        /// Remaining space in bytes. If it is odd, overwriting takes new space, too.
        spare: u64,
    },
    /// An old part of the disk gets corrupted, and then the host loses power.
    Decay {
        /// Member.
        member: usize,
        /// Kind of corruption.
        rot: Rot,
    },
    /// The disk is replaced by an empty one.
    Wipe(usize),
    /// A member changes the replication mode of all its links.
    Direct {
        /// Member.
        member: usize,
        /// Replication mode.
        direction: ReplicationMode,
    },
    /// An operator appoints a member as the leader, at any time.
    Promote(usize),
    /// An operator requests a membership change from a member that considers itself the leader.
    Change {
        /// Change.
        act: Act,
        /// Seed for the choice of the members involved.
        dice: u64,
    },
    /// An operator requests a leadership transfer from a member that considers itself the leader.
    Transfer {
        /// Target. `None` lets the leader choose.
        to: Option<usize>,
        /// Seed for the choice of the member that is asked.
        dice: u64,
    },
    /// An operator requests a snapshot from a member.
    Snapshot(usize),
    /// Many clients send requests at the same time.
    Burst {
        /// Number of requests.
        count: u64,
        /// Member.
        member: usize,
    },
}

/// Membership change that an operator requests. The members involved are chosen at that time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Act {
    /// Add a learner.
    Add,
    /// Add a learner that becomes a voter once it has caught up.
    AddForVote,
    /// Add a learner that replaces another member once it has caught up, a lost one if possible.
    AddInPlace,
    /// Promote a learner.
    Promote,
    /// Demote a voter to a learner.
    Demote,
    /// Remove a member, a lost one if possible.
    Remove,
    /// Remove the leader.
    RemoveLeader,
    /// Replace a member by a learner.
    Replace,
    /// Change the priority of a member.
    Prefer,
    /// Replace the whole configuration.
    Set,
}

impl Act {
    /// All changes.
    pub const ALL: [Self; 10] = [
        Self::Add,
        Self::AddForVote,
        Self::AddInPlace,
        Self::Promote,
        Self::Demote,
        Self::Remove,
        Self::RemoveLeader,
        Self::Replace,
        Self::Prefer,
        Self::Set,
    ];
}

/// Fault on the leader. It lasts until the end of the fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Blow {
    /// The process is killed.
    Kill,
    /// The process is paused.
    Pause,
    /// All messages from and to the leader are lost.
    CutOff,
    /// All messages to the leader are lost.
    Deaf,
    /// All messages from the leader are lost.
    Mute,
}

impl Fault {
    /// Returns the name of the kind. A run enables or disables each kind as a whole.
    pub const fn class(&self) -> &'static str {
        match self {
            Self::Weather { .. } => "weather",
            Self::Cut(_) => "cut",
            Self::SlowLink { .. } => "slow link",
            Self::HalfOpen { .. } => "half-open link",
            Self::Leader(_) => "leader struck",
            Self::Kill(_) => "kill",
            Self::PowerLoss { .. } => "power loss",
            Self::CrashInCall { .. } => "crash in a call",
            Self::CrashInRecovery { .. } => "crash in recovery",
            Self::Pause(_) => "pause",
            Self::Drift { .. } => "drift",
            Self::Jump { .. } => "jump",
            Self::SlowDisk { .. } => "slow disk",
            Self::DiskError { .. } => "disk error",
            Self::DiskFull { .. } => "disk full",
            Self::Decay { .. } => "decay",
            Self::Wipe(_) => "wipe",
            Self::Direct { .. } => "direct",
            Self::Promote(_) => "promote",
            Self::Change { .. } => "change of members",
            Self::Transfer { .. } => "transfer",
            Self::Snapshot(_) => "snapshot ordered",
            Self::Burst { .. } => "burst",
        }
    }
}

impl fmt::Display for Planned {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} for {:?}: {:?}", self.at, self.lasts, self.fault)
    }
}

impl Plan {
    /// Returns the plan with only these faults, by index.
    pub fn keeping(&self, kept: &[usize]) -> Self {
        let faults = kept
            .iter()
            .filter_map(|index| self.faults.get(*index).cloned());
        Self {
            faults: faults.collect(),
            ..self.clone()
        }
    }

    /// Returns the number of voters, which are the first members.
    pub(crate) const fn voters(&self) -> usize {
        self.members - self.learners
    }

    /// Returns the number of hosts.
    pub(crate) const fn hosts(&self) -> usize {
        self.members + self.spares
    }

    /// Returns the longest election timeout of any member, which depends on its settings and the links.
    pub(crate) fn patience(&self) -> Duration {
        self.patience_of(&self.cluster())
    }

    /// Returns the same for a log with these settings.
    pub(crate) fn patience_of(&self, cluster: &Cluster) -> Duration {
        let longest = cluster.election_timeouts().1;
        longest.max(self.network.delay.1 * 3)
    }

    /// Returns the settings that all members share.
    pub(crate) fn cluster(&self) -> Cluster {
        self.cluster_without(0)
    }

    /// Returns the same, for a quorum without the members in `absent`, one bit each.
    fn cluster_without(&self, absent: u16) -> Cluster {
        let voters = self.voters();
        let everybody: Vec<NodeId> = (1..=self.members as u64).map(NodeId).collect();
        let (members, learners) = everybody.split_at(voters);
        let core = self.core & ((1 << voters) - 1) & !absent;
        Cluster {
            members: members.to_vec(),
            learners: learners.to_vec(),
            changes: self.changes,
            seed: self.seed,
            left: (core.count_ones() as usize).max(voters / 2 + 1),
            limits: self.limits,
            lease: self.lease,
        }
    }
}
