//! Draws a member that loses its disk while a candidate holds its promise, and is readmitted in a lower epoch.
//!
//! 1. The leader and its successor are cut off from the others, and take commands that are never committed.
//! 2. The leader transfers leadership and votes for its successor. Then it loses its disk.
//! 3. The others elect a leader in a lower epoch, and readmit it.
//! 4. The successor reaches just enough of them to have a majority with the forgotten promise.

use std::time::Duration;

use quorate_core::Rng;

use super::traps::{clear, cut, put, transfer};
use super::{ExtendedPlan, ExtraFault, ExtraFaultKind, Fault, Loss};
use crate::Moment;

/// Applies this to one in twelve runs with enough permanent members, in place of their other faults.
pub(super) fn draw(rng: &mut Rng, extended: &mut ExtendedPlan, transfers: bool) {
    let voters = extended.plan.voters();
    if voters < 5 || !transfers || !rng.one_in(12) || !clear(extended) {
        return;
    }
    let ExtendedPlan { plan, extra } = extended;
    let timeout = plan.limits.election_timeout;
    // The commands that are never committed have to reach beyond the readmission.
    (plan.clients.count, plan.clients.think) = (1, timeout);
    (plan.around.retry_interval, plan.lease) = (timeout / 8, None);
    // The highest id wins among equal rounds.
    let (member, candidate) = (rng.below(voters as u64 - 1) as usize, voters - 1);
    let others = (0..plan.members).filter(|other| ![member, candidate].contains(other));
    let others: Vec<usize> = others.collect();
    let (first, rest) = others.split_at(voters / 2 - 1);
    let mut at = Duration::from_secs(1) + timeout * 5;
    while Moment::START.after(at + timeout * 6) < plan.heals {
        put(plan, at, Duration::ZERO, transfer(rng, member));
        at += timeout;
        let bids = timeout * 3 / 4;
        let (wiped, reached) = (bids + timeout / 4, bids + timeout * 3 / 2);
        let reached = rng.duration(reached, reached + timeout / 4);
        put(plan, at, wiped, cut(&[member], &others));
        put(plan, at, reached, cut(&[candidate], first));
        put(plan, at, timeout * 4, cut(&[candidate], rest));
        put(plan, at + wiped, timeout * 3, cut(&[candidate], &[member]));
        put(plan, at, Duration::ZERO, Fault::Burst { count: 30, member });
        put(plan, at + bids, Duration::ZERO, transfer(rng, candidate));
        // A late promise makes the candidate wait longer for the others.
        let (from, to, by) = (member, candidate, timeout * 7 / 8);
        let slow = at + bids + Duration::from_micros(1);
        put(plan, slow, timeout / 4, Fault::SlowLink { from, to, by });
        let loss = Loss::Everything;
        let kind = ExtraFaultKind::Forget { member, loss };
        extra.push(ExtraFault::new(Moment::START.after(at), wiped, kind));
        at += timeout * 8;
    }
    plan.faults.sort_by_key(|planned| planned.at);
}
