//! Clocks of members.

use quorate_core::{Instant, Timestamp};
use quorate_replica::Clock;

use crate::Moment;

/// Wall-clock time at the start of a run, in milliseconds since the Unix epoch.
const WALL: u64 = 1_700_000_000_000;

/// Returns the true wall-clock time.
pub(crate) const fn true_wall(now: Moment) -> Timestamp {
    Timestamp(WALL + now.0 / 1_000_000)
}

/// Monotonic clock and wall clock of one host. Both can be wrong.
#[derive(Clone, Debug)]
pub(crate) struct MemberClock {
    /// Virtual time at which the monotonic clock showed `base`.
    origin: Moment,
    base: u64,
    /// Drift of the monotonic clock in parts per million. Positive values are fast.
    ppm: i64,
    /// Offset of the wall clock in milliseconds. Positive values are ahead.
    ahead: i64,
}

impl MemberClock {
    pub(crate) const fn new(base: u64, ahead: i64) -> Self {
        Self {
            origin: Moment::START,
            base,
            ppm: 0,
            ahead,
        }
    }

    pub(crate) fn read(&self, now: Moment) -> Clock {
        Clock {
            now: self.monotonic(now),
            wall: self.wall(now),
        }
    }

    pub(crate) fn monotonic(&self, now: Moment) -> Instant {
        let elapsed = u128::from(now.0.saturating_sub(self.origin.0));
        Instant::from_nanos(self.base + (elapsed * self.rate() / 1_000_000) as u64)
    }

    pub(crate) fn wall(&self, now: Moment) -> Timestamp {
        Timestamp(true_wall(now).0.saturating_add_signed(self.ahead))
    }

    /// Returns the first virtual time at which the monotonic clock shows `at` or more.
    pub(crate) fn moment_of(&self, at: Instant) -> Moment {
        let elapsed = u128::from(at.as_nanos().saturating_sub(self.base));
        let nanos = (elapsed * 1_000_000).div_ceil(self.rate());
        Moment(
            self.origin
                .0
                .saturating_add(u64::try_from(nanos).unwrap_or(u64::MAX)),
        )
    }

    /// Changes the drift of the monotonic clock.
    pub(crate) fn drift(&mut self, now: Moment, ppm: i64) {
        self.base = self.monotonic(now).as_nanos();
        (self.origin, self.ppm) = (now, ppm);
    }

    /// Restarts the monotonic clock at `base`, as a reboot does.
    pub(crate) fn reboot(&mut self, now: Moment, base: u64) {
        (self.origin, self.base) = (now, base);
    }

    /// Moves the wall clock forwards or back.
    pub(crate) fn jump(&mut self, millis: i64) {
        self.ahead += millis;
    }

    fn rate(&self) -> u128 {
        u128::from(1_000_000u64.saturating_add_signed(self.ppm).max(1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deadline_is_never_shown_too_early_nor_late_by_more_than_a_tick() {
        for ppm in [-300_000, -7, 0, 13, 250_000] {
            let mut clock = MemberClock::new(5_000, 0);
            clock.drift(Moment(1_000), ppm);
            for nanos in [6_001, 7_777_777, 123_456_789_123] {
                let at = Instant::from_nanos(nanos);
                let moment = clock.moment_of(at);
                assert!(clock.monotonic(moment) >= at, "{ppm}");
                assert!(clock.monotonic(Moment(moment.0 - 2)) < at, "{ppm}");
            }
        }
    }
}
