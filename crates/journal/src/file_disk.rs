//! Directory of the file system, locked against other processes.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, IoSlice};
use std::os::unix::fs::{DirBuilderExt, FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustix::fs::{Advice, FallocateFlags, FlockOperation, IFlags, OFlags};
use rustix::io::Errno;

use crate::error::{At, JournalError};
use crate::removed_file::{free_slowly, hold};
use crate::{Disk, DiskFile};

/// Maximum number of parts in one `pwritev` (`IOV_MAX` on Linux).
const PARTS_MAX: usize = 1024;

/// File whose lock protects the directory.
const LOCK: &str = "lock";

/// Locked directory of the file system.
///
/// The lock is released with the last clone, or at the end of the process. Only the owner can read new files and directories.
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
    _file: File,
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
        let lock = OpenOptions::new()
            .create(true)
            .truncate(false)
            .write(true)
            .open(dir.join(LOCK))
            .at("open", LOCK)?;
        match rustix::fs::flock(&lock, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => {}
            Err(Errno::WOULDBLOCK) => return Err(JournalError::Locked { dir: shown }),
            Err(error) => return Err(io::Error::from(error)).at("lock", LOCK),
        }
        let lock = Lock {
            dir: File::open(&dir).at("open directory", &shown)?,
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
    match DirBuilder::new().mode(0o700).create(dir) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
        other => other?,
    }
    File::open(parent)?.sync_all()
}

/// Syncs the parent of `dir`, because a process that was killed may have created `dir` without doing so.
///
/// If this user cannot read or sync the parent, it did not create `dir`, and nothing is done.
fn sync_entry(dir: &Path) -> io::Result<()> {
    use io::ErrorKind::{InvalidInput, PermissionDenied, ReadOnlyFilesystem};
    match File::open(dir.join("..")).and_then(|parent| parent.sync_all()) {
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

/// Asks btrfs to overwrite this empty file in place.
///
/// Otherwise every write needs new space and fails on a full disk. Other file systems reject the flag and do not need
/// it.
fn write_in_place(file: &File) {
    if let Ok(flags) = rustix::fs::ioctl_getflags(file) {
        let _ = rustix::fs::ioctl_setflags(file, flags | IFlags::NOCOW);
    }
}

/// Switches `O_DIRECT` on or off. Returns `true` if that has changed it.
fn set_direct(file: &File, direct: bool) -> bool {
    rustix::fs::fcntl_getfl(file).is_ok_and(|flags| {
        flags.contains(OFlags::DIRECT) != direct
            && rustix::fs::fcntl_setfl(file, flags ^ OFlags::DIRECT).is_ok()
    })
}

fn is_direct(file: &File) -> bool {
    rustix::fs::fcntl_getfl(file).is_ok_and(|flags| flags.contains(OFlags::DIRECT))
}

impl Disk for FileDisk {
    type File = File;

    fn create(&self, name: &str, bytes: u64) -> io::Result<File> {
        self.writable()?;
        let path = self.dir.join(name);
        let file = OpenOptions::new()
            .read(true)
            .write(true)
            .create(true)
            .truncate(true)
            .mode(0o600)
            .open(&path)
            .and_then(|file| hold(file, &path))?;
        if bytes > 0 {
            write_in_place(&file);
            match rustix::fs::fallocate(&file, FallocateFlags::empty(), 0, bytes) {
                // The file system cannot allocate space. The length is sufficient, because the journal writes every
                // byte of a segment before it uses it.
                Err(Errno::OPNOTSUPP | Errno::NOSYS) => file.set_len(bytes)?,
                other => other?,
            }
        }
        Ok(file)
    }

    fn open(&self, name: &str) -> io::Result<File> {
        let path = self.dir.join(name);
        OpenOptions::new()
            .read(true)
            .write(self.lock.is_some())
            .open(&path)
            .and_then(|file| hold(file, &path))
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
        let path = self.dir.join(name);
        // As long as it is open, a removed file keeps its space. Without a handle, the removal frees it at once.
        let file = OpenOptions::new().write(true).open(&path);
        fs::remove_file(path)?;
        if let Ok(file) = file {
            free_slowly(file);
        }
        Ok(())
    }

    fn sync_dir(&self) -> io::Result<()> {
        self.writable()?.dir.sync_all()
    }
}

impl DiskFile for File {
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            match FileExt::read_at(self, buffer, offset) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error)
                    if error.kind() == io::ErrorKind::InvalidInput && set_direct(self, false) => {}
                other => return other,
            }
        }
    }

    fn write_at(&self, mut offset: u64, parts: &[IoSlice<'_>]) -> io::Result<()> {
        let mut parts = parts.to_vec();
        let mut rest = &mut parts[..];
        IoSlice::advance_slices(&mut rest, 0);
        while !rest.is_empty() {
            let some = &rest[..rest.len().min(PARTS_MAX)];
            match rustix::io::pwritev(self, some, offset) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(count) => {
                    offset += count as u64;
                    IoSlice::advance_slices(&mut rest, count);
                }
                Err(Errno::INTR) => {}
                // The access is not aligned as the device needs it.
                Err(Errno::INVAL) if set_direct(self, false) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }

    fn sync(&self) -> io::Result<()> {
        self.sync_data()
    }

    fn bytes(&self) -> io::Result<u64> {
        self.metadata().map(|metadata| metadata.len())
    }

    fn forget_cached(&self) -> io::Result<()> {
        Ok(rustix::fs::fadvise(self, 0, None, Advice::DontNeed)?)
    }

    fn bypass_cache(&self) -> bool {
        set_direct(self, true) || is_direct(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pages::Aligned;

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
    fn a_file_that_bypasses_the_cache_takes_any_access() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let disk = FileDisk::open(dir.path()).expect("open");
        let file = disk.create("x", 8192).expect("create");
        let direct = file.bypass_cache();
        let page = Aligned([7; 4096]);
        DiskFile::write_at(&file, 0, &[IoSlice::new(&page.0)]).expect("a page");
        assert_eq!(is_direct(&file), direct, "a page needs no cache");
        DiskFile::write_at(&file, 4095, &[IoSlice::new(b"ab")]).expect("two bytes");
        assert_eq!(file.bypass_cache(), direct);
        let mut back = [1; 4];
        DiskFile::read_at(&file, 4094, &mut back).expect("four bytes");
        assert_eq!(back, [7, b'a', b'b', 0]);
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
