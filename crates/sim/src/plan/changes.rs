//! Draws membership changes at critical times that random runs hardly ever reach. These runs have no other faults.

use std::time::Duration;

use quorate_core::Rng;

use super::draw::{LEASE_PPM, pick};
use super::leases::{FAST, SLOW};
use super::traps::{crowd, put};
use super::{Act, Blow, ExtendedPlan, ExtraFault, ExtraFaultKind, Fault, Plan};
use crate::{Moment, Survival};

/// Applies this to one in ten runs with membership changes. It has its own random numbers, so other runs stay as they are.
pub(super) fn draw(dice: &mut Rng, extended: &mut ExtendedPlan) {
    let plan = &mut extended.plan;
    if !plan.changes || plan.voters() < 3 || plan.unsafe_disks || !dice.one_in(10) {
        return;
    }
    plan.faults.clear();
    plan.lost = 0;
    plan.core = ((1u32 << plan.hosts()) - 1) as u16;
    (plan.clients.count, plan.clients.think) = (6, Duration::from_millis(20));
    let timeout = plan.limits.election_timeout;
    let (mut at, end) = (Duration::from_secs(1) + timeout * 3, plan.heals.0);
    let divided = dice.one_in(2);
    if divided {
        slow_leader(dice, plan);
    }
    while u128::from(end) > (at + timeout * 7).as_nanos() {
        if divided {
            divide(dice, extended, at);
        } else {
            slow_promise(dice, &mut extended.plan, at);
        }
        at += timeout * 8;
    }
    extended.plan.faults.sort_by_key(|planned| planned.at);
}

/// Changes the members during an election while the disk of one voter is slow.
///
/// The voter may learn of the new configuration before its promise to the new leader is durable. Then its host loses power.
fn slow_promise(dice: &mut Rng, plan: &mut Plan, at: Duration) {
    let timeout = plan.limits.election_timeout;
    let member = dice.below(plan.voters() as u64) as usize;
    let by = dice.duration(timeout / 2, timeout * 2);
    put(plan, at, timeout * 4, Fault::SlowDisk { member, by });
    let begins = at + dice.duration(Duration::ZERO, timeout / 4);
    if dice.one_in(2) {
        let (to, dice) = (None, dice.next());
        put(plan, begins, Duration::ZERO, Fault::Transfer { to, dice });
    } else {
        put(plan, begins, timeout * 3, Fault::Leader(Blow::Pause));
    }
    for _ in 0..16 {
        let after = dice.duration(Duration::ZERO, timeout * 3);
        let act = *pick(dice, &[Act::Prefer, Act::Add, Act::Promote, Act::Replace]);
        let dice = dice.next();
        put(
            plan,
            begins + after,
            Duration::ZERO,
            Fault::Change { act, dice },
        );
    }
    let survival = Survival::Nothing;
    let lost = begins + dice.duration(timeout / 2, timeout * 3);
    let power = Fault::PowerLoss { member, survival };
    put(plan, lost, Duration::from_millis(50), power);
}

/// Enables leases and slows down one clock. With it, a leader believes in its lease for longest after it is disconnected.
fn slow_leader(dice: &mut Rng, plan: &mut Plan) {
    plan.lease = Some(LEASE_PPM);
    let slow = dice.below(plan.voters() as u64) as usize;
    let lasts = Duration::from_nanos(plan.heals.0);
    for member in 0..plan.hosts() {
        let ppm = if member == slow { SLOW } else { FAST };
        put(plan, Duration::ZERO, lasts, Fault::Drift { member, ppm });
    }
}

/// Replaces all voters. At that time, the leader loses its links to the old ones, but keeps those to the new ones. Clients
/// send requests to all members.
fn divide(dice: &mut Rng, extended: &mut ExtendedPlan, at: Duration) {
    let plan = &mut extended.plan;
    let timeout = plan.limits.election_timeout;
    let slow = plan.faults.iter().find_map(|planned| match planned.fault {
        Fault::Drift { member, ppm: SLOW } => Some(member),
        _ => None,
    });
    // Only members that are caught up can get a vote.
    for nth in 0..10 {
        let (act, dice) = (Act::Add, dice.next());
        let order = Fault::Change { act, dice };
        put(plan, at + timeout * nth / 6, Duration::ZERO, order);
    }
    let (to, order) = (slow, dice.next());
    put(
        plan,
        at,
        Duration::ZERO,
        Fault::Transfer { to, dice: order },
    );
    let cut = at + timeout * 2;
    let ordered = at + timeout * 31 / 16 + dice.duration(Duration::ZERO, timeout / 8);
    // The others may have another leader by then, while this one still considers itself the leader.
    crowd(dice, plan, cut + timeout * 3 / 4, timeout / 2);
    crowd(dice, plan, cut + timeout * 3 / 4, timeout / 2);
    let start = Moment::START;
    let fault = |at, lasts, kind| ExtraFault::new(start.after(at), lasts, kind);
    extended.extra.extend([
        fault(cut, timeout * 3, ExtraFaultKind::CutFromVoters),
        fault(ordered, Duration::ZERO, ExtraFaultKind::ReplaceVoters),
    ]);
}
