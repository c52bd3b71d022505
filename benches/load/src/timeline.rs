//! Outcomes and latency over time, and the gaps without service.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;
use serde::Serialize;

/// Length of the shortest slot. Runs of more than `SLOTS` of them use longer ones.
const FINEST: Duration = Duration::from_millis(50);
const SLOTS: u32 = 1200;
/// Shortest time between two acknowledgements that is recorded as a gap.
const GAP: Duration = Duration::from_millis(10);
/// Largest number of gaps, reached only after many hours.
const GAPS: usize = 100_000;
/// Latencies from 1 µs to 60 s are recorded with two significant digits.
const LATENCY_MAX_US: u64 = 60_000_000;

/// Outcome of an operation, for counting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tally {
    /// A write was acknowledged.
    Write,
    /// A read was answered.
    Read,
    /// A request that was not applied.
    Refused,
    /// A write that may have been applied.
    Unknown,
    /// A read without an answer.
    Unanswered,
}

/// Records the outcomes of all clients while the load runs.
pub struct Recorder {
    started: Instant,
    timeline: Mutex<Timeline>,
}

/// Times in which an event did not happen.
#[derive(Clone, Default)]
struct Gaps {
    /// Time of the last event.
    last: Duration,
    noted: Vec<Gap>,
}

/// Operations that ended in one slot of time.
#[derive(Clone, Default)]
pub struct Slot {
    /// Operations by outcome.
    pub totals: Totals,
    latency: Option<Histogram<u32>>,
}

/// Operations by outcome.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Totals {
    /// Writes that were acknowledged.
    pub writes: u64,
    /// Reads that were answered.
    pub reads: u64,
    /// Operations that were not applied.
    pub refused: u64,
    /// Writes that may have been applied.
    pub unknown: u64,
    /// Reads without an answer.
    pub unanswered: u64,
}

/// Time without an acknowledgement, counted from the start of the load.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Gap {
    from: Duration,
    to: Duration,
}

/// Record of a whole run.
#[derive(Clone, Default)]
pub struct Timeline {
    /// Length of each slot.
    pub slot: Duration,
    /// Consecutive slots from the start of the load.
    pub slots: Vec<Slot>,
    /// Gaps without any answer.
    idle: Gaps,
    /// Gaps without an acknowledged write.
    unwritten: Gaps,
    /// Length of the load.
    pub length: Duration,
}

impl Recorder {
    /// Creates a recorder for a load that begins now and takes about `expected`. It may take half as long again plus a
    /// minute.
    pub fn new(expected: Duration) -> Self {
        let limit = expected * 3 / 2 + Duration::from_secs(60);
        let slot = FINEST.max(expected / SLOTS);
        let count = limit.as_nanos().div_ceil(slot.as_nanos()) as usize;
        let timeline = Timeline {
            slot,
            slots: vec![Slot::default(); count],
            ..Timeline::default()
        };
        let (started, timeline) = (Instant::now(), Mutex::new(timeline));
        Self { started, timeline }
    }

    fn lock(&self) -> MutexGuard<'_, Timeline> {
        // Each change is a single increment, so a panic leaves valid counts.
        self.timeline.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the beginning of the load.
    pub fn started(&self) -> Instant {
        self.started
    }

    /// Returns the time since the load began.
    pub fn now(&self) -> Duration {
        self.started.elapsed()
    }

    /// Records that an operation that began at `began` has ended now.
    pub fn record(&self, began: Duration, tally: Tally) {
        let (timeline, now) = (&mut *self.lock(), self.now());
        let index = (now.as_nanos() / timeline.slot.as_nanos()) as usize;
        let index = index.min(timeline.slots.len() - 1);
        let slot = &mut timeline.slots[index];
        slot.totals.count(tally);
        if matches!(tally, Tally::Write | Tally::Read) {
            let latency = slot.latency.get_or_insert_with(new_histogram);
            latency.saturating_record(now.saturating_sub(began).as_micros() as u64);
            timeline.idle.end(now);
        }
        if tally == Tally::Write {
            timeline.unwritten.end(now);
        }
    }

    /// Returns the totals so far.
    pub fn totals(&self) -> Totals {
        let slots = &self.lock().slots;
        slots
            .iter()
            .fold(Totals::default(), |sum, slot| sum + slot.totals)
    }

    /// Ends the load and returns the record.
    pub fn finish(&self) -> Timeline {
        let (mut timeline, length) = (self.lock().clone(), self.now());
        timeline.length = length;
        timeline.idle.end(length);
        timeline.unwritten.end(length);
        let used = length.as_nanos().div_ceil(timeline.slot.as_nanos()) as usize;
        timeline.slots.truncate(used.max(1));
        timeline
    }
}

impl Gaps {
    /// Records that the event has happened now.
    fn end(&mut self, now: Duration) {
        let from = std::mem::replace(&mut self.last, now);
        if now.saturating_sub(from) >= GAP && self.noted.len() < GAPS {
            self.noted.push(Gap { from, to: now });
        }
    }
}

impl Timeline {
    /// Returns the timeline in at most `most` slots, with the length of each.
    pub fn in_columns(&self, most: usize) -> (Duration, Vec<Slot>) {
        let each = self.slots.len().div_ceil(most);
        let columns = self.slots.chunks(each).map(|chunk| {
            chunk.iter().fold(Slot::default(), |mut sum, slot| {
                sum.add(slot);
                sum
            })
        });
        (self.slot * each as u32, columns.collect())
    }

    /// Returns the sum of all slots.
    pub fn whole(&self) -> Slot {
        let mut sum = Slot::default();
        self.slots.iter().for_each(|slot| sum.add(slot));
        sum
    }

    /// Returns the longest time without an acknowledgement between `from` and `to`, or `None` if it is below 10 ms.
    pub fn longest_gap(&self, from: Duration, to: Duration) -> Option<Duration> {
        longest(&self.idle.noted, from, to)
    }

    /// Returns the longest time without an acknowledged write in the same way.
    pub fn longest_without_write(&self, from: Duration, to: Duration) -> Option<Duration> {
        longest(&self.unwritten.noted, from, to)
    }
}

fn longest(gaps: &[Gap], from: Duration, to: Duration) -> Option<Duration> {
    let within = |gap: &Gap| gap.to.min(to).saturating_sub(gap.from.max(from));
    let longest = gaps.iter().map(within).max();
    longest.filter(|&longest| longest >= GAP)
}

impl Slot {
    /// Returns a quantile of the latencies in microseconds.
    pub fn latency_us(&self, quantile: f64) -> Option<u64> {
        self.latency
            .as_ref()
            .map(|latency| latency.value_at_quantile(quantile))
    }

    /// Returns the number of operations that were answered.
    pub fn served(&self) -> u64 {
        self.totals.writes + self.totals.reads
    }

    fn add(&mut self, other: &Self) {
        self.totals = self.totals + other.totals;
        if let Some(latency) = &other.latency {
            let sum = self.latency.get_or_insert_with(new_histogram);
            sum.add(latency)
                .expect("all histograms have the same bounds");
        }
    }
}

impl Totals {
    fn count(&mut self, tally: Tally) {
        let counter = match tally {
            Tally::Write => &mut self.writes,
            Tally::Read => &mut self.reads,
            Tally::Refused => &mut self.refused,
            Tally::Unknown => &mut self.unknown,
            Tally::Unanswered => &mut self.unanswered,
        };
        *counter += 1;
    }
}

impl std::ops::Add for Totals {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self {
            writes: self.writes + other.writes,
            reads: self.reads + other.reads,
            refused: self.refused + other.refused,
            unknown: self.unknown + other.unknown,
            unanswered: self.unanswered + other.unanswered,
        }
    }
}

fn new_histogram() -> Histogram<u32> {
    Histogram::new_with_bounds(1, LATENCY_MAX_US, 2).expect("the bounds are constants")
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

    use super::*;

    #[test]
    fn the_totals_of_the_columns_are_the_totals_of_the_run() {
        let recorder = Recorder::new(Duration::from_secs(1));
        for tally in [
            Tally::Write,
            Tally::Read,
            Tally::Refused,
            Tally::Unknown,
            Tally::Write,
        ] {
            recorder.record(recorder.now(), tally);
        }
        let timeline = recorder.finish();
        let (_, columns) = timeline.in_columns(3);
        let sum = columns
            .iter()
            .fold(Totals::default(), |sum, column| sum + column.totals);
        assert_eq!(sum, recorder.totals());
        assert_eq!(
            (sum.writes, sum.reads, sum.refused, sum.unknown),
            (2, 1, 1, 1)
        );
        assert_eq!(timeline.whole().served(), 3);
    }

    #[test]
    fn a_gap_counts_for_each_fault_as_far_as_it_lies_behind_it() {
        let at = Duration::from_millis;
        let gap = |from, to| Gap {
            from: at(from),
            to: at(to),
        };
        let mut timeline = Timeline::default();
        timeline.idle.noted = vec![gap(0, 40), gap(900, 1300), gap(1998, 2500)];
        assert_eq!(timeline.longest_gap(at(1000), at(2000)), Some(at(300)));
        assert_eq!(timeline.longest_gap(at(2000), at(3000)), Some(at(500)));
        assert_eq!(timeline.longest_gap(at(0), at(1200)), Some(at(300)));
        assert_eq!(timeline.longest_gap(at(50), at(800)), None);
        assert_eq!(timeline.longest_gap(at(1400), at(2000)), None);
    }

    #[test]
    fn a_load_that_is_never_served_is_one_gap() {
        let recorder = Recorder::new(Duration::from_secs(1));
        std::thread::sleep(2 * GAP);
        recorder.record(recorder.now(), Tally::Unknown);
        let timeline = recorder.finish();
        let gap = timeline
            .longest_gap(Duration::ZERO, timeline.length)
            .unwrap();
        assert!(gap >= 2 * GAP);
    }
}
