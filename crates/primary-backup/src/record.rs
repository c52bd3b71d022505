//! Records of a member in its journal.

use core::fmt;

use quorate_core::{Appended, Batch, Epoch, VisitBatches};
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

use crate::epoch::Named;
use crate::message::{write_configured, write_runs};
use crate::{Configured, Point, Run};

/// One record. Replaying all of them in order, or all from the last [`Output::Reclaim`] on, gives the member's epoch and
/// log.
///
/// The commit is not among them. It is learned again from the primary, or counted again by it.
///
/// [`Output::Reclaim`]: quorate_core::Output::Reclaim
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Record {
    /// Highest epoch that the member has agreed to.
    Epoch(Standing),
    /// Removes the entries after `prev`, then appends.
    ///
    /// Both are one record. With two, the removed entries could come back after a crash between them.
    Append {
        /// Entry before the first one.
        prev: Point,
        /// Appended entries.
        runs: SmallVec<Run, 1>,
    },
    /// Entries up to `base` are compacted. Later ones stay.
    ///
    /// The record repeats the epoch, so that the journal can delete all records before the oldest remaining entry.
    Compacted {
        /// See [`Record::Epoch`].
        standing: Standing,
        /// The last entry that a snapshot covers.
        base: Point,
        /// The last configuration at or before it. `None`: that of the member's config.
        configured: Option<Configured>,
    },
    /// The whole log is replaced by a snapshot that ends at `base`, because it does not lead to it.
    Installed {
        /// See [`Record::Epoch`].
        standing: Standing,
        /// Last entry in the snapshot.
        base: Point,
        /// The last configuration that the snapshot includes. `None`: that of the member's config.
        configured: Option<Configured>,
    },
}

/// The epoch that a member has agreed to.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Standing {
    /// The highest epoch. Messages of lower ones are not taken any more.
    pub epoch: Epoch,
    /// `true` if this member is the primary of this epoch. After a restart, it resumes as primary with the next start.
    pub appointed: bool,
}

impl quorate_core::Record for Record {
    fn appended(&self) -> Option<Appended> {
        let Self::Append { prev, runs } = self else {
            return None;
        };
        let runs = runs.iter().map(|run| (run.epoch, run.batch.clone()));
        Some(Appended::new((prev.position, prev.epoch), runs))
    }
}

impl VisitBatches for Record {
    fn batches(&self, visit: &mut dyn FnMut(&Batch)) {
        if let Self::Append { runs, .. } = self {
            runs.iter().for_each(|run| visit(&run.batch));
        }
    }

    fn batches_mut(&mut self, visit: &mut dyn FnMut(&mut Batch)) {
        if let Self::Append { runs, .. } = self {
            runs.iter_mut().for_each(|run| visit(&mut run.batch));
        }
    }
}

impl fmt::Display for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Epoch(standing) => write!(f, "epoch {standing}"),
            Self::Append { prev, runs } => {
                write!(f, "behind {prev} append ")?;
                write_runs(f, prev.position, runs)
            }
            Self::Compacted {
                standing,
                base,
                configured,
            } => {
                write!(f, "compacted {base} epoch {standing}")?;
                write_configured(f, configured.as_ref())
            }
            Self::Installed {
                standing,
                base,
                configured,
            } => {
                write!(f, "installed {base} epoch {standing}")?;
                write_configured(f, configured.as_ref())
            }
        }
    }
}

impl fmt::Display for Standing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mine = if self.appointed { " appointed" } else { "" };
        write!(f, "{}{mine}", Named(self.epoch))
    }
}
