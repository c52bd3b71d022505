//! The cost of `COMPARED`: the rate of one log with and without it, for a small and a large state.
//!
//! The three copies run in this process and have no journal, so that no disk hides the cost.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use criterion::{Criterion, SamplingMode, Throughput, criterion_group, criterion_main};
use quorate_benches::cluster::{Nodes, Service, VOTERS, closed_count};
use quorate_benches::journal::directory;
use quorate_benches::workloads::Clusters;
use quorate_core::{ApplyContext, ClusterId, Durability, Policy, TypedStateMachine};
use quorate_node::{Host, HostConfig, LogConfig, Node};
use serde::{Deserialize, Serialize, Serializer};
use tokio::runtime::Runtime;

const TASKS: usize = 256;
const ROW_BYTES: usize = 100;

/// Total length of all commands, and rows that only make the state large.
#[derive(Clone, Serialize, Deserialize)]
struct Table<const COMPARED: bool> {
    sum: u64,
    rows: Rows,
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

async fn start<const COMPARED: bool>(
    dir: &std::path::Path,
    rows: usize,
) -> (Vec<Host>, Leader<COMPARED>) {
    let empty = Table::<COMPARED> {
        sum: 0,
        rows: vec!["x".repeat(ROW_BYTES); rows].into(),
    };
    let policy = Policy {
        durability: Durability::Memory,
        ..Policy::default()
    };
    let mut hosts = Vec::<Host>::new();
    let mut members = Vec::new();
    for id in VOTERS {
        let earlier = VOTERS.into_iter().zip(hosts.iter().map(Host::address));
        let config = HostConfig::new(ClusterId(7), id, dir.join(id.to_string())).peers(earlier);
        let host = Host::start(config).await.expect("a host starts");
        let empty = empty.clone();
        let log = LogConfig::with_policy(policy, &VOTERS, move || empty.clone());
        members.push(host.found("one", log).await.expect("a log opens"));
        hosts.push(host);
    }
    (hosts, Leader(Nodes::led(members).await.leader().clone()))
}

fn measure<const COMPARED: bool>(criterion: &mut Criterion, size: &str, rows: usize) {
    let runtime = Runtime::new().expect("a runtime starts");
    let dir = directory();
    let mut running = None;
    let mut group = criterion.benchmark_group(format!("checks/{size}"));
    // The time has to span several digests of a large state.
    group.sampling_mode(SamplingMode::Flat).sample_size(10);
    group.measurement_time(Duration::from_secs(30));
    group.throughput(Throughput::Elements(TASKS as u64));
    group.bench_function(if COMPARED { "on" } else { "off" }, |bencher| {
        let (_, leader) =
            running.get_or_insert_with(|| runtime.block_on(start::<COMPARED>(dir.path(), rows)));
        bencher.iter_custom(|iterations| {
            let commits = iterations * TASKS as u64;
            runtime.block_on(closed_count(leader, TASKS, Clusters::PAYLOAD, commits))
        });
    });
    group.finish();
    for host in running.iter().flat_map(|(hosts, _)| hosts) {
        runtime.block_on(host.stop());
    }
}

fn compare(criterion: &mut Criterion) {
    for (size, rows) in [("100 B", 1), ("100 MB", 1_000_000)] {
        measure::<false>(criterion, size, rows);
        measure::<true>(criterion, size, rows);
    }
}

criterion_group!(benches, compare);
criterion_main!(benches);
