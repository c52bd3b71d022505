//! Logs that change their policy, and get read copies.

use quorate::{ClusterClient, ReadCopies};
use quorate_placement::ChangeState;
use quorate_transport::{LinkFault, TrafficDirection};

use super::*;
use crate::process::TICK;

fn readers(health: &Health) -> Vec<u64> {
    let readers = health.log("a").into_iter().flat_map(|log| &log.readers);
    readers.map(|host| host.get()).collect()
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_running_log_changes_its_mode_and_the_read_level_of_its_clients() {
    run(async || {
        let mut hosts = Hosts::start(3).await;
        let log = hosts[1].create::<Sum>("a", spec("raft")).await.unwrap();
        let outside = ClusterClient::connect(hosts[1].client_address().to_string())
            .await
            .unwrap();
        let remote = outside.log::<Sum>("a").await.unwrap();
        let policy = "raft/pull/quorum/local".parse().unwrap();
        hosts[2].set_policy("a", policy).await.unwrap();
        let health = hosts.until(1, Health::is_settled).await;
        assert_eq!(health.log("a").unwrap().policy, policy);

        let again = hosts[3].create::<Sum>("a", spec("raft")).await.unwrap();
        assert_eq!(add(&again, 5).await, 5);
        assert!(
            hosts[3]
                .create::<Sum>("a", spec("raft/mixed"))
                .await
                .is_err()
        );
        let said = refusal(
            hosts[1]
                .set_policy("a", "raft/push/quorum/local/memory".parse().unwrap())
                .await,
        );
        assert!(said.contains("only the mode and the read level"), "{said}");

        // Only a local read works without a quorum.
        assert_eq!(sum(&hosts[1], "a").await, 5);
        hosts.kill_host(2).await;
        hosts.kill_host(3).await;
        assert_eq!(log.query(&()).await.unwrap().reply, 5);
        eventually(async || {
            let answer = tokio::time::timeout(Duration::from_secs(1), remote.query(&())).await;
            answer.is_ok_and(|answer| answer.unwrap().reply == 5)
        })
        .await;
        hosts.stop().await;
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_read_copy_serves_its_host_delays_no_commit_and_is_replaced_in_its_zone() {
    run(async || {
        let mut hosts = Hosts::new(5);
        for (id, zone) in (1..).zip(["a", "b", "c", "far", "far"]) {
            hosts.start_with(hosts.config(id).zone(zone)).await;
        }
        hosts
            .until(1, |health| health.is_settled() && health.hosts.len() == 5)
            .await;
        // At this level, one silent voter would stop the log.
        let far = ReadCopies::default().in_zone("far", 1);
        let spec = spec("primary-backup/push/all")
            .hosts([1, 2].map(NodeId))
            .read_copies(far);
        let log = hosts[1].create::<Sum>("a", spec.clone()).await.unwrap();
        assert_eq!(add(&log, 5).await, 5);
        let [reader] = readers(&hosts.until(1, Health::is_settled).await)[..] else {
            panic!("it has one read copy");
        };
        hosts
            .until(reader, |health| {
                health.is_settled() && readers(health) == [reader]
            })
            .await;
        let near = hosts[reader].log::<Sum>("a").await.unwrap();
        assert_eq!(add(&near, 1).await, 6);
        assert_eq!(sum(&hosts[reader], "a").await, 6);

        for other in (1..=5).map(NodeId) {
            hosts[reader]
                .faults()
                .set(other, TrafficDirection::In, LinkFault::cut());
        }
        assert_eq!(add(&log, 1).await, 7);
        // The voters would answer 7.
        eventually(async || near.read(ReadLevel::Local, &()).await.unwrap().reply == 6).await;

        hosts.kill_host(reader).await;
        hosts[1].drain(NodeId(reader)).await.unwrap();
        let next = 4 + 5 - reader;
        assert_eq!(readers(&hosts.until(1, Health::is_settled).await), [next]);
        assert!(hosts.has_files(next, 1));

        hosts[1].set_copies("a", 1).await.unwrap();
        let health = hosts
            .until(1, |health| health.to_string().contains("with one voter"))
            .await;
        assert!(readers(&health).is_empty());

        hosts[1]
            .set_read_copies("a", ReadCopies::default())
            .await
            .unwrap();
        hosts[1].create::<Sum>("a", spec).await.unwrap();
        assert!(readers(&hosts.until(1, Health::is_settled).await).is_empty());
        eventually(async || !hosts.has_files(next, 1)).await;
        hosts.stop().await;
    });
}

/// Waits until the log runs with this policy, and all its copies are live.
async fn until_it_has(hosts: &Hosts, policy: &str) {
    let policy = policy.parse().unwrap();
    for id in hosts.running.keys() {
        hosts
            .until(*id, |health| {
                health.is_settled() && health.log("a").is_some_and(|log| log.policy == policy)
            })
            .await;
    }
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_log_changes_its_protocol_and_its_clients_feeds_and_files_go_on() {
    run(async || {
        let mut hosts = Hosts::start(3).await;
        let log = hosts[1].create::<Sum>("a", spec("paxos")).await.unwrap();
        let mut watch = log.watch(&());
        assert_eq!(soon(watch.next()).await.unwrap().reply, 0);
        let mut feed = log.feed(quorate_core::Position(1));
        let policies = [
            "primary-backup/push/all",
            "primary-backup/pull/one/local",
            "paxos/auto",
            "raft/mixed",
        ];
        for (round, policy) in (1..).zip(policies) {
            hosts[2]
                .set_policy("a", policy.parse().unwrap())
                .await
                .unwrap();
            let written = log.execute(&1).await.unwrap();
            assert_eq!(written.reply, round);
            until_it_has(&hosts, policy).await;
            assert_eq!(soon(feed.next()).await.unwrap().position, written.position);
            assert_eq!(soon(watch.next()).await.unwrap().reply, round);
        }
        assert_eq!(add(&log, 1).await, 5);
        assert_eq!(sum(&hosts[3], "a").await, 5);

        hosts.stop_host(3).await;
        let file = hosts.dir.path().join("backup");
        let stopped = Cluster::backup_stopped(&hosts.dir(3), "a", Sum::default, file).unwrap();
        assert_eq!((stopped.state.machine().0, stopped.damage), (5, None));

        // It waits for the missing voter, and serves meanwhile.
        hosts[1]
            .set_policy("a", "paxos".parse().unwrap())
            .await
            .unwrap();
        hosts
            .until(1, |health| {
                health.to_string().contains("fsync, but host 3 is silent")
            })
            .await;
        assert_eq!(add(&log, 1).await, 6);
        hosts.start_host(3).await;
        until_it_has(&hosts, "paxos").await;
        assert_eq!(sum(&hosts[3], "a").await, 6);
        hosts.stop().await;
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_primary_that_is_cut_off_with_its_seal_follows_the_seal_of_its_rival() {
    run(async || {
        let hosts = Hosts::start(3).await;
        let rival = hosts
            .until(1, Health::is_settled)
            .await
            .catalog
            .leader
            .unwrap()
            .get();
        let order = [0, 1, 2].map(|step| NodeId((rival + step) % 3 + 1));
        let primary = &hosts[order[0].get()];
        let weak = "primary-backup/push/one/local";
        let log = hosts[rival]
            .create::<Sum>("a", spec(weak).hosts(order))
            .await
            .unwrap();
        add(&log, 5).await;
        until_it_has(&hosts, weak).await;
        for host in hosts.running.values() {
            eventually(async || sum_on(host).await == 5).await;
        }

        // The catalog's leader learns first that the seal may begin. Its word still reaches the primary.
        let cut_off = async {
            while hosts[rival]
                .catalog()
                .changes
                .values()
                .all(|change| change.state == ChangeState::Waiting)
            {
                sleep(TICK).await;
            }
            for other in order {
                primary
                    .faults()
                    .set(other, TrafficDirection::Out, LinkFault::cut());
            }
        };
        let (ordered, ()) = tokio::join!(
            hosts[rival].set_policy("a", "raft".parse().unwrap()),
            soon(cut_off)
        );
        ordered.unwrap();
        eventually(async || {
            let is_done = hosts[rival]
                .catalog()
                .find("a")
                .unwrap()
                .1
                .wanted_policy
                .is_none();
            assert!(!is_done, "the cut comes before the primary's seal is known");
            hosts[rival].promote("a", false).await.is_ok()
                || hosts[order[1].get()].promote("a", false).await.is_ok()
        })
        .await;
        hosts
            .until(rival, |health| {
                health.log("a").unwrap().policy.protocol.is_consensus()
            })
            .await;
        assert_eq!(add(&log, 1).await, 6);

        primary.faults().clear_all();
        until_it_has(&hosts, "raft").await;
        eventually(async || sum_on(primary).await == 6).await;
        hosts.stop().await;
    });
}

async fn sum_on(host: &Cluster) -> u64 {
    let log = host.log::<Sum>("a").await.unwrap();
    log.read(ReadLevel::Local, &()).await.unwrap().reply
}
