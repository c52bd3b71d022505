//! The way from a snapshot to a state.

use std::sync::mpsc;
use std::thread::{self, Scope};

use bytes::Bytes;
use quorate_core::{MalformedSnapshot, SnapshotMeta, StateMachine};
use quorate_engine::{Restore, load_snapshot};
use quorate_journal::{SnapshotChunks, SnapshotError, SnapshotStore};
use quorate_replica::Restored;

use crate::runtime::any_disk::AnyDisk;
use crate::runtime::threads::is_simulated;

/// Number of chunks that are read before they are needed.
const CHUNKS_AHEAD: usize = 64;

/// Loads a snapshot as state, with those that it continues. Another thread reads and checks the
/// chunks meanwhile.
#[inline(never)] // So a later crate uses the instance of an earlier one.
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

#[allow(clippy::disallowed_methods, reason = "a simulation gets no thread")]
fn read_ahead<'scope>(
    scope: &'scope Scope<'scope, '_>,
    chunks: SnapshotChunks<AnyDisk>,
) -> Box<dyn Iterator<Item = Result<Bytes, SnapshotError>>> {
    if is_simulated() {
        return Box::new(chunks);
    }
    let (read, next) = mpsc::sync_channel(CHUNKS_AHEAD);
    scope.spawn(move || {
        for chunk in chunks {
            // Fails if the reader needs no more.
            if read.send(chunk).is_err() {
                return;
            }
        }
    });
    Box::new(next.into_iter())
}
