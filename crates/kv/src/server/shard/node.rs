//! [`Node`] as the member of the server.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{
    NodeId, Policy, ReadLevel, ReadOptions, ReadStamp, RequestError, SessionId, Timestamp,
};
use quorate_journal::SyncDelay;
use quorate_node::{Applied, Backup, FoundingError, Leadership, Node, OrderError, Promoted};
use quorate_transport::{LinkFault, TrafficDirection};
use tokio::sync::watch;

use super::Shard;
use super::leaderless::Leaderless;
use crate::KvStore;
use crate::server::admin::member::{Admin, ClientAddress, FaultKind, FaultOrder, LinkFaultOrder};
use crate::server::admin::members::{MemberOrder, Ordered};
use crate::server::admin::order::{DirectOrder, PromoteOrder};
use crate::server::admin::overview::client_address;
use crate::server::admin::status::{Status, StoreStatus};
use crate::server::config::ServerConfig;
use crate::store::{KvSnapshot, Observer, Reply};

/// A [`Node`] with the settings that its status shows.
#[derive(Clone, Debug)]
pub(crate) struct Backing {
    pub(crate) node: Node<KvStore>,
    policy: Policy,
    disk: SyncDelay,
    pub(crate) leaderless: Leaderless,
}

impl Backing {
    pub(crate) fn new(node: Node<KvStore>, config: &ServerConfig, disk: SyncDelay) -> Self {
        Self {
            node,
            policy: config.policy,
            disk,
            leaderless: Leaderless::default(),
        }
    }

    /// Returns that of another log on the same host.
    pub(crate) fn beside(&self, node: Node<KvStore>, policy: Policy) -> Self {
        Self {
            node,
            policy,
            disk: self.disk.clone(),
            leaderless: Leaderless::default(),
        }
    }
}

impl Shard for Backing {
    fn propose(
        &self,
        place: Option<(SessionId, u64)>,
        command: Bytes,
    ) -> impl Future<Output = Result<Applied<Reply>, RequestError>> + Send + use<> {
        // Clients of this protocol do not say which replies they have received. Old replies are removed by their
        // limits.
        let place = place.map(|(id, sequence)| (id, sequence, 0));
        let outcome = self.node.propose_at(place, command);
        let node = self.node.clone();
        async move {
            match outcome.await {
                // A full disk may be the reason that there is no leader, and the operator can change that.
                Err(RequestError::NotLeader { leader: None, .. }) if node.disk_space().is_full => {
                    Err(RequestError::NoRoom)
                }
                outcome => outcome,
            }
        }
    }

    async fn open_session(&self, ttl: Duration) -> Result<SessionId, RequestError> {
        self.node.open_session(ttl).await
    }

    async fn close_session(&self, session: SessionId) -> Result<(), RequestError> {
        self.node.close_session(session).await
    }

    fn read<R: Send + 'static>(
        &self,
        call: ReadOptions,
        query: impl FnOnce(&KvStore, Timestamp) -> R + Send + 'static,
    ) -> impl Future<Output = Result<(R, ReadStamp), RequestError>> + Send {
        self.node
            .read_in_time(call, move |store, stamp, now| (query(store, now), stamp))
    }

    fn is_leaderless(&self) -> bool {
        self.leaderless.get()
    }

    fn knows_leader(&self) -> bool {
        self.node.leadership().borrow().leader.is_some()
    }

    fn is_disk_full(&self) -> bool {
        self.node.disk_space().is_full
    }

    async fn observe(&self, observer: Arc<dyn Observer>) -> Result<(), RequestError> {
        self.node.inspect(|store, _| store.observe(observer)).await
    }
}

impl Admin for Backing {
    fn id(&self) -> NodeId {
        self.node.status().borrow().id
    }

    fn leadership(&self) -> watch::Receiver<Leadership> {
        self.node.leadership()
    }

    fn client_address(&self, id: NodeId) -> Option<ClientAddress> {
        client_address(&self.node, id)
    }

    async fn status(&self) -> Status {
        Status::of(&self.node, self.policy).await
    }

    async fn store(&self) -> Option<StoreStatus> {
        StoreStatus::of(&self.node).await
    }

    fn direct(&self, order: DirectOrder) -> Result<(), RequestError> {
        self.node.set_replication_mode(order.peer, order.direction)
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
            FaultOrder::Links(order) => self.fault_links(order),
            FaultOrder::Disk(delay) => self.disk.set(*delay),
            FaultOrder::State => {
                let damaged = self
                    .node
                    .read(ReadLevel::Local, |store, _| store.damage_next());
                tokio::spawn(damaged);
            }
        }
    }
}

impl Backing {
    fn fault_links(&self, order: &LinkFaultOrder) {
        let ways = [
            (order.inwards, TrafficDirection::In),
            (order.outwards, TrafficDirection::Out),
        ];
        let faults = self.node.faults();
        for peer in &order.peers {
            for (_, way) in ways.iter().filter(|(wanted, _)| *wanted) {
                match fault(order.kind) {
                    Some(fault) => faults.set(*peer, *way, fault),
                    None => faults.clear(*peer, *way),
                }
            }
        }
    }
}

/// Returns the fault for the transport. `None` ends it.
fn fault(kind: FaultKind) -> Option<LinkFault> {
    Some(match kind {
        FaultKind::Cut => LinkFault::cut(),
        FaultKind::Hold => LinkFault::hold(),
        FaultKind::Drop(share) => LinkFault::loss(share),
        FaultKind::Delay(by) => LinkFault::delay(by),
        FaultKind::Clear => return None,
    })
}
