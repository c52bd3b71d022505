//! Invariants. They are checked on the committed states of all logs, which no host sees at once.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;

use quorate_core::{NodeId, Policy, Timestamp};
use quorate_kv::catalog::{Catalog, Change, Order, ShardId, State as Progress};
use quorate_kv::store::{Ownership, ShardCommand, Slots};
use quorate_kv::{KvStore, Reply};
use quorate_sim::linearizability::{Verdict, check_by_key};

use crate::clients::{Cell, Key, Record};
use crate::log::State;
use crate::rare::Rare;
use crate::world::World;

/// Time by which a copy may end a lock early, in milliseconds.
const SKEW_MAX: u64 = 50;

#[derive(Default)]
pub(crate) struct Checker {
    pub(crate) history: Vec<Record>,
    /// Last number that a client has set.
    pub(crate) values: u64,
    pub(crate) is_finished: bool,
    /// Data sets in which a log has lost entries, as its policy allows.
    lossy: BTreeSet<u16>,
    fences: BTreeMap<Key, u64>,
    /// State of each shard when it was frozen last.
    frozen: BTreeMap<ShardId, Rc<State>>,
    /// Frozen state of the source of each finished copy, by its target.
    origins: BTreeMap<ShardId, Rc<State>>,
    /// Log time of each target at its first chunk.
    filled_at: BTreeMap<ShardId, Timestamp>,
}

fn served(own: &Ownership) -> impl Iterator<Item = u16> {
    // Ranges can only begin to overlap where one of them begins.
    let starts = [own.owned.start(), own.frozen.end()];
    starts.into_iter().filter(|slot| own.serves_slot(*slot))
}

/// Returns the keys of some slots that live beyond `time`, with their values and expiries.
fn contents(
    store: &KvStore,
    slots: Slots,
    time: Timestamp,
) -> BTreeMap<Vec<u8>, (Vec<u8>, Option<Timestamp>)> {
    let view = store.view();
    let entries = view.entries().filter(|(key, _)| slots.covers(key));
    let all = entries.map(|(key, value)| (key.to_vec(), (value.to_vec(), store.expiry(key))));
    all.filter(|(_, (_, end))| end.is_none_or(|end| end > time))
        .collect()
}

impl World {
    pub(crate) fn no_catalog() -> Arc<Catalog> {
        Arc::new(Catalog::of_first_log(Policy::default()))
    }

    /// Returns the last committed catalog.
    pub(crate) fn catalog(&self) -> Arc<Catalog> {
        let catalog = self.logs[&ShardId::FIRST].head.store.catalog();
        catalog.cloned().unwrap_or_else(Self::no_catalog)
    }

    pub(crate) fn is_needed(&self, id: ShardId) -> bool {
        self.catalog().shards.contains_key(&id)
    }

    pub(crate) fn is_frozen(&self, id: ShardId) -> bool {
        (self.logs.get(&id)).is_some_and(|log| !log.head.store.ownership().frozen.is_empty())
    }

    /// Notes that a log has lost acknowledged entries.
    pub(crate) fn on_loss(&mut self, id: ShardId) {
        self.checker.lossy.insert(self.logs[&id].data_set);
    }

    /// Checks a new committed state.
    pub(crate) fn on_head(&mut self, id: ShardId, former: &State) {
        let (head, data_set) = (self.logs[&id].head.clone(), self.logs[&id].data_set);
        let (old, own) = (former.store.ownership(), head.store.ownership());
        if old == own {
            return;
        }
        let shares = |other: &Ownership| {
            served(own).any(|it| other.serves_slot(it))
                || served(other).any(|it| own.serves_slot(it))
        };
        let mut others =
            (self.logs.iter()).filter(|(other, log)| **other != id && log.data_set == data_set);
        if let Some((&other, _)) = others.find(|(_, log)| shares(log.head.store.ownership())) {
            let invariant = "at most one shard serves a slot (K1)";
            self.fail(invariant, format_args!("{other} and {id} with {own:?}"));
        }
        if !own.frozen.is_empty() && (old.frozen, old.generation) != (own.frozen, own.generation) {
            self.checker.frozen.insert(id, head.clone());
        }
        if (old.chunks, own.chunks) == (0, 1) {
            self.checker.filled_at.insert(id, head.store.time());
        }
        // A promotion can bring back a state with an earlier grant, and the writes since.
        let is_granted = old.is_filling() && !own.is_filling() && former.epoch == head.epoch;
        // A target in memory that was lost begins empty.
        if is_granted && self.logs[&id].floor == 0 {
            self.check_copy(id, &head.store);
        }
    }

    /// Compares a target that begins to serve with the frozen slots of its source.
    fn check_copy(&mut self, id: ShardId, target: &KvStore) {
        let Some(origin) = self.checker.origins.get(&id).cloned() else {
            return;
        };
        let (source, slots) = (&origin.store, origin.store.ownership().frozen);
        let (has, should) = (
            contents(target, Slots::ALL, target.time()),
            contents(source, slots, target.time()),
        );
        self.mark(
            Rare::Expired,
            contents(source, slots, source.time()).len() > should.len(),
        );
        self.mark(
            Rare::Rounds,
            has.values().map(|it| it.0.len()).sum::<usize>() > 32 << 10,
        );
        let differs = |key: &&Vec<u8>| has.get(*key) != should.get(*key);
        if let Some(key) = has.keys().chain(should.keys()).find(differs) {
            let invariant = "the target equals the frozen slots (K2)";
            self.fail(
                invariant,
                format_args!("shard {id}, {}", key.escape_ascii()),
            );
        }
        let filled_at = self.checker.filled_at.get(&id).copied().unwrap_or_default();
        if target.time() < source.time() {
            let invariant = "a key that has expired stays gone (K2)";
            self.fail(
                invariant,
                format_args!("the log time of shard {id} is behind"),
            );
        } else if filled_at > source.time().plus_millis(SKEW_MAX) {
            let invariant = "a copy ends no lock early (K2)";
            self.fail(
                invariant,
                format_args!("the log time of shard {id} is ahead"),
            );
        }
    }

    /// Follows a command of `host` that was applied to `former`.
    pub(crate) fn on_command(
        &mut self,
        id: ShardId,
        host: NodeId,
        bytes: &[u8],
        former: &State,
        reply: &Reply,
    ) {
        let Some(command) = ShardCommand::decode(bytes) else {
            return;
        };
        let (old, at) = (former.store.ownership(), former.position.get() + 1);
        if let ShardCommand::Fill { number, keys, .. } = &command {
            let count = keys.len();
            self.trace(format_args!(
                "log {id} at {at}: chunk {number} of {count} keys: {reply:?}"
            ));
        } else {
            self.trace(format_args!(
                "log {id} at {at}: {command:?} of {host}: {reply:?}"
            ));
        }
        match command {
            ShardCommand::Fill { number, .. } => {
                self.mark(Rare::LateChunk, old.is_filling() && number + 1 < old.chunks);
                self.replace_leader_of_copy(id);
                if !self.rng.one_in(4) {
                    return;
                }
            }
            ShardCommand::Grant { generation, .. } => {
                self.mark(
                    Rare::LateGrant,
                    generation <= old.generation && !old.frozen.is_empty(),
                );
            }
            ShardCommand::Freeze { generation, .. } => {
                self.mark(Rare::LateFreeze, generation < old.generation);
                self.mark(
                    Rare::Skewed,
                    generation == old.generation && *reply == Reply::Nil,
                );
                // The moment that matters most.
                self.ambush(id, host);
                self.damage(id, host);
            }
            ShardCommand::Purge => self.mark(Rare::Purges, *reply == Reply::Nil),
            ShardCommand::Catalog(order) => {
                let former = former.store.catalog().cloned();
                return self.on_order(
                    &order,
                    host,
                    &former.unwrap_or_else(Self::no_catalog),
                    reply,
                );
            }
            _ => {}
        }
        self.ambush(id, host);
    }

    fn on_order(&mut self, order: &Order, host: NodeId, former: &Catalog, reply: &Reply) {
        let (Order::Start(number, _) | Order::Finish(number, _) | Order::Undo(number, _)) = order
        else {
            let is_refused =
                matches!(reply, Reply::Bulk(why) if why.windows(9).any(|it| it == b"under way"));
            return self.mark(Rare::Concurrent, is_refused);
        };
        let catalog = self.catalog();
        let (Some(old), Some(new)) = (former.changes.get(number), catalog.changes.get(number))
        else {
            return;
        };
        match (&old.state, order) {
            (Progress::Done, Order::Undo(..)) => self.mark(Rare::LateUndo, true),
            (Progress::Undone(_), Order::Finish(..)) => self.mark(Rare::LateFinish, true),
            (Progress::Running { host, .. }, Order::Start(_, next)) => {
                self.mark(Rare::Resumed, host != next && old.target.is_none());
            }
            _ => {}
        }
        if !old.is_open() && old != new {
            self.fail(
                "a change ends once (K6)",
                format_args!("{old:?} became {new:?}"),
            );
        } else if old.is_open() && !new.is_open() {
            self.on_end(new, former);
        }
        if self.logs.contains_key(&old.shard) {
            self.ambush(old.shard, host);
        }
    }

    fn on_end(&mut self, change: &Change, former: &Catalog) {
        let (id, source) = (change.shard, &former.shards[&change.shard]);
        if change.state != Progress::Done {
            self.report.undone += 1;
            let is_down = |host: &NodeId| self.hosts[host].run.is_none();
            self.mark(
                Rare::UndoneDown,
                source.hosts.iter().chain(&change.goal.hosts).any(is_down),
            );
            self.mark(
                Rare::UndoneFrozen,
                change.target.is_some() && self.is_frozen(id),
            );
            let votes = |host| {
                self.logs
                    .get(&id)
                    .is_some_and(|log| log.head.members.votes(host))
            };
            let mut new = change
                .goal
                .hosts
                .iter()
                .filter(|it| !source.hosts.contains(it));
            self.mark(
                Rare::UndoneMove,
                change.target.is_none() && new.any(|it| votes(*it)),
            );
            if self.plan.has_elections {
                if change.target.is_some() && !self.is_frozen(id) {
                    let invariant = "an election undoes no copy that has frozen nothing (K6)";
                    self.fail(invariant, format_args!("{change:?}"));
                }
            } else if self.plan.is_calm {
                self.fail(
                    "without faults every change is done (K6)",
                    format_args!("{change:?}"),
                );
            }
            return;
        }
        self.report.done += 1;
        let Some(target) = change.target else {
            let is_new = |host| !source.hosts.contains(host);
            return self.mark(Rare::Moved, change.goal.hosts.iter().any(is_new));
        };
        let is_involved = |host: &NodeId| change.goal.hosts.contains(host);
        if let Some(full) = self.plan.full_host.filter(is_involved) {
            self.fail(
                "a copy that does not fit is undone (K6)",
                format_args!("host {full}"),
            );
        }
        self.mark(Rare::Split, change.goal.slots != source.slots);
        self.mark(Rare::NewPolicy, change.goal.policy != source.policy);
        self.mark(
            Rare::LeftFirst,
            id == ShardId::FIRST && change.goal.slots == source.slots,
        );
        let is_it = |state: &&Rc<State>| {
            let own = state.store.ownership();
            (own.generation, own.frozen) == (source.generation, change.goal.slots)
        };
        if let Some(origin) = self.checker.frozen.get(&id).filter(is_it) {
            self.checker.origins.insert(target, origin.clone());
        } else {
            let invariant = "the target equals the frozen slots (K2)";
            self.fail(invariant, format_args!("shard {id} was not frozen"));
        }
    }

    /// Checks the index that a client gets for a write.
    pub(crate) fn check_fence(&mut self, key: Key, fence: u64) {
        let last = self.checker.fences.insert(key, fence);
        if last >= Some(fence) && !self.checker.lossy.contains(&key.0) {
            let invariant = "the fence of a key never falls (K3)";
            self.fail(invariant, format_args!("{key:?}: {fence} after {last:?}"));
        }
    }

    pub(crate) fn check_deletion(&mut self, id: ShardId, host: NodeId) {
        let log = &self.logs[&id];
        if self.is_needed(id) && log.head.members.votes(host) && log.is_admitted(host) {
            let invariant = "no log is deleted while it is needed (K4)";
            self.fail(invariant, format_args!("host {host} votes in shard {id}"));
        }
    }

    /// Returns a difference between the logs and the catalog, or an open change.
    pub(crate) fn disorder(&self) -> Option<String> {
        let catalog = self.catalog();
        if let Some(change) = catalog.open_changes().next() {
            return Some(format!("{change:?} is open"));
        }
        for (id, shard) in &catalog.shards {
            let Some(leader) = self.leader(*id) else {
                return Some(format!("shard {id} has no leader"));
            };
            let (head, is_first) = (&self.logs[id].head, *id == ShardId::FIRST);
            let (store, own, members) = (&head.store, head.store.ownership(), &head.members);
            let keys = store
                .view()
                .entries()
                .filter(|it| own.owned.covers(it.0))
                .count();
            let has_hosts =
                members.voters() == shard.hosts && members.members().len() == shard.hosts.len();
            let problem = if own.owned != shard.slots || !own.frozen.is_empty() {
                "does not serve its slots"
            } else if own.purge_from.is_some() || store.dbsize() != keys as u64 {
                "has keys of other slots"
            } else if !is_first && (!has_hosts || !shard.leaving.is_empty()) {
                "is not on its hosts"
            } else if shard.leader != Some(leader)
                && self.logs[&ShardId::FIRST].head.store.catalog().is_some()
            {
                "has another leader"
            } else {
                continue;
            };
            return Some(format!(
                "shard {id} {problem}: {own:?}, voters {:?}, {shard:?}",
                members.voters()
            ));
        }
        for data_set in catalog.data_sets.keys() {
            let shards = catalog.serving().filter(|(_, it)| it.data_set == *data_set);
            if shards.map(|(_, it)| it.slots.len()).sum::<u16>() != Slots::COUNT {
                return Some(format!("database {data_set} does not have each slot once"));
            }
        }
        let is_tidy = |host: &NodeId| self.stored(*host).into_iter().eq(catalog.logs_of(*host));
        let host = self.hosts.keys().find(|host| !is_tidy(host))?;
        Some(format!("host {host} has the logs {:?}", self.stored(*host)))
    }

    /// Checks the histories of the clients, and ends the run.
    pub(crate) fn finish(&mut self) {
        self.read_all_keys();
        let mut history = std::mem::take(&mut self.checker.history);
        history.retain(|it| !self.checker.lossy.contains(&it.input.0.0));
        let is_checked = |id| !self.checker.lossy.contains(&self.logs[id].data_set);
        let has_copy = self.checker.origins.keys().any(is_checked);
        self.mark(Rare::Linearizable, has_copy && !self.plan.is_calm);
        if let Err((key, verdict)) = check_by_key(&Cell, &history, |input| input.0) {
            let stuck = match &verdict {
                Verdict::Impossible(impossible) => history.get(impossible.stuck),
                _ => None,
            };
            self.fail(
                "each key is linearizable (K3)",
                format_args!("{key:?} at {stuck:?}"),
            );
        }
        self.checker.is_finished = true;
    }
}
