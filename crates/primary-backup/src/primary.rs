//! The primary: proposals, commits, messages to each backup, and the snapshots that backups need.

use core::time::Duration;

use quorate_core::parts::{PeerSlot, Proposals};
use quorate_core::{
    Batch, BatchKind, Credit, Instant, NodeId, Output, Position, Rejection, SnapshotMeta, Ticket,
    Timestamp, WriteAck,
};
use smallvec::SmallVec;

use crate::Run;
use crate::epoch::POSITION_MAX;
use crate::member::{Out, PrimaryBackup};
use crate::message::{Holding, Missing};
use crate::peer::{Peer, View};
use crate::role::{Primary, Role};

/// No-ops that are appended at once if the log has to grow beyond entries that a backup has lost.
const PADDING: u64 = 4096;
/// Longest extension of the log. A backup that claims to need more is faulty.
const PADDING_MAX: u64 = 1 << 40;

impl PrimaryBackup {
    pub(crate) fn on_propose(&mut self, now: Instant, ticket: Ticket, batch: Batch, out: &mut Out) {
        if let Some(why) = self.refuse(now, &batch) {
            return out.push(Output::Reject { ticket, why });
        }
        let most = self.config.append_bytes_max;
        if matches!(&self.role, Role::Primary(primary) if !primary.proposals.fits(&batch, most)) {
            self.append_proposals(now, out);
        }
        let is_alone = self.log.committed() == self.log.last().position;
        match &mut self.role {
            Role::Primary(primary) if self.config.gather && !is_alone => {
                primary.proposals.push(now, batch);
            }
            _ => {
                let epoch = self.agreed.standing.epoch;
                self.append_own(now, [Run { epoch, batch }].into(), out);
            }
        }
    }

    /// Appends the collected proposals, because another input follows.
    pub(crate) fn append_proposals(&mut self, now: Instant, out: &mut Out) {
        if let Role::Primary(primary) = &mut self.role
            && let Some(batches) = primary.proposals.take::<SmallVec<Batch, 1>>()
        {
            let epoch = self.agreed.standing.epoch;
            let runs = batches.into_iter().map(|batch| Run { epoch, batch });
            self.append_own(now, runs.collect(), out);
        }
    }

    /// Returns the reason why a proposal cannot be taken.
    fn refuse(&self, now: Instant, batch: &Batch) -> Option<Rejection> {
        let Role::Primary(primary) = &self.role else {
            return Some(self.not_leader());
        };
        if self.handover.is_some() {
            return Some(self.nobody_leads());
        }
        if !self.disk.room {
            return Some(Rejection::NoRoom);
        }
        if batch.kind() == BatchKind::Configuration {
            // Members change by an order only.
            return Some(Rejection::Unsupported);
        }
        let (bytes, limit) = (batch.weight(), self.config.uncommitted_bytes_max);
        if bytes > limit {
            return Some(Rejection::TooLarge { bytes, limit });
        }
        let (waiting, positions) = (primary.proposals.weight(), primary.proposals.positions());
        let bytes = waiting + bytes;
        let (most, message) = (self.config.log_bytes_max, self.config.append_bytes_max);
        let log_bytes_max = Proposals::log_bytes_max(batch, most, message);
        let full = primary.paused.is_some_and(|until| now < until)
            || self.log.uncommitted() + bytes > limit
            || self.log.unsynced() + bytes > limit
            || self.log.bytes() + bytes > log_bytes_max
            || self.log.last().position.plus(positions + batch.len()) > POSITION_MAX;
        full.then_some(Rejection::Overloaded {
            retry_after: self.config.heartbeat_interval,
        })
    }

    /// Appends entries without commands: the first of an epoch, and those that make the log long enough. No limit applies:
    /// without the first, the entries of a full log could never be committed.
    pub(crate) fn append_noops(&mut self, now: Instant, count: u64, out: &mut Out) {
        let epoch = self.agreed.standing.epoch;
        let batch = Batch::noop(Timestamp::ZERO);
        let runs = (0..count).map(|_| Run {
            epoch,
            batch: batch.clone(),
        });
        self.append_own(now, runs.collect(), out);
    }

    /// Appends batches of this epoch. They go to the own disk and to all backups at once.
    pub(crate) fn append_own(&mut self, now: Instant, runs: SmallVec<Run, 1>, out: &mut Out) {
        self.extend(self.last(), runs, out);
        let advanced = self.advance_commit(out);
        self.pump_all(now, out);
        if advanced {
            self.begin_round(now, out);
        }
        self.settle(now, out);
    }

    fn pump_all(&mut self, now: Instant, out: &mut Out) {
        if let Some((primary, slots, view)) = self.lead(now) {
            for (peer, slot) in primary.peers.iter_mut().zip(slots) {
                peer.pump(&mut slot.credit, &view, out);
            }
        }
    }

    pub(crate) fn on_credit(&mut self, now: Instant, slot: usize, credit: Credit, out: &mut Out) {
        self.members.peers_mut()[slot].credit.grant(credit);
        if let Some((primary, slots, view)) = self.lead(now) {
            primary.peers[slot].pump(&mut slots[slot].credit, &view, out);
        }
    }

    /// Tells a restarted backup if its disk has lost entries that it had confirmed. Returns `true` in that case, because its
    /// answers do not count any more.
    pub(crate) fn disproves(&self, slot: Option<usize>, out: &mut Out) -> bool {
        let (Role::Primary(primary), Some(slot)) = (&self.role, slot) else {
            return false;
        };
        let peer = &primary.peers[slot];
        let refusal = peer.refusal(self.agreed.standing.epoch);
        let is_lost = refusal.is_some();
        if let Some(refusal) = refusal {
            out.send(peer.id, refusal);
        }
        is_lost
    }

    pub(crate) fn on_accepted(
        &mut self,
        now: Instant,
        slot: usize,
        holding: Holding,
        out: &mut Out,
    ) {
        if self.on_holding(now, slot, holding) {
            self.after_progress(now, Some(slot), out);
        }
    }

    /// Returns the state of a backup, if this member is the primary.
    pub(crate) fn peer_mut(&mut self, id: NodeId) -> Option<&mut Peer> {
        let Role::Primary(primary) = &mut self.role else {
            return None;
        };
        primary.peers.iter_mut().find(|peer| peer.id == id)
    }

    /// Records the round trip to a member, and forgets those to former members.
    pub(crate) fn note_round_trip(&mut self, peer: NodeId, trip: Duration) {
        let members = &self.members;
        self.trips.retain(|id| members.slot(id).is_some());
        if members.slot(peer).is_some() {
            self.trips.note(peer, trip);
        }
    }

    pub(crate) fn on_heartbeat_reply(
        &mut self,
        now: Instant,
        slot: usize,
        round: u64,
        holding: Holding,
        out: &mut Out,
    ) {
        if !self.on_holding(now, slot, holding) || !self.on_round(slot, round) {
            return;
        }
        if let Some((primary, _, view)) = self.lead(now) {
            primary.peers[slot].on_alive(holding.verified, &view);
        }
        self.after_progress(now, Some(slot), out);
        self.settle_reads(now, out);
    }

    /// Records the progress of a backup. Returns `false` if this member is not primary or the report cannot be true.
    fn on_holding(&mut self, now: Instant, slot: usize, holding: Holding) -> bool {
        let Some((primary, _, view)) = self.lead(now) else {
            return false;
        };
        let last = view.log.last().position;
        if holding.verified > last || !is_believable(holding.void, last) {
            self.anomalies += 1;
            return false;
        }
        primary.peers[slot].on_holding(holding, &view);
        true
    }

    pub(crate) fn on_missing(
        &mut self,
        now: Instant,
        slot: usize,
        missing: Missing,
        out: &mut Out,
    ) {
        let Some((primary, slots, view)) = self.lead(now) else {
            return;
        };
        if !is_believable(Some(missing.floor), view.log.last().position) {
            self.anomalies += 1;
            return;
        }
        let peer = &mut primary.peers[slot];
        peer.on_missing(missing, &view);
        peer.pump(&mut slots[slot].credit, &view, out);
        self.offer_all(now, out);
    }

    /// Follows up after this disk or the backup at `slot` has advanced: commits entries that are acknowledged now, sends
    /// the next ones, and tells backups the commit.
    pub(crate) fn after_progress(&mut self, now: Instant, slot: Option<usize>, out: &mut Out) {
        let advanced = self.advance_commit(out);
        let Some((primary, slots, view)) = self.lead(now) else {
            return;
        };
        for (index, peer) in primary.peers.iter_mut().enumerate() {
            if slot == Some(index) {
                peer.pump(&mut slots[index].credit, &view, out);
            }
            if advanced || slot == Some(index) {
                peer.tell(&view, out);
            }
        }
        if advanced {
            self.begin_round(now, out);
        }
        if self.handover.is_some() {
            self.tell_successor(out);
        }
        self.settle(now, out);
    }

    /// Commits entries that are acknowledged, as the level demands. Returns `true` if there are any.
    ///
    /// That commits only entries of this epoch, and those before them with them. An entry of a former epoch may be on a
    /// quorum and still be replaced by one of an epoch between (as Raft 5.4.2, figure 8).
    fn advance_commit(&mut self, out: &mut Out) -> bool {
        let Role::Primary(primary) = &self.role else {
            return false;
        };
        let upto = self.acknowledged(primary);
        let advances = upto > self.log.committed() && upto >= primary.first_own;
        if advances {
            self.commit(upto, out);
        }
        advances
    }

    /// Returns the last position that has the acknowledgements which the level demands. The own disk always counts, except
    /// where none does, so that a primary that starts again has all that it acknowledged.
    fn acknowledged(&self, primary: &Primary) -> Position {
        let own = self.log.durable();
        let of = |id: NodeId| primary.peer(id).map_or(own, |peer| peer.matched);
        match self.config.write_ack {
            WriteAck::None => self.log.last().position,
            WriteAck::One => own,
            WriteAck::Quorum => own.min(self.members.quorum().position(of)),
            WriteAck::All => {
                let voters = primary
                    .peers
                    .iter()
                    .filter(|peer| self.members.votes(peer.id));
                // If all have it, excluded members do no harm, and nothing could readmit them without.
                let held = voters.map(|peer| peer.held);
                held.chain([own]).min().unwrap_or(own)
            }
        }
    }

    pub(crate) fn tick_primary(&mut self, now: Instant, out: &mut Out) {
        let Role::Primary(primary) = &mut self.role else {
            return;
        };
        primary.paused = primary.paused.filter(|until| now < *until);
        if now >= primary.heartbeat_due {
            primary.heartbeat_due = now + self.config.heartbeat_interval;
            self.heartbeat_all(now, out);
            self.offer_all(now, out);
            self.tell_successor_again(out);
            self.settle(now, out);
        }
    }

    pub(crate) fn heartbeat_all(&mut self, now: Instant, out: &mut Out) {
        if let Some((primary, _, view)) = self.lead(now) {
            let round = primary.reads.round();
            for peer in &mut primary.peers {
                peer.heartbeat(round, &view, out);
            }
        }
    }

    /// Offers another snapshot to backups that were offered this one, which is deleted.
    pub(crate) fn on_gone(&mut self, now: Instant, snapshot: &SnapshotMeta, out: &mut Out) {
        if let Some((primary, _, _)) = self.lead(now) {
            for peer in &mut primary.peers {
                peer.on_gone(snapshot);
            }
        }
        self.offer_all(now, out);
    }

    /// Offers snapshots to backups that need one.
    ///
    /// If none reaches far enough, has one taken, and makes the log long enough for it: only a snapshot from beyond its
    /// last position can replace a state.
    pub(crate) fn offer_all(&mut self, now: Instant, out: &mut Out) {
        let Some((primary, _, view)) = self.lead(now) else {
            return;
        };
        let last = view.log.last().position;
        let offers = primary.peers.iter_mut();
        let beyond = offers.filter_map(|peer| peer.offer(&view, out)).max();
        // At most half of the log, which the snapshot then frees. During a transfer the log must not grow.
        let room = (self.config.log_bytes_max / 2).saturating_sub(self.log.bytes());
        let fitting = room / Batch::noop(Timestamp::ZERO).weight();
        let mut from = beyond.map(Position::next);
        if fitting == 0 {
            // A snapshot on the way makes room. It needs an entry behind the newest one.
            let newest = self.state.newest.map(|newest| newest.position.next());
            from = from.min(newest.max(Some(last)));
        }
        if let Some(from) = from {
            out.push(Output::Snapshot { from });
        }
        let missing = from.map_or(0, |from| from.get().saturating_sub(last.get()));
        let count = missing.min(fitting.max(1));
        let count = count.max(self.before_spare()).min(PADDING);
        if count > 0 && self.disk.room && self.handover.is_none() {
            self.append_noops(now, count, out);
        }
    }

    /// Offers a new snapshot to backups that may be waiting for it.
    pub(crate) fn on_snapshot_taken(
        &mut self,
        now: Instant,
        snapshot: SnapshotMeta,
        out: &mut Out,
    ) {
        if self.state.newest == Some(snapshot) {
            self.offer_all(now, out);
        }
    }

    /// Returns the primary and the state that its messages depend on. Its appointment is on disk, so its messages may leave
    /// at once.
    fn lead(&mut self, now: Instant) -> Option<(&mut Primary, &mut [PeerSlot], View<'_>)> {
        let Role::Primary(primary) = &mut self.role else {
            return None;
        };
        assert!(
            self.agreed.mark <= self.disk.durable(),
            "a primary's appointment is on disk"
        );
        let (history, slots) = self.members.split();
        let view = View {
            config: &self.config,
            log: &self.log,
            epoch: self.agreed.standing.epoch,
            newest: self.state.newest.as_ref(),
            history,
            trips: &self.trips,
            now,
        };
        Some((primary, slots, view))
    }
}

/// Returns `true` if a state can be so far ahead of a log that ends at `last`.
fn is_believable(position: Option<Position>, last: Position) -> bool {
    position.is_none_or(|position| position.get() <= last.get().saturating_add(PADDING_MAX))
}
