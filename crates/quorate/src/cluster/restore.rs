//! Logs that begin from a backup.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_core::{Life, NodeId, Policy, Position, StateMachine};
use quorate_node::embedded::files::{BackupFile, invalid};
use quorate_node::embedded::program::Program;
use quorate_node::runtime::files;
use quorate_node::runtime::system::random;
use quorate_node::runtime::tasks::{spawn, spawn_blocking};
use quorate_node::{StartError, create_from_state};
use quorate_placement::{Catalog, CopyId, Log, LogId, LogSpec, Order};
use quorate_replica::Restored;
use quorate_switch::{SwitchableConfig, SwitchableLog};

use super::drops::check_is_meant;
use super::factory::Factory;
use super::kind::{Kind, MachineType};
use super::machine::{AnyMachine, Chunks};
use super::stops::Decision;
use super::typed::Typed;
use super::{Cluster, ClusterError, Pending};
use crate::remote::hosts::CLUSTER;
use crate::remote::{Members, is_later_state};
use crate::{Client, ClusterMachine};

/// Folder in which the first copy of a restored log is made.
pub(super) const RESTORING: &str = "restoring";
/// Number of log indexes that a restored log leaves out.
pub(super) const SKIPPED: u64 = Catalog::SKIPPED_INDEXES;

/// Deletes what an earlier process has left of its restores. Blocks.
pub(super) fn clear(dir: &Path) {
    // It is mostly absent, and otherwise only takes space.
    let _ = files::remove_directory(&dir.join(RESTORING));
}

/// State with which a log begins.
pub(super) enum Origin {
    Backup(PathBuf),
    State(Position, Box<Restored<AnyMachine>>),
    /// The log that is replaced, without some commands. It is read once the replacement exists.
    Stopped(Box<Decision>),
}

/// Arguments of a restore.
pub(super) struct Restore {
    pub(super) name: String,
    pub(super) kind: String,
    pub(super) spec: LogSpec,
    pub(super) origin: Origin,
    /// Further policies by which [`Cluster::create`] is to find the log.
    pub(super) former_policies: Vec<Policy>,
    /// The log that it replaces. [`Cluster::replace_log`] finds that, unless the caller names it.
    pub(super) former: Option<LogId>,
    /// Highest index that its name is known to have used.
    pub(super) used: Option<Position>,
    /// `true` if it may only replace a log that has applied no command.
    #[cfg(feature = "archive")]
    pub(super) only_if_empty: bool,
}

/// Version and log index of the state with which a log begins.
struct Begun {
    version: u16,
    position: Position,
}

impl Restore {
    fn of<S: 'static>(
        cluster: &Cluster,
        name: &str,
        spec: LogSpec,
        path: PathBuf,
    ) -> Result<Self, ClusterError> {
        Ok(Self {
            name: name.to_owned(),
            kind: cluster.0.front.kinds.names_of(MachineType::of::<S>())?[0].to_owned(),
            spec,
            origin: Origin::Backup(path),
            former_policies: Vec::new(),
            former: None,
            used: None,
            #[cfg(feature = "archive")]
            only_if_empty: false,
        })
    }

    /// Makes the files of the founder `own` in `dir`. Blocks.
    fn make_files(
        mut self,
        kind: &Kind,
        own: NodeId,
        dir: &Path,
        has_hashes: bool,
    ) -> Result<Begun, ClusterError> {
        let (position, state) = match self.origin {
            Origin::Backup(ref path) => {
                let folders = dir.parent().unwrap_or(dir).to_owned();
                let factory = kind.constructors.factory(self.name.clone(), folders, &[]);
                let read = BackupFile::read_chunks(path, &self.kind, |chunks| {
                    load(kind, &factory, chunks)
                });
                let path = path.clone();
                let (head, machine) =
                    read.map_err(|source| ClusterError::Backup { path, source })?;
                if let Some(other) = head
                    .log
                    .filter(|log| self.former.is_some() && *log != self.name)
                {
                    tracing::warn!(log = ?self.name, ?other, "replacing a log with the backup of another");
                }
                // Its log has gone on behind the backup, perhaps in another cluster.
                if head.position > Position::ZERO {
                    self.used = self.used.max(Some(head.position));
                }
                (head.position, Restored::empty(machine))
            }
            Origin::State(position, state) => (position, *state),
            Origin::Stopped(_) => unreachable!("`import` has built its state"),
        };
        let state = state.with_hashes(has_hashes);
        let version = state.machine().version_in_use();
        let position = self
            .used
            .map_or(position, |used| used.max(position).plus(SKIPPED));
        let config = SwitchableConfig::new(self.spec.policy(), &[own], own, Life(1));
        create_from_state::<SwitchableLog, _>(dir, (CLUSTER, own), &config, (position, state))?;
        Ok(Begun { version, position })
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
    /// cluster or policy. It has a new history, and no sessions. It begins far above the log indexes
    /// of the backup and of all earlier logs with its name, so no id or fence repeats.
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
        self.restore_log(Restore::of::<S>(self, name, spec, path.into())?)
            .await
            .map(|members| self.client(members))
    }

    /// [Restores](Self::restore) a backup in place of the log that has this name now, if one has.
    /// **All that was written to that log since the backup is lost.**
    ///
    /// The new log begins far above the indexes of the former, so no id or fence repeats. If the
    /// backup is that of another log, the log output has a warning.
    ///
    /// The former log needs no quorum. If it has one, it serves until the new copies are live,
    /// but takes writes only through hosts that have acknowledged one since their start. One
    /// entry of the catalog then drops it and gives the new log its name, so no [`Self::create`]
    /// finds the name free. Clients of the former log fail with [`Gone`](crate::ClientError::Gone) from then on.
    ///
    /// Until then, the new log is called `NAME (restoring)`. Drop that to cancel the restore, which
    /// goes on if only this call is cancelled. A restore that fails leaves the former log as it is.
    ///
    /// # Errors
    /// [`ClusterError::Refused`] if the log has another kind, if it is dropped meanwhile or is
    /// being replaced already, or while the upgrade of the catalog waits for a silent host.
    /// As a [drop](Self::drop), it is also refused while silent hosts could take writes for the log
    /// by themselves. If they fall silent during the restore, it waits, or ends as [`ClusterError::Unknown`].
    /// The log may be replaced then. Otherwise as [`Self::restore`].
    ///
    /// # Cancel safety
    /// Not safe to cancel: the restore may go on. Look at the health before you repeat the call.
    pub async fn restore_replacing<S: ClusterMachine>(
        &self,
        name: &str,
        spec: LogSpec,
        path: impl Into<PathBuf>,
    ) -> Result<Client<S>, ClusterError> {
        #[cfg(feature = "archive")]
        self.try_to_archive(name).await;
        self.replace_log(Restore::of::<S>(self, name, spec, path.into())?)
            .await
            .map(|members| self.client(members))
    }

    pub(super) fn replace_log(&self, mut restore: Restore) -> Pending<'_, Arc<Members>> {
        Box::pin(async move {
            // A log's move is only in the catalog that has the log, and this host's may be older.
            let (catalog, id) = self
                .look_up_in_catalog(&restore.name, self.deadline())
                .await?;
            let found = id.map(|id| (id, Arc::clone(&catalog.logs[&id])));
            check_is_meant(&restore.name, restore.former, id)?;
            if let Origin::Stopped(decision) = &restore.origin {
                decision.check_log(&restore.name, found.as_ref().map(|(id, _)| *id))?;
            }
            let Some((former, log)) = found else {
                return self.restore_log(restore).await;
            };
            let kinds = &self.0.front.kinds;
            kinds.check(&log.name, &log.kind, kinds.0[&restore.kind].machine)?;
            self.until_upgraded().await?;
            self.check_silent_hosts(&catalog, former).await?;
            restore.former = Some(former);
            let used = self
                .ask(move |driver| driver.keeper().highest_index(former))
                .await?;
            restore.used = restore.used.max(Some(used));
            let mut before = catalog;
            let client = tokio::select! {
                biased;
                never = self.follow_moves(former, &mut before) => match never {},
                client = self.restore_log(restore) => client?,
            };
            // After a timeout, callers might try again, and discard the writes to the new log.
            self.until_drops_hold(Some((former, before)))
                .await
                .map_err(|_| ClusterError::Unknown)?;
            #[cfg(feature = "archive")]
            self.until_end_is_archived(former, &log).await;
            Ok(client)
        })
    }

    pub(super) fn restore_log(&self, restore: Restore) -> Pending<'_, Arc<Members>> {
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
        let served = tokio::select! {
            biased;
            served = self.once_it_serves(name, id, None) => served,
            Ok(what) = self.until_it_panics(id) => return Err(self.cancel_panicked(name, id, &what).await),
        };
        match served {
            Err(ClusterError::NotFound(_)) => Err(ClusterError::Refused(format!(
                "log {name:?} was dropped during its restore, by an order or because its hosts \
                 have failed: look at the health, and restore it again"
            ))),
            // The former log is gone by now, so a repeated call would replace the new one.
            Err(error) if replaces && error.is_retryable() => Err(ClusterError::Unknown),
            outcome => outcome.map_err(ClusterError::after_creation),
        }
    }

    /// Waits until a state that is being restored has panicked on this host, as at a timer that is
    /// overdue. No other host could get a copy of it. Returns the words of the health.
    async fn until_it_panics(&self, id: LogId) -> Result<String, ClusterError> {
        let own = self.id();
        let panicked = self.wait_for(None, None, |view| {
            view.catalog.logs.get(&id)?.restorer()?;
            let findings = view.health.log_with_id(id)?.findings.iter();
            let halts = findings.filter(|finding| {
                finding.name() == "halted" && finding.host().is_none_or(|host| host == own)
            });
            halts
                .map(quorate_placement::Finding::what)
                .find(|what| what.contains("panicked"))
        });
        panicked.await
    }

    /// Cancels the restore of a state that has panicked. Returns the error for the caller.
    async fn cancel_panicked(&self, name: &str, id: LogId, what: &str) -> ClusterError {
        match self.order(vec![Order::CancelRestore(id)]).await {
            Ok(_) => ClusterError::Refused(format!(
                "log {name:?} is not restored, because {what}. Correct the program, or restore an \
                 earlier state"
            )),
            Err(_) => ClusterError::Unknown,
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

    /// Lets the catalog remember policies of a log. All orders are one entry, so none takes effect.
    pub(super) async fn add_former_policies(
        &self,
        log: LogId,
        mut policies: Vec<Policy>,
        present: Policy,
    ) -> Result<(), ClusterError> {
        if policies.iter().any(|policy| *policy != present) {
            self.until_upgraded().await?;
            policies.push(present);
            let orders = policies
                .into_iter()
                .map(|policy| Order::SetPolicy(log, policy));
            self.order(orders.collect()).await?;
        }
        Ok(())
    }

    /// Makes the files of a founder in `dir`, and waits until all hosts can read them.
    async fn prepare_files(&self, mut restore: Restore, dir: &Path) -> Result<(), ClusterError> {
        let name = restore.name.clone();
        let (catalog, _) = self.look_up_in_catalog(&name, self.deadline()).await?;
        restore.used = restore.used.max(catalog.used_index(&name));
        let kinds = Arc::clone(&self.0.front.kinds);
        let kind = restore.kind.clone();
        let own = self.id();
        let to = dir.to_owned();
        let has_hashes = self.0.front.view.borrow().catalog.is_fourth;
        let made = spawn_blocking(move || {
            let kind = &kinds.0[&restore.kind];
            restore.make_files(kind, own, &to, has_hashes)
        });
        let Begun { version, position } = made
            .await
            .map_err(|error| StartError::Panicked(error.to_string()))??;
        if self.catalog().is_fourth {
            // At a later drop, no host may be left that could tell these indexes.
            self.order(vec![Order::UseIndexes(name, position)]).await?;
        }
        self.until_readable(&kind, version).await
    }

    /// Does the same from the log that `replacement` replaces. If that fails, it drops the
    /// replacement, so that the former log opens again, and the operator can try again at once.
    async fn prepare_from_former(
        &self,
        mut restore: Restore,
        replacement: LogId,
        dir: &Path,
    ) -> Result<(), ClusterError> {
        let prepared = async {
            if let Origin::Stopped(decision) = &restore.origin {
                restore.origin = self
                    .build_without(&restore.name, decision, replacement)
                    .await?;
            }
            self.prepare_files(restore, dir).await
        };
        let prepared = prepared.await;
        if prepared.is_err() {
            // Otherwise the keeper drops it.
            let _ = self.order(vec![Order::CancelRestore(replacement)]).await;
        }
        prepared
    }

    /// Makes the files of a founder in `dir`, creates the log, and gives this host those files.
    async fn import(&self, restore: Restore, dir: &Path) -> Result<LogId, ClusterError> {
        self.check_read_copies(&restore.spec).await?;
        let name = restore.first_name();
        let kind = restore.kind.clone();
        let spec = restore.spec.clone();
        let former = restore.former;
        #[cfg(feature = "archive")]
        let must_be_empty = former.filter(|_| restore.only_if_empty);
        let former_policies = restore.former_policies.clone();
        let own = self.id();
        let unprepared = if matches!(restore.origin, Origin::Stopped(_)) {
            Some(restore)
        } else {
            self.prepare_files(restore, dir).await?;
            None
        };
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
            if let Some(restore) = unprepared {
                self.prepare_from_former(restore, id.log, dir).await?;
            }
            self.add_former_policies(id.log, former_policies, spec.policy())
                .await?;
            self.add_read_copies(id.log, &spec).await?;
            // Before the import, because the catalog releases a log that has its files.
            #[cfg(feature = "archive")]
            if let Some(former) = must_be_empty {
                self.check_stays_empty(former).await?;
            }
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

/// Builds the state in a backup.
pub(super) fn load(kind: &Kind, factory: &Factory, chunks: Chunks<'_>) -> io::Result<AnyMachine> {
    let undecodable = |why| invalid(format!("this program cannot decode its state: {why}"));
    let mut chunks = chunks.peekable();
    if !(kind.codec)().needs_its_chunks && is_later_state(chunks.peek(), kind.version) {
        return Err(undecodable("a later version has written it"));
    }
    let state = factory
        .restore(&mut chunks)
        .map_err(|why| undecodable(why.0))?;
    match chunks.next() {
        None => Ok(state),
        Some(_) => Err(undecodable("the file does not end where the state does")),
    }
}
