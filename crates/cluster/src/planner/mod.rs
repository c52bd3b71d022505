//! Choice of the next changes, at the leader of the catalog. It only makes orders, so later
//! programs may choose otherwise.
//!
//! There is one measure, the size of the copies on a host, and no solver. Nothing follows the load.
//!
//! | file | decides |
//! |---|---|
//! | `survey.rs` | which hosts are dead, and which may get copies |
//! | `needs.rs` | the next move of one log, or the reason for which it has to wait |
//! | `balance.rs` | moves and leaders that even out the hosts |
//! | `forecast.rs` | the same choices, for an order that has to name them at once |

mod balance;
mod forecast;
mod needs;
mod survey;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_core::{Configuration, Epoch, Instant, NodeId, Timestamp};

pub use self::forecast::Forecast;
pub(crate) use self::needs::Need;
pub use self::needs::{Goal, UnmetGoal};
pub(crate) use self::survey::Survey;
use self::survey::{Failures, Loads};
use crate::catalog::{Catalog, ChangeState, CopyId, HostState, Log, LogId, Order};
use crate::heard::SILENCE;

/// Time without a sign of life after which a change is undone.
pub(crate) const CHANGE_TIMEOUT: Duration = Duration::from_secs(5);
/// Time before the second attempt. It doubles with each failure, up to the second value.
const BACKOFF: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(60));
/// Time for which the usable hosts must stay the same before they are evened out. Hosts that are
/// added together would otherwise pass copies on to each other.
const CALM: Duration = Duration::from_secs(5);
/// The same while a host still fetches the catalog. Logs that move without it cannot move to it for
/// ten minutes. There is an end, because a cut link may keep the catalog from it.
const CALM_WHILE_JOINING: Duration = Duration::from_secs(30);
/// Time in which founders that are all there have to agree, once the logs before theirs are founded.
const FOUNDING_MAX: Duration = Duration::from_secs(15);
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
    /// Logs that wait for their founders, or with `true` look lost, and since when.
    waiting: BTreeMap<(CopyId, bool), Instant>,
    /// Hosts that may get copies, and since when they are these.
    usable: (Vec<NodeId>, Instant),
}

/// Changes of one log that have failed since the last that was done.
#[derive(Debug, Default)]
struct Attempts {
    count: u32,
    last: Instant,
    /// Number of the failures with each new host.
    hosts: Failures,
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
            waiting: BTreeMap::new(),
            usable: (Vec::new(), now),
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

    /// Adds the next orders. `members` are those of the catalog's log.
    pub(crate) fn plan(
        &mut self,
        survey: &Survey<'_>,
        members: &Configuration,
        wall: Timestamp,
        orders: &mut Vec<Order>,
    ) {
        let (catalog, now) = (survey.catalog, survey.now());
        let is_recent = |(serial, at)| serial == catalog.serial && now.since(at) < PLAN_EVERY;
        if self.planned.is_some_and(is_recent) {
            return;
        }
        self.planned = Some((catalog.serial, now));
        if survey.is_braked() {
            self.braked_at = now;
        }
        self.watch(survey, orders);
        keep_hosts(survey, members, orders);
        let usable: Vec<_> = catalog
            .active()
            .filter(|id| survey.is_usable(*id))
            .collect();
        if usable != self.usable.0 {
            self.usable = (usable, now);
        }
        let mut plan = Plan::new(survey, orders);
        self.found_logs(survey, &mut plan);
        let is_repairing = self.repair(survey, &mut plan);
        let is_joining = catalog.active().any(|id| survey.is_joining(id));
        let calm = if is_joining { CALM_WHILE_JOINING } else { CALM };
        let is_calm = now.since(self.usable.1) >= calm && !is_repairing;
        let evens = catalog.is_managed && is_calm && survey.silent_holders() == 0;
        if evens {
            let is_free = |id| !self.attempts.get(&id).is_some_and(|it| it.waits(now));
            for (id, hosts) in balance::even_copies(survey, plan.loads.clone(), wall, is_free) {
                plan.change(survey, id, hosts, "evening out the hosts".to_owned(), true);
            }
        }
        if catalog.is_managed {
            let is_live = |host, copy| survey.heard.is_live(host, copy);
            let chosen = balance::choose_leaders(survey, evens, is_live);
            orders.extend(chosen.into_iter().map(|(id, host)| Order::Prefer(id, host)));
        }
    }

    /// Undoes the changes without a sign of life, and notes those that have ended.
    ///
    /// A wrong suspicion is safe, because the catalog takes only the first end.
    fn watch(&mut self, survey: &Survey<'_>, orders: &mut Vec<Order>) {
        let (catalog, now) = (survey.catalog, survey.now());
        let mut before = std::mem::take(&mut self.watched);
        for (number, change) in catalog.due() {
            let same = before.remove(&number).filter(|seen| seen.0 == change.state);
            let seen = same.unwrap_or_else(|| (change.state.clone(), now));
            if now.since(seen.1) >= CHANGE_TIMEOUT {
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
            } else {
                tracing::info!(log = ?log.name, hosts = ?change.hosts, why = change.why, "moved");
                self.attempts.remove(&change.log);
            }
        }
        self.attempts.retain(|id, _| catalog.logs.contains_key(id));
    }

    /// Names founders for the logs that are new, whose founding hangs, or that memory has lost.
    fn found_logs(&mut self, survey: &Survey<'_>, plan: &mut Plan<'_>) {
        let (now, before) = (survey.now(), std::mem::take(&mut self.waiting));
        // Hosts found only some logs at once, in this order.
        let mut has_queue_moved = false;

        for (id, log) in survey.catalog.all_logs() {
            let copy = CopyId::new(id, log.birth);
            let is_lost = survey.is_lost(copy, log);
            if let Some(next) = survey.replacement(copy, log) {
                plan.orders.push(Order::Replace(next));
            }
            has_queue_moved |= log.history.is_some() && before.contains_key(&(copy, false));
            if (log.history.is_some() && !is_lost) || survey.catalog.is_being_filled(id, log) {
                continue;
            }
            let since = before
                .get(&(copy, is_lost))
                .filter(|_| is_lost || !has_queue_moved);
            let since = *since.unwrap_or(&now);
            self.waiting.insert((copy, is_lost), since);
            let mut founders = log.founders.iter();
            let is_gone = founders.any(|it| survey.heard.silent_for(*it) >= SILENCE);
            // A log without a history has taken no write, so it can as well begin on other hosts.
            let is_due = match log.history {
                _ if log.is_restoring => false,
                Some(_) => now.since(since) >= SILENCE,
                None if log.founders.is_empty() => true,
                None => is_gone || now.since(since) >= FOUNDING_MAX,
            };
            let attempts = self.attempts.entry(id).or_default();
            if is_due && let Ok(founders) = survey.founders(log, plan, &attempts.hosts) {
                let late = log.founders.iter().filter(|_| !is_lost && !is_gone);
                attempts.blame(late);
                plan.found(survey, id, log, founders);
            }
        }
    }

    /// Orders the moves that logs need. Returns `true` if there are any, also ones that wait a while.
    fn repair(&self, survey: &Survey<'_>, plan: &mut Plan<'_>) -> bool {
        let (mut is_repairing, none) = (false, Attempts::default());
        let mut logs: Vec<_> = survey.catalog.all_logs().collect();
        logs.retain(|(_, log)| log.history.is_some() && log.change.is_none());
        // Those that are closest to losing their quorum go first.
        logs.sort_by_cached_key(|(id, log)| survey.live(CopyId::new(*id, log.birth), log));
        for (id, log) in logs {
            let attempts = self.attempts.get(&id).unwrap_or(&none);
            match survey.need(
                CopyId::new(id, log.birth),
                log,
                &plan.loads,
                &attempts.hosts,
            ) {
                Need::Move { hosts, unmet } => {
                    is_repairing = true;
                    if !attempts.waits(survey.now()) {
                        plan.change(survey, id, hosts, unmet.why, false);
                    }
                }
                _ if log.is_restoring && log.hosts.len() > usize::from(log.copies) / 2 => {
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

/// Notes new addresses and zones, and removes the leaving hosts that have nothing left.
fn keep_hosts(survey: &Survey<'_>, members: &Configuration, orders: &mut Vec<Order>) {
    let catalog = survey.catalog;
    for report in survey.heard.reports() {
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
    for member in unknown.filter(|it| survey.heard.silent_for(it.id) >= SILENCE) {
        let address = survey
            .settings
            .seeds
            .get(&member.id)
            .unwrap_or(&member.address);
        orders.push(Order::Admit(member.id, crate::HostRecord::at(address)));
    }
    let leaving = catalog
        .members()
        .filter(|(_, it)| it.state == HostState::Leaving);
    let empty = leaving.filter(|(id, _)| !survey.holds_any(*id) && !members.votes(*id));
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
    pub(crate) fn new(survey: &Survey<'_>, orders: &'a mut Vec<Order>) -> Self {
        let mut this = Self {
            orders,
            loads: survey.loads(),
            leads: survey.leads(),
            sending: Loads::new(),
            getting: Loads::new(),
        };
        for (_, change) in survey
            .catalog
            .open_changes()
            .filter(|it| it.1.source.is_none())
        {
            this.occupy(survey, change.log, &change.hosts, true);
        }
        this
    }

    pub(crate) const fn loads(&self) -> &Loads {
        &self.loads
    }

    /// Counts a move to `hosts` among those that run. Unless it `has_begun`, it returns `false` and
    /// counts nothing if one of its hosts has enough to do.
    fn occupy(
        &mut self,
        survey: &Survey<'_>,
        id: LogId,
        hosts: &[NodeId],
        has_begun: bool,
    ) -> bool {
        let log = &survey.catalog.logs[&id];
        let copy = CopyId::new(id, log.birth);
        // Large moves would only slow each other down, while their logs grow.
        let weight = (survey.size(copy, log) / 32).clamp(1, MOVES_MAX / 2);
        let (sender, new) = (
            survey.leader(copy, log),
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
    fn change(
        &mut self,
        survey: &Survey<'_>,
        id: LogId,
        hosts: Vec<NodeId>,
        why: String,
        evens: bool,
    ) {
        let log = &survey.catalog.logs[&id];
        self.shift(
            survey.size(CopyId::new(id, log.birth), log),
            &log.hosts,
            &hosts,
        );
        if self.occupy(survey, id, &hosts, false) {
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

    fn found(&mut self, survey: &Survey<'_>, id: LogId, log: &Log, founders: Vec<NodeId>) {
        let size = survey.size(CopyId::new(id, log.birth), log);
        self.shift(size, survey.catalog.next_hosts(log), &founders);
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
