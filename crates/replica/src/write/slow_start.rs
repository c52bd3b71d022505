//! Limit for the commands that a member has sent to the leader (after the slow start of TCP, RFC 5681).
//!
//! A burst is accepted before its rate is known. What was not sent can still be rejected, whereas a sent command that times out
//! has an unknown outcome. So a member sends more only as long as commands complete in good time.
//!
//! The leader has the same window once more for the commands of all other members together (`forwards`).

use core::time::Duration;

use quorate_core::Instant;

use super::intake::Intake;
use crate::ReplicaConfig;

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
    /// Time until which the link counts as full, because a batch has waited for longer than the target.
    full_until: Instant,
}

impl SlowStart {
    /// Initial and smallest window, in bytes, unless the budget for commands is tiny. TCP begins with about as much (RFC 6928).
    const LEAST: u64 = 16 << 10;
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
            full_until: Instant::ZERO,
        }
    }

    pub(crate) const fn window(&self) -> u64 {
        self.window
    }

    /// Returns a little more than the window, which grows only while something waits for it.
    pub(crate) const fn burst(&self) -> u64 {
        self.window.saturating_add(self.window / 2)
    }

    pub(crate) const fn target(&self) -> Duration {
        self.target
    }

    /// Returns the time until which a batch may wait for the window, if it has waited `since` then. If it were sent later,
    /// it might time out.
    pub(crate) fn wait_until(&self, since: Instant) -> Instant {
        // A long wait only serves to find the rate of a burst. Behind a full link, the next batch can take several times
        // as long as the last one.
        let part = if since < self.full_until { 4 } else { 2 };
        let left = self.timeout.saturating_sub(self.latency.saturating_mul(2));
        // One slow batch may have met a stall that is over, so some time is always left for the next completion.
        since + left.clamp(self.target, self.timeout / part)
    }

    /// Takes a batch of `bytes` bytes that was `sent` and has completed `now`. `base` is the latency without queues.
    /// `is_limited` is `true` if other batches wait for the window.
    pub(crate) fn on_completed(
        &mut self,
        now: Instant,
        sent: Instant,
        bytes: u64,
        base: Duration,
        is_limited: bool,
    ) {
        let latency = now.since(sent);
        self.latency = latency;
        if Intake::queued(latency, base) > self.target {
            self.full_until = now + self.timeout;
            // The window has gone on growing while this batch waited, so a late window shrinks to a quarter.
            let less = bytes - bytes / 4;
            self.window = self.window.saturating_sub(less).max(self.least);
        } else if is_limited {
            // So many times as much would have waited as long as the target allows.
            let waited = latency.saturating_sub(base);
            let factor = self.target.as_nanos() / waited.as_nanos().max(1);
            let more = factor.clamp(2, Self::GROWTH_MAX) as u64 - 1;
            self.window = self.window.saturating_add(bytes.saturating_mul(more));
        }
    }
}
