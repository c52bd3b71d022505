//! The latest view of the cluster, which routing, status, metrics and probes read.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_core::NodeId;
use quorate_placement::{Health, Service, ServiceTracker};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::catalog::{Catalog, ShardId};
use crate::reconciler::local_logs;
use crate::server::support::lock;

/// Results of the view on this host. It decides nothing.
#[derive(Debug)]
pub(crate) struct SharedView {
    own: NodeId,
    began: Instant,
    /// `None` while no keeper runs, or its catalog is not taken over yet.
    pub(crate) of_keeper: Mutex<Option<Arc<Health>>>,
    /// Stands in for the keeper's view.
    pub(crate) of_first_log: watch::Sender<Arc<Health>>,
    /// Time until the first certificate of this host expires.
    pub(crate) certificate_valid_for: watch::Receiver<Option<Duration>>,
    tracker: Mutex<ServiceTracker>,
    has_known_leader: AtomicBool,
}

impl SharedView {
    pub(crate) fn new(own: NodeId) -> Self {
        Self {
            own,
            began: Instant::now(),
            of_keeper: Mutex::default(),
            of_first_log: watch::Sender::default(),
            certificate_valid_for: watch::channel(None).1,
            tracker: Mutex::new(ServiceTracker::new(own)),
            has_known_leader: AtomicBool::new(false),
        }
    }

    pub(crate) fn now(&self) -> quorate_core::Instant {
        quorate_core::Instant::ZERO + self.began.elapsed()
    }

    pub(crate) fn health(&self) -> Arc<Health> {
        let of_keeper = lock(&self.of_keeper).clone();
        of_keeper.unwrap_or_else(|| Arc::clone(&self.of_first_log.borrow()))
    }

    /// Returns the service that follows the `former` one. `knows_leader` is as for [`local_logs`].
    pub(crate) fn service(
        &self,
        former: &Service,
        catalog: &Catalog,
        knows_leader: impl Fn(ShardId) -> Option<bool>,
    ) -> Service {
        let has_leader = knows_leader(ShardId::FIRST) == Some(true);
        let logs = local_logs(catalog, self.own, knows_leader);
        let service = lock(&self.tracker).update(self.now(), &self.health(), logs);
        // It is no fault that the first host to start waits for the others.
        if self
            .has_known_leader
            .fetch_or(has_leader, Ordering::Relaxed)
        {
            for log in service.leaderless.difference(&former.leaderless) {
                let shard = ShardId::from(*log);
                let effect = "clients that need one are sent to other members";
                tracing::warn!(%shard, "no leader for 2 s: {effect}");
            }
        }
        service
    }
}
