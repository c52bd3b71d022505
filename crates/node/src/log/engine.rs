//! The engine behind a trait object. This is all of a node that is compiled for each protocol.

use std::sync::Arc;
use std::task::Context;

use quorate_core::{
    Configuration, Instant, Life, Mark, NodeId, Position, ReplicatedLog, StateMachine,
};
use quorate_engine::{
    Accepting, Admission, CopyStatus, End, Engine, EngineConfig, Inputs, LoadedState,
    RecoveryError, Shares, Store, View,
};
use quorate_journal::{Journal, SnapshotStore};
use quorate_replica::StateNote;
use quorate_transport::Lane;

use crate::error::StopReason;
use crate::log::inputs::Queues;
use crate::log::io::LogIo;
use crate::log::machines::Machines;
use crate::log::outputs::Outputs;
use crate::log::parts::{LastReserve, LogParts};
use crate::log::peer_inbox::{Inbox, PeerInboxReceiver, peer_inbox};
use crate::log::request::Request;
use crate::log::status::{NodeStatus, StatusPublisher};
use crate::runtime::any_disk::AnyDisk;
use crate::runtime::{clock, lane_limits};

/// Weight of the entries that are stored behind a complete snapshot, in percent of its length,
/// before the next one is complete.
///
/// With more, complete snapshots are rarer, and a start takes longer.
const ENTRIES_PERCENT: u64 = 100;
/// Memory of a record beside the weight of its batch, in bytes: the head of its message, the batch
/// itself, and its places in the log, the next snapshot and the shared journal.
const RECORD_OVERHEAD: u64 = 320;

/// Engine of a log with its queue of messages, whatever its protocol is.
pub(crate) trait AnyEngine<S: StateMachine>: Send {
    /// Takes the inputs that have arrived, does one iteration, and publishes the status.
    fn turn(
        &mut self,
        queues: &mut Queues<S>,
        outputs: &mut Outputs<S>,
        publisher: &mut StatusPublisher,
    ) -> Result<Wait, StopReason>;

    /// Returns `true` if messages wait. Otherwise the task is woken when one arrives.
    fn poll_messages(&mut self, accepting: Accepting, context: &Context<'_>) -> bool;

    fn first_status(&self, io: &LogIo) -> NodeStatus;

    /// Calls [`Engine::stop`].
    fn stop(&mut self, keeps_machine: bool);

    /// Holds the state back until another member has confirmed it.
    fn await_confirmation(&mut self);

    /// Ends the engine. Returns its machine, if that has the state of the newest snapshot.
    fn into_machine(self: Box<Self>) -> Option<(S, StateNote)>;

    /// Fails the pending requests, and takes no further messages.
    fn close(&mut self, outputs: &mut Outputs<S>);
}

/// Conditions for the next iteration.
#[derive(Clone, Copy)]
pub(crate) struct Wait {
    pub(crate) is_busy: bool,
    pub(crate) accepting: Accepting,
    /// `false` if the end of a sync need not cause a turn.
    pub(crate) awaits_sync: bool,
    pub(crate) deadline: Option<Instant>,
    /// Further deadline, once a request waits that is not accepted yet.
    pub(crate) end_of_hold: Option<Instant>,
    /// Number of pending commands and reads.
    pub(crate) open: usize,
}

/// Function that creates the config of a protocol, from the id of the member and its start number.
pub(crate) type MakeLog<L> = dyn Fn(NodeId, Life) -> <L as ReplicatedLog>::Config + Send + Sync;

type Recover<S> = dyn Fn(Store<AnyDisk>, LoadedState<AnyDisk, S>, &LogParts) -> Recovery<S>
    + Send
    + Sync
    + 'static;

type Recovery<S> = Result<Recovered<S>, RecoveryError>;

/// Protocol and state machine of a log.
pub(crate) struct Program<S: StateMachine> {
    pub(crate) machines: Arc<dyn Machines<S>>,
    /// Restores the log. Blocks until everything is read.
    pub(crate) recover: Box<Recover<S>>,
    /// [`ReplicatedLog::CAN_BE_REPAIRED`] of the protocol.
    pub(crate) can_be_repaired: bool,
}

/// Member that has recovered, and is not connected yet.
pub(crate) struct Recovered<S: StateMachine> {
    pub(crate) engine: Box<dyn AnyEngine<S>>,
    pub(crate) inbox: Arc<dyn Inbox>,
    pub(crate) admission: Admission<AnyDisk>,
    pub(crate) view: View,
    pub(crate) configuration: Configuration,
    /// `true` if that is from the log, and not from the config.
    pub(crate) is_configured: bool,
    pub(crate) journal: Option<Journal<AnyDisk>>,
    pub(crate) durable: Mark,
    pub(crate) snapshots: SnapshotStore<AnyDisk>,
}

impl<S: StateMachine> Program<S> {
    pub(crate) fn new<L: ReplicatedLog + Send + 'static>(
        log: Box<MakeLog<L>>,
        machines: Arc<dyn Machines<S>>,
    ) -> Self {
        let may_be_slow = machines.may_be_slow();
        let recover = move |store, state, parts: &LogParts| {
            recover::<L, S>(&log, store, state, parts, may_be_slow)
        };
        Self {
            machines,
            recover: Box::new(recover),
            can_be_repaired: L::CAN_BE_REPAIRED,
        }
    }
}

fn recover<L: ReplicatedLog + Send + 'static, S: StateMachine>(
    log: &MakeLog<L>,
    store: Store<AnyDisk>,
    state: LoadedState<AnyDisk, S>,
    parts: &LogParts,
    may_be_slow: bool,
) -> Recovery<S> {
    let (config, budget) = (&parts.config, parts.config.replica.budget);
    let log = L::within(log(config.id, store.life()), &lane_limits::log(config));
    let decode = L::message_decoder::<quorate_replica::ReplicaEnvelope>(&log);
    let mut replica_config = config.replica.clone();
    if let Some(bandwidth) = &parts.bandwidth {
        let limit = &mut replica_config.snapshot_bytes_per_second;
        *limit = bandwidth.further_limit(*limit);
    }
    let member = store.recover::<L, S>(log, replica_config, state, parts.clocks.now())?;
    let mut replica = member.replica;
    replica.store_entries(ENTRIES_PERCENT);
    let mut engine = EngineConfig::new(budget);
    (engine.limits, engine.shares) = (config.pace, parts.shares);
    engine.has_host = parts.shares == Shares::MemoryAndConnections;
    engine.leads_first = parts.leads_first;
    // All who watch the logs of a `Cluster` do so through their handles. The catalog is always watched.
    engine.saves_turns = parts.reserve == LastReserve::Leaves;
    engine.may_be_slow = may_be_slow;
    engine.record_overhead = RECORD_OVERHEAD;
    engine.durability = config.journal.durability;
    let (inbox, peers) = peer_inbox(
        &lane_limits::control(&budget),
        &lane_limits::bulk(&budget),
        decode,
    );
    Ok(Recovered {
        inbox,
        admission: member.admission,
        view: View::of(&replica),
        configuration: replica.configuration().clone(),
        is_configured: replica.status().configured > Position::ZERO,
        journal: member.journal,
        durable: member.durable,
        snapshots: member.snapshots,
        engine: Box::new(TypedEngine {
            engine: Engine::new(replica, member.durable, engine),
            inputs: Inputs::default(),
            peers,
        }),
    })
}

struct TypedEngine<L: ReplicatedLog, S: StateMachine> {
    engine: Engine<L, S>,
    /// Its buffers keep their capacity.
    inputs: Inputs<L::Message, S, Request<S>>,
    peers: PeerInboxReceiver<L::Message>,
}

impl<L: ReplicatedLog + Send, S: StateMachine> TypedEngine<L, S> {
    /// Tells the admission, the operator and the handles what an iteration has changed.
    fn publish(&mut self, io: &mut LogIo, publisher: &mut StatusPublisher) {
        while let Some(difference) = self.engine.next_clock_difference() {
            clock::report(difference);
        }
        let (replica, now) = (self.engine.replica(), self.engine.now());
        let is_same = !io.members.take_news();
        io.verifier.0.follow(
            |view| is_same && view.has_status_of(replica),
            || View::of(replica),
        );
        io.follow_participation(replica.participation(), || replica.log().status().last);
        io.follow_health(now, || replica.health(now));
        if let Some(trip) = replica.log().too_far() {
            io.warn_of_short_timeout(trip, replica.is_host_overloaded());
        }
        publisher.publish_burst(replica.burst_bytes());
        publisher.publish(&mut |published| {
            self.describe(io, published);
            io.stages.note(&published.copy);
        });
        io.after_turn(replica.snapshot());
    }

    fn describe(&self, io: &LogIo, published: &mut NodeStatus) {
        io.describe(published);
        let copy = &mut published.copy;
        self.engine.describe(copy);
        copy.journal = self.engine.journal(io);
        copy.is_journal_behind = copy.journal.bytes_under_way > self.engine.config().budget.journal;
        copy.counters.messages_malformed = self.peers.malformed();
    }
}

impl<L: ReplicatedLog + Send, S: StateMachine> AnyEngine<S> for TypedEngine<L, S> {
    fn turn(
        &mut self,
        queues: &mut Queues<S>,
        outputs: &mut Outputs<S>,
        publisher: &mut StatusPublisher,
    ) -> Result<Wait, StopReason> {
        let (engine, inputs) = (&mut self.engine, &mut self.inputs);
        let accepting = engine.accepting(&outputs.io);
        let (notices, requests) = (&mut inputs.notices, &mut inputs.requests);
        inputs.durable = queues.take(accepting, notices, requests, &mut outputs.io)?;
        self.peers.take(Lane::Control, &mut inputs.control);
        if accepting.entries {
            self.peers.take(Lane::Bulk, &mut inputs.entries);
        }
        outputs.io.stages.begin();
        engine.note_surroundings(publisher.memory_room.get(), publisher.is_watched());
        let turned = engine.turn(accepting, inputs, outputs);
        if let Err(end) = &turned
            && !matches!(end, End::Stopped)
        {
            publisher.publish(&mut |published| self.describe(&outputs.io, published));
            return Err(outputs.io.on_end(end));
        }
        outputs.after_turn(engine.replica());
        if turned.is_ok()
            && let Some(halted) = engine.replica().halted_between_commands()
        {
            return Err(outputs.io.on_end(&End::Halted(halted)));
        }
        self.publish(&mut outputs.io, publisher);
        turned.map_err(|_| StopReason::Asked)?;
        let (commands, _, reads) = self.engine.replica().open();
        let (deadline, end_of_hold) = self.engine.wake_at_and_end_of_hold();
        Ok(Wait {
            is_busy: self.engine.is_busy(),
            accepting: self.engine.accepting(&outputs.io),
            awaits_sync: self.engine.awaits_sync(&outputs.io),
            deadline,
            end_of_hold,
            open: commands + reads,
        })
    }

    fn poll_messages(&mut self, accepting: Accepting, context: &Context<'_>) -> bool {
        self.peers.poll_arrived(Lane::Control, context)
            || (accepting.entries && self.peers.poll_arrived(Lane::Bulk, context))
    }

    fn first_status(&self, io: &LogIo) -> NodeStatus {
        let copy = CopyStatus::new(self.engine.replica().status());
        let mut first = NodeStatus::new(copy, Arc::clone(io.members.configuration()));
        self.describe(io, &mut first);
        // `describe` fills only the record, from which the public fields come.
        NodeStatus::new(first.copy, first.configuration)
    }

    fn stop(&mut self, keeps_machine: bool) {
        if keeps_machine {
            self.engine.keep_machine();
        }
        self.engine.stop();
    }

    fn await_confirmation(&mut self) {
        self.engine.replica_mut().await_confirmation();
    }

    fn into_machine(self: Box<Self>) -> Option<(S, StateNote)> {
        let replica = self.engine.into_replica();
        let note = replica.state_note()?;
        Some((replica.into_machine(), note))
    }

    fn close(&mut self, outputs: &mut Outputs<S>) {
        self.engine.fail_pending(outputs);
        // Nobody may wait for room in it.
        self.peers.close();
    }
}
