//! Members from `Node::start` that lose their disks, with repair as it is by default.

use std::time::Duration;

use quorate_core::{NodeId, ReadLevel};
use quorate_node::{FoundingError, NodeConfig};
use tokio::time::sleep;

use crate::harness::{Cluster, Member, increment_surely, within};

/// Starts three members. Their program takes clients off loopback, so they wait for an order.
async fn start() -> Cluster {
    Cluster::start_tuned(3, |config, _| {
        config.repairs = NodeConfig::new(config.cluster, config.id, "").repairs;
        "0.0.0.0:1".clone_into(&mut config.client_listen);
    })
    .await
}

/// Reads the counter, once the member has a leader.
async fn count(member: &Member) -> u64 {
    within(async {
        loop {
            let read = member.read(ReadLevel::Linearizable, |state, _| state.count(b"x"));
            if let Ok(count) = read.await {
                return count;
            }
            sleep(Duration::from_millis(20)).await;
        }
    })
    .await
}

#[tokio::test]
async fn a_member_gets_its_data_back_and_init_does_not_found_its_log_again() {
    let mut cluster = start().await;
    let (first, hurt) = (cluster.member(NodeId(1)).clone(), NodeId(3));
    let waits_for = first.history().waits_for.unwrap();
    assert!(waits_for.contains("`Node::init`"), "{waits_for}");
    first.init().await.unwrap();
    let written = increment_surely(&first, "x").await.reply;
    assert_eq!(count(cluster.member(hurt)).await, written);

    for is_wiped in [false, true] {
        cluster.stop_member(hurt).await;
        let dir = cluster.dir(hurt);
        if is_wiped {
            std::fs::remove_dir_all(dir).unwrap();
        } else {
            std::fs::write(dir.join("0000000000000001.segment"), [7; 100]).unwrap();
        }
        let member = cluster.start_member(hurt).await.unwrap();
        let refusal = member.init().await.unwrap_err();
        assert!(
            matches!(refusal, FoundingError::NotEmpty | FoundingError::HasData(_)),
            "{refusal}"
        );
        assert_eq!(count(&member).await, written);
    }
    cluster.stop().await;
}
