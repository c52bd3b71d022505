//! Changes of the policy of a running log.
//!
//! The mode and the read level need no agreement: the two ends of a link may differ in their modes,
//! and the read level is only a default for clients.

use quorate_core::{Policy, ReplicationMode};

use super::order::Checked;
use super::{Catalog, Log, LogId};

impl Log {
    /// Returns `true` if it has this policy, or was created with it.
    #[doc(hidden)]
    pub fn answers_to(&self, policy: Policy) -> bool {
        self.policy == policy || self.first_policy == Some(policy)
    }

    /// Returns `true` if a copy whose keeper has `set` this mode may run in another than the policy's.
    pub(crate) fn lacks_mode(&self, set: Option<ReplicationMode>) -> bool {
        self.first_policy.is_some() && set != Some(self.policy.strategy)
    }
}

impl Catalog {
    pub(super) fn set_policy(&mut self, id: LogId, policy: Policy) -> Checked {
        let log = self.log(id)?;
        let possible = Policy {
            strategy: policy.strategy,
            read_level: policy.read_level,
            ..log.policy
        };
        // With another acknowledgement, a keeper could promote a backup that lacks what the primary
        // has acknowledged.
        if policy != possible {
            return Err(format!(
                "log {:?} has {}, of which only the mode and the read level can change: restore a \
                 backup under {policy} instead",
                log.name, log.policy
            ));
        }
        log.first_policy.get_or_insert(log.policy);
        log.policy = policy;
        Ok(())
    }
}
