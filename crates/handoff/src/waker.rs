//! Slot for the waker of one waiting task.

use std::task::{Context, Waker};

/// Waker of a waiting task, or nothing while the task runs.
///
/// The slot is behind the same mutex as the data that the task waits for. So the task checks the data and registers its waker
/// in one step, and no wake-up is lost.
///
/// Waking or dropping a waker can run foreign code: the last waker of a task drops the task, which may own the other end of the
/// same queue. So the methods return wakers, and the caller releases the lock before it wakes or drops them.
#[derive(Debug, Default)]
pub(crate) struct WakerSlot(Option<Waker>);

impl WakerSlot {
    /// Registers the task of `context`. Returns the previous waker, which must be dropped without the lock.
    #[must_use = "a waker is dropped only after the lock is released"]
    #[inline]
    pub(crate) fn register(&mut self, context: &Context<'_>) -> Option<Waker> {
        match &self.0 {
            Some(waker) if waker.will_wake(context.waker()) => None,
            _ => self.0.replace(context.waker().clone()),
        }
    }

    /// Removes the waker, to be woken after the lock is released.
    #[must_use = "a waker that was removed must be woken"]
    pub(crate) fn take(&mut self) -> Option<Waker> {
        self.0.take()
    }
}

/// Wakes a task, if there is one. Must not be called with a lock.
#[inline]
pub(crate) fn wake(waker: Option<Waker>) {
    if let Some(waker) = waker {
        waker.wake();
    }
}
