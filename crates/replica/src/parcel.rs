//! Messages between replicas.

use quorate_core::{
    Batch, Envelope, Epoch, Message, Position, Rejection, Serial, SnapshotMeta, VisitBatches,
};
use serde::{Deserialize, Serialize};

use super::{Health, MemberOrder, OrderAnswer, TransferCooldown};

/// A message between replicas: either of the log, or one that replicas with any log need.
///
/// The numbers of attempts, rounds and orders never repeat over restarts of the sender. So an answer to an earlier process
/// never matches.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum ReplicaMessage<M> {
    /// Message of the log.
    Log(M),
    /// Commands of the sender's clients for the leader to propose.
    Forward {
        /// Epoch in which the receiver leads, as the sender believes.
        epoch: Epoch,
        /// Number that rises with every forward of this sender. The receiver ignores repeated and older numbers.
        attempt: Serial,
        /// Commands.
        batch: Batch,
    },
    /// Rejects a forward. This attempt has no effect, now or later.
    Refused {
        /// Number of the attempt.
        attempt: Serial,
        /// Reason.
        why: Rejection,
    },
    /// Asks for the log index that a linearizable read starting now must see.
    ReadAt {
        /// Number of the question, repeated in the answer.
        round: Serial,
        /// `true` if the leader may answer from its lease.
        lease: bool,
    },
    /// Answers [`ReplicaMessage::ReadAt`].
    ReadFrom {
        /// Number of the question.
        round: Serial,
        /// `true` if the leader answered from its lease alone.
        leased: bool,
        /// Log index, or the reason for a rejection.
        answer: Result<Position, Rejection>,
    },
    /// Asks for a chunk of a snapshot, for entries that the sender has lost, or for a description of those that it lacks.
    ChunkRequest {
        /// Snapshot. With a length of zero, it names the last of the lost entries.
        snapshot: SnapshotMeta,
        /// Offset of the chunk in bytes, or the log index of the next entry.
        offset: u64,
        /// Largest length in bytes.
        length: u32,
    },
    /// Answers [`ReplicaMessage::ChunkRequest`].
    Chunk {
        /// Snapshot, or the last of the lost entries.
        snapshot: SnapshotMeta,
        /// Offset of the chunk in bytes, or the log index of the first entry.
        offset: u64,
        /// Content as a batch with one command. `None` if the sender does not have the snapshot or the entry.
        data: Option<Batch>,
    },
    /// Asks for a snapshot that includes this log index.
    Seek {
        /// Log index.
        sought: Position,
    },
    /// Answers [`ReplicaMessage::Seek`].
    Held {
        /// Requested log index.
        sought: Position,
        /// Snapshot of the sender and the log index of the last configuration in it. `None` if it has no suitable one.
        held: Option<(SnapshotMeta, Position)>,
    },
    /// Tells the leader that the sender fetches a snapshot from another member, or loads one, so that the leader keeps the
    /// entries that are written meanwhile.
    Hold {
        /// Snapshot that the leader offered.
        snapshot: SnapshotMeta,
    },
    /// Request of the sender's operator for the leader to carry out.
    Order {
        /// Epoch in which the receiver leads, as the sender believes.
        epoch: Epoch,
        /// Number that rises with every order of this sender, so that none is carried out twice.
        number: Serial,
        /// Request.
        order: MemberOrder,
    },
    /// Answers [`ReplicaMessage::Order`].
    Ordered {
        /// Number of the order.
        number: Serial,
        /// Result.
        answer: OrderAnswer,
    },
    /// Measurements of the sender, which is a voter. The time until the answer is the round trip.
    Health {
        /// Number of the question, repeated in the answer.
        round: Serial,
        /// Measurements.
        health: Health,
        /// Time before the next automatic leadership transfer.
        rest: TransferCooldown,
    },
    /// Answers [`ReplicaMessage::Health`] with the same data.
    HealthSeen {
        /// Number of the question.
        round: Serial,
        /// Measurements of the sender.
        health: Health,
        /// Time before the next automatic leadership transfer.
        rest: TransferCooldown,
    },
    /// Asks a voter with another program whether it can read commands that the leader is about to
    /// propose. Only a member that has named its program gets it.
    Check {
        /// Number of the question, repeated in the answer.
        number: Serial,
        /// Commands.
        batch: Batch,
    },
    /// Answers [`ReplicaMessage::Check`].
    Checked {
        /// Number of the question.
        number: Serial,
        /// `false` if the sender would halt at one of the commands.
        is_readable: bool,
    },
}

impl<M: Message> ReplicaMessage<M> {
    /// Returns `true` if the message carries entries or state. Such messages must not delay votes and heartbeats in a queue.
    pub fn is_bulk(&self) -> bool {
        match self {
            Self::Log(message) => message.is_bulk(),
            Self::Forward { .. } | Self::Check { .. } | Self::Chunk { .. } => true,
            Self::Refused { .. }
            | Self::Checked { .. }
            | Self::ReadAt { .. }
            | Self::ReadFrom { .. }
            | Self::ChunkRequest { .. }
            | Self::Seek { .. }
            | Self::Held { .. }
            | Self::Hold { .. }
            | Self::Order { .. }
            | Self::Ordered { .. }
            | Self::Health { .. }
            | Self::HealthSeen { .. } => false,
        }
    }

    /// Returns `true` if the answer depends on which snapshots the sender can load.
    pub(super) const fn asks_for_snapshot(&self) -> bool {
        matches!(self, Self::ChunkRequest { .. } | Self::Seek { .. })
    }

    /// Returns the kind of a heartbeat of the log, as [`Message::heartbeat_kind`] does.
    pub fn heartbeat_kind(&self) -> Option<u8> {
        match self {
            Self::Log(message) => message.heartbeat_kind(),
            _ => None,
        }
    }
}

/// The [`Envelope`] whose messages are [`ReplicaMessage`]s.
#[derive(Debug)]
pub enum ReplicaEnvelope {}

impl Envelope for ReplicaEnvelope {
    type Of<M: Message> = ReplicaMessage<M>;

    #[inline]
    fn of_log(header: &[u8]) -> Option<&[u8]> {
        // postcard writes the number of the variant first, and `Log` is the first variant.
        header.strip_prefix(&[0])
    }

    fn map<M: Message, N: Message>(
        message: ReplicaMessage<M>,
        convert: impl FnOnce(M) -> N,
    ) -> ReplicaMessage<N> {
        macro_rules! keeping {
            ($($variant:ident { $($field:ident),* }),*) => {
                match message {
                    ReplicaMessage::Log(message) => ReplicaMessage::Log(convert(message)),
                    $(ReplicaMessage::$variant { $($field),* } => ReplicaMessage::$variant { $($field),* },)*
                }
            };
        }
        keeping! {
            Forward { epoch, attempt, batch },
            Refused { attempt, why },
            ReadAt { round, lease },
            ReadFrom { round, leased, answer },
            ChunkRequest { snapshot, offset, length },
            Chunk { snapshot, offset, data },
            Seek { sought },
            Held { sought, held },
            Hold { snapshot },
            Order { epoch, number, order },
            Ordered { number, answer },
            Health { round, health, rest },
            HealthSeen { round, health, rest },
            Check { number, batch },
            Checked { number, is_readable }
        }
    }
}

impl<M: VisitBatches> VisitBatches for ReplicaMessage<M> {
    fn batches(&self, visit: &mut dyn FnMut(&Batch)) {
        match self {
            Self::Log(message) => message.batches(visit),
            Self::Forward { batch, .. }
            | Self::Check { batch, .. }
            | Self::Chunk {
                data: Some(batch), ..
            } => visit(batch),
            _ => {}
        }
    }

    fn batches_mut(&mut self, visit: &mut dyn FnMut(&mut Batch)) {
        match self {
            Self::Log(message) => message.batches_mut(visit),
            Self::Forward { batch, .. }
            | Self::Check { batch, .. }
            | Self::Chunk {
                data: Some(batch), ..
            } => visit(batch),
            _ => {}
        }
    }
}
