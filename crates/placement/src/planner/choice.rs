//! Choice of the hosts for a new copy, for a new log, and for a lead.

use quorate_core::NodeId;

use super::Plan;
use crate::catalog::{HostState, Log};
use crate::view::thresholds::SILENCE;
use crate::view::{Cause, Failures, Loads, View};

impl View<'_> {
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

    /// Chooses the founders of a log, with its leader first.
    ///
    /// # Errors
    /// The reason for which it has to wait.
    pub(crate) fn founders(
        &self,
        log: &Log,
        plan: &Plan<'_>,
        failures: &Failures,
    ) -> Result<Vec<NodeId>, Cause> {
        let mut named = log.wanted_hosts.clone();
        // The brake does not hold this back, because such a log has no data that would have to move.
        let stays = |host: &NodeId| {
            self.catalog.state_of(*host) == HostState::Active
                && self.heard.silent_for(*host) < self.settings.replace_after.max(SILENCE)
        };
        let is_fixed = log.is_pinned || (!self.catalog.is_managed && log.history.is_some());
        if named.is_empty() && is_fixed && log.hosts.iter().all(stays) {
            named.clone_from(&log.hosts);
        }
        if let Some(host) = named.iter().find(|it| !self.can_take(**it, log)) {
            return Err(Cause::CannotTake(*host));
        } else if !named.is_empty() {
            return Ok(named);
        }
        // Hosts that have started together get their share, although some are a moment later.
        let is_coming = |host: &NodeId| {
            let is_starting = self.heard.report(*host).is_none_or(|it| !it.is_confirmed);
            is_starting && self.now().since(self.since) < SILENCE
        };
        if let Some(host) = self.catalog.active().find(is_coming) {
            return Err(Cause::FounderStarts(host));
        }
        let copies = usize::from(log.copies);
        let founders = self.complete(log, Vec::new(), plan, failures);
        if founders.len() <= copies / 2 {
            return Err(Cause::FewFounders {
                needed: copies / 2 + 1,
                kind: log.kind.clone(),
            });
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
