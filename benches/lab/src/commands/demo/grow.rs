//! `demo --grow`: three hosts become six under load, and faults hit them while their shards change.

use std::time::Duration;

use anyhow::{Result, bail};
use quorate_core::{Policy, Protocol};
use tokio::time::sleep;

use super::Args;
use super::growth::{Ended, Growth, Stage, Step, other_policies, uneven_hosts};
use crate::cluster::operator::PATIENCE;
use crate::cluster::shards::{self, Change};
use crate::fault::{Fault, PlannedFault};
use crate::load::Clients;
use crate::report::console::Tone;
use crate::scenario::{Event, Run};

/// Number of hosts in the end, and of shards, so that each host can lead one.
pub(super) const HOSTS: u16 = 6;
/// Size of the state before the load. It is enough for six shards, because none below 1 MiB is split.
pub(super) const STATE_MIB: u64 = 6;
/// The stages that get the first, second and third fault.
pub(super) const FAULTY: [Stage; 3] = [Stage::Policy, Stage::Rebalance, Stage::Split];
/// Time of load alone before the first stage, and after the last.
const CALM: Duration = Duration::from_secs(1);
/// Duration of a fault.
const LASTS: Duration = Duration::from_secs(1);
/// Latest time of a fault in its stage, in milliseconds. The seed chooses, so that faults hit different steps of a change.
const DELAY_MAX: u64 = 600;
const POLL: Duration = Duration::from_millis(20);

/// Returns the policy in the end: `first` with the other consensus protocol.
pub(super) fn last_policy(first: Policy) -> Policy {
    let protocol = match first.protocol {
        Protocol::Paxos => Protocol::Raft,
        _ => Protocol::Paxos,
    };
    Policy { protocol, ..first }
}

/// An operator who starts hosts, and watches the cluster grow.
pub(super) struct Grower<'a, 'b> {
    run: &'a mut Run<'b>,
    /// Least length of the load.
    least: Duration,
    rng: fastrand::Rng,
    growth: Growth,
    /// The fault that waits for a change to run, and its earliest time.
    due: Option<(Fault, Duration)>,
    /// The fault of the rebalance. It waits for the first move, which may come between the splits.
    for_move: Option<Fault>,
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
            for_move: None,
            present: None,
        }
    }

    /// Goes through all stages, and returns when the load has run its time.
    pub(super) async fn run(mut self, plan: &[PlannedFault]) -> Result<Growth> {
        let planned = |stage| Some(FAULTY.iter().zip(plan).find(|it| *it.0 == stage)?.1.kind);
        self.for_move = planned(Stage::Rebalance);
        for stage in Stage::ALL {
            let from = self.run.now();
            if let Some(fault) = planned(stage).filter(|_| stage != Stage::Rebalance) {
                let delay = Duration::from_millis(self.rng.u64(..DELAY_MAX));
                self.due = Some((fault, from + delay));
            }
            self.carry_out(stage).await?;
            if self.due.take().is_some()
                || self
                    .for_move
                    .take_if(|_| stage == Stage::Rebalance)
                    .is_some()
            {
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
                    let id = self.run.cluster.start_host().await?;
                    self.run.tell(&format!("host {id} has joined"), Tone::Good);
                }
                self.run.publish(self.run.cluster.addresses());
            }
            Stage::Split | Stage::Rebalance => self.follow(stage).await?,
            Stage::Policy => {
                let policy = last_policy(self.run.cluster.layout.policy).to_string();
                let order = ["DATABASE", "0", "POLICY", &policy];
                self.run
                    .tell(&format!("QUORATE {}", order.join(" ")), Tone::Strong);
                let operator = self.run.cluster.operator();
                operator.order_unless(&order, |_| false).await?;
                self.follow(stage).await?;
            }
            Stage::After => {
                let end = self.least.max(self.run.now() + CALM);
                self.run.pass_until(end).await?;
            }
        }
        Ok(())
    }

    /// Records changes until the cluster has reached the goal of a stage, and its fault has ended.
    async fn follow(&mut self, stage: Stage) -> Result<()> {
        let mut end = self.run.now() + PATIENCE;
        loop {
            self.run.pass_until(Duration::ZERO).await?;
            // A host that is too busy to answer is asked again.
            let missing = self
                .missing(stage)
                .await
                .unwrap_or_else(|error| vec![error.to_string()]);
            for change in shards::changes(&self.witness()).await.unwrap_or_default() {
                let mut known = self.growth.changes.iter();
                let is_move = change.is_move();
                // A small move ends soon after it has told the catalog that it runs.
                let has_begun = change.state == "running" || (is_move && !change.has_ended());
                if change.has_ended() && !known.any(|it| it.change.number == change.number) {
                    end = if change.is_undone() {
                        end
                    } else {
                        self.run.now() + PATIENCE
                    };
                    self.record(stage, change);
                } else if has_begun && self.present.is_none() {
                    self.inject(&change).await?;
                }
            }
            self.clear().await?;
            if missing.is_empty() && self.present.is_none() {
                return Ok(());
            } else if self.run.now() > end {
                bail!(
                    "no change was done for {PATIENCE:?}: {}",
                    missing.join("; ")
                );
            }
            sleep(POLL).await;
        }
    }

    /// Returns what is left to do in a stage.
    async fn missing(&self, stage: Stage) -> Result<Vec<String>> {
        let witness = self.witness();
        let all = shards::shards(&witness).await?;
        let policy = last_policy(self.run.cluster.layout.policy).to_string();
        let least = if stage == Stage::Split {
            HOSTS / 2
        } else {
            HOSTS
        };
        if all.len() < least.into() {
            return Ok(vec![format!("there are {} shards", all.len())]);
        }
        let mut missing = match stage {
            Stage::Split => return Ok(Vec::new()),
            Stage::Policy => other_policies(&all, &policy),
            _ => Vec::new(),
        };
        missing.extend(uneven_hosts(&all));
        missing.extend(shards::unmet_goals(&witness).await?);
        Ok(missing)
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

    /// Injects the fault that is due into the host on which a change depends most: that which copies or seals, or is to lead after a move.
    async fn inject(&mut self, change: &Change) -> Result<()> {
        let (from, member) = (self.run.now(), change.hosts[0]);
        let due = if change.is_move() {
            self.for_move.take()
        } else {
            self.due.take_if(|it| it.1 <= from).map(|it| it.0)
        };
        let Some(kind) = due else {
            return Ok(());
        };
        let who = format!("host {member} in change {}", change.number);
        let mut event = self.run.inject(kind, member, &who).await?;
        event.leader = (!change.is_move()).then_some(member);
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
