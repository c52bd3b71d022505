//! Members without a quorum, because their disks are full, wiped or repaired.

use bytes::Bytes;
use quorate_core::{NodeId, ReadLevel, RequestError};
use quorate_journal::MemDisk;
use quorate_node::{Keep, Node, StopReason, repair};
use quorate_raft::Raft;

use super::harness::{
    Cluster, Counters, Member, count, increment, increment_surely, status, until, within,
};
use crate::files;
use crate::process::run;

/// Restarts a stopped member on a disk in memory.
async fn start_on(cluster: &mut Cluster, id: NodeId, disk: &MemDisk) -> Member {
    let (config, raft) = cluster.configs(id);
    let node = Node::start_on::<_, Raft>(disk.clone(), config, raft, Counters::default);
    let node = node.await.unwrap();
    cluster.introduce(id, node.clone());
    node
}

/// Starts a cluster of three members, each on a disk in memory.
async fn on_memory() -> (Cluster, [MemDisk; 3]) {
    let mut cluster = Cluster::start(0).await;
    cluster.set_voters(3);
    let disks = [MemDisk::new(), MemDisk::new(), MemDisk::new()];
    for (id, disk) in (1..).zip(&disks) {
        start_on(&mut cluster, NodeId(id), disk).await;
    }
    (cluster, disks)
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_full_disk_refuses_writes_and_serves_again_once_there_is_room() {
    run(async || {
        let (cluster, disks) = on_memory().await;
        let leader = cluster.member(cluster.leader().await).clone();
        increment(&leader, "a").await.unwrap();
        // Existing files may stay, but no space is left for new ones.
        for disk in &disks {
            disk.set_capacity(Some(0));
        }
        let filler = Bytes::from(vec![b'x'; 64 << 10]);
        let refused = within(async {
            loop {
                match leader.propose(filler.clone()).await {
                    Ok(_) => {}
                    Err(failure) => return failure,
                }
            }
        })
        .await;
        // Once every disk is full, there is no leader: an entry that no member can append is certainly not applied.
        assert!(
            matches!(
                refused,
                RequestError::NoRoom | RequestError::NotLeader { .. } | RequestError::Unknown
            ),
            "{refused}"
        );
        until(&leader, |status| !status.journal.has_room).await;
        for disk in &disks {
            disk.set_capacity(None);
        }
        increment_surely(&leader, "a").await;
        until(&leader, |status| status.journal.has_room).await;
        assert!(count(&leader, ReadLevel::Linearizable, "a").await.0 >= 2);
        cluster.agree().await;
        cluster.stop().await;
    });
}

/// Stops a follower and erases its directory.
async fn wipe(cluster: &mut Cluster) -> NodeId {
    let victim = cluster.follower().await;
    cluster.stop_member(victim).await;
    files::remove_dir(&cluster.dir(victim));
    victim
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_wiped_member_does_not_make_up_a_quorum_and_members_remember_over_restarts() {
    run(async || {
        let mut cluster = Cluster::start(3).await;
        increment_surely(cluster.member(cluster.leader().await), "a").await;
        cluster.agree().await;
        let victim = wipe(&mut cluster).await;
        let rest: Vec<_> = cluster.members.keys().copied().collect();
        for id in &rest {
            cluster.stop_member(*id).await;
        }
        // One member with its data and one without: together they would be a majority.
        cluster.start_member(rest[0]).await.unwrap();
        let fresh = cluster.start_member(victim).await.unwrap();
        assert!(matches!(
            within(fresh.stopped()).await,
            StopReason::Wiped { .. }
        ));
        cluster.members.remove(&victim);
        let alone = increment(cluster.member(rest[0]), "a").await;
        assert!(
            matches!(
                alone,
                Err(RequestError::NotLeader { .. } | RequestError::Unknown)
            ),
            "{alone:?}"
        );
        cluster.start_member(rest[1]).await.unwrap();
        increment_surely(cluster.member(rest[0]), "a").await;
        cluster.agree().await;
        cluster.stop().await;
    });
}

async fn written(size: u64) -> Cluster {
    let cluster = Cluster::start(size).await;
    let leader = cluster.leader().await;
    for _ in 0..20 {
        increment_surely(cluster.member(leader), "a").await;
    }
    cluster.agree().await;
    cluster
}

/// Two of three have lost everything. The third one may lack what only they had confirmed.
#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn repaired_members_never_make_up_a_quorum() {
    run(async || {
        let mut cluster = written(3).await;
        let all: Vec<_> = cluster.members.keys().copied().collect();
        for id in &all {
            cluster.stop_member(*id).await;
        }
        for id in &all[1..] {
            repair(&cluster.configs(*id).0, Keep::Nothing).unwrap();
        }
        for id in &all {
            cluster.start_member(*id).await.unwrap();
        }
        let refused = increment(cluster.member(all[0]), "a").await;
        assert!(refused.is_err(), "{refused:?}");
        assert!(
            all[1..]
                .iter()
                .all(|id| status(cluster.member(*id)).applied.0 == 0)
        );
        cluster.stop().await;
    });
}
