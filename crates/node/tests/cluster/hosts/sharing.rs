//! Logs beside others that are quiet, flooded, slow or without a quorum.

use bytes::Bytes;
use quorate_core::{ByteBudget, RequestError};

use super::*;
use crate::harness::STALLING;

const ONE: NodeId = NodeId(1);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: `cargo xtask long-tests` runs it"]
async fn quiet_logs_hold_no_segments_and_keep_their_records() {
    let mut hosts = Hosts::start(small_segments, &["busy", "quiet", "closed"]).await;
    let written = [
        hosts.increment("quiet", "x").await,
        hosts.increment("closed", "x").await,
    ];
    hosts.log(ONE, "closed").stop().await;
    hosts.running[&ONE]
        .found("no-quorum", raft(&VOTERS))
        .await
        .unwrap();
    let long = "x".repeat(4000).leak();
    for _ in 0..250 {
        hosts.increment("busy", long).await;
    }
    let logs = hosts.dir(ONE).join("logs");
    let segments = || {
        let names = std::fs::read_dir(&logs)
            .unwrap()
            .map(|file| file.unwrap().path());
        names
            .filter(|name| name.extension().is_some_and(|it| it == "segment"))
            .count()
    };
    // Of the 16 that were written.
    until(|| segments() <= 7).await;
    assert!(!logs.join("_shared.0000000000000001.segment").exists());

    for id in VOTERS {
        hosts.stop_host(id).await;
    }
    for id in [ONE, NodeId(2)] {
        hosts.start_host(id, &["quiet", "closed"]).await;
    }
    for (name, written) in ["quiet", "closed"].into_iter().zip(written) {
        assert_eq!(count(&hosts.log(ONE, name), "x").await, written);
    }
    hosts.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: `cargo xtask long-tests` runs it"]
async fn logs_that_would_each_fill_the_budget_share_it() {
    const BUDGET: u64 = ByteBudget::MIN;
    let dir = tempfile::tempdir().unwrap();
    let host = Host::start(HostConfig::new(ClusterId(1), ONE, dir.path()).budget(BUDGET))
        .await
        .unwrap();
    let (mut logs, command) = (Vec::new(), Bytes::from(vec![7; 512 << 10]));
    for number in 0..12 {
        logs.push(
            host.found(&format!("full-{number}"), raft(&[ONE]))
                .await
                .unwrap(),
        );
    }
    // Each stays below the 4 MiB after which it would take a snapshot by itself.
    for log in &logs {
        for _ in 0..7 {
            within(async {
                while log.propose(command.clone()).await.is_err() {
                    sleep(Duration::from_millis(5)).await;
                }
            })
            .await;
        }
    }
    until(|| host.status().memory_bytes <= BUDGET / 4).await;
    let held: u64 = logs.iter().map(|log| log.status().borrow().log.bytes).sum();
    assert!(held < BUDGET / 2, "{held}");

    // Without a quorum, commands stay pending. A log above its share takes no more of them.
    let mut stuck = Vec::new();
    for number in 0..12 {
        stuck.push(
            host.found(&format!("stuck-{number}"), raft(&VOTERS))
                .await
                .unwrap(),
        );
    }
    let mut pending = Vec::new();
    for log in stuck.iter().cycle().take(12 * 7) {
        pending.push(log.propose(command.clone()));
        log.inspect(|_, _| ()).await.unwrap();
    }
    let other = host.found("other", raft(&[ONE])).await.unwrap();
    assert_eq!(within(other.propose("x".into())).await.unwrap().reply, 1);
    // On a slow machine, the first commands have expired and made room for the last ones.
    loop {
        let answer = pending.pop().expect("a command is refused").await;
        if matches!(answer, Err(RequestError::Overloaded { .. })) {
            break;
        }
    }
    host.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "long: `cargo xtask long-tests` runs it"]
async fn other_logs_go_on_while_one_applies_a_slow_command() {
    let dir = tempfile::tempdir().unwrap();
    let host = Host::start(HostConfig::new(ClusterId(1), ONE, dir.path()))
        .await
        .unwrap();
    let slow = host.found("slow", raft(&[ONE])).await.unwrap();
    let other = host.found("other", raft(&[ONE])).await.unwrap();
    increment_surely(&slow, "x").await;
    increment_surely(&other, "x").await;
    let others = async {
        for _ in 0..20 {
            increment_surely(&other, "x").await;
        }
    };
    tokio::select! {
        _ = slow.propose(STALLING.into()) => panic!("the other log has waited for it"),
        () = others => {}
    }
    host.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_log_goes_on_once_the_one_that_has_filled_the_disk_is_removed() {
    let (dir, disk) = (
        tempfile::tempdir().unwrap(),
        quorate_journal::MemDisk::new(),
    );
    disk.set_capacity(Some(512 << 10));
    let mut config = NodeConfig::new(ClusterId(1), ONE, dir.path());
    small_segments(&mut config);
    config.replica.snapshot_every_bytes = 8 << 20;
    let config = HostConfig::from(config).logs_disk(disk);
    let host = Host::start(config).await.unwrap();
    let small = host.found("small", raft(&[ONE])).await.unwrap();
    let written = increment_surely(&small, "x").await.reply;
    let large = host.found("large", raft(&[ONE])).await.unwrap();
    increment_surely(&large, "x").await;
    while within(large.propose(vec![7; 4000].into())).await.is_ok() {}
    host.remove("large").await.unwrap();
    assert!(increment_surely(&small, "x").await.reply > written);
    assert!(host.failure().is_none());
    host.stop().await;
}
