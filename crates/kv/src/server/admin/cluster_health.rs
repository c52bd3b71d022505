//! Health of a cluster with a catalog: that of its logs, and what only the server knows.

use std::sync::Arc;
use std::time::Duration;

use quorate_placement::{
    Cause, Finding, Goal, Health, HostState, Level, LogHealth, LogId, Subject,
};

use super::status::Fields;
use crate::catalog::ClusterCatalog;
use crate::reconciler::{Goals, Need, failures};
use crate::server::advice;
use crate::server::shard::Shard;
use crate::server::shard::router::Router;
use crate::server::support::lock;

/// Time from which on frozen slots are a problem. A copy takes some commits.
const FROZEN_MAX: Duration = Duration::from_secs(2);

/// Health of a cluster, as this host sees it.
pub(crate) struct ClusterHealth(pub(super) Health);

impl ClusterHealth {
    /// Reads the keeper's view, and adds the server's findings. `None` if this host has no keeper.
    pub(crate) fn of<M: Shard>(router: &Router<M>) -> Option<Self> {
        let (keeping, host) = (&router.keeping, router.maps.borrow().own);
        keeping.questions.get()?;
        let known = keeping.catalog();
        let health = lock(&router.view.of_keeper).clone().unwrap_or_default();
        let mut health = Arc::unwrap_or_clone(health);
        let mut more = match known.zip(keeping.goals.get()) {
            Some((known, _)) if known.placement.is_inherited => vec![advice::finding(
                Subject::Cluster,
                Cause::InheritedCatalog,
                Level::Note,
            )],
            Some((known, goals)) => of_shards(&known, goals, &health)
                .chain(of_hosts(&known, &health))
                .collect(),
            None => Vec::new(),
        };
        for (id, slots) in keeping.frozen(FROZEN_MAX) {
            let cause = Cause::FrozenSlots {
                host,
                slots: slots.to_string(),
            };
            more.push(advice::finding(Subject::Log(id.into()), cause, Level::Down));
        }
        for (database, why) in lock(&keeping.taken_ports).clone() {
            let cause = Cause::PortTaken {
                host,
                database,
                why,
            };
            more.push(advice::finding(Subject::Host(host), cause, Level::Degraded));
        }
        health.add(more);
        Some(Self(health))
    }

    /// Returns the rows of `QUORATE HEALTH`. There are none if all goals are met.
    pub(crate) fn rows(self) -> impl Iterator<Item = Fields> {
        let Health {
            catalog,
            logs,
            findings,
            ..
        } = self.0;
        let goals = [catalog]
            .into_iter()
            .chain(logs)
            .flat_map(|log| rows_of_goals(&log));
        let others = findings
            .into_iter()
            .filter(|finding| finding.goal.is_none());
        goals.chain(others.map(|finding| {
            let (about, goal) = heading(&finding);
            row(about, goal, finding.level, finding.to_string())
        }))
    }

    /// Returns the view with the server's own findings. `None` until the catalog is taken over.
    pub(crate) fn merged(self) -> Option<Health> {
        Some(self.0).filter(|health| health.catalog.wanted_copies > 0)
    }
}

fn of_shards(
    known: &ClusterCatalog,
    goals: &Goals,
    health: &Health,
) -> impl Iterator<Item = Finding> {
    goals.needs(known, health).into_iter().map(|(id, need)| {
        let undone = failures(&known.catalog, id).next().map(ToString::to_string);
        let level = if undone.is_some() || need == Need::Drain {
            Level::Degraded
        } else {
            Level::Note
        };
        let goal = match need {
            Need::Drain => "drain",
            Need::Policy(_) => "policy",
            Need::Spread | Need::Split => "split",
        };
        let need = need.to_string();
        advice::finding(
            Subject::Log(id.into()),
            Cause::ShardNeed { goal, need, undone },
            level,
        )
    })
}

fn of_hosts(known: &ClusterCatalog, health: &Health) -> impl Iterator<Item = Finding> {
    health.hosts.iter().filter_map(|host| {
        let id = host.id;
        let is_empty = known.catalog.logs_of(id).is_empty() && !health.catalog.hosts.contains(&id);
        let cause = match host.state {
            _ if is_empty && !host.is_heard && known.placement.is_managed => Cause::HostGone(id),
            HostState::Active => return None,
            _ if is_empty => Cause::HostEmptied(id),
            state => Cause::HostEmptying {
                host: id,
                is_leaving: state == HostState::Leaving,
            },
        };
        Some(advice::finding(Subject::Host(id), cause, Level::Note))
    })
}

fn row(about: String, goal: &str, level: Level, why: String) -> Fields {
    let level = if level == Level::Note {
        "note"
    } else {
        "problem"
    };
    vec![
        ("about", about),
        ("goal", goal.to_owned()),
        ("level", level.to_owned()),
        ("why", why),
    ]
}

fn title(log: LogId) -> String {
    match log {
        LogId::CATALOG => "catalog".to_owned(),
        shard => format!("shard {shard}"),
    }
}

/// Returns the fields `about` and `goal` for a finding that no goal of a log shows.
fn heading(finding: &Finding) -> (String, &'static str) {
    match (&finding.cause, finding.about.log()) {
        (Cause::InheritedCatalog, _) => ("catalog".to_owned(), "version"),
        (Cause::PortTaken { database, .. }, _) => (format!("database {database}"), "port"),
        (Cause::HostGone(host), _) => (format!("host {host}"), "gone"),
        (Cause::HostEmptied(host) | Cause::HostEmptying { host, .. }, _) => {
            (format!("host {host}"), "drain")
        }
        (Cause::FrozenSlots { .. }, Some(shard)) => (format!("shard {shard}"), "service"),
        (Cause::ShardNeed { goal, .. }, Some(shard)) => (format!("shard {shard}"), goal),
        (_, Some(log)) => (title(log), "copies"),
        _ if finding.level == Level::Note => ("cluster".to_owned(), "advice"),
        _ => ("cluster".to_owned(), "hosts"),
    }
}

/// Returns a row for each goal that a log misses. That of its service also has the fields which
/// `quorate-kv status` prints in the row of the shard.
fn rows_of_goals(log: &LogHealth) -> Vec<Fields> {
    let rows = log.unmet.iter().filter_map(|unmet| {
        let first = log
            .findings
            .iter()
            .find(|finding| finding.goal == Some(unmet.goal))?;
        let mut row = row(
            title(log.id),
            &unmet.goal.to_string(),
            first.level,
            unmet.why.clone(),
        );
        if unmet.goal == Goal::Service {
            let is_lost = first.cause.needs_rescue() && log.id != LogId::CATALOG;
            let health = if is_lost {
                "no quorum"
            } else {
                "does not serve"
            };
            row.extend([
                ("health", health.to_owned()),
                ("next_step", first.next_step()),
            ]);
        }
        Some(row)
    });
    rows.collect()
}
