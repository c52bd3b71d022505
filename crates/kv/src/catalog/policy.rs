//! Changes of the policy of a data set: in place, or else by a copy of each shard.

use quorate_core::{NodeId, Policy};
use quorate_placement::Order as Placing;

use super::order::Outcome;
use super::{ClusterCatalog, Goal, ShardId};

impl ClusterCatalog {
    /// Lets the logs of a data set take a policy in place. The other shards are copied.
    pub(super) fn switch_policy(
        &mut self,
        number: u16,
        policy: Policy,
        first: &[NodeId],
    ) -> Outcome {
        // All members know version 6, or this order would not be in the log.
        self.parts().1.is_upgraded = true;
        for id in self.logs_of(number) {
            let differs = |this: &Self| this.catalog.shards[&id].policy != policy;
            let has_differed = differs(self);
            // It is refused for `memory`.
            let _ = self.order(Placing::SetPolicy(id.into(), policy));
            if has_differed && !differs(self) {
                self.parts().1.list_policy(id.into());
                self.follow();
            }
        }
        self.copy_for_policy(number, policy, first)
    }

    /// Copies the shards of a data set that neither have this policy nor get it in place.
    pub(super) fn copy_for_policy(
        &mut self,
        number: u16,
        policy: Policy,
        first: &[NodeId],
    ) -> Outcome {
        for id in self.logs_of(number) {
            if self.wanted_policy(id) != Some(policy) {
                self.keep_policy(id)?;
            }
        }
        for id in self.shards_of(number)? {
            let goal = self.catalog.shards[&id].as_goal(first);
            if goal.policy == policy || self.wanted_policy(id) == Some(policy) {
                continue;
            }
            // A shard that cannot be copied now is copied later.
            let mut next = self.clone();
            if next.copy(id, Goal { policy, ..goal }).is_ok() {
                *self = next;
            }
        }
        self.policies.insert(number, policy);
        Ok(self.parts().0.last_change)
    }

    /// Forgets the policy that a data set was to get. Changes that are open go on.
    pub(super) fn forget_policy(&mut self, number: u16) -> Outcome {
        self.policies.remove(&number);
        for id in self.logs_of(number) {
            if self
                .log(id)
                .is_some_and(|log| self.placement.switch_of(log).is_none())
            {
                self.keep_policy(id)?;
            }
        }
        Ok(0)
    }

    /// Returns the policy that a shard is to get in place.
    pub(crate) fn wanted_policy(&self, id: ShardId) -> Option<Policy> {
        self.log(id)?.wanted_policy
    }

    /// Returns `true` if the log of a shard has changed its protocol or its acknowledgement.
    #[cfg(feature = "server")]
    pub(crate) fn has_switched(&self, id: ShardId) -> bool {
        self.log(id).is_some_and(|log| log.generation.is_some())
    }

    /// Makes the present policy of a shard its goal again.
    fn keep_policy(&mut self, id: ShardId) -> Outcome {
        if self.wanted_policy(id).is_none() {
            return Ok(0);
        }
        self.order(Placing::SetPolicy(
            id.into(),
            self.catalog.shards[&id].policy,
        ))
    }
}
