//! Receives messages from other members and passes each to its concern.

use quorate_core::{Input, Instant, NodeId, ReplicatedLog, SenderInfo, StateMachine};

use super::concerns::Concerns;
use super::event::{Clock, Effect, Effects};
use super::read::question::Question;
use super::view::LogView;
use super::{Replica, ReplicaMessage};

impl<L: ReplicatedLog, S: StateMachine> Replica<L, S> {
    /// Processes a message together with the facts that its sender adds about itself.
    ///
    /// Use [`Event::Receive`](crate::Event::Receive) for a message without such facts.
    pub fn receive(
        &mut self,
        clock: Clock,
        from: NodeId,
        (parcel, mut info): (ReplicaMessage<L::Message>, SenderInfo),
        out: &mut Effects<L, S>,
    ) {
        self.receive_in_place(clock, from, parcel, &mut info, out);
    }

    /// Does the same without moving the facts, which are large. It may change them.
    pub fn receive_in_place(
        &mut self,
        clock: Clock,
        from: NodeId,
        parcel: ReplicaMessage<L::Message>,
        info: &mut SenderInfo,
        out: &mut Effects<L, S>,
    ) {
        let now = clock.now;
        self.due |= Concerns::of_message(&parcel, info);
        if info.generation != self.generation() && !parcel.is_bulk() {
            self.name_all_concerns();
            return self.on_other_generation(clock, from, parcel, info, out);
        }
        self.rest_on_parcel(now, (from, info), &parcel, out);
        if !self.on_sender(now, from, info, out) {
            return;
        }
        self.on_relation(now, (from, info), &parcel);
        self.on_version(from, &parcel, info);
        self.on_hashes(from, &parcel, info);
        self.on_program(from, &parcel, info);
        self.share_doubt(info, out);
        if info.compares_loosely {
            self.compare_loosely();
        }
        let view = LogView::new(&self.config, &self.log, &self.leading);
        self.comparison
            .on_digests(&view, &self.condition, from, info);
        if let Some(note) = info.noted_replies {
            self.comparison.notes.borrow(note, self.state.applied);
        }
        self.disks.on_report(now, self.loading(), from, info);
        self.on_receiver(now, from, info);
        if parcel.heartbeat_kind().is_some() {
            self.early_commits.on_heartbeat(from, info);
        }
        if info.sent.is_some()
            && let Some(notice) = self.notices.on_sender(from, info.can_wait)
        {
            let parcel = ReplicaMessage::Log(notice);
            out.push(Effect::Send { to: from, parcel });
        }
        if info.stored.is_some() {
            // The log has got the fact, and commits in its next step.
            self.step_log(now, Input::Tick, out);
        }
        if self.log.configuration().member(from).is_some()
            && let Some(trip) = self.health.echoes.on_sender(now, from, info)
        {
            self.log.on_round_trip(from, trip);
        }
        let is_answer = matches!(parcel, ReplicaMessage::ReadFrom { .. });
        self.on_parcel(clock, (from, info), parcel, out);
        if is_answer {
            // With this message, the log time is that of the question, not of the answer.
            info.log_time = None;
        }
        self.time.on_sender(now, from, info);
    }

    /// Passes a message to its concern.
    pub(super) fn on_parcel(
        &mut self,
        clock: Clock,
        (from, info): (NodeId, &SenderInfo),
        parcel: ReplicaMessage<L::Message>,
        out: &mut Effects<L, S>,
    ) {
        let (now, reads_joined) = (clock.now, info.reads_joined);
        match parcel {
            ReplicaMessage::Log(message) => {
                self.step_log(now, Input::Receive { from, message }, out);
            }
            ReplicaMessage::Forward {
                epoch,
                attempt,
                batch,
            } => self.on_forward(clock, (from, epoch, attempt), batch, out),
            ReplicaMessage::Refused { attempt, why } => self.on_refused(now, attempt, why, out),
            ReplicaMessage::Check { number, batch } => self.on_check(from, number, &batch, out),
            ReplicaMessage::Checked {
                number,
                is_readable,
            } => self.on_checked(clock, number, is_readable, out),
            ReplicaMessage::ReadAt { round, lease } => {
                self.on_question(clock, from, Question::of(round, lease, info), out);
            }
            ReplicaMessage::ReadFrom {
                round,
                leased,
                answer,
            } => self.on_read_from(now, (from, info), (round, leased), answer),
            ReplicaMessage::ChunkRequest {
                snapshot,
                offset,
                length,
            } => self.on_chunk_request(now, (from, reads_joined), (snapshot, offset, length), out),
            ReplicaMessage::Chunk {
                snapshot,
                offset,
                data,
            } => self.on_chunk(now, from, (snapshot, offset, data), out),
            ReplicaMessage::Order {
                epoch,
                number,
                order,
            } => self.on_order(now, (from, epoch, number), order, out),
            ReplicaMessage::Ordered { number, answer } => self.on_ordered(number, answer, out),
            ReplicaMessage::Seek { sought } => self.on_seek(now, from, (sought, reads_joined), out),
            ReplicaMessage::Held { sought, held } => self.on_held(now, from, (sought, held), out),
            ReplicaMessage::Hold { snapshot } => self.serving.hold(now, from, snapshot),
            ReplicaMessage::Health {
                round,
                health,
                rest,
            } => self.on_health(now, (from, round), (health, rest), out),
            ReplicaMessage::HealthSeen {
                round,
                health,
                rest,
            } => {
                let members = self.log.configuration();
                (self.health).on_answer(now, members, (from, round), (health, rest));
            }
        }
    }

    /// Returns facts about this member, to be sent with the control message `parcel` that leaves for `to` at `clock`.
    pub fn sender_info(
        &self,
        clock: Clock,
        to: NodeId,
        parcel: &ReplicaMessage<L::Message>,
    ) -> SenderInfo {
        let log_time = match parcel {
            ReplicaMessage::ReadFrom { round, .. } => self.time.reads.told_with(to, *round),
            _ => self.time.told().filter(|_| self.leads()),
        };
        let view = self.view();
        let mut info = SenderInfo {
            wall: Some(clock.wall),
            log_time,
            sent: Some(clock.now.since(Instant::ZERO)),
            echo: self.health.echoes.to(to, clock.now),
            disproves: self.log.disproves(to),
            reads_joined: self.snapshots.joins() && parcel.asks_for_snapshot(),
            follows: self
                .follows()
                .filter(|_| matches!(parcel, ReplicaMessage::ReadAt { .. })),
            rests: self.rests(clock.now, parcel),
            relation: self.rest.relation_to(&view, to),
            can_wait: self.crowd.can_wait(clock.now)
                && self.is_vouched_for()
                && !self.leads()
                && self.writes.open().0 == 0,
            generation: self.generation(),
            program: self.state.machine.program(),
            ..SenderInfo::default()
        };
        self.returning.describe(&view, &mut info);
        self.describe_version(&mut info);
        self.describe_hashes(&mut info);
        let epoch = self.leading.status.epoch;
        self.early_commits.describe(epoch, to, parcel, &mut info);
        let is_copy = self.state.bookkeeping.is_copy(self.config.id);
        self.comparison
            .describe(&view, &self.condition, is_copy, &mut info);
        self.disks
            .describe(&view, clock.now, self.loading(), &mut info);
        self.describe_fetch(&mut info);
        self.log.describe(&mut info);
        info
    }
}
