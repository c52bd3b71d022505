//! Reads that wait until this member has applied a log index.

use alloc::collections::BTreeMap;

use quorate_core::{Instant, Position, ReadStamp, Ticket};

/// A waiting read.
#[derive(Clone, Copy, Debug)]
pub(super) struct Waiting {
    pub(super) ticket: Ticket,
    /// Stamp of its answer, except for the log index.
    pub(super) stamp: ReadStamp,
    pub(super) after: Position,
    pub(super) deadline: Instant,
}

/// Waiting reads, by log index and by deadline. The limit for pending reads bounds their number.
#[derive(Debug, Default)]
pub(super) struct Awaited {
    by_position: BTreeMap<(Position, u64), Waiting>,
    by_deadline: BTreeMap<(Instant, u64), Position>,
    next: u64,
}

impl Awaited {
    pub(super) fn insert(&mut self, read: Waiting) {
        self.next += 1;
        self.by_position.insert((read.after, self.next), read);
        self.by_deadline
            .insert((read.deadline, self.next), read.after);
    }

    /// Removes and returns a read that `applied` makes ready.
    pub(super) fn next_ready(&mut self, applied: Position) -> Option<Waiting> {
        let first = self.by_position.first_entry()?;
        let (after, number) = *first.key();
        if after > applied {
            return None;
        }
        let read = first.remove();
        self.by_deadline.remove(&(read.deadline, number));
        Some(read)
    }

    /// Removes and returns a read that has expired.
    pub(super) fn next_expired(&mut self, now: Instant) -> Option<Waiting> {
        let first = self.by_deadline.first_entry()?;
        let (deadline, number) = *first.key();
        if deadline > now {
            return None;
        }
        let after = first.remove();
        self.by_position.remove(&(after, number))
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        let first = self.by_deadline.first_key_value();
        first.map(|((deadline, _), _)| *deadline)
    }
}
