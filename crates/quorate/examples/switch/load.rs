//! Clients that keep one log busy, and check every reply, every read and the feed.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use quorate::{ApplyContext, ClusterClient, Position, Queryable, ReadLevel, TypedStateMachine};
use serde::{Deserialize, Serialize};

use crate::{LOG, Result};

/// Number of the commands of each writer so far.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Counter(BTreeMap<u8, u64>);

#[derive(Serialize, Deserialize)]
pub(crate) struct Write {
    writer: u8,
    /// Number of this command among those of its writer.
    number: u64,
}

impl Counter {
    fn count(&mut self, write: &Write) -> u64 {
        let count = self.0.entry(write.writer).or_default();
        *count += 1;
        *count
    }
}

impl TypedStateMachine for Counter {
    type Command = Write;
    type Reply = u64;

    fn apply(&mut self, _: ApplyContext, write: Write) -> u64 {
        self.count(&write)
    }
}

impl Queryable for Counter {
    type Query = u8;
    type Answer = u64;

    fn query(&self, writer: u8) -> u64 {
        self.0.get(&writer).copied().unwrap_or(0)
    }
}

/// Durations of a write, and of the read that follows it.
pub(crate) struct Latency {
    pub(crate) write: Duration,
    pub(crate) read: Duration,
}

/// Progress and latencies of all clients.
#[derive(Default)]
pub(crate) struct Load {
    pub(crate) is_over: AtomicBool,
    /// Number of the commands that the feed has shown.
    pub(crate) fed: AtomicU64,
    latencies: Mutex<Vec<Latency>>,
    /// Each write and its read hold this while they are under way.
    asking: tokio::sync::RwLock<()>,
}

impl Load {
    /// Returns the latencies since the last call, the fastest write first. Waits for the requests
    /// under way, which may be the slowest.
    pub(crate) fn take_latencies(&self) -> Vec<Latency> {
        let _alone = self.asking.blocking_write();
        let mut all = std::mem::take(&mut *self.latencies.lock().expect("no client panics"));
        all.sort_unstable_by_key(|latency| latency.write);
        all
    }

    /// Writes until the demo is over, and returns the number of writes. Another client reads each
    /// of them, and may ask a former leader.
    pub(crate) async fn write(self: Arc<Self>, cluster: ClusterClient, writer: u8) -> Result<u64> {
        let log = cluster.log::<Counter>(LOG).await?;
        let reader = cluster.log::<Counter>(LOG).await?;
        let mut number = 0;
        while !self.is_over.load(Ordering::Relaxed) {
            number += 1;
            let _asking = self.asking.read().await;
            let began = Instant::now();
            let count = log.execute(&Write { writer, number }).await?.reply;
            let written = Instant::now();
            let read = reader.read(ReadLevel::Linearizable, &writer).await?.reply;
            let latency = Latency {
                write: written - began,
                read: written.elapsed(),
            };
            self.latencies
                .lock()
                .expect("no client panics")
                .push(latency);
            if count != number || read != number {
                return Err(
                    format!("{number} writes count {count}, and a read shows {read}").into(),
                );
            }
        }
        Ok(number)
    }

    /// Follows the feed until that fails, or shows a command out of turn.
    pub(crate) async fn follow_feed(self: Arc<Self>, cluster: ClusterClient) -> Result<()> {
        let mut feed = cluster.log::<Counter>(LOG).await?.feed(Position(1));
        let mut seen = Counter::default();
        loop {
            let entry = feed.next().await?;
            if seen.count(&entry.command) != entry.command.number {
                return Err(format!("the feed skips or repeats at {}", entry.position).into());
            }
            self.fed.fetch_add(1, Ordering::Relaxed);
        }
    }
}
