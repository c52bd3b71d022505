//! Operations for administration: replication modes, members, leadership and snapshots.

use quorate_core::{
    Change, LinkStatus, NodeId, Position, ReplicationMode, RequestError, SnapshotMeta, StateMachine,
};
use tokio::sync::oneshot;

use crate::log::node::Node;
use crate::log::orders::{Order, OrderError, Promoted, Transferred};
use crate::log::request::{PeerProgress, Request};
use crate::runtime::file_check::FileCheck;

impl<S: StateMachine> Node<S> {
    /// Sets the replication mode of the link to `peer`, or of all links if `peer` is `None`.
    ///
    /// It has no effect on a log that is not wrapped in `quorate_replication::Linked`.
    ///
    /// # Errors
    /// [`RequestError::Overloaded`] or [`RequestError::Stopped`]; the mode is unchanged then.
    pub fn set_replication_mode(
        &self,
        peer: Option<NodeId>,
        direction: ReplicationMode,
    ) -> Result<(), RequestError> {
        self.push(Request::SetReplicationMode { peer, direction })
    }

    /// Returns the replication mode of each link. Empty for a log that is not wrapped in `quorate_replication::Linked`.
    ///
    /// # Errors
    /// [`RequestError::Overloaded`] or [`RequestError::Stopped`].
    ///
    /// # Cancel safety
    /// Safe to cancel: it changes nothing.
    pub fn replication_links(
        &self,
    ) -> impl Future<Output = Result<Vec<LinkStatus>, RequestError>> + Send + use<S> {
        let (answer, fate) = oneshot::channel();
        let pushed = self.push(Request::ReplicationLinks { answer });
        async move {
            pushed?;
            fate.await.map_err(|_| RequestError::Stopped)
        }
    }

    /// Returns the progress of the other members. Empty unless this member leads.
    ///
    /// # Errors
    /// [`RequestError::Overloaded`] or [`RequestError::Stopped`].
    ///
    /// # Cancel safety
    /// Safe to cancel: it changes nothing.
    pub fn peers(
        &self,
    ) -> impl Future<Output = Result<Vec<PeerProgress>, RequestError>> + Send + use<S> {
        let (answer, fate) = oneshot::channel();
        let pushed = self.push(Request::Peers { answer });
        async move {
            pushed?;
            fate.await.map_err(|_| RequestError::Stopped)
        }
    }

    /// Makes this member the leader, for logs whose leader is appointed by an operator.
    ///
    /// `round` numbers the appointment and must be higher than all before it; `None` takes the next free number. With
    /// `force`, the other members are not asked for newer entries, so such entries are lost.
    ///
    /// # Errors
    /// [`OrderError`].
    ///
    /// # Cancel safety
    /// A cancelled order may still be carried out, and its result is lost.
    pub fn promote(
        &self,
        round: Option<u64>,
        force: bool,
    ) -> impl Future<Output = Result<Promoted, OrderError>> + Send + use<S> {
        let (outcome, fate) = oneshot::channel();
        let order = Order::Promote {
            round,
            force,
            outcome,
        };
        self.order(Request::Order(order), fate)
    }

    /// Changes the members of the cluster.
    ///
    /// Resolves to the log position of the new configuration once that is committed and no longer joint.
    ///
    /// # Errors
    /// [`OrderError`].
    ///
    /// # Cancel safety
    /// A cancelled order may still be carried out, and its result is lost.
    pub fn reconfigure(
        &self,
        change: Change,
    ) -> impl Future<Output = Result<Position, OrderError>> + Send + use<S> {
        let (outcome, fate) = oneshot::channel();
        self.order(Request::Order(Order::Reconfigure { change, outcome }), fate)
    }

    /// Transfers leadership to `to`, or to the best suited voter if `to` is `None`.
    ///
    /// # Errors
    /// [`OrderError`].
    ///
    /// # Cancel safety
    /// A cancelled order may still be carried out, and its result is lost.
    pub fn transfer(
        &self,
        to: Option<NodeId>,
    ) -> impl Future<Output = Result<Transferred, OrderError>> + Send + use<S> {
        let (outcome, fate) = oneshot::channel();
        self.order(Request::Order(Order::Transfer { to, outcome }), fate)
    }

    /// Takes a snapshot of the current state, unless there is one. Resolves once the snapshot is durable.
    ///
    /// # Errors
    /// [`OrderError`].
    ///
    /// # Cancel safety
    /// A cancelled order may still be carried out, and its result is lost.
    pub fn snapshot(
        &self,
    ) -> impl Future<Output = Result<SnapshotMeta, OrderError>> + Send + use<S> {
        let (outcome, fate) = oneshot::channel();
        self.order(Request::Snapshot { outcome }, fate)
    }

    /// Returns the result of the last check of this member's files. They are read in the background once an hour, 8 MiB a second.
    #[doc(hidden)]
    pub fn file_check(&self) -> FileCheck {
        self.handle.run().file_check.result()
    }

    /// Checks this member's files now. [`Node::file_check`] shows the result.
    #[doc(hidden)]
    pub fn check_files(&self) {
        self.handle.run().file_check.repeat();
    }

    fn order<T: Send>(
        &self,
        order: Request<S>,
        fate: oneshot::Receiver<Result<T, OrderError>>,
    ) -> impl Future<Output = Result<T, OrderError>> + Send + use<S, T> {
        let pushed = self.push(order);
        async move {
            match pushed {
                Ok(()) => fate.await.unwrap_or(Err(OrderError::Stopped)),
                Err(RequestError::Stopped) => Err(OrderError::Stopped),
                Err(_) => Err(OrderError::Overloaded),
            }
        }
    }
}
