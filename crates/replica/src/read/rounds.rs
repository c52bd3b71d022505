//! Rounds of reads. Each asks the leader once for a read index, which includes everything committed (section 6.4 of the Raft
//! thesis).
//!
//! Levels need different rounds:
//!
//! - linearizable: a round that began after the read arrived, with a quorum;
//! - lease: such a round, answered by a leader with a lease or with a quorum;
//! - bounded: any round whose question is not older than the bound, by the clock of this member;
//! - local: any round since the start of this member. After a restart, the member may have applied less than it had shown
//!   before, because its disk may lack entries that others committed. The read index of the current leader includes them
//!   all.

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::time::Duration;

use quorate_core::parts::{earlier, earliest, list_limit, pop_due};
use quorate_core::{
    Epoch, Instant, Position, ReadLevel, ReadOptions, ReadStamp, Rejection, RequestError, Serial,
    Ticket, Timestamp,
};

use super::awaited::{Awaited, Waiting};
use super::question::{OpenQuestions, Question, ReadFrom};
use crate::ReplicaConfig;

/// Pending reads of this member's clients, and questions of other members.
///
/// All reads of one iteration share a round. A round without an answer is repeated, because reads have no effect. So a read
/// never fails as `Unknown`.
#[derive(Debug)]
pub(crate) struct Reads {
    config: ReplicaConfig,
    gathering: Gathering,
    rounds: VecDeque<Round>,
    awaited: Awaited,
    /// Number of the last round.
    number: Serial,
    open: usize,
    freshness: Freshness,
    pub(crate) questions: OpenQuestions,
    /// Latest log time of an answer whose read index is applied.
    time: Timestamp,
    /// `true` to ask for a read index after the start, without waiting for a client's read.
    pub(crate) catches_up: bool,
    /// Time that the leader needs to answer.
    pub(crate) answer: Duration,
}

/// Reads for the next rounds.
#[derive(Debug, Default)]
struct Gathering {
    quorum: Vec<(Ticket, ReadOptions)>,
    lease: Vec<(Ticket, ReadOptions)>,
    /// `true` to start a round even without reads.
    probe: bool,
}

/// Known age of the state.
#[derive(Debug, Default)]
struct Freshness {
    /// Time of the newest question to a quorum whose read index is applied.
    asked: Option<Instant>,
    /// `true` if the state includes everything that this member has ever shown.
    restored: bool,
}

/// Reads that share one question.
#[derive(Debug)]
struct Round {
    number: Serial,
    /// `true` if the leader may answer from its lease.
    lease: bool,
    reads: Vec<(Ticket, ReadOptions)>,
    begun: Instant,
    deadline: Instant,
    /// Time at which the first bounded read is rejected without an answer.
    refusal: Option<Instant>,
    /// Time of the first question. The answer may belong to it.
    asked: Option<Instant>,
    /// Log index up to which this member knew the log to be committed when it asked.
    known: Position,
    /// Log time of the first answer. The reads began before it.
    answered: Option<Timestamp>,
    state: State,
}

/// Progress of a round.
#[derive(Clone, Copy, Debug)]
enum State {
    /// No leader has been asked.
    New,
    /// The leader of this epoch was asked. Repeat the question at this time.
    Asked(Epoch, Instant),
    /// The leader of this epoch has answered with a read index.
    From(Epoch, ReadFrom),
}

impl Reads {
    /// Largest number of rounds in progress. Further reads wait for the next round.
    const ROUNDS_MAX: usize = 32;
    /// Delay of an expiry that commands under way do not explain, in milliseconds.
    const OVERDUE: u64 = 1_000;

    pub(crate) fn new(config: &ReplicaConfig) -> Self {
        Self {
            config: config.clone(),
            gathering: Gathering::default(),
            rounds: VecDeque::new(),
            awaited: Awaited::default(),
            number: Serial::new(config.life),
            open: 0,
            freshness: Freshness::default(),
            questions: OpenQuestions::default(),
            time: Timestamp::ZERO,
            catches_up: false,
            answer: Duration::ZERO,
        }
    }

    /// Returns the stamp of a read that can be answered from the present state, or `None` if the state may be too old.
    ///
    /// `applied` is the last log index of the state, or `None` if the state cannot be read.
    pub(crate) fn at_once(
        &mut self,
        now: Instant,
        level: ReadLevel,
        applied: Option<Position>,
    ) -> Option<ReadStamp> {
        let stamp = |behind| {
            applied.map(|applied| ReadStamp {
                level,
                applied,
                behind,
            })
        };
        match level {
            ReadLevel::Linearizable | ReadLevel::Lease => None,
            ReadLevel::Bounded(within) => {
                let behind = self.behind(now).filter(|behind| *behind <= within)?;
                if behind > within / 2 && self.is_idle() {
                    // Refreshes the state early, so that the next reads need not wait.
                    self.gathering.probe = true;
                }
                stamp(Some(behind))
            }
            ReadLevel::Local => stamp(None).filter(|_| self.freshness.restored),
        }
    }

    /// Returns the largest possible age of the state.
    fn behind(&self, now: Instant) -> Option<Duration> {
        self.freshness.asked.map(|asked| now.since(asked))
    }

    /// Returns `true` if no round in progress will show that the state is fresh.
    fn is_idle(&self) -> bool {
        let answered = |round: &Round| round.lease || matches!(round.state, State::From(..));
        self.gathering.quorum.is_empty() && self.rounds.iter().all(answered)
    }

    /// Accepts a client's read that needs a round.
    pub(crate) fn submit(&mut self, ticket: Ticket, call: ReadOptions) -> Result<(), RequestError> {
        self.count()?;
        let gathering = &mut self.gathering;
        match call.level {
            ReadLevel::Lease => gathering.lease.push((ticket, call)),
            ReadLevel::Linearizable | ReadLevel::Bounded(_) | ReadLevel::Local => {
                gathering.quorum.push((ticket, call));
            }
        }
        Ok(())
    }

    /// Accepts a client's read that only waits for a log index.
    pub(crate) fn wait(
        &mut self,
        now: Instant,
        ticket: Ticket,
        (after, stamp): (Position, ReadStamp),
    ) -> Result<(), RequestError> {
        self.count()?;
        self.awaited.insert(Waiting {
            ticket,
            stamp,
            after,
            deadline: now + self.config.request_timeout,
        });
        Ok(())
    }

    fn open_max(&self) -> usize {
        let share = usize::try_from(self.config.budget.reads_max());
        share.map_or(self.config.pending_max, |most| {
            most.min(self.config.pending_max)
        })
    }

    fn count(&mut self) -> Result<(), RequestError> {
        if self.open >= self.open_max() {
            return Err(RequestError::Overloaded {
                retry_after: self.config.retry_after,
            });
        }
        self.open += 1;
        Ok(())
    }

    /// Starts rounds with the waiting reads, if the limit allows. `led` is `true` if a leader is known.
    pub(crate) fn gather(&mut self, now: Instant, led: bool) {
        let probe = core::mem::take(&mut self.gathering.probe);
        let is_behind = self.catches_up && !self.freshness.restored;
        let catches_up = is_behind && led && self.rounds.iter().all(|round| round.lease);
        if probe || catches_up || !self.gathering.quorum.is_empty() {
            self.begin(now, false);
        }
        if !self.gathering.lease.is_empty() {
            self.begin(now, true);
        }
    }

    fn begin(&mut self, now: Instant, lease: bool) {
        if self.rounds.len() >= list_limit(Self::ROUNDS_MAX, 2) {
            // A round whose reads have all been rejected makes room.
            let empty = self.rounds.iter().position(|round| round.reads.is_empty());
            let Some(empty) = empty else { return };
            self.rounds.remove(empty);
        }
        let gathered = if lease {
            &mut self.gathering.lease
        } else {
            &mut self.gathering.quorum
        };
        let mut round = Round {
            number: self.number.advance(),
            lease,
            reads: core::mem::take(gathered),
            begun: now,
            deadline: now + self.config.request_timeout,
            refusal: None,
            asked: None,
            known: Position::ZERO,
            answered: None,
            state: State::New,
        };
        round.refusal = self.refusal(&round);
        self.rounds.push_back(round);
    }

    /// Returns the time at which the first bounded read of a round is rejected.
    ///
    /// Its bound is also its timeout, but the leader gets at least the time for one answer.
    fn refusal(&self, round: &Round) -> Option<Instant> {
        let reads = round.reads.iter();
        let waits = reads.filter_map(|(_, call)| self.patience(call.level));
        let first = waits.min()?;
        Some(round.begun + first)
    }

    fn patience(&self, level: ReadLevel) -> Option<Duration> {
        match level {
            ReadLevel::Bounded(within) => {
                Some(within.max(self.config.retry_after).max(self.answer))
            }
            ReadLevel::Linearizable | ReadLevel::Lease | ReadLevel::Local => None,
        }
    }

    /// Returns the next question for the leader of `epoch`.
    pub(crate) fn ask(
        &mut self,
        now: Instant,
        epoch: Epoch,
        committed: Position,
    ) -> Option<Question> {
        let due = |round: &&mut Round| match round.state {
            State::New => true,
            State::Asked(asked, again) => asked != epoch || again <= now,
            // The former leader may have lost the entry at that index, and nobody may write another.
            State::From(asked, from) => asked != epoch && from.at > committed,
        };
        let round = self.rounds.iter_mut().find(due)?;
        if round.asked.is_none() {
            (round.asked, round.known) = (Some(now), committed);
        }
        let again = now + self.config.retry_interval.max(self.answer);
        round.state = State::Asked(epoch, again);
        Some(Question {
            round: round.number,
            lease: round.lease,
            follows: None,
        })
    }

    /// Handles the leader's answer. Late and repeated answers have no effect.
    pub(crate) fn on_answer(
        &mut self,
        now: Instant,
        number: Serial,
        answer: Result<ReadFrom, Rejection>,
    ) {
        let Some(round) = self.rounds.iter_mut().find(|round| round.number == number) else {
            return;
        };
        match (round.state, answer) {
            (State::Asked(epoch, _), Ok(from)) => {
                round.state = State::From(epoch, from);
                round.answered.get_or_insert(from.time);
            }
            (State::Asked(epoch, _), Err(_)) => {
                round.state = State::Asked(epoch, now + self.config.retry_after);
            }
            (State::New | State::From(..), _) => {}
        }
    }

    /// Asks again for the reads that would see something that had expired long before they began.
    /// `wakeup` returns the first expiry in the state at `applied`.
    ///
    /// The leader has only looked at what was committed when it was asked. Commands that have
    /// waited through an outage are committed later, with their old timestamps.
    pub(crate) fn repeat_outdated(
        &mut self,
        applied: Position,
        wakeup: impl Fn() -> Option<Timestamp>,
    ) {
        let is_strict = |(_, call): &(Ticket, ReadOptions)| {
            matches!(call.level, ReadLevel::Linearizable | ReadLevel::Lease)
        };
        for round in &mut self.rounds {
            if let (State::From(epoch, from), Some(began)) = (round.state, round.answered)
                && from.at <= applied
                && round.known < applied
                && wakeup().is_some_and(|end| end.plus_millis(Self::OVERDUE) <= began)
                && round.reads.iter().any(is_strict)
            {
                // A late answer to the former question must not count.
                round.number = self.number.advance();
                (round.known, round.state) = (applied, State::Asked(epoch, Instant::ZERO));
            }
        }
    }

    /// Forgets all answers, and lets no late one count.
    pub(crate) fn ask_again(&mut self) {
        for round in &mut self.rounds {
            round.number = self.number.advance();
            round.state = State::New;
        }
    }

    /// Passes every read that can be answered once `applied` is applied to `run`.
    pub(crate) fn ready(&mut self, applied: Position, mut run: impl FnMut(Ticket, ReadStamp)) {
        while let Some(index) = self.rounds.iter().position(|round| round.is_ready(applied)) {
            let round = self.rounds.remove(index).expect("it was found there");
            self.on_ready(round, applied, &mut run);
        }
        while let Some(Waiting { ticket, stamp, .. }) = self.awaited.next_ready(applied) {
            self.open -= 1;
            run(ticket, ReadStamp { applied, ..stamp });
        }
    }

    fn on_ready(
        &mut self,
        round: Round,
        applied: Position,
        run: &mut impl FnMut(Ticket, ReadStamp),
    ) {
        let (leased, time) = match round.state {
            State::From(_, from) => (from.leased, from.time),
            State::New | State::Asked(..) => (false, Timestamp::ZERO),
        };
        self.time = self.time.max(time);
        if !leased {
            self.freshness.asked = self.freshness.asked.max(round.asked);
            self.freshness.restored = true;
        }
        for (ticket, ReadOptions { level, after }) in round.reads {
            let level = match level {
                ReadLevel::Lease if !leased => ReadLevel::Linearizable,
                level => level,
            };
            let stamp = ReadStamp {
                level,
                applied,
                behind: Some(Duration::ZERO),
            };
            if after <= applied {
                self.open -= 1;
                run(ticket, stamp);
            } else {
                let deadline = round.deadline;
                self.awaited.insert(Waiting {
                    ticket,
                    stamp,
                    after,
                    deadline,
                });
            }
        }
    }

    /// Fails expired reads. `no_leader` is the error of those that got no answer from a leader.
    pub(crate) fn expire(
        &mut self,
        now: Instant,
        applied: Position,
        no_leader: RequestError,
        mut fail: impl FnMut(Ticket, RequestError),
    ) {
        let behind = self.behind(now);
        self.refuse(now, behind, &mut fail);
        while let Some(round) = pop_due(&mut self.rounds, |round| round.deadline <= now) {
            self.open -= round.reads.len();
            for (ticket, call) in round.reads {
                fail(
                    ticket,
                    match call.level {
                        ReadLevel::Linearizable | ReadLevel::Lease => no_leader,
                        ReadLevel::Bounded(_) | ReadLevel::Local => {
                            RequestError::TooStale { behind }
                        }
                    },
                );
            }
        }
        while let Some(Waiting { ticket, after, .. }) = self.awaited.next_expired(now) {
            self.open -= 1;
            fail(ticket, RequestError::NotApplied { after, applied });
        }
    }

    /// Rejects bounded reads that got no answer within their bound.
    fn refuse(
        &mut self,
        now: Instant,
        behind: Option<Duration>,
        fail: &mut impl FnMut(Ticket, RequestError),
    ) {
        for index in 0..self.rounds.len() {
            let round = &mut self.rounds[index];
            if round.refusal().is_none_or(|refusal| refusal > now) {
                continue;
            }
            let begun = round.begun;
            let reads = core::mem::take(&mut round.reads);
            let late = |level| {
                let patience = self.patience(level);
                patience.is_some_and(|patience| begun + patience <= now)
            };
            let (late, rest): (Vec<_>, Vec<_>) =
                reads.into_iter().partition(|(_, call)| late(call.level));
            self.open -= late.len();
            for (ticket, _) in late {
                fail(ticket, RequestError::TooStale { behind });
            }
            self.rounds[index].reads = rest;
            let refusal = self.refusal(&self.rounds[index]);
            self.rounds[index].refusal = refusal;
        }
    }

    /// Fails all reads, because the member stops.
    pub(crate) fn abandon(&mut self, mut fail: impl FnMut(Ticket, RequestError)) {
        let gathering = core::mem::take(&mut self.gathering);
        let waiting = self.rounds.drain(..).flat_map(|round| round.reads);
        waiting
            .chain(gathering.quorum)
            .chain(gathering.lease)
            .for_each(|(ticket, _)| fail(ticket, RequestError::Stopped));
        let end = Position(u64::MAX);
        while let Some(Waiting { ticket, .. }) = self.awaited.next_ready(end) {
            fail(ticket, RequestError::Stopped);
        }
        self.open = 0;
    }

    /// Returns the time of the next timeout or retry. Without a leader there are no retries.
    pub(crate) fn deadline(&self, led: bool) -> Option<Instant> {
        if self.rounds.is_empty() {
            return self.awaited.deadline();
        }
        let due = self.rounds.iter().map(|round| match round.state {
            State::Asked(_, again) if led => earlier(Some(again), round.refusal),
            State::New | State::Asked(..) => round.refusal,
            State::From(..) => None,
        });
        let oldest = self.rounds.front().map(|round| round.deadline);
        earlier(earliest(due), earlier(oldest, self.awaited.deadline()))
    }

    /// Returns the log time that the state is known to have reached.
    pub(crate) const fn time(&self) -> Timestamp {
        self.time
    }

    /// Returns `true` if the state includes everything that this member has ever shown.
    pub(crate) const fn is_restored(&self) -> bool {
        self.freshness.restored
    }

    /// Returns `true` if a round that will restore the state has been answered.
    pub(crate) fn has_read_index(&self) -> bool {
        let is_answered = |round: &Round| !round.lease && round.answered.is_some();
        self.rounds.iter().any(is_answered)
    }

    /// Returns `true` while a round is under way, or is to begin.
    pub(crate) fn is_busy(&self) -> bool {
        let is_behind = self.catches_up && !self.freshness.restored;
        self.open > 0 || !self.rounds.is_empty() || self.gathering.probe || is_behind
    }

    /// Returns the number of pending reads.
    pub(crate) const fn open(&self) -> usize {
        self.open
    }
}

impl Round {
    /// Returns the time at which the first bounded read is rejected. After the leader's answer, none is.
    const fn refusal(&self) -> Option<Instant> {
        match self.state {
            State::New | State::Asked(..) => self.refusal,
            State::From(..) => None,
        }
    }

    /// Returns `true` if a state up to `applied` answers the round.
    fn is_ready(&self, applied: Position) -> bool {
        matches!(self.state, State::From(_, from) if from.at <= applied)
    }
}
