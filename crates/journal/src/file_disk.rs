//! Directory of the file system, locked against other processes.

use std::fs::{self, File, OpenOptions};
use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::error::{At, JournalError};
use crate::{Disk, DiskFile, system};

/// File whose lock protects the directory.
const LOCK: &str = "lock";

/// Locked directory of the file system.
///
/// The lock is released with the last clone, or at the end of the process. Only the owner can read new files and directories;
/// on Windows they inherit the rights of their parent.
#[derive(Clone, Debug)]
pub struct FileDisk {
    dir: Arc<PathBuf>,
    lock: Option<Arc<Lock>>,
}

/// Files that a handle for writing holds open.
#[derive(Debug)]
struct Lock {
    /// The directory itself. It stays open, so that syncing it needs no new file descriptor.
    dir: File,
    _file: system::LockedFile,
}

impl FileDisk {
    /// Opens and locks `dir`. Creates it if it is missing.
    ///
    /// # Errors
    /// [`JournalError::Locked`] if another process, or another handle of this process, holds the lock.
    pub fn open(dir: impl Into<PathBuf>) -> Result<Self, JournalError> {
        let dir = dir.into();
        let shown = dir.display().to_string();
        make_dir(&dir).at("create directory", &shown)?;
        let mut options = OpenOptions::new();
        options.create(true).truncate(false).write(true);
        let Some(lock) = system::lock(&dir.join(LOCK), &mut options).at("open", LOCK)? else {
            return Err(JournalError::Locked { dir: shown });
        };
        let lock = Lock {
            dir: system::open_dir(&dir).at("open directory", &shown)?,
            _file: lock,
        };
        Ok(Self {
            dir: Arc::new(dir),
            lock: Some(Arc::new(lock)),
        })
    }

    /// Opens `dir` without a lock, for reading only. Every call that would change something fails.
    pub fn read_only(dir: impl Into<PathBuf>) -> Self {
        Self {
            dir: Arc::new(dir.into()),
            lock: None,
        }
    }

    /// Returns the path of the directory.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    fn writable(&self) -> io::Result<&Lock> {
        let lock = self.lock.as_deref();
        lock.ok_or_else(|| io::ErrorKind::ReadOnlyFilesystem.into())
    }
}

/// Creates a directory and its missing parents. Each is synced in its parent.
fn make_dir(dir: &Path) -> io::Result<()> {
    if dir.is_dir() {
        return sync_entry(dir);
    }
    let parent = match dir.parent() {
        Some(parent) if parent != Path::new("") => parent,
        _ => Path::new("."),
    };
    make_dir(parent)?;
    match system::create_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
        other => other?,
    }
    system::sync_dir(&system::open_dir(parent)?)
}

/// Syncs the parent of `dir`, because a process that was killed may have created `dir` without doing so.
///
/// If this user cannot read or sync the parent, it did not create `dir`, and nothing is done.
fn sync_entry(dir: &Path) -> io::Result<()> {
    use io::ErrorKind::{InvalidInput, PermissionDenied, ReadOnlyFilesystem};
    match system::open_dir(&dir.join("..")).and_then(|parent| system::sync_dir(&parent)) {
        Err(error)
            if matches!(
                error.kind(),
                InvalidInput | PermissionDenied | ReadOnlyFilesystem
            ) =>
        {
            Ok(())
        }
        other => other,
    }
}

impl Disk for FileDisk {
    type File = File;

    fn create(&self, name: &str, bytes: u64) -> io::Result<File> {
        self.writable()?;
        let mut options = OpenOptions::new();
        options.read(true).write(true).create(true).truncate(true);
        let file = system::open(&self.dir.join(name), &mut options)?;
        if bytes > 0 {
            system::allocate(&file, bytes)?;
        }
        Ok(file)
    }

    fn open(&self, name: &str) -> io::Result<File> {
        let mut options = OpenOptions::new();
        options.read(true).write(self.lock.is_some());
        system::open(&self.dir.join(name), &mut options)
    }

    fn list(&self) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in fs::read_dir(&*self.dir)? {
            // The journal has no file names that are not UTF-8.
            if let Ok(name) = entry?.file_name().into_string()
                && name != LOCK
            {
                names.push(name);
            }
        }
        names.sort_unstable();
        Ok(names)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.writable()?;
        fs::rename(self.dir.join(from), self.dir.join(to))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.writable()?;
        system::remove(&self.dir.join(name))
    }

    fn sync_dir(&self) -> io::Result<()> {
        system::sync_dir(&self.writable()?.dir)
    }

    fn free_bytes(&self) -> Option<u64> {
        system::free_bytes(&self.lock.as_ref()?.dir)
    }
}

impl DiskFile for File {
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        system::read_at(self, offset, buffer)
    }

    fn write_at(&self, offset: u64, parts: &[IoSlice<'_>]) -> io::Result<()> {
        system::write_at(self, offset, parts)
    }

    fn sync(&self) -> io::Result<()> {
        system::sync_file(self)
    }

    fn bytes(&self) -> io::Result<u64> {
        self.metadata().map(|metadata| metadata.len())
    }

    fn forget_cached(&self) -> io::Result<()> {
        system::forget_cached(self)
    }

    fn bypass_cache(&self) -> bool {
        system::bypass_cache(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_handle_on_the_directory_is_refused_until_the_first_is_gone() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let path = dir.path().join("a/b");
        let first = FileDisk::open(&path).expect("first");
        let clone = first.clone();
        drop(first);
        let second = FileDisk::open(&path).expect_err("a clone still holds the lock");
        assert!(matches!(second, JournalError::Locked { .. }), "{second}");
        assert_eq!(second.exit_code(), 78);
        drop(clone);
        FileDisk::open(&path).expect("the lock went with the last clone");
    }

    #[test]
    fn a_write_of_more_parts_than_the_kernel_takes_arrives_whole() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let disk = FileDisk::open(dir.path()).expect("open");
        let file = disk.create("x", 10).expect("create");
        let bytes: Vec<u8> = (0..5000u32).map(|i| i as u8).collect();
        let parts: Vec<IoSlice<'_>> = bytes.chunks(2).map(IoSlice::new).collect();
        DiskFile::write_at(&file, 7, &parts).expect("write");
        let mut back = vec![1; 5007];
        assert_eq!(
            crate::disk::read_full(&file, 0, &mut back).expect("read"),
            5007
        );
        assert_eq!(back[..7], [0; 7]);
        assert_eq!(back[7..], bytes);
    }

    #[test]
    fn a_read_only_disk_changes_nothing() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        FileDisk::open(dir.path())
            .expect("open")
            .create("x", 1)
            .expect("create");
        let disk = FileDisk::read_only(dir.path());
        assert_eq!(disk.list().expect("list"), ["x"]);
        assert!(disk.create("y", 0).is_err());
        assert!(disk.remove("x").is_err());
        assert!(disk.rename("x", "y").is_err());
        let file = disk.open("x").expect("open");
        assert!(DiskFile::write_at(&file, 0, &[IoSlice::new(b"1")]).is_err());
    }
}
