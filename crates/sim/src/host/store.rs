//! Snapshots on disk, like the snapshot thread of the tokio node.

use quorate_core::{
    Effect, Event, MalformedSnapshot, ReplicatedLog, Restored, SessionLimits, SnapshotMeta,
    SnapshotSource, StateMachine,
};
use quorate_journal::{SnapshotError, SnapshotReceiver, SnapshotStore};

use super::{Errand, Exit, Taking};
use crate::disk::SimDisk;
use crate::tap::{TappedLog, TappedMachine};

/// Result of a snapshot task.
pub(crate) enum Back<M, S: StateMachine> {
    /// Events for the replica.
    Events(Vec<Event<M>>),
    /// Loaded state for the replica.
    Loaded(Box<Restored<TappedMachine<S>>>),
}

/// Snapshots of a running member, and those that it is writing.
pub(crate) struct SnapshotFiles<S: StateMachine> {
    pub(crate) store: SnapshotStore<SimDisk>,
    session_limits: SessionLimits,
    taking: Option<Taking<S>>,
    incoming: Option<SnapshotReceiver<SimDisk>>,
}

impl<S: StateMachine> SnapshotFiles<S> {
    pub(crate) const fn new(store: SnapshotStore<SimDisk>, session_limits: SessionLimits) -> Self {
        Self {
            store,
            session_limits,
            taking: None,
            incoming: None,
        }
    }

    /// Returns the task that an effect asks for, and the longest time that it takes in microseconds.
    pub(crate) fn errand_of<L: ReplicatedLog>(
        &mut self,
        effect: Effect<TappedLog<L>, TappedMachine<S>>,
    ) -> Option<(u64, Errand)> {
        Some(match effect {
            Effect::TakeSnapshot {
                position,
                epoch,
                image,
                held,
            } => {
                self.store.hold(held);
                self.taking = Some(Taking {
                    position,
                    epoch,
                    image,
                });
                (5_000, Errand::Take)
            }
            Effect::ReadChunk {
                to,
                snapshot,
                offset,
                length,
            } => (
                500,
                Errand::Read {
                    to,
                    snapshot,
                    offset,
                    length,
                },
            ),
            Effect::Receive { snapshot } => (500, Errand::Receive(snapshot)),
            Effect::WriteChunk {
                snapshot,
                offset,
                data,
            } => (
                1,
                Errand::Write {
                    snapshot,
                    offset,
                    data,
                },
            ),
            Effect::Load { snapshot } => (2_000, Errand::Load(snapshot)),
            _ => return None,
        })
    }

    pub(crate) fn run_errand<M>(&mut self, errand: Errand) -> Result<Back<M, S>, Exit> {
        let event = match errand {
            Errand::Take => self.take()?,
            Errand::Read {
                to,
                snapshot,
                offset,
                length,
            } => {
                let piece = self.store.read_chunk(&snapshot, offset, length as usize);
                let data = match piece {
                    Err(error) if error.is_fatal() => return Err(error.into()),
                    piece => piece.ok().filter(|data| !data.is_empty()),
                };
                Event::ChunkRead {
                    to,
                    snapshot,
                    offset,
                    data,
                }
            }
            Errand::Receive(snapshot) => self.receive(snapshot)?,
            Errand::Write {
                snapshot,
                offset,
                data,
            } => {
                return self.store(snapshot, offset, &data).map(Back::Events);
            }
            Errand::Load(snapshot) => {
                let state = load(&self.store, snapshot, self.session_limits)?;
                let state = state.map_err(|error| Exit::Refused(error.to_string(), None))?;
                return Ok(Back::Loaded(Box::new(state)));
            }
        };
        Ok(Back::Events(vec![event]))
    }

    fn take<M>(&mut self) -> Result<Event<M>, Exit> {
        let Some(taking) = self.taking.take() else {
            return Ok(Event::SnapshotFailed);
        };
        match write(&self.store, taking) {
            Ok(snapshot) => Ok(Event::SnapshotStored { snapshot }),
            Err(error) if error.is_fatal() => Err(error.into()),
            Err(_) => Ok(Event::SnapshotFailed),
        }
    }

    fn receive<M>(&mut self, snapshot: SnapshotMeta) -> Result<Event<M>, Exit> {
        if self
            .incoming
            .as_ref()
            .is_none_or(|incoming| incoming.meta() != snapshot)
        {
            self.incoming = None;
            match self.store.receive(snapshot) {
                Ok(incoming) => self.incoming = Some(incoming),
                Err(error) if error.is_fatal() => return Err(error.into()),
                Err(_) => return Ok(Event::FetchFailed { snapshot }),
            }
        }
        let upto = self
            .incoming
            .as_ref()
            .map_or(0, SnapshotReceiver::received_upto);
        Ok(Event::Received { snapshot, upto })
    }

    fn store<M>(
        &mut self,
        snapshot: SnapshotMeta,
        offset: u64,
        data: &[u8],
    ) -> Result<Vec<Event<M>>, Exit> {
        let Some(incoming) = self.incoming.as_mut().filter(|one| one.meta() == snapshot) else {
            return Ok(Vec::new());
        };
        let mut events = Vec::new();
        let stored = incoming.write(offset, data).map(|upto| {
            events.push(Event::Received { snapshot, upto });
            incoming.is_complete()
        });
        let done = match stored {
            Ok(false) => return Ok(events),
            Ok(true) => self
                .incoming
                .take()
                .expect("it is complete")
                .finish()
                .map(drop),
            Err(error) => Err(error),
        };
        match done {
            Ok(()) => events.push(Event::Fetched { snapshot }),
            Err(error) if error.is_fatal() => return Err(error.into()),
            Err(_) => {
                self.incoming = None;
                events.push(Event::FetchFailed { snapshot });
            }
        }
        Ok(events)
    }
}

fn write<S: StateMachine>(
    snapshots: &SnapshotStore<SimDisk>,
    mut taking: Taking<S>,
) -> Result<SnapshotMeta, SnapshotError> {
    let before = taking.image.follows();
    let mut writer = snapshots.write_after(before.as_ref(), taking.position, taking.epoch)?;
    while let Some(chunk) = taking.image.next_chunk(1 << 10) {
        writer.write(&chunk)?;
    }
    writer.finish()
}

/// Loads the state of a snapshot, with those that it continues.
pub(crate) fn load<S: StateMachine>(
    snapshots: &SnapshotStore<SimDisk>,
    snapshot: SnapshotMeta,
    limits: SessionLimits,
) -> Result<Result<Restored<TappedMachine<S>>, MalformedSnapshot>, SnapshotError> {
    let mut state = None::<Restored<TappedMachine<S>>>;
    for part in snapshots.read_parts(&snapshot) {
        let (part, chunks) = part?;
        let mut failed = None;
        let mut chunks = chunks.map_while(|chunk| chunk.map_err(|error| failed = Some(error)).ok());
        let restored = match state.take() {
            None => Restored::read_within(limits, part, &mut chunks, &StateMachine::restore),
            Some(state) => state.extend(part, &mut chunks),
        };
        if let Some(error) = failed {
            return Err(error);
        }
        match restored {
            Ok(restored) => state = Some(restored),
            malformed => return Ok(malformed),
        }
    }
    let state = state.ok_or(SnapshotError::Gone(snapshot))?;
    // They were applied before.
    state.machine().take_applied();
    Ok(Ok(state))
}
