//! Access to the disk: one directory of files, with the few calls that a journal needs.
//!
//! The journal does all its I/O through these traits, so an implementation decides the cost of a write and the result
//! of a crash. [`FileDisk`](crate::FileDisk) is a real directory, [`MemDisk`](crate::MemDisk) injects faults.
//! `quorate_sim::disk_conformance!` tests an implementation.

use std::io::{self, IoSlice};

/// Directory of files. Clones are handles to the same directory.
pub trait Disk: Clone {
    /// Open file of this disk.
    type File: DiskFile;

    /// Creates the file `name`, or replaces it, with `bytes` bytes of allocated space that read as zeros.
    ///
    /// # Errors
    /// [`io::ErrorKind::StorageFull`] if there is not enough space.
    fn create(&self, name: &str, bytes: u64) -> io::Result<Self::File>;

    /// Opens `name` for reading and writing.
    fn open(&self, name: &str) -> io::Result<Self::File>;

    /// Returns the sorted names of all files.
    fn list(&self) -> io::Result<Vec<String>>;

    /// Renames a file. Replaces an existing file of the new name.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;

    /// Removes a file.
    fn remove(&self, name: &str) -> io::Result<()>;

    /// Makes all previous creations, renames and removals survive a crash.
    fn sync_dir(&self) -> io::Result<()>;

    /// Returns the free space in bytes, or `None` if it is unknown.
    #[doc(hidden)]
    fn free_bytes(&self) -> Option<u64> {
        None
    }

    /// Asks if a file that can wait may take so many more bytes.
    ///
    /// # Errors
    /// [`io::ErrorKind::StorageFull`] if other files need that space.
    #[doc(hidden)]
    fn check_headroom(&self, _bytes: u64) -> io::Result<()> {
        Ok(())
    }
}

/// Open file.
pub trait DiskFile {
    /// Reads at `offset`. May return fewer bytes than requested, but zero only at the end of the file.
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<usize>;

    /// Writes all parts in order from `offset` on, or returns an error. Extends the file if necessary.
    fn write_at(&self, offset: u64, parts: &[IoSlice<'_>]) -> io::Result<()>;

    /// Makes the content and the length of the file survive a crash (`fdatasync`, `F_FULLFSYNC`, `FlushFileBuffers`).
    fn sync(&self) -> io::Result<()>;

    /// Returns the length of the file, in bytes.
    fn bytes(&self) -> io::Result<u64>;

    /// Drops cached data of the file, so that the next read comes from the medium.
    ///
    /// After a failed sync, the cache may hold data that never reached the medium. A [`File`](std::fs::File) does this only
    /// on Linux.
    fn forget_cached(&self) -> io::Result<()>;

    /// Asks that writes go to the device without a copy in the cache (`O_DIRECT`). Returns `true` if they do. They still need a
    /// [`sync`](Self::sync).
    ///
    /// The caller then writes whole pages of 4096 bytes from memory that is aligned likewise. Any other access must still work, but may
    /// use the cache again. The default returns `false`.
    fn bypass_cache(&self) -> bool {
        false
    }
}

/// Reads from `offset` until `buffer` is full or the file ends. Returns the number of bytes read.
pub(crate) fn read_full(file: &impl DiskFile, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
    let mut done = 0;
    while done < buffer.len() {
        let count = file.read_at(offset + done as u64, &mut buffer[done..])?;
        if count == 0 {
            break;
        }
        done += count;
    }
    Ok(done)
}
