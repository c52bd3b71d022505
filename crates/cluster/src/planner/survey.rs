//! The catalog together with what is heard: the facts on which plans and the health rest.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_core::{Instant, NodeId};

use super::Plan;
use crate::catalog::{Catalog, CopyId, HostState, Log};
use crate::heard::{Heard, SILENCE};
use crate::report::{Condition, Report};
use crate::settings::Settings;

/// A number for each host, such as the size of its copies in MiB.
pub(crate) type Loads = BTreeMap<NodeId, u64>;
/// Number of the failed attempts to give each host a copy of one log.
pub(crate) type Failures = BTreeMap<NodeId, u64>;

/// State of a cluster, as one host sees it.
pub(crate) struct Survey<'a> {
    pub(crate) catalog: &'a Catalog,
    pub(crate) heard: &'a Heard,
    pub(crate) settings: &'a Settings,
    /// The log of the catalog, described like any other.
    pub(crate) own_log: Log,
    /// Time at which the planner, or else the keeper, has begun.
    since: Instant,
    /// Time before which no silence counts: hosts that were cut off together come back one by one.
    pub(crate) braked_at: Instant,
    /// Hosts that hold copies or votes.
    holders: BTreeSet<NodeId>,
}

impl<'a> Survey<'a> {
    pub(crate) fn new(
        catalog: &'a Catalog,
        voters: Vec<NodeId>,
        heard: &'a Heard,
        settings: &'a Settings,
        since: Instant,
    ) -> Self {
        let mut holders: BTreeSet<_> = voters.iter().copied().collect();
        for (_, log) in catalog.all_logs() {
            holders.extend(
                log.hosts
                    .iter()
                    .chain(&log.leaving)
                    .chain(catalog.next_hosts(log)),
            );
        }
        // Founders that the catalog has yet to learn of keep their votes.
        let unknown = voters.iter().filter(|id| !catalog.hosts.contains_key(id));
        let hosts = catalog.active().count() + unknown.count();
        let kept = if settings.is_embedded {
            voters.len()
        } else {
            0
        };
        let own_log = Log {
            name: "catalog".to_owned(),
            copies: hosts.clamp(1, kept.max(catalog.voters.into())) as u8,
            hosts: voters,
            history: Some(Log::UNRECORDED),
            ..Log::default()
        };
        Self {
            catalog,
            heard,
            settings,
            own_log,
            since,
            braked_at: since,
            holders,
        }
    }

    /// Returns the survey of the same hosts with another catalog.
    pub(crate) fn with<'b>(&self, catalog: &'b Catalog) -> Survey<'b>
    where
        'a: 'b,
    {
        let voters = self.own_log.hosts.clone();
        Survey::new(catalog, voters, self.heard, self.settings, self.since)
    }

    pub(crate) const fn now(&self) -> Instant {
        self.heard.now
    }

    pub(crate) fn holds_any(&self, host: NodeId) -> bool {
        self.holders.contains(&host)
    }

    /// Returns the number of silent hosts that hold copies or votes.
    pub(crate) fn silent_holders(&self) -> usize {
        let silent = self
            .holders
            .iter()
            .filter(|it| self.heard.report(**it).is_none());
        silent.count()
    }

    /// Returns `true` if so many hosts are silent that a cut link is likelier than their death.
    pub(crate) fn is_braked(&self) -> bool {
        let silent = self.silent_holders();
        silent >= 2 && 3 * silent >= self.holders.len()
    }

    /// Returns the time for which a host has been silent, as far as it counts for its replacement.
    pub(crate) fn silent_for(&self, host: NodeId) -> Duration {
        self.heard
            .silent_for(host)
            .min(self.now().since(self.braked_at))
    }

    /// Returns `true` if a host has been silent for so long that it counts as draining.
    pub(crate) fn is_dead(&self, host: NodeId) -> bool {
        self.silent_for(host) >= self.settings.replace_after.max(SILENCE)
    }

    /// Returns `true` if a host may get copies and leaderships.
    pub(crate) fn is_usable(&self, host: NodeId) -> bool {
        self.catalog.state_of(host) == HostState::Active
            && self
                .heard
                .report(host)
                .is_some_and(|it| it.is_confirmed && !it.is_full)
            && !self.heard.is_behind(host)
    }

    /// Returns `true` if an active host runs, and is not usable only because it lacks the catalog.
    pub(crate) fn is_joining(&self, host: NodeId) -> bool {
        !self.is_usable(host) && self.heard.report(host).is_some_and(|it| !it.is_full)
    }

    /// Returns `true` if a host is usable, and its program knows the state machine of a log.
    pub(crate) fn can_take(&self, host: NodeId, log: &Log) -> bool {
        let knows = |it: &Report| log.kind.is_empty() || it.kinds.contains(&log.kind);
        self.is_usable(host) && self.heard.report(host).is_some_and(knows)
    }

    /// Returns the number of the hosts of a log whose copies count.
    pub(crate) fn live(&self, copy: CopyId, log: &Log) -> usize {
        log.hosts
            .iter()
            .filter(|it| self.heard.is_live(**it, copy))
            .count()
    }

    /// Returns a host that says that it leads a log.
    pub(crate) fn leader(&self, copy: CopyId, log: &Log) -> Option<NodeId> {
        let mut hosts = log
            .hosts
            .iter()
            .chain(self.catalog.next_hosts(log))
            .chain(&log.leaving);
        hosts
            .find(|it| self.heard.copy(**it, copy).is_some_and(|it| it.leads))
            .copied()
    }

    /// Returns the hosts whose copies hear no leader, although the log has one.
    pub(crate) fn cut_off(&self, copy: CopyId, log: &Log) -> Vec<NodeId> {
        let is_orphan = |it: &NodeId| {
            self.heard
                .copy(*it, copy)
                .is_some_and(|it| it.orphan.is_some())
        };
        let mut hosts: Vec<_> = log.hosts.iter().copied().filter(is_orphan).collect();
        hosts.retain(|_| self.leader(copy, log).is_some());
        hosts
    }

    /// Returns the size of a log in MiB: that of its last snapshot, and at least one.
    pub(crate) fn size(&self, copy: CopyId, log: &Log) -> u64 {
        let copies = log.hosts.iter().filter_map(|it| self.heard.copy(*it, copy));
        // The limit keeps all sums in range, whatever a host reports.
        copies
            .map(|it| it.mebibytes)
            .max()
            .unwrap_or(0)
            .clamp(1, 1 << 40)
    }

    /// Returns the size of the copies on each host once the open changes are done, in MiB.
    pub(crate) fn loads(&self) -> Loads {
        let mut loads: Loads = self.catalog.members().map(|(id, _)| (id, 0)).collect();
        for (id, log) in self.catalog.all_logs() {
            let size = self.size(CopyId::new(id, log.birth), log);
            for host in self.catalog.next_hosts(log) {
                *loads.entry(*host).or_default() += size;
            }
        }
        loads
    }

    /// Returns the number of logs that each host should lead.
    pub(crate) fn leads(&self) -> Loads {
        let mut leads = Loads::new();
        for leader in self.catalog.all_logs().filter_map(|(_, log)| log.leader) {
            *leads.entry(leader).or_default() += 1;
        }
        leads
    }

    /// Returns the number of `hosts` that are in the zone of `host`, without that one.
    pub(crate) fn neighbours(&self, host: NodeId, hosts: &[NodeId]) -> u64 {
        let zone = self.catalog.zone_of(host);
        let others = hosts.iter().filter(|it| **it != host);
        others
            .filter(|it| self.catalog.zone_of(**it) == zone)
            .count() as u64
    }

    /// Returns the number of the running `hosts` whose links with `host` are cut.
    pub(crate) fn cut_links(&self, host: NodeId, hosts: &[NodeId]) -> usize {
        let misses = |one, other| {
            self.heard
                .report(one)
                .is_some_and(|it| !it.hears.contains(&other))
        };
        let running = hosts.iter().filter(|it| self.heard.report(**it).is_some());
        running
            .filter(|it| misses(host, **it) || misses(**it, host))
            .count()
    }

    /// Returns the best of the `candidates` for a copy beside those on the hosts that `stay`.
    ///
    /// A copy in a wrong zone is better than none, so a host that has failed twice counts like one
    /// in such a zone.
    pub(crate) fn choose(
        &self,
        candidates: impl Iterator<Item = NodeId>,
        stay: &[NodeId],
        loads: &Loads,
        failures: &Failures,
    ) -> Option<NodeId> {
        candidates.min_by_key(|host| {
            let failed = failures.get(host).copied().unwrap_or(0);
            let place = self.neighbours(*host, stay) + failed / 2;
            (
                self.cut_links(*host, stay),
                place,
                failed,
                loads.get(host).copied(),
            )
        })
    }

    /// Returns the hosts that could get a copy of a log, and have none of it.
    pub(crate) fn candidates<'b>(
        &'b self,
        log: &'b Log,
    ) -> impl Iterator<Item = NodeId> + Clone + 'b {
        let others = self.catalog.active().filter(|it| !log.hosts.contains(it));
        others.filter(|it| self.can_take(*it, log))
    }

    /// Returns `true` if a log in memory has lost so many copies that it cannot go on. Each of
    /// their hosts says so: silence is never loss.
    pub(crate) fn is_lost(&self, copy: CopyId, log: &Log) -> bool {
        if !log.is_in_memory() || log.history.is_none() || self.leader(copy, log).is_some() {
            return false;
        }
        let is_empty = |host: &&NodeId| self.heard.is_empty(**host, copy);
        let is_stranded = |host| {
            let whole = self
                .heard
                .copy(host, copy)
                .filter(|it| it.condition == Condition::Whole);
            // The voters of an outdated configuration do not help.
            whole.is_some_and(|it| it.stranded_at.is_some() || it.votes_at < log.settled)
        };
        // Around a move, only the copies know who votes.
        let is_steady = log.change.is_none() && log.leaving.is_empty();
        let mut all = log
            .hosts
            .iter()
            .chain(&log.leaving)
            .chain(self.catalog.next_hosts(log));
        (is_steady && 2 * log.hosts.iter().filter(is_empty).count() > log.hosts.len())
            || all.all(|host| is_empty(&host) || is_stranded(*host))
    }

    /// Returns the next copies of a log, if an operator has put them on a majority of its hosts, and
    /// on all that run. Each is to begin from a backup.
    pub(crate) fn replacement(&self, copy: CopyId, log: &Log) -> Option<CopyId> {
        let next = CopyId::new(copy.log, copy.birth + 1);
        let mut running = log
            .hosts
            .iter()
            .filter(|it| self.heard.report(**it).is_some());
        let is_there = 2 * running.clone().count() > log.hosts.len()
            && running.all(|it| self.heard.copy(*it, next).is_some());
        (is_there && log.history.is_some() && log.change.is_none()).then_some(next)
    }

    /// Chooses the founders of a log, with its leader first.
    ///
    /// # Errors
    /// The reason for which it has to wait.
    pub(crate) fn founders(
        &self,
        log: &Log,
        plan: &Plan<'_>,
        failures: &Failures,
    ) -> Result<Vec<NodeId>, String> {
        let mut named = log.wanted_hosts.clone();
        let stays =
            |it: &NodeId| self.catalog.state_of(*it) == HostState::Active && !self.is_dead(*it);
        let is_fixed = log.is_pinned || (!self.catalog.is_managed && log.history.is_some());
        if named.is_empty() && is_fixed && log.hosts.iter().all(stays) {
            named.clone_from(&log.hosts);
        }
        if let Some(host) = named.iter().find(|it| !self.can_take(**it, log)) {
            return Err(format!("host {host} cannot take a copy now"));
        } else if !named.is_empty() {
            return Ok(named);
        }
        // Hosts that have started together get their share, although some are a moment later.
        let is_coming = |host: &NodeId| {
            let is_starting = self.heard.report(*host).is_none_or(|it| !it.is_confirmed);
            is_starting && self.now().since(self.since) < SILENCE
        };
        if let Some(host) = self.catalog.active().find(is_coming) {
            return Err(format!("host {host} is starting"));
        }
        let copies = usize::from(log.copies);
        let founders = self.complete(log, Vec::new(), plan, failures);
        if founders.len() <= copies / 2 {
            let (kind, needed) = (&log.kind, copies / 2 + 1);
            return Err(format!(
                "it needs {needed} hosts that are heard, active, have room and know {kind:?}"
            ));
        }
        Ok(founders)
    }

    /// Adds to the `founders` of a log until it has its copies or no host is left. Its leader is first.
    pub(crate) fn complete(
        &self,
        log: &Log,
        mut founders: Vec<NodeId>,
        plan: &Plan<'_>,
        failures: &Failures,
    ) -> Vec<NodeId> {
        while founders.len() < log.copies.into() {
            let rest = self.catalog.active().filter(|it| !founders.contains(it));
            let rest = rest.filter(|it| self.can_take(*it, log));
            let mut rest: Vec<_> = rest.collect();
            let is_leading =
                |it: &NodeId| Some(self.catalog.zone_of(*it)) == log.leader_zone.as_deref();
            if founders.is_empty() && rest.iter().any(is_leading) {
                rest.retain(is_leading);
            }
            match self.choose(rest.into_iter(), &founders, &plan.loads, failures) {
                Some(host) => founders.push(host),
                None => break,
            }
        }
        let leader = self.choose_leader(log, founders.iter().copied(), &plan.leads);
        founders.sort_by_key(|it| Some(*it) != leader);
        founders
    }

    /// Returns the one of `hosts` that should lead a log: in its zone, and with the fewest others.
    pub(crate) fn choose_leader(
        &self,
        log: &Log,
        hosts: impl Iterator<Item = NodeId>,
        leads: &Loads,
    ) -> Option<NodeId> {
        hosts.min_by_key(|it| {
            (
                !self.is_in_leader_zone(*it, log),
                leads.get(it).copied().unwrap_or(0),
            )
        })
    }

    /// Returns `true` unless a log names another zone for its leader than that of `host`.
    pub(crate) fn is_in_leader_zone(&self, host: NodeId, log: &Log) -> bool {
        let zone = log.leader_zone.as_deref();
        zone.is_none_or(|zone| zone == self.catalog.zone_of(host))
    }
}
