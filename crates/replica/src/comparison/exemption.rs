//! Machines whose equal states have different digests.
//!
//! A type may show a `HashMap` to serde as a text, for example as JSON. Its hash then depends on the
//! order of that table, and so does the hash of a reply that holds it. A false alarm would stop the
//! log, so a member looks for this cause before it acts on a difference. If it finds it, it compares
//! nothing until its next start.

use quorate_core::{ReplicatedLog, StateMachine};

use super::Comparison;
use crate::Replica;

impl<L: ReplicatedLog, S: StateMachine> Replica<L, S> {
    /// Looks for that cause once for each difference between the members.
    pub(super) fn examine_difference(&mut self) {
        let comparison = &mut self.comparison;
        let differs =
            comparison.digests.shows_difference() || comparison.replies.shows_difference();
        let is_examinable = differs && self.condition.is_whole();
        let was_examined = core::mem::replace(&mut comparison.is_examined, is_examinable);
        if is_examinable && !was_examined {
            self.exempt_if_digest_varies();
        }
    }

    /// Ends all checks, and returns `true`, if the machine has that cause.
    pub(super) fn exempt_if_digest_varies(&mut self) -> bool {
        // A state that a majority has overruled still has to be repaired.
        if self.condition.is_wrong() || !self.state.machine.digest_varies() {
            return false;
        }
        let mut notes = core::mem::take(&mut self.comparison.notes);
        notes.accept_other_results();
        self.comparison = Comparison {
            notes,
            is_exempt: true,
            ..Comparison::default()
        };
        self.condition.on_vindicated();
        self.condition.on_disputed(false);
        true
    }
}
