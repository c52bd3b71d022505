//! Leadership transfer (thesis 3.10).
//!
//! ```text
//! operator        leader                         target                      others
//!    │ Transfer     │ takes no more proposals       │                           │
//!    ├─────────────►│ Append … (what is missing)    │                           │
//!    │              ├──────────────────────────────►│                           │
//!    │              │             Accepted: has all │                           │
//!    │              │◄──────────────────────────────┤                           │
//!    │              │ TimeoutNow                    │                           │
//!    │              ├──────────────────────────────►│ (term+1, own vote to disk)│
//!    │              │ RequestVote, for the transfer │                           │
//!    │              │◄──────────────────────────────┼──────────────────────────►│
//!    │  Transferred │ hears the new leader          │                           │
//!    │◄─────────────┤                               │                           │
//! ```
//! Safety does not depend on this. The target is elected like any other, only without a pre-vote, and voters do not hold to
//! a leader that wants to leave. A late `TimeoutNow` does no harm: it names a last entry that the target's log has passed,
//! unless nothing happened in between.

use core::cmp::Reverse;

use quorate_core::{
    Epoch, Instant, LeadershipError, NodeId, Output, Position, Rejection, Report, Ticket,
};

use crate::raft::{Out, Raft};
use crate::role::{Role, Transfer};
use crate::{Message, Point, Term};

impl Raft {
    pub(crate) fn on_transfer(
        &mut self,
        now: Instant,
        ticket: Ticket,
        to: Option<NodeId>,
        out: &mut Out,
    ) {
        match self.target(now, to) {
            Ok(to) => self.hand_over(now, Some(ticket), to, out),
            Err(why) => out.push(Output::Reject { ticket, why }),
        }
    }

    /// Returns the next leader, or the reason why there is none.
    fn target(&self, now: Instant, to: Option<NodeId>) -> Result<NodeId, Rejection> {
        if !matches!(self.role, Role::Leader(_)) {
            return Err(self.not_leader());
        }
        if self.transfer.is_some() || to == Some(self.config.id) {
            return Err(LeadershipError::Busy.into());
        }
        match to {
            Some(id) if self.members.stays(id) && self.is_excluded_peer(id) => {
                Err(LeadershipError::Silent(id).into())
            }
            Some(id) if self.members.stays(id) => Ok(id),
            Some(id) => Err(LeadershipError::NoVote(id).into()),
            None => Ok(self.best_successor(now).ok_or(LeadershipError::NoQuorum)?),
        }
    }

    /// Returns `true` if `id` was excluded when it was last heard, and so cannot lead.
    fn is_excluded_peer(&self, id: NodeId) -> bool {
        let Role::Leader(leader) = &self.role else {
            return false;
        };
        leader.peer(id).is_some_and(|peer| peer.excluded)
    }

    /// Returns the best of the voters that were heard recently: the one of the highest priority, then the one with most
    /// entries.
    fn best_successor(&self, now: Instant) -> Option<NodeId> {
        let Role::Leader(leader) = &self.role else {
            return None;
        };
        let patience = self.config.election_timeout;
        let configuration = self.members.configuration();
        let priority = |id| configuration.member(id).map(|member| member.priority);
        let peers = leader.peers.iter();
        let alive = peers.filter(|peer| {
            let heard = peer.matched > Position::ZERO && now.since(peer.heard) < patience;
            let heard = heard && !peer.excluded;
            heard && self.members.stays(peer.id)
        });
        let best_successor =
            alive.max_by_key(|peer| (priority(peer.id), peer.matched, Reverse(peer.id)));
        best_successor.map(|peer| peer.id)
    }

    /// Has a leader without a vote leave as soon as another can take over.
    pub(crate) fn retire(&mut self, now: Instant, out: &mut Out) {
        match self.best_successor(now) {
            // A transfer that an operator has requested serves the same purpose.
            Some(_) if self.transfer.is_some() => self.tell_target(now, out),
            Some(to) => self.hand_over(now, None, to, out),
            None => self.become_follower(now, None, out),
        }
    }

    fn hand_over(&mut self, now: Instant, ticket: Option<Ticket>, to: NodeId, out: &mut Out) {
        self.transfer = Some(Transfer {
            ticket,
            to,
            term: self.hard.term,
            // First the target receives all missing entries. Then it is asked to campaign.
            // It stores the entries and its vote, perhaps behind another write. If this leader went on
            // before that, the target would depose it, and lack the entries to be elected.
            until: now + self.timeout(self.trips.to(to) * 2 + self.sync_time.last * 3),
            told: false,
        });
        if let Role::Leader(leader) = &mut self.role {
            leader.lease.end();
        }
        self.tell_target(now, out);
    }

    /// Tells the target to take over, if it was not told and has all entries now.
    pub(crate) fn tell_target_once(&mut self, now: Instant, out: &mut Out) {
        if self
            .transfer
            .as_ref()
            .is_some_and(|transfer| !transfer.told)
        {
            self.tell_target(now, out);
        }
    }

    /// Tells the target to take over, if it has all entries.
    pub(crate) fn tell_target(&mut self, now: Instant, out: &mut Out) {
        let (Role::Leader(leader), Some(transfer)) = (&self.role, &mut self.transfer) else {
            return;
        };
        let last = Point::from(self.log.last());
        let target = leader.peer(transfer.to);
        let ready = target.is_some_and(|target| target.matched >= last.position);
        if !ready || now >= transfer.until {
            return;
        }
        transfer.told = true;
        let (to, term) = (transfer.to, self.hard.term);
        self.send(to, Message::TimeoutNow { term, last }, out);
        if self.is_left_out() {
            self.become_follower(now, None, out);
        }
    }

    /// Handles the leader's request to take over. This member campaigns at once, without a pre-vote.
    pub(crate) fn on_timeout_now(
        &mut self,
        now: Instant,
        from: NodeId,
        last: Point,
        out: &mut Out,
    ) {
        let asked = match &self.role {
            Role::Follower(follower) => follower.leader == Some(from),
            Role::PreCandidate(_) | Role::Candidate(_) | Role::Leader(_) => false,
        };
        let able = self.may_campaign() && self.hard.term < Term::MAX;
        if asked && able && self.last() == last {
            self.become_candidate(now, true, out);
        }
    }

    /// Ends a transfer that is over, and reports its outcome.
    pub(crate) fn settle_transfer(&mut self, now: Instant, out: &mut Out) {
        let Some(transfer) = &self.transfer else {
            return;
        };
        let leads = matches!(self.role, Role::Leader(_));
        let goes_on = leads && self.hard.term == transfer.term && now < transfer.until;
        if goes_on {
            return;
        }
        let (ticket, to) = (transfer.ticket, transfer.to);
        let answer = match self.known_leader().filter(|_| !leads) {
            Some(leader) => ticket.map(|ticket| Report::Transferred {
                ticket,
                to: leader,
                epoch: self.hard.term.epoch(),
            }),
            // It does not lead any more and waits to hear the next leader.
            None if !leads && ticket.is_some() && now < transfer.until => return,
            None => ticket.map(|ticket| Report::Declined {
                ticket,
                why: LeadershipError::Silent(to).into(),
            }),
        };
        self.transfer = None;
        if let Some(report) = answer {
            out.push(Output::Report(report));
        }
        if leads && self.is_left_out() {
            self.become_follower(now, None, out);
        }
    }

    /// Returns the rejection of requests during a transfer, when no leader is known.
    pub(crate) fn nobody_leads(&self) -> Rejection {
        Rejection::NotLeader {
            leader: None,
            epoch: self.epoch(),
        }
    }

    pub(crate) const fn epoch(&self) -> Epoch {
        self.hard.spoken.epoch()
    }
}
