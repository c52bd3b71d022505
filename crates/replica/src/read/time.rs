//! Log time for reads, also while nobody writes.
//!
//! A key or session expires when an entry with a later timestamp is applied. So if a read shows it as expired, it is expired
//! on every member, under any later leader. If something should have expired but nobody has written since, the leader first
//! commits a no-op that advances log time, and then answers the question of the read.
//!
//! A new leader cannot tell yet what should have expired: its state lacks the last entries, and after an outage its log time is
//! still that of the last entry. So it holds all questions until it has applied the log that it began with, and has set its time.
//!
//! A leader that outlasts an outage goes on answering, because it may never commit the commands of
//! that time. If it does, it applies them before its next answer, and a member whose read would see
//! what they have set asks again.
//!
//! The remaining time to live is computed from the current log time, which the leader sends with its answer.

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::time::Duration;

use quorate_core::{Batch, Instant, NodeId, Position, Serial, Timestamp};

use super::question::Question;

/// Log time for reads, as the leader knows it.
#[derive(Debug, Default)]
pub(crate) struct ReadTime {
    /// Latest committed timestamp.
    committed: Timestamp,
    /// Log time from which this leader has continued, after any jump forward.
    resumed: Timestamp,
    /// Set until this leader knows what has expired.
    pub(crate) takeover: Option<Takeover>,
    /// Number of commands proposed but not committed. Any of them will advance log time.
    commands: u64,
    /// Timestamp of the no-op that advances log time, and the time of its proposal.
    advance: Option<(Timestamp, Instant)>,
    /// Questions that wait for the no-op.
    postponed: Vec<(NodeId, Question)>,
    /// Latest answers to other members with their log times.
    answers: VecDeque<(NodeId, Serial, Timestamp)>,
}

/// Beginning of a leadership or end of an outage, during which no question is answered.
#[derive(Debug)]
pub(crate) struct Takeover {
    /// Last log index at the beginning.
    pub(crate) last: Position,
    pub(crate) since: Instant,
    pub(crate) questions: Vec<(NodeId, Question)>,
}

impl ReadTime {
    /// Largest number of stored answers, and of waiting questions.
    pub(crate) const MOST: usize = 1024;

    /// Resets the state when this member loses leadership, or gains it with a log that ends at `last`.
    pub(crate) fn on_leadership(&mut self, now: Instant, last: Option<Position>) {
        (self.commands, self.advance) = (0, None);
        // Other members repeat their questions.
        self.postponed.clear();
        self.takeover = last.map(|last| Takeover {
            last,
            since: now,
            questions: Vec::new(),
        });
    }

    /// Holds all questions until `last` is applied, unless they are held already.
    pub(crate) fn hold_until(&mut self, last: Position) {
        self.takeover.get_or_insert(Takeover {
            last,
            // The wait for the clocks of the others is over.
            since: Instant::ZERO,
            questions: Vec::new(),
        });
    }

    /// Records that log time has jumped forward to `time`.
    pub(crate) const fn on_resumed(&mut self, time: Timestamp) {
        self.resumed = time;
    }

    /// Counts proposed commands. Zero commands mean a no-op that advances log time.
    pub(crate) fn on_proposed(&mut self, now: Instant, stamp: Timestamp, commands: u64) {
        self.commands += commands;
        if commands == 0 {
            // Keeps the first proposal, because it may be stuck and reads wait only for a limited time.
            self.advance.get_or_insert((stamp, now));
        }
    }

    /// Reverts [`Self::on_proposed`] for a rejected proposal.
    pub(crate) fn on_rejected(&mut self, now: Instant, commands: u64) {
        self.commands = self.commands.saturating_sub(commands);
        if commands == 0 {
            self.advance.take_if(|(_, since)| *since == now);
        }
    }

    pub(crate) fn on_committed(&mut self, batch: &Batch) {
        let stamp = batch.label().time;
        self.committed = self.committed.max(stamp);
        let committed = self.committed;
        self.advance.take_if(|(stamp, _)| *stamp <= committed);
        if !batch.is_noop() && stamp > Timestamp::ZERO {
            // Commands of a former leader were not counted.
            self.commands = self.commands.saturating_sub(batch.len());
        }
    }

    /// Returns `true` if everything that expires at `end` has expired in the committed state, or is about to.
    ///
    /// Commands that are under way make it late by one commit. Right after a jump, it would be late by the whole jump.
    pub(crate) fn shows(&self, end: Timestamp) -> bool {
        self.committed >= end || (self.commands > 0 && !self.is_behind_jump())
    }

    /// Returns `true` until an entry is committed whose timestamp includes the last jump.
    pub(crate) fn is_behind_jump(&self) -> bool {
        self.committed < self.resumed
    }

    /// Returns `true` while reads wait for the pending no-op: up to `timeout`, or without a limit after a jump.
    pub(crate) fn is_advancing(&self, now: Instant, timeout: Duration) -> bool {
        let since = self.advancing_since();
        since.is_some_and(|since| now.since(since) < timeout || self.is_behind_jump())
    }

    /// Returns the time at which the pending no-op was proposed. `None` if there is none.
    pub(crate) fn advancing_since(&self) -> Option<Instant> {
        self.advance.map(|(_, since)| since)
    }

    /// Stores a question until the no-op is committed. Returns `false` if there are too many.
    pub(crate) fn postpone(&mut self, from: NodeId, question: Question) -> bool {
        let fits = self.postponed.len() < Self::MOST;
        if fits {
            self.postponed.push((from, question));
        }
        fits
    }

    /// Returns `true` while a leader holds questions back, or would do so.
    pub(crate) fn holds_questions(&self) -> bool {
        self.takeover.is_some() || self.has_postponed()
    }

    pub(crate) fn has_postponed(&self) -> bool {
        !self.postponed.is_empty()
    }

    pub(crate) fn take_postponed(&mut self) -> Vec<(NodeId, Question)> {
        core::mem::take(&mut self.postponed)
    }

    /// Stores the log time that goes with an answer to another member.
    pub(crate) fn on_answer(&mut self, to: NodeId, round: Serial, time: Timestamp) {
        if self.answers.len() >= Self::MOST {
            self.answers.pop_front();
        }
        self.answers.push_back((to, round, time));
    }

    /// Returns the log time that goes with an answer.
    pub(crate) fn told_with(&self, to: NodeId, round: Serial) -> Option<Timestamp> {
        let mut newest = self.answers.iter().rev();
        let answer = newest.find(|(asker, asked, _)| (*asker, *asked) == (to, round));
        answer.map(|(.., time)| *time)
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::CommandId;

    use super::*;

    const fn second(seconds: u64) -> Instant {
        Instant::from_nanos(seconds * 1_000_000_000)
    }

    fn command(stamp: u64) -> Batch {
        let batch = Batch::one(CommandId::default(), bytes::Bytes::from_static(b"a"));
        batch.stamped(Timestamp(stamp))
    }

    #[test]
    fn an_end_shows_once_a_later_stamp_is_committed_or_commands_are_under_way() {
        let mut time = ReadTime::default();
        let end = Timestamp(100);
        time.on_committed(&command(99));
        assert!(!time.shows(end));
        time.on_proposed(second(1), Timestamp(99), 1);
        assert!(time.shows(end));
        time.on_committed(&command(99));
        assert!(!time.shows(end));
        time.on_proposed(second(1), Timestamp(99), 3);
        time.on_rejected(second(1), 3);
        assert!(!time.shows(end));
        time.on_committed(&Batch::noop(end));
        assert!(time.shows(end));
    }

    #[test]
    fn commands_under_way_are_no_excuse_right_after_a_jump() {
        let mut time = ReadTime::default();
        time.on_committed(&command(99));
        time.on_resumed(Timestamp(5_000));
        time.on_proposed(second(1), Timestamp(5_000), 2);
        assert!(!time.shows(Timestamp(100)));
        time.on_committed(&command(5_000));
        assert!(time.shows(Timestamp(5_001)));
    }

    #[test]
    fn an_advance_lasts_until_it_is_committed_however_often_it_is_proposed_again() {
        let mut time = ReadTime::default();
        time.on_proposed(second(1), Timestamp(100), 0);
        time.on_proposed(second(2), Timestamp(200), 0);
        time.on_rejected(second(2), 0);
        // Entries of the protocol itself have no timestamp.
        time.on_committed(&Batch::noop(Timestamp::ZERO));
        assert_eq!(time.advancing_since(), Some(second(1)));
        time.on_committed(&Batch::noop(Timestamp(100)));
        assert_eq!(time.advancing_since(), None);
    }

    #[test]
    fn each_answer_goes_with_the_time_of_its_question() {
        let mut time = ReadTime::default();
        let round = |number| Serial {
            number,
            ..Serial::default()
        };
        for number in 0..=ReadTime::MOST as u64 {
            time.on_answer(NodeId(2), round(number), Timestamp(number));
        }
        assert_eq!(time.told_with(NodeId(2), round(7)), Some(Timestamp(7)));
        assert_eq!(time.told_with(NodeId(3), round(7)), None);
        assert_eq!(time.told_with(NodeId(2), round(0)), None);
    }
}
