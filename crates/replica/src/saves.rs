//! Saves of a state that the machine keeps on disk ([`DiskState`](quorate_core::DiskState)).
//!
//! 1. A save is due before each snapshot, and when the driver asks for one. Nothing more is applied until this member's journal
//!    has everything that the state contains: the state must not be ahead of the journal after a crash.
//! 2. The machine saves its state together with a note, which holds the replica's own state.
//! 3. After a start, [`Restored::resume`] continues at the note. The log repeats the entries behind the newest snapshot, and those
//!    up to the note are skipped.

use alloc::format;
use alloc::vec::Vec;

use bytes::Bytes;
use quorate_core::{
    Committed, Epoch, MalformedSnapshot, Position, ReplicatedLog, SnapshotMeta, SnapshotSource,
    StateMachine,
};

use super::Replica;
use super::snapshot::bookkeeping::Bookkeeping;
use super::snapshot::image::{Restored, SnapshotStream};
use super::snapshot::recent::SnapshotSizes;

/// Version of the note.
const FORMAT: u8 = 1;

/// Progress of the saves.
#[derive(Debug, Default)]
pub(super) struct Saves {
    /// Log index of the last save.
    saved: Position,
    /// Log index at which the state was at the start. The log repeats entries up to there. Zero if it does not.
    resumed: Position,
}

impl Saves {
    pub(super) fn new(resumed: Option<(Position, Epoch)>) -> Self {
        let (resumed, _) = resumed.unwrap_or_default();
        Self {
            saved: resumed,
            resumed,
        }
    }

    /// Removes what the state has contained since the start. Returns `None` if nothing is left.
    pub(super) fn unapplied(&self, mut run: Committed) -> Option<Committed> {
        if run.first <= self.resumed {
            if run.last() <= self.resumed {
                return None;
            }
            let known = self.resumed.next().get() - run.first.get();
            run.batch = run.batch.slice(known, run.batch.len());
            run.first = self.resumed.next();
        }
        Some(run)
    }

    /// Records that a snapshot replaces the state. Returns `false` if the log had no reason to install it.
    pub(super) fn on_install(&mut self, snapshot: Position, applied: Position) -> bool {
        let repeated = snapshot <= self.resumed;
        *self = Self::default();
        repeated || snapshot > applied
    }
}

impl<L: ReplicatedLog, S: StateMachine> Replica<L, S> {
    /// Requests a save of a state on disk. [`Self::apply`] carries it out once the journal has everything in the state.
    pub fn request_save(&mut self) {
        if self.state.machine.disk_state().is_some() {
            self.condition.on_save_due();
        }
    }

    /// Returns `true` while a requested save waits for the journal.
    pub const fn is_saving(&self) -> bool {
        self.condition.is_saving()
    }

    /// Saves a state on disk if that is due. Returns `false` if [`StateMachine::snapshot`] must not be called yet.
    pub(super) fn save(&mut self, due: bool) -> bool {
        let applied = self.state.applied;
        if !due && !self.condition.is_saving() {
            return true;
        }
        let Some(disk) = self.state.machine.disk_state() else {
            return true;
        };
        let is_saved = self.saves.saved == applied;
        if !is_saved && self.leading.status.durable < applied {
            self.condition.on_save_due();
            return false;
        }
        self.condition.on_save_ready();
        if is_saved {
            return true;
        }
        let note = write_note((applied, self.state.epoch), &self.state.bookkeeping);
        if let Err(why) = disk.save(&note) {
            let why = format!("cannot save the state: {why}");
            self.condition.on_halt(applied, why);
            return false;
        }
        self.saves.saved = applied;
        true
    }
}

fn write_note(at: (Position, Epoch), bookkeeping: &Bookkeeping) -> Vec<u8> {
    let mut note = postcard::serialize_with_flavor(&at, [FORMAT].to_vec())
        .expect("a vector takes all, and these types serialize without failing");
    let mut stream = SnapshotStream::new(bookkeeping, Some(None::<Bytes>));
    while let Some(chunk) = stream.next_chunk(usize::MAX) {
        note.extend_from_slice(&chunk);
    }
    note
}

impl<S: StateMachine> Restored<S> {
    /// Continues with a state on disk, if it is at least as new as the newest `snapshot`.
    ///
    /// `chunks` are those of the snapshot. Returns the machine if it has to be restored from them instead, or if its state is in
    /// memory.
    ///
    /// # Errors
    /// [`MalformedSnapshot`] if the note or the snapshot cannot be read.
    pub fn resume(
        mut machine: S,
        snapshot: Option<SnapshotMeta>,
        chunks: &mut dyn Iterator<Item = Bytes>,
    ) -> Result<Result<Self, S>, MalformedSnapshot> {
        let Some(note) = machine.disk_state().and_then(|disk| disk.note()) else {
            return Ok(Err(machine));
        };
        let malformed = MalformedSnapshot("the note of the last save");
        let (format, rest) = note.split_first().ok_or(malformed.clone())?;
        if *format != FORMAT {
            return Err(MalformedSnapshot(
                "a later version of this program has saved the state",
            ));
        }
        let at: ((Position, Epoch), &[u8]) =
            postcard::take_from_bytes(rest).map_err(|_| malformed.clone())?;
        let ((position, epoch), rest) = at;
        if snapshot.is_some_and(|snapshot| snapshot.position > position) {
            return Ok(Err(machine));
        }
        let (configuration, in_place) = match snapshot {
            Some(_) => {
                let (bookkeeping, in_place) = Self::read_bookkeeping(chunks)?;
                (bookkeeping.configured, in_place)
            }
            None => (None, false),
        };
        let mut rest = core::iter::once(Bytes::copy_from_slice(rest));
        let (bookkeeping, _) = Self::read_bookkeeping(&mut rest)?;
        Ok(Ok(Self {
            snapshot,
            bookkeeping,
            machine,
            resumed: Some((position, epoch, configuration)),
            lacks_state: in_place,
            sizes: SnapshotSizes::default(),
        }))
    }

    /// Returns the last entry in a state on disk that continues. `None` if the state comes from a snapshot, or is empty.
    pub fn resumed(&self) -> Option<(Position, Epoch)> {
        let resumed = self.resumed.as_ref();
        resumed.map(|(position, epoch, _)| (*position, *epoch))
    }
}
