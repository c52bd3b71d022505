//! Functions that look at a replica after each turn of its event loop.

use quorate_core::snapshot_format::EntryStamp;
use quorate_core::{Position, ReplicatedLog, StateMachine, Status};
use quorate_journal::SnapshotStore;
use quorate_replica::{Replica, SnapshotStream};

use super::feed_page::FeedPage;
use crate::runtime::any_disk::AnyDisk;

/// Snapshot files of a log.
pub type Files = SnapshotStore<AnyDisk>;

/// Function that is called after each turn until it returns `false`. It must not block. The end of
/// the event loop drops it.
pub(crate) type Observer<S> = Box<dyn FnMut(&dyn Observed<S>, &Files) -> bool + Send>;

/// A [`Replica`] of any protocol.
pub trait Observed<S: StateMachine> {
    fn status(&self) -> Status;
    fn applied(&self) -> Position;
    fn applied_stamp(&self) -> Option<EntryStamp>;
    fn machine(&self) -> &S;
    fn copy(&self) -> Option<SnapshotStream<S::Snapshot>>;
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

    fn copy(&self) -> Option<SnapshotStream<S::Snapshot>> {
        Self::copy(self).map(|(.., stream)| stream)
    }

    fn page(&self, files: &Files, from: Position) -> FeedPage {
        FeedPage::find(self, files, from)
    }
}
