//! Differences between the programs and the settings of the hosts.

use std::collections::BTreeMap;

use quorate_core::{NodeId, ReadLevel};

use super::{Cause, Hosts, KindHealth, View};
use crate::catalog::{CopyId, Log, LogId};
use crate::report::{CopyReport, Report};

impl Report {
    /// Returns `true` if its program has a kind of machine, but not this version of it.
    pub(crate) fn lacks_version(&self, kind: &str, version: u16) -> bool {
        let own = self.details.versions.get(kind);
        self.kinds.contains(kind) && own.copied().unwrap_or(0) < version
    }
}

impl View<'_> {
    /// Returns the hosts that keep a version from coming into force. A silent host may return with
    /// any program.
    pub(crate) fn hosts_without(&self, kind: &str, version: u16) -> Vec<NodeId> {
        let lacks = |host: &NodeId| {
            let report = self.heard.report(*host);
            report.is_none_or(|report| report.lacks_version(kind, version))
        };
        self.catalog
            .members()
            .map(|(host, _)| host)
            .filter(lacks)
            .collect()
    }

    /// Returns the kinds that any running host knows.
    pub(super) fn kinds(&self) -> Vec<KindHealth> {
        let mut latest = BTreeMap::<_, u16>::new();
        for report in self.heard.reports() {
            for (kind, version) in &report.details.versions {
                let known = latest.entry(kind).or_default();
                *known = (*known).max(*version);
            }
        }
        let describe = |(kind, latest): (&String, u16)| {
            let version = self.catalog.version_of(kind).max(1);
            // An empty host knows no member.
            let is_due = latest > version
                && !self.is_empty_host
                && self.hosts_without(kind, latest).is_empty();
            KindHealth {
                name: kind.clone(),
                version,
                latest_version: latest,
                switch_due: is_due.then_some(latest),
            }
        };
        latest.into_iter().map(describe).collect()
    }

    /// Names the running hosts that lack a version which is in force.
    pub(super) fn outdated_programs(&self) -> impl Iterator<Item = Cause> {
        self.catalog.versions.iter().filter_map(|(kind, versions)| {
            let version = versions.in_force;
            let mut hosts = self.hosts_without(kind, version);
            hosts.retain(|host| self.heard.report(*host).is_some());
            Some(Cause::OutdatedProgram {
                kind: kind.clone(),
                version,
                hosts: Hosts::some(hosts)?,
            })
        })
    }

    /// Names the former versions that this program has, and that no copy needs.
    fn unneeded_versions(&self) -> impl Iterator<Item = Cause> {
        let keep = self.settings.archive.map_or_default(|archive| archive.keep);
        let formers = self.settings.former_versions.iter();
        formers.filter_map(move |(kind, former)| {
            let named = self.catalog.named_version_of(kind);
            let mut logs = self.catalog.all_logs().filter(|(_, log)| log.kind == *kind);
            let is_unneeded = named > *former
                && self.hosts_without(kind, named).is_empty()
                && logs.all(|(id, log)| self.keeps_nothing_before(named, id, log));
            is_unneeded.then(|| Cause::FormerUnneeded {
                kind: kind.clone(),
                version: *former,
                archived_hours: keep.as_secs().div_ceil(3600),
            })
        })
    }

    /// Returns `true` if no copy of a log keeps anything from before `version`. A copy that is not
    /// live cannot tell.
    fn keeps_nothing_before(&self, version: u16, id: LogId, log: &Log) -> bool {
        let id = CopyId::new(id, log.birth);
        let mut has_switched = false;
        for (host, _) in self.catalog.members() {
            if !self.catalog.is_on(log, host) {
                continue;
            }
            let report = self.heard.report(host);
            let has_hint = report.is_some_and(|report| report.details.hints.contains_key(&id));
            if has_hint || !self.heard.is_live(host, id) {
                return false;
            }
            let lead = self.heard.copy(host, id).and_then(CopyReport::lead);
            has_switched |= lead.is_some_and(|lead| lead.version >= version);
        }
        has_switched
    }

    /// Returns advice that leaves the cluster ok, because all of it is usual in a rolling update.
    pub(super) fn notes_on_programs(&self) -> Vec<Cause> {
        let mut notes = Vec::from_iter(self.unneeded_versions());
        for (kind, versions) in &self.catalog.versions {
            let version = versions.wanted;
            if version > versions.in_force
                && let Some(hosts) = Hosts::some(self.hosts_without(kind, version))
            {
                notes.push(Cause::SwitchWaits {
                    kind: kind.clone(),
                    version,
                    hosts,
                });
            }
        }
        let mut timings = BTreeMap::<_, Vec<_>>::new();
        let mut without_leases = Vec::new();
        for report in self.heard.reports() {
            if let Some(timing) = report.details.timing {
                timings.entry(timing).or_default().push(report.id);
                without_leases.extend(timing.lease_drift_ppm.is_none().then_some(report.id));
            }
        }
        if timings.len() > 1 {
            let each = timings
                .into_iter()
                .map(|(timing, hosts)| format!("{timing} on {}", Hosts(hosts)));
            let each = each.collect::<Vec<_>>().join("; ");
            notes.push(Cause::SettingsDiffer(each));
        }
        let mut logs = self.catalog.all_logs();
        if let Some((_, log)) = logs.find(|(_, log)| log.policy.read_level == ReadLevel::Lease)
            && let Some(hosts) = Hosts::some(without_leases)
        {
            notes.push(Cause::NoLeases {
                log: log.name.clone(),
                hosts,
            });
        }
        notes
    }
}
