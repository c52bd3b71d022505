//! The cost of the checks of a typed machine: of `COMPARED`, and of the hashes in stored values.
//!
//! - The rate of one log with and without them, for a small and a large state. The three copies run
//!   in this process. They sync, as by default, or have no journal, so that no disk hides the cost.
//! - The start of a single copy with a large state, with and without them.
//! - The entries that quiet logs get.

mod suite;

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::future::join_all;
use quorate_benches::cluster::{Nodes, Service, VOTERS, closed_count};
use quorate_benches::journal::directory;
use quorate_benches::workloads::{Clusters, Workload};
use quorate_core::{ApplyContext, ClusterId, Durability, NodeId, Policy, TypedStateMachine};
use quorate_load::manual::{publish, rounded, side_by_side};
use quorate_load::rounds::median;
use quorate_load::table;
use quorate_node::{Host, HostConfig, LogConfig, Node};
use serde::{Deserialize, Serialize, Serializer};
use tokio::runtime::Runtime;

use self::suite::Suite;

const TASKS: usize = 256;
const ROW_BYTES: usize = 100;
/// Number of rows in a state of 100 MB.
const MANY_ROWS: usize = 1_000_000;
const STARTS: usize = 9;
const QUIET_LOGS: usize = 1000;
const OPENED_AT_ONCE: usize = 25;
const QUIET_TIME: Duration = Duration::from_secs(30);

/// Total length of all commands, and rows that only make the state large.
#[derive(Clone, Serialize, Deserialize)]
struct Table<const COMPARED: bool> {
    sum: u64,
    rows: Rows,
}

impl<const COMPARED: bool> Table<COMPARED> {
    fn log(rows: usize, durability: Durability, voters: &[NodeId]) -> LogConfig<Self> {
        let empty = Self {
            sum: 0,
            rows: vec!["x".repeat(ROW_BYTES); rows].into(),
        };
        let policy = Policy {
            durability,
            ..Policy::default()
        };
        LogConfig::with_policy(policy, voters, move || empty.clone())
    }
}

/// Rows with a cheap clone, as the manual advises.
#[derive(Clone, Deserialize)]
#[serde(from = "Vec<String>")]
struct Rows(Arc<[String]>);

impl From<Vec<String>> for Rows {
    fn from(rows: Vec<String>) -> Self {
        Self(rows.into())
    }
}

impl Serialize for Rows {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.0[..].serialize(serializer)
    }
}

impl<const COMPARED: bool> TypedStateMachine for Table<COMPARED> {
    type Command = String;
    type Reply = u64;

    const COMPARED: bool = COMPARED;
    const IS_HASHED: bool = COMPARED;

    fn apply(&mut self, _: ApplyContext, text: String) -> u64 {
        self.sum += text.len() as u64;
        self.sum
    }
}

#[derive(Clone)]
struct Leader<const COMPARED: bool>(Node<Table<COMPARED>>);

impl<const COMPARED: bool> Service for Leader<COMPARED> {
    async fn commit(&self, command: Bytes) {
        let text = String::from_utf8(command.into()).expect("commands are ASCII");
        self.0.execute(&text).await.expect("the leader stays");
    }
}

async fn start_hosts(dir: &Path, ids: &[NodeId]) -> Vec<Host> {
    let mut hosts = Vec::<Host>::new();
    for &id in ids {
        let earlier = ids.iter().copied().zip(hosts.iter().map(Host::address));
        let config = HostConfig::new(ClusterId(7), id, dir.join(id.to_string())).peers(earlier);
        hosts.push(Host::start(config).await.expect("a host starts"));
    }
    hosts
}

/// Opens a log on all hosts, and returns its leader once that has applied a command.
async fn open<const COMPARED: bool>(
    hosts: &[Host],
    name: &str,
    log: impl Fn() -> LogConfig<Table<COMPARED>>,
) -> Leader<COMPARED> {
    let mut members = Vec::new();
    for host in hosts {
        members.push(host.found(name, log()).await.expect("a log opens"));
    }
    let leader = Leader(Nodes::led(members).await.leader().clone());
    leader.commit("first".into()).await;
    leader
}

async fn start<const COMPARED: bool>(
    dir: &Path,
    rows: usize,
    durability: Durability,
) -> (Vec<Host>, Leader<COMPARED>) {
    let hosts = start_hosts(dir, &VOTERS).await;
    let log = || Table::log(rows, durability, &VOTERS);
    let leader = open(&hosts, "one", log).await;
    (hosts, leader)
}

fn workload<'a, const COMPARED: bool>(
    runtime: &'a Runtime,
    leader: &'a Leader<COMPARED>,
) -> Workload<'a> {
    let name = if COMPARED { "checks" } else { "none" };
    Workload::new(name, TASKS as u64, move |iterations| {
        let commits = iterations * TASKS as u64;
        runtime.block_on(closed_count(leader, TASKS, Clusters::PAYLOAD, commits))
    })
}

fn measure_rates(runtime: &Runtime) {
    let mut suite = Suite::new(Duration::from_secs(2));
    suite.row_time = Duration::from_secs(30);
    let synced = Policy::default().durability;
    // A round has to span a digest and a snapshot of the state. A large snapshot goes on while the
    // other log has its turn, so those turns are long.
    for (storage, durability, size, rows, turn, turns) in [
        ("synced", synced, "100 B", 1, 100, 3),
        ("synced", synced, "100 MB", MANY_ROWS, 5000, 1),
        ("in memory", Durability::Memory, "100 B", 1, 100, 3),
        (
            "in memory",
            Durability::Memory,
            "100 MB",
            MANY_ROWS,
            5000,
            1,
        ),
    ] {
        suite.turn = Duration::from_millis(turn);
        suite.turns = turns;
        let dirs = [directory(), directory()];
        let (checked_hosts, checked) =
            runtime.block_on(start::<true>(dirs[0].path(), rows, durability));
        let (plain_hosts, plain) =
            runtime.block_on(start::<false>(dirs[1].path(), rows, durability));
        let workloads = vec![workload(runtime, &checked), workload(runtime, &plain)];
        suite.compare(storage, size, workloads);
        for host in checked_hosts.iter().chain(&plain_hosts) {
            runtime.block_on(host.stop());
        }
    }
    let table = suite.finish();
    let settings: Vec<_> = table.settings().iter().collect();
    publish("checks", &side_by_side(&settings, &["checks"], &["none"]));
}

/// Starts and stops a single copy. Returns the time until its first reply.
///
/// Only a copy that is founded uses `rows`. It takes a snapshot, which all later starts load.
async fn restart<const COMPARED: bool>(dir: &Path, rows: usize) -> Duration {
    let voters = &VOTERS[..1];
    let begun = Instant::now();
    let hosts = start_hosts(dir, voters).await;
    let log = || Table::<COMPARED>::log(rows, Policy::default().durability, voters);
    let leader = open(&hosts, "one", log).await;
    let time = begun.elapsed();
    if rows > 0 {
        leader.0.snapshot().await.expect("the disk has room");
    }
    hosts[0].stop().await;
    time
}

/// Returns the milliseconds of a start with a large state, with the checks and without them.
async fn times_of_starts() -> [f64; 2] {
    let dirs = [directory(), directory()];
    let mut times = [Vec::new(), Vec::new()];
    for rows in [MANY_ROWS].into_iter().chain([0; STARTS]) {
        times[0].push(restart::<true>(dirs[0].path(), rows).await.as_secs_f64());
        times[1].push(restart::<false>(dirs[1].path(), rows).await.as_secs_f64());
    }
    times.map(|times| 1000.0 * median(&times[1..]))
}

/// Gives each of many logs one command. Returns the number of entries that they get afterwards,
/// and that of the logs which are left out because an election has added one.
async fn entries_of_quiet_logs(dir: &Path) -> (u64, u64) {
    let hosts = start_hosts(dir, &VOTERS).await;
    let mut logs = Vec::new();
    let names: Vec<_> = (0..QUIET_LOGS).map(|number| number.to_string()).collect();
    // Each waits for an election.
    for names in names.chunks(OPENED_AT_ONCE) {
        let log = || Table::<true>::log(1, Policy::default().durability, &VOTERS);
        for Leader(node) in join_all(names.iter().map(|name| open(&hosts, name, log))).await {
            let status = node.status();
            let (written, epoch) = {
                let log = &status.borrow().log;
                (log.last, log.epoch)
            };
            logs.push((status, written, epoch));
        }
    }
    tokio::time::sleep(QUIET_TIME).await;
    let mut further = 0;
    let mut elected = 0;
    for (status, written, epoch) in logs {
        let log = &status.borrow().log;
        if log.epoch == epoch {
            further += log.last.get() - written.get();
        } else {
            elected += 1;
        }
    }
    for host in hosts {
        host.stop().await;
    }
    (further, elected)
}

fn main() {
    let runtime = Runtime::new().expect("a runtime starts");
    measure_rates(&runtime);
    let [checked, plain] = runtime.block_on(times_of_starts()).map(rounded);
    let (further, elected) = runtime.block_on(entries_of_quiet_logs(directory().path()));
    let mut table = table::Table::new(["", "checks", "none"]);
    table.row(["a start with 100 MB, ms", &checked, &plain]);
    let quiet = format!("entries of {QUIET_LOGS} quiet logs in {QUIET_TIME:?}");
    table.row([&quiet, &further.to_string(), ""]);
    table.row(["logs left out for an election", &elected.to_string(), ""]);
    println!("{table}");
    publish("checks-at-rest", &table);
}
