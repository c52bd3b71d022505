//! Hosts that are cut off, die and are replaced, in the order of a test.

use std::cell::{Cell, OnceCell};
use std::rc::Rc;
use std::time::Duration;

use quorate::simulation::{Outcome, SimulatedHost, Simulation, simulate};
use quorate::{ClientError, ClusterClient, LogSpec, NodeId, Policy, Position};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::queue::{Command, Queue};

const SECOND: Duration = Duration::from_secs(1);

pub(crate) async fn idle(host: SimulatedHost) -> Outcome {
    host.start(|config| config.machine("queue", Queue::default))
        .await?;
    Ok(())
}

/// Starts the hosts, and creates the log "a" on the first three.
pub(crate) fn start(world: &mut Simulation, hosts: u64, policy: &'static str) {
    world.start(hosts, idle);
    world.on(1, async move |cluster| {
        let spec = LogSpec::new(policy.parse()?).hosts([1, 2, 3].map(NodeId));
        cluster.create::<Queue>("a", spec).await?;
        Ok(())
    });
    world.settle();
}

/// Puts a job through a host, and returns the number of jobs.
pub(crate) fn put(world: &mut Simulation, host: u64) -> usize {
    world.on(host, async |cluster| {
        let log = cluster.log::<Queue>("a").await?;
        log.execute(&Command::Put).await?;
        Ok(log.query(&()).await?.reply)
    })
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_quiet_log_serves_after_a_minute() {
    simulate([0], |world| {
        start(world, 3, "raft");
        world.wait(SECOND * 60);
        assert_eq!(put(world, 2), 1);
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_host_that_is_cut_off_acknowledges_no_write() {
    simulate([0], |world| {
        start(world, 3, "raft");
        let log = world.on(1, async |cluster| Ok(cluster.log::<Queue>("a").await?));
        world.isolate(1);
        assert!(world.on(1, async move |_| Ok(
            log.execute(&Command::Put).await.is_err()
        )));
        assert_eq!(put(world, 2), 1);
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_dead_founder_is_replaced_and_removed() {
    simulate([0], |world| {
        start(world, 3, "paxos");
        assert_eq!(put(world, 1), 1);
        world.wipe(1);
        world.start(1, idle);
        world.on(4, async |cluster| Ok(cluster.remove(NodeId(1)).await?));
        world.settle();
        world.crash(2);
        assert_eq!(put(world, 4), 2);
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_create_that_reaches_no_host_of_its_new_log_may_have_applied() {
    simulate([0], |world| {
        world.start(5, idle);
        world.cut(4, 5);
        let error = world.on(4, async |cluster| {
            let spec = LogSpec::default().hosts([NodeId(5)]);
            Ok(cluster
                .create::<Queue>("a", spec)
                .await
                .expect_err("the link is cut"))
        });
        assert_eq!(put(world, 1), 1);
        assert!(error.may_have_applied(), "{error:?}");
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_session_and_a_feed_follow_their_log_to_three_other_hosts() {
    simulate(0..3, |world| {
        start(world, 7, "raft");
        let steps = Rc::new(Cell::new(0));
        let done = Rc::clone(&steps);
        world.client(async move |config| {
            assert_eq!(done.get(), 0, "the client never has to start again");
            let log = ClusterClient::connect_with(config)
                .await?
                .log::<Queue>("a")
                .await?;
            let mut feed = log.feed(Position(1));
            loop {
                let index = log.execute(&Command::Put).await?.position;
                assert_eq!(feed.next().await?.position, index);
                done.set(done.get() + 1);
                assert_eq!(log.query(&()).await?.reply, done.get());
                sleep(SECOND / 5).await;
            }
        });
        for hosts in [1..=4, 5..=7] {
            let hosts: Vec<_> = hosts.map(NodeId).collect();
            world.on(2, async move |cluster| {
                Ok(cluster.move_to("a", &hosts).await?)
            });
            world.wait(SECOND * 15);
            world.settle();
        }
        (1..=4).for_each(|id| world.stop(id));
        let before = steps.get();
        world.wait_until("the client goes on", || steps.get() > before + 2);
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn an_idle_client_reads_at_the_present_level_of_the_policy() {
    simulate([0], |world| {
        start(world, 3, "raft/push/quorum/local");
        let answer = Rc::new(Cell::new(None));
        let place = Rc::clone(&answer);
        world.client(async move |config| {
            let log = ClusterClient::connect(&config.members[2])
                .await?
                .log::<Queue>("a")
                .await?;
            log.query(&()).await?;
            sleep(SECOND * 6).await;
            place.set(Some(log.query(&()).await?.reply));
            Ok(())
        });
        world.wait(SECOND);
        world.on(3, async |cluster| {
            Ok(cluster.set_policy("a", Policy::default()).await?)
        });
        world.wait(SECOND * 4);
        world.cut(3, 1);
        world.cut(3, 2);
        put(world, 1);
        world.wait_until("the client has read", || answer.get().is_some());
        assert_eq!(answer.get(), Some(1));
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_host_that_has_missed_a_new_log_does_not_call_it_gone() {
    simulate([0], |world| {
        world.start(4, idle);
        (1..=3).for_each(|other| world.cut(4, other));
        world.on(1, async |cluster| {
            let spec = LogSpec::default().hosts([1, 2, 3].map(NodeId));
            Ok(cluster.create::<Queue>("a", spec).await.map(drop)?)
        });
        let error = Rc::new(OnceCell::new());
        let place = Rc::clone(&error);
        let client = world.client(async move |config| {
            let log = ClusterClient::connect(&config.members[0])
                .await?
                .log::<Queue>("a")
                .await?;
            sleep(SECOND * 2).await;
            Ok(place.set(log.query(&()).await.expect_err("it reaches no copy"))?)
        });
        world.wait(SECOND);
        (1..=3).for_each(|host| world.cut(client, host));
        world.wait_until("the query has failed", || error.get().is_some());
        assert!(
            error.get().is_some_and(ClientError::is_retryable),
            "{error:?}"
        );
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_host_gets_its_copy_back_however_often_it_loses_its_disk() {
    simulate([0], |world| {
        start(world, 3, "raft");
        for count in 1..=300 {
            assert_eq!(put(world, 1), count);
        }
        for _ in 0..70 {
            world.wipe(3);
            world.heal();
            world.settle();
        }
        assert_eq!(put(world, 3), 301);
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_command_whose_hosts_crash_counts_only_if_its_error_allows_that() {
    simulate(0..10, |world| {
        start(world, 3, "raft");
        let possible = Rc::new(Cell::new(None));
        let place = Rc::clone(&possible);
        world.client(async move |mut config| {
            config.timeouts.deadline = SECOND * 3;
            let log = ClusterClient::connect_with(config)
                .await?
                .log::<Queue>("a")
                .await?;
            for acknowledged in 0..usize::MAX {
                if let Err(error) = log.execute(&Command::Put).await {
                    place.set(Some(
                        acknowledged..=acknowledged + usize::from(error.may_have_applied()),
                    ));
                    break;
                }
            }
            Ok(())
        });
        world.wait(SECOND);
        (1..=3).for_each(|id| world.crash(id));
        world.wait(SECOND * 5);
        world.heal();
        world.settle();
        let applied = put(world, 1) - 1;
        assert!(
            possible
                .take()
                .expect("a command has failed")
                .contains(&applied)
        );
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_watch_does_not_go_back_to_a_copy_that_is_cut_off() {
    simulate(0..2, |world| {
        start(world, 3, "raft");
        let seen = Rc::new(Cell::new(None));
        let last = Rc::clone(&seen);
        let client = world.client(async move |config| {
            let log = ClusterClient::connect(&config.members[2])
                .await?
                .log::<Queue>("a")
                .await?;
            let mut watch = log.watch(&());
            loop {
                let jobs = Some(watch.next().await?.reply);
                assert!(last.replace(jobs) < jobs);
            }
        });
        world.wait(SECOND);
        for round in 0..8 {
            // The other copies go silent at some moment between a change and its query.
            world.cut(3, 1);
            world.cut(3, 2);
            for _ in 0..10 {
                let jobs = put(world, 1);
                world.wait_until("the watch has that job", || seen.get() == Some(jobs));
                world.wait(SECOND / 5);
            }
            world.on(1, async |cluster| {
                let log = cluster.log::<Queue>("a").await?;
                tokio::spawn(async move {
                    sleep(SECOND / 100).await;
                    log.execute(&Command::Put).await
                });
                Ok(())
            });
            world.wait(Duration::from_millis(2 * round));
            world.cut(client, 1);
            world.cut(client, 2);
            world.wait(SECOND * 6);
            world.heal();
            world.settle();
        }
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn short_timeouts_get_past_a_host_that_is_not_heard() {
    simulate(0..2, |world| {
        start(world, 3, "raft");
        let step = watch::Sender::new("started");
        let shared = step.clone();
        let client = world.client(async move |mut config| {
            config.members.truncate(2);
            // No attempt runs into its own timeout.
            config.timeouts.patience = SECOND * 180;
            let remote = ClusterClient::connect_with(config.clone()).await.unwrap();
            let log = remote.log::<Queue>("a").await.unwrap();
            shared.send_replace("connected");
            shared.subscribe().wait_for(|step| *step == "cut").await?;
            let calls = async || {
                log.query(&()).await.unwrap();
                remote.log::<Queue>("a").await.unwrap();
                ClusterClient::connect_with(config.clone()).await.unwrap();
            };
            let attempts = async { while timeout(SECOND, calls()).await.is_err() {} };
            timeout(SECOND * 90, attempts).await?;
            shared.send_replace("served");
            Ok(())
        });
        world.wait_until("the client is connected", || *step.borrow() == "connected");
        world.cut(client, 1);
        step.send_replace("cut");
        world.wait_until("the client is served", || *step.borrow() == "served");
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_command_in_doubt_is_not_sent_again_after_its_session_has_expired() {
    simulate(0..8, |world| {
        start(world, 3, "raft");
        let client = world.client(async move |mut config| {
            config.timeouts.ttl = SECOND * 2;
            let log = ClusterClient::connect_with(config)
                .await?
                .log::<Queue>("a")
                .await?;
            let before = log.query(&()).await?.reply;
            for sent in 1..usize::MAX {
                let began = tokio::time::Instant::now();
                let _ = log.execute(&Command::Put).await;
                if began.elapsed() > SECOND {
                    assert!(log.query(&()).await?.reply <= before + sent);
                    break;
                }
            }
            Ok(())
        });
        world.wait(SECOND);
        world.isolate(client);
        world.wait(SECOND * 6);
        world.heal();
        world.wait(SECOND * 5);
    });
}
