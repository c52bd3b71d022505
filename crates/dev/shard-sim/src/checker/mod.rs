//! Invariants. They are checked on the committed states of all logs, which no host sees at once.

mod catalog;
pub(crate) mod decisions;
pub(crate) mod keys;
mod orders;
mod recovery;
mod view;

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use quorate_core::{NodeId, Policy, StateMachine, Timestamp};
use quorate_kv::catalog::{Catalog, ClusterCatalog, ClusterOrder, ShardId};
use quorate_kv::store::{Ownership, ShardCommand, Slots};
use quorate_kv::{KvStore, Reply};
use quorate_placement::{CopyId, Log as Entry};
use quorate_sim::linearizability::{Verdict, check_by_key};

use self::decisions::Step;
use self::keys::{Cell, Key, Record, serves};
use crate::commands::KEYS;
use crate::log::{FIRST, Log, State};
use crate::rare::Rare;
use crate::world::World;

/// Time by which a copy may end a lock early, in milliseconds.
const SKEW_MAX: u64 = 50;

#[derive(Default)]
pub(crate) struct Checker {
    history: Vec<Record>,
    /// Number of the writes that have changed each key.
    writes: BTreeMap<Key, u64>,
    /// Present step of each task that works for a copy of a log.
    pub(crate) steps: BTreeMap<usize, Step>,
    /// All committed catalogs, oldest first.
    catalogs: Vec<Arc<Catalog>>,
    /// Host whose start of a copy the catalog has taken, until it sends the first chunk.
    starts: BTreeMap<u32, NodeId>,
    pub(crate) is_finished: bool,
    /// Data sets in which a log has lost entries, as its policy allows.
    lossy: BTreeSet<u16>,
    /// Data set of each shard. Database 1 gets the next number whenever it is dropped.
    data_sets: BTreeMap<ShardId, u16>,
    drops: u16,
    /// Shards that were given up. Hosts that are cut off may still serve them.
    given_up: BTreeSet<ShardId>,
    /// Last policy that was ordered for each database, unless a change was cancelled since.
    policies: BTreeMap<u16, Policy>,
    fences: BTreeMap<Key, u64>,
    /// State of each shard when it was frozen last.
    frozen: BTreeMap<ShardId, Rc<State>>,
    /// Frozen state of the source of each finished copy, by its target.
    origins: BTreeMap<ShardId, Rc<State>>,
    /// Log time of each target at its first chunk.
    filled_at: BTreeMap<ShardId, Timestamp>,
}

impl Checker {
    pub(crate) fn data_set(&self, shard: ShardId) -> u16 {
        self.data_sets.get(&shard).copied().unwrap_or(0)
    }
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

fn catalog_of(state: &State) -> ClusterCatalog {
    let known = state.store.cluster_catalog().cloned();
    known.unwrap_or_else(|| ClusterCatalog::of_first_log(Policy::default()))
}

impl World {
    /// Returns the last committed catalog.
    pub(crate) fn catalog(&self) -> ClusterCatalog {
        catalog_of(&self.logs[&FIRST].head)
    }

    /// Returns the last birth of a shard that a host has opened.
    pub(crate) fn log_of(&self, shard: ShardId) -> Option<CopyId> {
        let births = CopyId::new(shard.into(), 0)..=CopyId::new(shard.into(), u32::MAX);
        self.logs.range(births).next_back().map(|it| *it.0)
    }

    /// Returns `true` if the catalog has a log, and names no other birth or history.
    pub(crate) fn is_needed(&self, id: CopyId) -> bool {
        let own = [
            None,
            Some(Entry::UNRECORDED),
            self.logs.get(&id).map(Log::history),
        ];
        id == FIRST
            || (self.catalog().placement.log_of(id)).is_some_and(|it| own.contains(&it.history))
    }

    pub(crate) fn is_frozen(&self, shard: ShardId) -> bool {
        let log = self.log_of(shard).map(|id| &self.logs[&id]);
        log.is_some_and(|log| !log.head.store.ownership().frozen.is_empty())
    }

    /// Notes that a log has lost acknowledged entries.
    pub(crate) fn on_loss(&mut self, id: CopyId) {
        self.checker.lossy.insert(self.logs[&id].data_set);
    }

    /// Checks a new committed state.
    pub(crate) fn on_head(&mut self, id: CopyId, former: &State) {
        let (head, data_set) = (self.logs[&id].head.clone(), self.logs[&id].data_set);
        let (old, own) = (former.store.ownership(), head.store.ownership());
        if old == own {
            return;
        }
        let shares = |other: &Ownership| {
            served(own).any(|it| other.serves_slot(it))
                || served(other).any(|it| own.serves_slot(it))
        };
        let counts = |id: CopyId| !self.checker.given_up.contains(&id.log.into());
        let mut others = self.logs.iter().filter(|(other, log)| {
            **other != id && log.data_set == data_set && counts(id) && counts(**other)
        });
        if let Some((&other, _)) = others.find(|(_, log)| shares(log.head.store.ownership())) {
            let invariant = "at most one shard serves a slot (K1)";
            self.fail(invariant, format_args!("{other} and {id} with {own:?}"));
        }
        if !own.frozen.is_empty() && (old.frozen, old.generation) != (own.frozen, own.generation) {
            self.checker.frozen.insert(id.log.into(), head.clone());
        }
        if (old.chunks, own.chunks) == (0, 1) {
            self.checker
                .filled_at
                .insert(id.log.into(), head.store.time());
        }
        // A promotion can bring back a state with an earlier grant, and the writes since.
        let is_granted = old.is_filling() && !own.is_filling() && former.epoch == head.epoch;
        if is_granted {
            self.check_copy(id);
        }
    }

    /// Compares a target that is to serve with the frozen slots of its source.
    fn check_copy(&mut self, copy: CopyId) {
        let (id, head) = (copy.log.into(), self.logs[&copy].head.clone());
        // A target in memory that was lost begins empty.
        let is_lost = self.logs[&copy].floor > 0 || copy.birth > 0;
        let Some(origin) = self.checker.origins.get(&id).filter(|_| !is_lost).cloned() else {
            return;
        };
        let target = &head.store;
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
        id: CopyId,
        host: NodeId,
        bytes: &Bytes,
        former: &State,
        reply: &Reply,
    ) {
        let (old, at) = (former.store.ownership(), former.position.get() + 1);
        let order = match ShardCommand::decode(bytes) {
            Some(ShardCommand::Catalog(order)) => Some(ClusterOrder::Shards(order)),
            _ => ClusterOrder::decode(bytes),
        };
        if let Some(order) = order {
            self.trace(format_args!(
                "log {id} at {at}: {order:?} of {host}: {reply:?}"
            ));
            let versions = [former, &self.logs[&id].head].map(|it| it.store.version_in_use());
            if self.has_older_member() && versions[1] > versions[0].max(ShardCommand::VERSION) {
                let invariant = "no member gets a command that it does not know (K6)";
                self.fail(invariant, format_args!("{order:?}"));
            }
            return self.on_order(&order, host, &catalog_of(former), reply);
        }
        let Some(command) = ShardCommand::decode(bytes) else {
            return;
        };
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
        self.check_slots(id, &command, reply);
        match command {
            ShardCommand::Fill { number, .. } => {
                self.mark(Rare::LateChunk, old.is_filling() && number + 1 < old.chunks);
                (self.log(id).first_chunk).get_or_insert_with(|| bytes.clone());
                self.replace_leader_of_copy(id);
                if !self.rng.one_in(4) {
                    return;
                }
            }
            ShardCommand::Grant { generation, .. } => {
                let is_follower = host != self.logs[&id].leader && self.cut.is_some();
                let is_old = generation <= old.generation;
                self.mark(Rare::FollowerGrant, is_follower && !is_old);
                self.mark(Rare::LateGrant, is_old && !old.frozen.is_empty());
            }
            ShardCommand::Freeze { generation, .. } => {
                self.mark(Rare::LateFreeze, generation < old.generation);
                let is_refused = *reply == Reply::Nil;
                self.mark(Rare::Skewed, generation == old.generation && is_refused);
                self.disturb_freeze(id, host, former);
            }
            _ => self.mark(Rare::Purges, *reply == Reply::Nil),
        }
        self.ambush(id, host);
    }

    /// Checks the index that a client gets for a write.
    fn check_fence(&mut self, shard: ShardId, key: Key, fence: u64) {
        if self.checker.given_up.contains(&shard) {
            return;
        }
        let last = self.checker.fences.insert(key, fence);
        if last >= Some(fence) && !self.checker.lossy.contains(&key.0) {
            let invariant = "the fence of a key never falls (K3)";
            self.fail(invariant, format_args!("{key:?}: {fence} after {last:?}"));
        }
    }

    pub(crate) fn check_deletion(&mut self, id: CopyId, host: NodeId) {
        // A founder in memory gives up its wait, and the first election can fall into its removal.
        let is_empty = |log: &Log| log.is_in_memory() && log.head.position.get() <= 1;
        let counts =
            |log: &Log| log.head.members.votes(host) && log.is_admitted(host) && !is_empty(log);
        if self.is_needed(id) && self.logs.get(&id).is_some_and(counts) {
            let invariant = "no log is deleted while it is needed (K4)";
            self.fail(invariant, format_args!("host {host} votes in shard {id}"));
        }
    }

    /// Checks the copies that take requests on a host.
    pub(crate) fn check_routes(&mut self, host: NodeId) {
        let driver = self.hosts[&host].driver.iter();
        let mut routes = driver.flat_map(|it| it.routes.values().copied());
        if let Some(id) = routes.find(|id| self.logs[id].replicas[&host].is_older_copy) {
            let invariant = "an older copy does not serve alone (K4)";
            self.fail(invariant, format_args!("host {host} in shard {id}"));
        }
    }

    /// Checks the histories of the clients, and then the views.
    pub(crate) fn finish(&mut self) {
        // The last state of each key shows every loss.
        for (shard, _) in self.catalog().catalog.serving() {
            let log = &self.logs[&self.log_of(shard).expect("it has a leader")];
            let (head, data_set) = (log.head.clone(), log.data_set);
            self.rebuild(&head);
            for key in (0..KEYS.len()).filter(|it| serves(head.store.ownership(), *it)) {
                self.record((data_set, key), self.now, &head.store, &head.store);
            }
        }
        let history = std::mem::take(&mut self.checker.history);
        let is_checked = |id: &ShardId| self.checker.is_intact(self.checker.data_set(*id));
        let has_copy = self.checker.origins.keys().any(is_checked);
        self.mark(Rare::Linearizable, has_copy && !self.plan.is_calm);
        if let Err((key, verdict)) = check_by_key(&Cell, &history, |input| input.key) {
            let stuck = match &verdict {
                Verdict::Impossible(impossible) => history.get(impossible.stuck),
                _ => None,
            };
            self.fail(
                "each key is linearizable (K3)",
                format_args!("{key:?} at {stuck:?}"),
            );
        }
        self.spawn(None, view::check_views(self.sim()));
    }
}
