//! Comparison of the members' states, and the repair of one that differs.
//!
//! 1. Every member takes a digest of its state at the same log indexes: before the first entry of each half second of log time
//!    ([`Replica::take_digest`]). After the last command, the leader adds an entry for it. A program that cannot wait so long
//!    asks for a further digest, with an entry that closes the session zero.
//! 2. Its last digest goes with every message ([`SenderInfo`]). The leader returns the one on which a majority agrees.
//! 3. A member with another digest discards its state, and rebuilds it from its newest snapshot and its log
//!    ([`Replica::compare_states`]). Until its digest agrees, or equals the leader's while no majority decides, it answers no
//!    reads, takes no commands and gives up leadership.
//! 4. If the state differs again, the member ends. Either its snapshot is damaged, too, or the state machine is not
//!    deterministic.
//!
//! A received state is no second opinion (`copies`). So while members differ without a majority,
//! they keep their log, from which a member that returns computes a state of its own.
//!
//! A machine that [compares replies](StateMachine::compares_replies) has a second [`Subject`], which
//! takes the same steps: the running hash of its `replies`. Its `schedule` needs no entries. Its
//! members serve nobody while they differ without a majority, and check each replay against their
//! `notes`.

mod copies;
mod digests;
mod exemption;
mod notes;
pub(crate) mod replies;
mod schedule;
mod unconfirmed;

use alloc::format;
use core::time::Duration;

use quorate_core::parts::earlier;
use quorate_core::{
    Batch, Epoch, Instant, NodeId, Position, ReplicatedLog, SenderInfo, StateDigest, StateMachine,
    Timestamp,
};

use self::copies::Copies;
use self::digests::Digests;
use self::notes::Notes;
use self::schedule::Schedule;
use super::Replica;
use super::condition::Condition;
use super::event::{Clock, Effects};
use super::view::LogView;

/// Log time between two digests, in milliseconds.
const EVERY_MILLIS: u64 = 500;
/// Time after a digest at which the leader adds an entry for the next one, if nobody else does.
const UNSEEN_MAX: Duration = Duration::from_secs(1);

/// Bit in the version of a digest that leaves out the replies in the sessions.
const WITHOUT_SESSIONS: u64 = 1 << 63;
/// Bit in the version of a loose digest.
const LOOSE: u64 = 1 << 62;

/// What a digest covers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Subject {
    #[default]
    State,
    Replies,
}

/// Result of comparing this member's state with that of the majority.
enum Verdict {
    /// They are equal at this log index.
    Agrees(Position),
    /// They differ at this log index.
    Differs(Position),
    /// No majority has agreed on a state for which this member has a digest.
    Open,
}

/// State of the comparison.
#[derive(Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "each is a fact of its own")]
pub(super) struct Comparison {
    /// Digests of the states.
    digests: Digests,
    /// Digests of the replies.
    replies: Digests,
    schedule: Schedule,
    pub(super) notes: Notes,
    /// `true` if equal states of the machine have different digests, so that it takes loose ones.
    is_loose: bool,
    /// `true` if those differ, too, so that nothing is compared.
    is_exempt: bool,
    /// `true` if those causes were looked for in the present difference.
    is_examined: bool,
    /// Subject in which this member has last differed from the majority.
    failed: Subject,
    /// `true` if this member leads, and the replies of another one cannot be compared with its own.
    is_apart: bool,
    /// Log index at which the hashes of the replies have last begun again.
    restarted: Position,
    /// Time from which it may let the hashes of the replies begin again.
    next_restart: Instant,
    /// Last log index when it began to lead.
    led_since: Position,
    /// `true` if it leads, and a follower still waits for a majority in a dispute.
    has_waiting_follower: bool,
    pub(super) copies: Copies,
    /// `true` if there are digests that were not compared yet.
    due: bool,
    /// `true` if an entry has asked for a digest before the next log time.
    is_asked: bool,
    /// Digest of a wrong state. It is sent until there is a newer one, so that also a later leader adds an entry for the next
    /// comparison.
    wrong: Option<StateDigest>,
    /// Log index at which the members differ, if there has been no majority for some time.
    disputed: Option<Position>,
    /// `true` if this member leads, and the last digest of some member contradicts the majority
    /// or is withheld.
    contradicted: bool,
    /// Last epoch in which this member gave up leadership for that reason.
    left: Epoch,
    /// Time at which the leader may add another entry for a comparison.
    again: Option<Instant>,
    /// Last log index whose command another build may have run, while the state is unconfirmed.
    last_old: Position,
    /// Last log index that changed the state.
    changed: Position,
    /// Log index of the last digest, which lacks a change, and the time at which the leader adds an entry for another one.
    lacks: Option<(Position, Instant)>,
}

impl Comparison {
    /// Returns `true` while members differ, and no majority has decided which is right.
    pub(super) const fn is_undecided(&self) -> bool {
        self.digests.contested.is_some()
            || self.replies.contested.is_some()
            || self.disputed.is_some()
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        let lacks = self.lacks.map(|(_, at)| at);
        earlier(earlier(self.again, lacks), self.schedule.quiet_at)
    }

    /// Records that the entry at `at` has changed the state.
    pub(super) const fn on_change(&mut self, at: Position) {
        self.changed = at;
    }

    /// Records that a machine that compares replies has applied the entries up to `last`.
    #[inline]
    pub(super) fn on_applied(&mut self, last: Position) {
        if self.changed == last || self.is_undecided() {
            self.schedule.await_quiet();
        }
    }

    /// Records that an entry asks for a digest.
    pub(super) const fn on_asked(&mut self) {
        self.is_asked = true;
    }

    /// Handles a new leader, or a new role of this member, whose log ends at `last`.
    pub(super) fn on_leadership(&mut self, last: Position) {
        self.digests.clear_others();
        self.replies.clear_others();
        self.led_since = last;
        self.is_apart = false;
        self.has_waiting_follower = false;
        (self.contradicted, self.again, self.lacks) = (false, None, None);
    }

    /// Handles the end of the rebuilding. The digests that were taken meanwhile can be compared.
    pub(super) const fn on_rebuilt(&mut self) {
        self.due = true;
    }

    /// Handles a snapshot of another member, which replaces the state.
    pub(super) fn on_install(&mut self) {
        self.digests.clear_own();
        self.replies.clear_own();
        self.wrong = None;
    }

    pub(super) const fn disputed_since(&self) -> Option<Position> {
        self.disputed
    }

    #[inline]
    pub(super) fn undecided_since(&self) -> Option<Position> {
        self.contested().or(self.disputed)
    }

    /// Returns a log index at which another member differs from this one, until a majority agrees.
    #[inline]
    fn contested(&self) -> Option<Position> {
        self.replies.contested.or(self.digests.contested)
    }

    const fn digests_of(&mut self, subject: Subject) -> &mut Digests {
        match subject {
            Subject::State => &mut self.digests,
            Subject::Replies => &mut self.replies,
        }
    }

    /// Returns `true` if the digests of this member count for nothing, because its replay has not
    /// reproduced its notes.
    const fn is_withheld(&self) -> bool {
        self.notes.are_pending() || self.notes.contradicted.is_some()
    }

    #[inline]
    pub(super) fn agreed_upto(&self) -> Position {
        self.copies.confirmed.unwrap_or_default()
    }

    /// Adds the digests for the other members.
    pub(super) fn describe<L: ReplicatedLog>(
        &self,
        view: &LogView<'_, L>,
        condition: &Condition,
        is_copy: bool,
        info: &mut SenderInfo,
    ) {
        let is_newer = |own: &StateDigest| self.wrong.is_none_or(|wrong| own.at >= wrong.at);
        let own = self.digests.own().filter(is_newer).or(self.wrong);
        let is_shown = view.log.is_sound() && !self.is_withheld() && !self.is_exempt;
        info.state = own.filter(|_| is_shown);
        info.replies = self.replies.own();
        info.replies
            .take_if(|_| !is_shown || condition.is_unconfirmed());
        info.compares_loosely = self.is_loose;
        info.noted_replies = self.notes.to_pass_on();
        if condition.is_unconfirmed() {
            info.state = Some(StateDigest::WITHHELD);
        }
        info.overruled = condition.differs_since().is_some();
        info.copied = is_copy;
        info.confirmed = self.copies.confirmed;
        if view.leads() {
            info.agreed = self.digests.agreed();
            info.agreed_replies = self.replies.agreed();
            info.disputed = self.disputed;
        }
        if condition.is_disputed() {
            info.disputed = info.disputed.or(self.contested());
        }
    }

    /// Processes the digests that `from` sends.
    pub(super) fn on_digests<L: ReplicatedLog>(
        &mut self,
        view: &LogView<'_, L>,
        condition: &Condition,
        from: NodeId,
        info: &SenderInfo,
    ) {
        let leader = view.status().leader;
        if self.is_exempt || (!view.configuration().contains(from) && leader != Some(from)) {
            return;
        }
        if let Some(confirmed) = info.confirmed {
            self.copies.others.insert(from, confirmed);
        }
        if let Some(state) = info.state
            && [Some(view.id()), Some(from)].contains(&leader)
        {
            self.digests.set_overruled(from, info.overruled);
            self.due |= self.digests.report(from, state, info.copied);
        }
        if let Some(replies) = info.replies
            && [Some(view.id()), Some(from)].contains(&leader)
        {
            self.replies.set_overruled(from, info.overruled);
            self.due |= self.replies.report(from, replies, info.copied);
        }
        if condition.is_unconfirmed() && info.sent.is_some() && info.state.is_none() {
            // That member has started again without doubt, and has no digest yet.
            self.digests.forget(from);
        }
        if leader == Some(from) {
            // Messages with entries tell nothing.
            if info.disputed.is_some() || info.sent.is_some() {
                self.disputed = info.disputed;
            }
            self.due |= info.agreed.is_some_and(|agreed| self.digests.agree(agreed));
            let replies = info.agreed_replies;
            self.due |= replies.is_some_and(|agreed| self.replies.agree(agreed));
        } else if leader == Some(view.id()) {
            self.has_waiting_follower |= info.disputed.is_some() && info.replies.is_some();
        }
    }

    /// Lets a leader find the majority.
    fn count<L: ReplicatedLog>(
        &mut self,
        view: &LogView<'_, L>,
        condition: &Condition,
        is_copy: bool,
    ) {
        let Ok(quorum) = view.configuration().quorum() else {
            return;
        };
        let own = (!self.is_withheld()).then_some(view.id());
        let is_copy = is_copy || condition.is_unconfirmed();
        for digests in [&mut self.digests, &mut self.replies] {
            digests.set_overruled(view.id(), condition.differs_since().is_some());
            digests.count(own, is_copy, &quorum, view.configuration().members());
        }
        let digests = &self.digests;
        self.disputed = digests.disputed().filter(|_| own.is_some());
        self.contradicted = own.is_some() && (digests.has_dissenter() || digests.has_unconfirmed());
        self.is_apart |= own.is_some() && self.replies.has_member_apart(self.restarted);
    }

    /// Compares this member's digests with those of the others.
    fn judge<L: ReplicatedLog>(
        &mut self,
        view: &LogView<'_, L>,
        condition: &mut Condition,
        subject: Subject,
    ) -> Verdict {
        let digests = self.digests_of(subject);
        digests.follow_contest();
        match digests.compare().filter(|_| view.log.is_sound()) {
            Some((at, true)) => {
                // The hash of the replies passes its earlier values again while it is rebuilt.
                if subject == Subject::State || condition.differs_since() <= Some(at) {
                    self.on_match(condition, subject);
                }
                Verdict::Agrees(at)
            }
            Some((at, false)) => Verdict::Differs(at),
            // A majority may be far off while members are down or hold copies. A state that equals
            // the leader's is as good as the snapshot that the leader would send.
            None => {
                let leader = view.status().leader;
                if leader.is_some_and(|leader| digests.shares_open_state(leader)) {
                    self.on_match(condition, subject);
                }
                Verdict::Open
            }
        }
    }

    fn on_match(&mut self, condition: &mut Condition, subject: Subject) {
        if subject == self.failed {
            condition.on_match();
            self.wrong = None;
        }
    }

    /// Ends a contradiction if the majority has the present results, so that the notes were wrong.
    fn seek_vindication(&mut self, condition: &mut Condition) {
        let (Some(subject), Some(noted)) = (self.notes.contradicted, condition.contradicted_at())
        else {
            return;
        };
        if matches!(self.digests_of(subject).compare(), Some((at, true)) if at >= noted) {
            self.notes.clear();
            self.notes.state = None;
            self.schedule.await_quiet();
            condition.on_vindicated();
        }
    }

    /// Returns `true` if some member waits for the next comparison.
    fn is_awaited<L: ReplicatedLog>(&self, view: &LogView<'_, L>, condition: &Condition) -> bool {
        if condition.is_unconfirmed() {
            // Without a witness, the entries would only fill a log that cannot be compacted.
            let members = view.configuration().members();
            self.digests.has_witness(members, view.id())
        } else {
            let has_no_verdict = self.has_waiting_follower && !self.is_undecided();
            condition.is_wrong() || self.contradicted || has_no_verdict
        }
    }

    /// Returns `true` once in each interval between digests, while a comparison is awaited.
    fn is_repeat_due(&mut self, now: Instant) -> bool {
        self.lacks = None;
        let is_due = self.again.is_none_or(|again| again <= now);
        if is_due {
            self.again = Some(now + Duration::from_millis(EVERY_MILLIS) + self.schedule.pause());
        }
        is_due
    }

    /// Returns `true` if no digest includes the last change of the state, and none was taken for a
    /// while. Call it while no comparison is awaited.
    fn is_unseen<L: ReplicatedLog>(
        &mut self,
        view: &LogView<'_, L>,
        machine: &impl StateMachine,
        now: Instant,
        is_vouched_for: bool,
    ) -> bool {
        self.again = None;
        let last = self.digests.own().map_or(Position::ZERO, |own| own.at);
        let is_compared = machine.digest_version().is_some() && !machine.compares_replies();
        if self.changed <= last || !is_compared || view.configuration().members().len() < 2 {
            self.lacks = None;
            return false;
        }
        let is_due = self
            .lacks
            .is_some_and(|(since, at)| since == last && at <= now);
        if is_due || self.lacks.is_none_or(|(since, _)| since != last) {
            // The entry costs more than a lone write, and the next write may make it needless.
            let timeout = UNSEEN_MAX * if is_vouched_for { 2 } else { 1 };
            self.lacks = Some((last, now + timeout));
        }
        is_due
    }
}

impl<L: ReplicatedLog, S: StateMachine> Replica<L, S> {
    /// Takes a digest of the state if one was asked for, or `next`, the log time of the next entry, begins another interval.
    pub(super) fn take_digest(&mut self, next: Timestamp, is_noop: bool) {
        let interval = |time: Timestamp| time.as_millis() / EVERY_MILLIS;
        let at = self.state.applied;
        let is_asked = core::mem::take(&mut self.comparison.is_asked);
        let is_due = is_asked || interval(next) != interval(self.state.bookkeeping.time);
        if at == Position::ZERO || !is_due {
            return;
        }
        if self.state.bookkeeping.replies.is_some() {
            let comparison = &mut self.comparison;
            let is_awaited = self.condition.is_wrong()
                || comparison.contradicted
                || comparison.is_undecided()
                || core::mem::take(&mut comparison.has_waiting_follower);
            let is_wanted = is_asked || is_noop && is_awaited;
            self.end_interval(next, is_wanted);
            if is_wanted {
                self.rest.spread_facts();
            }
        } else if self.take_state_digest() && (is_asked || is_noop) {
            // Other digests travel with the next write, or are followed by a no-op.
            self.rest.spread_facts();
        }
    }

    /// Takes a digest of the state as it is. Returns `false` if states are not compared.
    fn take_state_digest(&mut self) -> bool {
        let version = self.state.machine.digest_version();
        let Some(version) = version.filter(|_| !self.comparison.is_exempt) else {
            return false;
        };
        if self.state.bookkeeping.is_changed_by_reading {
            self.compare_loosely();
        }
        let is_loose = self.comparison.is_loose;
        let of_machine = self.digest_of_machine(is_loose);
        let book = &self.state.bookkeeping;
        let compares_replies = book.replies.is_some();
        // Without elections, entries can be lost and replaced by others at the same index.
        let history = (!self.log.elects()).then_some(self.state.epoch);
        let mut own = StateDigest {
            at: self.state.applied,
            version: StateDigest::version_of(history, version),
            digest: book.digest_with(of_machine, compares_replies),
        };
        if compares_replies {
            own.version ^= WITHOUT_SESSIONS;
        }
        if is_loose {
            own.version ^= LOOSE;
        }
        if !self.comparison.is_withheld() {
            self.comparison.notes.state = self.note_of_state(version, is_loose, of_machine);
        }
        self.comparison.due |= self.comparison.digests.take(own);
        true
    }

    fn digest_of_machine(&self, is_loose: bool) -> u64 {
        if is_loose {
            self.state.machine.loose_digest()
        } else {
            self.state.machine.digest()
        }
    }

    /// Compares the states after new digests, and repairs this member's if it differs from that of the majority.
    pub(super) fn compare_states(&mut self, clock: Clock, out: &mut Effects<L, S>) {
        self.seek_own_confirmation();
        let compares_replies = self.state.bookkeeping.replies.is_some();
        if compares_replies {
            self.drop_lost_notes();
            self.settle(clock.now, out);
            if self.comparison.due {
                self.examine_difference();
            }
            // A new leader has to find out by itself whether the dispute of the former one lasts.
            self.comparison.due |= self.leads() && self.comparison.disputed.is_some();
        }
        if core::mem::take(&mut self.comparison.due) && self.condition.may_compare() {
            self.judge_digests(clock.now, out);
        }
        if compares_replies && (self.condition.is_loading() || self.condition.is_rebuilding()) {
            // The new state needs its digests, also if no command follows.
            self.comparison.schedule.await_quiet();
        }
        let is_disputed = compares_replies && self.comparison.is_undecided();
        if is_disputed != self.condition.is_disputed() {
            self.condition.on_disputed(is_disputed);
            self.comparison.schedule.await_quiet();
            self.rest.spread_facts();
        }
        if self.leads() {
            self.leave_wrong_state(clock.now, out);
            self.provoke_comparison(clock, out);
            self.align_reply_hashes(clock, out);
        }
    }

    fn judge_digests(&mut self, now: Instant, out: &mut Effects<L, S>) {
        let view = LogView::new(&self.config, &self.log, &self.leading);
        let (comparison, condition) = (&mut self.comparison, &mut self.condition);
        if condition.is_unconfirmed() {
            comparison.seek_confirmation(&view, condition);
        }
        if view.leads() {
            let is_copy = self.state.bookkeeping.is_copy(self.config.id);
            comparison.count(&view, condition, is_copy);
        }
        if comparison.is_withheld() {
            // A repair would replace the files that the former program needs.
            return comparison.seek_vindication(condition);
        }
        let of_replies = comparison.judge(&view, condition, Subject::Replies);
        match (
            of_replies,
            comparison.judge(&view, condition, Subject::State),
        ) {
            (Verdict::Differs(at), _) => self.on_mismatch(now, at, Subject::Replies, out),
            (_, Verdict::Differs(at)) => self.on_mismatch(now, at, Subject::State, out),
            // A large state may not be compared for long.
            (Verdict::Agrees(at), _)
                if comparison.schedule.is_state_large()
                    && !condition.is_wrong()
                    && !comparison.is_undecided()
                    && at > comparison.agreed_upto() =>
            {
                self.confirm_state(at);
            }
            (_, Verdict::Agrees(at))
                if !comparison.schedule.is_state_large() || at > comparison.agreed_upto() =>
            {
                self.confirm_state(at);
            }
            _ => {}
        }
    }

    /// Rebuilds a state that differs at `at`. Ends the member if it has done so already.
    fn on_mismatch(
        &mut self,
        now: Instant,
        at: Position,
        subject: Subject,
        out: &mut Effects<L, S>,
    ) {
        if let Some(first) = self.condition.differs_since() {
            let why = format!(
                "the state differs from that of the majority since log index {first}, also after it was rebuilt"
            );
            return self.condition.on_lost(first, why);
        }
        self.condition.on_mismatch(at);
        self.comparison.wrong = self.comparison.digests.own_at(at);
        self.comparison.digests.clear_own();
        self.comparison.replies.clear_own();
        self.comparison.failed = subject;
        let why = format!("the state differs from that of the majority at log index {at}");
        self.rebuild(at, why, out);
        self.leave_wrong_state(now, out);
    }

    /// Gives up leadership once in each epoch, as long as the state differs.
    fn leave_wrong_state(&mut self, now: Instant, out: &mut Effects<L, S>) {
        let epoch = self.leading.status.epoch;
        if self.condition.is_wrong() && self.comparison.left != epoch {
            self.comparison.left = epoch;
            self.leave_leadership(now, out);
        } else if self.condition.contradicted_at().is_some()
            && self.comparison.left == Epoch::default()
        {
            // Only once, because all members may have the same program.
            self.comparison.left = epoch;
            self.leave_leadership(now, out);
        }
    }

    /// Adds an entry if a member waits for the next comparison, and no client writes.
    fn provoke_comparison(&mut self, clock: Clock, out: &mut Effects<L, S>) {
        let view = LogView::new(&self.config, &self.log, &self.leading);
        let is_due = if self.comparison.is_awaited(&view, &self.condition) {
            self.comparison.is_repeat_due(clock.now)
        } else {
            let is_vouched_for = self.is_vouched_for();
            self.comparison
                .is_unseen(&view, &self.state.machine, clock.now, is_vouched_for)
                && !self.is_host_overloaded()
        };
        if is_due {
            let time = self.log_time(clock);
            self.propose(clock, Batch::noop(time), out);
        }
    }
}
