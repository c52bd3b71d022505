//! Backups of logs.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, Weak};

use bytes::Bytes;
use quorate_core::{MalformedSnapshot, Position, ReadLevel, SnapshotSource, StateMachine};
use quorate_engine::Restore;
use quorate_node::embedded::files::{BackupFile, load_catalog};
use quorate_node::embedded::folders;
use quorate_node::embedded::folders::Folders;
use quorate_node::embedded::pieces::Pieces;
use quorate_node::embedded::program::Program;
use quorate_node::runtime::background::in_task;
use quorate_node::runtime::lock;
use quorate_node::runtime::system::random;
use quorate_node::runtime::tasks::spawn_blocking_future;
use quorate_node::{HistoryId, StartError, StoppedLogs, StoppedMember};
use quorate_placement::{Catalog, CopyId, Log, LogId};
use quorate_switch::{SwitchableConfig, SwitchableLog};
use tokio::sync::mpsc;

use super::factory::not_loaded;
use super::machine::Chunks;
use super::typed::Typed;
use super::{Cluster, ClusterError, DiskMachine, LogContext, Pending};
use crate::ClientError;
use crate::remote::download::Download;

/// Description of a [backup](Cluster::backup), from [`Cluster::describe_backup`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct BackupInfo {
    /// Name of the log. `None` in the backups of older releases, and in those of a machine alone.
    pub log: Option<String>,
    /// Kind of its state machine.
    pub kind: String,
    /// Last log index in the state.
    pub position: Position,
}

impl Cluster {
    /// Writes the state of a log to a file on this host, and returns the last log index in it.
    ///
    /// It needs no quorum of the catalog. [`ReadLevel::Linearizable`] includes every acknowledged
    /// write. For a log without a quorum of its own, use [`Self::backup_stopped`]. The state is streamed
    /// from the nearest copy, however long that takes.
    ///
    /// # Errors
    /// [`ClusterError`]. A former file at `path` is replaced only by a complete one, also if this
    /// call is cancelled, or another one writes to the same path.
    ///
    /// # Cancel safety
    /// Safe to cancel: `path` then has the former file, or the complete new one.
    pub async fn backup(
        &self,
        name: &str,
        level: ReadLevel,
        path: impl Into<PathBuf>,
    ) -> Result<Position, ClusterError> {
        self.write_backup(name, level, path.into()).await
    }

    fn write_backup<'a>(
        &'a self,
        name: &'a str,
        level: ReadLevel,
        path: PathBuf,
    ) -> Pending<'a, Position> {
        Box::pin(async move {
            let (id, log) = self.find(name).await?;
            let members = self.members(name, id, Some(self.deadline())).await?;
            // The thread that writes outlives a cancelled call, and must not replace the file of a
            // later call.
            let call = Arc::new(());
            let caller = Arc::downgrade(&call);
            let label = name.to_owned();
            // A copy has one export at a time, which a paused caller must not keep.
            let written = in_task(async move {
                for _ in 0..Download::ATTEMPTS_MAX {
                    let download = members.download(level.into()).await?;
                    let head = BackupFile {
                        kind: log.kind.clone(),
                        position: download.position,
                        has_lengths: download.has_lengths,
                        log: Some(label.clone()),
                    };
                    match write(download, head, &path, caller.clone()).await {
                        Err(ClusterError::Log(ClientError::TimedOut)) => {}
                        written => return written,
                    }
                }
                Err(ClientError::TimedOut.into())
            });
            written.await.map_err(|_| ClusterError::Stopped)?
        })
    }

    /// Writes a [backup](Self::backup) from the directory of a host that does not run, for a log
    /// that has lost its quorum for good. It needs no other host, changes nothing in `dir`, and
    /// blocks on the disk.
    ///
    /// The state has all entries of that copy, committed or not. It may lack acknowledged writes,
    /// so prefer the copy with the greatest [`recency`](StoppedMember::recency). `empty` is that of
    /// the log's kind of machine.
    ///
    /// # Errors
    /// [`ClusterError::NotFound`] if the stored catalog lacks the name, [`ClusterError::Refused`] if
    /// the host has no copy or a [damaged](Self::backup_damaged) one, or another [`ClusterError`] if
    /// a file cannot be used or a command panics. No backup is written then.
    pub fn backup_stopped<S: StateMachine>(
        dir: &Path,
        name: &str,
        empty: impl FnOnce() -> S,
        path: impl Into<PathBuf>,
    ) -> Result<StoppedMember<S>, ClusterError> {
        Self::backup_damaged(dir, name, Position::ZERO, empty, path)
    }

    /// Does the same for a copy that is damaged behind the log index `last_sound`, which the error
    /// of [`Self::backup_stopped`] names. **The backup lacks the later writes.**
    ///
    /// # Errors
    /// As [`Self::backup_stopped`]. It is refused if the copy is damaged behind another index.
    pub fn backup_damaged<S: StateMachine>(
        dir: &Path,
        name: &str,
        last_sound: Position,
        empty: impl FnOnce() -> S,
        path: impl Into<PathBuf>,
    ) -> Result<StoppedMember<S>, ClusterError> {
        let spare = Arc::new(Mutex::new(Some(empty())));
        let load = restorer(Arc::clone(&spare));
        let empty = || lock(&spare).take().expect("it is taken only here");
        Self::write_stopped(dir, name, last_sound, empty, &load, path.into())
    }

    /// Does what [`Self::backup_stopped`] does, for a machine on disk. It builds the state in a
    /// temporary folder beside `path`, so the machine in the result has lost its files.
    ///
    /// # Errors
    /// As [`Self::backup_stopped`].
    pub fn backup_stopped_on_disk<S: DiskMachine>(
        dir: &Path,
        name: &str,
        path: impl Into<PathBuf>,
    ) -> Result<StoppedMember<S>, ClusterError> {
        Self::backup_damaged_on_disk(dir, name, Position::ZERO, path)
    }

    /// Does what [`Self::backup_damaged`] does, for a machine on disk.
    ///
    /// # Errors
    /// As [`Self::backup_damaged`].
    pub fn backup_damaged_on_disk<S: DiskMachine>(
        dir: &Path,
        name: &str,
        last_sound: Position,
        path: impl Into<PathBuf>,
    ) -> Result<StoppedMember<S>, ClusterError> {
        let path = path.into();
        let root = path.with_extension(format!("{:x}.tmp", random()));
        let write = || {
            let failed = |source| ClusterError::Backup {
                path: path.clone(),
                source,
            };
            let log = LogContext::new(name);
            let folders = Folders::new(root.clone());
            let for_empty = folders.create().map_err(failed)?;
            let for_loaded = folders.create().map_err(failed)?;
            let empty = S::open(&log, &for_empty.path).map_err(failed)?;
            let load = move |chunks: Chunks<'_>| {
                S::load(&log, &for_loaded.path, chunks).map_err(|error| not_loaded(&log, &error))
            };
            Self::write_stopped(dir, name, last_sound, || empty, &load, path.clone())
        };
        let written = write();
        folders::remove(&root);
        written
    }

    /// Checks a [backup](Self::backup), and says of which log it is. It blocks on the disk.
    ///
    /// # Errors
    /// Those of the file system, and `InvalidData` for a damaged file.
    pub fn describe_backup(path: &Path) -> io::Result<BackupInfo> {
        let (head, _) = BackupFile::read(path)?;
        Ok(BackupInfo {
            log: head.log,
            kind: head.kind,
            position: head.position,
        })
    }

    /// Passes the chunks of the snapshot in a [backup](Self::backup) to `read`, for example to convert
    /// it to another format. It blocks on the disk.
    ///
    /// # Errors
    /// Those of `read` and of the file system, and `InvalidData` for a damaged file or another `kind`.
    pub fn read_backup<T>(
        path: &Path,
        kind: &str,
        read: impl FnOnce(&mut dyn Iterator<Item = Bytes>) -> io::Result<T>,
    ) -> io::Result<T> {
        BackupFile::read_chunks(path, kind, read).map(|(_, read)| read)
    }

    /// Writes a backup with the state of `machine`, from which [`Self::restore`] can create a log of
    /// this `kind`. It blocks on the disk.
    ///
    /// That log counts its indexes from zero. If the state holds ids that were made from log indexes,
    /// use [`Self::backup_machine_at`].
    ///
    /// # Errors
    /// [`ClusterError`]. A former file at `path` is replaced only by a complete one.
    pub fn backup_machine<S: StateMachine>(
        machine: &S,
        kind: &str,
        path: impl Into<PathBuf>,
    ) -> Result<(), ClusterError> {
        Self::backup_machine_at(machine, kind, Position::ZERO, path)
    }

    /// Does the same for a state that has the commands up to this log index, such as an edited
    /// backup. A restored log continues far behind that index.
    ///
    /// # Errors
    /// As [`Self::backup_machine`].
    pub fn backup_machine_at<S: StateMachine>(
        machine: &S,
        kind: &str,
        position: Position,
        path: impl Into<PathBuf>,
    ) -> Result<(), ClusterError> {
        write_machine(machine, &head_of::<S>(kind, position), path.into())
    }

    fn write_stopped<S: StateMachine>(
        dir: &Path,
        name: &str,
        last_sound: Position,
        empty: impl FnOnce() -> S,
        load: &Restore<S>,
        path: PathBuf,
    ) -> Result<StoppedMember<S>, ClusterError> {
        let refused = |why| ClusterError::Refused(format!("{} has {why}", dir.display()));
        let (_, catalog) =
            load_catalog::<Catalog>(dir).ok_or_else(|| refused("no readable catalog"))?;
        let (id, log) = catalog
            .find(name)
            .ok_or_else(|| ClusterError::NotFound(name.to_owned()))?;
        let read = |logs| read_copy(&logs, id, log, empty, load);
        let member = StoppedLogs::open(dir)?.map_or(Ok(None), read)?;
        let member = member.ok_or_else(|| refused("no copy of this log: use another host"))?;
        check_sound(&member, last_sound, "`Cluster::backup_damaged`")
            .map_err(ClusterError::Refused)?;
        let mut head = head_of::<S>(&log.kind, member.position);
        head.log = Some(name.to_owned());
        write_machine(member.state.machine(), &head, path)?;
        Ok(member)
    }
}

/// Reads the copy of a log on a stopped host. `None` if that has none of the log's history.
pub(super) fn read_copy<S: StateMachine>(
    logs: &StoppedLogs,
    id: LogId,
    log: &Log,
    empty: impl FnOnce() -> S,
    load: &Restore<S>,
) -> Result<Option<StoppedMember<S>>, StartError> {
    let Some(history) = log.history.map(HistoryId::new) else {
        return Ok(None);
    };
    let copy = Typed::name(CopyId::new(id, log.birth));
    let config = SwitchableConfig::for_reading(log.opening_policy(), &log.founders);
    let member = logs.read_with::<SwitchableLog, S>(&copy, config, empty, load)?;
    let Some(mut member) = member.filter(|member| member.history.id() == Some(history)) else {
        return Ok(None);
    };
    if member.position < member.last.0 {
        let missing = member.position.next();
        let gap = format!("entry {missing} is missing, so the later entries are left out");
        member.damage.get_or_insert(gap);
    }
    Ok(Some(member))
}

/// Fails if a copy is damaged, unless the caller has named the index at which its state ends.
/// `accepting` is the call that takes that index.
pub(super) fn check_sound<S: StateMachine>(
    copy: &StoppedMember<S>,
    last_sound: Position,
    accepting: &str,
) -> Result<(), String> {
    let position = copy.position;
    match &copy.damage {
        Some(damage) if position != last_sound || position == Position::ZERO => Err(format!(
            "the copy is damaged, and may lack writes behind index {position}: {damage}. Use \
             another copy, or give those writes up by naming that index to {accepting}"
        )),
        _ => Ok(()),
    }
}

fn head_of<S: StateMachine>(kind: &str, position: Position) -> BackupFile {
    BackupFile {
        kind: kind.to_owned(),
        position,
        has_lengths: S::NEEDS_ITS_CHUNKS,
        log: None,
    }
}

pub(super) fn write_machine<S: StateMachine>(
    machine: &S,
    backup: &BackupFile,
    path: PathBuf,
) -> Result<(), ClusterError> {
    let mut snapshot = machine.snapshot();
    snapshot.add_hash();
    let pieces = Pieces::new(Box::new(snapshot), backup.has_lengths);
    let mut pieces = pieces.map_err(ClientError::from)?;
    let written = backup.begin(&path).and_then(|mut file| {
        pieces.try_for_each(|piece| file.append(&piece))?;
        file.finish(|| true)
    });
    written.map_err(|source| ClusterError::Backup { path, source })
}

/// Returns a function that lets a machine from a snapshot take over from the `empty` one, as a
/// running copy does.
fn restorer<S: StateMachine>(
    empty: Arc<Mutex<Option<S>>>,
) -> impl Fn(Chunks<'_>) -> Result<S, MalformedSnapshot> {
    move |chunks| {
        let mut machine = S::restore(chunks)?;
        if let Some(empty) = &mut *lock(&empty) {
            machine.on_replace(empty);
        }
        Ok(machine)
    }
}

/// Writes the pieces of a download to a file as they arrive.
pub(super) async fn write(
    mut download: Download,
    backup: BackupFile,
    path: &Path,
    caller: Weak<()>,
) -> Result<Position, ClusterError> {
    let (pieces, mut arrived) = mpsc::channel::<Option<Bytes>>(2);
    let to = path.to_owned();
    let written = spawn_blocking_future(async move {
        let mut file = backup.begin(&to)?;
        // Only `None` is the end. A queue that is closed before it belongs to a call that has failed.
        let cancelled = || io::Error::other("it was cancelled");
        while let Some(piece) = arrived.recv().await.ok_or_else(cancelled)? {
            file.append(&piece)?;
        }
        file.finish(|| caller.strong_count() > 0)
    });
    let fetched = loop {
        match download.next().await {
            Ok(piece) => {
                let is_last = piece.is_none();
                if pieces.send(piece).await.is_err() || is_last {
                    break Ok(download.position);
                }
            }
            Err(error) => break Err(error),
        }
    };
    drop((pieces, download));
    let written = written.await.unwrap_or_else(|panic| Err(panic.into()));
    let position = fetched?;
    let path = path.to_owned();
    written.map_err(|source| ClusterError::Backup { path, source })?;
    Ok(position)
}
