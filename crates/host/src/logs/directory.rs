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
use super::{LogDisk, LogName, SharedJournal};
use crate::history::Record;
use crate::repair::{Records, is_sole_voter, repair_with};
use crate::store::SharedRecords;
use crate::{Environment, RecoveryError, Settings, Store};

/// Owner of the files of the shared journal. No log has this name.
pub(super) const SHARED: &str = "_shared";
/// File of a log that is being removed or imported. While it exists, the others count for nothing.
pub(super) const GONE: &str = "gone";
/// Largest segment of the shared journal, in bytes. A whole one is read to copy the records in it.
const SEGMENT_BYTES_MAX: u64 = 16 << 20;

/// Directory of the logs of a host. Clones are handles to the same one.
///
/// Its methods block on the disk. The driver makes one call at a time for each log, and none that
/// concerns a log while that runs or has records that are not [durable](SharedJournal::is_durable).
#[derive(Clone, Debug)]
pub struct LogDirectory<D> {
    files: Listing<D>,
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
    /// With `settings.repairs`, a damaged journal is set aside, unless a log has no other voter. Each
    /// log then needs a [repair](Self::repair).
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
        let opened = Journal::open(shared.clone(), identity, config).map_err(with_owner);
        let (mut journal, found) = match opened {
            Err(error @ JournalError::Corrupt { .. }) if settings.repairs => {
                refuse_sole_voters(&files, &logs, &error)?;
                tracing::error!(%error, "setting the shared journal aside: each log gets its entries from the other hosts");
                quorate_journal::repair(&shared, identity, config, Keep::Nothing)?;
                Journal::open(shared.clone(), identity, config)?
            }
            opened => opened?,
        };
        // The logs are readmitted one by one. A later repair must not take this one for interrupted.
        let owner = (settings.cluster, settings.id, found.incarnation);
        RunRecord::begin(shared, owner, Durability::Fsync, None)?.readmit()?;
        journal.allow_large_records();
        let records = (found.first.prev(), found.records());
        let table = SharedJournal::load(records, &logs, config.segment_bytes)?;
        let directory = Self {
            files,
            journal_id: found.incarnation,
            table: Arc::new(Mutex::new(table)),
        };
        for name in directory
            .files
            .owners()
            .iter()
            .filter_map(|name| name.parse().ok())
        {
            directory.finish_removal(&name)?;
        }
        Ok(OpenedLogs { directory, journal })
    }

    /// Returns the names of the logs that have files here, sorted.
    ///
    /// # Errors
    /// [`JournalError`] if the disk failed.
    pub fn logs(&self) -> Result<Vec<LogName>, JournalError> {
        logs_in(&self.files)
    }

    /// Returns `true` if [`Self::logs`] includes this one.
    ///
    /// # Errors
    /// As there.
    pub fn has(&self, name: &LogName) -> Result<bool, JournalError> {
        is_log(&self.disk(name))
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

    /// Deletes a log. This works on a full disk. After a crash, the log is whole or gone.
    ///
    /// # Errors
    /// [`JournalError`] if the disk failed.
    pub fn remove(&self, name: &LogName) -> Result<(), JournalError> {
        let disk = self.disk(name);
        let files = list(&disk)?;
        if let Some(any) = files
            .first()
            .filter(|_| !files.iter().any(|file| file == GONE))
        {
            disk.rename(any, GONE).map_err(failed("rename", any))?;
        }
        self.finish_removal(name)
    }

    /// Deletes what is left of a log that has the file [`GONE`].
    pub(super) fn finish_removal(&self, name: &LogName) -> Result<(), JournalError> {
        let disk = self.disk(name);
        let files = list(&disk)?;
        if !files.iter().any(|file| file == GONE) {
            return Ok(());
        }
        // Until this is durable, the log can come back, and needs all that it had.
        sync(&disk)?;
        self.journal().forget(name, None);
        for file in files.iter().filter(|file| *file != GONE) {
            disk.remove(file).map_err(failed("remove", file))?;
        }
        sync(&disk)?;
        disk.remove(GONE).map_err(failed("remove", GONE))?;
        sync(&disk)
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

    /// Returns the records that a stream needs. One that is copied meanwhile is found in a later segment.
    pub(super) fn read(&self, stream: StreamId) -> Result<Vec<(Mark, Bytes)>, JournalError> {
        let needed = self.journal().needed(stream);
        let (first, last) = match needed {
            Needed::Loaded(records) => return Ok(records),
            Needed::OnDisk(first, last) => (first, last),
        };
        let mut found = BTreeMap::new();
        for records in Rereading::new(self.journal_disk())? {
            for (_, payload) in records? {
                if let Some((_, envelope, payload)) = Envelope::open(&payload)
                    && envelope.stream == stream
                    && (first..=last).contains(&envelope.mark)
                {
                    // A slice would keep the whole segment in memory.
                    found.insert(envelope.mark, Bytes::copy_from_slice(&payload));
                }
            }
            if first.plus(found.len() as u64) > last {
                return Ok(found.into_iter().collect());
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
    (settings.listens, settings.rests_after) = (settings.repairs, Some(Settings::REST_AFTER));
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

pub(super) fn logs_in<D: Disk>(files: &Listing<D>) -> Result<Vec<LogName>, JournalError> {
    let mut logs = Vec::new();
    for owner in files.owners() {
        if let Ok(name) = owner.parse()
            && is_log(&files.of(&owner))?
        {
            logs.push(name);
        }
    }
    Ok(logs)
}

fn is_log<D: Disk>(disk: &D) -> Result<bool, JournalError> {
    let files = list(disk)?;
    let is_finished = |file: &String| file.strip_suffix(".tmp").is_none();
    Ok(files.iter().any(is_finished) && files.iter().all(|file| file != GONE))
}

/// Fails if the journal may hold the only copy of a log.
fn refuse_sole_voters<D: Disk>(
    files: &Listing<D>,
    logs: &[LogName],
    damage: &JournalError,
) -> Result<(), JournalError> {
    for name in logs {
        let disk = files.of(name.as_str());
        let record = match Record::open(&disk) {
            Err(JournalError::Corrupt { .. }) => None,
            opened => match opened?.1 {
                // Its first start was cut off.
                None if list(&disk)?.iter().all(|file| file != "founders") => continue,
                record => record,
            },
        };
        if is_sole_voter(&disk, record.as_ref(), Records::Shared)? {
            return Err(JournalError::Config(format!(
                "{damage}. It was not repaired, because this host is the only voter of log {name}: \
                 move the files `{name}.*` and `{SHARED}.*` away, and restore that log from a backup"
            )));
        }
    }
    Ok(())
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
