//! Time that a start after a crash would spend on the entries behind the last complete snapshot.
//!
//! Their size says little about that: a short command can scan a whole database.

use std::time::Duration;

use quorate_core::Instant;

/// Replay that is never worth a snapshot.
const REPLAY_MIN: Duration = Duration::from_secs(3);
/// Number of times that a replay may take as long as a complete snapshot.
const FACTOR: u32 = 5;
/// Highest speed that is assumed for a snapshot. The state may have grown since the last one.
const BYTES_PER_MICROSECOND: u64 = 100;
/// Time of applying from which on its speed counts as known.
const SAMPLE_MIN: Duration = Duration::from_secs(1);

/// Measurements since the last complete snapshot began, or since the start.
#[derive(Debug, Default)]
pub(super) struct ReplayCost {
    applying: Duration,
    bytes: u64,
    /// Start of the snapshot that was begun last, if that is complete.
    snapshot_began: Option<Instant>,
    snapshot_took: Duration,
}

impl ReplayCost {
    /// Records applied entries. Returns `true` if it is worth asking [`Self::is_too_high`].
    pub(super) fn on_applied(&mut self, bytes: u64, took: Duration) -> bool {
        self.bytes += bytes;
        self.applying += took;
        self.applying >= SAMPLE_MIN
    }

    pub(super) fn on_snapshot_begun(&mut self, now: Instant, is_complete: bool) {
        self.snapshot_began = is_complete.then_some(now);
        if is_complete {
            self.applying = Duration::ZERO;
            self.bytes = 0;
        }
    }

    pub(super) fn on_snapshot_stored(&mut self, now: Instant) {
        if let Some(began) = self.snapshot_began.take() {
            self.snapshot_took = now.since(began);
        }
    }

    /// Returns `true` if a complete snapshot is due, given the size of the last one and of all
    /// entries behind it.
    pub(super) fn is_too_high(&self, complete: u64, entries: u64) -> bool {
        // Entries from before the start, or from another member, count as equally slow.
        let scale = (entries / self.bytes.max(1)).clamp(1, u32::MAX.into()) as u32;
        let writing = Duration::from_micros((complete + entries) / BYTES_PER_MICROSECOND);
        let limit = REPLAY_MIN.max(writing.max(self.snapshot_took) * FACTOR);
        self.applying.saturating_mul(scale) >= limit
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Applies `bytes` in each second, and returns the second in which a snapshot is due.
    fn due_after(cost: &mut ReplayCost, bytes: u64, complete: u64, former: u64) -> Option<u64> {
        (1..1000).find(|second| {
            cost.on_applied(bytes, Duration::from_secs(1))
                && cost.is_too_high(complete, former + second * bytes)
        })
    }

    #[test]
    fn a_snapshot_is_due_once_a_replay_would_take_several_times_as_long() {
        let new = ReplayCost::default;
        assert_eq!(due_after(&mut new(), 100, 0, 0), Some(3));
        assert_eq!(due_after(&mut new(), 100, 2_000_000_000, 0), Some(101));
        assert_eq!(due_after(&mut new(), 100, 2_000_000_000, 20_000), Some(1));
        assert_eq!(due_after(&mut new(), 50_000_000, 0, 0), None);

        let mut cost = new();
        due_after(&mut cost, 100, 0, 0);
        for (is_complete, seconds) in [(true, 4), (false, 60)] {
            cost.on_snapshot_begun(Instant::ZERO, is_complete);
            cost.on_snapshot_stored(Instant::ZERO + Duration::from_secs(seconds));
        }
        assert_eq!(due_after(&mut cost, 100, 0, 0), Some(20));
    }
}
