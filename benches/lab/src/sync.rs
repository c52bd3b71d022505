//! Locking that survives a panic, and waiting for other processes.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::{Instant, sleep};

/// Pause between two attempts.
pub(crate) const POLL: Duration = Duration::from_millis(50);

/// Locks `mutex`. Every value behind one here is whole after each statement, so a panic elsewhere spoils nothing.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Repeats `attempt` until it succeeds. After `limit`, returns its last error.
pub(crate) async fn retry<T, E, F>(limit: Duration, attempt: impl Fn() -> F) -> Result<T, E>
where
    F: Future<Output = Result<T, E>>,
{
    let end = Instant::now() + limit;
    loop {
        let outcome = attempt().await;
        if outcome.is_ok() || Instant::now() > end {
            return outcome;
        }
        drop(outcome);
        sleep(POLL).await;
    }
}
