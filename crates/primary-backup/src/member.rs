//! The member: handles inputs, checks epochs, and sends messages.

use alloc::vec::Vec;
use core::time::Duration;

use quorate_core::parts::{ChainedLog, DiskCursor, MemberList, RoundTrips};
use quorate_core::{
    Batch, ByteBudget, Committed, Configuration, Epoch, Founders, Input, Instant, LeadershipError,
    Mark, NodeId, Outbox, Output, Participation, PeerStatus, PersistedState, Position,
    ReplicatedLog, RestoreError, RoleKind, SenderInfo, SnapshotMeta, Status, SurvivingLog,
    WriteAck,
};

use crate::epoch::is_unappointed;
use crate::outdated::PrimaryDisk;
use crate::restore::{State, on_disk};
use crate::role::{Campaign, Handover, Offer, Role};
use crate::{Message, Point, PrimaryBackupConfig, Record, Standing};

pub(crate) type Out = Outbox<PrimaryBackup>;

/// One member of a cluster whose operator appoints the primary.
#[derive(Clone, Debug)]
pub struct PrimaryBackup {
    pub(crate) config: PrimaryBackupConfig,
    pub(crate) members: MemberList,
    pub(crate) agreed: Agreed,
    pub(crate) log: ChainedLog,
    pub(crate) role: Role,
    pub(crate) state: State,
    /// End of the journal. Messages wait here until their epoch is durable.
    pub(crate) disk: DiskCursor<Message>,
    /// The last record with the epoch.
    pub(crate) shown: Mark,
    /// The last primary that was heard, which may be this member, by its epoch, and the last position it named.
    pub(crate) heard_of: Option<(Epoch, Position)>,
    /// Time since which a former or first primary should resume.
    pub(crate) resume: Option<Instant>,
    /// A transfer that this member has begun as primary.
    pub(crate) handover: Option<Handover>,
    /// Round trips to the other members.
    pub(crate) trips: RoundTrips,
    pub(crate) anomalies: u64,
    pub(crate) participation: Participation,
    /// Set if this member would resume as primary, but is excluded.
    pub(crate) put_off: bool,
    pub(crate) primary_disk: Option<PrimaryDisk>,
    /// Member that knows of entries which this member's disk had and has lost.
    pub(crate) disproved_by: Option<NodeId>,
    /// Last durable position at the start, until entries are appended. A snapshot must not hide that the disk had lost some.
    pub(crate) started_with: Option<Position>,
}

/// The highest epoch that this member has agreed to, and its records.
#[derive(Clone, Debug, Default)]
pub(crate) struct Agreed {
    pub(crate) standing: Standing,
    /// Record of the epoch.
    pub(crate) mark: Mark,
    /// The first record of this epoch. The appointment may follow in a later one.
    pub(crate) entered: Mark,
    /// The last durable epoch, which messages may name.
    pub(crate) durable: Epoch,
}

impl PrimaryBackup {
    /// Returns the number of messages that were ignored because no correct member with this config can have sent them.
    ///
    /// Any number but zero means that a peer is broken or hostile, or that two members have the same id.
    pub const fn anomalies(&self) -> u64 {
        self.anomalies
    }

    /// Returns `true` if the state machine has entries that are lost, and waits to be replaced. Reads show writes that are
    /// lost.
    pub const fn is_void(&self) -> bool {
        self.state.lost_upto.is_some()
    }

    /// Returns the guarantee for acknowledged writes, in one sentence for the status.
    pub const fn claim(&self) -> &'static str {
        match self.config.write_ack {
            WriteAck::None => {
                "an acknowledged write is lost if the primary stops before it is on a disk, or if one is promoted \
                 that lacks it"
            }
            WriteAck::One => {
                "an acknowledged write outlives the primary's process, and is lost if a member is promoted that lacks it"
            }
            WriteAck::Quorum => {
                "an acknowledged write is on a quorum of disks, and is lost only by a promotion by force"
            }
            WriteAck::All => {
                "an acknowledged write is on every member's disk: any may be promoted, and one that is gone stops all \
                 writes"
            }
        }
    }

    /// Returns the last entry of the log.
    pub(crate) fn last(&self) -> Point {
        self.log.last().into()
    }

    /// Returns `true` if a primary needs a quorum to begin, and to answer reads.
    pub(crate) fn asks_a_quorum(&self) -> bool {
        match self.config.write_ack {
            WriteAck::None | WriteAck::One => false,
            WriteAck::Quorum | WriteAck::All => true,
        }
    }

    /// Returns `true` if this member has returned with less than it had confirmed, so that none of its answers counts.
    pub(crate) fn is_excluded(&self) -> bool {
        matches!(
            self.participation,
            Participation::Excluded | Participation::Unproven
        )
    }

    /// Writes a record and returns its journal sequence number.
    pub(crate) fn persist(&mut self, record: Record, out: &mut Out) -> Mark {
        let mark = self.disk.advance();
        let holds_epoch = !matches!(record, Record::Append { .. });
        out.push(Output::Persist { mark, record });
        self.repeat_epoch(mark, holds_epoch, out);
        mark
    }

    /// Sends `message` as soon as the epoch in it is durable.
    pub(crate) fn send(&mut self, to: NodeId, message: Message, out: &mut Out) {
        if self.agreed.mark <= self.disk.durable() {
            self.assert_kept(&message);
            out.send(to, message);
        } else {
            self.disk.hold(self.agreed.mark, to, message);
        }
    }

    /// Asserts that the epoch and entries that `message` claims are durable.
    fn assert_kept(&self, message: &Message) {
        let durable = self.disk.durable();
        assert!(self.agreed.entered <= durable, "the epoch is on disk");
        if let Message::Accepted { holding, .. } | Message::HeartbeatReply { holding, .. } = message
        {
            let held = self.log.durable();
            assert!(holding.matched <= held, "what is acknowledged is on disk");
        }
    }

    fn on_tick(&mut self, now: Instant, out: &mut Out) {
        self.tick_handover(now, out);
        match &self.role {
            Role::Backup(_) => self.tick_backup(now, out),
            Role::Fencing(_) => self.tick_fencing(now, out),
            Role::Appointing(_) => {}
            Role::Primary(_) => self.tick_primary(now, out),
        }
    }

    /// Takes a message. The rule of epochs comes first: a higher one makes a backup, and a sender of a lower one is told.
    fn on_message(&mut self, now: Instant, from: NodeId, message: Message, out: &mut Out) {
        let slot = self.members.slot(from);
        if slot.is_none() && !self.is_heard(from, &message) {
            return;
        }
        let epoch = message.epoch();
        if !message.is_sane() || (message.is_of_owner() && epoch.node != from) {
            self.anomalies += 1;
            return;
        }
        let known = self.agreed.standing.epoch;
        match &message {
            // An epoch that is only asked for binds nobody.
            Message::Inquire { .. } => {}
            // Nor does the answer. Its sender may have missed some epochs, and hears of them when it is fenced.
            Message::Position { asked, last, .. } if self.is_asking(*asked) && epoch < known => {
                return self.on_position(now, from, (*asked, *last), out);
            }
            _ if epoch < known => return self.on_stale(from, &message, out),
            _ if epoch > known => self.adopt(now, epoch, out),
            _ => {}
        }
        self.take(now, (from, slot), message, out);
    }

    /// Takes a message of the present epoch, or one that asks for a later.
    fn take(
        &mut self,
        now: Instant,
        (from, slot): (NodeId, Option<usize>),
        message: Message,
        out: &mut Out,
    ) {
        let answers = matches!(
            message,
            Message::Accepted { .. } | Message::Missing(_) | Message::HeartbeatReply { .. }
        );
        if answers && self.disproves(slot, out) {
            return;
        }
        match message {
            Message::Append(append) => self.on_append(now, from, append, out),
            Message::Heartbeat {
                commit,
                last,
                round,
                ..
            } => self.on_heartbeat(now, from, (commit, last, round), out),
            Message::Commit { commit, .. } => self.on_commit(now, from, commit, out),
            Message::Snapshot {
                meta,
                lost,
                configured,
                ..
            } => {
                let offer = Offer {
                    meta,
                    lost,
                    configured,
                };
                self.on_snapshot(now, from, offer, out);
            }
            Message::Handover { last, .. } => self.on_handover(now, from, last, out),
            Message::Accepted { holding, .. } => {
                if let Some(slot) = slot {
                    self.on_accepted(now, slot, holding, out);
                }
            }
            Message::Missing(missing) if from == missing.epoch.node => {
                let last = self.started_with.unwrap_or(self.log.last().position);
                self.disproved_by = (missing.prev > last).then_some(from).or(self.disproved_by);
            }
            Message::Missing(missing) => {
                if let Some(slot) = slot {
                    self.on_missing(now, slot, missing, out);
                }
            }
            Message::HeartbeatReply { round, holding, .. } => {
                if let Some(slot) = slot {
                    self.on_heartbeat_reply(now, slot, round, holding, out);
                }
            }
            Message::Inquire { epoch } => self.on_inquire(now, from, epoch, out),
            Message::Fence { epoch } => {
                self.check_primary_disk(epoch);
                self.answer(from, epoch, out);
            }
            Message::Position { asked, last, .. } => {
                self.on_position(now, from, (asked, last), out);
            }
            Message::NewEpoch { .. } => {}
        }
    }

    /// Tells a former primary that its epoch is over. Answers of former epochs mean nothing any more.
    fn on_stale(&mut self, from: NodeId, message: &Message, out: &mut Out) {
        if message.is_of_owner() {
            let epoch = self.agreed.standing.epoch;
            self.send(from, Message::NewEpoch { epoch }, out);
        }
    }

    fn on_durable(&mut self, now: Instant, upto: Mark, out: &mut Out) {
        if let Some(below) = self.disk.on_durable(upto) {
            out.push(Output::Reclaim { below });
        }
        if self.agreed.entered <= self.disk.durable() {
            self.agreed.durable = self.agreed.standing.epoch;
        }
        let grown = self.log.on_durable(self.disk.durable());
        while let Some((to, message)) = self.disk.released() {
            self.assert_kept(&message);
            out.send(to, message);
        }
        match &self.role {
            Role::Backup(_) if grown => self.acknowledge(out),
            Role::Backup(_) | Role::Fencing(_) => {}
            Role::Appointing(_) => self.lead_if_durable(now, out),
            Role::Primary(_) => self.after_progress(now, None, out),
        }
    }
}

impl ReplicatedLog for PrimaryBackup {
    type Config = PrimaryBackupConfig;
    type Message = Message;
    type Record = Record;
    const ELECTS: bool = false;
    const CAN_BE_REPAIRED: bool = true;

    fn within(config: PrimaryBackupConfig, budget: &ByteBudget) -> PrimaryBackupConfig {
        config.within(budget)
    }

    fn member_id(config: &mut PrimaryBackupConfig, id: NodeId) -> NodeId {
        config.id = config.id.or(id);
        config.id
    }

    fn founders(
        config: &mut PrimaryBackupConfig,
        instead: Option<&Founders>,
    ) -> Option<(NodeId, Founders)> {
        Some(config.founders(instead))
    }

    fn first_record(_: &PrimaryBackupConfig, base: Position) -> Option<(Epoch, Record)> {
        Some(crate::restore::first_record(base))
    }

    fn restore(
        config: PrimaryBackupConfig,
        now: Instant,
        memory: PersistedState<'_, Record>,
    ) -> Result<Self, RestoreError> {
        Self::restored(config, now, memory)
    }

    fn surviving(
        config: &PrimaryBackupConfig,
        records: &mut dyn Iterator<Item = (Mark, Record)>,
    ) -> Option<SurvivingLog> {
        crate::surviving::read(config, records)
    }

    fn take_back(&mut self, _: Instant, log: SurvivingLog, out: &mut Outbox<Self>) -> bool {
        self.take_back_log(log, out)
    }

    fn keep_offer(&mut self, snapshot: SnapshotMeta) -> bool {
        self.keep_offered(snapshot)
    }

    fn expect_snapshot(
        &mut self,
        meta: SnapshotMeta,
        configured: Option<(Position, Configuration)>,
    ) {
        self.expect_offer(meta, configured.map(Into::into));
    }

    fn step(&mut self, now: Instant, input: Input<Message>, out: &mut Outbox<Self>) {
        if self.state.unwritten {
            self.write_installed(out);
        }
        if self.participation == Participation::Excluded && !matches!(self.role, Role::Backup(_)) {
            self.become_backup(now, LeadershipError::NoVote(self.config.id), out);
        }
        if self.resume.take().is_some() {
            self.resume(now, out);
        }
        if !matches!(input, Input::Propose { .. }) {
            self.append_proposals(now, out);
        }
        match input {
            Input::Tick => self.on_tick(now, out),
            Input::Receive { from, message } => self.on_message(now, from, message, out),
            Input::Propose { ticket, batch } => self.on_propose(now, ticket, batch, out),
            Input::Read { ticket } => self.on_read(now, ticket, out),
            Input::Durable { upto } => self.on_durable(now, upto, out),
            Input::Room { available } => self.disk.room = available,
            Input::Credit { peer, credit } => {
                if let Some(slot) = self.members.slot(peer) {
                    self.on_credit(now, slot, credit, out);
                }
            }
            // Only the window limits what is sent.
            Input::Direct { .. } => {}
            Input::Promote {
                ticket,
                round,
                force,
            } => self.on_promote(now, ticket, (round, force), out),
            Input::Reconfigure { ticket, change } => {
                self.on_reconfigure(now, ticket, &change, out);
            }
            Input::Transfer { ticket, to } => self.on_transfer(now, ticket, to, out),
            Input::Compact { upto, snapshot } => self.on_compact(now, upto, snapshot, out),
            Input::Fetched { snapshot } => self.on_fetched(snapshot, out),
            Input::Gone { snapshot } => self.on_gone(now, &snapshot, out),
            Input::Held {
                by,
                snapshot,
                configured,
            } => self.on_held(by, snapshot, configured, out),
        }
    }

    fn heartbeat_interval(&self) -> Option<Duration> {
        Some(self.config.heartbeat_interval)
    }

    fn on_host_heard(&mut self, peer: NodeId, at: Instant) {
        if let Role::Backup(backup) = &mut self.role
            && backup.leader == Some(peer)
        {
            backup.heard = backup.heard.max(at);
        } else if let Some(peer) = self.peer_mut(peer) {
            peer.heard = peer.heard.map(|heard| heard.max(at));
        }
    }

    fn set_next_heartbeat(&mut self, at: Instant) {
        if let Role::Primary(primary) = &mut self.role {
            primary.heartbeat_due = at;
        }
    }

    fn on_round_trip(&mut self, peer: NodeId, trip: Duration) {
        self.note_round_trip(peer, trip);
    }

    fn on_in_transit(&mut self, peer: NodeId, first: Option<Position>) {
        if let Some(peer) = self.peer_mut(peer) {
            peer.in_transit = first;
        }
    }

    fn deadline(&self) -> Option<Instant> {
        if self.resume.is_some() {
            return self.resume;
        }
        let part = match &self.role {
            Role::Backup(backup) => {
                let silence = backup
                    .leader
                    .map(|id| backup.heard + self.patience_with(id));
                let asking = backup.asking.as_ref().map(Campaign::wakes);
                silence.into_iter().chain(asking).min()
            }
            Role::Fencing(campaign) => Some(campaign.wakes()),
            Role::Appointing(_) => None,
            Role::Primary(primary) => primary.deadline(),
        };
        part.into_iter().chain(self.handover_ends()).min()
    }

    #[inline]
    fn status(&self) -> Status {
        Status {
            role: match &self.role {
                Role::Backup(_) if self.members.votes(self.config.id) => RoleKind::Follower,
                Role::Backup(_) => RoleKind::Learner,
                Role::Fencing(_) | Role::Appointing(_) => RoleKind::Candidate,
                Role::Primary(_) => RoleKind::Leader,
            },
            epoch: self.agreed.durable,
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
        self.peer_status()
    }

    /// Returns nothing, unless at least a quorum acknowledges writes. Entries that are committed by less may be lost, and
    /// must not be handed on as committed.
    fn chosen(&self, at: Position, bytes_max: u64) -> Option<Committed> {
        if !self.asks_a_quorum() || self.state.lost_upto.is_some() {
            return None;
        }
        self.log.committed_at(at, bytes_max)
    }

    fn describe(&self, info: &mut SenderInfo) {
        info.durable = self.started_with.or_else(|| on_disk(&self.log));
    }

    fn on_sender(&mut self, _: Instant, from: NodeId, info: &SenderInfo) {
        self.note_primary_disk(from, info);
        let next = self.log.last().position.next();
        if let Some(peer) = self.peer_mut(from) {
            peer.on_sender(info, next);
        }
    }

    /// Sets how far this member takes part.
    ///
    /// A primary that has restarted with less data must not resume, because other members may have the missing entries. If
    /// they are too few to lead without it, it has to. It also resumes if it has taken back everything, and nobody has replaced it.
    fn participate(&mut self, now: Instant, participation: Participation) {
        self.participation = participation;
        if participation == Participation::Excluded {
            // The loss is known.
            self.started_with = None;
        }
        match participation {
            Participation::Excluded => self.put_off |= self.resume.take().is_some(),
            Participation::LastResort if self.put_off => self.resume = Some(now),
            // A readmitted member has followed a primary. So this is the first one, which has waited for the founding.
            Participation::Full if self.put_off && is_unappointed(self.agreed.standing.epoch) => {
                (self.put_off, self.resume) = (false, Some(now));
            }
            Participation::Full if self.agreed.standing.appointed => {
                let resumes =
                    matches!(self.role, Role::Backup(_)) && self.state.lost_upto.is_none();
                (self.put_off, self.resume) = (false, resumes.then_some(now));
            }
            _ => self.put_off = false,
        }
    }

    fn disproves(&self, peer: NodeId) -> bool {
        self.has_disproved_primary(peer)
    }

    fn disproved_by(&self) -> Option<NodeId> {
        self.disproved_by
    }

    fn write_ack(&self) -> WriteAck {
        self.config.write_ack
    }

    fn is_sound(&self) -> bool {
        match &self.role {
            Role::Backup(backup) => {
                self.state.lost_upto.is_none() && backup.verified >= self.log.committed()
            }
            Role::Fencing(_) | Role::Appointing(_) => false,
            Role::Primary(_) => true,
        }
    }

    fn held(&self, at: Position, bytes_max: u64) -> Option<(Epoch, Batch)> {
        self.log.run_at(at, bytes_max)
    }
}
