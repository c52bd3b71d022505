//! Cluster of Quorate nodes, connected over loopback or in memory.

use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{
    ClusterId, Life, NodeId, ReplicatedLog, ReplicationMode, RoleKind, StateMachine,
};
use quorate_journal::Durability;
use quorate_load::raw::calm;
use quorate_node::{Node, NodeConfig};
use quorate_replication::{Linked, LinkedConfig};
use quorate_transport::{MemoryNetwork, Network};
use tempfile::TempDir;
use tokio::time::sleep;

use super::{Service, Tally};
use crate::cores::Contender;

/// Connection between members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Links {
    /// TCP over loopback.
    Sockets,
    /// Pipes in memory, with frames, checksums and limits as for sockets.
    Pipes,
    /// Direct delivery in memory, without pipes.
    Direct,
}

impl fmt::Display for Links {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Sockets => "over sockets",
            Self::Pipes => "over pipes",
            Self::Direct => "from hand to hand",
        })
    }
}

/// Members of a cluster in this process. Clients use the leader.
#[derive(Clone, Debug)]
pub struct Nodes {
    members: Vec<Node<Tally>>,
    leader: Node<Tally>,
}

impl Nodes {
    /// Starts `size` members with the protocol `L`. Returns once one leads and their files are allocated.
    ///
    /// All but [`Durability::Memory`] write below `dir`.
    ///
    /// # Panics
    /// If a member does not start, or none leads.
    pub async fn start<L>(size: u64, durability: Durability, links: Links, dir: &TempDir) -> Self
    where
        L: Contender + Send + 'static,
        L::Config: Send + 'static,
    {
        let log = |id, voters: &[NodeId], _| L::config(id, voters);
        let this = Self::with::<L>(size, durability, links, dir, log).await;
        if durability != Durability::Memory {
            calm(dir.path()).await;
        }
        this
    }

    /// Starts members as [`start`](Self::start) does, in one replication mode, but does not wait
    /// until their files are allocated.
    pub async fn linked<L>(
        size: u64,
        durability: Durability,
        links: Links,
        dir: &TempDir,
        mode: ReplicationMode,
    ) -> Self
    where
        L: Contender + 'static,
        Linked<L>: Send,
    {
        let log = move |id, voters: &[NodeId], life| {
            LinkedConfig::new(L::config(id, voters), id, life, voters, mode)
        };
        Self::with::<Linked<L>>(size, durability, links, dir, log).await
    }

    async fn with<L: ReplicatedLog + Send + 'static>(
        size: u64,
        durability: Durability,
        links: Links,
        dir: &TempDir,
        log: impl Fn(NodeId, &[NodeId], Life) -> L::Config + Copy + Send + 'static,
    ) -> Self {
        let voters: Vec<_> = (1..=size).map(NodeId).collect();
        let memory = match links {
            Links::Sockets => None,
            Links::Pipes => Some(MemoryNetwork::new()),
            Links::Direct => Some(MemoryNetwork::direct()),
        };
        let mut members: Vec<Node<Tally>> = Vec::new();
        for id in &voters {
            let cluster = ClusterId(7);
            let mut config = match durability {
                Durability::Memory => NodeConfig::in_memory(cluster, *id),
                _ => NodeConfig::new(cluster, *id, dir.path().join(id.to_string())),
            };
            config.journal.durability = durability;
            if let Some(memory) = &memory {
                config.network = Network::Memory(memory.clone());
                config.listen = format!("member-{id}");
            }
            let (own, all) = (*id, voters.clone());
            let log = move |life| log(own, &all, life);
            let start = |config| Node::start_with::<L>(config, log, Tally::default);
            join(&mut members, config, start).await;
        }
        let leader = leader(&members).await;
        Self { members, leader }
    }

    /// Returns the leader at the start.
    pub fn leader(&self) -> &Node<Tally> {
        &self.leader
    }

    /// Stops all members.
    pub async fn stop(self) {
        for member in &self.members {
            member.stop().await;
        }
    }
}

/// Starts the next member with `start`, and tells it and the others each other's addresses, because
/// the system chooses the ports. The ids of `members` count from 1.
///
/// # Panics
/// If it does not start.
pub async fn join<S: StateMachine, E: fmt::Debug, F: Future<Output = Result<Node<S>, E>>>(
    members: &mut Vec<Node<S>>,
    mut config: NodeConfig,
    start: impl FnOnce(NodeConfig) -> F,
) {
    let addresses = members.iter().map(|member| member.address().to_owned());
    config.peers.extend((1..).map(NodeId).zip(addresses));
    let member = start(config).await.expect("a member starts");
    for other in members.iter() {
        other.set_peer(NodeId(members.len() as u64 + 1), member.address());
    }
    members.push(member);
}

/// Waits until every member knows a leader, and returns that.
pub async fn leader<S: StateMachine>(members: &[Node<S>]) -> Node<S> {
    loop {
        let status = |member: &Node<S>| member.status().borrow().log;
        let known = members.iter().all(|member| status(member).leader.is_some());
        let leads = |member: &&Node<S>| status(member).role == RoleKind::Leader;
        if let Some(leader) = members.iter().find(leads).filter(|_| known) {
            return leader.clone();
        }
        sleep(Duration::from_millis(10)).await;
    }
}

impl Service for Nodes {
    async fn commit(&self, command: Bytes) {
        self.leader.commit(command).await;
    }
}

impl Service for Node<Tally> {
    async fn commit(&self, command: Bytes) {
        let applied = self.propose(command).await;
        applied.expect("the leader stays and its queues hold all clients");
    }
}
