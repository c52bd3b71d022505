//! Draws processes that are killed while they store a snapshot, on hosts that lose power soon after the next start.
//!
//! Some die after the snapshot got its name, but before the directory was synced. The next process must not rely on that name.

use std::time::Duration;

use quorate_core::Rng;

use super::traps::put;
use super::{Fault, Plan};
use crate::Survival;

/// Time between two faults of a member, in which it starts again.
const APART: Duration = Duration::from_secs(3);

/// Applies this to one in 24 runs with permanent members, in place of their other faults.
pub(super) fn draw(dice: &mut Rng, plan: &mut Plan) {
    if !dice.one_in(24) || plan.changes {
        return;
    }
    plan.faults.clear();
    // Then a snapshot takes about a dozen calls of the disk.
    (plan.around.chunk_bytes, plan.around.short_reads) = (256 << 10, false);
    for member in 0..plan.members {
        let mut at = dice.duration(APART, APART * 2);
        while at + APART * 2 < Duration::from_nanos(plan.heals.0) {
            let (call, survival) = (10 + dice.below(6), Survival::Everything);
            put(
                plan,
                at,
                Duration::ZERO,
                Fault::CrashInCall {
                    member,
                    call,
                    survival,
                },
            );
            put(plan, at, Duration::ZERO, Fault::Snapshot(member));
            let survival = Survival::Nothing;
            put(
                plan,
                at + APART,
                APART / 10,
                Fault::PowerLoss { member, survival },
            );
            at += APART * 2;
        }
    }
    plan.faults.sort_by_key(|planned| planned.at);
}
