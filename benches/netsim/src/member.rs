//! One log on one host: the production engine, and the driver that collects its outputs.

use std::collections::VecDeque;

use bytes::Bytes;
use quorate_core::{
    ByteBudget, ClusterId, Instant, Life, MalformedSnapshot, Mark, NodeId, ReplicatedLog,
    RequestError, SenderInfo, SnapshotMeta, Ticket,
};
use quorate_engine::{
    Answer, Driver, Engine, EngineConfig, Inputs, Io, Notice, Outgoing, Request, SnapshotIo,
    SnapshotTask, SnapshotWorker, load_snapshot,
};
use quorate_journal::{
    CHUNK_BYTES, JournalConfig, JournalRecord, MemDisk, SnapshotError, SnapshotStore,
};
use quorate_replica::{Clock, Effect, Replica, ReplicaMessage, Restored};

use crate::machine::Writes;

/// Number of the first start. Servers derive it from the time, and every message carries it.
const FIRST_LIFE: Life = Life(1_800_000_000_000_000);

/// Engine of a log, with its journal and its snapshots in memory.
pub(crate) struct Member<L: ReplicatedLog> {
    engine: Engine<L, Writes>,
    pub(crate) inputs: Inputs<L::Message, Writes>,
    snapshots: SnapshotWorker<MemDisk, Writes>,
    storage: Storage<L::Record>,
}

/// Everything that a member keeps when its process is killed.
#[derive(Clone)]
pub(crate) struct Storage<R> {
    /// Start number of the process that uses it.
    pub(crate) life: Life,
    /// Records of the journal. They are not encoded, so they share their commands with the log.
    pub(crate) records: VecDeque<(Mark, R)>,
    /// Last record that was written.
    pub(crate) written: Mark,
    snapshots: MemDisk,
}

impl<R> Storage<R> {
    pub(crate) fn empty() -> Self {
        Self {
            life: FIRST_LIFE,
            records: VecDeque::new(),
            written: Mark::ZERO,
            snapshots: MemDisk::new(),
        }
    }

    fn open_snapshots(&self) -> SnapshotStore<MemDisk> {
        let opened = SnapshotStore::open(self.snapshots.clone(), ClusterId(1), CHUNK_BYTES);
        opened.expect("no disk fails").0
    }

    /// Returns the state of the newest snapshot, or an empty one.
    pub(crate) fn state(&self) -> Restored<Writes> {
        let store = self.open_snapshots();
        let Some(newest) = store.newest() else {
            return Restored::empty(Writes::default());
        };
        let loaded = Loader.load(&store, newest).expect("no disk fails");
        loaded.expect("the machine reads its own snapshots")
    }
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
    /// Starts a replica that has the default budget, and was restored from `storage`.
    pub(crate) fn new(replica: Replica<L, Writes>, storage: Storage<L::Record>) -> Self {
        let config = EngineConfig::new(ByteBudget::DEFAULT);
        Self {
            engine: Engine::new(replica, storage.written, config),
            inputs: Inputs::default(),
            snapshots: SnapshotWorker::new(storage.open_snapshots()),
            storage,
        }
    }

    /// Returns the storage as the next start of this member finds it.
    pub(crate) fn storage_for_restart(&self) -> Storage<L::Record> {
        Storage {
            life: Life(self.storage.life.0 + 1),
            ..self.storage.clone()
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
            storage: &mut self.storage,
        };
        loop {
            let accepting = self.engine.accepting(&driver);
            let turn = self.engine.turn(accepting, &mut self.inputs, &mut driver);
            turn.expect("no member stops or loses data");
            // The engine would go on after a panic, and the figures would hide it.
            assert_eq!(self.engine.replica().failed_command(), None);
            for task in driver.snapshot_tasks.drain(..) {
                execute(&mut self.snapshots, task, &mut self.inputs.notices);
            }
            if !self.engine.is_busy() && !self.inputs.has(self.engine.accepting(&driver)) {
                return driver.outputs;
            }
        }
    }
}

/// Does a task to its end, and adds its results to `notices`.
fn execute(
    worker: &mut SnapshotWorker<MemDisk, Writes>,
    task: SnapshotTask<Option<Bytes>>,
    notices: &mut Vec<Notice<Writes>>,
) {
    let mut step = worker.execute(task, &mut Loader);
    loop {
        notices.extend(step.expect("no disk fails"));
        if !worker.is_writing() {
            return;
        }
        step = worker.write_on(CHUNK_BYTES as usize, &mut Loader);
    }
}

/// Driver for one moment of virtual time.
struct Collector<'a, M, R> {
    clock: Clock,
    outputs: Vec<Output<M>>,
    /// Message that the engine is about to send. It travels as a value and is never decoded, so
    /// that all members share the bytes of a command.
    sending: Option<ReplicaMessage<M>>,
    snapshot_tasks: Vec<SnapshotTask<Option<Bytes>>>,
    storage: &'a mut Storage<R>,
}

impl<M, R> Io for Collector<'_, M, R> {
    fn clock(&self) -> Clock {
        self.clock
    }

    fn append(&mut self, records: &mut Vec<JournalRecord>) {
        let last = records.drain(..).next_back();
        self.outputs
            .extend(last.map(|last| Output::Written(last.mark)));
    }

    fn reclaim(&mut self, below: Mark) {
        let records = &mut self.storage.records;
        records.drain(..records.partition_point(|(mark, _)| *mark < below));
    }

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

impl<L: ReplicatedLog> Driver<L, Writes> for Collector<'_, L::Message, L::Record> {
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
        match effect {
            Effect::Send { parcel, .. } => self.sending = Some(parcel.clone()),
            Effect::Persist { mark, record } => {
                self.storage.records.push_back((*mark, record.clone()));
                self.storage.written = *mark;
            }
            _ => {}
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
