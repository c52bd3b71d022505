//! File calls of macOS.

use std::fs::File;
pub(crate) use std::fs::remove_file as remove;
use std::io;

use rustix::fs::{FallocateFlags, fallocate, fcntl_fullfsync};
use rustix::io::{Errno, retry_on_intr};

pub(crate) use self::sync_file as sync_dir;
use super::portable;
pub(crate) use super::portable::{bypass_cache, forget_cached, read_at, write_at};
pub(crate) use super::unix::{
    LockedFile, create_dir, free_bytes, is_out_of_descriptors, lock, open, open_dir,
};

pub(crate) fn allocate(file: &File, bytes: u64) -> io::Result<()> {
    match fallocate(file, FallocateFlags::empty(), 0, bytes) {
        Err(Errno::NOTSUP | Errno::OPNOTSUPP) => portable::allocate(file, bytes),
        other => Ok(other?),
    }
}

/// Calls `F_FULLFSYNC`. A file system without it is an error, because `fsync` leaves the data in
/// the cache of the drive.
pub(crate) fn sync_file(file: &File) -> io::Result<()> {
    Ok(retry_on_intr(|| fcntl_fullfsync(file))?)
}
