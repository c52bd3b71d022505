//! The feed of changes: applied commands, read from the log or from the entries on disk.
//!
//! A reader asks for the commands from a log index on, so nothing is queued for it and it never
//! holds up the member. The log also has entries that were not applied, such as commands that were
//! proposed twice. [`Skipped`] remembers those, also in snapshots.
//!
//! A log that loses entries gives their indexes to others, and in memory even their epochs. But
//! those are written at another log time, so a reader compares the time of the entry that it has
//! read last, as a follower compares the epoch.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use bytes::Bytes;
use quorate_core::parts::list_limit;
use quorate_core::snapshot_format::{EntryPage, EntryStamp};
use quorate_core::{
    Batch, BatchKind, Committed, Epoch, Position, Ranges, ReplicatedLog, SessionCall, SnapshotMeta,
    StateMachine, Timestamp, fields,
};

use super::Replica;

/// Log indexes of commands that had no effect. All members skip the same ones, but remember them
/// for different times, so they are no part of the digest.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Skipped {
    /// Log index up to which they are not known.
    after: Position,
    ranges: Ranges,
}

/// Tags of the fields in a snapshot. The last two are repeated for each range.
const AFTER: u8 = 4;
const START: u8 = 5;
const LENGTH: u8 = 6;

impl Default for Skipped {
    /// Knows none, as for a snapshot of an older program.
    fn default() -> Self {
        Self {
            after: Self::UNKNOWN,
            ranges: Ranges::new(),
        }
    }
}

impl Skipped {
    const UNKNOWN: Position = Position(u64::MAX);
    /// Largest number of ranges. Beyond it, the older half is forgotten.
    const RANGES_MAX: usize = 8192;

    /// Records that all commands after `applied` will be seen.
    pub(crate) fn begin(&mut self, applied: Position) {
        self.after = self.after.min(applied);
    }

    /// Records that `count` commands from `first` on had no effect.
    pub(crate) fn insert(&mut self, first: Position, count: u64) {
        self.ranges.insert(first.get(), first.get() + count);
        let limit = list_limit(Self::RANGES_MAX, 4);
        if self.ranges.runs().len() > limit {
            let (_, end) = self.ranges.runs()[limit / 2];
            self.forget_upto(Position(end - 1));
        }
    }

    /// Forgets the commands up to `last`.
    pub(crate) fn forget_upto(&mut self, last: Position) {
        self.after = self.after.max(last);
        self.ranges.remove_below(last.next().get());
    }

    /// Appends the fields of a snapshot.
    pub(crate) fn append_to(&self, bytes: &mut Vec<u8>) {
        if self.after != Self::UNKNOWN {
            fields::push(bytes, AFTER, self.after.get());
        }
        for (start, end) in self.ranges.runs() {
            fields::push(bytes, START, *start);
            fields::push(bytes, LENGTH, end - start);
        }
    }

    /// Decodes the fields of a snapshot. Returns `None` if they are malformed.
    pub(crate) fn read(bytes: &[u8]) -> Option<Self> {
        let (mut this, mut start) = (Self::default(), 0_u64);
        fields::read(bytes, |tag, value| {
            match tag {
                AFTER => this.after = Position(fields::number(value)?),
                START => start = fields::number(value)?,
                LENGTH => {
                    let end = start.checked_add(fields::number(value)?)?;
                    this.ranges.insert(start, end);
                }
                _ => {}
            }
            Some(true)
        })?;
        Some(this)
    }
}

/// The last entries of former generations. The log of a new generation is empty, and a small state
/// keeps no entries on disk, so a reader that is a moment behind would find a gap.
#[derive(Debug, Default)]
pub(crate) struct FormerEntries {
    runs: VecDeque<Committed>,
    bytes: u64,
}

impl FormerEntries {
    pub(crate) fn clear(&mut self) {
        *self = Self::default();
    }

    /// Drops the entries once the log no longer continues them.
    pub(crate) fn follow_log(&mut self, compacted: Position) {
        if self.runs.back().is_some_and(|run| run.last() < compacted) {
            self.clear();
        }
    }

    /// Returns the log index before the first entry, if there is one.
    pub(crate) fn dropped(&self) -> Option<Position> {
        self.runs.front().map(|run| run.first.prev())
    }

    fn push(&mut self, run: Committed, bytes_max: u64) {
        self.follow_log(run.first.prev());
        self.bytes += run.batch.weight();
        self.runs.push_back(run);
        while self.bytes > bytes_max
            && let Some(oldest) = self.runs.pop_front()
        {
            self.bytes -= oldest.batch.weight();
        }
    }

    fn held(&self, at: Position, bytes_max: u64) -> Option<(Epoch, Batch)> {
        let run = self
            .runs
            .get(self.runs.partition_point(|run| run.last() < at))?;
        let from = at.get().checked_sub(run.first.get())?;
        Some((
            run.epoch,
            run.batch.slice(from, run.batch.fit(from, bytes_max)),
        ))
    }

    fn held_for_feeds(
        &self,
        log: &impl ReplicatedLog,
        at: Position,
        bytes_max: u64,
    ) -> Option<(Epoch, Batch)> {
        log.held(at, bytes_max).or_else(|| self.held(at, bytes_max))
    }

    fn epoch_before(&self, log: &impl ReplicatedLog, next: Position) -> Option<Epoch> {
        let before = Some(next.prev()).filter(|before| *before > Position::ZERO)?;
        self.held_for_feeds(log, before, 1).map(|(epoch, _)| epoch)
    }

    /// Returns the log time of the last entry before `next` that has one. Zero if the log has
    /// dropped it. Only the entries with which a new leader begins have none, so they are few.
    fn time_before(&self, log: &impl ReplicatedLog, next: Position) -> Timestamp {
        let earlier = (1..next.get()).rev();
        let held = earlier.map_while(|at| self.held_for_feeds(log, Position(at), 1));
        let mut times = held.map(|(_, batch)| batch.label().time);
        times
            .find(|time| *time != Timestamp::ZERO)
            .unwrap_or_default()
    }
}

/// Consecutive log entries, of which only the applied commands are shown. They share the memory of
/// the log.
#[derive(Debug)]
pub struct AppliedCommands {
    runs: Vec<Committed>,
    skipped: Ranges,
    next: Position,
    before: EntryStamp,
}

impl AppliedCommands {
    /// Returns the commands of a page, without those at the `skipped` log indexes.
    pub fn from_parts(page: EntryPage, skipped: Ranges) -> Self {
        Self {
            next: page.last().next(),
            before: page.before,
            runs: page.runs,
            skipped,
        }
    }

    /// Returns all its entries, and the log indexes of those that had no effect.
    pub fn into_parts(self) -> (EntryPage, Ranges) {
        let Self { before, runs, .. } = self;
        (EntryPage { before, runs }, self.skipped)
    }

    /// Returns the log index behind these entries, at which a reader continues.
    pub const fn next(&self) -> Position {
        self.next
    }

    /// Returns the commands with their log indexes, in order.
    pub fn commands(&self) -> impl Iterator<Item = (Position, Bytes)> {
        self.runs.iter().flat_map(move |run| {
            let (body, kind) = (run.batch.body(), run.batch.kind());
            let positions = (0..).map(|index| run.first.plus(index));
            let all = positions.zip(run.batch.commands());
            let applied = all.filter(|(at, _)| !self.skipped.contains(at.get()));
            applied.filter_map(move |(at, (_, whole))| {
                let command = match kind {
                    BatchKind::Commands => whole,
                    BatchKind::Session => match SessionCall::split(whole)? {
                        (SessionCall::Apply { .. }, command) => command,
                        _ => return None,
                    },
                    BatchKind::Noop | BatchKind::Configuration => return None,
                };
                Some((at, body.slice_ref(command)))
            })
        })
    }

    /// Returns the log indexes from which on the entries have another log time, and that time.
    ///
    /// The first has index zero, and the time of the entry before these: zero if the log has
    /// dropped it. An entry without a time counts as having that of the one before it.
    pub fn times(&self) -> impl Iterator<Item = (Position, Timestamp)> {
        let runs = self.runs.iter();
        let times = runs.map(|run| (run.first, run.batch.label().time));
        let stamped = times.filter(|(_, time)| *time != Timestamp::ZERO);
        [(Position::ZERO, self.before.time)]
            .into_iter()
            .chain(stamped)
    }
}

/// Applied commands that the log has dropped, and that the driver may find among the entries on disk.
#[derive(Debug)]
pub struct StoredCommands {
    /// Log index of the first entry.
    pub first: Position,
    /// Snapshot that the entries lead to.
    pub upto: SnapshotMeta,
    skipped: Ranges,
}

impl StoredCommands {
    /// Returns the applied commands in the page that begins at [`Self::first`].
    pub fn in_page(self, page: EntryPage) -> AppliedCommands {
        AppliedCommands::from_parts(page, self.skipped)
    }
}

impl<L: ReplicatedLog, S: StateMachine> Replica<L, S> {
    /// Keeps the entries of the retired log up to its seal, and the entry that follows that.
    pub(super) fn keep_entries_for_feeds(&mut self, behind_seal: Committed) {
        let bytes_max = self.config.budget.log / 2;
        let mut first = self.leading.status.compacted.next();
        while first < behind_seal.first
            && let Some((epoch, batch)) = self.log.held(first, u64::MAX)
        {
            let run = Committed {
                first,
                epoch,
                batch,
            };
            first = run.last().next();
            self.former_entries.push(run, bytes_max);
        }
        self.former_entries.push(behind_seal, bytes_max);
    }

    /// Returns the memory of the entries that are kept for feeds beside the log, in bytes.
    pub const fn feed_bytes(&self) -> u64 {
        self.former_entries.bytes
    }

    /// Returns where to read on after [`Self::applied_commands`] has returned `None`.
    pub fn stored_commands(&self, from: Position) -> Option<StoredCommands> {
        let (skipped, first) = (&self.state.bookkeeping.skipped, from.max(Position(1)));
        let upto = self.snapshots.newest()?;
        let is_known = first > skipped.after && upto.position <= self.applied_for_reads()?;
        (is_known && self.snapshots.shares_entries()).then(|| StoredCommands {
            first,
            upto,
            skipped: skipped.ranges.clone(),
        })
    }

    /// Returns the applied commands in about `bytes_max` bytes of the log, from `from` on, or `None`
    /// if the log has dropped that index.
    ///
    /// The result covers no entry if none is applied yet, or the state cannot be used at the moment.
    pub fn applied_commands(&self, from: Position, bytes_max: u64) -> Option<AppliedCommands> {
        let skipped = &self.state.bookkeeping.skipped;
        // A state on disk can be ahead of what the log knows to be committed.
        let last = self
            .applied_for_reads()
            .unwrap_or_default()
            .min(self.leading.status.committed);
        let next = from.max(Position(1));
        let before = (next <= last.next()).then(|| EntryStamp {
            epoch: self
                .former_entries
                .epoch_before(&self.log, next)
                .unwrap_or_default(),
            time: self.former_entries.time_before(&self.log, next),
        });
        let mut found = AppliedCommands {
            runs: Vec::new(),
            skipped: Ranges::new(),
            next,
            before: before.unwrap_or_default(),
        };
        if found.next <= last && found.next <= skipped.after {
            return None;
        }
        let mut room = bytes_max.max(1);
        while found.next <= last && room > 0 {
            let first = found.next;
            let Some((epoch, batch)) = self.former_entries.held_for_feeds(&self.log, first, room)
            else {
                return Some(found).filter(|found| !found.runs.is_empty());
            };
            let batch = batch.slice(0, batch.len().min(last.next().get() - first.get()));
            room = room.saturating_sub(batch.weight());
            found.next = first.plus(batch.len());
            let ranges = skipped.ranges.runs();
            let behind = &ranges[ranges.partition_point(|(_, end)| *end <= first.get())..];
            for (start, end) in behind.iter().take_while(|run| run.0 < found.next.get()) {
                found.skipped.insert(*start, *end);
            }
            found.runs.push(Committed {
                first,
                epoch,
                batch,
            });
        }
        Some(found)
    }

    /// Returns the stamp of the last applied entry. `None` while the state cannot be used.
    pub fn applied_stamp(&self) -> Option<EntryStamp> {
        self.applied_for_reads().map(|_| EntryStamp {
            epoch: self.state.epoch,
            time: self.state.bookkeeping.time,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Snapshots on disk have this form.
    #[test]
    fn skipped_commands_have_these_fields() {
        let mut skipped = Skipped::default();
        assert_eq!(Skipped::read(&[]).as_ref(), Some(&skipped));
        skipped.begin(Position(3));
        skipped.insert(Position(5), 1);
        skipped.insert(Position(256), 2);
        let mut bytes = Vec::new();
        skipped.append_to(&mut bytes);
        assert_eq!(bytes, [4, 1, 3, 5, 1, 5, 6, 1, 1, 5, 2, 0, 1, 6, 1, 2]);
        assert_eq!(Skipped::read(&bytes), Some(skipped));
    }

    #[test]
    fn a_forgotten_range_is_not_taken_for_applied() {
        let mut skipped = Skipped::default();
        skipped.begin(Position::ZERO);
        for even in (2..).step_by(2).take(Skipped::RANGES_MAX + 1) {
            skipped.insert(Position(even), 1);
        }
        assert_eq!(skipped.ranges.runs().len(), Skipped::RANGES_MAX / 2);
        assert_eq!(skipped.ranges.runs()[0].0, skipped.after.get() + 2);
    }
}
