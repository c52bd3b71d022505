//! Calls for many logs: their progress and their results.

use std::fmt;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use futures_util::{StreamExt, stream};
use quorate_node::runtime::{BoxFuture, lock};

use super::read::ahead;
use super::{Archive, ArchiveError, Point, Result};

/// Work that a long call has done so far.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Progress {
    /// Log on which it has last worked.
    pub log: String,
    /// Number of all its logs.
    pub logs: usize,
    /// Number of those that are done, or have failed.
    pub logs_done: usize,
    /// Bytes that it has read from the store, or written to it.
    pub bytes: u64,
}

impl fmt::Display for Progress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            log,
            logs,
            logs_done,
            bytes,
        } = self;
        write!(
            f,
            "{logs_done} of {logs} logs, {} MiB, at {log:?}",
            bytes >> 20
        )
    }
}

/// A log that was saved, restored or verified.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct LogReport {
    /// Its name.
    pub name: String,
    /// Last entry in the state, as the archive has it. Zero for a log in memory.
    pub point: Point,
    /// Things that an operator should know, such as damage in the copy that was saved.
    pub notes: Vec<String>,
}

impl LogReport {
    pub(super) fn new(name: &str, point: Point) -> Self {
        Self {
            name: name.to_owned(),
            point,
            notes: Vec::new(),
        }
    }

    pub(super) fn in_memory(name: &str) -> Self {
        Self::new(name, Point::default()).with("it is in memory, so its state is left out")
    }

    pub(super) fn with(mut self, note: &str) -> Self {
        self.notes.push(note.to_owned());
        self
    }
}

impl fmt::Display for LogReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.name)?;
        if self.point != Point::default() {
            write!(f, " at {}", self.point)?;
        }
        self.notes.iter().try_for_each(|note| write!(f, "; {note}"))
    }
}

/// The name of a log, and the work on it.
pub(super) type Job<'a> = (&'a str, BoxFuture<'a, Result<LogReport>>);

/// One long call.
pub(super) struct Batch<'a> {
    pub(super) archive: &'a Archive,
    progress: Mutex<Progress>,
    /// Number of the logs on which it works together.
    at_once: AtomicU64,
}

impl<'a> Batch<'a> {
    pub(super) fn new(archive: &'a Archive) -> Self {
        let progress = Progress {
            logs: 1,
            ..Progress::default()
        };
        Self {
            archive,
            progress: progress.into(),
            at_once: AtomicU64::new(1),
        }
    }

    /// Returns the bytes that may be read ahead for one log.
    pub(super) fn read_ahead_bytes(&self) -> u64 {
        ahead::BYTES_MAX.get_u64() / self.at_once.load(Ordering::Relaxed)
    }

    pub(super) fn on_object(&self, log: &str, bytes: usize) {
        self.report(log, &|progress| progress.bytes += bytes as u64);
    }

    pub(super) fn on_done(&self, log: &str) {
        self.report(log, &|progress| progress.logs_done += 1);
    }

    fn report(&self, log: &str, change: &dyn Fn(&mut Progress)) {
        if let Some(report) = &self.archive.on_progress {
            let mut progress = lock(&self.progress);
            log.clone_into(&mut progress.log);
            change(&mut progress);
            report(&progress);
        }
    }

    /// Does all jobs, also after one has failed.
    pub(super) async fn run(&self, jobs: Vec<Job<'_>>, at_once: usize) -> Result<Vec<LogReport>> {
        lock(&self.progress).logs = jobs.len();
        let together = at_once.min(jobs.len()).max(1);
        self.at_once.store(together as u64, Ordering::Relaxed);
        let mut named = Vec::new();
        for (name, work) in jobs {
            named.push(async move { (name.to_owned(), work.await) });
        }
        let mut outcomes = stream::iter(named).buffer_unordered(at_once);
        let mut done = Vec::new();
        let mut failed = Vec::new();
        while let Some((name, outcome)) = outcomes.next().await {
            self.on_done(&name);
            match outcome {
                Ok(report) => done.push(report),
                Err(error) => failed.push((name, error)),
            }
        }
        outcome_of(done, failed)
    }
}

fn outcome_of(
    mut done: Vec<LogReport>,
    failed: Vec<(String, ArchiveError)>,
) -> Result<Vec<LogReport>> {
    done.sort_by_key(|report| (report.name.clone(), report.point.time));
    if failed.is_empty() {
        Ok(done)
    } else {
        Err(ArchiveError::Incomplete { done, failed })
    }
}

/// Joins the outcomes of two batches. An error of a whole batch counts for the log with this `name`.
pub(super) fn join(
    first: Result<Vec<LogReport>>,
    second: Result<Vec<LogReport>>,
    name: &str,
) -> Result<Vec<LogReport>> {
    let mut all_done = Vec::new();
    let mut all_failed = Vec::new();
    for outcome in [first, second] {
        match outcome {
            Ok(done) => all_done.extend(done),
            Err(ArchiveError::Incomplete { done, failed }) => {
                all_done.extend(done);
                all_failed.extend(failed);
            }
            Err(error) => all_failed.push((name.to_owned(), error)),
        }
    }
    outcome_of(all_done, all_failed)
}
