//! Log of Raft and primary-backup in memory, stored as runs of entries after the base.
//!
//! ```text
//!  base   committed   durable   last        runs: each a slice of one batch, one epoch, one record
//!   │         │          │        │
//!   ▼         ▼          ▼        ▼
//!   ·[1 2 3][4 5][6][7 8 9 10][11 12]
//! ```
//! - Runs are consecutive. Epochs and journal sequence numbers never decrease from one to the next.
//! - `base <= committed <= last` and `durable <= last`. `committed` and `durable` are independent of each other: a quorum of
//!   faster disks may commit entries that this one is still writing.
//! - Committed entries are never removed (asserted), unless [`ChainedLog::retract`] has undone their commit.
//! - The cost of a run does not depend on its number of entries. A run is split only if entries are removed, committed or
//!   sent up to a position inside it.

use alloc::collections::VecDeque;

use crate::{Batch, Committed, Epoch, Mark, Position, partition_from_end};

/// Position and epoch of an entry. Two logs that both have it are equal up to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EntryId {
    /// Log index.
    pub position: Position,
    /// Epoch in which the entry was proposed.
    pub epoch: Epoch,
}

/// Log in which each entry identifies all entries before it.
#[derive(Clone, Debug)]
pub struct ChainedLog {
    /// Last compacted entry. A snapshot covers all entries up to it.
    base: EntryId,
    /// Record of the base. When it is durable, all entries up to the base count as durable.
    base_mark: Mark,
    runs: VecDeque<Run>,
    /// Last durable position, and the number of durable runs.
    durable: (Position, usize),
    /// Last committed position, and the number of completely committed runs.
    committed: (Position, usize),
    /// Weight of all runs.
    bytes: u64,
    /// Weight of the runs that are not completely committed.
    uncommitted: u64,
    /// Weight of the runs that are not durable.
    unsynced: u64,
}

/// Run with its first position and the record that contains it.
#[derive(Clone, Debug)]
struct Run {
    first: Position,
    epoch: Epoch,
    mark: Mark,
    weight: u64,
    batch: Batch,
}

impl Run {
    fn last(&self) -> Position {
        Position(self.first.get() + self.batch.len() - 1)
    }

    fn end(&self) -> EntryId {
        EntryId {
            position: self.last(),
            epoch: self.epoch,
        }
    }
}

impl ChainedLog {
    /// Returns an empty log after `base`, which is durable and committed.
    pub fn new(base: impl Into<EntryId>) -> Self {
        let base = base.into();
        Self {
            base,
            base_mark: Mark::ZERO,
            runs: VecDeque::new(),
            durable: (base.position, 0),
            committed: (base.position, 0),
            bytes: 0,
            uncommitted: 0,
            unsynced: 0,
        }
    }

    /// Returns the last compacted entry.
    pub const fn base(&self) -> EntryId {
        self.base
    }

    /// Returns the last entry.
    #[inline]
    pub fn last(&self) -> EntryId {
        self.runs.back().map_or(self.base, Run::end)
    }

    /// Returns the last position that is durable on this disk.
    pub const fn durable(&self) -> Position {
        self.durable.0
    }

    /// Returns the last committed position.
    pub const fn committed(&self) -> Position {
        self.committed.0
    }

    /// Returns the weight of all entries.
    pub const fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns the weight of the entries that are not committed yet.
    pub const fn uncommitted(&self) -> u64 {
        self.uncommitted
    }

    /// Returns the weight of the entries that are not durable yet.
    pub const fn unsynced(&self) -> u64 {
        self.unsynced
    }

    /// Returns the record of the oldest run.
    pub fn oldest_mark(&self) -> Option<Mark> {
        self.runs.front().map(|run| run.mark)
    }

    /// Returns the epoch of the entry at `position`, which may be the base.
    pub fn epoch_at(&self, position: Position) -> Option<Epoch> {
        if position == self.base.position {
            return Some(self.base.epoch);
        }
        self.index_of(position).map(|index| self.runs[index].epoch)
    }

    /// Returns `true` if the log has exactly this entry.
    pub fn holds(&self, entry: impl Into<EntryId>) -> bool {
        let entry = entry.into();
        self.epoch_at(entry.position) == Some(entry.epoch)
    }

    /// Returns the last entry at or before `position` whose epoch is not higher than `epoch`, or `None` if it is before the
    /// base.
    ///
    /// Both sides of a conflict answer with this entry, so one round trip skips everything that either side can exclude.
    /// This compares two epochs and so skips more than section 5.3 of the Raft paper proposes.
    pub fn floor(&self, position: Position, epoch: Epoch) -> Option<EntryId> {
        if position < self.base.position {
            return None;
        }
        let is_before = |run: &Run| run.first <= position && run.epoch <= epoch;
        match self.runs.partition_point(is_before).checked_sub(1) {
            Some(index) => Some(EntryId {
                position: self.runs[index].last().min(position),
                epoch: self.runs[index].epoch,
            }),
            None => (self.base.epoch <= epoch).then_some(self.base),
        }
    }

    /// Returns the first position after `prev` at which this log does not have the entry in `runs`, given as epochs and
    /// lengths.
    ///
    /// Entries with the same position and epoch are equal, so only epochs are compared.
    pub fn divergence(
        &self,
        prev: Position,
        runs: impl IntoIterator<Item = (Epoch, u64)>,
    ) -> Option<Position> {
        let mut at = prev.next();
        for (epoch, length) in runs {
            let end = at.plus(length);
            while at < end {
                let Some(index) = self.index_of(at) else {
                    return Some(at);
                };
                let run = &self.runs[index];
                if run.epoch != epoch {
                    return Some(at);
                }
                at = run.last().next().min(end);
            }
        }
        None
    }

    /// Appends a batch from the record `mark`.
    pub fn append(&mut self, epoch: Epoch, batch: Batch, mark: Mark) {
        let last = self.last();
        assert!(last.epoch <= epoch, "epochs never fall along a log");
        let weight = batch.weight();
        self.bytes += weight;
        self.uncommitted += weight;
        self.unsynced += weight;
        self.runs.push_back(Run {
            first: last.position.next(),
            epoch,
            mark,
            weight,
            batch,
        });
    }

    /// Removes all entries after `after`.
    pub fn truncate(&mut self, after: Position) {
        assert!(
            after >= self.committed.0,
            "a cut behind {after} would undo what is committed up to {}",
            self.committed.0
        );
        // A replay calls this for each record, while no run counts as durable: weighing them would take quadratic time.
        if after >= self.last().position {
            return;
        }
        while let Some(run) = self.runs.back().filter(|run| run.first > after) {
            self.bytes -= run.weight;
            self.uncommitted -= run.weight;
            self.runs.pop_back();
        }
        if let Some(run) = self.runs.back_mut().filter(|run| run.last() > after) {
            let kept = run.batch.slice(0, after.get() + 1 - run.first.get());
            let cut = run.weight - kept.weight();
            (run.batch, run.weight) = (kept, run.weight - cut);
            self.bytes -= cut;
            self.uncommitted -= cut;
        }
        self.durable.0 = self.durable.0.min(after);
        self.durable.1 = self.durable.1.min(self.runs.len());
        self.settle_committed();
        self.weigh_unsynced();
    }

    /// Undoes the commit of all entries after `after`. The caller must replace the state of the state machine.
    pub fn retract(&mut self, after: Position) {
        assert!(
            self.base.position <= after && after < self.committed.0,
            "only what is held and committed is given up"
        );
        while let Some(index) = self.committed.1.checked_sub(1) {
            let run = &self.runs[index];
            if run.last() <= after {
                break;
            }
            self.uncommitted += run.weight;
            self.committed.1 = index;
        }
        self.committed.0 = after;
    }

    /// Records that all records up to `upto` are durable. Returns `true` if this includes new entries.
    pub fn on_durable(&mut self, upto: Mark) -> bool {
        let before = self.durable.0;
        if self.base_mark <= upto {
            self.durable.0 = before.max(self.base.position);
        }
        while let Some(run) = self.runs.get(self.durable.1) {
            if run.mark > upto {
                break;
            }
            self.unsynced -= run.weight;
            self.durable = (self.durable.0.max(run.last()), self.durable.1 + 1);
        }
        self.durable.0 > before
    }

    /// Commits all entries up to `upto` and passes the new ones to `emit`, in order.
    pub fn commit(&mut self, upto: Position, mut emit: impl FnMut(Committed)) {
        assert!(
            upto <= self.last().position,
            "only what is held is committed"
        );
        while let Some(run) = self.runs.get(self.committed.1) {
            let first = run.first.max(self.committed.0.next());
            let last = run.last().min(upto);
            if first <= last {
                let (from, to) = (
                    first.get() - run.first.get(),
                    last.get() + 1 - run.first.get(),
                );
                let is_whole = to - from == run.batch.len();
                emit(Committed {
                    first,
                    epoch: run.epoch,
                    batch: if is_whole {
                        run.batch.clone()
                    } else {
                        run.batch.slice(from, to)
                    },
                });
                self.committed.0 = last;
            }
            if run.last() > upto {
                break;
            }
            self.uncommitted -= run.weight;
            self.committed.1 += 1;
        }
    }

    /// Commits all entries up to `position` without passing them on, because the state machine has them.
    pub fn skip_to(&mut self, position: Position) {
        assert!(
            position <= self.last().position,
            "only what is held is committed"
        );
        self.committed.0 = self.committed.0.max(position);
        self.settle_committed();
    }

    /// Returns the entry before `first`, and the entries from `first` on as runs of one epoch each.
    ///
    /// The entries weigh at most `budget`, or are a single command. Small batches are joined. Returns `None` if `first` is
    /// compacted or more than one position after the last entry.
    pub fn read(&self, first: Position, budget: u64) -> Option<(EntryId, Runs<'_>)> {
        let last = self.last();
        let mut rest = Runs {
            held: &self.runs,
            cut: None,
            index: 0,
            end: 0,
        };
        if first == last.position.next() {
            return Some((last, rest));
        }
        let mut index = self.index_of(first)?;
        let run = &self.runs[index];
        let skip = first.get() - run.first.get();
        let prev = EntryId {
            position: first.prev(),
            epoch: match index.checked_sub(1) {
                _ if skip > 0 => run.epoch,
                Some(before) => self.runs[before].epoch,
                None => self.base.epoch,
            },
        };
        let mut weight = 0;
        if skip > 0 || run.weight > budget {
            let end = run.batch.fit(skip, budget);
            let batch = run.batch.slice(skip, end);
            weight = batch.weight();
            rest.cut = Some((run.epoch, batch));
            if end < run.batch.len() {
                return Some((prev, rest));
            }
            index += 1;
        }
        let fits = |run: &&Run| {
            weight = run.weight.saturating_add(weight);
            weight <= budget
        };
        rest.index = index;
        rest.end = index + self.runs.range(index..).take_while(fits).count();
        Some((prev, rest))
    }

    /// Returns all entries.
    pub fn into_runs(self) -> impl Iterator<Item = (Epoch, Batch)> {
        self.runs.into_iter().map(|run| (run.epoch, run.batch))
    }

    /// Returns the entries from `at` on in the same run. They weigh at most `budget`, or are a single command.
    pub fn run_at(&self, at: Position, budget: u64) -> Option<(Epoch, Batch)> {
        let run = &self.runs[self.index_of(at)?];
        let from = at.get() - run.first.get();
        let to = run.batch.fit(from, budget);
        Some((run.epoch, run.batch.slice(from, to)))
    }

    /// Returns the committed entries from `at` on in the same run. They weigh at most `budget`, or are a single command.
    pub fn committed_at(&self, at: Position, budget: u64) -> Option<Committed> {
        let (epoch, batch) = self.run_at(at, budget)?;
        let known = (self.committed.0.get() + 1).checked_sub(at.get())?;
        let batch = match known {
            0 => return None,
            known if known < batch.len() => batch.slice(0, known),
            _ => batch,
        };
        Some(Committed {
            first: at,
            epoch,
            batch,
        })
    }

    /// Returns the new base after a compaction up to `upto`, which deletes only whole runs.
    pub fn compactable(&self, upto: Position) -> EntryId {
        let upto = upto.min(self.committed.0);
        let gone = self.runs.partition_point(|run| run.last() <= upto);
        let last = gone.checked_sub(1);
        last.map_or(self.base, |index| self.runs[index].end())
    }

    /// Returns `true` if a snapshot of all committed entries would allow a compaction.
    pub fn is_compactable(&self) -> bool {
        self.compactable(self.committed.0) != self.base
    }

    /// Replaces the whole log by a snapshot that ends at `base`. `mark` is the record of this.
    pub fn install(&mut self, base: impl Into<EntryId>, mark: Mark) {
        let base = base.into();
        assert!(base.position > self.committed.0, "what is committed stays");
        let durable = self.durable.0.min(self.committed.0);
        *self = Self {
            base_mark: mark,
            durable: (durable, 0),
            ..Self::new(base)
        };
    }

    /// Deletes all entries up to `base`, the end of a committed run. `mark` is the record of this.
    pub fn compact(&mut self, base: impl Into<EntryId>, mark: Mark) {
        let base = base.into();
        assert!(self.ends_run(base), "only whole runs are compacted");
        self.skip_to(base.position);
        while let Some(run) = self.runs.front().filter(|run| run.first <= base.position) {
            self.bytes -= run.weight;
            self.committed.1 -= 1;
            self.durable.1 = self.durable.1.saturating_sub(1);
            self.runs.pop_front();
        }
        (self.base, self.base_mark) = (base, mark);
        self.weigh_unsynced();
    }

    /// Returns `true` if the log has this entry and it is the last one of its run.
    pub fn ends_run(&self, entry: impl Into<EntryId>) -> bool {
        let entry = entry.into();
        let ends = |index: usize| self.runs[index].last() == entry.position;
        self.holds(entry) && (entry == self.base || self.index_of(entry.position).is_some_and(ends))
    }

    /// Counts the completely committed runs again, after entries were removed.
    fn settle_committed(&mut self) {
        while let Some(run) = self.runs.get(self.committed.1) {
            if run.last() > self.committed.0 {
                break;
            }
            self.uncommitted -= run.weight;
            self.committed.1 += 1;
        }
    }

    /// Calculates the weight of the runs that are not durable. This is rare, and few runs wait for the disk.
    fn weigh_unsynced(&mut self) {
        let unsynced = self.runs.range(self.durable.1..);
        self.unsynced = unsynced.map(|run| run.weight).sum();
    }

    /// Returns the index of the run with `position`. Searches from the end, because most calls are for recent entries.
    fn index_of(&self, position: Position) -> Option<usize> {
        if position <= self.base.position {
            return None;
        }
        let is_before = |index: usize| self.runs[index].last() < position;
        let index = partition_from_end(self.runs.len(), is_before);
        (index < self.runs.len()).then_some(index)
    }
}

/// Entries read from a log, as epoch and batch of each run.
#[derive(Debug)]
pub struct Runs<'a> {
    held: &'a VecDeque<Run>,
    /// First run, if only a part of it was requested or fits.
    cut: Option<(Epoch, Batch)>,
    index: usize,
    end: usize,
}

impl Iterator for Runs<'_> {
    type Item = (Epoch, Batch);

    fn next(&mut self) -> Option<(Epoch, Batch)> {
        if let Some(cut) = self.cut.take() {
            return Some(cut);
        }
        if self.index == self.end {
            return None;
        }
        let epoch = self.held[self.index].epoch;
        let alike = self.held.range(self.index..self.end);
        let alike = alike.take_while(|run| run.epoch == epoch);
        let (batch, count) = Batch::join(alike.map(|run| &run.batch));
        self.index += count;
        Some((epoch, batch))
    }
}
