//! Opening and deletion of the logs of a host.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;

use quorate_core::{Durability, Instant, NodeId, Position, ReadLevel};

use super::{LINGER, LogState, Logs, TICK, Why, catalog};
use crate::catalog::{Catalog, Shard, ShardId, State};

/// Opens the logs that the catalog gives this host, and deletes the others.
pub async fn keep_logs(host: &impl Logs) -> Infallible {
    // After a start, the catalog may be older than the logs. That is only good for opening those that are there.
    let mut is_current = false;
    let mut unwanted = BTreeMap::<ShardId, Instant>::new();
    let mut founders = BTreeMap::new();
    // They stay closed, because the others no longer recognise an older copy after many starts.
    let mut refused = BTreeSet::new();
    loop {
        if let Ok(known) = catalog(host, ReadLevel::Local).await {
            let (wanted, stored) = (known.logs_of(host.id()), host.stored());
            refused.retain(|id| stored.contains(id));
            for id in &wanted - &refused {
                let shard = &known.shards[&id];
                let check = |state: &LogState| {
                    check_sole_voter(host.id(), shard, is_current, state)
                        .inspect_err(|_| refused.extend([id]))
                };
                if is_current || (stored.contains(&id) && shard.hosts != [host.id()]) {
                    open(host, &known, id, &mut founders, check).await;
                }
            }
            founders.retain(|id, _| wanted.contains(id));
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
            refused.clear();
        } else {
            host.pause(ShardId::FIRST, TICK).await;
        }
    }
}

/// Opens a log unless it runs. `founders` has the hosts with which this one has offered to found each log.
async fn open(
    host: &impl Logs,
    catalog: &Catalog,
    id: ShardId,
    founders: &mut BTreeMap<ShardId, Vec<NodeId>>,
    check: impl FnOnce(&LogState) -> Result<(), Why>,
) {
    let (shard, founds) = (&catalog.shards[&id], founds(host, catalog, id));
    if let Some(state) = host.state(id) {
        // A log in memory that was lost during a move only begins again if all its hosts name the same founders.
        let is_empty =
            shard.policy.durability == Durability::Memory && state.durable == Position::ZERO;
        if !(is_empty && founds) || founders.get(&id) == Some(&shard.hosts) {
            return;
        }
        host.close(id).await;
    }
    let offered = founds.then(|| shard.hosts.clone());
    founders.insert(id, offered.unwrap_or_default());
    host.open(id, shard, founds, check).await;
}

/// Fails if a log would lead alone, but may be an older copy.
///
/// Other voters expose an older copy before it can serve. A sole voter asks nobody, so only the catalog can.
fn check_sole_voter(
    own: NodeId,
    shard: &Shard,
    is_current: bool,
    state: &LogState,
) -> Result<(), Why> {
    let members = &state.configuration;
    if members.voters() != [own] || members.is_joint() || state.is_returning {
        Ok(())
    } else if !is_current {
        Err("it waits for the present catalog, because this host is its only voter".into())
    } else if shard.hosts != [own] && state.configured <= shard.settled {
        // The only voter stores every change of the members, also the one that has added the others.
        Err(
            "its files are an older copy, from the time when this host was its only voter. \
            They were left alone: start this host on an empty directory, with --repair"
                .into(),
        )
    } else {
        Ok(())
    }
}

/// Returns `true` if an empty log may begin here. Once a shard on disk has had a leader, that would hide a loss.
fn founds(host: &impl Logs, catalog: &Catalog, id: ShardId) -> bool {
    let shard = &catalog.shards[&id];
    // A move that runs may still be finished by a late order, which would change the founders.
    let moves = (catalog.change_of(id))
        .is_some_and(|(_, change)| change.target.is_none() && change.state != State::Waiting);
    let is_new =
        shard.leader.is_none() || (shard.policy.durability == Durability::Memory && !moves);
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
        host.open(id, shard, false, |_| Ok(())).await;
    }
    if is_out(host.state(id)) && is_out(host.close(id).await) {
        host.remove(id).await;
    }
}
