//! Moments at which a machine that [compares replies](StateMachine::compares_replies) has its
//! digests taken. None of them needs an entry.
//!
//! The digest of the state may cost as much as a snapshot. So a large state gets one only when the
//! weight of all commands passes a power of two that is no smaller than the state. That weight is
//! replicated, so all members choose the same log indexes. Up to a limit, time pays for a digest,
//! too, at the rate at which a small state is read.

use core::time::Duration;

use quorate_core::{Instant, Position, ReplicatedLog, StateMachine, Timestamp};

use super::digests::KEPT;
use super::{EVERY_MILLIS, UNSEEN_MAX};
use crate::Replica;
use crate::event::Effects;

/// Size up to which a state gets a digest whenever the replies do, in bytes.
const SMALL_BYTES: u64 = 64 << 10;
/// Bytes of state that each millisecond pays for.
const PAID_BYTES_PER_MILLISECOND: u64 = 128;
/// Size up to which time pays for a digest, in bytes. The log waits while its state is read.
const PAID_BYTES_MAX: u64 = 8 << 20;
/// Bytes of state for each microsecond between two digests that a member waits for.
const AWAITED_BYTES_PER_MICROSECOND: u64 = 16;

/// Progress towards the next digests.
#[derive(Debug, Default)]
pub(super) struct Schedule {
    /// Time of the last flush.
    pub(super) now: Instant,
    /// Time at which the log counts as quiet, so that the state as it is gets its digests.
    pub(super) quiet_at: Option<Instant>,
    /// Size of state that the quiet up to that time pays for.
    paid_by_quiet: u64,
    /// Weight of all commands at the end of the last interval.
    weight: u64,
    /// Size that the state was last seen to exceed, or zero.
    exceeded: u64,
}

impl Schedule {
    /// Lets digests follow soon, unless something else changes before.
    pub(super) fn await_quiet(&mut self) {
        self.quiet_at = Some(self.now + UNSEEN_MAX);
        self.paid_by_quiet = UNSEEN_MAX.as_millis() as u64 * PAID_BYTES_PER_MILLISECOND;
    }

    /// Waits for as long again, if that can pay for a state which was too large so far.
    fn await_longer_quiet(&mut self) {
        if self.paid_by_quiet.max(self.exceeded) < PAID_BYTES_MAX {
            let millis = self.paid_by_quiet / PAID_BYTES_PER_MILLISECOND;
            self.quiet_at = Some(self.now + Duration::from_millis(millis));
            self.paid_by_quiet = PAID_BYTES_MAX.min(2 * self.paid_by_quiet);
        }
    }

    pub(super) const fn is_state_large(&self) -> bool {
        self.exceeded > 0
    }

    /// Returns the further pause between two digests that a member waits for.
    pub(super) const fn pause(&self) -> Duration {
        Duration::from_micros(self.exceeded / AWAITED_BYTES_PER_MICROSECOND)
    }

    fn is_small(&mut self, machine: &impl StateMachine) -> bool {
        let is_small = !machine.digest_exceeds(SMALL_BYTES);
        self.exceeded = if is_small {
            0
        } else {
            self.exceeded.max(SMALL_BYTES)
        };
        is_small
    }

    /// Returns `true` if this `step` of weight or time pays for a digest.
    fn is_paid_for(&mut self, machine: &impl StateMachine, step: u64) -> bool {
        if self.is_small(machine) {
            return true;
        }
        if step <= self.exceeded {
            return false;
        }
        let is_paid_for = !machine.digest_exceeds(step);
        // The state may shrink, so smaller steps get another try after each digest.
        self.exceeded = if is_paid_for { SMALL_BYTES } else { step };
        is_paid_for
    }
}

/// Returns the greatest power of two with a multiple between both numbers, or zero.
fn step_between(former: u64, present: u64) -> u64 {
    (former ^ present).checked_ilog2().map_or(0, |bit| 1 << bit)
}

impl<L: ReplicatedLog, S: StateMachine> Replica<L, S> {
    /// Returns `true` if a digest of the state costs little.
    pub fn has_small_state(&self) -> bool {
        !self.state.machine.digest_exceeds(SMALL_BYTES)
    }

    /// Takes the digests at the end of an interval. `next` is the log time of the next entry.
    pub(super) fn end_interval(&mut self, next: Timestamp, is_state_wanted: bool) {
        let Some(replies) = self.state.bookkeeping.replies else {
            return;
        };
        self.comparison.due |= self.comparison.replies.take(replies.digest());
        let former = core::mem::replace(&mut self.comparison.schedule.weight, replies.weight());
        let paid_until = |time: Timestamp| time.0.wrapping_mul(PAID_BYTES_PER_MILLISECOND);
        let of_time = step_between(paid_until(self.state.bookkeeping.time), paid_until(next));
        let step = step_between(former, replies.weight()).max(of_time.min(PAID_BYTES_MAX));
        // A log that was quiet has this digest already.
        let last = self.comparison.digests.own();
        if last.is_some_and(|last| last.at == self.state.applied) || self.is_far_behind(next) {
            return;
        }
        let schedule = &mut self.comparison.schedule;
        if is_state_wanted || schedule.is_paid_for(&self.state.machine, step) {
            self.take_state_digest();
        }
    }

    /// Returns `true` if no member would still know its digest for an entry of this time.
    fn is_far_behind(&self, time: Timestamp) -> bool {
        let forgotten = time.plus_millis(KEPT as u64 * EVERY_MILLIS);
        let newest = self.backlog.runs.iter().rev().take(KEPT);
        let mut times = newest.map(|run| run.batch.label().time);
        // The replay of a file has no members.
        self.log.configuration().members().is_empty()
            || self.condition.is_loading()
            || self.condition.is_rebuilding()
            || times.any(|time| time > forgotten)
    }

    /// Takes and notes the digests of a log that has become quiet.
    pub(super) fn settle(&mut self, now: Instant, out: &mut Effects<L, S>) {
        let schedule = &mut self.comparison.schedule;
        schedule.now = now;
        if schedule.quiet_at.take_if(|at| *at <= now).is_none() {
            return;
        }
        let Some(replies) = self.reply_digest() else {
            return;
        };
        if !self.condition.is_whole() || self.state.applied == Position::ZERO {
            return;
        }
        self.comparison.due |= self.comparison.replies.take(replies);
        // In a dispute, the writes have stopped, and the state of each member may decide it.
        let is_disputed = self.comparison.is_undecided();
        let schedule = &mut self.comparison.schedule;
        let paid = schedule.paid_by_quiet;
        if schedule.is_paid_for(&self.state.machine, paid) || is_disputed {
            self.take_state_digest();
        } else {
            schedule.await_longer_quiet();
        }
        if is_disputed || self.condition.is_wrong() {
            self.rest.spread_facts();
        }
        self.write_notes(now, out);
    }
}
