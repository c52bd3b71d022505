//! A log of the world, and its histories: it has a new one whenever it is founded again.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_core::{Epoch, Incarnation, Life, NodeId, Position, Rng, SessionId};
use quorate_engine::{HistoryId, LogName};

use super::directory::Task;
use super::engine::{LogKind, LogType};
use super::operator::Operator;
use super::{At, Event, Family, World, index};
use crate::checker::{Checkers, Freshness, LogTimes};
use crate::client::{AnyWorkload, Crowd, Read, Typed};
use crate::{
    Clients, Cluster, ExtendedPlan, ExtraFaultKind, Fault, HistoryFault, Plan, Protocol, Rules,
    Workload,
};

/// Settings of a log.
pub(crate) struct LogPlan<'a> {
    pub(crate) name: String,
    pub(crate) kind: Box<dyn LogKind<'a> + 'a>,
    pub(crate) workload: Box<dyn AnyWorkload + 'a>,
    /// Settings of its founders.
    pub(crate) cluster: Cluster,
    pub(crate) clients: Clients,
    pub(crate) load: Load,
}

/// Time for which clients send requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(dead_code, reason = "unused without the protocols")]
pub(crate) enum Load {
    /// Until the first write is acknowledged.
    Quiet,
    /// Until the faults end.
    Steady,
    /// Until the other logs have served after the faults.
    Flood,
}

impl<'a> LogPlan<'a> {
    /// Returns the settings for the only log of a run.
    pub(crate) fn only<P: Protocol, W: Workload>(
        extended: &ExtendedPlan,
        protocol: &'a P,
        workload: &'a W,
    ) -> Self {
        Self {
            name: "only".to_owned(),
            kind: protocol.for_log(),
            workload: Box::new(Typed::new(workload)),
            cluster: if extended.has_histories() {
                extended.plan.cluster_with_repairs(protocol)
            } else {
                extended.cluster()
            },
            clients: extended.plan.clients,
            load: Load::Steady,
        }
    }
}

#[expect(clippy::struct_excessive_bools, reason = "each is a fact of its own")]
pub(super) struct Log<'a> {
    pub(super) name: LogName,
    pub(super) kind: Box<dyn LogKind<'a> + 'a>,
    /// Settings of its founders.
    pub(super) cluster: Cluster,
    pub(super) rules: Rules,
    /// Longest election timeout of any member.
    pub(super) patience: Duration,
    pub(super) crowd: Crowd<'a>,
    pub(super) load: Load,
    /// `true` once a write was acknowledged.
    pub(super) has_replied: bool,
    /// `true` once a member has switched the version of commands.
    pub(super) has_switched: bool,
    /// First start of each member in each history, if the log is in memory.
    pub(super) first_starts: BTreeMap<(HistoryId, usize), Life>,
    /// First log index at which an old program has halted.
    pub(super) halted_at: Option<Position>,
    /// `true` once one of its directories was lost, damaged or removed.
    pub(super) has_lost: bool,
    /// `true` once an operator has tried to change its members.
    pub(super) may_have_changed: bool,
    /// `true` if an operator has ordered a founding with a majority.
    pub(super) is_ordered: bool,
    /// `true` if it stays closed on some hosts until the other logs have served.
    pub(super) is_stalled: bool,
}

impl<'a> Log<'a> {
    pub(super) fn new(log: LogPlan<'a>, plan: &Plan, rng: Rng) -> Self {
        let reach = bits(&log.cluster.members) | bits(&log.cluster.learners);
        Self {
            name: log.name.parse().expect("a valid name"),
            rules: log.kind.rules(&log.cluster),
            patience: plan.patience_of(&log.cluster),
            kind: log.kind,
            cluster: log.cluster,
            crowd: Crowd::new(log.workload, log.clients, rng, reach),
            load: log.load,
            has_replied: false,
            has_switched: false,
            halted_at: None,
            first_starts: BTreeMap::new(),
            has_lost: false,
            may_have_changed: false,
            is_ordered: false,
            is_stalled: false,
        }
    }
}

fn bits(ids: &[NodeId]) -> u64 {
    ids.iter().fold(0, |bits, id| bits | 1 << index(*id))
}

/// Everything that the members of one history have done.
pub(super) struct History {
    pub(super) log: usize,
    /// `None` if the members meet no admission, so that the log has this history from the start.
    pub(super) id: Option<HistoryId>,
    pub(super) checkers: Checkers,
    pub(super) freshness: Freshness,
    pub(super) log_times: LogTimes,
    pub(super) reads: Vec<Read>,
    /// Ids of all sessions that clients have got.
    pub(super) sessions: BTreeSet<SessionId>,
    /// `true` if a member has asked for a session without drawing its id.
    pub(super) has_plain_sessions: bool,
    /// Operator that promotes leaders, if the protocol needs one.
    pub(super) operator: Option<Operator>,
    /// Last disk that has voted for each member, and the last position that it has committed.
    pub(super) voters: BTreeMap<usize, (Option<Incarnation>, Position)>,
    /// First epoch in which a member has rested, or has left out a heartbeat.
    pub(super) rested_in: Option<Epoch>,
    /// `true` if a slow leader has begun to pass its lead on since.
    pub(super) leader_gives_way: bool,
    /// Position of the last committed configuration.
    pub(super) configured: Position,
}

impl World<'_> {
    /// Tells the founders of a log to run it, and starts its clients.
    pub(super) fn set_up_log(&mut self, log: usize) {
        let Log {
            name,
            kind,
            load,
            cluster,
            crowd,
            ..
        } = &self.logs[log];
        if self.logs.len() > 1 {
            let text = || {
                format!(
                    "log {name}: {}, {load:?}, {:?}",
                    kind.name(),
                    cluster.members
                )
            };
            self.trace.line(self.now, None, text);
        }
        let (reach, clients) = (crowd.reach, crowd.habits.count);
        let history = (self.family == Family::Faults).then(|| self.add_history(log, None));
        for at in self.all_of(log) {
            self[at].facts.history = history;
            if reach >> at.host & 1 == 1 {
                self[at].task = Task::Run;
            }
        }
        for client in 0..clients {
            self.within(1_000, Event::Client { log, client });
        }
    }

    pub(super) fn add_history(&mut self, log: usize, id: Option<HistoryId>) -> usize {
        let (one, history) = (&self.logs[log], self.histories.len());
        let (founders, guarantee) = (bits(&one.cluster.members), one.kind.guarantee(&one.cluster));
        let mut checkers = Checkers::new(self.places.len(), founders, one.rules, guarantee);
        for host in &self.hosts[self.places.len()..] {
            checkers.add_host(host.member);
        }

        self.histories.push(History {
            log,
            id,
            checkers,
            freshness: Freshness::default(),
            log_times: LogTimes::new(self.plan, self.knows_clocks()),
            reads: Vec::new(),
            sessions: BTreeSet::new(),
            has_plain_sessions: false,
            operator: None,
            voters: BTreeMap::new(),
            rested_in: None,
            leader_gives_way: false,
            configured: Position::ZERO,
        });
        self.add_operator(history);
        history
    }

    /// Gives a history an operator, if it needs one for its promotions.
    pub(super) fn add_operator(&mut self, history: usize) {
        let History { log, operator, .. } = &self.histories[history];
        let one = &self.logs[*log];
        if operator.is_some() || !one.kind.is_appointed() || !self.needs_promotions(*log) {
            return;
        }
        let seed = one.cluster.seed ^ history as u64;
        // A keeper that promotes wrongly must get the chance.
        let patience = one.patience * if self.managed.is_some() { 8 } else { 1 };
        let guarantee = one.kind.guarantee(&one.cluster);
        self.histories[history].operator = Some(Operator::new(seed, patience, guarantee));
        self.after(Duration::ZERO, Event::Operate(history));
    }

    /// Returns `true` if the protocol that a member runs has a chained log.
    pub(super) fn is_chained(&self, at: At) -> bool {
        let own = self
            .history(at)
            .map(|history| history.checkers.rules_of(at.host));
        own.unwrap_or(self.logs[at.log].rules).chained
    }

    /// Returns `true` if the jumps in the plan tell whether most voters have right clocks.
    fn knows_clocks(&self) -> bool {
        let mut extra = self.extra.iter().map(|fault| &fault.kind);
        let is_ahead =
            extra.any(|kind| matches!(kind, ExtraFaultKind::History(HistoryFault::ClockAhead(_))));
        let mut usual = self.plan.faults.iter();
        // The logs of hosts have other voters than the plan.
        let jumps = usual.any(|planned| matches!(planned.fault, Fault::Jump { .. }));
        !(is_ahead || (jumps && self.family == Family::Hosts))
    }
}
