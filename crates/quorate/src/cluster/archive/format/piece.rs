//! Pieces: a [`Head`], and consecutive entries in the form of an incremental snapshot.

use bytes::Bytes;
use object_store::path::Path;
use quorate_core::snapshot_format::{EntryPage, EntryStamp};
use quorate_core::{Position, Ranges, Timestamp};
use quorate_replica::AppliedCommands;
use serde::{Deserialize, Serialize};

use super::name::Object;
use super::store::{Store, unreadable};
use super::{Digest, encode};
use crate::archive::{Moment, Point, Result};

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Head {
    /// Log indexes of the commands that had no effect, because they were repeated.
    pub(crate) skipped: Ranges,
    /// Digest of the state after the last entry, if the uploader has seen that state.
    pub(crate) digest: Option<Digest>,
    /// Build of the uploader's machine.
    pub(crate) build: Option<String>,
}

#[derive(Clone, Debug)]
pub(crate) struct Piece {
    pub(crate) head: Head,
    pub(crate) entries: EntryPage,
}

impl Piece {
    /// Returns `None` if there are no entries.
    pub(crate) fn of(commands: AppliedCommands) -> Option<Self> {
        let (entries, skipped) = commands.into_parts();
        let head = Head {
            skipped,
            ..Head::default()
        };
        (!entries.runs.is_empty()).then_some(Self { head, entries })
    }

    pub(crate) async fn get(store: &Store, folder: &Path, object: Object) -> Result<Self> {
        let path = object.path(folder);
        Self::decode(&path, &store.get(&path).await?)
    }

    /// Reads what [`Self::encode`] returns. `path` is for the error.
    pub(crate) fn decode(path: &Path, body: &Bytes) -> Result<Self> {
        let (head, stream) = postcard::take_from_bytes(body).map_err(|_| unreadable(path))?;
        let frame = stream.get(EntryPage::STREAM_BEGIN.len() + size_of::<u32>()..);
        let entries =
            frame.and_then(|frame| EntryPage::decode(body.slice_ref(frame), EntryStamp::default()));
        Ok(Self {
            head,
            entries: entries.ok_or_else(|| unreadable(path))?,
        })
    }

    pub(crate) fn encode(&self) -> Vec<Bytes> {
        vec![encode(&self.head).into(), self.entries.to_stream()]
    }

    pub(crate) fn first(&self) -> Position {
        self.entries
            .runs
            .first()
            .map_or(Position::ZERO, |run| run.first)
    }

    /// Returns the log times of the entries that have one.
    pub(crate) fn times(&self) -> impl Iterator<Item = Timestamp> {
        let times = self.entries.runs.iter().map(|run| run.batch.label().time);
        times.filter(|time| *time != Timestamp::ZERO)
    }

    /// Returns its last entry, if it follows the one at `before`. Log time never goes back.
    pub(crate) fn last_behind(&self, before: Point) -> Point {
        Point {
            position: self.entries.last().max(before.position),
            time: self.times().fold(before.time, Timestamp::max),
        }
    }

    pub(crate) fn append(&mut self, next: Self) {
        for &(start, end) in next.head.skipped.runs() {
            self.head.skipped.insert(start, end);
        }
        self.entries.runs.extend(next.entries.runs);
    }

    /// Appends the entries of a piece that follows or overlaps it, and takes over its digest.
    pub(crate) fn merge(&mut self, next: Self) {
        let mut next = next.starting_at(self.entries.last().next());
        self.head.digest = next.head.digest;
        self.head.build = next.head.build.take();
        self.append(next);
    }

    /// Removes the entries before `first`.
    pub(crate) fn starting_at(mut self, first: Position) -> Self {
        self.head.skipped.remove_below(first.0);
        self.entries = self.entries.starting_at(first);
        self
    }

    /// Removes the entries behind a moment. Returns `true` if there were any.
    pub(crate) fn end_at(&mut self, moment: Moment) -> bool {
        let last = self.entries.last();
        let runs = &mut self.entries.runs;
        let starts = runs
            .iter()
            .map(|run| Point::new(run.first, run.batch.label().time));
        runs.truncate(starts.take_while(|start| moment.includes(*start)).count());
        if let (Moment::Index(end), Some(run)) = (moment, runs.last_mut())
            && run.last() > end
        {
            run.batch = run.batch.slice(0, end.next().0 - run.first.0);
        }
        self.entries.last() < last
    }
}
