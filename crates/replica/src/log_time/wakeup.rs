//! The time at which a state machine needs its next call of `advance`.
//!
//! A wake-up is *overdue* if the log time of the state has reached it. A command may have set it
//! without a delay, or a repeating timer takes one step in each call and has missed many. Only a
//! later log time calls `advance` again, so such a wake-up is due after a pause. That pause grows
//! while the wake-up does not move, because each call costs an entry.

use quorate_core::{Position, Timestamp};

/// Shortest and longest pause before an overdue wake-up is due again, in milliseconds.
const PAUSE_MIN: u64 = 10;
const PAUSE_MAX: u64 = 1_000;
/// Log time after which an overdue wake-up that has not moved is reported, in milliseconds.
const STUCK_AFTER: u64 = 10_000;

/// Answer of a state machine to `wakeup`, which may scan its whole state.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Wakeup {
    /// Log index of the state that has answered.
    pub(crate) applied: Position,
    /// Log time of that state.
    time: Timestamp,
    at: Option<Timestamp>,
    /// Log time of the first state in which this wake-up was found overdue.
    overdue_since: Option<Timestamp>,
}

impl Wakeup {
    /// Notes the answer `at` of a state with this log index and log time.
    pub(crate) fn new(
        applied: Position,
        time: Timestamp,
        at: Option<Timestamp>,
        former: Option<Self>,
    ) -> Self {
        let unmoved = former.filter(|former| former.at == at);
        let since = unmoved.and_then(|former| former.overdue_since);
        let is_overdue = at.is_some_and(|at| at <= time);
        Self {
            applied,
            time,
            at,
            overdue_since: is_overdue.then(|| since.unwrap_or(time)),
        }
    }

    /// Returns the log time for the next call of `advance`. It is later than that of the state.
    pub(crate) fn due(self) -> Option<Timestamp> {
        let Some(unmoved_for) = self.unmoved_for() else {
            return self.at;
        };
        let pause = (unmoved_for / 10).clamp(PAUSE_MIN, PAUSE_MAX);
        Some(self.time.plus_millis(pause))
    }

    pub(crate) const fn is_overdue(self) -> bool {
        self.overdue_since.is_some()
    }

    /// Returns `true` if many calls of `advance` have left it in the past, and unchanged.
    pub(crate) fn is_stuck(self) -> bool {
        self.unmoved_for() >= Some(STUCK_AFTER)
    }

    fn unmoved_for(self) -> Option<u64> {
        Some(self.time.0.saturating_sub(self.overdue_since?.0))
    }
}
