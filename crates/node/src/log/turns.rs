//! The count of a log's turns. By it, a keeper finds the few of its copies that may have changed.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::{Relaxed, Release};

/// Twice the number of the turns that have ended. It is odd during a turn, and after one that has
/// ended the run. Only the task of the log writes it.
#[derive(Clone, Debug)]
pub(crate) struct Turns(Arc<AtomicU64>);

impl Turns {
    /// Returns the count of a log that is about to take its first turn.
    pub(crate) fn new() -> Self {
        Self(Arc::new(AtomicU64::new(1)))
    }

    pub(crate) fn begin(&self) {
        self.0.store(self.0.load(Relaxed) | 1, Release);
    }

    pub(crate) fn end(&self) {
        self.0.store(self.0.load(Relaxed) + 1, Release);
    }

    /// Returns `true` unless the log has waited for inputs ever since it was last `seen`.
    pub(crate) fn has_moved(&self, seen: &mut u64) -> bool {
        let count = self.0.load(std::sync::atomic::Ordering::Acquire);
        std::mem::replace(seen, count) != count || count % 2 == 1
    }
}
