//! Backups and restores in rare moments, which few seeds of the workload reach.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use quorate::ReadLevel::Linearizable;
use quorate::simulation::{SimulatedHost, Simulation, simulate};
use quorate::{Cluster, ClusterError, LogSpec, NodeId, StateMachine};
use tokio::task::spawn_local;

use crate::hosts::{idle, put, start};
use crate::queue::{Command, Queue};

/// Starts a log on three hosts, and returns a fourth host without a copy.
fn start_with_spare_host(world: &mut Simulation, policy: &'static str) -> SimulatedHost {
    start(world, 3, policy);
    let spare = Rc::new(Cell::new(None));
    let place = Rc::clone(&spare);
    world.start(1, move |host: SimulatedHost| {
        place.set(Some(host.clone()));
        idle(host)
    });
    world.settle();
    put(world, 4);
    spare.take().expect("it has started")
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_backup_that_loses_its_source_leaves_the_former_file() {
    simulate(0..6, |world| {
        let path = start_with_spare_host(world, "raft").dir().join("backup");
        let to = path.clone();
        world.on(4, async move |cluster| {
            cluster.backup("a", Linearizable, &to).await?;
            spawn_local(
                async move { while cluster.backup("a", Linearizable, &to).await.is_ok() {} },
            );
            Ok(())
        });
        (1..=3).for_each(|id| world.crash(id));
        world.wait(Duration::from_secs(5));
        let queue = world.on(4, async move |_| {
            Ok(Cluster::read_backup(&path, "queue", |chunks| {
                Ok(Queue::restore(chunks))
            })??)
        });
        assert_eq!(queue.jobs.len(), 1);
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_host_that_was_paused_during_a_restore_commits_no_write_to_the_former_log() {
    for policy in ["raft", "paxos", "primary-backup"] {
        simulate(0..2, |world| {
            let path = start_with_spare_host(world, policy).dir().join("backup");
            let former = world.on(3, async |cluster| {
                let log = cluster.log::<Queue>("a").await?;
                log.execute(&Command::Put).await?;
                Ok(log)
            });
            world.pause(3);
            world.wait(Duration::from_secs(5));
            world.on(4, async move |cluster| {
                cluster.backup("a", Linearizable, &path).await?;
                let spec = LogSpec::default();
                cluster.restore_replacing::<Queue>("a", spec, path).await?;
                Ok(())
            });
            world.heal();
            let late = world.on(3, async move |_| Ok(former.execute(&Command::Put).await));
            assert!(late.is_err(), "{policy}: this write is lost: {late:?}");
        });
    }
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_restore_is_unknown_if_a_majority_of_the_former_log_pauses_just_before_its_end() {
    simulate([0], |world| {
        let path = start_with_spare_host(world, "raft").dir().join("backup");
        world.start(2, idle);
        world.settle();
        // The restore waits for the copy on this disk.
        world.hang_disk(2);
        let outcome = Rc::new(RefCell::new(None));
        let place = Rc::clone(&outcome);
        world.on(4, async move |cluster| {
            cluster.backup("a", Linearizable, &path).await?;
            spawn_local(async move {
                let spec = LogSpec::default().hosts([1, 2, 4].map(NodeId));
                let restored = cluster.restore_replacing::<Queue>("a", spec, path).await;
                place.replace(Some(restored.map(drop)));
            });
            Ok(())
        });
        world.wait(Duration::from_secs(2));
        // Hosts 5 and 6 are no voters of the catalog, which goes on without them.
        world.on(1, async |cluster| {
            let hosts = [3, 5, 6].map(NodeId);
            cluster.move_to("a", &hosts).await?;
            while (cluster.catalog().find("a")).is_some_and(|(_, log)| log.hosts != hosts) {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
            Ok(())
        });
        world.pause(5);
        world.pause(6);
        world.mend_machine(2);
        world.wait_until("the restore ends", || outcome.borrow().is_some());
        let outcome = outcome.take().expect("it has ended");
        assert!(matches!(outcome, Err(ClusterError::Unknown)), "{outcome:?}");
    });
}
