//! A database in the simulation, where its folder is real and its log is not.
//!
//! This runs without a seed for tokio, so it has to pass in any order of tasks: it draws no faults,
//! and lets the cluster settle before it orders a fault or makes a call.

use std::collections::BTreeSet;

use quorate::LogSpec;
use quorate::simulation::simulate;
use quorate_sqlite::{Database, Sqlite, params};

#[test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
fn a_row_outlives_a_stop_a_power_loss_and_a_lost_disk() {
    simulate([0], |world| {
        world.start(3, async |host| {
            host.start(|config| config.machine_on_disk::<Sqlite>("sqlite"))
                .await?;
            Ok(())
        });
        world.on(1, async |cluster| {
            let database = Database::new(cluster.create("acme", LogSpec::default()).await?);
            database
                .migrate(&["CREATE TABLE t (n); INSERT INTO t VALUES (7)"])
                .await?;
            Ok(())
        });
        world.settle();
        world.lose_power(1);
        world.stop(2);
        world.wipe(3);
        world.heal();
        world.settle();
        for id in 1..=3 {
            let rows: Vec<(i64,)> = world.on(id, async |cluster| {
                let database = Database::new(cluster.log("acme").await?);
                Ok(database.query("SELECT n FROM t", params![]).await?)
            });
            assert_eq!(rows, [(7,)]);
        }
    });
}

#[test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
fn tokens_differ_between_databases_and_outlive_a_crash() {
    const NAMES: [&str; 4] = ["a", "b", "c", "d"];
    simulate([0], |world| {
        world.start(1, async |host| {
            host.start(|config| config.machine_on_disk::<Sqlite>("sqlite"))
                .await?;
            Ok(())
        });
        let drawn: Vec<String> = world.on(1, async |cluster| {
            let mut calls = tokio::task::JoinSet::new();
            let mut databases = Vec::new();
            for name in NAMES {
                let database = Database::new(cluster.create(name, LogSpec::default()).await?);
                database.migrate(&["CREATE TABLE t (a)"]).await?;
                databases.push(database);
            }
            // All at one log index, and in one millisecond.
            for database in databases {
                let insert = "INSERT INTO t VALUES (hex(randomblob(16))) RETURNING a";
                calls.spawn(async move { database.execute(insert, params![]).await?.rows() });
            }
            let rows = calls.join_all().await.into_iter();
            Ok(rows.collect::<Result<Vec<Vec<_>>, _>>()?.concat())
        });
        let drawn: BTreeSet<_> = drawn.into_iter().collect();
        assert_eq!(drawn.len(), NAMES.len());
        world.crash(1);
        world.heal();
        world.settle();
        let stored = world.on(1, async |cluster| {
            let mut stored = BTreeSet::new();
            for name in NAMES {
                let database = Database::new(cluster.log(name).await?);
                stored.extend(
                    database
                        .query::<String>("SELECT a FROM t", params![])
                        .await?,
                );
            }
            Ok(stored)
        });
        assert_eq!(stored, drawn);
    });
}
