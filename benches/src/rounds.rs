//! Clocks for one round of a contender. [`quorate_load::rounds`] compares the rounds.

use std::time::{Duration, Instant};

use rustix::time::{ClockId, clock_gettime};

/// Returns the processor time that this thread has used. It does not depend on other load on the host.
pub fn thread_time() -> Duration {
    let time = clock_gettime(ClockId::ThreadCPUTime);
    Duration::new(
        time.tv_sec.unsigned_abs(),
        time.tv_nsec.unsigned_abs() as u32,
    )
}

/// Returns the time that `work` takes.
pub fn timed(work: impl FnOnce()) -> Duration {
    let begun = Instant::now();
    work();
    begun.elapsed()
}

/// Repeats `work` until `clock` has advanced by `time`. Returns the units per second, where each run returns its number of
/// units.
pub fn pace(time: Duration, clock: fn() -> Duration, mut work: impl FnMut() -> u64) -> f64 {
    let (mut units, begun) = (0, clock());
    loop {
        units += work();
        let elapsed = clock().saturating_sub(begun);
        if elapsed >= time {
            return units as f64 / elapsed.as_secs_f64();
        }
    }
}
