//! Snapshots: slots are deleted behind them, and members that lack those fetch one.

use quorate_core::{Configuration, Instant, NodeId, Output, Position, SnapshotMeta};

use crate::acceptor::Owed;
use crate::ballot::POSITION_MAX;
use crate::message::Offer;
use crate::paxos::{Out, Paxos};
use crate::role::Proposer;
use crate::{Record, Value};

impl Paxos {
    /// Delivers what the journal knows to be chosen, in the first step after a restart.
    pub(crate) fn resume(&mut self, now: Instant, out: &mut Out) {
        self.snapshots.restored = false;
        if self.snapshots.unwritten {
            self.snapshots.unwritten = false;
            self.forget(self.acceptor.slots.base(), out);
        }
        self.deliver(now, out);
    }

    /// Takes the offer of a leader, unless the snapshot could hide that this disk has lost confirmed slots.
    ///
    /// An offer from before a restart may arrive before the first answer. The leader repeats it if the disk is in order. A new member
    /// has nothing to lose.
    pub(crate) fn on_offer_of_leader(
        &mut self,
        now: Instant,
        from: NodeId,
        offer: Offer,
        out: &mut Out,
    ) {
        if self.snapshots.reported || self.acceptor.durable() == Position::ZERO {
            self.learn_last_noop(now, offer.meta, out);
            self.on_offer(from, offer, out);
        } else {
            self.answer(from, Owed::Accepted, out);
        }
    }

    /// Delivers a no-op that this member holds, if the snapshot has nothing else that it lacks.
    ///
    /// On full disks, a log ends with a no-op. A restarted member does not know that it is chosen,
    /// and has no room to fetch a snapshot for it.
    fn learn_last_noop(&mut self, now: Instant, snapshot: SnapshotMeta, out: &mut Out) {
        let slots = &self.acceptor.slots;
        let next = slots.settled().next();
        // The snapshot names the ballot that first proposed its last value, and a ballot has one
        // value for each slot. That says nothing about earlier slots.
        let is_chosen =
            |value: Value| value.batch.is_noop() && value.born.epoch() == snapshot.epoch;
        if next == snapshot.position && slots.run_at(next, next, u64::MAX).is_some_and(is_chosen) {
            self.learner.learn(next.get(), next.next().get());
            self.deliver(now, out);
        }
    }

    /// Takes a snapshot offer that replaces deleted slots. A repeated offer is fetched again, because the first fetch may have
    /// failed.
    ///
    /// The fetch waits until the promise of the offer's ballot is durable. The snapshot may put a configuration into force, and
    /// that must not survive a crash that the promise does not ([`deliver`](Self::deliver)).
    pub(crate) fn on_offer(&mut self, from: NodeId, offer: Offer, out: &mut Out) {
        if offer.meta.position > self.acceptor.slots.settled() {
            self.snapshots.note(offer);
            self.answer(from, Owed::Fetch, out);
        } else {
            self.answer(from, Owed::Accepted, out);
        }
    }

    /// Takes another member's snapshot that reaches at least as far as the leader's offer.
    ///
    /// Chosen values are the same everywhere. But the snapshot must include no other configuration than the offer, for the
    /// reason above.
    pub(crate) fn on_held(
        &mut self,
        by: NodeId,
        meta: SnapshotMeta,
        configured: Position,
        out: &mut Out,
    ) {
        let settled = self.acceptor.slots.settled();
        let promised = self.acceptor.promised().epoch();
        let known = meta.epoch <= promised && meta.position <= POSITION_MAX;
        if known
            && self.acceptor.is_promise_durable()
            && meta.position > settled
            && let Some(offer) = self.snapshots.serving(meta, configured)
        {
            self.snapshots.note(offer);
            let snapshot = meta;
            out.push(Output::Fetch { from: by, snapshot });
        }
    }

    /// Installs a durable snapshot, which replaces all slots up to its end. Later slots stay, because their votes may count.
    pub(crate) fn on_fetched(&mut self, now: Instant, snapshot: SnapshotMeta, out: &mut Out) {
        let Some(offer) = self.snapshots.take_offer(snapshot) else {
            return;
        };
        let leads = matches!(self.proposer, Proposer::Leading(_));
        // A leader has all chosen slots, or will have them soon.
        if leads || snapshot.position <= self.acceptor.slots.settled() {
            return self.snapshots.learn(offer);
        }
        if matches!(self.proposer, Proposer::Preparing(_)) {
            // Its questions begin before the end of the snapshot.
            self.step_down(now, out);
        }
        self.forget(snapshot.position, out);
        out.push(Output::Install { snapshot });
        self.snapshots.learn(offer.clone());
        if let Some((at, configuration)) = offer.configuration {
            self.install(now, at, configuration, out);
        }
        self.deliver(now, out);
    }

    /// Offers another snapshot to every member that was offered this one.
    pub(crate) fn on_gone(&mut self, now: Instant, snapshot: &SnapshotMeta, out: &mut Out) {
        if let Some((leading, _, _)) = self.lead_view(now) {
            for peer in &mut leading.peers {
                peer.on_gone(snapshot);
            }
        }
        self.pump_all(now, out);
    }

    /// Puts the configuration of an installed snapshot into force.
    fn install(&mut self, now: Instant, at: Position, configuration: Configuration, out: &mut Out) {
        if at > self.members.configured() {
            self.change(now, at, configuration, out);
            self.members.forget(at);
        }
    }

    /// Deletes delivered slots that a snapshot covers.
    pub(crate) fn on_compact(&mut self, upto: Position, snapshot: SnapshotMeta, out: &mut Out) {
        let configuration = self.members.at(snapshot.position).cloned();
        self.snapshots.learn(Offer {
            meta: snapshot,
            configuration,
        });
        self.members.forget(snapshot.position);
        self.forget_upto(upto.min(snapshot.position), out);
        if self.acceptor.slots.bytes() > self.config.log_bytes_max / 2 {
            // The log could fill up, so delete everything that the snapshot covers.
            self.forget_upto(snapshot.position, out);
        }
    }

    fn forget_upto(&mut self, upto: Position, out: &mut Out) {
        let slots = &self.acceptor.slots;
        let base = upto.min(slots.settled());
        if base > slots.base() {
            self.forget(base, out);
        }
    }

    fn forget(&mut self, base: Position, out: &mut Out) {
        let promised = self.acceptor.promised();
        let mark = self.write(Record::Checkpoint { promised, base }, out);
        self.acceptor.forget(base);
        let oldest = self.acceptor.slots.oldest_mark();
        self.disk.reclaim(mark, oldest.unwrap_or(mark));
    }
}
