//! Draws a member whose last vote is damaged on its disk, while the entries behind it stay intact.
//!
//! After a repair, the member must not take an earlier vote for its last one. Random damage hardly ever hits that record.

use std::time::Duration;

use quorate_core::Rng;

use super::traps::{put, transfer};
use super::{ExtendedPlan, ExtraFault, ExtraFaultKind};
use crate::Moment;

/// Applies this to one in 12 runs with enough permanent members, in place of their other faults.
pub(super) fn draw(dice: &mut Rng, extended: &mut ExtendedPlan, transfers: bool) {
    let ExtendedPlan { plan, extra } = extended;
    let timeout = plan.limits.election_timeout;
    let (at, lasts) = (Duration::from_secs(1) + timeout * 5, timeout * 3);
    let fits = Moment::START.after(at + lasts) < plan.heals;
    let usual = !plan.changes && !plan.unsafe_disks && !plan.is_far();
    if plan.voters() < 3 || !usual || !transfers || !fits || !dice.one_in(12) {
        return;
    }
    plan.faults.clear();
    // With more entries, the vote would be written again.
    (plan.clients.count, plan.clients.think) = (1, timeout / 4);
    let [member, leader] = [(); 2].map(|()| dice.below(plan.voters() as u64) as usize);
    plan.lost = 1 << member;
    plan.core = ((1 << plan.members) - 1) & !plan.lost;
    put(plan, at, Duration::ZERO, transfer(dice, leader));
    let kind = ExtraFaultKind::DamageRecords { member };
    *extra = vec![ExtraFault::new(Moment::START.after(at), lasts, kind)];
}
