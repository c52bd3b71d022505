//! Return of the space that deletes have freed on a full disk, or a split.
//!
//! Deletes only add to the files. They shrink when snapshots of the smaller state replace them, and
//! none is due while only deletes are taken.

use std::convert::Infallible;
use std::time::Duration;

use quorate_core::StateMachine;
use quorate_node::Node;
use tokio::sync::watch;
use tokio::time::sleep;

use crate::{Command, KvStore};

const CHECK_EVERY: Duration = Duration::from_millis(250);
/// Smallest gain for which files are replaced, in bytes.
const GAIN_MIN: u64 = 64 << 10;

/// Replaces the files whenever the disk is full and the state takes less than half of them. Never
/// returns.
pub(crate) async fn free_space(node: &Node<KvStore>) -> Infallible {
    // The two newest snapshots are kept, with the log behind the older one.
    let mut missing = 0;
    loop {
        sleep(CHECK_EVERY).await;
        if !node.look(|copy| copy.is_disk_full) {
            missing = 0;
        } else if missing == 0 && has_shrunk(node).await {
            missing = 2;
        }
        while missing > 0 && take_snapshot(node).await {
            missing -= 1;
        }
    }
}

/// Replaces the files after each grant behind the one with this number, once the keys of other slots are removed.
///
/// A log that has lost all its slots gets no more writes, so no snapshot would ever be due.
pub(crate) async fn free_space_of_moved_slots(
    node: &Node<KvStore>,
    mut generation: u64,
    mut news: watch::Receiver<()>,
) -> Infallible {
    // Number of the slots whose keys the newest snapshot may have.
    let mut stored_slots = 0;
    loop {
        let applied = node.look(|copy| copy.applied);
        let seen = node.inspect(|store, _| *store.ownership()).await;
        if let Ok(own) = &seen {
            stored_slots = own.owned.len().max(stored_slots);
        }
        match seen {
            Ok(own) if own.generation <= generation => {
                // The news are those of all shards, and a quiet log is not woken. Its status follows them a moment later.
                let _ = news.changed().await;
                node.await_applied(|now| now != applied).await;
            }
            Ok(own) if own.purge_from.is_none() => {
                generation = own.generation;
                let mut missing = if has_shrunk(node).await { 2 } else { 0 };
                if missing == 0 && own.owned.len() < stored_slots {
                    // Otherwise, a new copy would need the memory for the keys of those slots, too.
                    take_snapshot(node).await;
                }
                stored_slots = own.owned.len();
                while missing > 0 {
                    sleep(CHECK_EVERY).await;
                    missing -= u8::from(take_snapshot(node).await);
                }
            }
            _ => sleep(CHECK_EVERY).await,
        }
    }
}

async fn has_shrunk(node: &Node<KvStore>) -> bool {
    let status = node.copy_status();
    let stored = status.log.bytes + status.snapshot.map_or(0, |snapshot| snapshot.bytes);
    let bytes = node.inspect(|store, _| store.snapshot_bytes().unwrap_or_default());
    bytes.await.is_ok_and(|bytes| 2 * bytes + GAIN_MIN < stored)
}

/// Takes a snapshot behind the newest one. Returns `false` if that fails.
async fn take_snapshot(node: &Node<KvStore>) -> bool {
    let status = node.copy_status();
    if status
        .snapshot
        .is_some_and(|newest| newest.position >= status.applied)
    {
        let nothing = Command::Delete { keys: Vec::new() };
        if node.propose(nothing.encode()).await.is_err() {
            return false;
        }
    }
    node.snapshot().await.is_ok()
}
