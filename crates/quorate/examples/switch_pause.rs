//! Measures for how long a change of the protocol pauses the writes, with a small and a large state.
//!
//! `cargo run --release --example switch_pause -- [MEGABYTES …]`
//!
//! Three hosts run in this process, on sockets and on the disk of the current directory. One client
//! writes without a break. The pause is its slowest write from the order until the log has settled.

use std::error::Error;
use std::net::TcpListener;
use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate::{ApplyContext, NodeId, TypedStateMachine};
use quorate::{Client, Cluster, ClusterConfig, LogSpec, Queryable};
use serde::{Deserialize, Serialize};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

const LOG: &str = "blocks";
const BLOCK_BYTES: usize = 250_000;
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// All six changes between the three protocols, from Raft on.
const POLICIES: [&str; 6] = [
    "paxos",
    "primary-backup/push/quorum",
    "raft",
    "primary-backup/push/quorum",
    "paxos",
    "raft",
];

/// All commands that are not empty.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Blocks(Vec<Arc<str>>);

impl TypedStateMachine for Blocks {
    type Command = Arc<str>;
    type Reply = ();

    fn apply(&mut self, _: ApplyContext, block: Arc<str>) {
        if !block.is_empty() {
            self.0.push(block);
        }
    }
}

impl Queryable for Blocks {
    type Query = ();
    type Answer = ();

    fn query(&self, (): ()) {}
}

#[tokio::main]
async fn main() -> Result<()> {
    let mut sizes = Vec::new();
    for word in std::env::args().skip(1) {
        sizes.push(word.parse()?);
    }
    if sizes.is_empty() {
        sizes = vec![1, 1000];
    }
    let mut longest = Duration::ZERO;
    for megabytes in sizes {
        longest = longest.max(measure(megabytes).await?);
    }
    if longest > PAUSE_MAX {
        return Err(format!("a pause took {longest:.2?}, more than {PAUSE_MAX:?}").into());
    }
    Ok(())
}

/// Prints the pause of each change with a state of this size, and returns the longest.
async fn measure(megabytes: usize) -> Result<Duration> {
    let dir = tempfile::tempdir_in(".")?;
    let mut seeds = Vec::new();
    for id in 1..=3 {
        seeds.push((
            NodeId(id),
            TcpListener::bind("127.0.0.1:0")?.local_addr()?.to_string(),
        ));
    }
    let mut hosts = Vec::new();
    for (id, _) in &seeds {
        let config = ClusterConfig::new(*id, dir.path().join(id.to_string()), seeds.clone());
        hosts.push(Cluster::start(config.machine(LOG, Blocks::default)).await?);
    }
    hosts[0].until_settled().await?;
    let log = hosts[0]
        .create::<Blocks>(LOG, LogSpec::default().copies(3))
        .await?;
    let block = Arc::from("x".repeat(BLOCK_BYTES));
    for _ in 0..megabytes * 1_000_000 / BLOCK_BYTES {
        log.execute(&block).await?;
    }
    let mut longest = Duration::ZERO;
    for policy in POLICIES {
        let pause = change(&hosts[0], &log, policy).await?;
        println!("{megabytes:>6} MB  to {policy:<27} {pause:>6.0?}");
        longest = longest.max(pause);
    }
    for host in hosts {
        host.shutdown().await;
    }
    Ok(longest)
}

/// Sets a policy, and returns the duration of the slowest write until the log has it.
async fn change(host: &Cluster, log: &Client<Blocks>, policy: &str) -> Result<Duration> {
    let host = host.clone();
    let policy = policy.parse()?;
    let order = tokio::spawn(async move {
        host.set_policy(LOG, policy).await?;
        host.until_settled().await
    });
    let mut slowest = Duration::ZERO;
    while !order.is_finished() {
        let began = Instant::now();
        log.execute(&Arc::default()).await?;
        slowest = slowest.max(began.elapsed());
    }
    assert_eq!(order.await??.log(LOG).map(|log| log.policy), Some(policy));
    Ok(slowest)
}
