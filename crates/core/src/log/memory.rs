//! The stored state from which a log starts.

use core::fmt::{self, Debug};

use alloc::vec::Vec;

use crate::{Batch, Configuration, Epoch, Mark, NodeId, Position, SnapshotMeta};

/// Stored state of a member at its start.
pub struct PersistedState<'a, R> {
    /// Records of the journal in order. Old ones may be missing after [`Output::Reclaim`](crate::Output::Reclaim).
    pub records: &'a mut dyn Iterator<Item = (Mark, R)>,
    /// Highest mark in the journal, or zero. The next write gets the next mark.
    pub durable: Mark,
    /// Snapshot from which the state machine was restored.
    pub snapshot: Option<SnapshotMeta>,
    /// Last configuration in this snapshot and its log index. `None` if the log had not changed the members up to there.
    pub configuration: Option<(Position, Configuration)>,
}

impl<R> Debug for PersistedState<'_, R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Memory")
            .field("durable", &self.durable)
            .field("snapshot", &self.snapshot)
            .finish_non_exhaustive()
    }
}

/// Log of a member whose journal was damaged, as far as the undamaged records show it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SurvivingLog {
    /// Last epoch that the member has promised.
    pub epoch: Epoch,
    /// Member that has this member's vote in that epoch, or that it was appointed as.
    pub vote: Option<NodeId>,
    /// Entry before the first one of `runs`: its log index and epoch.
    pub after: (Position, Epoch),
    /// All entries behind that one.
    pub runs: Vec<(Epoch, Batch)>,
}

/// Consecutive entries, and the one before them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Appended {
    #[doc(hidden)]
    pub after: (Position, Epoch),
    #[doc(hidden)]
    pub runs: Vec<(Epoch, Batch)>,
}

impl Appended {
    /// Creates the runs that follow the entry with this log index and epoch.
    pub fn new(after: (Position, Epoch), runs: impl IntoIterator<Item = (Epoch, Batch)>) -> Self {
        let runs = runs.into_iter().collect();
        Self { after, runs }
    }
}

/// Error for a journal from which a member cannot start.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RestoreError {
    /// The log begins behind a snapshot that is missing. Starting would lose the entries in between.
    #[error(
        "the log begins after position {compacted}, but the newest snapshot ends at {snapshot}"
    )]
    MissingSnapshot {
        /// Last log index that was compacted.
        compacted: Position,
        /// Last log index of the newest usable snapshot, or zero.
        snapshot: Position,
    },
    /// A record contradicts earlier ones.
    #[error("record {mark} contradicts those before it: {why}")]
    Contradiction {
        /// Mark of that record.
        mark: Mark,
        /// Description of the contradiction.
        why: &'static str,
    },
    /// The config is invalid.
    #[error("invalid config: {0}")]
    Config(&'static str),
}
