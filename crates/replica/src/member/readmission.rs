//! Readmission of a member that returns without some of the data that it had confirmed.
//!
//! It may have lost entries, votes and terms. So it is excluded: it stores entries, but it neither votes nor campaigns, and
//! its answers count towards no quorum. It is readmitted once a *proof* is durable: a no-op of its own that was proposed and
//! committed while it was excluded.
//!
//! That is sufficient, because the quorum behind the proof does not count this member. For the log, the earlier process has
//! crashed for good, and others have committed the proof. So every later leader has the proof (section 5.4 of the Raft
//! paper; in Multi-Paxos, every later ballot finds it). A candidate that was promised a vote by the earlier process had
//! asked before the proof existed, and can no longer win. All entries that were committed when this member returned are
//! before the proof.
//!
//! If the other members form no quorum, nobody could ever be readmitted, and the entries that only the returning members
//! held are lost. Then a returning member participates again with its remaining data, but lets others campaign first. A
//! repaired one never does: its disk had promised to keep everything. But it may [take back](super::taking_back) what it had confirmed.

use quorate_core::{
    Batch, CommandId, Committed, Input, Instant, Life, NodeId, Participation, Position,
    ReplicatedLog, Retention, RoleKind, SenderInfo, StateMachine,
};

use super::salvage::Salvage;
use crate::event::{Clock, Effect, Effects};
use crate::{Replica, ReplicaMessage};

impl<L: ReplicatedLog, S: StateMachine> Replica<L, S> {
    /// Sets how much of the confirmed data this member still has. Call this before the first event.
    pub fn retain(&mut self, now: Instant, retention: Retention) {
        self.returning.retention = retention;
        if matches!(retention, Retention::Partial | Retention::Repaired) {
            self.exclude(now);
        }
    }

    /// Keeps a returning member excluded until an entry names it as a voter, even if the others are
    /// no quorum. Empty founders would otherwise elect each other, and contradict what a third has
    /// committed. Call this only if somebody else begins a lost log again.
    pub const fn forbid_empty_return(&mut self) {
        self.returning.may_be_empty = false;
    }

    /// Lets this member take part at once: it has founded its cluster, so it has lost nothing.
    ///
    /// Until then, a driver excludes an empty member with [`Retention::Repaired`].
    pub fn found(&mut self, now: Instant) {
        self.returning.retention = Retention::Complete;
        self.take_part(now, Participation::Full);
    }

    /// Lets this founder campaign at once. Call this only after [`Self::found`], and again
    /// while the others may have missed its questions.
    pub fn campaign_first(&mut self, now: Instant) {
        self.log.campaign_first(now);
    }

    /// Returns a start number of this member that the state knows, and that is above the present one.
    ///
    /// All members skip the commands of this process then. It has to start again with a higher number.
    pub fn later_start(&self) -> Option<Life> {
        let latest = self.state.bookkeeping.origins.latest(self.config.id);
        (latest > self.config.life).then_some(latest)
    }

    /// Returns the participation of this member in elections and quorums.
    pub const fn participation(&self) -> Participation {
        self.returning.participation
    }

    /// Returns the leader that has noticed a loss of confirmed data, although the disk should have kept everything.
    pub fn disproved_by(&self) -> Option<NodeId> {
        let promised = self.returning.retention == Retention::Complete;
        let by = self.log.disproved_by().or(self.returning.disproved_by);
        by.filter(|_| promised)
    }

    /// Processes the facts that `from` sends about itself and this member. Returns `false` if the message must be ignored.
    pub(crate) fn on_sender(
        &mut self,
        now: Instant,
        from: NodeId,
        info: &SenderInfo,
        out: &mut Effects<L, S>,
    ) -> bool {
        if !self.returning.on_sender(from, info) {
            return false;
        }
        // Handled only once, because the sender repeats this after the readmission.
        let has_lost = match self.returning.retention {
            Retention::Nothing => info.met_former,
            Retention::NothingUnlessFounder => {
                // Nobody could readmit a first primary that starts after the others.
                let role = self.log.status().role;
                let is_starting = !self.log.elects() && role == RoleKind::Candidate;
                if is_starting {
                    self.take_part(now, Participation::Unproven);
                }
                info.met_former || !(is_starting || role == RoleKind::Leader)
            }
            _ => false,
        };
        if has_lost {
            self.returning.retention = Retention::Partial;
            self.exclude(now);
            // Ends a campaign of this member.
            self.step_log(now, Input::Tick, out);
        }
        self.log.on_sender(now, from, info);
        true
    }

    fn exclude(&mut self, now: Instant) {
        self.returning.proof = None;
        self.returning.first = Batch::READMISSIONS | self.writes.next_attempt().number;
        self.returning.again = Some(now);
        self.returning.patience = self.config.retry_interval;
        self.take_part(now, Participation::Excluded);
    }

    /// Lets an excluded member seek a proof of the generation that has just begun.
    pub(crate) fn restart_readmission(&mut self, now: Instant) {
        self.returning.taking_back = None;
        self.returning.taken_back = None;
        self.returning.salvage = Salvage::default();
        if self.returning.participation == Participation::Excluded {
            self.exclude(now);
        }
    }

    /// Returns `true` if a proof may lie behind a seal. It then proves nothing: the lost disk may
    /// have made promises in the next generation.
    fn may_be_sealed(&self) -> bool {
        self.is_between_generations()
            || (self.condition.is_loading() && self.log.generation().is_some())
    }

    pub(super) fn take_part(&mut self, now: Instant, participation: Participation) {
        self.name_all_concerns();
        self.returning.participation = participation;
        if participation != Participation::Excluded {
            self.returning.again = None;
            (self.returning.taking_back, self.returning.taken_back) = (None, None);
        }
        self.log.participate(now, participation);
    }

    /// Checks if a committed entry is the proof.
    pub(crate) fn note_proof(&mut self, run: &Committed) {
        let CommandId {
            origin,
            life,
            sequence,
            ..
        } = run.batch.label();
        let own = (origin, life) == (self.config.id, self.config.life);
        if own && run.batch.is_noop() && sequence >= self.returning.first {
            let written = self.returning.written;
            self.returning.proof.get_or_insert((run.first, written));
            self.returning.again = None;
        }
    }

    /// Works towards the readmission of an excluded member.
    pub(crate) fn seek_readmission(&mut self, clock: Clock, out: &mut Effects<L, S>) {
        let is_unproven = self.returning.participation == Participation::Unproven;
        if is_unproven && self.leading.status.role == RoleKind::Leader {
            self.take_part(clock.now, Participation::Full);
        }
        if self.returning.participation != Participation::Excluded {
            if self.leading.status.leader.is_some() && !self.returning.salvage.is_empty() {
                self.returning.salvage = Salvage::default();
            }
            return;
        }
        let status = self.leading.status;
        if status.role == RoleKind::Leader {
            // An operator has forced this member to lead.
            return self.take_part(clock.now, Participation::Full);
        }
        self.ask_for_entries(clock.now, out);
        if self.returning.proof.is_some() && self.may_be_sealed() {
            return;
        }
        if let Some((proof, written)) = self.returning.proof {
            // With Multi-Paxos, the durable value at a log index may still be one that has lost.
            if proof <= status.durable && written <= self.returning.durable {
                self.take_part(clock.now, Participation::Full);
            }
            return;
        }
        if self.is_last_resort() {
            return self.take_part(clock.now, Participation::LastResort);
        }
        if self.returning.again.is_none_or(|at| at > clock.now) {
            return;
        }
        let other = |leader: &NodeId| *leader != self.config.id;
        let Some(leader) = status.leader.filter(other) else {
            // Without a leader, returning members hear nothing from each other, and could not notice that they are too many.
            self.returning.again = Some(clock.now + self.config.retry_interval);
            let configuration = self.log.configuration();
            return self
                .health
                .tell(clock.now, self.config.id, configuration, out);
        };
        let attempt = self.writes.next_attempt();
        let parcel = ReplicaMessage::Forward {
            epoch: status.epoch,
            attempt,
            batch: Batch::readmission(self.config.id, attempt),
        };
        out.push(Effect::Send { to: leader, parcel });
        let returning = &mut self.returning;
        returning.again = Some(clock.now + returning.patience);
        // Replaying a long log takes time, and more no-ops make it longer.
        returning.patience = returning.patience.saturating_mul(2);
    }

    /// Returns `true` if the voters with complete data form no quorum, and this member may then continue with what is left.
    fn is_last_resort(&self) -> bool {
        if self.returning.retention == Retention::Repaired {
            return false;
        }
        if !self.returning.may_be_empty && self.leading.status.configured == Position::ZERO {
            return false;
        }
        let configuration = self.log.configuration();
        let returns = |id| id == self.config.id || self.returning.others.contains(&id);
        let quorum = configuration.quorum();
        configuration.votes(self.config.id)
            && quorum.is_ok_and(|quorum| !quorum.reached(|id| !returns(id)))
    }
}
