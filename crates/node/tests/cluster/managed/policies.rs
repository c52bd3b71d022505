//! Logs that change their mode and read level, and get read copies.

use quorate_node::{ClusterClient, ReadCopies};
use quorate_transport::{LinkFault, TrafficDirection};

use super::*;

fn readers(health: &Health) -> Vec<u64> {
    let readers = health.log("a").into_iter().flat_map(|log| &log.readers);
    readers.map(|host| host.get()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_log_changes_its_mode_and_the_read_level_of_its_clients() {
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
    let said = refusal(hosts[1].set_policy("a", "paxos".parse().unwrap()).await);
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
}

#[tokio::test(flavor = "multi_thread")]
async fn a_read_copy_serves_its_host_delays_no_commit_and_is_replaced_in_its_zone() {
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
}
