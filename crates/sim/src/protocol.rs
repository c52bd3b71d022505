//! Description of a protocol for the simulator: its settings, and the meaning of its records and messages.
//!
//! The checkers support two kinds of logs. In a *chained* log, an entry keeps the epoch in which it was proposed, and an
//! append replaces everything after it (Raft). In the other kind, each position is decided separately. It can be accepted
//! again in a later epoch, in any order and with gaps (Multi-Paxos). [`Rules`] selects the kind.

use std::time::Duration;

use quorate_core::{Batch, Epoch, Life, NodeId, Position, ReplicatedLog, Rng};

/// A replicated log for the simulator.
pub trait Protocol {
    /// Log type.
    type Log: ReplicatedLog;

    /// Notes that the protocol needs to recognise rare states. `()` if it needs none.
    type Notes: Default;

    /// Returns the name for reports and command lines.
    fn name(&self) -> &'static str;

    /// Returns the config of a member.
    fn config(&self, member: &Member) -> <Self::Log as ReplicatedLog>::Config;

    /// Returns rules that are specific to this protocol. They are the same for all members.
    fn rules(&self, cluster: &Cluster) -> Rules;

    /// Tells a log that has generations the latest one that its keeper knows.
    #[doc(hidden)]
    fn set_latest_generation(
        &self,
        config: &mut <Self::Log as ReplicatedLog>::Config,
        number: u32,
    ) {
        let _ = (config, number);
    }

    /// Returns the number of the generation that has written a record.
    #[doc(hidden)]
    fn generation_of(&self, record: &<Self::Log as ReplicatedLog>::Record) -> u32 {
        let _ = record;
        0
    }

    /// Returns the meaning of a record for the checkers.
    fn remembered(&self, record: &<Self::Log as ReplicatedLog>::Record) -> Vec<Remembered>;

    /// Returns the claims of a message for the checkers: the data that its sender must have on disk.
    fn claims(
        &self,
        from: NodeId,
        to: NodeId,
        message: &<Self::Log as ReplicatedLog>::Message,
    ) -> Vec<Claim>;

    /// Returns the last position that the log takes for chosen beyond a gap, or zero.
    fn ahead(&self, _log: &Self::Log) -> Position {
        Position::ZERO
    }

    /// Returns `true` if the replication mode of links can change (`Input::Direct`). The simulator then changes it during
    /// runs.
    fn is_directed(&self) -> bool {
        false
    }

    /// Returns `true` if the protocol supports learners. Some runs then have one or two.
    fn has_learners(&self) -> bool {
        false
    }

    /// Returns `true` if the leader accepts membership changes (`Input::Reconfigure`). Operators then request them in some
    /// runs.
    fn changes_members(&self) -> bool {
        false
    }

    /// Returns `true` if the protocol supports leadership transfers (`Input::Transfer`). Operators then request them.
    fn transfers(&self) -> bool {
        false
    }

    /// Returns `true` if members that lost confirmed data are excluded and readmitted.
    ///
    /// Some runs then have such members. In others, a disk reverts to an earlier state, which the leader must notice.
    fn readmits(&self) -> bool {
        false
    }

    /// Returns `true` if an operator appoints the leader (`Input::Promote`).
    ///
    /// The simulator then has an operator that promotes a member whenever there has been no leader for a while.
    fn is_appointed(&self) -> bool {
        false
    }

    /// Returns the durability of committed entries.
    ///
    /// If they can be lost, some promotions are forced, and the checkers verify the reported losses instead of the clients'
    /// histories.
    fn guarantee(&self, _cluster: &Cluster) -> Guarantee {
        Guarantee::Kept
    }

    /// Changes a config so that the leader's disk alone acknowledges ([`Guarantee::LostByPromotion`]).
    ///
    /// After a loss by force, too few members may be left to acknowledge anything. So the operator
    /// restarts all of them with such a config when the faults end.
    fn weaken(&self, _config: &mut <Self::Log as ReplicatedLog>::Config) {}

    /// Returns the round that an operator gives to `Input::Promote` for this epoch.
    fn appointment(&self, epoch: Epoch) -> u64 {
        epoch.round
    }

    /// Returns the number of messages that the log has ignored because no correct member sends them.
    ///
    /// Anything but zero fails the run.
    fn anomalies(&self, _log: &Self::Log) -> u64 {
        0
    }

    /// Returns the rare state that this message shows, which must be one of [`rare`](Self::rare).
    fn mark_message(
        &self,
        _notes: &mut Self::Notes,
        _from: NodeId,
        _to: NodeId,
        _message: &<Self::Log as ReplicatedLog>::Message,
    ) -> Option<&'static str> {
        None
    }

    /// Returns the rare state that this record of a member shows.
    fn mark_record(
        &self,
        _notes: &mut Self::Notes,
        _member: NodeId,
        _record: &<Self::Log as ReplicatedLog>::Record,
    ) -> Option<&'static str> {
        None
    }

    /// Returns the rare states that a campaign must reach.
    fn rare(&self) -> Vec<&'static str> {
        Vec::new()
    }

    /// Describes a message in a few words. The default uses `Debug`.
    fn describe(&self, message: &<Self::Log as ReplicatedLog>::Message) -> String {
        format!("{message:?}")
    }
}

/// Durability of committed entries, if an operator appoints the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Guarantee {
    /// Committed entries are never lost, and no promotion is forced.
    Kept,
    /// Committed entries are never lost, even by a forced promotion.
    KeptByForce,
    /// Entries are lost if a member without them is promoted.
    LostByPromotion,
    /// Entries are lost if a member without them is promoted, or if the leader restarts.
    LostByRestart,
    /// A quorum acknowledges. Entries are lost only by a forced promotion.
    LostByForce,
    /// All voters acknowledge. Entries are lost only by the forced promotion of a member that has
    /// no vote, or that is in a joint configuration.
    LostByForceInChange,
}

/// Rules that differ between protocols.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rules {
    /// Number of durable votes that a leader needs.
    pub electing: usize,
    /// Number of disks that must hold a value, accepted in one epoch, until it is chosen.
    pub choosing: usize,
    /// `true` for a chained log.
    ///
    /// Its entries keep their epochs, and two logs with a common entry are equal up to it. A new leader has all chosen
    /// entries, and commits by counting only its own (sections 5.3 and 5.4 of the Raft paper). Otherwise each position is
    /// decided separately, only in the promised epoch. A value is chosen once enough disks have accepted it in one epoch
    /// (Paxos Made Simple, section 2.2).
    pub chained: bool,
}

impl Rules {
    /// Returns rules with majorities for both quorums.
    pub const fn majorities(members: usize, chained: bool) -> Self {
        Self {
            electing: members / 2 + 1,
            choosing: members / 2 + 1,
            chained,
        }
    }
}

/// Settings that all members share.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cluster {
    /// Voters.
    pub members: Vec<NodeId>,
    /// Learners.
    pub learners: Vec<NodeId>,
    /// `true` if operators change the members.
    pub changes: bool,
    /// Seed for settings that must be the same for all members after every start.
    pub seed: u64,
    /// Smallest number of members at the end of the run. They must be able to elect a leader and to commit.
    pub left: usize,
    /// Limits.
    pub limits: Limits,
    /// Clock difference that leases tolerate, in parts per million. `None` disables leases.
    pub lease: Option<u32>,
}

/// A member for which a config is needed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// Id.
    pub id: NodeId,
    /// Start number.
    pub life: Life,
    /// Seed of its random numbers. Equal for all members if their timers should fire together.
    pub seed: u64,
    /// Settings that it shares with the others.
    pub cluster: Cluster,
}

impl Member {
    /// Returns the shortest time without a leader before this member campaigns.
    ///
    /// In half of the runs with leases, the operator changes the setting: on one member after another, so that one is the last
    /// with the long timeout, or at any start.
    pub fn election_timeout(&self) -> Duration {
        let (short, long) = self.cluster.election_timeouts();
        let start = self.id.get() << 32 ^ self.life.0 ^ self.cluster.seed;
        let is_long = match self.cluster.last_with_long_timeout() {
            Some(last) => last == self.id,
            None => !Rng::new(start).one_in(2),
        };
        if is_long { long } else { short }
    }
}

impl Cluster {
    /// Returns the shortest and the longest election timeout of any member.
    pub fn election_timeouts(&self) -> (Duration, Duration) {
        let timeout = self.limits.election_timeout;
        let changes = self.lease.is_some() && Rng::new(!self.seed).one_in(2);
        (timeout, timeout * if changes { 3 } else { 1 })
    }

    /// Returns the index of the member that primary-backup begins with as its primary.
    pub(crate) fn first_primary(&self) -> usize {
        Rng::new(self.seed).below(self.members.len() as u64) as usize
    }

    /// Returns the only member with the long timeout, or `None` if there may be several.
    pub(crate) fn last_with_long_timeout(&self) -> Option<NodeId> {
        let mut dice = Rng::new(!self.seed);
        let one = dice.one_in(2) && dice.one_in(2);
        one.then(|| self.members[dice.below(self.members.len() as u64) as usize])
    }
}

/// Limits and timeouts of a run. They are so small that runs reach them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Shortest time without a leader before an election.
    pub election_timeout: Duration,
    /// Heartbeat interval.
    pub heartbeat_interval: Duration,
    /// Largest size of messages in flight to a peer, in bytes.
    pub window_bytes: u64,
    /// Largest number of messages in flight to a peer.
    pub window_messages: usize,
    /// `true` to append consecutive proposals together.
    pub gather: bool,
    /// Largest size of a message in bytes.
    pub message_bytes: u64,
    /// Largest size of uncommitted entries in bytes.
    pub uncommitted_bytes: u64,
    /// Largest size of the log in memory, in bytes.
    pub log_bytes: u64,
    /// Largest number of waiting reads.
    pub reads: usize,
}

/// Consecutive positions with their accepted values.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Run {
    /// Epoch of acceptance. In a chained log, this is the epoch of the proposal.
    pub accepted: Epoch,
    /// Epoch of the first proposal, as in [`Committed`](quorate_core::Committed).
    pub born: Epoch,
    /// Commands, one for each position.
    pub batch: Batch,
}

/// Meaning of a record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Remembered {
    /// The member enters an epoch and may vote in it.
    Promise {
        /// Epoch.
        epoch: Epoch,
        /// Recipient of the vote. `None` if there is no vote yet.
        vote: Option<NodeId>,
    },
    /// These positions hold these values now.
    Accepted {
        /// First position.
        first: Position,
        /// Values in order.
        runs: Vec<Run>,
        /// `true` if everything after them is removed.
        cuts: bool,
    },
    /// These positions hold these chosen values. Learners write such records.
    Learned {
        /// First position.
        first: Position,
        /// Values in order. Their epochs of acceptance are ignored.
        runs: Vec<Run>,
    },
    /// Everything up to this position is known to be chosen and is stored.
    Chosen {
        /// Last position.
        upto: Position,
    },
    /// A snapshot covers everything up to this position.
    Base {
        /// Last position in the snapshot.
        upto: Position,
        /// `true` if the following entries stay.
        keeps: bool,
    },
}

/// Claim of a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Claim {
    /// The sender has entered this epoch, durably.
    Epoch(Epoch),
    /// The sender has cast this vote, durably.
    Vote {
        /// Epoch of the vote.
        epoch: Epoch,
        /// Recipient of the vote.
        vote: NodeId,
    },
    /// The sender has durable values at all positions up to this one.
    Holds {
        /// Last position.
        upto: Position,
    },
    /// The sender has accepted the positions `first..end` in exactly this epoch, durably.
    Accepted {
        /// Epoch.
        epoch: Epoch,
        /// First position.
        first: Position,
        /// Position after the last one.
        end: Position,
    },
    /// The sender's disk holds exactly these values from `first` on.
    Tells {
        /// First position.
        first: Position,
        /// Position after the last one. `None` includes all following positions.
        end: Option<Position>,
        /// Values. All other positions are empty.
        runs: Vec<(Position, Run)>,
    },
    /// The sender has a durable snapshot of everything up to this position.
    Covers {
        /// Last position.
        upto: Position,
    },
    /// Everything up to this position is chosen.
    Chosen {
        /// Last position.
        upto: Position,
    },
    /// These values are chosen. Their epochs of acceptance are ignored.
    Teaches {
        /// First position.
        first: Position,
        /// Values in order.
        runs: Vec<Run>,
    },
    /// The sender campaigns in this epoch.
    Seeks(Epoch),
    /// The sender leads this epoch.
    Leads(Epoch),
    /// The sender proposes these values, each with the epoch in which it should be accepted.
    Proposes {
        /// First position.
        first: Position,
        /// Values in order.
        runs: Vec<Run>,
    },
}
