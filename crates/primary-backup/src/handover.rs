//! Planned transfer of leadership from a running primary. No acknowledged write is lost, at any write level.
//!
//! The primary stops accepting proposals, so that its log does not change. It waits until the successor has all entries on
//! disk, and then asks it to take over ([`Message::Handover`]). The successor starts a promotion with the next round, as
//! without force. In addition, the promotion needs the agreement of the old primary. So the old primary has stopped before
//! the new one starts, even if one disk or none acknowledges writes. If a quorum acknowledges writes, the agreement of a
//! quorum is enough when the old primary does not answer any more.
//!
//! If the successor has not taken over in time, the old primary accepts writes again. It must not do so if it has agreed to
//! the new epoch. If the successor then fails, an operator has to promote a member. A late request to take over is valid
//! only while the log has not grown, so no write is lost by following it.
//!
//! On a very slow disk, the successor may store its epoch only after the old primary has taken writes again. That epoch
//! deposes the old primary, and the successor lacks those writes. So it hands the appointment back.

use core::cmp::Reverse;
use core::time::Duration;

use quorate_core::parts::RoundTrips;
use quorate_core::{Instant, LeadershipError, NodeId, Output, Position, Rejection, Report, Ticket};

use crate::member::{Out, PrimaryBackup};
use crate::role::{Campaign, Cause, Handover, Role};
use crate::{Message, Point};

/// Further time that a successor gets for its disk, once it has shown that it runs.
const SLOW_DISK: Duration = Duration::from_secs(4);

impl PrimaryBackup {
    pub(crate) fn on_transfer(
        &mut self,
        now: Instant,
        ticket: Ticket,
        to: Option<NodeId>,
        out: &mut Out,
    ) {
        match self.successor(now, to) {
            Ok(to) => self.hand_over(now, Some(ticket), to, out),
            Err(why) => out.push(Output::Reject { ticket, why }),
        }
    }

    /// Returns the next primary, or the reason why there is none.
    fn successor(&self, now: Instant, to: Option<NodeId>) -> Result<NodeId, Rejection> {
        if !matches!(self.role, Role::Primary(_)) {
            return Err(self.not_leader());
        }
        let to = to.or_else(|| self.best_successor(now));
        let Some(to) = to.filter(|to| *to != self.config.id && self.handover.is_none()) else {
            return Err(LeadershipError::Busy.into());
        };
        if self.members.stays(to) {
            Ok(to)
        } else {
            Err(LeadershipError::NoVote(to).into())
        }
    }

    /// Returns the best voter: one that has not just failed to take over, was heard recently, and has the highest priority,
    /// then the most entries.
    fn best_successor(&self, now: Instant) -> Option<NodeId> {
        let Role::Primary(primary) = &self.role else {
            return None;
        };
        let failed = primary.failed.map(|(id, _)| id);
        let there = |heard: Option<Instant>| {
            heard.is_some_and(|heard| now.since(heard) < self.config.patience)
        };
        let configuration = self.members.configuration();
        let peers = primary.peers.iter();
        let voters = peers.filter(|peer| self.members.stays(peer.id) && !peer.excluded);
        let best = voters.max_by_key(|peer| {
            let priority = configuration.member(peer.id).map(|member| member.priority);
            let fresh = failed != Some(peer.id);
            (
                fresh,
                there(peer.heard),
                priority,
                peer.matched,
                Reverse(peer.id),
            )
        });
        best.map(|peer| peer.id)
    }

    /// Begins a transfer. The primary takes no proposals from now on.
    fn hand_over(&mut self, now: Instant, ticket: Option<Ticket>, to: NodeId, out: &mut Out) {
        // Four round trips: missing entries, the request to take over, and the two questions of the promotion.
        let mut timeout = RoundTrips::timeout(self.config.patience, self.trips.to(to) * 4);
        if self.was_too_slow(now, to) {
            timeout += SLOW_DISK;
        }
        self.handover = Some(Handover {
            ticket,
            to,
            told: false,
            has_begun: false,
            until: now + timeout,
        });
        self.tell_successor(out);
    }

    /// Returns `true` if the last transfer to a member has just failed, although that member answers.
    fn was_too_slow(&self, now: Instant, to: NodeId) -> bool {
        let Role::Primary(primary) = &self.role else {
            return false;
        };
        let heard = primary.peer(to).and_then(|peer| peer.heard);
        let has_failed =
            |(member, at): (NodeId, Instant)| member == to && now.since(at) < SLOW_DISK;
        primary.failed.is_some_and(has_failed)
            && heard.is_some_and(|heard| now.since(heard) < self.config.patience)
    }

    /// Gives the successor time to store its epoch, if it is the member that has asked for the last entry.
    pub(crate) fn await_successor(&mut self, now: Instant, from: NodeId) {
        if let Some(handover) = &mut self.handover
            && handover.to == from
            && !core::mem::replace(&mut handover.has_begun, true)
        {
            handover.until = handover.until.max(now + self.config.patience + SLOW_DISK);
        }
    }

    /// Returns the appointment to the former primary, which has gone on. Returns `false` if this member should give up.
    ///
    /// This member never leads in its epoch afterwards: its log cannot grow, and the answers stay.
    pub(crate) fn hands_back(&mut self, campaign: &Campaign, out: &mut Out) -> bool {
        let Some(former) = campaign.cause.former() else {
            return false;
        };
        let Some(last) = campaign.answer_of(former) else {
            // Unless writes need a quorum, only the former primary is sure to have them all.
            return !(campaign.late && self.asks_a_quorum());
        };
        let is_ahead = |(_, other): &(NodeId, Point)| other.is_ahead_of(last);
        if campaign.answers.iter().any(is_ahead) {
            return false;
        }
        let epoch = campaign.epoch;
        self.send(former, Message::Handover { epoch, last }, out);
        true
    }

    /// Begins a transfer by a primary that has no vote any more, again and again until one succeeds.
    pub(crate) fn leave(&mut self, now: Instant, out: &mut Out) {
        let Role::Primary(primary) = &self.role else {
            return;
        };
        let patience = self.config.patience;
        let rests = primary.failed.filter(|(_, at)| now.since(*at) < patience);
        if self.handover.is_none()
            && rests.is_none()
            && let Some(to) = self.best_successor(now)
        {
            self.hand_over(now, None, to, out);
        }
    }

    /// Tells the successor to take over, once, if it has all entries.
    pub(crate) fn tell_successor(&mut self, out: &mut Out) {
        let (Some(handover), Role::Primary(primary)) = (&mut self.handover, &self.role) else {
            return;
        };
        let last = Point::from(self.log.last());
        let peer = primary.peer(handover.to);
        let complete = peer.is_some_and(|peer| peer.is_complete(last.position));
        if complete && !handover.told {
            handover.told = true;
            let epoch = self.agreed.standing.epoch;
            out.send(handover.to, Message::Handover { epoch, last });
        }
    }

    /// Tells the successor once more, because the first message may be lost.
    pub(crate) fn tell_successor_again(&mut self, out: &mut Out) {
        if let Some(handover) = &mut self.handover {
            handover.told = false;
        }
        self.tell_successor(out);
    }

    /// Handles the primary's request to take over.
    pub(crate) fn on_handover(&mut self, now: Instant, from: NodeId, last: Point, out: &mut Out) {
        // A primary that serves has an entry of its own epoch.
        if last.epoch < self.agreed.standing.epoch {
            return self.inherit(now, last, out);
        }
        if !self.follow(now, from, last.position, out) || self.last() != last {
            return;
        }
        // If it cannot, it does not answer. The primary serves again when its patience ends.
        if let Ok(epoch) = self.admit(None, false) {
            self.inquire(now, Cause::Handover(from), epoch, out);
        }
    }

    /// Tells a former primary, which may not be a member any more, that this member is primary now.
    pub(crate) fn announce_to(&mut self, former: NodeId, out: &mut Out) {
        if self.members.slot(former).is_none() {
            let heartbeat = Message::Heartbeat {
                epoch: self.agreed.standing.epoch,
                commit: Position::ZERO,
                last: self.log.last().position,
                round: 0,
            };
            self.send(former, heartbeat, out);
        }
    }

    /// Ends a transfer: this former primary has heard its successor.
    pub(crate) fn on_successor(&mut self, to: NodeId, out: &mut Out) {
        let ticket = self.handover.take().and_then(|handover| handover.ticket);
        if let Some(ticket) = ticket {
            let epoch = self.agreed.standing.epoch;
            out.push(Output::Report(Report::Transferred { ticket, to, epoch }));
        }
    }

    /// Returns the time at which the transfer is given up, if there is one.
    pub(crate) fn handover_ends(&self) -> Option<Instant> {
        self.handover.map(|handover| handover.until)
    }

    pub(crate) fn tick_handover(&mut self, now: Instant, out: &mut Out) {
        let Some(handover) = self.handover.as_mut().filter(|one| one.until <= now) else {
            return;
        };
        // A successor that has begun may still take over.
        if handover.has_begun
            && let Some(ticket) = handover.ticket.take()
        {
            out.push(Output::Report(Report::Undecided { ticket }));
        }
        self.end_handover(now, out);
    }

    /// Ends a transfer in which no member has taken over.
    pub(crate) fn end_handover(&mut self, now: Instant, out: &mut Out) {
        let Some(Handover { ticket, to, .. }) = self.handover.take() else {
            return;
        };
        if let Role::Primary(primary) = &mut self.role {
            primary.failed = Some((to, now));
        }
        if let Some(ticket) = ticket {
            let why = LeadershipError::Silent(to).into();
            out.push(Output::Reject { ticket, why });
        }
    }
}
