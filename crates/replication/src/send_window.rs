//! Send window of a link in push mode: twice its bandwidth times its round trip, as measured recently.
//!
//! After Cardwell, Cheng, Gunn, Yeganeh, Jacobson, *BBR: Congestion-Based Congestion Control* (ACM Queue 2016). The
//! highest rate of confirmations times the shortest round trip is the data in flight on a full link without a queue.
//! Twice as much is allowed: as long as the link can take it, the measured rate doubles, and the window with it. So
//! there is no separate slow start. A confirmation means that the data is on the receiver's disk, so a slow disk has
//! the same effect as a slow link.

use core::time::Duration;

use quorate_core::Instant;

use crate::LinkLimits;

#[derive(Clone, Debug)]
pub(crate) struct SendWindow {
    window: u64,
    least: u64,
    most: u64,
    /// Highest rate, in bytes per second.
    rate: Extreme<u64>,
    round_trip: Extreme<Duration>,
    /// End of a phase with a small window. It removes a permanent queue, which would count as part of the round trip.
    drained: Instant,
    /// Time at which the window last became smaller. Data sent before says nothing about the new size.
    shrunk: Instant,
    /// Number of consecutive confirmations that took much longer than the window explains.
    longer: u32,
}

/// State when a message was sent.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Departure {
    pub(crate) at: Instant,
    /// Number of bytes confirmed by then, and the time of the last confirmation.
    pub(crate) done: (u64, Instant),
}

/// Best value of the current period and the one before.
#[derive(Clone, Debug)]
pub(crate) struct Extreme<T> {
    before: Option<T>,
    current: Option<T>,
    since: Instant,
}

impl<T: Copy> Extreme<T> {
    pub(crate) const fn new() -> Self {
        Self {
            before: None,
            current: None,
            since: Instant::ZERO,
        }
    }

    pub(crate) fn best(&self, better: fn(T, T) -> T) -> Option<T> {
        match (self.before, self.current) {
            (Some(before), Some(current)) => Some(better(before, current)),
            (before, current) => before.or(current),
        }
    }

    /// Adds a value. Returns `true` if a new period has started.
    pub(crate) fn note(
        &mut self,
        now: Instant,
        span: Duration,
        value: T,
        better: fn(T, T) -> T,
    ) -> bool {
        let turned = self.current.is_some() && now.since(self.since) >= span;
        if turned || self.current.is_none() {
            (self.before, self.current, self.since) = (self.current, None, now);
        }
        self.current = Some(self.current.map_or(value, |current| better(current, value)));
        turned
    }
}

impl SendWindow {
    /// Minimum period for a rate, in round trips.
    const ROUNDS: u32 = 10;
    /// Number of consecutive late confirmations that show that the link has become longer.
    const LONGER_MAX: u32 = 8;
    const RATE_SPAN: Duration = Duration::from_millis(500);
    const ROUND_TRIP_SPAN: Duration = Duration::from_secs(5);

    pub(crate) fn new(budget: &LinkLimits) -> Self {
        Self {
            window: budget.window_initial,
            least: budget.window_min,
            most: budget.window_max,
            rate: Extreme::new(),
            round_trip: Extreme::new(),
            drained: Instant::ZERO,
            shrunk: Instant::ZERO,
            longer: 0,
        }
    }

    /// Returns the number of bytes that may be in flight.
    pub(crate) const fn window(&self) -> u64 {
        self.window
    }

    /// Returns the shortest recent round trip.
    pub(crate) fn round_trip(&self) -> Option<Duration> {
        self.round_trip.best(Ord::min)
    }

    /// Processes the confirmation of a message, the last of `done` bytes.
    ///
    /// `limited` is set if the window prevented more data from being sent. Otherwise the rate says little about the
    /// link.
    pub(crate) fn on_confirmed(
        &mut self,
        now: Instant,
        departure: Departure,
        done: u64,
        limited: bool,
    ) {
        self.on_late(now, departure);
        let turned = self.round_trip.note(
            now,
            Self::ROUND_TRIP_SPAN,
            now.since(departure.at),
            Ord::min,
        );
        let round_trip = self.round_trip().expect("one was just noted");
        if turned && limited {
            self.drained = now + round_trip.saturating_mul(2);
        }
        let (before, at) = departure.done;
        let elapsed = u64::try_from(now.since(at).as_nanos()).unwrap_or(u64::MAX);
        let bytes = u128::from(done.saturating_sub(before));
        let rate = bytes * 1_000_000_000 / u128::from(elapsed.max(1_000));
        let rate = u64::try_from(rate).unwrap_or(u64::MAX);
        let known = self.rate.best(Ord::max).unwrap_or(0);
        if !limited && rate <= known {
            return;
        }
        let span = round_trip.saturating_mul(Self::ROUNDS).max(Self::RATE_SPAN);
        self.rate.note(now, span, rate, Ord::max);
        let target = self.target(now, round_trip);
        if limited || target > self.window {
            if target < self.window {
                self.shrunk = now;
            }
            self.window = target;
        }
    }

    /// Detects a link that has become longer.
    ///
    /// A window of twice the data in flight makes the round trip twice as long at most, not three times. The old values
    /// would then keep the window too small.
    fn on_late(&mut self, now: Instant, departure: Departure) {
        let trip = now.since(departure.at);
        let known = self.round_trip().unwrap_or(Duration::MAX);
        if trip <= known.saturating_mul(3) {
            self.longer = 0;
        } else if departure.at > self.shrunk {
            self.longer += 1;
        }
        if self.longer >= Self::LONGER_MAX {
            self.longer = 0;
            self.round_trip = Extreme::new();
        }
    }

    fn target(&self, now: Instant, round_trip: Duration) -> u64 {
        let rate = self.rate.best(Ord::max).unwrap_or(0);
        let flight = u128::from(rate) * round_trip.as_nanos() / 1_000_000_000;
        let halves = if now < self.drained { 1 } else { 4 };
        let target = u64::try_from(flight * halves / 2).unwrap_or(u64::MAX);
        target.clamp(self.least, self.most)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;

    /// Simulates a link with a rate in bytes per second and a round trip, and a sender that always has more parts of 10
    /// kB. Data beyond the rate waits in a queue. Returns the window, and the bytes sent in the last second.
    fn run(
        send_window: &mut SendWindow,
        from: Instant,
        seconds: u64,
        rate: u64,
        trip: Duration,
    ) -> (u64, u64) {
        const PIECE: u64 = 10_000;
        let (mut now, mut free, mut done) = (from, from, (0, from));
        let mut in_flight: VecDeque<(Instant, Departure)> = VecDeque::new();
        let end = from + Duration::from_secs(seconds);
        let mut last_second = 0;
        while now < end {
            while (in_flight.len() as u64) * PIECE < send_window.window() {
                let departure = Departure { at: now, done };
                free = free.max(now) + Duration::from_nanos(PIECE * 1_000_000_000 / rate);
                in_flight.push_back((free + trip, departure));
            }
            let (back, departure) = in_flight.pop_front().expect("the window holds something");
            now = now.max(back);
            done = (done.0 + PIECE, now);
            send_window.on_confirmed(now, departure, done.0, true);
            if end.since(now) < Duration::from_secs(1) {
                last_second += PIECE;
            }
        }
        (send_window.window(), last_second)
    }

    #[test]
    fn a_long_fat_link_is_filled() {
        let mut send_window = SendWindow::new(&LinkLimits::default());
        let (window, carried) = run(
            &mut send_window,
            Instant::ZERO,
            3,
            50_000_000,
            Duration::from_millis(100),
        );
        assert!(carried > 45_000_000, "carried {carried} with {window}");
        assert!(
            window < 20_000_000,
            "{window} is more than twice what is on its way"
        );
    }

    #[test]
    fn a_slow_link_gets_a_small_window_however_long_it_lasts() {
        let mut send_window = SendWindow::new(&LinkLimits::default());
        let trip = Duration::from_millis(20);
        let (window, carried) = run(&mut send_window, Instant::ZERO, 60, 1_000_000, trip);
        assert!(carried >= 950_000, "carried {carried}");
        assert!(window <= 200_000, "{window} stands in a queue");
    }

    #[test]
    fn a_link_that_becomes_longer_is_filled_again() {
        let mut send_window = SendWindow::new(&LinkLimits::default());
        let short = Duration::from_millis(1);
        run(&mut send_window, Instant::ZERO, 5, 50_000_000, short);
        let later = Instant::ZERO + Duration::from_secs(5);
        let long = Duration::from_millis(100);
        let (window, carried) = run(&mut send_window, later, 6, 50_000_000, long);
        assert!(carried > 40_000_000, "carried {carried} with {window}");
    }

    #[test]
    fn an_idle_hour_does_not_shrink_the_window() {
        let budget = LinkLimits::default();
        let mut send_window = SendWindow::new(&budget);
        let mut now = Instant::ZERO;
        for second in 0..3600 {
            let departure = Departure {
                at: now,
                done: (second * 100, now),
            };
            now = now + Duration::from_millis(1);
            send_window.on_confirmed(now, departure, second * 100 + 100, false);
            now = now + Duration::from_secs(1);
        }
        assert_eq!(send_window.window(), budget.window_initial);
    }
}
