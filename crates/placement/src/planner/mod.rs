//! Choice of the next changes, at the leader of the catalog. It only makes orders, so later
//! programs may choose otherwise.
//!
//! There is one measure, the size of the copies on a host, and no solver. Nothing follows the load.
//!
//! | file | decides |
//! |---|---|
//! | `choice.rs` | which hosts get a copy, a new log or a lead |
//! | `needs.rs` | the next move of one log, or the reason for which it has to wait |
//! | `readers.rs` | the same for its read copies |
//! | `balance.rs` | moves and leaders that even out the hosts |
//! | `restores.rs` | when a restored log serves, or is given up |
//! | `switches.rs` | when a log is sealed, and when its next generation begins |
//! | `upgrade.rs` | when the catalog or a kind of machine gets its next version |
//! | `forecast.rs` | the same choices, for an order that has to name them at once |
//!
//! No move lowers the live copies of a log below the wanted number, and none is ordered for a log
//! without a quorum.

mod balance;
mod choice;
mod forecast;
mod needs;
mod readers;
mod restores;
mod switches;
#[cfg(test)]
mod tests;
mod upgrade;

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use quorate_core::{Configuration, Epoch, Instant, NodeId, Timestamp};

pub use self::forecast::Forecast;
pub(crate) use self::needs::Need;
pub use self::needs::{Goal, UnmetGoal};
use self::restores::StuckRestores;
use crate::catalog::{Catalog, Change, ChangeState, CopyId, HostState, Log, LogId, Order};
use crate::report::Condition;
use crate::view::thresholds::{MOVE_STALLED, MOVE_UNREACHABLE, SILENCE};
use crate::view::{Failures, Loads, View};

/// Time before the second attempt. It doubles with each failure, up to the second value.
const BACKOFF: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(60));
/// Time for which the usable hosts must stay the same before they are evened out. Hosts that are
/// added together would otherwise pass copies on to each other.
const CALM: Duration = Duration::from_secs(5);
/// The same while a host still fetches the catalog. Logs that move without it cannot move to it for
/// ten minutes. There is an end, because a cut link may keep the catalog from it.
const CALM_WHILE_JOINING: Duration = Duration::from_secs(30);
/// Longest time for which splits put off the evening out. Data that keeps growing has to spread, too.
const SPLITS_FIRST_MAX: Duration = Duration::from_secs(120);
/// Time in which founders that are all there have to agree, once the logs before theirs are founded.
const FOUNDING_MAX: Duration = Duration::from_secs(15);
/// The same while foundings are only slow: other logs are born, or the founders have agreed.
const SLOW_FOUNDING_MAX: Duration = Duration::from_secs(60);
/// Longest time between two plans.
const PLAN_EVERY: Duration = Duration::from_millis(450);
/// Number of small moves that a host sends, and that it gets, at once.
const MOVES_MAX: u64 = Catalog::MOVES_MAX;

/// Timers of one leader of the catalog. The next one begins all anew.
#[derive(Debug)]
pub(crate) struct Planner {
    epoch: Epoch,
    began: Instant,
    /// Last time at which the brake held.
    braked_at: Instant,
    /// Serial number of the catalog at the last plan, and its time.
    planned: Option<(u64, Instant)>,
    /// State of each open change, and since when it is seen.
    watched: BTreeMap<u32, (ChangeState, Instant)>,
    attempts: BTreeMap<LogId, Attempts>,
    restores: StuckRestores,
    /// Logs that wait for their founders, or with `true` look lost, and since when.
    waiting: BTreeMap<(CopyId, bool), Instant>,
    /// Last time at which one of those logs was found to have a history.
    last_birth: Option<Instant>,
    /// Hosts that may get copies, and since when they are these.
    usable: (Vec<NodeId>, Instant),
    /// Time from the first to the last of the splits that have followed each other.
    splits: Option<Range<Instant>>,
    /// Sizes of the copies and numbers of the leads on each host, as of the last orders.
    loads: Option<(Loads, Loads)>,
    /// `true` from a plan without orders and running timers until the next news.
    rests: bool,
}

/// Changes of one log that have failed since the last that was done.
#[derive(Debug, Default)]
struct Attempts {
    count: u32,
    last: Instant,
    /// Number of the failures with each new host.
    hosts: Failures,
    /// `true` if the last one was to repair the log.
    is_repair: bool,
}

impl Planner {
    pub(crate) const fn new(now: Instant, epoch: Epoch) -> Self {
        Self {
            epoch,
            began: now,
            braked_at: now,
            planned: None,
            watched: BTreeMap::new(),
            attempts: BTreeMap::new(),
            restores: StuckRestores::new(),
            waiting: BTreeMap::new(),
            last_birth: None,
            usable: (Vec::new(), now),
            splits: None,
            loads: None,
            rests: false,
        }
    }

    pub(crate) const fn epoch(&self) -> Epoch {
        self.epoch
    }

    pub(crate) const fn began(&self) -> Instant {
        self.began
    }

    pub(crate) const fn braked_at(&self) -> Instant {
        self.braked_at
    }

    /// Returns `true` if another plan would be the same as the last one, which had no orders.
    pub(crate) const fn rests(&self) -> bool {
        self.rests
    }

    /// Notes that something has changed on which the plans depend.
    pub(crate) const fn wake(&mut self) {
        self.rests = false;
    }

    /// Adds the next orders. `members` are those of the catalog's log.
    pub(crate) fn plan(
        &mut self,
        view: &View<'_>,
        members: &Configuration,
        wall: Timestamp,
        orders: &mut Vec<Order>,
    ) {
        let (catalog, now) = (view.catalog, view.now());
        // Clients wait for this, so it does not wait for the next plan.
        switches::succeed(view, orders);
        let is_recent = |(serial, at)| serial == catalog.serial && now.since(at) < PLAN_EVERY;
        if !self.planned.is_some_and(is_recent) {
            self.planned = Some((catalog.serial, now));
            self.plan_now(view, members, wall, orders);
        }
    }

    /// Does the same, however recent the last plan is.
    pub(crate) fn plan_now(
        &mut self,
        view: &View<'_>,
        members: &Configuration,
        wall: Timestamp,
        orders: &mut Vec<Order>,
    ) {
        let (catalog, now) = (view.catalog, view.now());
        if view.is_braked() {
            self.braked_at = now;
        }
        // It precedes the first hosts, so that a new cluster takes no order in version 1.
        upgrade::switch_catalog(view, members, orders);
        upgrade::switch_machines(view, orders);
        self.watch(view, orders);
        self.restores.cancel_overdue(view, orders);
        keep_hosts(view, members, orders);
        let usable: Vec<_> = catalog.active().filter(|id| view.is_usable(*id)).collect();
        if usable != self.usable.0 {
            self.usable = (usable, now);
        }
        let mut plan = Plan::new(view, orders);
        self.found_logs(view, &mut plan);
        let is_repairing = self.repair(view, &mut plan);
        readers::place(view, &mut plan);
        switches::seal(view, &mut plan);
        let is_joining = catalog.active().any(|id| view.is_joining(id));
        let calm = if is_joining { CALM_WHILE_JOINING } else { CALM };
        let is_calm = now.since(self.usable.1) >= calm && !is_repairing;
        let is_splitting = self.awaits_splits(view);
        let evens = catalog.is_managed && is_calm && !is_splitting && view.down_holders == 0;
        if evens {
            let is_free = |id| !self.attempts.get(&id).is_some_and(|it| it.waits(now));
            for (id, hosts) in balance::even_copies(view, plan.loads.clone(), wall, is_free) {
                plan.change(view, id, hosts, "evening out the hosts".to_owned(), true);
            }
        }
        self.loads = Some((plan.loads, plan.leads));
        if catalog.is_managed {
            let is_live = |host, copy| view.heard.is_live(host, copy);
            let chosen = balance::choose_leaders(view, evens, is_live);
            orders.extend(chosen.into_iter().map(|(id, host)| Order::Prefer(id, host)));
        }
        self.rests = orders.is_empty() && is_calm && !self.has_timers(view, wall);
    }

    /// Returns `true` if a later plan could differ by the passing of time alone.
    fn has_timers(&self, view: &View<'_>, wall: Timestamp) -> bool {
        let catalog = view.catalog;
        let is_timed = |log: &Log| {
            log.is_restoring || log.wanted_policy.is_some() || !balance::has_rested(log, wall)
        };
        !self.waiting.is_empty()
            || self.splits.is_some()
            || self.attempts.values().any(|it| it.waits(view.now()))
            || catalog.open_changes().next().is_some()
            || (catalog.members()).any(|(id, _)| view.heard.report(id).is_none())
            || view.heard.troubled_copies().next().is_some()
            || catalog.all_logs().any(|(_, log)| is_timed(log))
    }

    /// Names the first founders of these `logs` between two plans.
    pub(crate) fn found_new_logs(
        &mut self,
        view: &View<'_>,
        logs: &[(LogId, &Log)],
        orders: &mut Vec<Order>,
    ) {
        let Some((sizes, leads)) = self.loads.take() else {
            return;
        };
        let mut plan = Plan {
            orders,
            loads: sizes,
            leads,
            sending: Loads::new(),
            getting: Loads::new(),
        };
        for (id, log) in logs
            .iter()
            .filter(|(_, log)| log.founders.is_empty() && log.history.is_none())
        {
            if let Ok(founders) = view.founders(log, &plan, &Failures::new()) {
                plan.found(view, *id, log, founders);
            }
        }
        self.loads = Some((plan.loads, plan.leads));
    }

    /// Returns `true` while a log is filled from another, and for long enough afterwards that the
    /// next split can begin. If a log moved before its split, half of it would have to move back.
    fn awaits_splits(&mut self, view: &View<'_>) -> bool {
        let now = view.now();
        self.splits.take_if(|splits| now.since(splits.end) >= CALM);
        let mut open = view.catalog.open_changes();
        if open.any(|(_, change)| change.source.is_some()) {
            self.splits.get_or_insert(now..now).end = now;
        }
        let splits = self.splits.as_ref();
        splits.is_some_and(|splits| now.since(splits.start) < SPLITS_FIRST_MAX)
    }

    /// Undoes the changes without a sign of life, and notes those that have ended.
    ///
    /// A wrong suspicion is safe, because the catalog takes only the first end.
    fn watch(&mut self, view: &View<'_>, orders: &mut Vec<Order>) {
        let (catalog, now) = (view.catalog, view.now());
        let mut before = std::mem::take(&mut self.watched);
        for (number, change) in catalog.due().filter(|(_, change)| change.policy.is_none()) {
            let same = before.remove(&number).filter(|seen| seen.0 == change.state);
            let seen = same.unwrap_or_else(|| (change.state.clone(), now));
            if now.since(seen.1) >= timeout(view, change) {
                orders.push(Order::Abandon(number, seen.0.clone()));
            }
            self.watched.insert(number, seen);
        }
        let ended = before.keys().filter_map(|it| catalog.changes.get(it));
        for change in ended.filter(|it| it.source.is_none()) {
            let Some(log) = catalog.logs.get(&change.log) else {
                continue;
            };
            if let ChangeState::Undone(why) = &change.state {
                tracing::warn!(log = ?log.name, hosts = ?change.hosts, why, "a move was undone");
                let new = change.hosts.iter().filter(|it| !log.hosts.contains(it));
                let attempts = self.attempts.entry(change.log).or_default();
                (attempts.count, attempts.last) = (attempts.count + 1, now);
                attempts.blame(new);
                // A move without a new host has failed, too.
                attempts.hosts.entry(change.hosts[0]).or_default();
            } else {
                tracing::info!(log = ?log.name, hosts = ?change.hosts, why = change.why, "moved");
                self.attempts.remove(&change.log);
            }
        }
        self.attempts.retain(|id, _| catalog.logs.contains_key(id));
    }

    /// Names founders for the logs that are new, whose founding hangs, or that memory has lost.
    fn found_logs(&mut self, view: &View<'_>, plan: &mut Plan<'_>) {
        let (now, before) = (view.now(), std::mem::take(&mut self.waiting));
        // Hosts found only some logs at once, in this order.
        let mut has_queue_moved = false;
        let is_born = |copy| {
            view.catalog
                .log_of(copy)
                .is_some_and(|log| log.history.is_some())
        };
        if before
            .keys()
            .any(|(copy, is_lost)| !is_lost && is_born(*copy))
        {
            self.last_birth = Some(now);
        }

        for (id, log) in view.catalog.all_logs() {
            let copy = CopyId::new(id, log.birth);
            let is_lost = view.is_lost(copy, log);
            if let Some(next) = view.replacement(copy, log) {
                plan.orders.push(Order::Replace(next));
            }
            has_queue_moved |= log.history.is_some() && before.contains_key(&(copy, false));
            if (log.history.is_some() && !is_lost) || view.catalog.is_being_filled(id, log) {
                continue;
            }
            let since = before
                .get(&(copy, is_lost))
                .filter(|_| is_lost || !has_queue_moved);
            let since = *since.unwrap_or(&now);
            self.waiting.insert((copy, is_lost), since);
            let mut founders = log.founders.iter();
            let is_gone = founders.any(|it| view.heard.silent_for(*it) >= SILENCE);
            // A log without a history has taken no write, so it can as well begin on other hosts.
            let is_due = match log.history {
                _ if log.is_restoring => false,
                Some(_) => now.since(since) >= SILENCE,
                None if log.founders.is_empty() => true,
                None => is_gone || now.since(since) >= self.founding_timeout(view, copy, log),
            };
            let attempts = self.attempts.entry(id).or_default();
            if is_due && let Ok(founders) = view.founders(log, plan, &attempts.hosts) {
                let late = log.founders.iter().filter(|_| !is_lost && !is_gone);
                attempts.blame(late);
                plan.found(view, id, log, founders);
            }
        }
    }

    /// Returns the time after which a founding counts as stuck. On busy hosts, logs overtake each
    /// other, and a second founding would only add to the load.
    fn founding_timeout(&self, view: &View<'_>, copy: CopyId, log: &Log) -> Duration {
        let has_agreed = |host: &NodeId| {
            let report = view.heard.copy(*host, copy);
            report.is_some_and(|report| report.condition == Condition::Founded)
        };
        let is_recent = |birth| view.now().since(birth) < FOUNDING_MAX;
        if self.last_birth.is_some_and(is_recent) || log.founders.iter().all(has_agreed) {
            SLOW_FOUNDING_MAX
        } else {
            FOUNDING_MAX
        }
    }

    /// Orders the moves that logs need. Returns `true` if there are any, also ones that wait a while.
    fn repair(&mut self, view: &View<'_>, plan: &mut Plan<'_>) -> bool {
        let (mut is_repairing, none) = (false, Attempts::default());
        let mut logs: Vec<_> = view.catalog.all_logs().collect();
        logs.retain(|(_, log)| log.history.is_some() && log.change.is_none());
        // Those that are closest to losing their quorum go first.
        logs.sort_by_cached_key(|(id, log)| view.live(CopyId::new(*id, log.birth), log));
        for (id, log) in logs {
            let attempts = self.attempts.get(&id).unwrap_or(&none);
            match view.need(
                CopyId::new(id, log.birth),
                log,
                &plan.loads,
                &attempts.hosts,
            ) {
                Need::Move { hosts, unmet } => {
                    // An order that keeps failing holds up neither a repair nor the evening out.
                    let is_repair = unmet.goal == Goal::Copies;
                    is_repairing |= unmet.goal != Goal::Hosts || attempts.count == 0;
                    if !attempts.waits(view.now()) || (is_repair && !attempts.is_repair) {
                        self.attempts.entry(id).or_default().is_repair = is_repair;
                        plan.change(view, id, hosts, unmet.cause.what(), false);
                    }
                }
                _ if log.is_restoring && restores::may_release(view, id, log) => {
                    plan.orders.push(Order::Release(id));
                }
                Need::Wait(_) | Need::Nothing => {}
            }
        }
        is_repairing
    }
}

impl Attempts {
    fn blame<'a>(&mut self, hosts: impl Iterator<Item = &'a NodeId>) {
        hosts.for_each(|host| *self.hosts.entry(*host).or_default() += 1);
    }

    fn waits(&self, now: Instant) -> bool {
        let pause = BACKOFF
            .0
            .saturating_mul(1 << self.count.saturating_sub(1).min(16));
        self.count > 0 && now.since(self.last) < pause.min(BACKOFF.1)
    }
}

/// Returns the time without a sign of life after which a change is undone.
fn timeout(view: &View<'_>, change: &Change) -> Duration {
    let log = &view.catalog.logs[&change.log];
    let leader = view.leader(CopyId::new(change.log, log.birth), log);
    let is_reached = leader.is_some_and(|host| view.heard.are_linked(view.settings.id, host));
    // A sign of life is an entry of the catalog, so slow disks delay it.
    if is_reached && change.source.is_none() {
        MOVE_STALLED
    } else {
        MOVE_UNREACHABLE
    }
}

/// Notes new addresses and zones, and removes the leaving hosts that have nothing left.
fn keep_hosts(view: &View<'_>, members: &Configuration, orders: &mut Vec<Order>) {
    let catalog = view.catalog;
    for report in view.heard.reports() {
        let known = catalog.hosts.get(&report.id);
        // The founders are members of the log before the catalog has them.
        let differs = known.map_or(members.contains(report.id), |host| {
            host.record != report.record && host.state != HostState::Removed
        });
        if differs {
            orders.push(Order::Admit(report.id, report.record.clone()));
        }
    }
    let unknown = members
        .members()
        .iter()
        .filter(|it| !catalog.hosts.contains_key(&it.id));
    for member in unknown.filter(|it| view.heard.silent_for(it.id) >= SILENCE) {
        let address = view
            .settings
            .seeds
            .get(&member.id)
            .unwrap_or(&member.address);
        orders.push(Order::Admit(member.id, crate::HostRecord::at(address)));
    }
    let leaving = catalog
        .members()
        .filter(|(_, it)| it.state == HostState::Leaving);
    let empty = leaving.filter(|(id, _)| !view.holds_any(*id) && !members.votes(*id));
    orders.extend(empty.map(|(id, _)| Order::Remove(id)));
}

/// Orders of one plan, with the state of the hosts once they and all open changes are done.
pub(crate) struct Plan<'a> {
    orders: &'a mut Vec<Order>,
    loads: Loads,
    /// Number of logs that each host is to lead.
    leads: Loads,
    /// Weight of the moves that each host sends, and that it gets.
    sending: Loads,
    getting: Loads,
}

impl<'a> Plan<'a> {
    pub(crate) fn new(view: &View<'_>, orders: &'a mut Vec<Order>) -> Self {
        let mut this = Self {
            orders,
            loads: view.loads(),
            leads: view.leads(),
            sending: Loads::new(),
            getting: Loads::new(),
        };
        for (_, change) in view.catalog.open_changes().filter(|it| it.1.is_move()) {
            this.occupy(view, change.log, &change.hosts, true);
        }
        this
    }

    pub(crate) const fn loads(&self) -> &Loads {
        &self.loads
    }

    /// Counts a move to `hosts` among those that run. Unless it `has_begun`, it returns `false` and
    /// counts nothing if one of its hosts has enough to do.
    fn occupy(&mut self, view: &View<'_>, id: LogId, hosts: &[NodeId], has_begun: bool) -> bool {
        let log = &view.catalog.logs[&id];
        let copy = CopyId::new(id, log.birth);
        // Large moves would only slow each other down, while their logs grow.
        let weight = (view.size(copy, log) / 32).clamp(1, MOVES_MAX / 2);
        let (sender, new) = (
            view.leader(copy, log),
            hosts.iter().filter(|it| !log.hosts.contains(it)),
        );
        let is_free = |all: &Loads, host| all.get(host).unwrap_or(&0) + weight <= MOVES_MAX;
        let fits = sender.iter().all(|it| is_free(&self.sending, it))
            && new.clone().all(|it| is_free(&self.getting, it));
        if fits || has_begun {
            sender.inspect(|it| *self.sending.entry(*it).or_default() += weight);
            new.for_each(|it| *self.getting.entry(*it).or_default() += weight);
        }
        fits
    }

    /// Orders a move, unless it has to wait for others. The hosts are reckoned with it either way.
    fn change(&mut self, view: &View<'_>, id: LogId, hosts: Vec<NodeId>, why: String, evens: bool) {
        let log = &view.catalog.logs[&id];
        self.shift(
            view.size(CopyId::new(id, log.birth), log),
            &log.hosts,
            &hosts,
        );
        if self.occupy(view, id, &hosts, false) {
            self.orders.push(Order::Change {
                log: id,
                after: log.placed,
                hosts,
                why,
                evens,
                leader: None,
            });
        }
    }

    fn found(&mut self, view: &View<'_>, id: LogId, log: &Log, founders: Vec<NodeId>) {
        let size = view.size(CopyId::new(id, log.birth), log);
        self.shift(size, view.catalog.next_hosts(log), &founders);
        *self.leads.entry(founders[0]).or_default() += 1;
        self.orders.push(Order::Found {
            copy: CopyId::new(id, log.birth + u32::from(!log.founders.is_empty())),
            lost: log.history,
            founders,
        });
    }

    fn shift(&mut self, size: u64, from: &[NodeId], to: &[NodeId]) {
        for host in from {
            let load = self.loads.entry(*host).or_default();
            *load = load.saturating_sub(size);
        }
        for host in to {
            *self.loads.entry(*host).or_default() += size;
        }
    }
}
