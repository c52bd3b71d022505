//! Errors of the journal, each with an exit code for the operator.

use std::io;
use std::sync::Arc;

use quorate_core::{ClusterId, Mark, NodeId};

/// Error of the journal. Once a fatal error has occurred, every call returns it.
#[derive(Clone, Debug, thiserror::Error)]
pub enum JournalError {
    /// The disk failed. Nothing more is acknowledged, and the call is not repeated: after a failed sync, the data may
    /// be lost although a second sync succeeds.
    #[error("journal I/O failed: cannot {action} {file}: {source}")]
    Io {
        /// Attempted operation.
        action: &'static str,
        /// File name, relative to the journal's directory.
        file: String,
        /// Error of the operating system.
        source: Arc<io::Error>,
    },
    /// The data on disk is not what was written. Nothing was changed.
    #[error(
        "journal is corrupt: {file} at byte {offset}{}: {why}. Nothing was changed: \
         repair this member (`repair()`), replace it by a new one that starts as one of the `learners`, \
         or restore the file from a copy",
        match mark { Some(mark) => format!(" (record {mark})"), None => String::new() }
    )]
    Corrupt {
        /// File name, relative to the journal's directory.
        file: String,
        /// Offset of the damage in the file, in bytes.
        offset: u64,
        /// Sequence number of the expected record, if a record is expected.
        mark: Option<Mark>,
        /// Kind of damage.
        why: String,
    },
    /// The file has a newer format than this program knows.
    #[error(
        "{file} has format version {found}, but this program reads only up to {known}; start a later version of it"
    )]
    Version {
        /// File name, relative to the journal's directory.
        file: String,
        /// Version of the file.
        found: u32,
        /// Newest version that this program knows.
        known: u32,
    },
    /// The directory belongs to another member or another cluster.
    #[error(
        "the directory belongs to member {found_member} of cluster {found_cluster}, \
         but this is member {member} of cluster {cluster}; check the ids and the directory"
    )]
    WrongIdentity {
        /// Configured cluster.
        cluster: ClusterId,
        /// Configured member.
        member: NodeId,
        /// Cluster on disk.
        found_cluster: ClusterId,
        /// Member on disk.
        found_member: NodeId,
    },
    /// The directory holds no journal, and the caller did not allow a new one.
    #[error(
        "there is no journal here, but this member must have one: \
         if its disk is lost, start a new member with another id, as one of the `learners`"
    )]
    Missing,
    /// Another process uses the directory.
    #[error("{dir} is in use by another process")]
    Locked {
        /// The directory.
        dir: String,
    },
    /// The config is invalid or contradicts the directory.
    #[error("{0}")]
    Config(String),
    /// The record exceeds the configured limit. Nothing was queued.
    #[error("a record of {bytes} bytes exceeds the limit of {limit} (record_bytes_max)")]
    TooLarge {
        /// Size of the payload.
        bytes: u64,
        /// The limit, [`JournalConfig::record_bytes_max`](crate::JournalConfig::record_bytes_max).
        limit: u64,
    },
    /// The record does not have the next sequence number. Nothing was queued.
    #[error("the next record must have number {expected}, not {found}")]
    OutOfOrder {
        /// Expected sequence number.
        expected: Mark,
        /// Sequence number of the record.
        found: Mark,
    },
    /// The disk is full, so there is no spare segment, and the rest of the current one is reserved for small records.
    ///
    /// Nothing was queued. Try again after [`Journal::make_room`](crate::Journal::make_room).
    ///
    /// [`Journal::sync`](crate::Journal::sync) returns this error if the file system needs new space even to overwrite
    /// data. The records remain queued, and the next call tries again.
    #[error("no room for a record of {bytes} bytes: the disk is full")]
    NoRoom {
        /// Size of the record on disk.
        bytes: u64,
    },
}

impl JournalError {
    /// Returns `true` if the journal has failed for good: every later call returns this error, and the member has to
    /// stop.
    pub const fn is_fatal(&self) -> bool {
        !matches!(
            self,
            Self::TooLarge { .. } | Self::OutOfOrder { .. } | Self::NoRoom { .. }
        )
    }

    /// Returns the exit code of a process that stops because of this error: 74 for the disk, 65 for damaged data, 78
    /// for the config, 70 for a bug of the caller.
    pub const fn exit_code(&self) -> u8 {
        match self {
            Self::Io { .. } | Self::NoRoom { .. } => 74,
            Self::Corrupt { .. } | Self::Version { .. } => 65,
            Self::WrongIdentity { .. } | Self::Missing | Self::Locked { .. } | Self::Config(_) => {
                78
            }
            Self::TooLarge { .. } | Self::OutOfOrder { .. } => 70,
        }
    }

    pub(crate) fn corrupt(
        file: &str,
        offset: u64,
        mark: Option<Mark>,
        why: impl Into<String>,
    ) -> Self {
        Self::Corrupt {
            file: file.to_owned(),
            offset,
            mark,
            why: why.into(),
        }
    }
}

/// Adds the operation and the file name to an I/O error.
pub(crate) trait At<T> {
    fn at(self, action: &'static str, file: &str) -> Result<T, JournalError>;
}

impl<T> At<T> for io::Result<T> {
    fn at(self, action: &'static str, file: &str) -> Result<T, JournalError> {
        self.map_err(|source| JournalError::Io {
            action,
            file: file.to_owned(),
            source: Arc::new(explained(source)),
        })
    }
}

/// Adds advice for the operator to an error that needs it.
pub(crate) fn explained(error: io::Error) -> io::Error {
    if error.kind() == io::ErrorKind::FileTooLarge {
        let what = "file too large: raise the limit for the size of files (ulimit -f, LimitFSIZE= of systemd) and start \
                    again; the data is intact";
        return io::Error::new(error.kind(), what);
    }
    error
}

/// Returns `true` if a call failed because space or file descriptors are used up. It had no effect and may be tried
/// again.
pub(crate) fn is_exhausted(error: &io::Error) -> bool {
    is_full(error) || crate::system::is_out_of_descriptors(error)
}

/// Returns `true` if a call failed because the disk is full.
pub(crate) fn is_full(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded
    )
}
