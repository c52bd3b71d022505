//! Duties of the host that leads a shard.

use std::convert::Infallible;

use quorate_core::{Epoch, Instant, NodeId, ReadLevel};

use super::watchdog::Watchdog;
use super::{LINGER, Logs, TICK, Why, catalog, command, copy, failed, members, order};
use crate::catalog::{Catalog, Order, Shard, ShardId, State};
use crate::store::ShardCommand;

/// Does the duties of the leader of a log whenever this host leads it.
pub async fn lead(host: &impl Logs, id: ShardId) -> Infallible {
    let leads = || host.state(id)?.leads;
    loop {
        // With an old catalog, it would reverse what former leaders have done.
        if let Some(epoch) = leads()
            && catalog(host, ReadLevel::Linearizable).await.is_ok()
        {
            let mut leader = Leader {
                host,
                id,
                epoch,
                granted: 0,
                untidy_since: None,
                watchdog: Watchdog::default(),
            };
            while leads() == Some(epoch) {
                // A step that fails is repeated.
                if leader.step().await != Ok(true) {
                    host.pause(id, TICK).await;
                }
            }
        } else {
            host.pause(id, TICK).await;
        }
    }
}

struct Leader<'a, H> {
    host: &'a H,
    id: ShardId,
    epoch: Epoch,
    /// Last grant that the store is known to have, with no key of other slots.
    granted: u64,
    /// Last change of hosts, and since when the members are known to differ from its result.
    untidy_since: Option<(u32, Instant)>,
    watchdog: Watchdog,
}

impl<H: Logs> Leader<'_, H> {
    /// Returns `true` if there may be more to do at once.
    async fn step(&mut self) -> Result<bool, Why> {
        let (host, id) = (self.host, self.id);
        let known = catalog(host, ReadLevel::Local).await?;
        if id == ShardId::FIRST {
            self.watchdog.check(host, &known).await?;
        }
        let Some(shard) = known.shards.get(&id) else {
            return Ok(false);
        };
        if shard.leader != Some(host.id()) {
            order(host, Order::Lead(id, host.id())).await?;
        }
        let purges = self.grant(shard).await?;
        if self.change(&known, shard).await? {
            return Ok(true);
        }
        let moves = (known.change_of(id)).is_some_and(|(_, change)| change.target.is_none());
        if id != ShardId::FIRST && !moves {
            self.tidy(shard).await?;
        }
        Ok(purges)
    }

    /// Gives the store its slots, and removes some keys of others. Returns `true` if more may be left.
    async fn grant(&mut self, shard: &Shard) -> Result<bool, Why> {
        let (host, id, generation) = (self.host, self.id, shard.generation);
        if generation == self.granted {
            return Ok(false);
        }
        let own = host.read(id, ReadLevel::Local, |store, _| *store.ownership());
        let own = own.await.map_err(|error| failed(id, error))?;
        if own.generation >= generation && own.purge_from.is_none() {
            self.granted = generation;
            return Ok(false);
        }
        if own.is_filling()
            && !may_begin(
                &*catalog(host, ReadLevel::Linearizable).await?,
                id,
                generation,
            )
        {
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

    /// Runs the change that is the turn of this leader. Returns `false` if there is none.
    async fn change(&self, known: &Catalog, shard: &Shard) -> Result<bool, Why> {
        let (host, id) = (self.host, self.id);
        // The leader of the first log need not be a host of the target.
        let mine = known.due().find(|(_, change)| match change.target {
            Some(target) if change.shard == ShardId::FIRST => target == id,
            _ => change.shard == id,
        });
        let Some((number, change)) = mine else {
            return Ok(false);
        };
        match change.target {
            None => members::relocate(host, (id, self.epoch), number, &change.goal.hosts).await?,
            Some(target) if change.state == State::Waiting && shard.hosts.contains(&host.id()) => {
                return copy::run(host, known, (number, change), target).await;
            }
            Some(_) => {
                let State::Running { host: copier, .. } = change.state else {
                    return Ok(false);
                };
                // A copy of this host would not let it get here.
                if copier != host.id() && !self.is_stuck(change.shard, copier).await? {
                    return Ok(false);
                }
                let why = format!("host {copier} has stopped working on it");
                order(host, Order::Undo(number, why)).await?;
            }
        }
        Ok(true)
    }

    /// Returns `true` if slots of `source` are frozen for a host that does not answer.
    ///
    /// A new leader has heard nobody yet. So unless clients wait, it leaves the judgement to the watchdog.
    async fn is_stuck(&self, source: ShardId, copier: NodeId) -> Result<bool, Why> {
        let own = self
            .host
            .read(source, ReadLevel::Local, |store, _| *store.ownership());
        let own = own.await.map_err(|error| failed(source, error))?;
        let up = members::answering(self.host, self.id).await;
        Ok(!own.frozen.is_empty() && !up.contains(&copier))
    }

    /// Takes a step towards a log whose members are the hosts of the shard, and tells the catalog once they are.
    async fn tidy(&mut self, shard: &Shard) -> Result<(), Why> {
        let (host, id) = (self.host, self.id);
        let state = members::steady(host, (id, self.epoch))?;
        let members = &state.configuration;
        if members.voters() == shard.hosts && members.learners().is_empty() {
            self.untidy_since = None;
            if state.configured > shard.settled || !shard.leaving.is_empty() {
                order(host, Order::Settle(id, shard.placed, state.configured)).await?;
            }
            return Ok(());
        }
        let known = self
            .untidy_since
            .filter(|(placed, _)| *placed == shard.placed);
        let (_, since) = *self
            .untidy_since
            .insert(known.unwrap_or((shard.placed, host.now())));
        if host.now().since(since) < LINGER {
            return Ok(());
        }
        members::restore(host, (id, self.epoch), &shard.hosts).await
    }
}

/// Returns `true` if a store without slots may get this grant.
///
/// One in memory may have lost a freeze, on which a change that runs can still rely.
fn may_begin(catalog: &Catalog, id: ShardId, generation: u64) -> bool {
    let shard = catalog.shards.get(&id);
    shard.is_some_and(|shard| shard.generation == generation && shard.leader.is_some())
        && (catalog.change_of(id)).is_none_or(|(_, change)| change.state == State::Waiting)
}
