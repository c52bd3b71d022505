//! Saves of a state that the machine keeps on disk.

use bytes::Bytes;
use quorate_core::{Epoch, MalformedSnapshot, Position, SnapshotMeta};
use quorate_replica::Restored;

use crate::order::Order;
use crate::scroll::Scroll;
use crate::support::{Bench, foreign};

fn with_note(note: Bytes) -> Scroll {
    Scroll {
        note: Some(note),
        ..Scroll::default()
    }
}

pub(crate) fn on_disk() -> Bench {
    Bench::from_snapshot(Restored::empty(with_note(Bytes::new())))
}

/// Applies one command and asks for a save. The journal has the command only afterwards.
fn save(command: &[u8]) -> Bench {
    let mut bench = on_disk();
    bench.order(Order::Commit(foreign(2, 0, &[command])));
    bench.replica.request_save();
    assert!(bench.turn().replica.is_saving());
    assert_eq!(bench.replica.machine().note, Some(Bytes::new()));
    bench.order(Order::Store(1));
    bench
}

fn resume(
    note: Bytes,
    snapshot: Option<SnapshotMeta>,
) -> Result<Option<Restored<Scroll>>, MalformedSnapshot> {
    Restored::resume(with_note(note), snapshot, &mut std::iter::empty()).map(Result::ok)
}

#[test]
fn a_start_applies_only_what_follows_the_save_also_within_a_batch() {
    let note = save(b"a").replica.machine().note.clone().unwrap();
    let mut bench = Bench::from_snapshot(resume(note, None).unwrap().unwrap());
    bench.order(Order::Commit(foreign(2, 0, &[b"a", b"b"])));
    assert_eq!(bench.replica.machine().lines, [(0, b"b".to_vec())]);
    assert_eq!(bench.replica.applied(), Position(2));
}

#[test]
fn a_save_does_not_count_behind_a_snapshot_or_in_a_later_format() {
    let note = save(b"a").replica.machine().note.clone().unwrap();
    let snapshot = SnapshotMeta {
        position: Position(2),
        epoch: Epoch::default(),
        bytes: 9,
        checksum: 9,
    };
    assert!(resume(note.clone(), Some(snapshot)).unwrap().is_none());
    assert!(resume([&[2], &note[1..]].concat().into(), None).is_err());
}

#[test]
fn a_failed_save_halts_the_member() {
    assert!(save(b"a").replica.halted().is_none());
    assert!(save(b"unsavable").replica.halted().is_some());
}
