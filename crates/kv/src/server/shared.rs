//! State that all connections share.

use std::hash::{BuildHasher, RandomState};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::{Semaphore, watch};

use crate::server::admin::metrics::ServerMetrics;
use crate::server::admin::shards::Failures;
use crate::server::admin::users::Users;
use crate::server::config::ServerConfig;
use crate::server::connection::admission::AdmissionQueue;
use crate::server::connection::budget::Budget;
use crate::server::connection::clients::Clients;

/// State that all connections share.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) config: ServerConfig,
    pub(crate) large_requests: Budget,
    pub(crate) admission: AdmissionQueue,
    /// A permit for each thread that may answer slow reads.
    pub(crate) slow_reads: Arc<Semaphore>,
    pub(crate) clients: Clients,
    pub(crate) metrics: ServerMetrics,
    pub(crate) failures: Failures,
    /// `None` if every client may do everything.
    pub(crate) users: Option<Users>,
    /// Limit for the memory of the process, in bytes.
    pub(crate) memory_max: Option<u64>,
    pub(crate) unread_max: Duration,
    pub(crate) answer_max: Duration,
}

/// Waits until the server closes.
pub(crate) async fn closed(closing: &mut watch::Receiver<bool>) {
    // An error means that the sender is gone, so the server closes as well.
    let _ = closing.wait_for(|closing| *closing).await;
}

/// Locks data that stays valid if a thread panics.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Returns a random number: each hasher of the standard library has new keys.
pub(crate) fn random() -> u64 {
    RandomState::new().hash_one(0)
}
