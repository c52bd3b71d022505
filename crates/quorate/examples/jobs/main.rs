//! A job queue in three processes. `operator.rs` starts, kills and upgrades them, and is their client.
//!
//! `cargo run --example jobs`

mod operator;
mod queue;
mod queue_v1;
#[cfg(all(test, feature = "simulation"))]
mod simulated;
mod sweeper;

use quorate::{Cluster, ClusterConfig, LogSpec, NodeId, Queryable};
use tokio::io::{AsyncBufReadExt, BufReader, stdin};

type Result<T = ()> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

/// Runs the host that `JOBS_HOST` describes as `VERSION ID PORT DIRECTORY`, or else the operator.
#[tokio::main]
pub async fn main() -> Result {
    let host = std::env::var("JOBS_HOST").unwrap_or_default();
    match host.splitn(4, ' ').collect::<Vec<_>>()[..] {
        ["1", id, port, dir] => {
            run::<queue_v1::Queue>(id, port, dir, queue_v1::Command::Sweep).await
        }
        ["2", id, port, dir] => run::<queue::Queue>(id, port, dir, queue::Command::Sweep).await,
        _ => operator::run().await,
    }
}

async fn run<Q: Queryable + Default>(id: &str, port: &str, dir: &str, sweep: Q::Command) -> Result {
    let id: u64 = id.parse()?;
    let port: u64 = port.parse()?;
    let address = |offset| format!("127.0.0.1:{}", port + offset);
    let seeds = [1, 2, 3].map(|seed| (NodeId(seed), address(seed)));
    let config = ClusterConfig::new(NodeId(id), dir, seeds)
        .address(address(id))
        .client_address(address(id + 4))
        .machine("queue", Q::default);
    let cluster = Cluster::start(config).await?;
    cluster.create::<Q>("jobs", LogSpec::default()).await?;
    tokio::select! {
        ended = sweeper::sweep_as_leader::<Q>(&cluster, sweep) => ended?,
        ended = take_orders::<Q>(&cluster) => ended?,
    }
    cluster.shutdown().await;
    Ok(())
}

/// Answers each line of the operator once the cluster has settled.
async fn take_orders<Q: Queryable>(cluster: &Cluster) -> Result {
    let mut orders = BufReader::new(stdin()).lines();
    while let Some(order) = orders.next_line().await? {
        let mut is_done = true;
        match order.as_str() {
            "switch" => is_done = cluster.switch_version::<Q>().await?,
            "move" => cluster.move_to("jobs", &[4, 2, 3].map(NodeId)).await?,
            _ => {}
        }
        cluster.until_settled().await?;
        println!("done: {is_done}");
    }
    Ok(())
}
