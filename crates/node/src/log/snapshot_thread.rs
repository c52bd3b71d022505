//! Thread that runs the [`SnapshotWorker`] of a log while there is work, and the limits of its queue.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

use quorate_core::{MalformedSnapshot, Restorer, SnapshotMeta, SnapshotSource, StateMachine};
use quorate_engine::{Notice, SnapshotFailure, SnapshotIo, SnapshotTask, SnapshotWorker};
use quorate_handoff::{BatchReceiver, BatchSender, batch_queue};
use quorate_journal::{SnapshotError, SnapshotStore};
use quorate_replica::{EntryTask, Restored};
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::error::StopReason;
use crate::log::inputs::News;
use crate::log::parts::Alert;
use crate::log::snapshot_bandwidth::{Bandwidth, HeldReads};
use crate::log::snapshot_loading::load;
use crate::log::snapshot_pace::Pace;
use crate::runtime::BoxFuture;
use crate::runtime::any_disk::AnyDisk;
use crate::runtime::knob::Knob;
use crate::runtime::on_demand::{OnDemand, Work};
use crate::runtime::threads::{before_disk, block_for, wait_for};

/// Bytes in the queue above which no more tasks are accepted.
const TASK_BYTES_MAX: Knob = Knob::new("queued bytes of snapshots", 64 << 20, 4 << 10);
/// Memory counted for each task besides its data, in bytes.
const OVERHEAD: usize = 256;
/// Maximum number of queued reads for other members.
const READS_MAX: Knob = Knob::new("queued reads of snapshots", 64, 4);
/// Delay before a snapshot that could not be opened is opened again.
const LOAD_RETRY: Duration = Duration::from_millis(100);
/// Time without a task after which the thread ends, until the next one.
const LINGER: Duration = Duration::from_secs(1);
/// Chunk size for reading the state, in bytes.
const CHUNK_BYTES: Knob = Knob::new("chunk of a stored snapshot", 256 << 10, 64);

/// Handle to the snapshot thread.
pub(crate) struct SnapshotThread<P> {
    /// Declared before `tasks`: dropping `tasks` wakes the thread, which must then find this set.
    stopping: StopOnDrop,
    tasks: BatchSender<SnapshotTask<P>>,
    backlog: Arc<Backlog>,
    ended: oneshot::Receiver<()>,
    thread: OnDemand,
}

/// Ends the thread after its current step when the event loop ends.
#[derive(Default)]
struct StopOnDrop(Arc<AtomicBool>);

impl Drop for StopOnDrop {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Release);
    }
}

/// Tasks that are queued or in progress. The queue itself is unbounded; its limits are applied here.
#[derive(Debug, Default)]
struct Backlog {
    /// Size of the data to be stored.
    bytes: AtomicUsize,
    /// Number of reads for other members.
    reads: AtomicUsize,
}

/// Part of one task in the [`Backlog`].
#[derive(Clone, Copy)]
struct Weight {
    bytes: usize,
    reads: usize,
}

impl Weight {
    fn of<P>(task: &SnapshotTask<P>) -> Self {
        let data = match task {
            SnapshotTask::Write { data, .. } => data.len(),
            _ => 0,
        };
        Self {
            bytes: OVERHEAD + data,
            reads: usize::from(matches!(
                task,
                SnapshotTask::Read { .. } | SnapshotTask::Entries(_)
            )),
        }
    }
}

impl Backlog {
    fn add(&self, weight: Weight) {
        self.bytes.fetch_add(weight.bytes, Ordering::Relaxed);
        self.reads.fetch_add(weight.reads, Ordering::Relaxed);
    }

    fn remove(&self, weight: Weight) {
        self.bytes.fetch_sub(weight.bytes, Ordering::Relaxed);
        self.reads.fetch_sub(weight.reads, Ordering::Relaxed);
    }
}

impl<P: SnapshotSource> SnapshotThread<P> {
    pub(crate) fn start<S: StateMachine<Snapshot = P>>(
        store: SnapshotStore<AnyDisk>,
        restore: Restorer<S>,
        news: BatchSender<News<S>>,
        bandwidth: Option<Arc<Bandwidth>>,
    ) -> Self {
        let (tasks, receiver) = batch_queue(usize::MAX);
        let backlog = Arc::<Backlog>::default();
        let stopping = StopOnDrop::default();
        let (alive, ended) = oneshot::channel();
        let work = SnapshotWork {
            worker: SnapshotWorker::new(store),
            io: ThreadIo {
                restore,
                pace: Pace::new(Instant::now()),
                stopping: Arc::clone(&stopping.0),
            },
            tasks: receiver,
            held: HeldReads::new(bandwidth),
            news,
            backlog: Arc::clone(&backlog),
            _alive: alive,
        };
        Self {
            stopping,
            tasks,
            backlog,
            ended,
            thread: OnDemand::new("quorate-snapshots", work),
        }
    }

    /// Starts the thread if tasks wait for one, because the system has refused it before.
    pub(crate) fn resume(&mut self) {
        self.thread.resume();
    }

    /// Queues a task. Returns `false` if too many are queued. Those that bring the state to an
    /// installed snapshot are always accepted, because there is at most one.
    pub(crate) fn push(&mut self, task: SnapshotTask<P>) -> bool {
        let backlog = &self.backlog;
        let has_room = match &task {
            SnapshotTask::Load { .. }
            | SnapshotTask::Entries(EntryTask::Read { .. })
            | SnapshotTask::ForgetEntries => true,
            SnapshotTask::Read { .. } | SnapshotTask::Entries(_) => {
                backlog.reads.load(Ordering::Relaxed) < READS_MAX.get()
            }
            _ => backlog.bytes.load(Ordering::Relaxed) < TASK_BYTES_MAX.get(),
        };
        if has_room {
            backlog.add(Weight::of(&task));
            // Fails only if the thread has ended, which it has reported.
            let _ = self.tasks.push(task, 1);
            self.thread.demand();
        }
        has_room
    }

    /// Ends the thread after its current step. An unfinished snapshot is discarded.
    ///
    /// Close the receiver of the news first, or the thread may wait for it forever.
    pub(crate) async fn close(self) {
        drop(self.stopping);
        drop(self.tasks);
        self.thread.close(self.ended).await;
    }
}

/// State of the snapshot thread.
struct SnapshotWork<S: StateMachine> {
    worker: SnapshotWorker<AnyDisk, S>,
    io: ThreadIo<S>,
    tasks: BatchReceiver<SnapshotTask<S::Snapshot>>,
    held: HeldReads<S::Snapshot>,
    news: BatchSender<News<S>>,
    backlog: Arc<Backlog>,
    /// Declared last, so that the files are released before it.
    _alive: oneshot::Sender<()>,
}

impl<S: StateMachine> Drop for SnapshotWork<S> {
    /// Ends the member if the state machine panicked on this thread.
    fn drop(&mut self) {
        if thread::panicking() {
            let end = News::Alert(Alert::End(StopReason::Aborted));
            block_for(Duration::MAX, self.tell(end));
        }
    }
}

impl<S: StateMachine> SnapshotWork<S> {
    async fn tell(&mut self, news: News<S>) {
        let weight = news.weight();
        // Fails only if the event loop has ended.
        let _ = self.news.push_when_room(news, weight).await;
    }

    async fn execute(&mut self, task: SnapshotTask<S::Snapshot>) {
        let weight = Weight::of(&task);
        let outcome = self.worker.execute(task, &mut self.io);
        self.backlog.remove(weight);
        self.report(outcome).await;
    }

    /// Reports the outcome of a step. A failure ends the member.
    async fn report(&mut self, outcome: Result<Option<Notice<S>>, SnapshotFailure>) {
        let end = match outcome {
            Ok(Some(notice)) => return self.tell(News::Snapshots(notice)).await,
            Ok(None) => return,
            Err(SnapshotFailure::Disk(error)) => StopReason::Snapshots(error),
            Err(SnapshotFailure::Malformed(snapshot, why)) => {
                StopReason::MalformedSnapshot { snapshot, why }
            }
            Err(_) => StopReason::Aborted,
        };
        self.tell(News::Alert(Alert::End(end))).await;
    }

    async fn take_tasks(&mut self) -> bool {
        let mut tasks = Vec::new();
        while !self.io.stopping.load(Ordering::Acquire) {
            if !self.worker.is_writing() {
                let due = self.held.due_in(Instant::now());
                match wait_for(due.unwrap_or(LINGER), self.tasks.ready()).await {
                    Some(Err(_)) => break,
                    None if due.is_none() => return true,
                    _ => {}
                }
            }
            before_disk().await;
            self.tasks.take(&mut tasks);
            for task in tasks.drain(..) {
                while let Some(outdated) = self.held.take_outdated(&task) {
                    self.backlog.remove(Weight::of(&outdated));
                }
                if self.held.repeats(&task) {
                    self.backlog.remove(Weight::of(&task));
                } else if let Some(task) = self.held.hold(task) {
                    self.execute(task).await;
                }
            }
            while let Some(read) = self.held.take_due(Instant::now()) {
                self.execute(read).await;
            }
            let outcome = self.worker.write_on(CHUNK_BYTES.get(), &mut self.io);
            self.report(outcome).await;
        }
        false
    }
}

impl<S: StateMachine> Work for SnapshotWork<S> {
    fn has_tasks(&self) -> bool {
        self.backlog.bytes.load(Ordering::Relaxed) > 0
    }

    fn run(&mut self) -> BoxFuture<'_, bool> {
        Box::pin(self.take_tasks())
    }
}

/// Clocks and further threads for the work on snapshots.
struct ThreadIo<S> {
    restore: Restorer<S>,
    pace: Pace,
    stopping: Arc<AtomicBool>,
}

impl<S: StateMachine> SnapshotIo<AnyDisk, S> for ThreadIo<S> {
    fn load(
        &mut self,
        store: &SnapshotStore<AnyDisk>,
        snapshot: SnapshotMeta,
    ) -> Result<Result<Restored<S>, MalformedSnapshot>, SnapshotError> {
        loop {
            match load(store, snapshot, &*self.restore) {
                // Too many files are open. Loading again loses nothing, and the member needs this
                // state.
                Err(error @ SnapshotError::Full { .. })
                    if !self.stopping.load(Ordering::Acquire) =>
                {
                    tracing::warn!(%error, "cannot load the snapshot yet: trying again");
                    block_for(LOAD_RETRY, std::future::pending::<()>());
                }
                loaded => return loaded,
            }
        }
    }

    fn on_writing(&mut self) {
        self.pace.begin(Instant::now());
    }

    fn on_written(&mut self, bytes: usize) -> bool {
        self.pace.on_written(bytes)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use quorate_core::{ApplyContext, ClusterId, Epoch, NodeId, Position, TypedStateMachine};
    use quorate_journal::MemDisk;

    use super::*;

    #[derive(Clone, serde::Serialize, serde::Deserialize)]
    struct Stateless;

    impl TypedStateMachine for Stateless {
        type Command = ();
        type Reply = ();

        fn apply(&mut self, _: ApplyContext, (): ()) {}
    }

    /// Asks for a chunk of each snapshot in turn, while the bandwidth lets no read through.
    ///
    /// Panics if a read is refused. Only one waits at any time, so the others must have left the
    /// backlog.
    async fn ask_for_chunks(positions: impl Iterator<Item = u64>) {
        let disk = AnyDisk::new(MemDisk::new());
        let (store, _) = SnapshotStore::open(disk, ClusterId(1), 512).expect("an empty disk");
        let restore: Restorer<Stateless> = Arc::new(StateMachine::restore);
        let (sender, mut news) = batch_queue(usize::MAX);
        let mut thread = SnapshotThread::start(store, restore, sender, Bandwidth::new(1));
        for (count, position) in positions.enumerate() {
            let snapshot = SnapshotMeta {
                position: Position(position),
                epoch: Epoch::default(),
                bytes: 1 << 20,
                checksum: 0,
            };
            let read = SnapshotTask::Read {
                to: NodeId(2),
                snapshot,
                offset: 0,
                length: 1 << 20,
            };
            assert!(thread.push(read), "read {count} was refused");

            // This write fails at once, and so tells that the thread has seen the read.
            let write = SnapshotTask::Write {
                snapshot,
                offset: 0,
                data: Bytes::new(),
            };
            assert!(thread.push(write));
            let is_failure = |one: &_| matches!(one, News::Snapshots(Notice::FetchFailed(_)));
            let mut arrived = Vec::new();
            while !arrived.iter().any(is_failure) {
                news.ready().await.expect("the thread runs");
                news.take(&mut arrived);
            }
        }
        drop(news);
        thread.close().await;
    }

    #[tokio::test]
    async fn a_repeated_read_leaves_the_backlog() {
        ask_for_chunks(std::iter::repeat_n(1, 2 * READS_MAX.get())).await;
    }

    #[tokio::test]
    async fn a_read_of_a_snapshot_that_was_given_up_leaves_the_backlog() {
        ask_for_chunks((1..).take(2 * READS_MAX.get())).await;
    }
}
