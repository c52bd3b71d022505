//! Settings of a member.

use alloc::vec::Vec;
use core::time::Duration;

use quorate_core::{ByteBudget, Founders, Limit, NodeId, Quorum, QuorumError};

/// Config of a member. Voters, learners, quorums, timeouts and limits should be equal on all members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PaxosConfig {
    /// Id of this member, which is one of the voters or learners.
    pub id: NodeId,
    /// Voters, until the log has a configuration. Any of them may lead. A member that joins later lists the present voters
    /// here.
    pub voters: Vec<NodeId>,
    /// Learners, until the log has a configuration. A member that joins later is one of them.
    pub learners: Vec<NodeId>,
    /// Sizes of the two quorums. Default: `None`, which means majorities. Must be equal on all members.
    ///
    /// Every phase 1 quorum must share a member with every phase 2 quorum (Howard, Malkhi, Spiegelman 2016). This also holds
    /// for later configurations. Other changes are rejected as [`ChangeError::Quorums`](quorate_core::ChangeError::Quorums).
    pub quorums: Option<Quorums>,
    /// Shortest election timeout. Default: 300 ms. Each timeout is drawn between this and twice this.
    ///
    /// A leader that has not heard from a quorum for this time steps down.
    pub election_timeout: Duration,
    /// Heartbeat interval, at most a third of the election timeout. Default: 50 ms.
    pub heartbeat_interval: Duration,
    /// Limit for unacknowledged entries in flight to a peer. Default: 64 MiB, 4,096 messages.
    pub window: Limit,
    /// `true` to propose consecutive batches together while earlier ones are in flight ([`Proposals`]).
    ///
    /// [`Proposals`]: quorate_core::Proposals
    pub gather: bool,
    /// Largest size of a message or record in bytes of [`Batch::weight`]. Default: 1 MiB.
    ///
    /// A larger command is sent alone.
    ///
    /// [`Batch::weight`]: quorate_core::Batch::weight
    pub append_bytes_max: u64,
    /// Largest weight of all values that are not chosen yet, and of a batch. Default: 128 MiB.
    ///
    /// Beyond it, proposals are rejected. A member with a [`ByteBudget`] derives this and the next limit from it.
    pub uncommitted_bytes_max: u64,
    /// Largest weight of the log in memory, at least twice `uncommitted_bytes_max`. Default: 512 MiB.
    ///
    /// Beyond it, a leader rejects proposals and an acceptor accepts no slots after its last one, until the log is
    /// compacted. A new leader may need up to twice this, because it also stores values that only other members had.
    pub log_bytes_max: u64,
    /// Largest number of pending reads. Default: 65,536.
    pub reads_max: usize,
    /// Settings of leader leases, or `None` to disable them, which is the default. Must be equal on all members.
    pub lease: Option<Lease>,
    /// Seed of the random timeouts. The id of the member is added, so all members can have the same seed.
    pub seed: u64,
}

/// Reliability of the clocks, for leases. Must be equal on all members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lease {
    /// Largest difference in speed between two monotonic clocks, in millionths.
    ///
    /// A leader shortens its leases by this part. If one clock runs twice as fast as another, the value is 500,000.
    pub drift_ppm: u32,
}

/// Sizes of flexible quorums.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Quorums {
    /// Number of voters that must promise a ballot before its proposer leads.
    pub phase_1: usize,
    /// Number of voters that must accept a value before it is chosen.
    pub phase_2: usize,
}

/// Error in a [`PaxosConfig`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    /// The voters or the sizes do not make valid quorums.
    #[error("voters: {0}")]
    Quorums(#[from] QuorumError),
    /// Another invalid setting, with the reason.
    #[error("{0}")]
    Absurd(&'static str),
}

impl ConfigError {
    /// Returns the reason without its numbers.
    pub const fn reason(&self) -> &'static str {
        match self {
            Self::Quorums(QuorumError::Empty) => "there is no voter",
            Self::Quorums(QuorumError::Repeated(_)) => "one voter stands there twice",
            Self::Quorums(QuorumError::Size { .. }) => "a quorum size is not one of these voters",
            Self::Quorums(QuorumError::Disjoint { .. }) => {
                "phase 1 and phase 2 need not share a member"
            }
            Self::Absurd(why) => why,
        }
    }
}

impl PaxosConfig {
    /// Creates a config with majorities, timeouts for one host or a local network, and limits for small commands.
    pub fn new(id: NodeId, voters: &[NodeId]) -> Self {
        Self {
            id,
            voters: voters.to_vec(),
            learners: Vec::new(),
            quorums: None,
            election_timeout: Duration::from_millis(300),
            heartbeat_interval: Duration::from_millis(50),
            window: Limit {
                bytes: ByteBudget::DEFAULT.outbound,
                messages: 4096,
            },
            gather: true,
            append_bytes_max: 1 << 20,
            uncommitted_bytes_max: ByteBudget::DEFAULT.uncommitted,
            log_bytes_max: ByteBudget::DEFAULT.log,
            reads_max: 65_536,
            lease: None,
            seed: 0,
        }
    }

    /// Returns a config without a member id. The node that is started with it enters its own.
    pub fn for_voters(voters: &[NodeId]) -> Self {
        Self::new(NodeId::ZERO, voters)
    }

    /// Returns this member's id and its founders, and replaces the founders by `instead` if it is given.
    pub(crate) fn founders(&mut self, instead: Option<&Founders>) -> (NodeId, Founders) {
        let named = Founders::exchange(&mut self.voters, &mut self.learners, instead);
        (self.id, named)
    }

    /// Returns this config with the limits that follow from a member's budget.
    pub(crate) fn within(mut self, budget: &ByteBudget) -> Self {
        self.uncommitted_bytes_max = budget.uncommitted;
        self.log_bytes_max = budget.log;
        self.window.bytes = self.window.bytes.min(budget.outbound);
        self.append_bytes_max = self.append_bytes_max.min(budget.outbound / 2);
        self
    }

    /// Returns the quorums of phase 1 and phase 2.
    ///
    /// # Errors
    /// Returns an error if the voters or the sizes make no quorums, or if the two need not share a member.
    pub fn quorums(&self) -> Result<(Quorum, Quorum), ConfigError> {
        let majority = self.voters.len() / 2 + 1;
        let sizes = self.quorums.unwrap_or(Quorums {
            phase_1: majority,
            phase_2: majority,
        });
        let pair = Quorum::flexible(&self.voters, sizes.phase_1, sizes.phase_2)?;
        Ok(pair)
    }

    /// Checks the config.
    ///
    /// # Errors
    /// Returns the first error found.
    pub fn validate(&self) -> Result<(), ConfigError> {
        self.quorums()?;
        match self.members_fault().or(self.limits_fault()) {
            Some(why) => Err(ConfigError::Absurd(why)),
            None => Ok(()),
        }
    }

    fn members_fault(&self) -> Option<&'static str> {
        let mut all: Vec<_> = self.members().collect();
        all.sort_unstable();
        if all.first() == Some(&NodeId::ZERO) {
            return Some("zero is no member's id");
        }
        if all.windows(2).any(|pair| pair[0] == pair[1]) {
            return Some("a member is named twice");
        }
        (!all.contains(&self.id)).then_some("this member is neither a voter nor a learner")
    }

    fn limits_fault(&self) -> Option<&'static str> {
        let beats = self.heartbeat_interval.saturating_mul(3);
        let slots = 1 << 10..=1 << 30u64;
        let faults = [
            (
                self.heartbeat_interval.as_micros() < 100,
                "heartbeats come more often than every 100 microseconds",
            ),
            (
                self.election_timeout < beats,
                "three heartbeats do not fit into an election timeout",
            ),
            (
                self.election_timeout > Duration::from_secs(3600),
                "an election timeout of more than an hour",
            ),
            (self.window.bytes == 0, "no byte may be on its way"),
            (
                !(1..=1 << 24).contains(&self.window.messages),
                "between one message and 16 million may be on their way",
            ),
            (
                !slots.contains(&self.append_bytes_max),
                "a message holds between 1 KiB and 1 GiB",
            ),
            (
                self.uncommitted_bytes_max < 1 << 10,
                "at least 1 KiB must be allowed to wait to be chosen",
            ),
            (
                self.log_bytes_max / 2 < self.uncommitted_bytes_max,
                "twice what may wait to be chosen must fit into the log",
            ),
            (self.reads_max == 0, "at least one read must be allowed"),
            (
                self.lease.is_some_and(|lease| lease.drift_ppm >= 1_000_000),
                "clocks that drift so far make no lease",
            ),
        ];
        let found = faults.into_iter().find(|(wrong, _)| *wrong);
        found.map(|(_, why)| why)
    }

    /// Returns the voters and learners.
    pub(crate) fn members(&self) -> impl Iterator<Item = NodeId> {
        self.voters.iter().chain(&self.learners).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn five() -> PaxosConfig {
        PaxosConfig::new(NodeId(1), &[1, 2, 3, 4, 5].map(NodeId))
    }

    fn sized(phase_1: usize, phase_2: usize) -> PaxosConfig {
        PaxosConfig {
            quorums: Some(Quorums { phase_1, phase_2 }),
            ..five()
        }
    }

    #[test]
    fn quorums_that_need_not_share_a_member_are_refused() {
        assert_eq!(five().validate(), Ok(()));
        assert_eq!(sized(4, 2).validate(), Ok(()));
        assert_eq!(sized(2, 4).validate(), Ok(()));
        for (phase_1, phase_2, why) in [
            (3, 2, "need not share"),
            (0, 5, "quorum size"),
            (6, 1, "quorum size"),
        ] {
            let refused = sized(phase_1, phase_2).validate().expect_err(why);
            assert!(refused.reason().contains(why), "{refused}");
        }
    }

    #[test]
    fn what_cannot_be_meant_is_refused_with_its_reason() {
        type Spoil = fn(&mut PaxosConfig);
        let cases: [(Spoil, &str); 10] = [
            (|c| c.voters = Vec::new(), "no voter"),
            (|c| c.voters[4] = NodeId(1), "twice"),
            (|c| c.learners = [NodeId(3)].into(), "named twice"),
            (|c| c.id = NodeId(8), "neither"),
            (|c| c.learners = [NodeId(0)].into(), "zero"),
            (|c| c.heartbeat_interval *= 3, "three heartbeats"),
            (|c| c.window.messages = 0, "one message"),
            (|c| c.log_bytes_max = 1 << 20, "twice"),
            (|c| c.reads_max = 0, "one read"),
            (
                |c| {
                    let drift_ppm = 1_000_000;
                    c.lease = Some(Lease { drift_ppm });
                },
                "no lease",
            ),
        ];
        for (spoil, why) in cases {
            let mut config = five();
            spoil(&mut config);
            let refused = config.validate().expect_err(why);
            assert!(refused.reason().contains(why), "{refused} for {why}");
        }
    }
}
