//! Snapshot tasks that find no room in the queue, and snapshots that cannot be loaded or are not needed.

use std::time::Duration;

use bytes::Bytes;
use quorate_core::{
    Batch, ByteBudget, CommandId, Durability, Instant, MalformedSnapshot, Mark, NodeId, Position,
    SenderInfo, SnapshotMeta, Ticket, Timestamp,
};
use quorate_engine::{
    Answer, Driver, Engine, EngineConfig, Inputs, Io, Notice, Outgoing, RecoveryError, Request,
    SnapshotIo, SnapshotTask, SnapshotWorker, load_snapshot,
};
use quorate_journal::{JournalRecord, MemDisk, SnapshotError, SnapshotStore};
use quorate_raft::{Message, Raft, Term};
use quorate_replica::{Clock, Replica, ReplicaMessage, Restored};

use crate::{Member, Stateless, THREE};

const CONTENT: &[u8] = b"no state";

/// Driver without peers and clients, whose snapshot tasks are never done.
struct Queue {
    now: Instant,
    is_full: bool,
    /// Number of the tasks that it has taken or refused.
    offered: usize,
}

impl Io for Queue {
    fn clock(&self) -> Clock {
        Clock {
            now: self.now,
            wall: Timestamp::ZERO,
        }
    }

    fn append(&mut self, _: &mut Vec<JournalRecord>) {
        unreachable!("the records stay in memory");
    }

    fn reclaim(&mut self, _: Mark) {}

    fn send(&mut self, _: Outgoing<'_>) {}
}

impl Driver<Raft, Stateless> for Queue {
    type Request = Request;

    fn io(&mut self) -> &mut dyn Io {
        self
    }

    fn accept(
        &mut self,
        request: Request,
        _: Clock,
        _: &mut Replica<Raft, Stateless>,
    ) -> Option<Request> {
        Some(request)
    }

    fn answer(&mut self, _: Ticket, _: Answer<'_, Stateless>) {}

    fn queue_snapshot_task(&mut self, _: SnapshotTask<Option<Bytes>>) -> bool {
        self.offered += 1;
        !self.is_full
    }
}

struct Running {
    engine: Engine<Raft, Stateless>,
    inputs: Inputs<Message, Stateless>,
    queue: Queue,
}

impl Running {
    /// Runs member 1 with a full queue.
    fn new(voters: &[u64]) -> Self {
        let member = Member::new(1, voters).running.unwrap();
        let mut config = EngineConfig::new(ByteBudget::default());
        config.durability = Durability::Memory;
        Self {
            engine: Engine::new(member.replica, member.durable, config),
            inputs: Inputs::default(),
            queue: Queue {
                now: Instant::ZERO,
                is_full: true,
                offered: 0,
            },
        }
    }

    fn after(&mut self, millis: u64) {
        self.queue.now = self.queue.now + Duration::from_millis(millis);
        loop {
            let accepting = self.engine.accepting(&self.queue);
            self.engine
                .turn(accepting, &mut self.inputs, &mut self.queue)
                .unwrap();
            if !self.engine.is_busy() {
                return;
            }
        }
    }

    fn receive(&mut self, message: ReplicaMessage<Message>) {
        let lane = if message.is_bulk() {
            &mut self.inputs.entries
        } else {
            &mut self.inputs.control
        };
        lane.push((NodeId(2), (message, SenderInfo::default())));
        self.after(0);
    }

    /// Returns the number of tasks so far, and `true` if a snapshot is being fetched.
    fn progress(&self) -> (usize, bool) {
        (
            self.queue.offered,
            self.engine.replica().describe().fetch.is_some(),
        )
    }
}

/// Returns a snapshot whose checksum is right, but which holds no state.
fn malformed() -> SnapshotMeta {
    store_at(&empty_store(), 9, CONTENT)
}

#[test]
fn a_snapshot_that_finds_the_queue_full_is_taken_after_a_pause() {
    let mut member = Running::new(&[1]);
    member.after(1_000);
    member.engine.replica_mut().request_snapshot().unwrap();
    member.after(0);
    member.queue.is_full = false;
    member.after(0);
    assert_eq!(member.queue.offered, 1);
    member.after(10_000);
    assert_eq!(member.queue.offered, 2);
}

#[test]
fn a_fetch_that_finds_the_queue_full_is_given_up_until_the_next_offer() {
    let (mut member, snapshot, term) = (Running::new(&[1, 2]), malformed(), Term(1));
    let (commit, round) = (Position::ZERO, 0);
    member.receive(ReplicaMessage::Log(Message::Heartbeat {
        term,
        commit,
        round,
    }));
    let offer = || {
        ReplicaMessage::Log(Message::Snapshot {
            term,
            meta: snapshot,
            configured: None,
        })
    };
    member.receive(offer());
    assert_eq!(member.progress(), (1, false));

    member.queue.is_full = false;
    member.receive(offer());
    member
        .inputs
        .notices
        .push(Notice::Received { snapshot, upto: 0 });
    member.after(0);
    assert_eq!(member.progress(), (2, true));

    member.queue.is_full = true;
    let data = Some(Batch::one(CommandId::default(), CONTENT.into()));
    member.receive(ReplicaMessage::Chunk {
        snapshot,
        offset: 0,
        data,
    });
    assert_eq!(member.progress(), (3, false));
}

struct Loader;

impl SnapshotIo<MemDisk, Stateless> for Loader {
    fn load(
        &mut self,
        store: &SnapshotStore<MemDisk>,
        snapshot: SnapshotMeta,
    ) -> Result<Result<Restored<Stateless>, MalformedSnapshot>, SnapshotError> {
        load_snapshot(store, snapshot, Restored::read, |chunks| chunks)
    }
}

/// A disk error would lead to a repair, which would only fetch the same snapshot again.
#[test]
fn a_fetched_snapshot_that_is_malformed_ends_the_member_and_is_no_disk_error() {
    let mut worker = SnapshotWorker::new(empty_store());
    let mut execute = |task| worker.execute(task, &mut Loader);
    let (snapshot, offset, data) = (malformed(), 0, CONTENT.into());
    execute(SnapshotTask::Receive { snapshot }).unwrap();
    let written = execute(SnapshotTask::Write {
        snapshot,
        offset,
        data,
    });
    assert!(matches!(written, Ok(Some(Notice::Fetched(_)))));
    let failure = execute(SnapshotTask::Load { snapshot }).err().unwrap();
    assert!(
        matches!(failure.into(), RecoveryError::MalformedSnapshot(which, _) if which == snapshot)
    );
}

type Worker = SnapshotWorker<MemDisk, Stateless>;

fn empty_store() -> SnapshotStore<MemDisk> {
    Member::new(1, THREE).running.unwrap().snapshots
}

fn store_at(store: &SnapshotStore<MemDisk>, position: u64, content: &[u8]) -> SnapshotMeta {
    let mut writer = store.write(Position(position), Term(1).epoch()).unwrap();
    writer.write(content).unwrap();
    writer.finish().unwrap()
}

/// Lets the worker store a snapshot of its own state.
fn take(worker: &mut Worker, position: u64) -> SnapshotMeta {
    let task = SnapshotTask::Take {
        position: Position(position),
        epoch: Term(1).epoch(),
        image: Restored::empty(Stateless).into_new_cluster(),
        held: Vec::new(),
    };
    worker.execute(task, &mut Loader).unwrap();
    while worker.is_writing() {
        worker.write_on(1024, &mut Loader).unwrap();
    }
    worker.store().newest().unwrap()
}

/// Lets the worker receive a snapshot, which holds only entries if it continues a `base`.
fn fetch(
    worker: &mut Worker,
    position: u64,
    content: &[u8],
    base: Option<SnapshotMeta>,
) -> SnapshotMeta {
    let snapshot = store_at(&empty_store(), position, content);
    let receive = match base {
        Some(base) => SnapshotTask::ReceiveEntries { snapshot, base },
        None => SnapshotTask::Receive { snapshot },
    };
    worker.execute(receive, &mut Loader).unwrap();
    let write = SnapshotTask::Write {
        snapshot,
        offset: 0,
        data: Bytes::copy_from_slice(content),
    };
    match worker.execute(write, &mut Loader).unwrap() {
        Some(Notice::Fetched(stored)) => stored,
        _ => panic!("the snapshot at {position} was not stored"),
    }
}

/// Checks that fetches which the log has overtaken leave the snapshot that `begin_to_use` returns.
///
/// The worker starts with a snapshot at log index 5, which `begin_to_use` gets.
fn assert_stays(begin_to_use: impl Fn(&mut Worker, SnapshotMeta) -> SnapshotMeta) {
    // One fetch replaces a snapshot at its own log index, and two later ones an older snapshot.
    for distances in [&[0][..], &[1, 2]] {
        let store = empty_store();
        let found = store_at(&store, 5, b"own state");
        let mut worker = SnapshotWorker::new(store);
        let in_use = begin_to_use(&mut worker, found);
        let content = worker.store().read_chunk(&in_use, 0, 1024).unwrap();
        for distance in distances {
            fetch(&mut worker, in_use.position.0 + distance, CONTENT, None);
        }
        let read = worker.store().read_chunk(&in_use, 0, 1024);
        assert_eq!(read.unwrap(), content, "after {distances:?}");
    }
}

#[test]
fn overtaken_fetches_leave_the_snapshot_in_use_that_the_start_has_found() {
    assert_stays(|_, found| found);
}

#[test]
fn overtaken_fetches_leave_the_snapshot_in_use_that_the_member_has_taken() {
    assert_stays(|worker, _| {
        fetch(worker, 7, CONTENT, None);
        take(worker, 9)
    });
}

#[test]
fn overtaken_fetches_leave_the_snapshot_in_use_that_the_member_has_loaded() {
    let mut leader = SnapshotWorker::new(empty_store());
    let taken = take(&mut leader, 9);
    let state = leader.store().read_chunk(&taken, 0, 1024).unwrap();
    assert_stays(|worker, _| {
        let snapshot = fetch(worker, 9, &state, None);
        let loaded = worker.execute(SnapshotTask::Load { snapshot }, &mut Loader);
        assert!(matches!(loaded, Ok(Some(Notice::Loaded(_)))));
        snapshot
    });
}

#[test]
fn overtaken_fetches_leave_the_snapshot_in_use_that_holds_fetched_entries() {
    assert_stays(|worker, found| fetch(worker, 9, b"entries", Some(found)));
}
