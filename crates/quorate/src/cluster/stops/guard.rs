//! Watcher of the calls that one copy makes of its state machine.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{Halted, Position};
use quorate_engine::panic_message;
use quorate_node::runtime::lock;
use quorate_placement::CopyId;
use tokio::time::Instant;

use super::notes::Notes;
use super::record::{Call, Work};

/// Commands that a state is built without. One that has no bytes here is left out whatever it is.
pub(in crate::cluster) type LeftOut = BTreeMap<Position, Option<Bytes>>;

/// Knowledge about the machines of one copy. It outlasts each of them, and each opening.
#[derive(Default)]
pub(in crate::cluster) struct Guard {
    /// `None` outside a host.
    notes: Option<(CopyId, Arc<Notes>)>,
    left_out: LeftOut,
    is_of_build: bool,
    /// Index of the last command that a machine has applied.
    applied: AtomicU64,
    /// Index of the command that runs now, or zero.
    running: AtomicU64,
    /// That index when somebody has last looked, and the time of the first such look.
    seen: Mutex<Option<(Position, Instant)>>,
    /// Index of [`Self::failure`], or zero. Each command reads it.
    failed_at: AtomicU64,
    failure: Mutex<Option<Halted>>,
    is_fenced: AtomicBool,
}

impl Guard {
    pub(super) fn of_copy(copy: CopyId, notes: Arc<Notes>) -> Self {
        Self {
            notes: Some((copy, notes)),
            ..Self::default()
        }
    }

    pub(super) fn of_build(copy: CopyId, notes: Arc<Notes>, left_out: LeftOut) -> Self {
        Self {
            left_out,
            is_of_build: true,
            ..Self::of_copy(copy, notes)
        }
    }

    #[cfg(feature = "archive")]
    pub(in crate::cluster) fn leaving_out(left_out: LeftOut) -> Self {
        Self {
            left_out,
            ..Self::default()
        }
    }

    /// Returns `true` unless it has to see each command by itself.
    pub(in crate::cluster) fn allows_batches(&self) -> bool {
        !self.leaves_any_out() && self.notes.as_ref().is_none_or(|(_, notes)| !notes.is_on())
    }

    pub(in crate::cluster) fn leaves_any_out(&self) -> bool {
        !self.left_out.is_empty()
    }

    #[inline]
    pub(in crate::cluster) fn leaves_out(&self, position: Position, command: &[u8]) -> bool {
        let meant = self.left_out.get(&position);
        meant.is_some_and(|meant| meant.as_ref().is_none_or(|meant| meant == command))
    }

    /// Makes a call of the state machine.
    #[inline]
    pub(in crate::cluster) fn run<T>(&self, work: Work, call: impl FnOnce() -> T) -> T {
        let _noted = match &self.notes {
            Some((copy, notes)) if notes.is_on() => Some(notes.begin(Call { copy: *copy, work })),
            _ => None,
        };
        call()
    }

    /// Applies a command. A panic is recorded, and passed on.
    #[inline]
    pub(in crate::cluster) fn apply<T>(&self, position: Position, apply: impl FnOnce() -> T) -> T {
        self.running.store(position.get(), Ordering::Relaxed);
        let work = if self.is_of_build {
            Work::Rebuild(position)
        } else {
            Work::Command(position)
        };
        let applied = catch_unwind(AssertUnwindSafe(|| self.run(work, apply)));
        #[cfg(feature = "simulation")]
        quorate_node::runtime::simulated::pass_standstill();
        self.running.store(0, Ordering::Relaxed);
        applied.unwrap_or_else(|panic| {
            let message = panic_message(&*panic);
            self.on_failure(position, format!("the state machine panicked: {message}"));
            resume_unwind(panic)
        })
    }

    /// Records the outcome of a command: the reason for which its machine has `halted`, if it has.
    #[inline]
    pub(in crate::cluster) fn on_applied(&self, position: Position, halted: Option<&str>) {
        if let Some(reason) = halted {
            return self.on_failure(position, reason.to_owned());
        }
        self.applied.store(position.get(), Ordering::Relaxed);
        let failed_at = self.failed_at.load(Ordering::Relaxed);
        if failed_at != 0 && position.get() >= failed_at {
            self.failed_at.store(0, Ordering::Relaxed);
            *lock(&self.failure) = None;
        }
    }

    #[cold]
    fn on_failure(&self, position: Position, reason: String) {
        *lock(&self.failure) = Some(Halted::at(position, reason));
        self.failed_at.store(position.get(), Ordering::Relaxed);
    }

    pub(super) fn applied(&self) -> Position {
        Position(self.applied.load(Ordering::Relaxed))
    }

    /// Returns the command that has panicked or halted its machine, until one gets past it.
    pub(in crate::cluster) fn failure(&self) -> Option<Halted> {
        lock(&self.failure).clone()
    }

    /// Returns the command that runs now, and the time since the first call that has seen it.
    ///
    /// Observers measure that time, so that no command has to read the clock.
    pub(in crate::cluster) fn running(&self) -> Option<(Position, Duration)> {
        let position = Position(self.running.load(Ordering::Relaxed));
        let mut seen = lock(&self.seen);
        seen.take_if(|(known, _)| *known != position);
        if position == Position::ZERO {
            return None;
        }
        let (_, since) = seen.get_or_insert_with(|| (position, Instant::now()));
        Some((position, since.elapsed()))
    }

    /// Halts its machines, or lets later ones run again.
    ///
    /// A replica asks whether its machine has halted after each command, and before it answers. So
    /// each command that it still answers was committed before this call.
    pub(super) fn set_fenced(&self, is_fenced: bool) {
        self.is_fenced.store(is_fenced, Ordering::SeqCst);
    }

    #[inline]
    pub(in crate::cluster) fn is_fenced(&self) -> bool {
        self.is_fenced.load(Ordering::SeqCst)
    }
}
