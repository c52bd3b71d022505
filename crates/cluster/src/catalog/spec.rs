//! Wishes for a new log.

use quorate_core::{NodeId, Policy};
use serde::{Deserialize, Serialize};

/// Policy and place of a new log. The default is Raft with three copies.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[must_use]
pub struct LogSpec {
    pub(super) policy: Policy,
    pub(super) copies: Option<u64>,
    pub(super) hosts: Vec<NodeId>,
    pub(super) leader_zone: Option<String>,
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

    /// Lets a host of this zone lead whenever it can.
    pub fn leader_zone(mut self, zone: impl Into<String>) -> Self {
        self.leader_zone = Some(zone.into());
        self
    }
}
