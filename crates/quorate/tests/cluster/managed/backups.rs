//! Backups in real files.

use quorate::TestCluster;

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn backups_of_a_running_and_of_a_stopped_host_are_restored() {
    let cluster = TestCluster::start(1, |config| config.machine("sum", Sum::default));
    let mut cluster = cluster.await.unwrap();
    let dir = tempfile::tempdir().unwrap();
    let file = |name| dir.path().join(name);
    let host = cluster.host(1);
    let log = host.create("a", spec("raft")).await.unwrap();
    add(&log, 5).await;
    host.backup("a", ReadLevel::Linearizable, file("running"))
        .await
        .unwrap();
    add(&log, 1).await;
    cluster.stop(1).await;
    Cluster::backup_stopped(&cluster.dir(1), "a", Sum::default, file("stopped")).unwrap();

    let host = cluster.restart(1).await.unwrap();
    for (name, expected) in [("running", 5), ("stopped", 6)] {
        soon(host.restore::<Sum>(name, spec("raft"), file(name)))
            .await
            .unwrap();
        assert_eq!(sum(host, name).await, expected);
    }
    cluster.shutdown().await;
}
