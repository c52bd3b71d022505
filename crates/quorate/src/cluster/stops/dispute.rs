//! The order that ends a dispute between the copies of a log.

use quorate_core::NodeId;
use quorate_placement::{Health, Trouble};

use super::Decision;
use crate::cluster::{Cluster, ClusterError, Pending};

impl Cluster {
    /// Replaces a log whose copies differ without a majority by one that has the state of the copy
    /// on `host`, and returns once that serves. Call it on any host that has the log's kind of state
    /// machine.
    ///
    /// Each acknowledged command stays in the log. **But a client of another copy may have seen
    /// another result.** First correct the `apply` that is not deterministic, or the copies will
    /// differ again.
    ///
    /// All else is as with [`Cluster::restore_replacing`]: the log keeps its name and its goals,
    /// and clients of the former log fail with [`Gone`](crate::ClientError::Gone).
    ///
    /// # Errors
    /// [`ClusterError::Refused`] unless the log is down because its copies differ, or if `host` has
    /// no running copy. Otherwise as [`Skip::confirm`](crate::Skip::confirm).
    ///
    /// # Cancel safety
    /// Not safe to cancel: the work goes on. Look at the health before you repeat the call.
    pub async fn keep_copy(&self, name: &str, host: NodeId) -> Result<(), ClusterError> {
        self.replace_by_copy(name, host).await
    }

    fn replace_by_copy<'a>(&'a self, name: &'a str, host: NodeId) -> Pending<'a, ()> {
        Box::pin(async move {
            let health = self.health().await;
            let copies = self.stopped_copies(name, &health).await?;
            if !is_disputed(&health, name) {
                return Err(ClusterError::Refused(format!(
                    "log {name:?} is unchanged, because no dispute between its copies has stopped it"
                )));
            }
            let decision = Decision::keeping(copies.id.log, host);
            self.carry_out(name.to_owned(), decision).await
        })
    }
}

fn is_disputed(health: &Health, name: &str) -> bool {
    health.log(name).is_some_and(|log| {
        let mut troubles = log.copies.iter().filter_map(|copy| copy.trouble.as_ref());
        !log.serves && troubles.any(|trouble| matches!(trouble, Trouble::CopiesDiffer { .. }))
    })
}
