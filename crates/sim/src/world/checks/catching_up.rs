//! Checks that every member catches up with a large state while the clients go on writing.

use std::time::Duration;

use quorate_core::{Position, RoleKind};
use quorate_engine::CopyStatus;

use crate::checker::{Verdict, Violation};
use crate::world::operator::Operator;
use crate::world::{At, World};
use crate::{ExtraFault, ExtraFaultKind, Moment};

/// Time within which a live member applies what was committed.
const LIVE_WITHIN: Duration = Duration::from_millis(500);

/// Settings and goal of a run with [`ExtraFaultKind::LargeState`].
#[derive(Clone, Copy, Debug)]
pub(in crate::world) struct LargeState {
    pub(in crate::world) bytes: usize,
    pub(in crate::world) snapshot_bytes_per_second: u64,
    goal: Goal,
}

#[derive(Clone, Copy, Debug)]
enum Goal {
    /// Further faults may come.
    Later,
    /// All members have to apply this log index by that time.
    Open(Position, Moment),
    Met,
}

impl LargeState {
    pub(in crate::world) fn of(extra: &[ExtraFault]) -> Option<Self> {
        extra.iter().find_map(|fault| match fault.kind {
            ExtraFaultKind::LargeState {
                bytes,
                snapshot_bytes_per_second,
            } => Some(Self {
                bytes,
                snapshot_bytes_per_second,
                goal: Goal::Later,
            }),
            _ => None,
        })
    }

    /// Returns `true` from the last fault until all members have caught up.
    pub(in crate::world) const fn is_awaited(&self) -> bool {
        matches!(self.goal, Goal::Open(..))
    }

    pub(in crate::world) const fn is_met(&self) -> bool {
        matches!(self.goal, Goal::Met)
    }
}

impl World<'_> {
    /// Sets the goal to the highest commit index.
    pub(in crate::world) fn set_catching_up_goal(&mut self) {
        let running = self.all_of(0).filter_map(|at| self[at].running.as_ref());
        let committed = running.map(|running| running.state.status.committed).max();
        if let Some(large) = &mut self.large_state {
            large.goal = Goal::Open(committed.unwrap_or_default(), self.now.after(LIVE_WITHIN));
        }
    }

    /// Sets the next goal, unless all members have reached this one in time and no write is slowed.
    pub(super) fn follow_catching_up(&mut self) {
        let Some(Goal::Open(goal, due)) = self.large_state.map(|large| large.goal) else {
            return;
        };
        if self.now < due {
            return;
        }
        let is_met = self.all_of(0).take(self.plan.members).all(|at| {
            let state = self[at].running.as_ref().map(|running| &running.state);
            state.is_some_and(|state| state.applied >= goal && !state.slows_writes)
                || self.is_outpaced_learner(at)
        });
        match &mut self.large_state {
            Some(large) if is_met => large.goal = Goal::Met,
            _ => self.set_catching_up_goal(),
        }
    }

    /// Returns `true` for a member without a vote whose fetches get no shorter. No write is slowed
    /// for it, so it cannot catch up while the clients write faster than snapshots may be sent.
    fn is_outpaced_learner(&self, at: At) -> bool {
        self[at].running.as_ref().is_some_and(|running| {
            let mut copy = CopyStatus::new(running.state.status);
            running.engine.describe(&mut copy);
            copy.log.role == RoleKind::Learner && copy.fetch.is_some_and(|fetch| fetch.attempt > 1)
        })
    }

    /// Returns `true` if a forced leader has not committed what others had before, because too many
    /// of them have diverged. No client writes then, until the operator lowers the level after the
    /// faults (docs/internals/primary-backup.md).
    fn awaits_lower_level(&self, committed: Position) -> bool {
        let running = self.all_of(0).filter_map(|at| self[at].running.as_ref());
        let mut statuses = running.map(|running| running.state.status);
        let operator = self.histories[0].operator.as_ref();
        operator.is_some_and(Operator::has_forced_at_quorum)
            && statuses.any(|it| it.role == RoleKind::Leader && it.committed < committed)
    }

    /// Checks that a goal was met while the clients wrote.
    pub(in crate::world) fn check_caught_up(&mut self) -> Verdict {
        let Some(Goal::Open(goal, _)) = self.large_state.map(|large| large.goal) else {
            return Ok(());
        };
        if self.awaits_lower_level(goal) {
            self.trace
                .mark("a forced leader had no quorum while members caught up");
            return Ok(());
        }
        let running = self.all_of(0).filter_map(|at| self[at].running.as_ref());
        let states: Vec<_> = running
            .map(|running| (running.state.applied, running.state.slows_writes))
            .collect();
        Err(Violation::new(
            "a member catches up while the writes go on (L9)",
            format!("committed is {goal}; applied, and whether writes are slowed: {states:?}"),
        ))
    }
}
