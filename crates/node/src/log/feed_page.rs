//! One page of a feed: from the log, or from the entries on disk.

use quorate_core::{Position, ReplicatedLog, RequestError, StateMachine};
use quorate_journal::{SnapshotError, SnapshotStore};
use quorate_replica::{AppliedCommands, Replica, StoredCommands};

use crate::runtime::any_disk::AnyDisk;
use crate::runtime::knob::Knob;
use crate::runtime::tasks::spawn_blocking;

/// Bytes of the log that the reader of a feed gets at once.
const PAGE_BYTES: Knob = Knob::new("page of a feed", 256 << 10, 64);

/// Place of the commands that a reader has asked for.
pub enum FeedPage {
    /// Commands from the log in memory.
    Log(AppliedCommands),
    /// The log has dropped them. The reader's own task looks for them, so that no write waits.
    Disk(StoredCommands, SnapshotStore<AnyDisk>),
    /// The log has dropped the entry.
    Dropped,
}

impl FeedPage {
    pub(crate) fn find<L: ReplicatedLog, S: StateMachine>(
        replica: &Replica<L, S>,
        store: &SnapshotStore<AnyDisk>,
        from: Position,
    ) -> Self {
        if let Some(found) = replica.applied_commands(from, PAGE_BYTES.get_u64()) {
            return Self::Log(found);
        }
        let stored = replica.stored_commands(from);
        stored.map_or(Self::Dropped, |stored| Self::Disk(stored, store.clone()))
    }

    /// Returns the commands, or `None` if the member has them no more.
    ///
    /// # Errors
    /// `busy` if too many files are open, and [`RequestError::Stopped`] if the runtime ends.
    pub async fn read(self, busy: RequestError) -> Result<Option<AppliedCommands>, RequestError> {
        let (stored, store) = match self {
            Self::Log(found) => return Ok(Some(found)),
            Self::Dropped => return Ok(None),
            Self::Disk(stored, store) => (stored, store),
        };
        let (first, upto) = (stored.first, stored.upto);
        let read = spawn_blocking(move || store.read_entries(first, &upto));
        match read.await.map_err(|_| RequestError::Stopped)? {
            Ok(page) => Ok(page.map(|page| stored.in_page(page))),
            Err(SnapshotError::Gone(_)) => Ok(None),
            Err(SnapshotError::Full { .. }) => Err(busy),
            Err(error) => {
                tracing::error!(%error, "cannot read the entries on disk for a feed");
                Ok(None)
            }
        }
    }
}
