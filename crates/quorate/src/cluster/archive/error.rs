//! Errors of an archive.

use std::path::{Path, PathBuf};
use std::{fmt, io};

use quorate_core::RequestError;
use quorate_node::StartError;
use tokio::task::JoinError;

use super::{LogReport, Span};
use crate::{ClientError, ClusterError};

/// Number of the items of a list that a message shows.
const SHOWN_MAX: usize = 20;

/// Error of a call that uses an [`Archive`](super::Archive).
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum ArchiveError {
    /// The store has failed. The call can be repeated.
    #[error("the store of the archive has failed: {0}")]
    Store(#[from] object_store::Error),
    /// The store has not answered a request within two minutes. The call can be repeated.
    #[error("the store of the archive does not answer")]
    TimedOut,
    /// The archive has no log with this name.
    #[error("the archive has no log {0:?}")]
    NotFound(String),
    /// A moment was never archived, has expired, or needs an object that is missing or damaged.
    #[error("{why}. Log {log:?} can be restored to {}", list(spans, ", or "))]
    #[non_exhaustive]
    Unavailable {
        /// Name of the log.
        log: String,
        /// The cause.
        why: String,
        /// The moments that can be restored, as far as the call has read the objects.
        spans: Vec<Span>,
    },
    /// An object is missing or damaged. The text names it.
    #[error("{0}")]
    Damaged(String),
    /// This program cannot build or encode a state, or builds another one than the log had.
    #[error("{0}")]
    State(String),
    /// The call was refused for this reason, and has changed nothing.
    #[error("{0}")]
    Refused(String),
    /// A local file or directory cannot be used.
    #[error("cannot use {}: {source}", path.display())]
    #[non_exhaustive]
    Io {
        /// Its path.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// A call for all logs has failed for some of them.
    #[error("{} of {} logs have failed: {}", failed.len(), failed.len() + done.len(), failures(failed))]
    #[non_exhaustive]
    Incomplete {
        /// The logs for which it has succeeded.
        done: Vec<LogReport>,
        /// The names of the others, with their errors.
        failed: Vec<(String, Self)>,
    },
    /// The cluster has failed.
    #[error(transparent)]
    Cluster(#[from] ClusterError),
}

impl ArchiveError {
    pub(super) const fn is_of_store(&self) -> bool {
        matches!(self, Self::Store(_) | Self::TimedOut)
    }

    pub(super) fn at(path: &Path) -> impl FnOnce(io::Error) -> Self + use<> {
        let path = path.to_owned();
        |source| Self::Io { path, source }
    }
}

/// Joins the last items of a list.
pub(super) fn list(items: &[impl ToString], separator: &str) -> String {
    let hidden = items.len().saturating_sub(SHOWN_MAX);
    let mut shown: Vec<_> = items[hidden..].iter().map(ToString::to_string).collect();
    shown.extend((hidden > 0).then(|| format!("{hidden} more")));
    shown.extend(items.is_empty().then(|| "nothing".to_owned()));
    shown.join(separator)
}

fn failures(failed: &[(String, ArchiveError)]) -> String {
    let lines = failed
        .iter()
        .map(|(log, error)| format!("{log:?}: {error}"));
    list(&lines.collect::<Vec<_>>(), "; ")
}

/// Shows the text, because `unwrap` and `main` print this form.
impl fmt::Debug for ArchiveError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl From<ClientError> for ArchiveError {
    fn from(error: ClientError) -> Self {
        Self::Cluster(error.into())
    }
}

impl From<RequestError> for ArchiveError {
    fn from(error: RequestError) -> Self {
        ClientError::from(error).into()
    }
}

impl From<StartError> for ArchiveError {
    fn from(error: StartError) -> Self {
        Self::Cluster(error.into())
    }
}

impl From<JoinError> for ArchiveError {
    fn from(error: JoinError) -> Self {
        Self::State(format!("the state machine has failed: {error}"))
    }
}
