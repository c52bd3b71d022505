//! Hosts of a `Cluster` within [one simulated process](crate::process).

mod admission;
mod backups;
mod catalog;
mod clients;
mod edited_types;
mod failures;
mod halts;
mod machines;
mod moves;
mod names;
mod policies;
mod stops;
mod watches;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use quorate::{Client, Cluster, ClusterConfig, Health, LogSpec, Queryable};
use quorate_core::{ApplyContext, NodeId, ReadLevel, TypedStateMachine};
use quorate_node::SessionConfig;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use crate::files::{self, TempDir, temp_dir};
use crate::process::run;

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

fn usual_program(config: ClusterConfig) -> ClusterConfig {
    config
        .timeouts(SessionConfig {
            deadline: PATIENCE,
            ..SessionConfig::default()
        })
        .snapshot_bytes_per_second(1000)
        .machine("sum", Sum::default)
}

/// Hosts of one cluster. The first three are its seeds.
struct Hosts {
    running: BTreeMap<u64, Cluster>,
    addresses: Vec<String>,
    dir: TempDir,
    program: Box<dyn Fn(ClusterConfig) -> ClusterConfig>,
}

impl Hosts {
    fn new(count: u64) -> Self {
        let dir = temp_dir();
        // A test may have two clusters.
        let address = |id| format!("127.0.0.1:{}", 7000 + 100 * dir.number + id);
        Self {
            running: BTreeMap::new(),
            addresses: (1..=count).map(address).collect(),
            dir,
            program: Box::new(usual_program),
        }
    }

    async fn start(count: u64) -> Self {
        Self::start_program(count, usual_program).await
    }

    async fn start_program(count: u64, program: fn(ClusterConfig) -> ClusterConfig) -> Self {
        let mut this = Self::new(count);
        this.set_program(program);
        for id in 1..=count {
            this.start_host(id).await;
        }
        this.until(1, |health| {
            health.is_settled() && health.hosts.len() as u64 == count
        })
        .await;
        this
    }

    fn dir(&self, id: u64) -> PathBuf {
        self.dir.path().join(id.to_string())
    }

    fn config(&self, id: u64) -> ClusterConfig {
        let seeds = (1..=3).map(NodeId).zip(&self.addresses);
        let config = ClusterConfig::new(NodeId(id), self.dir(id), seeds);
        (self.program)(match self.addresses.get(id as usize - 1) {
            Some(address) => config.address(address),
            None => config,
        })
    }

    /// Sets the machines and settings of the hosts that start from now on.
    fn set_program(&mut self, program: impl Fn(ClusterConfig) -> ClusterConfig + 'static) {
        self.program = Box::new(program);
    }

    /// Stops a host if it runs, and starts it. A new id adds a host.
    async fn restart(&mut self, id: u64) -> &Cluster {
        if let Some(host) = self.running.remove(&id) {
            host.shut_down_with_snapshots().await;
        }
        self.start_host(id).await;
        &self[id]
    }

    async fn start_with(&mut self, config: ClusterConfig) {
        let host = Cluster::start(config).await.unwrap();
        self.running.insert(host.id().get(), host);
    }

    async fn start_host(&mut self, id: u64) {
        self.start_with(self.config(id)).await;
    }

    async fn stop_host(&mut self, id: u64) {
        self.running.remove(&id).unwrap().shutdown().await;
    }

    /// Stops a host, of which the others hear nothing from this call on.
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

    /// Returns `true` if a host has files of the log with this number.
    fn has_files(&self, id: u64, log: u32) -> bool {
        let names = files::list(&self.dir(id).join("logs"));
        names
            .iter()
            .any(|name| name.starts_with(&format!("log-{log}.")))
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
