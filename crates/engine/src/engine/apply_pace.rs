//! Limit for the commands that are applied in one iteration of the event loop.

use std::time::Duration;

/// Target for the time that applying takes in one iteration, because other members and clients wait for its end.
const TIME: Duration = Duration::from_millis(10);
/// Time from which on commands count as slow.
const SLOW: Duration = Duration::from_millis(50);
/// Number of iterations for which they do.
const SLOW_TURNS: u32 = 1000;

/// Speed of the state machine, as far as known.
#[derive(Clone, Copy, Debug)]
pub(super) struct ApplyPace {
    /// Bytes of commands that can be applied in [`TIME`].
    bytes: u64,
    /// Number of iterations for which commands count as slow.
    slow_turns: u32,
}

impl Default for ApplyPace {
    /// Begins with little, and grows as soon as commands turn out to be quick.
    fn default() -> Self {
        Self {
            bytes: 4 << 10,
            slow_turns: 0,
        }
    }
}

impl ApplyPace {
    /// Returns how many bytes to apply in this iteration, at most `most`.
    pub(super) const fn bytes(self, most: u64) -> u64 {
        if self.bytes < most { self.bytes } else { most }
    }

    /// Returns `true` if a command was slow recently. Then other tasks should not depend on this thread.
    pub(super) const fn is_slow(self) -> bool {
        self.slow_turns > 0
    }

    /// Records that `bytes` of commands took this long. `more` is `true` if others wait.
    pub(super) fn on_applied(&mut self, bytes: u64, took: Duration, more: bool) {
        self.slow_turns = if took > SLOW {
            SLOW_TURNS
        } else {
            // In a row of moderately slow commands, each iteration takes nearly all of its time.
            self.slow_turns
                .saturating_sub(1)
                .max(u32::from(took > TIME / 2))
        };
        if took > TIME {
            let fitting = u128::from(bytes) * TIME.as_micros() / took.as_micros();
            self.bytes = 1 + fitting as u64;
        } else if more {
            self.bytes = self.bytes.saturating_mul(2);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_commands_are_applied_a_few_at_a_time() {
        let mut pace = ApplyPace::default();
        for _ in 0..9 {
            pace.on_applied(1 << 20, TIME / 2, true);
        }
        assert_eq!(pace.bytes(512 << 10), 512 << 10);
        assert!(!pace.is_slow());
        pace.on_applied(256 << 10, TIME * 256, false);
        assert_eq!(pace.bytes(512 << 10), 1025);
        pace.on_applied(100, TIME * 900, false);
        assert_eq!(pace.bytes(512 << 10), 1, "one command at least");
        assert!(pace.is_slow());
        for _ in 0..SLOW_TURNS {
            pace.on_applied(1, TIME / 100, true);
        }
        assert!(!pace.is_slow());
    }
}
