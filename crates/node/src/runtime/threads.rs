//! Seam for the threads of a host.
//!
//! The work of a thread is a future that may block. In a simulation it is a task, and lets time
//! pass only where it awaits.
#![allow(clippy::disallowed_methods, reason = "this is the seam")]

use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, Builder, JoinHandle};
use std::time::{Duration, Instant};

use quorate_journal::{Disk, Journal, JournalError, JournalEvent, JournalThread};

use super::BoxFuture;
#[cfg(feature = "simulation")]
use crate::runtime::simulated::{Process, pausable};

/// Handle of a thread, which goes on if this is dropped.
pub(crate) struct Thread(Option<JoinHandle<()>>);

impl Thread {
    pub(crate) fn spawn(name: &str, work: BoxFuture<'static, ()>) -> io::Result<Self> {
        if is_simulated() {
            #[cfg(feature = "simulation")]
            let work = crate::runtime::simulated::allow_standstill(pausable(work));
            tokio::spawn(work);
            return Ok(Self(None));
        }
        let thread = Builder::new().name(name.to_owned()).spawn(|| {
            block_for(Duration::MAX, work);
        });
        Ok(Self(Some(thread?)))
    }

    /// Waits for a thread whose work has ended. Returns `false` if it has panicked.
    pub(crate) fn join(self) -> bool {
        self.0.is_none_or(|thread| thread.join().is_ok())
    }
}

/// Starts the thread of a journal.
pub(crate) fn start_journal(
    journal: Journal<impl Disk<File: Send> + Send + 'static>,
    notify: impl FnMut(JournalEvent) + Send + 'static,
) -> Result<JournalThread, JournalError> {
    #[cfg(feature = "simulation")]
    if let Some(process) = Process::current() {
        let (thread, steps) = JournalThread::in_steps(journal, notify)?;
        process.run_journal(steps);
        return Ok(thread);
    }
    JournalThread::spawn(journal, notify)
}

/// Returns `true` within a simulation, where no thread may be started.
pub fn is_simulated() -> bool {
    cfg_select! {
        feature = "simulation" => Process::current().is_some(),
        _ => false,
    }
}

/// Lets a [`Thread`] wait for `future`. Returns `None` once `limit` has passed.
pub(crate) async fn wait_for<F: Future>(limit: Duration, future: F) -> Option<F::Output> {
    if is_simulated() {
        return tokio::time::timeout(limit, future).await.ok();
    }
    block_for(limit, future)
}

/// Does the same within a call that blocks. A simulation cannot let time pass there, and only
/// completes the writes of its journals.
pub(crate) fn block_for<F: Future>(limit: Duration, future: F) -> Option<F::Output> {
    #[cfg(feature = "simulation")]
    if let Some(process) = Process::current() {
        process.complete_writes();
        return futures_util::FutureExt::now_or_never(future);
    }
    let until = Instant::now().checked_add(limit);
    let waker = Waker::from(Arc::new(Unpark(thread::current())));
    let mut future = pin!(future);
    loop {
        if let Poll::Ready(output) = future.as_mut().poll(&mut Context::from_waker(&waker)) {
            return Some(output);
        }
        match until {
            Some(until) => thread::park_timeout(until.checked_duration_since(Instant::now())?),
            None => thread::park(),
        }
    }
}

/// Takes the time that the next calls of the disk need in a simulation.
#[cfg_attr(
    not(feature = "simulation"),
    allow(clippy::unused_async, reason = "for simulations")
)]
pub(crate) async fn before_disk() {
    #[cfg(feature = "simulation")]
    Process::await_disk().await;
}

/// Takes the time for which a task of a late or paused host waits in a simulation.
#[cfg_attr(
    not(feature = "simulation"),
    allow(clippy::unused_async, reason = "for simulations")
)]
pub(crate) async fn before_turn() {
    #[cfg(feature = "simulation")]
    if let Some(delay) = Process::current().and_then(|process| process.draw_lateness()) {
        Box::pin(tokio::time::sleep(delay)).await;
    }
    #[cfg(feature = "simulation")]
    pausable(async {}).await;
}

struct Unpark(thread::Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

#[cfg(test)]
mod tests {
    use quorate_handoff::{Closed, batch_queue};

    use super::*;

    #[test]
    fn a_thread_wakes_for_an_item_for_the_end_and_after_its_limit() {
        let (sender, mut queue) = batch_queue(16);
        assert_eq!(block_for(Duration::from_millis(1), queue.ready()), None);
        // By now this thread is most likely parked. If not, the results are the same.
        let producer = thread::spawn(move || {
            thread::sleep(Duration::from_millis(20));
            sender.push(7, 1).expect("there is room");
            thread::sleep(Duration::from_millis(20));
        });
        assert_eq!(block_for(Duration::MAX, queue.ready()), Some(Ok(())));
        let mut items = Vec::new();
        queue.take(&mut items);
        assert_eq!(block_for(Duration::MAX, queue.ready()), Some(Err(Closed)));
        assert_eq!(items, [7]);
        producer.join().expect("it does not panic");
    }
}
