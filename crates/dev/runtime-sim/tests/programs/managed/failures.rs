//! Copies that are outdated, lack their primary, or cannot run.

use super::*;

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn an_older_copy_of_a_former_sole_voter_is_set_aside() {
    run(async || {
        let mut hosts = Hosts::start(3).await;
        let log = hosts[2]
            .create::<Sum>("a", spec("raft").hosts([NodeId(1)]))
            .await
            .unwrap();
        assert_eq!(add(&log, 5).await, 5);
        let older = hosts.dir.path().join("older");
        hosts.stop_host(1).await;
        files::copy_dir(&hosts.dir(1), &older);
        hosts.start_host(1).await;
        hosts[2].set_copies("a", 3).await.unwrap();
        let is_whole = |health: &Health| {
            health.is_settled() && health.log("a").is_some_and(|log| log.live_copies == 3)
        };
        hosts.until(2, is_whole).await;
        assert_eq!(add(&log, 1).await, 6);

        hosts.stop_host(1).await;
        files::remove_dir(&hosts.dir(1));
        files::copy_dir(&older, &hosts.dir(1));
        hosts.start_host(1).await;
        assert_eq!(sum(&hosts[1], "a").await, 6);
        hosts.until(1, is_whole).await;
        assert_eq!(files::list(&hosts.dir(1).join("set-aside")).len(), 1);
        hosts.stop().await;
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn the_health_names_the_backup_to_promote_and_the_machine_that_a_host_lacks() {
    run(async || {
        let mut hosts = Hosts::start(3).await;
        let place = spec("primary-backup/push/one/local").hosts([1, 2].map(NodeId));
        let log = hosts[3].create::<Sum>("a", place).await.unwrap();
        let written = log.execute(&5).await.unwrap().position;
        // This host reads its own copy, so the write has reached the backup.
        let backup = hosts[2].log::<Sum>("a").await.unwrap();
        assert_eq!(
            backup
                .read(ReadLevel::Local.after(written), &())
                .await
                .unwrap()
                .reply,
            5
        );
        hosts.kill_host(1).await;
        hosts
            .until(3, |health| {
                health.to_string().contains("promote the copy on host 2")
            })
            .await;
        assert!(refusal(hosts[3].promote("a", true).await).contains("no copy of \"a\" runs here"));
        hosts[2].promote("a", true).await.unwrap();
        assert_eq!(add(&log, 1).await, 6);

        let seeds = (1..).map(NodeId).zip(&hosts.addresses);
        hosts
            .start_with(ClusterConfig::new(NodeId(1), hosts.dir(1), seeds))
            .await;
        hosts
            .until(3, |health| {
                health.to_string().contains("knows no machine \"sum\"")
            })
            .await;
        assert!(refusal(hosts[1].log::<Sum>("a").await).contains("is a \"sum\", not a"));
        hosts.stop().await;
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_host_is_ready_without_another_but_not_without_its_own_data() {
    run(async || {
        let mut hosts = Hosts::start(3).await;
        let on_two = spec("raft").hosts([NodeId(2), NodeId(3)]);
        let log = hosts[2].create::<Sum>("a", on_two).await.unwrap();
        assert_eq!(add(&log, 5).await, 5);
        let until = async |host: &Cluster, expected: Result<(), &str>| {
            let begun = Instant::now();
            loop {
                let seen = host.ready().await;
                if seen == expected.map_err(str::to_owned) {
                    return;
                }
                assert!(begun.elapsed().as_secs() < 60, "{seen:?}");
                sleep(Duration::from_millis(20)).await;
            }
        };
        until(&hosts[2], Ok(())).await;

        // The log has no quorum without host 3, so it never readmits it.
        hosts.stop_host(3).await;
        files::remove_dir(&hosts.dir(3));
        hosts.start_host(3).await;
        until(&hosts[3], Err("log \"a\" is empty or under repair")).await;
        until(&hosts[2], Ok(())).await;
        hosts.stop().await;
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_primary_that_learns_of_its_successor_gives_up_its_fence() {
    run(async || {
        use quorate_transport::{LinkFault, TrafficDirection};

        let hosts = Hosts::start(5).await;
        let place = spec("primary-backup").hosts([3, 4, 5].map(NodeId));
        hosts[1].create::<Sum>("a", place).await.unwrap();
        let mut fence = hosts[3].leadership("a").await.unwrap();
        soon(fence.wait_for(Option::is_some)).await.unwrap();
        hosts.until(1, Health::is_settled).await;

        // The other hosts still pass the reports of its backups on.
        for backup in [4, 5].map(NodeId) {
            for direction in [TrafficDirection::In, TrafficDirection::Out] {
                hosts[3].faults().set(backup, direction, LinkFault::cut());
            }
        }
        let is_replaced = |health: &Health| {
            let log = health.log("a").unwrap();
            log.leader > Some(NodeId(3)) && log.live_copies == 2
        };
        hosts.until(3, is_replaced).await;
        hosts.until(1, |health| health.logs[0].serves).await;
        soon(fence.wait_for(Option::is_none)).await.unwrap();
        hosts.stop().await;
    });
}
