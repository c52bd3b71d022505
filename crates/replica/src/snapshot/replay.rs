//! Entries behind a snapshot, applied to its state.

use core::iter::Peekable;

use bytes::Bytes;
use quorate_core::snapshot_format::Runs;
use quorate_core::{
    ApplyContext, Batch, BatchKind, ByteBudget, Committed, Configuration, Epoch, Generation,
    Halted, Input, Instant, Life, MalformedSnapshot, Message, NodeId, Outbox, PersistedState,
    Position, Record, ReplayNotes, ReplicatedLog, RestoreError, RoleKind, SnapshotMeta,
    StateMachine, Status, VisitBatches, decode,
};
use serde::{Deserialize, Serialize};

use super::bookkeeping::Bookkeeping;
use super::image::{Frames, Restored};
use crate::write::origins::Admission;
use crate::{Effects, Replica, ReplicaConfig};

const OTHER_RESULTS: &str = "this program gives the commands up to there other results than they \
    had: use the program that wrote the log";

impl<S: StateMachine> Restored<S> {
    /// Adds a snapshot that [holds only entries](crate::SnapshotStream::follows) behind the one that this state comes from.
    ///
    /// # Errors
    /// [`MalformedSnapshot`] if `stream` is no such snapshot, or the machine cannot apply the entries.
    pub fn extend(
        self,
        snapshot: SnapshotMeta,
        stream: &mut dyn Iterator<Item = Bytes>,
    ) -> Result<Self, MalformedSnapshot> {
        let malformed = MalformedSnapshot("no entries behind the snapshot before");
        let mut sizes = self.sizes;
        let mut stream = stream.inspect(|chunk| sizes.entries += chunk.len() as u64);
        let mut frames = Frames::new(&mut stream);
        if [frames.next(), frames.next()] != [Some(Bytes::new()), Some(Bytes::new())] {
            return Err(malformed);
        }
        let mut is_readable = true;
        let entries = frames.by_ref().map_while(|frame| {
            let runs = decode::<Runs>(frame).ok();
            is_readable &= runs.is_some();
            runs
        });
        let replayed = self.replay(entries.flat_map(Runs::committed));
        let (at, state) = replayed.map_err(|_| {
            MalformedSnapshot(
                "it lacks an entry, or holds one that this program cannot apply: install the version that wrote it",
            )
        })?;
        if !is_readable || frames.torn || at != (snapshot.position, snapshot.epoch) {
            return Err(malformed);
        }
        Ok(Self {
            snapshot: Some(snapshot),
            lacks_state: true,
            sizes,
            ..state
        })
    }

    /// Applies further entries, as a member does. Returns the last log index in the state and the epoch of that entry, too.
    ///
    /// # Errors
    /// [`Halted`] if the machine cannot apply an entry, or one is missing.
    pub fn replay(
        self,
        entries: impl Iterator<Item = Committed>,
    ) -> Result<((Position, Epoch), Self), Halted> {
        self.replay_checked(entries, None)
    }

    /// Does the same, and fails if the commands get other results than the `notes` tell.
    #[doc(hidden)]
    pub fn replay_checked(
        self,
        mut entries: impl Iterator<Item = Committed>,
        notes: Option<ReplayNotes>,
    ) -> Result<((Position, Epoch), Self), Halted> {
        self.replay_any(&mut entries, notes)
    }

    /// Does the same, and returns a state to which further entries can be applied.
    #[doc(hidden)]
    pub fn followed_by(self, entries: impl Iterator<Item = Committed>) -> Result<Self, Halted> {
        let ((position, epoch), state) = self.replay(entries)?;
        let snapshot = (position > Position::ZERO).then_some(SnapshotMeta {
            position,
            epoch,
            bytes: 0,
            checksum: 0,
        });
        Ok(Self { snapshot, ..state })
    }

    #[inline(never)] // So a later crate uses the instance of an earlier one.
    fn replay_any(
        self,
        entries: &mut dyn Iterator<Item = Committed>,
        notes: Option<ReplayNotes>,
    ) -> Result<((Position, Epoch), Self), Halted> {
        let config = ReplicaConfig {
            snapshot_every_bytes: u64::MAX,
            ..ReplicaConfig::new(NodeId::ZERO, Life::ZERO)
        };
        let mut replica = Replica::new(config, NoLog(Configuration::founding(&[], &[])), self);
        let mut effects = Effects::<NoLog, S>::new();
        let mut entries = entries.peekable();
        replica.expect_results(notes);
        loop {
            if let Some(at) = replica.condition.contradicted_at() {
                return Err(Halted::at(at, OTHER_RESULTS.into()));
            }
            replica.replay_batches(&mut entries, &mut effects);
            if let Some(halted) = replica.halted() {
                return Err(halted);
            }
            let Some(run) = entries.next() else { break };
            if replica.state.bookkeeping.is_sealed && Generation::begun_by(&run.batch).is_none() {
                break;
            }
            if run.first != replica.applied().next() {
                return Err(Halted {
                    position: replica.applied().next(),
                    reason: "the entry is missing".into(),
                    differs: false,
                });
            }
            replica.backlog.bytes += run.batch.weight();
            replica.backlog.runs.push_back(run);
            while replica.apply(u64::MAX, &mut effects) {}
            // There is no client to answer.
            effects.clear();
        }
        let at = (replica.state.applied, replica.state.epoch);
        Ok((at, replica.into_state()))
    }
}

impl<S: StateMachine> Replica<NoLog, S> {
    /// Applies commands up to the first batch that needs more, because it is of a session, or was applied before.
    ///
    /// The machine may apply [many at once](StateMachine::replay).
    fn replay_batches(
        &mut self,
        entries: &mut Peekable<impl Iterator<Item = Committed>>,
        effects: &mut Effects<NoLog, S>,
    ) {
        if self.state.bookkeeping.replies.is_some() {
            // The hash needs each reply.
            return;
        }
        while !self.condition.is_halted() && !self.state.bookkeeping.is_sealed {
            let mut batches = PlainBatches {
                bookkeeping: &mut self.state.bookkeeping,
                end: (self.state.applied, self.state.epoch),
                advances: false,
                entries,
            };
            let left = self.state.machine.replay(&mut batches);
            let advances = batches.advances;
            (self.state.applied, self.state.epoch) = batches.end;
            let Some((at, batch)) = left else { return };
            if advances {
                self.state.machine.advance(at.time);
            }
            let run = Committed {
                first: at.position,
                epoch: self.state.epoch,
                batch,
            };
            self.apply_commands(&run, |_| true, effects);
        }
    }
}

/// Batches of commands that are applied for the first time, up to the first other entry.
struct PlainBatches<'a, I: Iterator> {
    bookkeeping: &'a mut Bookkeeping,
    /// Log index and epoch of the last entry so far.
    end: (Position, Epoch),
    /// `true` if log time advances with the last batch.
    advances: bool,
    entries: &'a mut Peekable<I>,
}

impl<I: Iterator<Item = Committed>> Iterator for PlainBatches<'_, I> {
    type Item = (ApplyContext, Batch);

    fn next(&mut self) -> Option<Self::Item> {
        let book = &mut *self.bookkeeping;
        let next = self.end.0.next();
        let run = self.entries.next_if(|run| {
            let label = run.batch.label();
            let (first, end) = (label.sequence, label.sequence + run.batch.len());
            let mut admit = || book.origins.admit(label.origin, label.life, first, end);
            run.first == next
                && run.batch.kind() == BatchKind::Commands
                && admit() == Admission::Fresh
        })?;
        let time = run.batch.label().time;
        self.advances = time > book.time;
        if self.advances {
            book.time = time;
            book.sessions.expire(time);
        }
        self.end = (run.last(), run.epoch);
        let at = ApplyContext {
            position: run.first,
            time: book.time,
        };
        Some((at, run.batch))
    }
}

/// Log without entries, for a replica that applies those of a file.
struct NoLog(Configuration);

/// There are neither messages nor records.
#[derive(Clone, Debug, Serialize, Deserialize)]
enum Nothing {}

impl VisitBatches for Nothing {
    fn batches(&self, _: &mut dyn FnMut(&Batch)) {
        match *self {}
    }

    fn batches_mut(&mut self, _: &mut dyn FnMut(&mut Batch)) {
        match *self {}
    }
}

impl Message for Nothing {
    fn is_bulk(&self) -> bool {
        match *self {}
    }
}

impl Record for Nothing {}

impl ReplicatedLog for NoLog {
    type Config = ();
    type Message = Nothing;
    type Record = Nothing;
    const ELECTS: bool = false;

    fn within((): (), _: &ByteBudget) {}

    fn restore((): (), _: Instant, _: PersistedState<'_, Nothing>) -> Result<Self, RestoreError> {
        Ok(Self(Configuration::founding(&[], &[])))
    }

    fn step(&mut self, _: Instant, _: Input<Nothing>, _: &mut Outbox<Self>) {}

    fn deadline(&self) -> Option<Instant> {
        None
    }

    fn status(&self) -> Status {
        Status {
            role: RoleKind::Follower,
            epoch: Epoch::default(),
            leader: None,
            last: Position::ZERO,
            durable: Position::ZERO,
            committed: Position::ZERO,
            compacted: Position::ZERO,
            bytes: 0,
            configured: Position::ZERO,
        }
    }

    fn configuration(&self) -> &Configuration {
        &self.0
    }
}
