//! Logs that begin from a backup.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_cluster::{CopyId, Log, LogId, LogSpec, Order};
use quorate_core::{Life, Position, Restored, StateMachine};
use quorate_switch::{SwitchableConfig, SwitchableLog};

use super::kind::{Kind, MachineType};
use super::machine::AnyMachine;
use super::typed::Typed;
use super::{Cluster, ClusterError, Pending};
use crate::embedded::files::{BackupFile, invalid};
use crate::embedded::program::Program;
use crate::remote::hosts::CLUSTER;
use crate::remote::{Members, is_later_state};
use crate::runtime::files;
use crate::runtime::system::random;
use crate::runtime::tasks::{spawn, spawn_blocking};
use crate::{Client, ClusterMachine, StartError, create_from_state};

/// Folder in which the first copy of a restored log is made.
const RESTORING: &str = "restoring";
/// Number of log indexes that a replacing log leaves out. The former log takes writes until the
/// restore ends, and would need 19 hours for these at a million a second.
const SKIPPED: u64 = 1 << 36;

/// Deletes what an earlier process has left of its restores. Blocks.
pub(super) fn clear(dir: &Path) {
    // It is mostly absent, and otherwise only takes space.
    let _ = files::remove_directory(&dir.join(RESTORING));
}

/// Arguments of a restore.
struct Restore {
    name: String,
    machine: MachineType,
    spec: LogSpec,
    path: PathBuf,
    /// The log that it replaces.
    former: Option<LogId>,
    /// Highest index that this log is known to have used.
    used: Option<Position>,
}

impl Restore {
    fn of<S: 'static>(name: &str, spec: LogSpec, path: PathBuf) -> Self {
        Self {
            name: name.to_owned(),
            machine: MachineType::of::<S>(),
            spec,
            path,
            former: None,
            used: None,
        }
    }

    /// Returns the name of the new log until it serves.
    fn first_name(&self) -> String {
        match self.former {
            Some(_) => Log::name_of_replacement(&self.name),
            None => self.name.clone(),
        }
    }
}

impl Cluster {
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
    ///
    /// # Cancel safety
    /// Not safe to cancel: the restore may go on. Look at the health before you repeat the call.
    pub async fn restore<S: ClusterMachine>(
        &self,
        name: &str,
        spec: LogSpec,
        path: impl Into<PathBuf>,
    ) -> Result<Client<S>, ClusterError> {
        self.restore_log(Restore::of::<S>(name, spec, path.into()))
            .await
            .map(Client::of)
    }

    /// [Restores](Self::restore) a backup in place of the log that has this name now, if one has.
    /// **All that was written to that log since the backup is lost.**
    ///
    /// The new log begins far above the indexes of the former, so no id or fence repeats.
    ///
    /// The former log needs no quorum. If it has one, it serves until the new copies are live. One
    /// entry of the catalog then drops it and gives the new log its name, so no [`Self::create`]
    /// finds the name free. Clients of the former log fail with [`Gone`](crate::ClientError::Gone) from then on.
    ///
    /// Until then, the new log is called `NAME (restoring)`. Drop that to cancel the restore, which
    /// goes on if only this call is cancelled. A restore that fails leaves the former log as it is.
    ///
    /// # Errors
    /// [`ClusterError::Refused`] if the log has another kind, if it is dropped meanwhile or is
    /// being replaced already, or if some host may run an older program. It is also refused while
    /// a majority of the log's hosts is silent and not drained, because those may still take
    /// writes. After [`ClusterError::Unknown`], the log may be replaced. Otherwise as [`Self::restore`].
    ///
    /// # Cancel safety
    /// Not safe to cancel: the restore may go on. Look at the health before you repeat the call.
    pub async fn restore_replacing<S: ClusterMachine>(
        &self,
        name: &str,
        spec: LogSpec,
        path: impl Into<PathBuf>,
    ) -> Result<Client<S>, ClusterError> {
        self.replace_log(Restore::of::<S>(name, spec, path.into()))
            .await
            .map(Client::of)
    }

    fn replace_log(&self, mut restore: Restore) -> Pending<'_, Arc<Members>> {
        Box::pin(async move {
            let Some((former, log)) = self.look_up(&restore.name, self.deadline()).await? else {
                return self.restore_log(restore).await;
            };
            self.0
                .front
                .kinds
                .check(&log.name, &log.kind, restore.machine)?;
            self.until_upgraded().await?;
            self.check_replaceable(&log)
                .await
                .map_err(ClusterError::Refused)?;
            restore.former = Some(former);
            restore.used = Some(
                self.ask(move |driver| driver.keeper().highest_index(former))
                    .await?,
            );
            let client = self.restore_log(restore).await?;
            // After a timeout, callers might try again, and discard the writes to the new log.
            self.until_drops_are_known()
                .await
                .map_err(|_| ClusterError::Unknown)?;
            Ok(client)
        })
    }

    async fn check_replaceable(&self, log: &Log) -> Result<(), String> {
        let hosts = self.health().await.hosts;
        let is_heard = |id| hosts.iter().any(|host| host.id == id && host.is_heard);
        self.catalog().check_replaceable(log, is_heard)
    }

    fn restore_log(&self, restore: Restore) -> Pending<'_, Arc<Members>> {
        Box::pin(self.import_and_wait(restore))
    }

    async fn import_and_wait(&self, restore: Restore) -> Result<Arc<Members>, ClusterError> {
        let this = self.clone();
        let name = &restore.first_name();
        let replaces = restore.former.is_some();
        // In a task of the host, so that a caller that gives up leaves nothing half done.
        let import = Box::pin(async move {
            let dir = this.0.host.dir().join(RESTORING).join(random().to_string());
            let imported = this.import(restore, &dir).await;
            let _ = spawn_blocking(move || files::remove_directory(&dir)).await;
            imported
        });
        let imported = self.ask(|_| spawn(import)).await?;
        let id = imported.await.map_err(|_| ClusterError::Stopped)??;
        match self.once_it_serves(name, id, None).await {
            Err(ClusterError::NotFound(_)) => Err(ClusterError::Refused(format!(
                "log {name:?} was dropped during its restore, by an order or because its hosts \
                 have failed: look at the health, and restore it again"
            ))),
            // The former log is gone by now, so a repeated call would replace the new one.
            Err(error) if replaces && error.is_retryable() => Err(ClusterError::Unknown),
            outcome => outcome.map_err(ClusterError::after_creation),
        }
    }

    /// Waits until all hosts can read a state of this version, if its kind switches by itself.
    async fn until_readable(&self, kind: &str, version: u16) -> Result<(), ClusterError> {
        if self.switch_if_due(kind).await {
            return Ok(());
        }
        let in_force = self.wait_for(None, Some(self.deadline()), |view| {
            (view.catalog.version_of(kind).max(1) >= version).then_some(())
        });
        in_force.await.map_err(|error| match error {
            ClusterError::TimedOut(_) => ClusterError::Refused(format!(
                "the backup needs version {version} of {kind:?}: update and start all hosts"
            )),
            other => other,
        })
    }

    /// Makes the files of a founder in `dir`, creates the log, and gives this host those files.
    async fn import(&self, restore: Restore, dir: &Path) -> Result<LogId, ClusterError> {
        self.check_read_copies(&restore.spec).await?;
        let name = restore.first_name();
        let kinds = Arc::clone(&self.0.front.kinds);
        let kind = kinds.names_of(restore.machine)?[0].to_owned();
        let own = self.id();
        let to = dir.to_owned();
        let folders = self.0.host.dir().join(RESTORING);
        let made = spawn_blocking(move || {
            let state = read(&restore, &kind, &kinds.0[&kind], folders);
            let Restore {
                path,
                spec,
                former,
                used,
                ..
            } = restore;
            let (position, machine) =
                state.map_err(|source| ClusterError::Backup { path, source })?;
            let version = machine.version_in_use();
            let position = used.map_or(position, |used| used.max(position).plus(SKIPPED));
            let state = (position, Restored::empty(machine));
            let config = SwitchableConfig::new(spec.policy(), &[own], own, Life(1));
            create_from_state::<SwitchableLog, _>(&to, (CLUSTER, own), &config, state)?;
            Ok::<_, ClusterError>((kind, spec, former, version))
        });
        let (kind, spec, former, version) = made
            .await
            .map_err(|error| StartError::Panicked(error.to_string()))??;
        self.until_readable(&kind, version).await?;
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
                spec: spec.clone(),
                restorer: own,
            },
            None => Order::Create {
                name: name.clone(),
                kind,
                spec: spec.clone(),
                restorer: Some(own),
            },
        };
        let imported = async {
            let id = CopyId::new(LogId::new(self.order(vec![create]).await?), 0);
            self.add_read_copies(id.log, &spec).await?;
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

/// Builds the state in a backup, which must be of the kind `wanted`. A machine on disk gets a
/// folder below `folders`.
fn read(
    restore: &Restore,
    wanted: &str,
    kind: &Kind,
    folders: PathBuf,
) -> io::Result<(Position, AnyMachine)> {
    let undecodable = |why| invalid(format!("this program cannot decode its state: {why}"));
    BackupFile::read_chunks(&restore.path, wanted, |chunks| {
        let mut chunks = chunks.peekable();
        if !(kind.codec)().needs_its_chunks && is_later_state(chunks.peek(), kind.version) {
            return Err(undecodable("a later version has written it"));
        }
        let factory = kind
            .constructors
            .factory(restore.name.clone(), folders, &[]);
        let state = factory
            .restore(&mut chunks)
            .map_err(|why| undecodable(why.0))?;
        match chunks.next() {
            None => Ok(state),
            Some(_) => Err(undecodable("the file does not end where the state does")),
        }
    })
}
