//! A shared journal that a start finds damaged: which logs keep their records.
//!
//! A damaged record does not tell whose it was, and may have been the last vote of any log. So a log is kept only if
//! its own records prove that none is missing:
//!
//! 1. Its last intact record lies behind all damage, and was its newest when it was written. Every later record would
//!    lie behind that one, where nothing is missing. A copy of an older record proves nothing.
//! 2. The numbers have no gap from the first record that it needed up to that one.
//!
//! Their records are copied to the new journal, and then their heads name it. A start that is cut off repeats this.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_core::Mark;
use quorate_journal::{
    DamagedJournal, Disk, Journal, JournalError, JournalRecord, SetAside, SharedHead, StreamId,
    is_being_repaired,
};

use super::directory::{HEAD, SHARED, failed, list};
use super::disk::Listing;
use super::envelope::Envelope;
use super::journal::{Sorted, sort_by_stream};
use super::moving::STEP_BYTES;
use super::{LogDisk, LogName};
use crate::history::Record;
use crate::repair::{Records, is_sole_voter};

/// Name and first needed record of each stream that is kept.
type Intact<'a> = BTreeMap<StreamId, (&'a LogName, Mark)>;

/// Fails unless the journal with this `damage` may be set aside. Changes nothing.
pub(super) fn permit<D: Disk>(
    files: &Listing<D>,
    logs: &[LogName],
    repairs: bool,
    damage: JournalError,
) -> Result<(), JournalError> {
    if is_being_repaired(&files.of(SHARED))? {
        // An earlier start has decided, and has renamed a part of the files.
        return Ok(());
    }
    let journal = DamagedJournal::open(files.of(SHARED))?;
    let intact = journal.map(|journal| intact_logs(files, logs, &journal));
    let mut hit: Vec<_> = logs.iter().collect();
    for (name, _) in intact.transpose()?.unwrap_or_default().values() {
        hit.retain(|other| other != name);
    }
    for name in &hit {
        let disk = files.of(name.as_str());
        let record = match Record::open(&disk) {
            Err(JournalError::Corrupt { .. }) => None,
            opened => match opened?.1 {
                // Its first start was cut off.
                None if list(&disk)?.iter().all(|file| file != "founders") => continue,
                record => record,
            },
        };
        if !repairs {
            return Err(damage);
        }
        if is_sole_voter(&disk, record.as_ref(), Records::Shared)? {
            return Err(JournalError::Config(format!(
                "{damage}. It was not repaired, because this host is the only voter of log {name}, \
                 which may have lost a record: copy the directory, move the files `{name}.*` away, \
                 and restore that log from a backup"
            )));
        }
    }
    let (kept, hit) = (logs.len() - hit.len(), hit.len());
    tracing::error!(%damage, kept, hit, "setting the shared journal aside: each log that it may have hit gets its entries from the other hosts");
    Ok(())
}

/// Copies the logs that are intact in the journal that was set aside to the new `journal`.
pub(super) fn copy_intact_logs<D: Disk>(
    files: &Listing<D>,
    logs: &[LogName],
    mut journal: Journal<LogDisk<D>>,
) -> Result<(), JournalError> {
    let aside = SetAside::open(files.of(SHARED)).map_err(failed("list", "the directory"))?;
    let Some(former) = aside.map(DamagedJournal::open).transpose()?.flatten() else {
        return Ok(());
    };
    let (intact, mut unsynced) = (intact_logs(files, logs, &former)?, 0);
    journal.allow_large_records();
    for record in former.records() {
        let (_, head) = record?;
        let is_needed = Envelope::open(&head).is_some_and(|(_, envelope, _)| {
            (intact.get(&envelope.stream)).is_some_and(|(_, first)| envelope.mark >= *first)
        });
        if is_needed {
            unsynced += head.len() as u64;
            journal.append(&JournalRecord {
                mark: journal.last().next(),
                // A slice would keep the whole segment in memory.
                head: Bytes::copy_from_slice(&head),
                ..JournalRecord::default()
            })?;
        }
        if unsynced >= STEP_BYTES {
            unsynced = 0;
            journal.sync()?;
        }
    }
    let id = journal.incarnation();
    journal.close()?;
    let mut names = intact.values().map(|(name, _)| files.of(name.as_str()));
    names.try_for_each(|disk| SharedHead::move_to(&disk, id))
}

/// Returns the logs whose heads name `journal`, and that have lost no record in it.
fn intact_logs<'a, D: Disk>(
    files: &Listing<D>,
    logs: &'a [LogName],
    journal: &DamagedJournal<impl Disk>,
) -> Result<Intact<'a>, JournalError> {
    let ends_log = |at, envelope: Envelope, _| envelope.is_newest && at > journal.last_missing();
    let mut intact = Intact::new();
    for (id, stream) in sort_by_stream(journal.records(), logs, ends_log)? {
        let disk = files.of(stream.name.as_str());
        if !is_complete(&stream) || list(&disk)?.iter().all(|file| file != HEAD) {
            continue;
        }
        let named = match SharedHead::stream(&disk, journal.incarnation()) {
            Err(JournalError::Corrupt { .. }) => None,
            named => named?,
        };
        if named == Some(id) {
            intact.insert(id, (stream.name, stream.first));
        }
    }
    Ok(intact)
}

/// Returns `true` if the last record is known to be the last, and none before it is missing.
fn is_complete(stream: &Sorted<'_, bool>) -> bool {
    let Some((last, ends_log)) = stream.records.last_key_value() else {
        return false;
    };
    *ends_log && stream.first.plus(stream.records.len() as u64) == last.next()
}
