//! Work that goes on while its caller is not polled.
//!
//! A future that nobody polls keeps its locks and its place in queues, and a runtime with one thread
//! stands still between two calls of `block_on`. So work on which other callers depend runs in a
//! task, on a runtime that has threads of its own.

use std::panic::resume_unwind;
use std::sync::Mutex;
use std::task::{Context, Poll, ready};

use quorate_core::RequestError;
use tokio::runtime::{Builder, Handle, Id, Runtime, RuntimeFlavor};
use tokio::sync::mpsc::Sender;
use tokio::sync::mpsc::error::TrySendError;
use tokio::task::{JoinError, JoinSet};

use super::lock;
use super::tasks::boxed;
use super::threads::is_simulated;

/// Returns the current runtime if it has worker threads, and otherwise the [`spare_runtime`].
pub fn steady_runtime() -> Handle {
    Handle::try_current()
        .ok()
        .filter(|current| current.runtime_flavor() != RuntimeFlavor::CurrentThread)
        .or_else(spare_runtime)
        .unwrap_or_else(Handle::current)
}

/// Returns a runtime with one worker, which begins with its first use and ends with the process.
/// `None` if the system cannot start it at present, and in a simulation.
pub fn spare_runtime() -> Option<Handle> {
    static SPARE: Mutex<Option<Runtime>> = Mutex::new(None);
    if is_simulated() {
        return None;
    }
    let mut spare = lock(&SPARE);
    if spare.is_none() {
        let mut builder = Builder::new_multi_thread();
        builder.worker_threads(1).thread_name("quorate-client");
        *spare = builder.enable_all().build().ok();
    }
    spare.as_ref().map(|runtime| runtime.handle().clone())
}

/// Starts a task on the [`steady_runtime`]. It may still be dropped with that runtime.
pub fn spawn_steady(work: impl Future<Output = ()> + Send + 'static) {
    steady_runtime().spawn(boxed(work));
}

/// Starts such a task, which ends when the returned future is dropped. Fails if its runtime ends.
pub fn in_task<T: Send + 'static>(
    work: impl Future<Output = T> + Send + 'static,
) -> impl Future<Output = Result<T, RequestError>> {
    let mut task = JoinSet::new();
    task.spawn_on(boxed(work), &steady_runtime());
    async move { output_of(task.join_next().await) }
}

/// Sends `item`, or drops it if the queue is closed. A task waits for a full queue, because the
/// queue would also give its free places to waiting futures that are not polled.
pub fn enqueue<T: Send + 'static>(queue: &Sender<T>, item: T) -> impl Future<Output = ()> + use<T> {
    let waiting = match queue.try_send(item) {
        Err(TrySendError::Full(item)) => {
            let queue = queue.clone();
            Some(boxed(in_task(async move { drop(queue.send(item).await) })))
        }
        Ok(()) | Err(TrySendError::Closed(_)) => None,
    };
    async move {
        if let Some(waiting) = waiting {
            let _ = waiting.await;
        }
    }
}

fn output_of<T>(joined: Option<Result<T, JoinError>>) -> Result<T, RequestError> {
    match joined.map(|joined| joined.map_err(JoinError::try_into_panic)) {
        Some(Ok(output)) => Ok(output),
        Some(Err(Ok(panic))) => resume_unwind(panic),
        Some(Err(Err(_))) | None => Err(RequestError::Stopped),
    }
}

/// At most one task of a stream, which ends when this is dropped.
pub struct Background<T>(Option<(Id, JoinSet<T>)>);

impl<T> Default for Background<T> {
    fn default() -> Self {
        Self(None)
    }
}

impl<T: Send + 'static> Background<T> {
    /// Polls the task, and begins it if there is none on `runtime`. Fails if that has ended.
    pub fn poll<F: Future<Output = T> + Send + 'static>(
        &mut self,
        context: &mut Context<'_>,
        runtime: &Handle,
        begin: impl FnOnce() -> F,
    ) -> Poll<Result<T, RequestError>> {
        // The former runtime may have ended, or stand still.
        self.0.take_if(|(former, _)| *former != runtime.id());
        let (_, task) = self.0.get_or_insert_with(|| {
            let mut task = JoinSet::new();
            task.spawn_on(boxed(begin()), runtime);
            (runtime.id(), task)
        });
        let joined = ready!(task.poll_join_next(context));
        self.0 = None;
        Poll::Ready(output_of(joined))
    }
}
