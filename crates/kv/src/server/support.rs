//! Locks, random numbers and time limits, for all parts of the server.

use std::hash::{BuildHasher, RandomState};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

/// Time limit for the requests that arrive together.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Deadline {
    /// Latest time for their answers.
    pub(crate) at: Instant,
    /// Time that they have in all.
    pub(crate) span: Duration,
}

impl Deadline {
    pub(crate) fn after(span: Duration) -> Self {
        let at = Instant::now() + span;
        Self { at, span }
    }

    /// Returns the end of any wait before a request. The request itself needs time, too, or its
    /// outcome would be unknown.
    pub(crate) fn latest_start(self) -> Instant {
        self.at - self.span / 4
    }
}

/// Locks data that stays valid if a thread panics.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Returns a random number: each hasher of the standard library has new keys.
pub(crate) fn random() -> u64 {
    RandomState::new().hash_one(0)
}
