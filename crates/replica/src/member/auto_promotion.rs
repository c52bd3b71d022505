//! The path of a learner to its vote, without an operator.
//!
//! The leader orders the change that a learner wishes for once the learner has caught up and stayed close for a second. It orders
//! one change at a time, and again after a refusal.

use quorate_core::{
    AutoPromotion, Change, ChangeError, Input, Instant, NodeId, Position, Rejection, ReplicatedLog,
    StateMachine, Ticket, WriteAck,
};

use super::promotions::{Promotions, answers, awaiting_promotion};
use crate::event::{Effect, Effects};
use crate::{AutoPromotionProgress, Replica};

impl<L: ReplicatedLog, S: StateMachine> Replica<L, S> {
    /// Requests the change for a learner that is ready, if this member leads.
    pub(crate) fn order_promotions(&mut self, now: Instant, out: &mut Effects<L, S>) {
        let configuration = self.log.configuration();
        if !self.leads() || !awaiting_promotion(configuration).any(|_| true) {
            self.promotions = Promotions::default();
            return;
        }
        if self.promotions.next.is_some_and(|next| next > now) {
            return;
        }
        self.promotions.next = Some(now + Promotions::EVERY);
        if self.promotions.ordered.is_some() || configuration.is_joint() {
            return;
        }
        let Some((member, wish)) = self.closest(now) else {
            self.promotions.close = None;
            return;
        };
        let since = match self.promotions.close {
            Some((close, since)) if close == member => since,
            _ => now,
        };
        self.promotions.close = Some((member, since));
        if now.since(since) < Promotions::AFTER {
            return;
        }
        let change = match wish {
            AutoPromotion::Replace(old) if self.log.configuration().contains(old) => {
                Change::Replace { old, new: member }
            }
            AutoPromotion::Replace(_) | AutoPromotion::Vote => Change::Promote(member),
        };
        let ticket = self.next_ticket();
        self.promotions.ordered = Some((ticket, member));
        let answer = AutoPromotionProgress::Ordered;
        out.push(Effect::Wish { member, answer });
        self.step_log(now, Input::Reconfigure { ticket, change }, out);
    }

    /// Returns a learner that has caught up: the same as before, or else the first.
    fn closest(&self, now: Instant) -> Option<(NodeId, AutoPromotion)> {
        let committed = self.leading.status.committed;
        let peers = self.rest.peers_as_heard(&self.log);
        let close = |id| answers(&peers, now, id, Some(committed));
        let mut all = awaiting_promotion(self.log.configuration()).filter(|(id, _)| close(*id));
        let before = self.promotions.close.map(|(id, _)| id);
        let first = all.next()?;
        let again = core::iter::once(first)
            .chain(all)
            .find(|(id, _)| Some(*id) == before);
        Some(again.unwrap_or(first))
    }

    /// Returns the reason why a change might never complete, or `None` if it can.
    ///
    /// New voters must have caught up. Present ones need not, because they may be the ones to be removed, but a majority of
    /// the new configuration must answer, unless the leader commits alone.
    pub(crate) fn unready(&self, now: Instant, change: &Change) -> Option<ChangeError> {
        let present = self.log.configuration();
        let target = present.changed(change).ok().filter(|_| self.leads())?;
        let (own, voters) = (self.config.id, target.voters());
        let coming = voters.iter().filter(|id| !present.votes(**id));
        let committed = self.leading.status.committed;
        let peers = self.rest.peers_as_heard(&self.log);
        let answers = |id: NodeId, upto| id == own || answers(&peers, now, id, upto);
        let mut behind = coming.filter(|id| !answers(**id, Some(committed)));
        if let Some(behind) = behind.next() {
            return Some(ChangeError::Behind(*behind));
        }
        let heard = voters.iter().filter(|id| answers(**id, None)).count();
        let same = voters == present.voters();
        let needs_majority = self.log.write_ack() >= WriteAck::Quorum;
        (needs_majority && !same && 2 * heard <= voters.len()).then_some(ChangeError::Silent)
    }

    /// Handles the answer to an automatic promotion. Returns `false` if `ticket` belongs to another request.
    pub(crate) fn on_wish_answer(
        &mut self,
        ticket: Ticket,
        answer: Result<Position, Rejection>,
        out: &mut Effects<L, S>,
    ) -> bool {
        let Some(member) = self.promotions.answer(ticket) else {
            return false;
        };
        let answer = answer.map_or_else(
            AutoPromotionProgress::Refused,
            AutoPromotionProgress::Granted,
        );
        out.push(Effect::Wish { member, answer });
        true
    }
}
