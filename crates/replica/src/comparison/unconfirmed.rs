//! A state that another build of the state machine has computed from old commands.
//!
//! That build may give a command another result than the one that its client got. If all members
//! did so, they would still agree. So such a member sends no digest, and has no part in a majority.
//! Any digest that it receives is thus from a member without that doubt, and an equal one confirms
//! its state. Until then it votes and stores entries, but serves no client and takes no snapshot.

use quorate_core::{Position, ReplicatedLog, SenderInfo, StateDigest, StateMachine};

use super::Comparison;
use crate::Replica;
use crate::condition::Condition;
use crate::event::Effects;
use crate::view::LogView;

impl Comparison {
    /// Ends the doubt if another member has the same state behind all old commands.
    pub(super) fn seek_confirmation<L: ReplicatedLog>(
        &mut self,
        view: &LogView<'_, L>,
        condition: &mut Condition,
    ) {
        // A new leader may have dropped entries.
        self.last_old = self.last_old.min(view.status().last);
        if view.log.is_sound() && self.digests.is_shared_since(self.last_old) {
            condition.on_confirmed();
        }
    }
}

impl<L: ReplicatedLog, S: StateMachine> Replica<L, S> {
    /// Holds the state back until another member has confirmed it. Call it before the first input.
    pub fn await_confirmation(&mut self) {
        self.condition.on_unconfirmed();
        self.comparison.last_old = self.log.status().last;
    }

    /// Ends the doubt if the machine has run all old commands, and confirms their results itself.
    pub(super) fn seek_own_confirmation(&mut self) {
        if self.is_unconfirmed()
            && self.condition.may_compare()
            && self.state.applied >= self.comparison.last_old.min(self.log.status().last)
            && self.state.machine.confirms_replay()
        {
            self.condition.on_confirmed();
            self.comparison.due = true;
        }
    }

    /// Returns `true` from [`Self::await_confirmation`] until the state is confirmed.
    pub const fn is_unconfirmed(&self) -> bool {
        self.condition.is_unconfirmed()
    }

    /// Lets an empty member share the doubt of a sender, whose old commands it is about to apply.
    pub(crate) fn share_doubt(&mut self, info: &SenderInfo, out: &mut Effects<L, S>) {
        let is_empty = self.leading.status.last == Position::ZERO;
        if info.state == Some(StateDigest::WITHHELD) && is_empty && !self.is_unconfirmed() {
            self.await_confirmation();
            // Commands that wait for a leader would get their replies from the state in doubt.
            self.fail_requests(out);
        }
    }
}
