//! Limit for the memory of all connections together.

use std::sync::atomic::{AtomicUsize, Ordering};

/// Remaining bytes of a limit that all connections share.
#[derive(Debug)]
pub(crate) struct Budget {
    left: AtomicUsize,
    /// Bytes that [`Budget::take_most`] leaves for others.
    reserve: usize,
}

impl Budget {
    pub(crate) const fn new(bytes: usize) -> Self {
        Self {
            left: AtomicUsize::new(bytes),
            reserve: bytes / 8 * 3,
        }
    }

    /// Takes `bytes` from the limit. Returns `false` and takes nothing if less is left.
    pub(crate) fn take(&self, bytes: usize) -> bool {
        self.take_down_to(0, bytes)
    }

    /// Does the same as [`Budget::take`], but always leaves three eighths of the limit for others.
    pub(crate) fn take_most(&self, bytes: usize) -> bool {
        self.take_down_to(self.reserve, bytes)
    }

    fn take_down_to(&self, least: usize, bytes: usize) -> bool {
        let less = |left: usize| left.checked_sub(bytes).filter(|left| *left >= least);
        self.left
            .try_update(Ordering::Relaxed, Ordering::Relaxed, less)
            .is_ok()
    }

    /// Returns bytes to the limit.
    pub(crate) fn give(&self, bytes: usize) {
        // Most requests hold nothing, and threads would take the counter from each other's caches.
        if bytes > 0 {
            self.left.fetch_add(bytes, Ordering::Relaxed);
        }
    }
}
