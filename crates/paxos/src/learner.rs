//! The learner: finds out which slots are chosen, in any order, and delivers them in log order.
//!
//! ```text
//!   delivered    chosen, waiting       a gap: not all slots before 8 are chosen
//!  ───────────┐   ┌───┐ ┌──┐
//!  1 2 3 4 5 6│ 7 │8 9│ │12│           `ahead` = {8..10, 12..13}
//! ```
//! Safety rests on two rules. A slot is marked only if this member holds the chosen value itself, which
//! [`Acceptor::accepted_in`] shows. And nothing after a gap is delivered.
//!
//! [`Acceptor::accepted_in`]: crate::acceptor::Acceptor::accepted_in

use quorate_core::{Committed, Configuration, Epoch, Position, Ranges};

use crate::slots::Slots;

#[derive(Clone, Debug, Default)]
pub(crate) struct Learner {
    /// Chosen slots that are not delivered yet.
    ahead: Ranges,
    /// Last slot that the leader of this ballot has accepted durably, if it and this member are a
    /// phase 2 quorum.
    pub(crate) leader_stored: Option<(Epoch, Position)>,
}

impl Learner {
    /// Records that the slots `start..end` are chosen. This member must have their values.
    pub(crate) fn learn(&mut self, start: u64, end: u64) {
        self.ahead.insert(start, end);
    }

    /// Delivers all chosen slots up to the first gap. Stops after a configuration and returns it, or before it unless
    /// `changes`.
    pub(crate) fn deliver(
        &mut self,
        slots: &mut Slots,
        changes: bool,
        emit: impl FnMut(Committed),
    ) -> Option<(Position, Configuration)> {
        let next = slots.settled().next().get();
        let end = self.ahead.gap(next);
        if end <= next {
            self.ahead.remove_below(end);
            return None;
        }
        let configuration = slots.settle(Position(end - 1), changes, emit);
        self.ahead.remove_below(slots.settled().next().get());
        configuration
    }

    /// Drops the chosen slots after a gap when this member stops leading.
    ///
    /// They are chosen only if there is no configuration in the gap, and the next leader decides that.
    pub(crate) fn doubt(&mut self) {
        self.ahead = Ranges::new();
    }

    /// Returns the chosen slots after a gap.
    pub(crate) const fn ahead(&self) -> &Ranges {
        &self.ahead
    }
}
