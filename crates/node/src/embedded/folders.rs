//! Folders of the machines on disk.
//!
//! `state/COPY` has a folder for each machine of that copy. A clean stop adds the file `note`, which
//! names one folder and lists its files. A start removes the note before it touches them.
//!
//! The body of the note has the CRC-32C of each file, in little-endian. It is empty if the machine
//! checks its files itself, or if version 0.1.3 has written it.
#![allow(
    clippy::disallowed_methods,
    reason = "machines get real folders, also in a simulation"
)]

use std::collections::HashSet;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, BufReader};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_core::Position;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::files::Format;
use crate::runtime::headroom::{Rebuilt, STATE};
use crate::runtime::system::random;
use crate::runtime::tasks::spawn_blocking;
use crate::runtime::threads::Thread;
use crate::runtime::{files, lock};

const NOTE: &str = "note";
const NOTE_FORMAT: Format = Format::new(b"QRTSTATE");
/// Shortest time between two measurements of a folder.
const MEASURE_EVERY: Duration = Duration::from_secs(2);

/// Returns the place for the folders of a copy, in the directory of its host.
pub fn of_copy(host: &Path, copy: &str) -> PathBuf {
    host.join(STATE).join(copy)
}

/// Deletes the folders of all copies but these. Blocks.
pub fn remove_orphans(host: &Path, copies: &[String]) {
    let copies: HashSet<_> = copies.iter().map(OsStr::new).collect();
    remove_all_but(&host.join(STATE), &|path| {
        path.file_name().is_some_and(|name| copies.contains(name))
    });
}

fn remove_all_but(dir: &Path, stays: &dyn Fn(&Path) -> bool) {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    for path in entries.map(|entry| entry.path()) {
        if path.is_dir() && !stays(&path) {
            remove(&path);
        }
    }
}

/// Deletes a folder if it exists. Blocks.
pub fn remove(path: &Path) {
    if let Err(error) = files::remove_directory(path) {
        tracing::warn!(?path, %error, "cannot delete a folder: the next start tries again");
    }
}

/// Folder of one machine. It is deleted with the last handle, unless it is kept.
pub struct Folder {
    /// Its place on the disk.
    pub path: PathBuf,
    is_kept: AtomicBool,
}

impl Drop for Folder {
    fn drop(&mut self) {
        if !*self.is_kept.get_mut() {
            let path = std::mem::take(&mut self.path);
            // Large files would hold up an event loop. Without a thread, the next start deletes them.
            let _ = Thread::spawn("quorate-free", Box::pin(async move { remove(&path) }));
        }
    }
}

/// File as a clean stop has left it.
#[derive(PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Listed {
    name: String,
    bytes: u64,
    /// Time of the last change, since 1970.
    changed: Duration,
}

/// Lists all files below `folder`.
fn list(folder: &Path) -> io::Result<Vec<Listed>> {
    let mut files = Vec::new();
    let mut prefixes = vec![String::new()];
    while let Some(prefix) = prefixes.pop() {
        for entry in fs::read_dir(folder.join(&prefix))? {
            let entry = entry?;
            let name = format!("{prefix}{}", entry.file_name().to_string_lossy());
            let metadata = entry.metadata()?;
            if metadata.is_dir() {
                prefixes.push(name + "/");
                continue;
            }
            files.push(Listed {
                name,
                bytes: metadata.len(),
                changed: files::changed_at(&metadata)?,
            });
        }
    }
    files.sort_unstable();
    Ok(files)
}

/// Reads these files, and returns their checksums.
fn checksums(folder: &Path, files: &[Listed]) -> io::Result<Vec<u8>> {
    let mut all = Vec::new();
    for file in files {
        let mut reader = BufReader::with_capacity(256 << 10, File::open(folder.join(&file.name))?);
        let mut hasher = crc32c::Crc32cWriter::new(io::sink());
        io::copy(&mut reader, &mut hasher)?;
        all.extend(hasher.crc32c().to_le_bytes());
    }
    Ok(all)
}

/// All folders of one copy.
pub struct Folders {
    root: PathBuf,
    /// Size of the state at the last measurement.
    bytes: AtomicU64,
    /// Time of that measurement, and the applied log index then.
    measured: Mutex<Option<(Instant, Position)>>,
    rebuild: Mutex<Option<Rebuild>>,
}

/// State whose files a start has deleted.
#[derive(Clone, Copy)]
struct Rebuild {
    /// Size of those files.
    bytes: u64,
    /// Log index at which the state is back. `None` until the log is open.
    upto: Option<Position>,
}

impl Rebuilt for Folders {
    fn former_bytes(&self) -> u64 {
        lock(&self.rebuild).map_or(0, |rebuild| rebuild.bytes)
    }

    fn missing_bytes(&self) -> u64 {
        match self.former_bytes() {
            0 => 0,
            former => former.saturating_sub(self.largest_bytes().unwrap_or(0)),
        }
    }
}

impl Folders {
    /// Creates the list of the folders below `root`.
    pub fn new(root: PathBuf) -> Self {
        Self {
            root,
            bytes: AtomicU64::default(),
            measured: Mutex::default(),
            rebuild: Mutex::default(),
        }
    }

    /// Creates an empty folder.
    pub fn create(&self) -> io::Result<Arc<Folder>> {
        let path = self.root.join(format!("{:016x}", random()));
        let mut builder = fs::DirBuilder::new();
        #[cfg(unix)]
        std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
        builder.recursive(true).create(&path)?;
        Ok(Arc::new(Folder {
            path,
            is_kept: false.into(),
        }))
    }

    /// Keeps a folder whose machine is closed, with a note for the next start.
    pub fn keep(
        &self,
        folder: &Folder,
        note: &impl Serialize,
        checks_contents: bool,
    ) -> io::Result<()> {
        let files = list(&folder.path)?;
        // Directories need no sync: if a name is lost, the list no longer fits.
        for file in &files {
            // Only Windows needs the right to write for a sync, which a read-only file denies.
            File::options()
                .read(true)
                .write(cfg!(windows))
                .open(folder.path.join(&file.name))?
                .sync_all()?;
        }
        let name = folder
            .path
            .file_name()
            .unwrap_or_default()
            .to_string_lossy();
        let checked = if checks_contents { &files[..] } else { &[] };
        let body = checksums(&folder.path, checked)?;
        NOTE_FORMAT.write(&self.root.join(NOTE), &(name, files, note), &body)?;
        folder.is_kept.store(true, Ordering::Relaxed);
        Ok(())
    }

    /// Returns the folder that was kept and its note, if no file has changed. Deletes all others.
    pub fn take_kept<N: DeserializeOwned>(&self) -> Option<(Arc<Folder>, N)> {
        let kept = self.take_note().ok().flatten();
        if kept.is_none() {
            let bytes = self.largest_bytes().unwrap_or(0).max(self.former_bytes());
            *lock(&self.rebuild) = Some(Rebuild { bytes, upto: None });
        }
        remove_all_but(&self.root, &|path| {
            kept.as_ref().is_some_and(|(kept, _)| kept == path)
        });
        let (path, note) = kept?;
        Some((
            Arc::new(Folder {
                path,
                is_kept: false.into(),
            }),
            note,
        ))
    }

    fn take_note<N: DeserializeOwned>(&self) -> io::Result<Option<(PathBuf, N)>> {
        let file = self.root.join(NOTE);
        let ((name, files, note), body) = NOTE_FORMAT.read::<(String, Vec<Listed>, N)>(&file)?;
        // After a power failure, a file can have new contents and still its old time.
        files::remove(&file)?;
        files::sync_name(&file)?;
        let path = self.root.join(name);
        if list(&path)? != files {
            return Ok(None);
        }
        if !body.is_empty() && checksums(&path, &files)? != body {
            tracing::error!(
                ?path,
                "the state on disk is damaged, so it is restored from its snapshot: check the disk"
            );
            return Ok(None);
        }
        Ok(Some((path, note)))
    }

    /// Returns the size of all files at the last measurement, in bytes. Begins the next one if the
    /// machine has applied more since.
    pub fn bytes(self: &Arc<Self>, applied: Position) -> u64 {
        let mut measured = lock(&self.measured);
        if measured.is_none_or(|(at, then)| then != applied && at.elapsed() > MEASURE_EVERY) {
            *measured = Some((Instant::now(), applied));
            let this = Arc::clone(self);
            spawn_blocking(move || this.measure());
        }
        self.bytes.load(Ordering::Relaxed)
    }

    /// Ends a rebuild once the machine has applied the entries that its log had at the start.
    pub fn on_progress(&self, applied: Position, last: Position) {
        // A new leader may have removed some of them.
        lock(&self.rebuild)
            .take_if(|rebuild| applied >= last.min(*rebuild.upto.get_or_insert(last)));
    }

    fn measure(&self) {
        if let Some(bytes) = self.largest_bytes() {
            self.bytes.store(bytes, Ordering::Relaxed);
        }
    }

    fn largest_bytes(&self) -> Option<u64> {
        // While one machine replaces another, the larger one counts.
        let folders = fs::read_dir(&self.root).into_iter().flatten().flatten();
        let lists = folders.filter_map(|folder| list(&folder.path()).ok());
        lists
            .map(|files| files.iter().map(|file| file.bytes).sum())
            .max()
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use super::*;

    /// Keeps a folder with one file, lets `change` at that file, and returns the note of the next start.
    fn note_after(change: fn(&Path)) -> Option<u8> {
        note_with(true, change)
    }

    fn write_with_fixed_time(file: &Path, text: &str) {
        fs::write(file, text).unwrap();
        let file = File::options().write(true).open(file).unwrap();
        file.set_modified(std::time::UNIX_EPOCH + Duration::from_secs(9))
            .unwrap();
    }

    fn note_with(checks_contents: bool, change: fn(&Path)) -> Option<u8> {
        let dir = tempfile::tempdir().unwrap();
        let folders = Folders::new(dir.path().into());
        let folder = folders.create().unwrap();
        let file = folder.path.join("tables/a");
        fs::create_dir(folder.path.join("tables")).unwrap();
        write_with_fixed_time(&file, "old");
        folders.keep(&folder, &7_u8, checks_contents).unwrap();
        drop(folder);
        let note = fs::read(dir.path().join(NOTE)).unwrap();
        assert_eq!(note[..10], *b"QRTSTATE\x01\x10");
        assert_eq!(note[26..40], *b"\x01\x08tables/a\x03\x09\x00\x07");
        let body = checks_contents.then(|| crc32c::crc32c(b"old").to_le_bytes());
        assert_eq!(note[40..note.len() - 4], *body.as_slice().as_flattened());
        change(&file);
        let kept = folders.take_kept();
        assert_eq!(file.exists(), kept.is_some());
        assert!(
            folders.take_kept::<u8>().is_none(),
            "a note serves one start"
        );
        kept.map(|(_, note)| note)
    }

    #[test]
    fn contents_are_checked_unless_the_machine_does_that() {
        let damage = |file: &Path| write_with_fixed_time(file, "odd");
        assert_eq!(note_with(true, damage), None);
        assert_eq!(note_with(false, damage), Some(7));
    }

    #[test]
    fn a_folder_is_kept_only_if_no_file_has_changed() {
        assert_eq!(note_after(|_| {}), Some(7));
        assert_eq!(note_after(|file| fs::write(file, "new").unwrap()), None);
        assert_eq!(note_after(|file| fs::remove_file(file).unwrap()), None);
        assert_eq!(
            note_after(|file| fs::write(file.with_file_name("b"), "").unwrap()),
            None
        );
    }
}
