//! A full disk, in two steps.
//!
//! The current segment has just been begun when no further one fits on the disk. The member reports
//! a full disk then, but goes on. Half of that segment is the reserve for commands under way, and a
//! quarter is for deletes, after which a smaller snapshot can replace the files. Then the member
//! stops taking entries, which leaves the rest to records in its queue and to votes.

use quorate_core::{Clock, Event, ReplicatedLog, SnapshotMeta, StateMachine};

use crate::log::core::Core;

/// Space on this member's disk.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Space {
    /// Set while no further segment fits.
    pub(crate) no_room: bool,
    /// Set while the log takes no entries.
    is_stopped: bool,
    is_full: bool,
    /// Set if the last snapshot could not be written.
    snapshot_failed: Option<Failed>,
    /// Set if the last snapshot was not written, because its type could not decode it.
    undecodable: Option<Failed>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Failed {
    newest: Option<SnapshotMeta>,
}

impl Space {
    /// Records that no snapshot could be written behind `newest`.
    pub(crate) const fn on_snapshot_failed(&mut self, newest: Option<SnapshotMeta>) {
        self.snapshot_failed = Some(Failed { newest });
    }

    /// Records that the state behind `newest` cannot be stored at all.
    pub(crate) const fn on_undecodable(&mut self, newest: Option<SnapshotMeta>) {
        self.undecodable = Some(Failed { newest });
    }
}

impl<L: ReplicatedLog, S: StateMachine> Core<L, S> {
    /// Tells the replica and the operator about changes.
    pub(crate) fn follow_space(&mut self, clock: Clock) {
        let (space, newest) = (&mut self.state.space, self.replica.snapshot());
        let spare_bytes = self.outputs.journal.spare_bytes();
        space.no_room = spare_bytes.is_none();
        if let Some(bytes) = spare_bytes.filter(|bytes| *bytes < u64::MAX) {
            self.replica.set_disk_reserve(bytes / 2);
        }
        space
            .snapshot_failed
            .take_if(|failed| failed.newest != newest);
        // Without a snapshot the log fills up, and then refuses deletes, too.
        let is_half_full = self.replica.status().bytes > self.limits.log_bytes_max / 2;
        let is_filling = space.snapshot_failed.is_some() && is_half_full;
        space.undecodable.take_if(|failed| failed.newest != newest);
        self.outputs.is_unstorable = space.undecodable.is_some() && is_half_full;
        let is_full = space.no_room || is_filling;
        if std::mem::replace(&mut space.is_full, is_full) != is_full {
            self.replica.set_disk_full(is_full);
            if is_full {
                tracing::error!("disk full: add space, or remove data while the log takes entries");
            } else {
                tracing::info!("the disk has space again: entries are accepted");
            }
        }
        let available = !space.no_room || self.outputs.journal.has_reserve();
        if std::mem::replace(&mut space.is_stopped, !available) == available {
            if !available {
                tracing::error!("disk full: no entries are accepted until there is space");
            }
            self.step(clock, Event::Room { available });
        }
    }
}
