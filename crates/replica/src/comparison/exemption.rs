//! Machines whose equal states have different digests.
//!
//! A type may show a `HashMap` to serde as a list or a text, in the order of that table. Or its
//! `Deserialize` may correct a value, which then differs on the members that have loaded it. A false
//! alarm would stop the log, so a member looks for these causes before it acts on a difference.
//!
//! If it finds one, it takes [loose digests](StateMachine::loose_digest), and so does each member
//! that hears of it. If those vary, too, it compares nothing until its next start.

use quorate_core::parts::DigestFit;
use quorate_core::{ReplicatedLog, StateMachine};

use super::Comparison;
use crate::Replica;

impl<L: ReplicatedLog, S: StateMachine> Replica<L, S> {
    /// Looks for those causes once for each difference between the members.
    pub(super) fn examine_difference(&mut self) {
        let comparison = &mut self.comparison;
        let differs =
            comparison.digests.shows_difference() || comparison.replies.shows_difference();
        let is_examinable = differs && self.condition.is_whole();
        let was_examined = core::mem::replace(&mut comparison.is_examined, is_examinable);
        if is_examinable && !was_examined {
            self.fit_digests();
        }
    }

    /// Goes on with the digest that fits the state, and returns it.
    pub(super) fn fit_digests(&mut self) -> DigestFit {
        // A state that a majority has overruled still has to be repaired.
        if self.condition.is_wrong() {
            return DigestFit::Exact;
        }
        let fit = self.state.machine.digest_fit();
        match fit {
            DigestFit::Exact => {}
            DigestFit::Loose => self.compare_loosely(),
            DigestFit::None => self.end_all_checks(),
        }
        fit
    }

    /// Takes loose digests from now on, and forgets what the exact ones have shown.
    pub(crate) fn compare_loosely(&mut self) {
        let comparison = &mut self.comparison;
        if comparison.is_loose || self.state.bookkeeping.replies.is_none() {
            return;
        }
        comparison.is_loose = true;
        comparison.digests.clear_own();
        comparison.digests.contested = None;
        comparison.disputed = None;
        comparison.is_examined = false;
        comparison.schedule.await_quiet();
        self.rest.spread_facts();
    }

    fn end_all_checks(&mut self) {
        let mut notes = core::mem::take(&mut self.comparison.notes);
        notes.accept_other_results();
        self.comparison = Comparison {
            notes,
            is_exempt: true,
            ..Comparison::default()
        };
        self.condition.on_vindicated();
        self.condition.on_disputed(false);
    }
}
