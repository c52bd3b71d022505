//! Leader side of replication (sections 5.3 and 5.4.2 of the Raft paper, section 6.2 of the thesis).

use core::cmp::Reverse;

use quorate_core::parts::{PeerSlot, Proposals, RoundTrips};
use quorate_core::{
    Batch, BatchKind, Credit, Instant, NodeId, Output, Position, Rejection, SnapshotMeta, Ticket,
    Timestamp,
};
use smallvec::SmallVec;

use crate::progress::View;
use crate::raft::{Out, Raft};
use crate::role::{Leader, Role};
use crate::term::POSITION_MAX;
use crate::{Point, Record, Run};

impl Raft {
    pub(crate) fn on_propose(&mut self, now: Instant, ticket: Ticket, batch: Batch, out: &mut Out) {
        if let Some(why) = self.refuse(&batch) {
            return out.push(Output::Reject { ticket, why });
        }
        let most = self.config.append_bytes_max;
        if matches!(&self.role, Role::Leader(leader) if !leader.proposals.fits(&batch, most)) {
            self.append_proposals(now, out);
        }
        let is_alone = self.log.committed() == self.log.last().position;
        match &mut self.role {
            Role::Leader(leader) if self.config.gather && !is_alone => {
                leader.proposals.push(now, batch);
            }
            _ => self.append_own(now, batch, out),
        }
    }

    /// Appends the collected proposals, because another input has arrived.
    pub(crate) fn append_proposals(&mut self, now: Instant, out: &mut Out) {
        if let Role::Leader(leader) = &mut self.role
            && let Some(batches) = leader.proposals.take::<SmallVec<Batch, 1>>()
        {
            let term = self.hard.term;
            let runs = batches.into_iter().map(|batch| Run { term, batch });
            self.append_runs(now, runs.collect(), out);
        }
    }

    /// Returns the reason why a proposal cannot be taken.
    fn refuse(&self, batch: &Batch) -> Option<Rejection> {
        let Role::Leader(leader) = &self.role else {
            let nowhere_else = !self.disk.room && self.known_leader().is_none();
            return Some(if nowhere_else {
                Rejection::NoRoom
            } else {
                self.not_leader()
            });
        };
        if self.transfer.is_some() {
            return Some(self.nobody_leads());
        }
        if batch.kind() == BatchKind::Configuration {
            // Members change by an order only, one change at a time.
            return Some(Rejection::Unsupported);
        }
        let (bytes, limit) = (batch.weight(), self.config.uncommitted_bytes_max);
        if bytes > limit {
            return Some(Rejection::TooLarge { bytes, limit });
        }
        let (waiting, positions) = (leader.proposals.weight(), leader.proposals.positions());
        let bytes = waiting + bytes;
        let (most, message) = (self.config.log_bytes_max, self.config.append_bytes_max);
        let log_bytes_max = Proposals::log_bytes_max(batch, most, message);
        let full = self.log.uncommitted() + bytes > limit
            || self.log.bytes() + bytes > log_bytes_max
            || self.log.last().position.plus(positions + batch.len()) > POSITION_MAX;
        full.then_some(Rejection::Overloaded {
            retry_after: self.config.heartbeat_interval,
        })
    }

    /// Appends the entry that lets this leader commit those of former terms (Raft 8). No limit applies: without it the
    /// entries of a full log could never be committed.
    pub(crate) fn append_noop(&mut self, now: Instant, out: &mut Out) {
        self.append_own(now, Batch::noop(Timestamp::ZERO), out);
    }

    /// Appends a batch of this term. It goes to the own disk and to all peers at once.
    pub(crate) fn append_own(&mut self, now: Instant, batch: Batch, out: &mut Out) {
        let term = self.hard.term;
        self.append_runs(now, [Run { term, batch }].into(), out);
    }

    fn append_runs(&mut self, now: Instant, runs: SmallVec<Run, 1>, out: &mut Out) {
        let (mark, prev) = (self.disk.next(), self.last());
        for run in &runs {
            self.log.append(run.term.epoch(), run.batch.clone(), mark);
        }
        self.persist(Record::Append { prev, runs }, out);
        self.pump_all(now, out);
    }

    fn pump_all(&mut self, now: Instant, out: &mut Out) {
        if let Some((leader, slots, view)) = self.lead(now) {
            for (peer, slot) in leader.peers.iter_mut().zip(slots) {
                peer.pump(&mut slot.credit, &view, out);
            }
        }
    }

    pub(crate) fn on_credit(&mut self, now: Instant, peer: NodeId, credit: Credit, out: &mut Out) {
        let Some(slot) = self.members.slot(peer) else {
            return;
        };
        self.members.peers_mut()[slot].credit.grant(credit);
        if let Some((leader, slots, view)) = self.lead(now) {
            leader.peers[slot].pump(&mut slots[slot].credit, &view, out);
        }
    }

    pub(crate) fn on_accepted(
        &mut self,
        now: Instant,
        slot: usize,
        verified: Position,
        matched: Position,
        out: &mut Out,
    ) {
        if self.on_report(now, slot, verified, matched) {
            self.after_progress(now, Some(slot), out);
        }
    }

    pub(crate) fn on_heartbeat_reply(
        &mut self,
        now: Instant,
        slot: usize,
        (round, verified, matched): (u64, Position, Position),
        out: &mut Out,
    ) {
        if !self.on_report(now, slot, verified, matched) || !self.on_round(slot, round) {
            return;
        }
        if let Some((leader, _, view)) = self.lead(now) {
            leader.peers[slot].on_alive(verified, &view);
        }
        self.renew(slot, round);
        self.after_progress(now, Some(slot), out);
        self.settle_reads(now, out);
    }

    /// Records the progress of a peer. Returns `false` if this member does not lead or the report is impossible.
    fn on_report(
        &mut self,
        now: Instant,
        slot: usize,
        verified: Position,
        matched: Position,
    ) -> bool {
        let Some((leader, _, view)) = self.lead(now) else {
            return false;
        };
        if verified > view.log.last().position {
            self.anomalies += 1;
            return false;
        }
        let peer = &mut leader.peers[slot];
        peer.hear(now);
        peer.on_report(verified, matched, &view);
        true
    }

    pub(crate) fn on_rejected(
        &mut self,
        now: Instant,
        slot: usize,
        prev: Position,
        hint: Point,
        out: &mut Out,
    ) {
        if let Some((leader, slots, view)) = self.lead(now) {
            let peer = &mut leader.peers[slot];
            peer.hear(now);
            if peer.has_confirmed_beyond(hint.position) {
                // It lost entries. The commit index shows it that, if it comes before the entries.
                peer.heartbeat(leader.reads.round(), &view, out);
            }
            peer.on_rejected(prev, hint, view.log);
            peer.pump(&mut slots[slot].credit, &view, out);
        }
    }

    /// Follows up after this disk or the peer at `slot` has advanced: commits entries that a quorum has now, sends the next
    /// ones, and tells followers the commit.
    pub(crate) fn after_progress(&mut self, now: Instant, slot: Option<usize>, out: &mut Out) {
        let before = self.log.committed();
        self.advance_commit(out);
        let advanced = self.log.committed() > before;
        let Some((leader, slots, view)) = self.lead(now) else {
            return;
        };
        for (index, peer) in leader.peers.iter_mut().enumerate() {
            if slot == Some(index) {
                peer.pump(&mut slots[index].credit, &view, out);
            }
            if advanced || slot == Some(index) {
                peer.tell(&view, out);
            }
        }
        if advanced {
            self.begin_round(now, out);
            self.settle_change(now, out);
        }
        self.tell_target_once(now, out);
    }

    /// Commits entries that a quorum has on disk. Counting commits only an entry of the current term, and those before it
    /// with it (5.4.2). The own disk counts like any other, by its durable entries.
    fn advance_commit(&mut self, out: &mut Out) {
        let Role::Leader(leader) = &self.role else {
            return;
        };
        if self.log.committed() == self.log.last().position {
            return;
        }
        let own = self.log.durable();
        let quorum = self.members.quorum();
        let chosen = quorum.position(|id| leader.peer(id).map_or(own, |peer| peer.matched));
        if chosen > self.log.committed() && chosen >= leader.first_own {
            self.commit(chosen, out);
        }
    }

    /// Returns the last durable entry of this leader, if it and `peer` are a quorum.
    pub(crate) fn durable_with(&self, peer: NodeId) -> Option<Position> {
        let Role::Leader(leader) = &self.role else {
            return None;
        };
        let is_settled = self.log.committed() >= leader.first_own && self.members.open().is_none();
        let pair = |id| id == peer || id == self.config.id;
        let is_quorum = !leader.peer(peer)?.excluded && self.members.quorum().reached(pair);
        (is_settled && is_quorum).then(|| self.log.durable())
    }

    /// Offers another snapshot to peers that were offered this one, which is deleted.
    pub(crate) fn on_gone(&mut self, now: Instant, snapshot: &SnapshotMeta, out: &mut Out) {
        if let Some((leader, slots, view)) = self.lead(now) {
            for (peer, slot) in leader.peers.iter_mut().zip(slots) {
                peer.on_gone(snapshot, view.log.base().position);
                peer.pump(&mut slot.credit, &view, out);
            }
        }
    }

    /// Sends heartbeats when they are due. Steps down if no quorum was heard for an election timeout, or longer if answers
    /// take longer (R17).
    pub(crate) fn tick_leader(&mut self, now: Instant, out: &mut Out) {
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        let quorum = self.members.quorum();
        let heard = quorum.position(|id| leader.peer(id).map_or(now, |peer| peer.heard));
        // The first answers take as long as the votes did.
        let is_new = heard <= leader.since;
        let trip = if is_new {
            leader.elected_in
        } else {
            quorum.position(|id| Reverse(self.trips.to(id))).0
        };
        if now.since(heard) >= RoundTrips::timeout(self.config.election_timeout, trip) {
            if is_new && trip > RoundTrips::LONGEST {
                self.too_far = Some(trip);
            }
            return self.become_follower(now, None, out);
        }
        if now >= leader.heartbeat_due {
            leader.heartbeat_due = now + self.config.heartbeat_interval;
            self.beat(now, out);
            self.tell_target(now, out);
        }
    }

    /// Sends heartbeats. With leases they are a round of their own.
    pub(crate) fn beat(&mut self, now: Instant, out: &mut Out) {
        if let (Role::Leader(leader), Some(_)) = (&mut self.role, self.config.lease) {
            let round = leader.reads.next_round();
            leader.lease.begin(round, now);
        }
        self.heartbeat_all(now, out);
    }

    pub(crate) fn heartbeat_all(&mut self, now: Instant, out: &mut Out) {
        if let Some((leader, _, view)) = self.lead(now) {
            let round = leader.reads.round();
            for peer in &mut leader.peers {
                peer.heartbeat(round, &view, out);
            }
        }
    }

    /// Returns the leader and the state that its messages depend on. Its term and vote are on disk, so its messages may
    /// leave at once.
    fn lead(&mut self, now: Instant) -> Option<(&mut Leader, &mut [PeerSlot], View<'_>)> {
        let Role::Leader(leader) = &mut self.role else {
            return None;
        };
        assert!(
            self.hard.mark <= self.disk.durable(),
            "a leader's term is on disk"
        );
        let (history, slots) = self.members.split();
        let view = View {
            config: &self.config,
            log: &self.log,
            term: self.hard.term,
            newest: self.snapshots.newest.as_ref(),
            history,
            trips: &self.trips,
            now,
        };
        Some((leader, slots, view))
    }
}
