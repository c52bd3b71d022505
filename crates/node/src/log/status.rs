//! Status that a member reports about itself.

use std::sync::Arc;
use std::sync::atomic::{AtomicU16, AtomicU64, Ordering};

use quorate_core::{
    Configuration, DiskSpace, Epoch, Health, Incarnation, Life, NodeId, Position, RoleKind,
    SnapshotFetch, SnapshotMeta, StateMachine, Status, TransferReason,
};
use quorate_host::engine::{JournalStatus, Troubles};
use tokio::sync::watch;

use crate::log::comparison::StateComparison;
use crate::log::memory_room::MemoryRoom;
use crate::log::node::Node;

/// Status of a member, as of the last iteration of its event loop.
///
/// Values that cost more than a copy have methods of their own: see [`Node::digest`](crate::Node::digest) and
/// [`Node::links`](crate::Node::links).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeStatus {
    /// Id of this member.
    pub id: NodeId,
    /// Disk id: drawn at random when the directory was created.
    pub incarnation: Incarnation,
    /// Start number of the process.
    pub life: Life,
    /// Status of the log.
    pub log: Status,
    /// Configuration in force. Its log index is [`Status::configured`].
    ///
    /// The leader knows the progress of each member: see [`Node::peers`](crate::Node::peers).
    pub configuration: Arc<Configuration>,
    /// Last log index applied to the state.
    pub applied: Position,
    /// Newest snapshot on this member's disk.
    pub snapshot: Option<SnapshotMeta>,
    /// Status of the journal.
    pub journal: JournalStatus,
    /// Pending work, and messages lost since the start.
    pub load: Load,
    /// Number of changes of role, epoch or leader since the start.
    pub leader_changes: u64,
    /// Number of changes of a link's replication mode since the start.
    pub link_changes: u64,
    /// Measured health, and automatic leadership transfers.
    pub health: HealthStatus,
    /// Number of entries that this member applied and then lost since the start, because a promoted leader did not have
    /// them. `None` if some were lost and their number is unknown.
    pub entries_lost: Option<u64>,
}

/// Health of a member as it measures itself, and its automatic leadership transfers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HealthStatus {
    /// Measured values.
    pub measured: Health,
    /// Number of times this member automatically transferred leadership since the start.
    pub hand_overs: u64,
    /// New leader and reason of the last automatic transfer.
    pub last: Option<(NodeId, TransferReason)>,
}

/// Pending requests of a member, and messages lost since the start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Load {
    /// Number of client commands whose outcome is unknown.
    pub commands_open: usize,
    /// Size of these commands, in bytes.
    pub command_bytes_open: u64,
    /// Number of pending reads.
    pub reads_open: usize,
    /// Committed bytes that are not applied yet.
    pub backlog_bytes: u64,
    /// Messages dropped because there was no connection, or its send queue was full.
    pub parcels_lost: u64,
    /// Received messages that could not be decoded.
    pub parcels_malformed: u64,
    /// Snapshot chunks not read for other members, because too many reads were queued.
    pub pieces_refused: u64,
}

/// Leadership, as seen by one member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Leadership {
    /// Role of this member.
    pub role: RoleKind,
    /// Highest epoch that it knows.
    pub epoch: Epoch,
    /// Leader of that epoch, if known.
    pub leader: Option<NodeId>,
}

impl Leadership {
    pub(crate) const fn of(status: &Status) -> Self {
        Self {
            role: status.role,
            epoch: status.epoch,
            leader: status.leader,
        }
    }
}

/// Parts of the status for which [`NodeStatus`] has no fields.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Storage {
    pub(crate) space: DiskSpace,
    pub(crate) fetch: Option<SnapshotFetch>,
    pub(crate) troubles: Troubles,
}

impl<S: StateMachine> Node<S> {
    /// Returns how many bytes of commands can be proposed at once without a rejection, as far as
    /// this member can tell. Each command counts for 128 bytes beside its own.
    #[doc(hidden)]
    pub fn burst_bytes(&self) -> u64 {
        self.handle.burst_bytes.load(Ordering::Relaxed)
    }

    /// Returns whether this member's disk is full, or those of too many members, and the same for [memory](Node::set_memory_room).
    ///
    /// A disk is full if no further segment fits, or if the log is half full and no snapshot fits. The
    /// member then refuses commands that [add data](StateMachine::adds_data), and takes others until three
    /// quarters of the segment are used, or the log is full. Use them to remove data,
    /// then order two [snapshots](Node::snapshot) with a command between them, which replace the files.
    pub fn disk_space(&self) -> DiskSpace {
        self.handle.storage.borrow().space
    }

    /// Returns the progress of the snapshot that this member fetches, if there is one.
    pub fn snapshot_fetch(&self) -> Option<SnapshotFetch> {
        self.handle.storage.borrow().fetch
    }

    /// Returns the member for which this leader slows the writes down, so that it can catch up.
    pub fn slows_writes_for(&self) -> Option<NodeId> {
        self.handle.storage.borrow().troubles.slows_writes_for
    }
}

/// Publishes status and leadership to the handles of a log. It passes from one run to the next.
#[derive(Debug)]
pub(crate) struct StatusPublisher {
    pub(crate) status: watch::Sender<NodeStatus>,
    pub(crate) leadership: watch::Sender<Leadership>,
    pub(crate) storage: watch::Sender<Storage>,
    pub(crate) comparison: watch::Sender<StateComparison>,
    /// Version of commands in use.
    pub(crate) version: Arc<AtomicU16>,
    /// See [`Node::burst_bytes`].
    pub(crate) burst_bytes: Arc<AtomicU64>,
    /// Number of times that the state was found to differ, in all runs.
    pub(crate) differences: Arc<AtomicU64>,
    /// Goes the other way.
    pub(crate) memory_room: MemoryRoom,
    leader_changes: u64,
    /// Published values. Every iteration compares them, and the channels would take a lock for that.
    last: (Leadership, Storage, StateComparison),
}

impl StatusPublisher {
    pub(crate) fn new(status: NodeStatus, comparison: StateComparison) -> Self {
        let leadership = Leadership::of(&status.log);
        Self {
            status: watch::Sender::new(status),
            leadership: watch::Sender::new(leadership),
            storage: watch::Sender::default(),
            comparison: watch::Sender::new(comparison),
            version: Arc::default(),
            differences: Arc::default(),
            burst_bytes: Arc::default(),
            memory_room: MemoryRoom::default(),
            leader_changes: 0,
            last: (leadership, Storage::default(), comparison),
        }
    }

    pub(crate) fn publish_storage(&mut self, storage: &Storage) {
        if self.last.1 != *storage {
            self.last.1 = *storage;
            self.storage.send_replace(*storage);
        }
    }

    /// Publishes and logs changes.
    pub(crate) fn publish_comparison(&mut self, present: StateComparison) {
        if present != self.last.2 {
            let before = std::mem::replace(&mut self.last.2, present);
            self.comparison.send_replace(present);
            if present.differs_since.is_some() && before.differs_since.is_none() {
                self.differences.fetch_add(1, Ordering::Relaxed);
            }
            present.log_changes(before);
        }
    }

    pub(crate) fn publish_burst(&self, bytes: u64) {
        self.burst_bytes.store(bytes, Ordering::Relaxed);
    }

    pub(crate) fn publish_version(&self, version: u16) {
        self.version.store(version, Ordering::Relaxed);
    }

    /// Publishes `status`, and leaves the former one in its place. Watchers are woken only if it has changed.
    pub(crate) fn publish(&mut self, status: &mut NodeStatus) {
        let now = Leadership::of(&status.log);
        let before = std::mem::replace(&mut self.last.0, now);
        if before != now {
            self.leader_changes += 1;
            log_change(before, now);
            self.leadership.send_replace(now);
        }
        status.leader_changes = self.leader_changes;
        self.status.send_if_modified(|current| {
            std::mem::swap(current, status);
            // The handle's own receiver never waits. A clone that is made after this count sees the new value.
            self.status.receiver_count() > 1 && current != status
        });
    }
}

fn log_change(before: Leadership, now: Leadership) {
    let Leadership {
        role,
        epoch,
        leader,
    } = now;
    let leader = leader.map(NodeId::get);
    if before.role == role {
        tracing::debug!(%role, %epoch, leader, "leadership changed");
    } else {
        tracing::info!(%role, %epoch, leader, "role changed");
    }
}
