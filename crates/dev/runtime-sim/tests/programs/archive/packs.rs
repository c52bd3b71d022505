//! Packs, which hold the newest entries of many logs.

use std::sync::Arc;

use object_store::ObjectStoreExt;
use quorate::archive::{Archive, ArchiveError, Moment};
use quorate::simulation::{Simulation, simulate};
use quorate::{Cluster, LogSpec, NodeId};
use quorate_runtime_sim::list::List;
use quorate_runtime_sim::store::FaultyStore;
use tokio::time::sleep;

use super::{SECOND, archive_in, ids, ids_at, lose_all, objects, offline, start_with, write};
use crate::Result;

const LOGS: [&str; 4] = ["a", "b", "c", "d"];

/// Starts hosts whose logs upload an own piece every 20 s.
fn start(world: &mut Simulation, hosts: u64) -> FaultyStore {
    let store = FaultyStore::new(world.random(u64::MAX));
    start_with(world, hosts, archive_in(&store).keep(80 * SECOND));
    world.on(1, async move |cluster| {
        for name in LOGS {
            let spec = LogSpec::default().hosts((1..=hosts).map(NodeId));
            cluster.create::<List>(name, spec).await?;
        }
        sleep(3 * SECOND).await;
        for name in LOGS {
            cluster.until_archived(name).await?;
        }
        Ok(())
    });
    store
}

/// Writes each id to each log, one in each interval, and waits for the last pack.
async fn write_all(cluster: &Cluster, ids: std::ops::Range<u64>) -> Result {
    for id in ids {
        for name in LOGS {
            write(cluster, name, [id]).await?;
        }
        sleep(SECOND).await;
    }
    sleep(3 * SECOND).await;
    Ok(())
}

async fn check_all(archive: &Archive, count: u64) -> Result {
    for name in LOGS {
        let ids = ids_at(archive, name, Moment::Latest).await?;
        assert_eq!(ids, (0..count).collect::<Vec<_>>(), "{name}");
        assert_eq!(archive.spans(name).await?.len(), 1, "{name}");
    }
    archive.verify(&offline()).await?;
    Ok(())
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn busy_logs_share_their_uploads_to_the_archive_and_leave_no_pack() {
    simulate(0..2, |world| {
        let store = start(world, 1);
        world.on(1, async move |cluster| {
            store.faults().puts = 0;
            write_all(&cluster, 0..10).await?;
            // A pack and an inventory in each interval.
            assert!(store.faults().puts <= 26);
            assert!(objects(&store, "/packs/").await.len() >= 10);
            check_all(&archive_in(&store), 10).await?;
            // Release 0.1.4 refuses any other version than 1.
            let inventory = objects(&store, "logs-").await.pop().unwrap();
            assert_eq!(store.get(&inventory).await?.bytes().await?[8], 2);

            sleep(12 * SECOND).await;
            assert_eq!(objects(&store, "/packs/").await, []);
            check_all(&archive_in(&store), 10).await
        });
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn new_cluster_gets_what_the_archive_had_only_in_packs() {
    simulate(0..1, |world| {
        let store = start(world, 1);
        world.on(1, async |cluster| write_all(&cluster, 0..5).await);
        lose_all(world, 1);
        world.on(1, async move |cluster| {
            cluster.restore_all(&archive_in(&store)).await?;
            for name in LOGS {
                assert_eq!(ids(&cluster, name).await?, [0, 1, 2, 3, 4]);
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
fn packs_of_a_crashed_host_become_own_pieces_in_the_archive_and_are_deleted() {
    let mut refusals = [false, true].into_iter().cycle();
    simulate(0..2, |world| {
        let store = start(world, 3);
        let archive = archive_in(&store);
        // With the second seed, the packs stay, and readers have to skip them.
        let refuses_deletes = refusals.next().unwrap();
        store.faults().refuses_deletes = refuses_deletes;
        world.on(2, async |cluster| write_all(&cluster, 0..5).await);
        world.crash(1);
        world.on(2, async move |cluster| {
            let left = objects(&store, "/packs/").await;
            assert!(left.len() >= 5);
            write_all(&cluster, 5..8).await?;
            check_all(&archive, 8).await?;
            sleep(55 * SECOND).await;
            let packs = objects(&store, "/packs/").await;
            assert!(
                left.iter()
                    .all(|pack| packs.contains(pack) == refuses_deletes)
            );
            let mut counted = FaultyStore::new(0);
            counted.inner = Arc::clone(&store.inner);
            archive_in(&counted).spans("a").await?;
            assert!(counted.faults().requests < 10);
            check_all(&archive, 8).await?;
            for path in left {
                store.inner.delete(&path).await?;
            }
            check_all(&archive, 8).await
        });
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn archive_keeps_the_packed_writes_of_logs_that_get_no_leader() {
    simulate(0..1, |world| {
        let store = FaultyStore::new(0);
        start_with(world, 3, archive_in(&store).keep(40 * SECOND));
        let lone = world.on(1, async |cluster| {
            let lone = cluster.health().await.catalog.leader.unwrap().0 % 3 + 1;
            let spec = LogSpec::default().hosts([NodeId(lone)]);
            cluster.create::<List>("a", spec).await?;
            sleep(3 * SECOND).await;
            cluster.until_archived("a").await?;
            for id in 0..3 {
                write(&cluster, "a", [id]).await?;
                sleep(2 * SECOND).await;
            }
            Ok(lone)
        });
        world.crash(lone);
        world.on(lone % 3 + 1, async move |_| {
            assert_ne!(objects(&store, "/packs/").await, []);
            sleep(30 * SECOND).await;
            assert_eq!(objects(&store, "/packs/").await, []);
            let latest = ids_at(&archive_in(&store), "a", Moment::Latest).await?;
            assert_eq!(latest, [0, 1, 2]);
            Ok(())
        });
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn damage_in_a_pack_of_the_archive_hits_at_most_one_log_and_gives_no_earlier_state() {
    simulate(0..1, |world| {
        let store = start(world, 1);
        world.on(1, async move |cluster| {
            write_all(&cluster, 0..2).await?;
            let whole = store.inner.fork();
            let mut hit = 0;
            for path in objects(&whole, "/packs/").await {
                let bytes = whole.get(&path).await?.bytes().await?;
                for at in (0..bytes.len()).step_by(37) {
                    let mut damaged = bytes.to_vec();
                    damaged[at] ^= 1;
                    let broken = whole.fork();
                    broken.put(&path, damaged.into()).await?;
                    let archive = Archive::new(Arc::new(broken));
                    let mut failed = 0;
                    for name in LOGS {
                        match ids_at(&archive, name, Moment::Latest).await {
                            Ok(ids) => assert_eq!(ids, [0, 1]),
                            Err(ArchiveError::Unavailable { .. }) => failed += 1,
                            Err(error) => panic!("{error}"),
                        }
                    }
                    assert!(failed <= 1);
                    assert_eq!(archive.verify(&offline()).await.is_ok(), failed == 0);
                    hit += failed;
                }
            }
            assert!(hit > 10);
            Ok(())
        });
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn reader_of_the_archive_lists_again_when_a_pack_is_deleted() {
    simulate(0..1, |world| {
        let store = start(world, 1);
        world.on(1, async move |cluster| {
            // A reader fetches the pieces of so large a pack one by one.
            for name in LOGS {
                let log = cluster.log::<List>(name).await?;
                log.execute(&(0, "a".repeat(200_000))).await?;
            }
            sleep(3 * SECOND).await;
            assert_ne!(objects(&store, "/packs/").await, []);
            // Its first report comes with the base, after it has read all names.
            let gone = store.clone();
            let before = objects(&store, "/packs/").await;
            let mut slow = FaultyStore::new(0);
            slow.inner = Arc::clone(&store.inner);
            slow.faults().delay = Some(2 * SECOND);
            let (sender, mut has_begun) = tokio::sync::watch::channel(());
            let archive = archive_in(&slow).on_progress(move |_| sender.send_replace(()));
            let cover = async {
                has_begun.changed().await?;
                for name in LOGS {
                    cluster.until_archived(name).await?;
                }
                sleep(SECOND / 5).await;
                assert!(!objects(&gone, "/packs/").await.contains(&before[0]));
                Result::Ok(())
            };
            let (ids, covered) = tokio::join!(ids_at(&archive, "a", Moment::Latest), cover);
            covered?;
            assert_eq!(ids?, [0]);
            Ok(())
        });
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn no_pack_is_called_archived_in_a_store_that_was_emptied() {
    simulate(0..1, |world| {
        let store = start(world, 1);
        world.on(1, async move |cluster| {
            write_all(&cluster, 0..2).await?;
            for path in objects(&store, "").await {
                store.inner.delete(&path).await?;
            }
            write_all(&cluster, 2..3).await?;
            for name in LOGS {
                let latest = ids_at(&archive_in(&store), name, Moment::Latest).await?;
                assert_eq!(latest, [0, 1, 2]);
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
fn new_leader_uploads_again_what_the_packs_of_the_former_have_only_damaged() {
    simulate([0], |world| {
        let store = start(world, 3);
        world.on(2, async |cluster| write_all(&cluster, 0..5).await);
        world.crash(1);
        world.on(2, async move |cluster| {
            let packs = objects(&*store.inner, "/packs/").await;
            assert!(packs.len() >= 5);
            for path in packs {
                let mut bytes = store.inner.get(&path).await?.bytes().await?.to_vec();
                // The pieces follow the table of contents.
                let in_last_piece = bytes.len() - 8;
                bytes[in_last_piece] ^= 1;
                store.inner.put(&path, bytes.into()).await?;
            }
            write_all(&cluster, 5..8).await?;
            for name in LOGS {
                cluster.until_archived(name).await?;
                let latest = ids_at(&archive_in(&store), name, Moment::Latest).await?;
                assert_eq!(latest, (0..8).collect::<Vec<_>>(), "{name}");
            }
            Ok(())
        });
    });
}
