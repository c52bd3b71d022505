//! Many Raft logs of three members in one process: on three hosts, or as separate nodes.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;

use quorate_core::Durability;
use quorate_load::raw::calm;
use quorate_node::{Host, HostConfig, LogConfig, Node};
use quorate_raft::{Raft, RaftConfig};
use tempfile::TempDir;
use tokio::task::JoinSet;

use super::nodes::CLUSTER;
use super::{Nodes, Service, Tally, VOTERS};

/// Logs whose leaders take the commands in turn.
#[derive(Clone, Debug)]
pub struct Logs {
    running: Arc<Running>,
    /// Number of the client, if it stays with one log.
    client: Option<usize>,
}

#[derive(Debug)]
struct Running {
    hosts: Vec<Host>,
    logs: Vec<Nodes>,
    next: AtomicUsize,
}

impl Logs {
    /// Starts `count` logs on three hosts.
    pub async fn on_hosts(count: usize, dir: &TempDir) -> Self {
        Self::found(count, dir).await.0
    }

    /// Founds `count` logs on three hosts, all at once. Also returns the time until each has committed a command.
    pub async fn found(count: usize, dir: &TempDir) -> (Self, Duration) {
        let (mut hosts, mut foundings) = (Vec::<Host>::new(), JoinSet::new());
        for id in VOTERS {
            let earlier = VOTERS.into_iter().zip(hosts.iter().map(Host::address));
            let config = HostConfig::new(CLUSTER, id, dir.path().join(id.to_string()));
            let host = Host::start(config.peers(earlier)).await;
            hosts.push(host.expect("a host starts"));
        }
        let begun = Instant::now();
        for name in (0..count).map(|number| number.to_string()) {
            let hosts = hosts.clone();
            foundings.spawn(async move {
                let found = async |host: &Host| {
                    let log =
                        LogConfig::new::<Raft>(RaftConfig::for_voters(&VOTERS), Tally::default);
                    host.found(&name, log).await.expect("a log opens")
                };
                let members = tokio::join!(found(&hosts[0]), found(&hosts[1]), found(&hosts[2]));
                commit_surely(&members.0, "first".into()).await;
                Vec::from(<[_; 3]>::from(members))
            });
        }
        let (members, took) = (foundings.join_all().await, begun.elapsed());
        calm(dir.path()).await;
        let logs = members.into_iter().map(Nodes::led).collect();
        (Self::new(hosts, logs).await, took)
    }

    /// Starts `count` logs of three separate nodes.
    ///
    /// More than 16 get small segments and ten times the timeouts. With the defaults, 256 need 9 GiB of disk, and more than two cores
    /// for their heartbeats.
    pub async fn apart(count: usize, dir: &TempDir) -> Self {
        let start = |number: usize| {
            let mut raft = RaftConfig::for_voters(&VOTERS);
            let mut configs = VOTERS.map(|id| {
                Nodes::config(id, Durability::Fsync, &dir.path().join(number.to_string()))
            });
            raft.seed = number as u64;
            if count > 16 {
                for config in &mut configs {
                    config.journal.segment_bytes = 1 << 20;
                    config.journal.record_bytes_max = 1 << 19;
                    config.journal.reserve_bytes = 1 << 16;
                    config.replica.command_bytes_max = 1 << 16;
                }
                raft.election_timeout *= 10;
                raft.heartbeat_interval *= 10;
            }
            let start = move |config| Node::start::<Raft>(config, raft.clone(), Tally::default);
            Nodes::start_each(configs.into(), start)
        };
        let this = Self::new(Vec::new(), (0..count).map(start).collect()).await;
        calm(dir.path()).await;
        this
    }

    async fn new(hosts: Vec<Host>, starting: JoinSet<Nodes>) -> Self {
        let (logs, next) = (starting.join_all().await, AtomicUsize::new(0));
        let (running, client) = (Arc::new(Running { hosts, logs, next }), None);
        Self { running, client }
    }

    /// Returns the same logs, for clients that each stay with one of them.
    pub fn one_for_each_client(&self) -> Self {
        let (running, client) = (Arc::clone(&self.running), Some(0));
        Self { running, client }
    }

    /// Stops all logs.
    pub async fn stop(self) {
        for host in &self.running.hosts {
            host.stop().await;
        }
        for log in &self.running.logs {
            log.clone().stop().await;
        }
    }
}

impl Service for Logs {
    async fn commit(&self, command: Bytes) {
        let Running { logs, next, .. } = &*self.running;
        let in_turn = || next.fetch_add(1, Ordering::Relaxed);
        let log = &logs[self.client.unwrap_or_else(in_turn) % logs.len()];
        commit_surely(log.leader(), command).await;
    }

    fn for_client(&self, number: usize) -> Self {
        let (running, client) = (Arc::clone(&self.running), self.client.map(|_| number));
        Self { running, client }
    }
}

/// Among many logs on few cores, one may elect another leader. That costs time, which counts.
async fn commit_surely(member: &Node<Tally>, command: Bytes) {
    while member.propose(command.clone()).await.is_err() {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}
