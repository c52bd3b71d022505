//! Snapshot transfers between members, with senders that stop answering and newer snapshots taken meanwhile.

use bytes::Bytes;
use quorate_core::{Batch, CommandId, Configuration, Epoch, NodeId, Position, SnapshotMeta};
use quorate_replica::{Effect, Event, ReplicaMessage};

use crate::order::Order;
use crate::support::{Bench, foreign};

const CHUNK: u64 = 1000;

fn snapshot(position: u64) -> SnapshotMeta {
    SnapshotMeta {
        position: Position(position),
        epoch: Epoch::default(),
        bytes: 3 * CHUNK,
        checksum: 0,
    }
}

/// Returns a member of four that was offered snapshot 9 by member 2. The other members are asked if they have it.
fn seeking() -> Bench {
    let mut bench = Bench::with(|config| config.chunk_bytes = CHUNK as u32);
    let four = Configuration::founding(&[1, 2, 3, 4].map(NodeId), &[]);
    bench.order(Order::Members(four));
    bench.order(Order::Offer(snapshot(9)));
    bench
}

/// Reports that `from` has this snapshot, or no suitable one if `None`.
fn held(bench: &mut Bench, from: u64, position: Option<u64>) {
    let sought = Position(9);
    let held = position.map(|position| (snapshot(position), Position(1)));
    bench.receive(from, ReplicaMessage::Held { sought, held });
}

/// Reports that the disk is ready for this snapshot.
fn ready(bench: &mut Bench, position: u64) {
    let (snapshot, upto) = (snapshot(position), 0);
    bench.event(Event::Received { snapshot, upto });
}

/// Returns a member of four that fetches snapshot 9 from member 2. The others have no snapshot.
fn fetching() -> Bench {
    let mut bench = seeking();
    held(&mut bench, 3, None);
    held(&mut bench, 4, None);
    ready(&mut bench, 9);
    bench
}

/// Returns the members and chunks that were requested since the last call.
fn asked(bench: &mut Bench) -> Vec<(u64, u64)> {
    let asked = bench.out.drain(..).filter_map(|effect| match effect {
        Effect::Send {
            to,
            parcel: ReplicaMessage::ChunkRequest { offset, .. },
        } => Some((to.0, offset / CHUNK)),
        _ => None,
    });
    asked.collect()
}

/// Delivers chunk `number` of snapshot 9 from `from`, or the answer that it does not have the snapshot.
fn piece(bench: &mut Bench, from: u64, number: Option<u64>) {
    let data = || Batch::one(CommandId::default(), Bytes::from(vec![7; CHUNK as usize]));
    let parcel = ReplicaMessage::Chunk {
        snapshot: snapshot(9),
        offset: number.unwrap_or(0) * CHUNK,
        data: number.map(|_| data()),
    };
    bench.receive(from, parcel);
    if let Some(number) = number {
        let (snapshot, upto) = (snapshot(9), (number + 1) * CHUNK);
        bench.event(Event::Received { snapshot, upto });
    }
}

#[test]
fn a_fetch_goes_on_where_it_stands_with_another_member_that_has_the_same_snapshot() {
    let mut bench = fetching();
    assert_eq!(asked(&mut bench), [(2, 0), (2, 1), (2, 2)]);
    piece(&mut bench, 2, Some(0));
    bench.out.clear();
    // Member 2 stops answering. It is asked twice more, then 3, which does not have the snapshot, then 4.
    bench.after(150).after(150);
    assert_eq!(asked(&mut bench), [(2, 1), (2, 2), (2, 1), (2, 2)]);
    bench.after(150);
    assert_eq!(asked(&mut bench), [(3, 1), (3, 2)]);
    piece(&mut bench, 3, None);
    assert_eq!(asked(&mut bench), [(4, 1), (4, 2)]);
    piece(&mut bench, 4, Some(1));
    // A repeated offer does not change the sender while another one answers.
    bench.order(Order::Offer(snapshot(9)));
    bench.after(150);
    assert_eq!(asked(&mut bench), [(4, 2)], "the last piece was lost");
    bench.order(Order::Offer(snapshot(9))).after(1);
    assert_eq!(asked(&mut bench), [], "it was asked for just now");
    bench.after(150);
    assert_eq!(
        asked(&mut bench),
        [(2, 2)],
        "4 is silent, and 2 is there again"
    );
    piece(&mut bench, 2, Some(2));
    let (snapshot, open) = (snapshot(9), bench.replica.deadline());
    bench.event(Event::Fetched { snapshot });
    assert_eq!(
        (bench.seen().pop().as_deref(), open),
        (Some("Load 9"), None)
    );
}

/// Snapshot chunks that arrived early were once dropped, and fetched again one by one.
#[test]
fn pieces_that_overtake_others_are_kept() {
    let mut bench = fetching();
    assert_eq!(asked(&mut bench), [(2, 0), (2, 1), (2, 2)]);
    for number in [2, 1, 1, 0] {
        let data = Batch::one(CommandId::default(), Bytes::from(vec![number as u8; 1000]));
        let (snapshot, offset) = (snapshot(9), number * CHUNK);
        let data = Some(data);
        bench.receive(
            2,
            ReplicaMessage::Chunk {
                snapshot,
                offset,
                data,
            },
        );
    }
    let written = bench.out.iter().filter_map(|effect| match effect {
        Effect::WriteChunk { offset, data, .. } => Some((offset / CHUNK, data[0])),
        _ => None,
    });
    assert_eq!(written.collect::<Vec<_>>(), [(0, 0), (1, 1), (2, 2)]);
    bench.after(1000);
    assert_eq!(asked(&mut bench), [], "nothing is lacking");
}

#[test]
fn a_snapshot_that_nobody_has_any_more_is_given_up_until_one_is_offered() {
    let mut bench = fetching();
    for from in [2, 3, 4] {
        bench.out.clear();
        piece(&mut bench, from, None);
    }
    assert_eq!(asked(&mut bench), []);
    assert_eq!(bench.replica.deadline(), None);
    bench.order(Order::Offer(snapshot(11)));
    assert_eq!(bench.seen()[0], "Send to 3: Seek { sought: Position(11) }");
}

/// A snapshot was once deleted while a slow member was fetching it, so the transfer started again forever.
#[test]
fn what_another_member_fetches_stays_on_disk_until_it_is_there_but_holds_no_log_back() {
    let mut bench = Bench::with(|config| config.snapshot_every_bytes = 1);
    bench.order(Order::Lead(1));
    let mut number = 0;
    // Each step applies one more command and takes a snapshot. Returns the kept snapshots and the end of the compacted log.
    let mut next = |bench: &mut Bench| {
        bench.order(Order::Commit(foreign(2, number, &[b"a"])));
        number += 1;
        let held = bench.out.drain(..).find_map(|effect| match effect {
            Effect::TakeSnapshot { held, .. } => Some(held),
            _ => None,
        });
        let snapshot = snapshot(number);
        bench.event(Event::SnapshotStored { snapshot });
        let forgotten = bench.replica.log().compacted().unwrap_or_default();
        (held.expect("one is due"), forgotten.0)
    };
    assert_eq!(next(&mut bench), (vec![], 0));
    assert_eq!(next(&mut bench), (vec![], 1));
    let request = ReplicaMessage::ChunkRequest {
        snapshot: snapshot(2),
        offset: 0,
        length: 10,
    };
    bench.receive(3, request);
    assert_eq!(next(&mut bench), (vec![snapshot(2)], 2));
    assert_eq!(next(&mut bench), (vec![snapshot(2)], 3));
    bench.after(30_000);
    assert_eq!(next(&mut bench), (vec![snapshot(2)], 4));
    bench.order(Order::Matched(2));
    assert_eq!(
        next(&mut bench),
        (vec![snapshot(2)], 5),
        "it lacks the entries behind it"
    );
    bench.order(Order::Matched(6));
    assert_eq!(next(&mut bench), (vec![snapshot(2)], 6));
    assert_eq!(next(&mut bench), (vec![], 7));
}

#[test]
fn another_member_sends_what_serves_as_well_and_the_leader_is_told_to_keep_its_entries() {
    let mut bench = seeking();
    let sought = bench.seen();
    let seek = |to| format!("Send to {to}: Seek {{ sought: Position(9) }}");
    assert_eq!(sought, [seek(3), seek(4)]);
    held(&mut bench, 4, None);
    bench.order(Order::Offer(snapshot(9)));
    assert_eq!(bench.seen(), Vec::<String>::new(), "3 may have one yet");
    held(&mut bench, 3, Some(12));
    assert_eq!(bench.seen(), ["Receive 12"]);
    ready(&mut bench, 12);
    assert_eq!(asked(&mut bench), [(3, 0), (3, 1), (3, 2)]);
    bench.order(Order::Offer(snapshot(9)));
    let hold = |effect: &Effect<_, _>| matches!(effect, Effect::Send { to, parcel: ReplicaMessage::Hold { snapshot } } if (to.0, snapshot.position.0) == (2, 9));
    assert!(bench.out.iter().any(hold), "{:?}", bench.out);
    // The log of the new leader continues after the snapshot that is being fetched.
    bench.receive(4, ReplicaMessage::Log(Order::Offer(snapshot(11))));
    assert_eq!(asked(&mut bench), [], "the fetch goes on");
    bench.receive(4, ReplicaMessage::Log(Order::Offer(snapshot(14))));
    let sought = bench.seen();
    assert_eq!(sought[0], "Send to 2: Seek { sought: Position(14) }");
}

#[test]
fn what_is_offered_is_fetched_if_no_other_member_answers_or_what_it_has_does_not_come() {
    let mut bench = seeking();
    bench.out.clear();
    bench.after(24);
    assert_eq!(bench.seen(), Vec::<String>::new());
    bench.after(1);
    assert_eq!(bench.seen(), ["Receive 9"]);

    let mut bench = seeking();
    held(&mut bench, 3, Some(12));
    ready(&mut bench, 12);
    let lacking = ReplicaMessage::Chunk {
        snapshot: snapshot(12),
        offset: 0,
        data: None,
    };
    for from in [3, 4, 2] {
        bench.receive(from, lacking.clone());
    }
    bench.out.clear();
    bench.order(Order::Offer(snapshot(9)));
    assert_eq!(bench.seen(), ["Receive 9"], "nobody else is asked again");
}

/// A member once waited for a lost follower's snapshot instead of fetching the leader's.
#[test]
fn what_is_offered_is_fetched_if_who_sends_what_serves_as_well_falls_silent_and_so_does_the_next() {
    let mut bench = seeking();
    held(&mut bench, 3, Some(12));
    ready(&mut bench, 12);
    for _ in 0..3 {
        bench.after(150).order(Order::Offer(snapshot(9)));
    }
    assert_eq!(asked(&mut bench).last(), Some(&(4, 2)), "the next is asked");
    bench.after(150).order(Order::Offer(snapshot(9)));
    held(&mut bench, 4, None);
    bench.out.clear();
    bench.after(25);
    assert_eq!(bench.seen(), ["Receive 9"]);
}

#[test]
fn a_member_names_the_snapshot_it_holds_unless_it_has_enough_receivers_or_doubts_its_state() {
    let mut bench = Bench::with(|config| {
        config.snapshot_every_bytes = 1;
        config.snapshot_receivers_max = 1;
    });
    bench.order(Order::Follow(1, 2));
    bench.order(Order::Commit(foreign(2, 0, &[b"a"])));
    let snapshot = snapshot(1);
    bench.event(Event::SnapshotStored { snapshot });
    let answer = |bench: &mut Bench, from, sought| {
        bench.out.clear();
        let sought = Position(sought);
        bench.receive(from, ReplicaMessage::Seek { sought });
        let held = bench.out.drain(..).find_map(|effect| match effect {
            Effect::Send {
                parcel: ReplicaMessage::Held { held, .. },
                ..
            } => Some(held),
            _ => None,
        });
        held.expect("every question is answered")
    };
    assert_eq!(answer(&mut bench, 3, 1), Some((snapshot, Position::ZERO)));
    assert_eq!(answer(&mut bench, 3, 2), None, "it does not reach so far");
    bench.order(Order::Doubt(true));
    assert_eq!(answer(&mut bench, 3, 1), None);
    bench.order(Order::Doubt(false));
    let (offset, length) = (0, 10);
    bench.receive(
        4,
        ReplicaMessage::ChunkRequest {
            snapshot,
            offset,
            length,
        },
    );
    assert_eq!(answer(&mut bench, 3, 1), None, "4 is being served");
    assert_eq!(answer(&mut bench, 4, 1), Some((snapshot, Position::ZERO)));
}

#[test]
fn a_fetch_that_nobody_answers_is_given_up() {
    let mut bench = fetching();
    for _ in 0..20 {
        bench.after(1000).out.clear();
    }
    assert_eq!(asked(bench.after(1000)), []);
}

#[test]
fn a_member_that_loads_a_snapshot_fetches_no_other_and_takes_no_other_state() {
    let mut bench = fetching();
    for number in 0..3 {
        piece(&mut bench, 2, Some(number));
    }
    bench
        .event(Event::Fetched {
            snapshot: snapshot(9),
        })
        .seen();
    assert_eq!(bench.order(Order::Offer(snapshot(12))).seen(), [""; 0]);
    let other = quorate_replica::Restored::empty(crate::scroll::Scroll::default());
    bench.replica.loaded(other, &mut bench.out);
    assert_eq!(bench.order(Order::Offer(snapshot(12))).seen(), [""; 0]);
}
