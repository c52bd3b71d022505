//! The one view of a cluster: a pure function of the catalog, the reports and the clock.
//!
//! The planner reads a [`View`]. Routing, status, metrics and probes read its result, a [`Health`].
//!
//! | file | decides |
//! |---|---|
//! | `thresholds.rs` | after which time something counts as down |
//! | `judge.rs`, `log_findings.rs` | the findings of the cluster, and those of each log |
//! | `blame.rs` | whether a fault is that of a copy or of its log |
//! | `words.rs` | the words and the next steps for each cause |
//! | `step.rs` | the plain words for each step |
//! | `wording.rs` | how a front end brings its own words for a step |
//! | `sentences.rs` | the problems, notes and unmet goals, which repeat the findings as text |
//! | `json.rs` | the serialized form of the health |
//! | `standing.rs` | whether a copy is live, catching up, stalled or silent |
//! | `service.rs` | whether a log takes writes |
//! | `transition.rs` | whether a log that takes none is only new, or between two leaders |
//! | `stop.rs` | whether a host may stop |
//! | `readiness.rs` | whether a host is back |
//! | `availability.rs` | where the requests for a log go |
//! | `programs.rs` | which hosts lack a version, or have other settings |
//! | `first_log.rs` | the reports of a server whose cluster has no catalog |

mod availability;
mod blame;
mod finding;
mod first_log;
mod health;
pub(crate) mod json;
mod judge;
mod log_findings;
mod programs;
mod readiness;
mod sentences;
mod service;
mod standing;
mod step;
mod stop;
#[cfg(test)]
mod tests;
pub(crate) mod thresholds;
mod transition;
mod wording;
mod words;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_core::{Instant, NodeId};

pub use self::availability::{Availability, LocalLog, Service, ServiceTracker};
pub(crate) use self::blame::Blame;
pub(crate) use self::finding::Unmet;
pub use self::finding::{Cause, Finding, Hosts, Level, Loss, Remedy, Subject};
pub use self::first_log::{FirstLog, FirstLogTracker, MemberReport};
pub use self::health::{Health, HostHealth, KindHealth, LogHealth};
pub(crate) use self::judge::Former;
pub use self::readiness::{CopyReadiness, Excuse, Recovery};
pub use self::standing::CopyHealth;
pub use self::step::{NONE_RUNS, Step};
use self::thresholds::SILENCE;
pub(crate) use self::transition::Previous;
pub use self::wording::{CommandLine, Wording};
use crate::catalog::{Catalog, CopyId, HostState, Log, LogId};
use crate::heard::Heard;
use crate::report::{Condition, Report, Standing};
use crate::settings::Settings;

/// A number for each host, such as the size of its copies in MiB.
pub(crate) type Loads = BTreeMap<NodeId, u64>;
/// Number of the failed attempts to give each host a copy of one log.
pub(crate) type Failures = BTreeMap<NodeId, u64>;

/// State of a cluster, as one host sees it.
pub(crate) struct View<'a> {
    pub(crate) catalog: &'a Catalog,
    pub(crate) heard: &'a Heard,
    pub(crate) settings: &'a Settings,
    /// The log of the catalog, described like any other.
    pub(crate) own_log: Log,
    /// Time at which the planner, or else the keeper, has begun.
    pub(crate) since: Instant,
    /// Time before which no silence counts: hosts that were cut off together come back one by one.
    pub(crate) braked_at: Instant,
    /// Hosts that hold copies or votes.
    holders: BTreeSet<NodeId>,
    /// Number of those that are silent or stalled.
    pub(crate) down_holders: usize,
    /// Logs that others are about to replace.
    replaced: BTreeSet<LogId>,
    /// `false` if the reports are those of the members of a first log, so that nothing is planned.
    has_keepers: bool,
    /// `true` while this host has no catalog.
    pub(crate) is_empty_host: bool,
    /// Reason for which this host has no confirmed catalog.
    pub(crate) waits_for: Option<&'a Cause>,
    /// Addresses of the hosts that call this one, and are no members.
    pub(crate) outsiders: BTreeMap<NodeId, &'a str>,
    /// Hosts whose reports this one refuses, because their release is too old.
    pub(crate) too_old: Vec<NodeId>,
    /// Last health of this host. Without one, each outage counts at once.
    pub(crate) previous: Option<Previous<'a>>,
}

impl<'a> View<'a> {
    pub(crate) fn new(
        catalog: &'a Catalog,
        voters: Vec<NodeId>,
        heard: &'a Heard,
        settings: &'a Settings,
        since: Instant,
    ) -> Self {
        let mut holders: BTreeSet<_> = voters.iter().copied().collect();
        let mut replaced = BTreeSet::new();
        for (_, log) in catalog.all_logs() {
            replaced.extend(log.replaces);
            holders.extend(
                log.hosts
                    .iter()
                    .chain(&log.readers)
                    .chain(&log.leaving)
                    .chain(catalog.next_hosts(log)),
            );
        }
        let own_log = Log {
            name: "catalog".to_owned(),
            copies: wanted_voters(catalog, &voters, settings),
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
            down_holders: holders.iter().filter(|host| heard.is_down(**host)).count(),
            holders,
            replaced,
            has_keepers: true,
            is_empty_host: false,
            waits_for: None,
            outsiders: BTreeMap::new(),
            too_old: Vec::new(),
            previous: None,
        }
    }

    /// Returns the view of the same hosts with another catalog.
    pub(crate) fn with<'b>(&self, catalog: &'b Catalog) -> View<'b>
    where
        'a: 'b,
    {
        let voters = self.own_log.hosts.clone();
        View::new(catalog, voters, self.heard, self.settings, self.since)
    }

    pub(crate) const fn now(&self) -> Instant {
        self.heard.now
    }

    pub(crate) fn holds_any(&self, host: NodeId) -> bool {
        self.holders.contains(&host)
    }

    /// Returns `true` if so many hosts are silent or stalled that a common cause is likelier than
    /// their death: a cut link, or a faulty release.
    pub(crate) fn is_braked(&self) -> bool {
        self.down_holders >= 2 && 3 * self.down_holders >= self.holders.len()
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

    /// Returns `true` if a copy is stalled or silent, and has been so for long enough to be replaced.
    pub(crate) fn is_overdue(&self, host: NodeId, copy: CopyId) -> bool {
        let downtime = self
            .heard
            .downtime(host, copy)
            .min(self.now().since(self.braked_at));
        downtime >= self.settings.replace_after.max(SILENCE)
            && matches!(
                self.heard.standing(host, copy),
                Standing::Stalled | Standing::Silent
            )
    }

    /// Returns `true` if a host is active, runs and follows the catalog. It may be full.
    pub(crate) fn is_working(&self, host: NodeId) -> bool {
        let runs = |report: &Report| report.is_confirmed && !report.is_stopping();
        self.catalog.state_of(host) == HostState::Active
            && self.heard.report(host).is_some_and(runs)
            && !self.heard.is_behind(host)
            && !self.heard.is_deaf(host)
            && !self.heard.has_hung_disk(host)
            && !self.heard.is_in_crash_loop(host, CopyId::CATALOG)
    }

    pub(crate) fn is_full(&self, host: NodeId) -> bool {
        self.heard.report(host).is_some_and(|report| report.is_full)
    }

    /// Returns `true` if a host may get copies and leaderships.
    pub(crate) fn is_usable(&self, host: NodeId) -> bool {
        self.is_working(host) && !self.is_full(host)
    }

    /// Returns `true` if an active host runs, and is not usable only because it lacks the catalog.
    pub(crate) fn is_joining(&self, host: NodeId) -> bool {
        !self.is_usable(host) && self.heard.report(host).is_some_and(|it| !it.is_full)
    }

    /// Returns `true` if a host is usable, and its program knows the state machine of a log.
    pub(crate) fn can_take(&self, host: NodeId, log: &Log) -> bool {
        let version = self.catalog.version_of(&log.kind);
        let knows = |report: &Report| {
            log.kind.is_empty()
                || (report.kinds.contains(&log.kind) && !report.lacks_version(&log.kind, version))
        };
        self.is_usable(host) && self.heard.report(host).is_some_and(knows)
    }

    /// Returns the number of the hosts of a log whose copies are live.
    pub(crate) fn live(&self, copy: CopyId, log: &Log) -> usize {
        let is_live = |host: &&NodeId| self.heard.standing(**host, copy) == Standing::Live;
        log.hosts.iter().filter(is_live).count()
    }

    /// Returns the hosts of a log, with those that it moves to or has just left. Some may repeat.
    fn hosts_of<'b>(&'b self, log: &'b Log) -> impl Iterator<Item = NodeId> + 'b {
        let new = self
            .catalog
            .change_of(log)
            .map_or(&[][..], |(_, change)| &change.hosts);
        log.hosts.iter().chain(new).chain(&log.leaving).copied()
    }

    /// Returns a host that says that it leads a log, and can move it.
    pub(crate) fn leader(&self, copy: CopyId, log: &Log) -> Option<NodeId> {
        // A primary that was replaced may still lead its own epoch.
        let leading = self.hosts_of(log).filter_map(|host| {
            let report = self.heard.copy(host, copy).filter(|report| report.leads)?;
            Some((host, report.lead().map(|lead| lead.epoch)))
        });
        let latest = leading.min_by_key(|(_, epoch)| std::cmp::Reverse(*epoch));
        latest.map(|(host, _)| host)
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

    /// Returns the hint of the first live copy that gives one.
    pub(crate) fn hint(&self, copy: CopyId, log: &Log) -> Option<u32> {
        log.hosts.iter().find_map(|host| {
            let hint = *self.heard.report(*host)?.details.hints.get(&copy)?;
            self.heard.is_live(*host, copy).then_some(hint)
        })
    }

    /// Returns the size of the copies on each host once the open changes are done, in MiB.
    pub(crate) fn loads(&self) -> Loads {
        let mut loads: Loads = self.catalog.members().map(|(id, _)| (id, 0)).collect();
        for (id, log) in self.catalog.all_logs() {
            let size = self.size(CopyId::new(id, log.birth), log);
            for host in self.catalog.next_hosts(log).iter().chain(&log.readers) {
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
        let misses = |one, other| self.heard.misses(one, other);
        let running = hosts.iter().filter(|it| self.heard.report(**it).is_some());
        running
            .filter(|it| misses(host, **it) || misses(**it, host))
            .count()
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

    /// Checks that the log which this one is to replace cannot go on afterwards. Hosts that have
    /// heard of the new log stop serving the former one if they are cut off.
    pub(crate) fn check_replacement(&self, id: LogId, log: &Log) -> Result<(), String> {
        let former = log.replaces.and_then(|id| self.catalog.logs.get(&id));
        let knows = |report: &Report| report.details.last_log >= id;
        let is_heard = |host| self.heard.report(host).is_some_and(knows);
        former.map_or(Ok(()), |former| {
            self.catalog.check_replaceable(former, is_heard)
        })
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
        (is_there && log.history.is_some() && log.change == self.catalog.switch_of(log))
            .then_some(next)
    }
}

/// Returns the number of voters that the catalog should have, which has these at present.
fn wanted_voters(catalog: &Catalog, voters: &[NodeId], settings: &Settings) -> u8 {
    // Founders that the catalog has yet to learn of keep their votes.
    let unknown = voters
        .iter()
        .filter(|id| !catalog.hosts.contains_key(id))
        .count();
    let hosts = catalog.active().count() + unknown;
    let kept = if settings.is_embedded {
        voters.len()
    } else {
        0
    };
    let wanted = hosts.clamp(1, kept.max(catalog.voters.into()));
    // Two voters stop if either does, so one is better.
    if wanted == 2 && catalog.voters != 2 && voters.len() == 1 {
        return 1;
    }
    wanted as u8
}
