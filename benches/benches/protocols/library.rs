//! The ways into a log: `Node`, `Cluster` on the leader's host, `ClusterClient`, and `Cluster` with
//! many busy logs. All run Raft with fsync on three hosts in this process, with one typed machine.

use std::cell::OnceCell;
use std::net::TcpListener;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate::{Client, Cluster, ClusterClient, ClusterConfig, LogSpec, PortConfig, Queryable};
use quorate_benches::cluster::{Nodes, Service, VOTERS, closed_count};
use quorate_benches::journal::directory;
use quorate_benches::raw::calm;
use quorate_benches::workloads::{Clusters, Workload};
use quorate_core::{ApplyContext, ClusterId, Policy, TypedStateMachine};
use quorate_load::manual::{against_first, publish};
use quorate_node::{Host, HostConfig, LogConfig, Node};
use tempfile::TempDir;
use tokio::runtime::Runtime;
use tokio::task::JoinSet;

use crate::suite::Suite;

const NAMES: [&str; 4] = ["Node", "Cluster", "ClusterClient", "Cluster with 64 logs"];
const LOGS: usize = 64;
const TASKS: usize = 256;

/// Total length of all commands.
#[derive(Clone, Default, serde::Serialize, serde::Deserialize)]
struct Sum(u64);

impl TypedStateMachine for Sum {
    type Command = String;
    type Reply = u64;

    fn apply(&mut self, _: ApplyContext, text: String) -> u64 {
        self.0 += text.len() as u64;
        self.0
    }
}

impl Queryable for Sum {
    type Query = ();
    type Answer = u64;

    fn query(&self, (): ()) -> u64 {
        self.0
    }
}

#[derive(Clone)]
enum Way {
    Node(Node<Sum>),
    /// Each task stays with one of these logs.
    Clients(Arc<[Client<Sum>]>),
}

impl Service for Way {
    async fn commit(&self, command: Bytes) {
        let text = String::from_utf8(command.into()).expect("commands are ASCII");
        match self {
            Self::Node(node) => node.execute(&text).await.expect("the leader stays"),
            Self::Clients(logs) => logs[0].execute(&text).await.expect("the log serves"),
        };
    }

    fn for_client(&self, number: usize) -> Self {
        match self {
            Self::Node(_) => self.clone(),
            Self::Clients(logs) => Self::Clients([logs[number % logs.len()].clone()].into()),
        }
    }
}

struct Running {
    hosts: Vec<Host>,
    clusters: Vec<Cluster>,
    /// In the order of [`NAMES`].
    ways: [Way; 4],
    _dir: TempDir,
}

/// Measures the ways that criterion's filter selects, and adds them to the table.
pub(crate) fn compare(suite: &mut Suite) {
    let runtime = &Runtime::new().expect("a runtime starts");
    let running = &OnceCell::new();
    let workloads = NAMES.iter().enumerate().map(|(index, name)| {
        Workload::new(*name, TASKS as u64, move |iterations| {
            let way = &running.get_or_init(|| runtime.block_on(start())).ways[index];
            let commits = iterations * TASKS as u64;
            runtime.block_on(closed_count(way, TASKS, Clusters::PAYLOAD, commits))
        })
    });
    // A turn has to reach each of the logs often.
    suite.turn = Duration::from_millis(200);
    suite.row_time = Duration::from_secs(4);
    suite.compare("library", "256 tasks", workloads.collect());
    if let Some(running) = running.get() {
        if let Some(setting) = suite.table.settings().last() {
            publish("library", &against_first(setting));
        }
        for (host, cluster) in running.hosts.iter().zip(&running.clusters) {
            runtime.block_on(async { tokio::join!(host.stop(), cluster.shutdown()) });
        }
    }
}

async fn start() -> Running {
    let dir = directory();
    let (hosts, node) = start_hosts(&dir).await;
    let clusters = start_cluster(&dir).await;
    let creations = (0..LOGS).zip(clusters.iter().cloned().cycle());
    let creations = creations.map(|(number, host)| async move {
        let created = host.create(&number.to_string(), LogSpec::default()).await;
        created.expect("a log is created")
    });
    let many = creations.collect::<JoinSet<_>>().join_all().await;
    let health = clusters[0].until_settled().await.expect("the host runs");
    let leader = health.log("0").and_then(|log| log.leader);
    let leader = clusters.iter().find(|host| Some(host.id()) == leader);
    let near = leader.expect("the log has a leader").log("0").await;
    let client = ClusterClient::connect(clusters[0].client_address()).await;
    let far = client.expect("the host answers").log("0").await;
    calm(dir.path()).await;
    Running {
        hosts,
        clusters,
        ways: [
            Way::Node(node),
            Way::Clients([near.expect("the log exists")].into()),
            Way::Clients([far.expect("the log exists")].into()),
            Way::Clients(many.into()),
        ],
        _dir: dir,
    }
}

/// Starts three hosts with one log, and returns them with its leader.
async fn start_hosts(dir: &TempDir) -> (Vec<Host>, Node<Sum>) {
    let mut hosts = Vec::<Host>::new();
    let mut members = Vec::new();
    for id in VOTERS {
        let earlier = VOTERS.into_iter().zip(hosts.iter().map(Host::address));
        let config = HostConfig::new(ClusterId(7), id, dir.path().join(format!("host-{id}")));
        let host = Host::start(config.peers(earlier))
            .await
            .expect("a host starts");
        let log = LogConfig::with_policy(Policy::default(), &VOTERS, Sum::default);
        members.push(host.found("one", log).await.expect("a log opens"));
        hosts.push(host);
    }
    (hosts, Nodes::led(members).await.leader().clone())
}

async fn start_cluster(dir: &TempDir) -> Vec<Cluster> {
    let free = VOTERS.map(|id| {
        (
            id,
            TcpListener::bind("127.0.0.1:0").expect("a port is free"),
        )
    });
    let seeds = free.map(|(id, port)| (id, port.local_addr().expect("it is bound").to_string()));
    let mut port = PortConfig::default();
    // A fast host would measure the default limit instead.
    port.requests_per_second = u32::MAX;
    let mut clusters = Vec::new();
    for id in VOTERS {
        let config = ClusterConfig::new(id, dir.path().join(id.to_string()), seeds.clone())
            .port(port.clone())
            .machine("sum", Sum::default);
        clusters.push(Cluster::start(config).await.expect("a host starts"));
    }
    clusters
}
