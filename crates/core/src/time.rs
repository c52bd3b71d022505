//! Time as an argument, because the pure crates read no clock.

use alloc::collections::VecDeque;
use core::fmt;
use core::ops::Add;
use core::time::Duration;

use serde::{Deserialize, Serialize};

/// A reading of a monotonic clock, in nanoseconds since an arbitrary origin.
///
/// Only differences within one member have a meaning.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Instant(u64);

impl Instant {
    /// Origin of the clock.
    pub const ZERO: Self = Self(0);

    /// Returns the instant `nanos` nanoseconds after the origin.
    pub const fn from_nanos(nanos: u64) -> Self {
        Self(nanos)
    }

    /// Returns the nanoseconds since the origin.
    pub const fn as_nanos(self) -> u64 {
        self.0
    }

    /// Returns the time since `earlier`, or zero if that is later.
    #[inline]
    pub const fn since(self, earlier: Self) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }
}

impl Add<Duration> for Instant {
    type Output = Self;

    #[inline]
    fn add(self, duration: Duration) -> Self {
        let nanos = u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX);
        Self(self.0.saturating_add(nanos))
    }
}

impl fmt::Display for Instant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{}.{:06}s",
            self.0 / 1_000_000_000,
            self.0 / 1_000 % 1_000_000
        )
    }
}

/// Returns the earlier of two deadlines.
#[inline]
pub fn earlier(one: Option<Instant>, other: Option<Instant>) -> Option<Instant> {
    let mut earliest = Earliest::NONE;
    earliest.add(one);
    earliest.add(other);
    earliest.get()
}

/// Returns the earliest of these deadlines.
pub fn earliest(deadlines: impl IntoIterator<Item = Option<Instant>>) -> Option<Instant> {
    let mut earliest = Earliest::NONE;
    for deadline in deadlines {
        earliest.add(deadline);
    }
    earliest.get()
}

/// Earliest of the deadlines that were added.
///
/// It compares plain numbers. The minimum of options is compiled to thousands of instructions.
#[doc(hidden)]
#[derive(Clone, Copy, Debug)]
pub struct Earliest(u64);

impl Earliest {
    /// Value before the first deadline.
    pub const NONE: Self = Self(u64::MAX);

    /// Adds a deadline, if there is one.
    #[inline]
    pub fn add(&mut self, deadline: Option<Instant>) {
        if let Some(deadline) = deadline {
            self.0 = self.0.min(deadline.0);
        }
    }

    /// Returns the earliest deadline.
    #[inline]
    pub fn get(self) -> Option<Instant> {
        (self.0 < u64::MAX).then_some(Instant(self.0))
    }
}

/// Log time in milliseconds since the Unix epoch.
///
/// The leader sets it for each batch, and it never goes back. It decides when keys and sessions expire, and never affects
/// safety.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct Timestamp(pub u64);

impl Timestamp {
    /// The Unix epoch.
    pub const ZERO: Self = Self(0);

    /// Returns the milliseconds since the Unix epoch.
    pub const fn as_millis(self) -> u64 {
        self.0
    }

    /// Adds `millis` milliseconds, up to the largest value.
    pub const fn plus_millis(self, millis: u64) -> Self {
        Self(self.0.saturating_add(millis))
    }
}

/// Removes and returns the first item of a queue if it is due.
pub fn pop_due<T>(queue: &mut VecDeque<T>, is_due: impl FnOnce(&T) -> bool) -> Option<T> {
    queue.front().filter(|first| is_due(first))?;
    queue.pop_front()
}
