//! Measures the latency of a durable commit for one client.
//!
//! It is compared with the lower limit of any cluster: one `fdatasync` of an allocated file and one round trip over
//! loopback. A second table compares the slowest commits of many clients with the slowest syncs of another file meanwhile, and further
//! ones show the effect of syncing small writes on the member's own thread. Rounds alternate.
//!
//! Three members on one disk sync at the same time and slow each other down. An extra row shows the same for three plain
//! files.
//!
//! ```text
//! cargo run --release -p quorate-benches --example latency -- [rounds]
//! ```

use std::error::Error;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread;
use std::time::{Duration, Instant};

use quorate_benches::cluster::Apart;
use quorate_benches::comparison::{Comparison, Row, Unit};
use quorate_benches::journal::directory;
use quorate_benches::raw::{RawFile, RawTcp};
use quorate_load::rounds::{Ratio, alternate, median};
use quorate_load::table::Table;
use quorate_paxos::Paxos;
use quorate_raft::Raft;

const PAYLOAD: usize = 256;
/// Commits, syncs or round trips in a round.
const TIMES: usize = 100;
/// Clients whose slowest commits are measured, and the pause between two syncs beside them.
const MANY: usize = 64;
const SYNC_EVERY: Duration = Duration::from_millis(2);
/// Rounds that compare the slowest commits. Each is as long as all those of one client together.
const SLOWEST_ROUNDS: usize = 5;
/// Length of a round with many clients.
const ROUND: Duration = Duration::from_millis(100);
/// Limit for inline syncs. It is longer than any sync, so the member always syncs on its own thread.
const HERE: Duration = Duration::from_secs(1);

/// An operation that returns its latencies in one round.
type Operation<'a> = &'a mut dyn FnMut() -> Vec<Duration>;

fn main() -> Result<(), Box<dyn Error>> {
    let rounds: usize = std::env::args()
        .nth(1)
        .map_or(Ok(20), |text| text.parse())?;
    let homes = [(); 3].map(|()| directory());
    let raw = directory();
    let mut file = RawFile::create(&raw.path().join("raw"), 64 << 20)?;
    let mut three = Three::create(raw.path())?;
    let mut tcp = RawTcp::ping_pong(PAYLOAD)?;
    let raft = Apart::start::<Raft>(&homes[0], HERE);
    let paxos = Apart::start::<Paxos>(&homes[1], HERE);
    let threaded = Apart::start::<Raft>(&homes[2], Duration::ZERO);
    let mut operations: [(&str, Operation<'_>); 6] = [
        ("fdatasync", &mut || {
            (0..TIMES).map(|_| sync(&mut file)).collect()
        }),
        ("fdatasync of three files at once", &mut || three.syncs()),
        ("round trip", &mut || round_trips(&mut tcp)),
        ("raft", &mut || raft.commits(1, PAYLOAD, TIMES)),
        ("paxos", &mut || paxos.commits(1, PAYLOAD, TIMES)),
        ("raft, sync by another thread", &mut || {
            threaded.commits(1, PAYLOAD, TIMES)
        }),
    ];
    let took = alternate(rounds, &mut operations, |(_, operation)| operation());
    let medians = |place: usize| {
        took[place]
            .iter()
            .map(|round| at(round, 50))
            .collect::<Vec<_>>()
    };
    let with_trip = |place| {
        let pairs = medians(place).into_iter().zip(medians(2));
        pairs.map(|(sync, trip)| sync + trip).collect::<Vec<_>>()
    };
    println!(
        "with three files at once the limit is {:.0} µs",
        median(&with_trip(1))
    );
    let mut table = Table::new([
        "",
        "p50, µs",
        "p90, µs",
        "p99, µs",
        "p50 / (fdatasync + round trip)",
    ]);
    for (place, (name, _)) in operations.iter().enumerate() {
        let all = took[place].concat();
        let [half, most, worst] = [50, 90, 99].map(|share| format!("{:.0}", at(&all, share)));
        let ratio = Ratio::of(&medians(place), &with_trip(0)).to_string();
        table.row([*name, &half, &most, &worst, &ratio]);
    }
    println!("{table}");
    let mut table = Comparison::default();
    let rows = slowest(rounds, &raft, raw.path())?;
    table.push(format!("{MANY} clients"), Unit::Time("p99, µs"), rows);
    for clients in [1, 16, 64, 256] {
        let rows = rates(rounds, clients, [&threaded, &raft]);
        table.push(format!("{clients} clients"), Unit::Rate("commits/s"), rows);
    }
    print!("{table}");
    for cluster in [raft, paxos, threaded] {
        cluster.stop();
    }
    Ok(())
}

/// Compares the slowest commits of many clients with the slowest syncs of another file at the same time.
fn slowest(rounds: usize, raft: &Apart, dir: &Path) -> Result<Vec<Row>, Box<dyn Error>> {
    let file = RawFile::create(&dir.join("beside"), 64 << 20)?;
    let round = |file: &mut RawFile| {
        let done = AtomicBool::new(false);
        thread::scope(|scope| {
            let beside = scope.spawn(|| {
                let mut took = vec![sync(file)];
                while !done.load(Ordering::Relaxed) {
                    thread::sleep(SYNC_EVERY);
                    took.push(sync(file));
                }
                took
            });
            let commits = raft.commits(MANY, PAYLOAD, rounds * TIMES);
            done.store(true, Ordering::Relaxed);
            let syncs = beside.join().expect("the disk writes");
            (at(&commits, 99), at(&syncs, 99))
        })
    };
    let both = alternate(SLOWEST_ROUNDS, &mut [file], round).concat();
    let (commits, syncs): (Vec<_>, Vec<_>) = both.into_iter().unzip();
    let syncs = Row::new("an fdatasync meanwhile", syncs);
    Ok(vec![syncs, Row::new("a commit", commits)])
}

/// Compares the throughput of clients without and with inline syncs.
fn rates(rounds: usize, clients: usize, mut both: [&Apart; 2]) -> Vec<Row> {
    let rates = alternate(rounds, &mut both, |it| it.rate(clients, PAYLOAD, ROUND));
    let rows = ["raft, sync by another thread", "raft"]
        .into_iter()
        .zip(rates);
    rows.map(|(name, rounds)| Row::new(name, rounds)).collect()
}

/// Writes and syncs a value. Returns the time that this took.
fn sync(file: &mut RawFile) -> Duration {
    let begun = Instant::now();
    file.append(&[7; PAYLOAD]).expect("the disk writes");
    begun.elapsed()
}

fn round_trips(tcp: &mut RawTcp) -> Vec<Duration> {
    let mut one = || tcp.ask(1).expect("loopback works");
    (0..TIMES).map(|_| one()).collect()
}

/// Returns a percentile in microseconds.
fn at(times: &[Duration], share: usize) -> f64 {
    let mut times = times.to_vec();
    times.sort_unstable();
    times[(times.len() - 1) * share / 100].as_secs_f64() * 1e6
}

/// Three files, each written and synced by its own thread at the same time.
struct Three {
    threads: Vec<(Sender<()>, Receiver<Duration>)>,
}

impl Three {
    fn create(dir: &Path) -> Result<Self, Box<dyn Error>> {
        let thread = |place: usize| {
            let mut file = RawFile::create(&dir.join(place.to_string()), 16 << 20)?;
            let (go, told) = channel::<()>();
            let (tell, took) = channel();
            // The thread ends when the channels are closed.
            thread::spawn(move || {
                for () in told {
                    if tell.send(sync(&mut file)).is_err() {
                        return;
                    }
                }
            });
            Ok((go, took))
        };
        let threads: Result<_, std::io::Error> = (0..3).map(thread).collect();
        Ok(Self { threads: threads? })
    }

    fn syncs(&mut self) -> Vec<Duration> {
        let mut all = Vec::with_capacity(3 * TIMES);
        for _ in 0..TIMES {
            for (go, _) in &self.threads {
                go.send(()).expect("the thread lives");
            }
            let took = self.threads.iter().map(|(_, took)| took.recv());
            all.extend(took.map(|took| took.expect("the thread lives")));
        }
        all
    }
}
