//! Hosts with many logs, on real sockets and disks.

mod addresses;
mod credentials;
mod lifecycle;
mod repairs;
mod sharing;
mod stopped;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use quorate_core::{ClusterId, NodeId, ReadLevel};
use quorate_node::{Host, HostConfig, HostError, LogConfig, NodeConfig};
use quorate_raft::{Raft, RaftConfig};
use tempfile::TempDir;
use tokio::time::sleep;

use crate::harness::{Counters, Member, increment_surely, within};

const VOTERS: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

fn raft(voters: &[NodeId]) -> LogConfig<Counters> {
    LogConfig::new::<Raft>(RaftConfig::for_voters(voters), Counters::default)
}

fn small_segments(config: &mut NodeConfig) {
    config.journal.segment_bytes = 64 << 10;
    config.journal.record_bytes_max = 32 << 10;
    config.journal.reserve_bytes = 4 << 10;
    config.replica.command_bytes_max = 8 << 10;
    config.replica.snapshot_every_bytes = 32 << 10;
}

/// Three hosts, which repair their logs.
struct Hosts {
    running: BTreeMap<NodeId, Host>,
    dir: TempDir,
    tune: fn(&mut NodeConfig),
}

impl Hosts {
    async fn start(tune: fn(&mut NodeConfig), logs: &[&str]) -> Self {
        let (running, dir) = (BTreeMap::new(), tempfile::tempdir().unwrap());
        let mut this = Self { running, dir, tune };
        for id in VOTERS {
            this.start_host(id, logs).await;
        }
        this
    }

    fn dir(&self, id: NodeId) -> PathBuf {
        self.dir.path().join(id.to_string())
    }

    fn config(&self, id: NodeId) -> HostConfig {
        let mut config = NodeConfig::new(ClusterId(1), id, self.dir(id));
        (self.tune)(&mut config);
        let peers = self.running.iter().map(|(id, host)| (*id, host.address()));
        HostConfig::from(config).peers(peers)
    }

    async fn start_host(&mut self, id: NodeId, logs: &[&str]) {
        let host = Host::start(self.config(id)).await.unwrap();
        for other in self.running.values() {
            other.set_peer(id, host.address());
        }
        for name in logs {
            host.found(name, raft(&VOTERS)).await.unwrap();
        }
        self.running.insert(id, host);
    }

    async fn stop_host(&mut self, id: NodeId) {
        within(self.running.remove(&id).unwrap().stop()).await;
    }

    fn log(&self, id: NodeId, name: &str) -> Member {
        self.running[&id].get(name).unwrap()
    }

    /// Increments a counter through the first host that runs, and returns its value.
    async fn increment(&self, log: &str, counter: &'static str) -> u64 {
        let first = *self.running.keys().next().unwrap();
        increment_surely(&self.log(first, log), counter).await.reply
    }

    async fn stop(self) {
        for host in self.running.values() {
            within(host.stop()).await;
        }
    }
}

/// Returns the value of a counter, once the member votes and serves linearizable reads.
async fn count(member: &Member, counter: &'static str) -> u64 {
    within(async {
        loop {
            let read = member.read(ReadLevel::Linearizable, |state, _| {
                state.count(counter.as_bytes())
            });
            if let Ok(count) = read.await
                && !member.state_comparison().returning
            {
                return count;
            }
            sleep(Duration::from_millis(10)).await;
        }
    })
    .await
}

async fn until(mut holds: impl FnMut() -> bool) {
    within(async {
        while !holds() {
            sleep(Duration::from_millis(5)).await;
        }
    })
    .await;
}

fn message<T>(result: Result<T, HostError>) -> String {
    result.err().expect("it is refused").to_string()
}
