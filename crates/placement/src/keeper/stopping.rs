//! A planned stop: the host says that it stops, passes its leads on, and says that it has ended.
//!
//! It waits until the other hosts have noted the stop. They then give it no lead and no vote, and
//! it knows that they still run. Otherwise two hosts that stop together could pass a primary to
//! each other, and the log would have none after their next start.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_core::{Instant, NodeId};

use super::Keeper;
use crate::catalog::CopyId;
use crate::driver::{Local, LogState, Task};
use crate::report::{Phase, Report};
use crate::view::thresholds::{IN_FLIGHT, STOPPING};

/// Further time for the transfer of a log that gets no leader by itself. Slow disks need that.
const HANDOVER: Duration = Duration::from_secs(10);

impl Keeper {
    /// Begins a planned stop. The driver goes on taking turns until [`Keeper::has_stopped`].
    pub fn stop(&mut self) {
        if self.phase == Phase::Running {
            self.phase = Phase::Stopping;
            self.stop_deadline = self.now() + STOPPING;
        }
    }

    /// Returns `true` once a stopping host has passed on all leads that it can, or has no more time.
    pub fn has_stopped(&self) -> bool {
        self.phase == Phase::Ended
    }

    /// Returns whether this host can stop without stopping a log, and otherwise the reason.
    ///
    /// Returns `None` until each other host has sent a report after the time `asked`, or is silent.
    /// An older report may be that of a host that has been killed since. It also waits up to 5 s
    /// for logs that were just created, or pass their lead on.
    pub fn ok_to_stop(&self, asked: Instant) -> Option<Result<(), String>> {
        if !self.heard.has_heard_all_after(asked + IN_FLIGHT) {
            return None;
        }
        let may_wait = self.now().since(asked) < STOPPING;
        let verdict = self.health().answer_stop(self.id(), asked, may_wait)?;
        if verdict.is_ok() && self.cluster.is_some() && self.later_catalog().is_some() {
            // The later catalog may have moved a log. Usually it arrives within a moment.
            let why = "this host lacks the latest catalog, so it cannot tell which logs need it";
            return (!may_wait).then(|| Err(why.to_owned()));
        }
        Some(verdict)
    }

    /// Takes the next steps of a planned stop.
    pub(super) fn pass_leads(&mut self, local: &Local) {
        if self.phase != Phase::Stopping {
            return;
        }
        self.is_busy = true;
        let own = self.id();
        let others = self.heard.reports().filter(|report| report.id != own);
        let mut linked = others.filter(|report| self.heard.are_linked(own, report.id));
        let mut is_done = linked.all(|report| self.has_noted_stop(report));
        drop(linked);
        let mut deadline = self.stop_deadline;
        let mut given = BTreeMap::new();
        for (id, copy) in local.copies.iter().filter(|(_, copy)| copy.is_open) {
            let Some(state) = &copy.log else {
                continue;
            };
            let next = state.leads().then(|| self.successor(*id, state, &given));
            let next = next.flatten();
            if let Some(next) = next {
                *given.entry(next).or_default() += 1;
                self.give(*id, Task::Transfer(next));
                is_done = false;
            }
            let log = self.catalog.log_of(*id);
            if log.is_some_and(|log| !log.policy.keeps_acknowledged())
                && (next.is_some() || self.has_stepped_back(*id, state))
            {
                deadline = self.stop_deadline + HANDOVER;
                is_done = false;
            }
        }
        // The successor may need the vote of this host.
        is_done &= self
            .transfer_targets()
            .all(|host| self.heard.report(host).is_none());
        if is_done || self.now() >= deadline {
            self.phase = Phase::Ended;
        }
    }

    /// Returns `true` if a copy was the last primary, and a successor may be waiting for its agreement.
    fn has_stepped_back(&self, id: CopyId, state: &LogState) -> bool {
        let last_task = self
            .copies
            .get(&id)
            .and_then(|kept| kept.last_task.as_ref());
        let was_primary = state.status.epoch.node == self.id()
            || matches!(last_task, Some((_, Task::Transfer(_))));
        let is_other = |host: &NodeId| *host != self.id() && self.heard.counts(*host, id);
        was_primary
            && state.status.leader.is_none()
            && state.configuration.voters().iter().any(is_other)
    }

    /// Returns the voter that should lead after this host. `given` counts the leads that each has got.
    pub(super) fn successor(
        &self,
        id: CopyId,
        state: &LogState,
        given: &BTreeMap<NodeId, usize>,
    ) -> Option<NodeId> {
        let own = self.id();
        let voters = state.configuration.voters();
        let is_fit = |host: &NodeId| {
            let stays = self.heard.report(*host).is_some_and(|report| {
                !report.is_stopping()
                    && (self.phase == Phase::Running || self.has_noted_stop(report))
            });
            *host != own
                && stays
                && self.heard.counts(*host, id)
                && self.heard.are_linked(own, *host)
        };
        let fit = voters.iter().copied().filter(is_fit);
        fit.min_by_key(|host| (self.heard.standing(*host, id), given.get(host)))
    }

    /// Returns the stopping hosts to which this one passes no lead any more.
    pub(super) fn noted_stops(&self) -> BTreeSet<NodeId> {
        let stopping = self.heard.reports().filter(|report| report.is_stopping());
        let stopping = stopping.map(|report| report.id);
        stopping
            .filter(|host| self.transfer_targets().all(|target| target != *host))
            .collect()
    }

    fn has_noted_stop(&self, report: &Report) -> bool {
        report.details.noted_stops.contains(&self.id())
    }

    /// Returns the hosts to which a lead is on its way.
    fn transfer_targets(&self) -> impl Iterator<Item = NodeId> {
        self.copies
            .values()
            .filter_map(|kept| match kept.last_task {
                Some((_, Task::Transfer(to))) if kept.is_busy => Some(to),
                _ => None,
            })
    }
}
