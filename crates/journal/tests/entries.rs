//! Entries on disk: kept across complete snapshots, found by log index, and sent to another member.

use bytes::Bytes;
use quorate_core::snapshot_format::EntryPage;
use quorate_core::{Batch, CommandId, Epoch, Position, SnapshotMeta, VisitBatches, encode};
use quorate_journal::{MemDisk, SnapshotStore};
use serde::Serialize;

use crate::snapshots::{epoch, open, snapshots, store};

/// A frame with entries, as a replica writes it.
#[derive(Serialize)]
struct Runs {
    first: Position,
    runs: Vec<(Epoch, Batch)>,
}

impl VisitBatches for Runs {
    fn batches(&self, visit: &mut dyn FnMut(&Batch)) {
        self.runs.iter().for_each(|(_, batch)| visit(batch));
    }

    fn batches_mut(&mut self, visit: &mut dyn FnMut(&mut Batch)) {
        self.runs.iter_mut().for_each(|(_, batch)| visit(batch));
    }
}

/// Entries of each file, in frames of two. A file then has about 1,200 bytes.
const ENTRIES: u64 = 10;
const STATE_BYTES: usize = 3000;

/// Stores the next entries behind the newest snapshot.
fn store_entries(kept: &SnapshotStore<MemDisk>) -> SnapshotMeta {
    let newest = kept.newest().unwrap();
    let (first, last) = (newest.position.0 + 1, newest.position.0 + ENTRIES);
    let mut writer = kept
        .write_after(Some(&newest), Position(last), epoch(last))
        .unwrap();
    writer.write(EntryPage::STREAM_BEGIN).unwrap();
    for first in (first..=last).step_by(2) {
        let run = |at: u64| {
            let command = Bytes::from(vec![at as u8; 100]);
            (epoch(at), Batch::one(CommandId::default(), command))
        };
        let runs = Runs {
            first: Position(first),
            runs: vec![run(first), run(first + 1)],
        };
        let frame = encode(&runs).to_bytes();
        writer.write(&(frame.len() as u32).to_le_bytes()).unwrap();
        writer.write(&frame).unwrap();
    }
    writer.finish().unwrap()
}

/// Stores entries, and a complete snapshot that replaces them.
fn store_both(kept: &SnapshotStore<MemDisk>) -> SnapshotMeta {
    let entries = store_entries(kept);
    store(kept, entries.position.0, STATE_BYTES).unwrap()
}

fn begun(disk: &MemDisk) -> SnapshotStore<MemDisk> {
    let (kept, _) = open(disk).unwrap();
    store(&kept, 10, STATE_BYTES).unwrap();
    kept
}

/// Returns the first log index from which on all entries can be read.
fn reach(kept: &SnapshotStore<MemDisk>) -> Option<u64> {
    let newest = kept.newest().unwrap();
    let has = |first: &u64| {
        kept.read_entries(Position(*first), &newest)
            .unwrap()
            .is_some()
    };
    (1..=newest.position.0).rev().take_while(has).last()
}

#[test]
fn entries_stay_across_complete_snapshots_as_far_as_they_weigh_less_than_the_state() {
    let disk = MemDisk::new();
    let kept = begun(&disk);
    for _ in 0..5 {
        store_both(&kept);
    }
    // Entry 41 is there, too, but nothing shows which entry it follows.
    assert_eq!(reach(&kept), Some(42));
    assert_eq!(
        snapshots(&disk).len(),
        4,
        "two states, and two files of entries"
    );
    let (again, found) = open(&disk).unwrap();
    assert!(found.corrupt.is_empty());
    assert_eq!(again.parts(&found.newest.unwrap()).len(), 1);
    assert_eq!(reach(&again), Some(42));
    again.forget_entries();
    store(&again, 70, STATE_BYTES).unwrap();
    assert_eq!((reach(&again), snapshots(&disk).len()), (None, 2));
}

#[test]
fn more_entries_stay_while_a_member_fetches() {
    let kept = begun(&MemDisk::new());
    kept.hold(kept.list());
    for _ in 0..4 {
        store_both(&kept);
    }
    assert_eq!(reach(&kept), Some(11));
}

#[test]
fn entries_of_another_history_do_not_lead_to_a_complete_snapshot() {
    let kept = begun(&MemDisk::new());
    let lost = store_entries(&kept);
    let mut writer = kept.write(lost.position, epoch(100)).unwrap();
    writer.write(&[1; STATE_BYTES]).unwrap();
    writer.finish().unwrap();
    store_entries(&kept);
    assert_eq!(reach(&kept), Some(21));
}

#[test]
fn another_member_gets_the_entries_from_any_index_as_a_snapshot_that_continues_its_own() {
    let sender = begun(&MemDisk::new());
    store_both(&sender);
    let upto = store_entries(&sender);
    // The snapshot before entry 11 is gone, so nothing shows which entry that follows.
    for first in 12..=30 {
        let (receiver, _) = open(&MemDisk::new()).unwrap();
        let base = store(&receiver, first - 1, STATE_BYTES).unwrap();
        let missing = sender.describe_entries(Position(first), &upto);
        let missing = missing.unwrap().unwrap();
        assert_eq!(missing.epoch_before, epoch(first - 1));
        let mut incoming = receiver.receive_after(&base, missing.stream).unwrap();
        while !incoming.is_complete() {
            let offset = incoming.received_upto();
            let chunk = sender.read_chunk(&missing.stream, offset, 77).unwrap();
            incoming.write(offset, &chunk).unwrap();
        }
        let stored = incoming.finish().unwrap();
        assert_eq!(receiver.parts(&stored), [base, stored]);
        assert_eq!(reach(&receiver), Some(first));
        let page = receiver
            .read_entries(Position(30), &stored)
            .unwrap()
            .unwrap();
        assert_eq!((page.before.epoch, page.last()), (epoch(29), Position(30)));
    }
}

#[test]
fn a_damaged_file_is_a_gap_once_it_was_read() {
    let disk = MemDisk::new();
    let kept = begun(&disk);
    store_entries(&kept);
    let upto = store_entries(&kept);
    let missing = kept.describe_entries(Position(15), &upto).unwrap().unwrap();
    disk.flip(snapshots(&disk).last().unwrap(), 700 * 8);
    assert!(kept.read_chunk(&missing.stream, 0, 10_000).is_err());
    assert!(
        kept.describe_entries(Position(15), &upto)
            .unwrap()
            .is_none()
    );
}
