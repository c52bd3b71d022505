//! Journal writes in two steps, write and sync, so that a crash can happen between them.

use quorate_core::{Mark, ReplicatedLog, StateMachine};
use quorate_journal::{JournalError, SpareSegment};

use super::{Exit, Process};

/// Result of a sync.
pub(crate) struct Written {
    /// Last durable record, if a sync was done.
    pub(crate) synced: Option<Mark>,
    /// `true` if the journal takes entries. `None` if this has not changed.
    pub(crate) room: Option<bool>,
}

impl<L: ReplicatedLog, S: StateMachine> Process<L, S> {
    /// Appends all waiting entries that the journal has room for, and writes them.
    pub(crate) fn write(&mut self) -> Result<(), Exit> {
        while let Some(entry) = self.queue.front() {
            match self.journal.append(entry) {
                Ok(()) => {}
                Err(JournalError::NoRoom { .. }) => break,
                Err(error) => return Err(error.into()),
            }
            self.queue.pop_front();
        }
        when_room(self.journal.write())?;
        Ok(())
    }

    /// Syncs the journal, deletes old records and prepares the next segment.
    ///
    /// With `uses_reserve`, a full disk takes entries for a while longer, as that of a node does.
    pub(crate) fn sync(&mut self, uses_reserve: bool) -> Result<Written, Exit> {
        let dirty = self.journal.is_dirty();
        let synced = if dirty {
            when_room(self.journal.sync())?
        } else {
            None
        };
        if let Some(below) = self.reclaim
            && when_room(self.journal.reclaim(below))?.is_some()
        {
            self.reclaim = None;
        }
        match self.journal.room() {
            SpareSegment::Making if !dirty || self.journal.is_late() => {
                self.journal.make_room()?;
            }
            SpareSegment::Full => {
                self.journal.make_room()?;
            }
            SpareSegment::Making | SpareSegment::Ready => {}
        }
        let is_full = self.journal.room() == SpareSegment::Full;
        self.replica.set_disk_full(uses_reserve && is_full);
        let room =
            !is_full || (uses_reserve && self.queue.is_empty() && self.journal.has_reserve());
        let changed = room != self.room;
        self.room = room;
        Ok(Written {
            synced,
            room: changed.then_some(room),
        })
    }

    /// Returns `true` if the journal has work to do.
    pub(crate) fn has_work(&self) -> bool {
        !self.queue.is_empty()
            || self.reclaim.is_some()
            || self.journal.room() != SpareSegment::Ready
    }

    /// Returns `true` if the disk is full. After a sync, pending deletions have no other cause.
    pub(crate) fn is_full(&self) -> bool {
        self.journal.room() == SpareSegment::Full || self.reclaim.is_some()
    }
}

/// Returns `None` if the disk is full. The caller tries again later.
pub(crate) fn when_room<T>(outcome: Result<T, JournalError>) -> Result<Option<T>, Exit> {
    match outcome {
        Err(JournalError::NoRoom { .. }) => Ok(None),
        outcome => Ok(Some(outcome?)),
    }
}
