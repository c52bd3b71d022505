//! A state that outlasts a clean stop, as a cache of the newest snapshot.
//!
//! A member that stops takes a last snapshot, which usually holds only a few entries. Its machine
//! then has exactly the state of that snapshot. If the machine is still there at the next start,
//! the member need not load the snapshot. Nothing else relies on such a machine.

use alloc::vec::Vec;

use bytes::Bytes;
use quorate_core::{Position, ReplicatedLog, SnapshotMeta, SnapshotSource, StateMachine};
use serde::{Deserialize, Serialize};

use super::image::{Restored, SnapshotStream};
use super::recent::SnapshotSizes;
use crate::Replica;
use crate::write::switch::latest_version;

/// Description of a machine that has the state of a snapshot, with all else that loading would give.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct StateNote {
    snapshot: SnapshotMeta,
    lacks_state: bool,
    sizes: SnapshotSizes,
    /// Digest of the machine, if its states are compared.
    digest: Option<u64>,
    /// The replica's own part of a complete snapshot.
    bookkeeping: Vec<u8>,
}

fn digest_of<S: StateMachine>(machine: &S) -> Option<u64> {
    machine.digest_version().map(|_| machine.digest())
}

impl<L: ReplicatedLog, S: StateMachine> Replica<L, S> {
    /// Stops applying, and requests a snapshot of the present state. Returns `true` while it is worth
    /// waiting for that.
    pub fn freeze(&mut self) -> bool {
        // A state in doubt must not replace the snapshot from which it can be rebuilt.
        if !self.condition.may_extend() || self.comparison.is_undecided() {
            return false;
        }
        if self.comparison.notes.are_pending() {
            return false;
        }
        self.condition.on_save_due();
        self.snapshots.request_last(self.state.applied);
        let newest = self.snapshots.newest();
        newest.map_or(Position::ZERO, |newest| newest.position) < self.state.applied
    }

    /// Returns the note for the machine, if that has the state of the newest snapshot.
    pub fn state_note(&self) -> Option<StateNote> {
        let snapshot = self.snapshots.newest()?;
        if !self.condition.may_extend() || snapshot.position != self.state.applied {
            return None;
        }
        let mut stream = SnapshotStream::new(&self.state.bookkeeping, Some(None::<Bytes>));
        let chunks = core::iter::from_fn(|| stream.next_chunk(usize::MAX));
        let (lacks_state, sizes) = self.snapshots.parts();
        Some(StateNote {
            snapshot,
            lacks_state,
            sizes,
            digest: digest_of(&self.state.machine),
            bookkeeping: chunks.flatten().collect(),
        })
    }

    /// Ends the replica and returns its machine.
    pub fn into_machine(self) -> S {
        self.state.machine
    }
}

impl StateNote {
    /// Returns the state of `snapshot` without reading that, if `machine` has it.
    pub fn restore<S: StateMachine>(
        self,
        machine: S,
        snapshot: SnapshotMeta,
    ) -> Option<Restored<S>> {
        if self.snapshot != snapshot || self.digest != digest_of(&machine) {
            return None;
        }
        let mut stream = core::iter::once(Bytes::from(self.bookkeeping));
        let (bookkeeping, _) = Restored::<S>::read_bookkeeping(&mut stream).ok()?;
        (bookkeeping.switched <= Some(latest_version(&machine))).then_some(Restored {
            snapshot: Some(snapshot),
            bookkeeping,
            machine,
            resumed: None,
            lacks_state: self.lacks_state,
            sizes: self.sizes,
        })
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::Epoch;

    use super::*;

    /// A program that read these bytes otherwise could take a folder for another state.
    #[test]
    fn a_note_has_the_documented_format() {
        let note = StateNote {
            snapshot: SnapshotMeta {
                position: Position(1),
                epoch: Epoch::default(),
                bytes: 2,
                checksum: 3,
            },
            lacks_state: true,
            sizes: SnapshotSizes {
                complete: 4,
                entries: 5,
            },
            digest: Some(6),
            bookkeeping: [7].into(),
        };
        let bytes = postcard::to_vec(&note).expect("it serializes");
        assert_eq!(bytes, [1, 0, 0, 2, 3, 1, 4, 5, 1, 6, 1, 7]);
    }
}
