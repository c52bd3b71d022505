//! Health of a cluster with a catalog: that of its logs, and what only the server knows.

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use quorate_cluster::{Goal, Health, HostState, LogHealth, LogId, Standing};

use super::status::{Fields, joined};
use crate::catalog::{ClusterCatalog, ShardId};
use crate::reconciler::{Goals, Need, failures};
use crate::server::shard::Shard;
use crate::server::shard::router::Router;
use crate::server::support::lock;

/// Time from which on frozen slots are a problem. A copy takes some commits.
const FROZEN_MAX: Duration = Duration::from_secs(2);

/// Goal that is not met, or something else that an operator should know.
struct Finding {
    about: String,
    goal: String,
    /// `false` if the cluster is well all the same.
    is_problem: bool,
    why: String,
    /// Further fields, which `quorate-kv status` prints in the row of a shard.
    summary: Fields,
}

/// Health of a cluster, as this host sees it.
pub(crate) struct ClusterHealth {
    logs: Health,
    /// Findings that the health of the logs does not have.
    more: Vec<Finding>,
}

impl Finding {
    fn new(about: impl Display, goal: impl Display, is_problem: bool, why: impl Display) -> Self {
        let [about, goal, why] = [about.to_string(), goal.to_string(), why.to_string()];
        Self {
            about,
            goal,
            is_problem,
            why,
            summary: Fields::new(),
        }
    }
}

impl ClusterHealth {
    /// Reads the keeper's view. Returns `None` if this host has no keeper.
    pub(crate) fn of<M: Shard>(router: &Router<M>) -> Option<Self> {
        let (keeping, own) = (&router.keeping, router.maps.borrow().own);
        keeping.questions.get()?;
        let known = keeping.catalog();
        let logs = lock(&router.view.of_keeper).clone().unwrap_or_default();
        let logs = Arc::unwrap_or_clone(logs);
        let mut this = Self {
            logs,
            more: Vec::new(),
        };
        match known.zip(keeping.goals.get()) {
            Some((known, _)) if known.placement.is_inherited => {
                let why = "nothing moves until all members are updated: drain those that are dead";
                this.more
                    .push(Finding::new("catalog", "version", false, why));
            }
            Some((known, goals)) => this.add_goals(&known, goals),
            None => {}
        }
        for (id, slots) in keeping.frozen(FROZEN_MAX) {
            let why = format!(
                "the slots {slots} are frozen on host {own}, until the catalog ends their copy"
            );
            this.more.push(Finding::new(
                format_args!("shard {id}"),
                "service",
                true,
                why,
            ));
        }
        for (number, why) in &*lock(&keeping.taken_ports) {
            let why = format!(
                "host {own} cannot listen at its {why}: free that, or choose another PORT-OFFSET"
            );
            this.more.push(Finding::new(
                format_args!("database {number}"),
                "port",
                true,
                why,
            ));
        }
        Some(this)
    }

    fn add_goals(&mut self, known: &ClusterCatalog, goals: &Goals) {
        for (id, need) in goals.needs(known, &self.logs) {
            let failure = failures(&known.catalog, id).next();
            let why = failure.map_or(need.to_string(), |why| {
                format!("{need}. The last copy was undone: {why}")
            });
            let goal = match need {
                Need::Drain => "drain",
                Need::Policy(_) => "policy",
                Need::Spread | Need::Split => "split",
            };
            let is_problem = failure.is_some() || need == Need::Drain;
            self.more.push(Finding::new(
                format_args!("shard {id}"),
                goal,
                is_problem,
                why,
            ));
        }
        for host in &self.logs.hosts {
            let (id, about) = (host.id, format!("host {}", host.id));
            let is_empty =
                known.catalog.logs_of(id).is_empty() && !self.logs.catalog.hosts.contains(&id);
            let is_active = host.state == HostState::Active;
            let (goal, why) = match (is_empty, host.is_heard) {
                (true, false) if known.placement.is_managed => (
                    "gone",
                    format!(
                        "it is silent and holds nothing: start it, or order QUORATE REMOVE {id}"
                    ),
                ),
                _ if is_active => continue,
                (true, _) => (
                    "drain",
                    format!(
                        "it is drained and empty: order QUORATE REMOVE {id}, or DRAIN {id} OFF"
                    ),
                ),
                (false, _) => (
                    "drain",
                    format!("it is {}, and still has copies or a vote", host.state),
                ),
            };
            self.more.push(Finding::new(about, goal, false, why));
        }
    }

    /// Returns the rows of `QUORATE HEALTH`. There are none if all goals are met.
    pub(crate) fn rows(self) -> impl Iterator<Item = Fields> {
        let Health {
            catalog,
            logs,
            problems,
            notes,
            ..
        } = self.logs;
        let problems = problems
            .into_iter()
            .map(|why| Finding::new("cluster", "hosts", true, why));
        let logs = [catalog].into_iter().chain(logs).flat_map(of_log);
        let notes = notes
            .into_iter()
            .map(|why| Finding::new("cluster", "advice", false, why));
        problems
            .chain(logs)
            .chain(self.more)
            .chain(notes)
            .map(|it| {
                let level = if it.is_problem { "problem" } else { "note" };
                let mut row = vec![
                    ("about", it.about),
                    ("goal", it.goal),
                    ("level", level.to_owned()),
                    ("why", it.why),
                ];
                row.extend(it.summary);
                row
            })
    }

    /// Returns the view with the server's own findings. `None` while the catalog is that of an older
    /// program.
    pub(crate) fn merged(self) -> Option<Health> {
        let mut health = self.logs;
        for finding in self.more {
            let list = if finding.is_problem {
                &mut health.problems
            } else {
                &mut health.notes
            };
            list.push(format!("{}: {}", finding.about, finding.why));
        }
        (health.catalog.wanted_copies > 0).then_some(health)
    }
}

/// Returns the view's verdict on a log that takes no writes, with the next step in the server's terms.
fn summary(log: &LogHealth) -> Fields {
    let id = ShardId::from(log.id);
    let is_shard = log.id != LogId::CATALOG;
    let copies = log.hosts.iter().filter_map(|host| log.copy_on(*host));
    let silent = copies.filter(|copy| copy.standing == Standing::Silent);
    let silent: Vec<_> = silent.map(|copy| copy.host).collect();
    let start = format!("start hosts {}", joined(&silent));
    let is_lost = log.has_lost_quorum && is_shard;
    let next_step = if is_lost {
        format!(
            "too many hosts lack its data. If that stays so, save the rest with quorate-kv \
             recover, then use restore --replace-shard {id}"
        )
    } else if silent.is_empty() {
        "see its goals below".to_owned()
    } else if silent.len() == log.hosts.len() && is_shard {
        format!("{start}, or lose its keys with QUORATE SHARD {id} GIVE-UP")
    } else {
        start
    };
    let health = if is_lost {
        "no quorum"
    } else {
        "does not serve"
    };
    vec![("health", health.to_owned()), ("next_step", next_step)]
}

fn of_log(mut log: LogHealth) -> impl Iterator<Item = Finding> {
    let about = match log.id {
        LogId::CATALOG => "catalog".to_owned(),
        id => format!("shard {}", ShardId::from(id)),
    };
    std::mem::take(&mut log.unmet)
        .into_iter()
        .map(move |unmet| {
            let is_problem = match unmet.goal {
                Goal::Leader | Goal::Balance => false,
                Goal::Hosts | Goal::Zones => !log.is_changing,
                _ => true,
            };
            let mut finding = Finding::new(&about, unmet.goal, is_problem, unmet.why);
            if unmet.goal == Goal::Service {
                finding.summary = summary(&log);
            }
            finding
        })
}
