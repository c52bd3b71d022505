//! Segments and snapshots that are written without the cache (W8 in `crates/sim/SCENARIOS.md`).

use std::cell::Cell;
use std::io::{self, IoSlice};
use std::rc::Rc;

use proptest::prelude::*;
use quorate_core::{ClusterId, Position, SnapshotMeta};
use quorate_journal::{
    Disk, DiskFile, Durability, Journal, JournalError, MemDisk, MemFile, SnapshotError,
    SnapshotStore,
};

use crate::common::{config, entry, identity, marks, open};
use crate::snapshots::{epoch, stream};

const PAGE: usize = 4096;

/// Disk whose files can bypass the cache. They then panic at any access that is not aligned, unless `lenient` is set.
#[derive(Clone, Default)]
struct Strict {
    disk: MemDisk,
    direct_writes: Rc<Cell<u32>>,
    /// Set if direct writes meet a full disk after their first page.
    full: Rc<Cell<bool>>,
    /// Set if such an access returns the file to the cache instead, as in a `FileDisk`.
    lenient: bool,
    /// Number of the direct write whose last byte is stored wrongly, from 1 on.
    garbled: Option<u32>,
}

struct StrictFile {
    file: MemFile,
    disk: Strict,
    direct: Cell<bool>,
}

impl Strict {
    fn file(&self, file: MemFile) -> StrictFile {
        let (disk, direct) = (self.clone(), Cell::new(false));
        StrictFile { file, disk, direct }
    }
}

impl Disk for Strict {
    type File = StrictFile;

    fn create(&self, name: &str, bytes: u64) -> io::Result<StrictFile> {
        Ok(self.file(self.disk.create(name, bytes)?))
    }

    fn open(&self, name: &str) -> io::Result<StrictFile> {
        Ok(self.file(self.disk.open(name)?))
    }

    fn list(&self) -> io::Result<Vec<String>> {
        self.disk.list()
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.disk.rename(from, to)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.disk.remove(name)
    }

    fn sync_dir(&self) -> io::Result<()> {
        self.disk.sync_dir()
    }
}

impl StrictFile {
    fn check(&self, offset: u64, bytes: &[u8]) {
        let numbers = [offset as usize, bytes.as_ptr().addr(), bytes.len()];
        if self.direct.get() && numbers.map(|number| number % PAGE) != [0; 3] {
            assert!(self.disk.lenient, "not aligned: {numbers:?}");
            self.direct.set(false);
        }
    }
}

impl DiskFile for StrictFile {
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        self.check(offset, buffer);
        self.file.read_at(offset, buffer)
    }

    fn write_at(&self, offset: u64, parts: &[IoSlice<'_>]) -> io::Result<()> {
        for part in parts {
            self.check(offset, part);
        }
        if self.direct.get() {
            self.disk.direct_writes.update(|count| count + 1);
            if self.disk.garbled == Some(self.disk.direct_writes.get()) {
                let mut bytes = parts[0].to_vec();
                *bytes.last_mut().unwrap() ^= 1;
                return self.file.write_at(offset, &[IoSlice::new(&bytes)]);
            }
            if self.disk.full.get() {
                let first = [IoSlice::new(&parts[0][..PAGE])];
                self.file.write_at(offset, &first)?;
                return Err(io::ErrorKind::StorageFull.into());
            }
        }
        self.file.write_at(offset, parts)
    }

    fn sync(&self) -> io::Result<()> {
        self.file.sync()
    }

    fn bytes(&self) -> io::Result<u64> {
        self.file.bytes()
    }

    fn forget_cached(&self) -> io::Result<()> {
        self.file.forget_cached()
    }

    fn bypass_cache(&self) -> bool {
        self.direct.set(true);
        true
    }
}

/// Opens the journal, and commits records of these sizes, a list at a time.
fn commit(disk: &impl Disk, durability: Durability, batches: &[Vec<usize>]) {
    let (mut journal, _) = Journal::open(disk.clone(), identity(), config(durability)).unwrap();
    for sizes in batches {
        for size in sizes {
            let mark = journal.last().0 + 1;
            journal.append(&entry(mark, 1, *size)).unwrap();
        }
        journal.sync().unwrap();
    }
}

fn files(disk: &MemDisk) -> Vec<(String, Vec<u8>)> {
    let read = |name: String| {
        let file = disk.open(&name).unwrap();
        let mut bytes = vec![0; file.bytes().unwrap() as usize];
        assert_eq!(file.read_at(0, &mut bytes).unwrap(), bytes.len());
        (name, bytes)
    };
    disk.list().unwrap().into_iter().map(read).collect()
}

/// Takes a snapshot of `bytes`, and has it read back after every `step` of them.
fn snapshot(
    disk: &impl Disk,
    chunk: u32,
    (bytes, step): (usize, usize),
) -> Result<SnapshotMeta, SnapshotError> {
    let (store, _) = SnapshotStore::open(disk.clone(), ClusterId(7), chunk)?;
    let mut writer = store.write(Position(4), epoch(4))?;
    for piece in stream(4, bytes).chunks(step) {
        writer.write(piece)?;
        writer.verify()?;
    }
    writer.finish()
}

/// Returns the batches of several runs. Some records end exactly with a page.
fn runs() -> impl Strategy<Value = Vec<Vec<Vec<usize>>>> {
    use prop::collection::vec;
    let size = prop_oneof![0..100usize, 4_020..4_050usize, 0..40_000usize];
    vec(vec(vec(size, 1..4), 1..5), 1..4)
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 64,
        rng_seed: prop::test_runner::RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn w8_the_files_are_the_same_with_and_without_the_cache(runs in runs()) {
        let (cached, direct) = (MemDisk::new(), Strict::default());
        for batches in &runs {
            commit(&cached, Durability::Fsync, batches);
            let before = direct.direct_writes.get();
            commit(&direct, Durability::Fsync, batches);
            prop_assert!(direct.direct_writes.get() >= before + batches.len() as u32);
            direct.disk.power_loss(|| false);
            cached.power_loss(|| false);
            prop_assert!(files(&cached) == files(&direct.disk));
        }
    }

    #[test]
    fn w8_a_snapshot_is_the_same_with_and_without_the_cache(
        chunk in 512..10_000u32,
        sizes in (0..40_000usize, 100..20_000usize),
    ) {
        let (cached, direct) = (MemDisk::new(), Strict { lenient: true, ..Strict::default() });
        prop_assert_eq!(snapshot(&cached, chunk, sizes)?, snapshot(&direct, chunk, sizes)?);
        direct.disk.power_loss(|| false);
        prop_assert!(files(&cached) == files(&direct.disk));
    }
}

#[test]
fn w8_a_write_that_met_a_full_disk_is_repeated_with_the_records_before_it() {
    let disk = Strict::default();
    let (mut journal, _) = open(&disk).unwrap();
    journal.append(&entry(1, 1, 100)).unwrap();
    journal.sync().unwrap();
    journal.append(&entry(2, 1, 9_000)).unwrap();
    disk.full.set(true);
    assert!(matches!(journal.sync(), Err(JournalError::NoRoom { .. })));
    disk.full.set(false);
    journal.sync().unwrap();
    disk.disk.power_loss(|| false);
    assert_eq!(marks(&open(&disk).unwrap().1), [1, 2]);
}

#[test]
fn w8_a_snapshot_may_end_anywhere_in_a_page() {
    for bytes in 2 * PAGE - 200..=2 * PAGE {
        let (cached, direct) = (
            MemDisk::new(),
            Strict {
                lenient: true,
                ..Strict::default()
            },
        );
        snapshot(&cached, 4096, (bytes, 1000)).unwrap();
        snapshot(&direct, 4096, (bytes, 1000)).unwrap();
        assert!(files(&cached) == files(&direct.disk), "{bytes} bytes");
    }
}

#[test]
fn d6_a_snapshot_that_bypasses_the_cache_is_read_back_too() {
    let take = |garbled| {
        let disk = Strict {
            lenient: true,
            garbled,
            ..Strict::default()
        };
        let taken = snapshot(&disk, 5000, (50_000, 12_000));
        (taken, disk)
    };
    let (taken, disk) = take(None);
    taken.unwrap();
    assert_eq!(disk.direct_writes.get(), 10, "one for each chunk");
    for garbled in 1..=10 {
        let (taken, disk) = take(Some(garbled));
        assert!(
            matches!(taken, Err(SnapshotError::Corrupt { .. })),
            "{garbled}: {taken:?}"
        );
        assert_eq!(files(&disk.disk), []);
    }
}

#[test]
fn buffered_records_go_to_the_cache() {
    let disk = Strict::default();
    commit(&disk, Durability::Buffered, &[vec![30_000; 5]]);
    assert_eq!(disk.direct_writes.get(), 0);
}
