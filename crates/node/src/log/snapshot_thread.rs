//! Thread that writes this member's snapshots, reads chunks for other members, and stores the snapshots they send.
//!
//! A large state takes long to write. Other tasks run between its chunks, so that members that are catching up need not
//! wait.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::task::Waker;
use std::thread;
use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate_core::{
    Epoch, Event, MalformedSnapshot, NodeId, Position, Restored, SnapshotMeta, SnapshotSource,
    SnapshotStream, StateMachine,
};
use quorate_handoff::{BatchReceiver, BatchSender, batch_queue};
use quorate_journal::{Disk, SnapshotError, SnapshotReceiver, SnapshotStore, SnapshotWriter};
use tokio::sync::oneshot;

use crate::error::StopReason;
use crate::host::on_demand::{OnDemand, Work};
use crate::host::park;
use crate::log::inputs::Notice;
use crate::log::snapshot_loading::{ArrivingState, Loader, load};
use crate::log::snapshot_pace::Pace;

/// Bytes in the queue above which no more tasks are accepted.
const TASK_BYTES_MAX: usize = 64 << 20;
/// Memory counted for each task besides its data, in bytes.
const OVERHEAD: usize = 256;
/// Maximum number of queued reads for other members.
const PIECES_MAX: usize = 64;
/// Delay before a snapshot that could not be opened is opened again.
const LOAD_RETRY: Duration = Duration::from_millis(100);
/// Time without a task after which the thread ends, until the next one.
const LINGER: Duration = Duration::from_secs(1);
/// Chunk size for reading the state, in bytes.
const CHUNK_BYTES: usize = 256 << 10;

/// Task of the snapshot thread.
pub(crate) enum Task<P> {
    /// Write this state to a new snapshot.
    Take {
        position: Position,
        epoch: Epoch,
        image: SnapshotStream<P>,
        held: Vec<SnapshotMeta>,
    },
    /// Read a chunk for another member.
    Read {
        to: NodeId,
        snapshot: SnapshotMeta,
        offset: u64,
        length: u32,
    },
    /// Prepare to receive a snapshot of another member.
    Receive { snapshot: SnapshotMeta },
    /// Store a received chunk.
    Write {
        snapshot: SnapshotMeta,
        offset: u64,
        data: Bytes,
    },
    /// Load a snapshot as the new state.
    Load { snapshot: SnapshotMeta },
}

/// Handle to the snapshot thread.
pub(crate) struct SnapshotThread<P> {
    /// Declared before `tasks`: dropping `tasks` wakes the thread, which must then find this set.
    stopping: StopOnDrop,
    tasks: BatchSender<Task<P>>,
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
    pieces: AtomicUsize,
}

impl Backlog {
    fn add<P>(&self, task: &Task<P>) {
        self.bytes.fetch_add(task.weight(), Ordering::Relaxed);
        self.pieces.fetch_add(task.pieces(), Ordering::Relaxed);
    }

    fn remove(&self, (weight, pieces): (usize, usize)) {
        self.bytes.fetch_sub(weight, Ordering::Relaxed);
        self.pieces.fetch_sub(pieces, Ordering::Relaxed);
    }
}

impl<P> Task<P> {
    fn weight(&self) -> usize {
        match self {
            Self::Write { data, .. } => OVERHEAD + data.len(),
            _ => OVERHEAD,
        }
    }

    fn pieces(&self) -> usize {
        usize::from(matches!(self, Self::Read { .. }))
    }
}

/// The queue is full, so the task was dropped.
#[derive(Debug)]
pub(crate) struct QueueFull;

impl<P: SnapshotSource> SnapshotThread<P> {
    pub(crate) fn start<D, M, S>(
        (store, loader): (SnapshotStore<D>, Loader<S>),
        notices: BatchSender<Notice<M, S>>,
    ) -> Self
    where
        D: Disk + Send + 'static,
        D::File: Send,
        M: Send + 'static,
        S: StateMachine<Snapshot = P>,
    {
        let (tasks, receiver) = batch_queue(usize::MAX);
        let backlog = Arc::<Backlog>::default();
        let stopping = StopOnDrop::default();
        let (alive, ended) = oneshot::channel();
        let worker = SnapshotWorker {
            store,
            loader,
            tasks: receiver,
            notices,
            backlog: Arc::clone(&backlog),
            stopping: Arc::clone(&stopping.0),
            own: None,
            pace: Pace::new(Instant::now()),
            incoming: None,
            arriving: None,
            waker: Waker::noop().clone(),
            _alive: alive,
        };
        let thread = OnDemand::new("quorate-snapshots", worker);
        Self {
            stopping,
            tasks,
            backlog,
            ended,
            thread,
        }
    }

    /// Starts the thread if tasks wait for one.
    pub(crate) fn resume(&mut self) {
        self.thread.resume();
    }

    /// Queues a task, unless too many are queued. [`Task::Load`] is always accepted, because there is at most one.
    pub(crate) fn push(&mut self, task: Task<P>) -> Result<(), QueueFull> {
        let backlog = &self.backlog;
        let full = match &task {
            Task::Load { .. } => false,
            Task::Read { .. } => backlog.pieces.load(Ordering::Relaxed) >= PIECES_MAX,
            _ => backlog.bytes.load(Ordering::Relaxed) >= TASK_BYTES_MAX,
        };
        if full {
            return Err(QueueFull);
        }
        backlog.add(&task);
        // Fails only if the thread has ended, which it has reported.
        let _ = self.tasks.push(task, 1);
        self.thread.demand();
        Ok(())
    }

    /// Ends the thread after its current step. An unfinished snapshot is discarded.
    ///
    /// Close the receiver of the notices first, or the thread may wait for it forever.
    pub(crate) async fn close(self) {
        drop(self.stopping);
        drop(self.tasks);
        self.thread.close(self.ended).await;
    }
}

/// State of the snapshot thread.
struct SnapshotWorker<D: Disk, M, S: StateMachine> {
    store: SnapshotStore<D>,
    loader: Loader<S>,
    tasks: BatchReceiver<Task<S::Snapshot>>,
    notices: BatchSender<Notice<M, S>>,
    backlog: Arc<Backlog>,
    stopping: Arc<AtomicBool>,
    own: Option<Own<D, S::Snapshot>>,
    pace: Pace,
    incoming: Option<SnapshotReceiver<D>>,
    /// State in the incoming snapshot, or in the last one.
    arriving: Option<ArrivingState<S>>,
    waker: Waker,
    /// Declared last, so that the files are released before it.
    _alive: oneshot::Sender<()>,
}

impl<D: Disk, M, S: StateMachine> Drop for SnapshotWorker<D, M, S> {
    /// Ends the member if the state machine panicked on this thread.
    fn drop(&mut self) {
        if thread::panicking() {
            self.tell(Notice::Failed(StopReason::Aborted));
        }
    }
}

impl<D: Disk, M, S: StateMachine> SnapshotWorker<D, M, S> {
    fn tell(&mut self, notice: Notice<M, S>) {
        let weight = notice.weight();
        // Fails only if the event loop has ended.
        let _ = park::block_on(self.notices.push_when_room(notice, weight), &self.waker);
    }
}

/// Snapshot of this member's state that is being written.
struct Own<D: Disk, P> {
    writer: SnapshotWriter<D>,
    image: SnapshotStream<P>,
}

impl<D: Disk<File: Send> + Send + 'static, M: Send + 'static, S: StateMachine> Work
    for SnapshotWorker<D, M, S>
{
    fn has_tasks(&self) -> bool {
        self.backlog.bytes.load(Ordering::Relaxed) > 0
    }

    fn run(&mut self) -> bool {
        let mut tasks = Vec::new();
        self.waker = park::waker();
        while !self.stopping.load(Ordering::Acquire) {
            if self.own.is_none() {
                match park::wait(&mut self.tasks, &self.waker, Some(LINGER)) {
                    Err(_) => break,
                    Ok(false) if self.arriving.is_none() => return true,
                    Ok(_) => {}
                }
            }
            self.arriving.take_if(|state| state.is_abandoned());
            self.tasks.take(&mut tasks);
            for task in tasks.drain(..) {
                let done = (task.weight(), task.pieces());
                let outcome = self.execute(task);
                self.backlog.remove(done);
                self.report(outcome);
            }
            if let Some(own) = self.own.take() {
                let outcome = self.write_on(own);
                self.report(outcome);
            }
        }
        false
    }
}

impl<D: Disk<File: Send> + Send, M, S: StateMachine> SnapshotWorker<D, M, S> {
    /// Reports the outcome of a step. A failed disk ends the member.
    fn report(&mut self, outcome: Result<Option<Event<M>>, SnapshotError>) {
        match outcome {
            Ok(Some(event)) => self.tell(Notice::Event(event)),
            Ok(None) => {}
            Err(error) => self.tell(Notice::Failed(StopReason::Snapshots(error))),
        }
    }

    fn execute(&mut self, task: Task<S::Snapshot>) -> Result<Option<Event<M>>, SnapshotError> {
        match task {
            Task::Take {
                position,
                epoch,
                image,
                held,
            } => {
                self.store.hold(held);
                self.begin(position, epoch, image)
            }
            Task::Read {
                to,
                snapshot,
                offset,
                length,
            } => {
                let data = self.read(&snapshot, offset, length)?;
                Ok(Some(Event::ChunkRead {
                    to,
                    snapshot,
                    offset,
                    data,
                }))
            }
            Task::Receive { snapshot } => self.receive(snapshot).map(Some),
            Task::Write {
                snapshot,
                offset,
                data,
            } => self.store(snapshot, offset, data),
            Task::Load { snapshot } => {
                self.load(snapshot)?;
                Ok(None)
            }
        }
    }

    fn begin(
        &mut self,
        position: Position,
        epoch: Epoch,
        mut image: SnapshotStream<S::Snapshot>,
    ) -> Result<Option<Event<M>>, SnapshotError> {
        if let Err(error) = image.prepare() {
            tracing::error!(%error, "snapshot not taken, so the log will fill up");
            self.tell(Notice::Undecodable);
            return Ok(None);
        }
        tracing::debug!(%position, "writing a snapshot");
        let begun = self
            .store
            .write_after(image.follows().as_ref(), position, epoch);
        match begun {
            Ok(writer) => {
                self.pace.begin(Instant::now());
                self.own = Some(Own { writer, image });
                Ok(None)
            }
            Err(error) => not_taken(error).map(Some),
        }
    }

    /// Writes the next chunk of this member's snapshot, or finishes it.
    fn write_on(&mut self, own: Own<D, S::Snapshot>) -> Result<Option<Event<M>>, SnapshotError> {
        let Own {
            mut writer,
            mut image,
        } = own;
        let outcome = match image.next_chunk(CHUNK_BYTES) {
            Some(chunk) => self.pace.write(&mut writer, &chunk).map(|()| {
                self.own = Some(Own { writer, image });
                None
            }),
            None => writer.finish().map(Some),
        };
        match outcome {
            Ok(None) => Ok(None),
            Ok(Some(snapshot)) => {
                let SnapshotMeta {
                    position, bytes, ..
                } = snapshot;
                tracing::info!(%position, bytes, "snapshot taken");
                Ok(Some(Event::SnapshotStored { snapshot }))
            }
            Err(error) => not_taken(error).map(Some),
        }
    }

    fn read(
        &self,
        snapshot: &SnapshotMeta,
        offset: u64,
        length: u32,
    ) -> Result<Option<Bytes>, SnapshotError> {
        match self.store.read_chunk(snapshot, offset, length as usize) {
            Ok(data) => Ok(Some(data)),
            Err(error) if error.is_fatal() => Err(error),
            Err(SnapshotError::Gone(_)) => Ok(None),
            Err(error) => {
                tracing::error!(%error, "cannot read a snapshot for another member");
                Ok(None)
            }
        }
    }

    /// Prepares to receive `snapshot`. Chunks received earlier are kept.
    fn receive(&mut self, snapshot: SnapshotMeta) -> Result<Event<M>, SnapshotError> {
        let known = self
            .incoming
            .take()
            .filter(|incoming| incoming.meta() == snapshot);
        let incoming = match known.map_or_else(|| self.store.receive(snapshot), Ok) {
            Ok(incoming) => incoming,
            Err(error) => return not_received(snapshot, error),
        };
        let upto = incoming.received_upto();
        self.incoming = Some(incoming);
        if upto == 0 {
            self.arriving = self.loader.begin(snapshot);
        }
        Ok(Event::Received { snapshot, upto })
    }

    fn store(
        &mut self,
        snapshot: SnapshotMeta,
        offset: u64,
        data: Bytes,
    ) -> Result<Option<Event<M>>, SnapshotError> {
        // The chunk belongs to a snapshot that was replaced by another one.
        let Some(mut incoming) = self
            .incoming
            .take_if(|incoming| incoming.meta() == snapshot)
        else {
            return Ok(None);
        };
        let written = incoming.write(offset, &data);
        if let Some(state) = self.arriving.as_mut().filter(|_| written.is_ok()) {
            state.add(offset, data);
        }
        let outcome = match written {
            Ok(_) if incoming.is_complete() => incoming.finish().map(|_| {
                let SnapshotMeta {
                    position, bytes, ..
                } = snapshot;
                tracing::info!(%position, bytes, "snapshot fetched");
                Event::Fetched { snapshot }
            }),
            Ok(upto) => {
                self.incoming = Some(incoming);
                Ok(Event::Received { snapshot, upto })
            }
            Err(error) => Err(error),
        };
        outcome
            .or_else(|error| not_received(snapshot, error))
            .map(Some)
    }

    fn load(&mut self, snapshot: SnapshotMeta) -> Result<(), SnapshotError> {
        let arrived = self.arriving.take().filter(|state| state.is(snapshot));
        let loaded = if let Some(state) = arrived {
            state.finish()
        } else {
            self.load_stored(snapshot)?
        };
        let notice = match loaded {
            Ok(restored) => Notice::Loaded(Box::new(restored)),
            Err(why) => Notice::Failed(StopReason::MalformedSnapshot { snapshot, why }),
        };
        self.tell(notice);
        Ok(())
    }

    fn load_stored(
        &self,
        snapshot: SnapshotMeta,
    ) -> Result<Result<Restored<S>, MalformedSnapshot>, SnapshotError> {
        loop {
            match load(&self.store, snapshot, &*self.loader.restore) {
                // Too many files are open. Loading again loses nothing, and the member needs this state.
                Err(error @ SnapshotError::Full { .. })
                    if !self.stopping.load(Ordering::Acquire) =>
                {
                    tracing::warn!(%error, "cannot load the snapshot yet: trying again");
                    thread::sleep(LOAD_RETRY);
                }
                loaded => return loaded,
            }
        }
    }
}

/// Reports that this member's snapshot could not be written. It is tried again later, unless the disk failed.
fn not_taken<M>(error: SnapshotError) -> Result<Event<M>, SnapshotError> {
    if error.is_fatal() {
        return Err(error);
    }
    tracing::warn!(%error, "snapshot not taken: trying again later");
    Ok(Event::SnapshotFailed)
}

/// Reports that a received snapshot could not be stored. The leader offers one again, unless the disk failed.
fn not_received<M>(
    snapshot: SnapshotMeta,
    error: SnapshotError,
) -> Result<Event<M>, SnapshotError> {
    if error.is_fatal() {
        return Err(error);
    }
    tracing::warn!(%error, "received snapshot not stored: waiting for another offer");
    Ok(Event::FetchFailed { snapshot })
}
