//! One type for every disk.
//!
//! Recovery, the journal thread and the start are large. With this type they are compiled once for each log, and not again for
//! each kind of disk. Its virtual calls cost nothing beside the system calls that follow them.

use std::io::{self, IoSlice};
use std::path::Path;
use std::sync::{Arc, Mutex};

use quorate_journal::{Disk, DiskFile, JournalError, SlowDisk, SyncDelay};

use crate::runtime::files::open_directory;
use crate::runtime::lock;

/// A disk of any kind. Threads can share it, although a [`Disk`] need not be `Sync`: each call works on a clone.
#[derive(Clone)]
pub struct AnyDisk(Arc<Mutex<dyn Files + Send>>);

impl std::fmt::Debug for AnyDisk {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("AnyDisk")
    }
}

/// An open file of any disk.
pub struct AnyFile(Box<dyn DiskFile + Send>);

impl AnyFile {
    pub(super) fn new(file: impl DiskFile + Send + 'static) -> Self {
        Self(Box::new(file))
    }
}

/// [`Disk`] without its associated type.
trait Files {
    fn copy(&self) -> Box<dyn Files + Send>;
    fn create(&self, name: &str, bytes: u64) -> io::Result<AnyFile>;
    fn open(&self, name: &str) -> io::Result<AnyFile>;
    fn list(&self) -> io::Result<Vec<String>>;
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;
    fn remove(&self, name: &str) -> io::Result<()>;
    fn sync_dir(&self) -> io::Result<()>;
    fn free_bytes(&self) -> Option<u64>;
    fn check_headroom(&self, bytes: u64) -> io::Result<()>;
}

impl AnyDisk {
    /// Wraps a disk.
    pub(crate) fn new<D: Disk<File: Send> + Send + 'static>(disk: D) -> Self {
        Self(Arc::new(Mutex::new(disk)))
    }

    /// Opens a directory, whose syncs take longer by `delay`.
    pub(crate) fn of_directory(dir: &Path, delay: Option<SyncDelay>) -> Result<Self, JournalError> {
        let disk = open_directory(dir)?;
        Ok(match delay {
            Some(delay) => Self::new(SlowDisk::new(disk, delay)),
            None => disk,
        })
    }

    fn files(&self) -> Box<dyn Files + Send> {
        lock(&self.0).copy()
    }
}

impl<D: Disk<File: Send> + Send + 'static> Files for D {
    fn copy(&self) -> Box<dyn Files + Send> {
        Box::new(self.clone())
    }

    fn create(&self, name: &str, bytes: u64) -> io::Result<AnyFile> {
        let file = Disk::create(self, name, bytes)?;
        Ok(AnyFile(Box::new(file)))
    }

    fn open(&self, name: &str) -> io::Result<AnyFile> {
        let file = Disk::open(self, name)?;
        Ok(AnyFile(Box::new(file)))
    }

    fn list(&self) -> io::Result<Vec<String>> {
        Disk::list(self)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        Disk::rename(self, from, to)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        Disk::remove(self, name)
    }

    fn sync_dir(&self) -> io::Result<()> {
        Disk::sync_dir(self)
    }

    fn free_bytes(&self) -> Option<u64> {
        Disk::free_bytes(self)
    }

    fn check_headroom(&self, bytes: u64) -> io::Result<()> {
        Disk::check_headroom(self, bytes)
    }
}

impl Disk for AnyDisk {
    type File = AnyFile;

    fn create(&self, name: &str, bytes: u64) -> io::Result<AnyFile> {
        self.files().create(name, bytes)
    }

    fn open(&self, name: &str) -> io::Result<AnyFile> {
        self.files().open(name)
    }

    fn list(&self) -> io::Result<Vec<String>> {
        self.files().list()
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.files().rename(from, to)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.files().remove(name)
    }

    fn sync_dir(&self) -> io::Result<()> {
        self.files().sync_dir()
    }

    fn free_bytes(&self) -> Option<u64> {
        self.files().free_bytes()
    }

    fn check_headroom(&self, bytes: u64) -> io::Result<()> {
        self.files().check_headroom(bytes)
    }
}

impl DiskFile for AnyFile {
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read_at(offset, buffer)
    }

    fn write_at(&self, offset: u64, parts: &[IoSlice<'_>]) -> io::Result<()> {
        self.0.write_at(offset, parts)
    }

    fn sync(&self) -> io::Result<()> {
        self.0.sync()
    }

    fn bytes(&self) -> io::Result<u64> {
        self.0.bytes()
    }

    fn forget_cached(&self) -> io::Result<()> {
        self.0.forget_cached()
    }

    fn bypass_cache(&self) -> bool {
        self.0.bypass_cache()
    }
}
