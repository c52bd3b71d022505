//! Shares of the memory and of the timers of a host.

use std::time::Duration;

use quorate_core::{Instant, ReplicatedLog, StateMachine};
use quorate_replica::Replica;

/// Demands on a log when all logs of its host together hold much memory.
///
/// A budget cannot be divided in advance, because one log may need most of it. So each log has the full
/// limits, and only those with more than an equal share give way.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Pressure {
    /// Set if the log has to [shrink](Replica::shrink_log), to the bytes for that call.
    pub shrinks: Option<u64>,
    /// `true` if the log refuses the commands of its clients, and queues one message with entries at a time.
    pub refuses: bool,
    /// `true` if it holds so little that it has no demands to expect, whatever the others hold.
    pub(crate) is_spared: bool,
}

impl Pressure {
    /// Longest time between two looks of a log at its pressure, unless it rests and holds less than its share.
    ///
    /// An idle log without peers has no timer, and a refused command does not wake it. It would never shrink.
    pub const INTERVAL: Duration = Duration::from_secs(1);

    /// Returns the demands on a log that holds `own` bytes, if `logs` logs hold `all` bytes of the `budget`.
    ///
    /// Logs refuse from half of the budget on. The other half is for those that are below their share then.
    pub fn of(own: u64, (all, logs): (u64, u64), budget: u64) -> Self {
        let exceeds = |limit: u64| all > limit && own > limit / logs.max(1);
        // Also a single log: it may have no quorum to shrink when others are opened.
        let refuses = exceeds(budget / 2);
        let shrinks = refuses || (logs > 1 && exceeds(budget / 4));
        Self {
            // A log that refuses commands cannot wait for more of them before its next snapshot.
            shrinks: shrinks.then(|| if refuses { 0 } else { budget / 8 / logs }),
            refuses,
            is_spared: own <= budget / 4 / logs.max(1),
        }
    }

    /// Returns the bytes that a replica holds, apart from its state and its queues.
    pub fn held_by<L: ReplicatedLog, S: StateMachine>(replica: &Replica<L, S>) -> u64 {
        replica.status().bytes + replica.open().1 + replica.feed_bytes()
    }

    /// Returns `true` if the replica may take further entries.
    ///
    /// One that has applied all that is committed may, because only entries let it commit those that it
    /// holds. Their origins refuse further commands.
    pub fn takes_entries<L: ReplicatedLog, S: StateMachine>(self, replica: &Replica<L, S>) -> bool {
        !self.refuses
            || replica.applied() >= replica.status().committed
            || replica.is_between_generations()
    }
}

/// Returns the time at which a replica gets the tick that it wants at `deadline`.
///
/// Quiet logs that know a leader wake on a common grid, so that their heartbeats share system calls. A
/// heartbeat is at most two thirds of its interval late, and an election timeout lasts three intervals.
/// Without a leader the time is exact, because equal timeouts would split votes again and again.
pub fn on_grid<L: ReplicatedLog, S: StateMachine>(
    replica: &Replica<L, S>,
    now: Instant,
    deadline: Instant,
) -> Instant {
    const GRID: Duration = Duration::from_millis(25);
    let (commands, _, reads) = replica.open();
    if replica.status().leader.is_none()
        || commands + reads > 0
        || deadline.since(now) < GRID * 3 / 2
    {
        return deadline;
    }
    Instant::from_nanos(deadline.as_nanos().next_multiple_of(GRID.as_nanos() as u64))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_logs_above_their_share_give_way() {
        let of = |own, all, logs| {
            let pressure = Pressure::of(own, (all, logs), 1600);
            (pressure.shrinks, pressure.refuses)
        };
        assert_eq!(of(400, 400, 4), (None, false));
        assert_eq!(of(101, 401, 4), (Some(50), false));
        assert_eq!(of(100, 1500, 4), (None, false));
        assert_eq!(of(200, 1500, 4), (Some(50), false));
        assert_eq!(of(201, 801, 4), (Some(0), true));
        assert_eq!(of(800, 800, 1), (None, false));
        assert_eq!(of(801, 801, 1), (Some(0), true));
    }
}
