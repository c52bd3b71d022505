//! Links that lose packets, work in one direction, or are long. The workload draws none of these.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use quorate::simulation::{Outcome, SimulatedHost, Simulation, simulate};
use quorate::{LogSpec, ReadLevel};
use quorate_runtime_sim::list::List;
use tokio::time::sleep;

const SECOND: Duration = Duration::from_secs(1);
/// Longest time that the writes of a step may take.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Three hosts that write new ids to one log all the time.
#[derive(Default)]
struct Writers {
    last_id: Cell<u64>,
    acknowledged: RefCell<BTreeSet<u64>>,
    is_done: Cell<bool>,
}

impl Writers {
    fn start(world: &mut Simulation, policy: &'static str) -> Rc<Self> {
        let this = Rc::<Self>::default();
        let shared = Rc::clone(&this);
        world.start(3, async move |host| shared.write(host, policy).await);
        this
    }

    /// Starts hosts with a round trip of 400 ms, which exceeds the election timeout of 300 ms.
    fn start_far_apart(world: &mut Simulation, policy: &'static str) -> Rc<Self> {
        let this = Self::start(world, policy);
        for id in 1..=3 {
            // The first leader has to be found over the long links, too.
            world.crash(id);
            world.set_latency(id, next(id), SECOND / 5);
        }
        world.heal();
        this.expect_writes(world, SECOND * 2, 10);
        this
    }

    async fn write(&self, host: SimulatedHost, policy: &str) -> Outcome {
        let cluster = host
            .start(|config| config.machine("list", List::default))
            .await?;
        let log = cluster
            .create::<List>("a", LogSpec::new(policy.parse()?))
            .await?;
        while !self.is_done.get() {
            let id = self.last_id.get() + 1;
            self.last_id.set(id);
            if log.execute(&(id, String::new())).await.is_ok() {
                self.acknowledged.borrow_mut().insert(id);
            }
            sleep(SECOND / 20).await;
        }
        Ok(())
    }

    /// Lets `time` pass, and more until `least` further writes are acknowledged.
    fn expect_writes(&self, world: &mut Simulation, time: Duration, least: usize) {
        let wanted = self.acknowledged.borrow().len() + least;
        world.wait(time);
        let deadline = world.elapsed() + TIMEOUT;
        world.wait_until("the log serves", || {
            self.acknowledged.borrow().len() >= wanted
        });
        assert!(world.elapsed() < deadline, "the log serves in time");
    }

    /// Ends the writes. All copies must become equal, with each acknowledged id exactly once.
    fn check(&self, world: &mut Simulation) {
        self.is_done.set(true);
        world.settle();
        let deadline = world.elapsed() + TIMEOUT;
        let ids = loop {
            let [first, second, third] = [1, 2, 3].map(|host| ids_on(world, host));
            if first == second && second == third {
                break first;
            }
            assert!(world.elapsed() < deadline, "the copies become equal");
        };
        let distinct: BTreeSet<_> = ids.iter().copied().collect();
        assert_eq!(distinct.len(), ids.len(), "no write counts twice");
        assert!(
            distinct.is_superset(&self.acknowledged.borrow()),
            "no write is lost"
        );
        assert!(
            distinct.last() <= Some(&self.last_id.get()),
            "no write is invented"
        );
    }
}

fn ids_on(world: &mut Simulation, host: u64) -> Vec<u64> {
    world.on(host, async |cluster| {
        let log = cluster.log::<List>("a").await?;
        let latest = log.query(&0).await?.position;
        let list = log.state(ReadLevel::Local.after(latest)).await?.reply;
        Ok(list.items.iter().map(|item| item.id).collect())
    })
}

fn leader(world: &mut Simulation) -> u64 {
    world.settle();
    world.on(1, async |cluster| {
        Ok(cluster.health().await.logs[0]
            .leader
            .ok_or("no leader")?
            .get())
    })
}

const fn next(host: u64) -> u64 {
    host % 3 + 1
}

fn with_raft_and_paxos(test: fn(&mut Simulation, &'static str)) {
    simulate([0], |world| test(world, "raft"));
    simulate([1], |world| test(world, "paxos"));
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_follower_is_not_heard_or_does_not_hear() {
    with_raft_and_paxos(|world, policy| {
        let writers = Writers::start(world, policy);
        for is_deaf in [true, false] {
            let leader = leader(world);
            let from = if is_deaf { leader } else { next(leader) };
            let to = if is_deaf { next(leader) } else { leader };
            world.drop_packets(from, to);
            writers.expect_writes(world, SECOND * 4, 30);
            world.pass_packets(from, to);
            writers.expect_writes(world, SECOND * 3, 30);
        }
        writers.check(world);
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_partition_heals() {
    with_raft_and_paxos(|world, policy| {
        let writers = Writers::start(world, policy);
        for _ in 0..2 {
            let leader = leader(world);
            let others = [next(leader), next(next(leader))];
            for other in others {
                world.drop_packets(leader, other);
                world.drop_packets(other, leader);
            }
            writers.expect_writes(world, SECOND * 4, 30);
            for other in others {
                world.pass_packets(leader, other);
                world.pass_packets(other, leader);
            }
            writers.expect_writes(world, SECOND * 3, 30);
        }
        writers.check(world);
    });
}

/// Unless its timeouts follow the round trip, a new leader steps down before any answer arrives.
#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn far_members_replace_their_leader() {
    with_raft_and_paxos(|world, policy| {
        let writers = Writers::start_far_apart(world, policy);
        let leader = leader(world);
        world.crash(leader);
        writers.expect_writes(world, SECOND * 3, 10);
        world.restart(leader);
        writers.expect_writes(world, SECOND * 2, 10);
        writers.check(world);
    });
}

/// A promotion asks the others twice, so its time limit has to follow the round trip.
#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_far_backup_is_promoted() {
    simulate([0], |world| {
        let writers = Writers::start_far_apart(world, "primary-backup");
        let primary = leader(world);
        world.crash(primary);
        world.on(next(primary), async |cluster| {
            Ok(cluster.promote("a", false).await?)
        });
        writers.expect_writes(world, SECOND * 3, 10);
        world.restart(primary);
        writers.expect_writes(world, SECOND * 2, 10);
        writers.check(world);
    });
}
