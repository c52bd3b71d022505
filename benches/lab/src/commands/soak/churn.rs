//! Changes to the members of a soak.

use std::time::Duration;

use anyhow::{Context, Result};

use super::plan::SoakStep;
use super::watch::{Seen, Voter, Watch};
use crate::fault::Fault;
use crate::report::console::Tone;
use crate::scenario::{Event, Run};

/// This member stays from beginning to end, so that slow growth shows.
const OLDEST_MEMBER: u16 = 1;

/// An operator who changes the members all the time.
pub(super) struct Churn<'a, 'b> {
    run: &'a mut Run<'b>,
    watch: Watch,
    /// The voters that are to stay for now, the oldest first.
    voters: Vec<u16>,
    transfers: u16,
    wipes: u16,
}

impl<'a, 'b> Churn<'a, 'b> {
    /// Watches a cluster whose members all run and vote. They take `snapshots` at this interval.
    pub(super) fn new(run: &'a mut Run<'b>, snapshots: Duration) -> Self {
        let voters = run.cluster.ids();
        let watch = Watch::start(staying(run, &voters), snapshots);
        run.remark = Box::new(watch.remark());
        Self {
            run,
            watch,
            voters,
            transfers: 0,
            wipes: 0,
        }
    }

    /// Carries out the steps, and returns when the load has reached its `length`.
    pub(super) async fn run(
        mut self,
        plan: Vec<(Duration, SoakStep)>,
        length: Duration,
    ) -> Result<Seen> {
        for (due, step) in plan {
            self.run.pass_until(due).await?;
            match step {
                SoakStep::Transfer => self.transfer().await?,
                SoakStep::Wipe => self.wipe().await?,
                SoakStep::GrowAndShrink => {
                    self.add().await?;
                    self.add().await?;
                    self.remove(true).await?;
                    self.remove(false).await?;
                }
            }
        }
        self.run.pass_until(length).await?;
        Ok(self.watch.stop())
    }

    /// Transfers leadership, alternately to a given member and to the most up-to-date one.
    async fn transfer(&mut self) -> Result<()> {
        let (event, leader) = (self.begin(), self.run.cluster.leader().await?);
        self.transfers += 1;
        let others: Vec<_> = self.voters.iter().filter(|id| **id != leader).collect();
        let to = *others[usize::from(self.transfers / 2) % others.len()];
        let to = (self.transfers % 2 == 1).then_some(to);
        let (from, to) = self.run.cluster.operator().transfer(to).await?;
        self.note(event, format!("leadership transferred from {from} to {to}"));
        Ok(())
    }

    /// Kills a member, deletes its data, waits until it has everything back, and replaces it by a new member.
    async fn wipe(&mut self) -> Result<()> {
        self.wipes += 1;
        let (member, leader) = self.choose(self.wipes % 2 == 1).await?;
        let mut event = self.run.fail(Fault::Wipe, member, leader).await?;
        self.run.clear(&mut event).await?;
        let new = self.run.cluster.replace(member).await?;
        self.voters.push(new);
        let what = format!("{}; repaired, then replaced by member {new}", event.what);
        self.note(event, what);
        Ok(())
    }

    /// Adds a member, which gets its vote once it has caught up.
    async fn add(&mut self) -> Result<()> {
        let (event, new) = (self.begin(), self.run.cluster.add_voter().await?);
        self.voters.push(new);
        self.note(event, format!("member {new} was added"));
        Ok(())
    }

    /// Removes a member, then stops it.
    async fn remove(&mut self, leads: bool) -> Result<()> {
        let (event, (member, leader)) = (self.begin(), self.choose(leads).await?);
        self.run.cluster.remove(member).await?;
        let role = if member == leader {
            "the leader"
        } else {
            "a follower"
        };
        self.note(event, format!("member {member}, {role}, was removed"));
        Ok(())
    }

    /// Chooses the member that leaves next: the leader, or another one, but never the oldest.
    /// Returns it and the leader.
    async fn choose(&mut self, leads: bool) -> Result<(u16, u16)> {
        let leader = self.run.cluster.leader().await?;
        let mut others = self.voters.iter().filter(|id| **id != OLDEST_MEMBER);
        let member = others.find(|id| (**id == leader) == (leads && leader != OLDEST_MEMBER));
        let member = *member.context("no member is left that could be removed")?;
        self.voters.retain(|id| *id != member);
        self.publish();
        Ok((member, leader))
    }

    fn begin(&self) -> Event {
        let from = self.run.now();
        Event {
            from,
            ..Event::default()
        }
    }

    /// Records a change that has ended.
    fn note(&mut self, mut event: Event, what: String) {
        self.run.tell(&what, Tone::Good);
        (event.what, event.to) = (what, self.run.now());
        self.run.events.push(event);
        self.publish();
    }

    /// Tells clients and watchers of the members that there are now.
    fn publish(&self) {
        let voters = staying(self.run, &self.voters);
        let addresses = voters.iter().map(|voter| voter.address.clone());
        self.run.publish(addresses.collect());
        self.watch.set(voters);
    }
}

/// Returns those of `voters` that run, the oldest first.
fn staying(Run { cluster, .. }: &Run<'_>, voters: &[u16]) -> Vec<Voter> {
    let running = cluster.running().into_iter();
    let voter = |(id, pid)| Voter {
        id,
        pid,
        address: cluster.layout.client_addr(id),
        dir: cluster.layout.data_dir(id),
    };
    running
        .filter(|(id, _)| voters.contains(id))
        .map(voter)
        .collect()
}
