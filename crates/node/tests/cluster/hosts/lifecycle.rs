//! Founding, opening, removing and moving logs.

use std::sync::{Arc, Mutex};

use quorate_core::{Change, Durability, Epoch, Position, SnapshotMeta};
use quorate_journal::{Disk, DiskFault, MemDisk};
use quorate_node::{Node, create_from_state, read_stopped_member};
use quorate_replica::Restored;
use tokio::io::{BufStream, duplex};

use super::*;

const ONE: NodeId = NodeId(1);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: `cargo xtask long-tests` runs it"]
async fn logs_keep_their_own_data_across_restarts_and_a_removed_one_is_gone() {
    let mut hosts = Hosts::start(|_| {}, &["a", "b", "c"]).await;
    let in_a = [
        hosts.increment("a", "x").await,
        hosts.increment("a", "x").await,
    ][1];
    let in_b = hosts.increment("b", "x").await;
    hosts.increment("c", "x").await;
    for id in VOTERS {
        hosts.running[&id].remove("c").await.unwrap();
        hosts.stop_host(id).await;
    }
    for id in VOTERS {
        hosts.start_host(id, &[]).await;
        let host = &hosts.running[&id];
        assert_eq!(host.logs().unwrap(), ["a", "b"]);
        assert!(message(host.open("c", raft(&VOTERS)).await).contains("there is no log c"));
        for name in ["a", "b"] {
            host.open(name, raft(&[])).await.unwrap();
        }
        host.found("c", raft(&VOTERS)).await.unwrap();
    }
    for (name, expected) in [("a", in_a), ("b", in_b), ("c", 0)] {
        assert_eq!(
            count(&hosts.log(NodeId(3), name), "x").await,
            expected,
            "{name}"
        );
    }
    // Its records are no longer in memory, so they are read from the running journal.
    hosts.log(ONE, "a").stop().await;
    let again = hosts.running[&ONE].open("a", raft(&VOTERS)).await.unwrap();
    assert!(again.status().borrow().log.last >= Position(in_a));
    assert_eq!(count(&again, "x").await, in_a);
    hosts.stop().await;
}

#[tokio::test]
async fn calls_that_cannot_work_are_refused_in_clear_words() {
    let dir = tempfile::tempdir().unwrap();
    let config = || HostConfig::new(ClusterId(1), ONE, dir.path());
    let host = Host::start(config()).await.unwrap();
    assert!(message(Host::start(config()).await).contains("in use by another process"));
    assert!(message(host.found("../a", raft(&[ONE])).await).contains("no name of a log"));
    assert!(message(host.remove("a").await).contains("there is no log a"));
    assert!(message(host.remove(Host::FIRST_LOG).await).contains("the first log"));
    let log = host.found("a", raft(&[ONE])).await.unwrap();
    assert!(message(host.found("a", raft(&[ONE])).await).contains("is open"));
    log.stop().await;
    let in_memory = || raft(&[ONE]).durability(Durability::Memory);
    assert!(message(host.found("a", in_memory()).await).contains("has data on disk"));
    assert!(message(host.found("a", raft(&VOTERS)).await).contains("founded by member 1"));
    increment_surely(&host.found("b", in_memory()).await.unwrap(), "x").await;
    host.stop().await;
    assert!(message(host.found("c", raft(&[ONE])).await).contains("stopped"));
    // The handles of the logs are still there, and hold nothing.
    assert_eq!(Host::start(config()).await.unwrap().logs().unwrap(), ["a"]);
    drop(log);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: `cargo xtask long-tests` runs it"]
async fn a_node_becomes_the_first_log_and_older_programs_refuse_further_logs() {
    let dir = tempfile::tempdir().unwrap();
    let config = |id: NodeId| NodeConfig::new(ClusterId(1), id, dir.path().join(id.to_string()));
    let mut nodes: Vec<Member> = Vec::new();
    for id in VOTERS {
        let mut config = config(id);
        config.peers = VOTERS
            .into_iter()
            .zip(nodes.iter().map(|node| node.address().into()))
            .collect();
        nodes.push(
            Node::start::<Raft>(config, RaftConfig::for_voters(&VOTERS), Counters::default)
                .await
                .unwrap(),
        );
    }
    let before = increment_surely(&nodes[0], "x").await.reply;
    nodes.pop().unwrap().stop().await;

    let peers = VOTERS.into_iter().zip(nodes.iter().map(Node::address));
    let host = Host::start(HostConfig::from(config(NodeId(3))).peers(peers))
        .await
        .unwrap();
    for node in &nodes {
        node.set_peer(NodeId(3), host.address());
    }
    assert_eq!(host.logs().unwrap(), [Host::FIRST_LOG]);
    let first = host.open(Host::FIRST_LOG, raft(&VOTERS)).await.unwrap();
    assert_eq!(count(&first, "x").await, before);
    // Both copies of the head hold the version. Programs up to 0.1.1 refuse any but 1.
    let versions = || {
        let head = std::fs::read(dir.path().join("3/head")).unwrap();
        [head[8], head[4096 + 8]]
    };
    assert_eq!(versions(), [1, 1]);
    increment_surely(&host.found("more", raft(&[NodeId(3)])).await.unwrap(), "y").await;
    assert_eq!(versions(), [2, 2]);
    assert!(increment_surely(&first, "x").await.reply > before);
    host.stop().await;

    let host = Host::start(config(NodeId(3)).into()).await.unwrap();
    assert_eq!(host.logs().unwrap(), [Host::FIRST_LOG, "more"]);
    host.open(Host::FIRST_LOG, raft(&VOTERS)).await.unwrap();
    assert_eq!(versions(), [2, 2]);
    host.stop().await;
}

#[tokio::test]
async fn a_program_supplies_the_connections() {
    let (dir, hosts) = (
        tempfile::tempdir().unwrap(),
        Arc::new(Mutex::new(BTreeMap::<String, Host>::new())),
    );
    let mut logs = Vec::new();
    for id in VOTERS {
        let known = Arc::clone(&hosts);
        let dial = move |address: String| {
            let (here, there) = duplex(4096);
            // These streams send nothing until they are flushed.
            let accepted = known
                .lock()
                .unwrap()
                .get(&address)
                .map(|host| host.accept(BufStream::new(there)));
            async move {
                accepted
                    .map(|()| BufStream::new(here))
                    .ok_or(std::io::ErrorKind::NotFound.into())
            }
        };
        let config = HostConfig::new(ClusterId(1), id, dir.path().join(id.to_string()));
        let config = config
            .listen(format!("host-{id}"))
            .peers(VOTERS.map(|id| (id, format!("host-{id}"))));
        let host = Host::start(config.dial_with(dial)).await.unwrap();
        hosts
            .lock()
            .unwrap()
            .insert(host.address().to_owned(), host.clone());
        for name in [Host::FIRST_LOG, "a"] {
            logs.push(host.found(name, raft(&VOTERS)).await.unwrap());
        }
    }
    for log in 0..2 {
        logs[log].init().await.unwrap();
        let written = increment_surely(&logs[log], "x").await.reply;
        assert_eq!(count(&logs[log + 4], "x").await, written);
    }
    let hosts = std::mem::take(&mut *hosts.lock().unwrap());
    for host in hosts.values() {
        host.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: `cargo xtask long-tests` runs it"]
async fn a_backup_of_one_log_is_restored_as_another_and_a_closed_one_can_be_read() {
    let hosts = Hosts::start(|_| {}, &["a"]).await;
    let written = hosts.increment("a", "x").await;
    let mut backup = hosts.log(ONE, "a").backup().await.unwrap();
    let chunks: Vec<_> = std::iter::from_fn(|| backup.next_chunk(4096)).collect();
    let (position, bytes) = (
        backup.position(),
        chunks.iter().map(|chunk| chunk.len() as u64).sum(),
    );
    let described = SnapshotMeta {
        position,
        epoch: Epoch::default(),
        bytes,
        checksum: 0,
    };
    for (id, host) in &hosts.running {
        let state = Restored::<Counters>::read(described, &mut chunks.iter().cloned()).unwrap();
        let (dir, config) = (
            hosts.dir.path().join(format!("restored-{id}")),
            RaftConfig::new(*id, &VOTERS),
        );
        create_from_state::<Raft, _>(&dir, (ClusterId(1), *id), &config, (position, state))
            .unwrap();
        assert!(message(host.import("a", &dir).await).contains("is open"));
        host.import("b", &dir).await.unwrap();
        assert!(message(host.import("b", &dir).await).contains("log b exists"));
        host.found("b", raft(&VOTERS)).await.unwrap();
    }
    let later = hosts.increment("b", "x").await;
    assert!(later > written);

    hosts.log(ONE, "b").stop().await;
    let copy = hosts.dir.path().join("copy");
    hosts.running[&ONE].export("b", &copy).await.unwrap();
    let (config, all) = (RaftConfig::new(ONE, &VOTERS), Position(u64::MAX - 1));
    let read = read_stopped_member::<Raft, _>(&copy, config, None, Counters::default, all).unwrap();
    assert_eq!(read.state.machine().count(b"x"), later);
    // A restored log has not changed its members.
    hosts.running[&ONE].remove("b").await.unwrap();
    hosts.running[&ONE].found("b", raft(&VOTERS)).await.unwrap();
    hosts.stop().await;
}

#[cfg(feature = "metrics")]
#[tokio::test]
async fn metrics_name_their_log_and_each_family_stands_once() {
    let dir = tempfile::tempdir().unwrap();
    let host = Host::start(HostConfig::new(ClusterId(1), ONE, dir.path()))
        .await
        .unwrap();
    for name in ["a", "b"] {
        increment_surely(&host.found(name, raft(&[ONE])).await.unwrap(), "x").await;
    }
    let text = host.metrics().await;
    let both = "gauge\nquorate_returning{log=\"a\"} 0\nquorate_returning{log=\"b\"} 0\n#";
    assert!(
        text.contains(both) && text.contains("\nquorate_host_logs 2\n"),
        "{text}"
    );
    assert!(text.contains("_bucket{log=\"b\","), "{text}");
    assert_eq!(text.matches("# TYPE quorate_returning ").count(), 1);
    host.stop().await;
}

#[tokio::test]
async fn a_founding_that_fails_leaves_no_log() {
    let dir = tempfile::tempdir().unwrap();
    let config = HostConfig::new(ClusterId(1), NodeId(4), dir.path());
    let host = Host::start(config).await.unwrap();
    assert!(message(host.found("a", raft(&VOTERS)).await).contains("invalid config"));
    assert!(matches!(
        host.open("a", raft(&VOTERS)).await,
        Err(HostError::NotFound(_))
    ));
    host.stop().await;
}

#[tokio::test]
async fn a_founding_that_is_killed_in_any_call_can_be_completed() {
    let dir = tempfile::tempdir().unwrap();
    let start = |disk: &MemDisk| {
        let mut config = NodeConfig::new(ClusterId(1), ONE, dir.path());
        small_segments(&mut config);
        Host::start(HostConfig::from(config).logs_disk(disk.clone()))
    };
    let empty = MemDisk::new();
    start(&empty).await.unwrap().stop().await;
    for call in 1.. {
        let disk = empty.fork();
        let host = start(&disk).await.unwrap();
        disk.fail_call(call, DiskFault::Crash);
        let is_done = host.found("a", raft(&[ONE])).await.is_ok();
        within(host.stop()).await;

        let host = start(&disk.fork()).await.unwrap();
        let log = if host.logs().unwrap().is_empty() {
            host.found("a", raft(&[ONE])).await
        } else {
            host.open("a", raft(&[ONE])).await
        };
        let log = log.unwrap();
        assert_eq!(
            log.status().borrow().configuration.voters(),
            [ONE],
            "{call}"
        );
        if is_done {
            increment_surely(&log, "x").await;
            return host.stop().await;
        }
        host.stop().await;
    }
}

#[tokio::test]
async fn a_first_log_that_was_killed_before_it_knew_its_founders_is_not_listed() {
    let dir = tempfile::tempdir().unwrap();
    let identity = quorate_journal::Identity {
        cluster: ClusterId(1),
        member: ONE,
        fresh: Some(quorate_core::Incarnation(7)),
        unix_micros: 1,
    };
    let config = NodeConfig::new(ClusterId(1), ONE, dir.path());
    let disk = quorate_journal::FileDisk::open(dir.path()).unwrap();
    drop(quorate_journal::Journal::open(disk, identity, config.journal).unwrap());
    let host = Host::start(config.into()).await.unwrap();
    assert!(host.logs().unwrap().is_empty());
    increment_surely(
        &host.found(Host::FIRST_LOG, raft(&[ONE])).await.unwrap(),
        "x",
    )
    .await;
    assert_eq!(host.logs().unwrap(), [Host::FIRST_LOG]);
    host.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_log_whose_members_have_changed_is_founded_again_only_after_its_mark_is_cleared() {
    let mut hosts = Hosts::start(|_| {}, &[]).await;
    let logs = ["open", "closed", "memory"];
    let config = |name| match name {
        "memory" => raft(&[ONE]).durability(Durability::Memory),
        _ => raft(&[ONE]),
    };
    hosts.stop_host(ONE).await;
    // Without repairs, a sole founder does not listen first.
    let mut host = Host::start(hosts.config(ONE).repair(false)).await.unwrap();
    for name in logs {
        let log = host.found(name, config(name)).await.unwrap();
        increment_surely(&log, "x").await;
        let learner = quorate_core::Member::learner(NodeId(2), "");
        log.reconfigure(Change::Add(learner)).await.unwrap();
        until(|| log.status().borrow().log.configured > Position::ZERO).await;
    }
    for name in ["open", "memory"] {
        host.remove(name).await.unwrap();
    }
    until(|| hosts.dir(ONE).join("logs/closed.changed").exists()).await;
    for name in [Some("closed"), None] {
        host.stop().await;
        host = Host::start(hosts.config(ONE)).await.unwrap();
        if let Some(name) = name {
            host.remove(name).await.unwrap();
        }
    }
    assert!(host.logs().unwrap().is_empty());
    for name in logs {
        let refused = host.found(name, config(name)).await;
        assert!(matches!(refused, Err(HostError::Moved(_))), "{name}");
        host.clear_mark(name).await.unwrap();
        assert_eq!(
            count(&host.found(name, config(name)).await.unwrap(), "x").await,
            0
        );
        // This one has kept its members.
        host.remove(name).await.unwrap();
        host.found(name, config(name)).await.unwrap();
    }
    host.stop().await;
    hosts.stop().await;
}

#[tokio::test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
async fn stored_logs_count_for_the_limit_until_they_are_removed() {
    let (dir, logs) = (tempfile::tempdir().unwrap(), MemDisk::new());
    let start =
        || Host::start(HostConfig::new(ClusterId(1), ONE, dir.path()).logs_disk(logs.clone()));
    start().await.unwrap().stop().await;
    // A log that is not opened needs no more than a file.
    for name in 1..Host::LOGS_MAX {
        logs.create(&format!("{name}.founders"), 0).unwrap();
    }

    let host = start().await.unwrap();
    host.found("last", raft(&[ONE])).await.unwrap();
    let refused = host.found("more", raft(&[ONE])).await;
    assert!(matches!(refused, Err(HostError::TooManyLogs)));

    host.remove("2").await.unwrap();
    host.found("more", raft(&[ONE])).await.unwrap();
    host.stop().await;
}
