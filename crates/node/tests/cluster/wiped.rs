//! Members that come back without their disk. They could vote twice in one term, so the others refuse them.

use quorate_core::NodeId;
use quorate_node::StopReason;

use crate::harness::{Cluster, increment_surely, status, within};

/// Stops a follower and erases its directory.
async fn wipe(cluster: &mut Cluster) -> NodeId {
    let victim = cluster.follower().await;
    cluster.stop_member(victim).await;
    std::fs::remove_dir_all(cluster.dir(victim)).unwrap();
    victim
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wiped_member_is_refused_under_its_old_name_and_ends_with_code_66() {
    let mut cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    increment_surely(cluster.member(leader), "a").await;
    cluster.agree().await;
    let victim = wipe(&mut cluster).await;

    let fresh = cluster.start_member(victim).await.unwrap();
    let end = within(fresh.stopped()).await;
    let StopReason::Wiped { by } = end else {
        panic!("{end}")
    };
    assert_ne!(by, victim);
    assert_eq!(end.exit_code(), 66);
    assert!(end.to_string().contains("rejoin under a new id"), "{end}");
    assert_eq!(status(&fresh).applied.0, 0, "nobody has told it anything");
    cluster.members.remove(&victim);
    increment_surely(cluster.member(leader), "a").await;
    cluster.agree().await;
    cluster.stop().await;
}
