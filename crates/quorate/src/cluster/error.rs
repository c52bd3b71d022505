//! Errors of a cluster, and reasons for the end of one of its hosts.

use std::io;
use std::path::PathBuf;

use quorate_core::ErrorKind;
use quorate_node::{HostError, OrderError, StartError};

use crate::ClientError;

/// Error of a call of a [`Cluster`](crate::Cluster).
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ClusterError {
    /// The config is invalid, or lacks the state machine. The text says what to change.
    #[error("{0}")]
    Config(String),
    /// The order was refused for this reason, and has changed nothing.
    #[error("{0}")]
    Refused(String),
    /// The cluster has no log with this name.
    #[error("the cluster has no log {0:?}")]
    NotFound(String),
    /// The deadline has passed. The text says what the cluster waits for. A log that was being
    /// created may serve later, and one that was being dropped may be gone. Other orders had no effect.
    #[error("the cluster has not answered in time: {0}")]
    TimedOut(String),
    /// The catalog has lost its quorum while it had the order, or a host has not confirmed a
    /// replacing restore.
    #[error("it is not known whether the order was or will be carried out: look at the catalog")]
    Unknown,
    /// The log was created, but a later step of the call has failed.
    #[error("the log exists, but: {0}")]
    Incomplete(Box<Self>),
    /// This host has ended.
    #[error("this host of the cluster has ended")]
    Stopped,
    /// The file of a backup cannot be written or read.
    #[error("cannot use the backup {}: {source}", path.display())]
    Backup {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// The log has not answered.
    #[error(transparent)]
    Log(#[from] ClientError),
    /// The log has refused a promotion.
    #[error(transparent)]
    Promotion(#[from] OrderError),
    /// The directory or a port of this host cannot be used.
    #[error(transparent)]
    Host(#[from] HostError),
}

impl ClusterError {
    /// Returns its kind.
    pub const fn kind(&self) -> ErrorKind {
        match self {
            Self::Config(_) | Self::Refused(_) | Self::Promotion(_) => ErrorKind::Refused,
            Self::NotFound(_) => ErrorKind::NotFound,
            Self::TimedOut(_) => ErrorKind::Unavailable,
            Self::Unknown => ErrorKind::Unknown,
            Self::Stopped => ErrorKind::Stopped,
            Self::Backup { .. } | Self::Host(_) => ErrorKind::Io,
            Self::Log(error) => error.kind(),
            Self::Incomplete(error) => error.kind(),
        }
    }

    /// Returns `true` if the order may have taken effect, or may still do so.
    pub const fn may_have_applied(&self) -> bool {
        match self {
            Self::Unknown
            | Self::TimedOut(_)
            | Self::Stopped
            | Self::Promotion(_)
            | Self::Incomplete(_) => true,
            Self::Log(error) => error.may_have_applied(),
            _ => false,
        }
    }

    /// Returns `true` if the same call may succeed later without anybody's help. Look at the catalog
    /// before you repeat a drop or a restore.
    pub const fn is_retryable(&self) -> bool {
        self.kind().is_retryable()
    }

    /// Returns the error of a call that has created its log before it met this one.
    pub(super) fn after_creation(self) -> Self {
        if self.may_have_applied() {
            self
        } else {
            Self::Incomplete(self.into())
        }
    }
}

impl From<StartError> for ClusterError {
    fn from(error: StartError) -> Self {
        Self::Host(error.into())
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::{Position, RequestError};

    use super::*;

    /// A program decides by these whether it calls again.
    #[test]
    fn an_error_has_its_kind_and_says_whether_the_order_may_have_applied() {
        let of_log = ClusterError::Log;
        let gone = || of_log(ClientError::Gone);
        for (error, kind, may_have_applied) in [
            (ClusterError::Unknown, ErrorKind::Unknown, true),
            (
                of_log(RequestError::Unknown.into()),
                ErrorKind::Unknown,
                true,
            ),
            (
                of_log(ClientError::Answer(Position(1))),
                ErrorKind::Encoding,
                true,
            ),
            (of_log(ClientError::TimedOut), ErrorKind::Unavailable, false),
            (gone(), ErrorKind::NotFound, false),
            (gone().after_creation(), ErrorKind::NotFound, true),
            (
                ClusterError::Refused(String::new()),
                ErrorKind::Refused,
                false,
            ),
        ] {
            let found = (error.kind(), error.may_have_applied());
            assert_eq!(found, (kind, may_have_applied), "{error}");
        }
    }
}
