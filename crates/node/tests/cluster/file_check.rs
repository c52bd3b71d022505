//! Damage to the files of a running member.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use quorate_node::NodeConfig;
use quorate_raft::RaftConfig;
use tokio::time::sleep;

use crate::harness::{Cluster, increment_surely, within};

fn small_segments(config: &mut NodeConfig, _: &mut RaftConfig) {
    config.journal.segment_bytes = 64 << 10;
    config.journal.record_bytes_max = 32 << 10;
    config.journal.reserve_bytes = 4 << 10;
    config.replica.command_bytes_max = 8 << 10;
}

/// The member still has everything in memory. It must replace the file before it needs it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_damaged_segment_is_replaced_while_the_member_runs() {
    let mut cluster = Cluster::start_tuned(3, small_segments).await;
    let leader = cluster.leader().await;
    let hurt = cluster.follower().await;
    let segment = |number: u64| -> PathBuf {
        let name = format!("{number:016x}.segment");
        cluster.dir(hurt).join(name)
    };
    // A long name fills the first segment soon.
    let name = "x".repeat(4000).leak();
    while !segment(3).exists() {
        increment_surely(cluster.member(leader), name).await;
    }
    let oldest = segment(1);
    let mut bytes = fs::read(&oldest).unwrap();
    bytes[30_000] ^= 1;
    fs::write(&oldest, bytes).unwrap();

    let member = cluster.member(hurt);
    assert_eq!(member.file_check().completed, None);
    member.check_files();
    let found = async {
        while member.file_check().damaged.is_empty() {
            sleep(Duration::from_millis(5)).await;
        }
    };
    within(found).await;
    #[cfg(feature = "metrics")]
    assert!(
        !member
            .metrics()
            .await
            .contains("quorate_file_checks_failed_total 0")
    );
    let damaged = member.file_check().damaged;
    assert!(oldest.ends_with(&damaged[0].name), "{damaged:?}");
    let replaced = async {
        while oldest.exists() {
            increment_surely(cluster.member(leader), name).await;
            member.check_files();
        }
        while !member.file_check().damaged.is_empty() {
            member.check_files();
            sleep(Duration::from_millis(5)).await;
        }
    };
    within(replaced).await;

    cluster.stop_member(hurt).await;
    cluster.start_member(hurt).await.unwrap();
    cluster.agree().await;
    cluster.stop().await;
}
