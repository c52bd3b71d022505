//! Work of a log that shares memory, timers and a journal with others.

use std::time::Duration;

use bytes::Bytes;
use quorate_core::{Instant, ReplicatedLog, SessionCall, SessionId, StateMachine, Ticket};
use quorate_replica::Clock;

use super::{Engine, Io, Shares};
use crate::{Pressure, on_grid};

/// Time for which a log compacts as early as it can, after one of its records was found damaged.
const REPLACING: Duration = Duration::from_secs(5);
/// Time for which requests wait for the commands before them while other logs are busy, at least and at most.
const HOLD: (Duration, Duration) = (Duration::from_millis(5), Duration::from_millis(50));
/// Between these, it is so many waits for a turn. A commit needs five turns, one after the other.
const HOLD_TURNS: u32 = 10;
/// Lateness of a timer on an idle host.
const TIMER_SLACK: Duration = Duration::from_millis(1);
/// Ticket of the entry that the engine proposes by itself. No driver counts this far.
pub(super) const FILLER: Ticket = Ticket(u64::MAX >> 1);

/// State of a log among others.
pub(super) struct Sharing {
    /// `false` while the log holds too much memory for further entries.
    pub(super) takes_entries: bool,
    /// Time until which requests wait in their queue.
    pub(super) holds_until: Option<Instant>,
    /// `true` while the log need not wake to look at its pressure.
    is_spared: bool,
    replacing_until: Instant,
    /// Last deadline of the event loop.
    deadline: Instant,
    /// Time at which it wakes for that.
    wake: Instant,
    /// `true` until a turn has followed that time.
    is_set: bool,
    /// Recent time by which such turns were late. It tells how busy the host is, whatever its disk and its links are.
    lateness: Duration,
}

impl Sharing {
    pub(super) const fn new() -> Self {
        Self {
            takes_entries: true,
            holds_until: None,
            is_spared: false,
            replacing_until: Instant::ZERO,
            deadline: Instant::ZERO,
            wake: Instant::ZERO,
            is_set: false,
            lateness: Duration::ZERO,
        }
    }

    pub(super) fn on_turn(&mut self, now: Instant) {
        if self.is_set && self.wake <= now {
            let late = now.since(self.wake).saturating_sub(TIMER_SLACK);
            (self.is_set, self.lateness) = (false, (self.lateness + late.min(HOLD.1)) / 2);
        }
    }

    /// Returns the longest time for which requests wait.
    fn hold(&self) -> Duration {
        (self.lateness * HOLD_TURNS).clamp(HOLD.0, HOLD.1)
    }
}

impl<L: ReplicatedLog, S: StateMachine> Engine<L, S> {
    /// Reports the memory of this log, and gives way if it holds too much.
    pub(super) fn follow_pressure(&mut self, now: Instant, io: &mut dyn Io) {
        if self.config.shares == Shares::Nothing {
            return;
        }
        let status = self.replica.status();
        let entries = status.last.get().saturating_sub(status.compacted.get());
        let overhead = self.journal.records().min(entries) * self.config.record_overhead;
        let pressure = io.pressure(Pressure::held_by(&self.replica) + overhead);
        self.sharing.takes_entries = pressure.takes_entries(&self.replica);
        let is_replacing = now < self.sharing.replacing_until;
        self.sharing.is_spared = pressure.is_spared && !is_replacing;
        if let Some(bytes) = is_replacing.then_some(0).or(pressure.shrinks) {
            self.replica.shrink_log(now, bytes, &mut self.effects);
        }
    }

    /// Lets further requests wait in their queue until the pending commands are answered. The wait
    /// `begins` when requests were taken while other logs are busy.
    ///
    /// The clients of a host spread over its logs, so each gets them one by one. Every batch costs
    /// a record and four messages.
    pub(super) fn hold_requests(&mut self, now: Instant, begins: bool) {
        let has_commands = self.replica.open().0 > 0;
        self.sharing.holds_until = (begins.then(|| now + self.sharing.hold()))
            .or(self.sharing.holds_until)
            .filter(|until| has_commands && *until > now);
    }

    /// Makes all present records of this log needless.
    pub(super) fn replace_records(&mut self, clock: Clock) {
        self.sharing.replacing_until = clock.now + REPLACING;
        // A log without a new entry has nothing to compact. No session has this id, so this one
        // changes nothing.
        let session = SessionId::ZERO;
        let call = SessionCall::Close { session };
        self.replica
            .call(clock, FILLER, call, Bytes::new(), &mut self.effects);
    }

    /// Returns the time at which a log with this `deadline` wakes.
    pub(super) fn shared_wake(&mut self, deadline: Option<Instant>) -> Option<Instant> {
        if self.config.shares == Shares::Nothing {
            return deadline;
        }
        let latest = self.now + Pressure::INTERVAL;
        let deadline = match deadline {
            Some(deadline) if self.sharing.is_spared && self.replica.is_resting() => deadline,
            Some(deadline) => deadline.min(latest),
            None => latest,
        };
        if self.config.shares == Shares::Memory {
            return Some(deadline);
        }
        if self.sharing.deadline != deadline {
            (self.sharing.deadline, self.sharing.is_set) = (deadline, deadline > self.now);
            self.sharing.wake = on_grid(&self.replica, self.now, deadline);
        }
        Some(self.sharing.wake)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_wait_longer_only_while_turns_are_late() {
        let (mut sharing, ms) = (Sharing::new(), Duration::from_millis);
        let mut after = |late: &[u64]| {
            for late in late {
                (sharing.wake, sharing.is_set) = (sharing.wake + ms(1000), true);
                // Neither an earlier turn nor a second one counts.
                let turns = [
                    Instant::ZERO,
                    sharing.wake + ms(*late),
                    sharing.wake + ms(900),
                ];
                for now in turns {
                    sharing.on_turn(now);
                }
            }
            sharing.hold()
        };
        assert_eq!(after(&[1; 9]), HOLD.0);
        assert_eq!(after(&[5]), ms(20));
        assert_eq!(after(&[800]), HOLD.1);
        assert_eq!(after(&[0; 6]), HOLD.0);
    }
}
