//! The requests of many busy logs to their archive, and the time to verify and to restore them.
//!
//! `cargo bench -p quorate-benches --features archive --bench archived_tenants [LOGS]`. Three hosts
//! share one process, and their directories are in `TMPDIR`. The store is in memory, and takes 30
//! ms for each request.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt, TryStreamExt};
use object_store::memory::InMemory;
use object_store::path::Path;
use object_store::{self as os, ObjectMeta, ObjectStore};
use quorate::archive::{Archive, Offline};
use quorate::{Client, Cluster, ClusterConfig, LogSpec, Queryable, TestCluster};
use quorate_core::{ApplyContext, TypedStateMachine};
use quorate_load::manual::{grouped, publish, rounded};
use quorate_load::table::Table;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

type Result<T = ()> = std::result::Result<T, Box<dyn std::error::Error>>;
type Listing<T> = BoxStream<'static, os::Result<T>>;

const INTERVAL: Duration = Duration::from_secs(10);
const INTERVALS: u32 = 6;
const DELAY: Duration = Duration::from_millis(30);
const MONTH: Duration = Duration::from_hours(30 * 24);

/// A number that depends on all commands and their order.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Hash(u64);

impl TypedStateMachine for Hash {
    type Command = String;
    type Reply = u64;

    fn apply(&mut self, at: ApplyContext, _: String) -> u64 {
        self.0 = self.0.wrapping_mul(1_000_003) ^ at.position.0 ^ at.time.0;
        self.0
    }
}

impl Queryable for Hash {
    type Query = ();
    type Answer = u64;

    fn query(&self, (): ()) -> u64 {
        self.0
    }
}

fn machines(config: ClusterConfig) -> ClusterConfig {
    // The hosts share two threads, so a busy one would otherwise cost the others their leaders.
    let config = config.election_timeout(Duration::from_secs(2));
    config.machine("hash", Hash::default)
}

#[derive(Clone, Debug, Default)]
struct Bucket {
    objects: Arc<InMemory>,
    counts: Arc<Mutex<BTreeMap<&'static str, u32>>>,
}

impl Bucket {
    async fn request(&self, kind: &'static str) {
        *self
            .counts
            .lock()
            .expect("no holder panics")
            .entry(kind)
            .or_default() += 1;
        sleep(DELAY).await;
    }

    fn take_counts(&self) -> BTreeMap<&'static str, u32> {
        std::mem::take(&mut self.counts.lock().expect("no holder panics"))
    }

    fn delayed<T: Send + 'static>(&self, kind: &'static str, items: Listing<T>) -> Listing<T> {
        let this = self.clone();
        let request = async move {
            this.request(kind).await;
            items
        };
        stream::once(request).flatten().boxed()
    }

    async fn start(&self) -> Result<TestCluster> {
        let archive = Archive::new(Arc::new(self.clone()));
        Ok(TestCluster::start(3, move |config| machines(config).archive(archive.clone())).await?)
    }
}

#[async_trait::async_trait]
impl ObjectStore for Bucket {
    async fn put_opts(
        &self,
        path: &Path,
        payload: os::PutPayload,
        options: os::PutOptions,
    ) -> os::Result<os::PutResult> {
        self.request("PUT").await;
        self.objects.put_opts(path, payload, options).await
    }

    async fn put_multipart_opts(
        &self,
        _: &Path,
        _: os::PutMultipartOptions,
    ) -> os::Result<Box<dyn os::MultipartUpload>> {
        panic!("an archive uploads whole objects")
    }

    async fn get_opts(&self, path: &Path, options: os::GetOptions) -> os::Result<os::GetResult> {
        self.request(if options.head { "HEAD" } else { "GET" })
            .await;
        self.objects.get_opts(path, options).await
    }

    fn delete_stream(&self, paths: Listing<Path>) -> Listing<Path> {
        self.delayed("DELETE", self.objects.delete_stream(paths))
    }

    fn list(&self, prefix: Option<&Path>) -> Listing<ObjectMeta> {
        self.delayed("LIST", self.objects.list(prefix))
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> os::Result<os::ListResult> {
        self.request("LIST").await;
        self.objects.list_with_delimiter(prefix).await
    }

    async fn copy_opts(&self, _: &Path, _: &Path, _: os::CopyOptions) -> os::Result<()> {
        panic!("objects keep their names")
    }
}

impl fmt::Display for Bucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a bucket")
    }
}

/// Returns the longest time for which a write waits now. `None` while a log has no upload.
async fn behind(host: &Cluster) -> Option<Duration> {
    let logs = host.health().await.logs;
    logs.iter().try_fold(Duration::ZERO, |longest, log| {
        let archived = log.archived.filter(|archived| archived.position.0 > 0)?;
        Some(longest.max(archived.behind))
    })
}

/// Writes to each log in each interval. Returns their states, and the longest wait of a write.
async fn write(
    host: &Cluster,
    logs: &[Client<Hash>],
    intervals: u32,
) -> Result<(Vec<u64>, Duration)> {
    let mut states = Vec::new();
    let mut longest = Duration::ZERO;
    let mut ticks = tokio::time::interval(INTERVAL / 10);
    let command = "a".repeat(100);
    for _ in 0..intervals {
        states.clear();
        for some in logs.chunks(logs.len().div_ceil(10)) {
            ticks.tick().await;
            let writes = some.iter().map(|log| log.execute(&command));
            let applied = futures_util::future::try_join_all(writes).await?;
            states.extend(applied.into_iter().map(|applied| applied.reply));
            longest = longest.max(behind(host).await.unwrap_or_default());
        }
    }
    Ok((states, longest))
}

/// Runs the logs, and returns their last states with the store as a loss of all hosts leaves it.
async fn upload(names: &[String], table: &mut Table) -> Result<(Vec<u64>, Bucket)> {
    let bucket = Bucket::default();
    let cluster = bucket.start().await?;
    let host = cluster.host(1);
    let created = stream::iter(names).map(|name| host.create::<Hash>(name, LogSpec::default()));
    let logs: Vec<_> = created.buffered(25).try_collect().await?;
    host.until_settled().await?;
    // The first piece of each leader is its own, and so is that before its first base.
    write(host, &logs, 3).await?;
    let before = host.health().await.logs;
    bucket.take_counts();
    let began = Instant::now();
    let (states, longest) = write(host, &logs, INTERVALS).await?;
    let counts = bucket.take_counts();
    let after = host.health().await.logs;
    let moved = before
        .iter()
        .zip(after)
        .filter(|(before, after)| before.leader != after.leader);
    println!("{} logs have another leader", moved.count());
    let months = began.elapsed().as_secs_f64() / MONTH.as_secs_f64();
    // The run is too short for the own piece of each hour, and for two bases a week.
    let puts = f64::from(counts["PUT"]) / months + names.len() as f64 * (720.0 + 9.0);
    println!("{INTERVALS} intervals: {counts:?}");
    table.row([
        "longest wait of a write for the archive, s",
        &rounded(longest.as_secs_f64()),
    ]);
    table.row(["PUTs in a month, computed", &rounded(puts)]);
    sleep(INTERVAL / 10).await;
    while behind(host).await != Some(Duration::ZERO) {
        sleep(INTERVAL / 10).await;
    }
    let left = Bucket {
        objects: bucket.objects.fork().into(),
        counts: Arc::default(),
    };
    cluster.shutdown().await;
    Ok((states, left))
}

#[tokio::main(worker_threads = 2)]
async fn main() -> Result {
    let count = std::env::args().find_map(|word| word.parse().ok());
    let names: Vec<_> = (0..count.unwrap_or(1000))
        .map(|number: u32| format!("tenant-{number}"))
        .collect();
    let mut table = Table::new([&format!("{} logs", grouped(names.len() as u64)), ""]);
    let (states, bucket) = upload(&names, &mut table).await?;
    let archive = Archive::new(Arc::new(bucket.clone()));

    let cluster = bucket.start().await?;
    let began = Instant::now();
    cluster.host(1).restore_all(&archive).await?;
    let took = began.elapsed();
    println!("restore_all: {:?}", bucket.take_counts());
    table.row(["`restore_all`, s", &rounded(took.as_secs_f64())]);
    for (name, state) in names.iter().zip(states) {
        let restored = cluster.host(2).log::<Hash>(name).await?.query(&()).await?;
        assert_eq!(restored.reply, state, "{name}");
    }
    let own = cluster.host(1).archive().await?.logs().await?[0].cluster;
    cluster.shutdown().await;

    let all = archive.logs().await?;
    let former = all
        .iter()
        .find(|log| log.cluster != own)
        .ok_or("no former cluster")?;
    let dir = tempfile::tempdir()?;
    bucket.take_counts();
    let began = Instant::now();
    let offline = Offline::new(dir.path(), machines);
    archive.of_cluster(former.cluster).verify(&offline).await?;
    let verified = began.elapsed();
    println!("verify: {verified:.0?}, {:?}", bucket.take_counts());
    // A log then has up to 4 bases, 252 own pieces and 360 packed ones, of which 32 are read
    // together.
    let week = verified + DELAY * names.len() as u32 * (2 * 4 + (252_u32 + 360).div_ceil(32));
    table.row([
        "`verify` of a week, computed, minutes",
        &grouped(week.as_secs() / 60),
    ]);
    println!("{table}");
    publish("archived-tenants", &table);
    Ok(())
}
