//! What a service does with its clients: lookups, watches, slow queries, leases and leadership.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use futures_core::Stream;
use quorate_core::{ApplyContext, NodeId, Position, ReadLevel, Timestamp, TypedStateMachine};
use quorate_node::{
    Client, ClientError, ClusterClient, ClusterConfig, FeedError, PortConfig, Queryable,
    TestCluster,
};
use quorate_transport::{LinkFault, TrafficDirection};
use serde::{Deserialize, Serialize};

use super::{Sum, add, eventually, soon, spec};

/// Lock that a command takes for so many milliseconds.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Lock {
    until: Option<Timestamp>,
    /// Number of the queries that this host has begun.
    #[serde(skip)]
    queries: Arc<AtomicU32>,
}

impl TypedStateMachine for Lock {
    type Command = Option<u64>;
    type Reply = ();

    fn apply(&mut self, at: ApplyContext, millis: Option<u64>) {
        self.until = millis
            .map(|millis| at.time.plus_millis(millis))
            .or(self.until);
    }

    fn advance(&mut self, time: Timestamp) {
        self.until.take_if(|until| *until <= time);
    }

    fn wakeup(&self) -> Option<Timestamp> {
        self.until
    }
}

impl Queryable for Lock {
    /// Milliseconds of work.
    type Query = u64;
    type Answer = bool;

    fn query(&self, millis: u64) -> bool {
        self.queries.fetch_add(1, Ordering::Relaxed);
        std::thread::sleep(Duration::from_millis(millis));
        self.until.is_some()
    }
}

fn machines(config: ClusterConfig) -> ClusterConfig {
    config
        .machine("numbers", Sum::default)
        .machine("lock", Lock::default)
}

fn counting(queries: &Arc<AtomicU32>) -> impl Fn(ClusterConfig) -> ClusterConfig + use<> {
    let lock = Lock {
        until: None,
        queries: Arc::clone(queries),
    };
    move |config| {
        let lock = lock.clone();
        config.machine("lock", move || lock.clone())
    }
}

pub(super) async fn create<S: Queryable>(cluster: &TestCluster, policy: &str) -> Client<S> {
    let log = cluster.host(1).create("a", spec(policy)).await.unwrap();
    soon(cluster.host(1).until_settled()).await.unwrap();
    log
}

pub(super) async fn connect(cluster: &TestCluster, id: u64) -> ClusterClient {
    ClusterClient::connect(cluster.host(id).client_address())
        .await
        .unwrap()
}

async fn next<S: Stream + Unpin>(stream: &mut S) -> Option<S::Item> {
    soon(poll_fn(|context| Pin::new(&mut *stream).poll_next(context))).await
}

pub(super) fn cut_off(cluster: &TestCluster, id: u64) {
    for other in (1..=4).map(NodeId) {
        for direction in [TrafficDirection::In, TrafficDirection::Out] {
            cluster
                .host(id)
                .faults()
                .set(other, direction, LinkFault::cut());
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_of_a_log_share_a_session_and_check_its_machine() {
    let cluster = TestCluster::start(1, machines).await.unwrap();
    let remote = connect(&cluster, 1).await;
    let kept = [
        create::<Sum>(&cluster, "raft").await,
        remote.log("a").await.unwrap(),
    ];
    let others = [
        cluster.host(1).log("a").await.unwrap(),
        remote.log("a").await.unwrap(),
    ];
    for (kept, other) in kept.iter().zip(others) {
        add(&other, 1).await;
        let session = format!("{other:?}");
        other.close().await.unwrap();
        add(kept, 1).await;
        assert_eq!(format!("{kept:?}"), session);
    }
    let wrong = [
        remote.log::<Lock>("a").await,
        remote.log_of_kind("a", "lock").await,
    ];
    assert!(
        wrong
            .iter()
            .all(|log| matches!(log, Err(ClientError::OtherMachine { .. })))
    );
    remote.log_of_kind::<Lock>("a", "numbers").await.unwrap();
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watch_yields_only_changes_also_an_expiry_and_streams_end_with_their_log() {
    let cluster = TestCluster::start(3, machines).await.unwrap();
    let lock = create::<Lock>(&cluster, "paxos").await;
    let remote = connect(&cluster, 2).await.log::<Lock>("a").await.unwrap();
    let mut watch = remote.watch(&0);
    assert!(!watch.next().await.unwrap().reply);
    let commands = [None, Some(3_600_000), Some(300)];
    lock.execute(&commands[0]).await.unwrap();
    assert!(
        tokio::time::timeout(Duration::from_millis(300), watch.next())
            .await
            .is_err()
    );
    for (command, is_held) in commands[1..].iter().zip([true, false]) {
        lock.execute(command).await.unwrap();
        assert_eq!(next(&mut watch).await.unwrap().unwrap().reply, is_held);
    }
    let mut feed = remote.feed(Position(1));
    for command in commands {
        assert_eq!(next(&mut feed).await.unwrap().unwrap().command, command);
    }
    cluster.host(1).drop("a").await.unwrap();
    assert_eq!(next(&mut watch).await, Some(Err(ClientError::Gone)));
    assert_eq!(
        next(&mut feed).await,
        Some(Err(FeedError::Client(ClientError::Gone)))
    );
    assert!(next(&mut watch).await.is_none() && next(&mut feed).await.is_none());
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_passes_more_waiting_feeds_than_a_connection_has_places() {
    let cluster = TestCluster::start(1, machines).await.unwrap();
    create::<Sum>(&cluster, "raft").await;
    let mut config = ClusterClient::config([cluster.host(1).client_address()]);
    // Each feed waits for 10 s, and the write has no time for that.
    config.timeouts.patience = Duration::from_secs(20);
    config.timeouts.deadline = Duration::from_secs(9);
    let log = ClusterClient::connect_with(config)
        .await
        .unwrap()
        .log::<Sum>("a")
        .await
        .unwrap();
    let mut feeds: Vec<_> = (0..2000).map(|_| log.feed(Position(999))).collect();
    for feed in &mut feeds {
        let context = &mut std::task::Context::from_waker(std::task::Waker::noop());
        assert!(Pin::new(feed).poll_next(context).is_pending());
    }
    for count in 1..=10 {
        assert_eq!(add(&log, 1).await, count);
    }
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn queries_that_outlast_the_patience_run_once_also_behind_each_other() {
    let queries = Arc::default();
    let cluster = TestCluster::start(3, counting(&queries)).await.unwrap();
    create::<Lock>(&cluster, "raft").await;
    let remote = connect(&cluster, 2).await.log::<Lock>("a").await.unwrap();
    tokio::try_join!(remote.query(&2500), remote.query(&2501)).unwrap();
    assert_eq!(queries.load(Ordering::Relaxed), 2);
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn reads_go_to_a_copy_that_has_come_near() {
    let queries = Arc::default();
    let mut cluster = TestCluster::start(3, machines).await.unwrap();
    create::<Lock>(&cluster, "raft").await;
    cluster.set_program(counting(&queries));
    let local = cluster
        .restart(4)
        .await
        .unwrap()
        .log::<Lock>("a")
        .await
        .unwrap();
    let remote = connect(&cluster, 4).await.log::<Lock>("a").await.unwrap();
    local.query(&0).await.unwrap();
    cluster.host(4).set_copies("a", 4).await.unwrap();
    for log in [local, remote] {
        eventually(async || {
            log.read(ReadLevel::Local, &0).await.unwrap();
            queries.swap(0, Ordering::Relaxed) > 0
        })
        .await;
    }
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn hosts_need_no_port_for_clients_and_prefer_the_newest_catalog() {
    let cluster = TestCluster::start(4, |config| {
        let mut port = PortConfig::default();
        port.connections_max = 0;
        machines(config).port(port)
    });
    let cluster = cluster.await.unwrap();
    let on_first = || spec("raft").hosts([NodeId(1)]);
    add(&cluster.host(4).create("a", on_first()).await.unwrap(), 5).await;
    // That cuts the links of the logs, and leaves those for calls.
    cut_off(&cluster, 4);
    cluster.host(1).drop("a").await.unwrap();
    add(&cluster.host(1).create("a", on_first()).await.unwrap(), 1).await;
    eventually(async || {
        let log = cluster.host(4).log::<Sum>("a").await.unwrap();
        log.query(&()).await.is_ok_and(|sum| sum.reply == 1)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lone_host_keeps_its_port_for_clients_over_a_restart() {
    let mut cluster = TestCluster::start(1, |config| {
        machines(config).client_address(super::free_address())
    })
    .await
    .unwrap();
    create::<Sum>(&cluster, "raft").await;
    let remote = connect(&cluster, 1).await.log("a").await.unwrap();
    cluster.set_program(machines);
    cluster.restart(1).await.unwrap();
    assert_eq!(add(&remote, 1).await, 1);
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_query_has_the_level_of_the_policy_and_the_health_notes_missing_leases() {
    let with_leases = |config| {
        machines(config)
            .leases(1000)
            .election_timeout(Duration::from_secs(4))
    };
    let mut cluster = TestCluster::start(3, with_leases).await.unwrap();
    create::<Sum>(&cluster, "raft/push/quorum/lease/fsync").await;
    eventually(async || cluster.host(1).health().await.to_string() == "ok").await;
    add(&cluster.host(1).log("a").await.unwrap(), 1).await;
    // Only a lease answers without links. The lead may still pass to the preferred host first.
    eventually(async || {
        let Some(leader) = cluster.host(1).health().await.logs[0].leader else {
            return false;
        };
        let log = cluster.host(leader.get()).log::<Sum>("a").await.unwrap();
        log.query(&()).await.unwrap();
        (1..=3).for_each(|id| cut_off(&cluster, id));
        let answer = tokio::time::timeout(Duration::from_secs(1), log.query(&())).await;
        (1..=3).for_each(|id| cluster.host(id).faults().clear_all());
        answer.is_ok_and(|answer| answer.unwrap().reply == 1)
    })
    .await;

    cluster.set_program(machines);
    cluster.restart(4).await.unwrap();
    eventually(async || {
        let notes = cluster.host(1).health().await.notes.concat();
        notes.contains("300ms and no leases on host 4") && notes.contains("set `leases` on host 4")
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_fence_rises_with_each_leader_across_a_move_and_a_cut() {
    async fn run(policy: &str) {
        let cluster = TestCluster::start(4, machines).await.unwrap();
        let host = cluster.host(1);
        host.create::<Sum>("a", spec(policy).hosts([1, 2, 3].map(NodeId)))
            .await
            .unwrap();
        let mut all = Vec::new();
        for id in 1..=4 {
            all.push(cluster.host(id).leadership("a").await.unwrap());
        }
        let first = *soon(all[0].wait_for(Option::is_some)).await.unwrap();
        host.move_to("a", &[4, 2, 3].map(NodeId)).await.unwrap();
        let second = *soon(all[3].wait_for(Option::is_some)).await.unwrap();
        soon(all[0].wait_for(Option::is_none)).await.unwrap();
        soon(host.until_settled()).await.unwrap();
        assert!(first < second, "{policy}");

        cut_off(&cluster, 4);
        eventually(async || all[1..3].iter().any(|fence| *fence.borrow() > second)).await;
        soon(all[3].wait_for(Option::is_none)).await.unwrap();
        host.drop("a").await.unwrap();
        assert!(soon(all[1].wait_for(|_| false)).await.is_err());
    }
    tokio::join!(run("raft"), run("paxos"), run("primary-backup"));
}
