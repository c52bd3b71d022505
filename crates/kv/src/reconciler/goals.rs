//! Goals that need a copy of slots, and the takeover of the catalog. The leader of the first log
//! pursues them. The planner of `quorate-placement` sees to all others.

use std::convert::Infallible;
use std::fmt;
use std::time::Duration;

use quorate_core::{Change, Configuration, NodeId, Policy};
use quorate_placement::{Forecast, Goal as Aim, Health, HostState, Keeper, LogHealth};

use super::{Logs, PATIENCE, Split, TICK, Why, command, failed};
use crate::catalog::{Catalog, ClusterCatalog, ClusterOrder, DataSet, Goal, ShardId, State};
use crate::store::Slots;

/// Time between a copy and the next that nobody has ordered. It doubles with each failure, up to the
/// second value. Hosts report the new sizes within the first.
const BACKOFF: (Duration, Duration) = (Duration::from_secs(2), Duration::from_secs(60));

/// Settings of this host for the goals of its cluster.
#[derive(Clone, Copy, Debug)]
pub struct Goals {
    /// Policy of the first log.
    pub policy: Policy,
    /// Database 0, if this host makes a cluster without a catalog one that manages itself.
    pub managed: Option<DataSet>,
    /// Size above which a shard is split, in MiB.
    pub shard_mebibytes_max: u64,
}

/// Reason for which slots of a shard have to be copied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Need {
    /// It is the first log, which is on all hosts, and one of them is drained.
    Drain,
    /// It is the first log, and could be spread.
    Spread,
    /// Its data set is to get this policy.
    Policy(Policy),
    /// It is too large, or the largest while some hosts lead none.
    Split,
}

impl fmt::Display for Need {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Drain => {
                f.write_str("its keys are on a drained host, and have to leave the first log")
            }
            Self::Spread => {
                f.write_str("its keys have to leave the first log, so that they can spread")
            }
            Self::Policy(policy) => write!(f, "it has to get the policy {policy}"),
            Self::Split => f.write_str("it has to be split"),
        }
    }
}

/// Returns the health of a shard. That of the first log is the catalog's.
fn health_of(health: &Health, id: ShardId) -> Option<&LogHealth> {
    let found = health.logs.binary_search_by_key(&id.into(), |it| it.id);
    (found.ok().map(|at| &health.logs[at])).or((id == ShardId::FIRST).then_some(&health.catalog))
}

/// Returns the split that the hosts of a shard have chosen, once they have measured these slots.
fn split_of(health: &Health, id: ShardId, slots: Slots) -> Option<Split> {
    Split::from_hint(health_of(health, id)?.hint?, slots)
}

/// Returns `true` if the clients of database 0 follow its keys to other hosts.
///
/// Plain clients do not, and every host serves them while the keys are in the first log. So a drain
/// leaves the keys there. The drained host has no vote, so nothing depends on its copy.
fn follows_keys(catalog: &Catalog) -> bool {
    catalog.data_sets[&0].is_cluster
}

/// Returns the reasons for which the last copies from a shard were undone, the latest first.
pub fn failures(catalog: &Catalog, id: ShardId) -> impl Iterator<Item = &str> {
    let changes = catalog.changes.values().rev();
    let copies = changes.filter(move |it| it.shard == id && it.target.is_some() && !it.is_open());
    copies.map_while(|it| match &it.state {
        State::Undone(why) => Some(why.as_str()),
        _ => None,
    })
}

impl Goals {
    /// Returns the order that makes the catalog or takes it over, in a first log with these members.
    pub fn take_over(&self, members: &Configuration) -> ClusterOrder {
        let hosts = members.members().iter();
        ClusterOrder::TakeOver {
            policy: self.policy,
            hosts: hosts.map(|it| (it.id, it.address.clone())).collect(),
            voters: members.voters().len() as u8,
            managed: self.managed,
        }
    }

    /// Returns the size in MiB from which on one of so many shards of a data set is split.
    const fn split_mebibytes(&self, shards: usize, hosts: usize) -> u64 {
        if shards < hosts {
            1
        } else {
            self.shard_mebibytes_max
        }
    }

    /// Returns `true` if a shard of this size may be due for a split, so that its hosts choose one.
    /// `is_full` is `true` if the memory of this host is full.
    pub fn may_split(
        &self,
        known: &ClusterCatalog,
        id: ShardId,
        bytes: u64,
        is_full: bool,
    ) -> bool {
        let mebibytes = bytes >> 20;
        if mebibytes == 0 || !known.placement.is_managed {
            return false;
        }
        let Ok(shard) = known.shard(id) else {
            return false;
        };
        let all = known.catalog.serving();
        let own = all.filter(|(_, other)| other.data_set == shard.data_set);
        let hosts = known.placement.active().count();
        known.catalog.data_sets[&shard.data_set].is_cluster
            && (is_full || mebibytes >= self.split_mebibytes(own.take(hosts).count(), hosts))
    }

    /// Returns the shards whose slots have to be copied.
    pub fn needs(&self, known: &ClusterCatalog, health: &Health) -> Vec<(ShardId, Need)> {
        let (catalog, placement) = (&known.catalog, &known.placement);
        let size = |id| health_of(health, id).map_or(0, |it| it.mebibytes);
        let mut needs = Vec::new();
        for (id, shard) in catalog.serving() {
            let policy = known
                .policies
                .get(&shard.data_set)
                .filter(|it| **it != known.wanted_policy(id).unwrap_or(shard.policy));
            needs.extend(policy.map(|it| (id, Need::Policy(*it))));
        }
        let has_first = known.shard(ShardId::FIRST).is_ok();
        if has_first
            && follows_keys(catalog)
            && placement
                .members()
                .any(|it| it.1.state == HostState::Draining)
        {
            needs.push((ShardId::FIRST, Need::Drain));
        }
        let hosts = health.hosts.iter();
        let hosts = hosts
            .filter(|it| it.is_heard && it.state == HostState::Active)
            .count();
        let has_room = catalog.serving().count() < Catalog::SHARDS_MAX;
        let data_sets = catalog
            .data_sets
            .iter()
            .filter(|it| it.1.is_cluster && placement.is_managed);
        for (number, _) in data_sets {
            let own: Vec<_> = catalog
                .serving()
                .filter(|it| it.1.data_set == *number)
                .collect();
            let least = self.split_mebibytes(own.len(), hosts);
            let parts = own.iter().filter(|(id, shard)| {
                let may_help = split_of(health, *id, shard.slots).is_none_or(Split::helps);
                may_help && shard.slots.len() > 1 && *id != ShardId::FIRST
            });
            let largest = parts.map(|it| it.0).max_by_key(|id| size(*id));
            let total: u64 = own.iter().map(|(id, _)| size(*id)).sum();
            // Full hosts split off only small parts. They offer more, until the rest can be evened out.
            let is_lopsided = |id| {
                let shard = &catalog.shards[&id];
                split_of(health, id, shard.slots).is_some()
                    && hosts > shard.hosts.len()
                    && size(id) * hosts as u64 > 2 * total
            };
            let largest = largest.filter(|id| has_room && (size(*id) >= least || is_lopsided(*id)));
            needs.extend(largest.map(|id| (id, Need::Split)));
            // With fewer hosts, the new shard would want fewer copies than the first log gets later.
            let is_due = hosts >= placement.voters.into()
                || size(ShardId::FIRST) >= self.shard_mebibytes_max;
            if *number == 0 && has_first && is_due {
                needs.push((ShardId::FIRST, Need::Spread));
            }
        }
        needs
    }

    /// Returns the next copy, if none has run for this time and one can begin.
    fn next_copy(
        &self,
        known: &ClusterCatalog,
        keeper: &Keeper,
        idle: Duration,
    ) -> Option<ClusterOrder> {
        let (health, catalog) = (keeper.health(), &known.catalog);
        let mut all = health.logs.iter().chain([&health.catalog]);
        let is_calm = all.all(|log| log.missed_goals().all(|goal| goal == Aim::Leader));
        let mut needs = self.needs(known, &health);
        needs.sort_by_key(|(id, _)| failures(catalog, *id).count());
        needs.into_iter().find_map(|(id, need)| {
            let (shard, failed) = (&catalog.shards[&id], failures(catalog, id).count().min(8));
            let has_waited = idle >= (BACKOFF.0 * (1 << failed)).min(BACKOFF.1);
            let is_whole = |it: &LogHealth| it.missed_goals().all(|goal| goal == Aim::Leader);
            if !has_waited || catalog.change_of(id).is_some() {
                return None;
            } else if id == ShardId::FIRST {
                return leave_first_log(known, &keeper.forecast(), &health.catalog);
            }
            let mut goal = shard.as_goal(&[]);
            match need {
                Need::Policy(policy) if health_of(&health, id).is_some_and(is_whole) => {
                    goal.policy = policy;
                }
                Need::Split if is_calm => {
                    let split = split_of(&health, id, shard.slots)?;
                    goal.slots = Slots::new(split.start, split.end);
                }
                _ => return None,
            }
            Some(ClusterOrder::Copy(id, goal))
        })
    }
}

/// Returns the order that copies the keys of the `first` log into a shard of their own, if enough
/// hosts can take that.
pub fn leave_first_log(
    known: &ClusterCatalog,
    forecast: &Forecast<'_>,
    first: &LogHealth,
) -> Option<ClusterOrder> {
    let shard = known.shard(ShardId::FIRST).ok()?;
    // Other clients than those of Redis Cluster stay with the hosts that they know.
    let keep: &[NodeId] = if known.catalog.data_sets[&0].is_cluster {
        &[]
    } else {
        &first.hosts
    };
    let copies = first.wanted_copies.min(Catalog::COPIES_MAX);
    let hosts = forecast.hosts(1, copies as u8, keep).pop();
    let policy = known.policies.get(&0).copied().unwrap_or(shard.policy);
    let goal = Goal::new(shard.slots, policy, hosts.filter(|it| it.len() == copies)?);
    Some(ClusterOrder::Copy(ShardId::FIRST, goal))
}

/// Returns the orders that open all moves of a drain at once, or with `evens` of a rebalance.
pub fn moves(known: &ClusterCatalog, keeper: &Keeper, evens: bool) -> Vec<ClusterOrder> {
    let (mut forecast, catalog, health) = (keeper.forecast(), &known.catalog, keeper.health());
    let is_cluster = |id| catalog.data_sets[&catalog.shards[&id].data_set].is_cluster;
    forecast.repair();
    if evens {
        forecast.even_out(|id| is_cluster(id.into()));
    }
    let has_others = health.hosts.len() > health.catalog.hosts.len();
    let leaves = follows_keys(catalog) && (!catalog.drained.is_empty() || (evens && has_others));
    let first = leave_first_log(known, &forecast, &health.catalog);
    let first = first.filter(|_| leaves && catalog.change_of(ShardId::FIRST).is_none());
    let moves = Some(forecast.orders()).filter(|it| !it.is_empty());
    first
        .into_iter()
        .chain(moves.map(ClusterOrder::Place))
        .collect()
}

/// Pursues the goals whenever this host leads the first log.
pub async fn pursue(host: &impl Logs, goals: Goals) -> Infallible {
    // Number of the last copy, and the last time at which one was seen to run.
    let mut last = (None, host.now());
    loop {
        let known = host.catalog();
        let changes = known.iter().flat_map(|it| &it.catalog.changes);
        let mut copies = changes.filter(|it| it.1.target.is_some());
        let number = copies.clone().next_back().map(|it| *it.0);
        if number != last.0 || copies.any(|it| it.1.is_open()) {
            last = (number, host.now());
        }
        if let Some(state) = host.state(ShardId::FIRST).filter(|it| it.leads.is_some()) {
            let idle = host.now().since(last.1);
            // A step that fails is repeated.
            let _ = step(host, goals, known, &state.configuration, idle).await;
        }
        host.sleep(TICK).await;
    }
}

async fn step(
    host: &impl Logs,
    goals: Goals,
    known: Option<ClusterCatalog>,
    members: &Configuration,
    idle: Duration,
) -> Result<(), Why> {
    let propose = |order: ClusterOrder| command(host, ShardId::FIRST, order.encode());
    match known {
        None if goals.managed.is_some() => drop(propose(goals.take_over(members)).await?),
        // The log rejects the order until all members know its version.
        Some(known) if known.placement.is_inherited => {
            let is_taken_over = propose(goals.take_over(members)).await?;
            if !is_taken_over {
                exclude_dead(host, &known.catalog, members).await?;
            }
        }
        Some(_) if idle >= BACKOFF.0 => {
            let next = host.keeper(move |keeper, known| {
                let is_idle = known.policies.is_empty()
                    && known.catalog.drained.is_empty()
                    && !known.placement.is_managed;
                (keeper.is_confirmed() && !is_idle).then(|| goals.next_copy(known, keeper, idle))?
            });
            if let Some(order) = next.await.flatten() {
                tracing::info!(?order, "slots have to be copied");
                propose(order).await?;
            }
        }
        _ => {}
    }
    Ok(())
}

/// Takes a host out of the first log if only such hosts hold up the takeover: they are down, drained,
/// and have shards. Those could never move otherwise. The takeover lists it as drained, and it is a
/// member again once it is heard.
async fn exclude_dead(
    host: &impl Logs,
    catalog: &Catalog,
    members: &Configuration,
) -> Result<(), Why> {
    let mut older: Vec<_> = members.members().iter().map(|it| it.id).collect();
    let older = host.keeper(|keeper, _| {
        older.retain(|id| !keeper.hears(*id));
        older
    });
    let (older, peers) = (
        older.await.unwrap_or_default(),
        host.peers(ShardId::FIRST).await,
    );
    let is_dead = |id: &NodeId| {
        let is_silent = peers
            .iter()
            .any(|it| it.id == *id && it.silent_for >= PATIENCE);
        is_silent && catalog.drained.contains(id) && !catalog.logs_of(*id).is_empty()
    };
    let Some(id) = older.first().filter(|_| older.iter().all(is_dead)) else {
        return Ok(());
    };
    tracing::warn!(host = %id, "a drained host that is down leaves the first log, so that its shards can move");
    let removed = host.reconfigure(ShardId::FIRST, Change::Remove(*id)).await;
    removed.map_err(|why| failed(ShardId::FIRST, why))
}
