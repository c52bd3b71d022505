//! Members that join and leave while others write.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use quorate_core::{
    AutoPromotion, Change, ChangeError, Member as ClusterMember, NodeId, ReadLevel, RequestError,
    RoleKind,
};
use quorate_node::{Node, OrderError};
use quorate_raft::Raft;
use tokio::time::{Instant, sleep};

use super::harness::{
    Cluster, Counters, Member, PATIENCE, count, increment, increment_surely, status, until, within,
};
use crate::process::run;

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

/// Adds a member, waits until it has caught up, and gives it a vote.
async fn grow(cluster: &mut Cluster, id: NodeId) {
    let node = join(cluster, id).await;
    let member = ClusterMember::learner(id, node.address());
    change(cluster, Change::Add(member)).await;
    let behind = status(cluster.member(leading(cluster).await)).log.committed;
    until(&node, |status| status.applied >= behind).await;
    assert_eq!(status(&node).log.role, RoleKind::Learner);
    change(cluster, Change::Promote(id)).await;
}

/// Writes through a member until told to stop. Returns the number of acknowledged writes, the number of writes in
/// doubt, and the longest time without an acknowledgement.
async fn write(member: Member, stop: Arc<AtomicBool>) -> (u64, u64, Duration) {
    let mut acknowledged = 0;
    let mut unknown = 0;
    let mut gap = Duration::ZERO;
    let mut last = Instant::now();
    while !stop.load(Ordering::Relaxed) {
        match increment(&member, "n").await {
            Ok(_) => {
                acknowledged += 1;
                gap = gap.max(last.elapsed());
                last = Instant::now();
            }
            Err(RequestError::Unknown) => unknown += 1,
            Err(_) => sleep(Duration::from_millis(5)).await,
        }
    }
    (acknowledged, unknown, gap)
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_cluster_grows_from_three_to_five_and_shrinks_to_three_others_under_load() {
    run(async || {
        let mut cluster = Cluster::start(3).await;
        cluster.leader().await;
        let stop = Arc::<AtomicBool>::default();
        // Member 3 is never removed.
        let writer = tokio::spawn(write(cluster.member(NodeId(3)).clone(), Arc::clone(&stop)));
        for id in [4, 5].map(NodeId) {
            grow(&mut cluster, id).await;
        }
        let configuration = status(cluster.member(cluster.leader().await)).configuration;
        assert_eq!(configuration.to_string(), "1 2 3 4 5");
        for id in [1, 2].map(NodeId) {
            change(&cluster, Change::Remove(id)).await;
            let gone = cluster.members.remove(&id).unwrap();
            gone.stop().await;
        }
        let leader = cluster.leader().await;
        assert!(leader > NodeId(2));
        sleep(Duration::from_millis(200)).await;
        stop.store(true, Ordering::Relaxed);
        let (acknowledged, unknown, gap) = within(writer).await.unwrap();
        let (counted, _) = count(cluster.member(leader), ReadLevel::Linearizable, "n").await;
        assert!(acknowledged > 0);
        assert!(
            (acknowledged..=acknowledged + unknown).contains(&counted),
            "{counted} counted, {acknowledged} acknowledged, {unknown} unknown"
        );
        // A leader that is removed transfers leadership. If that fails, an election starts after at most twice the timeout.
        let election = 2 * cluster.configs(NodeId(3)).1.election_timeout;
        assert!(gap < election, "{gap:?} without a write");
        cluster.agree().await;
        // No member has links to the removed one.
        within(async {
            while cluster
                .members
                .values()
                .any(|member| member.links().iter().any(|link| link.peer < NodeId(3)))
            {
                sleep(Duration::from_millis(20)).await;
            }
        })
        .await;
        cluster.stop().await;
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn learners_that_wish_for_a_vote_or_a_place_get_it_by_themselves() {
    run(async || {
        let mut cluster = Cluster::start(3).await;
        let leader = cluster.member(cluster.leader().await).clone();
        for _ in 0..20 {
            increment(&leader, "n").await.unwrap();
        }
        let wishes = [
            (4, AutoPromotion::Vote, "1 2 3 4"),
            (5, AutoPromotion::Replace(NodeId(2)), "1 3 4 5"),
        ];
        for (id, wish, members) in wishes {
            let node = join(&mut cluster, NodeId(id)).await;
            let member =
                ClusterMember::learner(NodeId(id), node.address()).with_auto_promotion(wish);
            change(&cluster, Change::Add(member)).await;
            until(&node, |status| status.configuration.to_string() == members).await;
        }
        let gone = cluster.members.remove(&NodeId(2)).unwrap();
        gone.stop().await;
        let leader = cluster.member(leading(&cluster).await).clone();
        assert_eq!(increment_surely(&leader, "n").await.reply, 21);
        cluster.agree().await;
        cluster.stop().await;
    });
}
