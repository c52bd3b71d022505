//! Backups of logs, and logs that begin from one.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_cluster::{Catalog, CopyId, Log, LogId, LogSpec, Order};
use quorate_core::{
    NodeId, Position, Protocol, ReadLevel, Restored, SnapshotSource, StateMachine,
    TypedStateMachine,
};
use quorate_paxos::{Paxos, PaxosConfig};
use quorate_primary_backup::{PrimaryBackup, PrimaryBackupConfig};
use quorate_raft::{Raft, RaftConfig};
use tokio::task::spawn_blocking;

use super::files::{BackupFile, load_catalog};
use super::program::Program;
use super::typed::Typed;
use super::{Cluster, ClusterError};
use crate::log::backup::whole_snapshot;
use crate::remote::client::decode_state;
use crate::remote::route::CLUSTER;
use crate::runtime::system::random;
use crate::{
    Client, ClientError, HistoryId, Queryable, StartError, StoppedLogs, StoppedMember,
    create_from_state,
};

/// Folder in which the first copy of a restored log is made.
const RESTORING: &str = "restoring";

/// Deletes what an earlier process has left of its restores. Blocks.
pub(super) fn clear(dir: &Path) {
    // It is mostly absent, and otherwise only takes space.
    let _ = fs::remove_dir_all(dir.join(RESTORING));
}

impl Cluster {
    /// Writes the state of a log to a file on this host, and returns the last log index in it.
    ///
    /// It needs no quorum of the catalog. [`ReadLevel::Linearizable`] includes every acknowledged
    /// write. For a log without a quorum of its own, use [`Self::backup_stopped`]. A state above
    /// 128 MiB has to be backed up on a host that has a copy.
    ///
    /// # Errors
    /// [`ClusterError`]. A former file at `path` is replaced only by a complete one, also if this
    /// call is cancelled, or another one writes to the same path.
    pub async fn backup(
        &self,
        name: &str,
        level: ReadLevel,
        path: impl Into<PathBuf>,
    ) -> Result<Position, ClusterError> {
        let ((id, log), path) = (self.find(name).await?, path.into());
        let members = self.members(name, id, Some(self.deadline())).await?;
        let copy = members.state_bytes(level.into()).await?;
        let backup = BackupFile {
            kind: log.kind.clone(),
            position: copy.position,
            state: copy.reply,
        };
        // The thread outlives a cancelled call, and must not replace the file of a later call.
        let call = Arc::new(());
        let caller = Arc::downgrade(&call);
        off_thread(move || {
            backup
                .write(&path, || caller.strong_count() > 0)
                .map_err(|source| ClusterError::Backup { path, source })
        })
        .await?;
        Ok(copy.position)
    }

    /// Writes a [backup](Self::backup) from the directory of a host that does not run, for a log
    /// that has lost its quorum for good. It needs no other host, changes nothing in `dir`, and
    /// blocks on the disk.
    ///
    /// The state has all entries of that copy, committed or not. It may lack acknowledged writes,
    /// so prefer the copy with the latest [`last`](StoppedMember::last) epoch and index, and without
    /// [`damage`](StoppedMember::damage). `empty` is that of the log's kind of machine.
    ///
    /// # Errors
    /// [`ClusterError::NotFound`] if the stored catalog lacks the name, [`ClusterError::Refused`] if
    /// the host has no copy, or another [`ClusterError`] if a file cannot be used or a command
    /// panics. No backup is written then.
    pub fn backup_stopped<S: TypedStateMachine>(
        dir: &Path,
        name: &str,
        empty: impl FnOnce() -> S,
        path: impl Into<PathBuf>,
    ) -> Result<StoppedMember<S>, ClusterError> {
        let refused = |why| ClusterError::Refused(format!("{} has {why}", dir.display()));
        let (_, catalog) =
            load_catalog::<Catalog>(dir).ok_or_else(|| refused("no readable catalog"))?;
        let (id, log) = catalog
            .find(name)
            .ok_or_else(|| ClusterError::NotFound(name.to_owned()))?;
        let (copy, voters) = (&Typed::name(CopyId::new(id, log.birth)), &log.founders);
        let read = |logs: StoppedLogs| match log.policy.protocol {
            Protocol::Raft => logs.read::<Raft, S>(copy, RaftConfig::for_voters(voters), empty),
            Protocol::Paxos => logs.read::<Paxos, S>(copy, PaxosConfig::for_voters(voters), empty),
            Protocol::PrimaryBackup => {
                logs.read::<PrimaryBackup, S>(copy, PrimaryBackupConfig::for_voters(voters), empty)
            }
        };
        let logs = StoppedLogs::open(dir)?.filter(|_| log.history.is_some());
        let member = logs.map_or(Ok(None), read)?;
        let is_of_log = |it: &StoppedMember<S>| it.history.id().map(HistoryId::get) == log.history;
        let mut member = member
            .filter(is_of_log)
            .ok_or_else(|| refused("no copy of this log: use another host"))?;
        if member.position < member.last.0 {
            let missing = member.position.next();
            let gap = format!("entry {missing} is missing, so the later entries are left out");
            member.damage.get_or_insert(gap);
        }
        if let Some(damage) = &member.damage {
            tracing::warn!(log = ?name, "the backup may be incomplete: {damage}");
        }
        let (mut snapshot, path) = (StateMachine::snapshot(member.state.machine()), path.into());
        snapshot.prepare().map_err(ClientError::from)?;
        let backup = BackupFile {
            kind: log.kind.clone(),
            position: member.position,
            state: whole_snapshot(snapshot),
        };
        backup
            .write(&path, || true)
            .map_err(|source| ClusterError::Backup { path, source })?;
        Ok(member)
    }

    /// Creates a log that begins with the state in a [backup](Self::backup), also one of another
    /// cluster or policy. It has a new history, and no sessions.
    ///
    /// Returns once the log has all its copies and serves, however long that takes. If this host
    /// ends before it has its own copy, or is silent for
    /// [`replace_after`](crate::ClusterConfig::replace_after) before the log serves, the log is
    /// dropped, and the name is free again.
    ///
    /// # Errors
    /// [`ClusterError::Refused`] if the name is taken, the policy is `memory`, this host is
    /// drained, or the log was dropped. Otherwise as [`Self::create`], or [`ClusterError::Backup`].
    pub async fn restore<S: Queryable>(
        &self,
        name: &str,
        spec: LogSpec,
        path: impl Into<PathBuf>,
    ) -> Result<Client<S>, ClusterError> {
        self.restore_as(name, None, spec, path.into()).await
    }

    /// [Restores](Self::restore) a backup in place of the log that has this name now, if one has.
    /// **All that was written to that log since the backup is lost.**
    ///
    /// The former log needs no quorum. If it has one, it serves until the new copies are live. One
    /// entry of the catalog then drops it and gives the new log its name, so no [`Self::create`]
    /// finds the name free. Clients of the former log fail with [`ClientError::Gone`] from then on.
    ///
    /// Until then, the new log is called `NAME (restoring)`. Drop that to cancel the restore, which
    /// goes on if only this call is cancelled. A restore that fails leaves the former log as it is.
    ///
    /// # Errors
    /// [`ClusterError::Refused`] if the log has another kind, if it is dropped meanwhile or is
    /// being replaced already, or if some host may run an older program. It is also refused while
    /// a majority of the log's hosts is silent and not drained, because those may still take
    /// writes. Otherwise as [`Self::restore`] and [`Self::drop`].
    pub async fn restore_replacing<S: Queryable>(
        &self,
        name: &str,
        spec: LogSpec,
        path: impl Into<PathBuf>,
    ) -> Result<Client<S>, ClusterError> {
        let Some((former, log)) = self.look_up(name, self.deadline()).await? else {
            return self.restore(name, spec, path).await;
        };
        self.check_kind::<S>(&log)?;
        self.until_upgraded().await?;
        self.check_replaceable(&log)
            .await
            .map_err(ClusterError::Refused)?;
        let name = Log::name_of_replacement(name);
        let client = self
            .restore_as(&name, Some(former), spec, path.into())
            .await?;
        self.until_drops_are_known().await?;
        // Hosts that were cut off at the last moment were not silent yet for the planner.
        match self.check_replaceable(&log).await {
            Ok(()) => Ok(client),
            Err(why) => Err(ClusterError::TimedOut(format!(
                "the log is replaced, but {why}"
            ))),
        }
    }

    async fn check_replaceable(&self, log: &Log) -> Result<(), String> {
        let hosts = self.health().await.hosts;
        let is_heard = |id| hosts.iter().any(|host| host.id == id && host.is_heard);
        self.catalog().check_replaceable(log, is_heard)
    }

    /// Restores a log that has this name until it replaces the `former` one.
    async fn restore_as<S: Queryable>(
        &self,
        name: &str,
        former: Option<LogId>,
        spec: LogSpec,
        path: PathBuf,
    ) -> Result<Client<S>, ClusterError> {
        let this = self.clone();
        let own = name.to_owned();
        // In a task of its own, so that a caller that gives up leaves nothing half done.
        let imported = tokio::spawn(async move {
            let dir = this.0.host.dir().join(RESTORING).join(random().to_string());
            let imported = this.import::<S>(own, former, spec, path, &dir).await;
            let _ = spawn_blocking(move || fs::remove_dir_all(dir)).await;
            imported
        });
        let id = imported.await.map_err(|_| ClusterError::Stopped)??;
        match self.once_it_serves(name, id, None).await {
            Err(ClusterError::NotFound(_)) => Err(ClusterError::Refused(format!(
                "log {name:?} was dropped during its restore, by an order or because its hosts \
                 have failed: look at the health, and restore it again"
            ))),
            outcome => outcome,
        }
    }

    /// Makes the files of a founder in `dir`, creates the log, and gives this host those files.
    async fn import<S: Queryable>(
        &self,
        name: String,
        former: Option<LogId>,
        spec: LogSpec,
        path: PathBuf,
        dir: &Path,
    ) -> Result<LogId, ClusterError> {
        let kind = self.kind_of::<S>()?;
        let (own, protocol) = (self.id(), spec.policy().protocol);
        let (to, wanted) = (dir.to_owned(), kind.clone());
        off_thread(move || {
            let state = read::<S>(&path, &wanted);
            let state = state.map_err(|source| ClusterError::Backup { path, source })?;
            Ok(make_founder(&to, own, protocol, state)?)
        })
        .await?;
        // The keeper drops a restored log that has neither files nor an import under way.
        let entry = name.clone();
        if !self
            .ask(|driver| driver.local.imports.insert(entry))
            .await?
        {
            return Err(ClusterError::Refused(format!(
                "log {name:?} is being restored"
            )));
        }
        let create = match former {
            Some(former) => Order::CreateReplacement {
                former,
                spec,
                restorer: own,
            },
            None => Order::Create {
                name: name.clone(),
                kind,
                spec,
                restorer: Some(own),
            },
        };
        let imported = async {
            let id = CopyId::new(LogId::new(self.order(vec![create]).await?), 0);
            self.0.host.import(&Typed::name(id), dir).await?;
            Ok::<_, ClusterError>(id)
        };
        let imported = imported.await;
        let stored = imported.as_ref().ok().copied();
        let ended = self.ask(move |driver| {
            driver.local.imports.remove(&name);
            if let Some(id) = stored {
                driver.local.copies.entry(id).or_default().is_stored = true;
            }
        });
        ended.await?;
        Ok(imported?.log)
    }
}

async fn off_thread(
    work: impl FnOnce() -> Result<(), ClusterError> + Send + 'static,
) -> Result<(), ClusterError> {
    let done = spawn_blocking(work).await;
    done.map_err(|error| StartError::Panicked(error.to_string()))?
}

fn read<S: TypedStateMachine>(path: &Path, kind: &str) -> io::Result<(Position, Restored<S>)> {
    let invalid = |why| io::Error::new(ErrorKind::InvalidData, why);
    let backup = BackupFile::read(path)?;
    if backup.kind != kind {
        return Err(invalid(format!(
            "it is of a {:?}, not of a {kind:?}",
            backup.kind
        )));
    }
    let state = decode_state(backup.state);
    let state = state.ok_or_else(|| invalid("this program cannot decode its state".to_owned()))?;
    Ok((backup.position, Restored::empty(state)))
}

fn make_founder<S: TypedStateMachine>(
    dir: &Path,
    id: NodeId,
    protocol: Protocol,
    state: (Position, Restored<S>),
) -> Result<(), StartError> {
    let (member, voters) = ((CLUSTER, id), &[id]);
    match protocol {
        Protocol::Raft => {
            create_from_state::<Raft, S>(dir, member, &RaftConfig::for_voters(voters), state)
        }
        Protocol::Paxos => {
            create_from_state::<Paxos, S>(dir, member, &PaxosConfig::for_voters(voters), state)
        }
        Protocol::PrimaryBackup => {
            let config = PrimaryBackupConfig::for_voters(voters);
            create_from_state::<PrimaryBackup, S>(dir, member, &config, state)
        }
    }
}
