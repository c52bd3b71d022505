//! Snapshots of this member: taken, stored, and the log compacted behind them.
//!
//! 1. `schedule` says when one is due. [`Replica::apply`] then emits [`Effect::TakeSnapshot`] with an `image` of the state.
//! 2. The driver writes it to disk and reports [`Event::SnapshotStored`](crate::Event). The log may then compact what the
//!    snapshot before it covers.
//! 3. A member that needs compacted entries is offered a snapshot. `fetch` gets it from another member, in pieces that `serve`
//!    sends. If possible, it gets only the `missing` entries.
//! 4. The log installs it, and `install` brings the state there.

pub(crate) mod bookkeeping;
pub(crate) mod entries;
mod fetch;
pub(crate) mod fetch_progress;
pub(crate) mod image;
pub(crate) mod install;
pub(crate) mod joined;
pub(crate) mod kept;
pub(crate) mod missing;
pub(crate) mod recent;
pub(crate) mod replay;
pub(crate) mod schedule;
pub(crate) mod send_queue;
mod serve;

use quorate_core::{Epoch, Input, Instant, Position, ReplicatedLog, SnapshotMeta, StateMachine};

use self::image::{Restored, SnapshotStream};
use self::recent::SnapshotSizes;
use self::schedule::SnapshotContent;
use super::Replica;
use super::event::{Effect, Effects};
use super::state::State;

impl<L: ReplicatedLog, S: StateMachine> Replica<L, S> {
    /// Takes a snapshot if one is due.
    pub(crate) fn take_snapshot(&mut self, out: &mut Effects<L, S>) {
        let (applied, configured) = (self.state.applied, self.state.configured());
        let may_take = self.condition.may_snapshot(self.snapshots.is_hastened());
        // The newest snapshot may be the last one on which a majority has agreed.
        let waits = self.comparison.is_undecided() && !self.snapshots.is_wanted(applied);
        // After a failed snapshot, a disk counts as full until another one is stored.
        let waits = waits && !self.snapshots.is_proof_due(applied) && !self.disks.is_full;
        if !may_take || waits || !self.save(self.snapshots.is_due(applied)) {
            return;
        }
        let on_disk = self.state.machine.disk_state().is_some();
        let Some(content) = self.snapshots.begin(applied, configured, on_disk) else {
            return;
        };
        self.state.bookkeeping.author.get_or_insert(self.config.id);
        let book = &mut self.state.bookkeeping;
        if matches!(
            content,
            SnapshotContent::State(None) | SnapshotContent::InPlace
        ) {
            // No entries before this snapshot stay on disk, so a feed reaches only as far as the log.
            let dropped = self.former_entries.dropped();
            book.skipped
                .forget_upto(dropped.unwrap_or(self.leading.status.compacted));
        }
        let image = match content {
            SnapshotContent::State(replaced) => {
                let machine = book.snapshot_of(&self.state.machine);
                SnapshotStream::new(book, Some(machine)).replacing(replaced)
            }
            SnapshotContent::InPlace => SnapshotStream::new(book, None),
            SnapshotContent::Entries(entries) => SnapshotStream::of_entries(entries),
        };
        out.push(Effect::TakeSnapshot {
            position: applied,
            epoch: self.state.epoch,
            image,
            held: self.serving.held(),
        });
    }

    /// Lets snapshots hold only the entries since the last one, until all since the last complete one weigh `percent` of it. Then
    /// the cost of a write does not grow with the state.
    ///
    /// Only for drivers that store such a snapshot as one that [follows](SnapshotStream::follows) another, and restore it with
    /// [`Restored::extend`].
    pub fn store_entries(&mut self, percent: u64) {
        let on_disk = self.state.machine.disk_state().is_some();
        self.snapshots.store_entries(percent, on_disk);
    }

    /// Returns a copy of the present state, its last log index, and the epoch of that entry.
    ///
    /// `None` if nothing has been applied yet, or the state is being replaced. A state on disk must be saved first
    /// ([`Self::request_save`]).
    pub fn copy(&self) -> Option<(Position, Epoch, SnapshotStream<S::Snapshot>)> {
        let State { applied, epoch, .. } = self.state;
        if applied == Position::ZERO || self.condition.is_loading() {
            return None;
        }
        let machine = Some(self.state.bookkeeping.snapshot_of(&self.state.machine));
        let stream = SnapshotStream::new(&self.state.bookkeeping, machine);
        Some((applied, epoch, stream))
    }

    /// Ends the replica and returns its state.
    pub fn into_state(self) -> Restored<S> {
        Restored {
            snapshot: None,
            bookkeeping: self.state.bookkeeping,
            machine: self.state.machine,
            resumed: None,
            lacks_state: false,
            sizes: SnapshotSizes::default(),
        }
    }

    /// Requests a snapshot of the present state, with a copy of it. Returns its last log index, or `None` if nothing has been applied
    /// yet.
    ///
    /// The snapshot is complete once [`Self::snapshot`] reaches that index.
    pub fn request_snapshot(&mut self) -> Option<Position> {
        self.snapshots.order(self.state.applied)
    }

    /// Returns the size of the last complete snapshot, and that of the entries applied since.
    pub const fn snapshot_sizes(&self) -> (u64, u64) {
        let (_, sizes) = self.snapshots.parts();
        (
            sizes.complete,
            sizes.entries + self.snapshots.applied_since(),
        )
    }

    /// Requests a snapshot behind which a start has nothing to apply. Returns `false` if this is no
    /// time for one.
    pub fn shorten_replay(&mut self) -> bool {
        // A state in doubt must not replace the snapshot from which it can be rebuilt.
        let is_sound = self.condition.may_extend() && !self.comparison.is_undecided();
        if !is_sound || !self.snapshots.is_unoccupied() {
            return false;
        }
        if self.state.machine.disk_state().is_some() {
            self.snapshots.hasten(self.state.applied);
        } else {
            self.request_snapshot();
        }
        true
    }

    pub(crate) fn on_snapshot_stored(
        &mut self,
        now: Instant,
        snapshot: SnapshotMeta,
        out: &mut Effects<L, S>,
    ) {
        self.panics.initial = None;
        self.settle_receivers(now);
        if let Some(upto) = self.snapshots.on_stored(snapshot) {
            self.compact(now, (upto, snapshot), out);
        }
    }

    /// Stops keeping snapshots for members that have caught up or are silent.
    ///
    /// A member that has only just loaded its snapshot still needs the entries that the newest one
    /// covers.
    fn settle_receivers(&mut self, now: Instant) {
        let (leads, peers) = (self.leads(), self.log.peers());
        let covered = self
            .snapshots
            .newest()
            .map_or(Position::ZERO, |it| it.position);
        self.serving.settle(now, leads, |id, position| {
            let mut peers = peers.iter();
            peers.any(|peer| peer.id == id && peer.matched >= position.max(covered))
        });
    }

    /// Compacts a nearly full log at once.
    ///
    /// It may have no room for further entries, so it must not wait until more is applied. This happens after a start
    /// between a snapshot and the record of the compaction, and after snapshots have failed for a while.
    pub(crate) fn relieve(&mut self, now: Instant, out: &mut Effects<L, S>) {
        if !self.is_log_nearly_full() || self.condition.is_loading() {
            return;
        }
        let newest = self.snapshots.newest();
        let compacted = self.leading.status.compacted;
        if let Some(newest) = newest.filter(|newest| newest.position > compacted) {
            self.compact(now, (self.snapshots.covered(), newest), out);
        }
        // The newest snapshot may end within a run of entries that the log can only drop as a whole.
        if self.is_log_nearly_full() {
            self.snapshots.hasten(self.state.applied);
        }
    }

    pub(super) const fn is_log_nearly_full(&self) -> bool {
        self.leading.status.bytes > self.config.budget.log / 4 * 3
    }

    /// Frees the entries that the newest snapshot includes, because other logs need the memory. Requests another snapshot if
    /// at least `bytes` were applied since that one.
    ///
    /// The snapshot before it can then no longer replace it, and members that are behind need a snapshot earlier.
    pub fn shrink_log(&mut self, now: Instant, bytes: u64, out: &mut Effects<L, S>) {
        self.former_entries.clear();
        if self.condition.is_loading() {
            return;
        }
        let compacted = self.leading.status.compacted;
        if let Some(newest) = self
            .snapshots
            .newest()
            .filter(|newest| newest.position > compacted)
        {
            self.compact(now, (newest.position, newest), out);
        }
        if self.snapshots.applied_since() >= bytes {
            self.snapshots.hasten(self.state.applied);
        }
    }

    pub(crate) fn compact(
        &mut self,
        now: Instant,
        (upto, snapshot): (Position, SnapshotMeta),
        out: &mut Effects<L, S>,
    ) {
        if self.condition.is_rebuilding() {
            // The log must reach back to the snapshot from which the state is rebuilt. `relieve` compacts it later.
            return;
        }
        // A member that returns needs the log for an opinion of its own. A log that fills up drops
        // what the snapshot covers all the same.
        let upto = if self.comparison.is_undecided() {
            Position::ZERO
        } else {
            upto
        };
        self.step_log(now, Input::Compact { upto, snapshot }, out);
        self.former_entries
            .follow_log(self.leading.status.compacted);
    }
}
