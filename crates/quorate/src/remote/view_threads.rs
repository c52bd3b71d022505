//! Threads for queries on views. They come from tokio's blocking pool, which has 512 by default,
//! and which the host and its program also need for their files.
//!
//! Waking a thread costs more than a short query. So a copy asks for one further thread at a time,
//! and a thread that is done takes the next query.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use quorate_node::runtime::lock;
use quorate_node::runtime::tasks::spawn_blocking;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use tokio::time::Instant;

/// Number of the threads of a host of which each copy gets at most one.
const KEPT: usize = 128;
/// Number of the threads that any query may take.
const COMMON: usize = 64;
/// Time after which a thread takes no further query, because other copies may wait for its place.
const TURN: Duration = Duration::from_millis(10);

/// Share of one copy in the threads of its host.
pub(crate) struct ViewThreads {
    places: Places,
    /// Only its task and its threads own it, so that its queries end with their runtime.
    queue: Mutex<Weak<Queue>>,
}

#[derive(Clone)]
struct Places {
    kept: Arc<Semaphore>,
    common: Arc<Semaphore>,
    /// Right of this copy to one of the kept threads.
    own: Arc<Semaphore>,
}

struct Queue {
    places: Places,
    waiting: Mutex<Waiting>,
}

#[derive(Default)]
struct Waiting {
    /// The limit on the views of a copy bounds them.
    queries: VecDeque<Box<dyn FnOnce() + Send>>,
    has_asked_for_thread: bool,
}

impl Default for ViewThreads {
    fn default() -> Self {
        Self::sharing(Semaphore::new(KEPT).into(), Semaphore::new(COMMON).into())
    }
}

impl ViewThreads {
    fn sharing(kept: Arc<Semaphore>, common: Arc<Semaphore>) -> Self {
        let own = Semaphore::new(1).into();
        Self {
            places: Places { kept, common, own },
            queue: Mutex::default(),
        }
    }

    /// Returns the share of another copy on the same host.
    pub(super) fn for_another_copy(&self) -> Self {
        let Places { kept, common, .. } = self.places.clone();
        Self::sharing(kept, common)
    }

    /// Runs `query` once a thread is free, unless the receiver of its result is dropped before.
    pub(super) fn run<T: Send + 'static>(
        &self,
        query: impl FnOnce() -> T + Send + 'static,
    ) -> oneshot::Receiver<T> {
        let (caller, result) = oneshot::channel();
        let queue = self.queue();
        lock(&queue.waiting).queries.push_back(Box::new(move || {
            if !caller.is_closed() {
                let _ = caller.send(query());
            }
        }));
        queue.ask_for_thread();
        result
    }

    fn queue(&self) -> Arc<Queue> {
        let mut present = lock(&self.queue);
        present.upgrade().unwrap_or_else(|| {
            let new = Arc::new(Queue {
                places: self.places.clone(),
                waiting: Mutex::default(),
            });
            *present = Arc::downgrade(&new);
            new
        })
    }
}

impl Queue {
    /// Makes sure that a thread is on its way while queries wait. Those that run may be slow.
    fn ask_for_thread(self: &Arc<Self>) {
        let mut waiting = lock(&self.waiting);
        if waiting.queries.is_empty() || waiting.has_asked_for_thread {
            return;
        }
        waiting.has_asked_for_thread = true;
        drop(waiting);
        let this = Arc::clone(self);
        tokio::spawn(async move {
            let place = this.places.clone().take().await;
            spawn_blocking(move || {
                this.work();
                drop(place);
            });
        });
    }

    fn work(self: &Arc<Self>) {
        let began = Instant::now();
        lock(&self.waiting).has_asked_for_thread = false;
        let next = || lock(&self.waiting).queries.pop_front();
        while let Some(query) = next() {
            self.ask_for_thread();
            query();
            if began.elapsed() >= TURN {
                return;
            }
        }
    }
}

impl Places {
    /// Waits for a kept thread and the right to it, or for a common one.
    async fn take(self) -> [Option<OwnedSemaphorePermit>; 2] {
        let kept = async {
            let own = self.own.acquire_owned().await.ok();
            [self.kept.acquire_owned().await.ok(), own]
        };
        tokio::select! {
            biased;
            place = kept => place,
            common = self.common.acquire_owned() => [common.ok(), None],
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_busy_copy_leaves_threads_to_others_and_runs_no_abandoned_query() {
        let busy = ViewThreads::sharing(Semaphore::new(2).into(), Semaphore::new(2).into());
        let mut slow = [(); 3].map(|()| {
            let (begins, has_begun) = oneshot::channel();
            let (end, ended) = oneshot::channel::<()>();
            let result = busy.run(move || (begins.send(()), ended.blocking_recv()));
            (has_begun, end, result)
        });
        for (has_begun, ..) in &mut slow {
            assert_eq!(has_begun.await, Ok(()));
        }

        let (ran, has_run) = oneshot::channel();
        let abandoned = busy.run(move || ran.send(()));
        let mut waiting = busy.run(|| 2);
        assert_eq!(busy.for_another_copy().run(|| 1).await, Ok(1));
        assert!(waiting.try_recv().is_err());

        drop(abandoned);
        drop(slow);
        assert_eq!(waiting.await, Ok(2));
        assert!(has_run.await.is_err());
    }
}
