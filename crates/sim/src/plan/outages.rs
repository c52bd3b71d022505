//! Draws outages of all voters, or all but one, that outlast every alarm and every timeout.
//!
//! Random faults hardly ever stop all of them for so long. Without other faults, the checks of these runs can use true time.

use std::time::Duration;

use quorate_core::Rng;

use super::traps::{clear, put};
use super::{ExtendedPlan, Fault, Plan};
use crate::Moment;

/// Applies this to one in 16 of the runs that have room for it, in place of their other faults.
pub(super) fn draw(rng: &mut Rng, extended: &mut ExtendedPlan, has_learners: bool) {
    if !rng.one_in(16) || !clear(extended) {
        return;
    }
    let plan = &mut extended.plan;
    // A learner runs on, and has to notice that its leader is gone although it never campaigns.
    if has_learners && plan.voters() > 2 && !rng.one_in(3) {
        plan.learners = plan.learners.max(1);
    }
    plan.clients.think = Duration::from_millis(40) * plan.clients.count as u32;
    let serving = Duration::from_secs(2) + plan.patience() * 6;
    let outage = Duration::from_secs(12) + plan.patience() * 10;
    let mut at = serving;
    for _ in 0..2 {
        for member in 0..plan.voters() {
            let late = rng.duration(Duration::ZERO, plan.patience());
            put(plan, at, outage + late, Fault::Kill(member));
        }
        at += outage + serving;
    }
    plan.heals = Moment::START.after(at);
    // The first primary keeps its role without a quorum, so no new leader takes over.
    if rng.one_in(3) {
        let spared = Fault::Kill(plan.cluster().first_primary());
        let faults = &mut plan.faults;
        faults.retain(|it| it.at != Moment::START.after(serving) || it.fault != spared);
    }
}

impl Plan {
    /// Returns `true` if all clocks, disks and links work during the whole run.
    pub(crate) fn only_kills(&self) -> bool {
        let mut faults = self.faults.iter();
        !self.is_far() && faults.all(|planned| matches!(planned.fault, Fault::Kill(_)))
    }
}
