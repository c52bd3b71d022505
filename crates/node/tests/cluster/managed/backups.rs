//! Logs without the quorum of their catalog.

use quorate_node::ClusterClient;

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn logs_outlive_the_catalog_and_a_new_cluster_begins_with_their_backups() {
    let (mut hosts, new) = tokio::join!(Hosts::start(5), Hosts::start(3));
    let place = spec("raft").hosts([4, 5].map(NodeId));
    assert_eq!(add(&hosts[1].create("a", place).await.unwrap(), 5).await, 5);
    for id in 3..=5 {
        let health = hosts
            .until(id, |it| it.is_settled() && it.logs.len() == 1)
            .await;
        assert_eq!(health.catalog.hosts, [1, 2, 3].map(NodeId));
    }
    for id in 1..=5 {
        hosts.stop_host(id).await;
    }
    // Their ports for clients are new, which the catalog cannot learn.
    for id in 3..=5 {
        hosts.start_host(id).await;
    }
    let client = ClusterClient::connect(hosts[4].client_address())
        .await
        .unwrap();
    assert_eq!(add(&client.log("a").await.unwrap(), 1).await, 6);
    assert_eq!(
        add(&hosts[3].create("a", spec("raft")).await.unwrap(), 1).await,
        7
    );
    assert!(!hosts[3].health().await.catalog.serves);
    let file = hosts.dir.path().join("a.backup");
    hosts[3]
        .backup("a", ReadLevel::Linearizable, &file)
        .await
        .unwrap();

    let restore = async |policy: &str| {
        let log = new[2].restore::<Sum>(policy, spec(policy), &file).await;
        assert_eq!(add(&log.unwrap(), 1).await, 8);
        assert_eq!(new[2].catalog().find(policy).unwrap().1.hosts.len(), 3);
    };
    let all = async {
        tokio::join!(
            restore("raft"),
            restore("paxos"),
            restore("primary-backup/push/quorum"),
            restore("primary-backup/push/one/local")
        )
    };
    let restored = tokio::time::timeout(PATIENCE, Box::pin(all)).await;
    assert!(restored.is_ok(), "{}", new[2].health().await);
    assert!(refusal(new[1].restore::<Sum>("raft", spec("raft"), &file).await).contains("exists"));
    std::fs::write(&file, "something else").unwrap();
    assert!(
        refusal(new[1].restore::<Sum>("b", spec("raft"), &file).await)
            .contains("another kind of file")
    );
    assert_eq!(new[1].catalog().find("b"), None);
    tokio::join!(hosts.stop(), new.stop());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_directory_of_the_last_host_gives_backups_without_any_quorum() {
    let (mut hosts, new) = tokio::join!(Hosts::start(3), Hosts::start(1));
    let policies = ["raft", "paxos/pull", "primary-backup/push/quorum"];
    for policy in policies {
        // Both copies are needed for a write, so both have it.
        let place = spec(policy).hosts([2, 3].map(NodeId));
        assert_eq!(
            add(&hosts[1].create(policy, place).await.unwrap(), 5).await,
            5
        );
    }
    let place = spec("raft").hosts([NodeId(3)]);
    assert_eq!(
        add(&hosts[1].create("alone", place).await.unwrap(), 5).await,
        5
    );
    for id in 1..=3 {
        hosts.kill_host(id).await;
    }
    let file = hosts.dir.path().join("backup");
    let backup = |host, name| Cluster::backup_stopped(&hosts.dir(host), name, Sum::default, &file);
    for name in policies.into_iter().chain(["alone"]) {
        assert_eq!(backup(3, name).unwrap().damage, None);
        assert_eq!(
            add(&new[1].restore(name, spec("raft"), &file).await.unwrap(), 1).await,
            6
        );
    }
    assert!(refusal(backup(2, "alone")).contains("no copy of this log"));
    assert!(refusal(backup(3, "other")).contains("has no log"));
    assert!(refusal(backup(4, "alone")).contains("no readable catalog"));
    new.stop().await;
}
