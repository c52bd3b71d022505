//! Health of a cluster: one function of the catalog and of what the hosts report.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Write};

use quorate_core::parts::CollectTree;
use quorate_core::{NodeId, Policy, TypedStateMachine};

use super::View;
use super::programs::list;
use super::standing::CopyHealth;
use crate::catalog::{ChangeState, CopyId, HostState, Log, LogId, sorted};
use crate::planner::{Goal, Need, Plan, UnmetGoal};
use crate::report::{Condition, Report};

/// Health of a cluster, as one host sees it. It needs no quorum, and is up to 3 s old.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Health {
    /// The log of the catalog. Its hosts are its voters.
    pub catalog: LogHealth,
    /// All other logs, oldest first.
    pub logs: Vec<LogHealth>,
    /// Hosts that are not removed.
    pub hosts: Vec<HostHealth>,
    /// Troubles that concern no single log, such as a host that waits to be added.
    pub problems: Vec<String>,
    /// Advice that leaves the cluster ok.
    pub notes: Vec<String>,
}

/// Health of one log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct LogHealth {
    /// Its number.
    pub id: LogId,
    /// Its name.
    pub name: String,
    /// `true` if it takes writes, or refuses them only for a full disk or memory.
    pub serves: bool,
    /// Host that leads it.
    pub leader: Option<NodeId>,
    /// Its hosts.
    pub hosts: Vec<NodeId>,
    /// Number of the copies on those hosts that are [live](crate::Standing::Live).
    pub live_copies: usize,
    /// Number of the copies that are not live, but may have the data, as on a host that starts.
    pub waiting_copies: usize,
    /// Wanted number of copies.
    pub wanted_copies: usize,
    /// Number of the zones with a live copy.
    pub zones: usize,
    /// Size of its largest copy, in MiB.
    pub mebibytes: u64,
    /// Hint of the program, from a live copy.
    #[doc(hidden)]
    pub hint: Option<u32>,
    /// `true` from the beginning of a change until its former hosts have left.
    pub is_changing: bool,
    /// Goals that are not met.
    pub unmet: Vec<UnmetGoal>,
    /// Its policy.
    pub policy: Policy,
    /// Its copies, also those that come or leave in a move, in the order of their hosts.
    pub copies: Vec<CopyHealth>,
    /// Hosts of its read copies, which are among the [`Self::copies`].
    pub readers: Vec<NodeId>,
    /// Its hosts after the move that is under way. Empty without one.
    pub moving_to: Vec<NodeId>,
    /// Part of that move that is done, in percent.
    pub percent: u8,
    /// `true` if so many copies have lost their data that only a rescue helps.
    #[doc(hidden)]
    pub has_lost_quorum: bool,
    /// Its voters, and during a joint change also the former ones.
    pub(super) voters: Vec<Vec<NodeId>>,
}

/// Health of one host.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct HostHealth {
    /// Its id.
    pub id: NodeId,
    /// Its zone.
    pub zone: String,
    /// Its state in the catalog.
    pub state: HostState,
    /// `true` unless it has been silent for 3 s.
    pub is_heard: bool,
    /// Number of the logs that it serves.
    pub copies: usize,
    /// `true` while it passes its leads on before a planned stop.
    pub is_stopping: bool,
    /// Hosts that it hears directly.
    pub(super) hears: BTreeSet<NodeId>,
}

impl Health {
    pub(crate) fn of(view: &View<'_>) -> Self {
        let (catalog, mut orders) = (view.catalog, Vec::new());
        let plan = Plan::new(view, &mut orders);
        let log =
            |(id, log): (LogId, &Log)| LogHealth::of(view, &plan, CopyId::new(id, log.birth), log);
        let host = |(id, host): (NodeId, &crate::HostEntry)| HostHealth {
            id,
            zone: host.record.zone.clone(),
            state: host.state,
            is_heard: view.heard.report(id).is_some(),
            is_stopping: view.heard.report(id).is_some_and(Report::is_stopping),
            hears: view
                .heard
                .report(id)
                .map(|report| report.hears.clone())
                .unwrap_or_default(),
            copies: catalog
                .all_logs()
                .filter(|(_, log)| log.hosts.contains(&id) || log.readers.contains(&id))
                .count(),
        };
        let waiting = view.heard.reports().flat_map(|it| &it.waiting);
        let waiting = waiting.map(|(id, why)| format!("host {id} waits to be added: {why}"));
        let full = view.heard.reports().filter(|it| it.is_full);
        let full = full.map(|it| format!("the disk or the memory of host {} is full", it.id));
        let leader = view.leader(CopyId::CATALOG, &view.own_log);
        let cut_off = view.heard.reports().filter_map(|it| {
            let (id, leader) = (it.id, leader.filter(|leader| !it.hears.contains(leader))?);
            Some(format!(
                "host {id} does not hear host {leader}, which leads the catalog: it takes no orders"
            ))
        });
        let failed = view
            .heard
            .reports()
            .filter_map(|report| failed_catalog(view, report));
        let logs = catalog
            .all_logs()
            .filter(|it| !catalog.is_being_filled(it.0, it.1));
        Self {
            catalog: log((LogId::CATALOG, &view.own_log)),
            logs: logs.map(log).collect(),
            hosts: catalog.members().map(host).collect(),
            notes: catalog
                .note_on_single_copies()
                .into_iter()
                .chain(view.notes_on_programs())
                .collect(),
            problems: waiting
                .chain(refusals(view))
                .chain(full)
                .chain(cut_off)
                .chain(failed)
                .chain(view.outdated_programs())
                .collect_tree::<BTreeSet<_>>()
                .into_iter()
                .collect(),
        }
    }

    /// Returns `true` if all goals are met, so that nothing moves.
    pub fn is_ok(&self) -> bool {
        self.problems.is_empty() && self.all().all(|log| log.unmet.is_empty())
    }

    /// Returns `true` if all goals are met, apart from the preferred leaders. A host that was slow
    /// may get the lead back only after minutes.
    pub fn is_settled(&self) -> bool {
        let mut unmet = self.all().flat_map(|log| &log.unmet);
        self.problems.is_empty() && unmet.all(|it| it.goal == Goal::Leader)
    }

    /// Returns the health of the log with this name.
    pub fn log(&self, name: &str) -> Option<&LogHealth> {
        self.logs.iter().find(|log| log.name == name)
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &LogHealth> {
        [&self.catalog].into_iter().chain(&self.logs)
    }
}

/// Writes `ok`, or a line for each problem and each goal that is not met. Notes follow.
impl fmt::Display for Health {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let unmet = self.all().flat_map(|log| {
            let name = log.title();
            log.unmet
                .iter()
                .map(move |it| format!("{name}, {}: {}", it.goal, it.why))
        });
        let lines: Vec<_> = self.problems.iter().cloned().chain(unmet).collect();
        f.write_str(&if lines.is_empty() {
            "ok".to_owned()
        } else {
            lines.join("\n")
        })?;
        self.notes
            .iter()
            .try_for_each(|note| write!(f, "\nnote: {note}"))
    }
}

impl LogHealth {
    /// Returns the reason for which it takes no writes.
    pub fn outage(&self) -> Option<&str> {
        let unmet = self
            .unmet
            .iter()
            .find(|unmet| unmet.goal == Goal::Service)?;
        Some(&unmet.why)
    }

    /// Returns the words by which a sentence names it.
    pub(super) fn title(&self) -> String {
        match self.id {
            LogId::CATALOG if self.name == super::first_log::NAME => self.name.clone(),
            LogId::CATALOG => "the catalog".to_owned(),
            _ => format!("log {:?}", self.name),
        }
    }

    fn of(view: &View<'_>, plan: &Plan<'_>, copy: CopyId, log: &Log) -> Self {
        let live = log.hosts.iter().filter(|it| view.heard.is_live(**it, copy));
        let zones: BTreeSet<_> = live.map(|it| view.catalog.zone_of(*it)).collect_tree();
        let voters = view.voters(copy, log);
        let others = voters.iter().flatten().chain(&log.readers);
        let hosts = sorted(view.hosts_of(log).chain(others.copied()));
        let copies: Vec<_> = hosts
            .into_iter()
            .map(|host| view.copy_health(host, copy, log))
            .collect();
        let outage = view.outage(plan, copy, log, &copies);
        let change = view.catalog.change_of(log).map(|(_, change)| change);
        let change = change.filter(|change| change.is_move());
        let sizes = log.hosts.iter().filter_map(|it| view.heard.copy(*it, copy));
        let waits = |report: &&Report| match report.copies.get(&copy).map(|it| &it.condition) {
            Some(Condition::Whole) => !view.heard.is_live(report.id, copy),
            Some(Condition::Closed) => true,
            Some(Condition::Failed { .. }) if report.is_full => true,
            _ => !report.is_confirmed,
        };
        let reports = log.hosts.iter().filter_map(|it| view.heard.report(*it));
        let mut this = Self {
            id: copy.log,
            name: log.name.clone(),
            serves: outage.is_none(),
            leader: view.lead(copy, log).map(|(host, _)| host),
            hosts: log.hosts.clone(),
            live_copies: view.live(copy, log),
            waiting_copies: reports.filter(waits).count(),
            wanted_copies: log.copies.into(),
            zones: zones.len(),
            mebibytes: sizes.map(|it| it.mebibytes).max().unwrap_or(0),
            hint: view.hint(copy, log),
            is_changing: log.change.is_some() || !log.leaving.is_empty(),
            has_lost_quorum: outage.as_ref().is_some_and(|outage| outage.needs_rescue),
            unmet: Vec::from_iter(outage.map(|outage| Goal::Service.unmet(outage.why))),
            policy: log.policy,
            readers: log.readers.clone(),
            copies,
            moving_to: change
                .map(|change| change.hosts.clone())
                .unwrap_or_default(),
            percent: change.map_or(0, |change| percent(&change.state)),
            voters,
        };
        this.add_unmet_goals(view, plan, copy, log);
        this
    }

    /// Adds the goals that it misses beside its service.
    fn add_unmet_goals(&mut self, view: &View<'_>, plan: &Plan<'_>, copy: CopyId, log: &Log) {
        if log.history.is_some() {
            self.unmet.extend(placement(view, plan, copy, log));
        }
        if let Some(unmet) = state_of_machine(view, copy, log) {
            // Each goal is one series of the metrics.
            self.unmet.retain(|other| other.goal != unmet.goal);
            self.unmet.push(unmet);
        }
        if let Need::Move { unmet, .. } | Need::Wait(unmet) =
            view.need_of_readers(copy, log, plan.loads())
        {
            self.unmet.push(unmet);
        }
        self.unmet
            .extend(lacking_policy(view, copy, log).map(|why| Goal::Policy.unmet(why)));
        let preferred = log
            .leader
            .filter(|_| view.catalog.is_managed && self.unmet.is_empty());
        if let Some(host) = preferred.filter(|it| Some(*it) != self.leader) {
            let why =
                format!("host {host} should lead, and does so once it is as fit as the leader");
            self.unmet.push(Goal::Leader.unmet(why));
        }
    }
}

/// Returns the reason for which a log does not run with the policy that was last set.
fn lacking_policy(view: &View<'_>, copy: CopyId, log: &Log) -> Option<String> {
    if let Some(wanted) = log.wanted_policy {
        return Some(match view.sealer(copy, log) {
            Err(why) if !view.catalog.is_sealing(log) => {
                format!("it has to get the policy {wanted}, but {why}")
            }
            Ok(_) if !view.catalog.is_sealing(log) && view.room_for_seals() == 0 => {
                format!("it has to get the policy {wanted}, but waits for the logs that are sealed")
            }
            _ => format!("it is changing to the policy {wanted}"),
        });
    }
    let lead = view.lead(copy, log)?.1?;
    let is_former = log
        .generation
        .as_ref()
        .is_some_and(|latest| lead.epoch < latest.epoch);
    (is_former || log.lacks_mode(lead.mode))
        .then(|| format!("its leader has yet to change to {}", log.policy))
}

/// Returns the goal that the state machines of a log miss, as far as its leader knows.
fn state_of_machine(view: &View<'_>, copy: CopyId, log: &Log) -> Option<UnmetGoal> {
    let lead = view.lead(copy, log)?.1?;
    if let Some(since) = lead.undecided_since {
        return Some(Goal::Copies.unmet(format!("their states differ since log index {since}, and no majority agrees on one: start all its \
             hosts. If they run, make `apply` deterministic, and restore the log from a backup")));
    }
    let version = view.catalog.version_of(&log.kind);
    (lead.version < version)
        .then(|| Goal::Version.unmet(format!("it has yet to switch to version {version}")))
}

/// Returns the problem of a host whose copy of the catalog has failed, or keeps crashing. No goal
/// shows that for a host without a vote.
fn failed_catalog(view: &View<'_>, report: &Report) -> Option<String> {
    let host = report.id;
    match &report.copies.get(&CopyId::CATALOG)?.condition {
        Condition::Failed { .. } if report.catalog_version() < view.catalog.version_in_force() => {
            Some(format!(
                "host {host} cannot read the catalog: update Quorate on it"
            ))
        }
        Condition::Failed { why, .. } if !report.is_full => Some(format!(
            "the catalog has failed on host {host}: {why}. If its directory is damaged or an \
             older copy, start it on an empty one"
        )),
        _ if view.heard.is_in_crash_loop(host, CopyId::CATALOG) => {
            Some(format!("host {host} is in a crash loop: see its log"))
        }
        _ => None,
    }
}

const fn percent(state: &ChangeState) -> u8 {
    match state {
        ChangeState::Running { percent, .. } => *percent,
        _ => 0,
    }
}

/// Returns the goal that the hosts of a log miss.
fn placement(view: &View<'_>, plan: &Plan<'_>, copy: CopyId, log: &Log) -> Option<UnmetGoal> {
    let unmet = match view.need(copy, log, plan.loads(), &[].into()) {
        Need::Move { mut unmet, .. } => {
            unmet.why += ": the cluster moves the log when its turn comes";
            Some(unmet)
        }
        Need::Wait(unmet) => Some(unmet),
        Need::Nothing => None,
    };
    let last = view
        .catalog
        .changes
        .get(&log.change.unwrap_or(log.placed))
        .filter(|it| it.is_move());
    match (unmet, last.map(|it| (&it.state, it))) {
        (unmet, Some((state, change))) if change.is_open() => {
            let percent = percent(state);
            let hosts: Vec<_> = change.hosts.iter().map(ToString::to_string).collect();
            let mut why = format!(
                "{}: it moves to hosts {}, {percent} % done",
                change.why,
                hosts.join(" ")
            );
            let lead = view.lead(copy, log).and_then(|(_, lead)| lead);
            if let Some(host) = lead.and_then(|lead| lead.slows_writes_for) {
                let _ = write!(
                    why,
                    ". Writes are slowed down until host {host} has caught up"
                );
            }
            Some(unmet.map_or(Goal::Balance, |it| it.goal).unmet(why))
        }
        (Some(mut unmet), Some((ChangeState::Undone(why), _))) => {
            let _ = write!(unmet.why, ". The last move was undone: {why}");
            Some(unmet)
        }
        (None, _) => {
            let host = log.leaving.first()?;
            let is_drained = view.catalog.state_of(*host) != HostState::Active;
            let goal = if is_drained { Goal::Drain } else { Goal::Hosts };
            Some(goal.unmet(format!("host {host} is leaving it")))
        }
        (unmet, _) => unmet,
    }
}

/// Returns each refusal once, behind the hosts that report it.
fn refusals(view: &View<'_>) -> Vec<String> {
    let mut reporters = BTreeMap::<_, Vec<_>>::new();
    for report in view.heard.reports() {
        for why in report.details.iter().flat_map(|details| &details.refusals) {
            reporters.entry(why).or_default().push(report.id);
        }
    }
    let line = |(why, hosts): (_, Vec<_>)| Some(format!("on {}: {why}", list(&hosts)?));
    reporters.into_iter().filter_map(line).collect()
}
