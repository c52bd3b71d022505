//! The way of an own copy to the next generation of its log.

use std::sync::Arc;
use std::time::Duration;

use super::Keeper;
use crate::catalog::{CopyId, Log, Succession};
use crate::driver::{LogState, Task};
use crate::report::{SealStep, Sealing, StoredSeal};
use crate::view::thresholds::STALL;

impl Keeper {
    /// Looks after a copy of another generation than the catalog names. It has no duties, because
    /// the policy in the catalog is not its own.
    pub(super) fn await_generation(&mut self, id: CopyId, log: &Log, state: &LogState) {
        // It counts for a promotion, whose messages then bring it into the generation.
        self.note_leader(id, state);
        let own = state.sealing.generation.number;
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
        let status = state.sealing;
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
            None if status.is_writing_snapshot => SealStep::WritesSnapshot,
            None => SealStep::Ready,
        };
        Some(Sealing {
            generation: status.generation.number,
            step,
            is_late: waited >= STALL,
        })
    }
}
