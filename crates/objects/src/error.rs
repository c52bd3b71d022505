//! Errors of calls.

#[cfg(feature = "archive")]
use quorate::archive::ArchiveError;
use quorate::{ClientError, ClusterError, ErrorKind, Position, RequestError};

use crate::code::Fault;
use crate::format::Failure;

/// Error of a call to an object or a collection. It had no effect unless
/// [`Self::may_have_applied`] says otherwise.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ObjectError {
    /// The command or query has panicked with this message.
    #[error("the object has panicked, and is unchanged: {0}")]
    Panicked(String),
    /// The object, a reply or a message would exceed its limit.
    #[error("{what} would have {bytes} bytes, and may have {limit}")]
    #[non_exhaustive]
    TooLarge {
        /// The thing that is too large.
        what: String,
        /// Its size.
        bytes: u64,
        /// Its limit.
        limit: u64,
    },
    /// A value does not fit the version that is in force. The text says why.
    #[error("{0}")]
    Version(String),
    /// A value cannot be encoded. The text says why.
    #[error("{0}")]
    Encoding(String),
    /// A key or another argument is invalid. The text says why.
    #[error("{0}")]
    Invalid(String),
    /// A queue or the table of idempotency keys is full, until the log has caught up.
    #[error("{0}: try again later")]
    Overloaded(String),
    /// The idempotency key was used for another command to this object.
    #[error("this idempotency key was used for another command: choose a new one")]
    KeyReused,
    /// The call was carried out, but its reply is not at hand.
    #[error("the call was carried out, by log index {position}, but {why}")]
    #[non_exhaustive]
    NoReply {
        /// Log index of the call, or of its repeat.
        position: Position,
        /// Sentence with the cause.
        why: String,
    },
    /// An erasure has had to keep data of deleted objects.
    #[error(
        "all is erased but what still waits for keys without an object (effects: {effects}, \
         messages that are set aside: {set_aside}): let the effects succeed, discard the messages, \
         and erase again"
    )]
    #[non_exhaustive]
    NotErased {
        /// Number of their effects that no handler has carried out yet.
        effects: u64,
        /// Number of the messages to them that are [set aside](crate::Collection::set_aside).
        set_aside: u64,
    },
    /// The cluster has no such collection.
    #[error("the cluster has no collection {0:?}: add it to the `Objects` of all hosts")]
    NoCollection(&'static str),
    /// The log of the object has not answered, or the cluster has refused an order.
    // Not transparent, because a simulation looks for this source to tell an outage from a bug.
    #[error("{0}")]
    Cluster(#[from] ClusterError),
    /// The archive cannot give the past of an object.
    #[cfg(feature = "archive")]
    #[error(transparent)]
    Archive(#[from] ArchiveError),
}

impl ObjectError {
    /// Returns its kind.
    pub const fn kind(&self) -> ErrorKind {
        match self {
            Self::Panicked(_) | Self::Invalid(_) | Self::KeyReused | Self::NotErased { .. } => {
                ErrorKind::Refused
            }
            Self::TooLarge { .. } => ErrorKind::TooLarge,
            Self::Version(_) => ErrorKind::Version,
            Self::Encoding(_) | Self::NoReply { .. } => ErrorKind::Encoding,
            Self::Overloaded(_) => ErrorKind::Overloaded,
            Self::NoCollection(_) => ErrorKind::NotFound,
            Self::Cluster(error) => error.kind(),
            #[cfg(feature = "archive")]
            Self::Archive(error) => match error {
                ArchiveError::Cluster(error) => error.kind(),
                ArchiveError::Store(_) | ArchiveError::TimedOut => ErrorKind::Unavailable,
                ArchiveError::NotFound(_) => ErrorKind::NotFound,
                ArchiveError::Io { .. } => ErrorKind::Io,
                _ => ErrorKind::Refused,
            },
        }
    }

    /// Returns `true` if the command was applied, or may still be. Only a repeat with the same
    /// [idempotency key](crate::Key::execute_once) cannot count twice then.
    pub const fn may_have_applied(&self) -> bool {
        match self {
            Self::NoReply { .. } => true,
            Self::Cluster(error) => error.may_have_applied(),
            _ => false,
        }
    }

    /// Returns `true` if the same call is safe to send again, and may succeed without anybody's help.
    pub const fn is_retryable(&self) -> bool {
        self.kind().is_retryable()
    }

    /// Returns the error for a result that does not belong to its request.
    pub(crate) fn unexpected(position: Position) -> Self {
        ClientError::Answer(position).into()
    }

    pub(crate) const fn is_banned(&self) -> bool {
        matches!(
            self,
            Self::Cluster(ClusterError::Log(ClientError::Request(
                RequestError::BANNED
            )))
        )
    }
}

impl From<ClientError> for ObjectError {
    fn from(error: ClientError) -> Self {
        Self::Cluster(error.into())
    }
}

impl From<Failure> for ObjectError {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Panicked(message) => Self::Panicked(message),
            Failure::TooLarge { what, bytes, limit } => Self::TooLarge { what, bytes, limit },
            Failure::Unfit(why) => Self::Version(format!(
                "the version that is in force cannot read this ({why}): switch the collection to \
                 the new version, or update the caller"
            )),
            Failure::Unconverted(why) => Self::Version(format!(
                "the object cannot be converted to the new version: {why}"
            )),
            Failure::Unencodable(why) => Self::Encoding(why),
            Failure::Invalid(why) => Self::Invalid(why),
            Failure::Full(why) => Self::Overloaded(why),
            Failure::KeyReused => Self::KeyReused,
        }
    }
}

impl From<Fault> for ObjectError {
    fn from(fault: Fault) -> Self {
        match fault {
            Fault::Command(failure) => failure.into(),
            Fault::Copy(why) => Self::Version(format!("this program cannot read it: {why}")),
        }
    }
}
