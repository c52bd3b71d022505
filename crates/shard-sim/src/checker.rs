//! Invariants. They are checked on the committed states of all logs, which no host sees at once.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use quorate_cluster::{CopyId, Log, Order as Placing};
use quorate_core::{NodeId, Policy, Timestamp};
use quorate_kv::catalog::{
    Catalog, Change, ClusterCatalog, ClusterOrder, Order, Shard, ShardId, State as Progress,
};
use quorate_kv::store::{Ownership, ShardCommand, Slots};
use quorate_kv::{KvStore, Reply};
use quorate_sim::linearizability::{Verdict, check_by_key};

use crate::clients::{Cell, Key, Record};
use crate::log::{FIRST, State};
use crate::rare::Rare;
use crate::world::{World, ms};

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

/// Returns `true` if shards and logs have the same hosts, policies and open changes.
fn is_consistent(known: &ClusterCatalog) -> bool {
    let (catalog, placement) = (&known.catalog, &known.placement);
    let shards = catalog.shards.iter().skip(1).map(|(id, it)| {
        let change = catalog.change_of(*id).map(|it| it.0);
        ((*id).into(), &it.hosts, &it.leaving, it.policy, change)
    });
    let logs = placement.all_logs();
    let open = placement.open_changes().map(|it| it.0);
    shards.eq(logs.map(|(id, it)| (id, &it.hosts, &it.leaving, it.policy, it.change)))
        && open.eq(catalog.open_changes().map(|it| it.0))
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
            Some(Log::UNRECORDED),
            self.logs.get(&id).map(|it| it.history()),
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
        // A target in memory that was lost begins empty.
        if is_granted && self.logs[&id].floor == 0 && id.birth == 0 {
            self.check_copy(id.log.into(), &head.store);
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
        id: CopyId,
        host: NodeId,
        bytes: &[u8],
        former: &State,
        reply: &Reply,
    ) {
        let (old, at) = (former.store.ownership(), former.position.get() + 1);
        if let Some(order) = ClusterOrder::decode(bytes) {
            self.trace(format_args!(
                "log {id} at {at}: {order:?} of {host}: {reply:?}"
            ));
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
        match command {
            ShardCommand::Fill { number, .. } => {
                self.mark(Rare::LateChunk, old.is_filling() && number + 1 < old.chunks);
                self.replace_leader_of_copy(id);
                if !self.rng.one_in(4) {
                    return;
                }
            }
            ShardCommand::Grant { generation, .. } => {
                let is_follower = host != self.logs[&id].leader && self.cut.is_some();
                self.mark(
                    Rare::FollowerGrant,
                    is_follower && generation > old.generation,
                );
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
                self.disturb_freeze(id, host, former);
            }
            ShardCommand::Purge => self.mark(Rare::Purges, *reply == Reply::Nil),
            ShardCommand::Catalog(order) => {
                return self.on_order(
                    &ClusterOrder::Shards(order),
                    host,
                    &catalog_of(former),
                    reply,
                );
            }
            _ => {}
        }
        self.ambush(id, host);
    }

    fn on_order(
        &mut self,
        order: &ClusterOrder,
        host: NodeId,
        former: &ClusterCatalog,
        reply: &Reply,
    ) {
        let (known, is_refused) = (self.catalog(), matches!(reply, Reply::Bulk(_)));
        let is_one = !matches!(order, ClusterOrder::Place(all) if all.len() > 1);
        if is_refused && is_one && known != *former {
            self.fail(
                "a refused order changes nothing (K6)",
                format_args!("{order:?}"),
            );
        } else if known.placement.serial < former.placement.serial {
            self.fail(
                "the serial number never falls (K6)",
                format_args!("{order:?}"),
            );
        } else if !is_consistent(&known) {
            self.fail("shards and logs agree (K6)", format_args!("{known:?}"));
        }
        let is_concurrent =
            matches!(reply, Reply::Bulk(why) if why.windows(9).any(|it| it == b"under way"));
        self.mark(Rare::Concurrent, is_concurrent);
        if !is_refused {
            self.note_order(order, former, &known);
        }
        let (is_ordered, is_abandoned) = match order {
            ClusterOrder::Shards(Order::Finish(number, _) | Order::Undo(number, _)) => {
                let state = former.catalog.changes.get(number).map(|it| &it.state);
                let undoes = matches!(order, ClusterOrder::Shards(Order::Undo(..)));
                self.mark(Rare::LateUndo, undoes && state == Some(&Progress::Done));
                self.mark(
                    Rare::LateFinish,
                    !undoes && matches!(state, Some(Progress::Undone(_))),
                );
                (false, false)
            }
            ClusterOrder::Place(all) => (false, matches!(all[..], [Placing::Abandon(..)])),
            _ => (true, false),
        };
        for (number, old) in &former.catalog.changes {
            let Some(new) = known.catalog.changes.get(number).filter(|it| *it != old) else {
                continue;
            };
            let runner = |change: &Change| match change.state {
                Progress::Running { host, .. } => Some(host),
                _ => None,
            };
            self.mark(
                Rare::Resumed,
                runner(old).zip(runner(new)).is_some_and(|(a, b)| a != b),
            );
            if !old.is_open() {
                self.fail(
                    "a change ends once (K6)",
                    format_args!("{old:?} became {new:?}"),
                );
            } else if new.state == Progress::Done {
                self.on_done(new, &former.catalog);
            } else if !new.is_open() {
                self.mark(Rare::Abandoned, is_abandoned && new.target.is_some());
                self.on_undone(new, &former.catalog, is_ordered);
            }
            if self.plan.has_cut && !new.is_open() {
                self.expect_grant(new, &known.catalog);
            }
            if let Some(log) = self
                .log_of(old.shard)
                .filter(|_| runner(old) != runner(new))
            {
                self.ambush(log, host);
            }
        }
    }

    /// Follows the data sets and the goals through an order that the catalog has taken.
    fn note_order(
        &mut self,
        order: &ClusterOrder,
        former: &ClusterCatalog,
        known: &ClusterCatalog,
    ) {
        match order {
            ClusterOrder::Drop(number) => {
                self.checker.drops += 1;
                self.checker.policies.remove(number);
            }
            ClusterOrder::Create { .. } => self.mark(Rare::Recreated, self.checker.drops > 0),
            ClusterOrder::Policy(number, policy, _) => {
                self.checker.policies.insert(*number, *policy);
            }
            ClusterOrder::Cancel(_) => self.checker.policies.clear(),
            ClusterOrder::Copy(id, goal) => {
                let shard = &former.catalog.shards[id];
                // Operators seldom hit the middle.
                self.mark(Rare::OwnSplit, goal.slots.len() == shard.slots.len() / 2);
                self.mark(Rare::OwnPolicy, goal.policy != shard.policy);
            }
            ClusterOrder::GiveUp(id, _) => {
                self.checker.given_up.insert(*id);
                let log = self.log_of(*id).map(|it| &self.logs[&it]);
                self.mark(Rare::GivenUp, log.is_some_and(|it| it.head.epoch > 0));
            }
            ClusterOrder::TakeOver { hosts, .. } if former.placement.is_inherited => {
                for (_, change) in former.catalog.open_changes() {
                    let rare = change
                        .target
                        .map_or(Rare::InheritedMove, |_| Rare::InheritedCopy);
                    self.mark(rare, change.state != Progress::Waiting);
                }
                let mut logs = former.placement.all_logs();
                self.mark(Rare::InheritedMemory, logs.any(|it| it.1.is_in_memory()));
                self.mark(Rare::Excluded, hosts.len() < self.hosts.len());
            }
            _ => {}
        }
        let mut logs = known.placement.all_logs();
        self.mark(
            Rare::Reborn,
            logs.any(|(_, it)| it.birth > 0 && it.is_in_memory()),
        );
        for (id, shard) in &known.catalog.shards {
            let number = shard.data_set * (1 + self.checker.drops);
            self.checker.data_sets.insert(*id, number);
        }
    }

    /// Checks that the source of a copy gets its next grant, although its leader may not hear of it.
    fn expect_grant(&mut self, change: &Change, catalog: &Catalog) -> Option<()> {
        let (shard, id) = (
            catalog.shards.get(&change.shard)?,
            self.log_of(change.shard)?,
        );
        // One of two followers reaches both the catalog and the leader.
        change.target.filter(|_| shard.hosts.len() > 2)?;
        self.cut_off_catalog(self.logs[&id].leader);
        let generation = shard.generation;
        self.after(ms(3000), move |world| {
            let own = world.logs[&id].head.store.ownership();
            if own.generation < generation && !own.frozen.is_empty() && world.is_needed(id) {
                world.fail(
                    "no grant hangs on one link (K5)",
                    format_args!("shard {id}"),
                );
            }
        });
        Some(())
    }

    /// Checks a change that was undone. `is_ordered` if that follows from the order of an operator.
    fn on_undone(&mut self, change: &Change, former: &Catalog, is_ordered: bool) {
        let (source, is_copy) = (&former.shards[&change.shard], change.target.is_some());
        self.report.undone += 1;
        let mut hosts = source.hosts.iter().chain(&change.goal.hosts);
        self.mark(
            Rare::UndoneDown,
            hosts.any(|it| self.hosts[it].run.is_none()),
        );
        let is_frozen = self.is_frozen(change.shard);
        self.mark(Rare::UndoneFrozen, is_copy && is_frozen);
        let Some(id) = self.log_of(change.shard).filter(|_| !is_ordered) else {
            return;
        };
        let members = self.logs[&id].head.members.clone();
        let mut new = change
            .goal
            .hosts
            .iter()
            .filter(|it| !source.hosts.contains(it));
        self.mark(
            Rare::UndoneMove,
            !is_copy && new.any(|it| members.votes(*it)),
        );
        if self.plan.has_elections {
            if is_copy && !is_frozen {
                let invariant = "an election undoes no copy that has frozen nothing (K6)";
                self.fail(invariant, format_args!("{change:?}"));
            }
        } else if self.plan.is_calm && !self.plan.has_cut {
            let invariant = "without faults every change is done (K6)";
            self.fail(invariant, format_args!("{change:?}"));
        }
    }

    fn on_done(&mut self, change: &Change, former: &Catalog) {
        let (id, source) = (change.shard, &former.shards[&change.shard]);
        self.report.done += 1;
        let Some(target) = change.target else {
            self.rob_sole_host(&source.hosts);
            self.rob_sole_host(&change.goal.hosts);
            let is_new = |host| !source.hosts.contains(host);
            return self.mark(Rare::Moved, change.goal.hosts.iter().any(is_new));
        };
        let is_involved = |host: &NodeId| change.goal.hosts.contains(host) && self.is_busy();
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
    pub(crate) fn check_fence(&mut self, shard: ShardId, key: Key, fence: u64) {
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
        let counts = |log: &crate::log::Log| log.head.members.votes(host) && log.is_admitted(host);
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

    /// Returns a goal that is not met, by the catalog or by the health at its leader.
    fn unmet_goal(&self, known: &ClusterCatalog) -> Option<String> {
        let (catalog, first) = (&known.catalog, &self.logs[&FIRST]);
        let Some(driver) = &self.hosts[&first.leader].driver else {
            return Some("the leader of the catalog has no keeper".into());
        };
        let health = driver.keeper.health();
        let needs = self.plan.goals.needs(known, &health);
        let has_policy = |shard: &Shard| {
            let wanted = self.checker.policies.get(&shard.data_set);
            wanted.is_none_or(|it| *it == shard.policy)
        };
        let is_empty = |host: &NodeId| {
            let has_keys = known.shard(ShardId::FIRST).is_ok();
            catalog.logs_of(*host).is_empty() && !first.head.members.votes(*host) && !has_keys
        };
        let is_placed =
            |log: &Log| log.hosts.len() == usize::from(log.copies) && log.wanted_hosts.is_empty();
        let is_met = !known.placement.is_inherited
            && first.head.members.members().len() == self.hosts.len()
            && known.policies.is_empty()
            && catalog.serving().all(|it| has_policy(it.1))
            && catalog.drained.iter().all(is_empty)
            && known.placement.all_logs().all(|it| is_placed(it.1));
        (!is_met || !health.is_settled() || !needs.is_empty())
            .then(|| format!("a goal is not met: {health}, {needs:?}, {known:?}"))
    }

    /// Returns a difference between the logs and the catalog, an open change, or a goal that is not met.
    pub(crate) fn disorder(&self) -> Option<String> {
        let known = self.catalog();
        let (catalog, exists) = (
            &known.catalog,
            self.logs[&FIRST].head.store.catalog().is_some(),
        );
        if let Some(change) = catalog.open_changes().next() {
            return Some(format!("{change:?} is open"));
        }
        let copy = |id: ShardId| CopyId::new(id.into(), known.log(id).map_or(0, |it| it.birth));
        for (id, shard) in catalog.shards.iter().map(|(id, it)| (copy(*id), it)) {
            let Some(leader) = self.leader(id) else {
                return Some(format!("shard {id} has no leader"));
            };
            let (head, is_first) = (&self.logs[&id].head, id == FIRST);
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
            } else if shard.leader != Some(leader) && exists {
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
        for (id, host) in &self.hosts {
            let wanted: Vec<_> = catalog.logs_of(*id).into_iter().map(copy).collect();
            let routes = host.driver.iter().flat_map(|it| it.routes.values());
            if self.stored(*id) != wanted || !routes.eq(&wanted) {
                return Some(format!("host {id} has the logs {:?}", self.stored(*id)));
            }
        }
        self.unmet_goal(&known).filter(|_| exists)
    }

    /// Checks the histories of the clients, and ends the run.
    pub(crate) fn finish(&mut self) {
        self.read_all_keys();
        let mut history = std::mem::take(&mut self.checker.history);
        let checker = &mut self.checker;
        (checker.lossy).extend(checker.given_up.iter().map(|id| checker.data_sets[id]));
        history.retain(|it| !self.checker.lossy.contains(&it.input.0.0));
        let is_checked = |id: &ShardId| !self.checker.lossy.contains(&self.checker.data_set(*id));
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
