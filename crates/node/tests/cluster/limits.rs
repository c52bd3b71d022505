//! Overload: more requests and entries than a member accepts.

use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::future::{FutureExt, Shared};
use quorate_core::{NodeId, ReadLevel, RequestError};
use quorate_node::Node;
use quorate_raft::Raft;
use tokio::task::unconstrained;

use crate::harness::{
    Cluster, Counters, SLOW, count, increment, increment_surely, status, until, within,
};
use crate::hooked::HookedDisk;

#[tokio::test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
async fn what_exceeds_the_budget_is_refused_at_once_and_not_kept() {
    // A single member of three can commit nothing, so every accepted command stays pending.
    let mut cluster = Cluster::start_tuned(3, |config, _| {
        config.replica.budget.door = 1 << 20;
        config.replica.budget.commands = 1 << 20;
        config.replica.request_timeout = Duration::from_millis(1500);
    })
    .await;
    for id in [NodeId(2), NodeId(3)] {
        cluster.stop_member(id).await;
    }
    let only = cluster.member(NodeId(1)).clone();
    let began = Instant::now();
    let mut waiting = Vec::new();
    let mut overloaded = 0;
    while overloaded < 3000 {
        assert!(began.elapsed() < Duration::from_secs(20));
        let mut fate = Box::pin(only.propose(Bytes::from(vec![b'x'; 4096])));
        let now = tokio::time::timeout(Duration::from_micros(100), &mut fate).await;
        match now {
            Err(_) => waiting.push(fate),
            Ok(Err(RequestError::Overloaded { retry_after })) => {
                assert!(retry_after > Duration::ZERO);
                overloaded += 1;
            }
            Ok(other) => panic!("{other:?}"),
        }
    }
    // On a slow machine, some have timed out by now, and others have taken their places.
    let waiting: Vec<_> = waiting.into_iter().map(FutureExt::shared).collect();
    let is_pending = |fate: &&_| unconstrained(Shared::clone(fate)).now_or_never().is_none();
    let pending = waiting.iter().filter(is_pending).count();
    // Twice the budget: once in the queue, once in the replica.
    assert!(pending <= 2 * (1 << 20) / 4096, "{pending} wait");
    assert!(status(&only).command_bytes_open <= 1 << 20);
    // Accepted commands fail as well, with the right error: they were never forwarded, or the old leader may have them.
    for fate in waiting {
        let failure = within(fate).await.unwrap_err();
        assert!(
            matches!(
                failure,
                RequestError::NotLeader { .. }
                    | RequestError::Unknown
                    | RequestError::Overloaded { .. }
            ),
            "{failure}"
        );
    }
    until(&only, |status| status.commands_open == 0).await;
    assert_eq!(status(&only).command_bytes_open, 0);
    cluster.stop().await;
}

#[tokio::test]
async fn a_member_with_small_segments_catches_up() {
    // With its own settings, the log would send a megabyte at once.
    let mut cluster = Cluster::start_tuned(3, |config, raft| {
        config.journal.segment_bytes = 512 << 10;
        config.journal.record_bytes_max = 256 << 10;
        raft.append_bytes_max = 1 << 20;
    })
    .await;
    let away = cluster.follower().await;
    cluster.stop_member(away).await;
    let leader = cluster.leader().await;
    for _ in 0..20 {
        let command = Bytes::from(vec![b'x'; 60_000]);
        within(cluster.member(leader).propose(command))
            .await
            .unwrap();
    }
    cluster.start_member(away).await.unwrap();
    cluster.agree().await;
    cluster.stop().await;
}

#[tokio::test]
async fn a_command_over_the_limit_is_refused_by_its_size() {
    let cluster = Cluster::start(1).await;
    let only = cluster.member(NodeId(1));
    increment(only, "a").await.unwrap();
    for bytes in [(128 << 10) + 1, 100 << 20] {
        let refused = only.propose(vec![0; bytes].into()).await.unwrap_err();
        let (bytes, limit) = (bytes as u64, 128 << 10);
        assert_eq!(refused, RequestError::TooLarge { bytes, limit });
    }
    assert!(only.propose(vec![0; 128 << 10].into()).await.is_ok());
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: `cargo xtask long-tests` runs it"]
async fn a_long_backlog_does_not_hold_up_anything_else() {
    // One iteration applies a batch of sixteen commands in 32 ms. All of them take two seconds.
    let cluster = Cluster::start_tuned(1, |config, _| {
        config.pace.apply_bytes_per_turn = 1;
        config.replica.batch_bytes_max = 4096;
        // Commands that have not begun within half of it are rejected.
        config.replica.request_timeout = Duration::from_secs(30);
    })
    .await;
    let node = cluster.member(cluster.leader().await).clone();
    let epoch = status(&node).log.epoch;
    // The first reads after a start wait for everything that is committed by then, and so would wait for all commands.
    count(&node, ReadLevel::Local, "slow").await;
    let mut pending: Vec<_> = (0..1000).map(|_| node.propose(SLOW.into())).collect();
    let mut last = Box::pin(pending.pop().unwrap());
    let mut reads = 0;
    let applied = loop {
        count(&node, ReadLevel::Local, "slow").await;
        reads += 1;
        if let Ok(applied) = tokio::time::timeout(Duration::from_millis(10), &mut last).await {
            break applied.unwrap();
        }
    };
    assert_eq!(applied.reply, 1000);
    assert!(reads > 3, "{reads} reads were answered meanwhile");
    assert_eq!(
        status(&node).log.epoch,
        epoch,
        "nobody else was elected meanwhile"
    );
    cluster.agree().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: `cargo xtask long-tests` runs it"]
async fn a_leader_with_a_slow_disk_takes_no_more_than_it_may_have_under_way() {
    const LIMIT: u64 = 1 << 20;
    let mut cluster = Cluster::start_tuned(0, |config, _| {
        let budget = &mut config.replica.budget;
        (budget.journal, budget.door, budget.commands) = (LIMIT, LIMIT, LIMIT);
    })
    .await;
    cluster.set_voters(3);
    let mut disks = Vec::new();
    for id in [1, 2, 3].map(NodeId) {
        let (config, raft) = cluster.configs(id);
        disks.push(HookedDisk::default());
        let disk = disks[disks.len() - 1].clone();
        let node = Node::start_on::<_, Raft>(disk, config, raft, Counters::default);
        cluster.introduce(id, node.await.unwrap());
    }
    let leader = cluster.leader().await;
    let node = cluster.member(leader).clone();
    increment(&node, "a").await.unwrap();
    // The others commit without its disk, so only its own limit can stop it.
    disks[leader.0 as usize - 1].set_sync_ms(1000);
    let command = Bytes::from(vec![b'x'; 64 << 10]);
    let until = Instant::now() + Duration::from_secs(3);
    let (mut taken, mut refused, mut most) = (0, 0, 0);
    while Instant::now() < until {
        match within(node.propose(command.clone())).await {
            Ok(_) => taken += 1,
            Err(RequestError::Overloaded { .. }) => refused += 1,
            Err(other) => panic!("{other}"),
        }
        most = most.max(status(&node).journal.bytes_under_way);
    }
    assert!(
        most > LIMIT,
        "the limit was reached: {taken} taken, {refused} refused, {most}"
    );
    // An iteration that starts below the limit may add the content of the queue.
    assert!(
        most <= 2 * LIMIT + (64 << 10),
        "{most} bytes were under way"
    );
    disks[leader.0 as usize - 1].set_sync_ms(0);
    increment_surely(&node, "a").await;
    cluster.agree().await;
    cluster.stop().await;
}
