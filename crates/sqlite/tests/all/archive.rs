//! Databases in an archive, which is a real directory.

use std::time::{Duration, Instant};

use quorate::archive::{Archive, Moment, Offline, Restore};
use quorate::transport::{LinkFault, TrafficDirection};
use quorate::{Cluster, ClusterConfig, LogSpec, NodeId, ReadLevel, TestCluster};
use quorate_sqlite::{Database, Sqlite, describe_command, params};
use tokio::task::JoinSet;

use crate::large::add_megabytes;

type Result<T = ()> = std::result::Result<T, Box<dyn std::error::Error>>;

const INSERT: &str = "INSERT INTO documents VALUES (strftime('%J', 'now') || random())";

fn machines(config: ClusterConfig) -> ClusterConfig {
    config.machine_on_disk::<Sqlite>("sqlite")
}

async fn start(hosts: u64, archive: &Archive) -> Result<TestCluster> {
    let archive = archive.clone();
    Ok(TestCluster::start(hosts, move |config| {
        machines(config).archive(archive.clone())
    })
    .await?)
}

async fn create(host: &Cluster, spec: LogSpec) -> Result<Database> {
    let database = Database::new(host.create("a", spec).await?);
    database.migrate(&["CREATE TABLE documents (text)"]).await?;
    Ok(database)
}

async fn select(host: &Cluster, what: &str) -> Result<Vec<String>> {
    let database = Database::new(host.log("a").await?);
    Ok(database
        .query(&format!("SELECT {what} FROM documents"), params![])
        .await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn restored_database_has_its_times_and_random_numbers() -> Result {
    let dir = tempfile::tempdir()?;
    let archive = Archive::directory(dir.path().join("archive"))?;
    let cluster = start(3, &archive).await?;
    let host = cluster.host(1);
    let database = create(host, LogSpec::default()).await?;
    for _ in 0..3 {
        host.until_archived("a").await?;
        database.execute(INSERT, params![]).await?;
    }
    let mut rows = select(host, "text").await?;
    database
        .execute("DELETE FROM documents WHERE ?", params![1])
        .await?;
    host.until_archived("a").await?;
    let bad = archive
        .commands("a", "0".parse()?, Moment::Latest)
        .await?
        .pop()
        .unwrap();
    assert_eq!(
        describe_command(&bad.command).unwrap(),
        r#""DELETE FROM documents WHERE ?" [Integer(1)]"#
    );
    host.restore_from(
        &archive,
        Restore::log("a").at(Moment::before(&bad)).replacing(),
    )
    .await?;
    assert_eq!(select(host, "text").await?, rows);

    Database::new(host.log("a").await?)
        .execute(INSERT, params![])
        .await?;
    rows = select(host, "text").await?;
    let saved = Archive::directory(dir.path().join("saved"))?;
    host.backup_all(&saved, ReadLevel::Linearizable).await?;
    host.until_archived("a").await?;
    cluster.shutdown().await;
    for archive in [archive, saved] {
        archive.verify(&Offline::new(dir.path(), machines)).await?;
        let cluster = TestCluster::start(1, machines).await?;
        cluster.host(1).restore_all(&archive).await?;
        assert_eq!(select(cluster.host(1), "text").await?, rows);
        cluster.shutdown().await;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: `cargo xtask long-tests` runs it"]
async fn rescue_takes_the_acknowledged_writes_and_not_the_longest_copy() -> Result {
    let mut cluster = TestCluster::start(3, machines).await?;
    let cut_off = create(
        cluster.host(1),
        LogSpec::default().hosts([1, 2, 3].map(NodeId)),
    )
    .await?;
    cluster
        .host(1)
        .leadership("a")
        .await?
        .wait_for(Option::is_some)
        .await?;
    for host in [2, 3] {
        for direction in [TrafficDirection::In, TrafficDirection::Out] {
            cluster
                .host(1)
                .faults()
                .set(NodeId(host), direction, LinkFault::cut());
        }
    }
    let mut unanswered = JoinSet::new();
    for database in vec![cut_off; 50] {
        let write = async move {
            database
                .execute("DELETE FROM documents WHERE 0", params![])
                .await
        };
        unanswered.spawn(tokio::time::timeout(Duration::from_millis(200), write));
    }
    unanswered.join_all().await;
    cluster.stop(1).await;
    Database::new(cluster.host(2).log("a").await?)
        .execute(INSERT, params![])
        .await?;
    let rows = select(cluster.host(2), "text").await?;
    let offline = Offline::new(cluster.dir(0), machines);
    let archive = Archive::directory(cluster.dir(0).join("refused"))?;
    let refused = archive.save_stopped(&[cluster.dir(2)], &offline).await;
    assert!(refused.unwrap_err().to_string().contains("is in use"));
    cluster.stop(2).await;

    for hosts in [[1, 2], [2, 1]] {
        let dir = tempfile::tempdir()?;
        let archive = Archive::directory(dir.path())?;
        let offline = Offline::new(cluster.dir(0), machines);
        archive
            .save_stopped(&hosts.map(|host| cluster.dir(host)), &offline)
            .await?;
        let new = TestCluster::start(3, machines).await?;
        new.host(1).restore_all(&archive).await?;
        assert_eq!(select(new.host(1), "text").await?, rows);
        new.shutdown().await;
    }
    cluster.shutdown().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Linux and 12 GB: cargo test --release -p quorate-sqlite are_archived -- --ignored --nocapture"]
async fn two_gigabytes_are_archived_and_restored_in_little_memory() -> Result {
    const SUMMARY: &str = "count(*) || hex(max(text))";
    let dir = tempfile::tempdir()?;
    let archive = Archive::directory(dir.path().join("archive"))?;
    let mut began = Instant::now();
    let mut measure = |step: &str| {
        let status = std::fs::read_to_string("/proc/self/status").unwrap();
        let peak = status
            .split_once("VmHWM:")
            .unwrap()
            .1
            .split_whitespace()
            .next();
        let mebibytes = peak.unwrap().parse::<u64>().unwrap() >> 10;
        println!(
            "{step}: {:.1?}, {mebibytes} MiB of memory so far",
            began.elapsed()
        );
        assert!(mebibytes < 500);
        began = Instant::now();
    };
    let mut cluster = TestCluster::start(1, machines).await?;
    add_megabytes(&create(cluster.host(1), LogSpec::default()).await?, 2000).await;
    // Otherwise the archive would get the few commands, and not the database.
    cluster.host(1).rewrite_snapshots().await?;
    let summary = select(cluster.host(1), SUMMARY).await?;
    measure("filled");
    let uploads = archive.clone();
    cluster.set_program(move |config| machines(config).archive(uploads.clone()));
    cluster.restart(1).await?;
    while cluster.host(1).until_archived("a").await.is_err() {}
    assert!(archive.spans("a").await?[0].first.position.0 > 200);
    cluster.shutdown().await;
    measure("archived");
    let cluster = TestCluster::start(1, machines).await?;
    cluster.host(1).restore_all(&archive).await?;
    assert_eq!(select(cluster.host(1), SUMMARY).await?, summary);
    measure("restored");
    cluster.shutdown().await;
    Ok(())
}
