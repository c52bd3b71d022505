//! Pauses of the whole machine, which would count as the slowest requests of a contender.
//!
//! A hypervisor may stop a virtual machine that keeps its cores busy, for milliseconds at a time.
//! That hits a contender which uses all cores, and spares one which does not. So a thread that only
//! sleeps runs beside each measurement, and notes when it wakes late.

use std::fmt;
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

const SLEEP: Duration = Duration::from_millis(1);
/// Shortest delay that counts as a pause. Timers and interrupts cause shorter ones on any machine.
const PAUSE_MIN: Duration = Duration::from_millis(4);

/// Pauses of the machine during a measurement.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pauses {
    count: u64,
    longest: Duration,
}

impl Pauses {
    /// Runs a measurement, and returns its result with the pauses during it.
    pub fn during<T>(measure: impl FnOnce() -> T) -> (T, Self) {
        let watch = PauseWatch::start();
        (measure(), watch.stop())
    }

    /// Returns `true` if the machine has not paused.
    pub const fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Notes a sleep that `took` so long, of which the thread has `waited` for a processor.
    ///
    /// That wait is no pause: the contenders cause it, and their requests suffer it rightly.
    pub(crate) fn on_sleep(&mut self, took: Duration, waited: Duration) {
        let late = took.saturating_sub(SLEEP + waited);
        if late >= PAUSE_MIN {
            self.count += 1;
            self.longest = self.longest.max(late);
        }
    }
}

impl std::iter::Sum for Pauses {
    fn sum<I: Iterator<Item = Self>>(all: I) -> Self {
        all.fold(Self::default(), |sum, next| Self {
            count: sum.count + next.count,
            longest: sum.longest.max(next.longest),
        })
    }
}

impl fmt::Display for Pauses {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let millis = self.longest.as_millis();
        match self.count {
            0 => write!(f, "the machine did not pause"),
            1 => write!(f, "the machine paused once, for {millis} ms"),
            count => write!(f, "the machine paused {count} times, up to {millis} ms"),
        }
    }
}

/// The thread that sleeps. It ends when this is dropped.
#[derive(Debug)]
pub struct PauseWatch {
    running: Sender<()>,
    thread: JoinHandle<Pauses>,
}

impl PauseWatch {
    /// Starts the thread.
    ///
    /// # Panics
    /// If the system provides no thread.
    pub fn start() -> Self {
        let (running, stopped) = mpsc::channel();
        let thread = thread::spawn(move || {
            let mut pauses = Pauses::default();
            loop {
                // Both readings enclose the sleep, so that each wait within it is subtracted.
                let waited = time_in_run_queue();
                let began = Instant::now();
                let woken = stopped.recv_timeout(SLEEP);
                let took = began.elapsed();
                pauses.on_sleep(took, time_in_run_queue().saturating_sub(waited));
                if woken != Err(RecvTimeoutError::Timeout) {
                    return pauses;
                }
            }
        });
        Self { running, thread }
    }

    /// Ends the thread, and returns the pauses since its start.
    pub fn stop(self) -> Pauses {
        drop(self.running);
        self.thread.join().expect("it only sleeps")
    }
}

/// Returns the time for which this thread has waited for a processor. Only Linux tells that, so on
/// other systems a busy machine counts as pausing.
fn time_in_run_queue() -> Duration {
    let text = std::fs::read_to_string("/proc/thread-self/schedstat").unwrap_or_default();
    let nanos = text.split(' ').nth(1).and_then(|field| field.parse().ok());
    Duration::from_nanos(nanos.unwrap_or(0))
}

#[test]
fn late_wake_is_a_pause_unless_the_thread_waited_for_a_processor() {
    let millis = Duration::from_millis;
    let mut pauses = Pauses::default();
    pauses.on_sleep(millis(3), millis(0));
    pauses.on_sleep(millis(30), millis(28));
    assert!(pauses.is_empty());
    pauses.on_sleep(millis(13), millis(2));
    assert_eq!(pauses.to_string(), "the machine paused once, for 10 ms");
    let both: Pauses = [pauses, pauses].into_iter().sum();
    assert_eq!(both.to_string(), "the machine paused 2 times, up to 10 ms");
}
