//! Frees the space of removed files in small steps.
//!
//! For a large file at once, the file system needs tens of milliseconds, and syncs of other files wait meanwhile. But a step
//! shortens the file for everybody. So a file stays whole if it has another name, and as long as somebody [holds](hold) it.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::{Mutex, PoisonError};
use std::thread;
use std::time::Duration;

/// Bytes that are freed in one step.
const STEP_BYTES: u64 = 4 << 20;
/// Pause between two steps, in which other files can be synced.
const STEP_PAUSE: Duration = Duration::from_millis(5);
/// Time after which a file that somebody holds is tried again.
const HELD_PAUSE: Duration = Duration::from_millis(50);

/// Keeps the content of a file until it is closed, also if another process removes it.
///
/// # Errors
/// [`io::ErrorKind::NotFound`] if `path` was removed since it was opened.
pub(crate) fn hold(file: File, path: &Path) -> io::Result<File> {
    // This fails for a removed file, or on a file system without locks, where no file is shortened.
    let _ = file.try_lock_shared();
    fs::metadata(path)?;
    Ok(file)
}

/// Frees the space of a removed file on another thread.
pub(crate) fn free_slowly(file: File) {
    if file.metadata().is_ok_and(|file| file.len() <= STEP_BYTES) {
        return;
    }
    let thread = thread::Builder::new().name("quorate-free".to_owned());
    // If no thread can be started, or after an error, closing the file frees the rest.
    let _ = thread.spawn(move || {
        while shorten(&file).is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock) {
            thread::sleep(HELD_PAUSE);
        }
    });
}

/// Shortens a file to nothing, unless it still has a name.
///
/// # Errors
/// [`io::ErrorKind::WouldBlock`] while somebody holds it.
fn shorten(file: &File) -> io::Result<()> {
    /// A new snapshot can replace dozens of files, so they take turns.
    static TURN: Mutex<()> = Mutex::new(());
    let metadata = file.metadata()?;
    if metadata.nlink() > 0 {
        return Ok(());
    }
    file.try_lock()?;
    let _turn = TURN.lock().unwrap_or_else(PoisonError::into_inner);
    let mut left = metadata.len();
    while left > 0 {
        left = left.saturating_sub(STEP_BYTES);
        file.set_len(left)?;
        thread::sleep(STEP_PAUSE);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Disk, DiskFile, FileDisk};

    const BYTES: u64 = 2 * STEP_BYTES + 1;

    fn large(path: &Path) -> io::Result<File> {
        let file = File::create(path)?;
        file.set_len(BYTES)?;
        Ok(file)
    }

    #[test]
    fn a_copy_by_hard_link_stays_whole() -> io::Result<()> {
        let dir = tempfile::tempdir()?;
        let (path, copy) = (dir.path().join("file"), dir.path().join("copy"));
        let file = large(&path)?;
        fs::hard_link(&path, &copy)?;
        fs::remove_file(path)?;
        shorten(&file)?;
        assert_eq!(fs::metadata(copy)?.len(), BYTES);
        Ok(())
    }

    #[test]
    fn a_removed_file_stays_whole_until_its_reader_closes_it() -> io::Result<()> {
        let dir = tempfile::tempdir()?;
        let path = dir.path().join("file");
        let file = large(&path)?;
        let reader = FileDisk::read_only(dir.path()).open("file")?;
        let late = File::open(&path)?;
        fs::remove_file(&path)?;
        let held = shorten(&file).expect_err("it has a reader");
        assert_eq!(held.kind(), io::ErrorKind::WouldBlock);
        assert_eq!(reader.bytes()?, BYTES);
        drop(reader);
        shorten(&file)?;
        assert_eq!(file.bytes()?, 0);
        let gone = hold(late, &path).expect_err("it is removed");
        assert_eq!(gone.kind(), io::ErrorKind::NotFound);
        Ok(())
    }
}
