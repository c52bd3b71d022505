//! Draws damage on all members that have what another one needs. No single disk is then enough.

use std::time::Duration;

use quorate_core::Rng;

use super::traps::{clear, put};
use super::{ExtendedPlan, ExtraFault, ExtraFaultKind, Fault};
use crate::Moment;

/// Applies this to one in 24 runs with enough permanent members, in place of their other faults.
pub(super) fn draw(rng: &mut Rng, extended: &mut ExtendedPlan) {
    let voters = extended.plan.voters();
    if voters < 3 || !rng.one_in(24) || !clear(extended) {
        return;
    }
    let ExtendedPlan { plan, extra } = extended;
    // Otherwise, the usual snapshots would replace the damaged files.
    (plan.around.snapshot_every, plan.limits.log_bytes) = (64 << 20, 1 << 30);
    let step = Duration::from_nanos(plan.heals.0 / 8);
    let behind = rng.below(voters as u64) as usize;
    put(plan, step, step * 6, Fault::Kill(behind));
    // A log drops only what the snapshot before the newest covers.
    for member in 0..plan.members {
        put(plan, step * 4, Duration::ZERO, Fault::Snapshot(member));
        put(plan, step * 5, Duration::ZERO, Fault::Snapshot(member));
    }
    let kind = ExtraFaultKind::DamageSnapshots;
    extra.push(ExtraFault::new(
        Moment::START.after(step * 6),
        Duration::ZERO,
        kind,
    ));
    plan.faults.sort_by_key(|planned| planned.at);
}
