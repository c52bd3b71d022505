//! Settings of the links: members, replication modes and limits.

use alloc::vec::Vec;
use core::time::Duration;

use quorate_core::{ByteBudget, Life, NodeId, ReplicationMode};

/// Settings of a [`Linked`](crate::Linked) log: those of the log and those of its links.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LinkedConfig<C> {
    /// Settings of the log. Its own windows remain in force and should be large.
    pub log: C,
    /// Id of this member.
    pub id: NodeId,
    /// Start number of this run: higher than in every earlier run, and not zero.
    pub life: Life,
    /// Members that exchange the log's messages. This member may be among them.
    pub members: Vec<NodeId>,
    /// Members that may pull committed entries from this one as a [`Learner`](crate::Learner).
    pub learners: Vec<NodeId>,
    /// Replication mode for sending to all peers.
    pub direction: ReplicationMode,
    /// Replication modes for sending to single peers, which take precedence.
    pub directions: Vec<(NodeId, ReplicationMode)>,
    /// Limits and timeouts of each link.
    pub budget: LinkLimits,
}

/// Limits and timeouts of a link. All links of a member have the same.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LinkLimits {
    /// Push: initial number of bytes in flight to a peer, until the link was measured. Default: 1 MiB.
    pub window_initial: u64,
    /// Push: smallest window, in bytes. Default: 64 KiB.
    pub window_min: u64,
    /// Push: largest window, in bytes. Default: 32 MiB.
    ///
    /// To use a link fully, it must be twice the bandwidth times the round trip.
    pub window_max: u64,
    /// Maximum number of messages with entries in flight to a peer. Default: 4096.
    pub messages_max: usize,
    /// Pull: number of bytes that a receiver requests beyond those on its disk. Default: 4 MiB.
    ///
    /// Also limits the messages that wait for bodies.
    pub fetch_bytes: u64,
    /// Mixed: smallest batch that is sent without its body to peers that are not needed for the quorum, in bytes.
    /// Default: 32 KiB.
    pub hollow_bytes: u64,
    /// Mixed: smallest batch that is sent without its body to a peer that is behind, or while followers relay, in bytes.
    /// Default: 512.
    pub catchup_bytes: u64,
    /// Maximum size of unconfirmed bodies sent to a peer on request, in bytes. Default: 8 MiB.
    pub lend_bytes: u64,
    /// Maximum number of body requests from a peer that wait here for entries in flight. Default: 64.
    pub parked_max: usize,
    /// Timeout for a requested body before another member is asked. Default: 250 ms.
    ///
    /// It doubles for the second and the third request.
    pub body_timeout: Duration,
    /// Age of a committed entry from which on a peer that lacks it counts as behind. Default: 1 s.
    pub behind_after: Duration,
    /// Time for which a peer must be caught up, or nearly so, to count as caught up again. Default: 2 s.
    pub restore_after: Duration,
    /// Minimum time without a confirmation before the sender asks for one. Default: 100 ms. It doubles with every
    /// question.
    pub probe_after: Duration,
}

impl Default for LinkLimits {
    fn default() -> Self {
        Self {
            window_initial: 1 << 20,
            window_min: 64 << 10,
            window_max: 32 << 20,
            messages_max: 4096,
            fetch_bytes: 4 << 20,
            hollow_bytes: 32 << 10,
            catchup_bytes: 512,
            lend_bytes: 8 << 20,
            parked_max: 64,
            body_timeout: Duration::from_millis(250),
            behind_after: Duration::from_secs(1),
            restore_after: Duration::from_secs(2),
            probe_after: Duration::from_millis(100),
        }
    }
}

impl<C> LinkedConfig<C> {
    /// Creates the settings of `id` with one replication mode for all links, default limits and no learners.
    pub fn new(
        log: C,
        id: NodeId,
        life: Life,
        members: &[NodeId],
        direction: ReplicationMode,
    ) -> Self {
        Self {
            log,
            id,
            life,
            members: members.to_vec(),
            learners: Vec::new(),
            direction,
            directions: Vec::new(),
            budget: LinkLimits::default(),
        }
    }

    /// Checks that the settings are valid and fit together.
    ///
    /// # Errors
    /// A description of the problem.
    pub fn validate(&self) -> Result<(), &'static str> {
        if self.life == Life::ZERO {
            return Err("the start number must not be 0");
        }
        if self.learners.iter().any(|id| self.members.contains(id)) {
            return Err("a learner must not be a member");
        }
        self.budget.validate()
    }

    /// Returns the initial replication mode for sending to `peer`.
    pub(crate) fn direction_to(&self, peer: NodeId) -> ReplicationMode {
        let own = self.directions.iter().find(|(id, _)| *id == peer);
        own.map_or(self.direction, |(_, direction)| *direction)
    }
}

impl LinkLimits {
    /// Reduces the limits to those that a member's budget has for one peer.
    pub(crate) fn within(mut self, budget: &ByteBudget) -> Self {
        let half = (budget.outbound / 2).max(1);
        self.window_max = self.window_max.min(half);
        self.window_initial = self.window_initial.min(self.window_max);
        self.window_min = self.window_min.min(self.window_initial);
        self.fetch_bytes = self.fetch_bytes.min(half);
        self.lend_bytes = self.lend_bytes.min(half);
        self
    }

    /// Checks that the limits are valid and fit together.
    ///
    /// # Errors
    /// A description of the problem.
    pub fn validate(&self) -> Result<(), &'static str> {
        let faults = [
            (self.window_min == 0, "window_min must not be 0"),
            (
                self.window_min > self.window_initial || self.window_initial > self.window_max,
                "window_min, window_initial and window_max must ascend",
            ),
            (self.messages_max == 0, "messages_max must not be 0"),
            (self.fetch_bytes == 0, "fetch_bytes must not be 0"),
            (self.catchup_bytes == 0, "catchup_bytes must not be 0"),
            (
                self.catchup_bytes > self.hollow_bytes,
                "catchup_bytes must not exceed hollow_bytes",
            ),
            (
                self.body_timeout.is_zero() || self.probe_after.is_zero(),
                "body_timeout and probe_after must not be 0",
            ),
            (
                self.behind_after.is_zero() || self.restore_after.is_zero(),
                "behind_after and restore_after must not be 0",
            ),
        ];
        let found = faults.into_iter().find(|(wrong, _)| *wrong);
        found.map_or(Ok(()), |(_, why)| Err(why))
    }

    /// Returns the maximum that a member holds for one peer, in bytes, besides one message: entries in flight, and
    /// bodies sent on request.
    pub fn held_max(&self) -> u64 {
        self.window_max.max(self.fetch_bytes) + self.lend_bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_cannot_be_meant_is_refused_with_its_reason() {
        type Spoil = fn(&mut LinkedConfig<()>);
        let cases: [(Spoil, &str); 7] = [
            (|c| c.life = Life::ZERO, "start number"),
            (|c| c.learners = [NodeId(2)].into(), "must not be a member"),
            (|c| c.budget.window_max = 1, "must ascend"),
            (|c| c.budget.fetch_bytes = 0, "fetch_bytes"),
            (|c| c.budget.catchup_bytes = 1 << 30, "must not exceed"),
            (|c| c.budget.probe_after = Duration::ZERO, "probe_after"),
            (|c| c.budget.behind_after = Duration::ZERO, "behind_after"),
        ];
        let members = [1, 2, 3].map(NodeId);
        let good = LinkedConfig::new((), NodeId(1), Life(1), &members, ReplicationMode::Auto);
        assert_eq!(good.validate(), Ok(()));
        for (spoil, why) in cases {
            let mut config = good.clone();
            spoil(&mut config);
            let refused = config.validate().expect_err(why);
            assert!(refused.contains(why), "{refused} for {why}");
        }
    }

    #[test]
    fn one_peer_may_be_directed_otherwise() {
        let mut config = LinkedConfig::new((), NodeId(1), Life(1), &[], ReplicationMode::Push);
        config.directions.push((NodeId(3), ReplicationMode::Pull));
        let directions = [2, 3].map(|id| config.direction_to(NodeId(id)));
        assert_eq!(directions, [ReplicationMode::Push, ReplicationMode::Pull]);
    }
}
