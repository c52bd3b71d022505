//! Format of a snapshot that holds only the entries behind another one.
//!
//! ```text
//! stream = empty frame | empty frame | entries …
//! ```
//! Each further frame has the log index of its first entry and runs of entries, encoded [as in a record](crate::encode).

use alloc::vec::Vec;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::frame::frame;
use super::joined::is_joined;
use crate::{
    Batch, Committed, Epoch, Position, SnapshotMeta, Timestamp, VisitBatches, decode, encode,
};

/// Frames before the entries.
const BEGIN: [u8; 8] = [0; 8];

/// Returns `true` if `stream` is the start of a snapshot with entries.
pub fn holds_entries(stream: &[u8]) -> bool {
    stream.starts_with(&BEGIN) && !is_joined(stream)
}

/// Epoch and log time of an entry. The time is zero if it is not known.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct EntryStamp {
    /// Epoch in which the entry was proposed.
    pub epoch: Epoch,
    /// Log time of the entry, or of the last one before it that has a time.
    pub time: Timestamp,
}

/// Consecutive entries from one frame of a snapshot on disk.
#[derive(Clone, Debug)]
pub struct EntryPage {
    /// Stamp of the entry before the first.
    pub before: EntryStamp,
    /// The entries.
    pub runs: Vec<Committed>,
}

impl EntryPage {
    /// Bytes before the first frame with entries.
    pub const STREAM_BEGIN: &'static [u8] = &BEGIN;

    /// Decodes a frame without its length. Returns `None` if it is malformed or empty.
    pub fn decode(frame: Bytes, before: EntryStamp) -> Option<Self> {
        let runs: Vec<_> = decode::<Runs>(frame).ok()?.committed().collect();
        (!runs.is_empty()).then_some(Self { before, runs })
    }

    /// Returns the log index of the last entry.
    pub fn last(&self) -> Position {
        self.runs.last().map_or(Position::ZERO, Committed::last)
    }

    /// Returns the memory that the entries are charged for, in bytes.
    pub fn weight(&self) -> u64 {
        self.runs.iter().map(|run| run.batch.weight()).sum()
    }

    /// Returns the stamp of the last entry.
    pub fn last_stamp(&self) -> EntryStamp {
        self.runs.iter().fold(self.before, EntryStamp::followed_by)
    }

    /// Removes the entries before `first`.
    #[must_use]
    pub fn starting_at(mut self, first: Position) -> Self {
        let earlier = self.runs.iter().take_while(|run| run.first < first);
        self.before = earlier.fold(self.before, EntryStamp::followed_by);
        self.runs.retain(|run| run.last() >= first);
        if let Some(run) = self.runs.first_mut().filter(|run| run.first < first) {
            let skipped = first.get() - run.first.get();
            run.batch = run.batch.slice(skipped, run.batch.len());
            run.first = first;
        }
        self
    }

    /// Returns the start of a snapshot whose first frame has these entries.
    pub fn to_stream(&self) -> Bytes {
        let runs = self.runs.iter().map(|run| (run.epoch, run.batch.clone()));
        let runs = Runs {
            first: self.runs.first().map_or(Position::ZERO, |run| run.first),
            runs: runs.collect(),
        };
        runs.to_frame(&BEGIN)
    }
}

impl EntryStamp {
    fn followed_by(self, run: &Committed) -> Self {
        let time = run.batch.label().time;
        Self {
            epoch: run.epoch,
            time: if time == Timestamp::ZERO {
                self.time
            } else {
                time
            },
        }
    }
}

/// Consecutive runs of entries.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub struct Runs {
    /// Log index of the first entry.
    pub first: Position,
    /// Each run, with the epoch in which it was proposed.
    pub runs: Vec<(Epoch, Batch)>,
}

impl Runs {
    /// Returns the runs with their log indexes.
    pub fn committed(self) -> impl Iterator<Item = Committed> {
        let mut first = self.first;
        self.runs.into_iter().map(move |(epoch, batch)| {
            let run = Committed {
                first,
                epoch,
                batch,
            };
            first = run.last().next();
            run
        })
    }

    /// Encodes the runs as a frame behind `begin`.
    pub fn to_frame(&self, begin: &[u8]) -> Bytes {
        let encoded = encode(self);
        let parts: Vec<&[u8]> = core::iter::once(&encoded.head)
            .chain(&encoded.bodies)
            .map(|part| &part[..])
            .collect();
        frame(begin, &parts)
    }
}

impl VisitBatches for Runs {
    fn batches(&self, visit: &mut dyn FnMut(&Batch)) {
        self.runs.iter().for_each(|(_, batch)| visit(batch));
    }

    fn batches_mut(&mut self, visit: &mut dyn FnMut(&mut Batch)) {
        self.runs.iter_mut().for_each(|(_, batch)| visit(batch));
    }
}

/// Entries on disk that are sent as a snapshot which continues the receiver's.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MissingEntries {
    /// Log index of the first entry. It is never zero.
    pub first: Position,
    /// Epoch of the entry before it.
    pub epoch_before: Epoch,
    /// Description of the stream.
    pub stream: SnapshotMeta,
}
