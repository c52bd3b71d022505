//! The founding of a cluster, and the logs that wait for their restore afterwards.

use super::session::Session;
use crate::Result;
use crate::failure::{Failure, UNKNOWN};

impl Session {
    pub(super) async fn init(&self, ignores_archive: bool) -> Result {
        let founded = async {
            if ignores_archive {
                self.cluster().init_new().await
            } else {
                self.cluster().init().await
            }
        };
        let what = "wait for all seeds, to found the cluster";
        self.begin(what.to_owned(), founded).await?;
        self.done("the cluster is founded").await
    }

    /// Returns `true` if a name is reserved for a restore that has not begun.
    pub(super) fn awaits_restore(&self, name: &str) -> bool {
        let catalog = self.cluster().catalog();
        catalog.is_reserved(name) && catalog.find(name).is_none()
    }

    /// Fails if this host cannot tell that there is no log with this name.
    pub(super) async fn check_is_known(&self, name: &str) -> Result {
        if !self.cluster().catalog().withholds(name) {
            return Ok(());
        }
        let health = self.cluster().health().await;
        Err(Failure::new(
            UNKNOWN,
            format_args!("log {name:?} is not available yet:\n{health}"),
        ))
    }

    /// Frees the name of a log that waits for its restore.
    pub(super) async fn give_up(&mut self, name: &str) -> Result {
        self.confirm(format!(
            "Log {name:?} is not restored yet. That frees its name for a new, empty log."
        ))
        .await?;
        if !self.awaits_restore(name) {
            return Err(Failure::refused("the log was restored meanwhile"));
        }
        self.begin(format!("drop log {name:?}"), self.cluster().drop(name))
            .await?;
        self.done(&format!("log {name:?} is dropped")).await
    }
}
