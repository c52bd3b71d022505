//! Return of the space that deletes have freed on a full disk.
//!
//! Deletes only add to the files. They shrink when snapshots of the smaller state replace them, and
//! none is due while only deletes are taken.

use std::convert::Infallible;
use std::time::Duration;

use quorate_node::Node;
use tokio::time::sleep;

use crate::server::admin::status::StoreStatus;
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
        if !node.disk_space().is_full {
            missing = 0;
        } else if missing == 0 && has_shrunk(node).await {
            missing = 2;
        }
        while missing > 0 && take_snapshot(node).await {
            missing -= 1;
        }
    }
}

async fn has_shrunk(node: &Node<KvStore>) -> bool {
    let status = node.status().borrow().clone();
    let stored = status.log.bytes + status.snapshot.map_or(0, |snapshot| snapshot.bytes);
    let store = StoreStatus::of(node).await;
    store.is_some_and(|store| 2 * store.bytes + GAIN_MIN < stored)
}

/// Takes a snapshot behind the newest one. Returns `false` if that fails.
async fn take_snapshot(node: &Node<KvStore>) -> bool {
    let status = node.status().borrow().clone();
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
