//! Queue of records for the journal, and the state of their durability.

use std::time::Duration;

use quorate_core::{Durability, Encoded, Instant, Mark};
use quorate_journal::JournalRecord;

use super::{EngineConfig, Io};

/// Largest write that is synced inline, in bytes. Up to this size, the sync takes most of the time.
const SMALL_BYTES: u64 = 64 << 10;

/// Status of the journal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct JournalStatus {
    /// Durability of the journal. Performance figures mean little without it.
    pub durability: Durability,
    /// Journal sequence number of the last record written.
    pub written: Mark,
    /// Journal sequence number of the last durable record.
    pub durable: Mark,
    /// Payload bytes that were written and are not durable yet.
    pub bytes_under_way: u64,
    /// `false` if the disk is full. Entries are then accepted only for a while.
    pub has_room: bool,
}

/// Collects the records of one iteration, and passes them to the journal together.
pub(super) struct JournalQueue {
    durability: Durability,
    /// Bytes in flight above which no more input is accepted.
    bytes_max: u64,
    /// Longest duration of the last sync with which small writes are synced inline.
    sync_here_max: Duration,
    gathered: Vec<JournalRecord>,
    gathered_bytes: u64,
    gathered_commands: u64,
    recent: RecentCommands,
    /// First record that the log still needs, as far as this run knows.
    oldest: Mark,
    written: Mark,
    durable: Mark,
    /// Last record synced inline, until the replica is told.
    unreported: Option<Mark>,
}

impl JournalQueue {
    pub(super) const fn new(config: &EngineConfig, durable: Mark) -> Self {
        Self {
            durability: config.durability,
            bytes_max: config.budget.journal,
            sync_here_max: config.limits.sync_here_max,
            gathered: Vec::new(),
            gathered_bytes: 0,
            gathered_commands: 0,
            recent: RecentCommands(0),
            oldest: durable,
            written: durable,
            durable,
            unreported: None,
        }
    }

    /// Returns `false` if there is no journal. Records then count as durable at once.
    pub(super) fn is_on_disk(&self) -> bool {
        self.durability != Durability::Memory
    }

    /// Adds a record that holds `commands` commands. [`Self::flush`] writes it.
    pub(super) fn write(&mut self, mark: Mark, commands: u64, encode: impl FnOnce() -> Encoded) {
        self.written = mark;
        if self.is_on_disk() {
            let Encoded { head, bodies } = encode();
            let record = JournalRecord { mark, head, bodies };
            self.gathered_bytes += record.bytes();
            self.gathered_commands += commands;
            self.gathered.push(record);
        }
    }

    /// Passes the collected records to the journal, and has the messages sent.
    ///
    /// Large writes go to the journal first, because the disk is slower than the network. Small
    /// ones are synced inline after the messages are sent. Messages never have to wait for the
    /// disk: the log itself holds back what needs a durable write.
    ///
    /// `open` is the number of pending client commands of this member.
    pub(super) fn flush(&mut self, open: usize, now: Instant, io: &mut dyn Io) {
        if !self.is_small(open) {
            self.submit(io);
        }
        io.flush(now);
        if self.gathered.is_empty() {
            return;
        }
        if let Some(mark) = io.sync_inline(&mut self.gathered, self.sync_here_max) {
            (self.durable, self.unreported) = (mark, Some(mark));
        }
        self.submit(io);
    }

    /// Passes all collected records to the journal, with a single wake-up.
    fn submit(&mut self, io: &mut dyn Io) {
        if !self.gathered.is_empty() {
            io.append(&mut self.gathered);
        }
        (self.gathered_bytes, self.gathered_commands) = (0, 0);
    }

    /// Returns `true` if the collected records are few enough to be synced inline.
    ///
    /// If many commands are `open`, the event loop should collect more of them while the journal
    /// syncs.
    fn is_small(&mut self, open: usize) -> bool {
        if !self.gathered.is_empty() {
            self.recent.note(self.gathered_commands.max(open as u64));
        }
        !self.sync_here_max.is_zero()
            && self.gathered_bytes <= SMALL_BYTES
            && self.recent.is_small()
    }

    /// Returns `true` if a record is not known to be durable.
    pub(super) fn has_unsynced(&self) -> bool {
        self.written > self.durable
    }

    /// Returns the number of records that the log still needs.
    pub(super) const fn records(&self) -> u64 {
        self.written.0.saturating_sub(self.oldest.0)
    }

    pub(super) fn reclaim(&mut self, below: Mark, io: &mut dyn Io) {
        self.oldest = below;
        self.submit(io);
        if self.is_on_disk() {
            io.reclaim(below);
        }
    }

    /// Notes that all records up to `upto` are durable. Returns `false` if that was known.
    pub(super) fn on_durable(&mut self, upto: Mark) -> bool {
        let unreported = upto > self.durable;
        self.durable = self.durable.max(upto);
        unreported
    }

    /// Returns the last record that became durable within an iteration since the previous call.
    ///
    /// That is the last one synced inline or, without a journal, the last one written.
    pub(super) fn take_inline_durable(&mut self) -> Option<Mark> {
        if !self.is_on_disk() && self.written > self.durable {
            (self.durable, self.unreported) = (self.written, Some(self.written));
        }
        self.unreported.take()
    }

    /// Returns `true` if too many bytes are in flight to accept more input. The event loop is woken
    /// when they are durable.
    pub(super) fn is_behind(&self, io: &dyn Io) -> bool {
        self.bytes_under_way(io) > self.bytes_max
    }

    fn bytes_under_way(&self, io: &dyn Io) -> u64 {
        // A log without a record in the queue does not wait for those of others, and nothing would
        // wake it.
        if self.has_unsynced() {
            io.queued_bytes()
        } else {
            0
        }
    }

    pub(super) fn status(&self, io: &dyn Io, has_room: bool) -> JournalStatus {
        JournalStatus {
            durability: self.durability,
            written: self.written,
            durable: self.durable,
            bytes_under_way: self.bytes_under_way(io),
            has_room,
        }
    }
}

/// Recent maximum of commands in one write.
///
/// It decreases slowly, because a follower receives the commands of many clients in small portions.
#[derive(Debug)]
struct RecentCommands(u64);

impl RecentCommands {
    /// Maximum of commands for an inline sync.
    ///
    /// An inline sync saves two thread wake-ups, which shortens the commit of a single client. With more clients,
    /// throughput is higher if the event loop collects their commands during the sync.
    const SMALL: u64 = 8;

    /// Notes a write of `commands` commands.
    fn note(&mut self, commands: u64) {
        self.0 = commands.max(self.0 * 7 / 8);
    }

    const fn is_small(&self) -> bool {
        self.0 <= Self::SMALL
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_crowd_is_remembered_for_some_writes_and_then_forgotten() {
        let mut recent = RecentCommands(0);
        recent.note(RecentCommands::SMALL);
        assert!(recent.is_small());
        recent.note(64);
        let after = (0..).take_while(|_| {
            recent.note(1);
            !recent.is_small()
        });
        assert!((5..50).contains(&after.count()));
    }
}
