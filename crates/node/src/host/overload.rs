//! Limit on the calls that a host works on at once, while it is late.
//!
//! A host without processor time to spare runs its timers late, or lets thousands of tasks wait. It
//! then admits only as many calls as it has recently ended within `WAIT`, so that none waits much
//! longer, and refuses the others before it spends work on them. The duration of calls alone would
//! not do as the sign, because it includes slow disks and long links.
//!
//! Calls beyond the limit get in by the quietness of their logs, so that a busy tenant cannot shut
//! the others out. Orders and the messages of the protocols never come here.

use std::sync::Mutex;
use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use quorate_core::RequestError;
use tokio::runtime::Handle;
use tokio::time::Instant;

use crate::runtime::knob::Knob;
use crate::runtime::lock;

/// Delay of a timer from which on the host is late.
const LATE: Duration = Duration::from_millis(30);
/// Time that a call should take at most on such a host.
const WAIT: Duration = Duration::from_millis(600);
/// Number of calls that are admitted however late the host is. Fewer would shrink the batches, and
/// so make each call dearer.
const LIMIT_MIN: Knob = Knob::new("calls of a late host", 2048, 1);
const UNLIMITED: u32 = u32::MAX;
/// Time between the calls to a log from which on those may fill twice the limit.
const QUIET: Duration = Duration::from_secs(1);
/// Time without a refusal or a late timer after which the overload is over.
const CALM: Duration = Duration::from_secs(5);
/// Bounds of the pause of a caller that was refused. Each attempt costs time that the host lacks.
const PAUSE_MIN: Duration = Duration::from_millis(250);
const PAUSE_MAX: Duration = Duration::from_secs(5);
/// That pause, if as many calls are refused as admitted.
const PAUSE_AT_PAR: Duration = Duration::from_secs(3);

/// Stage of a call at which a host may refuse it.
#[derive(Clone, Copy)]
pub enum Stage {
    /// A client in this process is about to send it, to any host.
    Sending,
    /// It has reached a copy on this host. Its sender has already spent work on it, so twice as
    /// many get in.
    Serving,
}

/// Calls of one host.
#[derive(Debug, Default)]
pub struct CallLimit {
    /// One for each [`Stage`].
    gates: [Gate; 2],
    recent: Mutex<Recent>,
}

#[derive(Debug)]
struct Gate {
    /// These three numbers wrap around.
    begun: AtomicU32,
    ended: AtomicU32,
    refused: AtomicU32,
    limit: AtomicU32,
    /// Pause that a refused caller is told to make, in milliseconds.
    pause: AtomicU32,
}

#[derive(Debug, Default)]
struct Recent {
    last_tick: Option<Instant>,
    was_late: bool,
    ended: [Rate; 2],
    refused: [Rate; 2],
    /// Time until which the limit stays in force.
    limited_until: Option<Instant>,
    /// Time until which the health tells of refusals.
    refusing_until: Option<Instant>,
}

/// Moving averages of the growth of a counter.
#[derive(Debug, Default)]
struct Rate {
    last: u32,
    within_wait: f64,
    within_calm: f64,
}

/// Arrivals of the calls to one log, while there is a limit.
#[derive(Debug, Default)]
pub struct Arrivals(Mutex<Option<(Instant, Duration)>>);

/// Call that was admitted, until this is dropped.
pub struct Admitted<'a>(&'a Gate);

impl Arrivals {
    /// Notes a call. Returns the recent mean of the time between two of them, up to [`QUIET`].
    fn note(&self) -> Duration {
        let (now, mut last) = (Instant::now(), lock(&self.0));
        let gap = match *last {
            Some((at, mean)) => (mean * 3 + now.duration_since(at).min(QUIET)) / 4,
            None => QUIET,
        };
        *last = Some((now, gap));
        gap
    }
}

impl Rate {
    /// Reads the counter, of which the last reading is `passed` old. Returns `true` if it has grown.
    fn follow(&mut self, counter: &AtomicU32, passed: Duration) -> bool {
        let count = counter.load(Relaxed);
        let new = count.wrapping_sub(std::mem::replace(&mut self.last, count));
        for (sum, span) in [(&mut self.within_wait, WAIT), (&mut self.within_calm, CALM)] {
            *sum = (*sum + f64::from(new)) * span.div_duration_f64(span + passed);
        }
        new > 0
    }
}

impl Default for Gate {
    fn default() -> Self {
        Self {
            begun: AtomicU32::new(0),
            ended: AtomicU32::new(0),
            refused: AtomicU32::new(0),
            limit: AtomicU32::new(UNLIMITED),
            pause: AtomicU32::new(0),
        }
    }
}

impl Gate {
    /// Returns the number of open calls. A race with other threads can make it negative.
    fn open(&self) -> i32 {
        let begun = self.begun.load(Relaxed);
        begun.wrapping_sub(self.ended.load(Relaxed)).cast_signed()
    }
}

impl CallLimit {
    /// Admits a call to the log with these `arrivals`, or returns the error for its caller.
    pub fn admit(&self, stage: Stage, arrivals: &Arrivals) -> Result<Admitted<'_>, RequestError> {
        let gate = &self.gates[stage as usize];
        let limit = gate.limit.load(Relaxed);
        if limit != UNLIMITED {
            let share = match stage {
                Stage::Sending => 1.0,
                Stage::Serving => 2.0,
            };
            let quietness = arrivals.note().div_duration_f64(QUIET);
            if f64::from(gate.open()) >= f64::from(limit) * share * (1.0 + quietness) {
                gate.refused.fetch_add(1, Relaxed);
                let retry_after = Duration::from_millis(gate.pause.load(Relaxed).into());
                return Err(RequestError::Overloaded { retry_after });
            }
        }
        gate.begun.fetch_add(1, Relaxed);
        Ok(Admitted(gate))
    }

    /// Follows a timer of the host, which has fired this late.
    pub(crate) fn on_tick(&self, delay: Duration) {
        // A timer overtakes the tasks in that queue.
        let waiting = Handle::current().metrics().global_queue_depth();
        let is_late = delay >= LATE || waiting >= LIMIT_MIN.usual;
        let limit_min = LIMIT_MIN.get() as u32;
        let (now, mut recent) = (Instant::now(), lock(&self.recent));
        let passed = now.duration_since(recent.last_tick.replace(now).unwrap_or(now));
        let mut has_refused = false;
        for (stage, gate) in self.gates.iter().enumerate() {
            recent.ended[stage].follow(&gate.ended, passed);
            has_refused |= recent.refused[stage].follow(&gate.refused, passed);
        }
        if has_refused {
            recent.refusing_until = Some(now + CALM);
        }
        let was_late = std::mem::replace(&mut recent.was_late, is_late);
        let was_limited = Some(now) < recent.limited_until;
        // Slow disks alone bring the limit down to its minimum, and must not keep it in force.
        let is_above_min = |gate: &Gate| gate.limit.load(Relaxed) > limit_min;
        let is_busy = has_refused && self.gates.iter().any(is_above_min);
        // One late tick may be a pause of the machine, which fewer calls would not shorten.
        if (is_late && was_late) || (was_limited && (is_late || is_busy)) {
            recent.limited_until = Some(now + CALM);
        }
        let is_limited = Some(now) < recent.limited_until;
        for (stage, gate) in self.gates.iter().enumerate() {
            #[expect(clippy::cast_sign_loss, reason = "it is a mean of counts")]
            let limit = (recent.ended[stage].within_wait as u32).max(limit_min);
            // The more are refused, the less a further attempt is worth. A caller whose deadline
            // comes before the end of its pause gives up at once. A short stall must not cause that,
            // so the measure is what the host usually does.
            let usual = recent.ended[stage].within_calm * WAIT.div_duration_f64(CALM);
            let excess = recent.refused[stage].within_wait / usual.max(limit_min.into());
            let pause = PAUSE_AT_PAR.mul_f64(excess).clamp(PAUSE_MIN, PAUSE_MAX);
            gate.pause.store(pause.as_millis() as u32, Relaxed);
            let limit = if is_limited { limit } else { UNLIMITED };
            gate.limit.store(limit, Relaxed);
        }
    }

    /// Returns `true` if it has recently refused a call.
    pub(crate) fn is_refusing(&self) -> bool {
        Some(Instant::now()) < lock(&self.recent).refusing_until
    }
}

impl Drop for Admitted<'_> {
    fn drop(&mut self) {
        self.0.ended.fetch_add(1, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    const TICK: Duration = Duration::from_millis(50);

    /// Offers a log many calls at once.
    fn flood<'a>(limit: &'a CallLimit, stage: Stage, log: &Arrivals) -> Vec<Admitted<'a>> {
        let calls = (0..100_000).filter_map(|_| limit.admit(stage, log).ok());
        calls.collect()
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_host_that_stays_late_refuses_calls() {
        let (limit, log) = (CallLimit::default(), Arrivals::default());
        let admitted = |stage| flood(&limit, stage, &log).len() as u32;
        for delay in [LATE * 100, Duration::ZERO, LATE] {
            limit.on_tick(delay);
        }
        let open = flood(&limit, Stage::Sending, &log);
        assert_eq!(open.len(), 100_000);
        limit.on_tick(LATE);
        drop(open);
        assert_eq!(admitted(Stage::Sending), LIMIT_MIN.usual as u32);
        assert_eq!(admitted(Stage::Serving), 2 * LIMIT_MIN.usual as u32);
        limit.on_tick(Duration::ZERO);
        assert!(limit.is_refusing());
        let _open = flood(&limit, Stage::Serving, &log);
        let refusal = limit.admit(Stage::Serving, &log).err();
        let retry_after = PAUSE_MAX;
        assert_eq!(refusal, Some(RequestError::Overloaded { retry_after }));
        limit.on_tick(Duration::ZERO);
        advance(CALM).await;
        limit.on_tick(Duration::ZERO);
        assert!(!limit.is_refusing());
        assert_eq!(admitted(Stage::Sending), 100_000);
    }

    #[tokio::test(start_paused = true)]
    async fn a_late_host_admits_what_it_ends_within_the_wait() {
        let (limit, log) = (CallLimit::default(), Arrivals::default());
        for _ in 0..200 {
            (0..1_000).for_each(|_| drop(limit.admit(Stage::Sending, &log)));
            advance(TICK).await;
            limit.on_tick(LATE);
        }
        let admitted = flood(&limit, Stage::Sending, &log).len() as f64;
        assert!((admitted - 1_000.0 * WAIT.div_duration_f64(TICK)).abs() < 2.0);
    }

    #[tokio::test(start_paused = true)]
    async fn a_quiet_log_gets_in_beside_a_busy_one() {
        let limit = CallLimit::default();
        let (busy, quiet) = (Arrivals::default(), Arrivals::default());
        limit.on_tick(LATE);
        limit.on_tick(LATE);
        let _open = flood(&limit, Stage::Sending, &busy);
        for _ in 0..20 {
            advance(TICK).await;
            let _more = flood(&limit, Stage::Sending, &busy);
            assert!(limit.admit(Stage::Sending, &quiet).is_ok());
        }
    }
}
