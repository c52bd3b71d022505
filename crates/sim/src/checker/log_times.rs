//! Checks the log time of applied commands against the plan and true time.
//!
//! Another check shows that reads never go back in the log. If log time does not go back either, expired data stays expired.

use std::collections::BTreeMap;

use quorate_core::{Position, Timestamp};

use super::{Verdict, Violation};
use crate::clock::true_wall;
use crate::{Fault, Moment, Plan};

/// Log times of applied commands.
#[derive(Debug)]
pub(crate) struct LogTimes {
    /// `true` if most clocks are right during the whole run, so that log time must be right, too.
    judged: bool,
    /// Log time of every applied command.
    entries: BTreeMap<Position, Timestamp>,
}

impl LogTimes {
    /// Largest error of a right clock at the start of a run, in milliseconds. Small jumps can add as much again.
    const RIGHT: u64 = 2_000;

    /// Creates the check. `knows_clocks` is `false` if the jumps in the plan do not tell whether
    /// most voters have right clocks.
    pub(crate) fn new(plan: &Plan, knows_clocks: bool) -> Self {
        let voters = plan.voters();
        let mut jumps = vec![0; plan.hosts()];
        for planned in &plan.faults {
            if let Fault::Jump { member, millis } = planned.fault {
                jumps[member] += millis.unsigned_abs();
            }
        }
        let wrong = jumps.iter().take(voters).filter(|sum| **sum > Self::RIGHT);
        Self {
            judged: knows_clocks && !plan.changes && wrong.count() * 2 < voters,
            entries: BTreeMap::new(),
        }
    }

    /// Checks the log time of a command that a member has applied.
    pub(crate) fn on_applied(&mut self, now: Moment, (at, time): (Position, Timestamp)) -> Verdict {
        let before = self.entries.range(..=at).next_back();
        let behind = self.entries.range(at..).next();
        let ordered = before.is_none_or(|(_, before)| *before <= time)
            && behind.is_none_or(|(_, behind)| time <= *behind);
        if !ordered {
            let what = format!("{at} is of {time:?}, between {before:?} and {behind:?}");
            return Err(Violation::new("log time never goes back (T1)", what));
        }
        self.entries.insert(at, time);
        self.judge_clock(now, time)
    }

    /// Checks that a wrong clock does not make log time run ahead. In these runs, monotonic clocks can be up to a quarter
    /// too fast.
    fn judge_clock(&self, now: Moment, time: Timestamp) -> Verdict {
        let drift = now.0 / 1_000_000 * 3 / 10;
        let most = 2 * Self::RIGHT + drift;
        let wall = true_wall(now);
        if !self.judged || time <= wall.plus_millis(most) {
            return Ok(());
        }
        let what = format!("it is {time:?} when it is {wall:?}");
        Err(Violation::new(
            "log time stays with the clocks of a majority (T1)",
            what,
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Options;

    fn times() -> LogTimes {
        let options = Options {
            members: Some(3),
            ..Options::default()
        };
        let mut plan = Plan::draw(1, &options);
        plan.faults.clear();
        LogTimes::new(&plan, true)
    }

    fn at(position: u64, millis: u64) -> (Position, Timestamp) {
        (
            Position(position),
            true_wall(Moment::START).plus_millis(millis),
        )
    }

    fn broken(verdict: Verdict) -> &'static str {
        verdict.expect_err("it is wrong").invariant
    }

    #[test]
    fn entries_whose_time_goes_back_are_noticed() {
        let mut times = times();
        for good in [at(1, 5), at(4, 9), at(1, 5), at(3, 7)] {
            assert_eq!(times.on_applied(Moment::START, good), Ok(()));
        }
        for bad in [at(2, 4), at(2, 8), at(1, 6), at(5, 8)] {
            let found = broken(times.on_applied(Moment::START, bad));
            assert_eq!(found, "log time never goes back (T1)");
        }
    }

    #[test]
    fn log_time_that_follows_one_wrong_clock_is_noticed() {
        let mut times = times();
        let minute = at(1, 60_000);
        let found = broken(times.on_applied(Moment::START, minute));
        assert_eq!(found, "log time stays with the clocks of a majority (T1)");
        times.judged = false;
        assert_eq!(times.on_applied(Moment::START, minute), Ok(()));
    }
}
