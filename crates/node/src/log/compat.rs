//! The status types that programs know. They are filled from the record, and our code reads none.

use std::sync::Arc;

use quorate_core::{
    Configuration, Incarnation, Life, NodeId, Position, SnapshotMeta, StateMachine, Status,
};
use quorate_engine::JournalStatus;
use quorate_replica::{DiskSpace, Health, SnapshotFetch, TransferReason};
use tokio::sync::watch;

use crate::log::node::Node;
use crate::log::status::Published;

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

/// Condition of this member's data. The members' states are compared as [`StateMachine::digest_version`] says.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct StateComparison {
    /// First log index at which this member's state differed from that of the majority. The member repairs it, and refuses clients
    /// meanwhile.
    pub differs_since: Option<Position>,
    /// Log index at which the members' states differ, if no majority agrees on one.
    pub disputed_since: Option<Position>,
    /// `true` while this member has no vote, because it lost confirmed data and does not hold everything again.
    pub returning: bool,
}

impl NodeStatus {
    fn of(published: &Published) -> Self {
        let copy = &published.copy;
        let counters = &copy.counters;
        Self {
            id: copy.id,
            incarnation: copy.incarnation,
            life: copy.life,
            log: copy.log,
            configuration: Arc::clone(&published.configuration),
            applied: copy.applied,
            snapshot: copy.snapshot,
            journal: copy.journal,
            load: Load {
                commands_open: copy.commands_open,
                command_bytes_open: copy.command_bytes_open,
                reads_open: copy.reads_open,
                backlog_bytes: copy.backlog_bytes,
                parcels_lost: counters.messages_lost,
                parcels_malformed: counters.messages_malformed,
                pieces_refused: counters.chunks_refused,
            },
            leader_changes: copy.leader_changes,
            link_changes: counters.link_changes,
            health: HealthStatus {
                measured: copy.measured,
                hand_overs: counters.transfers,
                last: counters.last_transfer,
            },
            entries_lost: counters.entries_lost,
        }
    }
}

/// Channel behind [`Node::status`]. It is kept up to date only while a program holds a receiver.
#[derive(Debug)]
pub(crate) struct StatusWatchers(watch::Sender<NodeStatus>);

impl StatusWatchers {
    pub(crate) fn new(published: &Published) -> Self {
        Self(watch::Sender::new(NodeStatus::of(published)))
    }

    /// Wakes the receivers if the status has changed. The caller holds the lock of the record, so
    /// that no older status overtakes a newer one.
    pub(crate) fn follow(&self, published: &Published) {
        if self.0.receiver_count() > 0 {
            let status = NodeStatus::of(published);
            self.0
                .send_if_modified(|shown| std::mem::replace(shown, status) != *shown);
        }
    }
}

impl<S: StateMachine> Node<S> {
    /// Returns a channel with the member's status.
    ///
    /// Each iteration of the event loop that changes the status updates it. The last value remains after the member has
    /// ended.
    pub fn status(&self) -> watch::Receiver<NodeStatus> {
        let published = self.handle.status.borrow();
        // After the end, the new channel is closed as soon as this returns.
        let ended = || Arc::new(StatusWatchers::new(&published));
        let watchers = self.handle.watchers.upgrade().unwrap_or_else(ended);
        let mut status = watchers.0.subscribe();
        watchers.follow(&published);
        status.mark_changed();
        status
    }

    /// Returns the result of comparing this member's state with those of the others.
    pub fn state_comparison(&self) -> StateComparison {
        self.look(|copy| StateComparison {
            differs_since: copy.differs_since,
            disputed_since: copy.disputed_since,
            returning: copy.is_returning,
        })
    }

    /// Returns whether this member's disk is full, or those of too many members, and the same for [memory](Node::set_memory_room).
    ///
    /// A disk is full if no further segment fits, or if the log is half full and no snapshot fits. The
    /// member then refuses commands that [add data](StateMachine::adds_data), and takes others until three
    /// quarters of the segment are used, or the log is full. Use them to remove data,
    /// then order two [snapshots](Node::snapshot) with a command between them, which replace the files.
    pub fn disk_space(&self) -> DiskSpace {
        self.look(|copy| {
            let mut space = DiskSpace::default();
            space.is_full = copy.is_disk_full;
            space.is_quorum_full = copy.is_quorum_full;
            space.is_exhausted = copy.is_exhausted;
            space.is_memory_full = copy.is_memory_full;
            space.is_voter_memory_full = copy.is_member_memory_full;
            space
        })
    }

    /// Returns the progress of the snapshot that this member fetches, if there is one.
    pub fn snapshot_fetch(&self) -> Option<SnapshotFetch> {
        self.look(|copy| copy.fetch)
    }

    /// Returns the member for which this leader slows the writes down, so that it can catch up.
    pub fn slows_writes_for(&self) -> Option<NodeId> {
        self.look(|copy| copy.slows_writes_for)
    }
}
