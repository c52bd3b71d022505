//! Deleted data leaves the files of the hosts, and the store.

use std::time::Duration;

use object_store::ObjectStoreExt;
use quorate::simulation::{SimulatedHost, Simulation, simulate};
use quorate::{ApplyContext, ClusterError, LogSpec, NodeId, Queryable, TypedStateMachine};
use quorate_node::runtime::simulated::disk;
use quorate_runtime_sim::store::FaultyStore;
use serde::{Deserialize, Serialize};

use super::{SECOND, archive_in, objects};

const SECRET: &str = "the address of a customer";
const KEEP: Duration = Duration::from_secs(20);

/// Each command replaces its text, and gets the former one.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Note(String);

impl TypedStateMachine for Note {
    type Command = String;
    type Reply = String;

    fn apply(&mut self, _: ApplyContext, text: String) -> String {
        std::mem::replace(&mut self.0, text)
    }
}

impl Queryable for Note {
    type Query = ();
    type Answer = String;

    fn query(&self, (): ()) -> String {
        self.0.clone()
    }
}

/// Starts hosts with the secret in the entries and snapshots of the log `a`, and a log `idle`.
fn start(world: &mut Simulation, hosts: u64, policy: &'static str) -> FaultyStore {
    let store = FaultyStore::new(0);
    let archive = archive_in(&store).keep(KEEP);
    // Small segments would soon be removed anyway.
    world.use_usual_sizes();
    world.start(hosts, async move |host: SimulatedHost| {
        host.start(|config| {
            config
                .machine("note", Note::default)
                .archive(archive.clone())
        })
        .await?;
        Ok(())
    });
    world.on(1, async move |cluster| {
        let idle = cluster.create::<Note>("idle", LogSpec::default()).await?;
        let log = cluster.create::<Note>("a", LogSpec::new(policy.parse()?));
        let log = log.await?;
        log.execute(&SECRET.to_owned()).await?;
        cluster.renew_archive("a").await?;
        cluster.rewrite_snapshots().await?;
        log.execute(&SECRET.to_owned()).await?;
        idle.execute(&"stays".to_owned()).await?;
        Ok(())
    });
    world.settle();
    assert!(!files_with_secret(world, hosts).is_empty());
    assert!(has_secret(world, &store));
    store
}

fn is_secret_in(bytes: &[u8]) -> bool {
    let mut parts = bytes.windows(SECRET.len());
    parts.any(|part| part == SECRET.as_bytes())
}

fn files_with_secret(world: &mut Simulation, host: u64) -> Vec<String> {
    world.on(host, async |_| {
        let names = disk().durable_files().into_iter().map(|(name, _)| name);
        let has_secret = |name: &String| disk().contents(name).is_some_and(|it| is_secret_in(&it));
        Ok(names.filter(has_secret).collect())
    })
}

#[track_caller]
fn assert_erased(world: &mut Simulation, host: u64) {
    let files = files_with_secret(world, host);
    assert!(files.is_empty(), "host {host} has deleted data: {files:?}");
}

fn has_secret(world: &mut Simulation, store: &FaultyStore) -> bool {
    let store = store.inner.fork();
    world.on(1, async move |_| {
        for path in objects(&store, "").await {
            if is_secret_in(&store.get(&path).await?.bytes().await?) {
                return Ok(true);
            }
        }
        Ok(false)
    })
}

/// Checks the text of a log after all hosts have lost their power.
fn assert_survives(world: &mut Simulation, hosts: u64, name: &'static str, text: &'static str) {
    (1..=hosts).for_each(|host| world.lose_power(host));
    world.heal();
    world.settle();
    world.on(1, async move |cluster| {
        let log = cluster.log::<Note>(name).await?;
        assert_eq!(log.query(&()).await?.reply, text);
        Ok(())
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_dropped_log_leaves_the_files_of_an_idle_host_and_the_store() {
    for restarts in [false, true] {
        simulate([0], |world| {
            let store = start(world, 1, "raft");
            world.on(1, async |cluster| Ok(cluster.drop("a").await?));
            world.wait(10 * SECOND);
            if restarts {
                world.restart(1);
            }
            world.wait(620 * SECOND);
            assert_erased(world, 1);
            assert!(!has_secret(world, &store));
            assert_survives(world, 1, "idle", "stays");
        });
    }
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn an_erasure_removes_what_a_living_log_has_deleted() {
    for policy in ["raft", "paxos", "primary-backup"] {
        simulate([0], |world| {
            let store = start(world, 3, policy);
            world.on(2, async |cluster| {
                let log = cluster.log::<Note>("a").await?;
                // Its session keeps that reply.
                assert_eq!(log.execute(&"deleted".to_owned()).await?.reply, SECRET);
                cluster.erase("a").await?;
                assert_eq!(log.execute(&"deleted".to_owned()).await?.reply, "deleted");
                Ok(())
            });
            (1..=3).for_each(|host| assert_erased(world, host));
            world.wait(3 * KEEP);
            assert!(!has_secret(world, &store), "{policy}");
            assert_survives(world, 3, "a", "deleted");
            assert_survives(world, 3, "idle", "stays");
        });
    }
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_host_that_is_down_fails_an_erasure_and_makes_up_for_it() {
    simulate([0], |world| {
        start(world, 3, "raft");
        world.crash(3);
        world.on(1, async |cluster| {
            let log = cluster.log::<Note>("a").await?;
            log.execute(&"deleted".to_owned()).await?;
            let erased = cluster.erase("a").await;
            let is_named =
                matches!(&erased, Err(ClusterError::TimedOut(why)) if why.contains("host 3"));
            assert!(is_named, "{erased:?}");
            Ok(())
        });
        world.heal();
        world.wait(30 * SECOND);
        (1..=3).for_each(|host| assert_erased(world, host));
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn an_erasure_reaches_the_hosts_that_a_log_has_left() {
    simulate([0], |world| {
        start(world, 3, "raft");
        world.on(1, async |cluster| {
            cluster.move_to("a", &[NodeId(1)]).await?;
            cluster.until_settled().await?;
            let log = cluster.log::<Note>("a").await?;
            log.execute(&"deleted".to_owned()).await?;
            Ok(cluster.erase("a").await?)
        });
        (1..=3).for_each(|host| assert_erased(world, host));
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_copy_that_was_set_aside_goes_with_an_erasure_or_a_drop() {
    for drops in [false, true] {
        simulate([0], |world| {
            start(world, 1, "raft");
            world.on(1, async move |cluster| {
                let id = cluster.catalog().find("a").expect("it was created").0;
                disk().set_contents(&format!("set-aside/log-{id}.1/state"), SECRET.into());
                let log = cluster.log::<Note>("a").await?;
                log.execute(&"deleted".to_owned()).await?;
                if drops {
                    return Ok(cluster.drop("a").await?);
                }
                Ok(cluster.erase("a").await?)
            });
            if drops {
                world.wait(620 * SECOND);
            }
            assert_erased(world, 1);
        });
    }
}
