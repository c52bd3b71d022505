//! File calls of Windows.

use std::fs::{File, OpenOptions};
pub(crate) use std::fs::{create_dir, remove_file as remove};
use std::io;
use std::os::windows::fs::OpenOptionsExt;
use std::path::Path;

pub(crate) use self::sync_file as sync_dir;
pub(crate) use super::portable::{allocate, bypass_cache, forget_cached, read_at, write_at};

// From winnt.h, winbase.h and winerror.h.
const FILE_SHARE_READ: u32 = 1;
const FILE_SHARE_DELETE: u32 = 4;
const FILE_ADD_SUBDIRECTORY: u32 = 4;
const FILE_FLAG_BACKUP_SEMANTICS: u32 = 0x0200_0000;
const ERROR_TOO_MANY_OPEN_FILES: i32 = 4;
const ERROR_SHARING_VIOLATION: i32 = 32;

/// Closing it releases the lock.
pub(crate) type LockedFile = File;

/// Opens the file as its only writer. Others may still copy or remove the directory.
pub(crate) fn lock(path: &Path, options: &mut OpenOptions) -> io::Result<Option<LockedFile>> {
    let options = options.share_mode(FILE_SHARE_READ | FILE_SHARE_DELETE);
    match options.open(path) {
        Err(error) if error.raw_os_error() == Some(ERROR_SHARING_VIOLATION) => Ok(None),
        opened => opened.map(Some),
    }
}

/// Opens a directory for a flush, which needs a right to write. Whoever has created a directory in
/// it has this one.
pub(crate) fn open_dir(path: &Path) -> io::Result<File> {
    OpenOptions::new()
        .access_mode(FILE_ADD_SUBDIRECTORY)
        .custom_flags(FILE_FLAG_BACKUP_SEMANTICS)
        .open(path)
}

pub(crate) fn open(path: &Path, options: &mut OpenOptions) -> io::Result<File> {
    options.open(path)
}

/// Calls `FlushFileBuffers`, which also flushes the cache of the drive.
pub(crate) fn sync_file(file: &File) -> io::Result<()> {
    file.sync_all()
}

/// The standard library has no call for it.
pub(crate) const fn free_bytes(_: &File) -> Option<u64> {
    None
}

pub(crate) fn is_out_of_descriptors(error: &io::Error) -> bool {
    error.raw_os_error() == Some(ERROR_TOO_MANY_OPEN_FILES)
}
