//! File calls of Linux.

use std::fs::{self, File, OpenOptions};
use std::io::{self, IoSlice};
use std::os::unix::fs::FileExt;
use std::path::Path;

use rustix::fs::{Advice, FallocateFlags, IFlags, OFlags};
use rustix::io::Errno;
use smallvec::SmallVec;

use super::removed_file::{free_slowly, hold};
pub(crate) use super::unix::{
    LockedFile, create_dir, free_bytes, is_out_of_descriptors, lock, open_dir,
};

/// Maximum number of parts in one `pwritev` (`IOV_MAX`).
const PARTS_MAX: usize = 1024;

pub(crate) fn open(path: &Path, options: &mut OpenOptions) -> io::Result<File> {
    hold(super::unix::open(path, options)?, path)
}

pub(crate) fn allocate(file: &File, bytes: u64) -> io::Result<()> {
    write_in_place(file);
    match rustix::fs::fallocate(file, FallocateFlags::empty(), 0, bytes) {
        // The file system cannot allocate space. The length is sufficient, because the journal
        // writes every byte of a segment before it uses it.
        Err(Errno::OPNOTSUPP | Errno::NOSYS) => file.set_len(bytes),
        other => Ok(other?),
    }
}

pub(crate) fn read_at(file: &File, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
    loop {
        match FileExt::read_at(file, buffer, offset) {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error)
                if error.kind() == io::ErrorKind::InvalidInput && set_direct(file, false) => {}
            other => return other,
        }
    }
}

pub(crate) fn write_at(file: &File, mut offset: u64, parts: &[IoSlice<'_>]) -> io::Result<()> {
    let mut parts = SmallVec::<_, 4>::from(parts);
    let mut rest = &mut parts[..];
    IoSlice::advance_slices(&mut rest, 0);
    while !rest.is_empty() {
        let some = &rest[..rest.len().min(PARTS_MAX)];
        match rustix::io::pwritev(file, some, offset) {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(count) => {
                offset += count as u64;
                IoSlice::advance_slices(&mut rest, count);
            }
            Err(Errno::INTR) => {}
            // The access is not aligned as the device needs it.
            Err(Errno::INVAL) if set_direct(file, false) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

pub(crate) fn sync_file(file: &File) -> io::Result<()> {
    file.sync_data()
}

pub(crate) fn sync_dir(dir: &File) -> io::Result<()> {
    dir.sync_all()
}

pub(crate) fn forget_cached(file: &File) -> io::Result<()> {
    Ok(rustix::fs::fadvise(file, 0, None, Advice::DontNeed)?)
}

pub(crate) fn bypass_cache(file: &File) -> bool {
    set_direct(file, true) || is_direct(file)
}

pub(crate) fn remove(path: &Path) -> io::Result<()> {
    // As long as it is open, a removed file keeps its space. Without a handle, the removal frees it
    // at once.
    let file = OpenOptions::new().write(true).open(path);
    fs::remove_file(path)?;
    if let Ok(file) = file {
        free_slowly(file);
    }
    Ok(())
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pages::Aligned;
    use crate::{Disk, DiskFile, FileDisk};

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
}
