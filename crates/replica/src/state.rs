//! Replicated state, and the queue of committed entries that are not applied yet.

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::cell::Cell;

use quorate_core::{ApplyContext, Committed, Epoch, Position, StateMachine, Ticket, Timestamp};

use super::comparison::replies::ReplyHash;
use super::log_time::wakeup::Wakeup;
use super::snapshot::bookkeeping::Bookkeeping;
use super::snapshot::image::Restored;

/// State after all applied entries.
pub(super) struct State<S> {
    pub(super) machine: S,
    pub(super) bookkeeping: Bookkeeping,
    pub(super) applied: Position,
    /// Epoch of the entry at `applied`.
    pub(super) epoch: Epoch,
    /// Last wake-up that the machine was asked for.
    wakeup: Cell<Option<Wakeup>>,
}

impl<S: StateMachine> State<S> {
    /// Creates the state of a snapshot, or the one before the first command.
    pub(super) fn of(mut restored: Restored<S>) -> Self {
        let snapshot = restored.snapshot;
        let resumed = restored
            .resumed
            .map(|(position, epoch, _)| (position, epoch));
        let taken = snapshot.map(|snapshot| (snapshot.position, snapshot.epoch));
        let (applied, epoch) = resumed.or(taken).unwrap_or_default();
        restored.bookkeeping.skipped.begin(applied);
        let replies = &mut restored.bookkeeping.replies;
        let continued = replies.unwrap_or(ReplyHash::beginning_behind(applied));
        *replies = restored.machine.compares_replies().then_some(continued);
        Self {
            machine: restored.machine,
            bookkeeping: restored.bookkeeping,
            applied,
            epoch,
            wakeup: Cell::new(None),
        }
    }

    /// Returns the log index of the last configuration in the state, or zero.
    pub(super) fn configured(&self) -> Position {
        let last = self.bookkeeping.configured.as_ref();
        last.map_or(Position::ZERO, |(at, _)| *at)
    }

    /// Applies a command. It is one of a session if its reply has to be `stored`. May leave out the
    /// reply unless it `is_awaited`.
    #[inline]
    pub(super) fn apply(
        &mut self,
        at: ApplyContext,
        command: &[u8],
        stored: Option<&mut Vec<u8>>,
        is_awaited: bool,
    ) -> Option<S::Reply> {
        let machine = &mut self.machine;
        match (&mut self.bookkeeping.replies, stored) {
            (Some(replies), stored) => {
                let (reply, hash) = machine.apply_hashed(at, command, stored, is_awaited);
                replies.add(at, command, hash);
                reply
            }
            (None, Some(stored)) => machine.apply_in_session(at, command, stored, is_awaited),
            (None, None) => Some(machine.apply(at, command)),
        }
    }

    /// Returns the wake-up of the machine, which is asked at most once for each state.
    pub(super) fn wakeup(&self) -> Wakeup {
        let former = self.wakeup.get();
        if let Some(known) = former.filter(|former| former.applied == self.applied) {
            return known;
        }
        let at = self.machine.wakeup();
        let wakeup = Wakeup::new(self.applied, self.bookkeeping.time, at, former);
        self.wakeup.set(Some(wakeup));
        wakeup
    }

    /// Returns `true` if the last wake-up was stuck. It does not call the machine, which may have
    /// panicked since.
    pub(super) fn had_stuck_wakeup(&self) -> bool {
        self.wakeup.get().is_some_and(Wakeup::is_stuck)
    }

    pub(super) fn next_expiry(&self) -> Option<Timestamp> {
        let sessions = self.bookkeeping.sessions.wakeup();
        sessions.into_iter().chain(self.wakeup().due()).min()
    }
}

/// Entries that are committed but not applied yet.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    pub(super) runs: VecDeque<Committed>,
    pub(super) bytes: u64,
    /// `true` to split runs that weigh more than may be applied at once.
    pub(super) splits: bool,
}

impl Backlog {
    /// Removes all entries.
    pub(super) fn clear(&mut self) {
        self.runs.clear();
        self.bytes = 0;
    }

    /// Removes the next entries and returns them with their weight.
    pub(super) fn next(&mut self, bytes_max: u64) -> Option<(Committed, u64)> {
        let mut run = self.runs.pop_front()?;
        let whole = run.batch.weight();
        self.bytes -= whole;
        let end = if whole <= bytes_max || !self.splits {
            run.batch.len()
        } else {
            run.batch.fit(0, bytes_max)
        };
        if end < run.batch.len() {
            let rest = run.batch.slice(end, run.batch.len());
            self.bytes += rest.weight();
            self.runs.push_front(Committed {
                first: run.first.plus(end),
                epoch: run.epoch,
                batch: rest,
            });
            run.batch = run.batch.slice(0, end);
        }
        let weight = run.batch.weight();
        Some((run, weight))
    }
}

/// What a member needs to continue after a command has panicked.
#[derive(Debug)]
pub(super) struct Panics<P> {
    /// Log index of the command being applied, and the request id if a local client waits for it. `None` between commands.
    pub(super) applying: Option<(Position, Option<Ticket>)>,
    /// `true` while it advances the time before that entry.
    pub(super) is_advancing: bool,
    /// State before the first command, until there is a snapshot to rebuild the state from.
    pub(super) initial: Option<P>,
}
