//! Backups and restores, also without the quorum of the catalog.

use std::pin::pin;
use std::time::Duration;

use futures_util::FutureExt;
use quorate::simulation::expect_panic;
use quorate::{ClientError, ClusterClient, ClusterError};
use quorate_core::{Position, Timestamp};

use super::*;
use crate::process::TICK;

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn logs_outlive_the_catalog_and_a_new_cluster_begins_with_their_backups() {
    run(async || {
        let (mut hosts, new) = tokio::join!(Hosts::start(5), Hosts::start(3));
        let place = spec("raft").hosts([4, 5].map(NodeId));
        assert_eq!(add(&hosts[1].create("a", place).await.unwrap(), 5).await, 5);
        for id in 3..=5 {
            let health = hosts
                .until(id, |health| health.is_settled() && health.logs.len() == 1)
                .await;
            assert_eq!(health.catalog.hosts, [1, 2, 3].map(NodeId));
        }
        for id in 1..=5 {
            hosts.stop_host(id).await;
        }
        // Their ports for clients are new, which the catalog cannot learn.
        for id in 3..=5 {
            hosts.start_host(id).await;
        }
        let client = ClusterClient::connect(hosts[4].client_address())
            .await
            .unwrap();
        assert_eq!(add(&client.log("a").await.unwrap(), 1).await, 6);
        assert_eq!(
            add(&hosts[3].create("a", spec("raft")).await.unwrap(), 1).await,
            7
        );
        assert!(!hosts[3].health().await.catalog.serves);
        let file = hosts.dir.path().join("a.backup");
        hosts[3]
            .backup("a", ReadLevel::Linearizable, &file)
            .await
            .unwrap();

        let restore = async |policy: &str| {
            let log = new[2].restore::<Sum>(policy, spec(policy), &file).await;
            assert_eq!(add(&log.unwrap(), 1).await, 8);
            assert_eq!(new[2].catalog().find(policy).unwrap().1.hosts.len(), 3);
        };
        let all = async {
            tokio::join!(
                restore("raft"),
                restore("paxos"),
                restore("primary-backup/push/quorum"),
                restore("primary-backup/push/one/local")
            )
        };
        let restored = tokio::time::timeout(PATIENCE, Box::pin(all)).await;
        assert!(restored.is_ok(), "{}", new[2].health().await);
        assert!(
            refusal(new[1].restore::<Sum>("raft", spec("raft"), &file).await).contains("exists")
        );
        files::write(&file, "something else");
        assert!(
            refusal(new[1].restore::<Sum>("b", spec("raft"), &file).await)
                .contains("another kind of file")
        );
        assert_eq!(new[1].catalog().find("b"), None);
        tokio::join!(hosts.stop(), new.stop());
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn the_directory_of_the_last_host_gives_backups_without_any_quorum() {
    run(async || {
        let (mut hosts, new) = tokio::join!(Hosts::start(3), Hosts::start(1));
        let policies = ["raft", "paxos/pull", "primary-backup/push/quorum"];
        for policy in policies {
            // Both copies are needed for a write, so both have it.
            let place = spec(policy).hosts([2, 3].map(NodeId));
            assert_eq!(
                add(&hosts[1].create(policy, place).await.unwrap(), 5).await,
                5
            );
        }
        let place = spec("raft").hosts([NodeId(3)]);
        assert_eq!(
            add(&hosts[1].create("alone", place).await.unwrap(), 5).await,
            5
        );
        for id in 1..=3 {
            hosts.kill_host(id).await;
        }
        let file = hosts.dir.path().join("backup");
        let backup =
            |host, name| Cluster::backup_stopped(&hosts.dir(host), name, Sum::default, &file);
        for name in policies.into_iter().chain(["alone"]) {
            assert_eq!(backup(3, name).unwrap().damage, None);
            assert_eq!(
                add(&new[1].restore(name, spec("raft"), &file).await.unwrap(), 1).await,
                6
            );
        }
        let [mut longer, mut later] = [3, 3].map(|host| backup(host, "raft").unwrap());
        longer.last.0 = longer.last.0.plus(100);
        later.last.1.round += 1;
        assert!(later.recency() > longer.recency());
        expect_panic("no 5");
        let good = files::read(&file);
        let said = refusal(Cluster::backup_stopped(
            &hosts.dir(3),
            "raft",
            || Panics,
            &file,
        ));
        assert!(
            said.contains("has panicked") && said.contains("no 5"),
            "{said}"
        );
        assert_eq!(files::read(&file), good);
        assert!(refusal(backup(2, "alone")).contains("no copy of this log"));
        assert!(refusal(backup(3, "other")).contains("has no log"));
        assert!(refusal(backup(4, "alone")).contains("no readable catalog"));
        new.stop().await;
    });
}

/// Machine with the commands of [`Sum`], which panics at each.
#[derive(Clone, Serialize, Deserialize)]
struct Panics;

impl TypedStateMachine for Panics {
    type Command = u64;
    type Reply = u64;

    fn apply(&mut self, _: ApplyContext, amount: u64) -> u64 {
        panic!("no {amount}")
    }
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn restore_replaces_a_log_while_a_program_creates_it_and_after_it_has_lost_its_quorum() {
    run(async || {
        let mut hosts = Hosts::start(3).await;
        let file = hosts.dir.path().join("backup");
        let former = hosts[1].create("a", spec("raft")).await.unwrap();
        add(&former, 5).await;
        hosts[1]
            .backup("a", ReadLevel::Linearizable, &file)
            .await
            .unwrap();
        add(&former, 1).await;
        let program = async {
            loop {
                let log = hosts[2].create::<Sum>("a", spec("raft")).await.unwrap();
                match log
                    .read(ReadLevel::Linearizable, &())
                    .await
                    .map(|read| read.reply)
                {
                    Ok(5) => break,
                    Ok(6) | Err(ClientError::Gone) => {}
                    other => panic!("{other:?}"),
                }
                sleep(TICK).await;
            }
        };
        let restore = async {
            let log = hosts[3].restore_replacing::<Sum>("a", spec("raft"), &file);
            log.await.unwrap();
            assert!(matches!(former.execute(&1).await, Err(ClientError::Gone)));
        };
        let both = Box::pin(async { tokio::join!(program, restore) });
        tokio::time::timeout(PATIENCE, both).await.unwrap();
        assert_eq!(hosts[3].catalog().logs.len(), 1);

        // A free name needs no replacement.
        let alone = spec("raft").hosts([NodeId(3)]);
        add(
            &hosts[3].restore_replacing("b", alone, &file).await.unwrap(),
            1,
        )
        .await;
        hosts.kill_host(3).await;
        // Otherwise it might only be cut off, and go on taking writes.
        hosts[1].drain(NodeId(3)).await.unwrap();
        let rescue = Box::pin(hosts[1].restore_replacing::<Sum>("b", spec("paxos"), &file));
        tokio::time::timeout(PATIENCE, rescue)
            .await
            .unwrap()
            .unwrap();
        assert_eq!(sum(&hosts[2], "b").await, 5);
        hosts.stop().await;
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_cancellation_that_comes_after_its_restore_drops_no_log() {
    run(async || {
        let hosts = Hosts::start(3).await;
        let file = hosts.dir.path().join("backup");
        add(&hosts[1].create("a", spec("raft")).await.unwrap(), 5).await;
        hosts[1].backup("a", ReadLevel::Local, &file).await.unwrap();
        let mut cancel = pin!(hosts[2].drop("a (restoring)"));
        let begin = async {
            while hosts[2].catalog().find("a (restoring)").is_none() {
                sleep(Duration::from_millis(1)).await;
            }
            // The call looks the name up, and then its caller stands still.
            assert!(cancel.as_mut().now_or_never().is_none());
        };
        let restore = hosts[1].restore_replacing::<Sum>("a", spec("raft"), &file);
        let (restored, ()) = tokio::join!(restore, begin);
        assert_eq!(add(&restored.unwrap(), 1).await, 6);
        assert!(matches!(cancel.await, Err(ClusterError::Refused(_))));
        assert_eq!(sum(&hosts[3], "a").await, 6);
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn default_copies_grow_to_three_after_a_restore_and_block_no_drain() {
    run(async || {
        let mut hosts = Hosts::start(1).await;
        let file = hosts.dir.path().join("backup");
        add(&hosts[1].create("made", spec("raft")).await.unwrap(), 5).await;
        hosts[1]
            .backup("made", ReadLevel::Linearizable, &file)
            .await
            .unwrap();
        hosts[1]
            .restore::<Sum>("restored", spec("raft"), &file)
            .await
            .unwrap();
        hosts[1]
            .create::<Sum>("chosen", spec("raft").copies(1))
            .await
            .unwrap();
        let has = |health: &Health, copies: [usize; 3]| {
            health.is_settled() && health.logs.iter().map(|log| log.hosts.len()).eq(copies)
        };
        for (id, copies) in [(2, [1, 1, 1]), (3, [3, 3, 1])] {
            let seeds = [(NodeId(1), &hosts.addresses[0])];
            let config = ClusterConfig::new(NodeId(id), hosts.dir(id), seeds);
            hosts.start_with(config.machine("sum", Sum::default)).await;
            let is_grown = |health: &Health| health.hosts.len() as u64 == id && has(health, copies);
            let notes = hosts.until(1, is_grown).await.notes.concat();
            assert!(
                notes.contains("log \"chosen\" has only one copy"),
                "{notes}"
            );
        }
        hosts[2].drain(NodeId(1)).await.unwrap();
        hosts.until(2, |health| has(health, [2, 2, 1])).await;
        assert_eq!(sum(&hosts[3], "restored").await, 5);
        hosts.stop().await;
    });
}

/// Replies with the log time of each command.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Times;

impl TypedStateMachine for Times {
    type Command = ();
    type Reply = Timestamp;

    fn apply(&mut self, at: ApplyContext, (): ()) -> Timestamp {
        at.time
    }
}

impl Queryable for Times {
    type Query = ();
    type Answer = ();

    fn query(&self, (): ()) {}
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn no_index_repeats_after_a_restore_and_a_feed_tells_the_time_of_each_command() {
    run(async || {
        let mut hosts = Hosts::new(1);
        hosts
            .start_with(hosts.config(1).machine("times", Times::default))
            .await;
        let file = hosts.dir.path().join("backup");
        Cluster::backup_machine_at(&Times, "times", Position(500), &file).unwrap();
        let mut log = soon(hosts[1].restore::<Times>("a", spec("raft"), &file))
            .await
            .unwrap();
        let mut last = Position(500);
        for _ in 0..3 {
            let first = log.execute(&()).await.unwrap();
            assert!(first.position > last, "{} after {last}", first.position);
            let entry = log.feed(first.position).next().await.unwrap();
            assert_eq!(entry.time, Some(first.reply));
            last = first.position;
            let writer = async {
                while let Ok(applied) = log.execute(&()).await {
                    last = applied.position;
                    sleep(TICK).await;
                }
            };
            let restore = hosts[1].restore_replacing("a", spec("raft"), &file);
            let ((), new) = soon(Box::pin(async { tokio::join!(writer, restore) })).await;
            log = new.unwrap();
        }
        hosts.stop().await;
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn a_backup_is_restored_only_as_its_kind_and_only_by_a_program_that_knows_its_version() {
    #[derive(Clone, Serialize, Deserialize)]
    struct LaterSum(u64);

    impl TypedStateMachine for LaterSum {
        type Command = ();
        type Reply = ();

        const VERSION: u16 = 2;

        fn apply(&mut self, _: ApplyContext, (): ()) {}
    }

    run(async || {
        let hosts = Hosts::start(1).await;
        let file = hosts.dir.path().join("backup");
        let restore = async || hosts[1].restore::<Sum>("a", spec("raft"), &file).await;
        Cluster::backup_machine(&Sum(5), "other", &file).unwrap();
        assert!(refusal(restore().await).contains("\"other\""));
        let read = Cluster::read_backup(&file, "sum", |_| Ok(()));
        assert!(refusal(read).contains("not of a \"sum\""));
        Cluster::backup_machine(&LaterSum(5), "sum", &file).unwrap();
        let said = refusal(restore().await);
        assert!(said.contains("later version"), "{said}");
        assert!(hosts[1].catalog().logs.is_empty());
    });
}

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "long: `cargo xtask ci` runs it optimised"
)]
fn of_two_restores_under_one_name_one_is_refused_and_no_replacement_takes_the_name_of_a_log() {
    run(async || {
        let hosts = Hosts::start(3).await;
        let files = [1, 2].map(|sum| {
            let file = hosts.dir.path().join(sum.to_string());
            Cluster::backup_machine(&Sum(sum), "sum", &file).unwrap();
            file
        });
        let restore = |file| hosts[1].restore::<Sum>("a", spec("raft"), file);
        let (one, other) = tokio::join!(restore(&files[0]), restore(&files[1]));
        assert_ne!(one.is_ok(), other.is_ok());
        let restored = if one.is_ok() { 1 } else { 2 };
        assert_eq!(sum(&hosts[2], "a").await, restored);

        let in_the_way = hosts[1].create::<Sum>("a (restoring)", spec("raft")).await;
        assert!(refusal(in_the_way).contains("reserved for restores"));
        let replaced = hosts[1].restore_replacing::<Sum>("a", spec("raft"), &files[0]);
        replaced.await.unwrap();
        assert_eq!(sum(&hosts[2], "a").await, 1);
    });
}
