//! Invariants at the steps of a copy: where a host decides on one, and where a store applies it.
//!
//! Most rules have a second barrier behind them, so their loss would seldom show as damage.

use quorate_core::NodeId;
use quorate_kv::catalog::{Catalog, Change, Order, ShardId, State as Progress};
use quorate_kv::store::{Ownership, ShardCommand, Slots};
use quorate_kv::{KvStore, Reply};
use quorate_placement::CopyId;

use super::contents;
use crate::rare::Rare;
use crate::world::World;

/// Step of the task that works for a copy of a log. It begins with a look at the catalog.
#[derive(Clone, Copy)]
pub(crate) struct Step {
    copy: CopyId,
    /// Index of the catalog that was the last committed one at its beginning.
    since: usize,
    /// `true` if the catalog of its host has shown that the log was founded again.
    is_obsolete: bool,
    /// `true` if it has last seen its store without a grant.
    is_filling: bool,
    /// Change that it has asked to start.
    change: Option<u32>,
    /// `true` once it has sent a command of that change to a shard.
    is_copying: bool,
}

impl Step {
    pub(crate) const fn new(copy: CopyId) -> Self {
        Self {
            copy,
            since: 0,
            is_obsolete: false,
            is_filling: false,
            change: None,
            is_copying: false,
        }
    }
}

/// Returns `true` if a command has to give `store` these `new` slots, and this reply.
fn is_lawful(command: &ShardCommand<'_>, store: &KvStore, new: &Ownership, is_ok: bool) -> bool {
    let (old, mut expected) = (store.ownership(), *store.ownership());
    let has_effect = match *command {
        ShardCommand::Grant { generation, slots } => {
            if generation > old.generation {
                (expected.generation, expected.owned) = (generation, slots);
                (expected.frozen, expected.purge_from) = (Slots::NONE, new.purge_from);
            }
            generation == new.generation
        }
        ShardCommand::Freeze {
            generation,
            slots,
            not_before,
        } => {
            if generation == old.generation && store.time() >= not_before {
                expected.frozen = slots;
            }
            (generation, slots) == (new.generation, new.frozen)
        }
        ShardCommand::Fill { number, .. } => {
            let is_empty = old.generation == 0 && old.owned.is_empty();
            expected.chunks += u64::from(is_empty && number == old.chunks);
            number < new.chunks
        }
        _ => {
            expected.purge_from = new.purge_from;
            new.purge_from.is_none()
        }
    };
    *new == expected && is_ok == has_effect
}

impl World {
    /// Notes that the running task has looked at the catalog of `host`.
    pub(crate) fn begin_step(&mut self, host: NodeId) {
        let since = self.checker.catalogs.len().saturating_sub(1);
        let driver = self.hosts[&host].driver.as_ref();
        let known = driver.and_then(|it| it.published.as_ref());
        if let Some(step) = self.checker.steps.get_mut(&self.current) {
            let log = known.and_then(|it| it.log(step.copy.log.into()));
            *step = Step {
                since,
                is_obsolete: log.is_some_and(|it| it.birth != step.copy.birth),
                ..Step::new(step.copy)
            };
            let next = driver.and_then(|it| it.routes.get(&step.copy.log.into()));
            let is_beside = step.is_obsolete && next.is_some();
            self.mark(Rare::LostBeside, is_beside);
        }
    }

    /// Notes that the running task reads the store of a shard.
    pub(crate) fn check_look(&mut self, shard: ShardId, store: &KvStore) {
        let Some(step) = self.checker.steps.get_mut(&self.current) else {
            return;
        };
        if shard == step.copy.log.into() {
            step.is_filling = store.ownership().is_filling();
        }
        if step.is_obsolete {
            let invariant = "the copy of a lost log does no work (K4)";
            self.fail(invariant, format_args!("it reads shard {shard}"));
        }
    }

    /// Checks a command that the running task of `host` proposes to a shard.
    pub(crate) fn check_proposal(&mut self, host: NodeId, shard: ShardId, command: &ShardCommand) {
        let Some(mut step) = self.checker.steps.get(&self.current).copied() else {
            return;
        };
        let (is_right, invariant) = match *command {
            _ if step.is_obsolete => (false, "the copy of a lost log does no work (K4)"),
            ShardCommand::Catalog(Order::Start(number, _)) => {
                step.change = Some(number);
                let change = self.checker.catalogs[step.since].changes.get(&number);
                let waits = change.is_some_and(|it| it.state == Progress::Waiting);
                (waits, "a host starts only a copy that waits (K2)")
            }
            ShardCommand::Fill { .. }
            | ShardCommand::Freeze { .. }
            | ShardCommand::Catalog(Order::Finish(..)) => {
                // Each start is good for one attempt. A second one would mix its chunks in.
                let mut take_start = || self.checker.starts.remove(&step.change?);
                step.is_copying = step.is_copying || take_start() == Some(host);
                let is_right = step.is_copying && self.is_of_change(&step, shard, command);
                (
                    is_right,
                    "one host copies, once, what the change names (K2)",
                )
            }
            ShardCommand::Grant { generation, slots } => (
                self.may_grant(&step, shard, generation, slots),
                "a host grants only what the catalog has decided (K1)",
            ),
            _ => return,
        };
        self.checker.steps.insert(self.current, step);
        if !is_right {
            self.fail(invariant, format_args!("host {host} in log {}", step.copy));
        }
    }

    fn is_of_change(&self, step: &Step, shard: ShardId, command: &ShardCommand) -> bool {
        let catalog = &self.checker.catalogs[step.since];
        let change = step.change.and_then(|it| catalog.changes.get(&it));
        change.is_some_and(|it| match *command {
            ShardCommand::Freeze {
                generation, slots, ..
            } => {
                let granted = catalog.shards[&it.shard].generation;
                (shard, generation, slots) == (it.shard, granted, it.goal.slots)
            }
            ShardCommand::Fill { .. } => Some(shard) == it.target,
            _ => true,
        })
    }

    fn may_grant(&self, step: &Step, id: ShardId, generation: u64, slots: Slots) -> bool {
        let has_grant = |catalog: &Catalog| {
            let shard = catalog.shards.get(&id);
            shard.is_some_and(|it| (it.generation, it.slots) == (generation, slots))
        };
        let catalogs = &self.checker.catalogs;
        if !step.is_filling || step.is_copying {
            return catalogs.iter().rev().any(|it| has_grant(it));
        }
        // An empty store may have lost a later grant, or a freeze on which a copy relies.
        let is_copy = |it: &Change| it.target.is_some() && it.state != Progress::Waiting;
        catalogs[step.since..].iter().any(|it| {
            let is_idle = !it.change_of(id).is_some_and(|it| is_copy(it.1));
            has_grant(it) && is_idle && it.shards[&id].leader.is_some()
        })
    }

    /// Checks the command about its slots that a log has just applied.
    pub(super) fn check_slots(&mut self, id: CopyId, command: &ShardCommand, reply: &Reply) {
        let head = self.logs[&id].head.clone();
        let (before, after) = (head.before.as_ref().expect("it was applied"), &head.store);
        let (old, new) = (before.ownership(), after.ownership());
        if !is_lawful(command, before, new, *reply == Reply::Ok) {
            let invariant = "a late command changes no slots (K1)";
            self.fail(
                invariant,
                format_args!("{old:?} became {new:?} in log {id}"),
            );
        }
        let slots = if new.is_filling() {
            Slots::ALL
        } else {
            new.owned
        };
        let keys = |store| contents(store, slots, after.time());
        let may_differ = before.keys_digest() != after.keys_digest() && new.chunks == old.chunks;
        if may_differ && keys(before) != keys(after) {
            let invariant = "only the next chunk changes keys that a shard owns (K2)";
            self.fail(invariant, format_args!("log {id}"));
        }
        let is_foreign = |(key, _): (&[u8], _)| !new.owned.covers(key);
        if old != new && !new.is_filling() && after.view().entries().any(is_foreign) {
            let invariant = "a shard shows no keys of other slots (K1)";
            self.fail(invariant, format_args!("log {id}"));
        }
    }

    /// Checks that no later leader of either log can lack what a finished copy relies on.
    pub(super) fn check_voters(&mut self, change: &Change, generation: u64) {
        for shard in [Some(change.shard), change.target].into_iter().flatten() {
            let Some((id, log)) = self.log_of(shard).map(|id| (id, &self.logs[&id])) else {
                continue;
            };
            let has_it = |own: &Ownership| {
                if shard == change.shard {
                    (own.generation, own.frozen) == (generation, change.goal.slots)
                } else {
                    own.chunks >= log.head.store.ownership().chunks
                }
            };
            let is_weak = !log.policy.protocol.is_consensus() || log.is_in_memory();
            let mut voters = log.head.members.voters();
            voters.retain(|it| is_weak && log.is_admitted(*it));
            let lacks_it = |it: &NodeId| !has_it(log.replicas[it].held.store.ownership());
            if let Some(host) = voters.into_iter().find(lacks_it) {
                let invariant = "no promotion can lose a step of a finished copy (K1)";
                self.fail(invariant, format_args!("host {host} in log {id}"));
            }
        }
    }
}
