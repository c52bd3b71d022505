//! Decides if followers relay bodies, so that the leader sends only one copy.
//!
//! The leader cannot see where a queue stands: before its own link, before that of a follower, or before a disk. So it tries,
//! and keeps what delivers more (as in PCC: Dong, Li, Zarchy, Godfrey, Schapira, NSDI 2015). A trial starts when entries have
//! waited in a standing queue (`CoDel`: Nichols and Jacobson, ACM Queue 2012). Relaying ends when it delivers no more than direct
//! sending did, whether it does not help or the load has fallen.

use core::time::Duration;

use quorate_core::{Instant, Position, Status};

/// Result of a period of commits.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Period {
    /// Bytes per second that all followers together have confirmed. Commits can be faster for a while, if some fall behind.
    pub(crate) rate: u64,
    /// Shortest time that the entries of any moment needed to be committed.
    pub(crate) wait: Duration,
}

impl Period {
    /// Time in a queue that is worth a trial, beyond two round trips.
    const QUEUE: Duration = Duration::from_millis(20);

    /// Returns `true` if entries have waited in a standing queue, given the `shortest` and the
    /// `last` round trip to a quorum.
    pub(crate) fn shows_queue(&self, shortest: Duration, last: Duration) -> bool {
        // If heartbeats take as long as entries, the way has become longer since the shortest trip.
        self.wait > shortest.saturating_mul(2) + Self::QUEUE && self.wait > last + last / 4
    }
}

/// Measures commits in periods. A period ends with a commit, so that large batches do not distort its rate.
#[derive(Clone, Debug, Default)]
pub(crate) struct Meter {
    /// Start of the period, and the total of confirmed bytes then.
    start: Option<(Instant, u64)>,
    wait: Option<Duration>,
    /// Last entry of an earlier moment, and that moment.
    marker: Option<(Position, Instant)>,
}

impl Meter {
    /// Shortest period.
    const PERIOD: Duration = Duration::from_millis(200);

    /// Takes the state of the leader's log, and the total of bytes that followers have confirmed. Returns a period if one ends.
    pub(crate) fn note(&mut self, now: Instant, status: &Status, confirmed: u64) -> Option<Period> {
        let (since, before) = *self.start.get_or_insert((now, confirmed));
        let passed = self
            .marker
            .take_if(|(marker, _)| *marker <= status.committed);
        if status.committed < status.last {
            self.marker.get_or_insert((status.last, now));
        }
        let wait = now.since(passed?.1);
        let wait = *self.wait.insert(self.wait.map_or(wait, |w| w.min(wait)));
        let elapsed = now.since(since);
        if elapsed < Self::PERIOD {
            return None;
        }
        let rate = u128::from(confirmed.saturating_sub(before)) * 1_000_000 / elapsed.as_micros();
        (self.start, self.wait) = (Some((now, confirmed)), None);
        let rate = u64::try_from(rate).unwrap_or(u64::MAX);
        Some(Period { rate, wait })
    }
}

/// Choice between direct sending and relaying.
#[derive(Clone, Debug, Default)]
pub(crate) struct Bottleneck {
    /// Rates of the last periods of direct sending. The highest counts, so that a stall does not pass for the capacity.
    direct: [u64; 4],
    /// Number of consecutive periods that speak for the other choice.
    against: u32,
    /// Time at which relaying began, or `None` if the leader sends directly.
    relaying: Option<Instant>,
    /// Number of consecutive trials in which relaying was never better.
    failures: u32,
    /// Earliest time of the next trial.
    next_trial: Instant,
}

impl Bottleneck {
    /// Number of consecutive periods that change the choice.
    const PERIODS: u32 = 2;
    /// Time after which direct sending is measured again, because the network may have become faster.
    const RELAY_MAX: Duration = Duration::from_secs(60);
    /// Number of times that the pause after a failed trial doubles, from one second.
    const DOUBLINGS_MAX: u32 = 6;

    /// Returns the time at which relaying began, or `None` if the leader sends directly.
    pub(crate) const fn relaying(&self) -> Option<Instant> {
        self.relaying
    }

    /// Takes the rate of a period, and whether the leader's link may have been full.
    pub(crate) fn on_period(&mut self, now: Instant, rate: u64, is_full: bool) {
        let Some(since) = self.relaying else {
            self.direct.rotate_right(1);
            self.direct[0] = rate;
            self.against = if is_full {
                self.against.saturating_add(1)
            } else {
                0
            };
            if self.against >= Self::PERIODS && now >= self.next_trial {
                (self.relaying, self.against) = (Some(now), 0);
                self.failures = (self.failures + 1).min(Self::DOUBLINGS_MAX);
            }
            return;
        };
        let direct = self.direct.iter().copied().max().unwrap_or(0);
        if rate > direct.saturating_add(direct / 8) {
            (self.against, self.failures) = (0, 0);
        } else {
            self.against += 1;
        }
        // The first period still delivers what was sent directly.
        if self.against > Self::PERIODS || now.since(since) >= Self::RELAY_MAX {
            (self.relaying, self.against) = (None, 0);
            self.next_trial = now + Duration::from_secs((1 << self.failures) - 1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    /// Runs periods of 200 ms with these rates of the two choices. Returns the number of those with relaying.
    fn relayed(
        bottleneck: &mut Bottleneck,
        seconds: core::ops::Range<u32>,
        [direct, relay]: [u64; 2],
        wait: Duration,
    ) -> usize {
        let periods = (seconds.start * 5..seconds.end * 5).filter(|period| {
            let relays = bottleneck.relaying().is_some();
            let rate = if relays { relay } else { direct };
            let now = Instant::ZERO + 200 * MS * *period;
            let is_full = Period { rate, wait }.shows_queue(10 * MS, 10 * MS);
            bottleneck.on_period(now, rate, is_full);
            relays
        });
        periods.count()
    }

    #[test]
    fn relaying_lasts_while_it_delivers_more() {
        let mut bottleneck = Bottleneck::default();
        assert_eq!(relayed(&mut bottleneck, 0..10, [100, 200], 40 * MS), 0);
        assert_eq!(relayed(&mut bottleneck, 10..20, [100, 200], 90 * MS), 48);
        assert_eq!(relayed(&mut bottleneck, 20..30, [150, 150], MS), 50);
        assert_eq!(relayed(&mut bottleneck, 30..40, [90, 90], MS), 3);
    }

    #[test]
    fn longer_way_is_no_queue() {
        let (rate, wait) = (100, 103 * MS);
        assert!(Period { rate, wait }.shows_queue(MS, 20 * MS));
        assert!(!Period { rate, wait }.shows_queue(MS, 100 * MS));
    }

    #[test]
    fn trials_that_do_not_help_become_rare() {
        let mut bottleneck = Bottleneck::default();
        assert!(relayed(&mut bottleneck, 0..60, [100, 105], 90 * MS) <= 18);
        assert_eq!(relayed(&mut bottleneck, 60..180, [100, 105], 90 * MS), 6);
    }

    #[test]
    fn direct_sending_is_measured_again() {
        let mut bottleneck = Bottleneck::default();
        relayed(&mut bottleneck, 0..10, [100, 200], 90 * MS);
        relayed(&mut bottleneck, 10..70, [900, 800], MS);
        assert_eq!(bottleneck.relaying(), None);
    }
}
