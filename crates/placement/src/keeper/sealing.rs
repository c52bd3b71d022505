//! The way of an own copy to the next generation of its log.

use std::sync::Arc;
use std::time::Duration;

use quorate_core::parts::list_limit;
use quorate_core::{NodeId, SealProof};

use super::round::Round;
use super::{Keeper, TICK};
use crate::catalog::{CopyId, Log, Succession};
use crate::driver::{Local, LogState, Task};
use crate::report::{SealStep, Sealing, StoredSeal};
use crate::view::thresholds::STALL;

/// Number of copies on a host that prove at once that they can be sealed. Only a few logs are sealed
/// at once, so further proofs would be outdated when their turn came.
const PROOFS_MAX: usize = 8;

impl Keeper {
    /// Lets the voters of the logs that are to be sealed next store a snapshot.
    pub(super) fn prepare_seals(&mut self, round: &Round, local: &Local) {
        let catalog = Arc::clone(&self.catalog);
        let mut room = list_limit(PROOFS_MAX, 1);
        // All hosts take the logs in this order, so the first one gets all its proofs.
        for &id in &round.copies {
            let copy = local.copies.get(&id).filter(|copy| copy.is_open);
            let state = copy.and_then(|copy| copy.log.as_ref());
            let Some((state, log)) = state.zip(catalog.log_of(id)) else {
                continue;
            };
            let status = state.copy.sealing;
            if catalog.is_sealing(log) || status.generation.number != log.generation_number() {
                continue;
            }
            let is_ordered = log.wanted_policy.is_some() && log.hosts.contains(&self.id());
            let is_next = is_ordered && room > 0 && self.lacks_only_proofs(id, log);
            room -= usize::from(is_next);
            let was_expected = status.proof != SealProof::Unwanted;
            // A copy that has failed goes on trying, so that the health keeps its reason.
            let has_failed = is_ordered && was_expected && state.copy.unsaved.is_some();
            let is_expected = is_next || has_failed;
            self.is_busy |= is_next;
            if is_expected != was_expected {
                self.give(id, Task::ExpectSeal(is_expected));
            } else if is_next && status.needs_entry {
                let last = self.copies[&id].last_task.as_ref();
                if last.is_none_or(|(at, _)| self.now().since(*at) >= TICK.0) {
                    self.give(id, Task::Touch);
                }
            }
        }
    }

    /// Returns `true` if a log is settled, has a leader, and all its voters could be sealed.
    fn lacks_only_proofs(&self, id: CopyId, log: &Log) -> bool {
        let report = |host: &NodeId| self.heard.copy(*host, id);
        let is_able = |host: &NodeId| {
            let sealing = report(host).and_then(|report| report.progress.sealing);
            self.heard.is_live(*host, id)
                && sealing.is_some_and(|sealing| sealing.step != SealStep::Impossible)
        };
        log.change == self.catalog.switch_of(log)
            && log.may_be_sealed()
            && log.hosts.iter().all(is_able)
            && log
                .hosts
                .iter()
                .filter_map(report)
                .any(|report| report.leads)
    }

    /// Looks after a copy of another generation than the catalog names. It has no duties, because
    /// the policy in the catalog is not its own.
    pub(super) fn await_generation(&mut self, id: CopyId, log: &Log, state: &LogState) {
        // It counts for a promotion, whose messages then bring it into the generation.
        self.note_leader(id, state);
        let own = state.copy.sealing.generation.number;
        if let Some(next) = log.generation.as_ref().filter(|next| next.number > own) {
            let task = Task::Succeed(Arc::clone(next));
            let last = self.copies[&id].last_task.as_ref();
            if last.is_none_or(|(_, last)| *last != task) {
                tracing::info!(log = ?log.name, policy = %next.policy, seal = %next.seal.at, "policy changed");
            }
            self.give(id, task);
        }
    }

    /// Returns what the others need to know about the seal of a copy, at which that has `waited`.
    pub(super) fn describe_sealing(
        &self,
        id: CopyId,
        state: &LogState,
        waited: Duration,
    ) -> Option<Sealing> {
        let status = state.copy.sealing;
        let round = state.status.epoch.round;
        let step = match status.seal {
            // A copy that has lost data has no vote, also not on this.
            Some(seal) if status.is_stored && !state.is_returning => SealStep::Stored(StoredSeal {
                seal,
                round,
                life: status.life,
            }),
            Some(_) => SealStep::Storing,
            None if self.catalog.log_of(id)?.wanted_policy.is_none() => return None,
            None if !status.is_possible || round > Succession::ROUND_MAX => SealStep::Impossible,
            None if status.proof != SealProof::Stored => SealStep::Unproven,
            None => SealStep::Ready,
        };
        Some(Sealing {
            generation: status.generation.number,
            step,
            is_late: waited >= STALL,
        })
    }
}
