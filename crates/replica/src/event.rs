//! Events for a [`Replica`](crate::Replica), and the effects that it requests.

use alloc::vec::Vec;
use core::fmt::{self, Debug};

use bytes::Bytes;
use quorate_core::{
    Configuration, Epoch, Instant, LinkEvent, Mark, NodeId, Position, ReadStamp, Rejection,
    ReplicatedLog, ReplicationMode, Report, RequestError, SessionId, SnapshotMeta, StateMachine,
    Ticket, Timestamp,
};

use super::snapshot::image::SnapshotStream;
use super::{ReplicaMessage, TransferProgress, TransferReason};

/// Readings of both clocks.
///
/// Drivers must read the clocks *after* they have received the event or request that they pass in with them. Otherwise a
/// member that is paused between the two could take a leader's message or a question for older than it is, and leases would
/// not be safe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Clock {
    /// Monotonic clock, used for timeouts.
    pub now: Instant,
    /// Wall clock. Log time is steered towards the wall clocks of the members.
    pub wall: Timestamp,
}

/// Event for a replica.
#[derive(Debug)]
pub enum Event<M> {
    /// Time has passed.
    Tick,
    /// A message arrived.
    Receive {
        /// Sender.
        from: NodeId,
        /// Message.
        parcel: ReplicaMessage<M>,
    },
    /// All writes up to this one are durable.
    Durable {
        /// Highest durable mark.
        upto: Mark,
    },
    /// The journal has room for entries again, or has none.
    Room {
        /// `true` if entries can be written.
        available: bool,
    },
    /// Set the replication mode for a peer.
    Direct {
        /// Receiver of the entries. `None` for all peers.
        peer: Option<NodeId>,
        /// Replication mode.
        direction: ReplicationMode,
    },
    /// The snapshot of [`Effect::TakeSnapshot`] is durable and has been read back.
    SnapshotStored {
        /// Description of the snapshot.
        snapshot: SnapshotMeta,
    },
    /// The snapshot of [`Effect::TakeSnapshot`] could not be written because the disk is full. The replica retries later.
    SnapshotFailed,
    /// Answers [`Effect::ReadChunk`].
    ChunkRead {
        /// Member that asked for the chunk.
        to: NodeId,
        /// Snapshot.
        snapshot: SnapshotMeta,
        /// Offset of the chunk in bytes.
        offset: u64,
        /// Content. `None` if this member does not have the snapshot any more.
        data: Option<Bytes>,
    },
    /// A part of the snapshot being fetched is stored. Answers [`Effect::Receive`] and [`Effect::WriteChunk`].
    Received {
        /// Snapshot.
        snapshot: SnapshotMeta,
        /// Length of the part that is stored without gaps from the start, in bytes.
        upto: u64,
    },
    /// The snapshot being fetched is complete, verified and durable.
    Fetched {
        /// Snapshot.
        snapshot: SnapshotMeta,
    },
    /// The snapshot being fetched could not be stored or does not match its description. The stored part is deleted.
    FetchFailed {
        /// Snapshot.
        snapshot: SnapshotMeta,
    },
}

/// Effect that a replica requests. Drivers carry effects out in order.
pub enum Effect<L: ReplicatedLog, S: StateMachine> {
    /// Append `record` to the journal.
    Persist {
        /// Sequence number of the write.
        mark: Mark,
        /// Record.
        record: L::Record,
    },
    /// Send a message, which may get lost.
    Send {
        /// Receiver.
        to: NodeId,
        /// Message.
        parcel: ReplicaMessage<L::Message>,
    },
    /// Allow the journal to delete all records below this mark.
    Reclaim {
        /// Oldest mark that is still needed.
        below: Mark,
    },
    /// Connect to the members of this configuration, which is in force now.
    Configured(Configuration),
    /// Report a change of a link to operators and metrics. It needs no other action.
    Link(LinkEvent),
    /// Answer a client: its command was applied, now or, in a session, earlier.
    Reply {
        /// Request id.
        ticket: Ticket,
        /// Log index of the command.
        at: Position,
        /// Reply of the state machine.
        reply: S::Reply,
    },
    /// Answer a client: its session is open.
    Opened {
        /// Request id.
        ticket: Ticket,
        /// Session.
        session: SessionId,
    },
    /// Answer a client: its session is closed, or the version is [switched](crate::Replica::switch_version).
    Closed {
        /// Request id.
        ticket: Ticket,
    },
    /// Answer a client: its request failed.
    Fail {
        /// Request id.
        ticket: Ticket,
        /// Error.
        failure: RequestError,
    },
    /// Run this read on [`Replica::machine`](crate::Replica::machine) before the next call of the replica.
    Read {
        /// Request id.
        ticket: Ticket,
        /// Consistency of the answer.
        stamp: ReadStamp,
    },
    /// Write this state to disk as a snapshot, then report [`Event::SnapshotStored`].
    TakeSnapshot {
        /// Last log index in the snapshot.
        position: Position,
        /// Epoch of the entry at that index.
        epoch: Epoch,
        /// Content.
        image: SnapshotStream<S::Snapshot>,
        /// Older snapshots that other members are fetching. Keep them in addition to this one and the previous one.
        held: Vec<SnapshotMeta>,
    },
    /// Read this chunk of a stored snapshot, then report [`Event::ChunkRead`].
    ReadChunk {
        /// Member that asked for the chunk.
        to: NodeId,
        /// Snapshot.
        snapshot: SnapshotMeta,
        /// Offset of the chunk in bytes.
        offset: u64,
        /// Largest length in bytes.
        length: u32,
    },
    /// Prepare to store this snapshot, or find the part that is already stored, then report [`Event::Received`].
    ///
    /// This replaces a reception in progress.
    Receive {
        /// Snapshot.
        snapshot: SnapshotMeta,
    },
    /// Store this chunk of the snapshot being received, then report [`Event::Received`], and [`Event::Fetched`] after the
    /// last one.
    WriteChunk {
        /// Snapshot.
        snapshot: SnapshotMeta,
        /// Offset of the chunk in bytes.
        offset: u64,
        /// Content.
        data: Bytes,
    },
    /// Read this stored snapshot as [`Restored`](crate::Restored), then call [`Replica::loaded`](crate::Replica::loaded).
    Load {
        /// Snapshot.
        snapshot: SnapshotMeta,
    },
    /// Report the progress of a learner's automatic promotion to operators and metrics. It needs no other action.
    Wish {
        /// Learner.
        member: NodeId,
        /// Progress.
        answer: AutoPromotionProgress,
    },
    /// Report an automatic leadership transfer to operators and metrics. It needs no other action.
    HandOver {
        /// Target of the transfer, and the actual leader once it is complete.
        to: NodeId,
        /// Reason.
        why: TransferReason,
        /// Progress.
        answer: TransferProgress,
    },
    /// Report an event to the operator. This includes the answer to [`Replica::promote`](crate::Replica::promote).
    Report(Report),
}

impl<L: ReplicatedLog, S: StateMachine> Debug for Effect<L, S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Persist { mark, record } => write!(f, "Persist {mark} {record:?}"),
            Self::Send { to, parcel } => write!(f, "Send to {to}: {parcel:?}"),
            Self::Reclaim { below } => write!(f, "Reclaim below {below}"),
            Self::Link(event) => write!(f, "Link {event}"),
            Self::Reply { ticket, at, reply } => write!(f, "Reply {ticket} at {at}: {reply:?}"),
            Self::Opened { ticket, session } => write!(f, "Opened {ticket}: {session}"),
            Self::Closed { ticket } => write!(f, "Closed {ticket}"),
            Self::Fail { ticket, failure } => write!(f, "Fail {ticket}: {failure}"),
            Self::Read { ticket, stamp } => write!(f, "Read {ticket}: {stamp}"),
            Self::TakeSnapshot {
                position, epoch, ..
            } => {
                write!(f, "TakeSnapshot {position}@{epoch}")
            }
            Self::ReadChunk {
                to,
                snapshot,
                offset,
                length,
            } => {
                write!(
                    f,
                    "ReadChunk {}[{offset}..+{length}] for {to}",
                    snapshot.position
                )
            }
            Self::Receive { snapshot } => write!(f, "Receive {}", snapshot.position),
            Self::WriteChunk {
                snapshot,
                offset,
                data,
            } => {
                write!(
                    f,
                    "WriteChunk {}[{offset}..+{}]",
                    snapshot.position,
                    data.len()
                )
            }
            Self::Load { snapshot } => write!(f, "Load {}", snapshot.position),
            Self::Configured(configuration) => write!(f, "Configured {configuration}"),
            Self::Wish { member, answer } => write!(f, "Wish of {member}: {answer:?}"),
            Self::HandOver { to, why, answer } => {
                write!(f, "Hand-over to {to}, {why}: {answer:?}")
            }
            Self::Report(report) => write!(f, "{report:?}"),
        }
    }
}

/// Progress of a learner's automatic promotion ([`Wish`](quorate_core::AutoPromotion)).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AutoPromotionProgress {
    /// The learner has caught up, and the leader has requested the change.
    Ordered,
    /// The change is committed at this log index.
    Granted(Position),
    /// The log has rejected the change. The leader requests it again later.
    Refused(Rejection),
}

/// List to which a replica appends its effects. The driver removes them.
pub type Effects<L, S> = Vec<Effect<L, S>>;
