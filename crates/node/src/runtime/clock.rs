//! Clocks of a member, and the timer of its event loop.

use std::pin::Pin;
use std::task::Context;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use quorate_core::{Instant, Timestamp};
use quorate_replica::{Clock, ClockDifference};
use tokio::time::{Instant as TokioInstant, Sleep, sleep_until};

#[cfg(feature = "simulation")]
use crate::runtime::simulated::Process;
use crate::runtime::system::suspended;
use crate::runtime::threads::is_simulated;

/// Reads the monotonic clock and the wall clock.
///
/// The monotonic clock starts at zero with this value. It includes the time in which the host was suspended: leases
/// compare it with the clocks of other hosts, which went on.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Clocks {
    origin: TokioInstant,
    /// Returns the total time in which the host was suspended.
    suspended: fn() -> Duration,
    /// Suspended time before this value was created.
    before: Duration,
}

impl Clocks {
    pub(crate) fn new() -> Self {
        if is_simulated() {
            return Self::with(Duration::default);
        }
        Self::with(suspended)
    }

    fn with(suspended: fn() -> Duration) -> Self {
        Self {
            origin: TokioInstant::now(),
            suspended,
            before: suspended(),
        }
    }

    pub(crate) fn read(&self) -> Clock {
        Clock {
            now: self.now(),
            wall: Timestamp(unix_time().as_millis() as u64),
        }
    }

    pub(crate) fn now(&self) -> Instant {
        let nanos = (self.origin.elapsed() + self.asleep()).as_nanos();
        Instant::from_nanos(u64::try_from(nanos).expect("no member runs for 584 years"))
    }

    /// Returns the suspended time since this value was created.
    fn asleep(&self) -> Duration {
        (self.suspended)().saturating_sub(self.before)
    }

    /// Converts to the clock of tokio's timers, which stops while the host is suspended.
    fn of_tokio(&self, at: Instant) -> TokioInstant {
        self.origin + at.since(Instant::ZERO).saturating_sub(self.asleep())
    }
}

/// Returns the end of a time limit that begins now. [`Duration::MAX`] would overflow the clock, so
/// no limit is longer than 30 years, as with tokio's own timers.
pub fn deadline_after(limit: Duration) -> TokioInstant {
    const LONGEST: Duration = Duration::from_hours(30 * 365 * 24);
    TokioInstant::now() + limit.min(LONGEST)
}

/// Returns the time since 1970, or zero if the wall clock is before 1970.
#[allow(clippy::disallowed_methods, reason = "this is the seam")]
pub fn unix_time() -> Duration {
    #[cfg(feature = "simulation")]
    if let Some(process) = Process::current() {
        return process.unix_time();
    }
    SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default()
}

/// Logs that a wall clock is wrong, or right again.
pub(crate) fn report(difference: ClockDifference) {
    let (member, ahead_millis) = (difference.member, difference.ahead_millis);
    match (member, difference.is_large()) {
        (Some(member), true) => tracing::warn!(
            %member,
            ahead_millis,
            "the wall clock of this member differs from those of the others: check its time synchronization"
        ),
        (None, true) => tracing::warn!(
            ahead_millis,
            "log time differs from the members' wall clocks: it runs up to 1 % faster or slower until they agree"
        ),
        (Some(member), false) => {
            tracing::info!(%member, "the wall clock of this member is right again");
        }
        (None, false) => tracing::info!("log time agrees with the members' wall clocks again"),
    }
}

/// Timer that wakes the event loop at its deadline.
///
/// Most iterations move the deadline further away. Therefore the timer is not moved until it fires early.
#[derive(Debug)]
pub(crate) struct Alarm {
    clocks: Clocks,
    set: Instant,
    sleep: Pin<Box<Sleep>>,
}

impl Alarm {
    /// Longest wait of the timer.
    ///
    /// If the host is suspended, a timer fires late by the time that it had left. This limits the delay,
    /// and still lets a log rest from one heartbeat to the next.
    const LONGEST: Duration = Duration::from_secs(4);

    /// Shift of the deadline from which on the timer follows at once. The log then rests, and
    /// waking it for nothing would cost more.
    const FAR: Duration = Duration::from_secs(1);

    /// A distant deadline has mostly moved when the timer fires. So the timers of many logs fire early and together, on this grid.
    const GRID: Duration = Duration::from_millis(25);

    pub(crate) fn new(clocks: Clocks) -> Self {
        let set = clocks.now();
        Self {
            clocks,
            set,
            sleep: Box::pin(sleep_until(clocks.of_tokio(set))),
        }
    }

    /// Returns `true` if `deadline` has passed. Otherwise the task is woken at that time.
    pub(crate) fn poll(&mut self, deadline: Instant, context: &mut Context<'_>) -> bool {
        let shift = deadline.since(self.set);
        if deadline < self.set || (Self::FAR..Self::LONGEST).contains(&shift) {
            self.reset(deadline);
        }
        while self.sleep.as_mut().poll(context).is_ready() {
            if deadline <= self.clocks.now() {
                return true;
            }
            self.reset(deadline);
        }
        false
    }

    fn reset(&mut self, at: Instant) {
        let now = self.clocks.now();
        let mut at = at.min(now + Self::LONGEST);
        if at.since(now) > 2 * Self::GRID {
            let grid = Self::GRID.as_nanos() as u64;
            at = Instant::from_nanos(at.as_nanos() / grid * grid);
        }
        self.set = at;
        self.sleep.as_mut().reset(self.clocks.of_tokio(at));
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::sync::atomic::{AtomicU64, Ordering};
    use std::task::Poll;

    use super::*;

    #[test]
    fn a_suspension_is_counted_once_it_is_over() {
        let (before, after) = (suspended(), suspended());
        assert!(before <= after && after < before + Duration::from_millis(1));
    }

    #[tokio::test]
    async fn the_clock_goes_on_while_the_machine_is_suspended_and_the_alarm_rings() {
        static ASLEEP: AtomicU64 = AtomicU64::new(7);
        let clocks = Clocks::with(|| Duration::from_secs(ASLEEP.load(Ordering::Relaxed)));
        let (mut alarm, hour) = (Alarm::new(clocks), Duration::from_secs(3600));
        let deadline = clocks.now() + hour;
        assert!(
            deadline < Instant::ZERO + hour * 2,
            "what was before does not count"
        );
        let late = poll_fn(|context| Poll::Ready(alarm.poll(deadline, context))).await;
        assert!(!late);
        ASLEEP.fetch_add(3600, Ordering::Relaxed);
        let began = std::time::Instant::now();
        poll_fn(|context| {
            if alarm.poll(deadline, context) {
                Poll::Ready(())
            } else {
                Poll::Pending
            }
        })
        .await;
        assert!(clocks.now() >= deadline);
        assert!(
            began.elapsed() < Duration::from_secs(30),
            "not an hour late"
        );
    }

    #[tokio::test]
    async fn the_alarm_rings_at_the_deadline_and_not_before() {
        let clocks = Clocks::new();
        let mut alarm = Alarm::new(clocks);
        for wait in [20, 5, 0, 30] {
            let deadline = clocks.now() + Duration::from_millis(wait);
            let far = deadline + Duration::from_secs(60);
            poll_fn(|context| {
                // A later deadline that was polled before must not hide the earlier one.
                assert!(!alarm.poll(far, context));
                if alarm.poll(deadline, context) {
                    Poll::Ready(())
                } else {
                    Poll::Pending
                }
            })
            .await;
            assert!(clocks.now() >= deadline);
            assert!(clocks.now() < deadline + Duration::from_secs(10));
        }
    }
}
