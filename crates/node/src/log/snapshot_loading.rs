//! The way from a snapshot to a state.

use std::panic::resume_unwind;
use std::sync::mpsc::{self, SyncSender};
use std::thread::{self, JoinHandle, Scope};
use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate_core::{MalformedSnapshot, Restored, Restorer, SnapshotMeta, StateMachine};
use quorate_host::Restore;
use quorate_host::engine::load_snapshot;
use quorate_journal::{SnapshotChunks, SnapshotError, SnapshotStore};

use crate::runtime::any_disk::AnyDisk;

/// Number of chunks that are read before they are needed. They keep the loading thread busy while a received snapshot is synced.
const CHUNKS_AHEAD: usize = 64;

/// Time without a further chunk after which a state that nobody has asked for is freed.
const KEPT: Duration = Duration::from_secs(10);

/// Function that makes the snapshots of other members this member's state.
pub(crate) struct Loader<S> {
    pub(crate) restore: Restorer<S>,
    /// `true` if the state is only in memory. Then it can be loaded before it replaces the present one.
    pub(crate) in_memory: bool,
}

impl<S: StateMachine> Loader<S> {
    /// Begins to load a snapshot that is about to arrive. `None` if that has to wait until it is complete.
    pub(crate) fn begin(&self, snapshot: SnapshotMeta) -> Option<ArrivingState<S>> {
        let restore = self.in_memory.then(|| self.restore.clone())?;
        let (chunks, arriving) = mpsc::sync_channel(CHUNKS_AHEAD);
        let load = move || Restored::read_with(snapshot, &mut arriving.into_iter(), &*restore);
        let thread = thread::Builder::new().name("quorate-loading".to_owned());
        Some(ArrivingState {
            snapshot,
            added: 0,
            used: Instant::now(),
            chunks,
            thread: thread.spawn(load).ok()?,
        })
    }
}

/// State that another thread loads while its snapshot arrives.
///
/// It consists of the bytes whose checksum is compared before the snapshot counts as received.
pub(crate) struct ArrivingState<S> {
    snapshot: SnapshotMeta,
    /// Number of bytes so far.
    added: u64,
    used: Instant,
    chunks: SyncSender<Bytes>,
    thread: JoinHandle<Result<Restored<S>, MalformedSnapshot>>,
}

impl<S> ArrivingState<S> {
    /// Adds the chunk at `offset`, unless one is missing before it. Waits if the other thread is slower.
    pub(crate) fn add(&mut self, offset: u64, chunk: Bytes) {
        if offset == self.added {
            self.added += chunk.len() as u64;
            self.used = Instant::now();
            // Fails if the snapshot is malformed, which the end will show.
            let _ = self.chunks.send(chunk);
        }
    }

    /// Returns `true` if this is all of `snapshot`.
    pub(crate) fn is(&self, snapshot: SnapshotMeta) -> bool {
        self.snapshot == snapshot && self.added == snapshot.bytes
    }

    /// Returns `true` if nothing has been added for long.
    pub(crate) fn is_abandoned(&self) -> bool {
        self.used.elapsed() >= KEPT
    }

    /// Waits until the state is complete.
    pub(crate) fn finish(self) -> Result<Restored<S>, MalformedSnapshot> {
        drop(self.chunks);
        self.thread
            .join()
            .unwrap_or_else(|panic| resume_unwind(panic))
    }
}

/// Loads a snapshot as state, with those that it continues. Another thread reads and checks the
/// chunks meanwhile.
pub(crate) fn load<S: StateMachine>(
    store: &SnapshotStore<AnyDisk>,
    snapshot: SnapshotMeta,
    restore: &Restore<S>,
) -> Result<Result<Restored<S>, MalformedSnapshot>, SnapshotError> {
    thread::scope(|scope| {
        load_snapshot(
            store,
            snapshot,
            |part, chunks| Restored::read_with(part, chunks, restore),
            |chunks| read_ahead(scope, chunks),
        )
    })
}

fn read_ahead<'scope>(
    scope: &'scope Scope<'scope, '_>,
    chunks: SnapshotChunks<AnyDisk>,
) -> mpsc::IntoIter<Result<Bytes, SnapshotError>> {
    let (read, next) = mpsc::sync_channel(CHUNKS_AHEAD);
    scope.spawn(move || {
        for chunk in chunks {
            // Fails if the reader needs no more.
            if read.send(chunk).is_err() {
                return;
            }
        }
    });
    next.into_iter()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use quorate_core::{ApplyContext, Epoch, Position, SnapshotSource, TypedStateMachine};
    use serde::{Deserialize, Serialize};

    use super::*;

    #[derive(Clone, Default, Serialize, Deserialize)]
    struct Words(Vec<String>);

    impl TypedStateMachine for Words {
        type Command = String;
        type Reply = ();

        fn apply(&mut self, _: ApplyContext, word: String) {
            self.0.push(word);
        }
    }

    /// Returns the chunks of a snapshot, and the loader for it.
    fn stored() -> (SnapshotMeta, Vec<Bytes>, Loader<Words>) {
        let words = Words((0..100).map(|number| number.to_string()).collect());
        let mut stream = Restored::empty(words).into_new_cluster();
        let stream: Vec<u8> = std::iter::from_fn(|| stream.next_chunk(100))
            .flatten()
            .collect();
        let snapshot = SnapshotMeta {
            position: Position(100),
            epoch: Epoch::default(),
            bytes: stream.len() as u64,
            checksum: 0,
        };
        let loader = Loader {
            restore: Arc::new(Words::restore),
            in_memory: true,
        };
        let chunks = stream.chunks(37).map(Bytes::copy_from_slice).collect();
        (snapshot, chunks, loader)
    }

    #[test]
    fn a_state_is_loaded_while_its_snapshot_arrives() {
        let (snapshot, chunks, loader) = stored();
        let mut state = loader.begin(snapshot).expect("it is in memory");
        let mut offset = 0;
        for chunk in chunks {
            assert!(!state.is(snapshot));
            let length = chunk.len() as u64;
            state.add(offset, chunk.clone());
            // Repeated by the sender.
            state.add(offset, chunk);
            offset += length;
        }
        assert!(state.is(snapshot) && !state.is_abandoned());
        let restored = state.finish().expect("it is whole");
        assert_eq!(restored.machine().0.len(), 100);
        assert_eq!(restored.snapshot(), Some(snapshot));
    }

    /// Then it is read from the disk.
    #[test]
    fn a_state_does_not_count_if_a_part_did_not_come_this_way() {
        let (snapshot, chunks, loader) = stored();
        let mut state = loader.begin(snapshot).expect("it is in memory");
        state.add(37, chunks[1].clone());
        assert!(!state.is(snapshot));
        assert!(state.finish().is_err());
        let on_disk = Loader {
            in_memory: false,
            ..loader
        };
        assert!(on_disk.begin(snapshot).is_none());
    }
}
