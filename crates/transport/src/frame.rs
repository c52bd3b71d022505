//! Frames to send and received payloads.

use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use quorate_core::{Encoded, Incarnation, Life, NodeId};
use smallvec::SmallVec;

/// Lane of a frame.
///
/// Each lane is a connection with its own limits, so that large frames do not delay urgent ones. Order is kept only
/// within a lane.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Lane {
    /// Lane for votes, heartbeats and acknowledgements, which are small and urgent.
    Control,
    /// Lane for entries and snapshots.
    Bulk,
}

impl Lane {
    /// Both lanes.
    pub const ALL: [Self; 2] = [Self::Control, Self::Bulk];

    pub(crate) const fn index(self) -> usize {
        self as usize
    }

    pub(crate) const fn from_byte(byte: u8) -> Option<Self> {
        match byte {
            0 => Some(Self::Control),
            1 => Some(Self::Bulk),
            _ => None,
        }
    }
}

impl fmt::Display for Lane {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Control => "control",
            Self::Bulk => "bulk",
        })
    }
}

/// Connection to a peer on one lane.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ConnectionId(pub(crate) u64);

impl ConnectionId {
    /// Returns the wire version of the connection, or 0 if there was none yet.
    pub(crate) const fn version(self) -> u8 {
        self.0 as u8
    }

    /// Returns an id that no other connection of this process has.
    pub(crate) fn new(version: u8) -> Self {
        static NEXT: AtomicU64 = AtomicU64::new(1);
        Self(NEXT.fetch_add(1, Ordering::Relaxed) << 8 | u64::from(version))
    }
}

/// Payload to send: an encoded head, and bodies that are shared instead of copied.
///
/// The receiver gets head and bodies as one sequence of bytes. The head must tell where it ends.
#[derive(Clone, Debug)]
pub struct Frame {
    /// Lane of the frame.
    pub lane: Lane,
    /// Encoded message.
    pub head: Bytes,
    /// Raw data of the message, in order.
    pub bodies: SmallVec<Bytes, 2>,
}

impl Frame {
    /// Creates a frame without bodies.
    pub fn new(lane: Lane, head: impl Into<Bytes>) -> Self {
        Self {
            lane,
            head: head.into(),
            bodies: SmallVec::new(),
        }
    }

    /// Appends a body.
    pub fn with_body(mut self, body: impl Into<Bytes>) -> Self {
        self.bodies.push(body.into());
        self
    }

    /// Creates a frame from a message encoded by [`quorate_core::encode`].
    pub fn of(lane: Lane, encoded: Encoded) -> Self {
        Self {
            lane,
            head: encoded.head,
            bodies: encoded.bodies,
        }
    }

    /// Returns the size of head and bodies, in bytes.
    pub fn payload_len(&self) -> usize {
        self.head.len() + self.bodies.iter().map(Bytes::len).sum::<usize>()
    }
}

/// Complete payload with a valid checksum.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Received {
    /// Id of the sender, from its handshake.
    pub from: NodeId,
    /// Disk id of the sender.
    pub incarnation: Incarnation,
    /// Start number of the sender.
    ///
    /// It never decreases: after a payload from a later run, none from an earlier run is delivered.
    pub life: Life,
    /// Lane of the payload.
    pub lane: Lane,
    /// Head and bodies, as a slice of the read buffer.
    ///
    /// The slice keeps that buffer alive. Payloads below 64 KiB share it with their neighbours.
    pub payload: Bytes,
}
