//! A member of a Multi-Paxos cluster. Takes every input and message, and sends every answer.
//!
//! The files form a tree. State comes first and never names [`Paxos`]: `acceptor`, `learner`, `members`, `peer`, `role`,
//! `elector`. Files with steps import this one, and no file imports them:
//!
//! - `proposer` is phase 1, `leading` phase 2 at the leader, and `following` both phases at an acceptor;
//! - `reads` and `lease` answer reads, `reconfiguring` changes the members, `transfer` changes the leader;
//! - `snapshots` and `restore` connect the log to snapshots and to the journal;
//! - `standing` and `returning` decide whether this member takes part.

use alloc::vec::Vec;
use core::time::Duration;

use quorate_core::parts::DiskCursor;
use quorate_core::{
    Batch, ByteBudget, Committed, Configuration, Epoch, Founders, Input, Instant, Mark, NodeId,
    Outbox, Output, Participation, PeerStatus, PersistedState, Position, Ranges, Rejection,
    ReplicatedLog, RestoreError, RoleKind, SenderInfo, SnapshotMeta, Status,
};
use smallvec::SmallVec;

use crate::acceptor::{Acceptor, Owed};
use crate::elector::Elector;
use crate::learner::Learner;
use crate::members::Members;
use crate::message::{Accepted, Promise};
use crate::offers::Snapshots;
use crate::peer::Peer;
use crate::role::{Proposer, Transfer};
use crate::{Ballot, Message, PaxosConfig, Record, Value};

pub(crate) type Out = Outbox<Paxos>;

/// A member of a Multi-Paxos cluster: an acceptor, a proposer, a learner and an elector.
#[derive(Clone, Debug)]
pub struct Paxos {
    pub(crate) config: PaxosConfig,
    pub(crate) members: Members,
    pub(crate) acceptor: Acceptor,
    pub(crate) proposer: Proposer,
    pub(crate) learner: Learner,
    pub(crate) elector: Elector,
    pub(crate) disk: DiskCursor<Owed>,
    pub(crate) snapshots: Snapshots,
    /// The leadership transfer that this member has begun.
    pub(crate) transfer: Option<Transfer>,
    /// The newest round of reads in the promised ballot.
    pub(crate) round: u64,
    pub(crate) anomalies: u64,
    pub(crate) participation: Participation,
    /// Leader that knows of slots which this member's disk had and has lost.
    pub(crate) disproved_by: Option<NodeId>,
}

impl Paxos {
    /// Returns how many messages were ignored because no correct member with these settings sends them.
    ///
    /// If it is not zero, a peer is faulty, or two members have the same id.
    pub const fn anomalies(&self) -> u64 {
        self.anomalies
    }

    /// Returns the chosen slots that cannot be delivered yet, because an earlier slot is open. As half-open ranges.
    pub const fn chosen_ahead(&self) -> &Ranges {
        self.learner.ahead()
    }

    /// Promises `ballot`, to this member's own proposer or to another one. The own proposer gives up its ballot.
    pub(crate) fn promise(&mut self, now: Instant, ballot: Ballot, out: &mut Out) {
        if !matches!(self.proposer, Proposer::Idle) {
            self.step_down(now, out);
        }
        let chosen = self.acceptor.slots.settled();
        let mark = self.write(Record::Promise { ballot, chosen }, out);
        self.acceptor.promise(ballot, mark);
        self.disk.drop_held();
        self.elector.on_round(ballot);
        (self.elector.leader, self.round) = (None, 0);
    }

    /// Accepts values in the promised ballot.
    pub(crate) fn accept(&mut self, first: Position, values: SmallVec<Value, 1>, out: &mut Out) {
        let mark = self.disk.next();
        self.acceptor.accept(first, &values, mark);
        let record = Record::Accept {
            ballot: self.acceptor.promised(),
            chosen: self.acceptor.slots.settled(),
            first,
            values,
        };
        self.write(record, out);
    }

    /// Writes a record and returns its journal sequence number.
    pub(crate) fn write(&mut self, record: Record, out: &mut Out) -> Mark {
        let mark = self.disk.advance();
        out.push(Output::Persist { mark, record });
        mark
    }

    /// Sends an answer, as soon as the promise is durable.
    pub(crate) fn answer(&mut self, to: NodeId, answer: Owed, out: &mut Out) {
        self.snapshots.reported |= answer == Owed::Accepted && !self.disk.is_reclaiming();
        if self.acceptor.is_promise_durable() {
            self.say(to, answer, out);
        } else {
            self.disk.hold(self.acceptor.promised_mark(), to, answer);
        }
    }

    /// Sends an answer. The assertion guarantees that no promise is sent before it is durable.
    fn say(&self, to: NodeId, answer: Owed, out: &mut Out) {
        let promised = self.acceptor.promised();
        assert!(self.acceptor.is_promise_durable(), "the promise is on disk");
        let chosen = self.acceptor.slots.settled();
        match answer {
            Owed::Promise(ballot, at) => {
                assert_eq!(ballot, promised, "what is owed was promised");
                if let Some(message) = self.piece(at) {
                    out.send(to, message);
                }
            }
            Owed::Accepted => {
                let taken = Accepted::runs(self.acceptor.taken(), chosen);
                out.send(
                    to,
                    Message::Accepted(Accepted {
                        ballot: promised,
                        // No read or lease may rely on the answer of an excluded member.
                        round: if self.is_excluded() { 0 } else { self.round },
                        chosen,
                        taken,
                    }),
                );
            }
            Owed::Nack => out.send(to, Message::Nack { promised }),
            Owed::Fetch => {
                if let Some(snapshot) = self.snapshots.wanted(chosen) {
                    out.push(Output::Fetch { from: to, snapshot });
                }
            }
        }
    }

    /// Returns the part of the promise that begins at `at`. `None` if phase 1 of the promised ballot is over.
    ///
    /// Deleted slots are reported as such, and never as empty.
    fn piece(&self, at: Position) -> Option<Message> {
        let slots = &self.acceptor.slots;
        let budget = self.config.append_bytes_max;
        let (mut votes, mut next) = self.acceptor.votes(at, budget)?;
        let forgotten = (at <= slots.base()).then(|| {
            (votes, next) = (Vec::new(), None);
            let newest = self.snapshots.newest.clone();
            newest.expect("what is forgotten is in a snapshot")
        });
        let promise = Promise {
            ballot: self.acceptor.promised(),
            at,
            next,
            votes,
            chosen: slots.settled(),
            forgotten,
        };
        Some(Message::Promise(promise.into()))
    }

    fn on_message(&mut self, now: Instant, from: NodeId, message: Message, out: &mut Out) {
        if !message.is_sane(from) {
            self.anomalies += 1;
            return;
        }
        self.elector.on_heard(now, from);
        match message {
            Message::Prepare {
                ballot,
                at,
                configured,
                released,
            } => self.on_prepare(now, from, (ballot, at), (configured, released), out),
            Message::Promise(promise) => self.on_promise(now, from, *promise, out),
            Message::Accept {
                ballot,
                chosen,
                first,
                values,
            } => self.on_accept(now, (from, ballot, chosen), first, values, out),
            Message::Accepted(accepted) => {
                if let Some(index) = self.members.index(from) {
                    self.on_accepted(now, index, &accepted, out);
                }
            }
            Message::Nack { promised } => self.on_nack(now, from, promised, out),
            Message::Chosen { ballot, upto } => {
                if self.follow(now, from, ballot, out) {
                    self.compare(from, upto);
                    self.learn(now, ballot, upto, out);
                }
            }
            Message::Bid { ballot, chosen } => self.on_bid(now, (from, ballot), chosen, out),
            Message::Heartbeat {
                ballot,
                chosen,
                round,
            } => {
                if self.follow(now, from, ballot, out) {
                    self.round = self.round.max(round);
                    self.hold_vote(now, ballot);
                    self.learn(now, ballot, chosen, out);
                    self.answer(from, Owed::Accepted, out);
                }
            }
            Message::Snapshot { ballot, offer } => {
                if self.follow(now, from, ballot, out) {
                    self.on_offer_of_leader(now, from, *offer, out);
                }
            }
            Message::Gossip {
                promised,
                configured,
                hears,
                follows,
                bids,
                answer,
            } => {
                let (known, me) = ((promised, configured), hears.contains(&self.config.id));
                // A bid that gets no promise here must not hold back the own one.
                let bids = bids && self.may_bid(from, configured);
                let leads = follows.is_some() || bids && promised >= self.acceptor.promised();
                let believed = self.believes(now, configured, answer);
                self.elector
                    .on_gossip(now, from, known, me, leads && believed);
                let word = (believed, answer, follows);
                self.on_view(now, (from, configured), word, out);
            }
        }
    }

    /// Handles the rejection of a ballot, because the sender has promised a higher one. The own proposer gives up, and its
    /// next ballot will be higher still.
    fn on_nack(&mut self, now: Instant, from: NodeId, promised: Ballot, out: &mut Out) {
        if self.members.index(from).is_none() {
            return;
        }
        self.elector.on_round(promised);
        if promised > self.acceptor.promised() && !matches!(self.proposer, Proposer::Idle) {
            self.step_down(now, out);
        }
    }

    fn on_tick(&mut self, now: Instant, out: &mut Out) {
        self.elector.speak_again(now);
        let beat = now >= self.elector.beat_due;
        if beat {
            self.elector.beat_due = now + self.config.heartbeat_interval;
        }
        match &self.proposer {
            Proposer::Leading(_) => self.tick_leader(now, beat, out),
            Proposer::Preparing(_) => self.tick_preparing(now, beat, out),
            Proposer::Idle if now < self.elector.deadline() => {}
            Proposer::Idle if self.may_campaign(now) => self.campaign(now, None, out),
            Proposer::Idle => self.elector.postpone(self.elector.beat_due),
        }
        self.tick_transfer(now, out);
        if beat && !self.elector.is_retired() {
            let message = self.gossip(now);
            for (peer, _) in &self.members.others {
                out.send(*peer, message.clone());
            }
        }
    }

    fn on_durable(&mut self, now: Instant, upto: Mark, out: &mut Out) {
        let durable = self.acceptor.is_promise_durable();
        if let Some(below) = self.disk.on_durable(upto) {
            out.push(Output::Reclaim { below });
        }
        let grown = self.acceptor.on_durable(self.disk.durable());
        while let Some((to, answer)) = self.disk.released() {
            self.say(to, answer, out);
        }
        if !durable && self.acceptor.is_promise_durable() {
            self.deliver(now, out);
            self.on_promised(now, out);
        }
        match &self.proposer {
            Proposer::Leading(_) => self.advance(now, None, out),
            Proposer::Idle | Proposer::Preparing(_) if grown => {
                if let Some(leader) = self.elector.leader {
                    self.answer(leader.node, Owed::Accepted, out);
                }
            }
            Proposer::Idle | Proposer::Preparing(_) => {}
        }
    }

    fn on_room(&mut self, now: Instant, available: bool, out: &mut Out) {
        self.disk.room = available;
        let active = !matches!(self.proposer, Proposer::Idle);
        if active && !available {
            self.step_down(now, out);
        }
    }
}

impl ReplicatedLog for Paxos {
    type Config = PaxosConfig;
    type Message = Message;
    type Record = Record;
    const ELECTS: bool = true;
    const CAN_BE_REPAIRED: bool = true;

    fn within(config: PaxosConfig, budget: &ByteBudget) -> PaxosConfig {
        config.within(budget)
    }

    fn member_id(config: &mut PaxosConfig, id: NodeId) -> NodeId {
        config.id = config.id.or(id);
        config.id
    }

    fn reseed(config: &mut PaxosConfig, seed: u64) {
        config.seed ^= seed;
    }

    fn founders(config: &mut PaxosConfig, new: Option<&Founders>) -> Option<(NodeId, Founders)> {
        Some(config.founders(new))
    }

    fn first_record(_: &PaxosConfig, base: Position) -> Option<(Epoch, Record)> {
        Some(crate::restore::first_record(base))
    }

    fn restore(
        config: PaxosConfig,
        now: Instant,
        memory: PersistedState<'_, Record>,
    ) -> Result<Self, RestoreError> {
        Self::restored(config, now, memory)
    }

    fn step(&mut self, now: Instant, input: Input<Message>, out: &mut Outbox<Self>) {
        if self.snapshots.restored {
            self.resume(now, out);
        }
        if self.is_overreaching() {
            self.step_down(now, out);
        }
        if !matches!(input, Input::Propose { .. }) {
            self.propose_together(now, out);
        }
        match input {
            Input::Tick => self.on_tick(now, out),
            Input::Receive { from, message } => self.on_message(now, from, message, out),
            Input::Propose { ticket, batch } => self.on_propose(now, ticket, batch, out),
            Input::Read { ticket } => self.on_read(now, ticket, out),
            Input::Durable { upto } => self.on_durable(now, upto, out),
            Input::Room { available } => self.on_room(now, available, out),
            Input::Credit { peer, credit } => self.on_credit(now, peer, credit, out),
            Input::Direct { .. } => {}
            Input::Promote { ticket, .. } => {
                let why = Rejection::Unsupported;
                out.push(Output::Reject { ticket, why });
            }
            Input::Reconfigure { ticket, change } => {
                self.on_reconfigure(now, ticket, &change, out);
            }
            Input::Transfer { ticket, to } => self.on_transfer(now, ticket, to, out),
            Input::Compact { upto, snapshot } => self.on_compact(upto, snapshot, out),
            Input::Fetched { snapshot } => self.on_fetched(now, snapshot, out),
            Input::Gone { snapshot } => self.on_gone(now, &snapshot, out),
            Input::Held {
                by,
                snapshot,
                configured,
            } => self.on_held(by, snapshot, configured, out),
        }
        self.learn_with_leader(now, out);
    }

    fn describe(&self, info: &mut SenderInfo) {
        info.vote_hold = self.acceptor.vote_hold.hold();
        // Until a checkpoint is durable, a start that cannot read the snapshot behind it falls back to an older one.
        let settled = !self.disk.is_reclaiming();
        info.durable = settled.then(|| self.acceptor.durable());
    }

    fn on_in_transit(&mut self, peer: NodeId, first: Option<Position>) {
        if let Proposer::Leading(leading) = &mut self.proposer
            && let Some(peer) = leading.peers.iter_mut().find(|one| one.id == peer)
        {
            peer.in_transit = first;
        }
    }

    fn on_round_trip(&mut self, peer: NodeId, trip: Duration) {
        self.elector.on_round_trip(peer, trip);
    }

    fn largest_quorum(&self) -> Option<usize> {
        let sizes = self.config.quorums?;
        Some(sizes.phase_1.max(sizes.phase_2))
    }

    fn heartbeat_interval(&self) -> Option<Duration> {
        Some(self.config.heartbeat_interval)
    }

    fn on_host_heard(&mut self, peer: NodeId, at: Instant) {
        self.elector.on_host_heard(peer, at);
        if let Proposer::Leading(leading) = &mut self.proposer
            && let Some(peer) = leading.peers.iter_mut().find(|one| one.id == peer)
            && peer.answered.is_some()
            && peer.counts()
        {
            peer.heard = peer.heard.max(at);
            peer.answered = peer.answered.max(Some(at));
        }
    }

    fn set_next_heartbeat(&mut self, at: Instant) {
        self.elector.beat_due = at;
    }

    fn campaign_first(&mut self, now: Instant) {
        if self.elector.leader.is_none() {
            self.elector.hurry(now);
        }
    }

    fn too_far(&self) -> Option<Duration> {
        self.elector.too_far
    }

    fn keep_offer(&mut self, snapshot: SnapshotMeta) -> bool {
        self.snapshots.keep(snapshot)
    }

    fn deadline(&self) -> Option<Instant> {
        let beat = !self.members.others.is_empty();
        let beat = beat.then(|| self.elector.speaks_at());
        let idle = matches!(self.proposer, Proposer::Idle) && self.is_eligible();
        let bid = idle.then(|| self.elector.deadline());
        let late = self.transfer.map(|transfer| transfer.until);
        let company = match &self.proposer {
            Proposer::Leading(leading) => leading.proposals.due(),
            Proposer::Idle | Proposer::Preparing(_) => None,
        };
        let others = [bid, late, company].into_iter().flatten();
        others.chain(beat).min()
    }

    #[inline]
    fn status(&self) -> Status {
        let slots = &self.acceptor.slots;
        Status {
            role: match &self.proposer {
                Proposer::Leading(_) => RoleKind::Leader,
                Proposer::Preparing(_) => RoleKind::Candidate,
                Proposer::Idle if self.members.voter => RoleKind::Follower,
                Proposer::Idle => RoleKind::Learner,
            },
            epoch: self.acceptor.durable_promise().epoch(),
            leader: self.known_leader(),
            last: slots.last(),
            durable: self.acceptor.durable(),
            committed: slots.settled(),
            compacted: slots.base(),
            bytes: slots.bytes(),
            configured: self.members.configured(),
        }
    }

    fn configuration(&self) -> &Configuration {
        self.members.configuration()
    }

    fn rewritten_bytes(&self) -> Option<u64> {
        Some(self.acceptor.slots.open())
    }

    fn last_configuration(&self) -> Option<Configuration> {
        let in_force = || self.members.at(self.members.configured()).cloned();
        let open = self.acceptor.slots.open_configuration();
        open.or_else(|| Some(in_force()?.1))
    }

    fn peers(&self) -> Vec<PeerStatus> {
        match &self.proposer {
            Proposer::Leading(leading) => leading.peers.iter().map(Peer::status).collect(),
            Proposer::Idle | Proposer::Preparing(_) => Vec::new(),
        }
    }

    fn lease(&self, now: Instant) -> Option<Position> {
        self.lease_at(now)
    }

    fn stored_with(&self, peer: NodeId) -> Option<Position> {
        self.durable_with(peer)
    }

    fn on_sender(&mut self, _: Instant, from: NodeId, info: &SenderInfo) {
        self.learner.leader_stored = self.learner.leader_stored.max(info.stored);
        self.elector.told = info.vote_hold.map(|hold| (from, hold));
        if let Proposer::Leading(leading) = &mut self.proposer
            && let Some(peer) = leading.peers.iter_mut().find(|peer| peer.id == from)
        {
            peer.on_sender(info);
        }
    }

    fn participate(&mut self, now: Instant, participation: Participation) {
        self.set_participation(now, participation);
    }

    fn disproves(&self, peer: NodeId) -> bool {
        self.proposer.disproves(peer)
    }

    fn disproved_by(&self) -> Option<NodeId> {
        self.disproved_by
    }

    fn chosen(&self, at: Position, bytes_max: u64) -> Option<Committed> {
        let slots = &self.acceptor.slots;
        let value = slots.run_at(at, slots.settled(), bytes_max)?;
        Some(Committed {
            first: at,
            epoch: value.born.epoch(),
            batch: value.batch,
        })
    }

    fn held(&self, at: Position, bytes_max: u64) -> Option<(Epoch, Batch)> {
        let slots = &self.acceptor.slots;
        let value = slots.run_at(at, slots.last(), bytes_max)?;
        Some((value.born.epoch(), value.batch))
    }

    fn ballot_at(&self, at: Position) -> Option<Epoch> {
        self.acceptor.slots.ballot_at(at).map(Ballot::epoch)
    }
}
