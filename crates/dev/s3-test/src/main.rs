//! Archives a cluster to the S3 server on a port of loopback, and restores it. `run.sh` starts both.

mod console;

use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use object_store::prefix::PrefixStore;
use quorate::archive::{Archive, ArchiveError, Moment, Offline, Restore};
use quorate::{
    ApplyContext, Cluster, ClusterConfig, LogSpec, NodeId, Queryable, TestCluster,
    TypedStateMachine,
};
use quorate_console::Console;
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};

type Result<T = ()> = std::result::Result<T, Box<dyn std::error::Error>>;

/// A name that no path could hold as it is.
const LOG: &str = "../müller & söhne?";
/// So many texts need a base of several parts.
const TEXTS: usize = 20;

#[derive(Clone, Default, Serialize, Deserialize)]
struct Texts(Vec<String>);

impl TypedStateMachine for Texts {
    type Command = String;
    type Reply = ();

    fn apply(&mut self, _: ApplyContext, text: String) {
        self.0.push(text);
    }
}

impl Queryable for Texts {
    type Query = ();
    type Answer = usize;

    fn query(&self, (): ()) -> usize {
        self.0.len()
    }
}

fn machines(config: ClusterConfig) -> ClusterConfig {
    config.machine("texts", Texts::default)
}

/// Without keys and an endpoint, `object_store` would ask the metadata address of a cloud.
fn connect(port: u16, secret: &str) -> Result<Archive> {
    let options = [
        ("endpoint", &*format!("http://127.0.0.1:{port}")),
        ("allow_http", "true"),
        ("access_key_id", "key"),
        ("secret_access_key", secret),
    ];
    let (bucket, prefix) = object_store::parse_url_opts(&"s3://archive/shop".parse()?, options)?;
    Ok(Archive::new(Arc::new(PrefixStore::new(bucket, prefix))))
}

async fn start(archive: Archive) -> Result<TestCluster> {
    Ok(TestCluster::start(3, move |config| machines(config).archive(archive.clone())).await?)
}

async fn count(host: &Cluster) -> Result<usize> {
    Ok(host.log::<Texts>(LOG).await?.query(&()).await?.reply)
}

async fn undo(archive: &Archive) -> Result {
    let mut cluster = start(archive.clone()).await?;
    let spec = LogSpec::default().hosts([2, 1, 3].map(NodeId));
    let log = cluster.host(1).create::<Texts>(LOG, spec).await?;
    for _ in 0..TEXTS {
        log.execute(&"a".repeat(500_000)).await?;
    }
    // The next leader has to list the objects.
    cluster.restart(2).await?;
    let bad = log.execute(&"bad".to_owned()).await?.position;
    let restore = Restore::log(LOG).at(Moment::Index(bad.prev())).replacing();
    cluster.host(1).restore_from(archive, restore).await?;
    assert_eq!(count(cluster.host(1)).await?, TEXTS);
    cluster.host(1).until_archived(LOG).await?;
    cluster.shutdown().await;
    Ok(())
}

async fn restore_and_expire(archive: &Archive) -> Result {
    let second = Duration::from_secs(1);
    let cluster = start(archive.clone().upload_every(second).keep(second)).await?;
    let host = cluster.host(1);
    assert_eq!(
        archive
            .verify(&Offline::new(cluster.dir(0), machines))
            .await?
            .len(),
        2
    );
    host.restore_all(archive).await?;
    assert_eq!(count(host).await?, TEXTS);
    assert_eq!(archive.logs().await?.len(), 3);
    host.drop(LOG).await?;
    while archive.logs().await?.len() > 2 {
        sleep(second).await;
    }
    cluster.shutdown().await;
    Ok(())
}

/// Reads writes that are only in a pack, which is so large that a reader fetches ranges of it.
async fn read_packs(archive: &Archive) -> Result {
    let names = ["a", "b", "c", "d"];
    let cluster = start(archive.clone().upload_every(Duration::from_secs(1))).await?;
    let host = cluster.host(1);
    let mut logs = Vec::new();
    for name in names {
        let spec = LogSpec::default().hosts([1, 2, 3].map(NodeId));
        logs.push(host.create::<Texts>(name, spec).await?);
    }
    let archive = host.archive().await?;
    let offline = Offline::new(cluster.dir(0), machines);
    // The first pieces of a log are its own.
    for count in 1..=8 {
        for log in &logs {
            log.execute(&"a".repeat(200_000)).await?;
        }
        sleep(Duration::from_secs(2)).await;
        for name in names {
            while archive
                .state::<Texts>(name, Moment::Latest, &offline)
                .await?
                .0
                .len()
                < count
            {
                sleep(Duration::from_millis(100)).await;
            }
        }
    }
    archive.verify(&offline).await?;
    cluster.shutdown().await;
    Ok(())
}

#[tokio::main]
async fn main() -> Result<ExitCode> {
    let first = std::env::args().nth(1);
    let first = first.ok_or("start crates/dev/s3-test/run.sh")?;
    if first == "--dir" {
        let console = Console::new("1").machine("texts", Texts::default);
        return Ok(console.main(async |_| Ok(())).await);
    }
    let port = first.parse()?;
    assert!(matches!(
        connect(port, "wrong")?.logs().await,
        Err(ArchiveError::Store(_))
    ));
    let archive = connect(port, "secret")?;
    let limit = Duration::from_secs(300);
    timeout(limit, undo(&archive)).await??;
    timeout(limit, restore_and_expire(&archive)).await??;
    timeout(limit, read_packs(&archive)).await??;
    console::check(port)?;
    println!("the archive and the console work with S3");
    Ok(ExitCode::SUCCESS)
}
