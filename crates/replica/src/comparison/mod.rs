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

mod copies;
mod digests;
mod unconfirmed;

use alloc::format;

use quorate_core::parts::earlier;
use quorate_core::{
    Batch, Epoch, Instant, NodeId, Position, ReplicatedLog, SenderInfo, StateDigest, StateMachine,
    Timestamp,
};

use self::copies::Copies;
use self::digests::Digests;
use super::Replica;
use super::event::{Clock, Effects};

/// Log time between two digests, in milliseconds.
const EVERY_MILLIS: u64 = 500;
/// Time after a digest at which the leader adds an entry for the next one, if nobody else does.
const UNSEEN_MAX: core::time::Duration = core::time::Duration::from_secs(1);

/// State of the comparison.
#[derive(Debug, Default)]
pub(super) struct Comparison {
    digests: Digests,
    pub(super) copies: Copies,
    /// `true` if there are digests that were not compared yet.
    due: bool,
    /// `true` if an entry has asked for a digest before the next log time.
    is_asked: bool,
    /// Digest of a wrong state. It is sent until there is a newer one, so that also a later leader adds an entry for the next
    /// comparison.
    wrong: Option<StateDigest>,
    /// Log index at which another member differs from this one, until a majority agrees again.
    contested: Option<Position>,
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
        self.contested.is_some() || self.disputed.is_some()
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        let lacks = self.lacks.map(|(_, at)| at);
        earlier(self.again, lacks)
    }

    /// Records that the entry at `at` has changed the state.
    pub(super) const fn on_change(&mut self, at: Position) {
        self.changed = at;
    }

    /// Records that an entry asks for a digest.
    pub(super) const fn on_asked(&mut self) {
        self.is_asked = true;
    }

    /// Handles a new leader, or a new role of this member.
    pub(super) fn on_leadership(&mut self) {
        self.digests.clear_others();
        (self.contradicted, self.again, self.lacks) = (false, None, None);
    }

    /// Handles the end of the rebuilding. The digests that were taken meanwhile can be compared.
    pub(super) const fn on_rebuilt(&mut self) {
        self.due = true;
    }

    /// Handles a snapshot of another member, which replaces the state.
    pub(super) fn on_install(&mut self) {
        self.digests.clear_own();
        self.wrong = None;
    }
}

impl<L: ReplicatedLog, S: StateMachine> Replica<L, S> {
    /// Returns the first log index at which this member's state differed from that of a majority, until it agrees again.
    ///
    /// Meanwhile the member repairs itself. It answers no reads and takes no commands.
    pub const fn differs_since(&self) -> Option<Position> {
        self.condition.differs_since()
    }

    /// Returns a log index at which the members' states differ, if no majority agrees on one. Then nobody can tell who is wrong.
    pub const fn disputed_since(&self) -> Option<Position> {
        self.comparison.disputed
    }

    /// Does the same at once, although a majority may yet decide. An idle log gets no further digests.
    #[doc(hidden)]
    pub fn undecided_since(&self) -> Option<Position> {
        self.comparison.contested.or(self.comparison.disputed)
    }

    /// Returns the last log index at which this member's state was that of a majority, or zero.
    ///
    /// States are compared twice a second, and before the first later log time behind an entry that closes
    /// [`SessionId::ZERO`](quorate_core::SessionId::ZERO).
    pub fn agreed_upto(&self) -> Position {
        self.comparison.copies.confirmed.unwrap_or_default()
    }

    /// Takes a digest of the state if one was asked for, or `next`, the log time of the next entry, begins another interval.
    pub(super) fn take_digest(&mut self, next: Timestamp, is_noop: bool) {
        let interval = |time: Timestamp| time.as_millis() / EVERY_MILLIS;
        let at = self.state.applied;
        let is_asked = core::mem::take(&mut self.comparison.is_asked);
        let is_due = is_asked || interval(next) != interval(self.state.bookkeeping.time);
        if at == Position::ZERO || !is_due {
            return;
        }
        let Some(version) = self.state.machine.digest_version() else {
            return;
        };
        // Without elections, entries can be lost and replaced by others at the same index.
        let history = (!self.log.elects()).then_some(self.state.epoch);
        let own = StateDigest {
            at,
            version: StateDigest::version_of(history, version),
            digest: self.digest(),
        };
        self.comparison.due |= self.comparison.digests.take(own);
        // Other digests travel with the next write, or are followed by a no-op.
        if is_asked || is_noop {
            self.spread_facts();
        }
    }

    /// Adds the digests for the other members.
    pub(super) fn describe_state(&self, info: &mut SenderInfo) {
        let Comparison {
            digests,
            disputed,
            wrong,
            ..
        } = &self.comparison;
        let is_newer = |own: &StateDigest| wrong.is_none_or(|wrong| own.at >= wrong.at);
        let own = digests.own().filter(is_newer).or(*wrong);
        info.state = own.filter(|_| self.log.is_sound());
        if self.is_unconfirmed() {
            info.state = Some(StateDigest::WITHHELD);
        }
        info.overruled = self.condition.differs_since().is_some();
        (info.copied, info.confirmed) = (self.is_copy(), self.comparison.copies.confirmed);
        if self.leads() {
            (info.agreed, info.disputed) = (digests.agreed(), *disputed);
        }
    }

    /// Processes the digests that `from` sends.
    pub(super) fn on_digests(&mut self, from: NodeId, info: &SenderInfo, out: &mut Effects<L, S>) {
        self.share_doubt(info, out);
        if !self.log.configuration().contains(from) && self.leading.status.leader != Some(from) {
            return;
        }
        let comparison = &mut self.comparison;
        if let Some(confirmed) = info.confirmed {
            comparison.copies.others.insert(from, confirmed);
        }
        let leader = self.leading.status.leader;
        if let Some(state) = info.state
            && [Some(self.config.id), Some(from)].contains(&leader)
        {
            comparison.digests.set_overruled(from, info.overruled);
            comparison.due |= comparison.digests.report(from, state, info.copied);
        }
        if self.condition.is_unconfirmed() && info.sent.is_some() && info.state.is_none() {
            // That member has started again without doubt, and has no digest yet.
            comparison.digests.forget(from);
        }
        if leader == Some(from) {
            comparison.disputed = info.disputed;
            comparison.due |= info
                .agreed
                .is_some_and(|agreed| comparison.digests.agree(agreed));
        }
    }

    /// Compares the states after new digests, and repairs this member's if it differs from that of the majority.
    pub(super) fn compare_states(&mut self, clock: Clock, out: &mut Effects<L, S>) {
        if core::mem::take(&mut self.comparison.due) && self.condition.may_compare() {
            self.judge_state(clock.now, out);
        }
        if self.leads() {
            self.leave_wrong_state(clock.now, out);
            self.provoke_comparison(clock, out);
        }
    }

    fn judge_state(&mut self, now: Instant, out: &mut Effects<L, S>) {
        if self.is_unconfirmed() {
            self.seek_confirmation();
        }
        if self.leads()
            && let Ok(quorum) = self.log.configuration().quorum()
        {
            let is_copy = self.is_copy() || self.is_unconfirmed();
            let digests = &mut self.comparison.digests;
            digests.set_overruled(self.config.id, self.condition.differs_since().is_some());
            let members = self.log.configuration().members();
            digests.count(self.config.id, is_copy, &quorum, members);
            self.comparison.disputed = digests.disputed();
            self.comparison.contradicted = digests.has_dissenter() || digests.has_unconfirmed();
        }
        let Comparison {
            digests, contested, ..
        } = &mut self.comparison;
        // It outlasts the digests that have shown it, which a new leader has to collect again.
        *contested = contested
            .filter(|at| digests.is_open(*at))
            .or_else(|| digests.contradicted());
        let compared = self.comparison.digests.compare();
        match compared.filter(|_| self.log.is_sound()) {
            Some((at, true)) => {
                self.on_match();
                self.confirm_state(at);
            }
            Some((at, false)) => self.on_mismatch(now, at, out),
            // A majority may be far off while members are down or hold copies. A state that equals
            // the leader's is as good as the snapshot that the leader would send.
            None => {
                let (leader, digests) = (self.leading.status.leader, &self.comparison.digests);
                if leader.is_some_and(|leader| digests.shares_open_state(leader)) {
                    self.on_match();
                }
            }
        }
    }

    fn on_match(&mut self) {
        self.condition.on_match();
        self.comparison.wrong = None;
    }

    /// Rebuilds a state that differs at `at`. Ends the member if it has done so already.
    fn on_mismatch(&mut self, now: Instant, at: Position, out: &mut Effects<L, S>) {
        if let Some(first) = self.condition.differs_since() {
            let why = format!(
                "the state differs from that of the majority since log index {first}, also after it was rebuilt"
            );
            return self.condition.on_lost(first, why);
        }
        self.condition.on_mismatch(at);
        self.comparison.wrong = self.comparison.digests.own_at(at);
        self.comparison.digests.clear_own();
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
        }
    }

    /// Adds an entry if a member waits for the next comparison, and no client writes.
    fn provoke_comparison(&mut self, clock: Clock, out: &mut Effects<L, S>) {
        let is_awaited = if self.is_unconfirmed() {
            // Without a witness, the entries would only fill a log that cannot be compacted.
            let members = self.log.configuration().members();
            self.comparison.digests.has_witness(members, self.config.id)
        } else {
            self.condition.is_wrong() || self.comparison.contradicted
        };
        if !is_awaited {
            self.comparison.again = None;
            if self.is_unseen(clock.now) && !self.is_host_overloaded() {
                self.propose_for_comparison(clock, out);
            }
            return;
        }
        self.comparison.lacks = None;
        if self.comparison.again.is_none_or(|again| again <= clock.now) {
            let pause = core::time::Duration::from_millis(EVERY_MILLIS);
            self.comparison.again = Some(clock.now + pause);
            self.propose_for_comparison(clock, out);
        }
    }

    fn propose_for_comparison(&mut self, clock: Clock, out: &mut Effects<L, S>) {
        let time = self.log_time(clock);
        self.propose(clock, Batch::noop(time), out);
    }

    /// Returns `true` if no digest includes the last change of the state, and none was taken for a while.
    fn is_unseen(&mut self, now: Instant) -> bool {
        // The entry costs more than a lone write, and the next write may make it needless.
        let patience = UNSEEN_MAX * if self.is_vouched_for() { 2 } else { 1 };
        let Comparison {
            digests,
            changed,
            lacks,
            ..
        } = &mut self.comparison;
        let last = digests.own().map_or(Position::ZERO, |own| own.at);
        let compared = self.state.machine.digest_version().is_some();
        if *changed <= last || !compared || self.log.configuration().members().len() < 2 {
            *lacks = None;
            return false;
        }
        let due = lacks.is_some_and(|(since, at)| since == last && at <= now);
        if due || lacks.is_none_or(|(since, _)| since != last) {
            *lacks = Some((last, now + patience));
        }
        due
    }
}
