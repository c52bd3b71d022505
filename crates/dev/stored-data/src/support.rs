//! Waits, comparisons and a snapshot that the checks of several releases share.

use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate::{Cluster, NodeId, SnapshotSource};

pub(crate) type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

/// Longest wait for one condition.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(90);
pub(crate) const VOTERS: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

/// Waits until `is_so` returns `true`.
pub(crate) async fn until(what: &str, mut is_so: impl AsyncFnMut() -> bool) -> Result<()> {
    let end = Instant::now() + TIMEOUT;
    while !is_so().await {
        if end < Instant::now() {
            return Err(format!("waited in vain for {what}").into());
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    Ok(())
}

/// Waits until the cluster has carried out all orders.
pub(crate) async fn settled(host: &Cluster) -> Result<()> {
    let Ok(health) = tokio::time::timeout(TIMEOUT, host.until_settled()).await else {
        let health = host.health().await;
        return Err(format!("host {} has not settled: {health}", host.id()).into());
    };
    health?;
    Ok(())
}

pub(crate) async fn stop(hosts: Vec<Cluster>) {
    for host in hosts {
        host.shutdown().await;
    }
}

/// Compares two texts, and names the first line in which they differ.
pub(crate) fn same(what: &str, found: &str, wanted: &str) -> Result<()> {
    // Without a last line, a text would equal each text that begins with it.
    let found = found.lines().chain(["the end"]);
    let wanted = wanted.lines().chain(["the end"]);
    match found.zip(wanted).find(|(found, wanted)| found != wanted) {
        Some((found, wanted)) => Err(format!("{what}: `{found}` instead of `{wanted}`").into()),
        None => Ok(()),
    }
}

/// Snapshot of a text, in one chunk.
pub(crate) struct TextSnapshot(Option<Bytes>);

impl TextSnapshot {
    pub(crate) fn of(text: &str) -> Self {
        Self(Some(text.to_owned().into()))
    }
}

impl SnapshotSource for TextSnapshot {
    fn next_chunk(&mut self, _: usize) -> Option<Bytes> {
        self.0.take().filter(|chunk| !chunk.is_empty())
    }
}
