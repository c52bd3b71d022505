//! Restores, plain and replacing, and the invariants on what a name means.
//!
//! A restore takes the steps of `Cluster::restore`, and its host may restart or die at any of them.
//! The backup is that of an empty log, because the checkers follow a log from its first entry.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use quorate_core::{NodeId, Rng};
use quorate_placement::{Catalog, CopyId, Log, LogId, Order};

use super::checks::ensure;
use super::driver::Awaited;
use super::operator::one_of;
use crate::Moment;
use crate::checker::{Verdict, Violation};
use crate::world::{World, id, index};

/// Time after which a restore takes its order for refused.
const ORDER_TIMEOUT: Duration = Duration::from_secs(3);

/// Restores of a run, and what operators have asked for.
#[derive(Default)]
pub(super) struct Restores {
    /// Seeds of the restores that wait for a host which takes orders.
    pub(super) planned: Vec<u64>,
    imports: Vec<Import>,
    failures: Vec<Failure>,
    /// Logs whose restorers have got the backup into their directories.
    imported: BTreeSet<LogId>,
    /// Lowest number of copies that each log has wanted during its restore.
    least_copies: BTreeMap<LogId, u8>,
    /// Last time at which the release of each log was proposed.
    pub(super) releases: BTreeMap<LogId, Moment>,
    /// Logs that an operator has ordered to drop, and to replace.
    dropped: BTreeSet<LogId>,
    replaced: BTreeSet<LogId>,
}

/// Restore whose host does not have its copy yet.
struct Import {
    host: usize,
    name: String,
    /// Last log before the order.
    after: LogId,
    /// Time at which the files are copied.
    done_at: Moment,
}

/// End of the process of a restoring host.
struct Failure {
    member: usize,
    at: Moment,
    is_for_good: bool,
}

impl Restores {
    fn of<'a>(world: &'a mut World<'_>) -> &'a mut Self {
        &mut world.cluster_mut().restores
    }

    /// Notes the logs that these orders of an operator give up.
    pub(super) fn note_orders(&mut self, orders: &[Order]) {
        for order in orders {
            match order {
                Order::Drop(log) => self.dropped.insert(*log),
                Order::CreateReplacement { former, .. } => self.replaced.insert(*former),
                _ => false,
            };
        }
    }

    /// Takes the steps that are due.
    pub(super) fn advance(world: &mut World<'_>) -> Verdict {
        for import in std::mem::take(&mut Self::of(world).imports) {
            if !import.try_to_end(world) {
                Self::of(world).imports.push(import);
            }
        }
        if world.now >= world.plan.heals {
            return Ok(());
        }
        for failure in std::mem::take(&mut Self::of(world).failures) {
            if failure.at > world.now {
                Self::of(world).failures.push(failure);
            } else if failure.is_for_good {
                world.let_die(failure.member);
            } else {
                world.crash(world.places[failure.member], None);
            }
        }
        if let Some(&seed) = Self::of(world).planned.last()
            && let Some(host) = world.any_confirmed()
        {
            Self::of(world).planned.pop();
            return Self::begin(world, host, &mut Rng::new(seed), None);
        }
        Ok(())
    }

    /// Begins a restore that replaces `target`. Without a target, it draws a log or a new name.
    pub(super) fn begin(
        world: &mut World<'_>,
        host: usize,
        rng: &mut Rng,
        target: Option<(LogId, &Log)>,
    ) -> Verdict {
        let member = world.hosts[host].member;
        let catalog = Arc::clone(world.driver(host).keeper.catalog());
        let Order::Create {
            mut name,
            kind,
            spec,
            ..
        } = world.draw_log(rng)
        else {
            unreachable!("it draws a new log");
        };
        let logs: Vec<_> = catalog.all_logs().collect();
        let order = match target.or_else(|| one_of(rng, &logs).filter(|_| !rng.one_in(3))) {
            Some((former, log)) => {
                name = Log::name_of_replacement(&log.name);
                Order::CreateReplacement {
                    former,
                    spec,
                    restorer: id(member),
                }
            }
            None => Order::Create {
                name: name.clone(),
                kind,
                spec,
                restorer: Some(id(member)),
            },
        };
        if !world.driver(host).local.imports.insert(name.clone()) {
            return Ok(());
        }
        let now = world.now;
        let mut within =
            |seconds| now.after(rng.duration(Duration::ZERO, Duration::from_secs(seconds)));
        let import = Import {
            host,
            name,
            after: world.cluster().truth.last_log,
            done_at: within(1),
        };
        let failure = Failure {
            member,
            at: within(2),
            // Without its sole seed, no further host would find the cluster.
            is_for_good: !rng.one_in(3) && (member > 0 || world.cluster().seeds > 1),
        };
        let this = Self::of(world);
        this.imports.push(import);
        this.failures.extend(rng.one_in(3).then_some(failure));
        world.propose(host, Awaited::Nothing, vec![order])
    }

    /// Checks what has become of the logs of the `former` catalog. `was_live` tells if a host has
    /// lately had a live copy of a log. Returns the rare events among the changes.
    pub(super) fn check_names(
        &self,
        former: &Catalog,
        truth: &Catalog,
        was_live: impl Fn(NodeId, CopyId) -> bool,
    ) -> Result<Vec<&'static str>, Violation> {
        let names: BTreeSet<_> = truth.all_logs().map(|(_, log)| &log.name).collect();
        let holds = names.len() == truth.logs.len();
        ensure(holds, "a name means one log (G13)", || {
            format!("{:?}", truth.logs)
        })?;
        let mut events = Vec::new();
        for (id, before) in former.all_logs() {
            let what = || format!("log {id}, {before:?}");
            let log = truth.logs.get(&id);
            if log.is_none() && !self.dropped.contains(&id) {
                let next = truth.find(&before.name);
                let has_successor = next.is_some_and(|(next, _)| self.imported.contains(&next));
                let is_replaced = self.replaced.contains(&id) && has_successor;
                let holds = is_replaced || before.is_restoring;
                ensure(
                    holds,
                    "a log keeps its name until it is dropped or replaced (G13)",
                    what,
                )?;
                events.push(if is_replaced {
                    "a restore replaced a log"
                } else {
                    "a restore was given up"
                });
            } else if let Some(log) = log.filter(|log| before.is_restoring && !log.is_restoring) {
                let copy = CopyId::new(id, log.birth);
                let live = log
                    .hosts
                    .iter()
                    .filter(|host| was_live(**host, copy))
                    .count();
                // Hosts may have joined, or orders have come, since the planner has looked.
                let wanted = self
                    .least_copies
                    .get(&id)
                    .map_or(log.copies, |least| log.copies.min(*least));
                let holds = self.imported.contains(&id) && 2 * live > wanted.into();
                ensure(
                    holds,
                    "a restored log serves once live copies have its backup (G13)",
                    what,
                )?;
                events.push("a log was restored");
            }
        }
        Ok(events)
    }

    /// Notes the numbers of copies that the logs under restore want.
    pub(super) fn note_catalog(&mut self, truth: &Catalog) {
        for (id, log) in truth.all_logs().filter(|(_, log)| log.is_restoring) {
            let least = self.least_copies.entry(id).or_insert(log.copies);
            *least = log.copies.min(*least);
        }
    }

    /// Fails if the restore of a dead host still holds its name.
    pub(super) fn check_goal(
        truth: &Catalog,
        is_dead: impl Fn(usize) -> bool,
    ) -> Result<(), String> {
        let is_left =
            |log: &Log| truth.is_upgraded && log.is_restoring && is_dead(index(log.founders[0]));
        match truth.all_logs().find(|(_, log)| is_left(log)) {
            Some((id, log)) => Err(format!("log {id} waits for a dead restorer: {log:?}")),
            None => Ok(()),
        }
    }
}

impl Import {
    /// Shows the keeper the copy, if that is due. Returns `true` if the import is over.
    fn try_to_end(&self, world: &mut World<'_>) -> bool {
        let driver = world.hosts[self.host].driver.as_ref();
        let Some(driver) = driver.filter(|driver| driver.local.imports.contains(&self.name)) else {
            // Its process has ended.
            return true;
        };
        let own = id(world.hosts[self.host].member);
        let catalog = Arc::clone(driver.keeper.catalog());
        let found = catalog.find(&self.name);
        match found.filter(|(id, log)| *id > self.after && log.restorer() == Some(own)) {
            Some((id, log)) if self.done_at <= world.now => {
                let copy = CopyId::new(id, 0);
                if world.at_of(self.host, copy).is_none() {
                    world.add_log(copy, log);
                }
                Restores::of(world).imported.insert(id);
                let copies = &mut world.driver(self.host).local.copies;
                copies.entry(copy).or_default().is_stored = true;
            }
            None if self.done_at.after(ORDER_TIMEOUT) <= world.now => {}
            _ => return false,
        }
        world.driver(self.host).local.imports.remove(&self.name);
        true
    }
}
