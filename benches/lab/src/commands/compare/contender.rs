//! The contenders of a comparison, and their promises.

use quorate_core::{Durability, Policy, ReplicationMode, WriteAck};
use quorate_netsim::{safe_policies, short_name};
use serde::{Deserialize, Serialize};

/// A server that is compared.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Contender {
    /// Members of Quorate's server under this policy.
    Quorate(Policy),
    /// Members of etcd. Name and version.
    Etcd(String),
    /// A primary and its replicas of Redis or Valkey. Name and version.
    Redis(String),
}

/// Relation of a contender to the simulator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Standing {
    /// The simulator tests it.
    Simulated,
    /// The simulator does not run it, for this reason.
    Outside(&'static str),
    /// It is no part of Quorate.
    Foreign,
}

impl Standing {
    /// Returns the relation for a table.
    pub(crate) fn words(self) -> String {
        match self {
            Self::Simulated => "simulated".to_owned(),
            Self::Outside(why) => format!("not simulated: {why}"),
            Self::Foreign => "-".to_owned(),
        }
    }
}

impl Contender {
    /// Returns a short name for legends and tables.
    pub(crate) fn name(&self) -> String {
        match self {
            Self::Quorate(policy) => short_name(*policy),
            Self::Etcd(version) => version.clone(),
            Self::Redis(version) => format!("{version} + WAIT 1"),
        }
    }

    pub(crate) fn durability(&self) -> String {
        match self {
            Self::Quorate(policy) => policy.durability.to_string(),
            Self::Etcd(_) | Self::Redis(_) => "fsync".to_owned(),
        }
    }

    pub(crate) fn strategy(&self) -> String {
        match self {
            Self::Quorate(policy) => policy.strategy.to_string(),
            Self::Etcd(_) | Self::Redis(_) => "push".to_owned(),
        }
    }

    /// Returns the places of a write when it is acknowledged.
    pub(crate) fn acknowledgement(&self) -> String {
        let Self::Quorate(policy) = self else {
            return match self {
                Self::Redis(_) => "own disk, then one replica's".to_owned(),
                _ => "disks of a majority".to_owned(),
            };
        };
        let place = match policy.durability {
            Durability::Fsync => "disks",
            Durability::Buffered => "page caches",
            Durability::Memory => "memories",
        };
        match policy.write_ack {
            WriteAck::Quorum => format!("{place} of a majority"),
            WriteAck::All => format!("{place} of all"),
            WriteAck::One => format!("{place}: the primary's"),
            WriteAck::None => "memory of the primary".to_owned(),
        }
    }

    /// Returns its relation to the simulator. `docs/internals/testing.md` lists what that runs.
    pub(crate) fn standing(&self) -> Standing {
        let Self::Quorate(policy) = self else {
            return Standing::Foreign;
        };
        if policy.write_ack != WriteAck::Quorum {
            return Standing::Outside("only write_ack quorum is");
        }
        match policy.durability {
            Durability::Fsync => Standing::Simulated,
            Durability::Buffered | Durability::Memory => {
                Standing::Outside("only durability fsync is")
            }
        }
    }

    pub(crate) fn policy(&self) -> Option<Policy> {
        match self {
            Self::Quorate(policy) => Some(*policy),
            Self::Etcd(_) | Self::Redis(_) => None,
        }
    }
}

/// Returns the default contenders: each protocol with push, pull and mixed replication.
pub(crate) fn usual_policies() -> Vec<Policy> {
    let mut policies = safe_policies();
    policies.retain(|policy| policy.strategy != ReplicationMode::Auto);
    policies
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

    use super::*;

    fn quorate(policy: &str) -> Contender {
        Contender::Quorate(policy.parse().unwrap())
    }

    #[test]
    fn a_name_says_what_is_not_usual() {
        for (policy, name) in [
            ("raft", "raft/push"),
            ("paxos/mixed", "paxos/mixed"),
            ("raft/pull/quorum/local", "raft/pull/quorum/local"),
            (
                "raft/push/quorum/linearizable/memory",
                "raft/push/quorum/linearizable/memory",
            ),
            ("primary-backup/push/all", "primary-backup/push/all"),
        ] {
            assert_eq!(quorate(policy).name(), name);
        }
    }

    #[test]
    fn only_what_the_simulator_runs_is_called_simulated() {
        let standing = |policy| quorate(policy).standing();
        for policy in usual_policies() {
            assert_eq!(Contender::Quorate(policy).standing(), Standing::Simulated);
        }
        for policy in [
            "primary-backup/push/all",
            "primary-backup/push/one/local",
            "primary-backup/push/none/local",
            "raft/push/quorum/linearizable/memory",
            "raft/push/quorum/linearizable/buffered",
        ] {
            assert!(matches!(standing(policy), Standing::Outside(_)), "{policy}");
        }
        assert_eq!(Contender::Etcd("3".into()).standing(), Standing::Foreign);
    }

    #[test]
    fn the_usual_policies_are_nine_and_make_sense() {
        let policies = usual_policies();
        assert_eq!(policies.len(), 9);
        assert!(policies.iter().all(|policy| policy.checked().is_ok()));
    }
}
