//! State and entry points of a member, the rule for terms, and the only place where messages are sent.

use alloc::vec::Vec;
use core::time::Duration;

use quorate_core::parts::{ChainedLog, DiskCursor, MemberList, RoundTrips, VoteHold, earlier};
use quorate_core::{
    Batch, ByteBudget, Committed, Configuration, Epoch, Founders, Input, Instant, Mark, NodeId,
    Outbox, Output, Participation, PeerStatus, PersistedState, Position, Rejection, ReplicatedLog,
    RestoreError, RoleKind, SenderInfo, SnapshotMeta, Status, SurvivingLog,
};

use crate::role::{Role, Timer, Transfer};
use crate::snapshots::Snapshots;
use crate::sync_time::SyncTime;
use crate::{Message, Point, RaftConfig, Record, Term};

pub(crate) type Out = Outbox<Raft>;

/// One member of a Raft cluster.
#[derive(Clone, Debug)]
pub struct Raft {
    pub(crate) config: RaftConfig,
    pub(crate) members: MemberList,
    /// Set if no known configuration gives this member a vote, but another needed it since a leader was last heard.
    pub(crate) counted: bool,
    pub(crate) hard: HardState,
    pub(crate) log: ChainedLog,
    pub(crate) role: Role,
    pub(crate) timer: Timer,
    /// Round trips to the other members, as far as they were measured.
    pub(crate) trips: RoundTrips,
    /// Number of pre-votes since a leader was last heard.
    pub(crate) bids: u32,
    /// The time that votes took for a leader that then heard nobody in time.
    pub(crate) too_far: Option<Duration>,
    /// The journal. A message waits there until its term and vote are durable.
    pub(crate) disk: DiskCursor<Message>,
    pub(crate) sync_time: SyncTime,
    /// The last record with term and vote.
    pub(crate) shown: Mark,
    pub(crate) snapshots: Snapshots,
    /// Leadership transfer in progress.
    pub(crate) transfer: Option<Transfer>,
    /// Leader for which this member withholds its vote from others. `None` without leases.
    pub(crate) vote_hold: Option<VoteHold<NodeId>>,
    /// The sender of the next message, and for how long it withholds its vote.
    pub(crate) told: Option<(NodeId, Duration)>,
    pub(crate) anomalies: u64,
    pub(crate) participation: Participation,
    /// A leader that knows of entries which this member had on disk and has lost.
    pub(crate) disproved_by: Option<NodeId>,
    /// `true` once a leader's commit index was compared with the log since the start.
    pub(crate) compared: bool,
}

/// Term and vote.
#[derive(Clone, Debug)]
pub(crate) struct HardState {
    pub(crate) term: Term,
    pub(crate) vote: Option<NodeId>,
    /// The record that holds both.
    pub(crate) mark: Mark,
    /// The first record of this term. The vote may follow in a later one.
    pub(crate) entered: Mark,
    /// The last durable term, which messages may name.
    pub(crate) spoken: Term,
}

impl Raft {
    /// Returns the number of messages that were ignored because no correct member with this config can have sent them.
    ///
    /// Any number but zero means that a peer is broken or hostile, or that two members have the same id.
    pub const fn anomalies(&self) -> u64 {
        self.anomalies
    }

    /// Returns the last entry of the log.
    pub(crate) fn last(&self) -> Point {
        self.log.last().into()
    }

    /// Returns `true` if this member may campaign.
    pub(crate) fn may_campaign(&self) -> bool {
        self.disk.room && !self.is_excluded() && (self.members.stands() || self.counted)
    }

    /// Writes a record and returns its mark.
    pub(crate) fn persist(&mut self, record: Record, out: &mut Out) -> Mark {
        let mark = self.disk.advance();
        let holds_vote = !matches!(record, Record::Append { .. });
        out.push(Output::Persist { mark, record });
        self.repeat_vote(mark, holds_vote, out);
        mark
    }

    /// Sends `message` as soon as the term in it is durable.
    pub(crate) fn send(&mut self, to: NodeId, message: Message, out: &mut Out) {
        if self.hard.mark <= self.disk.durable() {
            self.assert_kept(to, &message);
            out.send(to, message);
        } else {
            self.disk.hold(self.hard.mark, to, message);
        }
    }

    /// Asserts that the term, vote and entries that `message` claims are durable.
    fn assert_kept(&self, to: NodeId, message: &Message) {
        let durable = self.disk.durable();
        assert!(self.hard.entered <= durable, "the term is on disk");
        let voted = self.hard.vote.filter(|_| self.hard.mark <= durable);
        match message {
            Message::VoteReply { granted: true, .. } => {
                assert_eq!(voted, Some(to), "the vote is on disk");
            }
            Message::RequestVote { .. } => {
                assert_eq!(voted, Some(self.config.id), "the own vote is on disk");
            }
            Message::Accepted { matched, .. } | Message::HeartbeatReply { matched, .. } => {
                assert!(
                    *matched <= self.log.durable(),
                    "what is acknowledged is on disk"
                );
            }
            Message::PreVote { .. }
            | Message::PreVoteReply { .. }
            | Message::VoteReply { granted: false, .. }
            | Message::Append(_)
            | Message::Rejected { .. }
            | Message::Heartbeat { .. }
            | Message::Commit { .. }
            | Message::Snapshot { .. }
            | Message::TimeoutNow { .. }
            | Message::NewTerm { .. } => {}
        }
    }

    fn on_tick(&mut self, now: Instant, out: &mut Out) {
        let (due, may_campaign) = (self.gives_up_at(), self.may_campaign());
        let due = due.is_some_and(|at| now >= at);
        match &mut self.role {
            Role::Leader(_) => self.tick_leader(now, out),
            Role::Follower(follower) if due && !may_campaign => follower.leader = None,
            // Its vote is still being written. A new term would only make the slow disk slower.
            Role::Candidate(_) if due && self.hard.mark > self.disk.durable() => {
                self.timer.restart(now, self.config.election_timeout);
            }
            Role::Follower(_) | Role::PreCandidate(_) | Role::Candidate(_) if due => {
                self.become_pre_candidate(now, out);
            }
            Role::Follower(_) | Role::PreCandidate(_) | Role::Candidate(_) => {}
        }
    }

    /// Takes a message. The rule of terms comes first: a later term makes a follower, and a sender of an earlier one is
    /// told.
    fn on_message(&mut self, now: Instant, from: NodeId, message: Message, out: &mut Out) {
        let slot = self.members.slot(from);
        let stranger = slot.is_none();
        if stranger && (from == self.config.id || !message.is_heard_from_strangers()) {
            return;
        }
        if !message.is_sane() {
            self.anomalies += u64::from(!stranger);
            return;
        }
        let term = message.term();
        match &message {
            // A pre-vote promises nothing, so its term binds nobody. A vote brings its term in its own record.
            Message::PreVote { .. } | Message::RequestVote { .. } => {}
            // A member that would vote for a later term can have a lower one now.
            Message::PreVoteReply { .. } if term < self.hard.term => {}
            _ if term < self.hard.term => return self.on_stale(from, &message, out),
            _ if term > self.hard.term => self.adopt(now, term, out),
            _ => {}
        }
        match message {
            Message::PreVote { term, last } => self.on_pre_vote(now, from, term, last, out),
            Message::RequestVote {
                term,
                last,
                transfer,
            } => self.on_request_vote(now, from, (term, last, transfer), out),
            Message::PreVoteReply {
                campaign, granted, ..
            } => self.on_pre_vote_reply(now, from, campaign, granted, out),
            Message::VoteReply { granted, .. } => self.on_vote_reply(now, from, granted, out),
            Message::Append(append) => self.on_append(now, from, append, out),
            Message::Heartbeat { commit, round, .. } => {
                self.on_heartbeat(now, from, commit, round, out);
            }
            Message::Commit { commit, .. } => self.on_commit(now, from, commit, out),
            Message::Snapshot {
                meta, configured, ..
            } => self.on_snapshot(now, from, meta, configured, out),
            Message::Accepted {
                verified, matched, ..
            } => {
                if let Some(slot) = slot {
                    self.on_accepted(now, slot, verified, matched, out);
                }
            }
            Message::Rejected { prev, hint, .. } => {
                if let Some(slot) = slot {
                    self.on_rejected(now, slot, prev, hint, out);
                }
            }
            Message::HeartbeatReply {
                round,
                verified,
                matched,
                ..
            } => {
                if let Some(slot) = slot {
                    self.on_heartbeat_reply(now, slot, (round, verified, matched), out);
                }
            }
            Message::TimeoutNow { last, .. } => self.on_timeout_now(now, from, last, out),
            Message::NewTerm { .. } => {}
        }
    }

    /// Tells a former leader that its term is over. Answers of former terms mean nothing any more (R10).
    fn on_stale(&mut self, from: NodeId, message: &Message, out: &mut Out) {
        match message {
            Message::Append(_)
            | Message::Heartbeat { .. }
            | Message::Commit { .. }
            | Message::Snapshot { .. } => {
                let term = self.hard.term;
                self.send(from, Message::NewTerm { term }, out);
            }
            Message::PreVote { .. }
            | Message::PreVoteReply { .. }
            | Message::RequestVote { .. }
            | Message::VoteReply { .. }
            | Message::Accepted { .. }
            | Message::Rejected { .. }
            | Message::HeartbeatReply { .. }
            | Message::TimeoutNow { .. }
            | Message::NewTerm { .. } => {}
        }
    }

    fn on_durable(&mut self, now: Instant, upto: Mark, out: &mut Out) {
        if let Some(below) = self.disk.on_durable(upto) {
            out.push(Output::Reclaim { below });
        }
        if self.hard.entered <= self.disk.durable() {
            self.hard.spoken = self.hard.term;
        }
        let grown = self.log.on_durable(self.disk.durable());
        while let Some((to, message)) = self.disk.released() {
            self.assert_kept(to, &message);
            out.send(to, message);
        }
        match &self.role {
            Role::Follower(_) if grown => self.acknowledge(out),
            Role::Follower(_) | Role::PreCandidate(_) => {}
            Role::Candidate(_) => self.on_grant(now, self.config.id, out),
            Role::Leader(_) => self.after_progress(now, None, out),
        }
    }

    fn on_room(&mut self, now: Instant, available: bool, out: &mut Out) {
        self.disk.room = available;
        match &self.role {
            Role::Follower(_) if available => self.timer.touch(now),
            Role::Follower(_) => {}
            Role::PreCandidate(_) | Role::Candidate(_) | Role::Leader(_) if available => {}
            Role::PreCandidate(_) | Role::Candidate(_) | Role::Leader(_) => {
                self.become_follower(now, None, out);
            }
        }
    }
}

impl ReplicatedLog for Raft {
    type Config = RaftConfig;
    type Message = Message;
    type Record = Record;
    const ELECTS: bool = true;
    const CAN_BE_REPAIRED: bool = true;

    fn within(config: RaftConfig, budget: &ByteBudget) -> RaftConfig {
        config.within(budget)
    }

    fn member_id(config: &mut RaftConfig, id: NodeId) -> NodeId {
        config.id = config.id.or(id);
        config.id
    }

    fn reseed(config: &mut RaftConfig, seed: u64) {
        config.seed ^= seed;
    }

    fn founders(config: &mut RaftConfig, new: Option<&Founders>) -> Option<(NodeId, Founders)> {
        Some(config.founders(new))
    }

    fn first_record(_: &RaftConfig, base: Position) -> Option<(Epoch, Record)> {
        Some(crate::restore::first_record(base))
    }

    fn restore(
        config: RaftConfig,
        now: Instant,
        memory: PersistedState<'_, Record>,
    ) -> Result<Self, RestoreError> {
        Self::restored(config, now, memory)
    }

    fn surviving(
        config: &RaftConfig,
        records: &mut dyn Iterator<Item = (Mark, Record)>,
    ) -> Option<SurvivingLog> {
        crate::surviving::read(config, records)
    }

    fn take_back(&mut self, _: Instant, log: SurvivingLog, out: &mut Outbox<Self>) -> bool {
        self.take_back_log(log, out)
    }

    fn keep_offer(&mut self, snapshot: SnapshotMeta) -> bool {
        self.snapshots.keep(snapshot)
    }

    fn expect_snapshot(
        &mut self,
        snapshot: SnapshotMeta,
        configured: Option<(Position, Configuration)>,
    ) {
        if Point::from(snapshot).is_sane() {
            self.snapshots.expect(snapshot, configured.map(Into::into));
        }
    }

    fn step(&mut self, now: Instant, input: Input<Message>, out: &mut Outbox<Self>) {
        if self.snapshots.unwritten {
            self.write_installed(out);
        }
        if self.is_excluded() && !matches!(self.role, Role::Follower(_)) {
            self.become_follower(now, None, out);
        }
        if !matches!(input, Input::Propose { .. }) {
            self.append_proposals(now, out);
        }
        match input {
            Input::Tick => self.on_tick(now, out),
            Input::Receive { from, message } => {
                self.on_message(now, from, message, out);
                self.told = None;
            }
            Input::Propose { ticket, batch } => self.on_propose(now, ticket, batch, out),
            Input::Read { ticket } => self.on_read(now, ticket, out),
            Input::Durable { upto } => self.on_durable(now, upto, out),
            Input::Room { available } => self.on_room(now, available, out),
            Input::Credit { peer, credit } => self.on_credit(now, peer, credit, out),
            Input::Direct { .. } => {}
            Input::Reconfigure { ticket, change } => self.on_reconfigure(now, ticket, &change, out),
            Input::Transfer { ticket, to } => self.on_transfer(now, ticket, to, out),
            Input::Promote { ticket, .. } => {
                let why = Rejection::Unsupported;
                out.push(Output::Reject { ticket, why });
            }
            Input::Compact { upto, snapshot } => self.on_compact(upto, snapshot, out),
            Input::Fetched { snapshot } => self.on_fetched(snapshot, out),
            Input::Gone { snapshot } => self.on_gone(now, &snapshot, out),
            Input::Held {
                by,
                snapshot,
                configured,
            } => self.on_held(by, snapshot, configured, out),
        }
        self.commit_with_leader(out);
        self.settle_transfer(now, out);
        self.sync_time.follow(now, &self.disk);
    }

    fn describe(&self, info: &mut SenderInfo) {
        info.vote_hold = self.vote_hold.as_ref().and_then(VoteHold::hold);
    }

    fn on_in_transit(&mut self, peer: NodeId, first: Option<Position>) {
        if let Role::Leader(leader) = &mut self.role
            && let Some(peer) = leader.peers.iter_mut().find(|one| one.id == peer)
        {
            peer.in_transit = first;
        }
    }

    fn on_round_trip(&mut self, peer: NodeId, trip: Duration) {
        let members = &self.members;
        self.trips.retain(|id| members.slot(id).is_some());
        if members.slot(peer).is_some() {
            self.trips.note(peer, trip);
            let too_far = self.trips.too_far(self.config.election_timeout, peer);
            self.too_far = self.too_far.or(too_far);
        }
    }

    fn heartbeat_interval(&self) -> Option<Duration> {
        Some(self.config.heartbeat_interval)
    }

    fn on_host_heard(&mut self, peer: NodeId, at: Instant) {
        match &mut self.role {
            Role::Follower(follower) if follower.leader == Some(peer) => self.timer.touch(at),
            Role::Leader(leader) => {
                let peer = leader.peers.iter_mut().find(|one| one.id == peer);
                if let Some(peer) = peer.filter(|peer| peer.has_answered) {
                    peer.hear(at.max(peer.heard));
                }
            }
            Role::Follower(_) | Role::PreCandidate(_) | Role::Candidate(_) => {}
        }
    }

    fn set_next_heartbeat(&mut self, at: Instant) {
        if let Role::Leader(leader) = &mut self.role {
            leader.heartbeat_due = at;
        }
    }

    fn campaign_first(&mut self, now: Instant) {
        if self.hard.vote.is_none() && self.known_leader().is_none() {
            self.timer.restart(now, Duration::ZERO);
        }
    }

    fn too_far(&self) -> Option<Duration> {
        self.too_far
    }

    fn deadline(&self) -> Option<Instant> {
        let own = match &self.role {
            Role::Leader(leader) => leader.deadline(),
            Role::Follower(_) | Role::PreCandidate(_) | Role::Candidate(_) => self.gives_up_at(),
        };
        let transfer = self.transfer.as_ref().map(|transfer| transfer.until);
        earlier(own, transfer)
    }

    #[inline]
    fn status(&self) -> Status {
        Status {
            role: match &self.role {
                Role::Leader(_) => RoleKind::Leader,
                Role::PreCandidate(_) | Role::Candidate(_) => RoleKind::Candidate,
                Role::Follower(_) if self.members.votes(self.config.id) => RoleKind::Follower,
                Role::Follower(_) => RoleKind::Learner,
            },
            epoch: self.epoch(),
            leader: self.known_leader(),
            last: self.log.last().position,
            durable: self.log.durable(),
            committed: self.log.committed(),
            compacted: self.log.base().position,
            bytes: self.log.bytes(),
            configured: self.members.configured(),
        }
    }

    fn configuration(&self) -> &Configuration {
        self.members.configuration()
    }

    fn peers(&self) -> Vec<PeerStatus> {
        let Role::Leader(leader) = &self.role else {
            return Vec::new();
        };
        let peers = leader.peers.iter();
        peers
            .map(|peer| PeerStatus {
                id: peer.id,
                matched: peer.matched,
                heard: if peer.has_answered {
                    peer.heard
                } else {
                    Instant::ZERO
                },
            })
            .collect()
    }

    fn lease(&self, now: Instant) -> Option<Position> {
        self.leased(now)
    }

    fn stored_with(&self, peer: NodeId) -> Option<Position> {
        self.durable_with(peer)
    }

    fn on_sender(&mut self, _: Instant, from: NodeId, info: &SenderInfo) {
        if let Some((epoch, upto)) = info.stored {
            self.on_stored(epoch, upto);
        }
        self.told = info.vote_hold.map(|hold| (from, hold));
        let next = self.log.last().position.next();
        if let Role::Leader(leader) = &mut self.role
            && let Some(peer) = leader.peers.iter_mut().find(|peer| peer.id == from)
        {
            peer.on_sender(info, next);
        }
    }

    fn participate(&mut self, now: Instant, participation: Participation) {
        self.participation = participation;
        let alone = self.members.decides_alone(self.config.id);
        if participation == Participation::LastResort && !alone {
            let least = self.config.election_timeout.saturating_mul(4);
            self.timer.restart(now, least);
        }
    }

    fn disproved_by(&self) -> Option<NodeId> {
        self.disproved_by
    }

    fn chosen(&self, at: Position, bytes_max: u64) -> Option<Committed> {
        self.log.committed_at(at, bytes_max)
    }

    fn held(&self, at: Position, bytes_max: u64) -> Option<(Epoch, Batch)> {
        self.log.run_at(at, bytes_max)
    }
}
