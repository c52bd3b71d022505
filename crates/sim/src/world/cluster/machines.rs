//! State machines that are slow or hang.

use std::time::Duration;

use crate::Moment;
use crate::world::{At, World};

/// Fault of the state machine of one copy. It outlasts restarts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MachineFault {
    /// The copy votes and stores entries, but applies them only this long after their commit.
    Slow(Duration),
    /// The next command does not return, so the event loop stands still.
    Hangs,
}

/// Speed of the state machine of one copy.
#[derive(Default)]
pub(in crate::world) struct Machine {
    /// The fault, and its end.
    fault: Option<(MachineFault, Moment)>,
    /// Time since which commands wait because of it.
    waiting_since: Option<Moment>,
}

impl Machine {
    pub(super) const fn set(&mut self, fault: MachineFault, until: Moment) {
        self.fault = Some((fault, until));
    }

    pub(super) const fn heal(&mut self) {
        self.fault = None;
    }

    fn fault(&self, now: Moment) -> Option<MachineFault> {
        self.fault
            .filter(|(_, until)| now < *until)
            .map(|(fault, _)| fault)
    }

    /// Returns `true` if the next turn applies commands.
    pub(in crate::world) fn applies(&self, now: Moment) -> bool {
        match self.fault(now) {
            None => true,
            Some(MachineFault::Slow(delay)) => self
                .waiting_since
                .is_some_and(|since| since.after(delay) <= now),
            Some(MachineFault::Hangs) => false,
        }
    }

    /// Notes whether a turn has left committed commands behind.
    pub(in crate::world) fn on_turn(&mut self, now: Moment, has_commands: bool) {
        let waits = has_commands && !self.applies(now);
        self.waiting_since = self.waiting_since.or(Some(now)).filter(|_| waits);
    }

    /// Returns the time for which the event loop has stood still, if it does.
    pub(in crate::world) fn hangs_for(&self, now: Moment) -> Option<Duration> {
        let since = self
            .waiting_since
            .filter(|_| self.fault(now) == Some(MachineFault::Hangs))?;
        Some(Duration::from_nanos(now.0 - since.0))
    }
}

impl World<'_> {
    /// Gives a turn to a copy whose state machine goes on.
    pub(super) fn resume_machine(&mut self, at: At) {
        let machine = &self[at].copy.machine;
        if self[at].running.is_some()
            && machine.waiting_since.is_some()
            && machine.applies(self.now)
        {
            self.turn_after(at, Duration::ZERO);
        }
    }
}
