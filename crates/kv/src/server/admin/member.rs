//! Requests of operators to a member.

use std::future::Future;
use std::time::Duration;

use quorate_core::{NodeId, ReadLevel, RequestError};
use quorate_node::tasks::spawn;
use quorate_node::{Backup, FoundingError, Leadership, OrderError, Promoted};
use quorate_transport::{LinkFault, TrafficDirection};
use tokio::sync::watch;
use tokio::time::timeout;

use super::members::{MemberOrder, Ordered};
use super::order::{DirectOrder, PromoteOrder};
use super::overview::client_address;
use super::status::{Status, StoreStatus};
use crate::server::shard::Shard;
use crate::server::shard::address::ClientAddress;
use crate::server::shard::node::Backing;
use crate::server::support::lock;
use crate::store::KvSnapshot;

/// Time for which a founding waits for its first leader.
const FIRST_ELECTION_MAX: Duration = Duration::from_secs(5);

/// Member that executes the requests of clients and operators.
pub(crate) trait Member: Shard + Admin {}

impl<M: Shard + Admin> Member for M {}

/// Status and control of a member. Tests have their own.
pub(crate) trait Admin {
    fn id(&self) -> NodeId;

    /// Returns who leads, as this member knows it.
    fn leadership(&self) -> watch::Receiver<Leadership>;

    /// Returns the address at which a member takes clients, if it has told one.
    fn client_address(&self, id: NodeId) -> Option<ClientAddress>;

    fn status(&self) -> impl Future<Output = Status> + Send;

    /// Returns the size of the store. `None` if the member is overloaded or has stopped.
    fn store(&self) -> impl Future<Output = Option<StoreStatus>> + Send;

    /// Returns the ids of the other members.
    fn peers(&self) -> Vec<NodeId>;

    /// Changes the replication mode of links.
    fn direct(&self, order: DirectOrder) -> Result<(), RequestError>;

    /// Returns what the member waits for, while it has no history.
    fn why_empty(&self) -> Option<String>;

    /// Founds the cluster with all its founders, and waits for its first leader.
    fn init(&self) -> impl Future<Output = Result<(), FoundingError>> + Send;

    /// Founds the cluster with a majority of its founders.
    fn found(&self) -> impl Future<Output = Result<(), FoundingError>> + Send;

    /// Appoints this member as primary.
    fn promote(
        &self,
        order: PromoteOrder,
    ) -> impl Future<Output = Result<Promoted, OrderError>> + Send;

    /// Executes an order about the members.
    fn order(&self, order: MemberOrder)
    -> impl Future<Output = Result<Ordered, OrderError>> + Send;

    /// Returns a copy of the state.
    fn backup(&self) -> impl Future<Output = Result<Backup<KvSnapshot>, RequestError>> + Send;

    /// Injects a fault into links or the disk, or ends it.
    fn fault(&self, order: &FaultOrder);
}

/// Order to inject a fault, or to end it.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum FaultOrder {
    Links(LinkFaultOrder),
    /// Additional time for each sync of the disk.
    Disk(Duration),
    /// Damage to the state in memory.
    State,
}

/// Fault for the links between this member and others.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct LinkFaultOrder {
    pub(crate) peers: Vec<NodeId>,
    pub(crate) directions: &'static [TrafficDirection],
    /// `None` ends the fault.
    pub(crate) fault: Option<LinkFault>,
}

impl Admin for Backing {
    fn id(&self) -> NodeId {
        self.node.look(|copy| copy.id)
    }

    fn leadership(&self) -> watch::Receiver<Leadership> {
        self.node.leadership()
    }

    fn client_address(&self, id: NodeId) -> Option<ClientAddress> {
        client_address(&self.node, id)
    }

    async fn status(&self) -> Status {
        let policy = *lock(&self.policy);
        Status::of(&self.node, policy).await
    }

    async fn store(&self) -> Option<StoreStatus> {
        StoreStatus::of(&self.node).await
    }

    fn direct(&self, order: DirectOrder) -> Result<(), RequestError> {
        self.node.set_replication_mode(order.peer, order.direction)
    }

    fn why_empty(&self) -> Option<String> {
        super::status::history(&self.node).waits_for
    }

    async fn init(&self) -> Result<(), FoundingError> {
        self.node.init().await?;
        // The member has lacked a leader for long, so it would refuse the next request at once.
        let mut leadership = self.node.leadership();
        let is_led = leadership.wait_for(|known| known.leader.is_some());
        // The cluster is founded even if no leader comes.
        let _ = timeout(FIRST_ELECTION_MAX, is_led).await;
        Ok(())
    }

    async fn found(&self) -> Result<(), FoundingError> {
        self.node.found().await
    }

    async fn promote(&self, order: PromoteOrder) -> Result<Promoted, OrderError> {
        self.node.promote(order.round, order.force).await
    }

    async fn order(&self, order: MemberOrder) -> Result<Ordered, OrderError> {
        match order {
            MemberOrder::Change(change) => {
                self.node.reconfigure(change).await.map(Ordered::Changed)
            }
            MemberOrder::Transfer(to) => self.node.transfer(to).await.map(Ordered::Transferred),
            MemberOrder::Snapshot => self.node.snapshot().await.map(Ordered::Taken),
        }
    }

    async fn backup(&self) -> Result<Backup<KvSnapshot>, RequestError> {
        self.node.backup().await
    }

    fn peers(&self) -> Vec<NodeId> {
        let mut peers: Vec<_> = self.node.links().iter().map(|link| link.peer).collect();
        peers.sort_unstable();
        peers.dedup();
        peers
    }

    fn fault(&self, order: &FaultOrder) {
        match order {
            FaultOrder::Links(order) => {
                for &peer in &order.peers {
                    for &direction in order.directions {
                        match order.fault {
                            Some(fault) => self.node.faults().set(peer, direction, fault),
                            None => self.node.faults().clear(peer, direction),
                        }
                    }
                }
            }
            FaultOrder::Disk(delay) => self.disk.set(*delay),
            FaultOrder::State => {
                let damaged = self
                    .node
                    .read(ReadLevel::Local, |store, _| store.damage_next());
                spawn(damaged);
            }
        }
    }
}
