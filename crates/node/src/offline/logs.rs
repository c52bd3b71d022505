//! Named logs of a host that does not run.

use std::path::{Path, PathBuf};

use bytes::Bytes;
use quorate_core::{Epoch, Position, ReplicatedLog, RestoreError, StateMachine};
use quorate_engine::{LogDisk, LogName, StoppedDirectory, StoredHistory};
use quorate_journal::{FoundersFile, SetAside, inspect_remains};

use super::{Entries, Files, Newest, Restore, StoppedMember, failed, read, restore, set_founders};
use crate::error::StartError;
use crate::host::LOGS;
use crate::runtime::any_disk::AnyDisk;
use crate::runtime::files;

/// Named logs in the directory of a [`Host`](crate::Host) that does not run. Reading them changes nothing there.
///
/// If the shared journal is damaged, each log is read up to the first missing entry behind its snapshot. All of them then
/// report [`StoppedMember::damage`], because a damaged record does not tell whose it was. So does a log that needs a damaged
/// snapshot: it has the state of an older one.
#[derive(Debug)]
pub struct StoppedLogs {
    dir: PathBuf,
    logs: StoppedDirectory<AnyDisk>,
}

impl StoppedLogs {
    /// Reads the shared journal in the directory of a host into memory. Returns `None` if it has never had a named log.
    ///
    /// # Errors
    /// [`StartError`] if the disk failed, or a file has a later version.
    pub fn open(dir: &Path) -> Result<Option<Self>, StartError> {
        let dir = dir.join(LOGS);
        if !files::is_directory(&dir) {
            return Ok(None);
        }
        let logs = StoppedDirectory::open(files::read_directory(&dir))?;
        Ok(Some(Self { dir, logs }))
    }

    /// Returns the names of the logs, sorted.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.logs.names().iter().map(LogName::as_str)
    }

    /// Returns the state of a log after all its entries, committed or not. `None` if the host does not have it.
    ///
    /// # Errors
    /// As [`read_stopped_member`](super::read_stopped_member).
    pub fn read<L: ReplicatedLog<Config: Clone>, S: StateMachine>(
        &self,
        name: &str,
        log: L::Config,
        empty: impl FnOnce() -> S,
    ) -> Result<Option<StoppedMember<S>>, StartError> {
        self.read_with::<L, S>(name, log, empty, &S::restore)
    }

    /// Does the same with another function for the snapshots.
    #[doc(hidden)]
    pub fn read_with<L: ReplicatedLog<Config: Clone>, S: StateMachine>(
        &self,
        name: &str,
        log: L::Config,
        empty: impl FnOnce() -> S,
        load: Restore<'_, S>,
    ) -> Result<Option<StoppedMember<S>>, StartError> {
        let read = |disk| self.read_files::<L, S>(name, &AnyDisk::new(disk), log, empty, load);
        self.disk(name).map(read).transpose()
    }

    /// Does the same for the files of a log that a repair has set aside. `None` if there are none.
    ///
    /// # Errors
    /// As [`Self::read`].
    pub fn read_set_aside<L: ReplicatedLog<Config: Clone>, S: StateMachine>(
        &self,
        name: &str,
        log: L::Config,
        empty: impl FnOnce() -> S,
    ) -> Result<Option<StoppedMember<S>>, StartError> {
        let found = self.disk(name).map_or(Ok(None), SetAside::open);
        let Some(disk) = found.map_err(|error| failed("list", &self.dir, &error))? else {
            return Ok(None);
        };
        let mut member =
            self.read_files::<L, S>(name, &AnyDisk::new(disk), log, empty, &S::restore)?;
        member.is_set_aside = true;
        Ok(Some(member))
    }

    fn disk(&self, name: &str) -> Option<LogDisk<AnyDisk>> {
        self.logs.disk(&name.parse().ok()?)
    }

    fn read_files<L: ReplicatedLog<Config: Clone>, S: StateMachine>(
        &self,
        name: &str,
        disk: &AnyDisk,
        mut log: L::Config,
        empty: impl FnOnce() -> S,
        load: Restore<'_, S>,
    ) -> Result<StoppedMember<S>, StartError> {
        let (head, dir) = (&inspect_remains(disk.clone())?, &self.dir.join(name));
        let (records, damage) = self.logs.records(disk)?;
        let mut gap = None;
        let open_log = |history: &StoredHistory, newest: Newest| {
            let file =
                FoundersFile::open(disk.clone(), head.cluster, head.member, head.incarnation);
            L::member_id(&mut log, head.member);
            set_founders::<L>(file.map(|it| it.founders().cloned()), history, &mut log)?;
            let payload = |payload: &Bytes| Ok(payload.clone());
            let open = |run| restore::<L, _>(dir, log.clone(), run, payload, newest.clone());
            let runs = || records.chunk_by(|one, next| one.0.next() == next.0);
            if damage.is_none() {
                match open(runs().next_back().unwrap_or_default()) {
                    Err(StartError::Restore {
                        source: source @ RestoreError::MissingSnapshot { .. },
                        ..
                    }) => gap = Some(format!("a snapshot is damaged or missing: {source}")),
                    opened => return opened,
                }
            }
            // The log may not need the missing records any more, so each run of records is tried.
            let begin = newest.snapshot.map_or(Position::ZERO, |meta| meta.position);
            let logs = runs().filter_map(|run| open(run).ok());
            let logs = logs.filter(|log| log.status().compacted <= begin);
            let best = logs.max_by_key(|log| reach(&**log, begin));
            best.map_or_else(|| open(&[]), Ok)
        };
        let files = Files {
            dir,
            disk,
            head,
            damage: damage.map(str::to_owned),
        };
        let mut member = read(
            files,
            Box::new(open_log),
            None,
            Box::new(empty),
            load,
            Position(u64::MAX - 1),
        )?;
        member.damage = member.damage.or(gap);
        Ok(member)
    }
}

/// Returns the last entry that follows `begin` without a gap, and its epoch. As in an election, the later epoch counts first.
fn reach(log: &dyn Entries, begin: Position) -> (Epoch, Position) {
    let mut last = (Epoch::default(), begin);
    while let Some((epoch, batch)) = log.held(last.1.next(), u64::MAX) {
        last = (epoch, last.1.plus(batch.len()));
    }
    last
}
