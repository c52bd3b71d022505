//! The health of a cluster without a fault, while its logs are created, dropped and moved.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use quorate::simulation::{Outcome, SimulatedHost, Simulation, simulate};
use quorate::{Cluster, ClusterConfig, Finding, LogSpec, NodeId};
use quorate_runtime_sim::list::List;
use tokio::task::spawn_local;
use tokio::time::{Instant, sleep};

const SECOND: Duration = Duration::from_secs(1);
const POLICIES: [&str; 3] = ["raft", "paxos", "primary-backup"];

async fn program(host: SimulatedHost) -> Outcome {
    host.start(|config: ClusterConfig| config.machine("list", List::default))
        .await?;
    Ok(())
}

/// Creates some logs each second, moves some of them, and keeps only the latest.
async fn sign_up(cluster: Cluster, created: Rc<Cell<u64>>) -> Outcome {
    for number in 0_u64.. {
        let policy = POLICIES[number as usize % POLICIES.len()].parse()?;
        let name = number.to_string();
        let log = cluster.create::<List>(&name, LogSpec::new(policy)).await?;
        log.execute(&(number, String::new())).await?;
        created.set(number + 1);
        if number % 4 == 0 {
            let hosts = [0, 1, 2].map(|step| NodeId(1 + (number / 4 + step) % 4));
            cluster.move_to(&name, &hosts).await?;
        }
        if let Some(old) = number.checked_sub(8) {
            cluster.drop(&old.to_string()).await?;
        }
        sleep(SECOND / 5).await;
    }
    Ok(())
}

/// Asks again and again, and notes the time of each approval.
async fn ask_to_stop(cluster: Cluster, approvals: Rc<Cell<u32>>) {
    loop {
        let began = Instant::now();
        while let Err(why) = cluster.ok_to_stop().await {
            assert!(
                began.elapsed() < SECOND * 10,
                "a sound host may stop: {why}"
            );
        }
        assert!(began.elapsed() < SECOND * 10, "a sound host may soon stop");
        approvals.set(approvals.get() + 1);
    }
}

/// Lets time pass, and checks the health of each host all the while.
fn watch(world: &mut Simulation, hosts: u64, time: Duration) {
    let until = world.elapsed() + time;
    while world.elapsed() < until {
        world.wait(SECOND / 200);
        for host in 1..=hosts {
            let health = world.health(host).unwrap();
            assert!(
                !health.is_down() && !health.findings.iter().any(Finding::needs_rescue),
                "a cluster without a fault is never down: host {host} says: {health}"
            );
        }
    }
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_cluster_without_a_fault_is_never_down_and_lets_each_host_stop() {
    simulate(0..3, |world| {
        world.start(4, program);
        // So that one host learns of each order later than the others.
        let far = 1 + world.random(4);
        let latency = Duration::from_millis(1 + world.random(40));
        for host in (1..=4).filter(|host| *host != far) {
            world.set_latency(far, host, latency);
        }
        let created = Rc::new(Cell::new(0));
        let count = Rc::clone(&created);
        world.on(1, async |cluster| {
            spawn_local(async { sign_up(cluster, count).await.unwrap() });
            Ok(())
        });
        let approvals = [1, 2, 3, 4].map(|host| {
            let approvals = Rc::new(Cell::new(0));
            let count = Rc::clone(&approvals);
            world.on(host, async |cluster| {
                spawn_local(ask_to_stop(cluster, count));
                Ok(())
            });
            approvals
        });
        watch(world, 4, SECOND * 30);
        assert!(created.get() > 12, "{created:?}");
        assert!(approvals.iter().all(|count| count.get() >= 3));
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_stream_of_new_logs_lets_a_host_stop_at_the_first_question() {
    simulate([0], |world| {
        world.start(3, program);
        // Then some log is always on its way.
        (1..=3).for_each(|host| world.slow_disk(host, SECOND / 50));
        world.on(1, async |cluster| {
            spawn_local(async move {
                for number in 0..1_000 {
                    let cluster = cluster.clone();
                    spawn_local(async move {
                        let name = number.to_string();
                        cluster
                            .create::<List>(&name, LogSpec::default())
                            .await
                            .is_ok()
                    });
                    sleep(SECOND / 5).await;
                }
            });
            Ok(())
        });
        watch(world, 3, SECOND * 2);
        for host in 1..=3 {
            let began = world.elapsed();
            let answer = world.on(host, async |cluster| Ok(cluster.ok_to_stop().await));
            assert_eq!(answer, Ok(()));
            assert!(world.elapsed() < began + SECOND * 5);
        }
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_new_log_that_is_never_founded_is_down_after_a_while() {
    never_found(Simulation::hang_disk);
    // This host has no fault that its reports show, so only the time tells.
    never_found(|world, host| world.slow_disk(host, SECOND * 4));
}

fn never_found(fail: fn(&mut Simulation, u64)) {
    simulate([0], |world| {
        world.start(5, program);
        fail(world, 5);
        let outcome = Rc::new(RefCell::new(None));
        let place = Rc::clone(&outcome);
        world.on(1, async |cluster| {
            spawn_local(async move {
                let spec = LogSpec::default().hosts([NodeId(5)]);
                place.replace(Some(cluster.create::<List>("a", spec).await.is_ok()));
            });
            Ok(())
        });
        world.wait(SECOND * 3);
        let health = world.health(1).unwrap();
        assert!(
            !health.log("a").unwrap().serves && !health.is_down(),
            "{health}"
        );
        world.wait(SECOND * 9);
        assert!(world.health(1).unwrap().is_down());
        assert_ne!(outcome.take(), Some(true));
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_follower_whose_disk_hangs_does_not_keep_each_leader_awake() {
    simulate([0], |world| {
        world.start(3, program);
        world.on(1, async |cluster| {
            for (number, policy) in POLICIES.iter().cycle().take(9).enumerate() {
                let spec = LogSpec::new(policy.parse()?);
                cluster.create::<List>(&number.to_string(), spec).await?;
            }
            Ok(())
        });
        world.settle();
        let messages = |world: &mut Simulation| {
            world.wait(SECOND * 30);
            let (_, before) = world.turns_and_messages();
            world.wait(SECOND * 15);
            world.turns_and_messages().1 - before
        };
        let usual = messages(world);
        world.hang_disk(3);
        let beside_hung_disk = messages(world);
        // It is ten times the usual if leaders tick for such followers, and four times otherwise.
        assert!(
            beside_hung_disk < 6 * usual,
            "{beside_hung_disk} in place of {usual}"
        );
        world.heal();
        world.settle();
    });
}
