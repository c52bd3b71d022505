//! Requests of operators to a member.

use std::fmt;
use std::future::Future;
use std::net::SocketAddr;
use std::time::Duration;

use quorate_core::{NodeId, RequestError};
use quorate_node::{Backup, FoundingError, Leadership, OrderError, Promoted};
use tokio::sync::watch;

use super::members::{MemberOrder, Ordered};
use super::order::{DirectOrder, PromoteOrder};
use super::status::{Status, StoreStatus};
use crate::store::KvSnapshot;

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

/// Host and port at which a member takes clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ClientAddress {
    pub(crate) host: String,
    pub(crate) port: u16,
}

impl ClientAddress {
    /// Returns the address of the port of a data set.
    pub(crate) fn with_offset(&self, offset: u16) -> Self {
        let (host, port) = (self.host.clone(), self.port.saturating_add(offset));
        Self { host, port }
    }
}

impl From<SocketAddr> for ClientAddress {
    fn from(address: SocketAddr) -> Self {
        let (host, port) = (address.ip().to_string(), address.port());
        Self { host, port }
    }
}

impl fmt::Display for ClientAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { host, port } = self;
        if host.contains(':') {
            write!(f, "[{host}]:{port}")
        } else {
            write!(f, "{host}:{port}")
        }
    }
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
    pub(crate) inwards: bool,
    pub(crate) outwards: bool,
    pub(crate) kind: FaultKind,
}

/// Fault on a link.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum FaultKind {
    Cut,
    Hold,
    /// Share of messages that is lost, from 0 to 1.
    Drop(f64),
    Delay(Duration),
    Clear,
}
