//! The reads and writes of macOS and Windows under crashes, on whichever system runs the tests.

#[path = "../src/system/portable.rs"]
mod calls;

use std::fs::{self, File};
use std::io::{self, IoSlice};
use std::path::Path;

use quorate_journal::{Disk, DiskFault, DiskFile, Durability, FileDisk, MemDisk, MemFile};

use crate::common::{History, open, script};
use crate::crash::{fates, lose_power};
use crate::kill::kill_repeatedly;

/// Real directory with the portable calls. Each call goes to `model` first, which injects faults,
/// knows what was synced, and must hold the same bytes.
#[derive(Clone)]
struct Portable {
    real: FileDisk,
    model: MemDisk,
}

struct PortableFile {
    real: File,
    model: MemFile,
}

impl Portable {
    /// Opens `dir`, with a model that holds the same files.
    fn open(dir: &Path) -> Self {
        let (real, model) = (FileDisk::open(dir).unwrap(), MemDisk::new());
        for name in real.list().unwrap() {
            let bytes = fs::read(dir.join(&name)).unwrap();
            let file = model.create(&name, 0).unwrap();
            file.write_at(0, &[IoSlice::new(&bytes)]).unwrap();
        }
        Self { real, model }
    }
}

impl Disk for Portable {
    type File = PortableFile;

    fn create(&self, name: &str, bytes: u64) -> io::Result<PortableFile> {
        let (model, real) = (self.model.create(name, bytes)?, self.real.create(name, 0)?);
        calls::allocate(&real, bytes)?;
        Ok(PortableFile { real, model })
    }

    fn open(&self, name: &str) -> io::Result<PortableFile> {
        let (model, real) = (self.model.open(name)?, self.real.open(name)?);
        Ok(PortableFile { real, model })
    }

    fn list(&self) -> io::Result<Vec<String>> {
        let names = self.model.list()?;
        assert_eq!(self.real.list()?, names);
        Ok(names)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.model.rename(from, to)?;
        self.real.rename(from, to)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.model.remove(name)?;
        self.real.remove(name)
    }

    // Real syncs would only cost time: no test can cut the power of the real disk.
    fn sync_dir(&self) -> io::Result<()> {
        self.model.sync_dir()
    }
}

impl DiskFile for PortableFile {
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        let mut expected = vec![0; buffer.len()];
        let modelled = self.model.read_at(offset, &mut expected)?;
        let count = calls::read_at(&self.real, offset, buffer)?;
        assert!(buffer[..count] == expected[..modelled], "at {offset}");
        Ok(count)
    }

    fn write_at(&self, offset: u64, parts: &[IoSlice<'_>]) -> io::Result<()> {
        self.model.write_at(offset, parts)?;
        calls::write_at(&self.real, offset, parts)
    }

    fn sync(&self) -> io::Result<()> {
        self.model.sync()
    }

    fn bytes(&self) -> io::Result<u64> {
        self.real.bytes()
    }

    fn forget_cached(&self) -> io::Result<()> {
        calls::forget_cached(&self.real)
    }

    fn bypass_cache(&self) -> bool {
        calls::bypass_cache(&self.real)
    }
}

/// Returns a real directory with the files of `disk`.
fn copy_of(disk: &MemDisk) -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    for name in disk.list().unwrap() {
        let file = disk.open(&name).unwrap();
        let mut bytes = vec![0; file.bytes().unwrap() as usize];
        assert_eq!(file.read_at(0, &mut bytes).unwrap(), bytes.len());
        fs::write(dir.path().join(name), bytes).unwrap();
    }
    dir
}

#[test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
fn w1_portable_calls_keep_acknowledged_records_after_a_crash_or_power_loss_at_any_call() {
    for n in 1.. {
        let dir = tempfile::tempdir().unwrap();
        let (disk, mut history) = (Portable::open(dir.path()), History::default());
        disk.model.fail_call(n, DiskFault::Crash);
        if history.run(&disk, Durability::Fsync, &script()).is_ok() && disk.model.calls() < n {
            assert!(n > 60, "the script makes more calls than {n}");
            break;
        }
        let Portable { real, model } = disk;
        drop(real);
        let check = |dir: &Path| {
            let opened = open(&Portable::open(dir));
            history.check(&opened.unwrap_or_else(|e| panic!("call {n}: {e}")).1);
        };
        check(dir.path());
        for survivors in fates(model.unsynced(), n) {
            let model = model.fork();
            lose_power(&model, &survivors);
            check(copy_of(&model).path());
        }
    }
}

#[test]
fn portable_calls_keep_acknowledged_records_when_the_process_is_killed() {
    let test = "portable::portable_calls_keep_acknowledged_records_when_the_process_is_killed";
    kill_repeatedly(test, Portable::open);
}

#[test]
fn a_portable_write_joins_small_and_large_parts_in_order() {
    let dir = tempfile::tempdir().unwrap();
    let file = Portable::open(dir.path()).create("x", 10).unwrap();
    let bytes: Vec<u8> = (0..1_000_000u32).map(|i| (i % 251) as u8).collect();
    let (small, large) = bytes.split_at(300_000);
    let parts = small.chunks(7).chain(large.chunks(699_999));
    file.write_at(7, &parts.map(IoSlice::new).collect::<Vec<_>>())
        .unwrap();
    assert!(fs::read(dir.path().join("x")).unwrap() == [&[0; 7], &bytes[..]].concat());
}
