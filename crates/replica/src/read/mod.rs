//! The path of a read, from the client's request to its answer.
//!
//! 1. [`Replica::read`] takes a read on any member. A local read, and a bounded one if the state is fresh enough, is answered
//!    at once.
//! 2. [`Replica::flush`] gathers all others into a round (`rounds`) and asks the leader for the read index, once for the round.
//! 3. The leader answers from its lease, or once a quorum has confirmed that it still leads (`on_question`). With three
//!    voters, the question of a follower is that confirmation.
//! 4. The reads wait until this member has applied that index, and any later position that the client has asked for
//!    (`awaited`).
//! 5. [`Replica::apply`] emits [`Effect::Read`]; the driver then reads the state.
//!
//! `time` makes sure that a read does not show a key or session that has expired.

pub(crate) mod awaited;
pub(crate) mod question;
pub(crate) mod rounds;
pub(crate) mod time;

use quorate_core::{
    Batch, Epoch, Input, Instant, NodeId, Participation, Position, ReadLevel, ReadOptions,
    Rejection, ReplicatedLog, SenderInfo, Serial, StateMachine, Status, Ticket, Timestamp,
};

use self::question::{Asker, Question, ReadFrom};
use self::time::ReadTime;
use super::concerns::Concerns;
use super::event::{Clock, Effect, Effects};
use super::{Replica, ReplicaMessage};

impl<L: ReplicatedLog, S: StateMachine> Replica<L, S> {
    /// Lets this member ask for a read index as soon as it knows a leader. Call this before the first event.
    ///
    /// Once it has applied that index, it serves [`ReadLevel::Local`] reads without a leader. Otherwise only a client's read asks.
    pub const fn catch_up_at_start(&mut self) {
        self.reads.catches_up = true;
    }

    /// Accepts a client's read. The result is one [`Effect::Read`] or [`Effect::Fail`] with `ticket`.
    ///
    /// Reads that need no message are answered at once. Others are sent with the next [`Self::flush`].
    pub fn read(
        &mut self,
        clock: Clock,
        ticket: Ticket,
        call: impl Into<ReadOptions>,
        out: &mut Effects<L, S>,
    ) {
        let call = call.into();
        self.due |= Concerns::READS;
        self.note_reader(clock.now);
        if self.failed_command().is_some() {
            return self.read_before_panic(ticket, call, out);
        }
        let state = self.readable(call.level);
        let taken = match self.reads.at_once(clock.now, call.level, state) {
            Some(stamp) if call.after <= stamp.applied => {
                out.push(Effect::Read { ticket, stamp });
                Ok(())
            }
            Some(stamp) => self.reads.wait(clock.now, ticket, (call.after, stamp)),
            None => self.reads.submit(ticket, call),
        };
        if let Err(failure) = taken {
            out.push(Effect::Fail { ticket, failure });
        }
    }

    /// Returns the last applied log index if the state can be read.
    ///
    /// It cannot while a snapshot replaces it, if it differs from that of the other members, or if it may contain lost entries and the level excludes those.
    fn readable(&self, level: ReadLevel) -> Option<Position> {
        let sound = level == ReadLevel::Local || (self.log.is_sound() && !self.is_retired());
        (sound && self.condition.may_read()).then_some(self.state.applied)
    }

    /// Returns the log index up to which waiting reads can be answered. `None` while the state cannot be read.
    pub(crate) fn applied_for_reads(&self) -> Option<Position> {
        self.readable(ReadLevel::Linearizable)
    }

    /// Asks the leader for the read index of waiting rounds.
    pub(crate) fn ask(&mut self, clock: Clock, out: &mut Effects<L, S>) {
        if self.time.reads.takeover.is_some() {
            self.end_takeover(clock, out);
        }
        self.resume_questions(clock, out);
        while let Some(leader) = self.leading.status.leader {
            let Status {
                epoch, committed, ..
            } = self.leading.status;
            let Some(question) = self.reads.ask(clock.now, epoch, committed) else {
                return;
            };
            if leader == self.config.id {
                self.on_question(clock, leader, question, out);
            } else {
                let Question { round, lease, .. } = question;
                out.push(Effect::Send {
                    to: leader,
                    parcel: ReplicaMessage::ReadAt { round, lease },
                });
            }
        }
    }

    /// Returns the epoch of this member, if its votes count.
    pub(crate) fn follows(&self) -> Option<Epoch> {
        (self.participation() == Participation::Full).then_some(self.leading.status.epoch)
    }

    /// Handles a question about the read index, which arrived before `now`.
    ///
    /// A lease at `now` covers all writes acknowledged until then, and so all that were acknowledged before the read began.
    /// The answer stays right no matter how long it takes to arrive.
    pub(crate) fn on_question(
        &mut self,
        clock: Clock,
        from: NodeId,
        question: Question,
        out: &mut Effects<L, S>,
    ) {
        self.end_takeover(clock, out);
        if self.has_commands_before_jump() {
            self.time.reads.hold_until(self.leading.status.committed);
        }
        if let Some(takeover) = &mut self.time.reads.takeover {
            // Members repeat their questions.
            if takeover.questions.len() < ReadTime::MOST {
                takeover.questions.push((from, question));
            }
            return;
        }
        match self.awaits_an_end(clock, out) {
            Ok(true) if self.time.reads.postpone(from, question) => {}
            // Members repeat their questions.
            Ok(true) if self.time.reads.is_behind_jump() => {}
            Ok(_) => self.take_question(clock, from, question, out),
            Err(why) => {
                let asker = self.asker(clock, from, question);
                self.answer(clock.now, (asker, false), Err(why), out);
            }
        }
    }

    /// Returns `true` if this leader has yet to apply commands from before a jump of log time. What
    /// they set may have expired.
    fn has_commands_before_jump(&self) -> bool {
        self.leads()
            && self.time.reads.is_behind_jump()
            && self.failed_command().is_none()
            && self.backlog.runs.iter().any(|run| !run.batch.is_noop())
    }

    /// Handles the questions that a new leader has held, once it knows what has expired.
    fn end_takeover(&mut self, clock: Clock, out: &mut Effects<L, S>) {
        // This notices a change of leadership, and sets log time forward after an outage.
        self.log_time(clock);
        if self.takeover_end().is_some_and(|end| end <= clock.now)
            && let Some(takeover) = self.time.reads.takeover.take()
        {
            for (from, question) in takeover.questions {
                self.on_question(clock, from, question, out);
            }
        }
    }

    /// Returns the time at which this new leader begins to answer. `None` while it has entries to apply first.
    fn takeover_end(&self) -> Option<Instant> {
        let takeover = self.time.reads.takeover.as_ref()?;
        // After a panic, it applies nothing more, but still leads the others.
        if self.state.applied < takeover.last && self.failed_command().is_none() {
            return None;
        }
        // An elected leader has heard the clocks of its voters. An appointed one may have to serve without any other member.
        let waits = !self.log.elects() && self.time.lacks_clocks();
        Some(if waits {
            takeover.since + self.config.retry_interval
        } else {
            Instant::ZERO
        })
    }

    /// Returns the time at which held questions can be handled.
    pub(crate) fn takeover_deadline(&self) -> Option<Instant> {
        let takeover = self.time.reads.takeover.as_ref()?;
        self.takeover_end()
            .filter(|_| !takeover.questions.is_empty())
    }

    fn asker(&mut self, clock: Clock, id: NodeId, question: Question) -> Asker {
        Asker {
            id,
            round: question.round,
            time: self.log_time(clock),
            at_least: self.early_commits.highest(),
        }
    }

    fn take_question(
        &mut self,
        clock: Clock,
        from: NodeId,
        question: Question,
        out: &mut Effects<L, S>,
    ) {
        let now = clock.now;
        let asker = self.asker(clock, from, question);
        let status = self.leading.status;
        self.early_commits.share(from, &status, &self.log);
        // Since the read began, both members were still in this epoch. They are a quorum, so no
        // later leader had been elected by then.
        if question.follows == Some(status.epoch) && self.log.stored_with(from).is_some() {
            return self.answer(now, (asker, false), Ok(status.committed), out);
        }
        if question.lease {
            self.rest.keep_lease(now);
        }
        if let Some(at) = question.lease.then(|| self.log.lease(now)).flatten() {
            return self.answer(now, (asker, true), Ok(at), out);
        }
        let ticket = self.next_ticket();
        if self.reads.questions.insert(ticket, asker) {
            self.step_log(now, Input::Read { ticket }, out);
            return;
        }
        let why = Rejection::Overloaded {
            retry_after: self.config.retry_after,
        };
        self.answer(now, (asker, false), Err(why), out);
    }

    /// Returns `true` while this leader commits a no-op to advance log time, because reads would still see something that
    /// has expired.
    ///
    /// Reads wait for at most [`ReplicaConfig::retry_interval`](crate::ReplicaConfig), so that they continue if nothing can
    /// be committed. Before the first commit after an outage, they would be wrong by a whole outage, and have no such limit.
    ///
    /// # Errors
    /// If the log rejects that first no-op for the moment. The member repeats its question.
    fn awaits_an_end(&mut self, clock: Clock, out: &mut Effects<L, S>) -> Result<bool, Rejection> {
        if !self.leads() {
            return Ok(false);
        }
        let time = self.log_time(clock);
        let end = self.state.wakeup().due().filter(|end| *end <= time);
        if end.is_none_or(|end| self.time.reads.shows(end)) {
            return Ok(false);
        }
        // Other rejections do not stop reads: a full disk may stay full, and has to serve them.
        if self.time.reads.advancing_since().is_none()
            && let Some(why @ (Rejection::Overloaded { .. } | Rejection::NotLeader { .. })) =
                self.propose(clock, Batch::noop(time), out)
            && self.time.reads.is_behind_jump()
        {
            return Err(why);
        }
        let timeout = self.config.retry_interval;
        Ok(self.time.reads.is_advancing(clock.now, timeout))
    }

    /// Handles the questions that waited for an expiry.
    fn resume_questions(&mut self, clock: Clock, out: &mut Effects<L, S>) {
        let reads = &mut self.time.reads;
        if !reads.has_postponed() || reads.is_advancing(clock.now, self.config.retry_interval) {
            return;
        }
        for (from, question) in reads.take_postponed() {
            if self.time.reads.is_behind_jump() {
                // The no-op was proposed before the jump.
                self.on_question(clock, from, question, out);
            } else {
                self.take_question(clock, from, question, out);
            }
        }
    }

    /// Returns the log time for the reads of [`Effect::Read`]. Use it to compute remaining times to live.
    ///
    /// It comes from a leader's answer or from the last applied entry, and never goes back while the member runs. The state
    /// itself decides what has expired.
    pub fn read_time(&self) -> Timestamp {
        self.reads.time().max(self.state.bookkeeping.time)
    }

    pub(crate) fn on_read_answer(
        &mut self,
        now: Instant,
        ticket: Ticket,
        answer: Result<Position, Rejection>,
        out: &mut Effects<L, S>,
    ) {
        if let Some(asker) = self.reads.questions.remove(ticket) {
            self.answer(now, (asker, false), answer, out);
        }
    }

    fn answer(
        &mut self,
        now: Instant,
        (asker, leased): (Asker, bool),
        answer: Result<Position, Rejection>,
        out: &mut Effects<L, S>,
    ) {
        let Asker {
            id: to,
            round,
            time,
            at_least,
        } = asker;
        let answer = answer.map(|at| at.max(at_least));
        if to == self.config.id {
            let answer = answer.map(|at| ReadFrom { at, leased, time });
            self.reads.on_answer(now, round, answer);
        } else {
            // The read waits until that member has applied the read index, so it needs the commit index now.
            out.extend(self.notices.take(to).map(|notice| Effect::Send {
                to,
                parcel: ReplicaMessage::Log(notice),
            }));
            let parcel = ReplicaMessage::ReadFrom {
                round,
                leased,
                answer,
            };
            self.time.reads.on_answer(to, round, time);
            out.push(Effect::Send { to, parcel });
        }
    }

    pub(crate) fn on_read_from(
        &mut self,
        now: Instant,
        (from, info): (NodeId, &SenderInfo),
        (round, leased): (Serial, bool),
        answer: Result<Position, Rejection>,
    ) {
        let time = info.log_time.unwrap_or_default();
        let answer = answer.map(|at| ReadFrom { at, leased, time });
        // The log of a later leader may never reach the read index of a former one.
        if self
            .leading
            .status
            .leader
            .is_none_or(|leader| leader == from)
        {
            self.reads.on_answer(now, round, answer);
        }
    }
}
