//! The next move that one log needs, or the reason for which it has to wait.

use std::fmt;

use quorate_core::{NodeId, WriteAck};

use super::survey::{Failures, Loads, Survey};
use crate::catalog::{CopyId, HostState, Log, sorted};
use crate::report::Condition;

/// Something that a cluster sees to for each log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Goal {
    /// It takes requests.
    Service,
    /// It has the wanted number of live copies.
    Copies,
    /// It has no copy on a host that is drained.
    Drain,
    /// It is on the hosts that an operator has named.
    Hosts,
    /// Its copies are in as many zones as possible, one of them in that of its leader.
    Zones,
    /// The preferred host leads it.
    Leader,
    /// It has no copy on a host that is much fuller than another.
    Balance,
}

impl fmt::Display for Goal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Service => "service",
            Self::Copies => "copies",
            Self::Drain => "drain",
            Self::Hosts => "hosts",
            Self::Zones => "zones",
            Self::Leader => "leader",
            Self::Balance => "balance",
        })
    }
}

/// Goal that is not met.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct UnmetGoal {
    /// The goal.
    pub goal: Goal,
    /// The reason, and what the cluster does or waits for.
    pub why: String,
}

impl Goal {
    pub(crate) fn unmet(self, why: impl Into<String>) -> UnmetGoal {
        let why = why.into();
        UnmetGoal { goal: self, why }
    }
}

/// Next step for the copies of a log.
#[derive(Debug)]
pub(crate) enum Need {
    Nothing,
    Move {
        hosts: Vec<NodeId>,
        unmet: UnmetGoal,
    },
    Wait(UnmetGoal),
}

impl Need {
    /// Returns this if it is a move, and otherwise the `next` one. The first reason to wait stays.
    fn or(self, next: impl FnOnce() -> Self) -> Self {
        if matches!(self, Self::Move { .. }) {
            return self;
        }
        match (self, next()) {
            (wait @ Self::Wait(_), Self::Wait(_) | Self::Nothing) => wait,
            (_, next) => next,
        }
    }
}

/// One log in a survey.
struct Case<'a> {
    survey: &'a Survey<'a>,
    copy: CopyId,
    log: &'a Log,
    loads: &'a Loads,
    failures: &'a Failures,
}

impl Survey<'_> {
    /// Returns the next step for a log that has a history, and no open change.
    pub(crate) fn need(&self, copy: CopyId, log: &Log, loads: &Loads, failures: &Failures) -> Need {
        let case = Case {
            survey: self,
            copy,
            log,
            loads,
            failures,
        };
        let need = case.named().or(|| case.shrink()).or(|| case.replace());
        let need = need.or(|| case.grow()).or(|| case.wait_for_copies());
        match (need.or(|| case.spread()), case.obstacle()) {
            (Need::Move { mut unmet, .. }, Some(obstacle)) => {
                unmet.why = format!("{}, but {obstacle}", unmet.why);
                Need::Wait(unmet)
            }
            (need, _) => need,
        }
    }

    /// Returns the next step for the voters of the catalog.
    pub(crate) fn need_of_catalog(&self) -> Need {
        let none = Loads::new();
        self.need(CopyId::CATALOG, &self.own_log, &none, &none)
    }

    /// Returns the voters that the catalog is to have next.
    pub(crate) fn next_voters(&self) -> Vec<NodeId> {
        match self.need_of_catalog() {
            Need::Move { hosts, .. } => hosts,
            Need::Wait(_) | Need::Nothing => self.own_log.hosts.clone(),
        }
    }
}

impl Case<'_> {
    fn is_live(&self, host: NodeId) -> bool {
        self.survey.heard.is_live(host, self.copy)
    }

    fn without(&self, host: NodeId) -> Vec<NodeId> {
        self.log
            .hosts
            .iter()
            .copied()
            .filter(|it| *it != host)
            .collect()
    }

    /// Returns the move to these hosts and the best of the `candidates`, if there is one.
    fn with_one_of(
        &self,
        stay: Vec<NodeId>,
        candidates: impl Iterator<Item = NodeId>,
        unmet: &UnmetGoal,
    ) -> Option<Need> {
        let new = self
            .survey
            .choose(candidates, &stay, self.loads, self.failures)?;
        Some(Need::Move {
            hosts: sorted(stay.into_iter().chain([new])),
            unmet: unmet.clone(),
        })
    }

    /// Returns the move to these hosts and one more, or the wait for such a host.
    fn with_another(&self, stay: Vec<NodeId>, mut unmet: UnmetGoal) -> Need {
        let need = self.with_one_of(stay, self.survey.candidates(self.log), &unmet);
        need.unwrap_or_else(|| {
            unmet.why += ", and no other host can take a copy: add one";
            Need::Wait(unmet)
        })
    }

    /// Returns the reason for which the members of the log cannot change.
    fn obstacle(&self) -> Option<&'static str> {
        let (live, all) = (self.survey.live(self.copy, self.log), self.log.hosts.len());
        // After a change that was undone, former new hosts may still be the voters.
        let has_majority = 2 * live > all || !self.log.leaving.is_empty();
        if !has_majority || self.survey.leader(self.copy, self.log).is_none() {
            Some("the log has no quorum")
        } else if live < all && self.log.policy.write_ack == WriteAck::All {
            Some("at the level `all`, a move needs all hosts: start one under the missing id")
        } else {
            None
        }
    }

    /// Returns the reason for which a host has to lose its copy.
    fn must_leave(&self, host: NodeId) -> Option<UnmetGoal> {
        let survey = self.survey;
        let state = survey.catalog.hosts.get(&host).map(|it| it.state);
        if state.is_some_and(|it| it != HostState::Active) {
            return Some(Goal::Drain.unmet(format!("host {host} is drained")));
        } else if !survey.catalog.is_managed || survey.is_braked() {
            return None;
        }
        match survey.heard.copy(host, self.copy).map(|it| &it.condition) {
            _ if survey.is_dead(host) => Some(Goal::Copies.unmet(format!("host {host} is dead"))),
            Some(Condition::Failed {
                why,
                is_lasting: true,
            }) => Some(Goal::Copies.unmet(format!("the copy on host {host} has failed: {why}"))),
            _ => None,
        }
    }

    fn named(&self) -> Need {
        let (wanted, log) = (&self.log.wanted_hosts, self.log);
        let is_fit = |host: &NodeId| log.hosts.contains(host) || self.survey.can_take(*host, log);
        match wanted.iter().find(|host| !is_fit(host)) {
            _ if wanted.is_empty() => Need::Nothing,
            Some(host) => {
                Need::Wait(Goal::Hosts.unmet(format!("host {host} cannot take a copy now")))
            }
            None => Need::Move {
                hosts: sorted(wanted.iter().copied()),
                unmet: Goal::Hosts.unmet("an operator has named other hosts"),
            },
        }
    }

    fn shrink(&self) -> Need {
        let (survey, hosts) = (self.survey, &self.log.hosts);
        let leader = survey.leader(self.copy, self.log);
        let least_useful = hosts.iter().copied().max_by_key(|host| {
            let is_leaving = self.must_leave(*host).is_some();
            let crowd = survey.neighbours(*host, hosts);
            (
                is_leaving,
                !self.is_live(*host),
                crowd,
                Some(*host) != leader,
                self.loads.get(host),
            )
        });
        let wanted = usize::from(self.log.copies);
        let Some(host) = least_useful.filter(|_| hosts.len() > wanted) else {
            return Need::Nothing;
        };
        let unmet = Goal::Copies.unmet(format!("it has {} copies, not {wanted}", hosts.len()));
        if self.is_live(host) && survey.live(self.copy, self.log) < hosts.len() {
            return Need::Wait(unmet);
        }
        let hosts = self.without(host);
        Need::Move { hosts, unmet }
    }

    fn replace(&self) -> Need {
        let leaving = self
            .log
            .hosts
            .iter()
            .filter_map(|it| Some((*it, self.must_leave(*it)?)));
        match leaving.min_by_key(|(host, _)| self.is_live(*host)) {
            Some((host, unmet)) => self.with_another(self.without(host), unmet),
            None => Need::Nothing,
        }
    }

    fn grow(&self) -> Need {
        let (hosts, wanted) = (&self.log.hosts, self.log.copies);
        if hosts.len() >= wanted.into() {
            return Need::Nothing;
        }
        let why = format!("it has {} of {wanted} copies", hosts.len());
        self.with_another(hosts.clone(), Goal::Copies.unmet(why))
    }

    /// Explains a copy that does not count, and is not to be replaced yet.
    fn wait_for_copies(&self) -> Need {
        let survey = self.survey;
        let Some(host) = self.log.hosts.iter().copied().find(|it| !self.is_live(*it)) else {
            return self.wait_for_link();
        };
        let copy = |what: &str| format!("the copy on host {host} {what}");
        let condition = survey.heard.copy(host, self.copy).map(|it| &it.condition);
        let why = match condition {
            _ if survey.heard.report(host).is_none() => {
                let next = if self.obstacle().is_some() {
                    "start it".to_owned()
                } else if survey.candidates(self.log).next().is_none() {
                    "start it, or add a host that can replace it".to_owned()
                } else if !survey.catalog.is_managed {
                    "start it, or drain it".to_owned()
                } else if survey.is_braked() {
                    "so many are that none is replaced: start them, or drain those that are dead"
                        .to_owned()
                } else {
                    format!("it is replaced after {:?}", survey.settings.replace_after)
                };
                format!("host {host} is silent: {next}")
            }
            Some(Condition::Failed { why, .. }) => copy(&format!("has failed: {why}")),
            Some(Condition::Held(why)) => copy(&format!("is closed: {why}")),
            Some(Condition::Closed) | None => copy("is being opened"),
            Some(_) => copy("catches up"),
        };
        Need::Wait(Goal::Copies.unmet(why))
    }

    /// Explains a copy that gets no entries. It stays, because a cut link moves nothing.
    fn wait_for_link(&self) -> Need {
        let host = self.survey.cut_off(self.copy, self.log).first().copied();
        let ends = host.zip(self.survey.leader(self.copy, self.log));
        ends.map_or(Need::Nothing, |(host, leader)| {
            let why = format!(
                "host {host} does not hear host {leader}, which leads it: check their link"
            );
            Need::Wait(Goal::Copies.unmet(why))
        })
    }

    /// Moves a copy to a zone that has fewer, or to the one in which the log should be led.
    fn spread(&self) -> Need {
        let (survey, log, hosts) = (self.survey, self.log, &self.log.hosts);
        let is_whole = survey.live(self.copy, log) == hosts.len();
        if !survey.catalog.is_managed || log.is_pinned || !is_whole {
            return Need::Nothing;
        }
        let is_leading = |host: &NodeId| survey.is_in_leader_zone(*host, log);
        let crowd = |host: &NodeId| survey.neighbours(*host, hosts);
        let old = hosts
            .iter()
            .copied()
            .max_by_key(|it| (crowd(it), self.loads.get(it)));
        let Some(old) = old else {
            return Need::Nothing;
        };
        let (stay, lacks_leader) = (self.without(old), !hosts.iter().any(is_leading));
        let is_better = |new: &NodeId| {
            survey.cut_links(*new, hosts) == 0
                && (survey.neighbours(*new, &stay) < crowd(&old)
                    || (lacks_leader && is_leading(new)))
        };
        let zone = survey.catalog.zone_of(old);
        let unmet = Goal::Zones.unmet(format!("its copy in zone {zone:?} belongs into another"));
        let better = survey.candidates(log).filter(is_better);
        self.with_one_of(stay.clone(), better, &unmet)
            .unwrap_or(Need::Nothing)
    }
}
