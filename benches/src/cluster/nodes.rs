//! Cluster of Quorate nodes, connected over loopback or in memory.

use std::fmt;
use std::path::Path;
use std::sync::Arc;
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

const CLUSTER: ClusterId = ClusterId(7);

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
#[derive(Debug)]
pub struct Nodes<S: StateMachine = Tally> {
    members: Arc<[Node<S>]>,
    leader: usize,
}

impl<S: StateMachine> Clone for Nodes<S> {
    fn clone(&self) -> Self {
        let members = Arc::clone(&self.members);
        Self { members, ..*self }
    }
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

    pub(crate) async fn with<L: ReplicatedLog + Send + 'static>(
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
        let configs = voters.iter().map(|id| {
            let mut config = Self::config(*id, durability, dir.path());
            if let Some(memory) = &memory {
                config.network = Network::Memory(memory.clone());
                config.listen = format!("member-{id}");
            }
            config
        });
        let start = |config: NodeConfig| {
            let (id, voters) = (config.id, voters.clone());
            Node::start_with::<L>(config, move |life| log(id, &voters, life), Tally::default)
        };
        Self::start_each(configs.collect(), start).await
    }

    /// Returns the default settings of member `id`, with a directory below `dir`.
    pub fn config(id: NodeId, durability: Durability, dir: &Path) -> NodeConfig {
        let mut config = match durability {
            Durability::Memory => NodeConfig::in_memory(CLUSTER, id),
            _ => NodeConfig::new(CLUSTER, id, dir.join(id.to_string())),
        };
        config.journal.durability = durability;
        config
    }
}

impl<S: StateMachine> Nodes<S> {
    /// Starts a member for each of `configs`, whose ids count from 1, and waits until all know a
    /// leader.
    ///
    /// # Panics
    /// If a member does not start.
    pub async fn start_each<E: fmt::Debug, F: Future<Output = Result<Node<S>, E>>>(
        configs: Vec<NodeConfig>,
        start: impl Fn(NodeConfig) -> F,
    ) -> Self {
        let mut members: Vec<Node<S>> = Vec::new();
        for mut config in configs {
            // The system chooses the ports, so an address is known only after the start.
            let addresses = members.iter().map(|member| member.address().to_owned());
            config.peers.extend((1..).map(NodeId).zip(addresses));
            let (id, member) = (config.id, start(config).await);
            let member = member.expect("a member starts: 256 logs need `ulimit -n 20000`");
            for other in &members {
                other.set_peer(id, member.address());
            }
            members.push(member);
        }
        Self::led(members).await
    }

    /// Waits until every member knows a leader.
    #[doc(hidden)]
    pub async fn led(members: Vec<Node<S>>) -> Self {
        loop {
            let status = |member: &Node<S>| member.status().borrow().log;
            let known = members.iter().all(|member| status(member).leader.is_some());
            let leader = members
                .iter()
                .position(|it| status(it).role == RoleKind::Leader);
            if let Some(leader) = leader.filter(|_| known) {
                let members = members.into();
                return Self { members, leader };
            }
            sleep(Duration::from_millis(10)).await;
        }
    }

    /// Returns the members, in the order of their ids.
    pub fn members(&self) -> &[Node<S>] {
        &self.members
    }

    /// Returns the leader at the start.
    pub fn leader(&self) -> &Node<S> {
        &self.members[self.leader]
    }

    /// Stops all members.
    pub async fn stop(self) {
        for member in self.members() {
            member.stop().await;
        }
    }
}

impl Service for Nodes {
    async fn commit(&self, command: Bytes) {
        self.leader().commit(command).await;
    }
}

impl Service for Node<Tally> {
    async fn commit(&self, command: Bytes) {
        let applied = self.propose(command).await;
        applied.expect("the leader stays and its queues hold all clients");
    }
}
