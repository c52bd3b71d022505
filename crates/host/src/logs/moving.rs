//! Copies between a log of a host and the directory of a single member.
//!
//! So the tools for such directories work for each log: those that restore a backup, and those that
//! save the data after a lost quorum.

use std::io::IoSlice;

use quorate_core::{Incarnation, Mark};
use quorate_journal::{
    Disk, DiskFile, Identity, Journal, JournalError, JournalRecord, SharedHead, StreamId,
};

use super::directory::{GONE, failed, identity, list, sync};
use super::{LogDirectory, LogName};
use crate::{Environment, Settings};

/// Bytes that are copied at once.
const STEP_BYTES: u64 = 1 << 20;

/// Function that [appends](super::SharedJournal::append) records of a stream, and returns once they are durable.
type Store<'a> = &'a mut dyn FnMut(StreamId, Vec<JournalRecord>) -> Result<(), JournalError>;

impl<D: Disk> LogDirectory<D> {
    /// Makes a copy of the stopped member in `source` the log `name`. After a crash, the log is whole or absent.
    ///
    /// # Errors
    /// [`JournalError`] if the log exists, if `source` is damaged or belongs to another member, or if a disk failed.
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
    /// Discard what `target` holds then.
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
        let (mut journal, _) = Journal::open(target.clone(), same, settings.journal)?;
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
        copy_files(&disk, target)
    }
}

/// Copies the snapshots and the small files durably.
fn copy_files<S: Disk, T: Disk>(source: &S, target: &T) -> Result<(), JournalError> {
    let mut buffer = vec![0; STEP_BYTES as usize];
    for name in list(source)?
        .iter()
        .filter(|name| SharedHead::is_portable(name))
    {
        let mut copy = || {
            let from = source.open(name)?;
            let to = target.create(name, from.bytes()?)?;
            let mut offset = 0;
            while let count @ 1.. = from.read_at(offset, &mut buffer)? {
                to.write_at(offset, &[IoSlice::new(&buffer[..count])])?;
                offset += count as u64;
            }
            to.sync()
        };
        copy().map_err(failed("copy", name))?;
    }
    sync(target)
}
