//! One log on one host: the production engine, and the driver that collects its outputs.

use bytes::Bytes;
use quorate_core::{
    ByteBudget, Clock, ClusterId, Effect, Instant, MalformedSnapshot, Mark, NodeId, Replica,
    ReplicaMessage, ReplicatedLog, RequestError, Restored, SenderInfo, SnapshotMeta, Ticket,
};
use quorate_host::engine::{
    Answer, Driver, Engine, EngineConfig, Inputs, Io, Outgoing, Request, SnapshotIo, SnapshotTask,
    SnapshotWorker, load_snapshot,
};
use quorate_journal::{
    CHUNK_BYTES, JournalConfig, JournalRecord, MemDisk, SnapshotError, SnapshotStore,
};

use crate::machine::Writes;

/// Engine of a log, with its snapshots in memory.
pub(crate) struct Member<L: ReplicatedLog> {
    engine: Engine<L, Writes>,
    pub(crate) inputs: Inputs<L::Message, Writes>,
    snapshots: SnapshotWorker<MemDisk, Writes>,
}

/// Work of a member for the links and the disk of its host.
#[allow(clippy::large_enum_variant, reason = "most outputs are messages")]
pub(crate) enum Output<M> {
    /// A message, and the size of its encoding in bytes.
    Message {
        to: NodeId,
        content: (ReplicaMessage<M>, SenderInfo),
        bytes: u64,
    },
    /// The answer to a write, or to any request that has failed.
    Reply(Ticket, Option<RequestError>),
    /// The answer to a read.
    Value(Ticket),
    /// Records up to this one wait for a sync.
    Written(Mark),
}

impl<L: ReplicatedLog> Member<L> {
    /// Starts a replica that has the default budget, on an empty disk.
    pub(crate) fn new(replica: Replica<L, Writes>) -> Self {
        let opened = SnapshotStore::open(MemDisk::new(), ClusterId(1), CHUNK_BYTES);
        Self {
            engine: Engine::new(replica, Mark::ZERO, EngineConfig::new(ByteBudget::DEFAULT)),
            inputs: Inputs::default(),
            snapshots: SnapshotWorker::new(opened.expect("the disk is empty").0),
        }
    }

    pub(crate) const fn replica(&self) -> &Replica<L, Writes> {
        self.engine.replica()
    }

    pub(crate) fn wake_at(&mut self) -> Option<Instant> {
        self.engine.wake_at()
    }

    /// Runs the engine until it waits. Processors and snapshots take no time.
    pub(crate) fn run(&mut self, clock: Clock) -> Vec<Output<L::Message>> {
        let mut driver = Collector {
            clock,
            outputs: Vec::new(),
            sending: None,
            snapshot_tasks: Vec::new(),
        };
        loop {
            let accepting = self.engine.accepting(&driver);
            let turn = self.engine.turn(accepting, &mut self.inputs, &mut driver);
            turn.expect("no member stops or loses data");
            // The engine would go on after a panic, and the figures would hide it.
            assert_eq!(self.replica().failed_command(), None);
            for task in driver.snapshot_tasks.drain(..) {
                self.execute(task);
            }
            if !self.engine.is_busy() && !self.inputs.has(self.engine.accepting(&driver)) {
                return driver.outputs;
            }
        }
    }

    fn execute(&mut self, task: SnapshotTask<Option<Bytes>>) {
        let mut step = self.snapshots.execute(task, &mut Loader);
        loop {
            self.inputs.notices.extend(step.expect("no disk fails"));
            if !self.snapshots.is_writing() {
                return;
            }
            step = self.snapshots.write_on(CHUNK_BYTES as usize, &mut Loader);
        }
    }
}

/// Driver for one moment of virtual time.
struct Collector<M> {
    clock: Clock,
    outputs: Vec<Output<M>>,
    /// Message that the engine is about to send. It travels as a value and is never decoded, so
    /// that all members share the bytes of a command.
    sending: Option<ReplicaMessage<M>>,
    snapshot_tasks: Vec<SnapshotTask<Option<Bytes>>>,
}

impl<M> Io for Collector<M> {
    fn clock(&self) -> Clock {
        self.clock
    }

    fn append(&mut self, records: &mut Vec<JournalRecord>) {
        let last = records.drain(..).next_back();
        self.outputs
            .extend(last.map(|last| Output::Written(last.mark)));
    }

    fn reclaim(&mut self, _: Mark) {}

    fn spare_bytes(&self) -> Option<u64> {
        // The size of a segment determines the disk reserve, which limits the commands under way.
        Some(JournalConfig::default().segment_bytes)
    }

    fn send(&mut self, outgoing: Outgoing<'_>) {
        let message = self.sending.take().expect("its effect was observed");
        self.outputs.push(Output::Message {
            to: outgoing.to,
            bytes: outgoing.encode().len() as u64,
            content: (message, outgoing.info),
        });
    }
}

impl<L: ReplicatedLog> Driver<L, Writes> for Collector<L::Message> {
    type Request = Request;

    fn io(&mut self) -> &mut dyn Io {
        self
    }

    fn accept(
        &mut self,
        request: Request,
        _: Clock,
        _: &mut Replica<L, Writes>,
    ) -> Option<Request> {
        Some(request)
    }

    fn answer(&mut self, ticket: Ticket, answer: Answer<'_, Writes>) {
        self.outputs.push(match answer {
            Answer::Read { .. } => Output::Value(ticket),
            Answer::Failed(error) | Answer::Unstorable(error) => Output::Reply(ticket, Some(error)),
            _ => Output::Reply(ticket, None),
        });
    }

    fn queue_snapshot_task(&mut self, task: SnapshotTask<Option<Bytes>>) -> bool {
        self.snapshot_tasks.push(task);
        true
    }

    fn observe_effect(&mut self, effect: &Effect<L, Writes>, _: &Replica<L, Writes>) {
        if let Effect::Send { parcel, .. } = effect {
            self.sending = Some(parcel.clone());
        }
    }
}

struct Loader;

impl SnapshotIo<MemDisk, Writes> for Loader {
    fn load(
        &mut self,
        store: &SnapshotStore<MemDisk>,
        snapshot: SnapshotMeta,
    ) -> Result<Result<Restored<Writes>, MalformedSnapshot>, SnapshotError> {
        load_snapshot(store, snapshot, Restored::read, |chunks| chunks)
    }
}
