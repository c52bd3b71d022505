//! Restores into a running cluster.

use std::sync::Arc;

use quorate::archive::{Archive, Moment, Restore};
use quorate::simulation::SimulatedHost;
use quorate::simulation::{Simulation, elapsed, simulate};
use quorate::{Cluster, LogSpec, NodeId, ReadCopies, ReadLevel};
use quorate_runtime_sim::list::List;
use quorate_runtime_sim::store::FaultyStore;
use tokio::task::spawn_local;
use tokio::time::sleep;

use super::{
    SECOND, archive_in, assert_fails, create, drop_unarchived, ids, ids_at, lose_all, machines,
    start, time_of_day, write,
};
use crate::Result;
use crate::process::TICK;
use crate::queue::Queue;

#[test]
fn undo_of_an_archived_log_can_be_undone() {
    simulate(0..1, |world| {
        start(world, 1, "raft");
        world.on(1, async |cluster| {
            let archive = cluster.archive().await?;
            let undo = async |moment| {
                cluster
                    .restore_from(&archive, Restore::log("a").at(moment).replacing())
                    .await
            };
            let bad = write(&cluster, "a", 1..=2).await?;
            let last = write(&cluster, "a", [3]).await?;
            undo(Moment::Index(bad.prev())).await?;
            let between = write(&cluster, "a", [4]).await?;
            assert_eq!(ids(&cluster, "a").await?, [1, 4]);
            undo(Moment::Index(last)).await?;
            assert_eq!(ids(&cluster, "a").await?, [1, 2, 3]);

            let commands = archive
                .commands("a", Moment::Index(bad.prev()), Moment::Latest)
                .await?;
            assert_eq!(commands.len(), 4);
            assert_eq!(ids_at(&archive, "a", Moment::Index(between)).await?, [1, 4]);
            assert_eq!(
                ids_at(&archive, "a", Moment::Time(commands[2].time.unwrap())).await?,
                [1, 2, 3]
            );
            assert_eq!(
                ids_at(&archive, "a", Moment::Time(commands[3].time.unwrap())).await?,
                [1, 4]
            );
            Ok(())
        });
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn dropped_log_comes_back_from_the_archive_with_its_last_write() {
    simulate(0..6, |world| {
        start(world, 3, "raft");
        world.on(2, async |cluster| {
            let last = write(&cluster, "a", 1..=3).await?;
            cluster.drop("a").await?;
            let archive = cluster.archive().await?;
            cluster.restore_from(&archive, Restore::log("a")).await?;
            assert_eq!(ids(&cluster, "a").await?, [1, 2, 3]);
            assert!(write(&cluster, "a", [4]).await? > last.plus(1 << 35));

            create(&cluster, "b", "raft").await?;
            let other = Restore::log("a").named("b");
            assert_fails(
                cluster.restore_from(&archive, other.clone()).await,
                "exists",
            );
            assert_fails(
                cluster
                    .restore_from(&archive, other.clone().replacing())
                    .await,
                "replacing_another_log",
            );
            cluster
                .restore_from(&archive, other.replacing_another_log())
                .await?;
            assert_eq!(ids(&cluster, "b").await?, [1, 2, 3, 4]);
            Ok(())
        });
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn new_cluster_gets_all_archived_logs_with_their_goals() {
    simulate(0..3, |world| {
        let store = start(world, 3, "raft");
        let (before, archive) = world.on(1, async |cluster| {
            cluster.set_policy("a", "paxos/pull".parse()?).await?;
            let spec = LogSpec::default().hosts([3, 2].map(NodeId));
            cluster
                .create::<List>(
                    "pinned",
                    spec.read_copies(ReadCopies::default().anywhere(1)),
                )
                .await?;
            create(&cluster, "memory", "raft/push/quorum/linearizable/memory").await?;
            create(&cluster, "dropped", "raft").await?;
            cluster.drop("dropped").await?;
            cluster.until_settled().await?;
            sleep(2 * SECOND).await;
            // No inventory may have this one yet.
            create(&cluster, "taken", "raft").await?;
            write(&cluster, "a", [1]).await?;
            write(&cluster, "taken", [2]).await?;
            tokio::try_join!(cluster.until_archived("a"), cluster.until_archived("taken"))?;
            Ok((cluster.catalog(), cluster.archive().await?))
        });
        lose_all(world, 3);
        world.on(2, async move |cluster| {
            create(&cluster, "taken", "raft").await?;
            write(&cluster, "taken", [9]).await?;
            create(&cluster, "a", "raft").await?;
            let both = archive_in(&store);
            assert_fails(
                cluster.restore_all(&both).await,
                r#"1 of 4 logs have failed: "taken""#,
            );
            create(&cluster, "a", "raft").await?;
            write(&cluster, "a", [3]).await?;
            cluster.drop("taken").await?;
            assert_eq!(cluster.restore_all(&both).await?.len(), 4);
            assert_eq!(ids(&cluster, "a").await?, [1, 3]);
            assert_eq!(ids(&cluster, "taken").await?, [2]);

            cluster.until_settled().await?;
            let after = cluster.catalog();
            for (_, old) in before.all_logs() {
                let new = after.find(&old.name).unwrap().1;
                assert_eq!(
                    (new.policy, &new.hosts, &new.readers),
                    (old.policy, &old.hosts, &old.readers)
                );
                assert_eq!(
                    (new.is_pinned, new.has_default_copies),
                    (old.is_pinned, old.has_default_copies)
                );
            }
            assert_fails(cluster.restore_all_replacing(&both).await, "of_cluster");
            cluster.restore_all_replacing(&archive).await?;
            assert_eq!(ids(&cluster, "a").await?, [1]);
            Ok(())
        });
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn moment_finds_its_log_among_two_with_one_name() {
    simulate(0..1, |world| {
        let archive = archive_in(&start(world, 1, "raft"));
        world.on(1, async move |cluster| {
            write(&cluster, "a", 1..=3).await?;
            cluster.drop("a").await?;
            create(&cluster, "a", "raft").await?;
            write(&cluster, "a", 4..=9).await?;
            cluster.until_archived("a").await?;
            let all = archive.commands("a", "0".parse()?, Moment::Latest).await?;
            let index = Moment::Index(all[1].position);
            assert_eq!(ids_at(&archive, "a", index).await?, [1, 2]);
            assert_eq!(
                ids_at(&archive, "a", Moment::before(&all[2])).await?,
                [1, 2]
            );
            assert_eq!(ids_at(&archive, "a", Moment::before(&all[4])).await?, [4]);
            Ok(())
        });
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn log_that_was_dropped_while_its_archive_was_behind_has_no_latest_state() {
    simulate(0..1, |world| {
        let store = start(world, 1, "raft");
        world.on(1, async move |cluster| {
            cluster.until_archived("a").await?;
            store.faults().down_until = elapsed() + 7 * SECOND;
            write(&cluster, "a", [1]).await?;
            drop_unarchived(&cluster, "a").await
        });
        world.crash(1);
        world.wait(3 * SECOND);
        world.heal();
        world.on(1, async |cluster| {
            let archive = cluster.archive().await?;
            assert_fails(
                cluster.restore_from(&archive, Restore::log("a")).await,
                "its last writes",
            );
            Ok(())
        });
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn restore_of_all_archived_logs_replaces_an_empty_one_but_discards_no_write() {
    let mut outcomes = [0, 0];
    simulate(0..16, |world| {
        let store = start(world, 3, "raft");
        world.on(1, async |cluster| {
            write(&cluster, "a", [1]).await?;
            Ok(cluster.until_archived("a").await?)
        });
        lose_all(world, 3);
        // The write comes later with each run, by less than a request to the store takes. So one
        // falls between the first look at the empty log and its replacement.
        store.faults().delay = Some(SECOND / 2);
        let pause = SECOND * 2 / 5 * outcomes.iter().sum::<u32>();
        let is_replaced = world.on(2, async move |cluster| {
            let empty = cluster.create::<List>("a", LogSpec::default()).await?;
            let writer = spawn_local(async move {
                sleep(pause).await;
                empty.execute(&(2, String::new())).await.is_ok()
            });
            let restored = cluster.restore_all(&archive_in(&store)).await;
            let is_acknowledged = writer.await?;
            assert_eq!(ids(&cluster, "a").await?, [1 + u64::from(is_acknowledged)]);
            if is_acknowledged {
                assert_fails(restored, "discards");
            }
            Ok(!is_acknowledged)
        });
        outcomes[usize::from(is_replaced)] += 1;
    });
    assert!(!outcomes.contains(&0), "{outcomes:?}");
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn restore_of_all_archived_logs_waits_once_for_a_store_that_takes_nothing() {
    simulate(0..1, |world| {
        let store = start(world, 1, "raft");
        world.on(1, async |cluster| {
            for name in ["b", "c", "d", "e", "f", "g", "h", "i"] {
                create(&cluster, name, "raft").await?;
                cluster.until_archived(name).await?;
            }
            Ok(())
        });
        store.faults().refused_puts = Some("");
        lose_all(world, 1);
        world.on(1, async move |cluster| {
            let began = elapsed();
            let restored = cluster.restore_all(&archive_in(&store)).await?;
            assert!(elapsed() < began + 15 * SECOND);
            assert!(restored[8].notes[0].contains("not archived"));
            Ok(())
        });
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn new_cluster_gets_the_versions_in_force_from_the_archive() {
    simulate(0..1, |world| {
        let saved = archive_in(&FaultyStore::new(0));
        let program = async |host: SimulatedHost| {
            host.start(|config| machines(config).machine("queue", Queue::default))
                .await?;
            Ok(())
        };
        world.start(1, program);
        let saved = world.on(1, async |cluster| {
            // No log has that version.
            create(&cluster, "a", "raft").await?;
            assert!(cluster.switch_version::<Queue>().await?);
            cluster.backup_all(&saved, ReadLevel::Linearizable).await?;
            Ok(saved)
        });
        lose_all(world, 1);
        world.start(1, async |host: SimulatedHost| {
            // This machine has only version 1.
            host.start(|config| machines(config).machine("queue", List::default))
                .await?;
            Ok(())
        });
        world.settle();
        let saved = world.on(1, async |cluster| {
            assert_fails(cluster.restore_all(&saved).await, "needs version 2");
            assert!(cluster.catalog().find("a").is_none());
            Ok(saved)
        });
        world.update(2, program);
        world.on(1, async move |cluster| {
            cluster.restore_all(&saved).await?;
            assert_eq!(cluster.catalog().version_of("queue"), 2);
            Ok(())
        });
    });
}

/// The receiver says which items of the outbox it lacks.
async fn relay(cluster: &Cluster) -> Result {
    let sender = cluster.log::<List>("a").await?;
    let receiver = cluster.log::<List>("receiver").await?;
    let last = receiver.query(&0).await?.reply.1.id;
    let outbox = sender.state(ReadLevel::Linearizable).await?.reply.items;
    for item in outbox.iter().filter(|item| item.index > last) {
        receiver.execute(&(item.index, String::new())).await?;
    }
    Ok(())
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn outbox_between_two_logs_loses_no_item_in_a_restore_from_the_archive() {
    simulate(0..1, |world| {
        let store = start(world, 1, "raft");
        let (sent, archive) = world.on(1, async move |cluster| {
            create(&cluster, "receiver", "raft").await?;
            let mut sent = vec![write(&cluster, "a", [1]).await?.0];
            relay(&cluster).await?;
            let early = Moment::Index(cluster.until_archived("receiver").await?);
            sent.push(write(&cluster, "a", [2]).await?.0);
            relay(&cluster).await?;

            let archive = cluster.archive().await?;
            let undo = Restore::log("receiver").at(early).replacing();
            cluster.restore_from(&archive, undo).await?;
            relay(&cluster).await?;
            assert_eq!(ids(&cluster, "receiver").await?, sent);

            // The archive gets the item, but not its delivery.
            sent.push(write(&cluster, "a", [3]).await?.0);
            cluster.until_archived("a").await?;
            store.faults().refused_puts = Some("");
            relay(&cluster).await?;
            Ok((sent, archive))
        });
        lose_all(world, 1);
        world.on(1, async move |cluster| {
            cluster.restore_all(&archive).await?;
            assert!(ids(&cluster, "receiver").await?.len() < sent.len());
            let next = write(&cluster, "a", [4]).await?.0;
            relay(&cluster).await?;
            assert_eq!(
                ids(&cluster, "receiver").await?,
                [&sent[..], &[next]].concat()
            );
            Ok(())
        });
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn log_that_is_archived_before_its_first_write_answers_for_no_earlier_time() {
    simulate(0..1, |world| {
        let archive = archive_in(&start(world, 1, "raft"));
        world.on(1, async move |cluster| {
            sleep(5 * SECOND).await;
            write(&cluster, "a", [1]).await?;
            sleep(SECOND).await;
            let of_the_first = time_of_day();
            sleep(SECOND).await;
            write(&cluster, "a", [2]).await?;
            cluster.drop("a").await?;

            create(&cluster, "a", "raft").await?;
            sleep(5 * SECOND).await;
            let while_empty = time_of_day();
            sleep(SECOND).await;
            write(&cluster, "a", [3]).await?;
            cluster.until_archived("a").await?;

            assert_eq!(ids_at(&archive, "a", of_the_first).await?, [1]);
            assert_eq!(ids_at(&archive, "a", while_empty).await?, [0; 0]);
            let before_both = std::time::UNIX_EPOCH.into();
            assert_fails(ids_at(&archive, "a", before_both).await, "does not have");
            Ok(())
        });
    });
}

/// Starts a new cluster of three hosts, whose log `a` is empty. In the archive, that has one item.
fn start_with_an_empty_log(world: &mut Simulation) -> Archive {
    let store = start(world, 3, "raft");
    world.on(1, async |cluster| {
        write(&cluster, "a", [1]).await?;
        Ok(cluster.until_archived("a").await?)
    });
    lose_all(world, 3);
    world.on(1, async |cluster| create(&cluster, "a", "raft").await);
    world.settle();
    archive_in(&store)
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn empty_log_is_not_replaced_while_one_of_its_hosts_may_not_know_of_that() {
    simulate([0], |world| {
        let archive = start_with_an_empty_log(world);
        world.isolate(3);
        let archive = world.on(1, async |cluster| {
            assert_fails(cluster.restore_all(&archive).await, "may still take writes");
            assert_eq!(ids(&cluster, "a").await?, [0; 0]);
            Ok(archive)
        });
        world.heal();
        world.settle();
        world.on(1, async move |cluster| {
            cluster.restore_all(&archive).await?;
            assert_eq!(ids(&cluster, "a").await?, [1]);
            Ok(())
        });
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn empty_log_stays_if_its_replacement_is_dropped_just_after_the_order() {
    simulate([0], |world| {
        let archive = start_with_an_empty_log(world);
        let leader = world.health(1).unwrap().catalog.leader.unwrap().0;
        // The restoring host is so far away that the drop comes before its next look.
        let far = leader % 3 + 1;
        world.set_latency(far, leader, SECOND / 5);
        world.on(leader, async |cluster| {
            spawn_local(async move {
                while cluster.catalog().find("a (restoring)").is_none() {
                    sleep(TICK).await;
                }
                cluster.drop("a (restoring)").await.unwrap();
            });
            Ok(())
        });
        world.on(far, async move |cluster| {
            assert_fails(cluster.restore_all(&archive).await, "was given up");
            write(&cluster, "a", [2]).await?;
            assert_eq!(ids(&cluster, "a").await?, [2]);
            Ok(())
        });
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn running_log_is_not_restored_from_a_listing_that_lacks_its_last_writes() {
    simulate([0], |world| {
        let store = start(world, 1, "raft");
        world.on(1, async move |cluster| {
            write(&cluster, "a", [1]).await?;
            cluster.until_archived("a").await?;
            let lagging = Archive::new(Arc::new(store.inner.fork()));
            write(&cluster, "a", [2]).await?;
            let restored = cluster.restore_from(&lagging, Restore::log("a").replacing());
            assert_fails(restored.await, "does not list the last uploads");
            assert_eq!(ids(&cluster, "a").await?, [1, 2]);
            Ok(())
        });
    });
}
