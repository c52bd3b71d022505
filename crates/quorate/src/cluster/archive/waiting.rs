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

/// Longest time for which the end of a log waits for the archive, if it can do without.
const DROP_TIMEOUT: Duration = Duration::from_secs(5);
/// Longest time for which it then waits for the mark of the end, and a new log for its first base.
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

    /// Lets the archive catch up with a log that is about to be dropped. If that fails, the drop is
    /// refused, or with `may_be_unarchived` the result is `false`.
    pub(in crate::cluster) async fn check_is_archived(
        &self,
        name: &str,
        may_be_unarchived: bool,
    ) -> Result<bool, ClusterError> {
        let archiver = self.0.archiver.as_ref();
        let Some(archiver) = archiver.filter(|_| !may_be_unarchived) else {
            return Ok(self.try_to_archive(name).await);
        };
        let upload = self.archive_last_writes(name, archiver.archive.patience());
        upload.await.map(|()| true).map_err(|why| {
            ClusterError::Refused(format!(
                "the archive may lack the last writes of {name:?}, so nothing could bring them \
                 back: {why}. Try again later, or give them up with `DropOptions::unarchived`"
            ))
        })
    }

    /// Gives the archive a moment to catch up with a log that is about to end. Returns `false` if it
    /// does not.
    pub(in crate::cluster) async fn try_to_archive(&self, name: &str) -> bool {
        if self.0.archiver.is_none() {
            return true;
        }
        let archived = self.archive_last_writes(name, DROP_TIMEOUT).await;
        if let Err(why) = &archived {
            tracing::warn!(
                log = name,
                why,
                "a log ends whose last writes may not be archived"
            );
        }
        archived.is_ok()
    }

    async fn archive_last_writes(&self, name: &str, time: Duration) -> Result<(), String> {
        let archived = boxed(async {
            let (id, log) = self.find(name).await?;
            // There is nothing to archive of a log that has never served, or is in memory.
            if Key::of(id, &log).is_none() || log.is_in_memory() {
                return Ok(());
            }
            loop {
                match self.until_archived(name).await {
                    Ok(_) => return Ok(()),
                    // It takes no entry, as on full disks or behind a command that stops it.
                    Err(ClusterError::Log(_)) if self.is_reported_archived(id).await? => {
                        return Ok(());
                    }
                    Err(error) if error.is_retryable() => sleep(LIST_EVERY).await,
                    Err(error) => return Err(error),
                }
            }
        });
        match timeout(time, archived).await {
            Ok(Ok(()) | Err(ClusterError::NotFound(_))) => Ok(()),
            Ok(Err(error)) => Err(error.to_string()),
            Err(_) => Err("the store or the log does not answer, as the health shows".to_owned()),
        }
    }

    /// Returns `true` if the leader of a log has last said that it has uploaded all it has committed.
    async fn is_reported_archived(&self, id: LogId) -> Result<bool, ClusterError> {
        self.ask(move |driver| {
            let keeper = driver.keeper();
            let archived = keeper.archived(id).unwrap_or_default().position;
            archived > Position::ZERO && archived >= keeper.highest_index(id)
        })
        .await
    }

    /// Waits a moment for the first base of a new log that does not begin at the first index. The
    /// writes before that base could not be undone one by one.
    pub(in crate::cluster) async fn until_first_base(&self, name: &str, id: LogId) {
        let position = self.catalog().logs.get(&id).map(|log| log.begins_behind);
        if let Some(position) = position.filter(|position| *position > Position::ZERO) {
            let archived = boxed(self.until_archive_has(name, id, position));
            // A store that is down holds up no new log.
            let _ = timeout(END_TIMEOUT, archived).await;
        }
    }

    /// Uploads a base of a log, without which the objects of an idle one would never expire.
    pub(in crate::cluster) async fn let_archived_past_expire(
        &self,
        name: &str,
    ) -> Result<(), ClusterError> {
        if self.0.archiver.is_none() {
            return Ok(());
        }
        boxed(self.renew_archive(name)).await.map_err(|error| {
            ClusterError::TimedOut(format!(
                "the hosts have erased the past of {name:?}, but the archive keeps it until this \
                 call is repeated: {error}"
            ))
        })
    }
}
