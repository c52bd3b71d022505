//! The traits and types with which you write a protocol of your own.
//!
//! Implement [`ReplicatedLog`], and run it with [`Node::start`](crate::Node::start). The example
//! `protocol` is a small, complete protocol.

pub use quorate_core::{
    Batch, ByteBudget, Committed, Configuration, Epoch, Input, Instant, Mark, Message, Outbox,
    Output, PersistedState, Record, Rejection, ReplicatedLog, RestoreError, SnapshotMeta, Status,
    VisitBatches,
};
pub use quorate_replica::Restored;

#[doc(no_inline)]
pub use crate::{
    ApplyContext, ClusterId, NodeId, Position, ReadLevel, RoleKind, Timestamp, TypedStateMachine,
};
