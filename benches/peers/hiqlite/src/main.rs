//! Runs a cluster of hiqlite for `quorate-peers sqlite`, in the directory that its argument names.
//!
//! It prints a line once the cluster is ready. Then each line of its input is a round as JSON, and
//! it answers with the calls a second. It ends with its input.
#![forbid(unsafe_code)]

#[path = "../../src/sqlite/workload.rs"]
mod workload;

use std::path::Path;
use std::{env, io};

use anyhow::{Context, Result, ensure};
use tokio::runtime::Runtime;
use tokio::task::JoinSet;

use workload::{CREATE, Client, INSERT, READ, Round, Work, free_address, text};

impl Client for hiqlite::Client {
    async fn call(&self, work: Work) -> Result<usize> {
        Ok(match work {
            Work::Inserts => self.execute(INSERT, vec![text().into()]).await?,
            Work::Reads => self.query_consistent(READ, vec![1_i64.into()]).await?.len(),
        })
    }
}

/// Returns the hosts, the leader first.
async fn start(dir: &Path) -> Result<Vec<hiqlite::Client>> {
    let nodes = [1, 2, 3].map(|id| hiqlite::Node {
        id,
        addr_raft: free_address(),
        addr_api: free_address(),
    });
    let starts = nodes.iter().map(|node| {
        hiqlite::start_node(hiqlite::NodeConfig {
            node_id: node.id,
            nodes: nodes.to_vec(),
            listen_addr_api: "127.0.0.1".into(),
            listen_addr_raft: "127.0.0.1".into(),
            data_dir: format!("{}/hiqlite-{}", dir.display(), node.id).into(),
            wal_sync: hiqlite::LogSync::Immediate,
            secret_raft: "only for this benchmark".into(),
            secret_api: "only for this benchmark".into(),
            ..hiqlite::NodeConfig::default()
        })
    });
    let mut hosts = Vec::new();
    for host in starts.collect::<JoinSet<_>>().join_all().await {
        let host = host?;
        host.wait_until_healthy_db().await;
        let place = if host.is_leader_db().await {
            0
        } else {
            hosts.len()
        };
        hosts.insert(place, host);
    }
    let voters = hosts[0]
        .metrics_db()
        .await?
        .membership_config
        .voter_ids()
        .count();
    ensure!(
        voters == 3 && hosts[0].is_leader_db().await,
        "hiqlite has not settled"
    );
    hosts[0].execute(CREATE, Vec::new()).await?;
    Ok(hosts)
}

fn main() -> Result<()> {
    let dir = env::args_os().nth(1).context("name a directory")?;
    let runtime = Runtime::new()?;
    let hosts = runtime.block_on(start(dir.as_ref()))?;
    println!("ready");
    for line in io::stdin().lines() {
        let round: Round = serde_json::from_str(&line?)?;
        println!("{}", runtime.block_on(round.rate(&hosts[0]))?);
    }
    Ok(())
}
