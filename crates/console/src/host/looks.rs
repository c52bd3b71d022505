//! Lists of hosts and logs, and waits.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Duration;

use quorate::{
    Catalog, ClusterError, FindingLevel, Goal, Health, HostState, LogHealth, NodeId, Policy,
};
use tokio::time::{sleep, timeout};

use super::session::Session;
use crate::Result;
use crate::arguments::{Logs, Sort};
use crate::failure::{Failure, UNKNOWN};
use crate::output::{PROGRESS_EVERY, counted, escape, list, size, table};

/// Time between two looks at the goal of an order.
const LOOK_EVERY: Duration = Duration::from_millis(250);

impl Session {
    pub(super) async fn hosts(&self) -> Result {
        let health = self.cluster().health().await;
        if self.is_json {
            return self.print_json(&health.hosts).await;
        }
        self.print(&hosts_table(&health)).await
    }

    pub(super) async fn logs(&self, choice: &Logs) -> Result {
        let Health {
            mut logs, findings, ..
        } = self.cluster().health().await;
        let mut problems = HashMap::new();
        for finding in findings
            .iter()
            .filter(|finding| finding.level > FindingLevel::Note)
        {
            problems.entry(finding.log()).or_insert(finding.name());
        }
        let state = |log: &LogHealth| {
            let problem = problems.get(&Some(log.id)).copied();
            problem.or(state_of(log)).unwrap_or("ok")
        };
        logs.retain(|log| {
            let mut copies = log.copies.iter();
            choice
                .name
                .as_ref()
                .is_none_or(|part| log.name.contains(part))
                && choice.kind.as_ref().is_none_or(|kind| log.kind == *kind)
                && choice
                    .host
                    .is_none_or(|host| copies.any(|copy| copy.host.0 == host))
                && !(choice.problems
                    && log.serves
                    && is_in_place(log)
                    && !problems.contains_key(&Some(log.id)))
        });
        logs.sort_by(|one, other| one.name.cmp(&other.name));
        match choice.sort {
            Sort::Name => {}
            Sort::Size => logs.sort_by_key(|log| Reverse(log.bytes)),
            Sort::Rate => logs.sort_by_key(|log| Reverse(log.commands_per_second)),
            Sort::Behind => {
                logs.sort_by_key(|log| Reverse(log.archived.map(|archived| archived.behind)));
            }
        }
        logs.truncate(choice.limit.unwrap_or(usize::MAX));
        if self.is_json {
            return self.print_json(&logs).await;
        }
        let head = [
            "LOG", "KIND", "VERSION", "STATE", "LEADER", "HOSTS", "COPIES", "SIZE", "RATE",
            "ARCHIVED", "POLICY",
        ];
        self.print(&table(&head, logs.iter().map(|log| row(log, state(log)))))
            .await
    }

    pub(super) async fn ok_to_stop(&self) -> Result {
        let id = self.cluster().id();
        let answer = self.cluster().ok_to_stop().await;
        answer.map_err(|why| Failure::refused(format_args!("host {id} must not stop: {why}")))?;
        self.done(&format!("host {id} can stop")).await
    }

    /// Waits for a goal, and says what is left.
    pub(super) async fn wait(&self, time_max: Option<Duration>, goal: Awaited<'_>) -> Result {
        let cluster = self.cluster();
        let reached = async {
            if matches!(goal, Awaited::All | Awaited::Active(_)) {
                cluster.until_settled().await?;
            }
            loop {
                let is_met = goal.is_met(&cluster.health().await);
                goal.check_is_wanted(&cluster.catalog())?;
                if is_met {
                    return Ok(());
                }
                sleep(LOOK_EVERY).await;
            }
        };
        let tell = async {
            loop {
                sleep(PROGRESS_EVERY).await;
                let left = goal.what_is_left(&cluster.health().await);
                self.note(format!("waiting: {left}")).await?;
            }
        };
        let wait = self.while_connected(async {
            tokio::select! {
                biased;
                _ = cluster.stopped() => Err(ClusterError::Stopped.into()),
                reached = reached => reached,
                failure = tell => failure,
            }
        });
        if let Ok(waited) = timeout(time_max.unwrap_or(Duration::MAX), wait).await {
            return waited?;
        }
        let left = goal.what_is_left(&cluster.health().await);
        Err(Failure::new(
            UNKNOWN,
            format_args!("the time is up: {left}"),
        ))
    }
}

/// The goal of a wait. That of an order leaves out the troubles of other logs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Awaited<'a> {
    All,
    Log(&'a str, Wanted<'a>),
    Serving(&'a str),
    Active(NodeId),
    Drained(NodeId),
    Removed(NodeId),
    /// The version of a kind.
    Version(&'a str, u16),
}

/// The goal that an order has given a log.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Wanted<'a> {
    Hosts(&'a [NodeId]),
    Copies(usize),
    Policy(Policy),
}

impl Awaited<'_> {
    /// Fails if the cluster has given the goal up, which would look as if it were met.
    fn check_is_wanted(self, catalog: &Catalog) -> Result {
        let instead = match self {
            Self::All | Self::Version(..) => None,
            Self::Serving(name) => {
                let is_dropped = catalog.find(name).is_none();
                is_dropped.then(|| format!("log {name:?} is dropped"))
            }
            Self::Log(name, wanted) => match catalog.find(name) {
                None => Some(format!("log {name:?} is dropped")),
                Some((_, log)) => {
                    let mut hosts = &log.wanted_hosts;
                    if hosts.is_empty() {
                        hosts = &log.hosts;
                    }
                    let policy = log.wanted_policy.unwrap_or(log.policy);
                    match wanted {
                        Wanted::Hosts(named)
                            if named.iter().collect::<BTreeSet<_>>() != hosts.iter().collect() =>
                        {
                            Some(format!("log {name:?} has the hosts {}", list(hosts)))
                        }
                        Wanted::Copies(copies) if copies != usize::from(log.copies) => Some(
                            format!("the copies of log {name:?} are set to {}", log.copies),
                        ),
                        Wanted::Policy(named) if named != policy => {
                            Some(format!("log {name:?} has the policy {policy}"))
                        }
                        _ => None,
                    }
                }
            },
            Self::Active(host) | Self::Drained(host) | Self::Removed(host) => {
                let state = catalog.state_of(host);
                let is_wanted = match self {
                    Self::Active(_) => state == HostState::Active,
                    Self::Drained(_) => state != HostState::Active,
                    _ => matches!(state, HostState::Leaving | HostState::Removed),
                };
                (!is_wanted).then(|| format!("host {host} is {state}"))
            }
        };
        instead.map_or(Ok(()), |instead| {
            Err(Failure::refused(format_args!(
                "the goal was replaced before it was met: {instead}"
            )))
        })
    }

    /// Returns `true` if a log keeps it from being met.
    fn waits_for(self, log: &LogHealth) -> bool {
        match self {
            Self::All | Self::Active(_) => !is_in_place(log),
            Self::Log(name, _) => log.name == name && !is_in_place(log),
            Self::Serving(name) => log.name == name && !log.serves,
            Self::Drained(host) | Self::Removed(host) => {
                log.hosts.contains(&host) || log.copies.iter().any(|copy| copy.host == host)
            }
            Self::Version(kind, version) => log.kind == kind && log.version < Some(version),
        }
    }

    pub(super) fn is_met(self, health: &Health) -> bool {
        let mut hosts = health.hosts.iter();
        let mut kinds = health.kinds.iter();
        let is_met = match self {
            Self::All | Self::Active(_) => health.is_settled(),
            Self::Log(..) | Self::Serving(_) => true,
            Self::Drained(id) => !health.catalog.hosts.contains(&id),
            Self::Removed(id) => hosts.all(|host| host.id != id),
            Self::Version(name, version) => {
                kinds.any(|kind| kind.name == name && kind.version >= version)
            }
        };
        // A host that has ended knows nothing.
        is_met && !health.hosts.is_empty() && !health.logs.iter().any(|log| self.waits_for(log))
    }

    fn what_is_left(self, health: &Health) -> String {
        let open: Vec<_> = health
            .logs
            .iter()
            .filter(|log| self.waits_for(log))
            .collect();
        let count = counted(open.len(), "log");
        let first = open.first().and_then(|log| Some((log, log.unmet.first()?)));
        let mut findings = health.findings.iter();
        let left = match (
            first,
            findings.find(|finding| finding.goal != Some(Goal::Leader)),
        ) {
            (Some((log, unmet)), _) => {
                format!("{count} to go, such as {:?}: {}", log.name, unmet.why)
            }
            (None, Some(finding)) if open.is_empty() => format!("`status` says: {finding}"),
            (None, Some(finding)) => format!("{count} to go, and `status` says: {finding}"),
            (None, None) => format!("{count} to go"),
        };
        escape(&left, false).into_owned()
    }
}

/// A host that was slow may get the lead back only after minutes, so that does not count.
fn is_in_place(log: &LogHealth) -> bool {
    log.unmet.iter().all(|unmet| unmet.goal == Goal::Leader)
}

fn state_of(log: &LogHealth) -> Option<&'static str> {
    if !log.serves {
        Some("down")
    } else if log.live_copies < log.wanted_copies {
        Some("lacks_copies")
    } else {
        (!is_in_place(log)).then_some("changing")
    }
}

fn or_dash(value: Option<impl ToString>) -> String {
    let text = value.map(|value| value.to_string());
    text.filter(|text| !text.is_empty())
        .unwrap_or("-".to_owned())
}

fn row(log: &LogHealth, state: &str) -> [String; 11] {
    let archived = log.archived.filter(|archived| archived.position.0 > 0);
    let archived = archived.map(|archived| match archived.behind.as_secs() {
        0 => archived.position.to_string(),
        seconds => format!("{}, {seconds} s behind", archived.position),
    });
    [
        log.name.clone(),
        log.kind.clone(),
        or_dash(log.version),
        state.to_owned(),
        or_dash(log.leader),
        or_dash(Some(list(&log.hosts))),
        format!("{}/{}", log.live_copies, log.wanted_copies),
        size(log.bytes),
        format!("{}/s", log.commands_per_second),
        or_dash(archived),
        log.policy.to_string(),
    ]
}

pub(super) fn hosts_table(health: &Health) -> String {
    let mut leads = BTreeMap::<NodeId, usize>::new();
    for leader in health.logs.iter().filter_map(|log| log.leader) {
        *leads.entry(leader).or_default() += 1;
    }
    let rows = health.hosts.iter().map(|host| {
        let state = match (host.is_heard, host.is_stopping) {
            (false, _) => format!("{}, silent", host.state),
            (true, true) => format!("{}, stopping", host.state),
            (true, false) => host.state.to_string(),
        };
        let versions = host.versions.iter();
        let versions = list(versions.map(|(kind, version)| format!("{kind}={version}")));
        [
            host.id.to_string(),
            state,
            or_dash(Some(&host.zone)),
            host.address.clone(),
            or_dash(host.release.as_ref()),
            or_dash(Some(versions)),
            host.copies.to_string(),
            leads.get(&host.id).unwrap_or(&0).to_string(),
        ]
    });
    let head = [
        "HOST", "STATE", "ZONE", "ADDRESS", "RELEASE", "VERSIONS", "COPIES", "LEADS",
    ];
    table(&head, rows)
}
