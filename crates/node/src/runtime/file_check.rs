//! Background check of the files of logs, so that damage is found and replaced while the other members have the data.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use quorate_journal::{DamagedFile, scrub};
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;
use tracing::Span;

use crate::runtime::any_disk::AnyDisk;
use crate::runtime::clock::unix_time;
use crate::runtime::lock;
use crate::runtime::threads::{Thread, block_for, wait_for};

/// Bytes that are read in a second.
const BYTES_PER_SECOND: u32 = 8 << 20;
/// Time between the start of the member, which reads everything, and the first check, and between two checks.
const PAUSE: Duration = Duration::from_secs(3600);
/// Time until the next check after damage was found.
const REPEAT: Duration = Duration::from_secs(10);
/// Shortest wait, so that one pass over all directories finds those that were added together.
const GRAIN: Duration = Duration::from_secs(1);

/// Result of checking the member's files.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct FileCheck {
    /// Time at which the last complete check ended. `None` if there was none since the start.
    pub completed: Option<SystemTime>,
    /// Files that were damaged then. The member replaces them: it takes snapshots until nothing needs them.
    pub damaged: Vec<DamagedFile>,
}

/// Thread that checks directories, one after the other. It ends when this is dropped.
pub(crate) struct FileChecker {
    queue: StopOnDrop,
    ended: oneshot::Receiver<()>,
    thread: Thread,
}

#[derive(Default)]
struct Queue {
    directories: Mutex<Vec<Weak<Directory>>>,
    stopping: AtomicBool,
    /// Wakes the thread.
    changed: Arc<Notify>,
}

struct StopOnDrop(Arc<Queue>);

struct Directory {
    /// `None` once its log has ended, because another process may use it.
    disk: Mutex<Option<AnyDisk>>,
    on_damage: Box<dyn Fn() + Send + Sync>,
    /// Time of the next check. `None` while one is in progress.
    due: Mutex<Option<Instant>>,
    result: Mutex<FileCheck>,
    /// Number of the checks that have found damage.
    failures: AtomicU64,
    changed: Arc<Notify>,
    span: Span,
}

/// Directory that is checked until this is dropped.
pub(crate) struct Checked {
    directory: Release,
    checker: Arc<FileChecker>,
}

struct Release(Arc<Directory>);

/// Last checks of the directories that hold the data of a log. There are none if it writes nothing to disk.
#[derive(Default)]
pub(crate) struct LastCheck(Vec<Arc<Directory>>);

impl Drop for StopOnDrop {
    fn drop(&mut self) {
        self.0.stopping.store(true, Ordering::Release);
        self.0.changed.notify_one();
    }
}

impl Drop for Release {
    fn drop(&mut self) {
        *lock(&self.0.disk) = None;
    }
}

impl FileChecker {
    pub(crate) fn start() -> std::io::Result<Arc<Self>> {
        let queue = Arc::<Queue>::default();
        let (alive, ended) = oneshot::channel();
        let theirs = Arc::clone(&queue);
        let run = async move {
            theirs.run().await;
            drop::<oneshot::Sender<()>>(alive);
        };
        let thread = Thread::spawn("quorate-file-check", Box::pin(run))?;
        let queue = StopOnDrop(queue);
        Ok(Arc::new(Self {
            queue,
            ended,
            thread,
        }))
    }

    /// Adds a directory. `on_damage` is called after each check that has found damage.
    pub(crate) fn add(
        self: Arc<Self>,
        disk: AnyDisk,
        on_damage: impl Fn() + Send + Sync + 'static,
    ) -> Checked {
        let directory = Arc::new(Directory {
            disk: Mutex::new(Some(disk)),
            on_damage: Box::new(on_damage),
            due: Mutex::new(Some(Instant::now() + PAUSE)),
            result: Mutex::default(),
            failures: AtomicU64::new(0),
            changed: Arc::clone(&self.queue.0.changed),
            span: Span::current(),
        });
        let mut all = lock(&self.queue.0.directories);
        if all.len() == all.capacity() {
            all.retain(|one| one.strong_count() > 0);
        }
        all.push(Arc::downgrade(&directory));
        drop(all);
        Checked {
            directory: Release(directory),
            checker: self,
        }
    }
}

impl Checked {
    pub(crate) fn last(&self) -> LastCheck {
        LastCheck(vec![Arc::clone(&self.directory.0)])
    }

    /// Ends the checks of the directory. If it was the last one, waits until the thread has released all files.
    pub(crate) async fn close(self) {
        drop(self.directory);
        let Some(checker) = Arc::into_inner(self.checker) else {
            return;
        };
        drop(checker.queue);
        let Err(_) = checker.ended.await else { return };
        if !checker.thread.join() {
            tracing::error!("the thread that checks the files panicked");
        }
    }
}

impl Queue {
    async fn run(&self) {
        while !self.stopping.load(Ordering::Acquire) {
            let all: Vec<_> = lock(&self.directories)
                .iter()
                .filter_map(Weak::upgrade)
                .collect();
            let (now, mut next) = (Instant::now(), Instant::now() + PAUSE);
            for one in all {
                let due = *lock(&one.due);
                if due.is_some_and(|at| at <= now) && !self.stopping.load(Ordering::Acquire) {
                    one.span.in_scope(|| self.check(&one));
                }
                next = due.map_or(next, |at| at.min(next));
            }
            // A directory that is added meanwhile is due later than this.
            if next > now {
                wait_for((next - now).max(GRAIN), self.changed.notified()).await;
            }
        }
    }

    fn check(&self, directory: &Directory) {
        *lock(&directory.due) = None;
        let Some(disk) = lock(&directory.disk).clone() else {
            return;
        };
        let pace = |bytes: usize| {
            // Stopping interrupts this.
            let pause = Duration::from_secs(1) * bytes as u32 / BYTES_PER_SECOND;
            block_for(pause, self.changed.notified());
            !self.stopping.load(Ordering::Acquire) && lock(&directory.disk).is_some()
        };
        let damaged = match scrub(&disk, pace) {
            Ok(None) => return,
            Ok(Some(damaged)) => damaged,
            Err(error) => {
                tracing::warn!(%error, "cannot check the files");
                *lock(&directory.due) = Some(Instant::now() + PAUSE);
                return;
            }
        };
        for DamagedFile { name, why } in &damaged {
            tracing::error!(
                name,
                why,
                "damaged file: taking a snapshot, so that it is not needed any more"
            );
        }
        let pause = if damaged.is_empty() { PAUSE } else { REPEAT };
        *lock(&directory.due) = Some(Instant::now() + pause);
        if !damaged.is_empty() {
            directory.failures.fetch_add(1, Ordering::Relaxed);
            (directory.on_damage)();
        }
        let completed = Some(UNIX_EPOCH + unix_time());
        *lock(&directory.result) = FileCheck { completed, damaged };
    }
}

impl LastCheck {
    pub(crate) fn and(mut self, other: Self) -> Self {
        self.0.extend(other.0);
        self
    }

    pub(crate) fn result(&self) -> FileCheck {
        let mut all = self.0.iter().map(|one| lock(&one.result));
        let mut result = all.next().map_or_default(|first| first.clone());
        for further in all {
            result.completed = result.completed.min(further.completed);
            result.damaged.extend_from_slice(&further.damaged);
        }
        result
    }

    /// Returns the number of the checks that have found damage.
    #[cfg(feature = "metrics")]
    pub(crate) fn failures(&self) -> u64 {
        self.0
            .iter()
            .map(|one| one.failures.load(Ordering::Relaxed))
            .sum()
    }

    /// Starts another check, unless one is in progress.
    pub(crate) fn repeat(&self) {
        for directory in &self.0 {
            if let Some(due) = &mut *lock(&directory.due) {
                *due = Instant::now().min(*due);
            }
            directory.changed.notify_one();
        }
    }
}
