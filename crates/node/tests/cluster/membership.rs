//! A member that joins, and transfers of leadership.

use std::time::{Duration, Instant};

use quorate_core::{Change, ChangeError, Member as ClusterMember, NodeId, RoleKind};
use quorate_node::{Node, OrderError};
use quorate_raft::Raft;
use tokio::time::sleep;

use crate::harness::{Cluster, Counters, Member, PATIENCE, status, within};

/// Starts a member as its operator would: as a learner that knows the founders.
async fn join(cluster: &mut Cluster, id: NodeId) -> Member {
    let (config, mut raft) = cluster.configs(id);
    raft.learners = vec![id];
    let node = Node::start::<Raft>(config, raft, Counters::default);
    let node = node.await.unwrap();
    cluster.members.insert(id, node.clone());
    node
}

/// Returns the leader. Members that are joining need not follow it yet.
async fn leading(cluster: &Cluster) -> NodeId {
    within(async {
        loop {
            let statuses = cluster.members.values().map(status);
            let led = statuses.filter(|status| status.log.role == RoleKind::Leader);
            if let Some(leader) = led.max_by_key(|status| status.log.epoch) {
                return leader.id;
            }
            sleep(Duration::from_millis(5)).await;
        }
    })
    .await
}

/// Orders a change from the current leader, until it is carried out.
async fn change(cluster: &Cluster, change: Change) {
    let end = Instant::now() + PATIENCE;
    loop {
        let leader = cluster.member(leading(cluster).await);
        match within(leader.reconfigure(change.clone())).await {
            // The change may have taken effect although its leader was replaced.
            Ok(_)
            | Err(OrderError::Change(
                ChangeError::Unknown(_)
                | ChangeError::Known(_)
                | ChangeError::NotLearner(_)
                | ChangeError::Unchanged,
            )) => return,
            Err(error) => assert!(Instant::now() < end, "{change:?}: {error}"),
        }
        sleep(Duration::from_millis(20)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leadership_is_handed_over_and_a_member_without_a_vote_does_not_get_it() {
    let mut cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    let other = cluster.follower().await;
    let node = join(&mut cluster, NodeId(4)).await;
    let member = ClusterMember::learner(NodeId(4), node.address());
    change(&cluster, Change::Add(member)).await;
    let refused = within(cluster.member(leader).transfer(Some(NodeId(4)))).await;
    assert!(matches!(refused, Err(OrderError::Unfit(_))), "{refused:?}");
    let done = within(cluster.member(leader).transfer(Some(other))).await;
    assert_eq!(done.unwrap().to, other);
    assert_eq!(cluster.leader().await, other);
    // A former leader forwards the order to the new one.
    let back = within(cluster.member(leader).transfer(Some(leader))).await;
    assert_eq!(back.unwrap().to, leader);
    cluster.stop().await;
}
