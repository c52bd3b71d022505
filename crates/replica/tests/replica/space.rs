//! The reserve of full disks, and full memory.

use std::time::Duration;

use quorate_core::{Batch, Configuration, Epoch, NodeId, Rejection, SenderInfo};
use quorate_replica::ReplicaMessage;

use crate::order::Order;
use crate::support::{Bench, foreign};
use crate::theirs;

/// Two of them fit into a reserve of 1000 bytes.
const DATA: &[u8] = &[b'+'; 400];

fn leader(voters: &[u64]) -> Bench {
    let mut bench = Bench::new();
    bench.order(Order::Configure(0, voters.to_vec()));
    bench.order(Order::Lead(1));
    for id in &voters[1..] {
        report(&mut bench, *id, false);
    }
    bench.seen();
    bench
}

fn report(bench: &mut Bench, from: u64, is_full: bool) {
    let mut info = SenderInfo::default();
    (info.sent, info.disk_full, info.disk_reserve) = (Some(Duration::ZERO), is_full, Some(1000));
    let message = (ReplicaMessage::Log(Order::Doubt(false)), info);
    (bench.replica).receive(bench.clock, NodeId(from), message, &mut bench.out);
    bench.turn();
}

/// Submits three commands, and returns the two that are proposed.
fn fill_reserve(bench: &mut Bench) -> Vec<Batch> {
    let handed = bench
        .submit(1, DATA)
        .submit(2, DATA)
        .submit(3, DATA)
        .handed();
    assert_eq!(handed.len(), 2);
    handed.into_iter().map(|(.., batch)| batch).collect()
}

#[test]
fn writes_beyond_a_reserve_wait_in_their_order_until_earlier_ones_are_written() {
    let mut bench = leader(&[1, 2]);
    let proposed = fill_reserve(&mut bench);
    assert!(bench.submit(4, b"delete").handed().is_empty());
    let commit = Order::Commit(proposed[0].clone());
    assert!(bench.order(commit).handed().is_empty(), "its own disk");
    let handed = bench.order(Order::Store(1)).handed();
    let sequences: Vec<_> = handed.iter().map(|it| it.2.label().sequence).collect();
    assert_eq!(sequences, [2, 3]);
}

#[test]
fn waiting_writes_of_all_members_are_refused_once_a_quorum_needs_a_full_disk() {
    let mut bench = leader(&[1, 2]);
    fill_reserve(&mut bench);
    let forward = ReplicaMessage::Forward {
        epoch: Epoch {
            round: 1,
            node: NodeId(0),
        },
        attempt: theirs(1),
        batch: foreign(2, 0, &[DATA]),
    };
    assert!(bench.receive(2, forward).seen().is_empty());
    bench.submit(4, b"delete");
    report(&mut bench, 2, true);
    let seen = bench.submit(5, DATA).seen();
    assert_eq!(seen[0], "Fail 3: no room on disk");
    assert!(seen[1].contains("Refused") && seen[1].contains("NoRoom"));
    assert!(seen[2].contains("Proposed"), "{seen:?}");
    assert_eq!(seen[3..], ["Fail 5: no room on disk"]);
}

#[test]
fn what_only_a_full_disk_has_helped_to_commit_still_counts() {
    let mut bench = leader(&[1, 2, 3]);
    report(&mut bench, 2, true);
    for batch in fill_reserve(&mut bench) {
        bench.order(Order::Commit(batch));
    }
    assert!(bench.order(Order::Store(2)).handed().is_empty());
    assert_eq!(bench.order(Order::Matched(1)).handed().len(), 1);
}

#[test]
fn a_write_that_waits_for_long_is_refused_before_its_outcome_is_unknown() {
    let mut bench = leader(&[1, 2]);
    fill_reserve(&mut bench);
    let seen = bench.after(500).seen();
    let failed: Vec<_> = seen.iter().filter(|it| it.starts_with("Fail")).collect();
    assert!(matches!(failed[..], [one] if one.starts_with("Fail 3: overloaded")));
}

#[test]
fn a_write_that_is_larger_than_a_reserve_goes_alone() {
    let mut bench = leader(&[1, 2]);
    assert_eq!(bench.submit(1, &[b'+'; 2000]).handed().len(), 1);
    assert!(bench.submit(2, b"+").handed().is_empty());
}

const NO_MEMORY: &str = "the memory of a member is full: remove data, or raise its limit";

fn report_memory(bench: &mut Bench, from: u64, room: u64) {
    let mut info = SenderInfo::default();
    (info.sent, info.memory_room) = (Some(Duration::ZERO), Some(room));
    let message = (ReplicaMessage::Log(Order::Doubt(false)), info);
    (bench.replica).receive(bench.clock, NodeId(from), message, &mut bench.out);
    bench.turn().seen();
}

#[test]
fn one_voter_with_full_memory_stops_writes_but_not_deletes_until_it_has_room() {
    let mut bench = leader(&[1, 2, 3]);
    report_memory(&mut bench, 4, 0);
    assert_eq!(bench.submit(1, b"+").handed().len(), 1, "4 is no member");
    report_memory(&mut bench, 3, 0);
    assert_eq!(
        bench.submit(2, b"+").seen(),
        [format!("Fail 2: {NO_MEMORY}")]
    );
    let forward = ReplicaMessage::Forward {
        epoch: Epoch {
            round: 1,
            node: NodeId(0),
        },
        attempt: theirs(1),
        batch: foreign(2, 0, &[DATA]),
    };
    let seen = bench.receive(2, forward).seen();
    assert!(matches!(&seen[..], [one] if one.contains("Refused") && one.contains("NoRoom")));
    assert_eq!(bench.submit(3, b"delete").handed().len(), 1);
    report_memory(&mut bench, 3, 1);
    assert_eq!(bench.submit(4, b"+").handed().len(), 1);
}

#[test]
fn a_member_without_a_vote_stops_writes_as_a_voter_does() {
    let mut bench = leader(&[1, 2, 3]);
    let voters = [1, 2, 3].map(NodeId);
    bench.order(Order::Members(Configuration::founding(
        &voters,
        &[NodeId(4)],
    )));
    report_memory(&mut bench, 4, 0);
    let refused = bench.submit(1, b"+").seen();
    assert_eq!(refused, [format!("Fail 1: {NO_MEMORY}")]);
}

#[test]
fn a_silent_voter_with_full_memory_stops_no_writes() {
    let mut bench = leader(&[1, 2, 3]);
    report_memory(&mut bench, 3, 0);
    bench.after(2000).seen();
    assert_eq!(bench.submit(1, b"+").handed().len(), 1);
}

#[test]
fn a_follower_names_memory_as_the_cause_of_a_refusal() {
    let mut bench = Bench::new();
    bench.order(Order::Follow(1, 2)).seen();
    let (_, attempt, _) = bench.submit(1, DATA).handed().remove(0);
    let mut info = SenderInfo::default();
    (info.sent, info.voter_memory_full) = (Some(Duration::ZERO), true);
    let why = Rejection::NoRoom;
    let message = (ReplicaMessage::Refused { attempt, why }, info);
    (bench.replica).receive(bench.clock, NodeId(2), message, &mut bench.out);
    let expected = [1, 2].map(|ticket| format!("Fail {ticket}: {NO_MEMORY}"));
    assert_eq!(bench.submit(2, DATA).seen(), expected);
}
