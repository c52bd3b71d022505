//! The change of a running log to another protocol: seal, decide, begin again.
//!
//! The idea is that of stoppable Paxos (Lamport, Malkhi and Zhou, 2008) and of virtual consensus in
//! Delos (Balakrishnan et al., 2020).
//!
//! 1. Each voter shows that it can store a snapshot ([`Replica::expect_seal`]), because nothing
//!    lifts a seal. The leader then proposes one ([`Replica::seal`]). Entries behind it are void.
//! 2. A member that has applied it stores a snapshot, which usually holds only entries. Requests
//!    wait. The old protocol runs on, so that the other members learn of the seal.
//! 3. The cluster's catalog decides on the next [`Generation`] once a majority has stored one seal.
//! 4. A member that hears of the decision retires its log ([`Replica::succeed`]). If it has that
//!    seal, it applies the first entry of the generation, and stores another snapshot. Otherwise it
//!    fetches a snapshot of that generation, or the entries that lead to one.
//! 5. **A member runs the protocol that its newest snapshot names** (`follow_snapshot`), also after
//!    a start. So no member takes part in a generation without all entries before it.
//!
//! The replica lives on, and with it sessions and pending requests. Commands that were proposed
//! behind the seal are proposed again, as after any change of the leader.

use alloc::format;

use quorate_core::parts::MemberMap;
use quorate_core::{
    Batch, CommandId, Committed, Epoch, Generation, Input, Instant, NodeId, Position,
    ReplicatedLog, Seal, SealProof, SealStatus, SenderInfo, SnapshotMeta, StateMachine,
};
use serde::{Deserialize, Serialize};

use super::event::{Clock, Effect, Effects};
use super::member::orders::{Order, OrderAnswer};
use super::write::notices::Notices;
use super::{Replica, ReplicaMessage};

/// Description that marks a [`ReplicaMessage::Chunk`] with an [`Offer`].
pub(super) const OFFER: SnapshotMeta = SnapshotMeta {
    position: Position::ZERO,
    epoch: Epoch {
        round: 0,
        node: NodeId::ZERO,
    },
    bytes: 0,
    checksum: 2,
};

/// Answer to a member of an earlier generation.
#[derive(Serialize, Deserialize)]
struct Offer {
    generation: Generation,
    /// Snapshot of that generation, if the member has asked for one.
    snapshot: Option<SnapshotMeta>,
}

/// Progress of a member from one generation to the next.
#[derive(Debug)]
pub(super) struct Sealing<M> {
    /// Seal that the log has committed, and that may not be applied yet.
    pub(super) committed: Option<Seal>,
    /// Epoch in which this member has proposed a seal.
    proposed_in: Option<Epoch>,
    /// Last message of each member that is a generation ahead. Without the first request for a
    /// vote, the new generation would wait for an election timeout.
    early: MemberMap<(M, SenderInfo)>,
}

impl<M> Default for Sealing<M> {
    fn default() -> Self {
        Self {
            committed: None,
            proposed_in: None,
            early: MemberMap::new(),
        }
    }
}

impl<L: ReplicatedLog, S: StateMachine> Replica<L, S> {
    /// Says whether a seal is planned. If so, this member stores a snapshot as a proof that it can.
    pub fn expect_seal(&mut self, is_expected: bool) {
        self.snapshots.want_proof(is_expected);
    }

    /// Proposes the seal of this `generation`, if this member leads that.
    pub fn seal(&mut self, clock: Clock, generation: u32, out: &mut Effects<L, S>) {
        let epoch = Some(self.leading.status.epoch);
        // A late order must not seal a later generation: nobody would begin its successor.
        let is_meant = self
            .log
            .generation()
            .is_some_and(|own| own.number == generation);
        if is_meant
            && self.leads()
            && self.sealing.proposed_in != epoch
            && self.propose(clock, Batch::seal(), out).is_none()
        {
            self.sealing.proposed_in = epoch;
        }
    }

    /// Takes the decision on the generation `next`. Returns `true` if this member gets there
    /// without a fetch, or is there already.
    pub fn succeed(&mut self, next: &Generation, out: &mut Effects<L, S>) -> bool {
        if next.number <= self.generation() || self.is_ahead_of_log() {
            return true;
        }
        self.retire(out);
        let has_seal = next.number == self.generation() + 1 && self.known_seal() == Some(next.seal);
        if !has_seal || !self.condition.may_queue() || self.is_catching_up() {
            return false;
        }
        self.sealing.committed = Some(next.seal);
        let entry = next.first_entry();
        if self.backlog.runs.back() != Some(&entry) {
            self.backlog.bytes += entry.batch.weight();
            self.backlog.runs.push_back(entry);
        }
        true
    }

    /// Returns the place of this member among the generations of its log.
    pub fn seal_status(&self) -> SealStatus {
        let seal = self.known_seal();
        SealStatus {
            is_possible: self.log.generation().is_some(),
            generation: self.log.generation().unwrap_or_default(),
            seal,
            is_stored: self.state.bookkeeping.is_sealed
                && self.has_stored_state()
                && !self.is_catching_up(),
            life: self.config.life,
            proof: self.snapshots.proof,
            needs_entry: self.snapshots.proof == SealProof::Wanted
                && !self.snapshots.is_proof_due(self.state.applied),
        }
    }

    /// Returns `true` from the commit of a seal, or the news of a later generation, until this
    /// member runs the next protocol.
    pub fn is_between_generations(&self) -> bool {
        self.sealing.committed.is_some() || self.state.bookkeeping.is_sealed || self.is_retired()
    }

    /// Returns the number of the generation whose protocol the log runs.
    pub(super) fn generation(&self) -> u32 {
        self.log.generation().map_or(0, |own| own.number)
    }

    pub(super) fn is_retired(&self) -> bool {
        self.log.generation().is_some_and(|own| own.is_retired)
    }

    /// Returns `true` if the state belongs to a later generation than the log.
    fn is_ahead_of_log(&self) -> bool {
        let of_state = self.state.bookkeeping.generation.as_ref();
        self.is_retired() && of_state.is_some_and(|of_state| of_state.number > self.generation())
    }

    fn has_stored_state(&self) -> bool {
        let newest = self.snapshots.newest();
        newest.is_some_and(|newest| newest.position == self.state.applied)
    }

    fn seal_at(&self, at: Position, epoch: Epoch) -> Seal {
        let epoch = if self.log.elects() {
            Epoch::default()
        } else {
            epoch
        };
        Seal { at, epoch }
    }

    /// Returns the seal of the log's generation, if it is committed here.
    fn known_seal(&self) -> Option<Seal> {
        if self.condition.is_loading() || self.is_ahead_of_log() {
            // A snapshot may hold an earlier seal than the entries behind it.
            None
        } else if self.state.bookkeeping.is_sealed {
            Some(self.seal_at(self.state.applied, self.state.epoch))
        } else {
            self.sealing.committed
        }
    }

    /// Notes entries that the log has committed. Returns `false` if they lie behind a seal.
    pub(super) fn precedes_seal(&mut self, run: &Committed) -> bool {
        let is_sealed = self.state.bookkeeping.is_sealed && !self.condition.is_loading();
        if is_sealed || self.sealing.committed.is_some() {
            return false;
        }
        if run.batch.is_seal() {
            self.sealing.committed = Some(self.seal_at(run.first, run.epoch));
        }
        true
    }

    /// Returns the last committed entry of the log that the state may get.
    pub(super) fn last_valid_commit(&self) -> Position {
        if self.state.bookkeeping.is_sealed || self.is_ahead_of_log() {
            return self.state.applied;
        }
        let seal = self.sealing.committed;
        seal.map_or(self.leading.status.committed, |seal| seal.at)
    }

    /// Requests the snapshot of a seal, or of the first entry of a generation.
    pub(super) fn store_generation_boundary(&mut self) {
        if self.state.bookkeeping.is_sealed || self.is_ahead_of_log() {
            self.snapshots.request_last(self.state.applied);
        }
    }

    /// Ends the log's part in its generation, because that has a successor.
    fn retire(&mut self, out: &mut Effects<L, S>) {
        if self.is_retired() {
            return;
        }
        self.log.retire();
        self.snapshots.fetch = None;
        self.snapshots.seeking = None;
        self.notices = Notices::default();
        self.rest.forget_peers();
        for order in [Order::Promote, Order::Transfer] {
            for asked in self.leading.orders.give_up(order) {
                asked.tell(OrderAnswer::Undecided, out);
            }
        }
        self.on_status(out);
    }

    /// Returns `true` if the newest snapshot names a later generation than the log has.
    pub(super) fn is_generation_due(&self) -> bool {
        self.is_ahead_of_log()
            && self.has_stored_state()
            && !self.condition.is_loading()
            && !self.condition.is_halted()
    }

    /// Lets the log begin the generation that the newest snapshot names.
    pub(super) fn follow_snapshot(&mut self, clock: Clock, out: &mut Effects<L, S>) {
        if !self.is_generation_due() {
            return;
        }
        let book = &self.state.bookkeeping;
        let configured = book.configured.clone();
        let Some((next, snapshot)) = book.generation.clone().zip(self.snapshots.newest()) else {
            return;
        };
        self.snapshots.want_proof(false);
        let sealing = core::mem::take(&mut self.sealing);
        if sealing.committed == Some(next.seal) {
            self.keep_entries_for_feeds(next.first_entry());
        }
        if let Err(error) = self
            .log
            .begin_generation(clock.now, &next, snapshot, configured)
        {
            let why = format!("cannot begin with {}: {error}", next.policy);
            return self.condition.on_halt(snapshot.position, why);
        }
        self.leading.former = snapshot.epoch;
        // The old leader's read index says nothing about what the new generation has committed.
        self.reads.ask_again();
        self.restart_readmission(clock.now);
        self.step_log(clock.now, Input::Tick, out);
        for (from, (message, mut info)) in sealing.early {
            // The wait here is no part of the round trip.
            info.sent = None;
            info.echo = None;
            self.receive(clock, from, (ReplicaMessage::Log(message), info), out);
        }
    }

    /// Handles a control message from another generation. Only snapshots pass between generations.
    pub(super) fn on_other_generation(
        &mut self,
        clock: Clock,
        from: NodeId,
        message: ReplicaMessage<L::Message>,
        info: &SenderInfo,
        out: &mut Effects<L, S>,
    ) {
        if let ReplicaMessage::ChunkRequest { .. } = message {
            self.on_receiver(clock.now, from, info);
            return self.on_parcel(clock, (from, info), message, out);
        }
        if info.generation < self.generation() {
            let seeks = matches!(message, ReplicaMessage::Seek { .. });
            let snapshot = seeks.then(|| self.snapshot_for_earlier(clock.now, from, info));
            return self.offer_generation(from, snapshot.flatten(), out);
        }
        self.retire(out);
        if let ReplicaMessage::Log(message) = message
            && self.log.configuration().contains(from)
        {
            self.sealing.early.insert(from, (message, *info));
        }
        if !self.is_catching_up() && !self.is_ahead_of_log() {
            let sought = self.state.applied;
            let parcel = ReplicaMessage::Seek { sought };
            out.push(Effect::Send { to: from, parcel });
        }
    }

    /// Returns a snapshot that a member of an earlier generation can fetch now.
    fn snapshot_for_earlier(
        &mut self,
        now: Instant,
        to: NodeId,
        info: &SenderInfo,
    ) -> Option<SnapshotMeta> {
        // A backup cannot check its log without a primary, whose promotion may need that member.
        let is_unchecked = !self.log.is_sound() && self.leading.status.leader.is_some();
        if is_unchecked || !self.may_offer_snapshot(now, to) {
            return None;
        }
        let held = self.snapshots.held(info.reads_joined);
        if held.is_none() {
            // No leader offers that member anything, so nobody else would ask for one.
            self.request_snapshot();
        }
        held.map(|(snapshot, _)| snapshot)
    }

    fn offer_generation(
        &self,
        to: NodeId,
        snapshot: Option<SnapshotMeta>,
        out: &mut Effects<L, S>,
    ) {
        let Some(generation) = self.state.bookkeeping.generation.as_deref().cloned() else {
            return;
        };
        let bytes = postcard::to_vec(&Offer {
            generation,
            snapshot,
        })
        .expect("a vector takes all, and these types serialize without failing");
        let parcel = ReplicaMessage::Chunk {
            snapshot: OFFER,
            offset: 0,
            data: Some(Batch::one(CommandId::default(), bytes.into())),
        };
        out.push(Effect::Send { to, parcel });
    }

    /// Handles the [`Offer`] of a member of a later generation.
    pub(super) fn on_generation_offer(
        &mut self,
        from: NodeId,
        data: &Batch,
        out: &mut Effects<L, S>,
    ) {
        let Ok(offer) = postcard::from_bytes::<Offer>(&data.body()) else {
            return;
        };
        if self.succeed(&offer.generation, out)
            || self.is_catching_up()
            || self.condition.is_rebuilding()
        {
            return;
        }
        match offer.snapshot {
            // Only a rival primary leads a member past the seal. Its snapshots would hide this one.
            Some(snapshot) if snapshot.position <= self.state.applied => {
                let why = "the log has changed its protocol without the entries of a rival primary \
                           that this member has applied";
                self.condition.on_lost(offer.generation.seal.at, why.into());
            }
            Some(snapshot) => self.fetch_without_log(from, snapshot, out),
            None => {}
        }
    }
}
