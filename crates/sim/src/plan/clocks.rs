//! Draws wall clocks that are hours off or stand still, for a minority of the voters.

use std::time::Duration;

use quorate_core::Rng;

use super::{Fault, Plan, Planned};
use crate::Moment;

const HOUR: i64 = 3_600_000;
/// Interval at which a stopped clock is set back.
const TICK: Duration = Duration::from_millis(250);

/// Adds wrong clocks to a third of the runs.
pub(super) fn draw(rng: &mut Rng, plan: &mut Plan) {
    if !rng.one_in(3) {
        return;
    }
    let voters = plan.voters() as u64;
    let first = rng.below(voters);
    let lasts = plan.heals.0;
    for wrong in 0..(voters - 1) / 2 {
        let member = ((first + wrong) % voters) as usize;
        // Half of them are wrong from the start.
        let at = if rng.one_in(2) { 0 } else { rng.below(lasts) };
        if rng.one_in(3) {
            stand_still(rng, plan, member, at);
        } else {
            let hours = [-24, -2, 2, 24][rng.below(4) as usize];
            jump(plan, member, at, hours * HOUR);
        }
    }
    plan.faults.sort_by_key(|planned| planned.at);
}

fn stand_still(rng: &mut Rng, plan: &mut Plan, member: usize, from: u64) {
    let tick = TICK.as_nanos() as u64;
    for count in 0..20 + rng.below(60) {
        let at = from + count * tick;
        if at < plan.heals.0 {
            jump(plan, member, at, -(TICK.as_millis() as i64));
        }
    }
}

fn jump(plan: &mut Plan, member: usize, at: u64, millis: i64) {
    plan.faults.push(Planned {
        at: Moment(at),
        lasts: TICK,
        fault: Fault::Jump { member, millis },
    });
}
