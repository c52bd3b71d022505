//! The one answer to "may this state be used?".
//!
//! Several things can be wrong with a state at the same time: one that differs from the majority's
//! is rebuilt, and loads a snapshot for that. So [`Condition`] is a set of facts and not an enum.
//! Each `on_` method records an event, and each `may_` method answers for one use of the state.
//! `tests` has the table of all answers.

use alloc::string::String;
use core::time::Duration;

use quorate_core::{Halted, Position, RequestError, SnapshotMeta};

/// Everything that restricts the use of a member's state. The default is a healthy state.
#[derive(Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "each is a fact of its own")]
pub(super) struct Condition {
    /// Snapshot that the driver loads to replace the state.
    loading: Option<SnapshotMeta>,
    /// `true` while a save of a state on disk waits for the journal, or for the last snapshot.
    saving: bool,
    halt: Option<Halt>,
    panicked: Option<Panicked>,
    /// First log index at which the state differed from the majority's, until both agree again.
    differs: Option<Position>,
    /// `true` while the state is rebuilt for that reason.
    rebuilding: bool,
    /// `true` if the state differed again after it was rebuilt.
    lost: bool,
    /// `true` if another build has computed the state, until a member confirms it.
    unconfirmed: bool,
    /// `true` if the state has replayed commands whose results are not checked yet.
    unchecked: bool,
    /// Log index up to which the replay has given the commands other results than they had.
    contradicted: Option<Position>,
    /// `true` if members that compare their replies differ without a majority.
    disputed: bool,
}

/// The point at which the member has to end.
#[derive(Debug)]
struct Halt {
    position: Position,
    /// `None` if the state machine gives the reason.
    reason: Option<String>,
}

/// A command that has panicked. Nothing from there on is applied.
#[derive(Debug)]
struct Panicked {
    command: Halted,
    /// `true` once the state contains everything before the command.
    rebuilt: bool,
}

/// Events.
impl Condition {
    /// Records that a snapshot of another member replaces the state.
    ///
    /// That member has applied the command that panicked here, if there was one.
    pub(super) fn on_install(&mut self, snapshot: SnapshotMeta) {
        self.loading = Some(snapshot);
        self.saving = false;
        self.panicked = None;
        self.differs = None;
        self.rebuilding = false;
    }

    /// Records that the state goes back to this member's own `snapshot`.
    pub(super) const fn on_reload(&mut self, snapshot: SnapshotMeta) {
        self.loading = Some(snapshot);
    }

    /// Records that a loaded snapshot, or the state before the first command, is now the state.
    pub(super) fn on_replaced(&mut self) {
        self.loading = None;
        self.halt = None;
    }

    /// Records that a save has to wait for the journal.
    pub(super) const fn on_save_due(&mut self) {
        self.saving = true;
    }

    /// Records that no save waits any more.
    pub(super) const fn on_save_ready(&mut self) {
        self.saving = false;
    }

    /// Records that the state machine cannot apply the command at `position`, and says why itself.
    pub(super) fn on_machine_halt(&mut self, position: Position) {
        let reason = None;
        self.halt = Some(Halt { position, reason });
    }

    /// Records that the member cannot continue at `position`.
    pub(super) fn on_halt(&mut self, position: Position, reason: String) {
        let reason = Some(reason);
        self.halt = Some(Halt { position, reason });
    }

    /// Records that the command at `position` has panicked, and that the state before it is rebuilt.
    pub(super) fn on_panic(&mut self, position: Position, reason: String) {
        let command = Halted {
            position,
            reason,
            differs: false,
        };
        let rebuilt = false;
        self.panicked = Some(Panicked { command, rebuilt });
        self.rebuilding = false;
    }

    /// Records that the state differs from the majority's at `position`.
    pub(super) const fn on_mismatch(&mut self, position: Position) {
        self.differs = Some(position);
    }

    /// Records that the rebuilding of a state that differs has begun.
    pub(super) const fn on_rebuild(&mut self) {
        self.rebuilding = true;
    }

    /// Records that the rebuilding has ended. A state that differed stays unusable until it matches.
    pub(super) const fn on_rebuilt(&mut self) {
        match &mut self.panicked {
            Some(panicked) => panicked.rebuilt = true,
            None => self.rebuilding = false,
        }
    }

    /// Records that the state needs the confirmation of another member.
    pub(super) const fn on_unconfirmed(&mut self) {
        self.unconfirmed = true;
    }

    /// Records that another member has confirmed the state.
    pub(super) const fn on_confirmed(&mut self) {
        self.unconfirmed = false;
    }

    /// Records whether the state has replayed commands whose results are not checked yet.
    pub(super) const fn on_unchecked(&mut self, is_unchecked: bool) {
        self.unchecked = is_unchecked;
    }

    /// Records that the commands up to `position` have got other results than before the start.
    pub(super) const fn on_contradiction(&mut self, position: Position) {
        self.contradicted = Some(position);
        self.unchecked = false;
    }

    /// Records that the majority or the operator accepts the present results.
    pub(super) const fn on_vindicated(&mut self) {
        self.contradicted = None;
        self.unchecked = false;
    }

    /// Records whether the members differ without a majority.
    pub(super) const fn on_disputed(&mut self, is_disputed: bool) {
        self.disputed = is_disputed;
    }

    /// Records that the state equals the majority's.
    pub(super) const fn on_match(&mut self) {
        self.differs = None;
    }

    /// Records that the state differs since `position`, also after it was rebuilt. The member ends.
    pub(super) fn on_lost(&mut self, position: Position, reason: String) {
        self.lost = true;
        self.on_halt(position, reason);
    }
}

/// Permissions.
impl Condition {
    /// Returns `true` if the next committed entries may be applied now.
    pub(super) const fn may_apply(&self) -> bool {
        !self.is_loading() && !self.is_halted() && !self.saving
    }

    /// Returns `true` if newly committed entries may join the backlog.
    ///
    /// A rebuilding reads its entries from the log. After a panic, the log keeps them for the next
    /// start.
    pub(super) const fn may_queue(&self) -> bool {
        self.panicked.is_none() && !self.rebuilding
    }

    /// Returns `true` if other members may see the state.
    pub(super) const fn may_read(&self) -> bool {
        !self.is_loading() && !self.is_wrong() && !self.is_in_doubt()
    }

    /// Returns `true` if clients may see it, too.
    ///
    /// After a panic, [`Self::failed_command`] restricts their reads further.
    pub(super) const fn may_serve(&self) -> bool {
        self.may_read() && !self.unchecked && !self.disputed
    }

    /// Fails if the state cannot give the right reply to a new command.
    pub(super) const fn may_propose(&self, retry_after: Duration) -> Result<(), RequestError> {
        if self.panicked.is_some() {
            Err(RequestError::Stopped)
        } else if self.is_wrong() || self.is_in_doubt() || self.disputed {
            Err(RequestError::Overloaded { retry_after })
        } else {
            Ok(())
        }
    }

    /// Returns `true` if a snapshot of the state may be taken. It is `urgent` if the log is full.
    pub(super) const fn may_snapshot(&self, urgent: bool) -> bool {
        if self.is_in_doubt() {
            // The former build must still find the commands.
            return false;
        }
        // A rebuilt state can only be compared after further entries, which a full log does not take.
        self.may_read() || urgent && !self.is_loading() && !self.is_rebuilding()
    }

    /// Returns `true` if entries from another member would lead from this state to the right one.
    pub(super) const fn may_extend(&self) -> bool {
        self.may_read() && !self.is_halted() && self.panicked.is_none()
    }

    /// Returns `true` if the digests of the state may be compared with those of other members.
    pub(super) const fn may_compare(&self) -> bool {
        !self.rebuilding
    }
}

/// Facts.
impl Condition {
    /// Returns the snapshot that the driver loads.
    pub(super) const fn loading(&self) -> Option<SnapshotMeta> {
        self.loading
    }

    pub(super) const fn is_loading(&self) -> bool {
        self.loading.is_some()
    }

    pub(super) const fn is_unconfirmed(&self) -> bool {
        self.unconfirmed
    }

    /// Returns `true` if old commands may have got other results than their clients have seen.
    const fn is_in_doubt(&self) -> bool {
        self.unconfirmed || self.contradicted.is_some()
    }

    pub(super) const fn contradicted_at(&self) -> Option<Position> {
        self.contradicted
    }

    pub(super) const fn is_disputed(&self) -> bool {
        self.disputed
    }

    /// Returns `true` if the machine has exactly the applied entries, and goes on from there.
    pub(super) const fn is_whole(&self) -> bool {
        !self.is_loading() && !self.is_halted() && !self.rebuilding && self.panicked.is_none()
    }

    pub(super) const fn is_saving(&self) -> bool {
        self.saving
    }

    pub(super) const fn is_halted(&self) -> bool {
        self.halt.is_some()
    }

    /// Returns why the member has to end. `machine_reason` is what the state machine says.
    pub(super) fn halted<'a>(
        &'a self,
        machine_reason: impl FnOnce() -> Option<&'a str>,
    ) -> Option<Halted> {
        let halt = self.halt.as_ref()?;
        let reason = halt.reason.as_deref().or_else(machine_reason);
        Some(Halted {
            position: halt.position,
            reason: reason.unwrap_or_default().into(),
            differs: self.lost,
        })
    }

    /// Returns the command that has panicked.
    pub(super) fn failed_command(&self) -> Option<&Halted> {
        self.panicked.as_ref().map(|panicked| &panicked.command)
    }

    /// Returns the first log index at which the state differed from the majority's.
    pub(super) const fn differs_since(&self) -> Option<Position> {
        self.differs
    }

    /// Returns `true` from a mismatch until the state is rebuilt and matches again.
    pub(super) const fn is_wrong(&self) -> bool {
        self.rebuilding || self.differs.is_some()
    }

    /// Returns `true` while the state is rebuilt, after a panic or a mismatch.
    pub(super) const fn is_rebuilding(&self) -> bool {
        self.rebuilding || matches!(self.panicked, Some(Panicked { rebuilt: false, .. }))
    }

    /// Returns the first log index that a rebuilding does not apply, or `None` if there is none.
    pub(super) fn rebuild_end(&self, committed: Position) -> Option<Position> {
        match &self.panicked {
            Some(panicked) => (!panicked.rebuilt).then_some(panicked.command.position),
            None => self.rebuilding.then(|| committed.next()),
        }
    }
}

#[cfg(test)]
mod tests;
