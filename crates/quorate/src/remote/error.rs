//! Errors of clients.

use quorate_core::{EncodingError, ErrorKind, Position, RequestError};
use quorate_engine::HistoryId;

/// Error of a [`Client`](crate::Client).
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ClientError {
    /// The members have refused the request, which had no effect unless this is
    /// [`RequestError::Unknown`].
    #[error(transparent)]
    Request(#[from] RequestError),
    /// No member could be reached, so the request had no effect. The text has the reason for each.
    #[error("no member can be reached: {0}")]
    Unreachable(String),
    /// All members serve another log than the client knows, or the same one after a restore or a
    /// new beginning. The request had no effect.
    #[error(
        "this client belongs to history {expected}, but the address serves history {found}: another log is there, or \
         the log was restored or has begun anew. Correct the addresses, or create a new client"
    )]
    OtherHistory {
        /// History that the client knows.
        expected: HistoryId,
        /// History of a member.
        found: HistoryId,
    },
    /// The deadline has passed without an answer, and the request had no effect.
    #[error(
        "no member has answered in time: they are slow, have no leader, or lack the log index asked for"
    )]
    TimedOut,
    /// The command or query cannot be encoded, and was not sent.
    #[error(transparent)]
    Encoding(#[from] EncodingError),
    /// The request was carried out at this log index, but its answer cannot be decoded, or is of
    /// another type than in this program.
    #[error(
        "the request was carried out at log index {0}, but this program cannot decode the answer: \
         install the version that the members run"
    )]
    Answer(Position),
    /// The members have another type for the command, the query, the answer or the state. The
    /// request had no effect.
    #[error(
        "`{name}` differs from the type that the members have: fields or variants were added, \
         moved, renamed or retyped. Build this program from the source that the members run"
    )]
    #[non_exhaustive]
    OtherType {
        /// Name of the type in this program.
        name: &'static str,
    },
    /// The log still runs the former version, which has no such command or query, for this reason.
    /// The request had no effect.
    #[error("the log still runs the former version, and {0}. Switch it to the new version first")]
    NeedsSwitch(String),
    /// The former version has carried the request out, but its answer does not fit the new type.
    #[error(
        "the former version has carried the request out at log index {position}, but {why}. Give \
         new fields a default, or switch the log to the new version"
    )]
    #[non_exhaustive]
    FormerAnswer {
        /// Log index of the command, or of the state that was read.
        position: Position,
        /// Sentence with both types and the cause.
        why: String,
    },
    /// The cluster has no log with this name.
    #[error("the cluster has no log {0:?}: create it first")]
    NotFound(String),
    /// The log was dropped from its cluster, or was in memory and has begun anew. The request had
    /// no effect.
    #[error("the log was dropped, or has begun anew: look its name up again")]
    Gone,
    /// The log has another state machine than the client has named.
    #[error(
        "the log is of the kind {kind:?}, not a {asked}. If only the name of the type differs, use \
         `log_of_kind`"
    )]
    #[non_exhaustive]
    OtherMachine {
        /// Kind of the log.
        kind: String,
        /// Type or kind that the client has named.
        asked: String,
    },
    /// The state machine of the log cannot apply an earlier command, for this reason. The request
    /// had no effect.
    #[error("the log has halted: {0}. The health has the next step")]
    Halted(String),
}

impl ClientError {
    pub(super) fn other_type<T>() -> Self {
        let name = std::any::type_name::<T>();
        Self::OtherType { name }
    }

    /// Adds the type to the refusal of a `T`, because [`RequestError`] has no room for a name.
    pub(super) fn naming<T>(self) -> Self {
        match self {
            Self::Request(RequestError::OTHER_TYPE) => Self::other_type::<T>(),
            error => error,
        }
    }

    /// Returns its kind.
    pub const fn kind(&self) -> ErrorKind {
        match self {
            Self::Request(error) => error.kind(),
            Self::Unreachable(_) | Self::TimedOut => ErrorKind::Unavailable,
            Self::Encoding(_) | Self::Answer(_) | Self::OtherType { .. } => ErrorKind::Encoding,
            Self::NotFound(_) | Self::Gone | Self::OtherHistory { .. } => ErrorKind::NotFound,
            Self::Halted(_) => ErrorKind::Stopped,
            Self::NeedsSwitch(_) | Self::FormerAnswer { .. } => ErrorKind::Version,
            Self::OtherMachine { .. } => ErrorKind::Refused,
        }
    }

    /// Returns `true` if the command was applied, or may still be. Sending it again could then count
    /// twice.
    pub const fn may_have_applied(&self) -> bool {
        matches!(
            self,
            Self::Request(RequestError::Unknown) | Self::Answer(_) | Self::FormerAnswer { .. }
        )
    }

    /// Returns [`ErrorKind::is_retryable`] for its kind. The client has already tried until its
    /// deadline.
    pub const fn is_retryable(&self) -> bool {
        self.kind().is_retryable()
    }
}
