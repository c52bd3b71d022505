//! Cost of a restart: reading a journal compared with reading a plain file, restoring a log, and writing and reading
//! snapshots.
//!
//! All data is in the page cache, so this measures the processor, not the disk.

mod suite;

use std::fs;
use std::time::Duration;

use bytes::Bytes;
use quorate_benches::comparison::Unit;
use quorate_benches::cores::Contender;
use quorate_benches::journal::{directory, fill, recover};
use quorate_benches::workloads::Workload;
use quorate_core::{
    BatchBuilder, ClusterId, CommandId, Epoch, Input, Instant, Mark, NodeId, Outbox, Output,
    PersistedState, Position, Ticket,
};
use quorate_journal::{FileDisk, SnapshotStore};
use quorate_paxos::Paxos;
use quorate_raft::Raft;

use self::suite::{BYTES, Suite};

const RECORD: usize = 64 << 10;

fn main() {
    let mut suite = Suite::new(Duration::from_secs(2));
    (suite.unit, suite.iterations_min) = (Unit::Rate("records/s"), 1);
    for count in [1_000, 10_000] {
        let both = vec![restore::<Raft>(count), restore::<Paxos>(count)];
        suite.compare("restore, records of 16 commands", &count.to_string(), both);
    }
    suite.unit = BYTES;
    for mebibytes in [16, 128] {
        let (bytes, dir) = (mebibytes << 20, directory());
        let (journal, plain) = (dir.path().join("journal"), dir.path().join("plain"));
        fill(&journal, mebibytes, RECORD);
        fs::write(&plain, vec![7; bytes as usize]).expect("the disk writes");
        let both = vec![
            Workload::repeat("read", bytes, || fs::read(&plain).expect("it is there")),
            Workload::repeat("journal", bytes, || recover(&journal)),
        ];
        suite.compare("recovery of a journal", &format!("{mebibytes} MiB"), both);
    }
    snapshots(&mut suite);
    suite.finish();
}

/// Returns the records of a single member that has written `writes` batches.
fn records<L: Contender>(writes: u64) -> Vec<(Mark, L::Record)> {
    let (mut log, mut outbox, mut now) = (restored::<L>(&[]), Outbox::new(), Instant::ZERO);
    let (mut records, mut proposed) = (Vec::new(), 0);
    while proposed < writes {
        let status = log.status();
        let input = if status.leader.is_some() {
            proposed += 1;
            let mut builder = BatchBuilder::new();
            (0..16).for_each(|_| builder.push(&[7; 256]));
            let batch = builder.finish(CommandId::default()).expect("commands");
            Input::Propose {
                ticket: Ticket(proposed),
                batch,
            }
        } else {
            now = log.deadline().unwrap_or(now).max(now);
            Input::Tick
        };
        log.step(now, input, &mut outbox);
        while !outbox.is_empty() {
            let mut last = None;
            for output in outbox.drain() {
                if let Output::Persist { mark, record } = output {
                    records.push((mark, record));
                    last = Some(mark);
                }
            }
            if let Some(upto) = last {
                log.step(now, Input::Durable { upto }, &mut outbox);
            }
        }
    }
    records
}

fn restored<L: Contender>(records: &[(Mark, L::Record)]) -> L {
    let id = NodeId(1);
    let memory = PersistedState {
        durable: records.last().map_or(Mark::ZERO, |(mark, _)| *mark),
        records: &mut records.iter().cloned(),
        snapshot: None,
        configuration: None,
    };
    L::restore(L::config(id, &[id]), Instant::ZERO, memory).expect("its own records")
}

fn restore<L: Contender + 'static>(count: u64) -> Workload<'static> {
    let records = records::<L>(count);
    Workload::repeat(L::NAME, count, move || {
        restored::<L>(&records).status().last
    })
}

fn snapshots(suite: &mut Suite) {
    const SIZE: u64 = 64 << 20;
    let dir = directory();
    let disk = FileDisk::open(dir.path()).expect("the directory is new");
    let (store, _) = SnapshotStore::open(disk, ClusterId(1), 1 << 20).expect("it is empty");
    let (chunk, mut position) = (Bytes::from(vec![7; 1 << 20]), Position::ZERO);
    let mut write = || {
        position = position.next();
        let writer = store.write(position, Epoch::default());
        let mut writer = writer.expect("a newer one");
        for _ in 0..SIZE >> 20 {
            writer.write(&chunk).expect("the disk writes");
        }
        writer.finish().expect("the disk syncs")
    };
    // A filter may select only the reading.
    write();
    let read = || {
        let chunks = store.read(&store.newest().expect("one is written"));
        let chunks = chunks.expect("it is there");
        chunks
            .map(|it| it.expect("it is sound").len())
            .sum::<usize>()
    };
    let both = vec![
        Workload::repeat("read", SIZE, read),
        Workload::repeat("written, synced, read back", SIZE, write),
    ];
    suite.compare("snapshot of 64 MiB", "", both);
}
