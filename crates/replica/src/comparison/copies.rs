//! States that were received from another member.
//!
//! A copy of a wrong state would confirm it, and the two would outvote the member that is right. So
//! a copy is no second opinion until a majority has agreed on that state. Snapshots name their
//! author, so that a copy is still known as one after a restart.

use quorate_core::parts::MemberMap;
use quorate_core::{NodeId, Position, ReplicatedLog, SnapshotMeta, StateMachine};

use crate::Replica;
use crate::snapshot::bookkeeping::Bookkeeping;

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

impl Bookkeeping {
    /// Returns `true` if another member has computed the state, and no majority has agreed on it.
    pub(crate) fn is_copy(&self, own: NodeId) -> bool {
        self.author.is_some_and(|author| author != own)
    }
}

impl<L: ReplicatedLog, S: StateMachine> Replica<L, S> {
    /// Records that the state at `at` was that of a majority.
    pub(super) fn confirm_state(&mut self, at: Position) {
        self.comparison.copies.confirmed = Some(at);
        if self.state.bookkeeping.is_copy(self.config.id) {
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
        // A snapshot that an earlier release has stored names no author.
        self.state.bookkeeping.author.get_or_insert(from);
        if copies.others.get(&from) >= Some(&snapshot.position) {
            self.confirm_state(snapshot.position);
        }
    }
}
