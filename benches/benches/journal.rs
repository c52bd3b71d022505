//! Journal, compared with a plain loop of `write` and `fdatasync` of equal batches on the same disk.

mod suite;

use std::sync::mpsc::channel;
use std::time::{Duration, Instant};

use quorate_benches::comparison::Unit;
use quorate_benches::journal::{Writer, directory};
use quorate_benches::raw::RawFile;
use quorate_benches::rounds::timed;
use quorate_benches::workloads::Workload;
use quorate_journal::{JournalEvent, JournalThread};

use self::suite::Suite;

const RECORD: usize = 256;
/// Bytes of a record's header in the journal.
const HEADER: usize = 48;
/// Numbers of records for each sync.
const BATCHES: [u64; 3] = [1, 16, 256];
/// File size. Equal to that of a segment, so that both use the disk alike.
const LENGTH: u64 = 64 << 20;
/// Syncs after which the journal prepares a segment, as its thread does while it is idle.
const TIDY_EVERY: u64 = 20;

fn main() {
    let (mut suite, dir) = (Suite::new(Duration::from_secs(1)), directory());
    suite.unit = Unit::Rate("records/s");
    let mut file = RawFile::create(&dir.path().join("raw"), LENGTH).expect("the disk writes");
    let mut writer = Writer::open(&dir.path().join("journal"), RECORD);
    for batch in BATCHES {
        // The data is created before the time starts, for both.
        let bytes = vec![7; (HEADER + RECORD).next_multiple_of(8) * batch as usize];
        let mut append = |_| timed(|| file.append(&bytes).expect("the disk writes"));
        let mut write = |sync: u64| {
            if sync.is_multiple_of(TIDY_EVERY) {
                writer.tidy();
            }
            let entries = writer.entries(batch);
            timed(|| writer.write(&entries))
        };
        let both = vec![
            Workload::new("raw", batch, |syncs| (0..syncs).map(&mut append).sum()),
            Workload::new("journal", batch, |syncs| (0..syncs).map(&mut write).sum()),
        ];
        let parameter = format!("{batch} a sync");
        suite.compare("journal fsync, 256 B records", &parameter, both);
    }
    suite.finish();
    group_commit();
}

/// Prints the rate of group commit: the journal's thread, with many records in flight.
fn group_commit() {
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
