//! Limits on the rate and the memory of the requests that a port accepts.

use std::sync::Mutex;
use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use quorate_node::runtime::lock;
use tokio::time::Instant;

/// Limit on requests per second, by the generic cell rate algorithm. A second's worth may come at once.
pub(super) struct RateLimit {
    interval: Duration,
    /// Time at which all accepted requests would have been served at the limit.
    served_at: Mutex<Instant>,
}

impl RateLimit {
    const BURST: Duration = Duration::from_secs(1);

    pub(super) fn new(per_second: u32) -> Self {
        Self {
            interval: Self::BURST / per_second.max(1),
            served_at: Mutex::new(Instant::now()),
        }
    }

    /// Counts a request, or returns the time until one is accepted.
    pub(super) fn accept(&self, now: Instant) -> Result<(), Duration> {
        let mut served_at = lock(&self.served_at);
        let next = now.max(*served_at) + self.interval;
        if next > now + Self::BURST {
            return Err(next - (now + Self::BURST));
        }
        *served_at = next;
        Ok(())
    }
}

/// Number of bytes that are still free. Nobody waits for them.
pub(super) struct Budget(AtomicU32);

impl Budget {
    pub(super) const fn new(bytes: u32) -> Self {
        Self(AtomicU32::new(bytes))
    }

    /// Takes `bytes`, or returns `false` if fewer are free.
    pub(super) fn take(&self, bytes: u32) -> bool {
        let left = |free: u32| free.checked_sub(bytes);
        self.0.try_update(Relaxed, Relaxed, left).is_ok()
    }

    pub(super) fn give_back(&self, bytes: u32) {
        self.0.fetch_add(bytes, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_of_requests_may_come_at_once_and_then_the_rate() {
        let limit = RateLimit::new(10);
        let now = Instant::now();
        let accepted = |at| (0..99).filter(|_| limit.accept(at).is_ok()).count();
        assert_eq!(accepted(now), 10);
        assert_eq!(limit.accept(now), Err(Duration::from_millis(100)));
        assert_eq!(accepted(now + Duration::from_millis(350)), 3);
        assert_eq!(accepted(now + Duration::from_secs(60)), 10);
    }

    #[test]
    fn a_budget_gives_all_of_the_bytes_or_none() {
        let budget = Budget::new(10);
        assert!(budget.take(7));
        assert!(!budget.take(4));
        assert!(budget.take(3));
        budget.give_back(7);
        assert!(!budget.take(8));
        assert!(budget.take(7));
    }
}
