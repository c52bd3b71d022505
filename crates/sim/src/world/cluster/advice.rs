//! The operator of a cluster that has come to rest short of its goals.
//!
//! Only facts of the world excuse a goal: a lost quorum, too few hosts, the brake, or a restore whose
//! host has died. The health has to advise what that fact calls for, and the operator then does it.

use quorate_core::NodeId;
use quorate_placement::{Cause, CopyId, Finding, HostState, Log, LogId, Order, Remedy, Step};

use super::probe::{view_says, views_of};
use super::script::Cue;
use crate::checker::Violation;
use crate::world::{World, id, index};

/// Fact of the world that keeps a log from its goals.
#[derive(Clone, Copy, Debug)]
pub(super) enum Obstacle {
    NoQuorum,
    FewHosts,
    Brake,
    DeadRestorer,
}

impl Obstacle {
    pub(super) fn is_named_by(self, finding: &Finding) -> bool {
        let Finding { cause, remedy, .. } = finding;
        match self {
            Self::NoQuorum => {
                matches!(
                    cause,
                    Cause::NoQuorum { .. }
                        | Cause::AllSilent { .. }
                        | Cause::Electing
                        | Cause::NoPrimary { .. }
                        | Cause::Blocked { .. }
                ) || cause.needs_rescue()
                    || matches!(
                        remedy,
                        Some(Remedy::NoQuorum | Remedy::NoQuorumToReplace(_))
                    )
            }
            Self::FewHosts => {
                let steps = finding.steps();
                let finds_host = |step| matches!(step, Step::AddHost | Step::NameOtherHosts(_));
                steps.into_iter().any(finds_host)
            }
            Self::Brake => matches!(remedy, Some(Remedy::Braked(_) | Remedy::BrakedAmongFew(_))),
            Self::DeadRestorer => matches!(cause, Cause::RestorerSilent(_)),
        }
    }
}

impl World<'_> {
    /// Returns `true` if each informed host gives this reason for a goal that a log misses.
    pub(super) fn view_names(&self, copy: CopyId, obstacle: Obstacle) -> bool {
        view_says(self, copy, |finding| obstacle.is_named_by(finding))
    }

    /// Checks that the view gives the simulator's own reason for each goal that is missed.
    pub(super) fn check_advice(&self) -> Result<(), String> {
        let is_named = match views_of(self, CopyId::CATALOG).next() {
            Some(_) => self.view_names(CopyId::CATALOG, Obstacle::NoQuorum),
            // The latest catalog has died with its hosts. The others can only say that it is down.
            None => self.healths().all(|(_, health)| !health.catalog.serves),
        };
        if self.is_stranded(0) && is_named {
            return Ok(());
        }
        for (id, log) in self.cluster().truth.all_logs() {
            let Err(missed) = self.check_log(id, log) else {
                continue;
            };
            let obstacles = self.obstacles(id, log);
            let names_one = |finding: &Finding| {
                let mut obstacles = obstacles.iter();
                obstacles.any(|obstacle| obstacle.is_named_by(finding))
            };
            if !view_says(self, CopyId::new(id, log.birth), names_one) {
                return Err(format!(
                    "log {id} {missed}, and the view names none of {obstacles:?}"
                ));
            }
        }
        Ok(())
    }

    fn obstacles(&self, id: LogId, log: &Log) -> Vec<Obstacle> {
        let is_off = |host: &NodeId| self.cluster().places[index(*host)].is_off;
        let lacks_hosts = self.lacks_hosts(log) || log.wanted_hosts.iter().any(is_off);
        let is_stranded = self
            .index_of(id, log)
            .is_some_and(|log| self.is_stranded(log));
        let lacks_restorer = log.restorer().as_ref().is_some_and(is_off);
        let all = [
            self.is_stuck().then_some(Obstacle::Brake),
            lacks_hosts.then_some(Obstacle::FewHosts),
            is_stranded.then_some(Obstacle::NoQuorum),
            lacks_restorer.then_some(Obstacle::DeadRestorer),
        ];
        all.into_iter().flatten().collect()
    }

    /// Returns the cue for the first advised step that this operator can take. It cannot rescue a
    /// log, which needs the runtime.
    pub(super) fn next_step(&mut self) -> Result<Option<Cue>, Violation> {
        let Some(leader) = self.leader_of(0).filter(|_| !self.is_stranded(0)) else {
            return Ok(None);
        };
        let driver = self.hosts[leader.host].driver.as_ref();
        let health = driver.expect("it leads").keeper.view();
        let logs = health.logs.iter().chain([&health.catalog]);
        let findings = logs.flat_map(|log| &log.findings);
        for finding in findings.filter(|finding| finding.goal.is_some()) {
            for step in finding.steps() {
                if self.cluster().script.orders.contains(&step) {
                    let invariant = "a step that was taken is not advised again (G17)";
                    return Err(Violation::new(invariant, format!("{finding:?}")));
                }
                if let Some(cue) = self.cue_for(&step) {
                    if matches!(cue, Cue::Order(_)) {
                        self.cluster_mut().script.orders.push(step);
                    }
                    return Ok(Some(cue));
                }
            }
        }
        Ok(None)
    }

    fn cue_for(&self, step: &Step) -> Option<Cue> {
        let cluster = self.cluster();
        let can_start = |host: &NodeId| {
            let place = &cluster.places[index(*host)];
            place.is_off && !place.is_dead
        };
        let is_dead = |host: NodeId| cluster.places[index(host)].is_dead;
        let is_new = |host: &NodeId| !cluster.truth.hosts.contains_key(host);
        match step {
            Step::Start(hosts) => hosts.0.iter().copied().find(can_start).map(Cue::Start),
            Step::AddHost => {
                let mut spares = (0..self.places.len()).map(id).filter(is_new);
                spares.find(can_start).map(Cue::Start)
            }
            Step::Drain(host) if is_dead(*host) => {
                Some(Cue::Order(Order::Host(*host, HostState::Draining)))
            }
            Step::NameOtherHosts(log) => {
                let mut hosts = self.usable();
                hosts.truncate(cluster.truth.logs.get(log)?.copies.into());
                (!hosts.is_empty()).then_some(Cue::Order(Order::Move(*log, hosts)))
            }
            _ => None,
        }
    }
}
