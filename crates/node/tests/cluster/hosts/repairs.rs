//! Logs whose data is damaged, lost or outdated.

use std::fs;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, mpsc};

use quorate_journal::MemDisk;

use super::*;

const HURT: NodeId = NodeId(3);

fn flip(path: &std::path::Path, at: usize) {
    let mut bytes = fs::read(path).unwrap();
    bytes[at] ^= 1;
    fs::write(path, bytes).unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_damaged_journal_stops_a_host_unless_it_repairs_each_log() {
    let mut hosts = Hosts::start(small_segments, &["a", "b"]).await;
    let written = [
        hosts.increment("a", "x").await,
        hosts.increment("b", "x").await,
    ];
    count(&hosts.log(HURT, "b"), "x").await;
    hosts.stop_host(HURT).await;
    flip(
        &hosts
            .dir(HURT)
            .join("logs/_shared.0000000000000001.segment"),
        4096 + 50,
    );

    assert!(
        message(Host::start(hosts.config(HURT).repair(false)).await).contains("corrupt: _shared.")
    );
    hosts.start_host(HURT, &["a", "b"]).await;
    for (name, written) in ["a", "b"].into_iter().zip(written) {
        assert_eq!(count(&hosts.log(HURT, name), "x").await, written);
    }
    // They count again.
    hosts.stop_host(NodeId(1)).await;
    assert!(hosts.increment("a", "x").await > written[0]);
    hosts.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: `cargo xtask long-tests` runs it"]
async fn a_founder_that_joins_with_damaged_founders_is_a_voter_again() {
    let mut hosts = Hosts::start(|_| {}, &["a"]).await;
    let written = hosts.increment("a", "x").await;
    count(&hosts.log(HURT, "a"), "x").await;
    hosts.stop_host(HURT).await;
    flip(&hosts.dir(HURT).join("logs/a.founders"), 30);

    hosts.start_host(HURT, &[]).await;
    let joined = hosts.running[&HURT].join("a", raft(&VOTERS)).await.unwrap();
    assert_eq!(count(&joined, "x").await, written);
    assert_eq!(joined.status().borrow().configuration.voters(), VOTERS);
    hosts.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: `cargo xtask long-tests` runs it"]
async fn a_lost_journal_is_noticed_and_the_only_voter_is_not_repaired() {
    let mut hosts = Hosts::start(|_| {}, &[]).await;
    let alone = hosts.running[&HURT]
        .found("alone", raft(&[HURT]))
        .await
        .unwrap();
    increment_surely(&alone, "x").await;
    hosts.stop_host(HURT).await;
    let logs = hosts.dir(HURT).join("logs");
    flip(&logs.join("_shared.0000000000000001.segment"), 4096 + 50);
    let refused = message(Host::start(hosts.config(HURT)).await);
    assert!(refused.contains("the only voter of log alone"), "{refused}");

    for file in fs::read_dir(&logs).unwrap().map(|file| file.unwrap()) {
        if file.file_name().to_string_lossy().starts_with("_shared.") {
            fs::remove_file(file.path()).unwrap();
        }
    }
    hosts.start_host(HURT, &[]).await;
    let refused = message(hosts.running[&HURT].open("alone", raft(&[HURT])).await);
    assert!(refused.contains("only voter"), "{refused}");
    hosts.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: `cargo xtask long-tests` runs it"]
async fn an_older_copy_is_repaired_behind_the_same_handle() {
    let logs = [Host::FIRST_LOG, "a"];
    let mut hosts = Hosts::start(small_segments, &logs).await;
    let (own, copy) = (hosts.dir(HURT), hosts.dir.path().join("copy"));
    let mut written = [0; 2];
    for is_copied in [true, false] {
        for (name, written) in logs.into_iter().zip(&mut written) {
            *written = hosts.increment(name, "x").await;
            count(&hosts.log(HURT, name), "x").await;
        }
        hosts.stop_host(HURT).await;
        for folder in ["", "logs"].iter().filter(|_| is_copied) {
            fs::create_dir(copy.join(folder)).unwrap();
            let files = fs::read_dir(own.join(folder))
                .unwrap()
                .map(|file| file.unwrap());
            for file in files.filter(|file| file.path().is_file()) {
                fs::copy(file.path(), copy.join(folder).join(file.file_name())).unwrap();
            }
        }
        if !is_copied {
            fs::remove_dir_all(&own).unwrap();
            fs::rename(&copy, &own).unwrap();
        }
        hosts.start_host(HURT, &[]).await;
        for name in logs {
            let member = hosts.running[&HURT]
                .open(name, raft(&VOTERS))
                .await
                .unwrap();
            member.set_contact("here").await;
        }
    }
    for (name, written) in logs.into_iter().zip(written) {
        let member = hosts.log(HURT, name);
        assert_eq!(count(&member, "x").await, written);
        assert!(increment_surely(&member, "x").await.reply > written);
    }
    hosts.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_host_that_had_removed_a_log_votes_only_after_a_quorum_has_readmitted_it() {
    let mut hosts = Hosts::start(|_| {}, &["a"]).await;
    let written = hosts.increment("a", "x").await;
    count(&hosts.log(HURT, "a"), "x").await;
    hosts.stop_host(NodeId(2)).await;
    hosts.running[&HURT].remove("a").await.unwrap();
    let member = hosts.running[&HURT]
        .found("a", raft(&VOTERS))
        .await
        .unwrap();
    until(|| {
        member
            .history()
            .waits_for
            .is_some_and(|text| text.contains("lacks member 2"))
    })
    .await;
    assert!(member.state_comparison().returning);

    hosts.start_host(NodeId(2), &["a"]).await;
    assert_eq!(count(&member, "x").await, written);
    hosts.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_damaged_record_of_a_quiet_log_is_replaced_while_it_runs() {
    let dir = tempfile::tempdir().unwrap();
    let start = || {
        let mut config = NodeConfig::new(ClusterId(1), HURT, dir.path());
        small_segments(&mut config);
        // So that the busy log needs all that it writes, and nothing is copied yet.
        config.replica.snapshot_every_bytes = 1 << 20;
        Host::start(config.into())
    };
    let host = start().await.unwrap();
    let quiet = host.found("quiet", raft(&[HURT])).await.unwrap();
    let written = increment_surely(&quiet, "x").await.reply;
    let busy = host.found("busy", raft(&[HURT])).await.unwrap();
    for _ in 0..40 {
        busy.propose(vec![7; 4000].into()).await.unwrap();
    }
    let oldest = dir.path().join("logs/_shared.0000000000000001.segment");
    flip(&oldest, 4096 + 50);
    quiet.check_files();
    until(|| !quiet.file_check().damaged.is_empty()).await;
    until(|| !oldest.exists()).await;
    host.stop().await;

    let host = start().await.unwrap();
    assert_eq!(
        count(&host.open("quiet", raft(&[])).await.unwrap(), "x").await,
        written
    );
    host.stop().await;
}

#[tokio::test]
async fn a_program_learns_that_the_shared_journal_has_failed() {
    let (dir, disk) = (tempfile::tempdir().unwrap(), MemDisk::new());
    let config = HostConfig::new(ClusterId(1), HURT, dir.path()).logs_disk(disk.clone());
    let host = Host::start(config).await.unwrap();
    let log = host.found("a", raft(&[HURT])).await.unwrap();
    increment_surely(&log, "x").await;
    assert!(host.failure().is_none());
    disk.freeze();
    let (failure, written) =
        within(async { tokio::join!(host.failed(), log.propose("x".into())) }).await;
    assert!(written.is_err());
    assert_eq!(failure.exit_code(), 74, "{failure}");
    within(host.stop()).await;
}

#[tokio::test]
async fn damage_in_a_removed_log_costs_a_sole_voter_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let start = || Host::start(HostConfig::new(ClusterId(1), HURT, dir.path()));
    let host = start().await.unwrap();
    increment_surely(&host.found("gone", raft(&[HURT])).await.unwrap(), "x").await;
    let kept = host.found("kept", raft(&[HURT])).await.unwrap();
    let written = increment_surely(&kept, "x").await.reply;
    host.remove("gone").await.unwrap();
    host.stop().await;
    let oldest = dir.path().join("logs/_shared.0000000000000001.segment");
    flip(&oldest, 4096 + 50);

    let host = start().await.unwrap();
    let kept = host.open("kept", raft(&[HURT])).await.unwrap();
    assert_eq!(count(&kept, "x").await, written);
    host.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_first_log_that_cannot_be_repaired_ends_its_process_with_the_code_of_the_damage() {
    let dir = tempfile::tempdir().unwrap();
    let start = |repairs| {
        let config = HostConfig::new(ClusterId(1), HURT, dir.path()).repair(repairs);
        Host::start_with_first_log(config, raft(&[HURT]))
    };
    let (host, only) = start(false).await.unwrap();
    for _ in 0..3 {
        increment_surely(&only, "x").await;
    }
    host.stop().await;
    assert!(only.failure().is_none());
    flip(&dir.path().join("0000000000000001.segment"), 4096 + 30);

    let Err(HostError::Start(damage)) = start(false).await else {
        panic!("the damage is not reported");
    };
    let Err(HostError::Unrepaired(failure)) = start(true).await else {
        panic!("the only voter was repaired");
    };
    let begin = format!("{damage}. Cannot repair: ");
    assert!(failure.to_string().starts_with(&begin), "{failure}");
    assert_eq!((damage.exit_code(), failure.exit_code()), (65, 65));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_process_can_stop_although_the_repair_of_its_first_log_takes_long() {
    let mut hosts = Hosts::start(small_segments, &[Host::FIRST_LOG]).await;
    let (own, copy) = (hosts.dir(HURT), hosts.dir.path().join("copy"));
    hosts.increment(Host::FIRST_LOG, "x").await;
    count(&hosts.log(HURT, Host::FIRST_LOG), "x").await;
    hosts.stop_host(HURT).await;
    fs::create_dir(&copy).unwrap();
    for file in fs::read_dir(&own).unwrap().map(|file| file.unwrap()) {
        fs::copy(file.path(), copy.join(file.file_name())).unwrap();
    }
    hosts.start_host(HURT, &[Host::FIRST_LOG]).await;
    count(&hosts.log(HURT, Host::FIRST_LOG), "x").await;
    hosts.stop_host(HURT).await;
    fs::remove_dir_all(&own).unwrap();
    fs::rename(&copy, &own).unwrap();

    // The others retire the older copy. The start behind its repair then waits for this test.
    let ((release, released), starts) = (mpsc::channel::<()>(), Arc::<AtomicUsize>::default());
    let (released, counted) = (Mutex::new(released), Arc::clone(&starts));
    let empty = move || {
        if counted.fetch_add(1, Ordering::Relaxed) > 0 {
            released.lock().unwrap().recv().unwrap_err();
        }
        Counters::default()
    };
    let log = LogConfig::new::<Raft>(RaftConfig::for_voters(&VOTERS), empty);
    let started = Host::start_with_first_log(hosts.config(HURT), log);
    let (host, first) = started.await.unwrap();
    for other in hosts.running.values() {
        other.set_peer(HURT, host.address());
    }
    until(|| starts.load(Ordering::Relaxed) > 1).await;
    within(host.stop()).await;
    assert!(first.failure().is_none(), "{:?}", first.failure());
    drop(release);
    hosts.stop().await;
}
