//! Errors of snapshots.

use std::io;
use std::sync::Arc;

use quorate_core::{Position, SnapshotMeta};

use crate::error::{explained, is_exhausted};

/// Error while a snapshot is written, read or received.
#[derive(Clone, Debug, thiserror::Error)]
pub enum SnapshotError {
    /// The disk failed.
    #[error("snapshot I/O failed: cannot {action} {file}: {source}")]
    Io {
        /// Attempted operation.
        action: &'static str,
        /// File name, relative to the directory.
        file: String,
        /// Error of the operating system.
        source: Arc<io::Error>,
    },
    /// The disk is full, or too many files are open. The incomplete snapshot was removed. Try again later.
    #[error("the disk is full, or too many files are open: cannot {action} {file}")]
    Full {
        /// Attempted operation.
        action: &'static str,
        /// File name, relative to the directory.
        file: String,
    },
    /// The data on disk is not what was written.
    #[error("snapshot {file} is corrupt at byte {offset}: {why}")]
    Corrupt {
        /// File name, relative to the directory.
        file: String,
        /// Offset of the damage in the file, in bytes.
        offset: u64,
        /// Kind of damage.
        why: String,
    },
    /// There are snapshots, but no valid one.
    #[error("none of the {} snapshots is valid: {}", .0.len(), .0[0])]
    AllCorrupt(Vec<SnapshotError>),
    /// The snapshot was replaced by a newer one. The receiver has to start again with that.
    #[error("the snapshot at position {} was replaced by a newer one", .0.position)]
    Gone(SnapshotMeta),
    /// There is a newer snapshot.
    #[error("there is a snapshot at position {newest}, which is newer than {position}")]
    Stale {
        /// Position of the newest snapshot.
        newest: Position,
        /// Position of this one.
        position: Position,
    },
    /// The received data is not the announced snapshot. It was removed.
    #[error("the snapshot received is not the one announced: {0}")]
    Mismatch(String),
    /// The chunk size is not between 512 bytes and 16 MiB.
    #[error("chunk_bytes is {0}, allowed is 512 to 16777216")]
    ChunkBytes(u32),
}

impl SnapshotError {
    /// Returns `true` if the member has to stop, because the disk failed or the state is lost.
    pub const fn is_fatal(&self) -> bool {
        matches!(
            self,
            Self::Io { .. } | Self::AllCorrupt(_) | Self::ChunkBytes(_)
        )
    }

    /// Returns the exit code of a process that stops because of this error, as
    /// [`JournalError::exit_code`](crate::JournalError::exit_code) does.
    pub const fn exit_code(&self) -> u8 {
        match self {
            Self::Io { .. } | Self::Full { .. } => 74,
            Self::Corrupt { .. } | Self::AllCorrupt(_) | Self::Mismatch(_) => 65,
            Self::ChunkBytes(_) => 78,
            Self::Gone(_) | Self::Stale { .. } => 70,
        }
    }

    /// Returns the name of the file that could not be read or written.
    pub(super) fn file(&self) -> Option<&str> {
        match self {
            Self::Io { file, .. } | Self::Full { file, .. } | Self::Corrupt { file, .. } => {
                Some(file)
            }
            _ => None,
        }
    }

    /// Adds the operation and the file name to an I/O error.
    pub(crate) fn io(action: &'static str, file: &str) -> impl FnOnce(io::Error) -> Self {
        move |source| {
            let file = file.to_owned();
            if is_exhausted(&source) {
                Self::Full { action, file }
            } else {
                let source = Arc::new(explained(source));
                Self::Io {
                    action,
                    file,
                    source,
                }
            }
        }
    }

    pub(super) fn corrupt(file: &str, offset: u64, why: impl Into<String>) -> Self {
        Self::Corrupt {
            file: file.to_owned(),
            offset,
            why: why.into(),
        }
    }
}
