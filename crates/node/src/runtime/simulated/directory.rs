//! Directories on the one disk of a host. There, the name of a file is its whole path.

use std::io::{self, IoSlice};
use std::path::Path;

use quorate_journal::{Disk, DiskFile, MemDisk, MemFile};

use super::Process;
use super::record::Record;

/// Empty file that stands for its directory.
const MARK: &str = ".";

#[derive(Clone)]
pub(crate) struct Directory {
    disk: MemDisk,
    prefix: String,
}

impl Directory {
    /// Returns the directory at `path`, if that lies on the disk of the current host.
    pub(crate) fn at(path: &Path) -> Option<Self> {
        let process = Process::current()?;
        let mut prefix = String::new();
        for part in path.strip_prefix(&process.dir).ok()? {
            prefix.extend([part.to_str()?, "/"]);
        }
        let disk = process.disk.clone();
        Some(Self { disk, prefix })
    }

    /// Creates the directory durably.
    pub(crate) fn make(&self) {
        self.disk.set_contents(&self.path(MARK), Vec::new());
    }

    pub(crate) fn remove_all(&self) -> io::Result<()> {
        let all = self.disk.list()?;
        let mut own = all.iter().filter(|path| path.starts_with(&self.prefix));
        own.try_for_each(|path| self.disk.remove(path))
    }

    fn path(&self, name: &str) -> String {
        format!("{}{name}", self.prefix)
    }
}

impl Disk for Directory {
    type File = TracedFile;

    fn create(&self, name: &str, bytes: u64) -> io::Result<TracedFile> {
        self.disk.create(&self.path(name), bytes).map(TracedFile)
    }

    fn open(&self, name: &str) -> io::Result<TracedFile> {
        self.disk.open(&self.path(name)).map(TracedFile)
    }

    fn list(&self) -> io::Result<Vec<String>> {
        let all = self.disk.list()?;
        let own = all
            .iter()
            .filter_map(|path| path.strip_prefix(&self.prefix)?.split('/').next());
        let mut names: Vec<_> = own
            .filter(|name| *name != MARK)
            .map(str::to_owned)
            .collect();
        names.sort();
        names.dedup();
        Ok(names)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.disk.rename(&self.path(from), &self.path(to))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.disk.remove(&self.path(name))
    }

    fn sync_dir(&self) -> io::Result<()> {
        self.disk.sync_dir()
    }

    fn free_bytes(&self) -> Option<u64> {
        self.disk.free_bytes()
    }
}

/// File whose writes are part of the trace.
pub(crate) struct TracedFile(MemFile);

impl DiskFile for TracedFile {
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read_at(offset, buffer)
    }

    fn write_at(&self, offset: u64, parts: &[IoSlice<'_>]) -> io::Result<()> {
        self.0.write_at(offset, parts)?;
        if let Some(record) = Record::current() {
            let checksum = parts
                .iter()
                .fold(0, |sum, part| crc32c::crc32c_append(sum, part));
            record.trace((self.0.number(), offset, checksum));
        }
        Ok(())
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
}
