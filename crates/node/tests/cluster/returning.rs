//! Members that return without entries that they had confirmed: without a disk, without unsynced writes, and with an
//! old copy of their directory.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use quorate_core::{Durability, NodeId};
use quorate_fixtures::files::copy;
use quorate_node::{Node, NodeConfig, StopReason};
use quorate_primary_backup::{PrimaryBackup, PrimaryBackupConfig};
use quorate_raft::RaftConfig;
use tokio::time::{sleep, timeout};

use crate::harness::{Cluster, Counters, increment, increment_surely, status, until, within};
use crate::histories::until_history;
use crate::power_loss::lose_power;

pub(crate) fn memory(config: &mut NodeConfig, _: &mut RaftConfig) {
    config.journal.durability = Durability::Memory;
    config.data_dir = PathBuf::new();
}

fn buffered(config: &mut NodeConfig, _: &mut RaftConfig) {
    config.journal.durability = Durability::Buffered;
}

/// Waits until the log has readmitted a member that has returned.
pub(crate) async fn until_readmitted(cluster: &Cluster, returned: NodeId) {
    let readmitted = async {
        while cluster.member(returned).state_comparison().returning {
            sleep(Duration::from_millis(5)).await;
        }
    };
    within(readmitted).await;
}

/// Checks that the returned member counts: without the third one, the two of them can write.
pub(crate) async fn counts_without_the_third(mut cluster: Cluster, returned: NodeId) {
    cluster.agree().await;
    until_readmitted(&cluster, returned).await;
    let leader = cluster.leader().await;
    let mut others = cluster.members.keys().copied();
    let third = others.find(|id| ![leader, returned].contains(id));
    drop(others);
    cluster.stop_member(third.unwrap()).await;
    let applied = increment_surely(cluster.member(leader), "a").await;
    assert!(applied.reply > 20, "{applied:?}");
    cluster.agree().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_keeps_nothing_catches_up_and_counts_again() {
    let mut cluster = Cluster::start_tuned(3, memory).await;
    let leader = cluster.leader().await;
    for _ in 0..20 {
        increment_surely(cluster.member(leader), "a").await;
    }
    let returned = cluster.follower().await;
    cluster.stop_member(returned).await;
    cluster.start_member(returned).await.unwrap();
    counts_without_the_third(cluster, returned).await;
}

/// Starts a member of primary-backup in memory that is connected only to `peers`.
async fn start_near(cluster: &mut Cluster, id: u64, peers: &[u64]) {
    let (id, voters) = (NodeId(id), [1, 2, 3].map(NodeId));
    let (mut config, _) = cluster.configs(id);
    config.peers.retain(|peer, _| peers.contains(&peer.0));
    let log = PrimaryBackupConfig::new(id, &voters);
    let node = Node::start::<PrimaryBackup>(config, log, Counters::default);
    let node = node.await.unwrap();
    for peer in peers {
        cluster.member(NodeId(*peer)).set_peer(id, node.address());
    }
    cluster.members.insert(id, node);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: `cargo xtask long-tests` runs it"]
async fn a_first_primary_in_memory_that_missed_the_founding_needs_both_backups() {
    let mut cluster = Cluster::start_tuned(0, memory).await;
    start_near(&mut cluster, 2, &[]).await;
    start_near(&mut cluster, 3, &[2]).await;
    for backup in cluster.members.values() {
        until_history(backup, |it| it.id.is_some()).await;
    }
    // For all that it knows, it has run before, and committed entries together with member 3.
    start_near(&mut cluster, 1, &[2]).await;
    let [primary, near, far] = [1, 2, 3].map(|id| cluster.member(NodeId(id)).clone());
    until(&near, |it| it.log.epoch.node == NodeId(1)).await;
    let early = timeout(Duration::from_millis(500), increment(&primary, "early")).await;
    assert!(!matches!(early, Ok(Ok(_))), "{early:?}");

    primary.set_peer(NodeId(3), far.address());
    far.set_peer(NodeId(1), primary.address());
    assert_eq!(increment_surely(&primary, "a").await.reply, 1);
    cluster.agree().await;
    cluster.stop().await;
}

/// Stops a follower and restores the directory that it had before the last writes.
///
/// The record of its starts stays, as it does after a loss of power.
async fn go_back(cluster: &mut Cluster) -> NodeId {
    let leader = cluster.leader().await;
    increment_surely(cluster.member(leader), "a").await;
    cluster.agree().await;
    let returned = cluster.follower().await;
    cluster.stop_member(returned).await;
    let (dir, before) = (cluster.dir(returned), cluster.dir(NodeId(99)));
    copy(&dir, &before);
    cluster.start_member(returned).await.unwrap();
    for _ in 0..20 {
        increment_surely(cluster.member(leader), "a").await;
    }
    cluster.agree().await;
    cluster.stop_member(returned).await;
    fs::copy(dir.join("history"), before.join("history")).unwrap();
    fs::remove_dir_all(&dir).unwrap();
    copy(&before, &dir);
    returned
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_lost_what_was_never_synced_catches_up_and_counts_again() {
    let mut cluster = Cluster::start_tuned(3, buffered).await;
    let disks = cluster.members.iter();
    let disks = disks.map(|(id, node)| (*id, status(node).incarnation));
    let disks: BTreeMap<_, _> = disks.collect();
    let returned = go_back(&mut cluster).await;
    lose_power(&cluster.dir(returned), returned, disks[&returned]);
    cluster.start_member(returned).await.unwrap();
    counts_without_the_third(cluster, returned).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_with_an_old_copy_of_its_directory_ends_with_code_66_at_every_start() {
    let mut cluster = Cluster::start(3).await;
    // The copy knows all starts, so only the leader can notice it.
    let returned = go_back(&mut cluster).await;
    for _ in 0..2 {
        let node = cluster.start_member(returned).await.unwrap();
        let end = within(node.stopped()).await;
        assert!(matches!(end, StopReason::Wiped { .. }), "{end}");
        assert_eq!(end.exit_code(), 66);
        cluster.members.remove(&returned);
    }
    increment_surely(cluster.member(cluster.leader().await), "a").await;
    cluster.agree().await;
    cluster.stop().await;
}
