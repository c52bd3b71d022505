//! Draws faults that test leases.
//!
//! Leaders are disconnected, paused, or have just transferred leadership. Clocks drift as far apart as leases permit, and
//! clients read from all members meanwhile.

use std::time::Duration;

use quorate_core::Rng;

use super::draw::pick;
use super::{Blow, Fault, Plan, Planned};
use crate::Moment;

/// Slowest and fastest clock, in parts per million.
pub(super) const SLOW: i64 = -100_000;
pub(super) const FAST: i64 = 250_000;

/// Adds such faults to most runs with leases. It has its own random numbers, so other runs stay as they are.
pub(super) fn draw(dice: &mut Rng, plan: &mut Plan) {
    if plan.lease.is_none() || dice.one_in(4) {
        return;
    }
    plan.clients.count = 6;
    plan.clients.think = Duration::from_millis(20);
    let lasts = Duration::from_nanos(plan.heals.0);
    let slow = dice.below(plan.members as u64) as usize;
    let slow = dice.one_in(2).then_some(slow);
    if let Some(slow) = slow {
        for member in 0..plan.hosts() {
            let ppm = if member == slow { SLOW } else { FAST };
            let fault = Fault::Drift { member, ppm };
            put(plan, Duration::ZERO, lasts, fault);
        }
    }
    // Its own timeout is longer than the time for which the others withhold their votes.
    let last = plan.cluster().last_with_long_timeout();
    let heir = slow.or(last.map(|id| id.get() as usize - 1));
    for _ in 0..2 + dice.below(6) {
        let at = dice.duration(Duration::ZERO, lasts);
        trap(dice, plan, at, heir);
    }
    plan.faults.sort_by_key(|planned| planned.at);
}

/// Disconnects or pauses the leader, and sends reads to all members when its lease must be over.
///
/// `heir` gets the leadership first, because its clock or its timeout differs. Without it, half of the leaders have just been
/// asked to transfer it.
fn trap(dice: &mut Rng, plan: &mut Plan, mut at: Duration, heir: Option<usize>) {
    let timeout = plan.limits.election_timeout;
    if heir.is_some() || dice.one_in(2) {
        let fault = Fault::Transfer {
            to: heir,
            dice: dice.next(),
        };
        put(plan, at, Duration::ZERO, fault);
        at += match heir {
            Some(_) => dice.duration(timeout / 4, timeout),
            None => dice.duration(Duration::ZERO, Duration::from_millis(30)),
        };
    }
    let blow = *pick(dice, &[Blow::CutOff, Blow::CutOff, Blow::Pause]);
    let lasts = dice.duration(timeout, timeout * 5);
    put(plan, at, lasts, Fault::Leader(blow));
    // Early reads meet leases that clocks have made too long, late ones a lease by the settings of the leader alone.
    let early = (timeout / 2, timeout * 3 / 2);
    let late = (timeout * 3 / 2, timeout * 4);
    for (from, to) in [early; 8].into_iter().chain([late; 6]) {
        let at = at + dice.duration(from, to);
        for member in 0..plan.members {
            put(plan, at, Duration::ZERO, Fault::Burst { count: 4, member });
        }
    }
}

fn put(plan: &mut Plan, at: Duration, lasts: Duration, fault: Fault) {
    let at = Moment::START.after(at);
    plan.faults.push(Planned { at, lasts, fault });
}
