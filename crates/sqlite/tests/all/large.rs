//! Memory, space and times of a large database.
//!
//! `cargo test --release -p quorate-sqlite large -- --ignored --nocapture` needs Linux and 40 GB of disk.

use std::fs;
use std::process::Command;
use std::time::Instant;

use quorate_sqlite::{Database, params};

use crate::hosts::Hosts;
use crate::transfers::{Load, check_copies};

pub(crate) async fn add_megabytes(database: &Database, megabytes: usize) {
    let ten = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT 10000) \
        INSERT INTO documents SELECT randomblob(1000) FROM n";
    for _ in 0..megabytes / 10 {
        database.execute(ten, params![]).await.unwrap();
    }
}

/// Prints the time that `step` takes, and the largest memory and directory of a host afterwards.
fn measure(hosts: &mut Hosts, name: &str, step: impl FnOnce(&mut Hosts)) {
    let began = Instant::now();
    step(hosts);
    let seconds = began.elapsed().as_secs_f64();
    let number = |text: &str| {
        text.split_whitespace()
            .next()
            .unwrap()
            .parse::<u64>()
            .unwrap()
    };
    let peaks = hosts.running.values().map(|host| {
        let status = fs::read_to_string(format!("/proc/{}/status", host.id())).unwrap();
        number(status.split_once("VmHWM:").unwrap().1) >> 10
    });
    let sizes = hosts.running.keys().map(|id| {
        let used = Command::new("du").arg("-sm").arg(hosts.dir(*id)).output();
        number(&String::from_utf8_lossy(&used.unwrap().stdout))
    });
    let (memory, disk) = (peaks.max().unwrap(), sizes.max().unwrap());
    println!("{name}: {seconds:.2} s, {memory} MiB of memory so far, {disk} MiB on disk");
    assert!(memory < 500);
}

fn start(hosts: &mut Hosts, id: usize) {
    hosts.start(id);
    hosts.order(id, "ready");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Linux and 40 GB: cargo test --release -p quorate-sqlite large -- --ignored --nocapture"]
async fn two_gigabytes_are_served_moved_and_repaired_in_little_memory() {
    let (mut hosts, database) = Hosts::with("raft").await;
    database
        .execute("CREATE TABLE documents (text)", params![])
        .await
        .unwrap();
    for (added, size) in [(200, "200 MB"), (1800, "2 GB")] {
        add_megabytes(&database, added).await;
        measure(&mut hosts, size, |hosts| drop(hosts.order(1, "settle")));
        for id in 1..=3 {
            // Otherwise a new copy would get the few commands, and not the database.
            measure(&mut hosts, "  two complete snapshots", |hosts| {
                hosts.order(id, "ready");
                hosts.order(id, "snapshots");
            });
        }
        // The snapshot of a host's first stop also deletes the older of those two.
        for id in (1..=3).cycle().take(12) {
            database
                .execute("INSERT INTO documents VALUES (1)", params![])
                .await
                .unwrap();
            measure(&mut hosts, "  clean stop", |hosts| hosts.stop(id));
            measure(&mut hosts, "  start", |hosts| start(hosts, id));
        }
        hosts.kill(3);
        measure(&mut hosts, "  start after a crash", |hosts| start(hosts, 3));
    }
    // Only now, because a start would also read the journal, which grows with the time of the load.
    let load = Load::begin(&database).await;
    start(&mut hosts, 4);
    hosts.order(4, "move 2 3 4");
    measure(&mut hosts, "move", |hosts| drop(hosts.order(4, "settle")));
    hosts.kill(3);
    fs::remove_dir_all(hosts.dir(3)).unwrap();
    hosts.start(3);
    measure(&mut hosts, "repair of a lost disk", |hosts| {
        hosts.order(3, "settle");
    });
    println!("{} transfers meanwhile", load.end().await);
    check_copies(&mut hosts, [2, 3, 4]).await;
}
