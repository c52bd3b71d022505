//! Changes of members that slow disks stretch, and an operator who acts on the advice meanwhile.

use std::rc::Rc;
use std::time::Duration;

use quorate::simulation::Simulation;
use quorate::{Finding, NodeId};
use quorate_node::runtime::simulated::reach;
use quorate_placement::Step;

use super::{NOTICED_WITHIN, POLICIES, SECOND, Scene};

const LOOK_EVERY: Duration = Duration::from_millis(50);

/// Draws a change of one log, and checks one of the promises about it.
pub fn run_change(world: &mut Simulation) {
    let hosts = 4 + world.random(2);
    // A log at `all` would forbid each stop.
    let logs = &POLICIES[..3];
    let name = logs[world.random(3) as usize];
    let mut scene = Scene::with_logs(world, hosts, None, logs);
    match scene.world.random(8) {
        0 => scene.check_vote(name),
        1 => scene.check_shrinking(name),
        2 => scene.check_end_of_move(name),
        _ => scene.check_advice(name),
    }
    scene.world.heal();
    scene.follow_steps();
}

impl Scene<'_> {
    /// A new host gets no vote before it has caught up, so the log can still lose any other host.
    fn check_vote(&mut self, name: &'static str) {
        let (old, free) = self.places_of(name);
        self.world.hang_disk(free[0]);
        self.move_to(old[0], name, &[old[0], old[1], free[0]]);
        let time = SECOND * self.world.random(20) as u32;
        self.world.wait(time);
        let failed = self.world.random(3) as usize;
        self.world.lose_power(old[failed]);
        self.world.wait(NOTICED_WITHIN);
        self.check_service(old[(failed + 1) % 3], name, "a host has not caught up");
    }

    /// A log does not shrink to copies that are down.
    fn check_shrinking(&mut self, name: &'static str) {
        let (old, _) = self.places_of(name);
        self.world.lose_power(old[0]);
        self.world.wait(NOTICED_WITHIN);
        self.stretch();
        if self.world.random(2) == 0 {
            let copies = 1 + self.world.random(2) as usize;
            self.set_copies(old[1], name, copies);
        } else {
            let kept = 1 + self.world.random(2) as usize;
            self.move_to(old[1], name, &old[..kept]);
        }
        for _ in 0..8 {
            self.world.wait(SECOND);
            self.check_service(old[1], name, "it is to shrink");
        }
    }

    /// Once a move has settled, the log needs none of the hosts that it has left.
    fn check_end_of_move(&mut self, name: &'static str) {
        let (old, free) = self.places_of(name);
        let (left, kept) = old.split_at(1 + self.world.random(free.len() as u64) as usize);
        let goal = [kept, &free[..left.len()]].concat();
        self.stretch();
        self.move_to(kept[0], name, &goal);
        self.world.on(kept[0], async |cluster| {
            cluster.until_settled().await?;
            Ok(())
        });
        for &host in left {
            self.world.lose_power(host);
        }
        for &host in &goal {
            self.check_service(host, name, "its move has settled");
        }
    }

    /// The advice during a change does no harm, and a stop that is approved then stops no log.
    fn check_advice(&mut self, name: &'static str) {
        if self.world.random(4) == 0 {
            self.set_copies(1, name, 1);
            self.world.settle();
        }
        let before = self.probe();
        self.stretch();
        self.order_change(name);
        let looks = self.world.random(80) >> self.world.random(4);
        for _ in 0..looks {
            self.world.wait(LOOK_EVERY);
            self.check_steps();
        }
        let asker = 1 + self.world.random(self.hosts);
        self.world.on(asker, async move |cluster| {
            let health = cluster.health().await;
            if health.logs.iter().any(|log| log.is_changing) {
                reach("a host asks to stop during a change");
            }
            Ok(())
        });
        self.stop_if_approved(asker, &before);
    }

    fn order_change(&mut self, name: &'static str) {
        let (old, free) = self.places_of(name);
        let operator = 1 + self.world.random(self.hosts);
        match self.world.random(4) {
            0 => {
                let copies = 1 + self.world.random(self.hosts) as usize;
                self.set_copies(operator, name, copies);
            }
            1 => self.world.on(operator, async move |cluster| {
                Ok(cluster.drain(NodeId(old[0])).await?)
            }),
            _ => {
                let count = [1, 2, 3, 3][self.world.random(4) as usize];
                let new = 1 + self.world.random(free.len() as u64) as usize;
                let goal = [&free[..new], &old[..], &free[new..]].concat();
                self.move_to(operator, name, &goal[..count]);
            }
        }
    }

    /// No host has failed, so none may be given up, and no write either.
    fn check_steps(&mut self) {
        for host in self.running() {
            let Some(health) = self.world.health(host) else {
                continue;
            };
            let mut steps = health.findings.iter().flat_map(Finding::steps);
            assert!(
                !steps.any(|step| is_for_a_loss(&step)),
                "the health is true: only disks are slow, but host {host} says: {health}"
            );
        }
    }

    /// Returns the hosts that have a copy of a log, and the others. Both are in a random order.
    fn places_of(&mut self, name: &str) -> (Vec<u64>, Vec<u64>) {
        let health = self.world.health(1).expect("host 1 runs");
        let holders = &health.log(name).expect("the log exists").hosts;
        let mut all: Vec<_> = (1..=self.hosts).collect();
        all.sort_by_cached_key(|_| self.world.random(u64::MAX));
        all.into_iter()
            .partition(|host| holders.contains(&NodeId(*host)))
    }

    /// Slows some disks, so that each step of a change lasts.
    fn stretch(&mut self) {
        for host in self.running() {
            if self.world.random(2) == 0 {
                let millis = 10 << self.world.random(5);
                self.world.slow_disk(host, Duration::from_millis(millis));
            }
        }
    }

    fn move_to(&mut self, operator: u64, name: &'static str, hosts: &[u64]) {
        let hosts: Vec<_> = hosts.iter().copied().map(NodeId).collect();
        self.world.on(operator, async move |cluster| {
            Ok(cluster.move_to(name, &hosts).await?)
        });
    }

    fn set_copies(&mut self, operator: u64, name: &'static str, copies: usize) {
        self.world.on(operator, async move |cluster| {
            Ok(cluster.set_copies(name, copies).await?)
        });
    }

    fn check_service(&mut self, host: u64, name: &'static str, when: &str) {
        let shared = Rc::clone(&self.shared);
        let write = async move |cluster| Ok(shared.write(&cluster, name).await);
        assert!(
            self.world.on(host, write),
            "a log with a quorum serves: {name} does not while {when}. Host {host} says: {}",
            self.words_of(host)
        );
    }
}

const fn is_for_a_loss(step: &Step) -> bool {
    matches!(
        step,
        Step::SeeRescue
            | Step::Start(_)
            | Step::StartPrimary
            | Step::StartSubstitute
            | Step::NewDirectory { .. }
            | Step::Drain(_)
            | Step::Promote { .. }
            | Step::Rescue { .. }
            | Step::RescueAll(_)
            | Step::Restore { .. }
    )
}
