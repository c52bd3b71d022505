//! Tasks that share their machine code.
//!
//! Tokio's own functions are compiled to 4 kB for each closure, and twice that for each future.
//! These cost two allocations instead, so they are for all tasks but those of each command.
//!
//! This is also the seam for work that blocks. In a simulation, that is a task behind a delay.
#![allow(clippy::disallowed_methods, reason = "this is the seam")]

use std::any::Any;
use std::marker::PhantomData;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::task::{JoinError, JoinHandle};

use super::BoxFuture;
use super::heartbeats::has_other_threads;
use super::threads::{before_disk, is_simulated};

type AnyOutput = Box<dyn Any + Send>;

/// Handle of a task whose output is a `T`. The task goes on if this is dropped.
pub struct Spawned<T> {
    handle: JoinHandle<AnyOutput>,
    output: PhantomData<fn() -> T>,
}

impl<T> Spawned<T> {
    const fn of(handle: JoinHandle<AnyOutput>) -> Self {
        let output = PhantomData;
        Self { handle, output }
    }
}

impl<T: 'static> Future for Spawned<T> {
    type Output = Result<T, JoinError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let output = Pin::new(&mut self.handle).poll(context);
        output.map_ok(|output| *output.downcast().expect("the task was made for this type"))
    }
}

/// Does what [`tokio::spawn`] does.
pub fn spawn<T: Send + 'static>(work: impl Future<Output = T> + Send + 'static) -> Spawned<T> {
    fn start(work: BoxFuture<'static, AnyOutput>) -> JoinHandle<AnyOutput> {
        #[cfg(all(feature = "simulation", tokio_unstable))]
        let work = halt_at_panic(work);
        #[cfg(feature = "simulation")]
        let work = super::simulated::pausable(work);
        tokio::spawn(work)
    }
    // Within the block below, an unboxed future would take its space twice.
    let work = boxed(work);
    Spawned::of(start(Box::pin(async { Box::new(work.await) as AnyOutput })))
}

/// Lets a task stand still after a panic that has failed a simulation.
///
/// A seeded runtime would drop all tasks while it holds its queue. Each destructor that wakes a task
/// then panics, and two in one task abort the process.
#[cfg(all(feature = "simulation", tokio_unstable))]
pub(crate) async fn halt_at_panic<T>(work: impl Future<Output = T>) -> T {
    use std::panic::{AssertUnwindSafe, resume_unwind};

    let has_failed = || super::simulated::Record::current().is_some_and(|run| run.has_failed());
    match futures_util::FutureExt::catch_unwind(AssertUnwindSafe(work)).await {
        Ok(output) => output,
        Err(_) if has_failed() => std::future::pending().await,
        Err(panic) => resume_unwind(panic),
    }
}

/// Does what [`tokio::task::spawn_blocking`] does.
pub fn spawn_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Spawned<T> {
    fn start(work: Box<dyn FnOnce() -> AnyOutput + Send>) -> JoinHandle<AnyOutput> {
        if is_simulated() {
            return tokio::spawn(delayed(work));
        }
        tokio::task::spawn_blocking(work)
    }
    Spawned::of(start(Box::new(|| Box::new(work()))))
}

/// Does the same within a set of tasks.
pub(crate) fn spawn_blocking_in<T: Send + 'static>(
    tasks: &mut tokio::task::JoinSet<T>,
    work: impl FnOnce() -> T + Send + 'static,
) {
    if is_simulated() {
        tasks.spawn(delayed(work));
    } else {
        tasks.spawn_blocking(work);
    }
}

/// Does the same for work that blocks, and also waits for other tasks.
pub fn spawn_blocking_future<T: Send + 'static>(
    work: impl Future<Output = T> + Send + 'static,
) -> Spawned<T> {
    if is_simulated() {
        return spawn(work);
    }
    spawn_blocking(|| tokio::runtime::Handle::current().block_on(work))
}

/// Runs `work` on this thread, while another one takes over the tasks that wait for it. A runtime
/// with one thread has no other.
pub fn leave_worker<T>(work: impl FnOnce() -> T) -> T {
    fn run(work: &mut dyn FnMut()) {
        if has_other_threads() {
            tokio::task::block_in_place(work);
        } else {
            work();
        }
    }
    let mut work = Some(work);
    let mut result = None;
    run(&mut || result = work.take().map(|work| work()));
    result.expect("it has run once")
}

fn delayed<T: Send>(work: impl FnOnce() -> T + Send + 'static) -> BoxFuture<'static, T> {
    Box::pin(async {
        before_disk().await;
        let done = async { work() };
        #[cfg(feature = "simulation")]
        let done = super::simulated::allow_standstill(done);
        done.await
    })
}

/// Erases the type of a future, so that the tasks of a `JoinSet` share their code.
pub fn boxed<'a, T>(work: impl Future<Output = T> + Send + 'a) -> BoxFuture<'a, T> {
    Box::pin(work)
}
