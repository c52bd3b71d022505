//! Replicated SQLite: durable inserts and linearizable reads, beside hiqlite and SQLite alone.
//!
//! Each cluster has three hosts in this process, which talk over TCP. Clients call the leader's
//! host. Both sync their logs before they acknowledge, which is not hiqlite's default. SQLite alone
//! has one connection, and syncs each commit.

use std::net::TcpListener;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use hiqlite::rusqlite::Connection;
use quorate::{Cluster, ClusterConfig, LogSpec, NodeId};
use quorate_load::comparison::{Comparison, Row, Unit};
use quorate_load::manual::{publish, side_by_side};
use quorate_load::rounds::alternate;
use quorate_sqlite::{Database, Sqlite, params};
use tokio::runtime::Runtime;
use tokio::task::{JoinSet, yield_now};

const CREATE: &str = "CREATE TABLE notes (id INTEGER PRIMARY KEY, text TEXT)";
const INSERT: &str = "INSERT INTO notes (text) VALUES ($1)";
const READ: &str = "SELECT text FROM notes WHERE id = $1";
const NAMES: [&str; 3] = ["hiqlite", "Quorate", "SQLite alone"];
const TEXT_BYTES: usize = 100;

/// Parameters of the measurement.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Plan {
    /// Rounds of each contender for each number of clients.
    #[arg(long, default_value_t = 9)]
    rounds: usize,
    /// Length of a round in ms.
    #[arg(long, default_value_t = 500)]
    millis: u64,
    /// Numbers of closed-loop clients.
    #[arg(long, value_delimiter = ',', default_values_t = [1, 64])]
    clients: Vec<usize>,
}

#[derive(Clone, Copy, Debug)]
enum Work {
    Inserts,
    Reads,
}

#[derive(Clone)]
enum Contender {
    Hiqlite(hiqlite::Client),
    Quorate(Database),
    Alone(Arc<Mutex<Connection>>),
}

impl Contender {
    /// Inserts or reads one row. Returns the number of rows that the answer names.
    async fn call(&self, work: Work) -> Result<usize> {
        let text = || "x".repeat(TEXT_BYTES);
        Ok(match (self, work) {
            (Self::Hiqlite(client), Work::Inserts) => {
                client.execute(INSERT, vec![text().into()]).await?
            }
            (Self::Hiqlite(client), Work::Reads) => client
                .query_consistent(READ, vec![1_i64.into()])
                .await?
                .len(),
            (Self::Quorate(database), Work::Inserts) => {
                database.execute(INSERT, params![text()]).await?.changes as usize
            }
            (Self::Quorate(database), Work::Reads) => {
                database.query::<String>(READ, params![1]).await?.len()
            }
            (Self::Alone(connection), work) => {
                // The clusters need these threads for their heartbeats.
                yield_now().await;
                let connection = connection.lock().expect("no client panics");
                match work {
                    Work::Inserts => connection.prepare_cached(INSERT)?.execute([text()])?,
                    Work::Reads => connection
                        .prepare_cached(READ)?
                        .query_map([1], |row| row.get::<_, String>(0))?
                        .count(),
                }
            }
        })
    }

    /// Returns the calls a second.
    async fn rate(&self, work: Work, clients: usize, time: Duration) -> Result<f64> {
        let began = Instant::now();
        let clients = vec![self.clone(); clients]
            .into_iter()
            .map(|this| async move {
                let mut calls = 0.0;
                while began.elapsed() < time {
                    ensure!(this.call(work).await? == 1);
                    calls += 1.0;
                }
                Ok(calls)
            });
        let calls = clients.collect::<JoinSet<_>>().join_all().await;
        Ok(calls.into_iter().sum::<Result<f64>>()? / began.elapsed().as_secs_f64())
    }
}

fn free_address() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").and_then(|listener| listener.local_addr());
    listener.expect("a port is free").to_string()
}

/// Returns the hosts, the leader first.
async fn start_hiqlite(dir: &Path) -> Result<Vec<hiqlite::Client>> {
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

async fn start_quorate(dir: &Path) -> Result<(Vec<Cluster>, Database)> {
    let seeds = [1, 2, 3].map(|id| (NodeId(id), free_address()));
    let mut hosts = Vec::new();
    for (id, _) in &seeds {
        let config = ClusterConfig::new(*id, dir.join(format!("quorate-{id}")), seeds.clone());
        hosts.push(Cluster::start(config.machine_on_disk::<Sqlite>("sqlite")).await?);
    }
    let database = Database::new(hosts[0].create("notes", LogSpec::default()).await?);
    hosts[0].until_settled().await?;
    hosts[0].move_to("notes", &[1, 2, 3].map(NodeId)).await?;
    hosts[0]
        .leadership("notes")
        .await?
        .wait_for(Option::is_some)
        .await?;
    database.migrate(&[CREATE]).await?;
    Ok((hosts, database))
}

/// Measures everything and prints the table.
///
/// # Errors
/// If a cluster does not start, or a call fails.
pub(crate) fn run(plan: &Plan) -> Result<()> {
    let dir = tempfile::tempdir()?;
    let runtime = Runtime::new()?;
    let hiqlite = runtime
        .block_on(start_hiqlite(dir.path()))
        .context("hiqlite")?;
    let (_hosts, database) = runtime.block_on(start_quorate(dir.path()))?;
    let alone = Connection::open(dir.path().join("alone.sqlite"))?;
    alone.pragma_update(None, "journal_mode", "WAL")?;
    alone.pragma_update(None, "synchronous", "FULL")?;
    alone.execute(CREATE, [])?;
    let mut contenders = [
        Contender::Hiqlite(hiqlite[0].clone()),
        Contender::Quorate(database),
        Contender::Alone(Arc::new(alone.into())),
    ];
    let time = Duration::from_millis(plan.millis);
    let mut table = Comparison::default();
    for (work, name) in [(Work::Inserts, "inserts"), (Work::Reads, "reads")] {
        for &clients in &plan.clients {
            let rates = alternate(plan.rounds, &mut contenders, |one| {
                runtime.block_on(one.rate(work, clients, time))
            });
            let rates: Vec<Vec<f64>> = rates
                .into_iter()
                .map(Result::from_iter)
                .collect::<Result<_>>()?;
            let setting = format!("{name}, {clients} at a time");
            table.push(setting, Unit::Rate("calls/s"), Row::each(&NAMES, rates));
        }
    }
    print!("{table}");
    let all: Vec<_> = table.settings().iter().collect();
    let shown = side_by_side(&all, &["Quorate", "SQLite alone"], &["hiqlite"]);
    publish("sqlite", &shown);
    Ok(())
}
