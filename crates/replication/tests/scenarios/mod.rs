//! Scenarios X3 to X14 of `crates/sim/SCENARIOS.md`, for each log, and the costs of the three modes.

mod costs;
mod faults;
mod learners;

use std::time::Duration;

use crate::support::kinds::Kind;
use crate::support::world::World;
use quorate_core::{Instant, Position, ReplicationMode};

/// One millisecond.
pub const MS: Duration = Duration::from_millis(1);

/// Defines every test for each log.
#[macro_export]
macro_rules! over_every_log {
    ($($tests:tt)*) => {
        $crate::over! { over_raft OfRaft $($tests)* }
        $crate::over! { over_paxos OfPaxos $($tests)* }
    };
}

/// Defines every test for one log.
#[macro_export]
macro_rules! over {
    ($module:ident $kind:ident $($(#[$attribute:meta])* $name:ident)*) => {
        mod $module {
            $(#[test] $(#[$attribute])* fn $name() { super::$name::<$crate::support::kinds::$kind>(); })*
        }
    };
}

/// Proposes `count` commands of `bytes` at `leader`, one every `pause`. Returns their log indexes and the times at
/// which they were proposed.
pub fn load<K: Kind>(
    world: &mut World<K>,
    leader: u64,
    (count, bytes): (u64, usize),
    pause: Duration,
) -> Vec<(Position, Instant)> {
    let mut proposed = Vec::new();
    for _ in 0..count {
        let before = world.host(leader).status().last;
        world.propose(leader, bytes);
        let last = world.host(leader).status().last;
        if last > before {
            proposed.push((last, world.now));
        }
        world.run(pause);
    }
    proposed
}

/// Returns the median time from proposal to commit.
pub fn median<K: Kind>(world: &World<K>, proposed: &[(Position, Instant)]) -> Duration {
    let chosen = |at: &Position| world.chosen_at[at.0 as usize - 1];
    let mut times: Vec<_> = proposed
        .iter()
        .map(|(at, since)| chosen(at).since(*since))
        .collect();
    times.sort_unstable();
    times[times.len() / 2]
}

/// All replication modes.
pub const ALL: [ReplicationMode; 4] = ReplicationMode::ALL;
