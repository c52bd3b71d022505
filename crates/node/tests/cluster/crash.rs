//! Members that crash and return.

use std::time::{Duration, Instant};

use quorate_core::{NodeId, ReadLevel};

use crate::harness::{Cluster, count, increment, status, within};

#[tokio::test]
async fn when_the_leader_stops_the_others_serve_within_a_bounded_time() {
    let mut cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    increment(cluster.member(leader), "a").await.unwrap();
    cluster.stop_member(leader).await;
    let gone = Instant::now();
    let other = cluster.members.values().next().unwrap();
    // `increment_surely` is not needed: the member keeps the command until there is a leader.
    assert_eq!(increment(other, "a").await.unwrap().reply, 2);
    // Ten election timeouts, because the host may run other tests at the same time.
    assert!(
        gone.elapsed() < Duration::from_secs(6),
        "{:?}",
        gone.elapsed()
    );
    cluster.agree().await;
    cluster.stop().await;
}

#[tokio::test]
async fn a_restart_of_all_members_keeps_everything() {
    let mut cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    for _ in 0..100 {
        increment(cluster.member(leader), "a").await.unwrap();
    }
    let before = cluster.agree().await;
    let lives: Vec<_> = cluster
        .members
        .values()
        .map(|node| status(node).life)
        .collect();
    let ids: Vec<_> = cluster.members.keys().copied().collect();
    for id in &ids {
        cluster.stop_member(*id).await;
    }
    for id in &ids {
        cluster.start_member(*id).await.unwrap();
    }
    let leader = cluster.leader().await;
    assert_eq!(
        count(cluster.member(leader), ReadLevel::Linearizable, "a")
            .await
            .0,
        100
    );
    let after = cluster.agree().await;
    assert!(after.applied >= before.applied);
    for (node, before) in cluster.members.values().zip(lives) {
        assert!(status(node).life > before, "every run is a later life");
    }
    cluster.stop().await;
}

#[tokio::test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
async fn a_member_cut_off_is_not_missed_and_catches_up_when_it_is_back() {
    use quorate_transport::{LinkFault, TrafficDirection};
    let cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    let others: Vec<NodeId> = cluster
        .members
        .keys()
        .copied()
        .filter(|id| *id != leader)
        .collect();
    for other in &others {
        for direction in [TrafficDirection::Out, TrafficDirection::In] {
            cluster
                .member(leader)
                .faults()
                .set(*other, direction, LinkFault::cut());
        }
    }
    let lonely = cluster.member(leader).propose("lonely".into());
    // The other members elect a leader. Requests wait for that.
    assert_eq!(
        increment(cluster.member(others[0]), "a")
            .await
            .unwrap()
            .reply,
        1
    );
    assert!(
        status(cluster.member(others[0]))
            .log
            .leader
            .is_some_and(|now| now != leader)
    );
    cluster.member(leader).faults().clear_all();
    // The old leader forwards the command to the new one, where it is applied once.
    assert_eq!(within(lonely).await.unwrap().reply, 1);
    assert_eq!(
        count(cluster.member(leader), ReadLevel::Linearizable, "a")
            .await
            .0,
        1
    );
    cluster.agree().await;
    cluster.stop().await;
}
