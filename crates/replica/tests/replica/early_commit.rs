//! Followers that commit and read in one round trip.

use quorate_core::{Epoch, Mark, NodeId, Position, ReadLevel, Retention, SenderInfo};
use quorate_replica::{Event, ReplicaMessage};

use crate::order::Order;
use crate::support::{Bench, foreign};
use crate::theirs;

const fn epoch(round: u64) -> Epoch {
    let node = NodeId(0);
    Epoch { round, node }
}

fn receive(bench: &mut Bench, from: u64, parcel: ReplicaMessage<Order>, info: &SenderInfo) {
    let message = (parcel, *info);
    bench
        .replica
        .receive(bench.clock, NodeId(from), message, &mut bench.out);
    bench.turn();
}

/// Returns a leader of three voters that has just stored a command of member 2. Only the `able` ones have said that they commit
/// early.
fn leader(able: &[u64]) -> Bench {
    let mut bench = Bench::new();
    bench.order(Order::Configure(0, vec![1, 2, 3]));
    bench.order(Order::Lead(3)).order(Order::Lease(100));
    for member in [2, 3] {
        let info = SenderInfo {
            commits_early: able.contains(&member),
            ..SenderInfo::default()
        };
        receive(
            &mut bench,
            member,
            ReplicaMessage::Log(Order::Matched(0)),
            &info,
        );
    }
    let forward = ReplicaMessage::Forward {
        epoch: epoch(3),
        attempt: theirs(1),
        batch: foreign(2, 0, &[b"a"]),
    };
    let early = bench.receive(2, forward).seen();
    assert!(!early.concat().contains("ReadFrom"), "{early:?}");
    bench.order(Order::Store(1));
    bench
}

fn answer(round: u64, at: u64) -> ReplicaMessage<Order> {
    ReplicaMessage::ReadFrom {
        round: Bench::own(round),
        leased: false,
        answer: Ok(Position(at)),
    }
}

fn stored(bench: &Bench, to: u64) -> Option<(Epoch, Position)> {
    let info = bench
        .replica
        .sender_info(bench.clock, NodeId(to), &answer(0, 0));
    info.stored
}

#[test]
fn leader_announces_its_disk_only_if_all_members_understand_that() {
    let mut bench = leader(&[2, 3]);
    assert!(bench.seen()[0].starts_with("Send to 2: ReadFrom"));
    assert_eq!(stored(&bench, 2), Some((epoch(3), Position(1))));
    assert_eq!(stored(&bench, 3), None);
    assert_eq!(stored(bench.order(Order::Lead(4)), 2), None);

    let mut bench = leader(&[2]);
    assert_eq!((bench.seen(), stored(&bench, 2)), (vec![], None));
}

#[test]
fn announcement_follows_the_sync_without_a_flush() {
    let mut bench = leader(&[2, 3]);
    let forward = ReplicaMessage::Forward {
        epoch: epoch(3),
        attempt: theirs(2),
        batch: foreign(2, 1, &[b"b"]),
    };
    bench.receive(2, forward);
    let (from, parcel) = (NodeId(2), ReplicaMessage::Log(Order::Store(2)));
    for event in [
        Event::Receive { from, parcel },
        Event::Durable { upto: Mark(1) },
    ] {
        bench.replica.step(bench.clock, event, &mut bench.out);
    }
    assert_eq!(stored(&bench, 2), Some((epoch(3), Position(2))));
}

#[test]
fn lease_read_waits_for_what_a_follower_may_have_committed() {
    let mut bench = leader(&[2, 3]);
    bench.seen();
    assert_eq!(bench.read_at(7, ReadLevel::Lease).seen(), [""; 0]);
    let seen = bench.order(Order::Commit(foreign(2, 0, &[b"a"]))).seen();
    assert_eq!(seen, ["Read 7: lease at 1, 0ns behind"]);
}

#[test]
fn question_of_a_follower_confirms_the_leader_of_its_epoch() {
    let mut bench = leader(&[2, 3]);
    let mut ask = |follows| {
        let info = SenderInfo {
            follows,
            ..SenderInfo::default()
        };
        let (round, lease) = (theirs(7), false);
        bench.seen();
        receive(
            &mut bench,
            3,
            ReplicaMessage::ReadAt { round, lease },
            &info,
        );
        bench.seen().concat()
    };
    assert!(ask(None).contains("Asked"));
    assert!(ask(Some(epoch(4))).contains("Asked"));
    assert!(ask(Some(epoch(3))).contains("answer: Ok(Position(1))"));
    assert_eq!(stored(&bench, 3), Some((epoch(3), Position(1))));
}

#[test]
fn returning_member_confirms_no_leader() {
    let mut bench = Bench::new();
    bench.order(Order::Follow(3, 2));
    let follows = |bench: &Bench| {
        let (round, lease) = (Bench::own(1), false);
        let question = ReplicaMessage::ReadAt { round, lease };
        bench
            .replica
            .sender_info(bench.clock, NodeId(2), &question)
            .follows
    };
    assert_eq!(follows(&bench), Some(epoch(3)));
    bench.replica.retain(bench.clock.now, Retention::Repaired);
    assert_eq!(follows(&bench), None);
}

#[test]
fn read_does_not_wait_for_an_entry_that_was_lost_with_its_leader() {
    let mut bench = Bench::new();
    bench.order(Order::Follow(3, 2)).read(7);
    bench.receive(2, answer(1, 5)).seen();
    let seen = bench.order(Order::Follow(4, 3)).seen();
    assert!(seen[0].starts_with("Send to 3: ReadAt"), "{seen:?}");
    assert_eq!(bench.receive(2, answer(1, 5)).seen(), [""; 0]);
    let seen = bench.receive(3, answer(1, 0)).seen();
    assert_eq!(seen, ["Read 7: linearizable at 0, 0ns behind"]);
}
