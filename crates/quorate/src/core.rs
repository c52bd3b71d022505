//! The traits and types with which you write a protocol of your own.
//!
//! Implement [`ReplicatedLog`], and run it with [`Node::start`](crate::Node::start). The example
//! `protocol` is a small, complete protocol. The crate `quorate-core` has the same traits without
//! the runtime.
//!
//! This module also has the rarer types in the signatures of [`Node`](crate::Node) and
//! [`Policy`](crate::Policy).

pub use quorate_core::{
    ActiveMode, Appended, AutoPromotion, Batch, BatchKind, BudgetError, ByteBudget, ChangeError,
    CommandId, CommitInfo, Committed, Configuration, Credit, Epoch, Founders, Halted, Input,
    Instant, LeadershipError, Life, LinkEvent, LinkReason, LinkStatus, Mark, Message, Outbox,
    Output, Participation, PeerStatus, PersistedState, PolicyError, Quorum, QuorumError, Record,
    Rejection, ReplicatedLog, Report, RestoreError, SenderInfo, SessionError, SessionId,
    SnapshotMeta, StateDigest, Status, SurvivingLog, Ticket, VisitBatches, VotingRole, WriteAck,
};
pub use quorate_replica::{Restored, SnapshotStream};

// A protocol needs these, too.
#[doc(no_inline)]
pub use crate::{
    ApplyContext, ClusterId, NodeId, Position, ReadLevel, RoleKind, Timestamp, TypedStateMachine,
};
