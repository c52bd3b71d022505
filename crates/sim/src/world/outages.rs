//! Checks of what members know around a start and an outage.

use std::time::Duration;

use quorate_core::{NodeId, StateMachine};

use super::World;
use crate::checker::{Verdict, Violation};
use crate::clock::true_wall;
use crate::{Protocol, Workload};

/// Largest distance of log time from true time while no clock has a fault, in ms: clocks are off by up to two seconds, and
/// log time passes a little slower without a leader.
const LOG_TIME_LAG_MAX: u64 = 4_000;

impl<P: Protocol, W: Workload> World<'_, P, W> {
    fn only_kills(&self) -> bool {
        self.extra.is_empty() && !self.checkers.is_lossy() && self.plan.only_kills()
    }

    /// Checks that the state of a linearizable read holds nothing that had expired long before the read began.
    pub(super) fn judge_expiries(&self, host: usize, request: usize) -> Verdict {
        let process = self.hosts[host].process.as_ref();
        let end = process.and_then(|process| process.replica.machine().wakeup());
        let asked = self.freshness.asked_at(request).map(true_wall);
        match end.zip(asked) {
            Some((end, asked))
                if end.plus_millis(LOG_TIME_LAG_MAX) < asked && self.only_kills() =>
            {
                let what = format!("#{request} began at {asked:?}, and sees what ends at {end:?}");
                Err(Violation::new(
                    "a read shows nothing that has expired (T3)",
                    what,
                ))
            }
            _ => Ok(()),
        }
    }

    /// Checks that a member asks its leader for a read index without a client, and forgets a leader that is gone.
    pub(super) fn judge_following(&self, host: usize) -> Verdict {
        let Some(process) = &self.hosts[host].process else {
            return Ok(());
        };
        let other = |leader: &NodeId| leader.0 as usize != host + 1;
        let Some(leader) = process.replica.status().leader.filter(other) else {
            return Ok(());
        };
        if !process.has_asked && !process.replica.has_caught_up() {
            let what = format!("member {} follows {leader}, and has not asked", host + 1);
            return Err(Violation::new("a member catches up by itself (L8)", what));
        }
        let timeouts = || Duration::from_secs(2) + self.plan.patience() * 10;
        let leaders = &self.hosts[leader.0 as usize - 1];
        let is_gone = leaders.process.is_none() && leaders.ran.after(timeouts()) < self.now;
        if is_gone && self.only_kills() {
            let what = format!("member {} still follows {leader}", host + 1);
            return Err(Violation::new(
                "a leader that is gone is forgotten (L8)",
                what,
            ));
        }
        Ok(())
    }
}
