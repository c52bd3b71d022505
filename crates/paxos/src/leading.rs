//! Phase 2 at the leader: proposals are sent at once, and chosen in any order in which quorums accept them.
//!
//! (Paxos Made Simple, 2.2 and 3. Paxos Made Moderately Complex, 2.3, has a "commander" for each slot. Here an acknowledgement
//! is counted for a whole range of slots at once.)

use core::time::Duration;

use quorate_core::parts::{LeaderLease, ReadRounds, RoundTrips};
use quorate_core::{
    Batch, BatchKind, Credit, Instant, NodeId, Output, Position, Proposals, Ranges, Rejection,
    Ticket,
};
use smallvec::SmallVec;

use crate::ballot::POSITION_MAX;
use crate::members::Members;
use crate::message::Accepted;
use crate::paxos::{Out, Paxos};
use crate::peer::{Peer, View};
use crate::role::{Leading, Proposer, Stop};
use crate::{Message, Value};

impl Paxos {
    /// Begins to lead. The values found by phase 1 are accepted here already, and are sent to all.
    pub(crate) fn become_leader(
        &mut self,
        now: Instant,
        chosen: &[(NodeId, Option<Position>)],
        stop: Option<Stop>,
        out: &mut Out,
    ) {
        let ballot = self.acceptor.promised();
        assert_eq!(ballot.node, self.config.id, "it leads its own ballot");
        assert!(
            self.acceptor.is_promise_durable(),
            "its own promise is on disk"
        );
        let slots = &self.acceptor.slots;
        let view = self.view(now, stop.map_or_else(|| slots.last(), |stop| stop.at));
        let begun = match &self.proposer {
            Proposer::Preparing(preparing) => (now, now.since(preparing.begun)),
            Proposer::Idle | Proposer::Leading(_) => (now, Duration::ZERO),
        };
        let peers = self.members.others.iter().map(|(id, _)| {
            let known = chosen.iter().find(|(asked, _)| asked == id);
            let chosen = known.and_then(|(_, chosen)| *chosen);
            let mut peer = Peer::new(*id, chosen, &view);
            // Its promise can be much older than the last one.
            peer.answered = chosen.and(self.elector.last_heard(*id));
            peer
        });
        let leading = Leading {
            found: view.last,
            stop,
            peers: peers.collect(),
            proposals: Proposals::default(),
            reads: ReadRounds::default(),
            lease: LeaderLease::default(),
            begun,
        };
        self.proposer = Proposer::Leading(leading);
        self.elector.on_leader(now, ballot);
        // Heartbeats first, because they stop other candidates even where entries have to wait.
        self.heartbeat(now, out);
        self.pump_all(now, out);
        if self.makes_way() {
            self.make_way(now, false, out);
        }
    }

    /// Returns the rejection for requests that only a leader can take.
    ///
    /// A leader that cannot take them names no leader, because there will soon be another one, or another ballot.
    pub(crate) fn not_leader(&self) -> Rejection {
        let leads = matches!(self.proposer, Proposer::Leading(_));
        Rejection::NotLeader {
            leader: self.known_leader().filter(|_| !leads),
            epoch: self.acceptor.durable_promise().epoch(),
        }
    }

    /// Returns the leader of the ballot that [`Status`](quorate_core::Status) shows.
    pub(crate) fn known_leader(&self) -> Option<NodeId> {
        let leader = self.elector.leader?;
        (leader == self.acceptor.durable_promise()).then_some(leader.node)
    }

    pub(crate) fn on_propose(&mut self, now: Instant, ticket: Ticket, batch: Batch, out: &mut Out) {
        let why = match batch.kind() {
            BatchKind::Noop | BatchKind::Commands | BatchKind::Session => self.refuse(&batch),
            BatchKind::Configuration => Some(Rejection::Unsupported),
        };
        if let Some(why) = why {
            return out.push(Output::Reject { ticket, why });
        }
        let most = self.config.append_bytes_max;
        if matches!(&self.proposer, Proposer::Leading(all) if !all.proposals.fits(&batch, most)) {
            self.propose_together(now, out);
        }
        let slots = &self.acceptor.slots;
        let is_alone = slots.settled() == slots.last();
        match &mut self.proposer {
            Proposer::Leading(leading) if self.config.gather && !is_alone => {
                leading.proposals.push(now, batch);
            }
            _ => {
                let born = self.acceptor.promised();
                self.propose(now, [Value { born, batch }].into(), out);
            }
        }
    }

    /// Proposes the batches that were held back, because another input follows.
    pub(crate) fn propose_together(&mut self, now: Instant, out: &mut Out) {
        if let Proposer::Leading(leading) = &mut self.proposer
            && let Some(batches) = leading.proposals.take::<SmallVec<Batch, 1>>()
        {
            let born = self.acceptor.promised();
            let values = batches.into_iter().map(|batch| Value { born, batch });
            self.propose(now, values.collect(), out);
        }
    }

    /// Proposes values in the next slots.
    pub(crate) fn propose(&mut self, now: Instant, values: SmallVec<Value, 1>, out: &mut Out) {
        // Slots after a configuration need the quorums of that configuration, which may not have promised this ballot.
        assert!(!self.is_closed(), "nothing is proposed behind a stop-sign");
        let first = self.acceptor.slots.last().next();
        self.accept(first, values, out);
        self.pump_all(now, out);
    }

    /// Returns `true` if this leader takes no proposals for now.
    fn is_closed(&self) -> bool {
        let stopped = match &self.proposer {
            Proposer::Leading(leading) => leading.stop.is_some(),
            Proposer::Idle | Proposer::Preparing(_) => true,
        };
        stopped || self.makes_way()
    }

    /// Returns why a proposal is rejected, if it is.
    pub(crate) fn refuse(&self, batch: &Batch) -> Option<Rejection> {
        let Proposer::Leading(leading) = &self.proposer else {
            let full = !self.disk.room && self.known_leader().is_none();
            let why = if full {
                Rejection::NoRoom
            } else {
                self.not_leader()
            };
            return Some(why);
        };
        if self.is_closed() {
            return Some(self.not_leader());
        }
        let (bytes, limit) = (batch.weight(), self.config.uncommitted_bytes_max);
        let (slots, waiting) = (&self.acceptor.slots, &leading.proposals);
        let sum = waiting.weight() + bytes;
        let (most, message) = (self.config.log_bytes_max, self.config.append_bytes_max);
        let log_bytes_max = Proposals::log_bytes_max(batch, most, message);
        if bytes > limit {
            Some(Rejection::TooLarge { bytes, limit })
        } else if slots.open() + sum > limit
            || slots.bytes() + sum > log_bytes_max
            || slots.last().get() + waiting.positions() + batch.len() > POSITION_MAX.get()
        {
            let retry_after = self.config.heartbeat_interval;
            Some(Rejection::Overloaded { retry_after })
        } else {
            None
        }
    }

    pub(crate) fn on_credit(&mut self, now: Instant, peer: NodeId, credit: Credit, out: &mut Out) {
        let Some(index) = self.members.index(peer) else {
            return;
        };
        self.members.others[index].1.grant(credit);
        if let Some((leading, members, view)) = self.lead_view(now) {
            leading.peers[index].pump(&mut members.others[index].1, &view, out);
        }
    }

    pub(crate) fn on_accepted(
        &mut self,
        now: Instant,
        index: usize,
        report: &Accepted,
        out: &mut Out,
    ) {
        let own = self.acceptor.promised();
        let Some((leading, _, view)) = self.lead_view(now) else {
            return;
        };
        // It belongs to an earlier ballot of this member, and says nothing about this one.
        if report.ballot < own {
            return;
        }
        let last = view.last;
        let end = report.taken.last().map_or(0, |run| run.1);
        // A member that knows a later configuration may have delivered more than this ballot can have proposed.
        let ahead = leading.stop.is_some() && report.taken.is_empty();
        let heard_of = (report.chosen <= last || ahead)
            && end <= last.get() + 1
            && report.round <= leading.reads.round();
        if report.ballot > own || !heard_of {
            self.anomalies += 1;
            return;
        }
        let chosen = report.chosen.min(last);
        let peer = &mut leading.peers[index];
        let from = peer.id;
        if let Some(upto) = peer.disk.lost(view.slots.settled()) {
            // The peer's answers do not count any more. It stops when it learns that it had this slot.
            if upto > Position::ZERO {
                peer.disk.disprove();
                out.send(from, Message::Chosen { ballot: own, upto });
            }
            return;
        }
        peer.on_accepted(report, &view);
        peer.on_alive(&view);
        // Slots that the peer has delivered are chosen, and a leader holds no other value there.
        let next = view.slots.settled().next().get();
        self.learner.learn(next, chosen.next().get());
        self.advance(now, Some(index), out);
        self.settle_reads(now, out);
        self.settle_lease(from, report.round);
        if self.makes_way() {
            self.make_way(now, false, out);
        }
    }

    /// Finds out what a quorum has accepted, delivers it, sends further slots, and tells the peers what is chosen.
    ///
    /// Called when the own disk, or the peer at `index`, has made progress.
    pub(crate) fn advance(&mut self, now: Instant, index: Option<usize>, out: &mut Out) {
        let before = self.acceptor.slots.settled();
        self.count();
        let changed = self.deliver(now, out);
        let moved = self.acceptor.slots.settled() > before;
        if changed {
            return;
        }
        let Some((leading, members, view)) = self.lead_view(now) else {
            return;
        };
        if let Some(index) = index {
            leading.peers[index].pump(&mut members.others[index].1, &view, out);
        }
        for (at, peer) in leading.peers.iter_mut().enumerate() {
            if moved || index == Some(at) {
                peer.tell(&view, out);
            }
        }
        if moved {
            self.begin_reads(now, out);
        }
    }

    /// Finds all slots that a phase 2 quorum has accepted in this ballot. The own acceptor counts like any other, and no slot
    /// waits for earlier ones.
    fn count(&mut self) {
        let Proposer::Leading(leading) = &self.proposer else {
            return;
        };
        let next = self.acceptor.slots.settled().next().get();
        let own = self.acceptor.taken();
        let all = leading.peers.iter().map(|peer| &peer.taken);
        let mut cuts: SmallVec<u64, 16> = SmallVec::new();
        for (start, end) in all.chain([own]).flat_map(Ranges::runs) {
            if *end > next {
                cuts.extend([(*start).max(next), *end]);
            }
        }
        cuts.sort_unstable();
        cuts.dedup();
        for piece in cuts.windows(2) {
            let accepted = |id| {
                let peer = leading.peers.iter().find(|peer| peer.id == id);
                peer.map_or(own, |peer| &peer.taken).contains(piece[0])
            };
            if self.members.phase_2.reached(accepted) {
                self.learner.learn(piece[0], piece[1]);
            }
        }
    }

    /// Returns the last slot that this leader has accepted durably, if it and `peer` are a phase 2 quorum.
    pub(crate) fn durable_with(&self, peer: NodeId) -> Option<Position> {
        let Proposer::Leading(leading) = &self.proposer else {
            return None;
        };
        let is_settled = self.acceptor.slots.settled() >= leading.found && !self.is_closed();
        let counts = leading
            .peers
            .iter()
            .any(|one| one.id == peer && one.counts());
        let pair = |id| id == peer || id == self.config.id;
        (is_settled && counts && self.members.phase_2.reached(pair))
            .then(|| self.acceptor.taken_upto())
    }

    /// Ceases to lead if no phase 2 quorum was heard for an election timeout, or longer if answers take longer.
    pub(crate) fn tick_leader(&mut self, now: Instant, beat: bool, out: &mut Out) {
        let Proposer::Leading(leading) = &self.proposer else {
            return;
        };
        let heard = self.members.phase_2.position(|id| {
            let peer = leading.peers.iter().find(|peer| peer.id == id);
            peer.map_or(now, |peer| peer.heard)
        });
        let measured = self.elector.trip(&self.members.phase_2, &self.config, now);
        // The first answers take as long as the promises, or longer if fewer voters had to promise.
        let (since, promised_in) = leading.begun;
        let is_new = heard <= since;
        let trip = if is_new {
            promised_in.max(measured)
        } else {
            measured
        };
        if now.since(heard) >= RoundTrips::timeout(self.config.election_timeout, trip) {
            if is_new && trip > RoundTrips::LONGEST {
                self.elector.too_far = Some(trip);
            }
            self.step_down(now, out);
        } else if beat {
            self.heartbeat(now, out);
            self.make_way(now, true, out);
        }
    }

    pub(crate) fn heartbeat(&mut self, now: Instant, out: &mut Out) {
        let ballot = self.acceptor.promised();
        let leases = self.config.lease.is_some();
        self.hold_vote(now, ballot);
        if let Some((leading, _, view)) = self.lead_view(now) {
            if leases {
                let round = leading.reads.next_round();
                leading.lease.begin(round, now);
            }
            let round = leading.reads.round();
            for peer in &mut leading.peers {
                peer.heartbeat(round, &view, out);
            }
        }
    }

    pub(crate) fn pump_all(&mut self, now: Instant, out: &mut Out) {
        if let Some((leading, members, view)) = self.lead_view(now) {
            for (peer, (_, tap)) in leading.peers.iter_mut().zip(&mut members.others) {
                peer.pump(tap, &view, out);
            }
        }
    }

    fn view(&self, now: Instant, last: Position) -> View<'_> {
        View {
            config: &self.config,
            slots: &self.acceptor.slots,
            last,
            trips: &self.elector.trips,
            ballot: self.acceptor.promised(),
            newest: self.snapshots.newest.as_ref(),
            now,
        }
    }

    /// Returns the state of the leader, and what its messages need.
    pub(crate) fn lead_view(
        &mut self,
        now: Instant,
    ) -> Option<(&mut Leading, &mut Members, View<'_>)> {
        let Proposer::Leading(leading) = &mut self.proposer else {
            return None;
        };
        let view = View {
            config: &self.config,
            slots: &self.acceptor.slots,
            last: leading.last(&self.acceptor.slots),
            trips: &self.elector.trips,
            ballot: self.acceptor.promised(),
            newest: self.snapshots.newest.as_ref(),
            now,
        };
        Some((leading, &mut self.members, view))
    }
}
