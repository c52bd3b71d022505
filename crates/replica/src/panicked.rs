//! The way out of a command that panics.
//!
//! 1. The driver catches the panic and calls [`Replica::on_panic`]. The state may be half changed, so it is thrown away.
//! 2. The state before the command is rebuilt from the newest snapshot and the log. It serves [`ReadLevel::Local`] only.
//! 3. The log goes on: this member stores entries, votes, and counts towards quorums, none of which needs the state. It takes
//!    no snapshot that covers the command, so the log keeps it.
//! 4. A program that can apply the command continues there after the next start.

use alloc::format;
use alloc::string::String;
use core::cmp::Reverse;

use quorate_core::{
    Committed, Halted, Instant, Position, ReadLevel, ReadOptions, ReadStamp, ReplicatedLog,
    RequestError, SnapshotSource, StateMachine, Ticket,
};

use super::event::{Effect, Effects};
use super::state::State;
use super::{Replica, TransferReason};
use crate::Restored;

/// Size of the chunks in which the initial state is read back, in bytes.
const CHUNK_BYTES: usize = 256 << 10;

impl<L: ReplicatedLog, S: StateMachine> Replica<L, S> {
    /// Continues without the state machine after [`Self::apply`] has panicked. `cause` is the message of the panic.
    ///
    /// Pending requests fail. Returns `false` if the state cannot be rebuilt: the panic came from elsewhere, or another
    /// command has panicked before. The driver must then end the member.
    pub fn on_panic(&mut self, now: Instant, cause: &str, out: &mut Effects<L, S>) -> bool {
        let Some((position, ticket)) = self.panics.applying.take() else {
            return false;
        };
        if self.failed_command().is_some() {
            return false;
        }
        // Other members may be able to apply the command, and so may this one after its next start.
        let failure = RequestError::Unknown;
        out.extend(ticket.map(|ticket| Effect::Fail { ticket, failure }));
        // The health chooses its steps by these words.
        let reason = if core::mem::take(&mut self.panics.is_advancing) {
            format!("in `advance`, the state machine panicked: {cause}")
        } else {
            format!("the state machine panicked: {cause}")
        };
        if self.state.machine.disk_state().is_some() {
            self.fail_pending(out);
            // Only a new start gets back to the last save.
            self.condition.on_halt(position, reason);
            return true;
        }
        if !self.discard_state(out) {
            return false;
        }
        self.condition.on_panic(position, reason);
        self.leave_leadership(now, out);
        true
    }

    /// Rebuilds the whole state, because it is wrong since `position`. If that is impossible, the
    /// member ends with `why`.
    pub(super) fn rebuild(&mut self, position: Position, why: String, out: &mut Effects<L, S>) {
        let in_memory = self.state.machine.disk_state().is_none();
        if in_memory && self.discard_state(out) {
            self.condition.on_rebuild();
        } else {
            self.condition.on_halt(position, why);
        }
    }

    /// Goes back to the newest snapshot, or to the state before the first command. Pending requests fail. Returns `false` if
    /// neither is known any more.
    fn discard_state(&mut self, out: &mut Effects<L, S>) -> bool {
        self.fail_requests(out);
        self.backlog.clear();
        // Fetched entries would continue a state that is wrong, or run the command that has panicked.
        (self.snapshots.fetch).take_if(|fetch| !fetch.is_whole());
        if let Some(snapshot) = self.snapshots.newest() {
            self.condition.on_reload(snapshot);
            self.load(snapshot, out);
            return true;
        }
        self.restart_state()
    }

    /// Returns the command that has panicked, or `None`. The state ends before it.
    pub fn failed_command(&self) -> Option<&Halted> {
        self.condition.failed_command()
    }

    /// Replaces the state by the one before the first command. Returns `false` if that is not known any more.
    fn restart_state(&mut self) -> bool {
        let Some(mut initial) = self.panics.initial.take() else {
            return false;
        };
        if initial.prepare().is_err() {
            return false;
        }
        let mut chunks = core::iter::from_fn(|| initial.next_chunk(CHUNK_BYTES));
        let Ok(mut machine) = self.state.machine.snapshot_reader()(&mut chunks) else {
            return false;
        };
        self.panics.initial = Some(machine.initial_snapshot());
        machine.on_replace(&mut self.state.machine);
        let limits = self.state.bookkeeping.sessions.limits;
        self.state = State::of(Restored::empty(machine).keeping(limits));
        self.condition.on_replaced();
        true
    }

    /// Queues the next entries for a state that is rebuilt: up to the command that has panicked, or all that are committed.
    pub(crate) fn requeue(&mut self, bytes_max: u64) {
        let Some(end) = self.condition.rebuild_end(self.last_valid_commit()) else {
            return;
        };
        if self.condition.is_loading() || !self.backlog.runs.is_empty() {
            return;
        }
        let first = self.state.applied.next();
        let left = end.0.saturating_sub(first.0);
        let held = self.log.held(first, bytes_max).filter(|_| left > 0);
        let Some((epoch, batch)) = held else {
            return self.on_rebuilt(left);
        };
        let batch = batch.slice(0, batch.len().min(left));
        self.backlog.bytes += batch.weight();
        self.backlog.runs.push_back(Committed {
            first,
            epoch,
            batch,
        });
    }

    /// Ends the rebuilding. The log does not have the last `missing` entries.
    fn on_rebuilt(&mut self, missing: u64) {
        self.condition.on_rebuilt();
        if self.failed_command().is_some() {
            return;
        }
        self.comparison.on_rebuilt();
        if missing > 0 {
            let why = "the log does not have all entries after the newest snapshot";
            self.condition.on_halt(self.state.applied, why.into());
        }
    }

    /// Answers a read after a panic: at once, and only a local one.
    pub(crate) fn read_before_panic(
        &self,
        ticket: Ticket,
        ReadOptions { level, after }: ReadOptions,
        out: &mut Effects<L, S>,
    ) {
        let applied = self.state.applied;
        let failure = if level != ReadLevel::Local {
            RequestError::Stopped
        } else if self.condition.is_rebuilding() || self.condition.contradicted_at().is_some() {
            let retry_after = self.config.retry_after;
            RequestError::Overloaded { retry_after }
        } else if after > applied {
            RequestError::NotApplied { after, applied }
        } else {
            let stamp = ReadStamp {
                level,
                applied,
                behind: None,
            };
            return out.push(Effect::Read { ticket, stamp });
        };
        out.push(Effect::Fail { ticket, failure });
    }

    /// Transfers leadership to the voter with the longest log, because this member's log can only grow.
    ///
    /// This happens once. If all members fail at the same command, the last of them leads on.
    pub(super) fn leave_leadership(&mut self, now: Instant, out: &mut Effects<L, S>) {
        if !self.leads() || !self.log.elects() {
            return;
        }
        let configuration = self.log.configuration();
        let peers = self.log.peers().into_iter();
        let voters = peers.filter(|peer| configuration.votes(peer.id));
        if let Some(next) = voters.max_by_key(|peer| (peer.matched, Reverse(peer.id))) {
            self.transfer_to(now, next.id, TransferReason::Priority, out);
        }
    }
}
