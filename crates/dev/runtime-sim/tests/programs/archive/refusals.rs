//! Calls and settings that would give a wrong archive or a wrong state, and are refused.

use std::sync::Arc;
use std::time::Duration;

use object_store::ObjectStoreExt;
use quorate::ReadLevel::Linearizable;
use quorate::archive::{Archive, Moment, Restore};
use quorate::simulation::simulate;
use quorate::{Cluster, ClusterConfig, LogSpec, NodeId};
use quorate_runtime_sim::list::List;
use quorate_runtime_sim::store::FaultyStore;
use tokio::time::sleep;

use super::{
    SECOND, archive_in, assert_fails, create, ids, ids_at, machines, objects, offline, start, write,
};
use crate::files::{copy_dir, temp_dir};
use crate::process::run;

/// Returns the config of a cluster with one host.
fn alone(dir: &std::path::Path) -> ClusterConfig {
    machines(ClusterConfig::new(
        NodeId(1),
        dir,
        [(NodeId(1), "127.0.0.1:7000")],
    ))
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn an_archive_with_impossible_times_keeps_its_host_from_starting() {
    run(async || {
        let usual = archive_in(&FaultyStore::new(0));
        for (archive, setting) in [
            (usual.clone().upload_every(Duration::ZERO), "upload_every"),
            (usual.clone().upload_every(SECOND * 100_000), "upload_every"),
            (usual.keep(SECOND / 2), "keep"),
        ] {
            let started = Cluster::start(alone(temp_dir().path()).archive(archive)).await;
            let error = started.unwrap_err().to_string();
            assert!(error.contains(setting), "{error}");
        }
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn an_archive_without_logs_fails_its_verification_and_one_in_memory_is_left_out() {
    simulate([0], |world| {
        let store = start(world, 3, "raft");
        world.on(1, async move |cluster| {
            let empty = archive_in(&FaultyStore::new(0));
            assert!(empty.verify(&offline()).await.is_err());

            create(&cluster, "cache", "raft/push/quorum/linearizable/memory").await?;
            let error = cluster.until_archived("cache").await.unwrap_err();
            assert!(error.to_string().contains("in memory"), "{error}");
            cluster.until_archived("a").await?;
            sleep(3 * SECOND).await;
            assert_eq!(archive_in(&store).verify(&offline()).await?.len(), 2);
            Ok(())
        });
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn no_state_is_saved_into_the_uploads_of_a_cluster() {
    simulate([0], |world| {
        let store = start(world, 1, "raft");
        world.on(1, async move |cluster| {
            cluster.until_archived("a").await?;
            // The host cannot tell that this is its own store.
            let saved = cluster
                .backup_all(&Archive::new(store.inner), Linearizable)
                .await;
            assert_fails(saved, "another directory");
            Ok(())
        });
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn an_object_of_a_later_format_is_not_read_as_one_of_this() {
    simulate([0], |world| {
        let store = start(world, 1, "raft");
        world.on(1, async move |cluster| {
            write(&cluster, "a", [1]).await?;
            cluster.until_archived("a").await?;
            // These are a byte of the magic number, and the version.
            for place in [0, 8] {
                let later = store.inner.fork();
                for path in objects(&later, "_").await {
                    let mut bytes = later.get(&path).await?.bytes().await?.to_vec();
                    bytes.truncate(bytes.len() - 4);
                    bytes[place] += 9;
                    let of_path = crc32c::crc32c(path.as_ref().as_bytes());
                    bytes.extend(crc32c::crc32c_append(of_path, &bytes).to_le_bytes());
                    later.put(&path, bytes.into()).await?;
                }
                let state = ids_at(&Archive::new(Arc::new(later)), "a", Moment::Latest).await;
                assert_fails(state, "a later version has written");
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
fn a_damaged_list_of_logs_is_not_taken_for_an_empty_one() {
    simulate([0], |world| {
        let store = start(world, 1, "raft");
        world.on(1, async move |cluster| {
            write(&cluster, "a", [1]).await?;
            cluster.until_archived("a").await?;
            sleep(3 * SECOND).await;
            let damaged = Arc::new(store.inner.fork());
            let archive = Archive::new(damaged.clone());
            let lists = objects(&*damaged, "logs-").await;
            for path in &lists {
                damaged.put(path, "damaged".into()).await?;
            }
            assert_fails(
                ids_at(&archive, "a", Moment::Latest).await,
                "Delete it to go on",
            );
            for path in &lists {
                damaged.delete(path).await?;
            }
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
fn a_restore_to_a_time_that_is_not_uploaded_yet_waits_for_all_its_writes() {
    simulate([0], |world| {
        start(world, 3, "raft");
        world.on(1, async move |cluster| {
            write(&cluster, "a", [1]).await?;
            cluster.until_archived("a").await?;
            let index = write(&cluster, "a", [2]).await?;
            let log = cluster.log::<List>("a").await?;
            let time = log.feed(index).next().await?.time.unwrap();
            let restore = Restore::log("a").at(Moment::Time(time)).named("b");
            cluster
                .restore_from(&cluster.archive().await?, restore)
                .await?;
            assert_eq!(ids(&cluster, "b").await?, [1, 2]);
            Ok(())
        });
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_rescue_mixes_no_clusters_and_hides_no_later_state() {
    run(async || {
        let dir = temp_dir();
        let [own, image, other, missing] =
            ["own", "image", "other", "missing"].map(|name| dir.path().join(name));
        for (dir, id) in [(&other, 1), (&own, 1), (&own, 2)] {
            if id == 2 {
                copy_dir(&own, &image);
            }
            let cluster = Cluster::start(alone(dir)).await.unwrap();
            cluster
                .create::<List>("a", LogSpec::default())
                .await
                .unwrap();
            write(&cluster, "a", [id]).await.unwrap();
            cluster.until_settled().await.unwrap();
            cluster.shutdown().await;
        }
        let archive = archive_in(&FaultyStore::new(0));
        let save =
            async |dirs: &[&std::path::PathBuf]| archive.save_stopped(dirs, &offline()).await;
        assert_fails(save(&[&own, &missing]).await, "is no directory");
        assert_fails(save(&[&own, &other]).await, "another cluster");
        save(&[&image, &own]).await.unwrap();
        assert_fails(save(&[&image]).await, "was saved here before");
        assert_eq!(ids_at(&archive, "a", Moment::Latest).await.unwrap(), [1, 2]);
    });
}
