//! Work on snapshots: writing the own ones, reading chunks for other members, storing the
//! snapshots they send, and loading a state.
//!
//! A large state takes long to write. Other tasks run between its chunks, so that members that are
//! catching up need not wait.

use bytes::Bytes;
use quorate_core::{
    Epoch, MalformedSnapshot, NodeId, Position, ReplicatedLog, SnapshotMeta, SnapshotSource,
    StateMachine,
};
use quorate_journal::{
    Disk, SnapshotChunks, SnapshotError, SnapshotReceiver, SnapshotStore, SnapshotWriter,
};
use quorate_replica::{Effect, EntryTask, Restored, SnapshotStream};

use super::Notice;
use crate::RecoveryError;

/// Task for a [`SnapshotWorker`].
#[non_exhaustive]
pub enum SnapshotTask<P> {
    /// Begins to write a state to a new snapshot.
    Take {
        /// Last log index in the snapshot.
        position: Position,
        /// Epoch of the entry at that index.
        epoch: Epoch,
        /// Content.
        image: SnapshotStream<P>,
        /// Older snapshots that other members are fetching.
        held: Vec<SnapshotMeta>,
    },
    /// Reads a chunk for another member.
    Read {
        /// Member that asked for it.
        to: NodeId,
        /// Its snapshot.
        snapshot: SnapshotMeta,
        /// Its offset in bytes.
        offset: u64,
        /// Its largest length in bytes.
        length: u32,
    },
    /// Prepares to receive a snapshot of another member.
    Receive {
        /// That snapshot.
        snapshot: SnapshotMeta,
    },
    /// Stores a received chunk.
    Write {
        /// Its snapshot.
        snapshot: SnapshotMeta,
        /// Its offset in bytes.
        offset: u64,
        /// Its content.
        data: Bytes,
    },
    /// Loads a snapshot as the new state.
    Load {
        /// That snapshot.
        snapshot: SnapshotMeta,
    },
    /// Prepares to receive a snapshot that holds only entries.
    ReceiveEntries {
        /// That snapshot.
        snapshot: SnapshotMeta,
        /// Snapshot of this member that it continues.
        base: SnapshotMeta,
    },
    /// Reads or describes entries on disk.
    Entries(EntryTask),
    /// Removes the entries that this member does not need itself.
    ForgetEntries,
}

impl<P> SnapshotTask<P> {
    pub(super) fn of<L, S>(effect: Effect<L, S>) -> Self
    where
        L: ReplicatedLog,
        S: StateMachine<Snapshot = P>,
    {
        match effect {
            Effect::TakeSnapshot {
                position,
                epoch,
                image,
                held,
            } => Self::Take {
                position,
                epoch,
                image,
                held,
            },
            Effect::ReadChunk {
                to,
                snapshot,
                offset,
                length,
            } => Self::Read {
                to,
                snapshot,
                offset,
                length,
            },
            Effect::Receive { snapshot } => Self::Receive { snapshot },
            Effect::WriteChunk {
                snapshot,
                offset,
                data,
            } => Self::Write {
                snapshot,
                offset,
                data,
            },
            Effect::Load { snapshot } => Self::Load { snapshot },
            _ => unreachable!("the caller passes only effects on snapshots"),
        }
    }
}

/// Failure that ends a member.
#[derive(Debug)]
#[non_exhaustive]
pub enum SnapshotFailure {
    /// The disk has failed, or a snapshot that the member needs cannot be read.
    Disk(SnapshotError),
    /// This snapshot is intact, but the state machine cannot read it.
    Malformed(SnapshotMeta, MalformedSnapshot),
}

impl From<SnapshotError> for SnapshotFailure {
    fn from(error: SnapshotError) -> Self {
        Self::Disk(error)
    }
}

impl From<SnapshotFailure> for RecoveryError {
    fn from(failure: SnapshotFailure) -> Self {
        match failure {
            SnapshotFailure::Disk(error) => Self::Snapshots(error),
            SnapshotFailure::Malformed(snapshot, why) => Self::MalformedSnapshot(snapshot, why),
        }
    }
}

/// State from a snapshot, unless the disk or the state machine could not read it.
type Loaded<S> = Result<Result<Restored<S>, MalformedSnapshot>, SnapshotError>;

/// Parts of the work on snapshots for which a driver may use threads and clocks.
pub trait SnapshotIo<D: Disk, S> {
    /// Loads a stored snapshot, as [`load_snapshot`] does.
    fn load(&mut self, store: &SnapshotStore<D>, snapshot: SnapshotMeta) -> Loaded<S>;

    /// Notes that a snapshot of the own state begins.
    fn on_writing(&mut self) {}

    /// Notes that a chunk of it was written. Returns `true` if it is to be synced up to there.
    fn on_written(&mut self, _bytes: usize) -> bool {
        false
    }

    /// Notes that this whole snapshot is about to arrive from its first byte on.
    fn on_receiving(&mut self, _snapshot: SnapshotMeta) {}

    /// Notes that a chunk of it was stored.
    fn on_received(&mut self, _offset: u64, _chunk: Bytes) {}
}

/// Snapshots of a running member, and those that it is writing. Each call blocks on the disk, and
/// may return a notice for the engine.
pub struct SnapshotWorker<D: Disk, S: StateMachine> {
    store: SnapshotStore<D>,
    own: Option<Own<D, S::Snapshot>>,
    incoming: Option<Incoming<D>>,
    /// Snapshot from which the replica would rebuild its state.
    in_use: Option<SnapshotMeta>,
    /// Older snapshots that other members are fetching.
    held: Vec<SnapshotMeta>,
}

/// Snapshot of another member that is being stored.
struct Incoming<D: Disk> {
    receiver: SnapshotReceiver<D>,
    /// Snapshot of this member that it continues, if it holds only entries.
    base: Option<SnapshotMeta>,
}

/// Snapshot of this member's state that is being written.
struct Own<D: Disk, P> {
    writer: SnapshotWriter<D>,
    image: SnapshotStream<P>,
    /// Complete snapshot that comes next, if `image` holds the entries that it replaces.
    complete: Option<Complete<P>>,
}

struct Complete<P> {
    position: Position,
    epoch: Epoch,
    image: SnapshotStream<P>,
}

type Step<S> = Result<Option<Notice<S>>, SnapshotFailure>;

impl<D: Disk, S: StateMachine> SnapshotWorker<D, S> {
    /// Creates the worker for these snapshots.
    pub const fn new(store: SnapshotStore<D>) -> Self {
        Self {
            store,
            own: None,
            incoming: None,
            in_use: None,
            held: Vec::new(),
        }
    }

    /// Returns the snapshots.
    pub const fn store(&self) -> &SnapshotStore<D> {
        &self.store
    }

    /// Returns `true` while [`Self::write_on`] has work.
    pub const fn is_writing(&self) -> bool {
        self.own.is_some()
    }

    /// Does a task. [`SnapshotTask::Take`] only begins its snapshot.
    pub fn execute(
        &mut self,
        task: SnapshotTask<S::Snapshot>,
        io: &mut dyn SnapshotIo<D, S>,
    ) -> Step<S> {
        match task {
            SnapshotTask::Take {
                position,
                epoch,
                image,
                held,
            } => {
                self.store.hold(held.clone());
                self.held = held;
                self.begin(position, epoch, image, io)
            }
            SnapshotTask::Read {
                to,
                snapshot,
                offset,
                length,
            } => Ok(Some(Notice::ChunkRead {
                to,
                snapshot,
                offset,
                data: readable(self.store.read_chunk(&snapshot, offset, length as usize))?,
            })),
            SnapshotTask::Receive { snapshot } => self.receive(snapshot, None, io),
            SnapshotTask::ReceiveEntries { snapshot, base } => {
                self.receive(snapshot, Some(base), io)
            }
            SnapshotTask::Entries(task) => self.read_entries(task),
            SnapshotTask::ForgetEntries => {
                self.store.forget_entries();
                Ok(None)
            }
            SnapshotTask::Write {
                snapshot,
                offset,
                data,
            } => self.write_received(snapshot, offset, data, io),
            SnapshotTask::Load { snapshot } => {
                // It would keep the old state in memory.
                self.own = None;
                self.in_use = Some(snapshot);
                let loaded = io.load(&self.store, snapshot)?;
                let state = loaded.map_err(|why| SnapshotFailure::Malformed(snapshot, why))?;
                tracing::info!(position = %snapshot.position, "state replaced by a snapshot");
                Ok(Some(Notice::Loaded(Box::new(state))))
            }
        }
    }

    /// Writes the next chunk of this member's snapshot, of about `chunk_bytes`, or finishes it.
    pub fn write_on(&mut self, chunk_bytes: usize, io: &mut dyn SnapshotIo<D, S>) -> Step<S> {
        let Some(mut own) = self.own.take() else {
            return Ok(None);
        };
        let Some(chunk) = own.image.next_chunk(chunk_bytes) else {
            return self.end(own.writer.finish(), own.complete);
        };
        let mut written = own.writer.write(&chunk);
        if written.is_ok() && io.on_written(chunk.len()) {
            written = own.writer.verify();
        }
        if let Err(error) = written {
            drop(own.writer);
            return self.end(Err(error), own.complete);
        }
        self.own = Some(own);
        Ok(None)
    }

    /// Reports a snapshot that is stored or has failed, or goes on with the `complete` one behind it.
    fn end(
        &mut self,
        stored: Result<SnapshotMeta, SnapshotError>,
        complete: Option<Complete<S::Snapshot>>,
    ) -> Step<S> {
        if let Err(error) = &stored {
            self.make_room_after(error);
        }
        match (stored, complete) {
            (Err(error), _) if error.is_fatal() => Err(error.into()),
            // This member does not need the replaced entries itself, so they may be missing.
            (
                _,
                Some(Complete {
                    position,
                    epoch,
                    image,
                }),
            ) => self.open(position, epoch, image, None),
            (Ok(snapshot), None) => {
                let (position, bytes) = (snapshot.position, snapshot.bytes);
                tracing::info!(%position, bytes, "snapshot taken");
                self.in_use = Some(snapshot);
                // A fetch that the log has overtaken would keep the snapshot that it continues.
                (self.incoming).take_if(|incoming| incoming.receiver.meta().position < position);
                Ok(Some(Notice::SnapshotStored(snapshot)))
            }
            (Err(error), None) => {
                tracing::warn!(%error, "snapshot not taken: trying again later");
                Ok(Some(Notice::SnapshotFailed))
            }
        }
    }

    /// Stops keeping entries for other members if the disk is full.
    fn make_room_after(&self, error: &SnapshotError) {
        if matches!(error, SnapshotError::Full { .. }) {
            self.store.forget_entries();
        }
    }

    fn begin(
        &mut self,
        position: Position,
        epoch: Epoch,
        mut image: SnapshotStream<S::Snapshot>,
        io: &mut dyn SnapshotIo<D, S>,
    ) -> Step<S> {
        if let Err(error) = image.prepare() {
            if error.is_io() {
                tracing::warn!(%error, "snapshot not taken: trying again later");
                self.store.forget_entries();
                return Ok(Some(Notice::SnapshotFailed));
            }
            tracing::error!(%error, "snapshot not taken, so the log will fill up");
            return Ok(Some(Notice::Undecodable));
        }
        tracing::debug!(%position, "writing a snapshot");
        io.on_writing();
        let Some(replaced) = image.take_replaced() else {
            return self.open(position, epoch, image, None);
        };
        let complete = Complete {
            position,
            epoch,
            image,
        };
        self.open(position, epoch, replaced, Some(complete))
    }

    /// Creates the file for `image`.
    fn open(
        &mut self,
        position: Position,
        epoch: Epoch,
        image: SnapshotStream<S::Snapshot>,
        complete: Option<Complete<S::Snapshot>>,
    ) -> Step<S> {
        let follows = image.follows();
        match self.store.write_after(follows.as_ref(), position, epoch) {
            Ok(writer) => {
                self.own = Some(Own {
                    writer,
                    image,
                    complete,
                });
                Ok(None)
            }
            Err(error) => self.end(Err(error), complete),
        }
    }

    fn read_entries(&self, task: EntryTask) -> Step<S> {
        Ok(Some(match task {
            EntryTask::Describe { to, first, upto } => Notice::EntriesDescribed {
                to,
                upto,
                found: readable(self.store.describe_entries(first, &upto))?.flatten(),
            },
            EntryTask::Read { first, upto } => Notice::EntriesRead {
                first,
                upto,
                page: readable(self.store.read_entries(first, &upto))?.flatten(),
            },
        }))
    }

    /// Prepares to receive `snapshot`, which may continue `base`. Chunks received earlier are kept.
    fn receive(
        &mut self,
        snapshot: SnapshotMeta,
        base: Option<SnapshotMeta>,
        io: &mut dyn SnapshotIo<D, S>,
    ) -> Step<S> {
        let known = self.incoming.take();
        let known = known.filter(|known| known.receiver.meta() == snapshot && known.base == base);
        let receiver = match (known, base) {
            (Some(known), _) => Ok(known.receiver),
            (None, Some(base)) => self.store.receive_after(&base, snapshot),
            (None, None) => self.store.receive(snapshot),
        };
        let receiver = match receiver {
            Ok(receiver) => receiver,
            Err(error) => return self.not_received(snapshot, error),
        };
        let upto = receiver.received_upto();
        self.incoming = Some(Incoming { receiver, base });
        if upto == 0 && base.is_none() {
            io.on_receiving(snapshot);
        }
        Ok(Some(Notice::Received { snapshot, upto }))
    }

    fn write_received(
        &mut self,
        snapshot: SnapshotMeta,
        offset: u64,
        data: Bytes,
        io: &mut dyn SnapshotIo<D, S>,
    ) -> Step<S> {
        let incoming = self.incoming.take_if(|one| one.receiver.meta() == snapshot);
        let Some(mut incoming) = incoming else {
            // Its snapshot was replaced or overtaken. A replica that still fetches it must not wait.
            return Ok(Some(Notice::FetchFailed(snapshot)));
        };
        let upto = match incoming.receiver.write(offset, &data) {
            Ok(upto) => upto,
            Err(error) => return self.not_received(snapshot, error),
        };
        if incoming.base.is_none() {
            io.on_received(offset, data);
        }
        if !incoming.receiver.is_complete() {
            self.incoming = Some(incoming);
            return Ok(Some(Notice::Received { snapshot, upto }));
        }
        let stored = match self.finish_received(incoming.receiver) {
            Ok(stored) => stored,
            Err(error) => return self.not_received(snapshot, error),
        };
        let (position, bytes) = (snapshot.position, snapshot.bytes);
        if incoming.base.is_some() {
            // The replica applies them without a `Load`. Their snapshot keeps the one that it continues.
            self.in_use = Some(stored);
            tracing::info!(%position, bytes, "missing entries fetched");
        } else {
            tracing::info!(%position, bytes, "snapshot fetched");
        }
        Ok(Some(Notice::Fetched(stored)))
    }

    /// Stores a received snapshot, and keeps the one in use. The log may have overtaken the fetch,
    /// and then does not install it.
    fn finish_received(
        &mut self,
        receiver: SnapshotReceiver<D>,
    ) -> Result<SnapshotMeta, SnapshotError> {
        // After a start, it is the newest.
        self.in_use = self.in_use.or_else(|| self.store.newest());
        let needed = self.held.iter().copied().chain(self.in_use);
        self.store.hold(needed.collect());
        let stored = receiver.finish();
        self.store.hold(self.held.clone());
        stored
    }

    /// Reports that a received snapshot could not be stored. The leader offers one again, unless the
    /// disk failed.
    fn not_received(&self, snapshot: SnapshotMeta, error: SnapshotError) -> Step<S> {
        if error.is_fatal() {
            return Err(error.into());
        }
        self.make_room_after(&error);
        tracing::warn!(%error, "received snapshot not stored: waiting for another offer");
        Ok(Some(match error {
            SnapshotError::Full { .. } => Notice::NoRoomToFetch(snapshot),
            _ => Notice::FetchFailed(snapshot),
        }))
    }
}

/// Returns what was read, or `None` if its file is deleted or damaged. Fails only if the disk has.
fn readable<T>(read: Result<T, SnapshotError>) -> Result<Option<T>, SnapshotError> {
    match read {
        Ok(read) => Ok(Some(read)),
        Err(error) if error.is_fatal() => Err(error),
        Err(SnapshotError::Gone(_)) => Ok(None),
        Err(error) => {
            tracing::error!(%error, "cannot read a snapshot for a member that is behind");
            Ok(None)
        }
    }
}

/// Loads a snapshot as a state, with those that it continues.
///
/// `restore` reads the complete snapshot, as [`Restored::read_with`] does. `read` returns the chunks
/// of a file as they are, or as another thread has read them ahead.
pub fn load_snapshot<D: Disk, S: StateMachine, C>(
    store: &SnapshotStore<D>,
    snapshot: SnapshotMeta,
    restore: impl Fn(
        SnapshotMeta,
        &mut dyn Iterator<Item = Bytes>,
    ) -> Result<Restored<S>, MalformedSnapshot>,
    read: impl Fn(SnapshotChunks<D>) -> C,
) -> Loaded<S>
where
    C: Iterator<Item = Result<Bytes, SnapshotError>>,
{
    let mut state = None;
    for part in store.read_parts(&snapshot) {
        let ((part, chunks), mut failed) = (part?, None);
        let mut chunks =
            read(chunks).map_while(|chunk| chunk.map_err(|error| failed = Some(error)).ok());
        let restored = match state.take() {
            None => restore(part, &mut chunks),
            Some(state) => Restored::extend(state, part, &mut chunks),
        };
        drop(chunks);
        match (failed, restored) {
            (Some(error), _) => return Err(error),
            (None, Ok(restored)) => state = Some(restored),
            (None, malformed) => return Ok(malformed),
        }
    }
    state.map(Ok).ok_or(SnapshotError::Gone(snapshot))
}
