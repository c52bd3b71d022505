//! Reading the logs of a host that does not run, to save their data after a lost quorum.
//!
//! Nothing is written, and nobody votes with what is read. So a damaged journal gives what it can.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_core::{Incarnation, Mark};
use quorate_journal::{
    Disk, JournalError, Row, SegmentItem, SetAside, SharedHead, StreamId, inspect_remains,
    read_payload,
};

use super::directory::{SHARED, failed, logs_in};
use super::disk::Listing;
use super::journal::sort_by_stream;
use super::{LogDisk, LogName};

/// Record and its number among those of its log.
type Record = (Mark, Bytes);

/// Directory of the logs of a stopped host. It holds the records that they need in memory.
#[derive(Debug)]
pub struct StoppedDirectory<D> {
    files: Listing<D>,
    logs: Vec<LogName>,
    /// The shared journal, and the one that a repair has set aside.
    journals: Vec<Remains>,
    /// Reason why a log may name none of them.
    lost: String,
}

/// Records of one shared journal.
#[derive(Debug)]
struct Remains {
    id: Incarnation,
    streams: BTreeMap<StreamId, Vec<Record>>,
    damage: Option<String>,
}

impl<D: Disk> StoppedDirectory<D> {
    /// Reads the shared journal.
    ///
    /// # Errors
    /// [`JournalError`] if the disk failed, or a file has a later version.
    pub fn open(disk: D) -> Result<Self, JournalError> {
        let unlisted = || failed("list", "the directory of the logs");
        let files = Listing::new(disk).map_err(unlisted())?;
        let (shared, logs) = (files.of(SHARED), logs_in(&files)?);
        let mut lost = "the shared journal that held its records is lost".to_owned();
        let mut journals = Vec::new();
        let mut add = |found| match found {
            Err(error @ JournalError::Corrupt { .. }) => {
                lost = format!("{lost}: {error}");
                Ok(())
            }
            found => found.map(|journal| journals.push(journal)),
        };
        let names = shared.list().map_err(unlisted())?;
        if names.iter().any(|name| name == "head") {
            add(Remains::read(&shared, &logs, None))?;
        }
        if let Some(former) = SetAside::open(shared).map_err(unlisted())? {
            let why = "a repair has set the shared journal aside".to_owned();
            add(Remains::read(&former, &logs, Some(why)))?;
        }
        Ok(Self {
            files,
            logs,
            journals,
            lost,
        })
    }

    /// Returns the names of the logs, sorted.
    pub fn names(&self) -> &[LogName] {
        &self.logs
    }

    /// Returns the files of a log, or `None` if it is not here.
    pub fn disk(&self, name: &LogName) -> Option<LogDisk<D>> {
        let is_here = self.logs.contains(name);
        is_here.then(|| self.files.of(name.as_str()))
    }

    /// Returns the records of the log whose head is in `disk`, and the damage that may have taken others.
    ///
    /// Their numbers have gaps where records are damaged, and behind copies that the log no longer needs.
    ///
    /// # Errors
    /// [`JournalError`] if the disk failed.
    pub fn records(&self, disk: &impl Disk) -> Result<(&[Record], Option<&str>), JournalError> {
        for journal in &self.journals {
            if let Some(stream) = SharedHead::stream(disk, journal.id)? {
                let records = journal.streams.get(&stream).map(Vec::as_slice);
                return Ok((records.unwrap_or_default(), journal.damage.as_deref()));
            }
        }
        Ok((&[], Some(&self.lost)))
    }
}

impl Remains {
    fn read<D: Disk>(
        disk: &D,
        logs: &[LogName],
        known_damage: Option<String>,
    ) -> Result<Self, JournalError> {
        let mut inspection = inspect_remains(disk.clone())?;
        let rows: Vec<_> = inspection.by_ref().collect();
        let is_record = |row: &&Row| matches!(row.what, SegmentItem::Record { .. });
        let payloads = rows.iter().filter(is_record);
        let payloads = payloads.map(|row| Ok(((), read_payload(disk, row)?)));
        let found = sort_by_stream(payloads, logs, |(), _, payload| payload)?.into_iter();
        let streams = found.map(|(id, it)| (id, it.records.into_iter().collect()));
        Ok(Self {
            id: inspection.incarnation,
            streams: streams.collect(),
            damage: (inspection.first_damage(&rows))
                .map(|damage| format!("the shared journal is damaged: {damage}"))
                .or(known_damage),
        })
    }
}
