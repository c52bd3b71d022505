//! A member that has lost data takes part again once the others have committed a no-op of it.

use quorate_core::{
    Batch, CommandId, Epoch, Mark, Participation, Position, Retention, SnapshotMeta,
    SnapshotSource, SurvivingLog,
};
use quorate_replica::{Effect, Event, ReplicaMessage, Restored};

use crate::order::Order;
use crate::support::{Bench, foreign};

#[test]
fn an_old_value_at_the_index_of_the_proof_does_not_readmit() {
    let mut bench = Bench::new();
    bench.replica.retain(bench.clock.now, Retention::Repaired);
    let (_, _, proof) = bench.order(Order::Follow(1, 2)).handed().pop().unwrap();
    bench
        .order(Order::Store(1))
        .order(Order::Write)
        .order(Order::Commit(proof));
    assert_eq!(bench.replica.participation(), Participation::Excluded);
    bench.event(Event::Durable { upto: Mark(1) });
    assert_eq!(bench.replica.participation(), Participation::Full);
}

#[test]
fn a_member_that_is_forced_to_lead_takes_part_at_once() {
    let mut bench = Bench::new();
    bench.replica.retain(bench.clock.now, Retention::Repaired);
    bench.order(Order::Lead(1));
    assert_eq!(bench.replica.participation(), Participation::Full);
}

/// Lets a member that has lost the entries up to 4 ask for them.
fn repaired(mut bench: Bench) -> Bench {
    bench.replica.retain(bench.clock.now, Retention::Repaired);
    bench.replica.take_back(SurvivingLog {
        epoch: Epoch::default(),
        vote: None,
        after: (Position(4), Epoch::default()),
        runs: Vec::new(),
    });
    bench.after(1);
    bench
}

/// Delivers the questions for entries, or their answers.
fn deliver(from: &mut Bench, to: &mut Bench) {
    for effect in std::mem::take(&mut from.out) {
        if let Effect::Send { parcel, .. } = effect
            && matches!(
                parcel,
                ReplicaMessage::ChunkRequest { .. } | ReplicaMessage::Chunk { .. }
            )
        {
            to.receive(2, parcel);
        }
    }
}

#[test]
fn entries_are_taken_back_behind_a_snapshot_that_both_members_have() {
    let (mut lender, later) = (Bench::new(), foreign(2, 2, &[b"c", b"d"]));
    lender
        .order(Order::Commit(foreign(2, 0, &[b"a", b"b"])))
        .order(Order::Forget(2));
    deliver(&mut repaired(Bench::new()), &mut lender);
    let Some(Effect::TakeSnapshot {
        position,
        epoch,
        mut image,
        ..
    }) = lender.out.pop()
    else {
        panic!("the question makes it take a snapshot")
    };
    let snapshot = SnapshotMeta {
        position,
        epoch,
        bytes: 9,
        checksum: 9,
    };
    lender
        .event(Event::SnapshotStored { snapshot })
        .order(Order::Commit(later.clone()))
        .seen();

    let mut chunks = std::iter::from_fn(|| image.next_chunk(1 << 10));
    let mut bench = repaired(Bench::from_snapshot(
        Restored::read(snapshot, &mut chunks).unwrap(),
    ));
    for offset in [0, 2] {
        let snapshot = SnapshotMeta {
            position: Position(4),
            epoch,
            bytes: 0,
            checksum: 0,
        };
        let data = Some(Batch::one(CommandId::default(), vec![255; 3].into()));
        bench.receive(
            2,
            ReplicaMessage::Chunk {
                snapshot,
                offset,
                data,
            },
        );
    }
    for _ in 0..2 {
        assert_eq!(bench.replica.participation(), Participation::Excluded);
        deliver(&mut bench, &mut lender);
        deliver(&mut lender, &mut bench);
    }
    // The log compares the entry at the end of the snapshot, so it comes first.
    let log = bench.replica.log().taken_back.as_ref().unwrap();
    assert_eq!((log.after.0, log.runs.len()), (Position(1), 2));
    assert_eq!(log.runs[1], (epoch, later));
    assert!(bench.after(1).replica.describe().has_taken_back);
}
