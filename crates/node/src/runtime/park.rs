//! Blocking waits for the member's own threads.

use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, Thread};
use std::time::{Duration, Instant};

use quorate_handoff::{BatchReceiver, Closed};

struct Unpark(Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

/// Locks a mutex, also after a panic in another log.
pub(crate) fn lock<T: ?Sized>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Returns a waker that unparks the current thread.
pub(crate) fn waker() -> Waker {
    Waker::from(Arc::new(Unpark(thread::current())))
}

/// Waits until `queue` has items (`true`) or `patience` has passed (`false`).
///
/// # Errors
/// The queue is closed and empty.
pub(crate) fn wait<T>(
    queue: &mut BatchReceiver<T>,
    waker: &Waker,
    patience: Option<Duration>,
) -> Result<bool, Closed> {
    let until = patience.and_then(|patience| Instant::now().checked_add(patience));
    loop {
        if let Poll::Ready(ready) = queue.poll_ready(&Context::from_waker(waker)) {
            return ready.map(|()| true);
        }
        let Some(until) = until else {
            thread::park();
            continue;
        };
        let left = until.saturating_duration_since(Instant::now());
        if left.is_zero() {
            return Ok(false);
        }
        thread::park_timeout(left);
    }
}

/// Runs a future to completion on this thread.
pub(crate) fn block_on<F: Future>(future: F, waker: &Waker) -> F::Output {
    let mut future = pin!(future);
    loop {
        if let Poll::Ready(output) = future.as_mut().poll(&mut Context::from_waker(waker)) {
            return output;
        }
        thread::park();
    }
}

#[cfg(test)]
mod tests {
    use quorate_handoff::batch_queue;

    use super::*;

    #[test]
    fn a_thread_wakes_for_an_item_for_the_end_and_after_its_patience() {
        let (sender, mut queue) = batch_queue(16);
        let waker = waker();
        assert_eq!(
            wait(&mut queue, &waker, Some(Duration::from_millis(1))),
            Ok(false)
        );
        // By now this thread is most likely parked. If not, the results are the same.
        let producer = thread::spawn(move || {
            thread::sleep(Duration::from_millis(20));
            sender.push(7, 1).expect("there is room");
            thread::sleep(Duration::from_millis(20));
        });
        assert_eq!(wait(&mut queue, &waker, None), Ok(true));
        let mut items = Vec::new();
        queue.take(&mut items);
        assert_eq!(wait(&mut queue, &waker, None), Err(Closed));
        assert_eq!(items, [7]);
        producer.join().expect("it does not panic");
    }
}
