//! An engine behind a trait object. This is the only part of the world that knows the protocol.

use std::cell::RefCell;
use std::rc::Rc;

use bytes::Bytes;
use quorate_core::{
    Batch, BatchKind, Configuration, DecodeError, Decoder, Epoch, Instant, Mark, NodeId,
    Participation, Position, ReplicatedLog, Retention, RoleKind, SealStatus, SenderInfo,
    StateMachine, Status, Ticket, encode,
};
use quorate_engine::{
    Admission, Answer, CopyStatus, Driver, End, Engine, EngineConfig, Inputs, Io, LoadedState,
    Notice, Pressure, RecoveryError, Request, SnapshotTask, Store, View,
};
use quorate_journal::{Journal, SnapshotStore};
use quorate_placement::Peer;
use quorate_replica::{
    AppliedCommands, Clock, Effect, Replica, ReplicaConfig, ReplicaEnvelope, ReplicaMessage,
    StateNote, StoredCommands,
};

use super::io::{About, Answering, Output, TurnIo};
use crate::checker::fingerprint;
use crate::disk::SimDisk;
use crate::machine::{AnyMachine, AnySnapshot};
use crate::tap::TappedLog;
use crate::{Cluster, Guarantee, Member, Protocol, Remembered, Rules};

/// A [`Protocol`] of any type.
pub(crate) trait LogType {
    /// Returns it with the notes for one log.
    fn for_log(&self) -> Box<dyn LogKind<'_> + '_>;
}

/// The protocol of one log. Most methods are those of [`Protocol`].
pub(crate) trait LogKind<'a> {
    fn name(&self) -> &'static str;
    fn is_appointed(&self) -> bool;
    fn readmits(&self) -> bool;
    fn rules(&self, cluster: &Cluster) -> Rules;
    fn guarantee(&self, cluster: &Cluster) -> Guarantee;
    fn appointment(&self, epoch: Epoch) -> u64;

    fn recover(&self, start: Start) -> Result<Recovered<'a>, RecoveryError>;
}

/// Arguments of a recovery.
pub(crate) struct Start {
    pub(super) store: Store<SimDisk>,
    pub(super) state: LoadedState<SimDisk, AnyMachine>,
    pub(super) member: Member,
    /// `true` once the operator has lowered the level: see [`Protocol::weaken`].
    pub(super) is_weak: bool,
    pub(super) latest_generation: u32,
    pub(super) replica: ReplicaConfig,
    pub(super) engine: EngineConfig,
    /// Data that the disk has kept, if the directory itself cannot know that it has lost some.
    pub(super) retention: Option<Retention>,
    /// Argument of [`Replica::store_entries`].
    pub(super) entries_percent: Option<u64>,
    /// `true` if another build has run the stored commands.
    pub(super) needs_confirmation: bool,
    pub(super) now: Instant,
}

/// Parts of a member that has recovered.
pub(crate) struct Recovered<'a> {
    pub(super) engine: Box<dyn AnyEngine + 'a>,
    pub(super) admission: Admission<SimDisk>,
    /// `None` if the journal is shared.
    pub(super) journal: Option<Journal<SimDisk>>,
    pub(super) snapshots: SnapshotStore<SimDisk>,
    /// `false` for a learner that only pulls: it is another kind of log, and records no founders.
    pub(super) has_founders: bool,
}

/// Input that is no message.
pub(super) enum Input {
    Durable(Mark),
    Notice(Notice<AnyMachine>),
    Request(Request),
    /// The next turn only ends the engine.
    Leave,
}

/// State of a replica between two turns.
#[derive(Clone, Copy, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "each is a fact of its own")]
pub(super) struct State {
    pub(super) status: Status,
    pub(super) applied: Position,
    pub(super) digest: u64,
    /// Last position in the newest snapshot.
    pub(super) snapshot: Position,
    pub(super) participation: Participation,
    pub(super) open_commands: usize,
    pub(super) open_bytes: u64,
    pub(super) open_reads: usize,
    pub(super) backlog_bytes: u64,
    pub(super) held_bytes: u64,
    pub(super) deadline: Option<Instant>,
    /// Results of [`Protocol::ahead`] and [`Protocol::anomalies`].
    pub(super) ahead: Position,
    pub(super) anomalies: u64,
    /// `true` if a majority has overruled the state.
    pub(super) differs: bool,
    pub(super) is_disputed: bool,
    pub(super) is_resting: bool,
    pub(super) is_vouched_for: bool,
    pub(super) has_omitted_heartbeat: bool,
    pub(super) has_caught_up: bool,
    pub(super) has_read_index: bool,
    pub(super) has_switched: bool,
    pub(super) has_taken_back: bool,
    pub(super) slows_writes: bool,
    /// `true` if messages with entries wait for the engine to accept them.
    pub(super) has_waiting_entries: bool,
    pub(super) has_waiting_requests: bool,
    pub(super) sealing: SealStatus,
}

impl State {
    /// Returns the last committed position that is not void.
    pub(super) const fn committed(&self) -> Position {
        match self.sealing.seal {
            Some(seal) => seal.at,
            None if self.sealing.generation.is_retired => self.applied,
            None => self.status.committed,
        }
    }
}

/// An [`Engine`] with its inputs.
pub(super) trait AnyEngine {
    fn push(&mut self, input: Input);
    /// Decodes a record with the production codec, and returns its meaning for the present generation.
    fn remembered(&self, payload: Bytes) -> Result<Vec<Remembered>, DecodeError>;
    fn receive(&mut self, from: NodeId, bytes: Bytes) -> Result<(), DecodeError>;
    /// Does one iteration. Returns `true` if another one has to follow without a new input.
    fn turn(&mut self, io: &mut TurnIo<'_>) -> Result<bool, End>;
    fn wake_at(&mut self) -> Option<Instant>;
    /// Returns `false` if the end of a sync can wait for the next turn.
    fn awaits_sync(&self) -> bool;
    fn state(&self) -> State;
    fn configuration(&self) -> &Configuration;
    fn machine(&self) -> &AnyMachine;
    fn state_note(&self) -> Option<StateNote>;
    /// Begins the clean stop of a machine on disk.
    fn stop(&mut self);
    /// Returns the present view, unless that is `known`.
    fn new_view(&self, known: &View) -> Option<View>;
    fn applied_commands(&self, from: Position, bytes_max: u64) -> Option<AppliedCommands>;
    fn stored_commands(&self, from: Position) -> Option<StoredCommands>;
    fn request_snapshot(&mut self) -> Option<Position>;
    /// Returns the last entry that a follower has confirmed to this leader.
    fn matched(&self, follower: NodeId) -> Position;
    /// Returns the uncommitted batches of commands that this member has proposed in its epoch.
    fn own_batches(&self) -> Vec<Batch>;
    fn describe(&self, copy: &mut CopyStatus);
    fn peers(&self, now: Instant) -> Vec<Peer>;
}

impl<P: Protocol> LogType for P {
    fn for_log(&self) -> Box<dyn LogKind<'_> + '_> {
        Box::new(Noted {
            protocol: self,
            notes: Rc::default(),
        })
    }
}

/// A protocol with the notes that all members of a log share.
struct Noted<'a, P: Protocol> {
    protocol: &'a P,
    notes: Rc<RefCell<P::Notes>>,
}

impl<'a, P: Protocol> LogKind<'a> for Noted<'a, P> {
    fn name(&self) -> &'static str {
        self.protocol.name()
    }

    fn is_appointed(&self) -> bool {
        self.protocol.is_appointed()
    }

    fn readmits(&self) -> bool {
        self.protocol.readmits()
    }

    fn rules(&self, cluster: &Cluster) -> Rules {
        self.protocol.rules(cluster)
    }

    fn guarantee(&self, cluster: &Cluster) -> Guarantee {
        self.protocol.guarantee(cluster)
    }

    fn appointment(&self, epoch: Epoch) -> u64 {
        self.protocol.appointment(epoch)
    }

    fn recover(&self, start: Start) -> Result<Recovered<'a>, RecoveryError> {
        let mut config = self.protocol.config(&start.member);
        if start.is_weak {
            self.protocol.weaken(&mut config);
        }
        self.protocol
            .set_latest_generation(&mut config, start.latest_generation);
        let decode_message = P::Log::message_decoder::<ReplicaEnvelope>(&config);
        let decode_record = P::Log::record_decoder(&config);
        let has_founders = P::Log::founders(&mut config, None).is_some();
        let found = (start.store).recover::<TappedLog<P::Log>, _>(
            config,
            start.replica,
            start.state,
            start.now,
        )?;
        let mut replica = found.replica;
        if let Some(retention) = start.retention
            && replica.participation() == Participation::Full
        {
            replica.retain(start.now, retention);
        }
        if let Some(percent) = start.entries_percent {
            replica.store_entries(percent);
        }
        if start.needs_confirmation {
            replica.await_confirmation();
        }
        let generation = replica.seal_status().generation.number;
        let engine = Driven {
            decode_message,
            decode_record,
            engine: Engine::new(replica, found.durable, start.engine),
            inputs: Inputs::default(),
            leaves: false,
            awaits_sync: true,
            observer: Observer {
                protocol: self.protocol,
                notes: Rc::clone(&self.notes),
                id: start.member.id,
                written: 0,
                generation,
            },
        };
        Ok(Recovered {
            engine: Box::new(engine),
            admission: found.admission,
            journal: found.journal,
            snapshots: found.snapshots,
            has_founders,
        })
    }
}

type Log<P> = TappedLog<<P as Protocol>::Log>;
type Message<P> = <<P as Protocol>::Log as ReplicatedLog>::Message;

struct Driven<'a, P: Protocol> {
    engine: Engine<Log<P>, AnyMachine>,
    /// `true` after [`Input::Leave`].
    leaves: bool,
    awaits_sync: bool,
    inputs: Inputs<Message<P>, AnyMachine>,
    decode_message: Decoder<(ReplicaMessage<Message<P>>, SenderInfo)>,
    decode_record: Decoder<<P::Log as ReplicatedLog>::Record>,
    observer: Observer<'a, P>,
}

/// Translator of the records and messages of one member for the checks.
struct Observer<'a, P: Protocol> {
    protocol: &'a P,
    notes: Rc<RefCell<P::Notes>>,
    id: NodeId,
    /// Number of records that the log has written, as far as the checks have seen them.
    written: u64,
    /// Generation of the last of those, or else that of the start.
    generation: u32,
}

impl<P: Protocol> AnyEngine for Driven<'_, P> {
    fn push(&mut self, input: Input) {
        match input {
            // Reports can be late and out of order. The engine ignores those that it knows.
            Input::Leave => self.leaves = true,
            Input::Durable(upto) => self.inputs.durable = self.inputs.durable.max(Some(upto)),
            Input::Notice(notice) => self.inputs.notices.push(notice),
            Input::Request(request) => self.inputs.requests.push(request),
        }
    }

    fn remembered(&self, payload: Bytes) -> Result<Vec<Remembered>, DecodeError> {
        let record = (self.decode_record)(payload)?;
        let protocol = self.observer.protocol;
        if protocol.generation_of(&record) != self.observer.generation {
            return Ok(Vec::new());
        }
        Ok(protocol.remembered(&record))
    }

    fn receive(&mut self, from: NodeId, bytes: Bytes) -> Result<(), DecodeError> {
        let (message, info) = (self.decode_message)(bytes)?;
        let lane = if message.is_bulk() {
            &mut self.inputs.entries
        } else {
            &mut self.inputs.control
        };
        lane.push((from, (message, info)));
        Ok(())
    }

    fn turn(&mut self, io: &mut TurnIo<'_>) -> Result<bool, End> {
        let (accepting, observer) = (self.engine.accepting(io), &mut self.observer);
        if self.leaves {
            self.engine.fail_pending(&mut Tap { observer, io });
            return Err(End::Stopped);
        }
        let ended = (self.engine).turn(accepting, &mut self.inputs, &mut Tap { observer, io });
        self.observer.take_commits(self.engine.replica(), io);
        io.take_applied(self.engine.replica().machine());
        ended?;
        self.awaits_sync = self.engine.awaits_sync(io);
        let is_busy = self.engine.is_busy() || self.inputs.has(self.engine.accepting(io));
        if io.checks_concerns && !is_busy {
            let work = self.engine.skipped_work(io.clock());
            io.outputs.extend(work.map(Output::SkippedWork));
        }
        Ok(is_busy)
    }

    fn awaits_sync(&self) -> bool {
        self.awaits_sync
    }

    fn wake_at(&mut self) -> Option<Instant> {
        self.engine.wake_at()
    }

    fn state(&self) -> State {
        let (replica, protocol) = (self.engine.replica(), self.observer.protocol);
        let (open_commands, open_bytes, open_reads) = replica.open();
        let facts = replica.describe();
        State {
            status: replica.status(),
            applied: replica.applied(),
            digest: replica.digest(),
            snapshot: replica.snapshot().map_or(Position::ZERO, |it| it.position),
            participation: replica.participation(),
            open_commands,
            open_bytes,
            open_reads,
            backlog_bytes: replica.backlog_bytes(),
            held_bytes: Pressure::held_by(replica),
            deadline: replica.deadline(),
            ahead: protocol.ahead(replica.log().log()),
            anomalies: protocol.anomalies(replica.log().log()),
            differs: facts.differs_since.is_some(),
            is_disputed: facts.disputed_since.is_some(),
            is_resting: replica.is_resting(),
            is_vouched_for: replica.is_vouched_for(),
            has_omitted_heartbeat: facts.has_omitted_heartbeat,
            has_caught_up: facts.has_caught_up,
            has_read_index: facts.has_read_index,
            has_switched: replica.has_switched(),
            has_taken_back: facts.has_taken_back,
            slows_writes: facts.slows_writes_for.is_some(),
            has_waiting_entries: !self.inputs.entries.is_empty(),
            has_waiting_requests: !self.inputs.requests.is_empty(),
            sealing: replica.seal_status(),
        }
    }

    fn configuration(&self) -> &Configuration {
        self.engine.replica().configuration()
    }

    fn machine(&self) -> &AnyMachine {
        self.engine.replica().machine()
    }

    fn state_note(&self) -> Option<StateNote> {
        self.engine.replica().state_note()
    }

    fn stop(&mut self) {
        self.engine.keep_machine();
        self.engine.stop();
    }

    fn new_view(&self, known: &View) -> Option<View> {
        let replica = self.engine.replica();
        (!known.is_of(replica)).then(|| View::of(replica))
    }

    fn applied_commands(&self, from: Position, bytes_max: u64) -> Option<AppliedCommands> {
        self.engine.replica().applied_commands(from, bytes_max)
    }

    fn stored_commands(&self, from: Position) -> Option<StoredCommands> {
        self.engine.replica().stored_commands(from)
    }

    fn request_snapshot(&mut self) -> Option<Position> {
        self.engine.replica_mut().request_snapshot()
    }

    fn matched(&self, follower: NodeId) -> Position {
        let peers = self.engine.replica().log().peers();
        let peer = peers.iter().find(|peer| peer.id == follower);
        peer.map_or(Position::ZERO, |peer| peer.matched)
    }

    fn own_batches(&self) -> Vec<Batch> {
        let (log, status) = (self.engine.replica().log(), self.engine.replica().status());
        let (mut next, mut batches) = (status.committed.next(), Vec::new());
        while let Some((epoch, batch)) = log.held(next, u64::MAX) {
            next = next.plus(batch.len());
            if epoch == status.epoch && batch.kind() == BatchKind::Commands {
                batches.push(batch);
            }
        }
        batches
    }

    fn describe(&self, copy: &mut CopyStatus) {
        self.engine.describe(copy);
    }

    fn peers(&self, now: Instant) -> Vec<Peer> {
        let peers = self.engine.replica().peers().into_iter();
        peers
            .map(|peer| Peer::new(peer.id, peer.matched, now.since(peer.heard)))
            .collect()
    }
}

impl<P: Protocol> Observer<'_, P> {
    /// Passes on the commits of a member before any message or record that depends on them, and
    /// behind the configuration that it had written by then.
    fn take_commits(&self, replica: &Replica<Log<P>, AnyMachine>, io: &mut TurnIo<'_>) {
        while let Some(run) = replica.log().take_commit(self.written) {
            let Status { epoch, role, .. } = replica.status();
            let is_leader = role == RoleKind::Leader;
            io.outputs.push(Output::Commit {
                run,
                epoch,
                is_leader,
            });
        }
    }

    fn about(&self, to: NodeId, message: &ReplicaMessage<Message<P>>, is_readable: bool) -> About {
        let mut about = About {
            is_order: matches!(message, ReplicaMessage::Order { .. }),
            asks_for_read_index: matches!(message, ReplicaMessage::ReadAt { .. }),
            text: is_readable.then(|| self.describe(message)),
            ..About::default()
        };
        match message {
            ReplicaMessage::Log(message) => {
                let notes = &mut self.notes.borrow_mut();
                about.claims = self.protocol.claims(self.id, to, message);
                about.rare = self.protocol.mark_message(notes, self.id, to, message);
            }
            ReplicaMessage::Held { held: Some(_), .. } => {
                about.rare = Some("a snapshot was sought, and found with a follower");
            }
            _ => {}
        }
        about
    }

    fn describe(&self, message: &ReplicaMessage<Message<P>>) -> String {
        match message {
            ReplicaMessage::Log(message) => self.protocol.describe(message),
            ReplicaMessage::Forward {
                epoch,
                attempt,
                batch,
            } => {
                format!(
                    "Forward t{epoch} attempt {attempt}: {} commands",
                    batch.len()
                )
            }
            ReplicaMessage::Chunk {
                snapshot,
                offset,
                data,
            } => {
                let bytes = data.as_ref().map_or(0, Batch::bytes);
                format!("Chunk {}[{offset}..+{bytes}]", snapshot.position)
            }
            ReplicaMessage::ChunkRequest {
                snapshot,
                offset,
                length,
            } => {
                format!("ChunkRequest {}[{offset}..+{length}]", snapshot.position)
            }
            other => format!("{other:?}"),
        }
    }
}

/// Driver of one turn.
struct Tap<'t, 'a, 'io, P: Protocol> {
    observer: &'t mut Observer<'a, P>,
    io: &'t mut TurnIo<'io>,
}

impl<P: Protocol> Driver<Log<P>, AnyMachine> for Tap<'_, '_, '_, P> {
    type Request = Request;

    fn io(&mut self) -> &mut dyn Io {
        self.io
    }

    fn accept(
        &mut self,
        request: Request,
        _: Clock,
        _: &mut Replica<Log<P>, AnyMachine>,
    ) -> Option<Request> {
        Some(request)
    }

    fn answer(&mut self, ticket: Ticket, answer: Answer<'_, AnyMachine>) {
        self.io.answer(ticket, answer);
    }

    fn queue_snapshot_task(&mut self, task: SnapshotTask<AnySnapshot>) -> bool {
        self.io.outputs.push(Output::Snapshot(Box::new(task)));
        true
    }

    fn observe_effect(
        &mut self,
        effect: &Effect<Log<P>, AnyMachine>,
        replica: &Replica<Log<P>, AnyMachine>,
    ) {
        let Self { observer, io } = self;
        observer.take_commits(replica, io);
        match effect {
            Effect::Persist { mark, record } => {
                let (payload, protocol) = (encode(record).to_bytes(), observer.protocol);
                let generation = protocol.generation_of(record);
                if std::mem::replace(&mut observer.generation, generation) != generation {
                    io.outputs.push(Output::Entered(generation, *mark));
                }
                io.outputs.push(Output::Persist {
                    record: (
                        *mark,
                        fingerprint(mark.0, &payload),
                        protocol.remembered(record),
                    ),
                    bytes: payload.len() as u64,
                    rare: protocol.mark_record(
                        &mut observer.notes.borrow_mut(),
                        observer.id,
                        record,
                    ),
                });
                observer.written += 1;
                observer.take_commits(replica, io);
            }
            Effect::Send { to, parcel } => io.about = observer.about(*to, parcel, io.is_readable),
            Effect::Reply { .. } | Effect::Read { .. } => {
                io.take_applied(replica.machine());
                io.answering = Answering {
                    applied: replica.applied(),
                    differs_since: replica.describe().differs_since,
                    is_rewritten: replica.machine().is_rewritten(),
                    has_leader: replica.status().leader.is_some(),
                    next_expiry: replica.machine().wakeup(),
                };
            }
            _ => {}
        }
    }
}
