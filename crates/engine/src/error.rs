//! Errors of a start.

use quorate_core::{DecodeError, MalformedSnapshot, Mark, RestoreError, SnapshotMeta};
use quorate_journal::{JournalError, Keep, SnapshotError};

use crate::Failure;

/// Error that prevented the recovery of a member. A driver adds what only it knows, such as the path.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RecoveryError {
    /// The log is configured for another member.
    #[error("the log is configured for another member")]
    OtherMember,
    /// The list of members contradicts the directory.
    #[error("{0}")]
    Founders(String),
    /// The journal or a small file cannot be opened.
    #[error(transparent)]
    Journal(#[from] JournalError),
    /// The snapshots cannot be opened.
    #[error(transparent)]
    Snapshots(#[from] SnapshotError),
    /// This snapshot is intact, but the state machine cannot read it.
    #[error("the state machine cannot read the snapshot at position {}: {}", .0.position, .1)]
    MalformedSnapshot(SnapshotMeta, MalformedSnapshot),
    /// This record is intact, but the log cannot decode it.
    #[error("record {0} cannot be read: {1}")]
    Record(Mark, #[source] DecodeError),
    /// The records do not form a valid log.
    #[error(transparent)]
    Restore(#[from] RestoreError),
}

impl RecoveryError {
    /// Returns what a repair can keep, or `None` if it does not help.
    pub const fn keep(&self) -> Option<Keep> {
        match self {
            Self::Journal(error) => Failure::Journal(error).keep(),
            Self::Snapshots(error) => Failure::Snapshots(error).keep(),
            Self::Restore(error) => Failure::Restore(error).keep(),
            _ => None,
        }
    }
}
