//! Measures how much a snapshot delays the state machine.
//!
//! Commands are applied one after the other to a store of a million keys, in three ways that alternate: with no other work,
//! while another thread writes and reads back zeros, and while it does so with a snapshot of the store. The second shows the
//! effect of the disk load, and the difference to the third that of the snapshot.
//!
//! ```text
//! cargo run --release -p quorate-benches --features kv --example pause -- [keys] [rounds]
//! ```

use std::error::Error;
use std::thread;
use std::time::{Duration, Instant};

use bytes::Bytes;
use mimalloc::MiMalloc;
use quorate_benches::rounds::thread_time;
use quorate_core::{
    ApplyContext, ClusterId, Epoch, Position, SnapshotSource, StateMachine, Timestamp,
};
use quorate_journal::{FileDisk, SnapshotError, SnapshotStore};
use quorate_kv::store::{Expiry, KvSnapshot, Raw, SetCondition};
use quorate_kv::{Command, KvStore};
use quorate_load::Latency;
use quorate_load::comparison::{Comparison, Row, Unit};
use quorate_load::pauses::PauseWatch;
use quorate_load::rounds::median;

/// The server's allocator. With that of the C library, threads wait for each other.
#[global_allocator]
static ALLOCATOR: MiMalloc = MiMalloc;

/// Size of the chunks that the node requests from a snapshot.
const CHUNK_BYTES: usize = 256 << 10;
const VALUE_BYTES: usize = 100;
/// Goal for the additional delay that a snapshot causes.
const PAUSE_MAX: Duration = Duration::from_millis(10);

fn main() -> Result<(), Box<dyn Error>> {
    let mut numbers = std::env::args().skip(1).map(|text| text.parse());
    let keys: u64 = numbers.next().unwrap_or(Ok(1_000_000))?;
    let rounds: u64 = numbers.next().unwrap_or(Ok(10))?;
    let dir = tempfile::tempdir_in(".")?;
    let disk = FileDisk::open(dir.path())?;
    let (files, _) = SnapshotStore::open(disk, ClusterId(1), CHUNK_BYTES as u32)?;
    let mut bench = Bench::filled(keys);
    println!("{keys} keys with {VALUE_BYTES} bytes each, {rounds} rounds\n");
    let mut courses = Vec::new();
    let watch = PauseWatch::start();
    for round in 1..=rounds {
        let with = bench.beside(&files, 2 * round, |store| Source::Store(store.snapshot()))?;
        let bytes = files.newest().map_or(0, |newest| newest.bytes);
        let other = bench.beside(&files, 2 * round + 1, |_| Source::Nothing(bytes))?;
        let alone = bench.apply(|commands| commands < with.commands);
        courses.push([other, with, alone]);
    }
    let pauses = watch.stop();
    let each = |figure: fn(&Course) -> Duration| {
        let micros = |course| figure(course).as_secs_f64() * 1e6;
        [0, 1, 2].map(|way| {
            courses
                .iter()
                .map(|it| micros(&it[way]))
                .collect::<Vec<_>>()
        })
    };
    let (mut table, longest) = (Comparison::default(), each(|it| it.longest));
    let beyond = (median(&longest[1]) - median(&longest[0])).max(0.0);
    let beyond = Duration::from_secs_f64(beyond / 1e6);
    let p999 = each(|it| Duration::from_micros(it.latency.at(0.999).unwrap_or_default()));
    for (unit, figures) in [
        (Unit::Slowest("p99.9, µs"), p999),
        (Unit::Slowest("longest, µs"), longest),
        (Unit::Time("most processor time, µs"), each(|it| it.used)),
    ] {
        let mut rows = Row::each(&["other bytes", "its snapshot", "nothing"], figures);
        rows[0].pauses = pauses;
        table.push("a command beside", unit, rows);
    }
    let verdict = if !pauses.is_empty() {
        format!("gets no verdict, as {pauses}")
    } else if beyond <= PAUSE_MAX {
        "holds".to_owned()
    } else {
        "is missed".to_owned()
    };
    println!(
        "{table}\nits snapshot adds {beyond:.1?} to the longest: at most {PAUSE_MAX:?} {verdict}"
    );
    Ok(())
}

/// Data to write.
enum Source {
    Store(KvSnapshot),
    /// Zeros, as many as this number.
    Nothing(u64),
}

impl SnapshotSource for Source {
    fn next_chunk(&mut self, bytes_max: usize) -> Option<Bytes> {
        match self {
            Self::Store(snapshot) => snapshot.next_chunk(bytes_max),
            Self::Nothing(0) => None,
            Self::Nothing(left) => {
                let bytes = bytes_max.min(*left as usize);
                *left -= bytes as u64;
                Some(Bytes::from(vec![0; bytes]))
            }
        }
    }
}

/// Writes a snapshot, as the thread of a node does.
fn write(
    files: &SnapshotStore<FileDisk>,
    mut snapshot: Source,
    position: Position,
) -> Result<(), SnapshotError> {
    let mut writer = files.write(position, Epoch::default())?;
    while let Some(chunk) = snapshot.next_chunk(CHUNK_BYTES) {
        writer.write(&chunk)?;
    }
    writer.finish().map(drop)
}

struct Bench {
    store: KvStore,
    keys: u64,
    drawn: u64,
}

impl Bench {
    fn filled(keys: u64) -> Self {
        let mut bench = Self {
            store: KvStore::new(),
            keys,
            drawn: 1,
        };
        for key in 0..keys {
            bench.set(key);
        }
        bench
    }

    fn set(&mut self, key: u64) {
        let name = format!("key:{key}");
        let command = Command::Set {
            key: Raw(name.as_bytes()),
            value: Raw(&[7; VALUE_BYTES]),
            only: SetCondition::Always,
            expiry: Expiry::Never,
            get: false,
        };
        let at = ApplyContext {
            position: Position(1),
            time: Timestamp(1),
        };
        self.store.apply(at, &command.encode());
    }

    /// Sets random keys while a thread writes `source`.
    fn beside(
        &mut self,
        files: &SnapshotStore<FileDisk>,
        position: u64,
        source: impl Fn(&KvStore) -> Source,
    ) -> Result<Course, SnapshotError> {
        let (source, files) = (source(&self.store), files.clone());
        let writer = thread::spawn(move || write(&files, source, Position(position)));
        let course = self.apply(|commands| commands < 1000 || !writer.is_finished());
        writer.join().expect("the writer does not panic")?;
        Ok(course)
    }

    /// Sets random keys while `goes_on` returns `true`.
    fn apply(&mut self, mut goes_on: impl FnMut(u64) -> bool) -> Course {
        let mut course = Course::default();
        while goes_on(course.commands) {
            // Lehmer's multiplicative generator (1951) is random enough for the order of keys.
            self.drawn = self.drawn.wrapping_mul(0xda94_2042_e4dd_58b5);
            let key = (self.drawn >> 16) % self.keys;
            let (begun, used) = (Instant::now(), thread_time());
            self.set(key);
            let used = thread_time().saturating_sub(used);
            course.record(begun.elapsed(), used);
        }
        course
    }
}

/// Latencies of commands.
#[derive(Default)]
struct Course {
    commands: u64,
    latency: Latency,
    longest: Duration,
    /// Highest processor time of a command.
    used: Duration,
}

impl Course {
    fn record(&mut self, latency: Duration, used: Duration) {
        self.commands += 1;
        self.latency.record(latency);
        self.longest = self.longest.max(latency);
        self.used = self.used.max(used);
    }
}
