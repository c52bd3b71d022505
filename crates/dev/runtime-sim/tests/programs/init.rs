//! Hosts on a network, which found a cluster only by order.

use std::time::Duration;

use quorate::simulation::{Simulation, simulate};
use quorate::{ClusterError, ErrorKind, LogSpec};
use tokio::task::spawn_local;

use crate::hosts::{idle, put};
use crate::queue::Queue;

const SECOND: Duration = Duration::from_secs(1);

fn refusal_of_init(world: &mut Simulation, host: u64) -> String {
    match world.on(host, async |cluster| Ok(cluster.init().await)) {
        Err(ClusterError::Refused(why)) => why,
        outcome => panic!("`init` on host {host} has ended with {outcome:?}"),
    }
}

fn create(world: &mut Simulation) {
    world.on(1, async |cluster| {
        cluster.create::<Queue>("a", LogSpec::default()).await?;
        Ok(())
    });
}

fn is_empty(world: &mut Simulation, host: u64) -> bool {
    let health = world.health(host).unwrap();
    let mut findings = health.findings.iter();
    findings.any(|finding| finding.cause.name() == "empty_host")
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn hosts_say_why_they_wait_and_init_needs_all_seeds_and_no_cluster() {
    simulate([0], |world| {
        world.require_init();
        world.start(4, idle);
        world.on(2, async |cluster| {
            let error = cluster.log::<Queue>("a").await.unwrap_err();
            assert_eq!(error.kind(), ErrorKind::Unavailable);
            let probe = cluster.ready().await.unwrap_err();
            for why in [error.to_string(), probe, cluster.health().await.to_string()] {
                assert!(why.contains("found it with `Cluster::init`"), "{why}");
            }
            Ok(())
        });
        assert!(refusal_of_init(world, 4).contains("no seed"));
        world.crash(3);
        world.wait(4 * SECOND);
        assert!(refusal_of_init(world, 1).contains("seed 3 is missing"));

        world.heal();
        world.on(2, async |cluster| Ok(cluster.init().await?));
        create(world);
        assert_eq!(put(world, 4), 1);
        assert!(refusal_of_init(world, 2).contains("exists"));
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn init_at_the_start_of_a_seed_that_has_lost_its_disk_is_refused() {
    simulate([0], |world| {
        world.start(1, idle);
        world.start(2, idle);
        world.settle();
        world.require_init();
        world.wipe(1);
        // The others need a moment to dial it again.
        world.isolate(1);
        world.restart(1);
        let init = world.on(1, async |cluster| {
            Ok(spawn_local(async move { cluster.init().await }))
        });
        world.wait(2 * SECOND);
        world.heal();
        let outcome = world.on(1, async |_| Ok(init.await?));
        assert!(
            matches!(outcome, Err(ClusterError::Refused(_))),
            "{outcome:?}"
        );
        world.settle();
    });
}

/// Gives some hosts empty disks, and starts them where they reach only each other.
fn lose_and_cut_off(world: &mut Simulation, lost: &[u64], hosts: u64) {
    for &host in lost {
        world.wipe(host);
        for other in (1..=hosts).filter(|other| !lost.contains(other)) {
            world.cut(host, other);
        }
    }
    for &host in lost {
        world.restart(host);
    }
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn hosts_that_start_empty_at_any_moment_found_no_second_cluster() {
    const HOSTS: u64 = 4;
    simulate(0..12, |world| {
        world.require_init();
        let seeds = [1, 3][world.random(2) as usize];
        world.start(seeds, idle);
        world.start(HOSTS - seeds, idle);
        world.on(1, async |cluster| {
            spawn_local(async move { cluster.init().await });
            Ok(())
        });
        let has_written = world.random(2) == 0;
        if has_written {
            world.settle();
            create(world);
            assert_eq!(put(world, 1), 1);
            world.settle();
        } else {
            // The founding begins when the seeds have listened.
            let millis = world.random(1500) as u32;
            world.wait(5 * SECOND + SECOND / 1000 * millis);
        }

        // A set with all seeds could found a cluster, so half of the runs have one.
        let least = [0, seeds][world.random(2) as usize];
        let lost: Vec<_> = (1..=HOSTS)
            .filter(|host| *host <= least || world.random(2) == 0)
            .collect();
        lose_and_cut_off(world, &lost, HOSTS);
        world.wait(12 * SECOND);
        for &host in &lost {
            assert!(
                is_empty(world, host),
                "host {host} of {lost:?} has a cluster"
            );
        }

        world.heal();
        world.wait(5 * SECOND);
        for host in 1..=HOSTS {
            let health = world.health(host).unwrap().to_string();
            assert!(!health.contains("another history"), "{health}");
        }
        if has_written && lost.len() == 1 {
            assert_eq!(put(world, lost[0]), 2);
        }
    });
}
