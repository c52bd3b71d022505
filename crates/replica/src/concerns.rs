//! The concerns that a flush runs.
//!
//! Most turns of a log handle one step of a write. They name only the concerns that the step can give work, and a concern
//! stays due for as long as it has some. Any other input, a tick, and a change of leader or members name all.

use alloc::format;
use alloc::string::String;
use core::ops::{BitOr, BitOrAssign};

use quorate_core::{Input, ReplicatedLog, SenderInfo, StateMachine};

use super::event::{Clock, Effects};
use super::member::promotions::awaiting_promotion;
use super::{Replica, ReplicaMessage};

/// Set of concerns. Log time, health, the comparison of states and the rest follow every input, so they need no name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Concerns(u8);

impl Concerns {
    pub(super) const NONE: Self = Self(0);
    /// Commands on their way into the log.
    pub(super) const WRITES: Self = Self(1);
    /// Reads, and the questions of other members for them.
    pub(super) const READS: Self = Self(2);
    /// Seals, fetches, chunks for others, readmission, promotions, versions, and full logs and disks.
    pub(super) const UPKEEP: Self = Self(4);
    pub(super) const ALL: Self = Self(7);

    #[inline]
    const fn has(self, concern: Self) -> bool {
        self.0 & concern.0 != 0
    }

    /// Returns the concerns that a message names, before the log has got it.
    pub(super) const fn of_message<M>(parcel: &ReplicaMessage<M>, info: &SenderInfo) -> Self {
        if info.disk_full || info.fetched.is_some() {
            return Self::ALL;
        }
        match parcel {
            ReplicaMessage::Log(_) => Self::NONE,
            ReplicaMessage::Forward { .. } | ReplicaMessage::Refused { .. } => Self::WRITES,
            ReplicaMessage::ReadAt { .. } | ReplicaMessage::ReadFrom { .. } => Self::READS,
            _ => Self::ALL,
        }
    }
}

impl BitOr for Concerns {
    type Output = Self;

    #[inline]
    fn bitor(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }
}

impl BitOrAssign for Concerns {
    #[inline]
    fn bitor_assign(&mut self, other: Self) {
        *self = *self | other;
    }
}

impl<L: ReplicatedLog, S: StateMachine> Replica<L, S> {
    /// Sends everything that was submitted since the last call. Behind a queue, small commands wait up to 25 ms for others.
    ///
    /// To be called once for each iteration of the driver's loop, after all requests and events.
    pub fn flush(&mut self, clock: Clock, out: &mut Effects<L, S>) {
        self.name_all_concerns();
        self.flush_named(clock, out);
    }

    /// Lets the next [`Self::flush_named`] run all concerns.
    pub const fn name_all_concerns(&mut self) {
        self.due = Concerns::ALL;
    }

    /// Does what [`Self::flush`] does. Commands, reads, messages and events name their concerns by themselves. After any
    /// other call that changes the replica, the driver has to [name all](Self::name_all_concerns).
    pub fn flush_named(&mut self, clock: Clock, out: &mut Effects<L, S>) {
        let now = clock.now;
        // A concern can name others. Those before it in this order get their turn in the next flush.
        let named = core::mem::replace(&mut self.due, Concerns::NONE);
        let is_due = |this: &Self, concern| (named | this.due).has(concern);
        if is_due(self, Concerns::UPKEEP) {
            self.follow_snapshot(clock, out);
        }
        self.follow_rest(now, out);
        if is_due(self, Concerns::WRITES) {
            self.measure(now);
            self.writes.gather_if_due(now);
        }
        if is_due(self, Concerns::READS) {
            self.reads.gather(now, self.leading.status.leader.is_some());
        }
        if is_due(self, Concerns::WRITES | Concerns::READS) {
            // Retries wait for at least the time that the leader needs to answer.
            let answer = self.health.echoes.answer_of(self.leading.status.leader);
            (self.writes.answer, self.reads.answer) = (answer, answer);
        }
        if is_due(self, Concerns::WRITES) {
            self.follow_receivers(now);
            self.release_waiting(clock, out);
            self.hand_over(clock, out);
        }
        if is_due(self, Concerns::UPKEEP) {
            self.seek_readmission(clock, out);
        }
        if is_due(self, Concerns::READS) {
            self.ask(clock, out);
        }
        self.advance_time(clock, out);
        if is_due(self, Concerns::UPKEEP) {
            self.record_version(clock, out);
            self.record_commit(clock, out);
            self.order_promotions(now, out);
        }
        self.tend_health(now, out);
        if is_due(self, Concerns::UPKEEP) {
            self.fetch_on(now, out);
            self.serving.read_chunks(now, out);
            self.relieve(now, out);
        }
        self.compare_states(clock, out);
        self.follow_hosts(now, out);
        if self.log_deadline().is_some_and(|due| due <= now) {
            // The log holds proposals back for others that may follow. None will, in this iteration.
            self.step_log(now, Input::Tick, out);
            self.follow_hosts(now, out);
        }
        let (status, own) = (&self.leading.status, self.config.id);
        self.disks.on_flushed(status.last);
        self.early_commits.announce(own, status, &self.log, out);
        self.due |= self.unfinished(named | self.due);
    }

    /// Returns those of the concerns that have `run` which have work left.
    fn unfinished(&self, run: Concerns) -> Concerns {
        let mut unfinished = Concerns::NONE;
        // A leader samples its commits and measures its rate for the commands of others.
        if run.has(Concerns::WRITES)
            && (self.leads() || self.writes.is_busy() || self.disks.is_busy())
        {
            unfinished |= Concerns::WRITES;
        }
        if run.has(Concerns::READS) && (self.reads.is_busy() || self.time.reads.holds_questions()) {
            unfinished |= Concerns::READS;
        }
        let has_duties = || {
            self.state.machine.command_version() > 1
                || self.disks.is_any_full(&self.view())
                || awaiting_promotion(self.log.configuration()).any(|_| true)
        };
        let needs_upkeep = || {
            self.is_between_generations()
                // Those entries pass no commit that names a concern, and one may be a seal.
                || self.installing.is_replaying()
                || self.returning.is_busy()
                || self.snapshots.fetch.is_some()
                || self.snapshots.seeking.is_some()
                || self.serving.deadline().is_some()
                || self.is_log_nearly_full()
                || (self.leads() && has_duties())
        };
        if run.has(Concerns::UPKEEP) && needs_upkeep() {
            unfinished |= Concerns::UPKEEP;
        }
        unfinished
    }

    /// Runs the concerns that are not due, and describes the work that they had. Any is a bug. It is for simulations.
    pub fn skipped_work(&mut self, clock: Clock) -> Option<String> {
        let (due, mut out) = (self.due, Effects::<L, S>::new());
        let (now, deadline) = (clock.now, self.deadline());
        if !due.has(Concerns::WRITES) {
            self.writes.gather_if_due(now);
            self.follow_receivers(now);
            self.release_waiting(clock, &mut out);
            self.hand_over(clock, &mut out);
        }
        if !due.has(Concerns::READS) {
            self.reads.gather(now, self.leading.status.leader.is_some());
            self.ask(clock, &mut out);
        }
        if !due.has(Concerns::UPKEEP) {
            self.follow_snapshot(clock, &mut out);
            self.seek_readmission(clock, &mut out);
            self.record_version(clock, &mut out);
            self.record_commit(clock, &mut out);
            self.order_promotions(now, &mut out);
            self.fetch_on(now, &mut out);
            self.serving.read_chunks(now, &mut out);
            self.relieve(now, &mut out);
        }
        let left = self.unfinished(Concerns(!due.0));
        let (effects, of_all) = (out.len(), self.deadline());
        (effects > 0 || left != Concerns::NONE || of_all != deadline).then(|| {
            format!("{effects} effects, work of {left:?}, and {of_all:?} in place of {deadline:?}")
        })
    }
}
