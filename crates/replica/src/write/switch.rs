//! The switch of a [typed machine](quorate_core::TypedStateMachine) to a later version, at one log index.
//!
//! The switch takes the path of a write. That all members know the version is only checked for the
//! operator's sake: a member that does not know it ends at the entry, so no state can differ.
//!
//! A switch that names its version replaces the type of the machine. A command of the former type
//! may be on its way by then, and its bytes would mean something else behind the switch. So from
//! there on, a command has no effect unless it names at least that version.

use alloc::format;

use quorate_core::parts::{split_version, switch_to};
use quorate_core::{ApplyContext, ReplicatedLog, RequestError, StateMachine, Ticket};

use crate::Replica;
use crate::event::{Clock, Effect, Effects};
use crate::snapshot::bookkeeping::Bookkeeping;

/// Returns the latest version that the program of `machine` knows.
pub(crate) fn latest_version<S: StateMachine>(machine: &S) -> u16 {
    machine.command_version().max(machine.version_in_use())
}

impl Bookkeeping {
    /// Returns `true` if `command` belongs to a type of machine that a switch has replaced.
    #[inline]
    pub(crate) fn is_superseded(&self, command: &[u8]) -> bool {
        self.replaced_by.is_some() && split_version(command).0 < self.replaced_by
    }
}

impl<L: ReplicatedLog, S: StateMachine> Replica<L, S> {
    /// Proposes the switch to this program's [version](quorate_core::TypedStateMachine::VERSION).
    ///
    /// The result is [`Effect::Closed`] with `ticket` once the version is in force here, or
    /// [`Effect::Fail`]. For a machine that is not typed, there is nothing to do.
    pub fn switch_version(&mut self, clock: Clock, ticket: Ticket, out: &mut Effects<L, S>) {
        let machine = &self.state.machine;
        let version = latest_version(machine);
        let entry = switch_to(version);
        let outcome = self.may_write().and_then(|()| {
            if version == self.state.machine.version_in_use()
                || self.state.machine.switch_in(&entry).is_none()
            {
                out.push(Effect::Closed { ticket });
                Ok(())
            } else if self.version_of_all() < version {
                Err(RequestError::OLDER_MEMBER)
            } else {
                self.enqueue(clock, ticket, None, entry)
            }
        });
        if let Err(failure) = outcome {
            out.push(Effect::Fail { ticket, failure });
        }
    }

    /// Returns `true` if the state includes a switch.
    pub const fn has_switched(&self) -> bool {
        self.state.bookkeeping.switched.is_some()
    }

    /// Applies the `entry` that switches to `version`. A repeated one changes nothing.
    pub(crate) fn apply_switch(
        &mut self,
        at: ApplyContext,
        entry: &[u8],
        version: u16,
        ticket: Option<Ticket>,
        out: &mut Effects<L, S>,
    ) {
        let state = &mut self.state;
        let known = latest_version(&state.machine);
        let is_due = version > state.machine.version_in_use();
        if version > known {
            let why = format!(
                "the cluster switches to version {version} there, and this program has version \
                 {known}: install the later one"
            );
            return self.condition.on_halt(at.position, why);
        }
        if !is_due && state.bookkeeping.switched < Some(version) {
            let why = format!(
                "version {version} begins there, and this program lacks the version before it: \
                 register that one with `after`. With `on_switch`, the empty state and the result \
                 of `upgrade` must keep the version that they come from"
            );
            return self.condition.on_halt(at.position, why);
        }
        if is_due {
            state.machine.apply_switch(at, version);
        }
        let book = &mut state.bookkeeping;
        book.switched = book.switched.max(Some(version));
        book.replaced_by = book.replaced_by.max(split_version(entry).0);
        book.skipped.insert(at.position, 1);
        out.extend(ticket.map(|ticket| Effect::Closed { ticket }));
    }
}
