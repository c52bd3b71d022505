//! Drops beside cuts and a store that is down, and names that are used again.

use std::time::Duration;

use quorate::archive::{Moment, Restore};
use quorate::simulation::simulate;
use quorate::{Cluster, ClusterError, DropOptions, LogSpec, NodeId, Position, Timestamp};
use quorate_node::runtime::simulated::{root, wall_time};
use quorate_runtime_sim::list::List;
use quorate_runtime_sim::store::FaultyStore;
use tokio::time::sleep;

use super::{
    SECOND, archive_in, assert_fails, create, drop_unarchived, ids, ids_at, lose_all, machines,
    start, start_with, write,
};

#[track_caller]
fn assert_refused(outcome: Result<(), ClusterError>, text: &str) {
    match outcome {
        Err(ClusterError::Refused(why)) => assert!(why.contains(text), "{why}"),
        other => panic!("{other:?}"),
    }
}

#[track_caller]
fn assert_far_above(next: Position, last: Position) {
    assert!(next > last.plus(1 << 35), "{next} follows {last}");
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_drop_is_refused_while_hosts_that_are_cut_off_can_take_writes() {
    let places = [
        ("raft", &[4, 5, 1][..]),
        ("raft", &[4]),
        ("primary-backup/push/one/local", &[4, 1, 2]),
    ];
    for (policy, hosts) in places {
        simulate([0], |world| {
            world.start(5, async |host| Ok(host.start(machines).await.map(drop)?));
            let log = world.on(4, async move |cluster| {
                let hosts = hosts.iter().copied().map(NodeId);
                let spec = LogSpec::new(policy.parse()?).hosts(hosts);
                Ok(cluster.create::<List>("a", spec).await?)
            });
            world.settle();
            for one in 1..=3 {
                world.cut(one, 4);
                world.cut(one, 5);
            }
            // The first call comes while all hosts still count as heard.
            world.on(1, async |cluster| {
                assert_refused(cluster.drop("a").await, "may still take writes");
                assert_refused(cluster.drop("a").await, "may still take writes");
                Ok(())
            });
            world.on(4, async move |_| {
                Ok(log.execute(&(1, String::new())).await?)
            });
            world.heal();
            world.settle();
            world.on(1, async |cluster| {
                assert_eq!(ids(&cluster, "a").await?, [1]);
                Ok(cluster.drop("a").await?)
            });
        });
    }
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_drop_is_refused_while_the_store_lacks_the_last_writes() {
    simulate([0], |world| {
        let store = start(world, 1, "raft");
        world.on(1, async move |cluster| {
            cluster.until_archived("a").await?;
            store.faults().down_until = Duration::MAX;
            write(&cluster, "a", [1]).await?;
            assert_refused(cluster.drop("a").await, "may lack the last writes");
            store.faults().down_until = Duration::ZERO;
            cluster.drop("a").await?;
            let archive = archive_in(&store);
            cluster.restore_from(&archive, Restore::log("a")).await?;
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
fn a_log_that_the_store_never_saw_is_not_restored_as_the_earlier_tenant() {
    simulate([0], |world| {
        let store = start(world, 1, "raft");
        let archive = archive_in(&store);
        world.on(1, async move |cluster| {
            write(&cluster, "a", [1]).await?;
            cluster.drop("a").await?;
            sleep(5 * SECOND).await;
            store.faults().down_until = Duration::MAX;
            create(&cluster, "a", "raft").await?;
            write(&cluster, "a", [2]).await?;
            drop_unarchived(&cluster, "a").await?;
            // Only the catalog can tell of that log now.
            store.faults().refused_puts = Some("");
            store.faults().down_until = Duration::ZERO;
            let restored = cluster
                .restore_from(&archive_in(&store), Restore::log("a"))
                .await;
            assert!(restored.is_err(), "{restored:?}");
            store.faults().refused_puts = Some("_");
            sleep(40 * SECOND).await;
            Ok(())
        });
        lose_all(world, 1);
        world.on(1, async move |cluster| {
            let restored = cluster.restore_from(&archive, Restore::log("a")).await;
            assert!(restored.is_err(), "{restored:?}");
            Ok(())
        });
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_primary_that_has_missed_a_promotion_does_not_mark_the_end_of_the_log() {
    simulate([0], |world| {
        let store = FaultyStore::new(0);
        let archive = archive_in(&store);
        start_with(world, 4, archive.clone());
        world.on(1, async |cluster| {
            let policy = "primary-backup/push/one/local".parse()?;
            let spec = LogSpec::new(policy).hosts([3, 1, 2].map(NodeId));
            cluster.create::<List>("a", spec).await?;
            write(&cluster, "a", [1]).await?;
            Ok(cluster.until_archived("a").await?)
        });
        world.wait(10 * SECOND);
        world.pause(3);
        world.wait(10 * SECOND);
        store.faults().down_until = Duration::MAX;
        world.on(1, async |cluster| {
            cluster.promote("a", true).await?;
            write(&cluster, "a", [2]).await?;
            cluster.drain(NodeId(3)).await?;
            drop_unarchived(&cluster, "a").await
        });
        for host in [1, 2] {
            world.crash(host);
            world.restart(host);
        }
        world.wait(10 * SECOND);
        store.faults().down_until = Duration::ZERO;
        world.heal();
        world.wait(10 * SECOND);
        world.on(1, async move |cluster| {
            let restored = cluster.restore_from(&archive, Restore::log("a")).await;
            assert_fails(restored, "choose a moment");
            Ok(())
        });
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_name_that_is_used_again_repeats_no_index() {
    simulate([0], |world| {
        let archive = archive_in(&start(world, 3, "raft"));
        let last = world.on(2, async move |cluster| {
            let mut last = write(&cluster, "a", [0]).await?;
            for policy in [
                "raft",
                "paxos",
                "primary-backup",
                "primary-backup/push/one/local",
            ] {
                let former = Moment::Index(last);
                cluster.drop("a").await?;
                create(&cluster, "a", policy).await?;
                let first = write(&cluster, "a", [1]).await?;
                assert_far_above(first, last);
                last = write(&cluster, "a", [2]).await?;
                assert_eq!(ids(&cluster, "a").await?, [1, 2]);

                cluster.until_archived("a").await?;
                assert_eq!(ids_at(&archive, "a", Moment::Index(first)).await?, [1]);
                assert!(archive.is_of_former_log("a", former).await?);
                assert!(!archive.is_of_former_log("a", Moment::Index(first)).await?);
            }
            Ok(last)
        });
        // Also after a restart of all hosts, and for a founder that was down.
        world.on(1, async |cluster| Ok(cluster.drop("a").await?));
        (1..=3).for_each(|host| world.crash(host));
        (1..=2).for_each(|host| world.restart(host));
        world.on(1, async move |cluster| {
            create(&cluster, "a", "raft").await?;
            assert_far_above(write(&cluster, "a", [3]).await?, last);
            Ok(())
        });
        world.heal();
        world.settle();
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_new_cluster_repeats_no_index_of_a_name() {
    simulate([0], |world| {
        start(world, 1, "raft");
        let (archive, last) = world.on(1, async |cluster| {
            let mut last = vec![write(&cluster, "a", [1]).await?];
            for name in ["b", "b", "c", "c"] {
                create(&cluster, name, "raft").await?;
                last.push(write(&cluster, name, [1]).await?);
                cluster.drop(name).await?;
            }
            sleep(15 * SECOND).await;
            Ok((cluster.archive().await?, last))
        });
        lose_all(world, 1);
        world.on(1, async move |cluster| {
            let named = Restore::log("a").named("b");
            cluster.restore_from(&archive, named).await?;
            assert_far_above(write(&cluster, "b", [2]).await?, last[2]);

            cluster.restore_all(&archive).await?;
            assert_far_above(write(&cluster, "a", [2]).await?, last[0]);
            create(&cluster, "c", "raft").await?;
            assert_far_above(write(&cluster, "c", [2]).await?, last[4]);

            let (file, position) = (root().join("backup"), Position(500));
            Cluster::backup_machine_at(&List::default(), "list", position, &file)?;
            let spec = LogSpec::default();
            cluster.restore::<List>("d", spec, &file).await?;
            assert_far_above(write(&cluster, "d", [2]).await?, position);
            Ok(())
        });
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_repeated_order_that_names_its_log_spares_the_next_one() {
    simulate([0], |world| {
        let archive = archive_in(&start(world, 1, "raft"));
        world.on(1, async move |cluster| {
            let id = || cluster.catalog().find("a").unwrap().0;
            let good = Moment::Index(write(&cluster, "a", [1]).await?);
            let undo = Restore::log("a").at(good).replacing_only(id());
            cluster.restore_from(&archive, undo.clone()).await?;
            write(&cluster, "a", [2]).await?;
            assert_fails(
                cluster.restore_from(&archive, undo).await,
                "is not the name",
            );
            assert_eq!(ids(&cluster, "a").await?, [1, 2]);

            let options = DropOptions::default().only(id());
            cluster.drop_with("a", options).await?;
            create(&cluster, "a", "raft").await?;
            assert_refused(cluster.drop_with("a", options).await, "is not the name");
            Ok(())
        });
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_log_that_lives_between_two_lists_of_logs_ends_with_the_second() {
    simulate([0], |world| {
        let archive = archive_in(&FaultyStore::new(0)).upload_every(20 * SECOND);
        start_with(world, 1, archive.clone());
        world.on(1, async |cluster| create(&cluster, "a", "raft").await);
        world.wait(25 * SECOND);
        world.on(1, async |cluster| {
            create(&cluster, "b", "raft").await?;
            write(&cluster, "b", [1]).await?;
            Ok(cluster.drop("b").await?)
        });
        world.wait(45 * SECOND);
        // The list that this causes must not count as the end.
        let before = world.on(1, async |cluster| {
            let before = Timestamp(wall_time().as_millis() as u64);
            create(&cluster, "c", "raft").await.map(|()| before)
        });
        world.wait(45 * SECOND);
        let logs = world.on(1, async move |_| Ok(archive.logs().await?));
        let dropped = logs.iter().find(|log| log.name == "b").unwrap();
        assert!(dropped.ended.unwrap() < before, "{dropped:?}, {before:?}");
    });
}
