//! Time that writes spend in each stage: waiting, disk, network, applying.
//!
//! The event loop notes once in each iteration how far the journal, the log and the state have come. So the cost does not depend on
//! the number of commands.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use quorate_engine::CopyStatus;
use tokio::time::Instant;

/// Upper bound of the first bucket. Each further one is twice as large.
const FIRST: Duration = Duration::from_micros(50);
const BUCKETS: usize = 18;
/// Steps that may be in progress. Beyond that, some are not measured.
const OPEN_MAX: usize = 256;

/// Distribution of durations. Only the event loop writes it, which saves locked instructions.
#[derive(Debug, Default)]
pub(crate) struct Histogram {
    buckets: [AtomicU64; BUCKETS],
    /// Durations beyond the last bucket.
    longer: AtomicU64,
    nanos: AtomicU64,
}

impl Histogram {
    pub(crate) fn record(&self, time: Duration) {
        let nanos = u64::try_from(time.as_nanos()).unwrap_or(u64::MAX);
        let above = nanos.saturating_sub(1) / FIRST.as_nanos() as u64;
        let bucket = self.buckets.get(above.bit_width() as usize);
        for (sum, more) in [(bucket.unwrap_or(&self.longer), 1), (&self.nanos, nanos)] {
            sum.store(
                sum.load(Ordering::Relaxed).wrapping_add(more),
                Ordering::Relaxed,
            );
        }
    }

    /// Returns the upper bound of each bucket in seconds with its number of durations, and the sum
    /// of all durations.
    #[cfg(feature = "metrics")]
    pub(crate) fn read(&self) -> (Vec<(f64, u64)>, Duration) {
        let bounds = (0..BUCKETS).map(|index| (FIRST * (1 << index)).as_secs_f64());
        let counts = self.counters().map(|count| count.load(Ordering::Relaxed));
        let sum = Duration::from_nanos(self.nanos.load(Ordering::Relaxed));
        (bounds.chain([f64::INFINITY]).zip(counts).collect(), sum)
    }

    #[cfg(feature = "metrics")]
    fn counters(&self) -> impl Iterator<Item = &AtomicU64> {
        self.buckets.iter().chain([&self.longer, &self.nanos])
    }
}

/// Distributions of the time in each stage.
#[derive(Debug, Default)]
pub(crate) struct StageTimes {
    /// From the call of a client until the event loop takes its command.
    pub(crate) waiting: Histogram,
    /// From a write to the journal until it is durable.
    pub(crate) disk: Histogram,
    /// From an entry in the log until this member knows that it is committed.
    pub(crate) network: Histogram,
    /// From then on until it is applied.
    pub(crate) applying: Histogram,
}

#[cfg(feature = "metrics")]
impl StageTimes {
    pub(crate) const fn named(&self) -> [(&'static str, &Histogram); 4] {
        [
            ("waiting", &self.waiting),
            ("disk", &self.disk),
            ("network", &self.network),
            ("applying", &self.applying),
        ]
    }

    /// Adds the times of `other`. No event loop may write to `self`.
    pub(crate) fn add(&self, other: &Self) {
        for ((_, own), (_, other)) in self.named().into_iter().zip(other.named()) {
            for (sum, more) in own.counters().zip(other.counters()) {
                sum.fetch_add(more.load(Ordering::Relaxed), Ordering::Relaxed);
            }
        }
    }
}

/// Measures the stages of one member.
pub(crate) struct Stages {
    times: Arc<StageTimes>,
    disk: Steps,
    network: Steps,
    applying: Steps,
    /// Begin of this iteration of the event loop.
    begun: Instant,
}

impl Stages {
    pub(crate) fn new(times: Arc<StageTimes>) -> Self {
        Self {
            times,
            disk: Steps::new(),
            network: Steps::new(),
            applying: Steps::new(),
            begun: Instant::now(),
        }
    }

    /// Notes the begin of an iteration of the event loop.
    pub(crate) fn begin(&mut self) {
        self.begun = Instant::now();
    }

    /// Notes that this iteration takes a command that a client has given at `since`.
    pub(crate) fn on_taken(&self, since: Instant) {
        self.times
            .waiting
            .record(self.begun.saturating_duration_since(since));
    }

    /// Notes the state after an iteration of the event loop.
    pub(crate) fn note(&mut self, status: &CopyStatus) {
        if !cfg!(feature = "metrics") {
            return;
        }
        let CopyStatus { log, journal, .. } = status;
        let (times, now) = (&self.times, (self.begun, Instant::now()));
        let disk = (journal.written.0, journal.durable.0);
        self.disk.note(now, disk, &times.disk);
        let network = (log.last.0, log.committed.0);
        self.network.note(now, network, &times.network);
        let applying = (log.committed.0, status.applied.0);
        self.applying.note(now, applying, &times.applying);
    }
}

/// Times at which a number was reached, until another one reaches it, too.
struct Steps {
    open: VecDeque<(u64, Instant)>,
    begun: Option<u64>,
}

impl Steps {
    fn new() -> Self {
        Self {
            open: VecDeque::new(),
            begun: None,
        }
    }

    /// Notes the numbers after an iteration that took from `from` to `now`.
    fn note(
        &mut self,
        (from, now): (Instant, Instant),
        (begun, done): (u64, u64),
        times: &Histogram,
    ) {
        // What was there at the start is not measured.
        let before = self.begun.replace(begun).unwrap_or(begun);
        if begun > before && self.open.len() < OPEN_MAX {
            self.open.push_back((begun, from));
        }
        while let Some((number, since)) = self.open.front().copied()
            && number <= done
        {
            self.open.pop_front();
            times.record(now - since);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bucket_includes_its_upper_bound() {
        for index in 0..BUCKETS {
            let (times, bound) = (Histogram::default(), FIRST * (1 << index));
            times.record(bound);
            times.record(bound + Duration::from_nanos(1));
            let next = times.buckets.get(index + 1).unwrap_or(&times.longer);
            let counts = [&times.buckets[index], next].map(|it| it.load(Ordering::Relaxed));
            assert_eq!(counts, [1, 1], "{bound:?}");
        }
    }

    #[test]
    fn a_step_lasts_until_its_number_is_reached() {
        let (mut steps, times) = (Steps::new(), Histogram::default());
        let begin = Instant::now();
        let after = |micros| begin + Duration::from_micros(micros);
        let turn = |from, to| (after(from), after(to));
        steps.note(turn(0, 1), (5, 3), &times);
        steps.note(turn(10, 11), (8, 3), &times);
        steps.note(turn(50, 51), (9, 7), &times);
        assert_eq!(times.nanos.load(Ordering::Relaxed), 0);
        steps.note(turn(100, 110), (9, 9), &times);
        // 8 took 100 µs, 9 took 60 µs.
        assert_eq!(times.nanos.load(Ordering::Relaxed), 160_000);
        assert_eq!(times.buckets[1].load(Ordering::Relaxed), 2);
    }
}
