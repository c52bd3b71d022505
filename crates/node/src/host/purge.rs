//! The purge of the shared journal, for a caller that waits for it.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::Host;
use super::shared_journal::SharedWriter;
use crate::runtime::lock;

const LOOK_EVERY: Duration = Duration::from_millis(100);
/// Time after which a purge counts as stuck, as it is behind a damaged record of a closed log.
const PURGE_TIMEOUT: Duration = Duration::from_secs(600);

impl Host {
    /// Removes the records that no log needs at present from the files of the shared journal.
    /// Returns `false` if the disk is full or has failed, or the host has stopped.
    #[doc(hidden)]
    pub async fn purge_journal(&self) -> bool {
        let Some(first) = self.with_journal(SharedWriter::begin_purge).flatten() else {
            return false;
        };
        let until = Instant::now() + PURGE_TIMEOUT;
        while let Some(present) = self.with_journal(SharedWriter::first)
            && Instant::now() < until
        {
            if present >= first {
                return true;
            }
            sleep(LOOK_EVERY).await;
        }
        false
    }

    /// Holds the journal only for one call, because a stop of the host waits for all who hold it.
    fn with_journal<T>(&self, call: impl FnOnce(&SharedWriter) -> T) -> Option<T> {
        let parts = lock(&self.state.shared).clone()?;
        Some(call(&parts.journal))
    }
}
