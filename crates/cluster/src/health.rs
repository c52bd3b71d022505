//! Health of a cluster: one function of the catalog and of what the hosts report.

use std::collections::BTreeSet;
use std::fmt::{self, Write};

use quorate_core::{NodeId, WriteAck};

use crate::catalog::{ChangeState, CopyId, HostState, Log, LogId};
use crate::planner::{Goal, Need, Plan, Survey, UnmetGoal};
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
}

/// Health of one log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct LogHealth {
    /// Its number.
    pub id: LogId,
    /// Its name.
    pub name: String,
    /// `true` if it takes writes.
    pub serves: bool,
    /// Host that leads it.
    pub leader: Option<NodeId>,
    /// Its hosts.
    pub hosts: Vec<NodeId>,
    /// Number of the copies that run, have the data, and are not cut off from the leader.
    pub live_copies: usize,
    /// Number of the copies that do not count, but may have the data: their host starts, or is full.
    pub waiting_copies: usize,
    /// Wanted number of copies.
    pub wanted_copies: usize,
    /// Number of the zones with a live copy.
    pub zones: usize,
    /// Size of its largest copy, in MiB.
    pub mebibytes: u64,
    /// `true` from the beginning of a change until its former hosts have left.
    pub is_changing: bool,
    /// Goals that are not met.
    pub unmet: Vec<UnmetGoal>,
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
}

impl Health {
    pub(crate) fn of(survey: &Survey<'_>) -> Self {
        let (catalog, mut orders) = (survey.catalog, Vec::new());
        let plan = Plan::new(survey, &mut orders);
        let log = |(id, log): (LogId, &Log)| {
            LogHealth::of(survey, &plan, CopyId::new(id, log.birth), log)
        };
        let host = |(id, host): (NodeId, &crate::HostEntry)| HostHealth {
            id,
            zone: host.record.zone.clone(),
            state: host.state,
            is_heard: survey.heard.report(id).is_some(),
            copies: catalog
                .all_logs()
                .filter(|it| it.1.hosts.contains(&id))
                .count(),
        };
        let waiting = survey.heard.reports().flat_map(|it| &it.waiting);
        let waiting = waiting.map(|(id, why)| format!("host {id} waits to be added: {why}"));
        let full = survey.heard.reports().filter(|it| it.is_full);
        let full = full.map(|it| format!("the disk or the memory of host {} is full", it.id));
        let leader = survey.leader(CopyId::CATALOG, &survey.own_log);
        let cut_off = survey.heard.reports().filter_map(|it| {
            let (id, leader) = (it.id, leader.filter(|leader| !it.hears.contains(leader))?);
            Some(format!(
                "host {id} does not hear host {leader}, which leads the catalog: it takes no orders"
            ))
        });
        let logs = catalog
            .all_logs()
            .filter(|it| !catalog.is_being_filled(it.0, it.1));
        Self {
            catalog: log((LogId::CATALOG, &survey.own_log)),
            logs: logs.map(log).collect(),
            hosts: catalog.members().map(host).collect(),
            problems: waiting
                .chain(full)
                .chain(cut_off)
                .collect::<BTreeSet<_>>()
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

    fn all(&self) -> impl Iterator<Item = &LogHealth> {
        [&self.catalog].into_iter().chain(&self.logs)
    }

    /// Returns the health in the text format of Prometheus.
    pub fn metrics(&self) -> String {
        type Gauge<T> = (&'static str, &'static str, fn(&T) -> usize);
        let of_logs: [Gauge<LogHealth>; 5] = [
            ("serves", "1 if it takes writes", |it| it.serves.into()),
            ("live_copies", "Copies that run and have the data", |it| {
                it.live_copies
            }),
            ("wanted_copies", "Wanted copies", |it| it.wanted_copies),
            ("zones", "Zones with a live copy", |it| it.zones),
            ("unmet_goals", "Goals that are not met", |it| it.unmet.len()),
        ];
        let of_hosts: [Gauge<HostHealth>; 3] = [
            ("heard", "1 unless a host is silent", |it| {
                it.is_heard.into()
            }),
            ("active", "1 unless a host is drained", |it| {
                (it.state == HostState::Active).into()
            }),
            ("copies", "Logs that a host serves", |it| it.copies),
        ];
        let mut text = String::new();
        let mut gauge = |name: &str, help, rows: &mut dyn Iterator<Item = (String, usize)>| {
            let name = format!("quorate_cluster_{name}");
            let _ = writeln!(text, "# HELP {name} {help}\n# TYPE {name} gauge");
            for (labels, value) in rows {
                let _ = writeln!(text, "{name}{labels} {value}");
            }
        };
        let only = |value| std::iter::once((String::new(), value));
        gauge(
            "ok",
            "1 if all goals are met",
            &mut only(self.is_ok().into()),
        );
        gauge(
            "problems",
            "Troubles of no single log",
            &mut only(self.problems.len()),
        );
        for (name, help, value) in of_logs {
            gauge(
                &format!("catalog_{name}"),
                help,
                &mut only(value(&self.catalog)),
            );
            let row = |it: &LogHealth| (format!("{{log={}}}", quoted(&it.name)), value(it));
            gauge(&format!("log_{name}"), help, &mut self.logs.iter().map(row));
        }
        let goals = self.logs.iter().flat_map(|log| {
            let labels =
                |it: &UnmetGoal| format!("{{log={},goal=\"{}\"}}", quoted(&log.name), it.goal);
            log.unmet.iter().map(move |it| (labels(it), 1))
        });
        gauge("log_unmet_goal", "1 for each goal that is not met", &mut {
            goals
        });
        for (name, help, value) in of_hosts {
            let labels =
                |it: &HostHealth| format!("{{host=\"{}\",zone={}}}", it.id, quoted(&it.zone));
            let mut rows = self.hosts.iter().map(|it| (labels(it), value(it)));
            gauge(&format!("host_{name}"), help, &mut rows);
        }
        text
    }
}

/// Returns a name as the value of a label. It has no control characters.
fn quoted(name: &str) -> String {
    format!("\"{}\"", name.replace('\\', "\\\\").replace('"', "\\\""))
}

/// Writes `ok`, or a line for each problem and each goal that is not met.
impl fmt::Display for Health {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let unmet = self.all().flat_map(|log| {
            let name = match log.id {
                LogId::CATALOG => "the catalog".to_owned(),
                _ => format!("log {:?}", log.name),
            };
            log.unmet
                .iter()
                .map(move |it| format!("{name}, {}: {}", it.goal, it.why))
        });
        let lines: Vec<_> = self.problems.iter().cloned().chain(unmet).collect();
        f.write_str(&if lines.is_empty() {
            "ok".to_owned()
        } else {
            lines.join("\n")
        })
    }
}

impl LogHealth {
    fn of(survey: &Survey<'_>, plan: &Plan<'_>, copy: CopyId, log: &Log) -> Self {
        let live = log
            .hosts
            .iter()
            .filter(|it| survey.heard.is_live(**it, copy));
        let zones: BTreeSet<_> = live.map(|it| survey.catalog.zone_of(*it)).collect();
        let outage = outage(survey, plan, copy, log).map(|why| Goal::Service.unmet(why));
        let sizes = log
            .hosts
            .iter()
            .filter_map(|it| survey.heard.copy(*it, copy));
        let waits = |report: &&Report| match report.copies.get(&copy).map(|it| &it.condition) {
            Some(Condition::Whole) => false,
            Some(Condition::Closed) => true,
            Some(Condition::Failed { .. }) if report.is_full => true,
            _ => !report.is_confirmed,
        };
        let reports = log.hosts.iter().filter_map(|it| survey.heard.report(*it));
        let mut this = Self {
            id: copy.log,
            name: log.name.clone(),
            serves: outage.is_none(),
            leader: survey.leader(copy, log),
            hosts: log.hosts.clone(),
            live_copies: following(survey, copy, log),
            waiting_copies: reports.filter(waits).count(),
            wanted_copies: log.copies.into(),
            zones: zones.len(),
            mebibytes: sizes.map(|it| it.mebibytes).max().unwrap_or(0),
            is_changing: log.change.is_some() || !log.leaving.is_empty(),
            unmet: outage.into_iter().collect(),
        };
        if log.history.is_some() {
            this.unmet.extend(placement(survey, plan, copy, log));
        }
        let preferred = log
            .leader
            .filter(|_| survey.catalog.is_managed && this.unmet.is_empty());
        if let Some(host) = preferred.filter(|it| Some(*it) != this.leader) {
            let why =
                format!("host {host} should lead, and does so once it is as fit as the leader");
            this.unmet.push(Goal::Leader.unmet(why));
        }
        this
    }
}

/// Returns the number of the copies that count, without those that miss what their leader sends.
fn following(survey: &Survey<'_>, copy: CopyId, log: &Log) -> usize {
    let cut_off = survey.cut_off(copy, log).len();
    survey.live(copy, log).saturating_sub(cut_off)
}

/// Returns the reason for which a log takes no writes.
fn outage(survey: &Survey<'_>, plan: &Plan<'_>, copy: CopyId, log: &Log) -> Option<String> {
    let (live, all, policy) = (following(survey, copy, log), log.hosts.len(), log.policy);
    let needed = match policy.write_ack {
        WriteAck::None | WriteAck::One => 1,
        WriteAck::Quorum => all / 2 + 1,
        WriteAck::All => all,
    };
    // While it moves, other hosts than those in the catalog may be its voters.
    let is_moving = log.change.is_some() || !log.leaving.is_empty();
    let has_leader = survey.leader(copy, log).is_some();
    let copies = log
        .hosts
        .iter()
        .filter_map(|it| survey.heard.copy(*it, copy));
    let empty = || {
        copies
            .filter(|it| it.condition == Condition::CatchingUp)
            .count()
    };
    Some(if log.is_restoring {
        "it begins from a backup, and serves once a majority of its hosts has that".to_owned()
    } else if log.history.is_none() {
        let founders = survey.founders(log, plan, &[].into()).err();
        founders.unwrap_or_else(|| "it is being founded".to_owned())
    } else if has_leader && (live >= needed || (is_moving && live + 1 >= needed)) {
        return None;
    } else if live < needed && !has_leader && !log.is_in_memory() && all - empty() < needed {
        format!(
            "it needs {needed} live copies, and has {live}. Too many copies have lost data to catch \
             up: if that stays so, rescue the log"
        )
    } else if live < needed {
        // A copy that is held back may wait for something that only an operator can bring about.
        let held = |host: &NodeId| match &survey.heard.copy(*host, copy)?.condition {
            Condition::Held(why) => Some(format!(". The copy on host {host} is closed: {why}")),
            _ => None,
        };
        let held = log.hosts.iter().find_map(held).unwrap_or_default();
        format!("it needs {needed} live copies, and has {live}{held}")
    } else if policy.protocol.is_consensus()
        || (policy.write_ack == WriteAck::Quorum && survey.catalog.is_managed)
    {
        "it has no leader, and is about to get one".to_owned()
    } else {
        let last = |host: &NodeId| Some((survey.heard.copy(*host, copy)?.orphan?, *host));
        match log.hosts.iter().filter_map(last).max() {
            Some((_, host)) => {
                format!("it has no primary: start that, or promote the copy on host {host}")
            }
            None => "it has no primary".to_owned(),
        }
    })
}

/// Returns the goal that the hosts of a log miss.
fn placement(survey: &Survey<'_>, plan: &Plan<'_>, copy: CopyId, log: &Log) -> Option<UnmetGoal> {
    let unmet = match survey.need(copy, log, plan.loads(), &[].into()) {
        Need::Move { unmet, .. } | Need::Wait(unmet) => Some(unmet),
        Need::Nothing => None,
    };
    let last = survey
        .catalog
        .changes
        .get(&log.change.unwrap_or(log.placed))
        .filter(|it| it.source.is_none());
    match (unmet, last.map(|it| (&it.state, it))) {
        (unmet, Some((state, change))) if change.is_open() => {
            let percent = if let ChangeState::Running { percent, .. } = state {
                *percent
            } else {
                0
            };
            let hosts: Vec<_> = change.hosts.iter().map(ToString::to_string).collect();
            let why = format!(
                "{}: it moves to hosts {}, {percent} % done",
                change.why,
                hosts.join(" ")
            );
            Some(unmet.map_or(Goal::Balance, |it| it.goal).unmet(why))
        }
        (Some(mut unmet), Some((ChangeState::Undone(why), _))) => {
            let _ = write!(unmet.why, ". The last move was undone: {why}");
            Some(unmet)
        }
        (None, _) => {
            let host = log.leaving.first()?;
            let is_drained = survey.catalog.state_of(*host) != HostState::Active;
            let goal = if is_drained { Goal::Drain } else { Goal::Hosts };
            Some(goal.unmet(format!("host {host} is leaving it")))
        }
        (unmet, _) => unmet,
    }
}
