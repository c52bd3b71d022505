//! Errors at the start of a member, and reasons for its end.

use std::fmt;

use quorate_core::{DecodeError, MalformedSnapshot, Mark, NodeId, RestoreError, SnapshotMeta};
use quorate_engine::RecoveryError;
use quorate_journal::{JournalError, SnapshotError};
use quorate_transport::BindError;

use crate::config::{ConfigError, NodeConfig};

/// Error that prevented the start of a member. Nothing is left running.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The config is invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The journal cannot be opened.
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
    #[error(
        "record {mark} in the journal of {dir} cannot be read: {source}, or of another protocol"
    )]
    Record {
        /// Directory of the journal.
        dir: String,
        /// Journal sequence number of the record.
        mark: Mark,
        /// Decoding error.
        source: DecodeError,
    },
    /// The records do not form a valid log.
    #[error("{}", unrestored(dir, source))]
    Restore {
        /// Directory of the journal.
        dir: String,
        /// Error of the log.
        source: RestoreError,
    },
    /// The address for other members cannot be bound.
    #[error(transparent)]
    Bind(#[from] BindError),
    /// The operating system refused to start a thread.
    #[error("cannot start a thread: {0}")]
    Thread(std::io::Error),
    /// The log or the state machine panicked, or the runtime is shutting down.
    #[error("recovery did not finish: {0}")]
    Panicked(String),
}

/// Formats the error of [`StartError::Restore`]. An invalid config is no fault of the journal.
fn unrestored(dir: &str, source: &RestoreError) -> String {
    match source {
        RestoreError::Config(_) => source.to_string(),
        _ => format!("the records in the journal of {dir} do not form a log: {source}"),
    }
}

impl StartError {
    /// Converts an error of the member that `config` describes.
    pub(crate) fn of(error: RecoveryError, config: &NodeConfig) -> Self {
        let dir = config.data_dir.display().to_string();
        match error {
            RecoveryError::OtherMember => {
                let (field, why) = ("id", "the log is configured for another member");
                ConfigError::Absurd { field, why }.into()
            }
            RecoveryError::Journal(error) => error.into(),
            RecoveryError::Snapshots(error) => error.into(),
            RecoveryError::MalformedSnapshot(snapshot, why) => {
                Self::MalformedSnapshot { snapshot, why }
            }
            RecoveryError::Record(mark, source) => Self::Record { dir, mark, source },
            RecoveryError::Restore(source) => Self::Restore { dir, source },
            error => ConfigError::Journal(JournalError::Config(error.to_string())).into(),
        }
    }

    /// Returns the exit code for a process that runs this member, after `sysexits.h`.
    pub const fn exit_code(&self) -> u8 {
        match self {
            Self::Config(_)
            | Self::Bind(BindError::Config(_) | BindError::Exposed { .. })
            | Self::Restore {
                source: RestoreError::Config(_),
                ..
            } => 78,
            Self::Journal(error) => error.exit_code(),
            Self::Snapshots(error) => error.exit_code(),
            Self::Record { .. } | Self::Restore { .. } | Self::MalformedSnapshot { .. } => 65,
            Self::Bind(BindError::Listen { .. }) => 69,
            Self::Thread(_) => 71,
            Self::Panicked(_) => 70,
        }
    }
}

/// Reason for the end of a member.
#[derive(Clone, Debug, thiserror::Error)]
pub enum StopReason {
    /// The member was asked to stop, or its last handle was dropped. All writes are durable.
    #[error("stopped as asked")]
    Asked,
    /// The journal failed.
    ///
    /// A failed sync is never repeated: the disk may have dropped the data, and a second sync could succeed without it.
    #[error(transparent)]
    Journal(JournalError),
    /// The storage of the snapshots failed.
    #[error(transparent)]
    Snapshots(SnapshotError),
    /// A snapshot is intact, but this state machine cannot read it.
    #[error("snapshot at position {}: {why}", snapshot.position)]
    MalformedSnapshot {
        /// The snapshot.
        snapshot: SnapshotMeta,
        /// Error of the state machine.
        why: MalformedSnapshot,
    },
    /// Another member knows this one with another disk, or with entries that it no longer has.
    ///
    /// Votes and acknowledgements may be lost as well, so the member must not continue under this id.
    #[error(
        "wiped: member {by} knows this member with another disk or with more data, so its votes and confirmed entries may be \
         lost: repair it (`repair()`), or rejoin under a new id as one of the `learners`"
    )]
    Wiped {
        /// Member that reported it.
        by: NodeId,
    },
    /// The member has [halted](crate::Node::halted), its code panicked, or the runtime was shut down.
    #[error(
        "the member's task ended unexpectedly: it halted at a command, panicked, or the runtime was shut down"
    )]
    Aborted,
}

impl StopReason {
    /// Returns the exit code for a process that runs this member, after `sysexits.h`: 0 after a normal stop, 74 if the
    /// disk failed, 65 for invalid data, 66 for a wiped disk, 70 after a panic.
    pub const fn exit_code(&self) -> u8 {
        match self {
            Self::Asked => 0,
            Self::Journal(error) => error.exit_code(),
            Self::Snapshots(error) => error.exit_code(),
            Self::MalformedSnapshot { .. } => 65,
            Self::Wiped { .. } => 66,
            Self::Aborted => 70,
        }
    }
}

/// Failure of a log as an operator needs it: its cause, and why no repair has helped.
#[derive(Clone, Debug)]
pub struct LogFailure {
    exit_code: u8,
    cause: String,
    /// Set if a repair was allowed, but has failed or came too soon after the last one.
    pub(crate) unrepaired: Option<String>,
}

impl LogFailure {
    pub(crate) fn new(exit_code: u8, cause: &dyn fmt::Display) -> Self {
        Self {
            exit_code,
            cause: cause.to_string(),
            unrepaired: None,
        }
    }

    /// Returns the exit code of the cause: that of a [`StartError`], a [`StopReason`] or a
    /// [`Halted`](quorate_core::Halted).
    pub const fn exit_code(&self) -> u8 {
        self.exit_code
    }
}

impl fmt::Display for LogFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.cause)?;
        (self.unrepaired.iter()).try_for_each(|why| write!(f, ". {why}"))
    }
}

impl std::error::Error for LogFailure {}
