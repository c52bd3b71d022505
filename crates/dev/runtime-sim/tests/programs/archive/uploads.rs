//! Uploads and retention.

use std::sync::Arc;
use std::time::Duration;

use quorate::archive::{Archive, Moment};
use quorate::simulation::{SimulatedHost, Simulation, elapsed, simulate};
use quorate::{ClusterConfig, LogSpec, NodeId};
use quorate_node::runtime::simulated::set_clock_ahead;
use quorate_runtime_sim::list::List;
use quorate_runtime_sim::store::FaultyStore;
use tokio::time::sleep;

use super::{
    SECOND, archive_in, assert_fails, create, ids, ids_at, lose_all, machines, objects, offline,
    start, start_with, until_health_says, write,
};
use crate::queue::Queue;

fn leader(world: &mut Simulation) -> u64 {
    world.settle();
    world.on(1, async |cluster| {
        Ok(cluster.health().await.logs[0].leader.unwrap().0)
    })
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn archive_follows_the_new_primary_while_the_deposed_one_uploads_on() {
    simulate(0..12, |world| {
        let archive = archive_in(&start(world, 3, "primary-backup/push/one/local"));
        let old = leader(world);
        let new = old % 3 + 1;
        let client = world.on(old, async |cluster| {
            write(&cluster, "a", [1]).await?;
            cluster.until_archived("a").await?;
            Ok(cluster.log::<List>("a").await?)
        });
        world.isolate(old);
        let pause = Duration::from_millis(20 << world.random(7));
        world.on(old, async move |_| {
            tokio::task::spawn_local(async move {
                let until = elapsed() + 9 * SECOND;
                while elapsed() < until && client.execute(&(99, String::new())).await.is_ok() {
                    sleep(pause).await;
                }
            });
            Ok(())
        });
        world.wait(4 * SECOND);
        world.on(new, async move |cluster| {
            assert!(ids_at(&archive, "a", Moment::Latest).await?.contains(&99));
            cluster.promote("a", true).await?;
            let second = write(&cluster, "a", [2]).await?;
            write(&cluster, "a", 3..=6).await?;
            sleep(8 * SECOND).await;
            assert_eq!(
                ids_at(&archive, "a", Moment::Latest).await?,
                [1, 2, 3, 4, 5, 6]
            );
            assert_eq!(ids_at(&archive, "a", Moment::Index(second)).await?, [1, 2]);
            Ok(())
        });
        world.heal();
        world.settle();
        world.on(old, async |cluster| {
            cluster.until_archived("a").await?;
            let archive = cluster.archive().await?;
            assert_eq!(
                ids_at(&archive, "a", Moment::Latest).await?,
                ids(&cluster, "a").await?
            );
            Ok(archive.verify(&offline()).await?)
        });
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn archive_has_no_gap_after_compactions_changes_of_policy_and_stops() {
    simulate(0..4, |world| {
        let archive = archive_in(&start(world, 3, "raft"));
        for policy in ["paxos", "primary-backup", "raft/pull"] {
            world.on(1, async |cluster| {
                write(&cluster, "a", 0..150).await?;
                Ok(cluster.set_policy("a", policy.parse()?).await?)
            });
            let leader = leader(world);
            world.on(1, async |cluster| write(&cluster, "a", 0..50).await);
            world.restart(leader);
            world.settle();
        }
        world.on(1, async move |cluster| {
            cluster.until_archived("a").await?;
            assert_eq!(
                archive
                    .commands("a", "0".parse()?, Moment::Latest)
                    .await?
                    .len(),
                600
            );
            Ok(archive.verify(&offline()).await?)
        });
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn archive_makes_few_requests() {
    simulate(0..1, |world| {
        let store = FaultyStore::new(0);
        start_with(world, 1, Archive::new(Arc::new(store.clone())));
        world.on(1, async move |cluster| {
            create(&cluster, "a", "raft").await?;
            sleep(30 * SECOND).await;
            store.faults().requests = 0;
            sleep(60 * SECOND).await;
            // Only the inventory is compared, written and deleted.
            assert!(store.faults().requests <= 7);
            for id in 0..100 {
                write(&cluster, "a", [id]).await?;
                sleep(SECOND).await;
                assert!(cluster.health().await.logs[0].archived.unwrap().behind < 11 * SECOND);
            }
            // Every 10 s a pack and a look for the last own piece, an inventory and a deletion.
            let requests = store.faults().requests;
            assert!((35..=55).contains(&requests), "{requests}");
            Ok(())
        });
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn absent_store_holds_up_no_write_and_the_health_tells_of_the_archive() {
    simulate(0..2, |world| {
        let store = FaultyStore::new(0);
        let archive = archive_in(&store);
        world.start(1, async move |host: SimulatedHost| {
            host.start(|config| machines(config).budget(64 << 20).archive(archive.clone()))
                .await?;
            Ok(())
        });
        world.on(1, async move |cluster| {
            let log = cluster.create::<List>("a", LogSpec::default()).await?;
            sleep(3 * SECOND).await;
            let before = cluster.until_archived("a").await?;
            store.faults().down_until = elapsed() + 30 * SECOND;
            for id in 0..100 {
                log.execute(&(id, "a".repeat(100_000))).await?;
            }
            sleep(22 * SECOND).await;
            let health = cluster.health().await;
            assert_eq!(health.logs[0].archived.unwrap().position, before);
            assert!(
                health
                    .to_string()
                    .contains("over 20 s behind on host 1: the store"),
                "{health}"
            );
            sleep(20 * SECOND).await;
            let health = cluster.health().await;
            assert!(
                health.is_ok() && health.notes.concat().contains("cannot restore"),
                "{health}"
            );

            // The host has kept a sixteenth of its budget.
            let archive = archive_in(&store);
            let kept = archive.spans("a").await?[0].last.position;
            assert_eq!(ids_at(&archive, "a", Moment::Index(kept)).await?.len(), 41);
            assert_fails(
                ids_at(&archive, "a", Moment::Index(kept.next())).await,
                ", or ",
            );
            assert_fails(
                archive
                    .commands("a", Moment::Index(before), Moment::Latest)
                    .await,
                "lacks",
            );
            assert_eq!(ids_at(&archive, "a", Moment::Latest).await?.len(), 100);
            assert!(archive.verify(&offline()).await?[0].notes[0].contains("gap"));
            Ok(())
        });
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn archive_expires_old_moments_and_dropped_logs_but_no_idle_log_or_other_cluster() {
    simulate(0..2, |world| {
        let store = FaultyStore::new(0);
        start_with(world, 1, archive_in(&store).keep(10 * SECOND));
        let former = world.on(1, async |cluster| {
            create(&cluster, "former", "raft").await?;
            cluster.until_archived("former").await?;
            Ok(cluster.archive().await?)
        });
        lose_all(world, 1);
        world.on(1, async move |cluster| {
            let archive = cluster.archive().await?;
            for name in ["busy", "idle", "dropped"] {
                create(&cluster, name, "raft").await?;
                write(&cluster, name, [0]).await?;
            }
            cluster.drop("dropped").await?;
            sleep(8 * SECOND).await;
            assert_eq!(ids_at(&archive, "dropped", Moment::Latest).await?, [0]);
            let mut written = Vec::new();
            for id in 1..=40 {
                written.push(Moment::Index(write(&cluster, "busy", [id]).await?));
                sleep(SECOND).await;
            }
            assert_eq!(ids_at(&archive, "busy", written[31]).await?.len(), 33);
            assert_fails(
                ids_at(&archive, "busy", written[15]).await,
                "can be restored to any",
            );
            assert_eq!(ids_at(&archive, "idle", Moment::Latest).await?, [0]);
            assert_fails(ids_at(&archive, "dropped", Moment::Latest).await, "no log");
            assert_eq!(objects(&store, "/3-").await, []);
            Ok(former.verify(&offline()).await?)
        });
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn wrong_clock_expires_nothing_in_an_archive() {
    simulate(0..1, |world| {
        start_with(world, 3, archive_in(&FaultyStore::new(0)).keep(70 * SECOND));
        world.on(1, async |cluster| {
            create(&cluster, "a", "raft").await?;
            create(&cluster, "dropped", "raft").await?;
            cluster.until_archived("dropped").await?;
            Ok(cluster.drop("dropped").await?)
        });
        world.wait(3 * SECOND);
        for host in 1..=3 {
            world.on(host, async |_| {
                set_clock_ahead(1_000_000 * SECOND);
                Ok(())
            });
        }
        world.wait(25 * SECOND);
        world.on(1, async |cluster| {
            for name in ["a", "dropped"] {
                assert_eq!(
                    cluster.archive().await?.spans(name).await?[0]
                        .first
                        .position
                        .0,
                    0
                );
            }
            Ok(())
        });
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn switch_of_the_version_gives_the_archive_a_new_base() {
    simulate(0..1, |world| {
        let store = FaultyStore::new(0);
        let archive = archive_in(&store);
        world.start(1, async move |host: SimulatedHost| {
            let queue = |config: ClusterConfig| config.machine("queue", Queue::default);
            host.start(|config| queue(config).archive(archive.clone()))
                .await?;
            Ok(())
        });
        world.on(1, async move |cluster| {
            cluster.create::<Queue>("a", LogSpec::default()).await?;
            sleep(5 * SECOND).await;
            assert_eq!(objects(&store, "_base").await.len(), 1);
            assert!(cluster.switch_version::<Queue>().await?);
            sleep(5 * SECOND).await;
            assert_eq!(objects(&store, "_base").await.len(), 2);
            Ok(())
        });
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn health_names_a_leader_without_an_archive() {
    simulate(0..1, |world| {
        start(world, 1, "raft");
        world.start(1, async |host| Ok(host.start(machines).await.map(drop)?));
        world.settle();
        world.on(1, async |cluster| {
            cluster
                .create::<List>("b", LogSpec::default().hosts([NodeId(2)]))
                .await?;
            sleep(2 * SECOND).await;
            let health = cluster.health().await;
            assert!(
                health
                    .to_string()
                    .contains("its leader on host 2 has no archive")
            );
            // Otherwise a rolling restart that turns the archive on would wait for ever.
            assert!(health.is_settled());
            Ok(())
        });
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn health_names_a_host_whose_archive_is_in_another_store() {
    simulate(0..1, |world| {
        start(world, 1, "raft");
        start_with(world, 1, archive_in(&FaultyStore::new(0)));
        world.settle();
        world.on(1, async |cluster| {
            cluster
                .create::<List>("b", LogSpec::default().hosts([NodeId(2)]))
                .await?;
            until_health_says(&cluster, "lacks the uploads of host 2").await;
            Ok(())
        });
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn archive_catches_up_over_a_narrow_link() {
    simulate(0..1, |world| {
        let store = start(world, 1, "raft");
        world.on(1, async move |cluster| {
            let names = ["a", "b", "c", "d"];
            for name in names {
                create(&cluster, name, "raft").await?;
                cluster.until_archived(name).await?;
            }
            store.faults().down_until = elapsed() + 10 * SECOND;
            for name in names {
                let log = cluster.log::<List>(name).await?;
                for id in 0..10 {
                    log.execute(&(id, "a".repeat(100_000))).await?;
                }
            }
            // The four logs need 40 s, and an upload may take 30.
            store.faults().uplink = Some(100_000);
            sleep(85 * SECOND).await;
            for name in names {
                let archived = ids_at(&archive_in(&store), name, Moment::Latest).await?;
                assert_eq!(archived.len(), 10);
            }
            Ok(())
        });
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn many_small_pieces_bring_no_base_and_are_read_together_from_the_archive() {
    simulate(0..1, |world| {
        let store = FaultyStore::new(0);
        store.faults().delay = Some(Duration::ZERO);
        let archive = archive_in(&store).upload_every(SECOND / 100);
        start_with(world, 1, archive.clone());
        world.on(1, async move |cluster| {
            create(&cluster, "a", "raft").await?;
            for id in 0..1100 {
                write(&cluster, "a", [id]).await?;
                sleep(SECOND / 30).await;
            }
            cluster.until_archived("a").await?;
            assert_eq!(objects(&store, "_base").await.len(), 1);

            store.faults().delay = Some(SECOND * 30 / 1000);
            let began = elapsed();
            assert_eq!(ids_at(&archive, "a", Moment::Latest).await?.len(), 1100);
            let commands = archive.commands("a", "0".parse()?, Moment::Latest).await?;
            assert_eq!(commands.len(), 1100);
            archive.verify(&offline()).await?;
            // One at a time, each of the three would take over 30 s.
            assert!(elapsed() < began + 30 * SECOND);
            Ok(())
        });
    });
}
