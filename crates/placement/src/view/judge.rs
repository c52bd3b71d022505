//! The one function from the catalog and the reports of the hosts to the findings of a cluster.

use std::cmp::Reverse;
use std::collections::hash_map::{Entry, HashMap};
use std::collections::{BTreeMap, BTreeSet};

use quorate_core::{NodeId, Policy, RoleKind};

use super::wording::Reader;
use super::{Cause, Finding, Health, HostHealth, Hosts, Level, LogHealth, Subject, View};
use crate::catalog::{Catalog, CopyId, Log, LogId};
use crate::planner::Plan;
use crate::report::{Pace, Report, Stall};
use crate::trouble::Trouble;
use crate::{HostEntry, HostState, LogState};

/// Earlier health of a cluster whose hosts and catalog are still the same.
#[derive(Clone, Copy)]
pub(crate) struct Former<'a> {
    pub(crate) health: &'a Health,
    /// Logs on which there are news since.
    pub(crate) outdated: &'a BTreeSet<LogId>,
}

impl<'a> Former<'a> {
    /// Returns the health of a log, if that cannot have changed. Findings may do so with time alone,
    /// and with the state of other logs.
    pub(crate) fn log(self, id: LogId) -> Option<&'a LogHealth> {
        let log = self.health.log_with_id(id)?;
        let is_well = log.findings.is_empty() && log.live_copies == log.copies.len();
        (is_well && !self.outdated.contains(&id)).then_some(log)
    }
}

impl Health {
    pub(crate) fn of(view: &View<'_>) -> Self {
        Self::since(view, None)
    }

    /// Judges the cluster, and takes the logs without news over from the `former` health.
    pub(crate) fn since(view: &View<'_>, former: Option<Former<'_>>) -> Self {
        let (catalog, mut orders) = (view.catalog, Vec::new());
        let plan = Plan::new(view, &mut orders);
        let own = LogHealth::of(view, &plan, CopyId::CATALOG, &view.own_log, false);
        let is_lost = own.needs_rescue();
        let log = |(id, log): (LogId, &Log)| match former.and_then(|former| former.log(id)) {
            Some(unchanged) => unchanged.clone(),
            None => LogHealth::of(view, &plan, CopyId::new(id, log.birth), log, is_lost),
        };
        let logs = catalog
            .all_logs()
            .filter(|(id, log)| !catalog.is_being_filled(*id, log));
        let mut health = Self {
            catalog: own,
            logs: logs.map(log).collect(),
            hosts: catalog
                .members()
                .map(|(id, host)| view.host_health(id, host))
                .collect(),
            kinds: view.kinds(),
            ..Self::default()
        };
        let of_logs = health.all().flat_map(|log| log.findings.iter().cloned());
        let all: Vec<_> = view
            .findings_of_hosts()
            .into_iter()
            .chain(view.gone_hosts(&health))
            .chain(of_logs)
            .collect();
        health.add(all);
        health
    }

    /// Adds findings. Each stays only once, although all logs on a silent host have that.
    #[doc(hidden)]
    pub fn add(&mut self, findings: Vec<Finding>) {
        let mut places = HashMap::new();
        for finding in std::mem::take(&mut self.findings)
            .into_iter()
            .chain(findings)
        {
            match places.entry((finding.about, finding.cause.clone())) {
                Entry::Vacant(place) => {
                    place.insert(self.findings.len());
                    self.findings.push(finding);
                }
                Entry::Occupied(place) => {
                    let known = &mut self.findings[*place.get()];
                    known.remedy = known.remedy.max(finding.remedy);
                }
            }
        }
        self.findings.sort_by_key(|finding| Reverse(finding.level));
        self.fill_sentences();
    }

    /// Returns the findings on one copy of the server, whose record may be newer than this health.
    #[doc(hidden)]
    pub fn findings_of_copy(&self, log: LogId, policy: Policy, state: &LogState) -> Vec<Finding> {
        let host = state.copy.id;
        let seen = self
            .log_with_id(log)
            .and_then(|log| log.copy_on(host)?.trouble.clone());
        let voters = state.configuration.voters();
        let troubles = Trouble::all_of(state).into_iter().chain(seen);
        let no_leader = state
            .status
            .leader
            .is_none()
            .then_some(Cause::HearsNoLeader {
                host,
                is_learner: state.status.role == RoleKind::Learner,
                policy,
            });
        let causes = troubles
            .map(|trouble| trouble.cause(host, &voters))
            .chain(no_leader);
        causes
            .map(|cause| Finding::new(cause.subject(log), cause, Level::Degraded))
            .collect()
    }
}

impl View<'_> {
    pub(crate) fn finding(&self, about: Subject, cause: Cause, level: Level) -> Finding {
        let mut finding = Finding::new(about, cause, level);
        finding.reader = Reader(self.settings.wording.clone());
        // Without keepers, a leader's word stands in for the report of a host that may be down.
        let is_heard = |host| self.heard.report(host).is_some();
        finding.is_host_running = self.has_keepers && about.host().is_some_and(is_heard);
        finding
    }

    fn host_health(&self, id: NodeId, host: &HostEntry) -> HostHealth {
        let report = self.heard.report(id);
        let logs = self.catalog.all_logs();
        let own = logs.filter(|(_, log)| log.hosts.contains(&id) || log.readers.contains(&id));
        let details = report.map(|report| &report.details);
        HostHealth {
            id,
            address: host.record.address.clone(),
            client_address: host.record.client_address.clone(),
            release: details.and_then(|details| details.release.clone()),
            versions: details.map_or_default(|details| details.versions.clone()),
            zone: host.record.zone.clone(),
            state: host.state,
            is_heard: report.is_some(),
            is_stopping: report.is_some_and(Report::is_stopping),
            hears: report.map_or_default(|report| report.hears.clone()),
            copies: own.count() + usize::from(!self.has_keepers),
        }
    }

    /// Returns the findings that belong to no single log.
    fn findings_of_hosts(&self) -> Vec<Finding> {
        let mut all = Vec::new();
        let mut add =
            |host, cause| all.push(self.finding(Subject::Host(host), cause, Level::Degraded));
        for report in self.heard.reports() {
            for cause in lack_of_room(report)
                .into_iter()
                .chain(self.lack_of_catalog(report))
            {
                add(report.id, cause);
            }
            for (host, why) in report.waiting.clone() {
                let address = self
                    .outsiders
                    .get(&host)
                    .filter(|_| self.catalog.state_of(host) == HostState::Removed)
                    .map(|address| (*address).to_owned());
                add(host, Cause::NotAdded { host, address, why });
            }
        }
        if let Some(cause) = self.waits_for {
            add(self.settings.id, cause.clone());
        }
        let problems = Hosts::some(self.too_old.clone())
            .map(Cause::OlderRelease)
            .into_iter()
            .chain(self.catalog.unrestored())
            .chain(self.refusals())
            .chain(self.outdated_programs());
        all.extend(problems.map(|cause| self.finding(Subject::Cluster, cause, Level::Degraded)));
        if self.has_keepers {
            let notes = self
                .catalog
                .note_on_single_copies()
                .into_iter()
                .chain(self.catalog.note_on_two_copies(&self.own_log))
                .chain(self.note_on_many_logs())
                .chain(self.notes_on_programs());
            all.extend(notes.map(|cause| self.finding(Subject::Cluster, cause, Level::Note)));
            let reports = self.heard.reports();
            for report in reports.filter(|report| self.runs_dropped_log(report)) {
                let cause = Cause::DroppedLogHangs(report.id);
                all.push(self.finding(Subject::Host(report.id), cause, Level::Note));
            }
        }
        all
    }

    /// Returns a note once nine tenths of the room for logs are used.
    fn note_on_many_logs(&self) -> Option<Cause> {
        let most = Catalog::LOGS_MAX;
        let present = self.catalog.logs.len().min(most);
        (10 * present >= 9 * most).then_some(Cause::ManyLogs { present, most })
    }

    /// Returns a note for each silent host that holds nothing any more. The server finds its own.
    fn gone_hosts<'a>(&'a self, health: &'a Health) -> impl Iterator<Item = Finding> + 'a {
        // A catalog without a quorum takes no order, and may not know where the copies are.
        let is_known = health.catalog.serves && !self.settings.is_embedded;
        let gone = health.hosts.iter().filter(move |host| {
            is_known
                && host.state == HostState::Active
                && !host.is_heard
                && !self.holds_any(host.id)
        });
        gone.map(|host| {
            self.finding(
                Subject::Host(host.id),
                Cause::HostGone(host.id),
                Level::Note,
            )
        })
    }

    /// Returns `true` if a host cannot delete a copy, because that hangs in a command.
    fn runs_dropped_log(&self, report: &Report) -> bool {
        report.copies.iter().any(|(id, copy)| {
            *copy.pace() == Pace::Stalled(Stall::Hangs)
                && (LogId::new(1)..=self.catalog.last_log).contains(&id.log)
                && !self.catalog.logs.contains_key(&id.log)
        })
    }

    /// Returns the reason for which a host does not follow the catalog. No goal shows that for a
    /// host without a vote.
    fn lack_of_catalog(&self, report: &Report) -> Option<Cause> {
        let host = report.id;
        if !self.has_keepers {
            return None;
        } else if self.heard.is_in_crash_loop(host, CopyId::CATALOG) {
            return Some(Cause::Copy(host, Trouble::CrashLoop));
        } else if self.heard.is_deaf(host) {
            return Some(Cause::Copy(host, Trouble::Deaf));
        }
        let leader = self.leader(CopyId::CATALOG, &self.own_log)?;
        self.heard
            .misses(host, leader)
            .then_some(Cause::CutOffFromCatalog { host, leader })
    }

    /// Returns each refusal once, with the hosts that report it.
    fn refusals(&self) -> impl Iterator<Item = Cause> {
        let mut reporters = BTreeMap::<_, Vec<_>>::new();
        for report in self.heard.reports() {
            for why in &report.details.refusals {
                reporters.entry(why.clone()).or_default().push(report.id);
            }
        }
        reporters.into_iter().map(|(why, hosts)| Cause::Refusal {
            hosts: Hosts(hosts),
            why,
        })
    }
}

/// Says whether the disk or the memory of a host is full.
fn lack_of_room(report: &Report) -> Vec<Cause> {
    if !report.is_full {
        return Vec::new();
    }
    let told = |trouble| {
        let mut copies = report.copies.values();
        copies
            .any(|copy| copy.notes.troubles.0.contains(&trouble))
            .then_some(Cause::Copy(report.id, trouble))
    };
    let disk = told(Trouble::DiskExhausted).or_else(|| told(Trouble::DiskFull));
    match [disk, told(Trouble::MemoryFull)] {
        [None, None] => vec![Cause::Full(report.id)],
        causes => causes.into_iter().flatten().collect(),
    }
}
