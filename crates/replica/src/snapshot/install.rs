//! The way from a snapshot that the log has installed to the state.
//!
//! If the disk has the entries between the state and the snapshot, the member applies them, page by
//! page. Otherwise it frees the old state if the machine allows that, and loads the snapshot as a
//! start does. So there is one state in memory. Meanwhile it gives no read and no snapshot.

use quorate_core::snapshot_format::EntryPage;
use quorate_core::{Position, ReplicatedLog, SnapshotMeta, StateMachine};

use super::image::Restored;
use super::missing::EntryTask;
use crate::event::{Effect, Effects};
use crate::state::{Backlog, State};
use crate::{Replica, ReplicaConfig};

/// Progress of the state towards the snapshot that replaces it.
#[derive(Debug, Default)]
pub(crate) struct Installing {
    /// `true` if the driver loads snapshots from a disk. In memory, there would be no second copy.
    pub(super) may_release: bool,
    /// `true` from the release of the state until another one is loaded.
    is_released: bool,
    replay: Option<Replay>,
}

impl Installing {
    /// Returns `true` while entries from disk are applied in place of a snapshot.
    pub(crate) const fn is_replaying(&self) -> bool {
        self.replay.is_some()
    }

    /// Returns `true` while the machine has freed its state for a snapshot.
    pub(crate) const fn is_released(&self) -> bool {
        self.is_released
    }

    /// Returns the weight of the entries from disk that wait to be applied.
    pub(crate) fn replay_bytes(&self) -> u64 {
        let replay = self.replay.as_ref();
        replay.map_or(0, |replay| replay.read.bytes)
    }
}

/// Entries on disk that lead from the state to the installed snapshot.
#[derive(Debug)]
struct Replay {
    upto: SnapshotMeta,
    /// Entries that were read and are not applied yet.
    read: Backlog,
    /// Log index of the first entry that was not read.
    next: Position,
    /// `true` while the driver reads a page.
    is_reading: bool,
    /// Weight of all that were read.
    weight: u64,
}

impl<L: ReplicatedLog, S: StateMachine> Replica<L, S> {
    pub(crate) fn on_install(&mut self, snapshot: SnapshotMeta, out: &mut Effects<L, S>) {
        let leads = self.saves.on_install(snapshot.position, self.state.applied);
        assert!(leads, "an installed snapshot leads ahead");
        let may_extend = self.snapshots.shares_entries()
            && self.condition.may_extend()
            && self.state.applied > Position::ZERO;
        self.backlog.clear();
        self.sealing.committed = None;
        self.former_entries.clear();
        self.panics.initial = None;
        self.comparison.on_install();
        self.returning.on_install(self.config.retry_interval);
        self.returning.skip_entries(snapshot);
        self.snapshots.on_installed(snapshot);
        self.condition.on_install(snapshot);
        if !may_extend {
            return self.load(snapshot, out);
        }
        self.installing.replay = Some(Replay {
            upto: snapshot,
            read: Backlog {
                splits: self.backlog.splits,
                ..Backlog::default()
            },
            next: self.state.applied.next(),
            is_reading: false,
            weight: 0,
        });
        self.read_entries();
    }

    /// Frees the state if the machine allows that, and asks the driver for that of `snapshot`.
    pub(crate) fn load(&mut self, snapshot: SnapshotMeta, out: &mut Effects<L, S>) {
        self.installing.replay = None;
        if self.installing.may_release && !self.installing.is_released {
            self.installing.is_released = self.state.machine.release_state();
        }
        out.push(Effect::Load { snapshot });
    }

    /// Asks for the next page while the present one is applied. No more than two are in memory.
    fn read_entries(&mut self) {
        let Some(replay) = &mut self.installing.replay else {
            return;
        };
        let has_room = replay.read.bytes <= u64::from(self.config.chunk_bytes);
        if has_room && !replay.is_reading && replay.next <= replay.upto.position {
            replay.is_reading = true;
            let (first, upto) = (replay.next, replay.upto);
            self.entry_tasks.push_back(EntryTask::Read { first, upto });
        }
    }

    /// Takes the result of [`EntryTask::Read`]. `page` is `None` if that entry is not on disk.
    pub fn on_entries_read(
        &mut self,
        first: Position,
        upto: SnapshotMeta,
        page: Option<EntryPage>,
        out: &mut Effects<L, S>,
    ) {
        let replay = self.installing.replay.as_mut();
        let Some(replay) = replay.filter(|replay| (replay.next, replay.upto) == (first, upto))
        else {
            return;
        };
        // Without consensus, the state may contain entries that the snapshot has replaced.
        let is_checked = self.log.elects() || replay.weight > 0;
        let Some(page) = page.filter(|page| is_checked || page.before.epoch == self.state.epoch)
        else {
            return self.load(upto, out);
        };
        replay.next = page.last().next();
        replay.is_reading = false;
        replay.weight += page.weight();
        replay.read.bytes += page.weight();
        replay.read.runs.extend(page.runs);
        self.read_entries();
    }

    /// Applies about `bytes_max` bytes of the entries that were read. Returns `true` if there are more.
    pub(crate) fn replay_entries(&mut self, bytes_max: u64, out: &mut Effects<L, S>) -> bool {
        let mut bytes = 0;
        while let Some(replay) = &mut self.installing.replay
            && !self.condition.is_halted()
        {
            if self.state.applied == replay.upto.position {
                let weight = replay.weight;
                self.installing.replay = None;
                self.condition.on_replaced();
                self.snapshots.on_extended(self.state.configured(), weight);
                self.snapshots.on_rebuilding();
                return false;
            }
            if bytes >= bytes_max {
                return true;
            }
            let Some((run, weight)) = replay.read.next(bytes_max) else {
                break;
            };
            bytes += weight;
            self.apply_checked(&run, out);
            self.read_entries();
        }
        false
    }

    /// Records that the driver has dropped the snapshot of the own state that it was writing, if
    /// there was one. That snapshot would keep the old state in memory beside the loaded one.
    pub const fn on_snapshot_dropped(&mut self) {
        self.snapshots.on_dropped();
    }

    /// Replaces the state by the one that [`Effect::Load`] requested.
    pub fn loaded(&mut self, mut restored: Restored<S>, out: &mut Effects<L, S>) {
        if self.condition.loading() != restored.snapshot {
            return;
        }
        let Some(snapshot) = restored.snapshot else {
            return;
        };
        let (lacks_state, sizes) = (restored.lacks_state, restored.sizes);
        restored.machine.on_replace(&mut self.state.machine);
        self.state = State::of(restored);
        self.installing.is_released = false;
        self.condition.on_replaced();
        let configured = self.state.configured();
        self.snapshots.on_loaded(configured, lacks_state, sizes);
        self.snapshots.on_rebuilding();
        self.note_author(snapshot);
        if self.check_notes() {
            self.fail_requests(out);
        }
        // The snapshot includes some of this member's own commands, but not their replies.
        let ReplicaConfig { id, life, .. } = self.config;
        let origins = &self.state.bookkeeping.origins;
        self.writes.settle_if(
            |sequence| origins.contains(id, life, sequence),
            |ticket, failure| out.push(Effect::Fail { ticket, failure }),
        );
    }
}
