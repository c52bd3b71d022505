//! The order that founds a cluster, and the names that a founding reserves for a restore.

use std::sync::Arc;
use std::time::Duration;

use quorate_placement::{Founding, Log, LogId};
use tokio::time::{Instant, sleep};

use super::view::RETRY_AFTER;
use super::{Cluster, ClusterError, Pending};

/// Longest wait for seeds that are starting.
const SEEDS_TIMEOUT: Duration = Duration::from_secs(15);
/// Time after which the order is given again. Its message may be large, and may get lost.
const REPEAT_AFTER: Duration = Duration::from_millis(250);

/// Outcome of an order to found a cluster.
pub(super) enum Outcome {
    Founded,
    Exists,
    NoSeed,
}

impl Cluster {
    /// Founds a new cluster. Call it once, on one of the seeds. They wait for that, unless all
    /// addresses are on loopback and they have no secret.
    ///
    /// All seeds have to run on empty directories, and to name the same seeds. It waits up to 15 s
    /// for them, and returns once the cluster takes orders. Do not call it at each start: seeds that
    /// have lost their disks would then found a second cluster.
    ///
    /// # Errors
    /// [`ClusterError::Refused`] if the cluster exists, if a seed is missing, if this host is no
    /// seed, or if its archive has the logs of a cluster or cannot be read. After
    /// [`ClusterError::TimedOut`], the cluster may be founded.
    ///
    /// # Cancel safety
    /// A cancelled call may still found the cluster. It is safe to repeat.
    pub async fn init(&self) -> Result<(), ClusterError> {
        #[cfg(feature = "archive")]
        self.check_archive_is_empty().await?;
        self.init_new().await
    }

    /// Does what [`Self::init`] does, whatever the archive holds. The new cluster has no logs, and
    /// leaves those in the archive alone.
    ///
    /// # Errors
    /// As [`Self::init`].
    ///
    /// # Cancel safety
    /// As [`Self::init`].
    pub async fn init_new(&self) -> Result<(), ClusterError> {
        let why = match self.found(Vec::new()).await? {
            Outcome::Founded => return Ok(()),
            Outcome::Exists => "the cluster exists already",
            Outcome::NoSeed => "this host is no seed: found the cluster on one of the seeds",
        };
        Err(ClusterError::Refused(why.to_owned()))
    }

    /// Orders the seeds to found a cluster with these reserved names, and waits for that.
    pub(super) fn found(&self, reserved: Vec<String>) -> Pending<'_, Outcome> {
        Box::pin(async move {
            if self.knows_of_a_cluster().await? {
                return Ok(Outcome::Exists);
            }
            let reserved: Arc<[String]> = reserved.into();
            let mut until = Instant::now() + SEEDS_TIMEOUT;
            let mut is_ordered = false;
            loop {
                let reserved = Arc::clone(&reserved);
                let answer = self.ask(move |driver| driver.order_founding(&reserved));
                match answer.await? {
                    Founding::Done => break,
                    Founding::Exists => return Ok(Outcome::Exists),
                    Founding::NoSeed => return Ok(Outcome::NoSeed),
                    Founding::Ordered if !is_ordered => {
                        is_ordered = true;
                        until = until.max(self.deadline());
                    }
                    _ if Instant::now() < until => {}
                    Founding::Missing(seed) if !is_ordered => {
                        return Err(ClusterError::Refused(format!(
                            "seed {seed} is missing: start it with its own id and the same seeds \
                             and secret, and check its links. If it has data, the cluster exists, \
                             so keep its directory"
                        )));
                    }
                    _ => return Err(self.timed_out(None).await),
                }
                sleep(REPEAT_AFTER).await;
            }
            let takes_orders = self.wait_for(None, Some(self.deadline()), |view| {
                (view.log.is_some() && !view.catalog.hosts.is_empty()).then_some(Outcome::Founded)
            });
            takes_orders.await
        })
    }

    pub(super) async fn knows_of_a_cluster(&self) -> Result<bool, ClusterError> {
        self.ask(|driver| driver.keeper().knows_of_a_cluster())
            .await
    }

    /// Looks a name up, and waits while that is reserved for a restore.
    pub(super) async fn look_up_unreserved(
        &self,
        name: &str,
        until: Instant,
    ) -> Result<Option<(LogId, Arc<Log>)>, ClusterError> {
        loop {
            let (catalog, id) = self.look_up_in_catalog(name, until).await?;
            if id.is_some() || !catalog.withholds(name) {
                return Ok(id.map(|id| (id, Arc::clone(&catalog.logs[&id]))));
            } else if until <= Instant::now() {
                return Err(self.timed_out(None).await);
            }
            sleep(RETRY_AFTER).await;
        }
    }
}
