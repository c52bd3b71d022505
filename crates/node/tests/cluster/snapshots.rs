//! Snapshots and log compaction.

use std::path::Path;

use quorate_core::{NodeId, Position, ReadLevel};
use quorate_node::{Node, NodeConfig, StartError};
use quorate_raft::{Raft, RaftConfig};

use crate::harness::{Cluster, Counters, Member, count, increment_surely, status, until, within};

fn often(config: &mut NodeConfig, raft: &mut RaftConfig) {
    config.replica.snapshot_every_bytes = 64 << 10;
    raft.append_bytes_max = 64 << 10;
}

/// Returns a name so long that a few commands fill the interval between two snapshots.
fn long_name(number: usize) -> bytes::Bytes {
    format!("{number:08}{}", "x".repeat(4000)).into()
}

async fn fill(member: &Member, commands: usize) {
    for first in (0..commands).step_by(50) {
        let pending: Vec<_> = (first..first + 50)
            .map(|number| member.propose(long_name(number % 97)))
            .collect();
        for fate in pending {
            fate.await.unwrap();
        }
    }
}

/// Writes until the log begins behind `last`. No fixed number of commands is enough: a slow snapshot can outlast them, and the log is
/// compacted only up to the snapshot before the newest.
async fn fill_until_compacted(member: &Member, last: Position) {
    fill(member, 500).await;
    within(async {
        while status(member).log.compacted <= last {
            fill(member, 50).await;
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_that_was_away_for_long_fetches_a_snapshot() {
    let mut cluster = Cluster::start_tuned(3, often).await;
    let follower = cluster.follower().await;
    let left = cluster.stop_member(follower).await;
    let last = status(&left).log.last;
    drop(left);
    let leader = cluster.member(cluster.leader().await).clone();
    fill_until_compacted(&leader, last).await;
    let back = cluster.start_member(follower).await.unwrap();
    cluster.agree().await;
    let status = status(&back);
    assert!(
        status.log.compacted > last,
        "it has not replayed what was compacted: {status:?}"
    );
    assert!(status.snapshot.is_some());
    // It counts again: without the third member, these two are a quorum.
    let third = cluster
        .members
        .keys()
        .copied()
        .find(|id| *id != follower && cluster.member(*id).address() != leader.address());
    cluster.stop_member(third.unwrap()).await;
    increment_surely(&back, "a").await;
    cluster.agree().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: `cargo xtask long-tests` runs it"]
async fn a_follower_that_has_missed_a_twentieth_of_the_state_gets_at_most_a_tenth() {
    const NAMES: usize = 2000;
    let mut cluster = Cluster::start_tuned(3, often).await;
    let leader = cluster.member(cluster.leader().await).clone();
    let write = async |numbers: std::ops::Range<usize>| {
        for first in numbers.step_by(10) {
            let names = (first..first + 10).map(long_name);
            for pending in names.map(|name| leader.propose(name)).collect::<Vec<_>>() {
                pending.await.unwrap();
            }
        }
    };
    write(0..NAMES).await;
    cluster.agree().await;
    let follower = cluster.follower().await;
    cluster.member(follower).snapshot().await.unwrap();
    let last = status(&cluster.stop_member(follower).await).log.last;
    // Complete snapshots do not replace the entries, and let the log drop them.
    for half in [0..NAMES / 40, NAMES / 40..NAMES / 20] {
        write(half).await;
        leader.snapshot().await.unwrap();
    }
    assert!(status(&leader).log.compacted > last);
    let back = cluster.start_member(follower).await.unwrap();
    cluster.agree().await;
    let received: u64 = back.links().iter().map(|lane| lane.bytes_received).sum();
    let state = status(&leader).snapshot.unwrap().bytes;
    assert!(received < state / 10, "{received} of {state} bytes");
    // What it has stored gives the same state.
    cluster.stop_member(follower).await;
    cluster.start_member(follower).await.unwrap();
    cluster.agree().await;
    cluster.stop().await;
}

/// Makes member 1 send snapshots so slowly that none arrives.
fn spared(config: &mut NodeConfig, raft: &mut RaftConfig) {
    often(config, raft);
    if config.id == NodeId(1) {
        config.replica.snapshot_bytes_per_second = 1;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: `cargo xtask long-tests` runs it"]
async fn a_member_fetches_from_another_that_does_not_lead() {
    let mut cluster = Cluster::start_tuned(3, spared).await;
    let lead = async {
        while cluster.leader().await != NodeId(1) {
            let leader = cluster.member(cluster.leader().await);
            // If it fails, it is ordered again.
            let _ = leader.transfer(Some(NodeId(1))).await;
        }
    };
    within(lead).await;
    let last = status(&cluster.stop_member(NodeId(3)).await).log.last;
    let leader = cluster.member(NodeId(1)).clone();
    fill_until_compacted(&leader, last).await;
    // Behind the last command, the leader adds an entry for the comparison of states. Its snapshot must not reach further than that
    // of the second member because of it.
    let filled = increment_surely(&leader, "last").await.position;
    until(&leader, |status| status.log.committed > filled).await;
    let goal = status(&leader).log.committed;
    let second = cluster.member(NodeId(2));
    until(second, |status| status.applied >= goal).await;
    // Its snapshot now reaches as far as any that the leader may offer.
    let held = within(second.snapshot()).await.unwrap();
    assert!(held.position >= goal);
    let back = cluster.start_member(NodeId(3)).await.unwrap();
    until(&back, |status| status.applied >= goal).await;
    assert_eq!(cluster.leader().await, NodeId(1));
    cluster.agree().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restart_goes_on_from_the_snapshot_and_the_log_behind_it() {
    let mut cluster = Cluster::start_tuned(3, often).await;
    let leader = cluster.member(cluster.leader().await).clone();
    fill(&leader, 300).await;
    increment_surely(&leader, "a").await;
    until(&leader, |status| status.log.compacted.0 > 0).await;
    // Each member stores its snapshots at its own pace, and a stop abandons one that is under way.
    for member in cluster.members.values() {
        until(member, |status| status.snapshot.is_some()).await;
    }
    let before = cluster.agree().await;
    drop(leader);
    let ids: Vec<_> = cluster.members.keys().copied().collect();
    for id in &ids {
        cluster.stop_member(*id).await;
    }
    for id in &ids {
        let member = cluster.start_member(*id).await.unwrap();
        assert!(
            status(&member)
                .snapshot
                .is_some_and(|snapshot| snapshot.position.0 > 0)
        );
    }
    let leader = cluster.member(cluster.leader().await);
    assert_eq!(count(leader, ReadLevel::Linearizable, "a").await.0, 1);
    let after = cluster.agree().await;
    assert!(after.applied >= before.applied);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn old_segments_go_once_a_snapshot_covers_them() {
    let mut cluster = Cluster::start_tuned(1, often).await;
    let only = cluster.member(NodeId(1)).clone();
    until(&only, |status| status.log.leader.is_some()).await;
    // The commands fill ten segments of 1 MiB.
    fill(&only, 2500).await;
    let dir = cluster.dir(NodeId(1));
    // The last segments are removed only when the snapshots in progress are complete.
    within(async {
        while segments(&dir) > 5 {
            fill(&only, 50).await;
        }
    })
    .await;
    cluster.stop_member(NodeId(1)).await;
    // The journal may have finished a spare segment since.
    let left = segments(&dir);
    assert!((1..=6).contains(&left), "{left}");
}

fn segments(dir: &Path) -> usize {
    let files = std::fs::read_dir(dir).unwrap();
    let names = files.map(|entry| entry.unwrap().file_name().into_string().unwrap());
    names.filter(|name| name.ends_with(".segment")).count()
}

#[tokio::test]
async fn a_snapshot_of_another_state_machine_is_refused_with_code_65() {
    /// Applies the same commands to another kind of state.
    struct Other;
    impl quorate_core::StateMachine for Other {
        type Reply = u64;
        type Snapshot = crate::harness::Copied;
        fn apply(&mut self, _: quorate_core::ApplyContext, _: &[u8]) -> u64 {
            0
        }
        fn snapshot(&self) -> Self::Snapshot {
            quorate_core::StateMachine::snapshot(&Counters::default())
        }
        fn restore(
            _: &mut dyn Iterator<Item = bytes::Bytes>,
        ) -> Result<Self, quorate_core::MalformedSnapshot> {
            Err(quorate_core::MalformedSnapshot("counters are not for me"))
        }
        fn digest(&self) -> u64 {
            0
        }
    }
    let mut cluster = Cluster::start_tuned(1, often).await;
    let only = cluster.member(NodeId(1)).clone();
    until(&only, |status| status.log.leader.is_some()).await;
    fill(&only, 100).await;
    until(&only, |status| status.snapshot.is_some()).await;
    cluster.stop_member(NodeId(1)).await;
    let (config, raft) = cluster.configs(NodeId(1));
    let error = Node::start::<Raft>(config, raft, || Other)
        .await
        .unwrap_err();
    assert!(
        matches!(error, StartError::MalformedSnapshot { .. }),
        "{error}"
    );
    assert_eq!(error.exit_code(), 65);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_snapshot_that_is_ordered_is_durable_when_the_order_is_answered() {
    let mut cluster = Cluster::start(1).await;
    let only = cluster.member(NodeId(1)).clone();
    let applied = increment_surely(&only, "a").await;
    let taken = within(only.snapshot()).await.unwrap();
    assert!(taken.position >= applied.position);
    let again = within(only.snapshot()).await.unwrap();
    assert_eq!(again, taken, "nothing has happened since");
    cluster.stop_member(NodeId(1)).await;
    let back = cluster.start_member(NodeId(1)).await.unwrap();
    assert_eq!(status(&back).snapshot, Some(taken));
    cluster.stop().await;
}
