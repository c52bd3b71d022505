//! Records of a member in its journal.

use core::fmt;

use quorate_core::{Appended, Batch, NodeId, VisitBatches};
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

use crate::message::{write_configured, write_runs};
use crate::{Configured, Point, Run, Term};

/// One record. Replaying all of them in order, or all from the last [`Output::Reclaim`] on, gives the member's term, vote
/// and log.
///
/// The commit is not among them. It is learned again from the leader, so it never lies beyond the log that is on disk.
///
/// [`Output::Reclaim`]: quorate_core::Output::Reclaim
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Record {
    /// Term and vote, in one write, so that a crash cannot tear them apart.
    Vote {
        /// Current term.
        term: Term,
        /// The member that has this member's vote in it.
        voted_for: Option<NodeId>,
    },
    /// Removes all entries after `prev` and appends others, in one write, so that the removed ones cannot return.
    Append {
        /// Entry before the first one.
        prev: Point,
        /// Entries.
        runs: SmallVec<Run, 1>,
    },
    /// Compacts all entries up to `base`.
    ///
    /// It repeats term and vote, so that all records before the oldest remaining entry can be deleted.
    Compacted {
        /// Current term.
        term: Term,
        /// The member that has this member's vote in it.
        voted_for: Option<NodeId>,
        /// The last entry that a snapshot covers.
        base: Point,
        /// The last configuration at or before it. `None`: that of the member's config.
        configured: Option<Configured>,
    },
    /// Replaces the whole log, because it does not contain the end of a snapshot. The new log begins after `base`.
    ///
    /// It repeats term and vote, too.
    Installed {
        /// Current term.
        term: Term,
        /// The member that has this member's vote in it.
        voted_for: Option<NodeId>,
        /// Last entry in the snapshot.
        base: Point,
        /// The last configuration that the snapshot includes. `None`: that of the member's config.
        configured: Option<Configured>,
    },
}

impl quorate_core::Record for Record {
    fn appended(&self) -> Option<Appended> {
        let Self::Append { prev, runs } = self else {
            return None;
        };
        let runs = runs.iter().map(|run| (run.term.epoch(), run.batch.clone()));
        Some(Appended::new((prev.position, prev.term.epoch()), runs))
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
            Self::Vote { term, voted_for } => {
                write!(f, "term {term} vote {}", Name(*voted_for))
            }
            Self::Append { prev, runs } => {
                write!(f, "behind {prev} append ")?;
                write_runs(f, prev.position, runs)
            }
            Self::Compacted {
                term,
                voted_for,
                base,
                configured,
            } => {
                write!(f, "compacted {base} term {term} vote {}", Name(*voted_for))?;
                write_configured(f, configured.as_ref())
            }
            Self::Installed {
                term,
                voted_for,
                base,
                configured,
            } => {
                write!(f, "installed {base} term {term} vote {}", Name(*voted_for))?;
                write_configured(f, configured.as_ref())
            }
        }
    }
}

/// A member, or `none`.
struct Name(Option<NodeId>);

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Some(node) => node.fmt(f),
            None => f.write_str("none"),
        }
    }
}
