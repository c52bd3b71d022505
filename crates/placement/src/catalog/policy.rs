//! Changes of the policy of a running log.
//!
//! The mode and the read level need no agreement: the two ends of a link may differ in their modes,
//! and the read level is only a default for clients.
//!
//! The protocol and the acknowledgement change by a seal, which is the log's one open [`Change`].
//! It can be undone while it waits. Once it runs, the leader may have proposed the seal, and only
//! the next generation ends it.

use std::sync::Arc;

use quorate_core::{
    Configuration, Durability, Epoch, Generation, Life, NodeId, Policy, Protocol, ReplicationMode,
    Seal,
};
use serde::{Deserialize, Serialize};

use super::apply::Checked;
use super::{Catalog, Change, ChangeState, Log, LogId, ReadCopies};

/// Rounds of epochs between two generations. Primary-backup counts the starts of a primary in the
/// lower digits of a round, so a generation begins at a multiple of this.
const ROUND_STEP: u64 = 1_000_000_000;

/// Number of former policies that the catalog lists for a name. The first one always stays.
const FORMER_POLICIES_MAX: usize = 256;

/// Seal that a majority of a log's voters has stored, and the first leader behind it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Succession {
    pub(crate) seal: Seal,
    /// Highest round of an epoch that those voters know.
    pub(crate) round: u64,
    pub(crate) leader: NodeId,
    pub(crate) leader_life: Life,
}

impl Succession {
    /// Highest round behind which a generation can begin. Only an operator's promotion gets there.
    pub(crate) const ROUND_MAX: u64 = 1 << 60;

    /// Returns an epoch above all earlier ones, so that snapshots and fences keep their order.
    fn first_epoch(&self, protocol: Protocol) -> Epoch {
        // The old protocol may hold further elections until its members hear of the decision.
        let steps = self.round.saturating_add(3 * ROUND_STEP / 2) / ROUND_STEP;
        let node = if protocol == Protocol::Raft {
            NodeId::ZERO
        } else {
            self.leader
        };
        Epoch {
            round: steps * ROUND_STEP,
            node,
        }
    }
}

impl Change {
    /// Returns `true` if it gives a log other hosts.
    pub(crate) const fn is_move(&self) -> bool {
        self.source.is_none() && self.policy.is_none()
    }

    /// Returns `true` if the leader of its log may have proposed a seal.
    #[doc(hidden)]
    pub const fn is_sealing(&self) -> bool {
        self.policy.is_some() && matches!(self.state, ChangeState::Running { .. })
    }
}

impl Log {
    /// Returns `true` if its name has this policy, is to get it, or has had it.
    #[doc(hidden)]
    pub fn answers_to(&self, policy: Policy) -> bool {
        [Some(self.policy), self.wanted_policy, self.first_policy].contains(&Some(policy))
            || self.former_policies.contains(&policy)
    }

    /// Returns the policies that its name is known to have had or to get, in the order of time.
    #[doc(hidden)]
    pub fn known_policies(&self) -> Vec<Policy> {
        let mut known = self.former_policies.clone();
        // Version 2 has kept only these.
        let earlier = [self.first_policy, self.founding_policy]
            .into_iter()
            .flatten();
        known.extend(earlier.filter(|policy| !self.former_policies.contains(policy)));
        known.push(self.policy);
        known.extend(self.wanted_policy);
        known
    }

    /// Makes these policies, given in the order of time, its former ones.
    pub(super) fn set_former_policies(&mut self, policies: Vec<Policy>) {
        let mut former = Vec::new();
        for policy in policies {
            if former.first() != Some(&policy) {
                former.retain(|other| *other != policy);
                former.push(policy);
            }
            if former.len() > FORMER_POLICIES_MAX {
                former.remove(1);
            }
        }
        self.former_policies = former;
    }

    /// Returns the number of its seals since its founding.
    #[doc(hidden)]
    pub fn generation_number(&self) -> u32 {
        self.generation.as_ref().map_or(0, |latest| latest.number)
    }

    /// Returns the policy with which its copies are opened. Their snapshots name later protocols.
    #[doc(hidden)]
    pub fn opening_policy(&self) -> Policy {
        Policy {
            strategy: self.policy.strategy,
            ..self.founding_policy.unwrap_or(self.policy)
        }
    }

    /// Returns `true` if a copy whose keeper has `set` this mode may run in another than the policy's.
    pub(crate) fn lacks_mode(&self, set: Option<ReplicationMode>) -> bool {
        self.first_policy.is_some() && set != Some(self.policy.strategy)
    }

    /// Returns `true` if it serves, and has no former voters.
    pub(crate) const fn may_be_sealed(&self) -> bool {
        self.history.is_some()
            && !self.is_restoring
            && self.leaving.is_empty()
            && self.heirs.is_empty()
    }

    /// Without a seal, a keeper could promote as at `quorum` while the primary acknowledges at `one`.
    fn needs_seal(&self, policy: Policy) -> bool {
        policy.protocol != self.policy.protocol || policy.write_ack != self.policy.write_ack
    }

    fn check_policy(&self, policy: Policy) -> Checked {
        let is_in_memory = policy.durability == Durability::Memory;
        if is_in_memory != self.is_in_memory() || (is_in_memory && self.needs_seal(policy)) {
            return Err(format!(
                "log {:?} has {}, and with `memory` on either side only the mode and the read level \
                 can change: create another log with {policy}",
                self.name, self.policy
            ));
        }
        let wanted = self.read_copies.iter().flat_map(ReadCopies::zones);
        let has_read_copies = wanted.count() + self.readers.len() > 0;
        ReadCopies::default()
            .anywhere(has_read_copies.into())
            .check(policy)
    }
}

impl Catalog {
    /// Returns the number of a log's open change, if that is one of its policy.
    #[doc(hidden)]
    pub fn switch_of(&self, log: &Log) -> Option<u32> {
        log.change
            .filter(|number| self.changes[number].policy.is_some())
    }

    /// Returns `true` if the leader of a log may have proposed a seal that has no successor yet.
    #[doc(hidden)]
    pub fn is_sealing(&self, log: &Log) -> bool {
        self.change_of(log)
            .is_some_and(|(_, change)| change.is_sealing())
    }

    /// Lists the present policy of a log as a change that is done, for a program that answers each
    /// order with the number of a change.
    #[doc(hidden)]
    pub fn list_policy(&mut self, id: LogId) {
        self.add_switch(id, ChangeState::Done);
    }

    /// Puts version 3 in force, with the former policies that version 2 still knows.
    pub(super) fn remember_policies(&mut self) {
        self.remembers_policies = true;
        for log in self
            .logs
            .values_mut()
            .filter(|log| log.first_policy.is_some())
        {
            let log = Arc::make_mut(log);
            log.set_former_policies(log.known_policies());
        }
    }

    pub(super) fn set_policy(&mut self, id: LogId, policy: Policy) -> Checked {
        self.log(id)?.check_policy(policy)?;
        if self.remembers_policies {
            let log = self.log(id)?;
            log.set_former_policies(log.known_policies());
        }
        let switch = self.switch_of(&self.logs[&id]);
        let is_sealing = self.is_sealing(&self.logs[&id]);
        let log = self.log(id)?;
        log.first_policy.get_or_insert(log.policy);
        if !log.needs_seal(policy) && !is_sealing {
            log.policy = policy;
            log.wanted_policy = None;
            return switch.map_or(Ok(()), |_| {
                self.undo_change_of(id, "another policy was ordered")
            });
        }
        log.wanted_policy = Some(policy);
        if let Some(number) = switch {
            self.open_change(number)?.policy = Some(policy);
        } else if log.change.is_none() && log.may_be_sealed() {
            self.open_switch(id)?;
        }
        Ok(())
    }

    fn add_switch(&mut self, id: LogId, state: ChangeState) -> u32 {
        let log = &self.logs[&id];
        self.add_change(Change {
            log: id,
            hosts: log.hosts.clone(),
            why: "an operator has set its policy".to_owned(),
            state,
            policy: log.wanted_policy.or(Some(log.policy)),
            ..Change::default()
        })
    }

    fn open_switch(&mut self, id: LogId) -> Checked<u32> {
        let number = self.add_switch(id, ChangeState::Waiting);
        self.log(id)?.change = Some(number);
        Ok(number)
    }

    pub(super) fn seal(&mut self, id: LogId, after: u32, host: NodeId) -> Checked {
        let log = self.logs.get(&id).filter(|log| {
            let is_free = log.change == self.switch_of(log) && log.placed == after;
            is_free && log.wanted_policy.is_some() && log.may_be_sealed()
        });
        let number = match log
            .ok_or_else(|| format!("log {id} has changed meanwhile"))?
            .change
        {
            Some(number) => number,
            None => self.open_switch(id)?,
        };
        self.open_change(number)?.state = ChangeState::Running {
            host,
            percent: 0,
            reports: 0,
        };
        Ok(())
    }

    /// Ends a seal. Only the first such order finds its change open, so a generation has one successor.
    pub(super) fn succeed(&mut self, number: u32, succession: Succession) -> Checked {
        let change = self.open_change(number)?;
        let policy = change.policy.filter(|_| change.is_sealing());
        let policy = policy.ok_or_else(|| format!("change {number} is no seal"))?;
        change.state = ChangeState::Done;
        let id = change.log;
        let log = self.log(id)?;
        log.generation = Some(Arc::new(Generation {
            number: log.generation_number() + 1,
            seal: succession.seal,
            policy,
            epoch: succession.first_epoch(policy.protocol),
            members: Configuration::founding(&log.hosts, &log.readers),
            leader: succession.leader,
            leader_life: succession.leader_life,
        }));
        log.founding_policy.get_or_insert(log.policy);
        log.policy = policy;
        log.wanted_policy = None;
        // A sole voter whose files end before the seal is an older copy.
        log.settled = succession.seal.at;
        log.end_change(number, &[]);
        Ok(())
    }
}
