//! Draws a leader that is disconnected and takes more commands than its successor, which compacts its log meanwhile.
//!
//! The former leader then gets a snapshot that ends within its own entries. None of those may count as committed.

use std::time::Duration;

use quorate_core::Rng;

use super::traps::{put, transfer};
use super::{Blow, Fault, Plan};

/// Applies this to one in 48 runs with enough permanent members, in place of their other faults.
pub(super) fn draw(dice: &mut Rng, plan: &mut Plan, transfers: bool) {
    if !dice.one_in(48) || plan.voters() < 3 || plan.changes || !transfers {
        return;
    }
    plan.faults.clear();
    let timeout = plan.limits.election_timeout;
    (plan.clients.count, plan.clients.think) = (1, timeout);
    let member = dice.below(plan.voters() as u64) as usize;
    let at = Duration::from_secs(1) + timeout * 5;
    put(
        plan,
        at.saturating_sub(timeout),
        Duration::ZERO,
        transfer(dice, member),
    );
    put(plan, at, timeout * 6, Fault::Leader(Blow::CutOff));
    put(plan, at, Duration::ZERO, Fault::Burst { count: 60, member });
    // A log drops only what the snapshot before the newest covers.
    for later in 3..6 {
        let at = at + timeout * later;
        for member in (0..plan.members).filter(|other| *other != member) {
            put(plan, at, Duration::ZERO, Fault::Burst { count: 1, member });
            put(
                plan,
                at + timeout / 2,
                Duration::ZERO,
                Fault::Snapshot(member),
            );
        }
    }
    plan.faults.retain(|planned| planned.at < plan.heals);
    plan.faults.sort_by_key(|planned| planned.at);
}
