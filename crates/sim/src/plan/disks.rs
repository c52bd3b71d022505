//! Draws a disk that reverts to an earlier state. The run has no other faults, so the leader stays until then.

use std::time::Duration;

use quorate_core::Rng;

use super::{ExtendedPlan, ExtraFault, ExtraFaultKind};
use crate::Moment;

/// Applies this to one in `odds` runs with enough permanent members.
pub(super) fn draw(dice: &mut Rng, extended: &mut ExtendedPlan, kind: ExtraFaultKind, odds: u64) {
    let plan = &mut extended.plan;
    let usual = !plan.changes && !plan.unsafe_disks && !plan.is_far();
    if plan.voters() < 3 || !usual || !dice.one_in(odds) {
        return;
    }
    plan.faults.clear();
    (plan.clients.count, plan.clients.think) = (6, Duration::from_millis(20));
    (plan.lost, plan.core) = (0, (1 << plan.members) - 1);
    let third = Duration::from_nanos(plan.heals.0 / 3);
    let at = Moment::START.after(third);
    let lasts = match kind {
        // Often so short that no backup takes a snapshot, which would expose the disk.
        ExtraFaultKind::OldPrimaryDisk => third / (1 << dice.below(12)),
        _ => third,
    };
    extended.extra = vec![ExtraFault::new(at, lasts, kind)];
}
