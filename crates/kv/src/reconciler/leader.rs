//! Work for the slots of one shard. Its leader does it, and the other hosts see to its grant.

use std::convert::Infallible;

use quorate_core::{Epoch, Instant, NodeId, Position, ReadLevel};
use quorate_placement::CopyId;

use super::{LogState, Logs, TICK, Why, answering, check_room, command, copy, failed, order};
use crate::catalog::{Catalog, Change, ClusterCatalog, Order, Shard, ShardId, State};
use crate::store::{Ownership, ShardCommand};

/// Time for which other hosts leave a grant to the leader, which the catalog may not reach.
const GRANT_WITHIN: std::time::Duration = std::time::Duration::from_secs(1);

/// Does this host's work for a shard, for as long as this copy of its log is open.
pub async fn lead(host: &impl Logs, copy: CopyId) -> Infallible {
    let id = copy.log.into();
    let mut shard = Work {
        host,
        id,
        birth: copy.birth,
        announced: None,
        granted: None,
        lacks_grant_since: None,
        unchecked: (0, Vec::new()),
    };
    loop {
        // A step that fails is repeated.
        if shard.step().await != Ok(true) {
            host.pause(id, TICK).await;
        }
    }
}

struct Work<'a, H> {
    host: &'a H,
    id: ShardId,
    birth: u32,
    /// Epoch and time at which this host has last told the catalog that it leads.
    announced: Option<(Epoch, Instant)>,
    /// Last grant that the store was seen to have, with the epoch in which this host led then, or
    /// else the log index. A promotion can lose a grant.
    granted: Option<(u64, Result<Epoch, Position>)>,
    lacks_grant_since: Option<Instant>,
    /// Number of the last move, and its new hosts that have not told their room yet.
    unchecked: (u32, Vec<NodeId>),
}

impl<H: Logs> Work<'_, H> {
    /// Returns `true` if there may be more to do at once.
    async fn step(&mut self) -> Result<bool, Why> {
        let (host, id) = (self.host, self.id);
        let Some((known, state)) = host.catalog().zip(host.state(id)) else {
            return Ok(false);
        };
        // The copy of a lost log stays open for a moment beside the next, which has its own task.
        let is_present = known.log(id).is_none_or(|it| it.birth == self.birth);
        let Some(shard) = known.catalog.shards.get(&id).filter(|_| is_present) else {
            return Ok(false);
        };
        let leads = state.leads.is_some();
        // The catalog of this host shows an order only a moment later.
        let is_told = |epoch: &Epoch| {
            let last = self.announced.filter(|it| it.0 == *epoch);
            shard.leader == Some(host.id()) || last.is_some_and(|it| host.now().since(it.1) < TICK)
        };
        if let Some(epoch) = state.leads.filter(|it| !is_told(it)) {
            self.announced = Some((epoch, host.now()));
            // The grant does not wait for a quorum of the catalog.
            let _ = order(host, Order::Lead(id, host.id())).await;
        }
        let has_more = self.grant(shard, &state).await?;
        if leads {
            self.change(&known, shard).await?;
        }
        Ok(has_more)
    }

    async fn ownership(&self, id: ShardId) -> Result<Ownership, Why> {
        let own = self
            .host
            .read(id, ReadLevel::Local, |store, _| *store.ownership());
        own.await.map_err(|error| failed(id, error))
    }

    /// Gives the store its slots, and removes some keys of others. Returns `true` if more may be left.
    async fn grant(&mut self, shard: &Shard, state: &LogState) -> Result<bool, Why> {
        let (host, id, generation) = (self.host, self.id, shard.generation);
        let (seen, leads) = (
            (generation, state.leads.ok_or(state.committed)),
            state.leads.is_some(),
        );
        if self.granted == Some(seen) {
            return Ok(false);
        }
        let own = self.ownership(id).await?;
        if own.generation >= generation && (own.purge_from.is_none() || !leads) {
            (self.granted, self.lacks_grant_since) = (Some(seen), None);
            return Ok(false);
        }
        let since = *self.lacks_grant_since.get_or_insert(host.now());
        let votes = state.configuration.votes(host.id()) && !state.is_returning;
        if !(leads || (votes && host.now().since(since) >= GRANT_WITHIN)) {
            return Ok(false);
        }
        if own.is_filling() && !may_begin(&*present_catalog(host).await?, id, generation) {
            return Ok(false);
        }
        let next = if own.generation < generation {
            let slots = shard.slots;
            ShardCommand::Grant { generation, slots }
        } else {
            ShardCommand::Purge
        };
        command(host, id, next.encode()).await?;
        Ok(true)
    }

    /// Works on the change that is the turn of this leader.
    async fn change(&mut self, known: &ClusterCatalog, shard: &Shard) -> Result<(), Why> {
        let (host, id) = (self.host, self.id);
        let due = known.placement.due();
        let mut due = due.map(|(number, _)| (number, &known.catalog.changes[&number]));
        // The leader of the first log need not be a host of the target.
        let mine = due.find(|(_, change)| match change.target {
            Some(target) if change.shard == ShardId::FIRST => target == id,
            _ => change.shard == id,
        });
        let Some((number, change)) = mine else {
            return Ok(());
        };
        let why = match (change.target, &change.state) {
            (None, _) => self.lacks_room(shard, number, change).await,
            (Some(target), State::Waiting) if shard.hosts.contains(&host.id()) => {
                // After a restart, this host may have begun it already, and its chunks may be under way.
                let present = present_catalog(host).await?;
                if present.changes.get(&number) != Some(change) || self.transfer(shard).await {
                    return Ok(());
                }
                return copy::run(host, &known.catalog, (number, change), target).await;
            }
            // A copy of this host would not let it get here.
            (_, State::Running { host: copier, .. })
                if *copier == host.id() || self.is_stuck(change.shard, *copier).await? =>
            {
                Some(format!("host {copier} has stopped working on it"))
            }
            _ => None,
        };
        if let Some(why) = why {
            order(host, Order::Undo(number, why)).await?;
        }
        Ok(())
    }

    /// Passes the lead to a host with a higher priority, which would take it in the middle of a copy.
    /// Returns `true` if it has, or if another host has taken the lead meanwhile.
    async fn transfer(&self, shard: &Shard) -> bool {
        let (host, id) = (self.host, self.id);
        let (up, state) = (answering(host, id).await, host.state(id));
        if state.as_ref().is_none_or(|it| it.leads.is_none()) {
            return true;
        }
        let priority = |it: NodeId| Some(state.as_ref()?.configuration.member(it)?.priority);
        let hosts = shard.hosts.iter().copied().filter(|it| up.contains(it));
        match hosts.max_by_key(|it| (priority(*it), *it == host.id())) {
            Some(next) if next != host.id() => host.transfer(id, next).await.is_ok(),
            _ => false,
        }
    }

    /// Returns the reason for which the shard does not fit into the memory of a new host.
    async fn lacks_room(&mut self, shard: &Shard, number: u32, change: &Change) -> Option<Why> {
        let (host, id) = (self.host, self.id);
        if self.unchecked.0 != number {
            // The room of a host says nothing once it may hold some of the data.
            let is_early = !matches!(change.state, State::Running { reports: 2.., .. });
            let is_new =
                |it: &NodeId| is_early && !shard.hosts.contains(it) && !shard.leaving.contains(it);
            self.unchecked = (
                number,
                change.goal.hosts.iter().copied().filter(is_new).collect(),
            );
        }
        let rooms = host.memory_room(id).await;
        // A small shard can arrive before the first look, and must not count twice.
        for peer in host.peers(id).await {
            if peer.matched > Position(0) && rooms.get(&peer.id).is_some_and(|room| *room > 0) {
                self.unchecked.1.retain(|it| *it != peer.id);
            }
        }
        for (member, room) in rooms {
            if self.unchecked.1.contains(&member) {
                let bytes = host.read(id, ReadLevel::Local, |store, _| store.memory_bytes());
                if let Err(why) = check_room(member, room, bytes.await.ok()?) {
                    return Some(why);
                }
                self.unchecked.1.retain(|it| *it != member);
            }
        }
        None
    }

    /// Returns `true` if slots of `source` are frozen for a host that does not answer.
    ///
    /// A new leader has heard nobody yet. So unless clients wait, it leaves the judgement to the planner.
    async fn is_stuck(&self, source: ShardId, copier: NodeId) -> Result<bool, Why> {
        let own = self.ownership(source).await?;
        let up = answering(self.host, self.id).await;
        Ok(!own.frozen.is_empty() && !up.contains(&copier))
    }
}

/// Returns the catalog with all that was committed before this call.
async fn present_catalog(host: &impl Logs) -> Result<std::sync::Arc<Catalog>, Why> {
    let read = host.read(ShardId::FIRST, ReadLevel::Linearizable, |store, _| {
        store.catalog().cloned()
    });
    let catalog = read.await.map_err(|error| failed(ShardId::FIRST, error))?;
    catalog.ok_or_else(|| "there is no catalog".to_owned())
}

/// Returns `true` if a store without slots may get this grant.
///
/// One in memory may have lost a freeze, on which a copy that runs can still rely.
fn may_begin(catalog: &Catalog, id: ShardId, generation: u64) -> bool {
    let shard = catalog.shards.get(&id);
    let is_idle = |(_, it): (u32, &Change)| it.target.is_none() || it.state == State::Waiting;
    shard.is_some_and(|shard| shard.generation == generation && shard.leader.is_some())
        && catalog.change_of(id).is_none_or(is_idle)
}
