//! Limit for the commands that a member has sent to the leader (after the slow start of TCP, RFC 5681).
//!
//! A burst is accepted before its rate is known. What was not sent can still be rejected, whereas a sent command that times out
//! has an unknown outcome. So a member sends more only as long as commands complete in good time.

use core::time::Duration;

use super::intake::Intake;
use crate::replica::ReplicaConfig;

/// Bytes from which on no more commands are sent.
#[derive(Debug)]
pub(crate) struct SlowStart {
    window: u64,
    least: u64,
    /// Time in queues up to which the window grows.
    target: Duration,
    timeout: Duration,
    /// Time from sending to completion of the last batch.
    latency: Duration,
}

impl SlowStart {
    /// Initial and smallest window, in bytes, unless the budget for commands is tiny.
    const LEAST: u64 = 64 << 10;
    /// Largest factor by which the window grows in a round trip. A long link must fill before a burst times out.
    const GROWTH_MAX: u128 = 8;

    pub(crate) fn new(config: &ReplicaConfig) -> Self {
        let least = (config.budget.commands / 4).clamp(1, Self::LEAST);
        Self {
            window: least,
            least,
            target: config.request_timeout / 10,
            timeout: config.request_timeout,
            latency: Duration::ZERO,
        }
    }

    pub(crate) const fn window(&self) -> u64 {
        self.window
    }

    /// Returns the time for which a batch may wait for the window. If it were sent later, it might time out.
    pub(crate) fn wait_max(&self) -> Duration {
        let needed = self.latency.saturating_add(self.latency / 2);
        self.timeout.saturating_sub(needed.max(self.timeout / 2))
    }

    /// Takes a batch of `bytes` bytes that was sent `latency` ago. `is_limited` is `true` if other
    /// batches wait for the window.
    pub(crate) fn on_completed(
        &mut self,
        bytes: u64,
        latency: Duration,
        intake: &Intake,
        is_limited: bool,
    ) {
        self.latency = latency;
        if intake.queued(latency) > self.target {
            self.window = self.window.saturating_sub(bytes / 2).max(self.least);
        } else if is_limited {
            // So many times as much would have waited as long as the target allows.
            let waited = latency.saturating_sub(intake.base());
            let factor = self.target.as_nanos() / waited.as_nanos().max(1);
            let more = factor.clamp(2, Self::GROWTH_MAX) as u64 - 1;
            self.window = self.window.saturating_add(bytes.saturating_mul(more));
        }
    }
}
