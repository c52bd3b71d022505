//! Logs that change their hosts.

use quorate::TestCluster;

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn a_moved_log_keeps_its_state_and_its_client() {
    let cluster = TestCluster::start(2, |config| config.machine("sum", Sum::default));
    let cluster = cluster.await.unwrap();
    let host = cluster.host(1);
    let log = host
        .create("a", spec("raft").hosts([NodeId(1)]))
        .await
        .unwrap();
    add(&log, 5).await;
    host.move_to("a", &[NodeId(2)]).await.unwrap();
    eventually(async || {
        let health = host.health().await;
        health.is_settled() && health.log("a").is_some_and(|log| log.hosts == [NodeId(2)])
    })
    .await;
    assert_eq!(add(&log, 1).await, 6);
    cluster.shutdown().await;
}
