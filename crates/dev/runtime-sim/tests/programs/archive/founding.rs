//! Empty hosts beside an archive that has the logs of a cluster.

use quorate::simulation::simulate;
use quorate::{ClusterClient, ClusterError, ErrorKind};
use tokio::task::spawn_local;

use super::*;

/// Archives the logs `a` and `b` with one item each, and gives all hosts empty disks.
fn lose_a_cluster(world: &mut Simulation, hosts: u64) -> FaultyStore {
    let store = start(world, hosts, "raft");
    world.on(1, async |cluster| {
        create(&cluster, "b", "raft").await?;
        for name in ["a", "b"] {
            write(&cluster, name, [1]).await?;
            cluster.until_archived(name).await?;
        }
        Ok(())
    });
    (1..=hosts).for_each(|host| world.wipe(host));
    store
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn nothing_founds_by_itself_beside_an_archive_that_has_a_cluster_or_hangs() {
    simulate([0], |world| {
        let store = lose_a_cluster(world, 1);
        store.faults().delay = Some(3600 * SECOND);
        world.heal();
        world.wait(10 * SECOND);
        world.on(1, async |cluster| {
            until_health_says(&cluster, "cannot tell whether its archive").await;
            let refusal = cluster.init().await.unwrap_err().to_string();
            assert!(refusal.contains("cannot be read"), "{refusal}");
            Ok(())
        });

        store.faults().delay = None;
        world.restart(1);
        world.wait(10 * SECOND);
        world.on(1, async |cluster| {
            until_health_says(&cluster, "its archive has the logs of one").await;
            let refusal = cluster.init().await.unwrap_err().to_string();
            assert!(refusal.contains("`Cluster::restore_all`"), "{refusal}");
            assert_eq!(cluster.archive().await?.logs().await?.len(), 2);

            cluster.init_new().await?;
            let found = cluster.log::<List>("a").await;
            assert!(matches!(found, Err(ClusterError::NotFound(_))));
            Ok(())
        });
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_restore_of_all_logs_founds_the_cluster_and_no_caller_meets_an_empty_log() {
    simulate(0..3, |world| {
        let store = lose_a_cluster(world, 3);
        // So the restore is much slower than the callers.
        store.faults().delay = Some(SECOND / 4);
        world.heal();
        let writer = world.on(2, async |cluster| {
            Ok(spawn_local(async move {
                create(&cluster, "a", "raft").await?;
                write(&cluster, "a", [2]).await?;
                ids(&cluster, "a").await
            }))
        });
        let reader = world.on(3, async |cluster| {
            Ok(spawn_local(async move { ids(&cluster, "b").await }))
        });
        world.on(1, async |cluster| {
            let archive = cluster.archive().await?;
            Ok(cluster.restore_all(&archive).await?)
        });
        assert_eq!(world.on(2, async |_| writer.await?), [1, 2]);
        assert_eq!(world.on(3, async |_| reader.await?), [1]);
        world.settle();
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_log_whose_restore_has_failed_is_unavailable_until_it_is_dropped() {
    simulate([0], |world| {
        let store = lose_a_cluster(world, 1);
        world.heal();
        store.faults().delay = Some(SECOND);
        world.on(1, async move |cluster| {
            let archive = archive_in(&store);
            // It is given up between the founding and the first log.
            tokio::select! {
                biased;
                () = until_health_says(&cluster, "it lacks 2 of them") => Ok(()),
                outcome = cluster.restore_all(&archive) => panic!("it has ended: {outcome:?}"),
            }
        });
        world.restart(1);
        world.on(1, async |cluster| {
            until_health_says(&cluster, "it lacks 2 of them").await;
            let client = ClusterClient::connect(cluster.client_address()).await?;
            let (created, found, remote) = tokio::join!(
                cluster.create::<List>("a", LogSpec::default()),
                cluster.log::<List>("a"),
                client.log::<List>("a"),
            );
            assert_eq!(created.unwrap_err().kind(), ErrorKind::Unavailable);
            assert_eq!(found.unwrap_err().kind(), ErrorKind::Unavailable);
            assert_eq!(remote.unwrap_err().kind(), ErrorKind::Unavailable);

            create(&cluster, "other", "raft").await?;
            cluster.drop("a").await?;
            cluster.drop("b").await?;
            create(&cluster, "a", "raft").await
        });
        world.settle();
    });
}
