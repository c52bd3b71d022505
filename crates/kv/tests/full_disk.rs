//! Disks that the data has filled.

use std::time::Duration;

use quorate_core::{ByteBudget, ClusterId, NodeId};
use quorate_journal::MemDisk;
use quorate_kv::store::Raw;
use quorate_kv::{Command, KvStore};
use quorate_node::{Node, NodeConfig};
use quorate_raft::{Raft, RaftConfig};

use crate::cluster::{Member, connect, until};

const NO_ROOM: &str = "-ERR no room on disk";

/// Starts a member with each of these disks, and waits for a leader.
async fn cluster(disks: &[MemDisk], tune: fn(&mut NodeConfig)) -> Vec<Member> {
    let voters: Vec<_> = (1..=disks.len() as u64).map(NodeId).collect();
    let mut members = Vec::new();
    for (id, disk) in voters.iter().zip(disks) {
        let mut config = NodeConfig::new(ClusterId(1), *id, "memory");
        config.journal.segment_bytes = 1 << 20;
        config.journal.record_bytes_max = 256 << 10;
        config.journal.reserve_bytes = 64 << 10;
        config.replica.command_bytes_max = 128 << 10;
        config.pace.snapshot_retry = Duration::from_millis(50);
        tune(&mut config);
        let raft = RaftConfig {
            // On a busy machine, an election would give other errors.
            election_timeout: Duration::from_secs(1),
            ..RaftConfig::new(*id, &voters)
        };
        let node = Node::start_on::<_, Raft>(disk.clone(), config, raft, KvStore::new);
        members.push(Member::serve(node.await.unwrap(), "raft", true).await);
    }
    connect(members).await
}

fn disk(bytes: u64) -> MemDisk {
    let disk = MemDisk::new();
    disk.set_capacity(Some(bytes));
    disk
}

/// Writes values of 20 KB to `keys` keys in turn, until a write is refused. Returns the refusal.
async fn fill(member: &Member, keys: usize) -> String {
    let value = "v".repeat(20_000);
    for number in 0..2000 {
        let key = format!("{:04}", number % keys);
        let said = member
            .ask(&format!(
                "*3\r\n$3\r\nSET\r\n$4\r\n{key}\r\n$20000\r\n{value}\r"
            ))
            .await;
        if said != "+OK\r\n" {
            return said;
        }
    }
    panic!("no write is refused");
}

async fn until_written(members: &[Member]) {
    let lacks_space = |copy: &quorate_node::CopyStatus| {
        copy.is_disk_full || copy.is_quorum_full || copy.is_exhausted
    };
    until(|| !members.iter().any(|member| member.node.look(lacks_space))).await;
    for member in members {
        assert_eq!(member.ask("SET a 1").await, "+OK\r\n");
    }
}

#[tokio::test]
async fn full_disks_take_deletes_through_every_member_and_then_writes() {
    // Two segments fit, so both disks are full at the same entry.
    let members = cluster(&[disk(2_400_000), disk(2_400_000), MemDisk::new()], |_| ()).await;
    // Its own disk has space, but it must not use up the rest on the others.
    let refused = fill(&members[2], 2000).await;
    assert!(refused.starts_with(NO_ROOM), "{refused}");
    until(|| {
        members[..2]
            .iter()
            .all(|it| it.node.look(|copy| copy.is_disk_full))
    })
    .await;
    let status = members[0].ask("INFO").await;
    assert!(
        status.contains("disk_full:yes") && status.contains("health:disk full"),
        "{status}"
    );
    for (member, key) in members.iter().zip(["0000", "0001", "0002"]) {
        assert_eq!(member.ask(&format!("DEL {key}")).await, ":1\r\n");
        for write in ["MULTI\nSET a 1\nEXEC", "SETRANGE 0009 0 x"] {
            let said = member.ask(write).await;
            assert!(said.contains(NO_ROOM), "{write}: {said}");
        }
    }
    assert_eq!(members[0].ask("DELEX 0003 IFNE x").await, ":1\r\n");
    assert_eq!(members[0].ask("FLUSHALL").await, "+OK\r\n");
    until_written(&members).await;
}

#[tokio::test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
async fn more_writes_under_way_than_the_disks_hold_leave_room_for_deletes() {
    for size in [1, 3] {
        let disks: Vec<_> = (0..size).map(|_| disk(2_400_000)).collect();
        let members = cluster(&disks, |_| ()).await;
        let value = vec![7; 100_000];
        let write = |number: usize| {
            let key = number.to_le_bytes();
            let pairs = vec![(Raw(&key), Raw(&value))];
            let command = Command::SetMany { pairs }.encode();
            members[number % size].node.propose_at(None, command)
        };
        let mut refused = 0;
        for outcome in (0..60).map(write).collect::<Vec<_>>() {
            refused += usize::from(outcome.await.is_err());
        }
        assert!((40..55).contains(&refused), "{refused}");
        for member in &members {
            assert_eq!(member.ask("DEL a").await, ":0\r\n");
        }
        assert_eq!(members[0].ask("FLUSHALL").await, "+OK\r\n");
        until_written(&members).await;
    }
}

#[tokio::test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
async fn a_member_that_takes_no_entries_asks_for_space_and_names_its_disk() {
    let disks = [MemDisk::new(), MemDisk::new(), disk(2_400_000)];
    let members = cluster(&disks, |config| {
        config.replica.request_timeout = Duration::from_secs(1);
    })
    .await;
    let leader = || members[0].node.leadership().borrow().leader;
    if leader() == Some(NodeId(3)) {
        members[2].node.transfer(Some(NodeId(1))).await.unwrap();
    }
    let set = format!("SET a {}", "v".repeat(20_000));
    // No space that the member frees may be used again, or it would recover meanwhile.
    disks[2].set_capacity(Some(0));
    let node = &members[2].node;
    while !node.look(|copy| copy.is_disk_full && copy.is_exhausted) {
        members[0].ask(&set).await;
    }
    assert_eq!(members[0].ask("SET b 1").await, "+OK\r\n");
    let status = members[2].ask("INFO").await;
    assert!(status.contains("not even deletes"), "{status}");
    let said = members[2].ask("GET b").await;
    assert!(said.ends_with("no room on disk\r\n"), "{said}");
}

#[tokio::test]
async fn a_disk_that_holds_the_log_but_no_snapshot_takes_deletes() {
    let disks = [MemDisk::new()];
    let members = cluster(&disks, |config| {
        config.replica.budget = ByteBudget {
            log: 2 << 20,
            uncommitted: 512 << 10,
            ..ByteBudget::DEFAULT
        };
        config.journal.segment_bytes = 8 << 20;
        config.replica.snapshot_every_bytes = 512 << 10;
    })
    .await;
    // With its spare segment, the journal has 12 MiB and needs no further space.
    until(|| disks[0].contents("0000000000000002.segment").is_some()).await;
    disks[0].set_capacity(Some((12 << 20) + 200_000));
    let refused = fill(&members[0], 20).await;
    assert!(refused.starts_with(NO_ROOM), "{refused}");
    assert!(members[0].node.look(|copy| copy.journal.has_room));
    assert_eq!(members[0].ask("FLUSHALL").await, "+OK\r\n");
    until_written(&members).await;
}
