//! Source of the state machines of a log.

use std::io;

use quorate_engine::KeptState;

/// Maker of empty machines, which may also keep one from a clean stop to the next start. All calls
/// may block.
pub trait Machines<S>: Send + Sync {
    /// Creates the state before the first command.
    fn empty(&self) -> io::Result<S>;

    /// Returns `true` if any command of its machines may take long.
    fn may_be_slow(&self) -> bool {
        false
    }

    /// Returns `true` if it can keep a machine.
    fn can_keep(&self) -> bool {
        false
    }

    /// Returns `true` if another member has to confirm the state of this start. It `_replays` old
    /// commands unless it uses the machine that was kept.
    fn needs_confirmation(&self, _replays: bool) -> io::Result<bool> {
        Ok(false)
    }

    /// Returns `true` if the operator lets this program give old commands other results.
    fn accepts_other_results(&self) -> bool {
        false
    }

    /// Lets later starts need a confirmation, too.
    fn record_doubt(&self) -> io::Result<()> {
        Ok(())
    }

    /// Keeps the machine of a member that has stopped, for its next start.
    fn keep(&self, _: KeptState<S>) {}

    /// Removes the machine that it has kept. Deletes what is left of all others.
    fn take_kept(&self) -> Option<KeptState<S>> {
        None
    }
}

impl<S, F: Fn() -> S + Send + Sync> Machines<S> for F {
    fn empty(&self) -> io::Result<S> {
        Ok(self())
    }
}
