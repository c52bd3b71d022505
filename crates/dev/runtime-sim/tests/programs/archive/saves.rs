//! One call that saves all logs.

use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use futures_util::future::join_all;
use quorate::ReadLevel::Linearizable;
use quorate::archive::Moment;
use quorate::simulation::{elapsed, simulate};
use quorate::{Cluster, ClusterConfig, LogSpec, NodeId};
use quorate_runtime_sim::list::List;
use quorate_runtime_sim::store::FaultyStore;
use quorate_transport::{LinkFault, TrafficDirection};
use tokio::time::{sleep, timeout};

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

/// Starts three hosts with a log `a` that has the item 1. Its leader comes first.
async fn start_three(policy: &str) -> (Vec<Cluster>, [PathBuf; 3]) {
    let dir = temp_dir();
    let ids = [1, 2, 3].map(NodeId);
    let mut dirs = ids.map(|id| dir.path().join(id.to_string()));
    let seeds = ids.map(|id| (id, format!("127.0.0.1:700{id}")));
    let mut hosts = Vec::new();
    for (id, dir) in ids.iter().zip(&dirs) {
        let config = machines(ClusterConfig::new(*id, dir, seeds.clone()));
        hosts.push(Cluster::start(config).await.unwrap());
    }
    let spec = LogSpec::new(policy.parse().unwrap()).hosts(ids);
    hosts[0].create::<List>("a", spec).await.unwrap();
    write(&hosts[0], "a", [1]).await.unwrap();
    hosts[0].until_settled().await.unwrap();
    let leader = hosts[0].health().await.log("a").unwrap().leader;
    let place = ids.iter().position(|id| Some(*id) == leader).unwrap();
    hosts.rotate_left(place);
    dirs.rotate_left(place);
    (hosts, dirs)
}

fn cut(host: &Cluster, other: &Cluster) {
    for direction in [TrafficDirection::In, TrafficDirection::Out] {
        host.faults().set(other.id(), direction, LinkFault::cut());
    }
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_rescue_prefers_the_copy_of_the_later_leader_to_a_longer_one() {
    run(async || {
        let (hosts, dirs) = start_three("raft").await;
        let log = hosts[0].log::<List>("a").await.unwrap();
        cut(&hosts[0], &hosts[1]);
        cut(&hosts[0], &hosts[2]);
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

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_rescue_prefers_a_whole_copy_to_one_with_later_entries_behind_a_hole() {
    run(async || {
        let (hosts, dirs) = start_three("paxos").await;
        let leader = &hosts[0];
        let log = leader.log::<List>("a").await.unwrap();
        let last_sound = log.execute(&(2, String::new())).await.unwrap().position;
        sleep(SECOND / 20).await;
        cut(leader, &hosts[2]);
        log.execute(&(3, String::new())).await.unwrap();
        sleep(SECOND / 20).await;
        cut(leader, &hosts[1]);
        // The third host gets the next entry, but cannot ask for the one that it has missed.
        leader
            .faults()
            .set(hosts[2].id(), TrafficDirection::Out, LinkFault::default());
        let command = (4, String::new());
        timeout(SECOND / 20, log.execute(&command))
            .await
            .unwrap_err();
        cut(leader, &hosts[2]);
        cut(&hosts[1], &hosts[2]);
        join_all(hosts.iter().map(Cluster::shutdown)).await;

        for dirs in [[&dirs[1], &dirs[2]], [&dirs[2], &dirs[1]]] {
            let archive = archive_in(&FaultyStore::new(0));
            let reports = archive.save_stopped(&dirs, &offline()).await.unwrap();
            let saved = ids_at(&archive, "a", Moment::Latest).await.unwrap();
            assert_eq!(saved, [1, 2, 3]);
            let notes = reports[0].notes.concat();
            assert!(notes.contains("is missing"), "no copy has a hole: {notes}");
        }

        // That copy alone lacks an acknowledged write.
        let (archive, file) = (archive_in(&FaultyStore::new(0)), dirs[0].join("backup"));
        let refused = archive.save_stopped(&[&dirs[2]], &offline()).await;
        let refusal = format!("may lack writes behind index {last_sound}");
        assert!(refused.unwrap_err().to_string().contains(&refusal));
        let refused = Cluster::backup_stopped(&dirs[2], "a", List::default, &file);
        assert!(refused.err().unwrap().to_string().contains(&refusal));
        let back_up = |index| Cluster::backup_damaged(&dirs[2], "a", index, List::default, &file);
        assert!(back_up(last_sound.prev()).is_err() && back_up(last_sound).is_ok());
        let accepting = offline().accept_damage("a", last_sound);
        archive.save_stopped(&[&dirs[2]], &accepting).await.unwrap();
        assert_eq!(ids_at(&archive, "a", Moment::Latest).await.unwrap(), [1, 2]);
    });
}
