//! The acceptor's part of both phases (Paxos Made Simple, 2.2: phase 1b and phase 2b).

use quorate_core::{Instant, NodeId, Participation, Position};
use smallvec::SmallVec;

use crate::acceptor::Owed;
use crate::ballot::clip;
use crate::paxos::{Out, Paxos};
use crate::slots::Fit;
use crate::{Ballot, Value};

impl Paxos {
    /// Phase 1b: promises a higher ballot, answers further questions of the promised one, and rejects a lower one.
    ///
    /// Safety would allow an answer to any proposer. But a member without a vote that knows no later configuration would only
    /// disturb the leader, and a withheld promise must be kept ([`lease`](crate::lease)). Neither gets an answer, as if its
    /// message were lost.
    pub(crate) fn on_prepare(
        &mut self,
        now: Instant,
        from: NodeId,
        (ballot, at): (Ballot, Position),
        (configured, released): (Position, Option<Ballot>),
        out: &mut Out,
    ) {
        if !self.may_bid(from, configured) {
            return;
        }
        if self.is_excluded() {
            return;
        }
        let promised = self.acceptor.promised();
        if ballot < promised {
            return self.answer(from, Owed::Nack, out);
        }
        if ballot > promised {
            if !self.acceptor.vote_hold.allows(ballot, released, now) {
                return;
            }
            self.promise(now, ballot, out);
        }
        self.elector.touch(now);
        self.answer(from, Owed::Promise(ballot, at), out);
    }

    /// Follows the leader of `ballot`. If a higher ballot is promised, rejects it and returns `false`.
    ///
    /// The leader need not be a member here if one of the two knows a later configuration, because a quorum has promised its
    /// ballot.
    pub(crate) fn follow(
        &mut self,
        now: Instant,
        from: NodeId,
        ballot: Ballot,
        out: &mut Out,
    ) -> bool {
        if ballot < self.acceptor.promised() {
            self.answer(from, Owed::Nack, out);
            return false;
        }
        if ballot > self.acceptor.promised() {
            self.promise(now, ballot, out);
        }
        self.elector.on_leader(now, ballot);
        self.on_successor(ballot, out);
        true
    }

    /// Phase 2b: accepts slots in any order. They are acknowledged when they are durable.
    pub(crate) fn on_accept(
        &mut self,
        now: Instant,
        (from, ballot, chosen): (NodeId, Ballot, Position),
        first: Position,
        values: SmallVec<Value, 1>,
        out: &mut Out,
    ) {
        if !self.follow(now, from, ballot, out) {
            return;
        }
        let slots = &self.acceptor.slots;
        let (base, settled) = (slots.base(), slots.settled());
        let (first, values) = clip(first, values, base.next(), crate::ballot::POSITION_MAX);
        if self.acceptor.fit(first, &values) == Fit::Conflict {
            // A ballot has one value for each slot, and a chosen value never changes.
            self.anomalies += 1;
            return;
        }
        let high = if !self.disk.room {
            settled
        } else if slots.bytes() >= self.config.log_bytes_max {
            // A full log still closes its gaps. Otherwise nothing could be delivered and compacted.
            slots.last()
        } else {
            crate::ballot::POSITION_MAX
        };
        let asked = !values.is_empty();
        let (first, values) = clip(first, values, settled.next(), high);
        let fresh = !values.is_empty() && self.acceptor.fit(first, &values) == Fit::Fresh;
        if fresh {
            self.accept(first, values, out);
        }
        self.learn(now, ballot, chosen, out);
        // Answer again, because an answer was lost or the message was repeated. Slots that were not accepted count as lost.
        if asked && !fresh {
            self.answer(from, Owed::Accepted, out);
        }
    }

    /// Checks the chosen slots that a leader reports to this member. They were confirmed to the leader, so if one is
    /// missing, the disk has lost it.
    pub(crate) fn compare(&mut self, leader: NodeId, upto: Position) {
        let slots = &self.acceptor.slots;
        if upto > slots.settled() && slots.gap(upto) == upto {
            self.disproved_by = Some(leader);
        }
    }

    /// Delivers slots that this member and its leader have accepted durably in the same ballot.
    ///
    /// It stops at a gap, because a configuration there would give the later slots other voters.
    pub(crate) fn learn_with_leader(&mut self, now: Instant, out: &mut Out) {
        let (ballot, settled) = (self.acceptor.promised(), self.acceptor.slots.settled());
        if let Some((epoch, stored)) = self.learner.leader_stored
            && stored > settled
            && epoch == ballot.epoch()
            && self.participation == Participation::Full
        {
            self.learn(now, ballot, stored.min(self.acceptor.taken_upto()), out);
        }
    }

    /// Records that all slots up to `upto` are chosen. This applies only to values accepted in the ballot of the leader that
    /// says so.
    pub(crate) fn learn(&mut self, now: Instant, ballot: Ballot, upto: Position, out: &mut Out) {
        let slots = &self.acceptor.slots;
        if upto <= slots.settled() {
            return;
        }
        let next = slots.settled().next();
        let learner = &mut self.learner;
        self.acceptor
            .accepted_in(ballot, next, upto, |start, end| learner.learn(start, end));
        self.deliver(now, out);
    }
}
