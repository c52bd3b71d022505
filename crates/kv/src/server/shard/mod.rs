//! Interface of the server to its member.

pub(crate) mod leaderless;
pub(crate) mod node;
pub(crate) mod version;

use std::future::Future;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{NodeId, ReadOptions, ReadStamp, RequestError, SessionId, Timestamp};
use quorate_node::{Applied, Backup, OrderError, Promoted};

use crate::server::admin::members::{MemberOrder, Ordered};
use crate::server::admin::order::{DirectOrder, PromoteOrder};
use crate::store::{KvSnapshot, KvStore, Reply};

/// Member that executes the requests of clients. Tests have their own.
pub(crate) trait Member: Clone + Send + Sync + 'static {
    /// Proposes a command. The order of the calls is the order in the log. With a place in a session, it is applied
    /// once, however often it is proposed.
    fn propose(
        &self,
        place: Option<(SessionId, u64)>,
        command: Bytes,
    ) -> impl Future<Output = Result<Applied<Reply>, RequestError>> + Send + use<Self>;

    /// Opens a session. It expires after `ttl` of log time without a command.
    fn open_session(
        &self,
        ttl: Duration,
    ) -> impl Future<Output = Result<SessionId, RequestError>> + Send;

    /// Ends a session.
    fn close_session(
        &self,
        session: SessionId,
    ) -> impl Future<Output = Result<(), RequestError>> + Send;

    /// Runs `query` on a state that is recent enough, with the log time of the read.
    fn read<R: Send + 'static>(
        &self,
        call: ReadOptions,
        query: impl FnOnce(&KvStore, Timestamp) -> R + Send + 'static,
    ) -> impl Future<Output = Result<(R, ReadStamp), RequestError>> + Send;

    /// Returns `true` if the member has heard no leader for so long that clients should use another one.
    fn is_leaderless(&self) -> bool;

    /// Returns `true` if the member knows a leader now.
    fn knows_leader(&self) -> bool;

    /// Returns the status of the member as names and values, in display order.
    fn fields(&self) -> impl Future<Output = Vec<(&'static str, String)>> + Send;

    /// Returns the ids of the other members.
    fn peers(&self) -> Vec<NodeId>;

    /// Returns the policy in force and the replication mode of each link, as names and values in display order.
    fn policy(&self) -> impl Future<Output = Vec<(&'static str, String)>> + Send;

    /// Changes the replication mode of links.
    fn direct(&self, order: DirectOrder) -> Result<(), RequestError>;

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
