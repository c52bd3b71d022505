//! Seam for work that blocks.

use tokio::task::JoinHandle;

/// Does what [`tokio::task::spawn_blocking`] does. A simulation has no threads, and uses a task.
#[allow(clippy::disallowed_methods, reason = "this is the seam")]
pub(crate) fn spawn_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> JoinHandle<T> {
    #[cfg(feature = "turmoil")]
    if turmoil::in_simulation() {
        return tokio::spawn(async { work() });
    }
    tokio::task::spawn_blocking(work)
}
