//! Measures the latency of a durable commit for one client.
//!
//! It is compared with three members without a protocol, which only pass a command on, write it and sync it. A second
//! table compares the slowest commits of many clients with the slowest syncs of another file meanwhile, and further
//! ones show the effect of syncing small writes on the member's own thread. Rounds alternate.
//!
//! ```text
//! cargo run --release -p quorate-benches --example latency -- [rounds]
//! ```

use std::error::Error;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use quorate_benches::cluster::Apart;
use quorate_benches::comparison::{Comparison, Row, Unit};
use quorate_benches::journal::directory;
use quorate_benches::pauses::Pauses;
use quorate_benches::raw::{RawFile, RawRelay, RawTcp};
use quorate_benches::rounds::timed;
use quorate_load::manual::{publish, side_by_side};
use quorate_load::rounds::alternate;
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
    let relay = RawRelay::start(raw.path(), PAYLOAD)?;
    let relayed = |_| timed(|| relay.commit().expect("the disk writes"));
    let mut tcp = RawTcp::ping_pong(PAYLOAD)?;
    let raft = Apart::start::<Raft>(&homes[0], HERE);
    let paxos = Apart::start::<Paxos>(&homes[1], HERE);
    let threaded = Apart::start::<Raft>(&homes[2], Duration::ZERO);
    let mut operations: [(&str, Operation<'_>); 6] = [
        ("no protocol", &mut || (0..TIMES).map(relayed).collect()),
        ("fdatasync", &mut || {
            (0..TIMES).map(|_| sync(&mut file)).collect()
        }),
        ("round trip", &mut || round_trips(&mut tcp)),
        ("raft", &mut || raft.commits(1, PAYLOAD, TIMES)),
        ("paxos", &mut || paxos.commits(1, PAYLOAD, TIMES)),
        ("raft, sync by another thread", &mut || {
            threaded.commits(1, PAYLOAD, TIMES)
        }),
    ];
    let (took, pauses) =
        Pauses::during(|| alternate(rounds, &mut operations, |(_, operation)| operation()));
    let with_pauses = |mut rows: Vec<Row>, pauses| {
        // They count for the whole setting.
        rows[0].pauses = pauses;
        rows
    };
    let mut table = Comparison::default();
    for (share, unit) in [
        (50, Unit::Time("p50, µs")),
        (90, Unit::Time("p90, µs")),
        (99, Unit::Slowest("p99, µs")),
    ] {
        let figures = took
            .iter()
            .map(|all| all.iter().map(|it| at(it, share)).collect());
        let rows = Row::each(&operations.each_ref().map(|it| it.0), figures);
        table.push("1 client", unit, with_pauses(rows, pauses));
    }
    let (rows, pauses) = Pauses::during(|| slowest(rounds, &raft, raw.path()));
    let rows = with_pauses(rows?, pauses);
    table.push(format!("{MANY} clients"), Unit::Slowest("p99, µs"), rows);
    for clients in [1, 16, 64, 256] {
        let mut both = [&threaded, &raft];
        let rates = alternate(rounds, &mut both, |it| it.rate(clients, PAYLOAD, ROUND));
        let rows = Row::each(&["raft, sync by another thread", "raft"], rates);
        table.push(format!("{clients} clients"), Unit::Rate("commits/s"), rows);
    }
    print!("{table}");
    let alone: Vec<_> = table.settings().iter().take(3).collect();
    publish(
        "latency",
        &side_by_side(&alone, &["raft", "paxos"], &["no protocol"]),
    );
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
    let (commits, syncs) = both.into_iter().unzip();
    Ok(Row::each(
        &["an fdatasync meanwhile", "a commit"],
        [syncs, commits],
    ))
}

/// Writes and syncs a value. Returns the time that this took.
fn sync(file: &mut RawFile) -> Duration {
    timed(|| file.append(&[7; PAYLOAD]).expect("the disk writes"))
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
