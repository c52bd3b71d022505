//! The acceptor: its promise, the values that it has accepted, and what of both is durable.
//!
//! (Paxos Made Simple, 2.2: P1a and the second halves of both phases; Paxos Made Moderately Complex, 2.1.)

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use quorate_core::{Mark, Position, Ranges};
use smallvec::SmallVec;

use crate::slots::{Fit, Slots};
use crate::vote_hold::VoteHold;
use crate::{Ballot, Value, Vote};

#[derive(Clone, Debug)]
pub(crate) struct Acceptor {
    /// The promised ballot. Lower ones are rejected.
    promised: Ballot,
    /// The record of the promise.
    promised_mark: Mark,
    /// The last durable promise. Only that one may be sent.
    durable_promise: Ballot,
    pub(crate) slots: Slots,
    /// Accepted values that are being written, the oldest first.
    writing: VecDeque<(Mark, Ballot, u64, u64)>,
    /// Slots that were accepted in the promised ballot and are durable, so that they can be acknowledged.
    taken: Ranges,
    /// Slots with any durable value.
    durable: Ranges,
    /// A value was accepted in the promised ballot, so its phase 1 is over.
    accepting: bool,
    /// The leader for which this acceptor withholds its promise from others.
    pub(crate) vote_hold: VoteHold,
}

impl Acceptor {
    /// Restores the acceptor from its journal. Everything in it is durable.
    pub(crate) fn restored(promised: Ballot, slots: Slots, vote_hold: VoteHold) -> Self {
        let (mut taken, mut durable) = (Ranges::new(), Ranges::new());
        let (first, last) = (slots.base().next(), slots.last());
        slots.accepted_in(promised, first, last, |start, end| {
            taken.insert(start, end);
        });
        slots.held(|start, end| {
            durable.insert(start, end);
        });
        Self {
            promised,
            promised_mark: Mark::ZERO,
            durable_promise: promised,
            slots,
            writing: VecDeque::new(),
            accepting: !taken.is_empty(),
            taken,
            durable,
            vote_hold,
        }
    }

    pub(crate) const fn promised(&self) -> Ballot {
        self.promised
    }

    /// Returns the record of the promise.
    pub(crate) const fn promised_mark(&self) -> Mark {
        self.promised_mark
    }

    /// Returns the last durable promise.
    pub(crate) const fn durable_promise(&self) -> Ballot {
        self.durable_promise
    }

    /// Returns `true` if the promise is durable.
    pub(crate) fn is_promise_durable(&self) -> bool {
        self.durable_promise == self.promised
    }

    /// Returns the durable slots that were accepted in the promised ballot.
    pub(crate) const fn taken(&self) -> &Ranges {
        &self.taken
    }

    /// Returns the last slot up to which all are delivered, or durable in the promised ballot.
    pub(crate) fn taken_upto(&self) -> Position {
        Position(self.taken.gap(self.slots.settled().next().get()) - 1)
    }

    /// Promises `ballot`. `mark` is the record of the promise.
    ///
    /// Values that are still being written in earlier ballots stay accepted, but are no longer acknowledged. They are durable
    /// before the promise is.
    pub(crate) fn promise(&mut self, ballot: Ballot, mark: Mark) {
        assert!(ballot > self.promised, "promises only rise (P2)");
        (self.promised, self.promised_mark) = (ballot, mark);
        (self.taken, self.accepting) = (Ranges::new(), false);
    }

    /// Compares a proposal in the promised ballot with the accepted values.
    pub(crate) fn fit(&self, first: Position, values: &[Value]) -> Fit {
        self.slots.fit(first, self.promised, values)
    }

    /// Accepts values in the promised ballot. `mark` is their record.
    pub(crate) fn accept(&mut self, first: Position, values: &SmallVec<Value, 1>, mark: Mark) {
        let mut at = first;
        for value in values {
            self.slots.put(at, self.promised, value.clone(), mark);
            at = at.plus(value.slots());
        }
        self.accepting = true;
        let written = (mark, self.promised, first.get(), at.get());
        self.writing.push_back(written);
    }

    /// Records that all records up to `upto` are durable. Returns `true` if there is more to acknowledge.
    pub(crate) fn on_durable(&mut self, upto: Mark) -> bool {
        if self.promised_mark <= upto {
            self.durable_promise = self.promised;
        }
        let mut grown = false;
        while let Some((mark, ballot, start, end)) = self.writing.front().copied() {
            if mark > upto {
                break;
            }
            self.writing.pop_front();
            self.durable.insert(start, end);
            if ballot == self.promised {
                self.taken.insert(start, end);
                grown = true;
            }
        }
        self.durable.remove_below(self.slots.base().next().get());
        grown
    }

    /// Returns the last slot up to which all have a durable value, in the log or in a snapshot.
    pub(crate) fn durable(&self) -> Position {
        let next = self.slots.base().next().get();
        Position(self.durable.gap(next) - 1).min(self.slots.last())
    }

    /// Returns up to `budget` bytes of votes from `from` on, and where the rest begins. `None` if phase 1 of the promised
    /// ballot is over.
    ///
    /// All of them were written before the promise, so they are durable when it is. They do not change between two pieces:
    /// after the promise only the ballot itself could change them, and that ends phase 1.
    pub(crate) fn votes(
        &self,
        from: Position,
        budget: u64,
    ) -> Option<(Vec<Vote>, Option<Position>)> {
        (!self.accepting).then(|| self.slots.votes(from, budget))
    }

    /// Calls `visit` with each run of slots in `first..=last` that were accepted in `ballot`. If the ballot's leader says that
    /// those slots are chosen, these are the chosen values.
    pub(crate) fn accepted_in(
        &self,
        ballot: Ballot,
        first: Position,
        last: Position,
        visit: impl FnMut(u64, u64),
    ) {
        self.slots.accepted_in(ballot, first, last, visit);
    }

    /// Drops all slots up to `base`.
    pub(crate) fn forget(&mut self, base: Position) {
        self.slots.forget(base);
        self.durable.remove_below(base.next().get());
        self.taken.remove_below(base.next().get());
    }
}

/// An answer that waits until the promise is durable. Its contents are read when it is sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Owed {
    /// A promise of this ballot, with the votes from this slot on.
    Promise(Ballot, Position),
    /// The slots accepted in the promised ballot.
    Accepted,
    /// The promise of a higher ballot.
    Nack,
    /// A fetch of the snapshot that the other member has offered. Sends no message.
    Fetch,
}
