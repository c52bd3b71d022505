//! A full disk, in two steps, and the room in memory.
//!
//! The current segment has just been begun when no further one fits on the disk. The member reports
//! a full disk then, but goes on. Half of that segment is the reserve for commands under way, and a
//! quarter is for deletes, after which a smaller snapshot can replace the files. Then the member
//! stops taking entries, which leaves the rest to records in its queue and to votes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use quorate_core::{Clock, Event, NodeId, ReplicatedLog, RequestError, SnapshotMeta, StateMachine};
use tokio::sync::oneshot;

use crate::log::core::Core;
use crate::log::node::Node;
use crate::log::request::Request;

/// Room in memory as the program has last set it, plus one. It is 0 without a limit.
///
/// A request would wait behind the writes that it is to stop, and would wake a quiet log.
#[derive(Clone, Debug, Default)]
pub(crate) struct MemoryRoom(Arc<AtomicU64>);

impl<S: StateMachine> Node<S> {
    /// Sets how many bytes of data still fit into the memory of this process. Call it whenever that
    /// changes. There is no limit by default.
    ///
    /// At 0, commands that [add data](StateMachine::adds_data) fail with [`RequestError::NO_MEMORY`]:
    /// on all members if this one votes. Committed commands are still applied, so leave room for
    /// those that are under way.
    pub fn set_memory_room(&self, bytes: u64) {
        let MemoryRoom(room) = &self.handle.memory_room;
        room.store(bytes.saturating_add(1), Ordering::Relaxed);
    }

    /// Returns the room in memory of this member and of those that it has heard in the last 2 s, in
    /// bytes. A leader hears all that run. Members without a limit are absent.
    ///
    /// # Errors
    /// [`RequestError::Overloaded`] or [`RequestError::Stopped`].
    pub async fn memory_room(&self) -> Result<BTreeMap<NodeId, u64>, RequestError> {
        let (answer, room) = oneshot::channel();
        self.push(Request::MemoryRoom { answer })?;
        room.await.map_err(|_| RequestError::Stopped)
    }
}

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
        let room = self.publisher.memory_room.0.load(Ordering::Relaxed);
        self.replica.set_memory_room(room.checked_sub(1));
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
