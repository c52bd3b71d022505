//! Choices of the planner for an order that has to name them at once.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_core::{NodeId, Timestamp};

use super::{Need, Plan, balance};
use crate::catalog::{Catalog, CopyId, Log, LogId, Order};
use crate::view::{Failures, View};

/// Number of passes over all logs that even out the leaders.
const LEADER_ROUNDS: usize = 4;

/// Cluster as it will be once the moves that were chosen here are done.
pub struct Forecast<'a> {
    present: View<'a>,
    future: Catalog,
    /// Reason for the move of each log.
    moves: BTreeMap<LogId, String>,
}

impl<'a> Forecast<'a> {
    pub(crate) fn new(present: View<'a>) -> Self {
        let mut future = present.catalog.clone();
        for (id, log) in &mut future.logs {
            let leader = present.leader(CopyId::new(*id, log.birth), log);
            if !present.catalog.is_managed {
                Arc::make_mut(log).leader = leader.or(log.leader);
            }
        }
        Self {
            present,
            future,
            moves: BTreeMap::new(),
        }
    }

    /// Chooses the moves that the logs need for their goals, such as a drain.
    pub fn repair(&mut self) {
        let (view, mut orders) = (&self.present, Vec::new());
        let (mut plan, mut moves) = (Plan::new(view, &mut orders), Vec::new());
        let logs = view.catalog.all_logs();
        for (id, log) in logs.filter(|it| it.1.history.is_some() && it.1.change.is_none()) {
            let copy = CopyId::new(id, log.birth);
            if let Need::Move { hosts, unmet } = view.need(copy, log, &plan.loads, &Failures::new())
            {
                plan.shift(view.size(copy, log), &log.hosts, &hosts);
                moves.push((id, hosts, unmet.cause.what()));
            }
        }
        for (id, hosts, why) in moves {
            self.assume(id, hosts, why);
        }
    }

    /// Chooses moves and leaders that even out the hosts. Each log that `may_move` does, whoever has
    /// named its hosts, and however recently it has moved.
    pub fn even_out(&mut self, may_move: impl Fn(LogId) -> bool) {
        const WHY: &str = "evening out the hosts";
        for (id, log) in &mut self.future.logs {
            let (log, stays) = (Arc::make_mut(log), !may_move(*id));
            (log.is_pinned, log.is_leader_named, log.evened_at) = (stays, stays, None);
        }
        let view = self.present.with(&self.future);
        // Other hosts may report live copies of a log that this catalog does not know as founded.
        let is_founded = |id| view.catalog.logs[&id].history.is_some();
        for (id, hosts) in balance::even_copies(&view, view.loads(), Timestamp::ZERO, is_founded) {
            self.assume(id, hosts, WHY.to_owned());
        }
        // A host that has passed a log on can take another in the next round.
        for _ in 0..LEADER_ROUNDS {
            let (heard, logs) = (self.present.heard, &self.present.catalog.logs);
            let is_live = |host, copy: CopyId| {
                heard.is_live(host, copy) || !logs[&copy.log].hosts.contains(&host)
            };
            let mut chosen =
                balance::choose_leaders(&self.present.with(&self.future), true, is_live);
            chosen.retain(|(id, _)| may_move(*id));

            for (id, host) in chosen {
                self.log(id).leader = Some(host);
                self.moves.entry(id).or_insert_with(|| WHY.to_owned());
            }
        }
    }

    /// Returns the hosts for `count` new logs with so many `copies`, each with its leader first. They
    /// include those of `keep` that may get copies. They are fewer if too few hosts may.
    pub fn hosts(&self, count: usize, copies: u8, keep: &[NodeId]) -> Vec<Vec<NodeId>> {
        let (view, mut orders) = (self.present.with(&self.future), Vec::new());
        let mut plan = Plan::new(&view, &mut orders);
        let kept = keep.iter().copied().filter(|it| view.is_usable(*it));
        let log = Log {
            copies,
            ..Log::default()
        };
        let choose = |_| {
            let kept = kept.clone().take(copies.into()).collect();
            let hosts = view.complete(&log, kept, &plan, &Failures::new());
            plan.shift(1, &[], &hosts);
            if let Some(leader) = hosts.first() {
                *plan.leads.entry(*leader).or_default() += 1;
            }
            hosts
        };
        (0..count).map(choose).collect()
    }

    /// Returns the orders that open the chosen moves.
    pub fn orders(&self) -> Vec<Order> {
        let change = |(id, why): (&LogId, &String)| {
            let log = &self.future.logs[id];
            Order::Change {
                log: *id,
                after: log.placed,
                hosts: log.hosts.clone(),
                why: why.clone(),
                evens: false,
                leader: log.leader,
            }
        };
        self.moves.iter().map(change).collect()
    }

    fn log(&mut self, id: LogId) -> &mut Log {
        Arc::make_mut(self.future.logs.get_mut(&id).expect("it was surveyed"))
    }

    fn assume(&mut self, id: LogId, hosts: Vec<NodeId>, why: String) {
        let log = self.log(id);
        (log.leader, log.hosts) = (log.leader.filter(|it| hosts.contains(it)), hosts);
        self.moves.entry(id).or_insert(why);
    }
}
