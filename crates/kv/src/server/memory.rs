//! Limit for the memory of the process.
//!
//! The measure is the resident memory, which also covers logs, buffers and the allocator's waste.
//! Deletes alone may not lower it, because the allocator keeps every page on which a key is left. So
//! the bytes that deletes have freed count as room, too.

use std::convert::Infallible;
use std::future::pending;
use std::sync::Mutex;
use std::sync::atomic::Ordering;
use std::time::Duration;

use quorate_node::Node;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

use super::shard::node::Backing;
use super::shard::router::Router;
use super::support::lock;
use crate::KvStore;
use crate::catalog::{ClusterCatalog, ShardId};

/// Time between two looks at the resident memory. The writes of this time can exceed the limit.
const MEASURE_EVERY: Duration = Duration::from_millis(10);
/// Time between two looks at the sizes of the stores, near the limit.
const COUNT_EVERY: Duration = Duration::from_millis(100);
/// Time limit for all stores to tell their sizes.
const COUNT_MAX: Duration = Duration::from_secs(1);

/// Returns the resident memory of this process in bytes, or `None` where the system does not say.
pub(crate) fn resident() -> Option<u64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let line = status.lines().find_map(|it| it.strip_prefix("VmRSS:"))?;
    Some(line.split_whitespace().next()?.parse::<u64>().ok()? * 1024)
}

/// Calculation of the room from the measured sizes, all in bytes.
#[derive(Debug, Default)]
struct Gauge {
    limit: u64,
    /// Memory that a split may take beyond the limit.
    split_bytes: u64,
    /// `true` if such a split has run since the process came near the limit.
    has_split: bool,
    /// Size of the stores, and the largest one since the process came near the limit.
    data: u64,
    data_peak: u64,
    is_near: bool,
    is_full: bool,
}

impl Gauge {
    fn on_data(&mut self, bytes: u64) {
        (self.data, self.data_peak) = (bytes, self.data_peak.max(bytes));
    }

    /// Returns the room for a split, which also fills the gaps that the last one has left.
    fn split_room(&self, resident: u64) -> u64 {
        let freed = (self.data_peak - self.data).min(self.split_bytes / 4);
        let limit = self.limit.saturating_add(self.split_bytes);
        limit.saturating_add(freed).saturating_sub(resident)
    }

    /// Returns the room that is left.
    fn on_resident(&mut self, resident: u64) -> u64 {
        // The bound keeps the process near its limit if new values do not fit into the gaps.
        let margin = self.limit / 8;
        self.is_near = resident >= self.limit - margin;
        if !self.is_near {
            (self.data, self.data_peak) = (0, 0);
            self.has_split = false;
        }
        // The process may keep the pages that a split has added, and must not stay full for that.
        let split_pages = if self.has_split {
            self.split_bytes / 2 * 3
        } else {
            0
        };
        let freed = (self.data_peak - self.data).min(margin.max(split_pages));
        let room = self.limit.saturating_add(freed).saturating_sub(resident);
        // Otherwise every buffer that is freed would let a few writes in.
        self.is_full = room <= if self.is_full { self.limit / 64 } else { 0 };
        if self.is_full { 0 } else { room }
    }
}

/// Tells all logs of the host how much of `limit` is left. A split may take `split_bytes` more.
/// Never returns.
pub(super) async fn keep_limit(
    limit: Option<u64>,
    split_bytes: u64,
    router: &Router<Backing>,
) -> Infallible {
    let Some(limit) = limit else { pending().await };
    let gauge = Mutex::new(Gauge {
        limit,
        split_bytes,
        ..Gauge::default()
    });
    tokio::select! {
        never = measure(&gauge, router) => never,
        never = count(&gauge, router) => never,
    }
}

fn each_log(router: &Router<Backing>, mut visit: impl FnMut(ShardId, &Node<KvStore>)) {
    visit(ShardId::FIRST, &router.first.member.node);
    // A log that does not serve yet can fill the memory, too.
    for (id, log) in lock(&router.keeping.open).range(ShardId::new(1)..) {
        visit(*id, &log.route.member.node);
    }
}

/// Returns the new shards of the open splits after which the planner can move a part elsewhere.
///
/// A shard that fills its hosts would fill any other host, too. Only a split makes room then, and
/// that needs its slots twice for a while.
fn relieving_splits(known: &ClusterCatalog) -> Vec<ShardId> {
    let placement = &known.placement;
    let targets = known.catalog.open_changes().filter_map(|(_, change)| {
        let is_split = change.goal.slots != known.shard(change.shard).ok()?.slots;
        let can_move = placement.is_managed && placement.active().count() > change.goal.hosts.len();
        change.target.filter(|_| is_split && can_move)
    });
    targets.collect()
}

async fn measure(gauge: &Mutex<Gauge>, router: &Router<Backing>) -> Infallible {
    let mut was_full = false;
    loop {
        if let Some(resident) = resident() {
            let room = lock(gauge).on_resident(resident);
            let split_room = lock(gauge).split_room(resident).max(room);
            router
                .keeping
                .split_room
                .store(split_room, Ordering::Relaxed);
            let known = router.keeping.catalog();
            let splits = known.as_ref().map_or_default(relieving_splits);
            lock(gauge).has_split |= !splits.is_empty();
            each_log(router, |id, node| {
                node.set_memory_room(if splits.contains(&id) {
                    split_room
                } else {
                    room
                });
            });
            match (std::mem::replace(&mut was_full, room == 0), room) {
                (false, 0) => tracing::error!(
                    resident,
                    "memory full: writes that add data are refused. Delete keys, or raise --max-memory"
                ),
                (true, 1..) => tracing::info!(resident, "the memory has room again"),
                _ => {}
            }
        }
        sleep(MEASURE_EVERY).await;
    }
}

/// Follows the size of the stores near the limit. Elsewhere that would only wake quiet logs.
async fn count(gauge: &Mutex<Gauge>, router: &Router<Backing>) -> Infallible {
    loop {
        sleep(COUNT_EVERY).await;
        if !lock(gauge).is_near {
            continue;
        }
        let mut sizes = Vec::new();
        each_log(router, |_, node| {
            sizes.push(node.inspect(|store, _| store.memory_bytes()));
        });
        let sum = async {
            let mut sum = 0;
            for size in sizes {
                sum += size.await.ok()?;
            }
            Some(sum)
        };
        if let Ok(Some(sum)) = timeout(COUNT_MAX, sum).await {
            lock(gauge).on_data(sum);
        }
        // By itself, `mimalloc` returns free pages to the system only when it needs new ones. A
        // process that refuses writes needs none.
        let is_full = lock(gauge).is_full;
        let _ = spawn_blocking(move || mimalloc::collect(is_full)).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn full() -> Gauge {
        let mut gauge = Gauge {
            limit: 6400,
            ..Gauge::default()
        };
        assert_eq!(gauge.on_resident(6000), 400);
        gauge.on_data(5000);
        assert_eq!(gauge.on_resident(6400), 0);
        gauge
    }

    #[test]
    fn deletes_make_room_although_the_process_keeps_its_pages() {
        let mut gauge = full();
        gauge.on_data(4950);
        assert_eq!(gauge.on_resident(6400), 0, "too little");
        gauge.on_data(4500);
        assert_eq!(gauge.on_resident(6400), 500);
        gauge.on_data(5000);
        assert_eq!(gauge.on_resident(6400), 0);
    }

    #[test]
    fn gaps_that_are_not_reused_let_the_process_grow_by_an_eighth_at_most() {
        let mut gauge = full();
        gauge.on_data(1000);
        assert_eq!(gauge.on_resident(7000), 200);
        assert_eq!(gauge.on_resident(7200), 0);
    }

    #[test]
    fn pages_that_a_split_has_added_are_room_once_its_part_has_moved() {
        let mut gauge = full();
        gauge.split_bytes = 1600;
        assert_eq!(gauge.split_room(6400), 1600);
        gauge.has_split = true;
        assert_eq!(gauge.on_resident(8000), 0);
        gauge.on_data(2000);
        assert_eq!(gauge.on_resident(8000), 800);
    }

    #[test]
    fn pages_that_were_returned_do_not_count_twice() {
        let mut gauge = full();
        gauge.on_data(0);
        assert_eq!(gauge.on_resident(1000), 5400);
        gauge.on_data(3000);
        assert_eq!(gauge.on_resident(6400), 0);
    }
}
