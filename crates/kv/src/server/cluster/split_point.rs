//! Measurement of the slots of a shard that may be split soon.

use std::convert::Infallible;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_node::Node;
use tokio::time::{Instant, sleep};

use super::host::ShardHost;
use crate::KvStore;
use crate::catalog::{ClusterCatalog, ShardId};
use crate::reconciler::{Logs, Split, failures};
use crate::server::shard::keeper::Sample;
use crate::server::support::lock;

const LOOK_EVERY: Duration = Duration::from_millis(500);
/// Pause after a measurement, as a multiple of its time. A shard that no split helps is measured
/// again for as long as it is written.
const PAUSE_FACTOR: u32 = 100;

/// Returns the size of the other shards of the same data set on this host, in bytes.
fn bytes_beside(host: &ShardHost, known: &ClusterCatalog, id: ShardId) -> u64 {
    let data_set = |id| known.catalog.shards.get(&id).map(|shard| shard.data_set);
    let open = lock(&host.router.keeping.open);
    let others = open
        .iter()
        .filter(|(other, _)| **other != id && data_set(**other) == data_set(id));
    others.map(|(_, log)| lock(&log.sample).bytes).sum()
}

/// Keeps the split in the `sample` of a shard up to date.
pub(super) async fn keep_split_point(
    host: &Arc<ShardHost>,
    id: ShardId,
    node: &Node<KvStore>,
    sample: &Mutex<Sample>,
) -> Infallible {
    let mut measured_for = None;
    let mut measured_at = None;
    let mut pause_until = Instant::now();
    loop {
        sleep(LOOK_EVERY).await;
        let bytes = lock(sample).bytes;
        let is_full = node.look(|copy| copy.is_memory_full || copy.is_member_memory_full);
        let due = host.catalog().zip(host.router.keeping.goals.get());
        let due = due.filter(|(known, goals)| goals.may_split(known, id, bytes, is_full));
        // A split is slow on full hosts, so they first give away the shards that they have.
        let due = due.filter(|(known, _)| !is_full || bytes > 2 * bytes_beside(host, known, id));
        let Some((known, goals)) = due else {
            lock(sample).split = None;
            measured_for = None;
            continue;
        };
        let slots = known.catalog.shards[&id].slots;
        let failures = failures(&known.catalog, id).count();
        let room = host.router.keeping.split_room.load(Ordering::Relaxed);
        let sixteenths = Split::sixteenths(bytes, room, failures);
        let present = Some((node.look(|copy| copy.applied), sixteenths));
        let is_recent = present == measured_at || Instant::now() < pause_until;
        if is_recent && measured_for == Some((slots, failures)) {
            continue;
        }
        // Until the keys of the last split are removed, the size of the shard is only an estimate.
        let settled = move |store: &KvStore, _| {
            let own = store.ownership();
            (own.owned == slots && own.purge_from.is_none()).then(|| store.moment())
        };
        let Ok(Some(moment)) = node.inspect(settled).await else {
            continue;
        };
        let bytes_max = goals.shard_mebibytes_max << 20;
        let measure = move || {
            let begun = Instant::now();
            let sizes = moment.bytes_by_slot(slots);
            (
                Split::choose(slots, &sizes, sixteenths, bytes_max),
                begun.elapsed(),
            )
        };
        let (split, took) = host.compute(measure).await;
        let former = lock(sample).split.replace(split);
        if !split.helps() && former != Some(split) {
            tracing::info!(shard = %id, "not split: one slot has nearly all its data. More hash tags would spread it");
        }
        measured_for = Some((slots, failures));
        measured_at = present;
        pause_until = Instant::now() + took * PAUSE_FACTOR;
    }
}
