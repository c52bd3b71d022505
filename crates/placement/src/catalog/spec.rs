//! Wishes for a new log.

use quorate_core::{NodeId, Policy};
use serde::{Deserialize, Serialize};

use super::ReadCopies;

/// Policy and place of a new log. The default is Raft with three copies.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[must_use]
pub struct LogSpec {
    pub(super) policy: Policy,
    pub(super) copies: Option<u64>,
    pub(super) hosts: Vec<NodeId>,
    pub(super) leader_zone: Option<String>,
    /// Older programs read the other fields, so these travel in an order of their own.
    #[serde(skip)]
    read_copies: Option<ReadCopies>,
}

impl LogSpec {
    /// Describes a log with this policy, such as `"paxos/auto".parse()?`.
    pub fn new(policy: Policy) -> Self {
        Self {
            policy,
            ..Self::default()
        }
    }

    /// Returns the policy.
    pub const fn policy(&self) -> Policy {
        self.policy
    }

    /// Sets the number of copies, 1 to 16. Default: three, as soon as the cluster has three active
    /// hosts. Unlike a chosen number, the default needs no more than one host, and blocks no drain.
    pub fn copies(mut self, copies: usize) -> Self {
        (self.copies, self.hosts) = (Some(copies as u64), Vec::new());
        self
    }

    /// Names the hosts, in place of a number of copies. The first is to lead. The log stays on
    /// each, unless that is dead or drained.
    pub fn hosts(mut self, hosts: impl IntoIterator<Item = NodeId>) -> Self {
        self.hosts = hosts.into_iter().collect();
        self.copies = Some(self.hosts.len() as u64);
        self
    }

    /// Adds copies without a vote. They serve the reads of their hosts, and no commit waits for them.
    /// The serialized form of a `LogSpec` leaves them out.
    pub fn read_copies(mut self, copies: ReadCopies) -> Self {
        self.read_copies = Some(copies);
        self
    }

    /// Returns the read copies, if it names any.
    #[doc(hidden)]
    pub const fn wanted_read_copies(&self) -> Option<&ReadCopies> {
        self.read_copies.as_ref()
    }

    /// Lets a host of this zone lead whenever it can.
    pub fn leader_zone(mut self, zone: impl Into<String>) -> Self {
        self.leader_zone = Some(zone.into());
        self
    }
}
