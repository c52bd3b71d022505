//! Functions that look at a replica after each turn of its event loop.

use quorate_core::snapshot_format::EntryStamp;
use quorate_core::{Position, ReplicatedLog, RequestError, StateDigest, StateMachine, Status};
use quorate_journal::SnapshotStore;
use quorate_replica::{Replica, SnapshotStream};

use super::feed_page::FeedPage;
use super::request::Request;
use crate::Node;
use crate::runtime::any_disk::AnyDisk;

/// Snapshot files of a log.
pub type Files = SnapshotStore<AnyDisk>;

/// Function that is called after each turn until it returns `false`. It must not block. The end of
/// the event loop drops it.
pub type Observer<S> = Box<dyn FnMut(&dyn Observed<S>, &Files) -> bool + Send>;

impl<S: StateMachine> Node<S> {
    /// Adds an observer of this member. Fails if the member has stopped, or its queue is full.
    #[doc(hidden)]
    pub fn observe(&self, observer: Observer<S>) -> Result<(), RequestError> {
        self.push(Request::Observe(observer))
    }
}

/// A [`Replica`] of any protocol.
pub trait Observed<S: StateMachine> {
    /// Returns the status of the log.
    fn status(&self) -> Status;
    /// Returns the last log index in the state.
    fn applied(&self) -> Position;
    /// Returns the epoch and the log time of that entry, if they are known.
    fn applied_stamp(&self) -> Option<EntryStamp>;
    /// Returns the state.
    fn machine(&self) -> &S;
    /// Returns the digest of all replies, if the machine compares them.
    fn reply_digest(&self) -> Option<StateDigest>;
    /// Returns `true` if a digest of the state costs little.
    fn has_small_state(&self) -> bool;
    /// Returns a snapshot of the state, unless the state cannot be used.
    fn copy(&self) -> Option<SnapshotStream<S::Snapshot>>;
    /// Returns the applied commands that begin at `from`.
    fn page(&self, files: &Files, from: Position) -> FeedPage;
}

impl<L: ReplicatedLog, S: StateMachine> Observed<S> for Replica<L, S> {
    fn status(&self) -> Status {
        Self::status(self)
    }

    fn applied(&self) -> Position {
        Self::applied(self)
    }

    fn applied_stamp(&self) -> Option<EntryStamp> {
        Self::applied_stamp(self)
    }

    fn machine(&self) -> &S {
        Self::machine(self)
    }

    fn reply_digest(&self) -> Option<StateDigest> {
        Self::reply_digest(self)
    }

    fn has_small_state(&self) -> bool {
        Self::has_small_state(self)
    }

    fn copy(&self) -> Option<SnapshotStream<S::Snapshot>> {
        Self::copy(self).map(|(.., stream)| stream)
    }

    fn page(&self, files: &Files, from: Position) -> FeedPage {
        FeedPage::find(self, files, from)
    }
}
