//! Short turns, which take only the steps of new logs.
//!
//! A turn looks at all logs, and a new log needs four in a row: for its founders, its copies, its
//! history and its service. A short turn takes the same steps by the same code. It makes no report
//! and no health, and leaves every other log to the next full turn.

use std::ops::Bound;
use std::sync::Arc;

use quorate_replica::Clock;

use super::Keeper;
use crate::catalog::{CopyId, Log, LogId};
use crate::driver::{Action, Local};
use crate::report::Phase;

/// Returns `true` unless a log begins from data, which takes long anyway.
const fn begins_empty(log: &Log) -> bool {
    !log.is_restoring && log.change.is_none()
}

impl Keeper {
    /// Returns the logs whose copies a short turn needs up to date, beside that of the catalog.
    pub fn new_logs(&self) -> impl Iterator<Item = LogId> {
        self.new_logs.iter().copied()
    }

    /// Does what [`Self::turn`] does, for the logs that do not serve yet. Returns `None` if there
    /// are none, or only a full turn can help them.
    pub fn short_turn(&mut self, clock: Clock, local: &Local) -> Option<Vec<Action>> {
        let own = local.copies.get(&CopyId::CATALOG).filter(|it| it.is_open)?;
        let own = own.log.as_ref().filter(|it| it.history == self.cluster)?;
        let latest = local.catalog.as_ref()?;
        let has_work = latest.last_log > self.last_seen || !self.new_logs.is_empty();
        let ends =
            self.phase != Phase::Running || self.actions.iter().any(|it| matches!(it, Action::End));
        if !has_work || !self.is_confirmed() || ends || latest.is_inherited {
            return None;
        }
        self.take(latest);
        self.heard.advance(clock.now, self.catalog.serial);
        let catalog = Arc::clone(&self.catalog);
        let unseen = (Bound::Excluded(self.last_seen), Bound::Unbounded);
        self.new_logs
            .extend(catalog.logs.range(unseen).map(|(id, _)| *id));
        self.last_seen = catalog.last_log;
        self.new_logs
            .retain(|id| catalog.logs.get(id).is_some_and(|log| begins_empty(log)));
        let logs: Vec<_> = self
            .new_logs()
            .map(|id| (id, &*catalog.logs[&id]))
            .collect();
        let copies = logs.iter().map(|(id, log)| CopyId::new(*id, log.birth));
        self.foundings = self.count_foundings(copies, local);
        for &(id, log) in &logs {
            let copy = CopyId::new(id, log.birth);
            let is_here = catalog.is_on(log, self.id());
            if is_here {
                self.keep(copy, log, local);
            }
            if log.history.is_some() && (!is_here || self.serves(copy)) {
                self.new_logs.remove(&id);
            }
        }
        self.hold_replaced_logs();
        let lacks_founders = logs.iter().any(|(_, log)| log.founders.is_empty());
        let may_propose = !self.pending.proposal && clock.now >= self.pending.not_before;
        let is_awaited = lacks_founders && own.leads();
        if is_awaited && may_propose {
            self.name_founders(&logs);
        }
        self.has_held_orders = !may_propose && (is_awaited || !self.orders.is_empty());
        self.ask_catalog(own);
        self.orders.clear();
        Some(std::mem::take(&mut self.actions))
    }

    /// Returns `true` if the last short turn came too soon after a proposal to make the next.
    pub const fn needs_short_turn(&self) -> bool {
        self.has_held_orders
    }

    /// Notes the logs that short turns look after until the next full one.
    pub(super) fn note_new_logs(&mut self) {
        let logs = self.catalog.all_logs();
        let new = logs.filter(|(_, log)| log.history.is_none() && begins_empty(log));
        self.new_logs = new.map(|(id, _)| id).collect();
        self.last_seen = self.catalog.last_log;
    }

    fn name_founders(&mut self, logs: &[(LogId, &Log)]) {
        let Some(mut planner) = self.planner.take() else {
            return;
        };
        let mut orders = std::mem::take(&mut self.orders);
        let mut view = self.look();
        view.since = planner.began();
        planner.found_new_logs(&view, logs, &mut orders);
        self.orders = orders;
        self.planner = Some(planner);
    }
}
