//! Kinds of errors, by what the caller can do about them.

use crate::{RequestError, SessionError};

/// Kind of the error of a request, a client or a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum ErrorKind {
    /// No leader or host has answered in time, or a copy is behind.
    Unavailable,
    /// A queue or a table is full for the moment.
    Overloaded,
    /// A disk is full.
    DiskFull,
    /// The memory of a host is full.
    MemoryFull,
    /// The request or its answer is above a limit.
    TooLarge,
    /// The outcome is not known.
    Unknown,
    /// The session has expired, or has dropped the reply.
    Session,
    /// The command needs a version of the state machine that is not in force.
    Version,
    /// A value cannot be encoded or decoded.
    Encoding,
    /// The log does not exist, or does not any more.
    NotFound,
    /// The request contradicts the settings or the state of the cluster.
    Refused,
    /// The host has ended, or the state machine has panicked.
    Stopped,
    /// A file or a port cannot be used.
    Io,
}

impl ErrorKind {
    /// Returns `true` if the same request is safe to send again, and may succeed without anybody's
    /// help.
    pub const fn is_retryable(self) -> bool {
        matches!(self, Self::Unavailable | Self::Overloaded)
    }
}

impl RequestError {
    /// Returns its kind.
    pub const fn kind(&self) -> ErrorKind {
        match *self {
            Self::NotLeader { .. } | Self::TooStale { .. } | Self::NotApplied { .. } => {
                ErrorKind::Unavailable
            }
            Self::Overloaded { .. } | Self::Session(SessionError::TooMany) => ErrorKind::Overloaded,
            Self::NoRoom => ErrorKind::DiskFull,
            Self::NO_MEMORY => ErrorKind::MemoryFull,
            Self::BANNED => ErrorKind::Refused,
            Self::UNDECODABLE | Self::OTHER_TYPE => ErrorKind::Encoding,
            Self::NOT_SWITCHED | Self::OLDER_MEMBER | Self::OUTDATED | Self::SUPERSEDED => {
                ErrorKind::Version
            }
            Self::TooLarge { .. } => ErrorKind::TooLarge,
            Self::Unknown => ErrorKind::Unknown,
            Self::Session(_) => ErrorKind::Session,
            Self::Stopped => ErrorKind::Stopped,
        }
    }

    /// Returns `true` if the command may have been applied, or may still be. After an error of a
    /// session, an earlier attempt with the same number may have been.
    pub const fn may_have_applied(&self) -> bool {
        matches!(self.kind(), ErrorKind::Unknown | ErrorKind::Session)
    }

    /// Returns [`ErrorKind::is_retryable`] for its kind.
    pub const fn is_retryable(&self) -> bool {
        self.kind().is_retryable()
    }
}

#[test]
fn full_memory_is_not_too_large_and_an_unknown_outcome_is_not_retried() {
    assert_eq!(RequestError::NO_MEMORY.kind(), ErrorKind::MemoryFull);
    let large = RequestError::TooLarge { bytes: 2, limit: 1 };
    assert_eq!(large.kind(), ErrorKind::TooLarge);
    assert!(RequestError::Unknown.may_have_applied() && !RequestError::Unknown.is_retryable());
    let full = RequestError::Session(SessionError::TooMany);
    assert!(full.is_retryable() && !full.may_have_applied());
}
