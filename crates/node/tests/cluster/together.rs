//! A healthy cluster.

use std::time::Duration;

use quorate_core::{ClusterId, NodeId, ReadLevel, RequestError, RoleKind};
use quorate_journal::Durability;
use quorate_node::{Node, NodeConfig};
use quorate_raft::{Raft, RaftConfig};
use quorate_transport::{MemoryNetwork, Network};
use tokio::time::{Instant, sleep};

use crate::harness::{Cluster, Counters, count, increment, status, until, within};

#[tokio::test]
async fn three_members_commit_and_every_one_of_them_reads_it() {
    let cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    for round in 1..=20 {
        let applied = increment(cluster.member(leader), "a").await.unwrap();
        assert_eq!(applied.reply, round);
        for member in cluster.members.values() {
            let (count, at) = count(member, ReadLevel::Linearizable, "a").await;
            assert_eq!(count, round);
            assert!(at >= applied.position);
        }
    }
    let digest = cluster.agree().await;
    let status = status(cluster.member(leader));
    assert_eq!(status.applied, digest.applied);
    assert_eq!(status.configuration.voters(), [1, 2, 3].map(NodeId));
    assert_eq!(status.journal.durability, Durability::Fsync);
    assert_eq!(status.commands_open, 0);
    assert_eq!(status.counters.messages_malformed, 0);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_serves_writes_and_reads_as_its_own() {
    let cluster = Cluster::start(3).await;
    let follower = cluster.member(cluster.follower().await).clone();
    for round in 1..=20 {
        assert_eq!(increment(&follower, "a").await.unwrap().reply, round);
        assert_eq!(
            count(&follower, ReadLevel::Linearizable, "a").await.0,
            round
        );
    }
    cluster.agree().await;
    cluster.stop().await;
}

#[tokio::test]
async fn the_order_of_calls_is_the_order_of_proposals() {
    let cluster = Cluster::start(3).await;
    for id in [cluster.leader().await, cluster.follower().await] {
        let member = cluster.member(id);
        let before = count(member, ReadLevel::Linearizable, "a").await.0;
        // Proposed in order, awaited in reverse.
        let mut pending: Vec<_> = (0..200).map(|_| member.propose("a".into())).collect();
        for expected in (before + 1..=before + 200).rev() {
            let applied = pending.pop().unwrap().await.unwrap();
            assert_eq!(applied.reply, expected);
        }
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn commands_of_tasks_that_are_ready_together_share_records() {
    let in_memory = |node: &mut NodeConfig, _: &mut RaftConfig| {
        node.journal.durability = Durability::Memory;
        node.data_dir.clear();
    };
    let mut cluster = Cluster::start_tuned(2, in_memory).await;
    let leader = cluster.member(cluster.leader().await).clone();
    // Without a disk or a follower, only the clients wake the leader.
    cluster.stop_member(cluster.follower().await).await;
    let (before, member) = (status(&leader).journal.written, leader.clone());
    // Started by a task, so that all are ready before the first runs.
    tokio::spawn(async move {
        for member in std::iter::repeat_n(member, 200) {
            tokio::spawn(async move { increment(&member, "a").await });
        }
    });
    until(&leader, |status| status.commands_open == 200).await;
    let records = status(&leader).journal.written.0 - before.0;
    assert!(records < 50, "{records} records");
}

#[tokio::test]
async fn the_status_wakes_its_receivers_and_outlasts_the_member() {
    let cluster = Cluster::start(1).await;
    let only = cluster.member(NodeId(1)).clone();
    until(&only, |status| status.log.leader == Some(NodeId(1))).await;
    let mut changes = only.status();
    changes.mark_unchanged();
    let position = increment(&only, "a").await.unwrap().position;
    within(changes.changed()).await.unwrap();
    cluster.stop().await;
    let last = only.status().borrow().clone();
    assert_eq!(last.id, NodeId(1));
    assert!(last.applied >= position && last.log.committed >= position);
}

#[tokio::test]
async fn a_cluster_of_one_commits_alone() {
    let cluster = Cluster::start(1).await;
    let only = cluster.member(NodeId(1)).clone();
    until(&only, |status| status.log.leader == Some(NodeId(1))).await;
    for round in 1..=50 {
        assert_eq!(increment(&only, "a").await.unwrap().reply, round);
    }
    assert_eq!(count(&only, ReadLevel::Linearizable, "a").await.0, 50);
    assert_eq!(count(&only, ReadLevel::Local, "a").await.0, 50);
    cluster.stop().await;
}

#[tokio::test]
async fn without_a_journal_nothing_is_written_and_all_else_works() {
    let mut nodes: Vec<Node<Counters>> = Vec::new();
    let voters = [NodeId(1), NodeId(2), NodeId(3)];
    for id in voters {
        let mut config = NodeConfig::in_memory(ClusterId(1), id);
        let known = nodes.iter().zip(voters);
        config.peers = known
            .map(|(node, id)| (id, node.address().to_owned()))
            .collect();
        let raft = RaftConfig::new(id, &voters);
        let node = Node::start::<Raft>(config, raft, Counters::default)
            .await
            .unwrap();
        for other in &nodes {
            other.set_peer(id, node.address());
        }
        nodes.push(node);
    }
    until(&nodes[0], |status| status.log.leader.is_some()).await;
    for round in 1..=20 {
        assert_eq!(
            increment(&nodes[round % 3], "a").await.unwrap().reply,
            round as u64
        );
    }
    let status = status(&nodes[0]);
    assert_eq!(status.journal.durability, Durability::Memory);
    assert_eq!(status.journal.durable, status.journal.written);
    for node in nodes {
        node.stop().await;
    }
}

#[tokio::test]
async fn a_cancelled_request_changes_nothing_for_the_others() {
    let cluster = Cluster::start(3).await;
    let leader = cluster.member(cluster.leader().await).clone();
    for _ in 0..100 {
        drop(leader.propose("dropped".into()));
        drop(leader.read(ReadLevel::Linearizable, |_, _| unreachable!("nobody waits")));
    }
    assert_eq!(increment(&leader, "a").await.unwrap().reply, 1);
    // The call alone proposes the command, so it is applied although the future was dropped.
    assert_eq!(
        count(&leader, ReadLevel::Linearizable, "dropped").await.0,
        100
    );
    until(&leader, |status| {
        status.commands_open == 0 && status.reads_open == 0
    })
    .await;
    cluster.stop().await;
}

#[tokio::test]
async fn a_stopped_member_refuses_everything_at_once() {
    let cluster = Cluster::start(1).await;
    let only = cluster.member(NodeId(1)).clone();
    increment(&only, "a").await.unwrap();
    cluster.stop().await;
    assert_eq!(increment(&only, "a").await, Err(RequestError::Stopped));
    let read = only.read(ReadLevel::Local, |_, _| ());
    assert_eq!(read.await, Err(RequestError::Stopped));
    assert_eq!(only.digest().await, Err(RequestError::Stopped));
    assert_eq!(only.stopped().await.exit_code(), 0);
}

/// The clock stands still while any task has work. So a follower that depends on a heartbeat shows up as a delay.
#[tokio::test(start_paused = true)]
async fn followers_hear_of_a_commit_at_once_though_its_client_says_nothing_more() {
    let network = MemoryNetwork::direct();
    let voters = [1, 2, 3].map(NodeId);
    let mut members = Vec::new();
    for id in voters {
        let mut config = NodeConfig::in_memory(ClusterId(1), id);
        config.network = Network::Memory(network.clone());
        config.listen = format!("member-{id}");
        config.peers = voters.map(|id| (id, format!("member-{id}"))).into();
        let log = RaftConfig::new(id, &voters);
        let member = Node::start::<Raft>(config, log, Counters::default).await;
        members.push(member.unwrap());
    }
    let leads = |member: &&Node<Counters>| status(member).log.role == RoleKind::Leader;
    while !members.iter().any(|member| leads(&member)) {
        sleep(Duration::from_millis(10)).await;
    }
    let leader = members.iter().find(leads).unwrap();
    for _ in 0..20 {
        let applied = increment(leader, "a").await.unwrap();
        let answered = Instant::now();
        for member in &members {
            until(member, |status| status.applied >= applied.position).await;
        }
        assert!(answered.elapsed() < Duration::from_millis(2));
        sleep(Duration::from_millis(7)).await;
    }
    for member in &members {
        member.stop().await;
    }
}
