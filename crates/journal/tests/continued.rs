//! Snapshots that continue another one.

use quorate_core::{Position, SnapshotMeta};
use quorate_journal::{Disk, MemDisk, SnapshotError, SnapshotStore};

use crate::snapshots::{epoch, open, snapshots, store, stream};

/// Stores a snapshot that continues the newest one.
fn store_after(
    store: &SnapshotStore<MemDisk>,
    position: u64,
) -> Result<SnapshotMeta, SnapshotError> {
    let newest = store.newest();
    let mut writer = store.write_after(newest.as_ref(), Position(position), epoch(position))?;
    writer.write(&stream(position, 600))?;
    writer.finish()
}

fn positions(found: &[SnapshotMeta]) -> Vec<u64> {
    found.iter().map(|meta| meta.position.0).collect()
}

#[test]
fn what_a_snapshot_continues_stays_as_long_as_it_is_needed() {
    let disk = MemDisk::new();
    let (kept, _) = open(&disk).unwrap();
    store(&kept, 1, 600).unwrap();
    for position in 2..=5 {
        store_after(&kept, position).unwrap();
    }
    let newest = kept.newest().unwrap();
    assert_eq!(positions(&kept.parts(&newest)), [1, 2, 3, 4, 5]);
    store(&kept, 6, 600).unwrap();
    assert_eq!(positions(&kept.list()), [6, 5, 4, 3, 2, 1]);
    let (again, found) = open(&disk).unwrap();
    assert_eq!(positions(&again.list()), [6, 5, 4, 3, 2, 1]);
    assert_eq!(positions(&again.parts(&found.newest.unwrap())), [6]);
    store_after(&again, 7).unwrap();
    assert_eq!(positions(&again.list()), [7, 6]);
    let gone = again.write_after(Some(&newest), Position(8), epoch(8));
    assert!(matches!(gone.err(), Some(SnapshotError::Gone(_))));
}

/// As when a member takes a snapshot at the index of one that it fetches meanwhile.
#[test]
fn a_snapshot_at_the_same_position_does_not_replace_one_that_is_continued() {
    let disk = MemDisk::new();
    let (kept, _) = open(&disk).unwrap();
    store(&kept, 1, 600).unwrap();
    let mut other = kept.write(Position(2), epoch(2)).unwrap();
    other.write(b"other bytes").unwrap();
    store_after(&kept, 2).unwrap();
    let newest = kept.newest();
    let unfinished = kept.write_after(newest.as_ref(), Position(3), epoch(3));
    other.finish().unwrap();
    let mut unfinished = unfinished.unwrap();
    unfinished.write(b"more").unwrap();
    let newest = unfinished.finish().unwrap();
    let (again, found) = open(&disk).unwrap();
    assert_eq!(found.newest, Some(newest));
    assert_eq!(positions(&again.parts(&newest)), [1, 2, 3]);
    // Nothing needs the older ones any more.
    store(&again, 4, 600).unwrap();
    store(&again, 5, 600).unwrap();
    assert_eq!(positions(&again.list()), [5, 4]);
}

/// Members that take snapshots at the same indexes describe them alike, but the received one is a single file.
#[test]
fn own_parts_are_not_mixed_with_a_received_snapshot_of_the_same_description() {
    let read = |store: &SnapshotStore<MemDisk>| -> Vec<Vec<u8>> {
        let newest = store.newest().unwrap();
        let parts = store.read_parts(&newest).map(|part| part.unwrap().1);
        let bytes = parts.map(|chunks| chunks.flat_map(Result::unwrap).collect());
        bytes.collect()
    };
    let (leader, _) = open(&MemDisk::new()).unwrap();
    store(&leader, 1, 600).unwrap();
    let offered = store_after(&leader, 2).unwrap();
    let whole = leader.read_chunk(&offered, 0, 9999).unwrap();
    let disk = MemDisk::new();
    let (kept, _) = open(&disk).unwrap();
    store(&kept, 1, 600).unwrap();
    let mut receiver = kept.receive(offered).unwrap();
    assert_eq!(store_after(&kept, 2).unwrap(), offered);
    store_after(&kept, 3).unwrap();
    receiver.write(0, &whole).unwrap();
    receiver.finish().unwrap();
    assert_eq!(positions(&kept.list()), [3, 2, 2, 1]);
    let own = [1, 2, 3].map(|position| stream(position, 600));
    assert_eq!(read(&kept), own);
    assert_eq!(read(&open(&disk).unwrap().0), own);
}

/// Other members get a snapshot as one stream, in pieces that begin and end anywhere.
#[test]
fn a_snapshot_is_sent_with_what_it_continues() {
    let (disk, other) = (MemDisk::new(), MemDisk::new());
    let (kept, _) = open(&disk).unwrap();
    store(&kept, 1, 1300).unwrap();
    for position in 2..=3 {
        store_after(&kept, position).unwrap();
    }
    let newest = kept.newest().unwrap();
    let (theirs, _) = open(&other).unwrap();
    let mut receiver = theirs.receive(newest).unwrap();
    let (mut whole, mut lengths) = (Vec::new(), [1, 700, 13, 600, 64].into_iter().cycle());
    while !receiver.is_complete() {
        let (at, length) = (whole.len() as u64, lengths.next().unwrap());
        let piece = kept.read_chunk(&newest, at, length).unwrap();
        assert_eq!(receiver.write(at, &piece).unwrap(), at + piece.len() as u64);
        whole.extend_from_slice(&piece);
    }
    assert_eq!(receiver.finish().unwrap(), newest);
    assert!(
        kept.read_chunk(&newest, newest.bytes, 9)
            .unwrap()
            .is_empty()
    );
    let streams = [stream(1, 1300), stream(2, 600), stream(3, 600)].concat();
    assert!(whole.ends_with(&streams));
    // The description outlives a restart, and further snapshots continue it there.
    let (again, found) = open(&other).unwrap();
    assert_eq!(found.newest, Some(newest));
    let next = store_after(&again, 4).unwrap();
    assert_eq!(positions(&again.parts(&next)), [3, 4]);
    let (again, found) = open(&other).unwrap();
    assert_eq!((found.newest, again.newest()), (Some(next), Some(next)));
}

/// A start takes the newest snapshot whose parts are all whole.
#[test]
fn a_snapshot_falls_with_what_it_continues() {
    let disk = MemDisk::new();
    let (kept, _) = open(&disk).unwrap();
    store(&kept, 1, 600).unwrap();
    for position in 2..=3 {
        store_after(&kept, position).unwrap();
    }
    store(&kept, 4, 600).unwrap();
    for position in 5..=6 {
        store_after(&kept, position).unwrap();
    }
    store_after(&kept, 7).unwrap();
    drop(kept);
    let names = snapshots(&disk);
    assert_eq!(names.len(), 4, "4 to 7");
    for (damaged, newest) in [(3, Some(6)), (2, Some(5)), (1, Some(4)), (0, None)] {
        let copy = disk.fork();
        copy.flip(&names[damaged], 700);
        let found = open(&copy).map(|(_, found)| found.newest);
        let found = found.ok().flatten().map(|meta| meta.position.0);
        assert_eq!(found, newest, "{} is damaged", names[damaged]);
        copy.remove(&names[damaged]).unwrap();
        let found = open(&copy).map(|(_, found)| found.newest);
        let found = found.ok().flatten().map(|meta| meta.position.0);
        assert_eq!(found, newest, "{} is missing", names[damaged]);
    }
}

/// All later versions must read this, and version 1 refuses it.
#[test]
fn a_snapshot_that_continues_another_has_the_documented_header() {
    let disk = MemDisk::new();
    let (kept, _) = open(&disk).unwrap();
    let first = store(&kept, 1, 600).unwrap();
    store_after(&kept, 2).unwrap();
    let [complete, after] = &snapshots(&disk)[..] else {
        panic!("two files")
    };
    let header = |name: &str| disk.contents(name).unwrap()[8..60].to_vec();
    assert_eq!(header(complete)[..4], [1, 0, 0, 0]);
    assert_eq!(header(complete)[40..], [0; 12]);
    assert_eq!(header(after)[..4], [2, 0, 0, 0]);
    assert_eq!(header(after)[40..48], 1u64.to_le_bytes());
    assert_eq!(header(after)[48..], first.checksum.to_le_bytes());
}
