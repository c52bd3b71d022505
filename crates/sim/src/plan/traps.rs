//! Draws runs with a few faults that follow each other at critical times, which random runs hardly ever reach.
//!
//! One member has a slow clock and all others have fast ones, as far apart as leases permit. That member leads when a
//! sequence starts. So the others may elect another leader while it still considers itself the leader, and clients read from
//! all of them.

use std::time::Duration;

use quorate_core::Rng;

use super::draw::LEASE_PPM;
use super::leases::{FAST, SLOW};
use super::{Blow, ExtendedPlan, ExtraFault, ExtraFaultKind, Fault, HOSTS_MAX, Plan, Planned};
use crate::Moment;

/// Time between two steps of a sequence.
const MOMENT: Duration = Duration::from_millis(1);

/// Applies this to one in twelve runs with enough permanent members. It has its own random numbers, so other runs stay as
/// they are.
pub(super) fn draw(dice: &mut Rng, plan: &mut Plan, transfers: bool) {
    if !dice.one_in(12) || plan.voters() < 3 || plan.changes || !transfers {
        return;
    }
    plan.faults.clear();
    plan.lease = Some(LEASE_PPM);
    (plan.clients.count, plan.clients.think) = (6, Duration::from_millis(20));
    let lasts = Duration::from_nanos(plan.heals.0);
    let slow = dice.below(plan.voters() as u64) as usize;
    // A lease by the timeout of this member would outlast the votes that the others withhold.
    let long = plan.cluster().last_with_long_timeout();
    let slow = long.map_or(slow, |id| id.get() as usize - 1);
    drift_apart(plan, slow);
    let timeout = plan.limits.election_timeout;
    let mut at = Duration::from_secs(1) + timeout * 3;
    while at + timeout * 6 < lasts {
        let order = transfer(dice, slow);
        put(plan, at, Duration::ZERO, order);
        if long.is_some() || dice.one_in(2) {
            late_answers(dice, plan, at + timeout, slow);
        } else {
            late_word(dice, plan, at + timeout, slow);
        }
        at += timeout * 6;
    }
    plan.faults.sort_by_key(|planned| planned.at);
}

/// Disconnects the leader with the slow clock again and again, and sends requests to all members just
/// before its lease would end if it ignored the drift. The others may have a new leader by then.
///
/// Applies this to one in 16 of the runs that have room for it, in place of their other faults.
pub(super) fn draw_lease_ends(rng: &mut Rng, extended: &mut ExtendedPlan) {
    let mut cluster = extended.plan.cluster();
    cluster.lease = Some(LEASE_PPM);
    // A member with a longer timeout would campaign too late.
    let (timeout, longest) = cluster.election_timeouts();
    if extended.plan.voters() < 3 || longest > timeout || !rng.one_in(16) || !clear(extended) {
        return;
    }
    let plan = &mut extended.plan;
    plan.lease = cluster.lease;
    (plan.clients.count, plan.clients.think) = (1, timeout);
    // The last round begins shortly before the cut, and reads that wait for a quorum leave room.
    (plan.limits.heartbeat_interval, plan.limits.reads) = (timeout / 8, 65_536);
    let (lasts, slow) = (Duration::from_nanos(plan.heals.0), rng.below(3) as usize);
    drift_apart(plan, slow);
    let mut at = Duration::from_secs(1) + timeout * 3;
    while at + timeout * 4 < lasts {
        put(plan, at, Duration::ZERO, transfer(rng, slow));
        at += timeout;
        put(plan, at, timeout * 3 / 2, Fault::Leader(Blow::CutOff));
        crowd(rng, plan, at + timeout * 4 / 5, timeout * 3 / 10);
        at += timeout * 3;
    }
    plan.faults.sort_by_key(|planned| planned.at);
}

/// Gives one member the slowest clock for the whole run, and all others the fastest.
fn drift_apart(plan: &mut Plan, slow: usize) {
    let lasts = Duration::from_nanos(plan.heals.0);
    for member in 0..plan.members {
        let ppm = if member == slow { SLOW } else { FAST };
        put(plan, Duration::ZERO, lasts, Fault::Drift { member, ppm });
    }
}

/// Pauses the target of a leadership transfer until the leader is about to cancel it and is disconnected. Then the target
/// receives the request after all.
fn late_word(dice: &mut Rng, plan: &mut Plan, at: Duration, slow: usize) {
    let timeout = plan.limits.election_timeout;
    let voters = plan.voters();
    let member = (slow + 1 + dice.below(voters as u64 - 1) as usize) % voters;
    // Measured by the slow clock. The target does not have entries that the leader appends after that.
    let given_up = timeout * 10 / 9;
    let cut = timeout * 5 / 6 + dice.duration(Duration::ZERO, timeout / 4);
    let wakes = cut + dice.duration(MOMENT, timeout / 8);
    put(plan, at, wakes, Fault::Pause(member));
    let order = transfer(dice, member);
    put(plan, at + MOMENT, Duration::ZERO, order);
    put(plan, at + cut, timeout * 2, Fault::Leader(Blow::CutOff));
    crowd(dice, plan, at + given_up, timeout);
}

/// Delays the answers to the last heartbeats of a leader that is then disconnected. They must not lengthen its lease.
fn late_answers(dice: &mut Rng, plan: &mut Plan, at: Duration, slow: usize) {
    let timeout = plan.limits.election_timeout;
    let delayed = plan.limits.heartbeat_interval * 5 / 4;
    let by = dice.duration(timeout / 2, timeout);
    for from in (0..plan.members).filter(|from| *from != slow) {
        put(plan, at, delayed, Fault::SlowLink { from, to: slow, by });
    }
    put(plan, at + delayed, timeout * 3, Fault::Leader(Blow::CutOff));
    crowd(dice, plan, at + delayed + timeout, timeout / 2);
    crowd(dice, plan, at + delayed + timeout * 3 / 2, timeout);
}

pub(super) fn transfer(dice: &mut Rng, to: usize) -> Fault {
    let (to, dice) = (Some(to), dice.next());
    Fault::Transfer { to, dice }
}

/// Sends requests to all members several times during `lasts`.
pub(super) fn crowd(dice: &mut Rng, plan: &mut Plan, at: Duration, lasts: Duration) {
    for _ in 0..8 {
        let at = at + dice.duration(Duration::ZERO, lasts);
        for member in 0..plan.hosts() {
            put(plan, at, Duration::ZERO, Fault::Burst { count: 4, member });
        }
    }
}

pub(super) fn put(plan: &mut Plan, at: Duration, lasts: Duration, fault: Fault) {
    let at = Moment::START.after(at);
    plan.faults.push(Planned { at, lasts, fault });
}

/// Removes all faults, to make room for a sequence. Returns `false` and changes nothing if the
/// members change, too many disks may fail, the links are long, or the run has a rare fault.
pub(super) fn clear(extended: &mut ExtendedPlan) -> bool {
    let ExtendedPlan { plan, extra } = extended;
    let is_usual = |fault: &ExtraFault| {
        matches!(
            fault.kind,
            ExtraFaultKind::Forget { .. } | ExtraFaultKind::DamageState { .. }
        )
    };
    if plan.changes || plan.unsafe_disks || plan.is_far() || !extra.iter().all(is_usual) {
        return false;
    }
    plan.faults.clear();
    extra.clear();
    (plan.lost, plan.core) = (0, (1 << plan.members) - 1);
    true
}

/// Returns the fault that cuts all links between two groups of members.
pub(crate) fn cut(some: &[usize], others: &[usize]) -> Fault {
    let mut blocked = [0; HOSTS_MAX];
    for one in some {
        for other in others {
            blocked[*one] |= 1 << other;
            blocked[*other] |= 1 << one;
        }
    }
    Fault::Cut(blocked)
}
