//! Directory of the logs of a host: opening, repair and removal.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use quorate_core::{Durability, Incarnation, Mark, Rng};
use quorate_journal::{
    Disk, Identity, Journal, JournalConfig, JournalError, Keep, Rereading, RunRecord, SharedHead,
    StreamId,
};

use super::disk::Listing;
use super::envelope::Envelope;
use super::journal::Needed;
use super::{LogDisk, LogName, SharedJournal, salvage};
use crate::repair::{Records, repair_with};
use crate::store::SharedRecords;
use crate::{Environment, RecoveryError, Settings, Store};

/// Owner of the files of the shared journal. No log has this name.
pub(super) const SHARED: &str = "_shared";
/// File of a log that is being removed or imported. While it exists, the others count for nothing.
pub(super) const GONE: &str = "gone";
/// First file of a log.
pub(super) const HEAD: &str = "head";
/// Largest segment of the shared journal, in bytes. A whole one is read to copy the records in it.
const SEGMENT_BYTES_MAX: u64 = 16 << 20;

/// Directory of the logs of a host. Clones are handles to the same one.
///
/// Its methods block on the disk. The driver makes one call at a time for each log, and none that
/// concerns a log while that runs or has records that are not [durable](SharedJournal::is_durable).
#[derive(Clone, Debug)]
pub struct LogDirectory<D> {
    pub(super) files: Listing<D>,
    /// Disk id of the shared journal.
    pub(super) journal_id: Incarnation,
    table: Arc<Mutex<SharedJournal>>,
}

/// Result of [`LogDirectory::open`].
#[non_exhaustive]
pub struct OpenedLogs<D: Disk> {
    /// The directory.
    pub directory: LogDirectory<D>,
    /// The shared journal. It takes only the records that [`LogDirectory::journal`] returns.
    pub journal: Journal<LogDisk<D>>,
}

impl<D: Disk> LogDirectory<D> {
    /// Opens or creates the shared journal and reads it. `settings` are those of the host.
    ///
    /// A damaged journal is set aside, and the logs that the damage cannot have hit keep their records. The others
    /// need a [repair](Self::repair). If there are any, this needs `settings.repairs`, and another voter for each.
    ///
    /// # Errors
    /// [`JournalError`].
    pub fn open(
        disk: D,
        settings: &Settings,
        environment: Environment,
    ) -> Result<OpenedLogs<D>, JournalError> {
        let files = Listing::new(disk).map_err(failed("list", "the directory of the logs"))?;
        let (shared, config) = (files.of(SHARED), journal_config(settings.journal));
        let identity = identity(settings, environment);
        let logs = logs_in(&files)?;
        let open = || Journal::open(shared.clone(), identity, config).map_err(with_owner);
        let (mut journal, mut found) = match open() {
            Err(error @ JournalError::Corrupt { .. }) => {
                salvage::permit(&files, &logs, settings.repairs, error)?;
                quorate_journal::repair(&shared, identity, config, Keep::Nothing)?;
                open()?
            }
            opened => opened?,
        };
        let owner = (settings.cluster, settings.id, found.incarnation);
        let mut run = RunRecord::begin(shared.clone(), owner, Durability::Fsync, None)?;
        if run.is_repaired() {
            salvage::copy_intact_logs(&files, &logs, journal)?;
            (journal, found) = open()?;
        }
        // The logs are readmitted one by one. A later repair must not take this one for interrupted.
        run.readmit()?;
        journal.allow_large_records();
        journal.reserve_for_compaction();
        let records = found.records().located();
        let table = SharedJournal::load(records, found.last, &logs, config.segment_bytes)?;
        let directory = Self {
            files,
            journal_id: found.incarnation,
            table: Arc::new(Mutex::new(table)),
        };
        directory.remove_leftovers()?;
        Ok(OpenedLogs { directory, journal })
    }

    /// Returns the names of the logs that are here, sorted. One whose first opening was cut off before it
    /// had recorded its founders is not.
    ///
    /// # Errors
    /// [`JournalError`] if the disk failed.
    pub fn logs(&self) -> Result<Vec<LogName>, JournalError> {
        let mut logs = Vec::new();
        for name in self.files.owners().iter().filter_map(|it| it.parse().ok()) {
            if self.has(&name)? {
                logs.push(name);
            }
        }
        Ok(logs)
    }

    /// Returns `true` if [`Self::logs`] includes this one.
    ///
    /// # Errors
    /// As there.
    pub fn has(&self, name: &LogName) -> Result<bool, JournalError> {
        let files = list(&self.disk(name))?;
        // Nothing says whether a head alone was to found or to join, and it has promised nothing.
        let is_begun =
            finished(&files).any(|file| file != HEAD) || self.journal().has_records(name);
        Ok(is_log(&files) && is_begun)
    }

    /// Returns the files of a log.
    pub fn disk(&self, name: &LogName) -> LogDisk<D> {
        self.files.of(name.as_str())
    }

    /// Returns the files of the shared journal.
    pub fn journal_disk(&self) -> LogDisk<D> {
        self.files.of(SHARED)
    }

    /// Locks the table of the shared journal. Other methods lock it, too.
    pub fn journal(&self) -> MutexGuard<'_, SharedJournal> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Opens or creates a log, as [`Store::open`] does with a directory of its own.
    ///
    /// The host may have had this log before, and removed it. So an empty one always counts as a lost
    /// disk ([`Settings::repairs`]). `buffered` is stored as `fsync`, because the sync is shared.
    ///
    /// `wrap` gives the files the type with which the driver runs all its members.
    ///
    /// # Errors
    /// [`RecoveryError`].
    pub fn open_log<W: Disk>(
        &self,
        name: &LogName,
        settings: &Settings,
        environment: Environment,
        wrap: impl FnOnce(LogDisk<D>) -> W,
    ) -> Result<Store<W>, RecoveryError> {
        self.finish_removal(name)?;
        let (disk, settings) = (self.disk(name), log_settings(settings));
        let opened = Store::open_with(
            wrap(disk.clone()),
            &settings,
            environment,
            |store, identity| {
                let SharedHead {
                    incarnation,
                    life,
                    stream,
                    ..
                } = SharedHead::open(&disk, identity, self.journal_id)?;
                let records = self.read(stream)?;
                store.shared = Some(SharedRecords {
                    stream,
                    records,
                    former: None,
                });
                Ok((incarnation, life))
            },
        );
        // An operator may put a file back before the next attempt.
        let mut store = opened.inspect_err(|_| disk.forget())?;
        if let (Some(files), Some(shared)) = (&store.files, &mut store.shared)
            && files.run.has_surviving_records()
            && let Some(former) = SharedHead::former_stream(&disk, self.journal_id)?
        {
            shared.former = match self.read(former) {
                Err(JournalError::Corrupt { .. }) => None,
                records => Some(records?).filter(|records| !records.is_empty()),
            };
        }
        Ok(store)
    }

    /// Repairs a log, as [`repair`](crate::repair) does with a directory of its own. The records that
    /// it gives up stay until [`SharedJournal::forget`].
    ///
    /// # Errors
    /// As there.
    pub fn repair(
        &self,
        name: &LogName,
        settings: &Settings,
        environment: Environment,
        keep: Keep,
    ) -> Result<usize, JournalError> {
        let disk = self.disk(name);
        disk.forget();
        let check = |stream| self.read(stream).map(drop);
        let set_aside =
            |identity, keep| SharedHead::repair(&disk, (identity, self.journal_id), keep, &check);
        let settings = (&log_settings(settings), environment);
        repair_with(&disk, settings, keep, (Records::Shared, &set_aside))
    }

    /// Returns the undamaged records of the first segment that has any from `mark` on, for [`SharedJournal::copy`].
    ///
    /// # Errors
    /// [`JournalError`] if the disk failed.
    pub fn read_segment(&self, mark: Mark) -> Result<Vec<(Mark, Bytes)>, JournalError> {
        for records in Rereading::new(self.journal_disk())? {
            let records = records?;
            if records.last().is_some_and(|(last, _)| *last >= mark) {
                return Ok(records);
            }
        }
        Ok(Vec::new())
    }

    /// Returns the durable records of a log, which may run. It changes nothing.
    ///
    /// # Errors
    /// [`JournalError`] if a record is damaged or was just given up, or the disk failed.
    pub fn records(&self, name: &LogName) -> Result<Vec<(Mark, Bytes)>, JournalError> {
        let lost = || JournalError::Config("the journal that held its records is lost".to_owned());
        let stream = SharedHead::stream(&self.disk(name), self.journal_id)?.ok_or_else(lost)?;
        let durable = self.journal().durable(stream);
        self.read_these(stream, durable)
    }

    /// Returns the records that a stream needs. One that is copied meanwhile is found in a later segment.
    pub(super) fn read(&self, stream: StreamId) -> Result<Vec<(Mark, Bytes)>, JournalError> {
        let needed = self.journal().needed(stream);
        self.read_these(stream, needed)
    }

    fn read_these(
        &self,
        stream: StreamId,
        needed: Option<Needed>,
    ) -> Result<Vec<(Mark, Bytes)>, JournalError> {
        let Some(Needed { marks, locations }) = needed else {
            return Ok(Vec::new());
        };
        let own = |payload: &Bytes| {
            let (_, envelope, payload) = Envelope::open(payload)?;
            (envelope.stream == stream && marks.contains(&envelope.mark))
                .then_some((envelope.mark, payload))
        };
        let (mut found, mut segments) = (BTreeMap::new(), Rereading::new(self.journal_disk())?);
        segments.read_at(&locations, |payload| found.extend(own(&payload)))?;
        loop {
            if marks.start().plus(found.len() as u64) > *marks.end() {
                return Ok(found.into_iter().collect());
            }
            let Some(records) = segments.next().transpose()? else {
                break;
            };
            for (mark, payload) in records.iter().filter_map(|(_, payload)| own(payload)) {
                // A slice would keep the whole segment in memory.
                found.insert(mark, Bytes::copy_from_slice(&payload));
            }
        }
        Err(JournalError::Corrupt {
            file: "the shared journal".to_owned(),
            offset: 0,
            mark: None,
            why: "a record of this log is damaged".to_owned(),
        })
    }
}

/// Gives a damaged file of the shared journal the name that it has in the directory.
fn with_owner(mut error: JournalError) -> JournalError {
    if let JournalError::Corrupt { file, .. } = &mut error {
        *file = format!("{SHARED}.{file}");
    }
    error
}

fn journal_config(config: JournalConfig) -> JournalConfig {
    let segment_bytes = config.segment_bytes.min(SEGMENT_BYTES_MAX);
    JournalConfig {
        durability: Durability::Fsync,
        segment_bytes,
        record_bytes_max: config.record_bytes_max.min(segment_bytes / 2),
        reserve_bytes: config.reserve_bytes.min(segment_bytes / 4),
    }
}

fn log_settings(settings: &Settings) -> Settings {
    let mut settings = *settings;
    settings.listens &= settings.repairs;
    settings.rests_after = Some(Settings::REST_AFTER);
    (settings.repairs, settings.may_create) = (true, true);
    settings.journal.durability = Durability::Fsync;
    settings
}

pub(super) fn identity(settings: &Settings, environment: Environment) -> Identity {
    Identity {
        cluster: settings.cluster,
        member: settings.id,
        fresh: Some(Incarnation(Rng::new(environment.seed).next())),
        unix_micros: environment.unix_micros,
    }
}

/// Returns the names of the logs whose records count.
pub(super) fn logs_in<D: Disk>(files: &Listing<D>) -> Result<Vec<LogName>, JournalError> {
    let mut logs = Vec::new();
    for owner in files.owners() {
        if let Ok(name) = owner.parse()
            && is_log(&list(&files.of(&owner))?)
        {
            logs.push(name);
        }
    }
    Ok(logs)
}

fn is_log(files: &[String]) -> bool {
    finished(files).next().is_some() && files.iter().all(|file| file != GONE)
}

pub(super) fn finished(files: &[String]) -> impl Iterator<Item = &String> {
    files
        .iter()
        .filter(|file| file.strip_suffix(".tmp").is_none())
}

pub(super) fn list<D: Disk>(disk: &D) -> Result<Vec<String>, JournalError> {
    disk.list().map_err(failed("list", "the directory"))
}

pub(super) fn sync<D: Disk>(disk: &D) -> Result<(), JournalError> {
    disk.sync_dir().map_err(failed("sync", "the directory"))
}

pub(super) fn failed(action: &'static str, file: &str) -> impl FnOnce(io::Error) -> JournalError {
    move |source| JournalError::Io {
        action,
        file: file.to_owned(),
        source: source.into(),
    }
}
