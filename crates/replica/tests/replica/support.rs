//! Scripted log, simple state machine, and a replica with both.

use std::time::Duration;

use bytes::Bytes;
use quorate_core::{
    Batch, BatchBuilder, ByteBudget, CommandId, Committed, Configuration, Epoch, Input, Instant,
    Life, Mark, NodeId, Outbox, Output, PeerStatus, PersistedState, Position, ReadLevel,
    ReadOptions, Record, Rejection, ReplicatedLog, Report, RestoreError, RoleKind, Serial,
    SessionCall, SnapshotMeta, Status, SurvivingLog, Ticket, Timestamp, VisitBatches,
};
use quorate_replica::{
    Clock, Effect, Effects, Event, Replica, ReplicaConfig, ReplicaMessage, Restored,
};
use serde::{Deserialize, Serialize};

use crate::order::{Order, Said};
use crate::scroll::Scroll;

/// Log that does what its messages say. Leader zero means that there is none.
pub(crate) struct Scripted {
    configuration: Configuration,
    status: Status,
    refuse: Option<Rejection>,
    compacted: Option<Position>,
    /// `true` if committed entries may be lost.
    doubt: bool,
    /// `true` if the leader steps down at its next proposal.
    resigns: bool,
    /// Message that it sends at each tick.
    heartbeat: Option<Order>,
    /// Progress of member 3.
    matched: Option<(u64, Instant)>,
    /// Last record.
    mark: Mark,
    /// Leadership transfer without an answer yet.
    handing: Ticket,
    /// End of the lease.
    lease: Option<Instant>,
    entries: Vec<Committed>,
    /// Last log that it has taken back.
    pub(crate) taken_back: Option<SurvivingLog>,
}

impl Scripted {
    fn commit(&mut self, batch: Batch, out: &mut Outbox<Self>) {
        let first = self.status.committed.next();
        self.status.committed = first.plus(batch.len() - 1);
        let epoch = self.status.epoch;
        let entry = Committed {
            first,
            epoch,
            batch,
        };
        self.entries.push(entry.clone());
        out.push(Output::Commit(entry));
    }

    fn append(&mut self, batch: Batch, out: &mut Outbox<Self>) {
        self.status.last = self.status.last.plus(batch.len());
        out.send(NodeId(99), Order::Proposed(batch));
    }

    fn forget(&mut self, upto: Position) {
        self.status.compacted = upto;
        self.entries.retain(|entry| entry.last() > upto);
    }

    /// Handles inputs about members.
    fn on_members(&mut self, now: Instant, input: Input<Order>, out: &mut Outbox<Self>) {
        let to = NodeId(99);
        match input {
            Input::Receive {
                message: Order::Members(configuration),
                ..
            } => self.configuration = configuration,
            Input::Receive {
                message: Order::Matched(position),
                ..
            } => self.matched = Some((position, now)),
            Input::Receive {
                message: Order::Reconfigured(ticket),
                ..
            } => out.push(Output::Report(Report::Reconfigured {
                ticket: Ticket(ticket),
                at: self.status.committed,
            })),
            Input::Receive {
                message: Order::Write,
                ..
            } => {
                self.mark = Mark(self.mark.0 + 1);
                out.push(Output::Persist {
                    mark: self.mark,
                    record: Nothing,
                });
            }
            Input::Receive {
                message: Order::HandedOver(answer),
                ..
            } => {
                let ticket = self.handing;
                out.push(Output::Report(match answer {
                    Ok((to, epoch)) => Report::Transferred { ticket, to, epoch },
                    Err(why) => Report::Declined { ticket, why },
                }));
            }
            Input::Receive {
                message: Order::Store(upto),
                ..
            } => self.status.durable = Position(upto),
            Input::Receive {
                message: Order::Last(last),
                ..
            } => self.status.last = Position(last),
            Input::Receive {
                message: Order::Resign,
                ..
            } => self.resigns = true,
            Input::Receive {
                message: Order::Beat,
                ..
            } => self.heartbeat = Some(Order::Say(3, Said::Heartbeat)),
            Input::Tick => self
                .heartbeat
                .iter()
                .for_each(|it| out.send(NodeId(3), it.clone())),
            Input::Transfer { ticket, to: next } => {
                self.handing = ticket;
                out.send(to, Order::Handed(ticket.0, next.map(NodeId::get)));
            }
            Input::Receive {
                message: Order::Lease(until),
                ..
            } => self.lease = Some(Instant::from_nanos(until * 1_000_000)),
            Input::Receive {
                message: say @ Order::Say(to, _),
                ..
            } => out.send(NodeId(to), say),
            Input::Reconfigure { ticket, change } => match self.refuse.take() {
                Some(why) => out.push(Output::Reject { ticket, why }),
                None => out.send(to, Order::Changed(ticket.0, change)),
            },
            _ => {}
        }
    }

    /// Returns the end of the last requested compaction.
    pub(crate) fn compacted(&self) -> Option<Position> {
        self.compacted
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Nothing;

impl VisitBatches for Nothing {
    fn batches(&self, _: &mut dyn FnMut(&Batch)) {}
    fn batches_mut(&mut self, _: &mut dyn FnMut(&mut Batch)) {}
}

impl Record for Nothing {}

impl ReplicatedLog for Scripted {
    type Config = ();
    type Message = Order;
    type Record = Nothing;
    const ELECTS: bool = true;

    fn within((): (), _: &ByteBudget) {}

    /// Restores an epoch equal to the number of records.
    fn restore(
        (): (),
        _: Instant,
        memory: PersistedState<'_, Nothing>,
    ) -> Result<Self, RestoreError> {
        let status = Status {
            role: RoleKind::Follower,
            epoch: Epoch {
                round: memory.durable.0,
                node: NodeId::ZERO,
            },
            leader: None,
            last: Position::ZERO,
            durable: Position::ZERO,
            committed: memory.snapshot.map_or(Position::ZERO, |meta| meta.position),
            compacted: Position::ZERO,
            bytes: 0,
            configured: Position::ZERO,
        };
        Ok(Self {
            configuration: Configuration::founding(&[NodeId(1), NodeId(2)], &[]),
            status,
            refuse: None,
            compacted: None,
            doubt: false,
            resigns: false,
            heartbeat: None,
            matched: None,
            mark: memory.durable,
            handing: Ticket(0),
            lease: None,
            entries: Vec::new(),
            taken_back: None,
        })
    }

    fn peers(&self) -> Vec<PeerStatus> {
        let peer = |(matched, heard)| PeerStatus {
            id: NodeId(3),
            matched: Position(matched),
            heard,
        };
        self.matched.map(peer).into_iter().collect()
    }

    fn step(&mut self, now: Instant, input: Input<Order>, out: &mut Outbox<Self>) {
        let to = NodeId(99);
        if self.resigns && matches!(input, Input::Propose { .. }) {
            (self.status.role, self.status.leader) = (RoleKind::Follower, None);
        }
        match input {
            Input::Receive {
                message: Order::Lead(round),
                ..
            } => {
                self.status.role = RoleKind::Leader;
                self.status.epoch.round = round;
                self.status.leader = Some(NodeId(1));
            }
            Input::Receive {
                message: Order::Follow(round, leader),
                ..
            } => {
                self.status.role = RoleKind::Follower;
                self.status.epoch.round = round;
                self.status.leader = (leader > 0).then_some(NodeId(leader));
            }
            Input::Receive {
                message: Order::Commit(batch),
                ..
            } => self.commit(batch, out),
            Input::Receive {
                message: Order::Answer(ticket, at),
                ..
            } => {
                out.push(Output::ReadReady {
                    ticket: Ticket(ticket),
                    at: Position(at),
                });
            }
            Input::Receive {
                message: Order::Refuse(why),
                ..
            } => self.refuse = Some(why),
            Input::Receive {
                from,
                message: Order::Offer(snapshot),
            } => {
                out.push(Output::Fetch { from, snapshot });
            }
            Input::Receive {
                message: Order::Want(from),
                ..
            } => out.push(Output::Snapshot {
                from: Position(from),
            }),
            Input::Receive {
                message: Order::Weigh(bytes),
                ..
            } => self.status.bytes = bytes,
            Input::Receive {
                message: Order::Doubt(doubt),
                ..
            } => self.doubt = doubt,
            Input::Receive {
                message: Order::Configure(at, voters),
                ..
            } => {
                let voters: Vec<_> = voters.into_iter().map(NodeId).collect();
                self.configuration = Configuration::founding(&voters, &[]);
                self.status.configured = Position(at);
                // Replaced entries are not committed.
                let before = at.saturating_sub(1);
                self.status.committed = self.status.committed.min(Position(before));
            }
            Input::Promote { ticket, round, .. } => match round {
                None => out.push(Output::Reject {
                    ticket,
                    why: Rejection::Unsupported,
                }),
                Some(round) => out.push(Output::Report(Report::Promoted {
                    ticket,
                    epoch: Epoch {
                        round,
                        ..Epoch::default()
                    },
                    missing: None,
                })),
            },
            Input::Propose { ticket, batch } => match self.refuse.take() {
                Some(why) => out.push(Output::Reject { ticket, why }),
                None => self.append(batch, out),
            },
            // A snapshot of another member is always suitable.
            Input::Held { by, snapshot, .. } => out.push(Output::Fetch { from: by, snapshot }),
            Input::Compact { upto, .. } => self.compacted = Some(upto),
            Input::Read { ticket } => out.send(to, Order::Asked(ticket.0)),
            Input::Fetched { snapshot } => {
                self.status.committed = snapshot.position;
                out.push(Output::Install { snapshot });
            }
            Input::Receive {
                message: Order::Forget(upto),
                ..
            } => self.forget(Position(upto)),
            other => self.on_members(now, other, out),
        }
    }

    fn take_back(&mut self, _: Instant, log: SurvivingLog, _: &mut Outbox<Self>) -> bool {
        self.taken_back = Some(log);
        true
    }

    fn keep_offer(&mut self, _: SnapshotMeta) -> bool {
        true
    }

    fn deadline(&self) -> Option<Instant> {
        None
    }

    fn status(&self) -> Status {
        self.status
    }

    fn lease(&self, now: Instant) -> Option<Position> {
        let holds = self.lease.is_some_and(|until| until > now);
        (holds && self.status.role == RoleKind::Leader).then_some(self.status.committed)
    }

    fn stored_with(&self, peer: NodeId) -> Option<Position> {
        let Status { role, durable, .. } = self.status;
        (role == RoleKind::Leader && peer != NodeId(1) && durable > Position::ZERO)
            .then_some(durable)
    }

    fn held(&self, at: Position, _: u64) -> Option<(Epoch, Batch)> {
        let entry = self.entries.iter().find(|entry| entry.last() >= at)?;
        let batch = (entry.batch).slice(at.0.checked_sub(entry.first.0)?, entry.batch.len());
        Some((entry.epoch, batch))
    }

    fn is_sound(&self) -> bool {
        !self.doubt
    }

    fn configuration(&self) -> &Configuration {
        &self.configuration
    }
}

/// Replica with a clock, and its outputs since the last call.
pub(crate) struct Bench {
    pub(crate) replica: Replica<Scripted, Scroll>,
    pub(crate) clock: Clock,
    pub(crate) out: Effects<Scripted, Scroll>,
}

impl Bench {
    pub(crate) const LIFE: Life = Life(1000);

    /// Returns a request id of this member.
    pub(crate) const fn own(number: u64) -> Serial {
        let life = Self::LIFE;
        Serial { life, number }
    }

    pub(crate) fn new() -> Self {
        Self::with(|_| {})
    }

    pub(crate) fn with(change: impl FnOnce(&mut ReplicaConfig)) -> Self {
        let mut config = ReplicaConfig::new(NodeId(1), Self::LIFE);
        config.retry_interval = Duration::from_millis(100);
        config.request_timeout = Duration::from_secs(1);
        change(&mut config);
        Self::again(config, 0)
    }

    /// Returns a member that was in the epoch of this round before its restart.
    pub(crate) fn again(config: ReplicaConfig, round: u64) -> Self {
        Self::of(config, round, Restored::empty(Scroll::default()))
    }

    /// Returns a member that starts with this snapshot.
    pub(crate) fn from_snapshot(restored: Restored<Scroll>) -> Self {
        Self::of(ReplicaConfig::new(NodeId(1), Self::LIFE), 0, restored)
    }

    /// Returns a member whose program knows commands up to this version.
    pub(crate) fn knowing(version: u16) -> Self {
        let mut config = ReplicaConfig::new(NodeId(1), Self::LIFE);
        config.retry_interval = Duration::from_millis(100);
        let machine = Scroll {
            version,
            ..Scroll::default()
        };
        Self::of(config, 0, Restored::empty(machine))
    }

    fn of(config: ReplicaConfig, round: u64, restored: Restored<Scroll>) -> Self {
        let memory = PersistedState {
            records: &mut std::iter::empty(),
            durable: Mark(round),
            snapshot: restored.snapshot(),
            configuration: None,
        };
        let log = Scripted::restore((), Instant::ZERO, memory).unwrap();
        let replica = Replica::new(config, log, restored);
        let clock = Clock {
            now: Instant::ZERO,
            wall: Timestamp(5000),
        };
        Self {
            replica,
            clock,
            out: Vec::new(),
        }
    }

    pub(crate) fn after(&mut self, millis: u64) -> &mut Self {
        self.clock.now = self.clock.now + Duration::from_millis(millis);
        self.clock.wall = self.clock.wall.plus_millis(millis);
        self.replica.step(self.clock, Event::Tick, &mut self.out);
        self.turn()
    }

    pub(crate) fn submit(&mut self, ticket: u64, command: &'static [u8]) -> &mut Self {
        let command = Bytes::from_static(command);
        self.replica
            .submit(self.clock, Ticket(ticket), command, &mut self.out);
        self.turn()
    }

    pub(crate) fn call(
        &mut self,
        ticket: u64,
        call: SessionCall,
        command: &'static [u8],
    ) -> &mut Self {
        let command = Bytes::from_static(command);
        self.replica
            .call(self.clock, Ticket(ticket), call, command, &mut self.out);
        self.turn()
    }

    pub(crate) fn read(&mut self, ticket: u64) -> &mut Self {
        self.read_at(ticket, ReadLevel::Linearizable)
    }

    pub(crate) fn read_at(&mut self, ticket: u64, call: impl Into<ReadOptions>) -> &mut Self {
        self.replica
            .read(self.clock, Ticket(ticket), call, &mut self.out);
        self.turn()
    }

    pub(crate) fn promote(&mut self, ticket: u64, round: Option<u64>) -> &mut Self {
        let order = (round, false);
        self.replica
            .promote(self.clock, Ticket(ticket), order, &mut self.out);
        self.turn()
    }

    pub(crate) fn order(&mut self, order: Order) -> &mut Self {
        self.receive(2, ReplicaMessage::Log(order))
    }

    pub(crate) fn receive(&mut self, from: u64, parcel: ReplicaMessage<Order>) -> &mut Self {
        self.event(Event::Receive {
            from: NodeId(from),
            parcel,
        })
    }

    pub(crate) fn event(&mut self, event: Event<Order>) -> &mut Self {
        self.replica.step(self.clock, event, &mut self.out);
        self.turn()
    }

    pub(crate) fn turn(&mut self) -> &mut Self {
        self.replica.flush(self.clock, &mut self.out);
        while self.replica.apply(u64::MAX, &mut self.out) {}
        self
    }

    /// Returns the outputs since the last call, one line each.
    pub(crate) fn seen(&mut self) -> Vec<String> {
        self.out
            .drain(..)
            .map(|effect| format!("{effect:?}"))
            .collect()
    }

    /// Returns the batches passed to the own log or to another member since the last call.
    pub(crate) fn handed(&mut self) -> Vec<(u64, Serial, Batch)> {
        self.out
            .drain(..)
            .filter_map(|effect| match effect {
                Effect::Send {
                    parcel: ReplicaMessage::Log(Order::Proposed(batch)),
                    ..
                } => Some((1, Serial::default(), batch)),
                Effect::Send {
                    to,
                    parcel: ReplicaMessage::Forward { attempt, batch, .. },
                } => Some((to.0, attempt, batch)),
                _ => None,
            })
            .collect()
    }
}

pub(crate) fn foreign(origin: u64, sequence: u64, commands: &[&[u8]]) -> Batch {
    let mut builder = BatchBuilder::new();
    for command in commands {
        builder.push(command);
    }
    let label = CommandId {
        origin: NodeId(origin),
        life: Life(5),
        sequence,
        time: Timestamp(0),
    };
    builder.finish(label).unwrap()
}
