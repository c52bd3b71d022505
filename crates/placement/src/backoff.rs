//! The back-off of all loops that try again.

use std::time::Duration;

const PAUSE_MIN: Duration = Duration::from_millis(1);
const PAUSE_MAX: Duration = Duration::from_millis(250);

/// Returns the pause before the next attempt at something that has not succeeded for `waited`.
///
/// The pauses grow exponentially from 1 ms to 250 ms, and lengthen a wait by at most a quarter.
pub fn pause_after(waited: Duration) -> Duration {
    (waited / 4).clamp(PAUSE_MIN, PAUSE_MAX)
}
