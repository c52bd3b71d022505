//! Execution of effects: journal, links, snapshots and replies. Nothing here blocks.

use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Duration;

use quorate_core::{
    Clock, Effect, Event, Incarnation, Instant, Life, Message, NodeId, Position, Replica,
    ReplicaMessage, ReplicatedLog, Report, RequestError, SenderInfo, StateMachine, Ticket,
    TransferProgress, TransferReason, VisitBatches, encode, encode_with_info,
};
use quorate_transport::{ConnectionId, Frame, Lane};

use crate::host::heartbeats::Heartbeats;
use crate::log::admission::CloseOnDrop;
use crate::log::connections::Connections;
use crate::log::journal_queue::JournalQueue;
use crate::log::members::Members;
use crate::log::orders::Orders;
use crate::log::peer_inbox::PeerInboxReceiver;
use crate::log::pending::PendingRequests;
use crate::log::request::{Applied, Waiter, tell};
use crate::log::snapshot_thread::{QueueFull, SnapshotThread, Task};
use crate::log::status::{HealthStatus, Load, NodeStatus};

/// Outputs of the event loop.
pub(crate) struct Outputs<S: StateMachine> {
    pub(crate) identity: RunIdentity,
    pub(crate) journal: JournalQueue,
    pub(crate) snapshots: SnapshotThread<S::Snapshot>,
    pub(crate) connections: Connections,
    pub(crate) heartbeats: Heartbeats,
    pub(crate) members: Members,
    /// Checks the disk ids of other members. Dropping it releases the directory.
    pub(crate) verifier: CloseOnDrop,
    pub(crate) waiting: PendingRequests<Waiter<S>>,
    /// Frames of the current iteration, each with the only connection that may take it.
    pub(crate) frames: Vec<(NodeId, ConnectionId, Frame)>,
    pub(crate) lost: Lost,
    /// Number of changes of replication mode since the start.
    pub(crate) link_changes: u64,
    /// Health, and automatic leadership transfers since the start.
    pub(crate) health: HealthStatus,
    /// Time from which on the health is measured again.
    health_due: Instant,
    /// Operators' requests without an outcome.
    pub(crate) orders: Orders,
    /// Entries that this member applied and then lost.
    pub(crate) losses: Losses,
    /// Set while the log fills up, because the type of the state cannot decode its snapshots.
    pub(crate) is_unstorable: bool,
    /// Version of commands in use, for the handles of the member.
    pub(crate) version: Arc<AtomicU16>,
}

/// Applied entries that the current leader does not have: how many are known, and how often the number is unknown.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Losses {
    known: u64,
    uncounted: u64,
}

/// Ids of this member, its disk and its process.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RunIdentity {
    pub(crate) id: NodeId,
    pub(crate) incarnation: Incarnation,
    pub(crate) life: Life,
}

/// Number of messages and snapshot chunks that were dropped.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Lost {
    parcels: u64,
    pieces: u64,
}

impl<S: StateMachine> Outputs<S> {
    pub(crate) fn new(
        identity: RunIdentity,
        journal: JournalQueue,
        snapshots: SnapshotThread<S::Snapshot>,
        (connections, heartbeats): (Connections, Heartbeats),
        members: Members,
        verifier: CloseOnDrop,
    ) -> Self {
        Self {
            identity,
            journal,
            snapshots,
            connections,
            heartbeats,
            members,
            verifier,
            waiting: PendingRequests::new(),
            frames: Vec::new(),
            lost: Lost::default(),
            link_changes: 0,
            health: HealthStatus::default(),
            health_due: Instant::ZERO,
            orders: Orders::default(),
            losses: Losses::default(),
            is_unstorable: false,
            version: Arc::default(),
        }
    }

    /// Performs one effect. Returns an event that reports the failure if it cannot be performed.
    pub(crate) fn perform<L: ReplicatedLog>(
        &mut self,
        effect: Effect<L, S>,
        replica: &Replica<L, S>,
        clock: Clock,
    ) -> Option<Event<L::Message>> {
        match effect {
            Effect::Persist { mark, record } => {
                let mut commands = 0;
                record.batches(&mut |batch| commands += batch.len());
                self.journal.write(mark, commands, || encode(&record));
            }
            Effect::Send { to, parcel } => {
                let info = || replica.sender_info(clock, to, &parcel);
                self.gather(clock.now, to, &parcel, info);
            }
            Effect::Reclaim { below } => self.journal.reclaim(below),
            Effect::Link(event) => {
                self.link_changes += 1;
                tracing::info!(link = %event, "link changed");
            }
            Effect::Configured(configuration) => self.members.on_configured(configuration),
            Effect::Wish { member, answer } => {
                tracing::info!(learner = %member, ?answer, "automatic promotion of a learner");
            }
            Effect::HandOver { to, why, answer } => self.on_transfer(to, why, answer),
            Effect::Report(report) => self.on_report(report),
            Effect::Reply { ticket, at, reply } => {
                if let Some(Waiter::Write(answer)) = self.waiting.take(ticket) {
                    let position = at;
                    tell(answer, Ok(Applied { position, reply }));
                }
            }
            Effect::Opened { ticket, session } => {
                if let Some(Waiter::Open(answer)) = self.waiting.take(ticket) {
                    tell(answer, Ok(session));
                }
            }
            Effect::Closed { ticket } => {
                if let Some(Waiter::Close(answer)) = self.waiting.take(ticket) {
                    tell(answer, Ok(()));
                }
            }
            Effect::Fail { ticket, failure } => self.fail(ticket, failure),
            Effect::Read { ticket, stamp } => {
                if let Some(Waiter::Read(query)) = self.waiting.take(ticket) {
                    query(Ok((replica.machine(), stamp, replica.read_time())));
                }
            }
            Effect::TakeSnapshot { .. }
            | Effect::ReadChunk { .. }
            | Effect::Receive { .. }
            | Effect::WriteChunk { .. }
            | Effect::Load { .. } => return self.queue_snapshot_task(effect),
        }
        None
    }

    fn fail(&mut self, ticket: Ticket, failure: RequestError) {
        let is_overload = matches!(failure, RequestError::Overloaded { .. });
        match self.waiting.take(ticket) {
            // No retry would help.
            Some(write @ Waiter::Write(_)) if is_overload && self.is_unstorable => {
                write.fail(RequestError::UNDECODABLE);
            }
            Some(waiter) => waiter.fail(failure),
            None => {}
        }
    }

    fn on_transfer(&mut self, to: NodeId, why: TransferReason, answer: TransferProgress) {
        tracing::warn!(%to, reason = %why, ?answer, "automatic leadership transfer");
        if let TransferProgress::Done(_) = answer {
            self.health.hand_overs += 1;
            self.health.last = Some((to, why));
        }
    }

    fn on_report(&mut self, report: Report) {
        log_report(&report);
        if let Report::Lost { .. } = report {
            match report.lost() {
                Some(count) => self.losses.known += count,
                None => self.losses.uncounted += 1,
            }
        }
        self.orders.on_report(report);
    }

    /// Passes an effect on snapshots to the snapshot thread. Returns the failure event if its queue is full.
    fn queue_snapshot_task<L: ReplicatedLog>(
        &mut self,
        effect: Effect<L, S>,
    ) -> Option<Event<L::Message>> {
        let (task, refusal) = match effect {
            Effect::TakeSnapshot {
                position,
                epoch,
                image,
                held,
            } => {
                let task = Task::Take {
                    position,
                    epoch,
                    image,
                    held,
                };
                (task, Some(Event::SnapshotFailed))
            }
            Effect::ReadChunk {
                to,
                snapshot,
                offset,
                length,
            } => {
                let task = Task::Read {
                    to,
                    snapshot,
                    offset,
                    length,
                };
                // The other member asks again.
                self.lost.pieces += u64::from(self.snapshots.push(task).is_err());
                return None;
            }
            Effect::Receive { snapshot } => {
                let failed = Event::FetchFailed { snapshot };
                (Task::Receive { snapshot }, Some(failed))
            }
            Effect::WriteChunk {
                snapshot,
                offset,
                data,
            } => {
                let task = Task::Write {
                    snapshot,
                    offset,
                    data,
                };
                (task, Some(Event::FetchFailed { snapshot }))
            }
            Effect::Load { snapshot } => (Task::Load { snapshot }, None),
            _ => unreachable!("the caller passes only effects on snapshots"),
        };
        match (self.snapshots.push(task), refusal) {
            (Ok(()), _) => None,
            (Err(QueueFull), Some(refusal)) => Some(refusal),
            (Err(QueueFull), None) => panic!("a state to be loaded is always taken"),
        }
    }

    fn gather<M: Message>(
        &mut self,
        now: Instant,
        to: NodeId,
        parcel: &ReplicaMessage<M>,
        info: impl FnOnce() -> SenderInfo,
    ) {
        let (lane, mut info) = if parcel.is_bulk() {
            (Lane::Bulk, SenderInfo::default())
        } else {
            (Lane::Control, info())
        };
        // The peer may come back with another program, or without its data, before the frame is sent.
        let Some((connection, header)) = self.connections.to(to, lane) else {
            self.lost.parcels += 1;
            return;
        };
        let mut encoded = if connection.version() < 2 {
            encode(parcel)
        } else {
            info.met_former = self.verifier.0.met_former(to);
            encode_with_info(parcel, &info)
        };
        if let Some((header, name)) = header {
            encoded.head = header.wrap(name, &encoded.head);
        }
        let frame = Frame::of(lane, encoded);
        if let Some(kind) = parcel.heartbeat_kind() {
            let sent = (connection, &frame);
            self.heartbeats.on_sent((to, kind), now, sent);
        }
        self.frames.push((to, connection, frame));
    }

    /// Passes the records of this iteration to the journal, and its frames to the transport.
    ///
    /// Large writes go to the journal thread first, because the disk is slower than the network. Small ones are synced
    /// inline after the frames are sent. Frames never have to wait for the disk: the log itself holds back what needs a
    /// durable write.
    ///
    /// `open` is the number of pending client commands of this member.
    pub(crate) fn flush(&mut self, open: usize) {
        let small = self.journal.is_small(open);
        if !small {
            self.journal.submit();
        }
        self.lost.parcels += self.connections.send(&mut self.frames);
        if small {
            self.journal.commit_inline();
        }
    }

    /// Publishes the version of commands in use, and refuses programs that would skip such commands.
    pub(crate) fn follow_version<L: ReplicatedLog>(&self, replica: &Replica<L, S>) {
        let version = replica.machine().version_in_use();
        self.version.store(version, Ordering::Relaxed);
        if replica.has_switched() {
            self.connections.transport.require_version(3);
        } else if version > 1 {
            self.connections.transport.require_version(2);
        }
    }

    /// Measures the health for the status, unless that was just done: a busy log has thousands of iterations a second.
    pub(crate) fn follow_health<L: ReplicatedLog>(
        &mut self,
        replica: &Replica<L, S>,
        now: Instant,
    ) {
        if self.health_due <= now {
            self.health_due = now + Duration::from_millis(10);
            self.health.measured = replica.health(now);
        }
    }

    pub(crate) fn status<L: ReplicatedLog>(
        &self,
        replica: &Replica<L, S>,
        inbox: &PeerInboxReceiver<L::Message>,
        no_room: bool,
    ) -> NodeStatus {
        let (commands_open, command_bytes_open, reads_open) = replica.open();
        let RunIdentity {
            id,
            incarnation,
            life,
        } = self.identity;
        NodeStatus {
            id,
            incarnation,
            life,
            log: replica.status(),
            configuration: self.members.configuration(),
            applied: replica.applied(),
            snapshot: replica.snapshot(),
            journal: self.journal.status(!no_room),
            load: Load {
                commands_open,
                command_bytes_open,
                reads_open,
                backlog_bytes: replica.backlog_bytes(),
                parcels_lost: self.lost.parcels,
                parcels_malformed: inbox.malformed(),
                pieces_refused: self.lost.pieces,
            },
            leader_changes: 0,
            link_changes: self.link_changes,
            health: self.health,
            entries_lost: (self.losses.uncounted == 0).then_some(self.losses.known),
        }
    }
}

/// Logs a report of the log.
fn log_report(report: &Report) {
    match report {
        Report::Promoted { epoch, missing, .. } => {
            tracing::warn!(%epoch, entries_missing = missing, "this member was promoted to leader");
        }
        Report::Reconfigured { at, .. } => tracing::info!(position = %at, "members changed"),
        Report::Transferred { to, epoch, .. } => {
            tracing::info!(%to, %epoch, "leadership transferred");
        }
        Report::Declined { why, .. } => tracing::warn!(reason = %why, "order declined"),
        Report::Undecided { .. } => tracing::warn!(
            "the leader did not report the outcome of an order: check the configuration, then repeat the order"
        ),
        Report::Lost { epoch, first, last } => tracing::error!(
            %epoch,
            first = first.map(Position::get),
            %last,
            "applied entries lost: the new leader does not have them"
        ),
        Report::Cut { epoch, first, last } => tracing::warn!(
            %epoch,
            %first,
            %last,
            "entries discarded that the new leader does not have"
        ),
    }
}
