//! Queue of records for the journal, and the state of their durability.

use std::time::Duration;

use quorate_core::{Encoded, Mark};
use quorate_journal::{Durability, JournalRecord};

use crate::error::StopReason;
use crate::host::journal_thread::Writer;
use crate::log::status::JournalStatus;

/// Largest write that is synced inline, in bytes. Up to this size, the sync takes most of the time.
const SMALL_BYTES: u64 = 64 << 10;

/// Collects the records of one iteration, passes them to the journal together, and counts those in flight.
pub(crate) struct JournalQueue {
    /// `None` with [`Durability::Memory`]. Records then count as durable at once.
    writer: Option<Writer>,
    durability: Durability,
    gathered: Vec<JournalRecord>,
    gathered_bytes: u64,
    gathered_commands: u64,
    recent: RecentCommands,
    limits: Limits,
    written: Mark,
    durable: Mark,
    /// Last record synced inline, until the replica is told.
    unreported: Option<Mark>,
}

/// Limits of a [`JournalQueue`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    /// Bytes in flight above which no more input is accepted.
    pub(crate) bytes_max: u64,
    /// Longest duration of the last sync with which small writes are synced inline.
    pub(crate) sync_here_max: Duration,
}

impl JournalQueue {
    pub(crate) fn new(
        writer: Option<Writer>,
        durability: Durability,
        durable: Mark,
        limits: Limits,
    ) -> Self {
        Self {
            writer,
            durability,
            gathered: Vec::new(),
            gathered_bytes: 0,
            gathered_commands: 0,
            recent: RecentCommands(0),
            limits,
            written: durable,
            durable,
            unreported: None,
        }
    }

    /// Adds a record that holds `commands` commands. It is written by [`Self::submit`] or [`Self::commit_inline`].
    pub(crate) fn write(&mut self, mark: Mark, commands: u64, encode: impl FnOnce() -> Encoded) {
        self.written = mark;
        if self.writer.is_some() {
            let Encoded { head, bodies } = encode();
            let entry = JournalRecord { mark, head, bodies };
            self.gathered_bytes += entry.bytes();
            self.gathered_commands += commands;
            self.gathered.push(entry);
        }
    }

    /// Passes all collected records to the journal thread, with a single wake-up.
    pub(crate) fn submit(&mut self) {
        if let Some(writer) = &self.writer
            && !self.gathered.is_empty()
        {
            writer.append(self.gathered.drain(..));
        }
        (self.gathered_bytes, self.gathered_commands) = (0, 0);
    }

    /// Returns `true` if the collected records are few enough to be synced inline.
    ///
    /// `open` is the number of pending client commands. If there are many, the event loop should collect more of them
    /// while the journal thread syncs.
    pub(crate) fn is_small(&mut self, open: usize) -> bool {
        if !self.gathered.is_empty() {
            self.recent.note(self.gathered_commands.max(open as u64));
        }
        !self.limits.sync_here_max.is_zero()
            && self.gathered_bytes <= SMALL_BYTES
            && self.recent.is_small()
    }

    /// Syncs the collected records inline if the journal thread is idle and the disk is fast. Otherwise passes them to
    /// that thread.
    pub(crate) fn commit_inline(&mut self) {
        let Some(writer) = self.writer.as_ref().filter(|_| !self.gathered.is_empty()) else {
            return;
        };
        let patience = self.limits.sync_here_max;
        match writer.commit_inline(&mut self.gathered, patience) {
            Some(mark) => {
                (self.durable, self.unreported) = (mark, Some(mark));
                (self.gathered_bytes, self.gathered_commands) = (0, 0);
            }
            None => self.submit(),
        }
    }

    pub(crate) fn reclaim(&mut self, below: Mark) {
        self.submit();
        if let Some(writer) = &self.writer {
            writer.reclaim(below);
        }
    }

    /// Notes that all records up to `upto` are durable. Returns `false` if that was known.
    pub(crate) fn on_durable(&mut self, upto: Mark) -> bool {
        let unreported = upto > self.durable;
        self.durable = self.durable.max(upto);
        unreported
    }

    /// Returns the last record that became durable without the journal thread since the previous call.
    ///
    /// That is the last one synced inline or, without a journal, the last one written.
    pub(crate) fn take_inline_durable(&mut self) -> Option<Mark> {
        if self.writer.is_none() && self.written > self.durable {
            (self.durable, self.unreported) = (self.written, Some(self.written));
        }
        self.unreported.take()
    }

    /// Returns `true` if too many bytes are in flight to accept more input. The event loop is woken when they are
    /// durable.
    pub(crate) fn is_behind(&self) -> bool {
        self.bytes_under_way() > self.limits.bytes_max
    }

    /// Returns `true` if the journal still takes records on a full disk.
    pub(crate) fn has_reserve(&self) -> bool {
        self.writer.as_ref().is_none_or(Writer::has_reserve)
    }

    /// Returns the size of the next segment in bytes, or `None` if it does not fit on the disk.
    pub(crate) fn spare_bytes(&self) -> Option<u64> {
        (self.writer.as_ref()).map_or(Some(u64::MAX), Writer::spare_bytes)
    }

    fn bytes_under_way(&self) -> u64 {
        // A log without a record in the queue does not wait for those of others, and nothing would wake it.
        let writer = self.writer.as_ref().filter(|_| self.written > self.durable);
        writer.map_or(0, Writer::bytes_under_way)
    }

    pub(crate) const fn writer(&self) -> Option<&Writer> {
        self.writer.as_ref()
    }

    /// Returns the reason for the end of the journal thread.
    pub(crate) fn failure(&self) -> StopReason {
        let error = self.writer.as_ref().and_then(Writer::failure);
        error.map_or(StopReason::Aborted, StopReason::Journal)
    }

    /// Waits until all submitted records are durable and the journal thread has ended.
    pub(crate) async fn close(self) -> Result<(), StopReason> {
        let Some(writer) = self.writer else {
            return Ok(());
        };
        let failed = |error: Option<_>| error.map_or(StopReason::Aborted, StopReason::Journal);
        writer.close().await.map_err(failed)
    }

    pub(crate) fn status(&self, has_room: bool) -> JournalStatus {
        JournalStatus {
            durability: self.durability,
            written: self.written,
            durable: self.durable,
            bytes_under_way: self.bytes_under_way(),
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
