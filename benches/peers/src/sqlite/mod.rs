//! Replicated SQLite: durable inserts and linearizable reads, beside hiqlite and SQLite alone.
//!
//! Each cluster has three hosts in one process, which talk over TCP. Clients call the leader's
//! host. Both sync their logs before they acknowledge, which is not hiqlite's default. SQLite alone
//! has one connection, and syncs each commit.

mod hiqlite;
mod workload;

use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context, Result};
use quorate::{Cluster, ClusterConfig, LogSpec, NodeId};
use quorate_load::comparison::{Comparison, Row, Unit};
use quorate_load::manual::{publish, side_by_side};
use quorate_load::rounds::alternate;
use quorate_sqlite::{Database, Sqlite, params};
use rusqlite::Connection;
use tokio::runtime::Runtime;
use tokio::task::yield_now;

use hiqlite::Hiqlite;
use workload::{CREATE, Client, INSERT, READ, Round, Work, free_address, text};

const NAMES: [&str; 3] = ["hiqlite", "Quorate", "SQLite alone"];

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

enum Contender {
    Hiqlite(Hiqlite),
    Local(Local),
}

/// A database in this process.
#[derive(Clone)]
enum Local {
    Quorate(Database),
    Alone(Arc<Mutex<Connection>>),
}

impl Client for Local {
    async fn call(&self, work: Work) -> Result<usize> {
        Ok(match (self, work) {
            (Self::Quorate(database), Work::Inserts) => {
                database.execute(INSERT, params![text()]).await?.changes as usize
            }
            (Self::Quorate(database), Work::Reads) => {
                database.query::<String>(READ, params![1]).await?.len()
            }
            (Self::Alone(connection), work) => {
                // The cluster needs these threads for its heartbeats.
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
    let hiqlite = Hiqlite::start(dir.path()).context("hiqlite")?;
    let (_hosts, database) = runtime.block_on(start_quorate(dir.path()))?;
    let alone = Connection::open(dir.path().join("alone.sqlite"))?;
    alone.pragma_update(None, "journal_mode", "WAL")?;
    alone.pragma_update(None, "synchronous", "FULL")?;
    alone.execute(CREATE, [])?;
    let mut contenders = [
        Contender::Hiqlite(hiqlite),
        Contender::Local(Local::Quorate(database)),
        Contender::Local(Local::Alone(Arc::new(alone.into()))),
    ];
    let time = Duration::from_millis(plan.millis);
    let mut table = Comparison::default();
    for (work, name) in [(Work::Inserts, "inserts"), (Work::Reads, "reads")] {
        for &clients in &plan.clients {
            let round = Round {
                work,
                clients,
                time,
            };
            let rates = alternate(plan.rounds, &mut contenders, |one| match one {
                Contender::Hiqlite(hiqlite) => hiqlite.rate(round),
                Contender::Local(local) => runtime.block_on(round.rate(local)),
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
