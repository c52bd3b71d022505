//! Hosts of a `Cluster`, on real sockets and disks.
//!
//! A test that waits for seconds belongs in `crates/dev/runtime-sim/tests/programs/managed`.

#[cfg(feature = "tls")]
mod admission;
mod backups;
mod clients;
mod futures;
#[cfg(feature = "metrics")]
mod http;
mod machines;
mod moves;
mod names;
mod policies;
#[cfg(feature = "tls")]
mod secret;
mod stops;
mod watches;

use std::collections::BTreeMap;
use std::net::TcpListener;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use quorate::{Client, Cluster, ClusterConfig, Health, LogSpec, Queryable};
use quorate_core::{ApplyContext, NodeId, ReadLevel, TypedStateMachine};
use quorate_node::SessionConfig;
use serde::{Deserialize, Serialize};
use tempfile::TempDir;
use tokio::time::{Instant, sleep};

/// Longest wait for anything that has to happen.
const PATIENCE: Duration = Duration::from_secs(90);

/// Sum of all commands.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Sum(u64);

impl TypedStateMachine for Sum {
    type Command = u64;
    type Reply = u64;

    fn apply(&mut self, _: ApplyContext, amount: u64) -> u64 {
        self.0 += amount;
        self.0
    }
}

impl Queryable for Sum {
    type Query = ();
    type Answer = u64;

    fn query(&self, (): ()) -> u64 {
        self.0
    }
}

/// Returns a free address. Its port is below those that the system hands out, so it also stays free
/// while its host restarts.
fn free_address() -> String {
    static TRIED: AtomicU32 = AtomicU32::new(0);
    let next = || std::process::id() % 311 * 64 + TRIED.fetch_add(1, Ordering::Relaxed);
    let mut addresses = (0..1000).map(|_| format!("127.0.0.1:{}", 10_000 + next()));
    addresses.find(|it| TcpListener::bind(it).is_ok()).unwrap()
}

/// Hosts of one cluster. The first three are its seeds.
struct Hosts {
    running: BTreeMap<u64, Cluster>,
    addresses: Vec<String>,
    dir: TempDir,
}

impl Hosts {
    fn new(count: u64) -> Self {
        Self {
            running: BTreeMap::new(),
            addresses: (0..count).map(|_| free_address()).collect(),
            dir: tempfile::tempdir().unwrap(),
        }
    }

    async fn start(count: u64) -> Self {
        let mut this = Self::new(count);
        for id in 1..=count {
            this.start_host(id).await;
        }
        this.until(1, |it| it.is_settled() && it.hosts.len() as u64 == count)
            .await;
        this
    }

    fn dir(&self, id: u64) -> PathBuf {
        self.dir.path().join(id.to_string())
    }

    fn config(&self, id: u64) -> ClusterConfig {
        let seeds = (1..=3).map(NodeId).zip(&self.addresses);
        ClusterConfig::new(NodeId(id), self.dir(id), seeds)
            .address(&self.addresses[id as usize - 1])
            .timeouts(SessionConfig {
                deadline: PATIENCE,
                ..SessionConfig::default()
            })
            .snapshot_bytes_per_second(1000)
            .machine("sum", Sum::default)
    }

    async fn start_with(&mut self, config: ClusterConfig) {
        let host = Cluster::start(config).await.unwrap();
        self.running.insert(host.id().get(), host);
    }

    async fn start_host(&mut self, id: u64) {
        self.start_with(self.config(id)).await;
    }

    #[cfg(any(feature = "metrics", feature = "tls"))]
    async fn stop_host(&mut self, id: u64) {
        self.running.remove(&id).unwrap().shutdown().await;
    }

    /// Stops a host, of which the others hear nothing from this call on.
    #[cfg(feature = "metrics")]
    async fn kill_host(&mut self, id: u64) {
        use quorate_transport::{LinkFault, TrafficDirection};

        for other in (1..=self.addresses.len() as u64).map(NodeId) {
            self[id]
                .faults()
                .set(other, TrafficDirection::Out, LinkFault::cut());
        }
        self.stop_host(id).await;
    }

    /// Waits until the health on a host satisfies `holds`.
    async fn until(&self, id: u64, mut holds: impl FnMut(&Health) -> bool) -> Health {
        let began = Instant::now();
        loop {
            let health = self[id].health().await;
            if holds(&health) {
                return health;
            }
            assert!(began.elapsed() < PATIENCE, "{health:#?}");
            sleep(Duration::from_millis(20)).await;
        }
    }

    async fn stop(self) {
        for host in self.running.values() {
            host.shutdown().await;
        }
    }
}

impl std::ops::Index<u64> for Hosts {
    type Output = Cluster;

    fn index(&self, id: u64) -> &Cluster {
        &self.running[&id]
    }
}

/// Waits for something that has to happen.
async fn soon<T>(work: impl Future<Output = T>) -> T {
    tokio::time::timeout(PATIENCE, work).await.expect("in time")
}

/// Repeats a check until it holds.
async fn eventually(mut holds: impl AsyncFnMut() -> bool) {
    soon(async {
        while !holds().await {
            sleep(Duration::from_millis(20)).await;
        }
    })
    .await;
}

fn spec(policy: &str) -> LogSpec {
    LogSpec::new(policy.parse().unwrap())
}

async fn add(log: &Client<Sum>, amount: u64) -> u64 {
    log.execute(&amount).await.unwrap().reply
}

async fn sum(host: &Cluster, name: &str) -> u64 {
    let log = host.log::<Sum>(name).await.unwrap();
    log.read(ReadLevel::Linearizable, &()).await.unwrap().reply
}

fn refusal<T>(result: Result<T, impl ToString>) -> String {
    result.err().expect("it is refused").to_string()
}
