//! Entries since the newest snapshot, of which the next one may consist.
//!
//! Such a snapshot costs as much as the entries, however large the state is. Once the entries since the last complete snapshot
//! weigh as much as that one, the next is complete again. So each entry is stored a limited number of times.
//!
//! If the size of the state is known, a complete snapshot also waits until it saves a third of the space.
//!
//! The entries that a complete snapshot replaces are stored beside it, unless the state is smaller
//! than they are. So a member that is behind can get them across that snapshot.

use alloc::vec::Vec;

use quorate_core::{Committed, Position, SnapshotMeta};
use serde::{Deserialize, Serialize};

/// Entries applied since a snapshot.
#[derive(Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "each is a fact of its own")]
pub(crate) struct RecentEntries {
    /// Largest weight of all entries since the last complete snapshot, in percent of its length. Zero if the driver cannot store
    /// entries.
    percent: u64,
    /// `true` if the driver stores the entries that a complete snapshot replaces.
    pub(super) stores_replaced: bool,
    /// `true` if the next snapshot has to be complete.
    pub(super) is_complete_due: bool,
    /// `true` while a seal is expected. Its snapshot should hold only entries, because a state may
    /// be slow to encode, or fail to.
    pub(super) expects_seal: bool,
    /// Log index before the first entry. `None` if entries are missing, or will not be stored.
    after: Option<Position>,
    runs: Vec<Committed>,
    weight: u64,
    /// Weight of the entries in the snapshot that is being written.
    taken: u64,
    /// `true` while a complete snapshot is being written, whose length is not known yet.
    is_copying: bool,
    /// Size of the state after the last entry, if the machine tells it.
    state_bytes: Option<u64>,
    pub(super) sizes: SnapshotSizes,
}

/// Lengths of the stored snapshots from which the state can be restored, in bytes.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct SnapshotSizes {
    /// The last complete one.
    pub(crate) complete: u64,
    /// Those behind it, which hold entries.
    pub(crate) entries: u64,
}

impl RecentEntries {
    /// Creates the state after a start with a snapshot of these sizes.
    pub(super) fn new(sizes: SnapshotSizes) -> Self {
        Self {
            sizes,
            ..Self::default()
        }
    }

    /// Begins to collect entries. `newest` is the snapshot that holds the present state.
    pub(super) fn enable(&mut self, percent: u64, newest: Option<SnapshotMeta>) {
        self.percent = percent;
        self.restart(newest.map(|newest| newest.position));
    }

    /// Removes all entries. The next ones follow `after`.
    pub(super) fn restart(&mut self, after: Option<Position>) {
        (self.runs, self.weight) = (Vec::new(), 0);
        self.is_copying = false;
        self.after = after.filter(|_| self.percent > 0);
    }

    /// Adds the entries that were applied last.
    pub(super) fn push(&mut self, run: Committed, weight: u64, state_bytes: Option<u64>) {
        let Some(after) = self.after else { return };
        let last = self.runs.last().map_or(after, Committed::last);
        if run.first != last.next() {
            // The state was replaced by an earlier one.
            return self.restart(None);
        }
        self.weight += weight;
        self.runs.push(run);
        self.state_bytes = state_bytes;
        // By the length of the last one, a state that has grown would lose its entries, and be copied again.
        if !self.is_copying {
            self.weigh();
        }
    }

    /// Decides if the next snapshot is complete, and drops the entries if they are of no use then.
    fn weigh(&mut self) {
        let state_bytes = self.state_bytes;
        let SnapshotSizes { complete, entries } = self.sizes;
        let is_state_smaller = state_bytes.unwrap_or(complete + entries) < self.weight;
        let entries = entries + self.weight;
        let saves_space = state_bytes.is_none_or(|state| state < (complete + entries) / 3 * 2);
        self.is_complete_due |= saves_space && entries > complete / 100 * self.percent;
        let is_useless = is_state_smaller || !self.stores_replaced;
        if self.is_complete_due && is_useless && !self.expects_seal {
            self.restart(None);
        }
    }

    /// Returns `true` if a snapshot with the entries can follow `newest`.
    pub(super) fn follow(&self, newest: Option<SnapshotMeta>) -> bool {
        let newest = newest.map(|newest| newest.position);
        !self.runs.is_empty() && newest == self.after
    }

    /// Returns the entries, and begins again behind `applied`, which is the last of them.
    pub(super) fn take(&mut self, applied: Position) -> Vec<Committed> {
        self.taken = self.weight;
        let runs = core::mem::take(&mut self.runs);
        self.restart(Some(applied));
        runs
    }

    /// Records that a complete snapshot is being taken.
    pub(super) const fn on_copy(&mut self) {
        self.sizes.entries = 0;
        self.is_copying = true;
        self.is_complete_due = false;
    }

    /// Records that `bytes` of entries from another member were stored behind the newest snapshot.
    pub(super) const fn on_received(&mut self, bytes: u64) {
        self.sizes.entries += bytes;
    }

    /// Records that the snapshot is stored. `bytes` is its length if it is complete.
    pub(super) fn on_stored(&mut self, bytes: Option<u64>) {
        match bytes {
            Some(complete) => {
                self.sizes = SnapshotSizes {
                    complete,
                    entries: 0,
                }
            }
            None => self.sizes.entries += self.taken,
        }
        if core::mem::take(&mut self.is_copying) {
            self.weigh();
        }
    }

    /// Records the lengths of the snapshots from which the state was loaded.
    pub(super) const fn on_loaded(&mut self, sizes: SnapshotSizes) {
        self.sizes = sizes;
        self.is_complete_due = false;
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use quorate_core::{Batch, CommandId, Epoch};

    use super::*;

    /// Stores entries of 100 bytes behind a complete snapshot of 1,000. Returns the one that needs a complete snapshot again.
    fn next_complete(state_bytes: impl Fn(u64) -> Option<u64>) -> Option<u64> {
        let mut recent = RecentEntries::default();
        recent.enable(100, None);
        recent.on_stored(Some(1000));
        recent.restart(Some(Position::ZERO));
        (1..1000).find(|at| {
            let run = Committed {
                first: Position(*at),
                epoch: Epoch::default(),
                batch: Batch::one(CommandId::default(), Bytes::new()),
            };
            recent.push(run, 100, state_bytes(*at));
            let stored = recent.take(Position(*at));
            recent.on_stored(None);
            stored.is_empty()
        })
    }

    #[test]
    fn a_growing_state_is_not_copied_until_that_saves_space() {
        assert_eq!(next_complete(|_| None), Some(11));
        assert_eq!(next_complete(|_| Some(1000)), Some(11));
        assert_eq!(next_complete(|_| Some(0)), Some(11));
        assert_eq!(next_complete(|at| Some(1000 + 100 * at)), None);
        // It stops growing at 6,000 bytes, and all snapshots pass 9,000.
        assert_eq!(next_complete(|at| Some(1000 + 100 * at.min(50))), Some(81));
    }
}
