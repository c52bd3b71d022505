//! Snapshots: a head, and then all pages of the database.
//!
//! ```text
//! head = version 1 (u8) | digest (u64) | length of the pages (u64)      little-endian, one chunk
//!      | version 2 to 4 (u8) | the same two | state (postcard)          from the second rules on
//! ```
//! Pages are copied as they are. A dump or `VACUUM INTO` could renumber row ids.

use std::fs::File;
use std::io;
use std::sync::Arc;

use bytes::{Buf, Bytes};
use quorate::{EncodingError, SnapshotSource};
use rusqlite::backup::{Backup, StepResult};
use rusqlite::config::DbConfig;
use tempfile::NamedTempFile;

use crate::SqlError;
use crate::checksums::DatabaseChecksums;
use crate::connection::Connection;
use crate::disk_space::free_bytes;
use crate::readers::View;
use crate::rules::Rules;
use crate::scratch;
use crate::state::State;
use crate::streamed_pages::StreamedPages;
use crate::vfs::Vfs;

const HEAD_BYTES: usize = 17;
/// Bytes after which a loaded file is synced. Gigabytes at once would hold up the syncs of journals.
const SYNC_EVERY: usize = 16 << 20;

/// Snapshot of a database.
pub struct Snapshot {
    /// The state, until it is copied.
    view: Option<Result<View, SqlError>>,
    source: Arc<Vfs>,
    state: State,
    head: Option<Bytes>,
    copy: Option<Pages>,
}

enum Pages {
    /// The usual way, because the write-ahead log grows as long as a view is open.
    Copied(CopiedPages),
    Streamed(StreamedPages),
}

impl Pages {
    fn new(view: View, source: &Arc<Vfs>) -> io::Result<Self> {
        let size = source.checksums.pages.length() + source.checksums.wal.length();
        // The copy must not take the room of the stored snapshot, or of other logs.
        if free_bytes(&source.file).is_none_or(|free| free > 2 * size)
            && let Ok(copy) = CopiedPages::new(&view, source)
        {
            return Ok(Self::Copied(copy));
        }
        StreamedPages::new(view, Arc::clone(source)).map(Self::Streamed)
    }

    fn length(&self) -> u64 {
        match self {
            Self::Copied(pages) => pages.vfs.checksums.pages.length(),
            Self::Streamed(pages) => pages.length,
        }
    }

    fn read(&mut self, bytes_max: usize) -> io::Result<Bytes> {
        match self {
            Self::Copied(pages) => pages.read(bytes_max),
            Self::Streamed(pages) => pages.read(bytes_max),
        }
    }
}

/// File with the pages of a snapshot. It has checksums, too, or its damage would reach other hosts.
struct CopiedPages {
    file: NamedTempFile,
    vfs: Arc<Vfs>,
    /// Number of bytes that were read.
    offset: u64,
}

impl CopiedPages {
    fn new(view: &View, source: &Vfs) -> io::Result<Self> {
        let file = scratch::create(&source.file)?;
        let checksums = DatabaseChecksums::new(source.checksums.page_bytes());
        let vfs = Vfs::new(file.path().into(), checksums)?;
        copy_view(view, source, &vfs).map(|()| Self {
            file,
            vfs,
            offset: 0,
        })
    }

    fn read(&mut self, bytes_max: usize) -> io::Result<Bytes> {
        let pages = &self.vfs.checksums.pages;
        let mut chunk = vec![0; bytes_max.min((pages.length() - self.offset) as usize)];
        pages.read(self.file.as_file(), self.offset, &mut chunk)?;
        self.offset += chunk.len() as u64;
        Ok(chunk.into())
    }
}

impl Snapshot {
    pub(crate) const fn new(view: Result<View, SqlError>, source: Arc<Vfs>, state: State) -> Self {
        Self {
            view: Some(view),
            source,
            state,
            head: None,
            copy: None,
        }
    }

    fn copy(&mut self) -> io::Result<&mut Pages> {
        if let Some(view) = self.view.take() {
            let copy = Pages::new(view.map_err(io::Error::other)?, &self.source)?;
            let numbers = [self.state.digest, copy.length()].map(u64::to_le_bytes);
            let (version, state) = match self.state.rules {
                Rules::First => (1, Vec::new()),
                later => (later as u8, self.state.encode()),
            };
            self.head = Some([&[version], numbers.as_flattened(), &state].concat().into());
            self.copy = Some(copy);
        }
        let copy = self.copy.as_mut();
        copy.ok_or_else(|| io::Error::other("the first attempt has failed"))
    }

    fn read(&mut self, bytes_max: usize) -> io::Result<Bytes> {
        self.copy()?;
        if let Some(head) = self.head.take() {
            return Ok(head);
        }
        self.copy()?.read(bytes_max.clamp(1, 1 << 20))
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
            .expect("the disk reads what it has just written or read");
        (!chunk.is_empty()).then_some(chunk)
    }
}

/// Copies the state of a view into the empty database of `target`.
pub(crate) fn copy_view(view: &View, source: &Vfs, target: &Arc<Vfs>) -> io::Result<()> {
    let mut target = Connection::open(target, false).map_err(io::Error::other)?;
    // A defensive connection insists on a journal.
    let unguarded = target
        .raw
        .set_db_config(DbConfig::SQLITE_DBCONFIG_DEFENSIVE, false);
    unguarded.map_err(io::Error::other)?;
    let copied = copy_pages(&view.connection.raw, &mut target.raw);
    source.unless_damaged(Ok(())).map_err(io::Error::other)?;
    copied
}

/// Copies a database page by page into an empty one.
pub(crate) fn copy_pages(
    from: &rusqlite::Connection,
    to: &mut rusqlite::Connection,
) -> io::Result<()> {
    let mut copy = || {
        to.pragma_update(None, "synchronous", "OFF")?;
        to.pragma_update(None, "journal_mode", "OFF")?;
        Backup::new(from, to)?.step(-1)
    };
    match copy().map_err(io::Error::other)? {
        StepResult::Done => Ok(()),
        _ => Err(io::Error::other("another program has locked the database")),
    }
}

/// Writes the pages of a snapshot to an empty file. Returns the state, and the file's checksums.
pub(crate) fn write_pages(
    chunks: &mut dyn Iterator<Item = Bytes>,
    file: &File,
) -> io::Result<(State, DatabaseChecksums)> {
    let invalid = |why| io::Error::new(io::ErrorKind::InvalidData, why);
    let mut head = chunks.next().unwrap_or_default();
    let unknown = || invalid("it is no snapshot of a database, or that of a later version");
    if head.len() < HEAD_BYTES {
        return Err(unknown());
    }
    let rest = head.split_off(HEAD_BYTES);
    let state = match (head.get_u8(), head.get_u64_le()) {
        (1, digest) if rest.is_empty() => State::of_digest(digest),
        (2..=4, _) => State::decode(&rest).ok_or_else(unknown)?,
        _ => return Err(unknown()),
    };
    let mut chunks = chunks.peekable();
    let checksums = DatabaseChecksums::for_header(chunks.peek().map_or(&[], |first| first));
    let pages = &checksums.pages;
    let mut unsynced = 0;
    for chunk in chunks {
        pages.write(file, pages.length(), &chunk)?;
        unsynced += chunk.len();
        if unsynced >= SYNC_EVERY {
            file.sync_data()?;
            unsynced = 0;
        }
    }
    if pages.length() != head.get_u64_le() {
        return Err(invalid("the snapshot is incomplete"));
    }
    Ok((state, checksums))
}

#[test]
fn streamed_pages_equal_copied_ones() -> Result<(), Box<dyn std::error::Error>> {
    // The larger ones exceed SQLite's cache.
    for (page_bytes, blob_bytes) in [(4096, 0), (512, 3_000_000), (65536, 5_000_000)] {
        let folder = tempfile::tempdir()?;
        let file = folder.path().join("db");
        rusqlite::Connection::open(&file)?.execute_batch(&format!(
            "PRAGMA page_size = {page_bytes}; PRAGMA journal_mode = WAL; \
             CREATE TABLE t AS SELECT randomblob({blob_bytes})"
        ))?;
        let checksums = DatabaseChecksums::of_file(&file)?;
        let source = Vfs::new(file, checksums)?;
        let view = crate::readers::Readers::new(Arc::clone(&source)).view()?;
        let mut copied = CopiedPages::new(&view, &source)?;
        let mut streamed = StreamedPages::new(view, source)?;
        assert!(streamed.length > blob_bytes);
        for _ in 0..streamed.length / 10_000 + 2 {
            assert_eq!(streamed.read(10_000)?, copied.read(10_000)?);
        }
    }
    Ok(())
}
