//! Former names, for programs that were written with them.
#![allow(missing_docs, reason = "each note names the item that is documented")]

use bytes::Bytes;

#[doc(no_inline)]
pub use crate::{
    ActiveMode as Flow, AutoPromotion as Wish, AutoPromotionProgress as WishAnswer,
    BatchKind as Kind, CommitInfo as News, LeadershipError as Unfit, ReplicaMessage as Parcel,
    ReplicationMode as Direction, RequestError as Failure, TransferProgress as HandOverAnswer,
    TransferReason as HandOverReason, UnknownReplicationMode as UnknownDirection,
    VisitBatches as Carry, VotingRole as Standing,
};
use crate::{
    ApplyContext, AutoPromotion, Batch, BatchHeader, CommandId, DurableQueue, Effects, Member,
    PersistedState, Position, ReadOptions, Replica, ReplicatedLog, SnapshotStream, StateMachine,
    TransferCooldown,
};

#[deprecated(note = "renamed to `ApplyContext`")]
pub type At = ApplyContext;
#[deprecated(note = "renamed to `ReadOptions`")]
pub type ReadCall = ReadOptions;
#[deprecated(note = "renamed to `TransferCooldown`")]
pub type Rest = TransferCooldown;
#[deprecated(note = "renamed to `PersistedState`")]
pub type Memory<'a, R> = PersistedState<'a, R>;
#[deprecated(note = "renamed to `BatchHeader`")]
pub type Hollow = BatchHeader;
#[deprecated(note = "renamed to `CommandId`")]
pub type Label = CommandId;
#[deprecated(note = "renamed to `SnapshotStream`")]
pub type Image<S> = SnapshotStream<S>;
#[deprecated(note = "renamed to `DurableQueue`")]
pub type Gate<T> = DurableQueue<T>;

impl Member {
    #[deprecated(note = "renamed to `with_auto_promotion`")]
    pub fn wishing(self, wish: AutoPromotion) -> Self {
        self.with_auto_promotion(wish)
    }
}

impl Batch {
    #[deprecated(note = "renamed to `header`")]
    pub fn hollow(&self) -> BatchHeader {
        self.header()
    }
}

impl BatchHeader {
    #[deprecated(note = "renamed to `with_body`")]
    pub fn fill(self, body: Bytes) -> Option<Batch> {
        self.with_body(body)
    }
}

impl<L: ReplicatedLog, S: StateMachine> Replica<L, S> {
    #[deprecated(note = "renamed to `request_snapshot`")]
    pub fn want_snapshot(&mut self) -> Option<Position> {
        self.request_snapshot()
    }

    #[deprecated(note = "renamed to `fail_pending`")]
    pub fn abandon(&mut self, out: &mut Effects<L, S>) {
        self.fail_pending(out);
    }
}
