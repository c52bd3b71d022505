//! Journal on a real disk.

use std::env;
use std::path::Path;

use bytes::Bytes;
use quorate_core::{ClusterId, Incarnation, Mark, NodeId};
use quorate_journal::{
    FileDisk, Identity, Journal, JournalConfig, JournalRecord, Records, SpareSegment,
};
use tempfile::TempDir;

/// Creates a directory on the disk to measure: in the current directory, or in `QUORATE_BENCH_DIR`.
///
/// # Panics
/// If that fails.
pub fn directory() -> TempDir {
    let base = env::var_os("QUORATE_BENCH_DIR").unwrap_or_else(|| ".".into());
    TempDir::new_in(base).expect("a directory can be made")
}

/// A journal that is written batch by batch.
pub struct Writer {
    journal: Journal<FileDisk>,
    head: Bytes,
}

impl Writer {
    /// Number of records that [`Self::tidy`] keeps.
    const KEPT: u64 = 1000;

    /// Opens the journal in `dir`, or creates one, for records of `record` bytes.
    ///
    /// # Panics
    /// If that fails.
    pub fn open(dir: &Path, record: usize) -> Self {
        Self {
            journal: open(dir).0,
            head: vec![7; record].into(),
        }
    }

    /// Returns the next `records` records.
    pub fn entries(&self, records: u64) -> Vec<JournalRecord> {
        let last = self.journal.last().0;
        let entry = |count| JournalRecord {
            mark: Mark(last + count),
            head: self.head.clone(),
            ..JournalRecord::default()
        };
        (1..=records).map(entry).collect()
    }

    /// Appends records and syncs them.
    ///
    /// # Panics
    /// If the disk fails.
    pub fn write(&mut self, entries: &[JournalRecord]) {
        for entry in entries {
            self.journal.append(entry).expect("the disk writes");
        }
        self.journal.sync().expect("the disk syncs");
    }

    /// Returns the journal.
    pub fn into_journal(self) -> Journal<FileDisk> {
        self.journal
    }

    /// Prepares the next segment and deletes old ones, as a journal thread does while it is idle.
    ///
    /// # Panics
    /// If the disk fails.
    pub fn tidy(&mut self) {
        while self.journal.make_room().expect("the disk has room") == SpareSegment::Making {}
        let below = Mark(self.journal.last().0.saturating_sub(Self::KEPT));
        self.journal.reclaim(below).expect("the disk removes");
    }
}

/// Creates a journal with so many `mebibytes` in records of `record` bytes, and syncs after each
/// mebibyte. Panics if the disk fails.
pub fn fill(dir: &Path, mebibytes: u64, record: usize) {
    let mut writer = Writer::open(dir, record);
    for _ in 0..mebibytes {
        writer.write(&writer.entries((1 << 20) / record as u64));
    }
}

/// Reads all records, as a restart does, and returns their size in bytes. Panics if that fails.
pub fn recover(dir: &Path) -> u64 {
    let (_journal, records) = open(dir);
    let read = records.map(|record| record.expect("it is sound"));
    read.map(|(_, payload)| payload.len() as u64).sum()
}

/// Opens the journal in `dir` and returns its records.
///
/// # Panics
/// If that fails.
pub fn open(dir: &Path) -> (Journal<FileDisk>, Records<FileDisk>) {
    let identity = Identity {
        cluster: ClusterId(1),
        member: NodeId(1),
        fresh: Some(Incarnation(1)),
        unix_micros: 1,
    };
    let disk = FileDisk::open(dir).expect("the directory is usable");
    let config = JournalConfig::default();
    let (journal, recovery) = Journal::open(disk, identity, config).expect("it is sound");
    (journal, recovery.records())
}
