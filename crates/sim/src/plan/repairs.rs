//! Draws damage on most members, which they have to repair from memory and from each other.

use std::time::Duration;

use quorate_core::Rng;

use super::traps::{clear, put};
use super::{ExtendedPlan, ExtraFault, ExtraFaultKind, Fault};
use crate::Moment;

/// Applies this to one in 16 runs with enough permanent members, in place of their other faults.
pub(super) fn draw(rng: &mut Rng, extended: &mut ExtendedPlan) {
    let voters = extended.plan.voters();
    if voters < 3 || !rng.one_in(16) || !clear(extended) {
        return;
    }
    let ExtendedPlan { plan, extra } = extended;
    // Otherwise, the usual snapshots would replace the damaged files.
    (plan.around.snapshot_every, plan.limits.log_bytes) = (64 << 20, 1 << 30);
    let step = Duration::from_nanos(plan.heals.0 / 8);
    let member = rng.below(voters as u64) as usize;
    let kind = match rng.below(3) {
        0 => ExtraFaultKind::DamageSnapshots,
        1 => ExtraFaultKind::DamageJournals,
        _ => ExtraFaultKind::LoseSnapshots { except: member },
    };
    if kind != (ExtraFaultKind::LoseSnapshots { except: member }) {
        put(plan, step, step * 6, Fault::Kill(member));
    }
    if kind == ExtraFaultKind::DamageJournals {
        (plan.clients.count, plan.clients.think) = (4, Duration::from_millis(50));
    } else {
        // A log drops only what the snapshot before the newest covers.
        for member in 0..plan.members {
            put(plan, step * 4, Duration::ZERO, Fault::Snapshot(member));
            put(plan, step * 5, Duration::ZERO, Fault::Snapshot(member));
        }
    }
    extra.push(ExtraFault::new(
        Moment::START.after(step * 6),
        Duration::ZERO,
        kind,
    ));
    plan.faults.sort_by_key(|planned| planned.at);
}
