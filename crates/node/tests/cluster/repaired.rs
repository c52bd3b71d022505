//! Members that lost data although their disk should have kept it, and get it back from the others.

use std::fs;

use quorate_core::NodeId;
use quorate_journal::{FileDisk, SegmentItem};
use quorate_node::{Keep, StopReason, repair};

use crate::harness::{Cluster, increment_surely, within};
use crate::returning::{counts_without_the_third, until_readmitted};

async fn written(size: u64) -> Cluster {
    let cluster = Cluster::start(size).await;
    let leader = cluster.leader().await;
    for _ in 0..20 {
        increment_surely(cluster.member(leader), "a").await;
    }
    cluster.agree().await;
    cluster
}

/// Stops a follower, erases its directory, and starts it until the others refuse it.
async fn lose_disk(cluster: &mut Cluster) -> NodeId {
    let lost = cluster.follower().await;
    cluster.stop_member(lost).await;
    fs::remove_dir_all(cluster.dir(lost)).unwrap();
    let refused = cluster.start_member(lost).await.unwrap();
    let end = within(refused.stopped()).await;
    assert!(matches!(end, StopReason::Wiped { .. }) && end.is_repairable());
    cluster.members.remove(&lost);
    lost
}

async fn repair_and_start(cluster: &mut Cluster, id: NodeId, keep: Keep) -> usize {
    let (config, _) = cluster.configs(id);
    let moved = repair(&config, keep).unwrap();
    cluster.start_member(id).await.unwrap();
    moved
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_without_its_disk_returns_under_its_id_and_counts_again() {
    let mut cluster = written(3).await;
    let lost = lose_disk(&mut cluster).await;
    let moved = repair_and_start(&mut cluster, lost, Keep::Undamaged).await;
    assert_eq!(moved, 0, "there was nothing to set aside");
    counts_without_the_third(cluster, lost).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_with_damaged_records_returns_and_keeps_them_aside() {
    let mut cluster = written(3).await;
    let damaged = cluster.follower().await;
    cluster.stop_member(damaged).await;
    let segment = cluster.dir(damaged).join("0000000000000001.segment");
    let mut bytes = fs::read(&segment).unwrap();
    bytes[4096 + 60] ^= 1;
    fs::write(&segment, bytes).unwrap();
    let refused = cluster.start_member(damaged).await.unwrap_err();
    assert!(refused.is_repairable(), "{refused}");
    let moved = repair_and_start(&mut cluster, damaged, Keep::Undamaged).await;
    assert!(moved > 2, "{moved}");
    assert!(segment.with_extension("segment.damaged").exists());
    counts_without_the_third(cluster, damaged).await;
}

/// It knows only the former disk of the repaired member, which has been readmitted meanwhile.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: `cargo xtask long-tests` runs it"]
async fn a_member_that_was_down_meanwhile_accepts_the_new_disk() {
    let mut cluster = written(5).await;
    let (leader, lost) = (cluster.leader().await, lose_disk(&mut cluster).await);
    let mut others = cluster.members.keys().copied();
    let late = others.find(|id| *id != leader).unwrap();
    let rest: Vec<_> = others.filter(|id| *id != leader).collect();
    cluster.stop_member(late).await;
    repair_and_start(&mut cluster, lost, Keep::Undamaged).await;
    increment_surely(cluster.member(leader), "a").await;
    cluster.agree().await;
    // Otherwise it would not count for the quorum below.
    until_readmitted(&cluster, lost).await;
    assert!(cluster.dir(lost).join("former").exists());
    cluster.stop_member(lost).await;
    cluster.start_member(lost).await.unwrap();
    cluster.start_member(late).await.unwrap();
    for id in rest {
        cluster.stop_member(id).await;
    }
    increment_surely(cluster.member(leader), "a").await;
    cluster.agree().await;
    cluster.stop().await;
}

/// Flips a bit in the record `mark` of a stopped member.
fn damage(cluster: &Cluster, id: NodeId, mark: u64) {
    let dir = cluster.dir(id);
    let rows = quorate_journal::inspect(FileDisk::open(&dir).unwrap()).unwrap();
    let mut records = rows.filter(|row| matches!(row.what, SegmentItem::Record { .. }));
    let record = records.nth(mark as usize - 1).unwrap();
    let path = dir.join(record.file);
    let mut bytes = fs::read(&path).unwrap();
    bytes[record.offset as usize + 60] ^= 1;
    fs::write(path, bytes).unwrap();
}

/// No quorum is undamaged, but each record is left on two members.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: `cargo xtask long-tests` runs it"]
async fn members_take_back_their_logs_after_damage_on_most_of_them() {
    let mut cluster = written(3).await;
    let leader = cluster.leader().await;
    for _ in 0..100 {
        increment_surely(cluster.member(leader), "a").await;
    }
    cluster.agree().await;
    let all: Vec<_> = cluster.members.keys().copied().collect();
    for id in &all {
        cluster.stop_member(*id).await;
    }
    for (id, mark) in all[1..].iter().zip([5, 25]) {
        damage(&cluster, *id, mark);
        let refused = cluster.start_member(*id).await.unwrap_err();
        assert!(refused.is_repairable(), "{refused}");
        repair(&cluster.configs(*id).0, refused.keep().unwrap()).unwrap();
    }
    for id in &all {
        cluster.start_member(*id).await.unwrap();
    }
    let counted = increment_surely(cluster.member(all[0]), "a").await;
    assert_eq!(counted.reply, 121);
    cluster.agree().await;
    cluster.stop().await;
}
