//! Settings of a learner: its id, its sources and its limits.

use alloc::vec::Vec;
use core::time::Duration;

use quorate_core::{ByteBudget, Life, NodeId};

use crate::LinkLimits;

/// Settings of a [`Learner`](crate::Learner).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LearnerConfig {
    /// Id of this member.
    pub id: NodeId,
    /// Start number of this run: higher than in every earlier run, and not zero.
    pub life: Life,
    /// Members with a vote.
    pub voters: Vec<NodeId>,
    /// All learners. This one may be among them. Each pulls from the one with the next lower id.
    pub learners: Vec<NodeId>,
    /// Limits, of which [`LinkLimits::fetch_bytes`] is the number of bytes requested beyond those on disk.
    pub budget: LinkLimits,
    /// Interval at which an idle source is asked for a sign of life. Default: 1 s. After three without an answer,
    /// another source is asked.
    pub refresh: Duration,
    /// Maximum size of the entries in memory, in bytes. Beyond it, nothing is requested until they are compacted.
    pub log_bytes_max: u64,
}

impl LearnerConfig {
    /// Creates the settings of one of `learners` with default values.
    pub fn new(id: NodeId, life: Life, voters: &[NodeId], learners: &[NodeId]) -> Self {
        Self {
            id,
            life,
            voters: voters.to_vec(),
            learners: learners.to_vec(),
            budget: LinkLimits::default(),
            refresh: Duration::from_secs(1),
            log_bytes_max: ByteBudget::DEFAULT.log,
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
        if self.voters.is_empty() {
            return Err("there must be at least one voter");
        }
        if self.voters.contains(&self.id) {
            return Err("a voter cannot be a learner");
        }
        if self.refresh.is_zero() {
            return Err("refresh must not be 0");
        }
        self.budget.validate()
    }

    /// Returns the sources in order of preference.
    ///
    /// These are the learners with lower ids, the nearest first, and then the voters. The id determines the first
    /// voter, so that not all learners ask the same one.
    pub(crate) fn sources(&self) -> Vec<NodeId> {
        let mut learners = self.learners.clone();
        learners.retain(|id| *id < self.id);
        learners.sort_unstable_by_key(|id| core::cmp::Reverse(*id));
        learners.dedup();
        let turn = self.id.get() as usize % self.voters.len();
        let voters = self.voters.iter().cycle().skip(turn);
        learners.extend(voters.take(self.voters.len()));
        learners
    }

    /// Returns the learners that may pull from this one.
    pub(crate) fn followers(&self) -> impl Iterator<Item = NodeId> {
        let behind = |id: &NodeId| *id > self.id;
        self.learners.iter().copied().filter(behind)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn learners_stand_in_a_row_and_nobody_asks_anyone_behind() {
        let (voters, learners) = ([1, 2, 3].map(NodeId), [12, 10, 11].map(NodeId));
        let config = |id| LearnerConfig::new(NodeId(id), Life(1), &voters, &learners);
        assert_eq!(config(12).sources(), [11, 10, 1, 2, 3].map(NodeId));
        assert_eq!(config(10).sources(), [2, 3, 1].map(NodeId));
        for asker in learners {
            for source in config(asker.get()).sources() {
                let feeds = voters.contains(&source)
                    || config(source.get()).followers().any(|id| id == asker);
                assert!(feeds, "{source} feeds {asker}");
                assert!(source < asker);
            }
        }
    }
}
