//! Clients of a service: lookups, watches, leases and leadership.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use futures_util::{FutureExt, Stream};
use quorate::{ClientError, ClusterClient, FeedError, PortConfig};
use quorate_core::{Position, Timestamp};
use quorate_transport::{LinkFault, TrafficDirection};

use super::*;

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
    type Query = ();
    type Answer = bool;

    fn query(&self, (): ()) -> bool {
        self.queries.fetch_add(1, Ordering::Relaxed);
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

async fn create<S: Queryable>(hosts: &Hosts, policy: &str) -> Client<S> {
    let log = hosts[1].create("a", spec(policy)).await.unwrap();
    soon(hosts[1].until_settled()).await.unwrap();
    log
}

async fn connect(hosts: &Hosts, id: u64) -> ClusterClient {
    ClusterClient::connect(hosts[id].client_address())
        .await
        .unwrap()
}

async fn next<S: Stream + Unpin>(stream: &mut S) -> Option<S::Item> {
    soon(poll_fn(|context| Pin::new(&mut *stream).poll_next(context))).await
}

fn cut_off(hosts: &Hosts, id: u64) {
    for other in (1..=4).map(NodeId) {
        for direction in [TrafficDirection::In, TrafficDirection::Out] {
            hosts[id].faults().set(other, direction, LinkFault::cut());
        }
    }
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_watch_yields_only_changes_also_an_expiry_and_streams_end_with_their_log() {
    run(async || {
        let hosts = Hosts::start_program(3, machines).await;
        let lock = create::<Lock>(&hosts, "paxos").await;
        let remote = connect(&hosts, 2).await.log::<Lock>("a").await.unwrap();
        let mut watch = remote.watch(&());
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
        hosts[1].drop("a").await.unwrap();
        assert_eq!(next(&mut watch).await, Some(Err(ClientError::Gone)));
        assert_eq!(
            next(&mut feed).await,
            Some(Err(FeedError::Client(ClientError::Gone)))
        );
        assert!(next(&mut watch).await.is_none() && next(&mut feed).await.is_none());
        hosts.stop().await;
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn reads_go_to_a_copy_that_has_come_near() {
    run(async || {
        let queries = Arc::default();
        let mut hosts = Hosts::start_program(3, machines).await;
        create::<Lock>(&hosts, "raft").await;
        hosts.set_program(counting(&queries));
        let local = hosts.restart(4).await.log::<Lock>("a").await.unwrap();
        let remote = connect(&hosts, 4).await.log::<Lock>("a").await.unwrap();
        local.query(&()).await.unwrap();
        hosts[4].set_copies("a", 4).await.unwrap();
        for log in [local, remote] {
            eventually(async || {
                log.read(ReadLevel::Local, &()).await.unwrap();
                queries.swap(0, Ordering::Relaxed) > 0
            })
            .await;
        }
        hosts.stop().await;
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn hosts_need_no_port_for_clients_and_prefer_the_newest_catalog() {
    run(async || {
        let hosts = Hosts::start_program(4, |config| {
            let mut port = PortConfig::default();
            port.connections_max = 0;
            machines(config).port(port)
        });
        let hosts = hosts.await;
        let on_first = || spec("raft").hosts([NodeId(1)]);
        add(&hosts[4].create("a", on_first()).await.unwrap(), 5).await;
        // That cuts the links of the logs, and leaves those for calls.
        cut_off(&hosts, 4);
        hosts[1].drop("a").await.unwrap();
        add(&hosts[1].create("a", on_first()).await.unwrap(), 1).await;
        eventually(async || {
            let log = hosts[4].log::<Sum>("a").await.unwrap();
            log.query(&()).await.is_ok_and(|sum| sum.reply == 1)
        })
        .await;
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_query_has_the_level_of_the_policy_and_the_health_notes_missing_leases() {
    run(async || {
        let with_leases = |config| {
            machines(config)
                .leases(1000)
                .election_timeout(Duration::from_secs(4))
        };
        let mut hosts = Hosts::start_program(3, with_leases).await;
        create::<Sum>(&hosts, "raft/push/quorum/lease/fsync").await;
        eventually(async || hosts[1].health().await.to_string() == "ok").await;
        add(&hosts[1].log("a").await.unwrap(), 1).await;
        // Only a lease answers without links. The lead may still pass to the preferred host first.
        eventually(async || {
            let Some(leader) = hosts[1].health().await.logs[0].leader else {
                return false;
            };
            let log = hosts[leader.get()].log::<Sum>("a").await.unwrap();
            log.query(&()).await.unwrap();
            (1..=3).for_each(|id| cut_off(&hosts, id));
            let answer = tokio::time::timeout(Duration::from_secs(1), log.query(&())).await;
            (1..=3).for_each(|id| hosts[id].faults().clear_all());
            answer.is_ok_and(|answer| answer.unwrap().reply == 1)
        })
        .await;

        hosts.set_program(machines);
        hosts.restart(4).await;
        eventually(async || {
            let notes = hosts[1].health().await.notes.concat();
            notes.contains("300ms and no leases on host 4")
                && notes.contains("set `leases` on host 4")
        })
        .await;
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn the_fence_rises_with_each_leader_across_a_move_and_a_cut() {
    run(async || {
        async fn check(policy: &str) {
            let hosts = Hosts::start_program(4, machines).await;
            let host = &hosts[1];
            host.create::<Sum>("a", spec(policy).hosts([1, 2, 3].map(NodeId)))
                .await
                .unwrap();
            let mut all = Vec::new();
            for id in 1..=4 {
                all.push(hosts[id].leadership("a").await.unwrap());
            }
            let first = *soon(all[0].wait_for(Option::is_some)).await.unwrap();
            host.move_to("a", &[4, 2, 3].map(NodeId)).await.unwrap();
            let second = *soon(all[3].wait_for(Option::is_some)).await.unwrap();
            soon(all[0].wait_for(Option::is_none)).await.unwrap();
            soon(host.until_settled()).await.unwrap();
            assert!(first < second, "{policy}");

            cut_off(&hosts, 4);
            eventually(async || all[1..3].iter().any(|fence| *fence.borrow() > second)).await;
            soon(all[3].wait_for(Option::is_none)).await.unwrap();
            host.drop("a").await.unwrap();
            assert!(soon(all[1].wait_for(|_| false)).await.is_err());
        }
        tokio::join!(check("raft"), check("paxos"), check("primary-backup"));
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_watch_that_was_left_alone_gives_the_present_answer() {
    run(async || {
        let hosts = Hosts::start_program(1, machines).await;
        create::<Sum>(&hosts, "raft").await;
        let log = connect(&hosts, 1).await.log::<Sum>("a").await.unwrap();
        let mut watch = log.watch(&());
        assert_eq!(watch.next().await.unwrap().reply, 0);
        assert!(watch.next().now_or_never().is_none());
        add(&log, 1).await;
        sleep(Duration::from_millis(500)).await;
        add(&log, 1).await;
        // An answer may be outdated by the patience.
        sleep(Duration::from_secs(3)).await;
        assert_eq!(soon(watch.next()).await.unwrap().reply, 2);
        hosts.stop().await;
    });
}
