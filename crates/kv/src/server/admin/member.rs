//! Requests of operators to a member.

use std::future::Future;
use std::time::Duration;

use quorate_core::{NodeId, RequestError};
use quorate_node::{Backup, FoundingError, Leadership, OrderError, Promoted};
use tokio::sync::watch;

use super::members::{MemberOrder, Ordered};
use super::order::{DirectOrder, PromoteOrder};
use crate::store::KvSnapshot;

/// Status and control of a member. Tests have their own.
pub(crate) trait Admin {
    fn id(&self) -> NodeId;

    /// Returns who leads, as this member knows it.
    fn leadership(&self) -> watch::Receiver<Leadership>;

    /// Returns the address at which a member takes the connections of other members.
    fn peer_address(&self, id: NodeId) -> Option<String>;

    /// Returns the status of the member as names and values, in display order.
    fn fields(&self) -> impl Future<Output = Vec<(&'static str, String)>> + Send;

    /// Returns the ids of the other members.
    fn peers(&self) -> Vec<NodeId>;

    /// Returns the policy in force and the replication mode of each link, as names and values in display order.
    fn policy(&self) -> impl Future<Output = Vec<(&'static str, String)>> + Send;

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

    /// Returns the status of each member as names and values, in display order.
    fn members(&self) -> impl Future<Output = Vec<Vec<(&'static str, String)>>> + Send;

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
