//! Clients of a service: lookups, feeds and slow queries.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use futures_core::Stream;
use quorate::{Client, ClientError, ClusterClient, ClusterConfig, Queryable, TestCluster};
use quorate_core::{ApplyContext, Position, TypedStateMachine};
use serde::{Deserialize, Serialize};

use super::{Sum, add, soon, spec};

/// Machine whose queries block their thread.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Slow {
    /// Number of the queries that this host has begun.
    #[serde(skip)]
    queries: Arc<AtomicU32>,
}

impl TypedStateMachine for Slow {
    type Command = Option<u64>;
    type Reply = ();

    fn apply(&mut self, _: ApplyContext, _: Option<u64>) {}
}

impl Queryable for Slow {
    /// Milliseconds of work.
    type Query = u64;
    type Answer = ();

    fn query(&self, millis: u64) {
        self.queries.fetch_add(1, Ordering::Relaxed);
        std::thread::sleep(Duration::from_millis(millis));
    }
}

fn machines(config: ClusterConfig) -> ClusterConfig {
    config
        .machine("numbers", Sum::default)
        .machine("slow", Slow::default)
}

fn counting(queries: &Arc<AtomicU32>) -> impl Fn(ClusterConfig) -> ClusterConfig + use<> {
    let slow = Slow {
        queries: Arc::clone(queries),
    };
    move |config| {
        let slow = slow.clone();
        config.machine("slow", move || slow.clone())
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
        remote.log::<Slow>("a").await,
        remote.log_of_kind("a", "slow").await,
    ];
    assert!(
        wrong
            .iter()
            .all(|log| matches!(log, Err(ClientError::OtherMachine { .. })))
    );
    remote.log_of_kind::<Slow>("a", "numbers").await.unwrap();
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
#[ignore = "long: `cargo xtask long-tests` runs it"]
async fn queries_that_outlast_the_patience_run_once_also_behind_each_other() {
    let queries = Arc::default();
    let cluster = TestCluster::start(3, counting(&queries)).await.unwrap();
    create::<Slow>(&cluster, "raft").await;
    let remote = connect(&cluster, 2).await.log::<Slow>("a").await.unwrap();
    tokio::try_join!(remote.query(&2500), remote.query(&2501)).unwrap();
    assert_eq!(queries.load(Ordering::Relaxed), 2);
    cluster.shutdown().await;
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
