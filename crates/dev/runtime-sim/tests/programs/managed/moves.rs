//! Logs that change their hosts.

use quorate::HostState;
use quorate::simulation::simulate;
use quorate_node::ClusterEnd;
use quorate_runtime_sim::list::List;

use super::*;

/// Returns `true` if the log "a" has these hosts.
fn is_on(health: &Health, hosts: [u64; 3]) -> bool {
    health
        .log("a")
        .is_some_and(|log| log.hosts == hosts.map(NodeId))
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn the_first_host_of_a_grown_log_loses_its_disk_and_waits_for_the_others() {
    run(async || {
        let mut hosts = Hosts::start(3).await;
        let log = hosts[1]
            .create::<Sum>("a", spec("raft").hosts([NodeId(1)]))
            .await
            .unwrap();
        assert_eq!(add(&log, 5).await, 5);
        hosts[2].set_copies("a", 3).await.unwrap();
        hosts
            .until(2, |health| health.is_settled() && is_on(health, [1, 2, 3]))
            .await;
        for id in 1..=3 {
            hosts.stop_host(id).await;
        }
        files::remove_dir(&hosts.dir(1));

        // That is longer than seeds listen before they found.
        let brief = SessionConfig {
            deadline: Duration::from_secs(6),
            ..SessionConfig::default()
        };
        hosts.start_with(hosts.config(1).timeouts(brief)).await;
        let said = refusal(hosts[1].create::<Sum>("a", spec("raft")).await);
        assert!(said.contains("is empty, and waits for seed 2"), "{said}");
        hosts.start_host(2).await;
        hosts.start_host(3).await;
        hosts
            .until(1, |health| health.is_settled() && is_on(health, [1, 2, 3]))
            .await;
        assert_eq!(add(&hosts[2].log("a").await.unwrap(), 1).await, 6);

        hosts[3].set_copies("a", 1).await.unwrap();
        let health = hosts.until(3, Health::is_settled).await;
        assert_eq!(health.log("a").unwrap().hosts.len(), 1);
        assert_eq!(sum(&hosts[3], "a").await, 6);
        hosts.stop().await;
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_moved_paxos_log_serves_without_its_old_host_and_a_new_voter() {
    run(async || {
        let mut hosts = Hosts::start(4).await;
        let spec = spec("paxos").hosts([1, 2, 3].map(NodeId));
        let log = hosts[2].create::<Sum>("a", spec).await.unwrap();
        assert_eq!(add(&log, 5).await, 5);
        hosts[2].move_to("a", &[4, 2, 3].map(NodeId)).await.unwrap();
        hosts
            .until(1, |health| {
                is_on(health, [2, 3, 4]) && !hosts.has_files(1, 1)
            })
            .await;
        hosts.kill_host(4).await;
        assert_eq!(add(&log, 1).await, 6);
        hosts.stop().await;
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_drained_host_is_emptied_and_a_removed_one_ends_until_it_is_added() {
    run(async || {
        let mut hosts = Hosts::start(4).await;
        let policies = [
            "raft",
            "paxos",
            "primary-backup/push/quorum",
            "raft/push/quorum/linearizable/memory",
        ];
        for (name, policy) in ["a", "b", "c", "d"].into_iter().zip(policies) {
            let spec = spec(policy).hosts([1, 2, 3].map(NodeId));
            assert_eq!(add(&hosts[4].create(name, spec).await.unwrap(), 5).await, 5);
        }
        hosts[2].drain(NodeId(1)).await.unwrap();
        let health = tokio::time::timeout(PATIENCE, hosts[2].until_settled()).await;
        let health = health.unwrap().unwrap();
        assert_eq!(
            (health.hosts[0].state, health.hosts[0].copies),
            (HostState::Draining, 0)
        );
        assert_eq!(health.catalog.hosts, [2, 3, 4].map(NodeId));
        for name in ["a", "b", "c", "d"] {
            assert_eq!(sum(&hosts[1], name).await, 5);
        }

        hosts[2].remove(NodeId(1)).await.unwrap();
        for _ in 0..2 {
            let end = tokio::time::timeout(PATIENCE, hosts[1].stopped()).await;
            assert_eq!(end.unwrap().exit_code(), ClusterEnd::REMOVED);
            hosts.start_host(1).await;
        }
        hosts.stop_host(1).await;
        hosts[3].add(NodeId(1), &hosts.addresses[0]).await.unwrap();
        for id in 2..=4 {
            hosts.until(id, |health| health.hosts.len() == 4).await;
        }
        hosts.start_host(1).await;
        hosts
            .until(1, |health| health.is_settled() && health.hosts.len() == 4)
            .await;
        assert_eq!(sum(&hosts[1], "c").await, 5);
        hosts.stop().await;
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_move_ends_although_the_bandwidth_for_snapshots_makes_each_chunk_late() {
    simulate([0], |world| {
        world.draw_limits();
        world.lower_limits(&["queued reads of snapshots", "chunk of a sent snapshot"]);
        world.start(4, async |host| {
            let slow = |config: ClusterConfig| config.snapshot_bytes_per_second(20);
            host.start(|config| slow(config).machine("list", List::default))
                .await?;
            Ok(())
        });
        world.on(1, async |cluster| {
            let place = spec("raft").hosts([1, 2, 3].map(NodeId));
            let log = cluster.create::<List>("a", place).await?;
            for id in 0..300 {
                log.execute(&(id, "x".repeat(1000))).await?;
            }
            Ok(cluster.move_to("a", &[1, 2, 4].map(NodeId)).await?)
        });
        let began = world.elapsed();
        world.settle();
        let took = world.elapsed().saturating_sub(began);
        assert!(took.as_secs() > 60, "no snapshot was held back: {took:?}");
    });
}
