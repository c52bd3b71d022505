//! The archive of a running cluster, and the wait for its uploads.

use std::time::Duration;

use bytes::Bytes;
use quorate_cluster::LogId;
use quorate_core::{Position, encode_command};
use tokio::time::{Instant, sleep, timeout};

use super::Archive;
use crate::cluster::view::RETRY_AFTER;
use crate::embedded::Program;
use crate::remote::Members;
use crate::remote::messages::Call;
use crate::runtime::tasks::boxed;
use crate::{Cluster, ClusterError};

/// Longest time for which a drop waits for the archive.
const DROP_TIMEOUT: Duration = Duration::from_secs(5);

impl Cluster {
    /// Returns the archive in this host's config, set to read [this cluster](Archive::of_cluster).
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
        Ok(archiver
            .archive
            .clone()
            .of_cluster(self.cluster_id().await?))
    }

    pub(super) async fn cluster_id(&self) -> Result<u64, ClusterError> {
        self.wait_for(None, Some(self.deadline()), |view| view.cluster)
            .await
    }

    /// Lets the leader of a log upload at once, and waits until the archive has all writes that were
    /// acknowledged before this call. Returns a log index that includes them.
    ///
    /// # Errors
    /// [`ClusterError::TimedOut`] if the log takes no writes, or after twice the
    /// [interval](Archive::upload_every) and 10 s. Otherwise as [`Self::log`] and [`Self::archive`].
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
            let position = self.touch(&members).await?;
            self.until_archive_has(name, id, position).await?;
            Ok(position)
        })
        .await
    }

    pub(super) async fn touch(&self, log: &Members) -> Result<Position, ClusterError> {
        Ok(log
            .ask(Call::Touch, Bytes::new(), self.0.timeouts.patience)
            .await?
            .position)
    }

    pub(super) async fn until_archive_has(
        &self,
        name: &str,
        id: LogId,
        position: Position,
    ) -> Result<(), ClusterError> {
        let until = Instant::now() + self.archive().await?.patience();
        loop {
            let archived = self
                .ask(move |driver| {
                    let request = encode_command(&(id, position));
                    driver.broadcast(&request);
                    driver.program.on_message(driver.id, &request);
                    driver.keeper().archived(id)
                })
                .await?;
            if archived.is_some_and(|archived| archived.position >= position) {
                return Ok(());
            } else if until <= Instant::now() {
                let why = format!("the archive of {name:?} is behind: look at the health");
                return Err(ClusterError::TimedOut(why));
            }
            sleep(RETRY_AFTER).await;
        }
    }

    /// Lets the archive catch up with a log that is about to be dropped, if it can.
    pub(in crate::cluster) async fn archive_before_drop(&self, name: &str) {
        if self.0.archiver.is_some()
            && timeout(DROP_TIMEOUT, self.until_archived(name))
                .await
                .is_err()
        {
            tracing::warn!(
                log = name,
                "dropping a log whose last writes are not archived yet"
            );
        }
    }
}
