//! Calls that read an archive, and need no cluster.

pub(super) mod ahead;
mod commands;
pub(super) mod history;
pub(super) mod offline;
pub(super) mod replay;
mod state;
mod verify;

use std::path::PathBuf;

use quorate_core::Timestamp;
use quorate_node::embedded::files::BackupFile;
use quorate_node::runtime::tasks::{boxed, spawn_blocking};
use quorate_placement::LogSpec;

use self::history::{Histories, History};
pub use self::offline::Offline;
pub use self::state::ArchivedState;
use super::batch::Batch;
use super::error::list;
use super::format::inventory::{ClusterFolder, Inventory, clusters};
use super::format::pack::{Pack, Packs};
use super::{Archive, ArchiveError, LogReport, Moment, Result, Span};
use crate::cluster::backup::write_machine;

/// A log in an archive. A name has several if it was dropped or replaced.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ArchivedLog {
    /// Its name.
    pub name: String,
    /// Kind of its state machine.
    pub kind: String,
    /// Its last goals.
    pub spec: LogSpec,
    /// Id of its cluster, for [`Archive::of_cluster`].
    pub cluster: u64,
    /// Time at which it was found to be dropped or replaced.
    pub ended: Option<Timestamp>,
}

/// One cluster in an archive.
pub(super) struct Source {
    pub(super) cluster: u64,
    pub(super) inventory: Inventory,
    /// `true` if the running cluster with this id may have another history.
    pub(super) has_conflict: bool,
}

impl Archive {
    /// Returns the logs of all clusters in the store, or of the [chosen one](Self::of_cluster).
    ///
    /// # Errors
    /// [`ArchiveError`].
    ///
    /// # Cancel safety
    /// Safe to cancel: it changes nothing.
    pub async fn logs(&self) -> Result<Vec<ArchivedLog>> {
        let mut logs = Vec::new();
        for Source {
            cluster, inventory, ..
        } in boxed(self.sources()).await?
        {
            logs.extend(inventory.logs.into_values().map(|listed| ArchivedLog {
                spec: listed.description.spec(),
                name: listed.description.name,
                kind: listed.description.kind,
                cluster,
                ended: listed.ended,
            }));
        }
        Ok(logs)
    }

    /// Returns the moments to which the logs with this name can be restored, oldest first. It only
    /// lists the objects, and reads the packs. [`Self::verify`] also finds damage.
    ///
    /// # Errors
    /// [`ArchiveError::NotFound`], or [`ArchiveError::Refused`] if the store has several clusters.
    ///
    /// # Cancel safety
    /// Safe to cancel: it changes nothing.
    pub async fn spans(&self, name: &str) -> Result<Vec<Span>> {
        Ok(boxed(self.histories(name)).await?.spans())
    }

    /// Returns `true` if a moment belongs to a former log with this name: one that was dropped or
    /// replaced before the last log got the name. It may have been another tenant's.
    ///
    /// # Errors
    /// As [`Self::spans`], or [`ArchiveError::Unavailable`] if the moment fits no log, or several.
    ///
    /// # Cancel safety
    /// Safe to cancel: it changes nothing.
    pub async fn is_of_former_log(&self, name: &str, moment: Moment) -> Result<bool> {
        boxed(self.histories(name)).await?.is_of_former_log(moment)
    }

    /// Writes the state of a log at a moment to a [backup](crate::Cluster::backup), for example to
    /// edit it. [`Self::state`] needs no file.
    ///
    /// # Errors
    /// As [`Cluster::restore_from`](crate::Cluster::restore_from).
    ///
    /// # Cancel safety
    /// Safe to cancel: `path` then has the former file, or will have the complete new one.
    pub async fn export(
        &self,
        name: &str,
        moment: Moment,
        offline: &Offline,
        path: impl Into<PathBuf>,
    ) -> Result<LogReport> {
        boxed(self.export_to(name, moment, offline, path.into())).await
    }

    async fn export_to(
        &self,
        name: &str,
        moment: Moment,
        offline: &Offline,
        path: PathBuf,
    ) -> Result<LogReport> {
        let batch = Batch::new(self);
        let built = self
            .histories(name)
            .await?
            .build(moment, offline, &batch)
            .await?;
        let kind = built.description.kind.clone();
        let head = BackupFile {
            has_lengths: (offline.kind(&kind)?.codec)().needs_its_chunks,
            kind,
            position: built.report.point.position,
            log: Some(name.to_owned()),
        };
        spawn_blocking(move || write_machine(built.state.machine(), &head, path)).await??;
        batch.on_done(name);
        Ok(built.report)
    }

    /// Returns the clusters that have any logs.
    pub(super) async fn sources(&self) -> Result<Vec<Source>> {
        let ids = match self.cluster {
            Some(id) => [id].into(),
            None => clusters(&self.store).await?,
        };
        let mut sources = Vec::new();
        for cluster in ids {
            let mut root = ClusterFolder::list(&self.store, cluster).await?;
            let mut inventory = root.read().await?;
            root.complete(&mut inventory).await?;
            inventory
                .logs
                .retain(|_, listed| !listed.description.name.is_empty());
            if !inventory.logs.is_empty() {
                sources.push(Source {
                    cluster,
                    inventory,
                    has_conflict: root.has_conflict,
                });
            }
        }
        Ok(sources)
    }

    async fn histories(&self, name: &str) -> Result<Histories> {
        Source::only(self.sources().await?, None)?
            .histories(self, name)
            .await
    }
}

impl Source {
    fn none() -> ArchiveError {
        let why = "the archive has no logs: check its place, and the id of the cluster";
        ArchiveError::Refused(why.to_owned())
    }

    /// Returns the one cluster that a call can mean. `own` is that of the caller.
    pub(super) fn only(mut all: Vec<Self>, own: Option<u64>) -> Result<Self> {
        if all.len() <= 1 {
            return all.pop().ok_or_else(Self::none);
        }
        let describe = |Self {
                            cluster, inventory, ..
                        }: &Self| {
            let whose = if Some(*cluster) == own {
                "this cluster, "
            } else {
                ""
            };
            let logs = inventory.living().len();
            match inventory.version.time {
                Timestamp::ZERO => format!("{cluster} ({whose}{logs} logs, too new to be listed)"),
                time => format!(
                    "{cluster} ({whose}{logs} logs, last listed {})",
                    Moment::Time(time)
                ),
            }
        };
        Err(ArchiveError::Refused(format!(
            "the store has several clusters. Choose one with `Archive::of_cluster`: {}",
            list(&all.iter().map(describe).collect::<Vec<_>>(), ", ")
        )))
    }

    /// Reads the packed pieces of the logs with this name, or of all logs.
    pub(super) async fn packs(&self, archive: &Archive, name: Option<&str>) -> Result<Packs> {
        let listed = Pack::list(&archive.store, self.cluster, Timestamp::ZERO).await?;
        let is_wanted = |key| {
            let log = self.inventory.logs.get(&key);
            log.is_some_and(|log| name.is_none_or(|name| log.description.name == name))
        };
        let mut packs = Packs::default();
        let needed = Pack::needed(&listed);
        packs
            .follow(
                &archive.store,
                self.cluster,
                needed,
                &is_wanted,
                ahead::BYTES_MAX.get_u64(),
            )
            .await?;
        Ok(packs)
    }

    /// Lists the objects of all logs with this name.
    pub(super) async fn histories(&self, archive: &Archive, name: &str) -> Result<Histories> {
        let packs = self.packs(archive, Some(name)).await?;
        self.histories_with(archive, name, &packs).await
    }

    /// Does the same with packs that were read before.
    pub(super) async fn histories_with(
        &self,
        archive: &Archive,
        name: &str,
        packs: &Packs,
    ) -> Result<Histories> {
        let mut all = Vec::new();
        for (key, listed) in &self.inventory.logs {
            if listed.description.name == name {
                all.push(
                    History::list(archive, key.folder(self.cluster), listed, packs.of(*key))
                        .await?,
                );
            }
        }
        if all.is_empty() {
            return Err(ArchiveError::NotFound(name.to_owned()));
        }
        Ok(Histories(all))
    }
}
