//! `demo --grow`: three hosts become six under load, and faults hit them while their shards change.

use std::time::Duration;

use anyhow::{Result, bail};
use quorate_core::{Policy, Protocol};
use tokio::time::sleep;

use super::Args;
use super::growth::{Ended, Growth, Stage, Step};
use crate::cluster::operator::PATIENCE;
use crate::cluster::shards::{self, Change};
use crate::cluster::status::text;
use crate::fault::{Fault, PlannedFault};
use crate::load::Clients;
use crate::report::console::Tone;
use crate::scenario::{Event, Run};

/// Number of hosts in the end, and of shards, so that each host can lead one.
pub(super) const HOSTS: u16 = 6;
/// The stages that get the first, second and third fault.
pub(super) const FAULTY: [Stage; 3] = [Stage::Policy, Stage::Rebalance, Stage::Split];
const SLOTS: u32 = 16_384;
/// Time of load alone before the first stage, and after the last.
const CALM: Duration = Duration::from_secs(1);
/// Duration of a fault.
const LASTS: Duration = Duration::from_secs(1);
/// Latest time of a fault in its stage, in milliseconds. The seed chooses, so that faults hit different steps of a change.
const DELAY_MAX: u64 = 600;
/// Number of times that an order is given before the demo gives up.
const ATTEMPTS: usize = 4;
const POLL: Duration = Duration::from_millis(20);

/// Returns the policy in the end: `first` with the other consensus protocol.
pub(super) fn last_policy(first: Policy) -> Policy {
    let protocol = match first.protocol {
        Protocol::Paxos => Protocol::Raft,
        _ => Protocol::Paxos,
    };
    Policy { protocol, ..first }
}

/// An operator who grows the cluster of a demo.
pub(super) struct Grower<'a, 'b> {
    run: &'a mut Run<'b>,
    /// Least length of the load.
    least: Duration,
    rng: fastrand::Rng,
    growth: Growth,
    /// The fault that waits for a change to run, and its earliest time.
    due: Option<(Fault, Duration)>,
    /// The fault that lasts.
    present: Option<Event>,
}

impl<'a, 'b> Grower<'a, 'b> {
    pub(super) fn new(run: &'a mut Run<'b>, args: &Args) -> Self {
        Self {
            run,
            least: Duration::from_secs(args.seconds.unwrap_or(0)),
            rng: fastrand::Rng::with_seed(args.seed),
            growth: Growth::default(),
            due: None,
            present: None,
        }
    }

    /// Goes through all stages, and returns when the load has run its time.
    pub(super) async fn run(mut self, plan: &[PlannedFault]) -> Result<Growth> {
        for stage in Stage::ALL {
            let from = self.run.now();
            let mut planned = FAULTY.iter().zip(plan);
            if let Some((_, fault)) = planned.find(|(faulty, _)| **faulty == stage) {
                let delay = Duration::from_millis(self.rng.u64(..DELAY_MAX));
                self.due = Some((fault.kind, from + delay));
            }
            self.carry_out(stage).await?;
            if self.due.take().is_some() {
                self.run
                    .tell("no fault: the changes were too quick to hit", Tone::Faint);
            }
            let longest = self.run.clients.as_ref().map(Clients::take_longest_write);
            self.growth.steps.push(Step {
                stage,
                from,
                to: self.run.now(),
                longest_write: longest.unwrap_or_default(),
            });
        }
        Ok(self.growth)
    }

    async fn carry_out(&mut self, stage: Stage) -> Result<()> {
        match stage {
            Stage::Before => self.run.pass_until(CALM).await?,
            Stage::Add => {
                for _ in self.run.cluster.layout.nodes..HOSTS {
                    let id = self.run.cluster.join(&[]).await?;
                    self.run.tell(&format!("host {id} has joined"), Tone::Good);
                }
                self.run.publish(self.run.cluster.addresses());
            }
            Stage::Split => {
                self.order("DATABASE 0 CLUSTER").await?;
                for part in (1..HOSTS).rev() {
                    let slot = SLOTS * u32::from(part) / u32::from(HOSTS);
                    self.change(stage, &format!("SHARD 0 SPLIT {slot}")).await?;
                }
            }
            Stage::Rebalance => self.change(stage, "REBALANCE").await?,
            Stage::Policy => {
                let policy = last_policy(self.run.cluster.layout.policy);
                let order = format!("DATABASE 0 POLICY {policy}");
                self.change(stage, &order).await?;
            }
            Stage::After => {
                let end = self.least.max(self.run.now() + CALM);
                self.run.pass_until(end).await?;
            }
        }
        Ok(())
    }

    /// Gives an order, and returns the numbers of its changes.
    async fn order(&self, order: &str) -> Result<Vec<u64>> {
        self.run.tell(&format!("QUORATE {order}"), Tone::Strong);
        let words: Vec<_> = order.split(' ').collect();
        let operator = self.run.cluster.operator();
        let answer = text(&operator.order_unless(&words, |_| false).await?);
        Ok(answer.split(',').flat_map(str::parse).collect())
    }

    /// Repeats an order until none of its changes is undone.
    async fn change(&mut self, stage: Stage, order: &str) -> Result<()> {
        for _ in 0..ATTEMPTS {
            let (before, numbers) = (self.growth.changes.len(), self.order(order).await?);
            self.follow(stage, numbers).await?;
            let mut ended = self.growth.changes[before..].iter();
            if !ended.any(|ended| ended.change.is_undone()) {
                return Ok(());
            }
        }
        bail!("QUORATE {order} was undone {ATTEMPTS} times")
    }

    /// Waits until these changes have ended, and so has the fault that hits one of them.
    async fn follow(&mut self, stage: Stage, mut open: Vec<u64>) -> Result<()> {
        let end = self.run.now() + PATIENCE;
        while !open.is_empty() || self.present.is_some() {
            if self.run.now() > end {
                bail!("the changes {open:?} have not ended within {PATIENCE:?}");
            }
            self.run.pass_until(Duration::ZERO).await?;
            // A host that is too busy to answer is asked again.
            let mut changes = shards::changes(&self.witness()).await.unwrap_or_default();
            changes.retain(|change| open.contains(&change.number));
            for change in changes {
                // A rebalance begins with a copy out of the first log, and the other stages hit copies already.
                let is_spared = stage == Stage::Rebalance && change.new_shard.is_some();
                if change.has_ended() {
                    open.retain(|number| *number != change.number);
                    self.record(stage, change);
                } else if change.state == "running" && !is_spared {
                    self.inject(&change).await?;
                }
            }
            self.clear().await?;
            sleep(POLL).await;
        }
        Ok(())
    }

    /// Returns the address of a host without a fault.
    fn witness(&self) -> String {
        let is_first_hit = self.present.as_ref().is_some_and(|it| it.member == 1);
        let layout = &self.run.cluster.layout;
        layout.client_addr(if is_first_hit { 2 } else { 1 })
    }

    fn record(&mut self, stage: Stage, change: Change) {
        let at = self.run.now();
        // The remaining changes may take less than the delay.
        self.due = self.due.map(|(kind, _)| (kind, at));
        let ended = Ended { stage, change, at };
        let is_undone = ended.change.is_undone();
        let tone = if is_undone { Tone::Bad } else { Tone::Good };
        self.run.tell(&ended.to_string(), tone);
        self.growth.changes.push(ended);
    }

    /// Injects the fault that is due into the host on which a change depends most: that which copies, or is to lead after a move.
    async fn inject(&mut self, change: &Change) -> Result<()> {
        let (from, member) = (self.run.now(), change.hosts[0]);
        let Some((kind, _)) = self.due.take_if(|(_, earliest)| *earliest <= from) else {
            return Ok(());
        };
        let who = format!("host {member} in change {}", change.number);
        let mut event = self.run.inject(kind, member, &who).await?;
        event.leader = change.new_shard.map(|_| member);
        self.present = Some(event);
        Ok(())
    }

    /// Ends the fault that has lasted its time.
    async fn clear(&mut self) -> Result<()> {
        let now = self.run.now();
        if let Some(mut event) = self.present.take_if(|event| event.from + LASTS <= now) {
            self.run.clear(&mut event).await?;
            self.run.events.push(event);
        }
        Ok(())
    }
}
