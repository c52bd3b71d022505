//! Draws runs with little space.
//!
//! Logs are small, snapshots as rare as the config allows, and disks fill up at the same time, as those of equal hosts do.
//! Then snapshots fail, logs cannot be compacted, and they fill up with entries that no member knows to be committed after a
//! restart.

use std::time::Duration;

use quorate_core::Rng;

use super::{Fault, Plan, Planned};
use crate::Moment;

/// Applies this to one run in eight. It has its own random numbers, so other runs stay as they are.
pub(super) fn draw(dice: &mut Rng, plan: &mut Plan) {
    if !dice.one_in(8) {
        return;
    }
    let log = 8u64 << (10 + dice.below(2));
    plan.limits.log_bytes = log;
    plan.limits.uncommitted_bytes = log / 4;
    // A log can exceed its limit by one message, and the largest command must fit into one.
    plan.limits.message_bytes = 4 << 10;
    plan.around.batch_bytes = plan.around.batch_bytes.min(log / 16);
    plan.around.snapshot_every = log / 4;
    plan.clients.count = 6;
    plan.clients.think = Duration::from_millis(20);
    let lasts = Duration::from_nanos(plan.heals.0);
    for _ in 0..=dice.below(4) {
        let at = dice.duration(Duration::ZERO, lasts);
        spell(dice, plan, at);
    }
    plan.faults.sort_by_key(|planned| planned.at);
}

/// Fills the disks of all members, or of a random part of them. In half of the cases, processes are killed meanwhile.
fn spell(dice: &mut Rng, plan: &mut Plan, at: Duration) {
    let lasts = dice.duration(Duration::from_secs(1), Duration::from_secs(15));
    let (few, dies) = (dice.one_in(2), dice.one_in(2));
    let killed = dice.duration(lasts / 2, lasts);
    for member in 0..plan.hosts() {
        if few && dice.one_in(2) {
            continue;
        }
        plan.faults.push(Planned {
            at: Moment::START.after(at),
            lasts,
            fault: Fault::DiskFull { member, spare: 0 },
        });
        if dies {
            plan.faults.push(Planned {
                at: Moment::START.after(at + killed),
                lasts: dice.duration(Duration::from_millis(20), Duration::from_secs(2)),
                fault: Fault::Kill(member),
            });
        }
    }
}
