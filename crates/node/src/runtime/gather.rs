//! Lets busy logs share a system call, and a log that is alone go ahead at once.

use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};

use tokio::sync::Notify;
use tokio::task::yield_now;

/// Number of uses in a row after which a log counts as alone.
const ALONE_AFTER: u32 = 8;
/// Number of times that the ready tasks run first. One input passes through several: a socket, a log and a client.
const ROUNDS: usize = 3;

/// Lets the tasks run that are ready.
///
/// This waits for no timer. So groups grow while the processors are busy, and cost little time while they are not.
pub(crate) async fn let_others_run() {
    for _ in 0..ROUNDS {
        yield_now().await;
    }
}

/// Users of a queue, and the signal for the task that empties it.
#[derive(Default)]
pub(crate) struct Gather {
    /// Last user, and the number of its further uses in a row. They only guide the timing, so races do no harm.
    last: (AtomicU64, AtomicU32),
    is_filled: AtomicBool,
    filled: Notify,
}

impl Gather {
    /// Notes a use by a log. Returns `true` if it [is alone](Self::is_alone).
    pub(crate) fn on_use(&self, log: u64) -> bool {
        let (user, streak) = &self.last;
        let count = if user.swap(log, Ordering::Relaxed) == log {
            ALONE_AFTER.min(streak.load(Ordering::Relaxed) + 1)
        } else {
            0
        };
        streak.store(count, Ordering::Relaxed);
        count == ALONE_AFTER
    }

    /// Returns `true` if no other log has used the queue for a while.
    pub(crate) fn is_alone(&self, log: u64) -> bool {
        let (user, streak) = &self.last;
        (user.load(Ordering::Relaxed), streak.load(Ordering::Relaxed)) == (log, ALONE_AFTER)
    }

    /// Notes that a log has left something in the queue.
    pub(crate) fn on_queued(&self) {
        if !self.is_filled.swap(true, Ordering::AcqRel) {
            self.filled.notify_one();
        }
    }

    /// Waits until something is queued and other logs could add to it. The caller must then empty the queue.
    pub(crate) async fn ready(&self) {
        self.filled.notified().await;
        let_others_run().await;
        // A swap, so that the caller sees the queue as the last log has left it.
        self.is_filled.swap(false, Ordering::AcqRel);
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::{Context, Waker};

    use super::*;

    #[test]
    fn a_log_is_alone_until_another_one_comes() {
        let gather = Gather::default();
        let shared = (0..100).take_while(|_| !gather.on_use(1)).count();
        assert_eq!(shared, ALONE_AFTER as usize);
        assert!(gather.is_alone(1) && !gather.is_alone(2));
        assert!(!gather.on_use(2) && !gather.on_use(1) && !gather.is_alone(1));
    }

    #[test]
    fn all_that_is_queued_during_the_wait_leaves_at_once() {
        let gather = Gather::default();
        let polls = |queues: bool| {
            let (mut ready, mut context) =
                (pin!(gather.ready()), Context::from_waker(Waker::noop()));
            (0..100).find(|_| {
                queues.then(|| gather.on_queued());
                ready.as_mut().poll(&mut context).is_ready()
            })
        };
        assert_eq!(polls(true), Some(ROUNDS));
        assert_eq!(polls(false), None);
        assert_eq!(polls(true), Some(ROUNDS));
    }
}
