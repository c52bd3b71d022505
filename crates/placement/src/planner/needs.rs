//! The next move that one log needs, or the reason for which it has to wait.

use std::fmt;

use quorate_core::{NodeId, WriteAck};

use crate::catalog::{CopyId, HostState, Log, sorted};
use crate::report::Standing;
use crate::view::{Cause, Failures, Loads, Remedy, Unmet, View};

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
    /// It is switched to the version that is in force for its kind.
    Version,
    /// It runs with the policy that was last set.
    Policy,
    /// It has the wanted read copies, and they are live.
    ReadCopies,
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
            Self::Version => "version",
            Self::Policy => "policy",
            Self::ReadCopies => "read_copies",
        })
    }
}

/// Goal that is not met.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
#[non_exhaustive]
pub struct UnmetGoal {
    /// The goal.
    #[serde(serialize_with = "crate::view::json::text")]
    pub goal: Goal,
    /// The reason, and what the cluster does or waits for.
    pub why: String,
}

/// Next step for the copies of a log.
#[derive(Debug)]
pub(crate) enum Need {
    Nothing,
    Move { hosts: Vec<NodeId>, unmet: Unmet },
    Wait(Unmet),
}

impl Need {
    /// Returns this if it is a move, and otherwise the `next` one. The first reason to wait stays.
    pub(super) fn or(self, next: impl FnOnce() -> Self) -> Self {
        if matches!(self, Self::Move { .. }) {
            return self;
        }
        match (self, next()) {
            (wait @ Self::Wait(_), Self::Wait(_) | Self::Nothing) => wait,
            (_, next) => next,
        }
    }
}

/// One log in a view.
pub(super) struct Case<'a> {
    pub(super) view: &'a View<'a>,
    pub(super) copy: CopyId,
    pub(super) log: &'a Log,
    pub(super) loads: &'a Loads,
    pub(super) failures: &'a Failures,
}

impl View<'_> {
    /// Returns the next step for a log that has a history, and no open change.
    pub(crate) fn need(&self, copy: CopyId, log: &Log, loads: &Loads, failures: &Failures) -> Need {
        let case = Case {
            view: self,
            copy,
            log,
            loads,
            failures,
        };
        // An order that has failed may never succeed, and the log must not wait for it with fewer copies.
        let urgent = if failures.is_empty() {
            Need::Nothing
        } else {
            case.repair()
        };
        let need = urgent.or(|| case.named()).or(|| case.repair());
        let need = need.or(|| case.shrink()).or(|| case.wait_for_copies());
        let need = case.without_former_voters(need.or(|| case.spread()));
        case.unless_hindered(need)
    }

    /// Returns the obstacle for a silent host while the brake holds.
    pub(super) fn brake_on(&self, host: NodeId) -> Remedy {
        match self.catalog.check_leaving(host, HostState::Draining) {
            Ok(()) => Remedy::Braked(host),
            Err(_) => Remedy::BrakedAmongFew(host),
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
    pub(super) fn is_live(&self, host: NodeId) -> bool {
        self.standing(host) == Standing::Live
    }

    pub(super) fn standing(&self, host: NodeId) -> Standing {
        self.view.heard.standing(host, self.copy)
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
        unmet: &Unmet,
    ) -> Option<Need> {
        let new = self
            .view
            .choose(candidates, &stay, self.loads, self.failures)?;
        Some(Need::Move {
            hosts: sorted(stay.into_iter().chain([new])),
            unmet: unmet.clone(),
        })
    }

    /// Returns the move to these hosts and one more, or the wait for such a host.
    fn with_another(&self, stay: Vec<NodeId>, unmet: Unmet) -> Need {
        let need = self.with_one_of(stay, self.view.candidates(self.log), &unmet);
        need.unwrap_or_else(|| Need::Wait(unmet.with(Remedy::NoHost)))
    }

    /// Turns a move into a wait while the members of the log cannot change.
    pub(super) fn unless_hindered(&self, need: Need) -> Need {
        match (need, self.obstacle()) {
            (Need::Move { unmet, .. }, Some(obstacle)) => Need::Wait(unmet.with(obstacle)),
            (need, _) => need,
        }
    }

    /// Returns the reason for which the members of the log cannot change.
    fn obstacle(&self) -> Option<Remedy> {
        let counts = |host: &&NodeId| self.view.heard.counts(**host, self.copy);
        let voting = self.log.hosts.iter().filter(counts).count();
        let all = self.log.hosts.len();
        // After a change that was undone, former new hosts may still be the voters.
        let has_majority = 2 * voting > all || !self.log.leaving.is_empty();
        let leader = self.view.leader(self.copy, self.log);
        let heard = self.view.heard;
        let unfit = leader.filter(|host| heard.has_hung_disk(*host) || heard.is_deaf(*host));
        if !has_majority || leader.is_none() {
            Some(Remedy::NoQuorum)
        } else if unfit.is_some() && !self.log.is_in_memory() {
            // The move would never end, and take the turn of other logs.
            Some(Remedy::UnfitLeader)
        } else if voting < all && self.log.policy.write_ack == WriteAck::All {
            Some(Remedy::NeedsAllHosts)
        } else {
            None
        }
    }

    /// Returns the reason for which a host has to lose its copy.
    pub(super) fn must_leave(&self, host: NodeId) -> Option<Unmet> {
        let view = self.view;
        let state = view.catalog.hosts.get(&host).map(|it| it.state);
        if state.is_some_and(|it| it != HostState::Active) {
            return Some(Goal::Drain.unmet(Cause::Drained(host)));
        } else if !view.catalog.is_managed || view.is_braked() {
            return None;
        }
        if view.is_dead(host) {
            return Some(Goal::Copies.unmet(Cause::Dead(host)));
        }
        let is_due = view.is_overdue(host, self.copy) && self.would_replacing_help(host);
        is_due.then(|| Goal::Copies.unmet(view.explain(host, self.copy)))
    }

    /// Returns `false` if all copies are stalled, so that a new one would stall in the same way.
    fn would_replacing_help(&self, host: NodeId) -> bool {
        let mut hosts = self.log.hosts.iter();
        self.view.is_full(host) || hosts.any(|other| self.standing(*other) < Standing::Stalled)
    }

    /// Returns the move that gives the log a copy which it lacks, or is about to lose.
    fn repair(&self) -> Need {
        let hosts = &self.log.hosts;
        let staying = hosts
            .iter()
            .filter(|host| self.must_leave(**host).is_none());
        if staying.count() >= self.log.copies.into() {
            Need::Nothing
        } else if hosts.len() == 1 {
            self.without_lost_host(self.grow()).or(|| self.replace())
        } else {
            self.replace().or(|| self.grow())
        }
    }

    /// Takes the only host of a log out of a move, if it is gone. A move that was undone may have left
    /// the log with other voters, and their leader would wait for that host.
    fn without_lost_host(&self, need: Need) -> Need {
        let only = self.log.hosts[0];
        let is_gone = self.standing(only) == Standing::Silent && self.must_leave(only).is_some();
        let is_lost = is_gone || self.is_former_voter(only);
        match need {
            Need::Move { mut hosts, unmet } if is_lost => {
                hosts.retain(|host| *host != only);
                let candidates = self.view.candidates(self.log);
                let others = candidates.filter(|host| !hosts.contains(host));
                self.with_one_of(hosts.clone(), others, &unmet)
                    .unwrap_or(Need::Move { hosts, unmet })
            }
            need => need,
        }
    }

    /// Returns `true` for a silent host that has lost its vote in a move which was then undone.
    fn is_former_voter(&self, host: NodeId) -> bool {
        let votes = || {
            self.view
                .voters(self.copy, self.log)
                .concat()
                .contains(&host)
        };
        self.log.hosts.contains(&host) && self.standing(host) == Standing::Silent && !votes()
    }

    /// Replaces the former voters first, if a move would keep one. The leader cannot give a silent
    /// host its vote back, so that move would be undone again and again.
    fn without_former_voters(&self, need: Need) -> Need {
        let unmet = match need {
            Need::Move { hosts, unmet } if hosts.iter().any(|host| self.is_former_voter(*host)) => {
                unmet
            }
            need => return need,
        };
        let mut hosts = self.log.hosts.clone();
        hosts.retain(|host| !self.is_former_voter(*host));
        while hosts.len() < self.log.hosts.len() {
            let candidates = self.view.candidates(self.log);
            let others = candidates.filter(|host| !hosts.contains(host));
            match self.view.choose(others, &hosts, self.loads, self.failures) {
                Some(new) => hosts.push(new),
                None => return Need::Wait(unmet.with(Remedy::NoHost)),
            }
        }
        Need::Move {
            hosts: sorted(hosts),
            unmet,
        }
    }

    fn named(&self) -> Need {
        let (wanted, log) = (&self.log.wanted_hosts, self.log);
        let is_heard = |host: &NodeId| self.view.heard.report(*host).is_some();
        let heard_of = |hosts: &[NodeId]| hosts.iter().filter(|host| is_heard(host)).count();
        // A silent host cannot get a vote, and the leader gives up no working voter while it stays.
        let may_stay_silent = |host: &NodeId| {
            // After a move that was undone, these differ from the hosts of the log.
            let voters = &self.view.voters(self.copy, log)[0];
            voters.contains(host) && heard_of(wanted) >= heard_of(voters)
        };
        let is_fit = |host: &NodeId| {
            let may_stay = is_heard(host) || may_stay_silent(host);
            // The crashes of its former copy would count against the new one, and have it replaced.
            let may_come = !self.view.heard.is_in_crash_loop(*host, self.copy);
            (log.hosts.contains(host) && may_stay) || (may_come && self.view.can_take(*host, log))
        };
        match wanted.iter().find(|host| !is_fit(host)) {
            _ if wanted.is_empty() => Need::Nothing,
            Some(host) => Need::Wait(Goal::Hosts.unmet(Cause::CannotTake(*host))),
            None => Need::Move {
                hosts: sorted(wanted.iter().copied()),
                unmet: Goal::Hosts.unmet(Cause::OtherHostsNamed),
            },
        }
    }

    fn shrink(&self) -> Need {
        let (view, hosts) = (self.view, &self.log.hosts);
        let leader = view.leader(self.copy, self.log);
        let least_useful = hosts.iter().copied().max_by_key(|host| {
            let is_leaving = self.must_leave(*host).is_some();
            let crowd = view.neighbours(*host, hosts);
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
        let unmet = Goal::Copies.unmet(Cause::ManyCopies {
            present: hosts.len(),
            wanted,
        });
        if self.is_live(host)
            && let Need::Wait(cause) = self.wait_for_copies()
        {
            return Need::Wait(if cause.remedy.is_some() {
                cause
            } else {
                unmet.with(Remedy::AwaitsCopies)
            });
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
        let unmet = Goal::Copies.unmet(Cause::FewCopies {
            present: hosts.len(),
            wanted: wanted.into(),
        });
        let first = self.with_another(hosts.clone(), unmet.clone());
        // Two voters stop if either does, so one voter gets two more at once.
        let (Need::Move { hosts: two, .. }, 1, 3..) = (&first, hosts.len(), wanted) else {
            return first;
        };
        let others = self
            .view
            .candidates(self.log)
            .filter(|host| !two.contains(host));
        match self.with_one_of(two.clone(), others, &unmet) {
            Some(three) => three,
            // It serves nothing until it has a majority of its copies, like a new log.
            None if self.log.is_restoring => first,
            None => Need::Wait(unmet.with(Remedy::NoTwoHosts)),
        }
    }

    /// Explains the worst copy that is not live, and is not to be replaced yet.
    fn wait_for_copies(&self) -> Need {
        let view = self.view;
        let hosts = self
            .log
            .hosts
            .iter()
            .rev()
            .map(|host| (self.standing(*host), *host));
        let worst = hosts.max_by_key(|(standing, _)| *standing);
        let Some((standing, host)) = worst.filter(|(standing, _)| *standing != Standing::Live)
        else {
            return Need::Nothing;
        };
        let unmet = Goal::Copies.unmet(view.explain(host, self.copy));
        Need::Wait(unmet.with(match (standing, self.replacement(host)) {
            (Standing::Silent, remedy) => remedy,
            (Standing::Stalled, Some(Remedy::ReplacesHost(time))) => {
                Some(Remedy::ReplacesCopy(time))
            }
            _ => None,
        }))
    }

    /// Says when the cluster replaces a silent host, or why not. `None` if only that host can help.
    fn replacement(&self, host: NodeId) -> Option<Remedy> {
        let view = self.view;
        if let Some(obstacle) = self.obstacle() {
            // A log that is down says so anyway, but a primary may serve without a quorum.
            let serves_alone = matches!(self.log.policy.write_ack, WriteAck::None | WriteAck::One)
                && view.leader(self.copy, self.log).is_some();
            (serves_alone && obstacle == Remedy::NoQuorum)
                .then_some(Remedy::NoQuorumToReplace(host))
        } else if !self.would_replacing_help(host) {
            None
        } else if view.candidates(self.log).next().is_none() {
            Some(Remedy::NoReplacement(host))
        } else if !view.catalog.is_managed {
            Some(Remedy::Unmanaged(host))
        } else if view.is_braked() {
            Some(view.brake_on(host))
        } else {
            Some(Remedy::ReplacesHost(view.settings.replace_after))
        }
    }

    /// Moves a copy to a zone that has fewer, or to the one in which the log should be led.
    fn spread(&self) -> Need {
        let (view, log, hosts) = (self.view, self.log, &self.log.hosts);
        let is_whole = view.live(self.copy, log) == hosts.len();
        if !view.catalog.is_managed || log.is_pinned || !is_whole {
            return Need::Nothing;
        }
        let is_leading = |host: &NodeId| view.is_in_leader_zone(*host, log);
        let crowd = |host: &NodeId| view.neighbours(*host, hosts);
        let old = hosts
            .iter()
            .copied()
            .max_by_key(|it| (crowd(it), self.loads.get(it)));
        let Some(old) = old else {
            return Need::Nothing;
        };
        let (stay, lacks_leader) = (self.without(old), !hosts.iter().any(is_leading));
        let is_better = |new: &NodeId| {
            view.cut_links(*new, hosts) == 0
                && (view.neighbours(*new, &stay) < crowd(&old) || (lacks_leader && is_leading(new)))
        };
        let zone = view.catalog.zone_of(old);
        let unmet = Goal::Zones.unmet(Cause::CrowdedZone(zone.to_owned()));
        let better = view.candidates(log).filter(is_better);
        self.with_one_of(stay.clone(), better, &unmet)
            .unwrap_or(Need::Nothing)
    }
}
