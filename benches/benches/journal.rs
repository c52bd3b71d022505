//! Journal, compared with a plain loop of `write` and `fdatasync` of equal batches on the same disk.
//!
//! It first prints the ratio of both, from alternating rounds, and then criterion's results.

use std::sync::mpsc::channel;
use std::time::{Duration, Instant};

use criterion::{BenchmarkId, Criterion, Throughput, criterion_group, criterion_main};
use quorate_benches::journal::{Writer, directory};
use quorate_benches::raw::RawFile;
use quorate_journal::{JournalEvent, JournalThread};
use quorate_load::rounds::{Ratio, alternate, median};

const RECORD: usize = 256;
/// Bytes of a record's header in the journal.
const HEADER: usize = 48;
/// Numbers of records for each sync.
const BATCHES: [u64; 3] = [1, 16, 256];
/// File size. Equal to that of a segment, so that both use the disk alike.
const LENGTH: u64 = 64 << 20;
/// Syncs in an alternating round.
const SYNCS: u64 = 20;

/// Subject of the measurement.
enum Kind {
    Raw(RawFile),
    Journal(Box<Writer>),
}

impl Kind {
    const fn name(&self) -> &'static str {
        match self {
            Self::Raw(_) => "raw",
            Self::Journal(_) => "journal",
        }
    }

    /// Writes and syncs `syncs` batches, one after the other. Returns the total time.
    fn write(&mut self, batch: u64, syncs: u64) -> Duration {
        let bytes = vec![7; (HEADER + RECORD).next_multiple_of(8) * batch as usize];
        let mut took = Duration::ZERO;
        for sync in 0..syncs {
            if let (Self::Journal(writer), 0) = (&mut *self, sync % SYNCS) {
                writer.tidy();
            }
            // The data is created before the time starts, for both.
            let entries = match self {
                Self::Raw(_) => Vec::new(),
                Self::Journal(writer) => writer.entries(batch),
            };
            let begun = Instant::now();
            match self {
                Self::Raw(file) => file.append(&bytes).expect("the disk writes"),
                Self::Journal(writer) => writer.write(&entries),
            }
            took += begun.elapsed();
        }
        took
    }
}

fn syncs(criterion: &mut Criterion) {
    let dir = directory();
    let raw = RawFile::create(&dir.path().join("raw"), LENGTH).expect("the disk writes");
    let journal = Writer::open(&dir.path().join("journal"), RECORD);
    let mut kinds = [Kind::Raw(raw), Kind::Journal(Box::new(journal))];
    for batch in BATCHES {
        let rates = alternate(60, &mut kinds, |kind| {
            (batch * SYNCS) as f64 / kind.write(batch, SYNCS).as_secs_f64()
        });
        let [raw, own] = [median(&rates[0]), median(&rates[1])];
        let ratio = Ratio::of(&rates[1], &rates[0]).describe_rates();
        println!("journal / raw, {batch} a sync: {own:.0} / {raw:.0} records/s, {ratio}");
    }
    let mut group = criterion.benchmark_group("journal fsync, 256 B records");
    for batch in BATCHES {
        group.throughput(Throughput::Elements(batch));
        for kind in &mut kinds {
            let id = BenchmarkId::new(kind.name(), format!("{batch} a sync"));
            group.bench_function(id, |bencher| {
                bencher.iter_custom(|syncs| kind.write(batch, syncs));
            });
        }
    }
}

/// Prints the rate of group commit: the journal's thread, with many records in flight.
fn group_commit(_: &mut Criterion) {
    const IN_FLIGHT: u64 = 256;
    const LAST: u64 = 50_000;
    let dir = directory();
    let mut writer = Writer::open(dir.path(), RECORD);
    writer.tidy();
    let mut entries = writer.entries(LAST).into_iter();
    let (send, events) = channel();
    let thread = JournalThread::spawn(writer.into_journal(), move |event| drop(send.send(event)));
    let thread = thread.expect("a thread starts");
    let (begun, mut given, mut durable) = (Instant::now(), 0, 0);
    while durable < LAST {
        let more = entries
            .by_ref()
            .take((durable + IN_FLIGHT - given) as usize);
        thread.append(more).expect("the thread runs");
        given = durable + IN_FLIGHT;
        match events.recv().expect("the thread runs") {
            JournalEvent::Durable(mark) => durable = mark.0,
            JournalEvent::Room(_) => {}
            JournalEvent::Failed(error) => panic!("{error}"),
        }
    }
    let rate = LAST as f64 / begun.elapsed().as_secs_f64();
    thread.stop().expect("the disk syncs");
    println!("group commit, {IN_FLIGHT} in flight: {rate:.0} records/s");
}

criterion_group! {
    name = benches;
    config = Criterion::default()
        .sample_size(10)
        .warm_up_time(Duration::from_millis(300))
        .measurement_time(Duration::from_secs(1));
    targets = syncs, group_commit
}
criterion_main!(benches);
