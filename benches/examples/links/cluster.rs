//! A cluster that survives the faults of its links, and clients that count their outcomes.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use quorate_benches::cluster::{Nodes, Service, Tally, VOTERS};
use quorate_core::{Durability, NodeId, ReplicationMode, RequestError};
use quorate_load::Latency;
use quorate_node::{Node, NodeConfig};
use quorate_raft::{Raft, RaftConfig};
use quorate_replication::{Learner, LearnerConfig, Linked, LinkedConfig};
use tempfile::TempDir;
use tokio::time::{sleep, timeout};

/// Time limit for an election, and for members to catch up.
const TIMEOUT: Duration = Duration::from_secs(120);

/// Starts three voters with Raft that sync their writes, and this number of learners.
pub(crate) async fn start(mode: ReplicationMode, learners: u64, dir: &TempDir) -> Nodes {
    let learners: Vec<_> = (4..4 + learners).map(NodeId).collect();
    let configs = VOTERS.iter().chain(&learners).map(|id| {
        let mut config = Nodes::config(*id, Durability::Fsync, dir.path());
        config.replica.request_timeout = Duration::from_secs(30);
        config
    });
    let start = async |config: NodeConfig| {
        let (id, learners) = (config.id, learners.clone());
        if learners.contains(&id) {
            let log = move |life| LearnerConfig::new(id, life, &VOTERS, &learners);
            return Node::start_with::<Learner<Raft>>(config, log, Tally::default).await;
        }
        let raft = RaftConfig {
            // Elections must work with a delay of 100 ms on every link.
            election_timeout: Duration::from_secs(1),
            heartbeat_interval: Duration::from_millis(100),
            seed: id.get(),
            ..RaftConfig::new(id, &VOTERS)
        };
        let log = move |life| LinkedConfig {
            learners,
            ..LinkedConfig::new(raft, id, life, &VOTERS, mode)
        };
        Node::start_with::<Linked<Raft>>(config, log, Tally::default).await
    };
    let nodes = timeout(TIMEOUT, Nodes::start_each(configs.collect(), start));
    nodes.await.expect("a member leads")
}

/// Waits until all members have applied the same entries. Returns `true` if they have in time,
/// and their states are equal.
pub(crate) async fn settles(nodes: &Nodes) -> bool {
    let is_settled = || {
        let statuses = nodes
            .members()
            .iter()
            .map(|it| it.status().borrow().clone());
        let statuses: Vec<_> = statuses.collect();
        let last = statuses.iter().map(|status| status.log.last).max();
        statuses.iter().all(|status| Some(status.applied) == last)
    };
    let began = Instant::now();
    while !is_settled() {
        if began.elapsed() > TIMEOUT {
            return false;
        }
        sleep(Duration::from_millis(20)).await;
    }
    let mut digests = Vec::new();
    for member in nodes.members() {
        digests.push(member.digest().await.expect("it runs"));
    }
    digests.iter().all(|digest| *digest == digests[0])
}

/// Clients that spread over some members. They repeat a rejected command.
#[derive(Clone)]
pub(crate) struct Clients {
    members: Arc<[Node<Tally>]>,
    number: usize,
    commands: Arc<AtomicU64>,
    outcomes: Arc<Mutex<Outcomes>>,
}

#[derive(Clone, Default)]
pub(crate) struct Outcomes {
    /// Latencies of the acknowledged writes.
    pub(crate) latency: Latency,
    /// Number of writes with unknown outcomes.
    pub(crate) unknown: u64,
}

impl Outcomes {
    pub(crate) fn acknowledged_share(&self) -> f64 {
        self.latency.count() as f64 / (self.latency.count() + self.unknown) as f64
    }
}

impl Clients {
    pub(crate) fn of(members: impl Into<Arc<[Node<Tally>]>>) -> Self {
        Self {
            members: members.into(),
            number: 0,
            commands: Arc::default(),
            outcomes: Arc::default(),
        }
    }

    pub(crate) fn outcomes(&self) -> Outcomes {
        self.outcomes.lock().expect("no client panics").clone()
    }
}

impl Service for Clients {
    async fn commit(&self, command: Bytes) {
        // No two commands are equal, so the digest of a state depends on their order.
        let mut command = BytesMut::from(command);
        command[..8].copy_from_slice(&self.commands.fetch_add(1, Ordering::Relaxed).to_le_bytes());
        let (command, began) = (command.freeze(), Instant::now());
        let member = &self.members[self.number % self.members.len()];
        let outcomes = || self.outcomes.lock().expect("no client panics");
        loop {
            match member.propose(command.clone()).await {
                Ok(_) => return outcomes().latency.record(began.elapsed()),
                Err(RequestError::Unknown) => return outcomes().unknown += 1,
                // The command was not applied, so it can be sent again.
                Err(_) => sleep(Duration::from_millis(5)).await,
            }
        }
    }

    fn for_client(&self, number: usize) -> Self {
        Self {
            number,
            ..self.clone()
        }
    }
}
