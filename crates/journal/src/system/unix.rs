//! Calls that Linux and macOS share.

use std::fs::{DirBuilder, File, OpenOptions, TryLockError};
use std::io;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::Path;

use rustix::io::Errno;

#[derive(Debug)]
pub(crate) struct LockedFile(File);

impl Drop for LockedFile {
    /// Closing is not enough: a process that another thread is starting has a copy of each
    /// descriptor for a moment, and the copy would hold the lock.
    fn drop(&mut self) {
        let _ = self.0.unlock();
    }
}

pub(crate) fn lock(path: &Path, options: &mut OpenOptions) -> io::Result<Option<LockedFile>> {
    let file = options.open(path)?;
    match file.try_lock() {
        Ok(()) => Ok(Some(LockedFile(file))),
        Err(TryLockError::WouldBlock) => Ok(None),
        Err(TryLockError::Error(error)) => Err(error),
    }
}

pub(crate) fn create_dir(path: &Path) -> io::Result<()> {
    DirBuilder::new().mode(0o700).create(path)
}

pub(crate) fn open_dir(path: &Path) -> io::Result<File> {
    File::open(path)
}

pub(crate) fn open(path: &Path, options: &mut OpenOptions) -> io::Result<File> {
    options.mode(0o600).open(path)
}

pub(crate) fn free_bytes(dir: &File) -> Option<u64> {
    let disk = rustix::fs::fstatvfs(dir).ok()?;
    // A file system without a limit reports no blocks at all.
    (disk.f_blocks > 0).then(|| disk.f_bavail.saturating_mul(disk.f_frsize))
}

pub(crate) fn is_out_of_descriptors(error: &io::Error) -> bool {
    matches!(
        Errno::from_io_error(error),
        Some(Errno::MFILE | Errno::NFILE)
    )
}

#[test]
fn a_copy_of_the_descriptor_does_not_keep_the_lock() -> io::Result<()> {
    let file = tempfile::NamedTempFile::new()?;
    let try_lock = || lock(file.path(), OpenOptions::new().write(true));
    let locked = try_lock()?.expect("nobody has the lock");
    let _inherited = locked.0.try_clone()?;
    assert!(try_lock()?.is_none());
    drop(locked);
    assert!(try_lock()?.is_some());
    Ok(())
}

/// Release 0.1.5 calls `flock`, and the standard library does not promise which lock it takes.
#[test]
fn the_lock_and_flock_exclude_each_other() -> io::Result<()> {
    use rustix::fs::{FlockOperation, flock};

    let file = tempfile::NamedTempFile::new()?;
    let try_lock = || lock(file.path(), OpenOptions::new().write(true));
    let as_former_release = || flock(file.as_file(), FlockOperation::NonBlockingLockExclusive);
    let locked = try_lock()?.expect("nobody has the lock");
    assert_eq!(as_former_release(), Err(Errno::WOULDBLOCK));
    drop(locked);
    as_former_release()?;
    assert!(try_lock()?.is_none());
    Ok(())
}
