//! The calls that each contender gets. The program for hiqlite has this file, too.

use std::net::TcpListener;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;

pub(crate) const CREATE: &str = "CREATE TABLE notes (id INTEGER PRIMARY KEY, text TEXT)";
pub(crate) const INSERT: &str = "INSERT INTO notes (text) VALUES ($1)";
pub(crate) const READ: &str = "SELECT text FROM notes WHERE id = $1";
const TEXT_BYTES: usize = 100;

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) enum Work {
    Inserts,
    Reads,
}

/// A client of a database.
pub(crate) trait Client: Clone + Send + Sync + 'static {
    /// Inserts or reads one row. Returns the number of rows that the answer names.
    fn call(&self, work: Work) -> impl Future<Output = Result<usize>> + Send;
}

/// One measurement with closed-loop clients.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Round {
    pub(crate) work: Work,
    pub(crate) clients: usize,
    pub(crate) time: Duration,
}

impl Round {
    /// Returns the calls a second.
    pub(crate) async fn rate(self, client: &impl Client) -> Result<f64> {
        let began = Instant::now();
        let clients = vec![client.clone(); self.clients]
            .into_iter()
            .map(|client| async move {
                let mut calls = 0.0;
                while began.elapsed() < self.time {
                    ensure!(client.call(self.work).await? == 1);
                    calls += 1.0;
                }
                Ok(calls)
            });
        let calls = clients.collect::<JoinSet<_>>().join_all().await;
        Ok(calls.into_iter().sum::<Result<f64>>()? / began.elapsed().as_secs_f64())
    }
}

/// Returns the text of a row.
pub(crate) fn text() -> String {
    "x".repeat(TEXT_BYTES)
}

pub(crate) fn free_address() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").and_then(|listener| listener.local_addr());
    listener.expect("a port is free").to_string()
}
