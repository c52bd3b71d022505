//! Snapshots: a head, and then all pages of the database.
//!
//! ```text
//! head = version 1 (u8) | digest (u64) | length of the pages (u64)      little-endian, one chunk
//! ```
//! Pages are copied as they are. A dump or `VACUUM INTO` could renumber row ids.

use std::fs::File;
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};

use bytes::{Buf, Bytes};
use quorate::{EncodingError, SnapshotSource};
use rusqlite::backup::{Backup, StepResult};
use tempfile::NamedTempFile;

use crate::SqlError;
use crate::readers::View;

const VERSION: u8 = 1;
const HEAD_BYTES: usize = 17;
/// Bytes after which a loaded file is synced. Gigabytes at once would hold up the syncs of journals.
const SYNC_EVERY: usize = 16 << 20;

/// Snapshot of a database.
pub struct Snapshot {
    /// The state, until it is copied.
    view: Option<Result<View, SqlError>>,
    folder: PathBuf,
    digest: u64,
    head: Option<Bytes>,
    /// The pages. They are copied at once, because the write-ahead log grows as long as a view is open.
    copy: Option<NamedTempFile>,
}

impl Snapshot {
    pub(crate) const fn new(view: Result<View, SqlError>, folder: PathBuf, digest: u64) -> Self {
        Self {
            view: Some(view),
            folder,
            digest,
            head: None,
            copy: None,
        }
    }

    fn copy(&mut self) -> io::Result<&File> {
        if let Some(view) = self.view.take() {
            let copy = NamedTempFile::new_in(&self.folder)?;
            copy_pages(&view.map_err(io::Error::other)?.connection.raw, copy.path())?;
            let numbers = [self.digest, copy.as_file().metadata()?.len()].map(u64::to_le_bytes);
            self.head = Some([&[VERSION], numbers.as_flattened()].concat().into());
            self.copy = Some(copy);
        }
        let copy = self.copy.as_ref().map(NamedTempFile::as_file);
        copy.ok_or_else(|| io::Error::other("the first attempt has failed"))
    }

    fn read(&mut self, bytes_max: usize) -> io::Result<Bytes> {
        self.copy()?;
        if let Some(head) = self.head.take() {
            return Ok(head);
        }
        let length = bytes_max.clamp(1, 1 << 20);
        let mut chunk = Vec::with_capacity(length);
        self.copy()?.take(length as u64).read_to_end(&mut chunk)?;
        Ok(chunk.into())
    }
}

impl SnapshotSource for Snapshot {
    fn prepare(&mut self) -> Result<(), EncodingError> {
        self.copy().map(drop).map_err(EncodingError::io)
    }

    fn next_chunk(&mut self, bytes_max: usize) -> Option<Bytes> {
        // A snapshot that just ended here would be stored as a whole one.
        let chunk = self
            .read(bytes_max)
            .expect("the disk reads the file that it has just written");
        (!chunk.is_empty()).then_some(chunk)
    }
}

/// Copies a database page by page into an empty or missing file.
pub(crate) fn copy_pages(from: &rusqlite::Connection, to: &Path) -> io::Result<()> {
    let copy = || {
        let mut to = rusqlite::Connection::open(to)?;
        to.pragma_update(None, "synchronous", "OFF")?;
        to.pragma_update(None, "journal_mode", "OFF")?;
        Backup::new(from, &mut to)?.step(-1)
    };
    match copy().map_err(io::Error::other)? {
        StepResult::Done => Ok(()),
        _ => Err(io::Error::other("another program has locked the database")),
    }
}

/// Writes the pages of a snapshot to a file, and returns the digest.
pub(crate) fn write_pages(
    chunks: &mut dyn Iterator<Item = Bytes>,
    mut file: &File,
) -> io::Result<u64> {
    let invalid = |why| io::Error::new(io::ErrorKind::InvalidData, why);
    let mut head = chunks.next().unwrap_or_default();
    if head.len() != HEAD_BYTES || head.get_u8() != VERSION {
        return Err(invalid(
            "it is no snapshot of a database, or that of a later version",
        ));
    }
    let digest = head.get_u64_le();
    let mut unsynced = 0;
    for chunk in chunks {
        file.write_all(&chunk)?;
        unsynced += chunk.len();
        if unsynced >= SYNC_EVERY {
            file.sync_data()?;
            unsynced = 0;
        }
    }
    if file.metadata()?.len() != head.get_u64_le() {
        return Err(invalid("the snapshot is incomplete"));
    }
    Ok(digest)
}
