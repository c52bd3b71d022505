//! Errors of a start.

use quorate_core::{DecodeError, MalformedSnapshot, Mark, RestoreError, SnapshotMeta};
use quorate_journal::{JournalError, Keep, SnapshotError};

use crate::Failure;

/// Error that prevented the recovery of a member.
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
    /// A snapshot is intact, but this state machine cannot read it.
    #[error("snapshot at position {}: {why}", snapshot.position)]
    MalformedSnapshot {
        /// The snapshot.
        snapshot: SnapshotMeta,
        /// Error of the state machine.
        why: MalformedSnapshot,
    },
    /// A journal record is intact, but this log cannot decode it.
    #[error("record {mark} cannot be read: {source}")]
    Record {
        /// Journal sequence number of the record.
        mark: Mark,
        /// Decoding error.
        source: DecodeError,
    },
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
