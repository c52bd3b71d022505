//! Latest reports of the hosts, with their ages.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use quorate_core::{Instant, NodeId};

use crate::catalog::CopyId;
use crate::downtime::Downtime;
use crate::report::{Condition, CopyReport, Phase, Report, Standing};
use crate::trouble::Trouble;
use crate::view::thresholds::{LINK_CUT, SILENCE};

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
    news: News,
}

/// Changes in what is heard.
#[derive(Debug, Default)]
pub(crate) struct News {
    /// `true` if they may concern any log.
    pub(crate) of_hosts: bool,
    /// Copies whose reports differ, on any host.
    pub(crate) copies: BTreeSet<CopyId>,
    /// Copies whose leaders tell another commit index. No view depends on that.
    pub(crate) progressed: Vec<CopyId>,
}

impl News {
    /// Adds the differences between two reports of a host. Returns `true` if they are not equal.
    fn compare(&mut self, former: &Report, report: &Report) -> bool {
        let is_like = former.has_host_facts_of(report)
            && former.copies.keys().eq(report.copies.keys())
            // It has the troubles of its host.
            && former.copies.get(&CopyId::CATALOG) == report.copies.get(&CopyId::CATALOG);
        if !is_like {
            self.of_hosts = true;
            return true;
        }
        let mut differs = false;
        for ((id, copy), former) in report.copies.iter().zip(former.copies.values()) {
            if copy != former {
                self.copies.insert(*id);
                differs = true;
            } else if copy.commit_index() != former.commit_index() {
                self.progressed.push(*id);
            }
        }
        differs
    }
}

#[derive(Debug)]
struct Entry {
    number: u64,
    report: Arc<Report>,
    at: Instant,
    direct_at: Option<Instant>,
    /// Serial number that its catalog has yet to reach, and since when.
    lacks: Option<(u64, Instant)>,
    /// Hosts that are heard here, but not by this one, and since when.
    misses: BTreeMap<NodeId, Instant>,
    /// Random number of the run before that of the report.
    former_run: Option<u64>,
    downtime: Downtime,
}

impl Entry {
    fn is_heard(&self, now: Instant) -> bool {
        now.since(self.at) < SILENCE && self.report.phase() != Phase::Ended
    }

    /// Returns the hosts that run, and that it has long not heard.
    fn cut_hosts(&self, now: Instant) -> impl Iterator<Item = NodeId> {
        let lasting = self.misses.iter();
        let lasting = lasting.filter(move |(_, since)| now.since(**since) >= SILENCE);
        lasting.map(|(host, _)| *host)
    }

    /// Returns `true` if it sends reports, but gets none.
    fn is_deaf(&self, now: Instant) -> bool {
        let report = &self.report;
        self.cut_hosts(now).next().is_some() && report.hears.iter().all(|host| *host == report.id)
    }
}

impl Heard {
    pub(crate) const fn new(now: Instant) -> Self {
        Self {
            now,
            began: now,
            hosts: BTreeMap::new(),
            news: News {
                of_hosts: true,
                copies: BTreeSet::new(),
                progressed: Vec::new(),
            },
        }
    }

    /// Begins a turn, in which the own catalog has this serial number.
    pub(crate) fn advance(&mut self, now: Instant, serial: u64) {
        if now.since(self.now) >= SILENCE {
            // This process has stood still, which says nothing about the others.
            self.began = now;
        }
        let before = std::mem::replace(&mut self.now, now);
        // An empty host gets calls, which are no reports.
        let members = self.reports().filter(|report| report.cluster.is_some());
        let members: Vec<_> = members.map(|report| report.id).collect();
        for (id, entry) in &mut self.hosts {
            self.news.of_hosts |= entry.is_heard(before) != entry.is_heard(now);
            let cuts: Vec<_> = entry.cut_hosts(before).collect();
            let missed = members.iter().filter(|host| {
                *host != id && !entry.report.hears.contains(host) && members.contains(id)
            });
            let since = |host| entry.misses.get(host).map_or(now, |at| self.began.max(*at));
            entry.misses = missed.map(|host| (*host, since(host))).collect();
            self.news.of_hosts |= !entry.cut_hosts(now).eq(cuts);
            if entry.is_heard(now) {
                let time = now.since(before.max(self.began));
                entry.downtime.pass(time, &entry.report, entry.is_deaf(now));
            }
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
        let is_known = self.hosts.contains_key(&report.id);
        if !is_known && self.hosts.len() >= HOSTS_MAX {
            return;
        }
        let entry = self.hosts.entry(report.id).or_insert_with(|| Entry {
            number: 0,
            report: Arc::default(),
            at: now,
            direct_at: None,
            lacks: None,
            misses: BTreeMap::new(),
            former_run: None,
            downtime: Downtime::default(),
        });
        let has_restarted = entry.report.run != report.run;
        let absence = now.since(entry.at.max(self.began));
        if has_restarted || absence >= SILENCE {
            // The last report of a run can arrive after the first of the next, which is no further
            // crash.
            let was_unplanned = is_known && !entry.report.is_stopping();
            let has_crashed =
                has_restarted && was_unplanned && entry.former_run != Some(report.run);
            entry
                .downtime
                .on_return(&entry.report, absence, has_crashed);
        }
        self.news.of_hosts |= !entry.is_heard(self.now);
        entry.at = now;
        entry.direct_at = is_direct.then_some(now).or(entry.direct_at);
        if has_restarted {
            entry.lacks = None;
            entry.misses.clear();
            entry.former_run = Some(entry.report.run);
        } else if number <= entry.number {
            return;
        }
        if !Arc::ptr_eq(&entry.report, &report) && self.news.compare(&entry.report, &report) {
            entry.downtime.on_news(&report);
        }
        entry.number = number;
        entry.report = report;
    }

    /// Returns what has changed since the last call.
    pub(crate) fn take_news(&mut self) -> News {
        std::mem::take(&mut self.news)
    }

    /// Returns the copies that have lately been stalled or silent, on any host that is heard.
    pub(crate) fn troubled_copies(&self) -> impl Iterator<Item = CopyId> {
        let heard = self.hosts.values().filter(|entry| entry.is_heard(self.now));
        heard.flat_map(|entry| entry.downtime.copies())
    }

    /// Returns the report of a host that is not silent.
    pub(crate) fn report(&self, host: NodeId) -> Option<&Report> {
        let entry = self.hosts.get(&host)?;
        entry.is_heard(self.now).then_some(&entry.report)
    }

    /// Returns `true` if each host that is not silent was heard after this time.
    pub(crate) fn has_heard_all_after(&self, time: Instant) -> bool {
        self.hosts
            .values()
            .all(|entry| entry.at > time || !entry.is_heard(self.now))
    }

    /// Returns the reports of all hosts that are not silent.
    pub(crate) fn reports(&self) -> impl Iterator<Item = &Report> + Clone {
        self.hosts.keys().filter_map(|id| self.report(*id))
    }

    /// Returns the last report of each host, however old.
    pub(crate) fn last_reports(&self) -> impl Iterator<Item = &Report> {
        self.hosts.values().map(|entry| &*entry.report)
    }

    /// Returns the state of a copy on a host that is not silent.
    pub(crate) fn copy(&self, host: NodeId, copy: CopyId) -> Option<&CopyReport> {
        self.report(host)?.copies.get(&copy)
    }

    /// Returns what the latest leader of a log says about its archive.
    pub(crate) fn archived(&self, copy: CopyId) -> Option<crate::Archived> {
        let copies = self.reports().filter_map(|report| report.copies.get(&copy));
        let leaders = copies.filter_map(|copy| Some((copy.lead()?.epoch, copy.notes.archive.0)));
        leaders.max_by_key(|(epoch, _)| *epoch)?.1
    }

    /// Returns `true` if a copy votes and stores entries. It may be far behind in applying them.
    pub(crate) fn counts(&self, host: NodeId, copy: CopyId) -> bool {
        let copy = self.copy(host, copy).filter(|_| !self.is_deaf(host));
        copy.is_some_and(|copy| copy.condition == Condition::Whole && copy.stores())
    }

    pub(crate) fn is_live(&self, host: NodeId, copy: CopyId) -> bool {
        self.standing(host, copy) == Standing::Live
    }

    pub(crate) fn standing(&self, host: NodeId, copy: CopyId) -> Standing {
        match self.report(host) {
            None => Standing::Silent,
            Some(_) if self.is_in_crash_loop(host, copy) || self.is_deaf(host) => Standing::Stalled,
            Some(report) => report
                .copies
                .get(&copy)
                .map_or(Standing::CatchingUp, CopyReport::standing),
        }
    }

    /// Returns `true` if a host that runs does not hear `other` at present.
    pub(crate) fn misses(&self, host: NodeId, other: NodeId) -> bool {
        let report = self.report(host);
        host != other && report.is_some_and(|report| !report.hears.contains(&other))
    }

    /// Returns `true` if both hosts run, and the reports of `from` have long not reached `to`.
    pub(crate) fn is_cut(&self, from: NodeId, to: NodeId) -> bool {
        let entry = self.hosts.get(&to);
        entry.is_some_and(|entry| entry.cut_hosts(self.now).any(|host| host == from))
    }

    /// Returns `true` if a host is heard, but has long heard no other.
    pub(crate) fn is_deaf(&self, host: NodeId) -> bool {
        let entry = self.hosts.get(&host);
        entry.is_some_and(|entry| entry.is_deaf(self.now))
    }

    pub(crate) fn has_hung_disk(&self, host: NodeId) -> bool {
        let copy = self.copy(host, CopyId::CATALOG);
        copy.is_some_and(|copy| copy.notes.troubles.0.contains(&Trouble::DiskHangs))
    }

    pub(crate) fn is_in_crash_loop(&self, host: NodeId, copy: CopyId) -> bool {
        self.hosts
            .get(&host)
            .is_some_and(|entry| entry.downtime.is_in_crash_loop(copy))
    }

    /// Returns `true` if a host is silent, or most of its copies are stalled. One log that halts
    /// everywhere says nothing about its hosts.
    pub(crate) fn is_down(&self, host: NodeId) -> bool {
        self.report(host).is_none_or(|report| {
            let troubled = self.hosts[&host].downtime.copies();
            // The trouble of a deleted copy is remembered for a while.
            let troubled = troubled.filter(|copy| report.copies.contains_key(copy));
            let stalled = troubled.filter(|copy| self.standing(host, *copy) == Standing::Stalled);
            2 * stalled.count() > report.copies.len()
        })
    }

    /// Returns the time for which a copy has been stalled or silent since it was last stable.
    pub(crate) fn downtime(&self, host: NodeId, copy: CopyId) -> Duration {
        let past = self
            .hosts
            .get(&host)
            .map_or(Duration::ZERO, |entry| entry.downtime.of(copy));
        match self.report(host) {
            Some(_) => past,
            None => past + self.silent_for(host),
        }
    }

    /// Begins the downtime of all copies anew.
    pub(crate) fn forgive(&mut self) {
        for entry in self.hosts.values_mut() {
            entry.downtime.forgive();
        }
    }

    /// Returns `true` if two hosts hear each other directly.
    pub(crate) fn are_linked(&self, one: NodeId, other: NodeId) -> bool {
        let hears = |host, peer| {
            self.report(host)
                .is_some_and(|report| report.hears.contains(&peer))
        };
        one == other || (hears(one, other) && hears(other, one))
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
        let is_recent = |at| self.now.since(at) < LINK_CUT;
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
