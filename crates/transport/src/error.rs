//! Errors of the transport.

use std::io;
use std::time::Duration;

use quorate_core::{Incarnation, Life, NodeId};

use crate::codec::{DecodeError, FrameError};
use crate::config::{ConfigError, VERSIONS, Versions};

/// Steps for a peer whose wire versions are too old. Release 0.1.5 speaks those, and version 3.
const UPDATE: &str = "update it to 0.1.5 first, or stop all hosts and update them together";

/// Error that prevented the start of a transport.
#[derive(Debug, thiserror::Error)]
pub enum BindError {
    /// The settings are invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The address cannot be bound.
    #[error("cannot listen at {address}: {source}")]
    Listen {
        /// Address from the settings.
        address: String,
        /// Error of the operating system.
        source: io::Error,
    },
    /// Other machines could reach the address, and nobody would have to prove who they are.
    #[error(
        "{address} is not on loopback, so it needs a secret. Without one, whoever reaches it can \
         read and change all data. {advice}"
    )]
    Exposed {
        /// Address to listen on.
        address: String,
        /// Settings that mend it.
        advice: &'static str,
    },
}

/// Error for a frame that was not sent.
///
/// The frame is lost. The sender must handle this like a loss in the network.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SendError {
    /// The id is not that of a peer.
    #[error("{0} is not a peer")]
    NoSuchPeer(NodeId),
    /// There is no connection.
    #[error("not connected")]
    NotConnected,
    /// The send queue of this lane is full, because the peer is too slow.
    #[error("outbox is full")]
    Full,
    /// The payload exceeds the lane's `frame_bytes_max`.
    #[error("payload of {length} bytes, at most {most} allowed")]
    TooLong {
        /// Size of the payload, in bytes.
        length: usize,
        /// Limit, in bytes.
        most: usize,
    },
    /// The transport is stopping.
    #[error("transport has stopped")]
    Stopped,
}

/// Error of a handshake.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HandshakeError {
    /// The first bytes belong to another protocol.
    #[error("not this protocol")]
    NotQuorate,
    /// The data was damaged.
    #[error("checksum does not match")]
    Checksum,
    /// The lane is unknown.
    #[error("no such lane: {0}")]
    Lane(u8),
    /// The address is too long or has invalid characters.
    #[error("no such address")]
    Address,
    /// The answer belongs to another handshake.
    #[error("answer to another hello")]
    Answer,
    /// Another member uses this address.
    #[error("expected member {wanted}, found member {found}")]
    WrongMember {
        /// Id that the dialling side expected.
        wanted: NodeId,
        /// Id of the member at this address.
        found: NodeId,
    },
    /// The member is not among the peers, and no more unlisted ones are accepted.
    #[error("{0} is not a peer")]
    UnknownMember(NodeId),
    /// There is no common wire version.
    #[error(
        "member {peer} speaks wire versions {}..={}, of which this member accepts none: {}",
        theirs.oldest,
        theirs.newest,
        advice(*theirs)
    )]
    Version {
        /// Id of the peer.
        peer: NodeId,
        /// Versions of the peer.
        theirs: Versions,
    },
    /// The peer has the id of this member.
    #[error("this member itself")]
    Myself,
    /// A later run of the member has already connected.
    #[error("start {theirs} is over: start {latest} has already connected")]
    PastLife {
        /// Start number of the peer.
        theirs: Life,
        /// Highest known start number.
        latest: Life,
    },
    /// A newer connection is in use.
    #[error("an older connection than the one in use")]
    Overtaken,
    /// Two disks claim the same run of the same member.
    #[error("incarnation {theirs} claims the life of incarnation {known}")]
    Twin {
        /// Disk id of the peer.
        theirs: Incarnation,
        /// Disk id known for this run.
        known: Incarnation,
    },
    /// The verifier has panicked, or the runtime is ending.
    #[error("this member cannot show its credentials")]
    NoCredentials,
    /// The handshake took longer than `handshake_timeout`.
    #[error("not finished in time")]
    Timeout,
    /// There were too many pending handshakes, so the oldest was closed.
    #[error("closed in favour of newer connections")]
    Crowded,
    /// The peer refused.
    #[error("refused: {}", .0.describe())]
    Refused(Refusal),
    /// The socket failed or was closed.
    #[error("{0}")]
    Io(io::ErrorKind),
    /// The two sides did not agree on an encrypted connection.
    #[cfg(feature = "tls")]
    #[error("TLS: {0}")]
    Tls(String),
}

/// Returns what to do about a peer that speaks only `theirs`.
const fn advice(theirs: Versions) -> &'static str {
    if theirs.newest < VERSIONS.oldest {
        UPDATE
    } else {
        "install the same version of the program on both"
    }
}

impl HandshakeError {
    /// Returns the error for bytes that are not those of a handshake.
    pub(crate) fn foreign(bytes: &[u8]) -> Self {
        #[cfg(feature = "tls")]
        if crate::tls::is_record(bytes) {
            let why = "the other side uses it, but this member does not";
            return Self::Tls(why.to_owned());
        }
        let _ = bytes;
        Self::NotQuorate
    }
}

impl From<io::Error> for HandshakeError {
    fn from(error: io::Error) -> Self {
        #[cfg(feature = "tls")]
        if let Some(why) = crate::tls::reason(&error) {
            return Self::Tls(why);
        }
        Self::Io(error.kind())
    }
}

#[cfg(feature = "tls")]
impl From<crate::tls::TlsFailure> for HandshakeError {
    fn from(failure: crate::tls::TlsFailure) -> Self {
        match failure {
            crate::tls::TlsFailure::Io(error) => error.into(),
            crate::tls::TlsFailure::Reason(why) => Self::Tls(why),
        }
    }
}

/// Reason for a refusal, as encoded in the answer.
///
/// The numbers 1, 9 and 10 are reserved, because wire versions 1 and 2 gave them a meaning.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Refusal {
    /// See [`HandshakeError::WrongMember`].
    WrongMember = 2,
    /// See [`HandshakeError::UnknownMember`].
    UnknownMember = 3,
    /// See [`HandshakeError::Version`].
    Version = 4,
    /// See [`HandshakeError::Myself`].
    Myself = 5,
    /// See [`HandshakeError::PastLife`].
    PastLife = 6,
    /// See [`HandshakeError::Overtaken`].
    Overtaken = 7,
    /// See [`HandshakeError::Twin`].
    Twin = 8,
    /// The verifier has refused the credentials, or this version does not know the reason.
    Other = 255,
}

impl Refusal {
    fn describe(self) -> String {
        match self {
            // A refusal does not say which versions the peer speaks.
            Self::Version => {
                format!("no common wire version. If the peer is older than 0.1.5, {UPDATE}")
            }
            other => format!("{other:?}"),
        }
    }

    pub(crate) const fn from_byte(byte: u8) -> Self {
        match byte {
            2 => Self::WrongMember,
            3 => Self::UnknownMember,
            4 => Self::Version,
            5 => Self::Myself,
            6 => Self::PastLife,
            7 => Self::Overtaken,
            8 => Self::Twin,
            _ => Self::Other,
        }
    }
}

/// Reason for the end of a connection, or for the failure of an attempt.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LinkError {
    /// The address could not be resolved or reached.
    #[error("cannot connect to {address}: {kind}")]
    Dial {
        /// Address from the settings.
        address: String,
        /// Error of the operating system.
        kind: io::ErrorKind,
    },
    /// The handshake failed.
    #[error("handshake: {0}")]
    Handshake(#[from] HandshakeError),
    /// The received data is not a valid frame.
    #[error("frame: {0}")]
    Frame(#[from] FrameError),
    /// A payload arrived in the direction that carries only keepalives.
    #[error("payload in the direction of keepalives")]
    Backwards,
    /// The socket failed.
    #[error("{0}")]
    Io(io::ErrorKind),
    /// The peer closed the connection.
    #[error("closed by the other side")]
    Closed,
    /// No data arrived for `silence_max`.
    #[error("silent for {0:?}")]
    Silent(Duration),
    /// No data could be written for `stall_max`.
    #[error("took nothing for {0:?}")]
    Stalled(Duration),
    /// A newer connection of the same peer replaced this one.
    #[error("replaced by a newer connection")]
    Replaced,
    /// The peer was removed or moved, or the transport stopped.
    #[error("no longer wanted")]
    Unwanted,
    /// The sink accepts no more payloads.
    #[error("sink is closed")]
    SinkClosed,
}

impl LinkError {
    /// Returns the error of a handshake that fails until a certificate or a program is replaced.
    pub(crate) const fn mismatch(&self) -> Option<&HandshakeError> {
        match self {
            #[cfg(feature = "tls")]
            Self::Handshake(error @ HandshakeError::Tls(_)) => Some(error),
            Self::Handshake(
                error
                @ (HandshakeError::Version { .. } | HandshakeError::Refused(Refusal::Version)),
            ) => Some(error),
            _ => None,
        }
    }

    /// Returns `true` if a peer that stops or starts causes this error.
    pub(crate) const fn fits_restart(&self) -> bool {
        matches!(
            self,
            Self::Dial { .. } | Self::Io(_) | Self::Closed | Self::Handshake(HandshakeError::Io(_))
        )
    }
}

impl From<io::Error> for LinkError {
    fn from(error: io::Error) -> Self {
        Self::Io(error.kind())
    }
}

impl From<DecodeError> for LinkError {
    fn from(error: DecodeError) -> Self {
        match error {
            DecodeError::Frame(error) => Self::Frame(error),
            DecodeError::Io(error) => error.into(),
        }
    }
}
