//! Records in a learner's journal.

use core::fmt;

use quorate_core::{Batch, Epoch, Position, Record, VisitBatches};
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

/// Record of a [`Learner`](crate::Learner). It holds only committed data, so records never contradict each other.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LearnedRecord {
    /// Committed entries.
    Chosen {
        /// Log index of the first entry.
        first: Position,
        /// Entries, grouped by the epoch in which they were proposed.
        runs: SmallVec<(Epoch, Batch), 1>,
    },
    /// An epoch that the learner has heard of.
    Heard {
        /// The epoch.
        epoch: Epoch,
    },
    /// A snapshot replaces all entries up to here. Repeats the epoch, so that older records can be reclaimed.
    Base {
        /// Last compacted log index.
        upto: Position,
        /// Highest known epoch.
        epoch: Epoch,
    },
}

impl Record for LearnedRecord {}

impl VisitBatches for LearnedRecord {
    fn batches(&self, visit: &mut dyn FnMut(&Batch)) {
        if let Self::Chosen { runs, .. } = self {
            runs.iter().for_each(|(_, batch)| visit(batch));
        }
    }

    fn batches_mut(&mut self, visit: &mut dyn FnMut(&mut Batch)) {
        if let Self::Chosen { runs, .. } = self {
            runs.iter_mut().for_each(|(_, batch)| visit(batch));
        }
    }
}

impl fmt::Display for LearnedRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Chosen { first, runs } => {
                let count: u64 = runs.iter().map(|(_, batch)| batch.len()).sum();
                write!(f, "chosen {first}+{count}")
            }
            Self::Heard { epoch } => write!(f, "heard of epoch {epoch}"),
            Self::Base { upto, epoch } => write!(f, "base {upto} epoch {epoch}"),
        }
    }
}
