//! Opening and deletion of the logs of a host.

use std::collections::BTreeMap;
use std::convert::Infallible;

use quorate_core::{Durability, Instant, ReadLevel};

use super::{LINGER, LogState, Logs, TICK, catalog};
use crate::catalog::{Catalog, Shard, ShardId};

/// Opens the logs that the catalog gives this host, and deletes the others.
pub async fn keep_logs(host: &impl Logs) -> Infallible {
    // After a start, the catalog may be older than the logs. That is only good for opening those that are there.
    let mut is_current = false;
    let mut unwanted = BTreeMap::<ShardId, Instant>::new();
    loop {
        if let Ok(known) = catalog(host, ReadLevel::Local).await {
            let (wanted, stored) = (known.logs_of(host.id()), host.stored());
            for id in &wanted {
                if host.state(*id).is_none() && (is_current || stored.contains(id)) {
                    let shard = &known.shards[id];
                    host.open(*id, shard, founds(host, shard)).await;
                }
            }
            unwanted.retain(|id, _| stored.contains(id) && !wanted.contains(id));
            let others = stored
                .iter()
                .filter(|id| is_current && !wanted.contains(id));
            for id in others {
                let since = *unwanted.entry(*id).or_insert_with(|| host.now());
                if host.now().since(since) >= LINGER {
                    retire(host, &known, *id).await;
                }
            }
        }
        if !is_current && catalog(host, ReadLevel::Linearizable).await.is_ok() {
            is_current = true;
        } else {
            host.pause(ShardId::FIRST, TICK).await;
        }
    }
}

/// Returns `true` if an empty log may begin here. Once a shard on disk has had a leader, that would hide a loss.
fn founds(host: &impl Logs, shard: &Shard) -> bool {
    let is_new = shard.leader.is_none() || shard.policy.durability == Durability::Memory;
    is_new && shard.hosts.contains(&host.id())
}

/// Deletes a log that the catalog does not give this host, unless the log may still count on it.
async fn retire(host: &impl Logs, catalog: &Catalog, id: ShardId) {
    let Some(shard) = catalog.shards.get(&id) else {
        // A higher number is not of this catalog.
        if id <= catalog.last_shard {
            host.remove(id).await;
        }
        return;
    };
    // A late order of a former leader can bring a member back. The leader then removes it again, and tells the catalog.
    let is_out = |state: Option<LogState>| state.is_some_and(|it| it.configured <= shard.settled);
    if host.state(id).is_none() {
        host.open(id, shard, false).await;
    }
    if is_out(host.state(id)) && is_out(host.close(id).await) {
        host.remove(id).await;
    }
}
