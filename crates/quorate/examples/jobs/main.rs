//! A job queue in three processes. `operator.rs` starts, kills and upgrades them, and is their client.
//!
//! `cargo run --example jobs`

mod operator;
mod queue;
mod queue_v1;

use std::time::Duration;

use quorate::{ClusterId, Host, HostConfig, LogConfig, NodeId, PortConfig, Queryable};
use quorate::{Raft, RaftConfig, RoleKind, serve_clients};
use tokio::io::{AsyncBufReadExt, BufReader, stdin};

type Result<T = ()> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;
const VOTERS: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

/// Runs the member that `JOBS_MEMBER` describes as `VERSION ID PORT DIRECTORY`, or else the operator.
#[tokio::main]
pub async fn main() -> Result {
    let member = std::env::var("JOBS_MEMBER").unwrap_or_default();
    match member.splitn(4, ' ').collect::<Vec<_>>()[..] {
        ["1", id, port, dir] => {
            run::<queue_v1::Queue>(id, port, dir, queue_v1::Command::Sweep).await
        }
        ["2", id, port, dir] => run::<queue::Queue>(id, port, dir, queue::Command::Sweep).await,
        _ => operator::run().await,
    }
}

async fn run<Q: Queryable + Default>(id: &str, port: &str, dir: &str, sweep: Q::Command) -> Result {
    let (id, port) = (NodeId(id.parse()?), port.parse::<u64>()?);
    let address = |id: NodeId| format!("127.0.0.1:{}", port + id.0);
    let config = HostConfig::new(ClusterId(1), id, dir).listen(address(id));
    let peers = VOTERS.map(|id| (id, address(id)));
    let host = Host::start(config.peers(peers).repair(true)).await?;
    let log = LogConfig::new::<Raft>(RaftConfig::for_voters(&VOTERS), Q::default);
    let node = host.found("jobs", log).await?;
    let listener = tokio::net::TcpListener::bind(format!("127.0.0.1:{}", port + 3 + id.0)).await?;
    tokio::spawn(serve_clients(node.clone(), listener, PortConfig::default()));
    let mut orders = BufReader::new(stdin()).lines();
    let mut timer = tokio::time::interval(Duration::from_millis(100));
    loop {
        tokio::select! {
            // Only the leader sweeps. After a failure, the next tick does.
            _ = timer.tick() => if node.leadership().borrow().role == RoleKind::Leader {
                tokio::spawn(node.execute(&sweep));
            },
            order = orders.next_line() => match order?.as_deref() {
                Some("switch") => println!("switch: {:?}", node.switch_version().await),
                _ => break,
            },
            halted = node.until_halted() => match halted {
                Some(halted) => return Err(halted.into()),
                None => return Err(node.stopped().await.into()),
            },
        }
    }
    host.stop().await;
    Ok(())
}
