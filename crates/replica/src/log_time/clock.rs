//! Log time between entries.
//!
//! The leader stamps entries with log time, which decides when keys and sessions expire. It follows the leader's monotonic
//! clock, so an hour to live lasts an hour even if a wall clock jumps.

use core::time::Duration;

use quorate_core::{Instant, Timestamp};

/// Log time, as this member knows it. It never goes back.
#[derive(Debug, Default)]
pub(super) struct LogTime {
    /// Log time at `read` in nanoseconds since the Unix epoch. Zero if no entry has a timestamp yet.
    nanos: u128,
    /// Last reading of the monotonic clock.
    read: Option<Instant>,
    pace: Pace,
}

/// Speed of log time.
#[derive(Clone, Copy, Debug, Default)]
enum Pace {
    /// The slowest speed of any leader, so that a follower does not run ahead of its leader.
    #[default]
    Slowest,
    /// The speed of the monotonic clock.
    Free,
    /// Faster or slower than the monotonic clock, until it agrees with a clock that showed `nanos` at `read`.
    Towards { nanos: u128, read: Instant },
}

impl LogTime {
    /// Largest difference from the speed of the monotonic clock, as a fraction: one part in 100.
    ///
    /// With 1 %, an hour to live lasts up to 36 seconds more or less, and an error of an hour is corrected after 100 hours.
    const STEERING: u128 = 100;

    /// Returns log time at `now`.
    pub(super) fn at(&mut self, now: Instant) -> Timestamp {
        let before = self.read.unwrap_or(now);
        self.read = Some(before.max(now));
        if self.is_unknown() {
            return Timestamp::ZERO;
        }
        let passed = now.since(before).as_nanos();
        let most = passed / Self::STEERING;
        let next = self.nanos + passed;
        self.nanos = match self.pace {
            Pace::Slowest => next - most,
            Pace::Free => next,
            Pace::Towards { nanos, read } => {
                let goal = nanos + now.since(read).as_nanos();
                goal.clamp(next - most, next + most)
            }
        };
        self.last()
    }

    /// Returns log time at the last reading of the clock.
    pub(super) fn last(&self) -> Timestamp {
        Timestamp(u64::try_from(self.nanos / NANOS).unwrap_or(u64::MAX))
    }

    /// Returns `true` if no entry has a timestamp yet.
    pub(super) const fn is_unknown(&self) -> bool {
        self.nanos == 0
    }

    /// Sets log time to at least `time`.
    pub(super) fn raise(&mut self, now: Instant, time: Timestamp) {
        if nanos(time) > self.nanos {
            self.at(now);
            self.nanos = self.nanos.max(nanos(time));
        }
    }

    /// Selects the speed for a follower.
    pub(super) const fn follow(&mut self) {
        self.pace = Pace::Slowest;
    }

    /// Selects the speed for a leader. `wall` is the median of the members' clocks at `now`, if it is known.
    pub(super) fn steer(&mut self, now: Instant, wall: Option<Timestamp>) {
        self.pace = wall.map_or(Pace::Free, |wall| Pace::Towards {
            nanos: nanos(wall),
            read: now,
        });
    }
}

const NANOS: u128 = Duration::from_millis(1).as_nanos();

const fn nanos(time: Timestamp) -> u128 {
    time.0 as u128 * NANOS
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn second(seconds: u64) -> Instant {
        Instant::from_nanos(seconds * 1_000_000_000)
    }

    /// Creates a log time of 1,000 s at second 50 of the monotonic clock.
    fn started() -> LogTime {
        let mut time = LogTime::default();
        time.raise(second(50), Timestamp(1_000_000));
        time
    }

    #[test]
    fn it_passes_as_the_monotonic_clock_does() {
        let mut time = started();
        time.steer(second(50), None);
        assert_eq!(time.at(second(50)), Timestamp(1_000_000));
        assert_eq!(time.at(second(53)), Timestamp(1_003_000));
        // An older reading changes nothing.
        assert_eq!(time.at(second(51)), Timestamp(1_003_000));
        assert_eq!(time.at(second(54)), Timestamp(1_004_000));
    }

    #[test]
    fn a_clock_that_is_far_ahead_or_behind_moves_it_by_one_percent() {
        for (wall, at_the_end) in [(9_000_000, 1_101_000), (0, 1_099_000)] {
            let mut time = started();
            time.steer(second(50), Some(Timestamp(wall)));
            for now in 50..=150 {
                time.at(second(now));
            }
            assert_eq!(time.last(), Timestamp(at_the_end), "{wall}");
        }
    }

    #[test]
    fn it_agrees_with_a_clock_that_is_near_and_stays_with_it() {
        for wall in [1_000_500, 999_500] {
            let mut time = started();
            time.steer(second(50), Some(Timestamp(wall)));
            for (now, past) in [(100, 50_000), (150, 100_000), (151, 101_000)] {
                assert_eq!(time.at(second(now)), Timestamp(wall + past), "{wall}");
            }
        }
    }

    #[test]
    fn a_follower_never_runs_ahead_of_its_leader() {
        let (mut leader, mut follower) = (started(), started());
        leader.steer(second(50), Some(Timestamp::ZERO));
        follower.follow();
        for now in 50..80 {
            assert!(follower.at(second(now)) <= leader.at(second(now)));
        }
        // The follower receives the leader's time, and then an older one.
        follower.raise(second(80), Timestamp(1_060_000));
        follower.raise(second(80), Timestamp(1_050_000));
        assert_eq!(follower.at(second(80)), Timestamp(1_060_000));
    }

    #[test]
    fn before_the_first_entry_there_is_none() {
        let mut time = LogTime::default();
        time.at(second(1));
        assert_eq!(time.at(second(9)), Timestamp::ZERO);
    }

    #[test]
    fn a_time_beyond_all_clocks_is_kept() {
        let mut time = started();
        time.raise(second(60), Timestamp(u64::MAX));
        assert_eq!(time.at(second(100)), Timestamp(u64::MAX));
    }
}
