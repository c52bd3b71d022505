//! One call that saves all logs.

use std::sync::{Arc, Mutex};

use futures_util::future::join_all;
use quorate::ReadLevel::Linearizable;
use quorate::archive::Moment;
use quorate::simulation::{elapsed, simulate};
use quorate::{Cluster, ClusterConfig, LogSpec, NodeId};
use quorate_runtime_sim::list::List;
use quorate_runtime_sim::store::FaultyStore;
use quorate_transport::{LinkFault, TrafficDirection};
use tokio::time::timeout;

use super::{
    SECOND, archive_in, assert_fails, create, ids, ids_at, lose_all, machines, offline, start,
    write,
};
use crate::files::temp_dir;
use crate::process::run;

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn saving_and_restoring_an_archive_can_be_repeated_after_failures() {
    simulate(0..6, |world| {
        start(world, 3, "raft");
        let store = FaultyStore::new(world.random(u64::MAX));
        let progress = Arc::new(Mutex::new(String::new()));
        let shown = Arc::clone(&progress);
        let archive =
            archive_in(&store).on_progress(move |now| *shown.lock().unwrap() = now.to_string());
        let (archive, store) = world.on(1, async move |cluster| {
            assert_fails(
                cluster
                    .backup_all(&cluster.archive().await?, Linearizable)
                    .await,
                "another directory",
            );
            create(&cluster, "b", "paxos").await?;
            create(&cluster, "dropped", "raft").await?;
            write(&cluster, "a", [1]).await?;
            let earlier = cluster.backup_all(&archive, Linearizable).await?[0].point;
            write(&cluster, "a", [2]).await?;
            cluster.drop("dropped").await?;
            store.fail_until(elapsed() + 10 * SECOND);
            while cluster.backup_all(&archive, Linearizable).await.is_err() {}
            let sound = quorate::archive::Archive::new(store.inner.clone());
            assert_eq!(ids_at(&sound, "a", Moment::Time(earlier.time)).await?, [1]);
            sound.verify(&offline()).await?;
            Ok((archive, store))
        });
        lose_all(world, 3);
        world.on(3, async move |cluster| {
            store.fail_until(elapsed() + 10 * SECOND);
            while cluster.restore_all(&archive).await.is_err() {}
            assert_eq!(ids(&cluster, "a").await?, [1, 2]);
            assert_eq!(cluster.catalog().logs.len(), 2);
            Ok(())
        });
        assert!(progress.lock().unwrap().starts_with("2 of 2 logs"));
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn log_from_another_archive_does_not_count_as_restored() {
    simulate(0..1, |world| {
        start(world, 1, "raft");
        world.on(1, async |cluster| {
            let days = [1, 2].map(|seed| archive_in(&FaultyStore::new(seed)));
            for day in &days {
                write(&cluster, "a", [1]).await?;
                cluster.backup_all(day, Linearizable).await?;
            }
            cluster.drop("a").await?;
            cluster.restore_all(&days[0]).await?;
            assert_fails(cluster.restore_all(&days[1]).await, "another origin");
            Ok(cluster.restore_all(&days[0]).await?)
        });
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_rescue_prefers_the_copy_of_the_later_leader_to_a_longer_one() {
    run(async || {
        let dir = temp_dir();
        let ids = [1, 2, 3].map(NodeId);
        let dirs = ids.map(|id| dir.path().join(id.to_string()));
        let seeds = ids.map(|id| (id, format!("127.0.0.1:700{id}")));
        let mut hosts = Vec::new();
        for (id, dir) in ids.iter().zip(&dirs) {
            let config = machines(ClusterConfig::new(*id, dir, seeds.clone()));
            hosts.push(Cluster::start(config).await.unwrap());
        }
        let spec = LogSpec::default().hosts(ids);
        let log = hosts[0].create::<List>("a", spec).await.unwrap();
        write(&hosts[0], "a", [1]).await.unwrap();
        hosts[0].until_settled().await.unwrap();

        for other in &ids[1..] {
            for direction in [TrafficDirection::In, TrafficDirection::Out] {
                hosts[0].faults().set(*other, direction, LinkFault::cut());
            }
        }
        let command = (2, String::new());
        let lost = join_all((0..50).map(|_| log.execute(&command)));
        timeout(SECOND / 10, lost).await.unwrap_err();
        write(&hosts[1], "a", [3]).await.unwrap();
        for host in &hosts {
            host.shutdown().await;
        }
        let archive = archive_in(&FaultyStore::new(0));
        archive.save_stopped(&dirs, &offline()).await.unwrap();
        assert_eq!(ids_at(&archive, "a", Moment::Latest).await.unwrap(), [1, 3]);
    });
}
