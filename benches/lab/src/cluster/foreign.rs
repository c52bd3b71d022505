//! Clusters of the servers that Quorate is compared with.

use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::layout::Layout;
use super::status::{ask, text};

/// Time limit for the metrics of etcd.
const ASKED: Duration = Duration::from_secs(2);

/// A server that is no part of Quorate.
#[derive(Clone, Debug)]
pub(crate) enum Foreign {
    /// etcd, which syncs before it acknowledges. The program `load` sends it requests.
    Etcd { load: PathBuf },
    /// A primary of Redis, member 1, and its replicas. All append to a file and sync it. A replica
    /// acknowledges a write after that, so `WAIT` waits for the disk of the primary and then for
    /// that of a replica.
    Redis,
    /// Redis that stores nothing.
    RedisInMemory,
}

impl Foreign {
    /// Returns the command line of member `id`.
    pub(super) fn command(&self, layout: &Layout, id: u16) -> Result<Command> {
        let mut command = Command::new(&layout.binary);
        let dir = layout.data_dir(id);
        if let Self::Etcd { .. } = self {
            let client = format!("http://{}", layout.client_addr(id));
            let peer = |id| format!("http://{}", layout.peer_addr(id));
            let all: Vec<_> = layout
                .ids()
                .map(|id| format!("m{id}={}", peer(id)))
                .collect();
            command
                .args(["--name", &format!("m{id}"), "--data-dir"])
                .arg(dir)
                .args(["--listen-client-urls", &client])
                .args(["--advertise-client-urls", &client])
                .args(["--listen-peer-urls", &peer(id)])
                .args(["--initial-advertise-peer-urls", &peer(id)])
                .args(["--initial-cluster", &all.join(",")])
                .args(["--initial-cluster-state", "new", "--log-level", "error"]);
            return Ok(command);
        }
        std::fs::create_dir_all(&dir)?;
        let port = |id: u16| (layout.base_port + id - 1).to_string();
        command
            .args(["--bind", "127.0.0.1", "--port", &port(id), "--dir"])
            .arg(dir)
            .args(["--save", "", "--loglevel", "warning"])
            .args(["--repl-diskless-sync-delay", "0"]);
        if let Self::Redis = self {
            command.args(["--appendonly", "yes", "--appendfsync", "always"]);
        }
        if id > 1 {
            command.args(["--replicaof", "127.0.0.1", &port(1)]);
        }
        Ok(command)
    }

    /// Returns the leader, if there is one. That of Redis needs all its replicas in step.
    pub(super) async fn leader(&self, layout: &Layout) -> Option<u16> {
        if let Self::Etcd { .. } = self {
            for id in layout.ids() {
                let leads = metric(&layout.client_addr(id), "etcd_server_is_leader").await;
                if leads.is_ok_and(|leads| leads > 0.0) {
                    return Some(id);
                }
            }
            return None;
        }
        let replicas = info(layout, "replication").await.ok()?;
        (replicas.matches("state=online").count() + 1 == usize::from(layout.nodes)).then_some(1)
    }

    /// Returns the bytes that the members have sent to each other, if they say so.
    pub(super) async fn sent_bytes(&self, layout: &Layout) -> Result<Option<u64>> {
        if let Self::Etcd { .. } = self {
            let mut sent = 0.0;
            for id in layout.ids() {
                let name = "etcd_network_peer_sent_bytes_total";
                sent += metric(&layout.client_addr(id), name).await?;
            }
            #[allow(clippy::cast_sign_loss, reason = "a counter is never negative")]
            return Ok(Some(sent as u64));
        }
        let stats = info(layout, "stats").await?;
        let mut lines = stats.lines();
        let sent = lines.find_map(|line| line.strip_prefix("total_net_repl_output_bytes:"));
        Ok(sent.and_then(|bytes| bytes.trim().parse().ok()))
    }
}

async fn info(layout: &Layout, section: &str) -> Result<String> {
    let answer = ask(&layout.client_addr(1), &["INFO", section]).await?;
    Ok(text(&answer))
}

/// Returns a metric of a member of etcd, which prints them in the text format of Prometheus.
async fn metric(address: &str, name: &str) -> Result<f64> {
    let ask = async {
        let mut stream = TcpStream::connect(address).await?;
        stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").await?;
        let mut text = String::new();
        stream.read_to_string(&mut text).await?;
        Ok(sum(&text, name))
    };
    let answer = timeout(ASKED, ask).await;
    answer.with_context(|| format!("{address} does not answer"))?
}

/// Returns the sum of all values of this name.
fn sum(metrics: &str, name: &str) -> f64 {
    let values = metrics.lines().filter_map(|line| {
        let rest = line.strip_prefix(name)?;
        let value = match rest.strip_prefix('{') {
            Some(labelled) => labelled.split_once('}')?.1,
            None => rest,
        };
        value.strip_prefix(' ')?.parse::<f64>().ok()
    });
    values.sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metrics_are_summed_over_their_labels_and_not_over_longer_names() {
        let text = "# HELP sent x\nsent{To=\"a b\"} 1.5e+03\nsent{To=\"c\"} 500\nsent_total 7\nis_leader 1\n";
        assert!((sum(text, "sent") - 2000.0).abs() < 1e-9);
        assert!((sum(text, "is_leader") - 1.0).abs() < 1e-9);
        assert!(sum(text, "leader").abs() < 1e-9);
    }
}
