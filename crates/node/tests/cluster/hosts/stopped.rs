//! Reading the logs of a stopped host whose shared journal is damaged.

use std::fs::{self, OpenOptions};
use std::io::{Read, Seek, SeekFrom, Write};
use std::path::Path;

use quorate_core::Position;
use quorate_journal::{FileDisk, SegmentItem, inspect};
use quorate_node::{Node, StoppedLogs, StoppedMember};
use quorate_paxos::{Paxos, PaxosConfig};
use quorate_primary_backup::{PrimaryBackup, PrimaryBackupConfig};

use super::*;

const ALONE: [NodeId; 1] = [NodeId(1)];
const WRITES: usize = 24;

/// Starts a host with a log of each protocol.
async fn found(dir: &Path, tune: fn(&mut NodeConfig)) -> (Host, [Node<Counters>; 3]) {
    let mut config = NodeConfig::new(ClusterId(1), ALONE[0], dir);
    tune(&mut config);
    let host = Host::start(HostConfig::from(config)).await.unwrap();
    let paxos = LogConfig::new::<Paxos>(PaxosConfig::for_voters(&ALONE), Counters::default);
    let primary = PrimaryBackupConfig::for_voters(&ALONE);
    let primary = LogConfig::new::<PrimaryBackup>(primary, Counters::default);
    let logs = [
        host.found("a", raft(&ALONE)).await.unwrap(),
        host.found("b", paxos).await.unwrap(),
        host.found("c", primary).await.unwrap(),
    ];
    (host, logs)
}

/// Writes to each log in turn. Returns the log indexes of the writes of each.
async fn write(dir: &Path) -> [Vec<Position>; 3] {
    let (host, logs) = found(dir, small_segments).await;
    let (name, mut written) = ("x".repeat(2000).leak(), [const { Vec::new() }; 3]);
    let files = || fs::read_dir(dir.join("logs")).unwrap().flatten();
    let names = || files().map(|file| file.file_name().into_string().unwrap());
    for round in 0..WRITES {
        // The last writes are in no snapshot.
        if round == WRITES - 4 {
            until(|| names().filter(|name| name.ends_with(".snapshot")).count() >= 3).await;
        }
        for (log, written) in logs.iter().zip(&mut written) {
            written.push(increment_surely(log, name).await.position);
        }
    }
    host.stop().await;
    written
}

fn read(dir: &Path) -> [StoppedMember<Counters>; 3] {
    let (logs, empty) = (StoppedLogs::open(dir).unwrap().unwrap(), Counters::default);
    [
        logs.read::<Raft, _>("a", RaftConfig::for_voters(&ALONE), empty),
        logs.read::<Paxos, _>("b", PaxosConfig::for_voters(&ALONE), empty),
        logs.read::<PrimaryBackup, _>("c", PrimaryBackupConfig::for_voters(&ALONE), empty),
    ]
    .map(|member| member.unwrap().unwrap())
}

/// Returns the number of writes in each log, after checking that they are all up to its log index.
fn counts(dir: &Path, written: &[Vec<Position>; 3], is_damaged: bool) -> [usize; 3] {
    let members = read(dir);
    std::array::from_fn(|log| {
        let member = &members[log];
        assert_eq!(member.damage.is_some(), is_damaged);
        let count = written[log].partition_point(|at| *at <= member.position);
        let counts = member.state.machine().counts();
        assert_eq!(counts.values().sum::<u64>(), count as u64);
        count
    })
}

fn flip(path: &Path, at: u64) {
    let open = OpenOptions::new().read(true).write(true).open(path);
    let (mut file, mut byte) = (open.unwrap(), [0]);
    file.seek(SeekFrom::Start(at)).unwrap();
    file.read_exact(&mut byte).unwrap();
    file.seek(SeekFrom::Start(at)).unwrap();
    file.write_all(&[byte[0] ^ 1]).unwrap();
}

#[tokio::test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
async fn a_damaged_record_costs_at_most_the_entries_of_its_own_log_behind_the_snapshot() {
    let (dir, plain) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (written, logs) = (write(dir.path()).await, dir.path().join("logs"));
    assert_eq!(counts(dir.path(), &written, false), [WRITES; 3]);

    // Without the journal, the snapshots are left.
    let shared = fs::read_dir(&logs).unwrap().flatten().filter_map(|file| {
        let name = file.file_name().into_string().unwrap();
        let own = plain.path().join(name.strip_prefix("_shared.")?);
        Some((file.path(), own))
    });
    let shared: Vec<_> = shared.collect();
    for (from, to) in &shared {
        fs::rename(from, to).unwrap();
    }
    let least = counts(dir.path(), &written, true);
    assert!(least.iter().all(|count| (1..WRITES).contains(count)));
    for (to, from) in &shared {
        fs::copy(from, to).unwrap();
    }

    let mut losses = 0;
    let rows = inspect(FileDisk::read_only(plain.path())).unwrap();
    for row in rows.filter(|row| matches!(row.what, SegmentItem::Record { .. })) {
        let path = logs.join(format!("_shared.{}", row.file));
        flip(&path, row.offset + 50);
        let counts = counts(dir.path(), &written, true);
        let short = counts.iter().filter(|count| **count < WRITES).count();
        assert!(short <= 1, "{row}: {counts:?}");
        assert!(counts.iter().zip(least).all(|(has, least)| *has >= least));
        losses += short;
        flip(&path, row.offset + 50);
    }
    assert!(losses >= least.iter().map(|least| WRITES - least).sum());
}

#[tokio::test]
async fn a_compacted_log_without_its_snapshot_counts_as_damaged() {
    let dir = tempfile::tempdir().unwrap();
    let tune = |config: &mut NodeConfig| config.replica.snapshot_every_bytes = 32 << 10;
    let (host, logs) = found(dir.path(), tune).await;
    let (name, mut written) = ("x".repeat(2000).leak(), [const { Vec::new() }; 3]);
    for (log, written) in logs.iter().zip(&mut written) {
        while log.status().borrow().log.compacted == Position::ZERO {
            written.push(increment_surely(log, name).await.position);
        }
        // This makes the compaction durable.
        written.push(increment_surely(log, name).await.position);
    }
    host.stop().await;
    for file in fs::read_dir(dir.path().join("logs")).unwrap().flatten() {
        if file.path().extension().is_some_and(|it| it == "snapshot") {
            fs::remove_file(file.path()).unwrap();
        }
    }
    assert_eq!(counts(dir.path(), &written, true), [0; 3]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_journal_that_a_repair_has_set_aside_is_read() {
    let (mut hosts, last) = (Hosts::start(small_segments, &["a", "b"]).await, NodeId(3));
    let mut written = [0; 2];
    for (name, written) in ["a", "b"].into_iter().zip(&mut written) {
        *written = hosts.increment(name, "x").await;
        count(&hosts.log(last, name), "x").await;
    }
    for id in VOTERS {
        hosts.stop_host(id).await;
    }
    let dir = hosts.dir(last);
    fs::write(dir.join("logs/_shared.watermark"), [7; 100]).unwrap();
    // Only `a` is opened, and so repaired.
    hosts.start_host(last, &["a"]).await;
    hosts.stop_host(last).await;

    let logs = StoppedLogs::open(&dir).unwrap().unwrap();
    let (config, empty) = (|| RaftConfig::for_voters(&VOTERS), Counters::default);
    let found = [
        logs.read::<Raft, _>("a", config(), empty),
        logs.read_set_aside::<Raft, _>("a", config(), empty),
        logs.read::<Raft, _>("b", config(), empty),
    ];
    let found = found.map(|member| member.unwrap().unwrap());
    let counts = found.each_ref().map(|it| it.state.machine().count(b"x"));
    assert_eq!(counts, [0, written[0], written[1]]);
    assert!(found[1].is_set_aside && found[2].damage.is_some());
    let absent = logs.read::<Raft, _>("c", config(), empty);
    assert!(absent.unwrap().is_none());
}
