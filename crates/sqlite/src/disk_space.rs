//! Free space on the disk of a file, where the system tells it.

use std::path::Path;

#[cfg(unix)]
pub(crate) fn free_bytes(file: &Path) -> Option<u64> {
    let disk = rustix::fs::statvfs(file).ok()?;
    disk.f_bavail.checked_mul(disk.f_frsize)
}

#[cfg(not(unix))]
pub(crate) const fn free_bytes(_: &Path) -> Option<u64> {
    None
}
