//! The archive of a running cluster, and the wait for its uploads.

use std::time::Duration;

use object_store::path::Path;
use quorate_core::{Position, encode_command};
use quorate_node::embedded::Program;
use quorate_node::runtime::tasks::boxed;
use quorate_placement::{Archived, Log, LogId, Trouble};
use tokio::time::{Instant, sleep, timeout};

use super::format::inventory::Key;
use super::format::name::Content;
use super::moment::{AHEAD_MAX, before, wall_time};
use super::upload::UploadRequest;
use super::{Archive, ArchiveError};
use crate::cluster::view::RETRY_AFTER;
use crate::{Cluster, ClusterError};

/// Longest time for which a drop waits for the archive.
const DROP_TIMEOUT: Duration = Duration::from_secs(5);
/// Longest time for which it then waits for the mark of the end.
const END_TIMEOUT: Duration = Duration::from_secs(2);
/// Time between two looks for a new object.
pub(super) const LIST_EVERY: Duration = Duration::from_secs(1);

impl Cluster {
    /// Returns the archive in this host's config, set to read [this cluster](Archive::of_cluster).
    /// On an empty host that waits for [a restore](Self::restore_all), it reads any cluster.
    ///
    /// # Errors
    /// [`ClusterError::Config`] if there is none, or [`ClusterError::TimedOut`] before the founding.
    ///
    /// # Cancel safety
    /// Safe to cancel: it changes nothing.
    pub async fn archive(&self) -> Result<Archive, ClusterError> {
        let why = "this host has no archive: set `ClusterConfig::archive`";
        let archiver = self
            .0
            .archiver
            .as_ref()
            .ok_or_else(|| ClusterError::Config(why.to_owned()))?;
        let mut archive = archiver.archive.clone();
        archive.cluster = self.cluster_id_unless_lost().await?.or(archive.cluster);
        Ok(archive)
    }

    pub(super) async fn cluster_id(&self) -> Result<u64, ClusterError> {
        self.wait_for(None, Some(self.deadline()), |view| view.cluster)
            .await
    }

    /// Lets the leader of a log upload at once, and waits until the archive has all writes that were
    /// acknowledged before this call. Returns a log index that includes them.
    ///
    /// If the policy of the log loses those writes later, so does the archive.
    ///
    /// # Errors
    /// [`ClusterError::TimedOut`] if the log takes no writes, or after twice the
    /// [interval](Archive::upload_every) and 10 s. [`ClusterError::Refused`] while the health has
    /// the problem `archive_conflict` for this log or the catalog. Otherwise as [`Self::log`] and
    /// [`Self::archive`].
    ///
    /// # Cancel safety
    /// Safe to cancel: it changes no state.
    pub async fn until_archived(&self, name: &str) -> Result<Position, ClusterError> {
        boxed(async {
            let (id, log) = self.find(name).await?;
            if log.is_in_memory() {
                return Err(ClusterError::Refused(
                    "a log in memory is not archived".to_owned(),
                ));
            }
            let members = self.members(name, id, Some(self.deadline())).await?;
            let position = self.touch(&members).await?.position;
            self.until_archive_has(name, id, position).await?;
            Ok(position)
        })
        .await
    }

    pub(super) async fn until_archive_has(
        &self,
        name: &str,
        id: LogId,
        position: Position,
    ) -> Result<(), ClusterError> {
        let until = Instant::now() + self.archive().await?.patience();
        loop {
            let archived = self.request_upload(id, position, false).await?;
            if let Some(why) = self.conflict_of(id).or(self.conflict_of(LogId::CATALOG)) {
                return Err(ClusterError::Refused(why));
            } else if archived.is_some_and(|archived| archived.position >= position) {
                return Ok(());
            } else if until <= Instant::now() {
                let why = format!("the archive of {name:?} is behind: look at the health");
                return Err(ClusterError::TimedOut(why));
            }
            sleep(RETRY_AFTER).await;
        }
    }

    /// Returns the finding by which the uploads of a log, or with the catalog all, cannot be
    /// trusted.
    pub(super) fn conflict_of(&self, id: LogId) -> Option<String> {
        let view = self.0.front.view.borrow();
        let mut findings = view.health.findings.iter();
        let found = findings.find(|finding| {
            finding.about.log() == Some(id)
                && matches!(finding.trouble(), Some(Trouble::ArchiveConflict(_)))
        });
        found.map(ToString::to_string)
    }

    /// Asks the leader of a log for a piece or a base with this index. The request may get lost.
    async fn request_upload(
        &self,
        log: LogId,
        upto: Position,
        wants_base: bool,
    ) -> Result<Option<Archived>, ClusterError> {
        let request = encode_command(&UploadRequest {
            log,
            upto,
            wants_base,
        });
        self.ask(move |driver| {
            driver.broadcast(&request);
            driver.program.on_message(driver.id, &request);
            driver.keeper().archived(log)
        })
        .await
    }

    /// Uploads a new base of a log, however long that takes. Later moments then need no earlier
    /// object, so call it when [`Archive::verify`] has found damage.
    ///
    /// # Errors
    /// As [`Self::until_archived`], and those of the store.
    ///
    /// # Cancel safety
    /// Safe to cancel: the upload may go on.
    pub async fn renew_archive(&self, name: &str) -> Result<(), ArchiveError> {
        let store = self.archive().await?.store;
        let (id, folder) = self.folder_of(name).await?;
        let archived = self.ask(move |driver| driver.keeper().archived(id)).await?;
        let since = archived.unwrap_or_default().time;
        let position = self.until_archived(name).await?;
        while self.catalog().logs.contains_key(&id) {
            self.request_upload(id, position, true).await?;
            sleep(LIST_EVERY).await;
            let objects = store.objects(&folder, since).await?;
            if objects
                .iter()
                .any(|object| object.base().is_some() && object.last.position >= position)
            {
                return Ok(());
            }
        }
        Err(ClusterError::NotFound(name.to_owned()).into())
    }

    async fn folder_of(&self, name: &str) -> Result<(LogId, Path), ClusterError> {
        let (id, log) = self.find(name).await?;
        let key = Key::of(id, &log).ok_or_else(|| ClusterError::NotFound(name.to_owned()))?;
        Ok((id, key.folder(self.cluster_id().await?)))
    }

    /// Waits a moment for the mark with which the last leader of a dropped log ends its archive.
    pub(in crate::cluster) async fn until_end_is_archived(&self, id: LogId, log: &Log) {
        let marked = boxed(async {
            let store = &self.0.archiver.as_ref()?.archive.store;
            let key = Key::of(id, log).filter(|_| !log.is_in_memory())?;
            let folder = key.folder(self.cluster_id().await.ok()?);
            // The drop has just committed an entry.
            let since = before(wall_time(), AHEAD_MAX);
            loop {
                let objects = store.objects(&folder, since).await.ok()?;
                if objects.iter().any(|object| object.content == Content::End) {
                    return Some(());
                }
                sleep(2 * RETRY_AFTER).await;
            }
        });
        // Without the mark, a restore asks for a moment.
        let _ = timeout(END_TIMEOUT, marked).await;
    }

    /// Lets the archive catch up with a log that is about to be dropped. Returns `false` if that
    /// fails.
    pub(in crate::cluster) async fn archive_before_drop(&self, name: &str) -> bool {
        if self.0.archiver.is_none() {
            return true;
        }
        let archived = boxed(async {
            let (id, log) = self.find(name).await?;
            // There is nothing to archive of a log that has never served, or is in memory.
            if Key::of(id, &log).is_some() && !log.is_in_memory() {
                self.until_archived(name).await?;
            }
            Ok(())
        });
        let is_done = matches!(
            timeout(DROP_TIMEOUT, archived).await,
            Ok(Ok(()) | Err(ClusterError::NotFound(_)))
        );
        if !is_done {
            tracing::warn!(
                log = name,
                "a log ends whose last writes may not be archived"
            );
        }
        is_done
    }
}
