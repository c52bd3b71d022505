//! Seam for files. In a simulation, the directory of a host is a disk in memory. All calls block.
#![allow(clippy::disallowed_methods, reason = "this is the seam")]

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read};
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use quorate_journal::{Disk, DiskFile, FileDisk, JournalError};

use super::any_disk::{AnyDisk, AnyFile};
use super::threads::is_simulated;
#[cfg(feature = "simulation")]
use crate::runtime::simulated::Directory;

/// Returns the directory of a file and its name there, if the file is simulated.
#[cfg_attr(
    not(feature = "simulation"),
    allow(unused_variables, reason = "for simulations")
)]
fn simulated(path: &Path) -> Option<(AnyDisk, &str)> {
    #[cfg(feature = "simulation")]
    if let Some(directory) = Directory::at(path.parent()?) {
        return Some((AnyDisk::new(directory), path.file_name()?.to_str()?));
    }
    None
}

/// Opens and locks a directory. Creates it if it is missing.
pub fn open_directory(dir: &Path) -> Result<AnyDisk, JournalError> {
    #[cfg(feature = "simulation")]
    if let Some(directory) = Directory::at(dir) {
        directory.make();
        return Ok(AnyDisk::new(directory));
    }
    FileDisk::open(dir).map(AnyDisk::new)
}

/// Creates a directory with its parents, if it is missing.
pub fn create_directory(dir: &Path) -> io::Result<()> {
    #[cfg(feature = "simulation")]
    if let Some(directory) = Directory::at(dir) {
        directory.make();
        return Ok(());
    }
    fs::create_dir_all(dir)
}

/// Opens a directory without a lock, for reading.
pub(crate) fn read_directory(dir: &Path) -> AnyDisk {
    #[cfg(feature = "simulation")]
    if let Some(directory) = Directory::at(dir) {
        return AnyDisk::new(directory);
    }
    AnyDisk::new(FileDisk::read_only(dir))
}

/// Deletes a directory with all its contents, if it exists.
pub fn remove_directory(dir: &Path) -> io::Result<()> {
    // The folders of machines are real there, too.
    #[cfg(feature = "simulation")]
    if let Some(directory) = Directory::at(dir) {
        directory.remove_all()?;
    }
    match fs::remove_dir_all(dir) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        outcome => outcome,
    }
}

/// Returns the time of the last change of a real file, since 1970. In a simulation that is zero,
/// because it would differ between two runs of a seed.
pub(crate) fn changed_at(metadata: &fs::Metadata) -> io::Result<Duration> {
    let since = metadata.modified()?.duration_since(UNIX_EPOCH).ok();
    Ok(since.filter(|_| !is_simulated()).unwrap_or_default())
}

/// Returns `true` if there is a file or a directory at `path`.
pub fn exists(path: &Path) -> bool {
    match simulated(path) {
        Some((disk, name)) => disk
            .list()
            .is_ok_and(|all| all.iter().any(|one| one == name)),
        None => path.exists(),
    }
}

/// Returns `true` if there is a directory at `path`.
pub fn is_directory(path: &Path) -> bool {
    match simulated(path) {
        Some((disk, name)) => exists(path) && disk.open(name).is_err(),
        // The root of a simulated disk has no parent that lists it.
        #[cfg(feature = "simulation")]
        None if Directory::at(path).is_some() => true,
        None => path.is_dir(),
    }
}

/// Creates or empties a file. Waits until no other thread or process has it open so.
pub fn create_alone(path: &Path) -> io::Result<AnyFile> {
    if let Some((disk, name)) = simulated(path) {
        return disk.create(name, 0);
    }
    let file = open_alone(path)?;
    file.set_len(0)?;
    Ok(AnyFile::new(file))
}

/// Renames a file within its directory.
pub(crate) fn rename(from: &Path, to: &Path) -> io::Result<()> {
    match simulated(from).zip(simulated(to)) {
        Some(((disk, from), (_, to))) => disk.rename(from, to),
        None => fs::rename(from, to),
    }
}

/// Deletes a file.
pub fn remove(path: &Path) -> io::Result<()> {
    match simulated(path) {
        Some((disk, name)) => disk.remove(name),
        None => fs::remove_file(path),
    }
}

/// Makes it durable that a file has got or lost this name.
pub(crate) fn sync_name(path: &Path) -> io::Result<()> {
    let dir = path.parent().filter(|dir| *dir != Path::new(""));
    match simulated(path) {
        Some((disk, _)) => disk.sync_dir(),
        None if cfg!(unix) => File::open(dir.unwrap_or(Path::new(".")))?.sync_all(),
        None => Ok(()),
    }
}

/// Gives the files in a directory its owner. On Windows, they have inherited its rights.
#[cfg(unix)]
pub(crate) fn inherit_owner(dir: &Path) -> io::Result<()> {
    use std::os::unix::fs::{MetadataExt, lchown};

    if simulated(dir).is_some() {
        return Ok(());
    }
    let owner = fs::metadata(dir)?;
    for file in fs::read_dir(dir)? {
        let file = file?;
        // Only root may do this. Anybody else will run the member as the same user.
        if file.file_type()?.is_file() {
            let _ = lchown(file.path(), Some(owner.uid()), Some(owner.gid()));
        }
    }
    Ok(())
}

/// File that is open for reading.
pub struct Reader {
    pub(crate) file: AnyFile,
    pub(crate) offset: u64,
}

impl Reader {
    /// Opens a file for reading.
    pub fn open(path: &Path) -> io::Result<Self> {
        let file = match simulated(path) {
            Some((disk, name)) => disk.open(name)?,
            None => AnyFile::new(File::open(path)?),
        };
        Ok(Self { file, offset: 0 })
    }
}

impl Read for Reader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.file.read_at(self.offset, buffer)?;
        self.offset += count as u64;
        Ok(count)
    }
}

/// Opens or creates a file for writing. Waits until no other thread or process has it open so.
#[cfg(unix)]
fn open_alone(path: &Path) -> io::Result<File> {
    use std::os::unix::fs::{MetadataExt, OpenOptionsExt};

    let mut options = File::options();
    options.write(true).create(true).mode(0o600);
    loop {
        let file = options.open(path)?;
        // In a simulation, the other writer needs this thread.
        let locked = if is_simulated() {
            file.try_lock().map_err(io::Error::from)
        } else {
            file.lock()
        };
        match locked {
            Ok(()) => {}
            Err(error) if error.kind() == ErrorKind::Interrupted => continue,
            Err(error) if error.kind() == ErrorKind::WouldBlock => return Err(error),
            Err(error) => {
                tracing::warn!(?path, %error, "cannot lock the file: do not write it twice at once");
                return Ok(file);
            }
        }
        // The writer before may have renamed it, and then it is the last good file.
        match fs::metadata(path) {
            Ok(named) if named.ino() == file.metadata()?.ino() => return Ok(file),
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
            _ => {}
        }
    }
}

/// Opens or creates a file for writing. Fails while another thread or process has it open so.
#[cfg(windows)]
fn open_alone(path: &Path) -> io::Result<File> {
    use std::os::windows::fs::OpenOptionsExt;

    /// `FILE_SHARE_READ | FILE_SHARE_DELETE`. The second allows the rename.
    const ALL_BUT_WRITES: u32 = 1 | 4;
    let mut options = File::options();
    options.write(true).create(true).share_mode(ALL_BUT_WRITES);
    options.open(path)
}
