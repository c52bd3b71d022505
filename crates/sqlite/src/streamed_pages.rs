//! The pages of a snapshot, for a disk that has no room for a copy of them.
//!
//! SQLite copies the database to a VFS that stores nothing and passes each page on. It writes the
//! first page last, so it has to copy twice. The view stays open until the last page is read.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::{io, thread};

use bytes::Bytes;

use crate::checksums::DatabaseChecksums;
use crate::readers::View;
use crate::scratch;
use crate::snapshot::copy_view;
use crate::vfs::Vfs;

/// Number of pages by which SQLite may be ahead of the reader.
const QUEUED_MAX: usize = 64;
/// Offset of the page that SQLite uses for locks, and never writes.
const LOCK_PAGE: u64 = 1 << 30;

/// Step of a copy.
pub(crate) enum Written {
    Page { offset: u64, data: Bytes },
    End(io::Result<()>),
}

pub(crate) struct StreamedPages {
    steps: Receiver<Written>,
    /// Pages that have come before their turn, by their offsets. SQLite's cache bounds them.
    early: BTreeMap<u64, Bytes>,
    offset: u64,
    pub(crate) length: u64,
}

impl StreamedPages {
    pub(crate) fn new(view: View, source: Arc<Vfs>) -> io::Result<Self> {
        let zeros = vec![0; source.checksums.page_bytes() as usize];
        let (sender, steps) = sync_channel(QUEUED_MAX);
        thread::Builder::new()
            .name("quorate-sqlite-pages".into())
            .spawn(move || {
                // The copy fails at its next page once the receiver is dropped.
                for _ in 0..2 {
                    let _ = sender.send(Written::End(pass_on(&view, &source, sender.clone())));
                }
            })?;
        let mut this = Self {
            steps,
            early: [(LOCK_PAGE, zeros.into())].into(),
            offset: 0,
            length: 0,
        };
        while let Some((offset, data)) = this.next_page()? {
            this.length = this.length.max(offset + data.len() as u64);
            if offset == 0 {
                this.early.insert(0, data);
            }
        }
        Ok(this)
    }

    /// Returns `None` at the end of a copy.
    fn next_page(&self) -> io::Result<Option<(u64, Bytes)>> {
        match self.steps.recv().map_err(io::Error::other)? {
            Written::Page { offset, data } => Ok(Some((offset, data))),
            Written::End(outcome) => outcome.map(|()| None),
        }
    }

    pub(crate) fn read(&mut self, bytes_max: usize) -> io::Result<Bytes> {
        let mut chunk = Vec::new();
        while chunk.len() < bytes_max && self.offset < self.length {
            let Some(mut page) = self.early.remove(&self.offset) else {
                let (offset, data) = self.next_page()?.ok_or(io::ErrorKind::UnexpectedEof)?;
                self.early.insert(offset, data);
                continue;
            };
            let part = page.split_to(page.len().min(bytes_max - chunk.len()));
            chunk.extend_from_slice(&part);
            self.offset += part.len() as u64;
            if !page.is_empty() {
                self.early.insert(self.offset, page);
            }
        }
        Ok(chunk.into())
    }
}

fn pass_on(view: &View, source: &Vfs, pages: SyncSender<Written>) -> io::Result<()> {
    let empty = scratch::create(&source.file)?;
    let checksums = DatabaseChecksums::new(source.checksums.page_bytes());
    let target = Vfs::new(empty.path().into(), checksums)?;
    target.diverted.get_or_init(|| pages);
    copy_view(view, source, &target)
}

#[test]
#[ignore = "long: `cargo xtask long-tests` runs it"]
fn pages_behind_the_lock_page_keep_their_place() -> Result<(), Box<dyn std::error::Error>> {
    use std::io::{Seek, SeekFrom, Write};

    const PAGE: usize = 1 << 16;
    const PAGE_COUNT_AT: u64 = 28;
    let folder = tempfile::tempdir()?;
    let path = folder.path().join("db");
    rusqlite::Connection::open(&path)?
        .execute_batch("PRAGMA page_size = 65536; PRAGMA journal_mode = WAL; CREATE TABLE t (a)")?;
    // SQLite also copies pages that no table uses, so a sparse file will do.
    let pages = LOCK_PAGE / PAGE as u64 + 2;
    let around = [1, 0, 2].map(|byte| vec![byte; PAGE]).concat();
    let mut file = std::fs::File::options().write(true).open(&path)?;
    file.seek(SeekFrom::Start(PAGE_COUNT_AT))?;
    file.write_all(&u32::try_from(pages)?.to_be_bytes())?;
    file.seek(SeekFrom::Start(LOCK_PAGE - PAGE as u64))?;
    file.write_all(&around)?;

    let checksums = DatabaseChecksums::of_file(&path)?;
    let source = Vfs::new(path, checksums)?;
    let view = crate::readers::Readers::new(Arc::clone(&source)).view()?;
    let mut streamed = StreamedPages::new(view, source)?;
    for _ in 0..pages - 3 {
        streamed.read(PAGE)?;
    }
    assert!(streamed.read(4 * PAGE)? == around);
    Ok(())
}
