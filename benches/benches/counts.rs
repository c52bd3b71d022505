//! Instructions and allocations of 1,000 commits under valgrind, for each protocol. A commit has one
//! command of 256 B, or a batch of 64. `cargo xtask counts` runs it.
//!
//! Three members run the production engine and codec in one thread, and all three are counted.
//! Disks, sockets and the clock are left out, so each run has the same counts. The benchmark fails
//! if one is a twentieth above the figure that is recorded below, for Rust 1.100 on x86-64.
#![allow(
    missing_docs,
    unreachable_pub,
    unused_qualifications,
    reason = "gungraun's macros"
)]

use std::time::Duration;

use bytes::Bytes;
use gungraun::{
    Callgrind, Dhat, DhatMetric, EventKind, LibraryBenchmarkConfig, library_benchmark,
    library_benchmark_group, main,
};
use quorate_benches::cluster::{Tally, VOTERS};
use quorate_core::Protocol::{self, Paxos, PrimaryBackup, Raft};
use quorate_core::{
    ByteBudget, Decoder, Instant, Life, Mark, NodeId, PersistedState, Policy, ReplicatedLog,
    RoleKind, SenderInfo, StateMachine, Ticket, Timestamp,
};
use quorate_engine::{
    Answer, Driver, Engine, EngineConfig, Inputs, Io, Outgoing, Request, SnapshotTask, WriteKind,
};
use quorate_journal::JournalRecord;
use quorate_replica::{Clock, Replica, ReplicaConfig, ReplicaEnvelope, ReplicaMessage, Restored};
use quorate_switch::{SwitchableConfig, SwitchableLog, SwitchableMessage};

const COMMITS: u64 = 1000;
const COMMAND: Bytes = Bytes::from_static(&[7; 256]);
/// Time from one commit to the next, as on a fast disk.
const PACE: Duration = Duration::from_micros(400);
/// Servers derive their start number from the time, and every message carries it.
const LIFE: Life = Life(1_800_000_000_000_000);

struct Member {
    engine: Engine<SwitchableLog, Tally>,
    inputs: Inputs<SwitchableMessage, Tally>,
    wake_at: Option<Instant>,
    decode: Decoder<(ReplicaMessage<SwitchableMessage>, SenderInfo)>,
}

impl Member {
    fn new(protocol: Protocol, id: NodeId) -> Self {
        let policy = Policy {
            protocol,
            ..Policy::default()
        };
        let mut config = SwitchableConfig::new(policy, &VOTERS, id, LIFE);
        SwitchableLog::member_id(&mut config, id);
        let decode = SwitchableLog::message_decoder::<ReplicaEnvelope>(&config);
        let empty = PersistedState {
            records: &mut std::iter::empty(),
            durable: Mark::ZERO,
            snapshot: None,
            configuration: None,
        };
        let config = SwitchableLog::within(config, &ByteBudget::DEFAULT);
        let log = SwitchableLog::restore(config, Instant::ZERO, empty).expect("it is empty");
        let replica = Replica::new(
            ReplicaConfig::new(id, LIFE),
            log,
            Restored::empty(Tally::default()),
        );
        Self {
            engine: Engine::new(replica, Mark::ZERO, EngineConfig::new(ByteBudget::DEFAULT)),
            inputs: Inputs::default(),
            wake_at: None,
            decode,
        }
    }
}

/// Driver of all members, with the outputs of the last turn.
#[derive(Default)]
struct Outside {
    now: Instant,
    sent: Vec<(NodeId, Bytes)>,
    written: Option<Mark>,
    applied: u64,
}

impl Io for Outside {
    fn clock(&self) -> Clock {
        let wall = Timestamp(1_800_000_000_000 + self.now.as_nanos() / 1_000_000);
        Clock {
            now: self.now,
            wall,
        }
    }

    fn append(&mut self, records: &mut Vec<JournalRecord>) {
        self.written = self.sync_inline(records, Duration::ZERO);
    }

    fn sync_inline(&mut self, records: &mut Vec<JournalRecord>, _: Duration) -> Option<Mark> {
        records.drain(..).next_back().map(|last| last.mark)
    }

    fn reclaim(&mut self, _: Mark) {}

    fn send(&mut self, message: Outgoing<'_>) {
        self.sent.push((message.to, message.encode().to_bytes()));
    }
}

impl Driver<SwitchableLog, Tally> for Outside {
    type Request = Request;

    fn io(&mut self) -> &mut dyn Io {
        self
    }

    fn accept(
        &mut self,
        request: Request,
        _: Clock,
        _: &mut Replica<SwitchableLog, Tally>,
    ) -> Option<Request> {
        Some(request)
    }

    fn answer(&mut self, _: Ticket, answer: Answer<'_, Tally>) {
        self.applied += u64::from(matches!(answer, Answer::Applied { .. }));
    }

    fn queue_snapshot_task(&mut self, _: SnapshotTask<<Tally as StateMachine>::Snapshot>) -> bool {
        // Snapshots have a thread of their own, and are no part of a commit.
        true
    }
}

struct Members {
    all: Vec<Member>,
    outside: Outside,
}

impl Members {
    /// Starts the members, and runs them until they have a leader and their buffers have grown.
    fn new(protocol: Protocol) -> Self {
        let mut this = Self {
            all: VOTERS.map(|id| Member::new(protocol, id)).into(),
            outside: Outside::default(),
        };
        while this.outside.now.since(Instant::ZERO) < Duration::from_secs(2) {
            this.advance();
        }
        for _ in 0..16 {
            this.commit(64);
        }
        this
    }

    fn commit(&mut self, commands: u64) {
        let leads =
            |member: &&mut Member| member.engine.replica().status().role == RoleKind::Leader;
        let leader = self.all.iter_mut().find(leads).expect("there is a leader");
        let write = |number| Request::Write(Ticket(number), WriteKind::Plain, COMMAND);
        leader.inputs.requests.extend((0..commands).map(write));
        self.advance();
        assert_eq!(std::mem::take(&mut self.outside.applied), commands);
    }

    /// Lets [`PACE`] pass, and then turns the engines until all wait.
    fn advance(&mut self) {
        self.outside.now = self.outside.now + PACE;
        while (0..VOTERS.len())
            .filter(|index| self.turn_if_due(*index))
            .count()
            > 0
        {}
    }

    /// Turns an engine and delivers its messages. Returns `false` if it had nothing to do.
    fn turn_if_due(&mut self, index: usize) -> bool {
        let outside = &mut self.outside;
        let Member {
            engine,
            inputs,
            wake_at,
            ..
        } = &mut self.all[index];
        let accepting = engine.accepting(outside);
        if !engine.is_busy() && !inputs.has(accepting) && wake_at.is_none_or(|at| at > outside.now)
        {
            return false;
        }
        engine
            .turn(accepting, inputs, outside)
            .expect("no member ends");
        *wake_at = engine.wake_at();
        inputs.durable = outside.written.take();
        for (to, payload) in outside.sent.drain(..) {
            let Member { inputs, decode, .. } = &mut self.all[to.get() as usize - 1];
            let message = decode(payload).expect("a member has encoded it");
            let lane = if message.0.is_bulk() {
                &mut inputs.entries
            } else {
                &mut inputs.control
            };
            lane.push((VOTERS[index], message));
        }
        true
    }
}

/// Returns the limits for the recorded counts of one commit.
fn recorded(instructions: u64, allocations: u64) -> LibraryBenchmarkConfig {
    let limit = |count| count * COMMITS * 21 / 20;
    let mut config = LibraryBenchmarkConfig::default();
    config.tool(
        Callgrind::with_args(["--cache-sim=no"])
            .hard_limits([(EventKind::Ir, limit(instructions))]),
    );
    config.tool(
        Dhat::default()
            .format([DhatMetric::TotalBlocks])
            .hard_limits([(DhatMetric::TotalBlocks, limit(allocations))]),
    );
    config
}

#[library_benchmark]
#[bench::raft_alone(args = (Members::new(Raft), 1), config = recorded(69_667, 40))]
#[bench::raft_batch(args = (Members::new(Raft), 64), config = recorded(189_637, 41))]
#[bench::paxos_alone(args = (Members::new(Paxos), 1), config = recorded(74_112, 41))]
#[bench::paxos_batch(args = (Members::new(Paxos), 64), config = recorded(195_808, 44))]
#[bench::primary_alone(args = (Members::new(PrimaryBackup), 1), config = recorded(71_800, 40))]
#[bench::primary_batch(args = (Members::new(PrimaryBackup), 64), config = recorded(192_479, 45))]
fn commits(mut members: Members, commands: u64) -> Members {
    for _ in 0..COMMITS {
        members.commit(commands);
    }
    // Returned, so that their drop is not counted.
    members
}

library_benchmark_group!(name = engine, benchmarks = commits);
main!(library_benchmark_groups = engine);
