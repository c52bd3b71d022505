//! Limit for the commands that a member has sent to the leader (after the slow start of TCP, RFC 5681).
//!
//! A burst is accepted before its rate is known. What was not sent can still be rejected, whereas a sent command that times out
//! has an unknown outcome. So a member sends more only as long as commands complete in good time.

use core::time::Duration;

use crate::replica::ReplicaConfig;

/// Bytes from which on no more commands are sent.
#[derive(Debug)]
pub(crate) struct SlowStart {
    window: u64,
    least: u64,
    /// Time in queues up to which the window grows.
    target: Duration,
}

impl SlowStart {
    /// Initial and smallest window, in bytes, unless the budget for commands is tiny.
    const LEAST: u64 = 1 << 20;

    pub(crate) fn new(config: &ReplicaConfig) -> Self {
        let least = (config.budget.commands / 4).clamp(1, Self::LEAST);
        Self {
            window: least,
            least,
            target: config.request_timeout / 10,
        }
    }

    pub(crate) const fn window(&self) -> u64 {
        self.window
    }

    /// Takes a batch of `bytes` bytes that has spent `queued` in queues since it was sent. `is_limited` is `true` if other
    /// batches wait for the window.
    pub(crate) fn on_completed(&mut self, bytes: u64, queued: Duration, is_limited: bool) {
        if queued > self.target {
            self.window = self.window.saturating_sub(bytes / 2).max(self.least);
        } else if is_limited {
            self.window = self.window.saturating_add(bytes);
        }
    }
}
