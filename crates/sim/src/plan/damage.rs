//! Draws a member whose state changes in memory, as by a faulty memory chip.

use std::time::Duration;

use quorate_core::Rng;

use super::traps::{clear, put};
use super::{ExtendedPlan, ExtraFault, ExtraFaultKind, Fault};
use crate::Moment;

/// Applies this to one run in three, beside its other faults.
///
/// The other members must form a majority in the end, or nobody could tell who is wrong.
pub(super) fn draw(dice: &mut Rng, extended: &mut ExtendedPlan) {
    let ExtendedPlan { plan, extra } = extended;
    let voters = plan.voters();
    let lost = (plan.lost & ((1 << voters) - 1)).count_ones() as usize;
    let enough = voters - lost > voters / 2 + 1;
    // The run of an old disk has one voter less in the end.
    let is_old = |fault: &ExtraFault| fault.kind == ExtraFaultKind::OldDisk;
    let others = plan.changes || plan.unsafe_disks || extra.iter().any(is_old);
    if !enough || others || !dice.one_in(3) {
        return;
    }
    let intact: Vec<usize> = (0..voters)
        .filter(|host| plan.lost >> host & 1 == 0)
        .collect();
    let member = intact[dice.below(intact.len() as u64) as usize];
    let at = dice.duration(Duration::ZERO, Duration::from_nanos(plan.heals.0));
    let kind = ExtraFaultKind::DamageState { member };
    extra.push(ExtraFault::new(
        Moment::START.after(at),
        Duration::ZERO,
        kind,
    ));
    plan.core = ((1 << plan.members) - 1) & !plan.lost;
}

/// Draws a wrong state that gets into snapshots while the only member that could decide is down.
///
/// Applies this to one in five runs with three permanent voters, in place of their other faults.
pub(super) fn draw_dispute(rng: &mut Rng, extended: &mut ExtendedPlan) {
    let second = Duration::from_secs(1);
    let begin = second + extended.plan.limits.election_timeout * 3;
    let fits = Moment::START.after(begin + second * 14) < extended.plan.heals;
    if extended.plan.voters() != 3 || !fits || !rng.one_in(5) || !clear(extended) {
        return;
    }
    let ExtendedPlan { plan, extra } = extended;
    let absent = rng.below(3) as usize;
    let member = (absent + 1 + rng.below(2) as usize) % 3;
    put(plan, begin, second * 11, Fault::Kill(absent));
    // If it is late, the log of the absent member is compacted before.
    let at = Moment::START.after(begin + rng.duration(Duration::ZERO, second * 4));
    let kind = ExtraFaultKind::CorruptState { member };
    extra.push(ExtraFault::new(at, Duration::ZERO, kind));
    for later in 1..=10 {
        for member in 0..plan.members {
            put(
                plan,
                begin + second * later,
                Duration::ZERO,
                Fault::Snapshot(member),
            );
        }
    }
    // A member that is a copy has to know that after a restart, too.
    put(plan, begin + second * 12, second / 2, Fault::Kill(absent));
}
