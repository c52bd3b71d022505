//! Watcher of the calls that one copy makes of its state machine.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{Halted, Position, RequestError};
use quorate_engine::panic_message;
use quorate_node::runtime::lock;
use quorate_placement::CopyId;
use tokio::time::Instant;

use super::HELD_BACK;
use super::bans::{Fingerprint, SharedBans};
use super::notes::{Noted, Notes};
use super::record::{Call, Work};

/// Commands that a state is built without. One that has no bytes here is left out whatever it is.
pub(in crate::cluster) type LeftOut = BTreeMap<Position, Option<Bytes>>;

/// Knowledge about the machines of one copy. It outlasts each of them, and each opening.
#[derive(Default)]
pub(in crate::cluster) struct Guard {
    /// `None` outside a host.
    notes: Option<(CopyId, Arc<Notes>)>,
    /// Kind of its state machine.
    kind: String,
    bans: Arc<SharedBans>,
    /// Last command that it has held back.
    held_back: Mutex<Option<Fingerprint>>,
    left_out: LeftOut,
    is_of_build: bool,
    /// Number of the calls that run now, apart from commands.
    other_calls: AtomicU64,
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

/// Call that counts as running until this is dropped, also by a panic.
struct Counted<'a>(&'a AtomicU64);

impl Drop for Counted<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Guard {
    pub(super) fn of_copy(
        copy: CopyId,
        kind: &str,
        notes: Arc<Notes>,
        bans: Arc<SharedBans>,
    ) -> Self {
        Self {
            notes: Some((copy, notes)),
            kind: kind.to_owned(),
            bans,
            ..Self::default()
        }
    }

    pub(super) fn of_build(copy: CopyId, notes: Arc<Notes>, left_out: LeftOut) -> Self {
        Self {
            notes: Some((copy, notes)),
            left_out,
            is_of_build: true,
            ..Self::default()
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
        !self.leaves_any_out()
            && !self.bans.holds_any_back()
            && self.notes.as_ref().is_none_or(|(_, notes)| !notes.is_on())
    }

    pub(in crate::cluster) fn leaves_any_out(&self) -> bool {
        !self.left_out.is_empty()
    }

    #[inline]
    pub(in crate::cluster) fn leaves_out(&self, position: Position, command: &[u8]) -> bool {
        let meant = self.left_out.get(&position);
        meant.is_some_and(|meant| meant.as_ref().is_none_or(|meant| meant == command))
    }

    /// Refuses a new command that is banned.
    #[inline]
    pub(in crate::cluster) fn check(&self, command: &[u8]) -> Result<(), RequestError> {
        let fingerprint = || Fingerprint::of(&self.kind, command);
        match &self.notes {
            Some((copy, _)) if self.bans.refuses(copy.log, fingerprint) => {
                Err(RequestError::BANNED)
            }
            _ => Ok(()),
        }
    }

    /// Returns `true` if a stored command is banned, and records that as the failure of the copy.
    #[inline]
    pub(in crate::cluster) fn holds_back(&self, position: Position, command: &[u8]) -> bool {
        if !self.bans.holds_any_back() {
            return false;
        }
        let command = Fingerprint::of(&self.kind, command);
        let is_banned = self.bans.holds_back(command);
        if is_banned {
            *lock(&self.held_back) = Some(command);
            self.on_failure(position, HELD_BACK.to_owned());
        }
        is_banned
    }

    /// Returns the command that it has held back, if that is still banned.
    pub(super) fn held_back(&self) -> Option<Halted> {
        let command = (*lock(&self.held_back))?;
        self.failure().filter(|_| self.bans.holds_back(command))
    }

    #[inline]
    fn note(&self, work: Work, command: impl FnOnce() -> Fingerprint) -> Option<Noted<'_>> {
        let (copy, notes) = self.notes.as_ref().filter(|(_, notes)| notes.is_on())?;
        Some(notes.begin(Call { copy: *copy, work }, command()))
    }

    /// Makes a call of the state machine that is no command.
    #[inline]
    pub(in crate::cluster) fn run<T>(&self, work: Work, call: impl FnOnce() -> T) -> T {
        self.other_calls.fetch_add(1, Ordering::Relaxed);
        let _counted = Counted(&self.other_calls);
        let _noted = self.note(work, || Fingerprint::NONE);
        call()
    }

    pub(super) fn is_in_other_call(&self) -> bool {
        self.other_calls.load(Ordering::Relaxed) > 0
    }

    /// Applies a command. A panic is recorded, and passed on.
    #[inline]
    pub(in crate::cluster) fn apply<T>(
        &self,
        position: Position,
        command: &[u8],
        apply: impl FnOnce() -> T,
    ) -> T {
        self.running.store(position.get(), Ordering::Relaxed);
        let applied = catch_unwind(AssertUnwindSafe(|| {
            let _noted = if self.is_of_build {
                self.note(Work::Rebuild(position), || Fingerprint::NONE)
            } else {
                self.note(Work::Command(position), || {
                    Fingerprint::of(&self.kind, command)
                })
            };
            apply()
        }));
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
