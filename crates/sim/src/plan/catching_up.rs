//! Draws a member that returns to a large state, while the clients go on writing.
//!
//! The state is twice as large as the log in memory, and takes longer to fetch than the log lasts.
//! Depending on the size of their commands, the clients write less or more than snapshots carry.

use std::time::Duration;

use quorate_core::Rng;

use super::dice::{millis, pick};
use super::traps::{clear, put};
use super::{Blow, ExtendedPlan, ExtraFault, ExtraFaultKind, Fault, Plan};
use crate::{Moment, Survival};

const STATE_BYTES: u64 = 16 << 10;
/// Time that a member gets after the last fault. A snapshot with its entries takes up to 4 s, and
/// the gap shrinks by at least a tenth of what arrives.
const CATCHING_UP: Duration = Duration::from_secs(40);

/// Applies this to one in 6 of the runs that have room for it, in place of their other faults.
pub(super) fn draw(rng: &mut Rng, extended: &mut ExtendedPlan) {
    if !rng.one_in(6) || extended.plan.voters() < 3 || !clear(extended) {
        return;
    }
    let plan = &mut extended.plan;
    set_limits(plan);
    // The first primary of an appointed log would take its operator's time to replace.
    let first = plan.cluster().first_primary();
    let member = (first + 1 + rng.below(plan.voters() as u64 - 1) as usize) % plan.voters();
    let leaves = *pick(rng, &[Duration::ZERO, Duration::from_secs(5)]);
    let mut at = leaves + millis(rng, 500, 6_000);
    put(plan, leaves, at.saturating_sub(leaves), Fault::Kill(member));
    for _ in 0..rng.below(4) {
        at += millis(rng, 0, 2_000);
        let lasts = millis(rng, 200, 1_000);
        put(plan, at, lasts, interruption(rng, member));
        at += lasts;
    }
    let kind = ExtraFaultKind::LargeState {
        bytes: STATE_BYTES as usize,
        snapshot_bytes_per_second: *pick(rng, &[STATE_BYTES / 2, STATE_BYTES]),
    };
    let last_fault = Moment::START.after(at);
    plan.heals = last_fault.after(CATCHING_UP);
    extended
        .extra
        .push(ExtraFault::new(last_fault, CATCHING_UP, kind));
}

/// Gives the log the proportions of the default budget, and the clients a steady pace.
fn set_limits(plan: &mut Plan) {
    let log_bytes = STATE_BYTES / 2;
    plan.limits.log_bytes = log_bytes;
    plan.limits.uncommitted_bytes = log_bytes / 4;
    plan.limits.message_bytes = 1 << 10;
    plan.limits.window_messages = 64;
    plan.limits.window_bytes = log_bytes;
    plan.limits.election_timeout = Duration::from_millis(300);
    plan.limits.heartbeat_interval = Duration::from_millis(60);
    plan.around.snapshot_every = log_bytes / 8;
    plan.around.batch_bytes = plan.around.batch_bytes.min(log_bytes / 16);
    plan.around.chunk_bytes = 512;
    plan.around.retry_interval = Duration::from_millis(150);
    plan.clients.count = 4;
    plan.clients.think = Duration::from_millis(50);
    // Clients of the member that is behind must not rest for long.
    plan.clients.patience = Duration::from_millis(300);
}

/// Returns a fault that strikes the member or its leader in some step of catching up.
fn interruption(rng: &mut Rng, member: usize) -> Fault {
    let survival = *pick(rng, &[Survival::Nothing, Survival::Everything]);
    match rng.below(5) {
        0 => Fault::Leader(Blow::Kill),
        1 => Fault::PowerLoss { member, survival },
        _ => Fault::CrashInCall {
            member,
            call: rng.below(40),
            survival,
        },
    }
}
