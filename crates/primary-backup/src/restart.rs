//! Restart of a primary.
//!
//! A primary sends entries before they are on its disk, so a backup may have more after a crash. A
//! backup also has more if the primary's disk is an older copy, and then those entries may have
//! been acknowledged. Nobody can tell the two cases apart, because no disk stores the commit index.
//!
//! So with `quorum` and `all`, a primary never resumes while a voter that has answered is ahead. It
//! passes its appointment on to the voter with the most entries.

use quorate_core::{Epoch, Instant, LeadershipError, Participation};

use crate::epoch::{RESTORED, STARTS, again, appoint};
use crate::member::{Out, PrimaryBackup};
use crate::role::{Campaign, Cause, Role};
use crate::{Message, Point, Standing};

impl PrimaryBackup {
    /// Resumes as primary after a restart, in a new epoch of the same appointment.
    pub(crate) fn resume(&mut self, now: Instant, out: &mut Out) {
        let epoch = match self.agreed.standing.epoch {
            Epoch { round: 0, .. } => appoint(1, self.config.id),
            RESTORED => appoint(1, self.config.id).and_then(again),
            epoch if epoch.node == self.config.id => again(epoch),
            // It was replaced. A snapshot can show that, if a crash has lost the record of the new epoch.
            _ => None,
        };
        if let Some(epoch) = epoch {
            self.start(now, epoch, out);
        }
    }

    /// Takes the appointment from a restarted primary, or from a successor, that lacks the entry `last`.
    ///
    /// Unlike a promotion, this is stored first and has no deadline. So neither a slow disk nor
    /// another crash leaves the log without an appointed member.
    pub(crate) fn inherit(&mut self, now: Instant, last: Point, out: &mut Out) {
        if let Role::Backup(backup) = &mut self.role {
            backup.counted = true;
        }
        if self.last() == last
            && let Ok(epoch) = self.admit(None, false)
        {
            self.start(now, epoch, out);
        }
    }

    fn start(&mut self, now: Instant, epoch: Epoch, out: &mut Out) {
        let appointed = true;
        self.agree(Standing { epoch, appointed }, out);
        if !self.asks_a_quorum() {
            return self.appoint(now, Cause::Start, None, out);
        }
        self.fence(now, Cause::Start, epoch, out);
    }

    /// Resumes, passes the appointment on, or waits for more answers.
    pub(crate) fn consider_start(&mut self, now: Instant, campaign: &Campaign, out: &mut Out) {
        let id = self.config.id;
        if self.disproved_by.is_some() {
            return self.become_backup(now, LeadershipError::NoVote(id), out);
        }
        let answered = |member| member == id || campaign.has(member);
        if !self.members.quorum().reached(answered) || self.may_have_served(campaign) {
            return;
        }
        // If this disk is an older copy, only the slowest voter may have an acknowledged entry.
        let is_restart = !campaign.epoch.round.is_multiple_of(STARTS);
        let has_all = self.members.quorum().members().into_iter().all(answered);
        if is_restart && !has_all && !campaign.late {
            return self.await_other_voters(now);
        }
        // An answer counts even if its sender has fallen silent since: that may be storing its
        // appointment. Each new answer repeats the request.
        match campaign.ahead(self.last(), |member| self.members.votes(member)) {
            Some((successor, last)) => {
                let epoch = campaign.epoch;
                self.send(successor, Message::Handover { epoch, last }, out);
            }
            None => self.proceed(now, campaign, out),
        }
    }

    /// Sets the deadline for the remaining answers, once a quorum has answered.
    fn await_other_voters(&mut self, now: Instant) {
        let deadline = now + self.answer_timeout();
        if let Role::Fencing(campaign) = &mut self.role
            && campaign.deadline.is_none()
        {
            campaign.begun = now;
            campaign.deadline = Some(deadline);
        }
    }

    /// Returns `true` if an earlier process of this member may have committed entries with those that are silent.
    fn may_have_served(&self, campaign: &Campaign) -> bool {
        let is_silent = |member| !campaign.has(member);
        self.participation == Participation::Unproven && self.members.quorum().reached(is_silent)
    }
}
