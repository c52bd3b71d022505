//! States that were received from another member.
//!
//! A copy of a wrong state would confirm it, and the two would outvote the member that is right. So
//! a copy is no second opinion until a majority has agreed on that state. Snapshots name their
//! author, so that a copy is still known as one after a restart.

use quorate_core::parts::MemberMap;
use quorate_core::{NodeId, Position, ReplicatedLog, SnapshotMeta, StateMachine};

use crate::Replica;

/// Knowledge about the states on which a majority has agreed.
#[derive(Debug, Default)]
pub(crate) struct Copies {
    /// Last log index at which the state of this member was that of a majority.
    pub(super) confirmed: Option<Position>,
    /// The same, as other members tell it.
    pub(super) others: MemberMap<Position>,
    /// Last snapshot that was fetched, and the member that has offered it.
    pub(crate) fetched: Option<(SnapshotMeta, NodeId)>,
}

impl<L: ReplicatedLog, S: StateMachine> Replica<L, S> {
    /// Returns `true` if another member has computed the state, and no majority has agreed on it.
    pub(super) fn is_copy(&self) -> bool {
        let author = self.state.bookkeeping.author;
        author.is_some_and(|author| author != self.config.id)
    }

    /// Records that the state at `at` was that of a majority.
    pub(super) fn confirm_state(&mut self, at: Position) {
        self.comparison.copies.confirmed = Some(at);
        if self.is_copy() {
            self.state.bookkeeping.author = Some(self.config.id);
            // A snapshot that continues the received one would keep its author.
            self.snapshots.complete_next();
        }
    }

    /// Decides if the state that was loaded from `snapshot` is a copy.
    pub(crate) fn note_author(&mut self, snapshot: SnapshotMeta) {
        let copies = &self.comparison.copies;
        let Some((_, from)) = copies.fetched.filter(|(fetched, _)| *fetched == snapshot) else {
            return;
        };
        // Earlier versions name no author.
        self.state.bookkeeping.author.get_or_insert(from);
        if copies.others.get(&from) >= Some(&snapshot.position) {
            self.confirm_state(snapshot.position);
        }
    }
}
