//! Latest reports of the hosts, with their ages.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use quorate_core::{Instant, NodeId};

use crate::catalog::CopyId;
use crate::report::{Condition, CopyReport, Report};

/// Time without a report after which a host is silent.
pub(crate) const SILENCE: Duration = Duration::from_secs(3);
/// Time without a direct report after which a host asks the voters to pass them on.
const DIRECT: Duration = Duration::from_millis(1500);
/// Largest number of hosts whose reports are kept.
const HOSTS_MAX: usize = 256;

/// Knowledge of one host about the others, and about itself.
#[derive(Debug)]
pub(crate) struct Heard {
    /// Time of the present turn.
    pub(crate) now: Instant,
    /// Time from which on this host has listened without a break.
    began: Instant,
    hosts: BTreeMap<NodeId, Entry>,
}

#[derive(Debug)]
struct Entry {
    number: u64,
    report: Arc<Report>,
    at: Instant,
    direct_at: Option<Instant>,
    /// Serial number that its catalog has yet to reach, and since when.
    lacks: Option<(u64, Instant)>,
}

impl Heard {
    pub(crate) const fn new(now: Instant) -> Self {
        Self {
            now,
            began: now,
            hosts: BTreeMap::new(),
        }
    }

    /// Begins a turn, in which the own catalog has this serial number.
    pub(crate) fn advance(&mut self, now: Instant, serial: u64) {
        if now.since(self.now) >= SILENCE {
            // This process has stood still, which says nothing about the others.
            self.began = now;
        }
        self.now = now;
        for entry in self.hosts.values_mut() {
            entry.lacks.take_if(|it| it.0 <= entry.report.serial);
            if entry.report.serial < serial {
                entry.lacks.get_or_insert((serial, now));
            }
        }
    }

    /// Keeps a report, unless a later one has overtaken it.
    pub(crate) fn note(&mut self, now: Instant, number: u64, report: Arc<Report>, is_direct: bool) {
        if self.hosts.len() >= HOSTS_MAX {
            self.hosts.retain(|_, it| now.since(it.at) < SILENCE);
        }
        let known = self.hosts.get(&report.id);
        if known.is_none() && self.hosts.len() >= HOSTS_MAX {
            return;
        }
        let same_run = known.filter(|it| it.report.run == report.run);
        let direct_at = known.and_then(|it| it.direct_at);
        let mut entry = Entry {
            at: now,
            direct_at: is_direct.then_some(now).or(direct_at),
            lacks: same_run.and_then(|it| it.lacks),
            number,
            report,
        };
        if let Some(later) = same_run.filter(|it| it.number >= number) {
            (entry.number, entry.report) = (later.number, Arc::clone(&later.report));
        }
        self.hosts.insert(entry.report.id, entry);
    }

    /// Returns the report of a host that is not silent.
    pub(crate) fn report(&self, host: NodeId) -> Option<&Report> {
        let entry = self.hosts.get(&host)?;
        (self.now.since(entry.at) < SILENCE).then_some(&entry.report)
    }

    /// Returns the reports of all hosts that are not silent.
    pub(crate) fn reports(&self) -> impl Iterator<Item = &Report> + Clone {
        self.hosts.keys().filter_map(|id| self.report(*id))
    }

    /// Returns the state of a copy on a host that is not silent.
    pub(crate) fn copy(&self, host: NodeId, copy: CopyId) -> Option<&CopyReport> {
        self.report(host)?.copies.get(&copy)
    }

    /// Returns `true` if a host is not silent, and its copy counts.
    pub(crate) fn is_live(&self, host: NodeId, copy: CopyId) -> bool {
        let copy = self.copy(host, copy);
        copy.is_some_and(|it| it.condition == Condition::Whole)
    }

    /// Returns `true` if a host says that it has nothing of a log in memory. Silence is never loss.
    pub(crate) fn is_empty(&self, host: NodeId, copy: CopyId) -> bool {
        let has_data = |report: &Report| match report.copies.get(&copy).map(|it| &it.condition) {
            Some(Condition::Whole | Condition::Founded) => true,
            // It may only lack room for further entries.
            Some(Condition::Failed { .. }) => report.is_full,
            _ => false,
        };
        let report = self.report(host).filter(|it| it.is_confirmed);
        report.is_some_and(|it| !has_data(it))
    }

    /// Returns the host with the latest catalog, and the serial number of that.
    pub(crate) fn latest(&self) -> Option<(u64, NodeId)> {
        self.reports().map(|it| (it.serial, it.id)).max()
    }

    /// Returns the time since the last report of a host, as far as this one has listened.
    pub(crate) fn silent_for(&self, host: NodeId) -> Duration {
        let last = self.hosts.get(&host).map_or(self.began, |it| it.at);
        self.now.since(last.max(self.began))
    }

    /// Returns the hosts whose reports arrive directly.
    pub(crate) fn direct(&self) -> BTreeSet<NodeId> {
        let is_recent = |at| self.now.since(at) < DIRECT;
        let hosts = self.hosts.iter();
        let hosts = hosts.filter(|(_, entry)| entry.direct_at.is_some_and(is_recent));
        hosts.map(|(id, _)| *id).collect()
    }

    /// Returns `true` if a host runs, but the entries of the catalog do not reach it.
    pub(crate) fn is_behind(&self, host: NodeId) -> bool {
        let lacks = self.hosts.get(&host).and_then(|it| it.lacks);
        self.report(host).is_some() && lacks.is_some_and(|it| self.now.since(it.1) >= SILENCE)
    }
}
