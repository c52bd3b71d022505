//! Pace at which a member writes its own snapshots.
//!
//! A snapshot competes with the journal for the disk and the processors. So it begins in short steps, between which commits get their
//! turn. That can slow it down a lot on a busy machine, and the log fills up meanwhile. So it soon continues at full speed.

use std::thread;
use std::time::Duration;

use tokio::time::Instant;

/// Bytes between two syncs of a short step.
const STEP_BYTES: usize = 512 << 10;
/// Short steps last for this part of the time since the last snapshot began.
const SHARE: u32 = 3;
/// They never last longer, because writes may come much faster than they did.
const SHORT_MAX: Duration = Duration::from_millis(500);

/// Pace of the snapshots of one member.
pub(crate) struct Pace {
    /// Start of the last snapshot, or of the member.
    begun: Instant,
    /// End of its short steps.
    short_until: Instant,
    /// Bytes since the last short step.
    unsynced: usize,
}

impl Pace {
    pub(crate) const fn new(now: Instant) -> Self {
        Self {
            begun: now,
            short_until: now,
            unsynced: 0,
        }
    }

    /// Records the start of a snapshot.
    pub(crate) fn begin(&mut self, now: Instant) {
        let short = (now.duration_since(self.begun) / SHARE).min(SHORT_MAX);
        *self = Self::new(now);
        self.short_until += short;
    }

    /// Notes that a chunk of the snapshot was written. Returns `true` if a short step ends with it.
    pub(crate) fn on_written(&mut self, bytes: usize) -> bool {
        if Instant::now() >= self.short_until {
            return false;
        }
        thread::yield_now();
        self.unsynced += bytes;
        let is_step = self.unsynced >= STEP_BYTES;
        if is_step {
            self.unsynced = 0;
        }
        is_step
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_steps_end_soon_if_snapshots_follow_each_other_quickly() {
        let mut now = Instant::now();
        let mut pace = Pace::new(now);
        for (pause, short) in [(900, 300), (30, 10), (60_000, 500), (0, 0)] {
            now += Duration::from_millis(pause);
            pace.begin(now);
            assert_eq!(pace.short_until - now, Duration::from_millis(short));
        }
    }
}
