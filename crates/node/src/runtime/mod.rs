//! Means of the process that logs and hosts use: clocks, threads, disks, links and memory.
//!
//! A simulation replaces what lies below `clock`, `system`, `files`, `threads` and `tasks`, and
//! may lower each `knob`.

pub mod any_disk;
pub mod background;
pub mod buffers;
pub mod clock;
pub(crate) mod file_check;
pub mod files;
pub(crate) mod gather;
pub mod headroom;
pub(crate) mod heartbeats;
pub mod knob;
pub(crate) mod lane_limits;
pub(crate) mod links;
pub mod log_filter;
pub(crate) mod memory;
pub(crate) mod on_demand;
#[cfg(feature = "simulation")]
pub mod simulated;
pub mod system;
pub mod tasks;
pub mod threads;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::sync::{Mutex, MutexGuard, PoisonError};

use quorate_engine::panic_message;
use tracing::Span;

use crate::error::StartError;

/// Future of a method of a trait object.
pub type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// Locks a mutex, also after a panic in another log.
pub fn lock<T: ?Sized>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Does work that blocks on the disk.
pub async fn blocking<T: Send + 'static, E: Send + 'static>(
    work: impl FnOnce() -> Result<T, E> + Send + 'static,
) -> Result<T, StartError>
where
    StartError: From<E>,
{
    let span = Span::current();
    let done = tasks::spawn_blocking(move || catch_panic(|| span.in_scope(work))).await;
    let done = done.unwrap_or_else(|error| Err(error.to_string()));
    Ok(done.map_err(StartError::Panicked)??)
}

/// Returns the result of `work`, or the message of its panic.
pub fn catch_panic<T>(work: impl FnOnce() -> T) -> Result<T, String> {
    let done = catch_unwind(AssertUnwindSafe(work));
    #[cfg(feature = "simulation")]
    simulated::pass_standstill();
    done.map_err(|panic| panic_message(&*panic).to_owned())
}
