//! Invariants of the catalog and of its changes.

use std::rc::Rc;

use quorate_core::NodeId;
use quorate_kv::Reply;
use quorate_kv::catalog::{
    Catalog, Change, ClusterCatalog, ClusterOrder, Order, ShardId, State as Progress,
};
use quorate_placement::Order as Placing;

use super::catalog::broken_rule;
use crate::log::State;
use crate::rare::Rare;
use crate::world::{World, ms};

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
    /// Checks an order of `host` that was applied to `former`.
    pub(super) fn on_order(
        &mut self,
        order: &ClusterOrder,
        host: NodeId,
        former: &ClusterCatalog,
        reply: &Reply,
    ) {
        let (known, is_refused) = (self.catalog(), matches!(reply, Reply::Bulk(_)));
        self.check_catalog(order, is_refused, former, &known);
        self.checker.catalogs.push(known.catalog.clone());
        if let ClusterOrder::Copy(id, _) | ClusterOrder::Move(id, _) = order {
            self.mark(Rare::Concurrent, former.catalog.change_of(*id).is_some());
        }
        if !is_refused {
            self.note_order(order, former, &known);
        }
        let (is_ordered, is_abandoned) = match order {
            ClusterOrder::Shards(Order::Finish(number, _) | Order::Undo(number, _)) => {
                let state = former.catalog.changes.get(number).map(|it| &it.state);
                self.mark(Rare::Forgotten, state.is_none());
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

    fn check_catalog(
        &mut self,
        order: &ClusterOrder,
        is_refused: bool,
        former: &ClusterCatalog,
        known: &ClusterCatalog,
    ) {
        let is_one = !matches!(order, ClusterOrder::Place(all) if all.len() > 1);
        if is_refused && is_one && known != former {
            self.fail(
                "a refused order changes nothing (K6)",
                format_args!("{order:?}"),
            );
        } else if known.placement.serial < former.placement.serial {
            self.fail(
                "the serial number never falls (K6)",
                format_args!("{order:?}"),
            );
        } else if !is_consistent(known) {
            self.fail("shards and logs agree (K6)", format_args!("{known:?}"));
        } else if !is_refused && let Some(rule) = broken_rule(order, former, known) {
            self.fail(rule, format_args!("{order:?} leads to {known:?}"));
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
            ClusterOrder::Shards(Order::Start(number, host))
                if known
                    .catalog
                    .changes
                    .get(number)
                    .is_some_and(|it| it.target.is_some()) =>
            {
                self.checker.starts.insert(*number, *host);
                self.claim_copy(*number, *host);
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
                let last = self
                    .log_of(*id)
                    .map(|it| self.logs[&it].head.position.get());
                self.mark(Rare::GivenUp, last > Some(0));
                let fence = former.catalog.shards[id].index_base + last.unwrap_or(0);
                self.check_index_base(known.catalog.last_shard, fence);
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

    /// Checks that a new shard counts on from the last `fence` that its slots have had.
    fn check_index_base(&mut self, id: ShardId, fence: u64) {
        let base = self
            .catalog()
            .catalog
            .shards
            .get(&id)
            .map(|it| it.index_base);
        if base < Some(fence) {
            let invariant = "the fence of a key never falls (K3)";
            self.fail(invariant, format_args!("shard {id} begins at {base:?}"));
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
        self.repeat_chunk(target);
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
        let origin = self.checker.frozen.get(&id).filter(is_it).cloned();
        if let Some((origin, copy)) = origin.zip(self.log_of(target)) {
            self.check_index_base(target, source.index_base + origin.position.get());
            self.checker.origins.insert(target, origin);
            self.check_copy(copy);
            self.check_voters(change, source.generation);
        } else {
            let invariant = "the target equals the frozen slots (K2)";
            self.fail(invariant, format_args!("shard {id} was not frozen"));
        }
    }
}
