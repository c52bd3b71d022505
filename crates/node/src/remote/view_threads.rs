//! Threads for queries on views. They come from tokio's blocking pool, which has 512 by default,
//! and which the host and its program also need for their files.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};

use crate::runtime::tasks::{spawn, spawn_blocking};

/// Number of the threads of a host of which each copy gets at most one.
const KEPT: usize = 128;
/// Number of the threads that any query may take.
const COMMON: usize = 64;

/// Share of one copy in the threads of its host.
#[derive(Clone)]
pub(crate) struct ViewThreads {
    kept: Arc<Semaphore>,
    common: Arc<Semaphore>,
    /// Right of this copy to one of the kept threads.
    own: Arc<Semaphore>,
}

/// A kept thread with the right to it, or a common one.
type Place = (OwnedSemaphorePermit, Option<OwnedSemaphorePermit>);

impl Default for ViewThreads {
    fn default() -> Self {
        Self::new(KEPT, COMMON)
    }
}

impl ViewThreads {
    fn new(kept: usize, common: usize) -> Self {
        Self {
            kept: Semaphore::new(kept).into(),
            common: Semaphore::new(common).into(),
            own: Semaphore::new(1).into(),
        }
    }

    /// Returns the share of another copy on the same host.
    pub(super) fn for_another_copy(&self) -> Self {
        Self {
            own: Semaphore::new(1).into(),
            ..self.clone()
        }
    }

    /// Runs `query` once a thread is free, unless the receiver of its result is dropped before.
    pub(super) fn run<T: Send + 'static>(
        &self,
        query: impl FnOnce() -> T + Send + 'static,
    ) -> oneshot::Receiver<T> {
        let (mut caller, result) = oneshot::channel();
        let begin = |place: Place, caller: oneshot::Sender<T>| {
            spawn_blocking(move || {
                let _place = place;
                if !caller.is_closed() {
                    let _ = caller.send(query());
                }
            });
        };
        if let Some(place) = self.free_place() {
            begin(place, caller);
        } else {
            let this = self.clone();
            spawn(async move {
                tokio::select! {
                    () = caller.closed() => {}
                    Some(place) = this.next_place() => begin(place, caller),
                }
            });
        }
        result
    }

    fn free_place(&self) -> Option<Place> {
        let take = |places: &Arc<Semaphore>| Arc::clone(places).try_acquire_owned().ok();
        let kept = take(&self.own).and_then(|own| Some((take(&self.kept)?, Some(own))));
        kept.or_else(|| Some((take(&self.common)?, None)))
    }

    async fn next_place(self) -> Option<Place> {
        let kept = async {
            let own = self.own.acquire_owned().await.ok();
            Some((self.kept.acquire_owned().await.ok()?, own))
        };
        tokio::select! {
            biased;
            place = kept => place,
            common = self.common.acquire_owned() => Some((common.ok()?, None)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_busy_copy_leaves_threads_to_others_and_runs_no_abandoned_query() {
        let busy = ViewThreads::new(2, 2);
        let places: Vec<_> = std::iter::from_fn(|| busy.free_place()).collect();
        assert_eq!(places.len(), 3);

        let (ran, has_run) = oneshot::channel();
        let abandoned = busy.run(move || ran.send(()));
        let mut waiting = busy.run(|| 2);
        assert_eq!(busy.for_another_copy().run(|| 1).await, Ok(1));
        assert!(waiting.try_recv().is_err());

        drop(abandoned);
        drop(places);
        assert_eq!(waiting.await, Ok(2));
        assert!(has_run.await.is_err());
    }
}
