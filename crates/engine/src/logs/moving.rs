//! Copies between a log of a host and the directory of a single member.
//!
//! So the tools for such directories work for each log: those that restore a backup, and those that
//! save the data after a lost quorum.

use std::io::{self, IoSlice};

use quorate_core::{Incarnation, Mark};
use quorate_journal::{
    Disk, DiskFile, Identity, Journal, JournalError, JournalRecord, SharedHead, StreamId,
};

use super::directory::{GONE, HEAD, failed, finished, identity, list, sync};
use super::removal::CHANGED;
use super::{LogDirectory, LogName};
use crate::{Environment, Settings};

/// Bytes of a file that are copied between two syncs.
const SYNC_BYTES: u64 = 4 << 20;
/// Bytes that are copied at once.
pub(super) const STEP_BYTES: u64 = 1 << 20;
/// Name of the head of an exported directory until all other files are durable. Nothing opens a directory without a head.
const UNFINISHED: &str = "export.unfinished";

/// Function that [appends](super::SharedJournal::append) records of a stream, and returns once they are durable.
type Store<'a> = &'a mut dyn FnMut(StreamId, Vec<JournalRecord>) -> Result<(), JournalError>;

impl<D: Disk> LogDirectory<D> {
    /// Makes a copy of the stopped member in `source` the log `name`. After a crash, the log is whole or absent.
    ///
    /// # Errors
    /// [`JournalError`] if the log exists, if `source` is incomplete, damaged or belongs to another member, or if a disk failed.
    pub fn import<S: Disk>(
        &self,
        name: &LogName,
        source: &S,
        (settings, environment): (&Settings, Environment),
        store: Store<'_>,
    ) -> Result<(), JournalError> {
        if self.has(name)? {
            return Err(JournalError::Config(format!(
                "log {name} exists: remove it first"
            )));
        }
        if list(source)?.iter().all(|file| file != HEAD) {
            return Err(JournalError::Config(format!(
                "the directory for log {name} holds no complete copy of a member. If an export \
                 or a restore was cut off, empty the directory and repeat that"
            )));
        }
        self.remove(name)?;
        let drawn = identity(settings, environment);
        let existing = Identity {
            fresh: None,
            ..drawn
        };
        let (_journal, found) = Journal::open(source.clone(), existing, settings.journal)?;
        // Not the disk id: the same directory may have been imported and removed before.
        let stream = StreamId::new(drawn.fresh.map_or(0, Incarnation::get));
        let disk = self.disk(name);
        let mut copy = || {
            disk.create(GONE, 0).map_err(failed("create", GONE))?;
            sync(&disk)?;
            copy_files(source, &disk)?;
            let (mut step, mut bytes) = (Vec::new(), 0);
            for record in found.records() {
                let (mark, head) = record?;
                bytes += head.len() as u64;
                step.push(JournalRecord {
                    mark,
                    head,
                    ..JournalRecord::default()
                });
                if bytes >= STEP_BYTES || mark == found.last {
                    bytes = 0;
                    store(stream, std::mem::take(&mut step))?;
                }
            }
            let owner = (existing, found.incarnation, found.life);
            SharedHead::create(&disk, owner, self.journal_id, stream)?;
            disk.remove(GONE).map_err(failed("remove", GONE))?;
            sync(&disk)
        };
        // If this fails too, the next start does it.
        copy().inspect_err(|_| drop(self.finish_removal(name)))
    }

    /// Copies a log to the empty directory `target`, which then has the files of a single member.
    ///
    /// # Errors
    /// [`JournalError`] if the log is missing or damaged, if `target` is not empty, or if a disk failed.
    /// Discard what `target` holds then, and after a crash: [`Self::import`] refuses it unless it is complete.
    pub fn export<T: Disk>(
        &self,
        name: &LogName,
        target: &T,
        (settings, environment): (&Settings, Environment),
    ) -> Result<(), JournalError> {
        if list(target)?.iter().any(|file| file != "lost+found") {
            return Err(JournalError::Config(
                "the directory for the copy is not empty".to_owned(),
            ));
        }
        let disk = self.disk(name);
        let existing = Identity {
            fresh: None,
            ..identity(settings, environment)
        };
        let head = SharedHead::open(&disk, existing, self.journal_id)?;
        let same = Identity {
            fresh: Some(head.incarnation),
            unix_micros: head.life.get(),
            ..existing
        };
        let records = self.read(head.stream)?;
        let (mut journal, _) = Journal::open(Unfinished(target.clone()), same, settings.journal)?;
        journal.allow_large_records();
        // A protocol takes record 1 for the first that it ever wrote.
        journal.begin_at(records.first().map_or(Mark(1), |(mark, _)| *mark))?;
        for (mark, head) in records {
            journal.append(&JournalRecord {
                mark,
                head,
                ..JournalRecord::default()
            })?;
        }
        journal.close()?;
        copy_files(&disk, target)?;
        (target.rename(UNFINISHED, HEAD)).map_err(failed("rename", UNFINISHED))?;
        sync(target)
    }
}

/// Directory in which a new journal leaves its head under the name [`UNFINISHED`].
#[derive(Clone)]
struct Unfinished<D>(D);

impl<D: Disk> Disk for Unfinished<D> {
    type File = D::File;

    fn create(&self, name: &str, bytes: u64) -> io::Result<D::File> {
        self.0.create(name, bytes)
    }

    fn open(&self, name: &str) -> io::Result<D::File> {
        self.0.open(name)
    }

    fn list(&self) -> io::Result<Vec<String>> {
        self.0.list()
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.0
            .rename(from, if to == HEAD { UNFINISHED } else { to })
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.0.remove(name)
    }

    fn sync_dir(&self) -> io::Result<()> {
        self.0.sync_dir()
    }
}

/// Copies the snapshots and the small files durably.
fn copy_files<S: Disk, T: Disk>(source: &S, target: &T) -> Result<(), JournalError> {
    let mut buffer = vec![0; STEP_BYTES as usize];
    for name in
        finished(&list(source)?).filter(|name| SharedHead::is_portable(name) || *name == CHANGED)
    {
        let mut copy = || {
            let from = source.open(name)?;
            let to = target.create(name, from.bytes()?)?;
            let mut offset = 0;
            let mut synced = 0;
            while let count @ 1.. = from.read_at(offset, &mut buffer)? {
                to.write_at(offset, &[IoSlice::new(&buffer[..count])])?;
                offset += count as u64;
                // One large sync at the end would hold up the journal, and cost other logs their leaders.
                if offset - synced >= SYNC_BYTES {
                    to.sync()?;
                    synced = offset;
                }
            }
            to.sync()
        };
        copy().map_err(failed("copy", name))?;
    }
    sync(target)
}
