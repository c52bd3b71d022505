//! A full disk, in two steps.
//!
//! The current segment has just been begun when no further one fits on the disk. The member reports
//! a full disk then, but goes on. Half of that segment is the reserve for commands under way, and a
//! quarter is for deletes, after which a smaller snapshot can replace the files. Then the member
//! stops taking entries, which leaves the rest to records in its queue and to votes.
//!
//! The logs of a cluster share their journal with its catalog, and leave more: see `reserve.rs` in
//! `quorate-core`.

use quorate_core::{ReplicatedLog, SnapshotMeta, StateMachine};
use quorate_replica::{Clock, Event, SharedSegment};

use super::{Driver, Engine, SnapshotTask, Unsaved};

/// Space on this member's disk.
#[derive(Clone, Copy, Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "each is a fact of its own")]
pub(super) struct Space {
    /// Set while no further segment fits.
    pub(super) no_room: bool,
    /// Set while the files of the state machine must not grow.
    lacks_headroom: bool,
    /// Set while the log fills up, because the type of the state cannot decode its snapshots.
    pub(super) is_unstorable: bool,
    /// Set if its commands leave a part of the journal to others.
    pub(super) leaves_reserve: bool,
    /// Set while messages stay in the inputs, because their entries do not fit yet.
    pub(super) holds_entries: bool,
    /// Set while the log takes no entries.
    is_stopped: bool,
    pub(super) is_full: bool,
    /// Set if the last snapshot could not be written.
    snapshot_failed: Option<Failed>,
    /// Set if the last snapshot was not written, because its type could not decode it.
    undecodable: Option<Failed>,
    /// Set if the last snapshot of another member did not fit.
    unfetched: Option<Failed>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Failed {
    newest: Option<SnapshotMeta>,
}

impl Space {
    /// Records that no snapshot could be written behind `newest`.
    pub(super) const fn on_snapshot_failed(
        &mut self,
        newest: Option<SnapshotMeta>,
        is_undecodable: bool,
    ) {
        if is_undecodable {
            self.undecodable = Some(Failed { newest });
        } else {
            self.snapshot_failed = Some(Failed { newest });
        }
    }

    /// Records that a fetched snapshot did not fit beside `newest`.
    pub(super) const fn on_no_room_to_fetch(&mut self, newest: Option<SnapshotMeta>) {
        self.unfetched = Some(Failed { newest });
    }

    /// Returns the reason for which no snapshot has followed `newest`.
    #[inline]
    pub(super) fn unsaved(&self, newest: Option<SnapshotMeta>) -> Option<Unsaved> {
        if self.undecodable == Some(Failed { newest }) {
            return Some(Unsaved::Undecodable);
        }
        (self.snapshot_failed == Some(Failed { newest })).then_some(Unsaved::NoRoom)
    }

    /// Returns `true` if a fetched snapshot did not fit beside `newest`.
    #[inline]
    pub(super) fn lacks_room_to_fetch(&self, newest: Option<SnapshotMeta>) -> bool {
        self.unfetched == Some(Failed { newest })
    }

    /// Decides if the disk counts as full. Returns that only if it has changed.
    fn follow_full(&mut self, newest: Option<SnapshotMeta>, is_half_full: bool) -> Option<bool> {
        self.snapshot_failed
            .take_if(|failed| failed.newest != newest);
        self.undecodable.take_if(|failed| failed.newest != newest);
        self.is_unstorable = self.undecodable.is_some() && is_half_full;
        // Without a snapshot the log fills up, and then refuses deletes, too.
        let is_full =
            self.no_room || self.lacks_headroom || (self.snapshot_failed.is_some() && is_half_full);
        if std::mem::replace(&mut self.is_full, is_full) == is_full {
            return None;
        }
        if is_full {
            tracing::error!("disk full: add space, or remove data while the log takes entries");
        } else {
            tracing::info!("the disk has space again: entries are accepted");
        }
        Some(is_full)
    }

    /// Notes if the journal takes entries. Returns `true` if that is new.
    fn follow_available(&mut self, available: bool) -> bool {
        let is_new = std::mem::replace(&mut self.is_stopped, !available) == available;
        if is_new && !available {
            tracing::error!("disk full: no entries are accepted until there is space");
        }
        is_new
    }
}

impl<L: ReplicatedLog, S: StateMachine> Engine<L, S> {
    /// Tells the replica and the operator about changes.
    pub(super) fn follow_space(&mut self, clock: Clock, driver: &mut impl Driver<L, S>) {
        let segment = driver.io().shared_segment(clock.now);
        self.space.leaves_reserve = segment.is_some();
        let spare_bytes = driver.io().spare_bytes();
        self.space.no_room = spare_bytes.is_none();
        self.space.lacks_headroom = segment.is_some() && driver.io().lacks_headroom();
        if let Some(segment) = segment {
            self.replica.disks_mut().set_reserve(segment.share());
        } else if let Some(bytes) = spare_bytes.filter(|bytes| *bytes < u64::MAX) {
            self.replica.disks_mut().set_reserve(bytes / 2);
        }
        let is_half_full = self.replica.status().bytes > self.config.budget.log / 2;
        let newest = self.replica.snapshot();
        if let Some(is_full) = self.space.follow_full(newest, is_half_full) {
            self.replica.disks_mut().set_full(is_full);
            self.replica.name_all_concerns();
            if is_full {
                driver.queue_snapshot_task(SnapshotTask::ForgetEntries);
            }
        }
        let available = match segment {
            Some(segment) => self.replica.leave_reserve(clock.now, segment),
            None => !self.space.no_room || driver.io().has_reserve(),
        };
        if self.space.follow_available(available) {
            self.step(clock, Event::Room { available }, driver);
        }
    }
}
