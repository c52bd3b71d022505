//! Transfers of snapshots that take seconds.

use std::path::Path;

use quorate_core::{NodeId, Position, SnapshotMeta};
use quorate_node::NodeConfig;
use quorate_raft::RaftConfig;

use super::harness::{Cluster, Member, increment_surely, status, until, within};
use crate::files;
use crate::process::run;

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
        for outcome in pending {
            outcome.await.unwrap();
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

/// Slows down transfers to about two seconds, in which many newer snapshots are taken.
fn slowly(config: &mut NodeConfig, raft: &mut RaftConfig) {
    often(config, raft);
    config.replica.snapshot_bytes_per_second = 200_000;
}

/// Returns a restarted member that needs a snapshot to catch up, and the leader.
async fn behind(cluster: &mut Cluster) -> (Member, NodeId) {
    let follower = cluster.follower().await;
    let last = status(&cluster.stop_member(follower).await).log.last;
    let leader = cluster.leader().await;
    fill_until_compacted(cluster.member(leader), last).await;
    (cluster.start_member(follower).await.unwrap(), leader)
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_transfer_that_takes_longer_than_snapshots_are_apart_ends_all_the_same() {
    run(async || {
        let mut cluster = Cluster::start_tuned(3, slowly).await;
        let (back, leader) = behind(&mut cluster).await;
        let leader = cluster.member(leader).clone();
        let begun = status(&leader).snapshot;
        let goal = status(&leader).log.committed;
        let load = async {
            loop {
                fill(&leader, 50).await;
            }
        };
        tokio::select! {
            () = load => {}
            () = until(&back, |status| status.applied >= goal) => {}
        }
        let newest = status(&leader).snapshot;
        // A snapshot is taken every sixteen commands.
        let at = |taken: Option<SnapshotMeta>| taken.map_or(0, |taken| taken.position.0);
        assert!(at(newest) > at(begun) + 100, "{begun:?}, {newest:?}");
        cluster.agree().await;
        cluster.stop().await;
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_transfer_whose_sender_stops_ends_by_another() {
    run(async || {
        let mut cluster = Cluster::start_tuned(3, slowly).await;
        let (back, leader) = behind(&mut cluster).await;
        let goal = status(cluster.member(leader)).log.committed;
        let dir = cluster.dir(status(&back).id);
        within(async {
            while received(&dir) == 0 {
                tokio::time::sleep(std::time::Duration::from_millis(5)).await;
            }
        })
        .await;
        assert!(status(&back).applied < goal);
        cluster.stop_member(leader).await;
        until(&back, |status| status.applied >= goal).await;
        increment_surely(&back, "a").await;
        cluster.agree().await;
        cluster.stop().await;
    });
}

/// Returns the size of a snapshot that is being received.
fn received(dir: &Path) -> usize {
    let paths = files::list(dir).into_iter().map(|name| dir.join(name));
    let parts = paths.filter(|path| path.extension().is_some_and(|end| end == "part"));
    parts.map(|path| files::read(&path).len()).sum()
}
