//! Clients whose futures are dropped or not polled, or that outlive their runtime.

use std::pin::Pin;

use futures_util::FutureExt;
use quorate::{Client, QueryView, Queryable, TestCluster};
use quorate_core::{ApplyContext, Position, ReadLevel, TypedStateMachine};
use serde::{Deserialize, Serialize};
use tokio::runtime::{Builder, Runtime};
use tokio::task::unconstrained;

use super::clients::{connect, create};
use super::{Sum, add, eventually, soon};

/// Returns a cluster, and clients of its one log on host 1 and outside.
async fn start(hosts: u64, policy: &str) -> (TestCluster, [Client<Sum>; 2]) {
    let cluster = TestCluster::start(hosts, |config| config.machine("sum", Sum::default));
    let cluster = cluster.await.unwrap();
    let local = create(&cluster, policy).await;
    let remote = connect(&cluster, hosts).await.log("a").await.unwrap();
    (cluster, [local, remote])
}

/// Polls a future once, and returns it unless it is done.
fn paused<F: Future>(future: F) -> Option<Pin<Box<F>>> {
    let mut future = Box::pin(future);
    unconstrained(&mut future)
        .now_or_never()
        .is_none()
        .then_some(future)
}

/// Repeats a call, and drops each of its futures after one poll.
async fn impatiently<T>(mut call: impl AsyncFnMut() -> T) -> T {
    let mut output = None;
    eventually(async || {
        output = call().now_or_never();
        output.is_some()
    })
    .await;
    output.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: `cargo xtask long-tests` runs it"]
async fn paused_commands_stop_no_other_caller_and_are_applied_once() {
    let (cluster, logs) = start(1, "raft").await;
    for log in logs {
        let before = add(&log, 0).await;
        // They fill the window of the session, and the queue of the connection.
        let commands: Vec<_> = (0..1100).filter_map(|_| paused(add(&log, 1))).collect();
        add(&log, 1).await;
        futures_util::future::join_all(commands).await;
        assert_eq!(add(&log, 0).await, before + 1101);
    }
    cluster.shutdown().await;
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct WithViews(u8);

impl TypedStateMachine for WithViews {
    type Command = u8;
    type Reply = ();

    fn apply(&mut self, _: ApplyContext, _: u8) {}
}

impl Queryable for WithViews {
    type Query = ();
    type Answer = ();

    fn query(&self, (): ()) {}

    fn query_view(&self, (): &()) -> Option<QueryView<(), ()>> {
        Some(Box::new(drop))
    }
}

#[tokio::test]
async fn paused_reads_keep_no_view_no_export_and_no_place_in_a_queue() {
    let cluster = TestCluster::start(1, |config| config.machine("views", WithViews::default));
    let cluster = cluster.await.unwrap();
    let log = create::<WithViews>(&cluster, "raft").await;
    let host = cluster.host(1);
    let mut queries: Vec<_> = (0..50).filter_map(|_| paused(log.query(&()))).collect();
    log.query(&()).await.unwrap();
    // Those that have found no free view now wait for one.
    queries.retain_mut(|query| query.now_or_never().is_none());
    log.query(&()).await.unwrap();

    let _state = paused(log.state(ReadLevel::Local));
    log.state(ReadLevel::Local).await.unwrap();

    let mut checks: Vec<_> = (0..200).filter_map(|_| paused(host.ready())).collect();
    soon(host.health()).await;
    checks.retain_mut(|check| check.now_or_never().is_none());
    eventually(async || host.ready().await.is_ok()).await;
}

#[tokio::test]
async fn feeds_and_watches_answer_callers_who_never_wait() {
    let (cluster, logs) = start(1, "raft").await;
    add(&logs[0], 7).await;
    for log in logs {
        let mut feed = log.feed(Position(1));
        assert_eq!(
            impatiently(async || feed.next().await)
                .await
                .unwrap()
                .command,
            7
        );
        let mut watch = log.watch(&());
        assert_eq!(
            impatiently(async || watch.next().await)
                .await
                .unwrap()
                .reply,
            7
        );
    }
    cluster.shutdown().await;
}

#[test]
fn a_client_works_while_its_first_runtime_stands_still_and_after_that_has_ended() {
    let hosts = Runtime::new().unwrap();
    let (cluster, _) = hosts.block_on(start(1, "raft"));
    for mut builder in [Builder::new_current_thread(), Builder::new_multi_thread()] {
        let first = builder.enable_all().build().unwrap();
        let log: Client<Sum> =
            first.block_on(async { connect(&cluster, 1).await.log("a").await.unwrap() });
        let mut watch = log.watch(&());
        let before = first.block_on(watch.next()).unwrap();
        first.block_on(async { drop(paused(add(&log, 0))) });
        let position = hosts.block_on(log.execute(&0)).unwrap().position;
        let mut feed = log.feed(position.next());
        first.block_on(async { drop((paused(watch.next()), paused(feed.next()))) });
        let mut fence = first.block_on(cluster.host(1).leadership("a")).unwrap();
        drop(first);
        builder.build().unwrap().block_on(soon(async {
            assert_eq!(add(&log, 1).await, before.reply + 1);
            assert_eq!(watch.next().await.unwrap().reply, before.reply + 1);
            assert_eq!(feed.next().await.unwrap().command, 1);
            fence.wait_for(Option::is_some).await.unwrap();
            assert!(fence.has_changed().is_ok());
        }));
    }
    hosts.block_on(cluster.shutdown());
}
