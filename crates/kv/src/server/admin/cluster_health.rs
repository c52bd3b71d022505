//! Health of a cluster with a catalog: that of its logs, and what only the server knows.

use std::fmt::Display;
use std::time::Duration;

use quorate_cluster::{Goal, Health, HostState, LogHealth, LogId};

use super::status::Fields;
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
        }
    }
}

impl ClusterHealth {
    /// Asks the keeper. Returns `None` if this host has none.
    pub(crate) async fn of<M: Shard>(router: &Router<M>) -> Option<Self> {
        let (keeping, own) = (&router.keeping, router.maps.borrow().own);
        let (logs, known) = keeping
            .ask(|keeper, known| (keeper.health(), known.cloned()))
            .await?;
        let mut this = Self {
            logs,
            more: Vec::new(),
        };
        match known.zip(keeping.goals.get()) {
            Some((known, _)) if known.placement.is_inherited => {
                // Older programs send no reports.
                this.logs = Health::default();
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
            ..
        } = self.logs;
        let problems = problems
            .into_iter()
            .map(|why| Finding::new("cluster", "hosts", true, why));
        let logs = [catalog].into_iter().chain(logs).flat_map(of_log);
        problems.chain(logs).chain(self.more).map(|it| {
            let level = if it.is_problem { "problem" } else { "note" };
            vec![
                ("about", it.about),
                ("goal", it.goal),
                ("level", level.to_owned()),
                ("why", it.why),
            ]
        })
    }

    /// Returns the metrics of the cluster in the text format of Prometheus. There are none while the
    /// catalog is that of an older program.
    pub(crate) fn metrics(mut self) -> String {
        if self.logs.hosts.is_empty() {
            return String::new();
        }
        let problems = self.more.into_iter().filter(|it| it.is_problem);
        self.logs.problems.extend(problems.map(|it| it.why));
        self.logs.metrics()
    }
}

fn of_log(log: LogHealth) -> impl Iterator<Item = Finding> {
    let about = match log.id {
        LogId::CATALOG => "catalog".to_owned(),
        id => format!("shard {}", ShardId::from(id)),
    };
    log.unmet.into_iter().map(move |unmet| {
        let is_problem = match unmet.goal {
            Goal::Leader | Goal::Balance => false,
            Goal::Hosts | Goal::Zones => !log.is_changing,
            _ => true,
        };
        Finding::new(&about, unmet.goal, is_problem, unmet.why)
    })
}
