//! Slots of an acceptor, stored as runs with gaps between them.
//!
//! ```text
//!  base      settled            last
//!   │           │                │        runs: each a slice of one batch, one ballot, one record
//!   ▼           ▼                ▼
//!   ·[1 2 3][4 5] ·  ·[8 9][10 11]
//!                └ gap  ┘
//! ```
//! - Runs are in ascending order and do not overlap. There are no gaps at or below `settled`.
//! - Ballots may increase and decrease from run to run, because each slot has its own.
//! - A value replaces those of earlier ballots, never those of later ones.
//! - The cost of a run does not depend on its number of slots.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use quorate_core::{Committed, Configuration, Mark, Position, partition_from_end};
use smallvec::SmallVec;

use crate::ballot::join;
use crate::{Ballot, Value, Vote};

#[derive(Clone, Debug)]
pub(crate) struct Slots {
    /// Last deleted slot. A snapshot covers all slots up to it.
    base: Position,
    /// Last delivered slot.
    settled: Position,
    runs: VecDeque<Held>,
    /// Weight of all runs.
    bytes: u64,
    /// Weight of the runs that are not fully delivered.
    open: u64,
}

/// Run with its first slot and the record that contains it.
#[derive(Clone, Debug)]
struct Held {
    first: Position,
    ballot: Ballot,
    mark: Mark,
    weight: u64,
    value: Value,
}

impl Held {
    fn last(&self) -> Position {
        Position(self.first.get() + self.value.slots() - 1)
    }

    /// Returns the part of this run in `first..=last`, which must overlap it.
    fn part(&self, first: Position, last: Position) -> Self {
        let from = first.max(self.first).get() - self.first.get();
        let to = last.min(self.last()).get() + 1 - self.first.get();
        let value = self.value.part(from, to);
        Self {
            first: self.first.plus(from),
            weight: value.batch.weight(),
            value,
            ..*self
        }
    }
}

/// Result of comparing a proposal with the stored values in its slots.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fit {
    /// Some slots were not accepted in this ballot yet.
    Fresh,
    /// All slots were accepted in this ballot.
    Known,
    /// Some slot has another value in this ballot, another value that is chosen, or a value of a later ballot.
    Conflict,
}

impl Slots {
    /// Creates a store without slots after `base`, which is delivered.
    pub(crate) const fn new(base: Position) -> Self {
        Self {
            base,
            settled: base,
            runs: VecDeque::new(),
            bytes: 0,
            open: 0,
        }
    }

    /// Returns the last deleted slot.
    pub(crate) const fn base(&self) -> Position {
        self.base
    }

    /// Returns the last delivered slot.
    pub(crate) const fn settled(&self) -> Position {
        self.settled
    }

    /// Returns the last slot with a value, or the base.
    pub(crate) fn last(&self) -> Position {
        self.runs
            .back()
            .map_or(self.settled, |held| held.last().max(self.settled))
    }

    /// Returns the weight of all values.
    pub(crate) const fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns the weight of the values that are not delivered yet.
    pub(crate) const fn open(&self) -> u64 {
        self.open
    }

    /// Returns the oldest record that contains a run.
    pub(crate) fn oldest_mark(&self) -> Option<Mark> {
        self.runs.iter().map(|held| held.mark).min()
    }

    /// Returns the first slot without a value, beginning at `from`.
    pub(crate) fn gap(&self, from: Position) -> Position {
        let mut at = from;
        for held in self.runs.range(self.index_from(from)..) {
            if held.first > at {
                break;
            }
            at = held.last().next();
        }
        at
    }

    /// Compares a proposal in `ballot` with the stored values.
    pub(crate) fn fit(&self, first: Position, ballot: Ballot, values: &[Value]) -> Fit {
        let mut fit = Fit::Known;
        let mut at = first;
        for value in values {
            let end = at.plus(value.slots());
            let mut covered = at;
            for held in self.runs.range(self.index_from(at)..) {
                if held.first >= end {
                    break;
                }
                let settled = held.first.max(at) <= self.settled;
                if (held.ballot == ballot || settled) && held.value.born != value.born {
                    return Fit::Conflict;
                }
                if held.ballot > ballot {
                    return Fit::Conflict;
                }
                if held.ballot < ballot || held.first > covered {
                    fit = Fit::Fresh;
                }
                covered = held.last().next();
            }
            if covered < end {
                fit = Fit::Fresh;
            }
            at = end;
        }
        fit
    }

    /// Stores a value, in place of those accepted in earlier ballots.
    pub(crate) fn put(&mut self, first: Position, ballot: Ballot, value: Value, mark: Mark) {
        assert!(first > self.base, "what is gone stays gone");
        let last = first.plus(value.slots()).prev();
        self.carve(first, last, ballot, &value);
        let held = Held {
            first,
            ballot,
            mark,
            weight: value.batch.weight(),
            value,
        };
        self.count(&held);
        if self.runs.back().is_none_or(|newest| newest.first < first) {
            return self.runs.push_back(held);
        }
        self.runs.insert(self.index_from(first), held);
    }

    /// Removes the values in `first..=last`, to store one of `ballot` there.
    fn carve(&mut self, first: Position, last: Position, ballot: Ballot, value: &Value) {
        let low = self.index_from(first);
        let overlap = self.runs.range(low..);
        let high = low + overlap.take_while(|held| held.first <= last).count();
        if low == high {
            return;
        }
        let mut rest: SmallVec<Held, 2> = SmallVec::new();
        for held in self.runs.drain(low..high) {
            assert!(
                held.ballot <= ballot,
                "a later ballot's vote is never replaced"
            );
            assert!(
                held.ballot < ballot || held.value.born == value.born,
                "a second value at slot {first} in ballot {ballot} (P20)"
            );
            assert!(
                held.first.max(first) > self.settled || held.value.born == value.born,
                "another value at slot {first} than was chosen (P1)"
            );
            self.bytes -= held.weight;
            if held.last() > self.settled {
                self.open -= held.weight;
            }
            if held.first < first {
                rest.push(held.part(held.first, first.prev()));
            }
            if held.last() > last {
                rest.push(held.part(last.next(), held.last()));
            }
        }
        for (offset, held) in rest.into_iter().enumerate() {
            self.count(&held);
            self.runs.insert(low + offset, held);
        }
    }

    fn count(&mut self, held: &Held) {
        self.bytes += held.weight;
        if held.last() > self.settled {
            self.open += held.weight;
        }
    }

    /// Marks all slots up to `upto` as delivered and passes the new ones to `emit`, in order.
    ///
    /// Stops after a configuration and returns it. Stops before it if `changes` is `false`. All these slots must have their
    /// chosen values.
    pub(crate) fn settle(
        &mut self,
        upto: Position,
        changes: bool,
        mut emit: impl FnMut(Committed),
    ) -> Option<(Position, Configuration)> {
        if upto <= self.settled {
            return None;
        }
        let start = self.index_from(self.settled.next());
        for held in self.runs.range(start..) {
            if held.first > upto {
                break;
            }
            let configuration = held.value.is_configuration();
            if configuration && !changes {
                return None;
            }
            let first = held.first.max(self.settled.next());
            assert_eq!(
                first,
                self.settled.next(),
                "entries are committed without gaps"
            );
            let part = held.part(first, upto);
            self.settled = part.last();
            emit(Committed {
                first,
                epoch: part.value.born.epoch(),
                batch: part.value.batch,
            });
            if held.last() <= upto {
                self.open -= held.weight;
            }
            if configuration {
                let said = held.value.batch.configured();
                return Some((self.settled, said.expect("it was looked at when it came")));
            }
        }
        assert!(self.settled >= upto, "only stored entries are committed");
        None
    }

    /// Marks all slots up to `upto` as delivered without passing them on, because the state machine has them.
    pub(crate) fn skip(&mut self, upto: Position) {
        while self.settle(upto, true, |_| {}).is_some() {}
    }

    /// Returns consecutive values from `first` to `last`, with small batches joined: as many as fit into `budget`, at least
    /// one.
    pub(crate) fn read(&self, first: Position, last: Position, budget: u64) -> SmallVec<Value, 1> {
        let mut values = SmallVec::new();
        let (mut at, mut left) = (first, budget);
        for held in self.runs.range(self.index_from(first)..) {
            if held.first > at || at > last {
                break;
            }
            let from = at.get() - held.first.get();
            let end = (last.get() + 1 - held.first.get()).min(held.value.slots());
            let to = held.value.batch.fit(from, left).min(end);
            let value = held.value.part(from, to);
            let weight = value.batch.weight();
            if weight > left && !values.is_empty() {
                break;
            }
            left = left.saturating_sub(weight);
            at = at.plus(value.slots());
            values.push(value);
            if to < end {
                break;
            }
        }
        join(values)
    }

    /// Returns the value at `at` up to `last`: as much as fits into `budget`, at least one slot.
    pub(crate) fn run_at(&self, at: Position, last: Position, budget: u64) -> Option<Value> {
        let held = self.runs.get(self.index_from(at))?;
        if held.first > at || at > last {
            return None;
        }
        let from = at.get() - held.first.get();
        let end = (last.get() + 1 - held.first.get()).min(held.value.slots());
        let to = held.value.batch.fit(from, budget).min(end);
        Some(held.value.part(from, to))
    }

    /// Returns the ballot in which the value at `at` was accepted.
    pub(crate) fn ballot_at(&self, at: Position) -> Option<Ballot> {
        let held = self.runs.get(self.index_from(at))?;
        (held.first <= at).then_some(held.ballot)
    }

    /// Returns the votes from `from` on, as many as fit into `budget` and at least one, and the slot at which to continue.
    pub(crate) fn votes(&self, from: Position, budget: u64) -> (Vec<Vote>, Option<Position>) {
        let mut votes = Vec::new();
        let mut left = budget;
        for held in self.runs.range(self.index_from(from)..) {
            let start = from.max(held.first).get() - held.first.get();
            let to = held.value.batch.fit(start, left);
            let value = held.value.part(start, to);
            let weight = value.batch.weight();
            let first = held.first.plus(start);
            if weight > left && !votes.is_empty() {
                return (votes, Some(first));
            }
            left = left.saturating_sub(weight);
            votes.push(Vote {
                first,
                ballot: held.ballot,
                value,
            });
            if to < held.value.slots() {
                return (votes, Some(held.first.plus(to)));
            }
        }
        (votes, None)
    }

    /// Calls `visit` with every run in `first..=last` that was accepted in `ballot`.
    pub(crate) fn accepted_in(
        &self,
        ballot: Ballot,
        first: Position,
        last: Position,
        mut visit: impl FnMut(u64, u64),
    ) {
        for held in self.runs.range(self.index_from(first)..) {
            if held.first > last {
                break;
            }
            if held.ballot == ballot {
                let (from, to) = (held.first.max(first), held.last().min(last));
                visit(from.get(), to.get() + 1);
            }
        }
    }

    /// Returns the last configuration that is not delivered yet.
    pub(crate) fn open_configuration(&self) -> Option<Configuration> {
        let open = self.runs.range(self.index_from(self.settled.next())..);
        open.rev().find_map(|held| held.value.batch.configured())
    }

    /// Calls `visit` with every run.
    pub(crate) fn held(&self, mut visit: impl FnMut(u64, u64)) {
        for held in &self.runs {
            visit(held.first.get(), held.last().get() + 1);
        }
    }

    /// Deletes all slots up to `base`, which a snapshot covers.
    pub(crate) fn forget(&mut self, base: Position) {
        while let Some(held) = self.runs.front().filter(|held| held.first <= base) {
            self.bytes -= held.weight;
            if held.last() > self.settled {
                self.open -= held.weight;
            }
            let rest = (held.last() > base).then(|| held.part(base.next(), held.last()));
            self.runs.pop_front();
            if let Some(rest) = rest {
                self.count(&rest);
                self.runs.push_front(rest);
                break;
            }
        }
        self.base = self.base.max(base);
        if self.settled < self.base {
            // A run across the base was cut above, so its rest counts as open.
            self.settled = self.base;
        }
    }

    /// Returns the first run that ends at or after `from`. Searches from the end, because most calls are for recent slots.
    fn index_from(&self, from: Position) -> usize {
        partition_from_end(self.runs.len(), |index| self.runs[index].last() < from)
    }
}
