//! The check of a replay against the results that the commands had before.
//!
//! 1. Each record in the journal carries the member's latest digests as [`ReplayNotes`]. If no
//!    record follows a command within a second, the log repeats one.
//! 2. A start serves nobody until its replay has passed the notes. Meanwhile it passes them on, so
//!    that a member which has never run those commands checks them, too.
//! 3. At a difference, the member goes on voting and storing entries. But it serves nobody, sends no
//!    digest, and keeps its snapshots and notes, so that the former program finds all as it was.
//! 4. The notes may be wrong themselves, after faulty memory. So the member serves again if a
//!    majority of members without that doubt has its present results.

use quorate_core::parts::{DigestFit, mix};
use quorate_core::{
    Committed, Instant, Participation, Position, ReplayNotes, ReplicatedLog, StateDigest,
    StateMachine,
};

use super::{LOOSE, Subject};
use crate::Replica;
use crate::event::Effects;

/// Notes of this member, and those that it has yet to check.
#[derive(Debug, Default)]
pub(crate) struct Notes {
    /// `true` if the driver writes notes to a journal.
    are_kept: bool,
    /// `true` if the operator lets this program give old commands other results.
    accepts_other_results: bool,
    /// Notes in the last record.
    written: Option<ReplayNotes>,
    /// Last digest of the state, in the form of a note.
    pub(super) state: Option<StateDigest>,
    /// Notes from before the start that the replay has not reached.
    expected_replies: Option<StateDigest>,
    expected_state: Option<StateDigest>,
    /// Note of another member that this one has not reached, or the one that it has contradicted.
    borrowed: Option<StateDigest>,
    /// Subject of the note that the replay has contradicted.
    pub(super) contradicted: Option<Subject>,
}

impl Notes {
    pub(crate) const fn are_kept(&self) -> bool {
        self.are_kept
    }

    /// Returns `true` until the replay has passed the member's own notes.
    pub(crate) const fn are_pending(&self) -> bool {
        self.expected_replies.is_some() || self.expected_state.is_some()
    }

    /// Returns the first log index at which a note has to be checked.
    #[inline]
    pub(crate) fn next_check(&self) -> Option<Position> {
        let all = [self.expected_replies, self.expected_state, self.borrowed];
        let first = all.into_iter().flatten().map(|note| note.at).min();
        first.filter(|_| self.contradicted.is_none())
    }

    /// Returns the note that other members should check.
    pub(super) fn to_pass_on(&self) -> Option<StateDigest> {
        let all = [self.expected_replies, self.borrowed];
        all.into_iter().flatten().max_by_key(|note| note.at)
    }

    /// Takes the note of another member, unless the state is past it.
    pub(crate) fn borrow(&mut self, note: StateDigest, applied: Position) {
        let known = self.to_pass_on().map_or(applied, |known| known.at);
        if note.at > known && !self.accepts_other_results && self.contradicted.is_none() {
            self.borrowed = Some(note);
        }
    }

    /// Checks no note until the next start.
    pub(super) const fn accept_other_results(&mut self) {
        self.clear();
        self.accepts_other_results = true;
        self.state = None;
    }

    /// Forgets all that was expected.
    pub(super) const fn clear(&mut self) {
        self.expected_replies = None;
        self.expected_state = None;
        self.borrowed = None;
        self.contradicted = None;
    }
}

impl<L: ReplicatedLog, S: StateMachine> Replica<L, S> {
    /// Checks the replay against the last notes that were `found` in the journal. Call it before
    /// the first input, and write [`Self::notes`] with each record.
    pub fn check_replay(&mut self, found: Option<ReplayNotes>) {
        self.comparison.notes.are_kept = true;
        self.expect_results(found);
    }

    /// Checks the replay against these notes.
    pub(crate) fn expect_results(&mut self, found: Option<ReplayNotes>) {
        if self.state.bookkeeping.replies.is_none() {
            return;
        }
        let (has_replayed, _) = self.snapshots.parts();
        let notes = &mut self.comparison.notes;
        notes.written = found;
        notes.state = found.and_then(|found| found.state);
        notes.expected_replies = found.map(|found| found.replies);
        notes.expected_state = notes.state;
        self.condition.on_unchecked(has_replayed);
        self.check_notes();
    }

    /// Lets this start serve whatever results the old commands get. Call it before the first input.
    pub const fn accept_other_results(&mut self) {
        self.comparison.notes.accept_other_results();
        self.condition.on_vindicated();
    }

    /// Returns the notes for a record that is being written.
    #[inline]
    pub fn notes(&mut self) -> Option<ReplayNotes> {
        if let Some(present) = self.present_notes() {
            self.comparison.notes.written = Some(present);
        }
        self.comparison.notes.written
    }

    /// Notes the digest of the state, whatever its size, because the member stops.
    pub fn note_before_stop(&mut self, now: Instant, out: &mut Effects<L, S>) {
        let Some(present) = self.present_notes() else {
            return;
        };
        if self.lacks_a_change(present.state) {
            self.take_state_digest();
        }
        self.write_notes(now, out);
    }

    /// Returns the notes of the present state, unless the former ones have to stay.
    fn present_notes(&self) -> Option<ReplayNotes> {
        let replies = self.reply_digest()?;
        let notes = &self.comparison.notes;
        if !notes.are_kept || notes.are_pending() || !self.condition.may_extend() {
            return None;
        }
        Some(ReplayNotes {
            replies,
            state: notes.state,
        })
    }

    fn lacks_a_change(&self, note: Option<StateDigest>) -> bool {
        note.map_or(Position::ZERO, |note| note.at) < self.comparison.changed
    }

    /// Lets the log write a record, if the last one lacks the results of a command.
    pub(super) fn write_notes(&mut self, now: Instant, out: &mut Effects<L, S>) {
        let Some(present) = self.present_notes() else {
            return;
        };
        let written = self.comparison.notes.written;
        let state = written.and_then(|written| written.state);
        // The last record may have an exact digest, which proves nothing for a loose member.
        let is_due = (self.lacks_a_change(state) || self.comparison.is_loose)
            && present.state != state
            || self.comparison.changed > Position::ZERO
                && written.is_none_or(|written| written.replies != present.replies);
        // The last space on a disk is for the commands that free some.
        let may_write = self.leading.room
            && !self.disks.lacks_own_space()
            && self.participation() == Participation::Full;
        if is_due && may_write {
            let mut outbox = core::mem::take(&mut self.outbox);
            self.log.repeat_record(now, &mut outbox);
            for output in outbox.drain() {
                self.on_output(now, output, out);
            }
            self.outbox = outbox;
        }
    }

    /// Returns the note for the present state, whose machine has this digest.
    pub(super) fn note_of_state(
        &self,
        version: u16,
        is_loose: bool,
        digest: u64,
    ) -> Option<StateDigest> {
        let book = &self.state.bookkeeping;
        // Only a state that has got the same inputs has to be the same.
        let inputs = [
            book.time.0,
            book.switched.map_or(0, u64::from),
            u64::from(version) | if is_loose { LOOSE } else { 0 },
        ];
        Some(StateDigest {
            at: self.state.applied,
            version: inputs.into_iter().fold(self.reply_digest()?.version, mix),
            digest,
        })
    }

    /// Applies entries, and checks each note among them.
    pub(crate) fn apply_checked(&mut self, run: &Committed, out: &mut Effects<L, S>) {
        if self.comparison.notes.next_check().is_none() {
            return self.apply_run(run, out);
        }
        while self.state.applied < run.last() && !self.condition.is_halted() {
            let first = self.state.applied.next();
            let check = self.comparison.notes.next_check();
            let last = check.map_or(run.last(), |at| at.clamp(first, run.last()));
            let offset = |at: Position| at.get() - run.first.get();
            let part = Committed {
                first,
                epoch: run.epoch,
                batch: run.batch.slice(offset(first), offset(last.next())),
            };
            self.apply_run(&part, out);
            if part.batch.is_of_clients() {
                self.condition.on_unchecked(true);
            }
            if self.check_notes() {
                // Commands that wait would get their replies from the state in doubt.
                self.fail_requests(out);
            }
        }
    }

    /// Checks the notes that the state has reached. Returns `true` if it has just contradicted one.
    pub(crate) fn check_notes(&mut self) -> bool {
        let applied = self.state.applied;
        let replies = self.reply_digest();
        let notes = &mut self.comparison.notes;
        if notes.contradicted.is_some() || self.condition.is_halted() {
            return false;
        }
        let reached = |note: &mut Option<StateDigest>| note.take_if(|note| note.at <= applied);
        let of_replies = [&mut notes.expected_replies, &mut notes.borrowed].map(reached);
        let of_state = reached(&mut notes.expected_state).filter(|note| note.at == applied);
        let mut of_replies = of_replies.into_iter().flatten();
        let wrong_replies =
            of_replies.find(|note| replies.is_some_and(|own| own.contradicts(note)));
        let (subject, note) = if let Some(note) = wrong_replies {
            notes.borrowed = Some(note);
            (Subject::Replies, note)
        } else if let Some(note) = of_state.filter(|note| self.contradicts_state(note)) {
            (Subject::State, note)
        } else {
            if !self.comparison.notes.are_pending() {
                self.condition.on_unchecked(false);
            }
            return false;
        };
        if subject == Subject::Replies && self.fit_digests() == DigestFit::None {
            return false;
        }
        self.comparison.notes.contradicted = Some(subject);
        self.condition.on_contradiction(note.at);
        true
    }

    fn contradicts_state(&mut self, note: &StateDigest) -> bool {
        let is_of = |version, is_loose| {
            let own = self.note_of_state(version, is_loose, note.digest);
            own.is_some_and(|own| own.is_comparable(note))
        };
        let machine = &self.state.machine;
        let Some(version) = machine.digest_version() else {
            return false;
        };
        if is_of(version, true) {
            self.compare_loosely();
            self.digest_of_machine(true) != note.digest && self.fit_digests() != DigestFit::None
        } else if is_of(version, false) {
            !self.state.bookkeeping.is_changed_by_reading
                && machine.digest() != note.digest
                && self.fit_digests() == DigestFit::Exact
        } else {
            // The version was raised, and nothing says how the former one goes over into it.
            let mut lacked = machine.lacked_digest_versions();
            lacked.any(|former| is_of(former, false) || is_of(former, true))
        }
    }

    /// Stops waiting for notes whose entries the log has lost, as it can at `one` or `none`.
    pub(super) fn drop_lost_notes(&mut self) {
        let notes = &mut self.comparison.notes;
        if !notes.are_pending() || !self.condition.is_whole() {
            return;
        }
        let is_lost = |note: &mut StateDigest| note.at > self.leading.status.last;
        notes.expected_state.take_if(is_lost);
        if let Some(note) = notes.expected_replies.take_if(is_lost) {
            // Another member may still have them.
            notes.borrow(note, self.state.applied);
        }
        self.check_notes();
    }
}
