//! The record of `demo --grow`: its stages, its changes, the shards in the end, and their checks.

use std::fmt;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use quorate_load::table::{Columns, Table};
use quorate_load::timeline::Timeline;
use serde::{Serialize, Serializer};

use super::grow::{HOSTS, STATE_MIB, last_policy};
use crate::check::{Check, equal_states, resting_keys};
use crate::cluster::Cluster;
use crate::cluster::operator::{Operator, PATIENCE};
use crate::cluster::shards::{self, Change, Shard};
use crate::report::numbers::{duration, seconds};
use crate::report::plot::Plot;
use crate::sync::retry;

/// Part of the demo.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Stage {
    Before,
    Add,
    Split,
    Rebalance,
    Policy,
    After,
}

impl Stage {
    pub(super) const ALL: [Self; 6] = [
        Self::Before,
        Self::Add,
        Self::Split,
        Self::Rebalance,
        Self::Policy,
        Self::After,
    ];

    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Before => "load before",
            Self::Add => "three more hosts",
            Self::Split => "first splits",
            Self::Rebalance => "moves and splits",
            Self::Policy => "change of policy",
            Self::After => "load after",
        }
    }

    /// Returns its mark in the timeline, if it changes something.
    pub(super) const fn mark(self) -> Option<char> {
        match self {
            Self::Before | Self::After => None,
            Self::Add => Some('A'),
            Self::Split => Some('S'),
            Self::Rebalance => Some('R'),
            Self::Policy => Some('P'),
        }
    }
}

/// A stage that has passed. Times count from the beginning of the load.
#[derive(Serialize)]
pub(super) struct Step {
    pub(super) stage: Stage,
    #[serde(rename = "from_ms", serialize_with = "in_millis")]
    pub(super) from: Duration,
    #[serde(rename = "to_ms", serialize_with = "in_millis")]
    pub(super) to: Duration,
    /// Longest wait of a write that ended in it, with any outcome, and with its redirections.
    #[serde(rename = "longest_write_ms", serialize_with = "in_millis")]
    pub(super) longest_write: Duration,
}

/// A change that is done or undone.
#[derive(Serialize)]
pub(super) struct Ended {
    pub(super) stage: Stage,
    #[serde(flatten)]
    pub(super) change: Change,
    #[serde(rename = "at_ms", serialize_with = "in_millis")]
    pub(super) at: Duration,
}

impl fmt::Display for Ended {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let change = &self.change;
        write!(f, "change {} {}: ", change.number, change.state)?;
        let (shard, hosts) = (&change.shard, joined(&change.hosts));
        match change.new_shard {
            _ if change.is_undone() => f.write_str(&change.reason),
            Some(new) => write!(
                f,
                "slots {} copied from shard {shard} to shard {new} on hosts {hosts}",
                change.slots
            ),
            None if change.is_move() => write!(f, "shard {shard} moved to hosts {hosts}"),
            None => write!(f, "shard {shard} changed its policy in place"),
        }
    }
}

/// Everything that `--grow` adds to a report.
#[derive(Default, Serialize)]
pub(super) struct Growth {
    #[serde(rename = "stages")]
    pub(super) steps: Vec<Step>,
    pub(super) changes: Vec<Ended>,
    shards: Vec<Shard>,
}

impl Growth {
    /// Notes the shards, and checks that they are as ordered and have equal copies.
    pub(super) async fn check(&mut self, cluster: &Cluster) -> Result<Vec<Check>> {
        let settled = retry(PATIENCE, || settled_shards(cluster)).await;
        self.shards = settled.context("the hosts do not come to rest: see QUORATE SHARDS")?;
        let mut checks =
            vec![resting_keys::check(&cluster.layout.client_addr(1), STATE_MIB).await?];
        for Shard { id, hosts, .. } in &self.shards {
            let hosts = hosts.iter().map(|&it| (it, cluster.layout.client_addr(it)));
            let mut check = equal_states::among(&Operator::new(hosts).of_shard(id)).await;
            check.claim = format!("shard {id}: {}", check.claim);
            checks.push(check);
        }
        checks.push(self.is_spread(&last_policy(cluster.layout.policy).to_string()));
        Ok(checks)
    }

    fn is_spread(&self, policy: &str) -> Check {
        let wrong = [
            other_policies(&self.shards, policy),
            uneven_hosts(&self.shards),
        ];
        let claim = format!("each of {HOSTS} hosts holds 3 of {HOSTS} shards, all with {policy}");
        Check::new(claim, wrong.concat())
    }

    /// Checks a run without faults.
    pub(super) fn is_undisturbed(&self, timeline: &Timeline) -> Check {
        let undone = self.changes.iter().filter(|it| it.change.is_undone());
        let undone = undone.map(ToString::to_string);
        let totals = timeline.whole().totals;
        let unknown = totals.unknown + totals.unanswered;
        let unknown = (unknown > 0).then(|| format!("{unknown} outcomes are unknown"));
        let claim = "without faults, no outcome is unknown and no change is undone";
        Check::new(claim, undone.chain(unknown).collect())
    }

    pub(super) fn longest_write(&self) -> Duration {
        let waits = self.steps.iter().map(|step| step.longest_write);
        waits.max().unwrap_or_default()
    }

    /// Returns a letter where a stage begins, a line while it lasts, and a sign where a change ends.
    pub(super) fn marks(&self, plot: &Plot) -> Vec<char> {
        let steps = self.steps.iter();
        let steps = steps.filter_map(|step| Some((step, step.stage.mark()?)));
        let mut marks = plot.marks(steps.clone().map(|(step, _)| ('━', step.from, step.to)));
        for ended in &self.changes {
            let mark = &mut marks[plot.column(ended.at)];
            let is_undone = ended.change.is_undone() || *mark == '✗';
            *mark = if is_undone { '✗' } else { '✓' };
        }
        // A stage that is shorter than a column keeps its letter.
        let mut free = 0;
        for (step, mark) in steps {
            let at = plot.column(step.from).max(free).min(marks.len() - 1);
            (marks[at], free) = (mark, at + 1);
        }
        marks
    }

    pub(super) fn stage_table(&self) -> Table {
        let count = |step: &Step, is_undone: bool| {
            let changes = self.changes.iter().filter(|it| it.stage == step.stage);
            changes
                .filter(|it| it.change.is_undone() == is_undone)
                .count()
        };
        Columns::<&Step>::new()
            .add("stage", |it| it.stage.name())
            .add("at", |it| seconds(it.from))
            .add("lasted", |it| seconds(it.to.saturating_sub(it.from)))
            .add("changes done", |it| count(it, false))
            .add("undone", |it| count(it, true))
            .add("longest write", |it| duration(it.longest_write))
            .table(&self.steps)
    }

    pub(super) fn shard_table(&self) -> Table {
        Columns::<&Shard>::new()
            .add("shard", |it| it.id.clone())
            .add("slots", |it| it.slots.clone())
            .add("policy", |it| it.policy.clone())
            .add("hosts", |it| joined(&it.hosts))
            .add("leader", |it| joined(it.leader.as_slice()))
            .table(&self.shards)
    }
}

/// Names the shards that do not have this policy.
pub(super) fn other_policies(shards: &[Shard], policy: &str) -> Vec<String> {
    let others = shards.iter().filter(|shard| shard.policy != policy);
    others
        .map(|it| format!("shard {} has {}", it.id, it.policy))
        .collect()
}

/// Names the hosts that do not have three shards.
pub(super) fn uneven_hosts(shards: &[Shard]) -> Vec<String> {
    let held = |id| shards.iter().filter(|it| it.hosts.contains(&id)).count();
    let uneven = (1..=HOSTS).filter(|id| held(*id) != 3);
    uneven
        .map(|id| format!("host {id} holds {}", held(id)))
        .collect()
}

/// Returns the shards if all hosts list the same, each with a leader and without former hosts.
async fn settled_shards(cluster: &Cluster) -> Result<Vec<Shard>> {
    let mut lists = Vec::new();
    for address in cluster.addresses() {
        lists.push(shards::shards(&address).await?);
    }
    lists.dedup();
    let is_settled = |it: &Shard| it.leader.is_some() && it.leaving.is_empty();
    ensure!(lists.len() == 1, "their lists differ");
    ensure!(lists[0].iter().all(is_settled), "a shard still changes");
    Ok(lists.remove(0))
}

fn joined(hosts: &[u16]) -> String {
    let hosts: Vec<_> = hosts.iter().map(ToString::to_string).collect();
    hosts.join(",")
}

fn in_millis<S: Serializer>(time: &Duration, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_u128(time.as_millis())
}

#[test]
fn a_stage_shorter_than_a_column_keeps_its_letter() {
    let step = |stage, from, to| Step {
        stage,
        from: Duration::from_millis(from),
        to: Duration::from_millis(to),
        longest_write: Duration::ZERO,
    };
    let mut growth = Growth::default();
    growth
        .steps
        .extend([step(Stage::Add, 110, 150), step(Stage::Split, 150, 450)]);
    let slots = [quorate_load::recovery::Slot::default(); 6];
    let plot = Plot::of_slots(&slots, crate::report::console::Console::plain());
    assert_eq!(String::from_iter(growth.marks(&plot)), " AS━━ ");
}
