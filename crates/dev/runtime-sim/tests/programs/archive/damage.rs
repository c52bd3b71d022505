//! Missing and damaged objects, and programs that give other results.

use std::sync::Arc;

use object_store::ObjectStoreExt;
use quorate::archive::{Archive, ArchiveError, Moment, Offline};
use quorate::simulation::simulate;
use quorate::{ApplyContext, Position, Queryable, TypedStateMachine};
use quorate_node::runtime::simulated::root;
use quorate_runtime_sim::list::{Item, List};
use quorate_runtime_sim::store::FaultyStore;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use super::{
    SECOND, archive_in, assert_fails, create, ids_at, objects, offline, start, start_with, write,
};

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_new_log_fails_a_verification_only_if_it_gets_no_upload() {
    simulate([0], |world| {
        let store = start(world, 3, "raft");
        world.on(1, async move |cluster| {
            cluster.until_archived("a").await?;
            store.faults().refused_puts = Some("_piece");
            create(&cluster, "new", "raft").await?;
            sleep(2 * SECOND).await;
            let archive = archive_in(&store);
            assert_fails(archive.verify(&offline()).await, "never been uploaded");
            let offline = offline();
            let (verified, ()) = tokio::join!(archive.verify(&offline), async {
                sleep(SECOND).await;
                store.faults().refused_puts = None;
            });
            assert_eq!(verified?.len(), 2);
            Ok(())
        });
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn no_missing_or_damaged_object_of_an_archive_gives_an_earlier_state() {
    simulate(0..2, |world| {
        let store = start(world, 3, "raft");
        world.on(1, async move |cluster| {
            for id in 1..=4 {
                let mut hosts = [1, 2, 3].map(quorate::NodeId);
                hosts.rotate_left(id as usize % 3);
                cluster.move_to("a", &hosts).await?;
                sleep(3 * SECOND).await;
                write(&cluster, "a", [id]).await?;
                sleep(3 * SECOND).await;
            }
            // An entry for the last digest follows, and a list of the logs has to name its piece.
            sleep(3 * SECOND).await;
            let whole = archive_in(&store);
            whole.verify(&offline()).await?;
            let mut wanted = vec![(Moment::Latest, 4)];
            for (last, entry) in (1..).zip(whole.commands("a", "0".parse()?, Moment::Latest).await?)
            {
                wanted.push((Moment::Index(entry.position), last));
                wanted.push((Moment::Time(entry.time.unwrap()), last));
            }
            let all = store.inner.fork();
            for path in objects(&all, "_").await {
                for is_missing in [true, false] {
                    let broken = all.fork();
                    let mut bytes = broken.get(&path).await?.bytes().await?.to_vec();
                    bytes[12] ^= 1;
                    broken.put(&path, bytes.into()).await?;
                    if is_missing {
                        broken.delete(&path).await?;
                    }
                    check(&Archive::new(Arc::new(broken)), &wanted, is_missing).await;
                }
            }
            all.delete(objects(&all, "_piece").await.last().unwrap())
                .await?;
            let shortened = Archive::new(Arc::new(all));
            assert_fails(
                ids_at(&shortened, "a", Moment::Latest).await,
                "objects are missing",
            );
            Ok(())
        });
    });
}

/// Checks that each moment gives the ids up to its number, or else an error with the other moments.
async fn check(archive: &Archive, wanted: &[(Moment, u64)], may_be_sound: bool) {
    let is_verified = archive.verify(&offline()).await.is_ok();
    assert!(may_be_sound || !is_verified);
    match archive
        .commands("a", Moment::Index(Position::ZERO), Moment::Latest)
        .await
    {
        Ok(listed) => assert!(
            listed.len() == 4 || (may_be_sound && listed.len() > 2),
            "{listed:?}"
        ),
        Err(error) => assert!(matches!(error, ArchiveError::Unavailable { .. }), "{error}"),
    }
    for &(moment, last) in wanted {
        match ids_at(archive, "a", moment).await {
            Ok(ids) => assert_eq!(ids, (1..=last).collect::<Vec<_>>(), "{moment}"),
            Err(ArchiveError::Unavailable { spans, .. }) => {
                // Without its oldest objects, a log looks as if they had expired.
                assert!(!is_verified || last == 1, "{moment}");
                for span in spans {
                    ids_at(archive, "a", Moment::Index(span.last.position))
                        .await
                        .unwrap();
                }
            }
            Err(error) => panic!("{error}"),
        }
    }
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn leader_mends_an_archive_whose_objects_were_deleted() {
    simulate(0..2, |world| {
        let store = FaultyStore::new(0);
        start_with(world, 1, archive_in(&store).keep(35 * SECOND));
        world.on(1, async move |cluster| {
            create(&cluster, "a", "raft").await?;
            write(&cluster, "a", 1..=500).await?;
            cluster.until_archived("a").await?;
            for path in objects(&store, "").await {
                store.delete(&path).await?;
            }
            sleep(10 * SECOND).await;
            assert_eq!(
                ids_at(&archive_in(&store), "a", Moment::Latest)
                    .await?
                    .len(),
                500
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
fn archive_keeps_what_precedes_a_damaged_base() {
    simulate(0..1, |world| {
        let store = FaultyStore::new(0);
        start_with(world, 1, archive_in(&store).keep(6 * SECOND));
        world.on(1, async move |cluster| {
            create(&cluster, "a", "raft").await?;
            for id in 1..=15 {
                write(&cluster, "a", [id]).await?;
                sleep(SECOND).await;
                for path in objects(&store, "_base").await {
                    store.inner.put(&path, "damaged".into()).await?;
                }
            }
            cluster.until_archived("a").await?;
            assert_eq!(
                ids_at(&archive_in(&store), "a", Moment::Latest)
                    .await?
                    .len(),
                15
            );
            Ok(())
        });
    });
}

/// A list whose program has changed what a command does.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(transparent)]
struct Changed(List);

impl TypedStateMachine for Changed {
    type Command = (u64, String);
    type Reply = Item;

    const COMPARED: bool = true;

    fn apply(&mut self, at: ApplyContext, (id, text): Self::Command) -> Item {
        // The simulation would notice another reply.
        Item {
            id,
            ..self.0.apply(at, (id + 1, text))
        }
    }
}

impl Queryable for Changed {
    type Query = ();
    type Answer = ();

    fn query(&self, (): ()) {}
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn program_with_other_results_does_not_restore_an_archive_unasked() {
    simulate(0..1, |world| {
        let archive = archive_in(&start(world, 1, "raft"));
        world.on(1, async move |cluster| {
            cluster.until_archived("a").await?;
            write(&cluster, "a", [1]).await?;
            cluster.until_archived("a").await?;
            let changed = Offline::new(root(), |config| config.machine("list", Changed::default));
            assert_fails(archive.verify(&changed).await, "another state");
            let path = root().join("exported");
            assert_fails(
                archive.export("a", Moment::Latest, &changed, &path).await,
                "another state",
            );
            archive
                .accept_other_results()
                .export("a", Moment::Latest, &changed, &path)
                .await?;
            Ok(())
        });
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn writes_after_an_emptied_store_or_a_renewed_archive_can_be_restored() {
    simulate(0..2, |world| {
        let store = start(world, 3, "raft");
        world.on(1, async move |cluster| {
            let archive = archive_in(&store);
            sleep(3 * SECOND).await;
            for path in objects(&store, "").await {
                store.inner.delete(&path).await?;
            }
            write(&cluster, "a", [1]).await?;
            cluster.until_archived("a").await?;
            assert_eq!(ids_at(&archive, "a", Moment::Latest).await?, [1]);
            sleep(3 * SECOND).await;
            for path in objects(&store, "_").await {
                store.inner.put(&path, "damaged".into()).await?;
            }
            cluster.renew_archive("a").await?;
            assert_eq!(ids_at(&archive, "a", Moment::Latest).await?, [1]);
            Ok(())
        });
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_lost_answer_of_a_store_with_a_retention_lock_stops_no_upload() {
    simulate([0], |world| {
        let store = start(world, 1, "raft");
        store.faults().is_locked = true;
        store.faults().refuses_deletes = true;
        world.on(1, async move |cluster| {
            for (id, part) in (1..).zip(["_piece", "logs-", "_base", "/log"]) {
                store.faults().lost_answer = Some(part);
                let name = &id.to_string();
                create(&cluster, name, "raft").await?;
                write(&cluster, name, [id]).await?;
                cluster.renew_archive(name).await?;
                sleep(10 * SECOND).await;
                assert_eq!(store.faults().lost_answer, None);
                let archived = ids_at(&archive_in(&store), name, Moment::Latest).await?;
                assert_eq!(archived, [id]);
            }
            let health = cluster.health().await;
            assert!(health.is_ok(), "{health}");
            Ok(())
        });
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn an_expired_piece_that_comes_back_fails_no_verification() {
    simulate([0], |world| {
        let store = FaultyStore::new(0);
        start_with(world, 1, archive_in(&store).keep(10 * SECOND));
        world.on(1, async move |cluster| {
            create(&cluster, "a", "raft").await?;
            write(&cluster, "a", [0]).await?;
            cluster.until_archived("a").await?;
            let early = store.inner.fork();
            for id in 1..=40 {
                write(&cluster, "a", [id]).await?;
                sleep(SECOND).await;
            }
            for path in objects(&early, "_piece").await {
                assert!(store.inner.head(&path).await.is_err(), "{path}");
                let bytes = early.get(&path).await?.bytes().await?;
                store.inner.put(&path, bytes.into()).await?;
            }
            // This reader takes the default for the time that the cluster keeps.
            let copy = Archive::new(Arc::new(store.inner.fork()));
            Ok(copy.verify(&offline()).await?)
        });
    });
}
