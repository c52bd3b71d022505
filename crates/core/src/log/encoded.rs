//! Encoded messages and records of a log.

use core::fmt::Debug;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::credit::CommitInfo;
use super::memory::Appended;
use crate::{DecodeError, Position, ReplicaMessage, SenderInfo, VisitBatches};

type Decode<T> = fn(Bytes) -> Result<T, DecodeError>;

/// Functions that decode the messages and the records of a log.
#[derive(Debug)]
pub struct Decoders<M, R> {
    /// Decodes a message, with the facts about its sender.
    pub message: Decode<(ReplicaMessage<M>, SenderInfo)>,
    /// Decodes a record.
    pub record: Decode<R>,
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
