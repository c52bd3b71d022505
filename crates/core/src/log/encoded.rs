//! Encoded messages and records of a log.

use core::fmt::Debug;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::credit::CommitInfo;
use super::memory::Appended;
use crate::{DecodeError, Position, VisitBatches};

/// Function that decodes a message or a record.
pub type Decoder<T> = fn(Bytes) -> Result<T, DecodeError>;

/// The messages that members exchange: those of a log, and others that its driver adds.
///
/// It lets a log choose the decoder of its own messages without knowing the others.
pub trait Envelope {
    /// Any message between members whose log has the messages `M`.
    type Of<M: Message>: DeserializeOwned + VisitBatches;

    /// Returns the encoded message of the log, if the encoded `header` holds one.
    fn of_log(header: &[u8]) -> Option<&[u8]>;

    /// Converts a message of the log, and keeps any other.
    fn map<M: Message, N: Message>(
        message: Self::Of<M>,
        convert: impl FnOnce(M) -> N,
    ) -> Self::Of<N>;
}

/// A message between members.
pub trait Message:
    VisitBatches + Serialize + DeserializeOwned + Clone + Debug + Send + 'static
{
    /// Returns `true` if the message carries entries or state. Such messages must not delay votes and heartbeats in a queue.
    fn is_bulk(&self) -> bool;

    /// Returns the log index of the first command, if all batches of the message are consecutive from there.
    ///
    /// `None` if there is no command, or they are not. Then the message is always sent with its bodies.
    fn first(&self) -> Option<Position> {
        None
    }

    /// Returns what the message says about the commit index.
    fn news(&self) -> CommitInfo {
        CommitInfo::Nothing
    }

    /// Returns the kind of a heartbeat or of its answer, or `None` for other messages.
    ///
    /// A member that applies a slow command sends nothing new. The driver may then repeat its last heartbeat of each kind, so
    /// that the others do not take it for failed.
    fn heartbeat_kind(&self) -> Option<u8> {
        None
    }
}

/// A record in the journal.
pub trait Record:
    VisitBatches + Serialize + DeserializeOwned + Clone + Debug + Send + 'static
{
    /// Returns the entries that this record appends, if each entry identifies all before it. A
    /// member whose journal is damaged sends them to others that lack them.
    fn appended(&self) -> Option<Appended> {
        None
    }
}
