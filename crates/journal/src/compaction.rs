//! Freeing space on a full disk, for a journal whose records are not given up in order.
//!
//! A journal that logs share usually copies needed records to its end. A full disk may have no room there, and records
//! that wait for room come first. So a segment is replaced by a file that has only its needed records, and a gap for
//! each run of the others. Sequence numbers stay, and either file is valid after a crash.

use std::io::{self, ErrorKind, IoSlice};

use quorate_core::Mark;

use crate::error::{At, is_exhausted};
use crate::format::{
    COMPACTED, PAGE, RECORD_HEADER, encode_gap, encode_segment, record_bytes, segment_name,
};
use crate::scan::{Cursor, Image};
use crate::segments::Closed;
use crate::{Disk, DiskFile, Journal, JournalError};

/// Name of a compacted segment that is not finished.
pub(crate) const COMPACTED_TEMP: &str = "compacted.tmp";
/// File that holds space for a compacted segment. Its content is never read.
const RESERVE: &str = "reserve";

/// State of the file [`RESERVE`].
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reserve {
    Unwanted,
    /// It is missing, or an earlier run has made it.
    Wanted,
    Held,
}

/// Records that a [compaction](Journal::compact) has to keep.
#[derive(Clone, Debug)]
pub struct NeededRecords {
    records: Vec<(Mark, u64)>,
    upto: Mark,
}

impl NeededRecords {
    /// Takes the sequence number and the payload bytes of each needed record up to `upto`, in any order. All later
    /// records are needed, too.
    pub fn new(mut records: Vec<(Mark, u64)>, upto: Mark) -> Self {
        records.sort_unstable();
        Self { records, upto }
    }

    /// Returns those from `first` to the one before `end`, or `None` if they are not all known.
    fn between(&self, first: Mark, end: Mark) -> Option<&[(Mark, u64)]> {
        let index = |mark| self.records.partition_point(|(one, _)| *one < mark);
        (end <= self.upto.next()).then(|| &self.records[index(first)..index(end)])
    }
}

/// Returns an upper bound of the size of a compacted segment with these records, in bytes.
fn compacted_bytes(records: &[(Mark, u64)]) -> u64 {
    let runs = records.chunk_by(|one, next| one.0.next() == next.0).count() as u64;
    let bytes: u64 = records.iter().map(|(_, bytes)| record_bytes(*bytes)).sum();
    (PAGE + bytes + (runs + 1) * RECORD_HEADER as u64).next_multiple_of(PAGE)
}

impl<D: Disk> Journal<D> {
    /// Sets three quarters of a segment aside for [`compact`](Self::compact), whenever a spare segment is finished
    /// behind a full one and the disk has room for that.
    pub const fn reserve_for_compaction(&mut self) {
        self.reserve = Reserve::Wanted;
    }

    /// Takes one step to free space if the disk is full. Returns `true` if there was one.
    ///
    /// It rewrites a full segment that gets at least a quarter smaller by that. If there is none and half of the
    /// current segment is not needed, it begins a small spare segment, so that the current one can be given up.
    ///
    /// # Errors
    /// A fatal [`JournalError`]. A full disk is no error, and a damaged segment is left alone.
    pub fn compact(&mut self, needed: &NeededRecords) -> Result<bool, JournalError> {
        self.alive()?;
        if self.spare_bytes().is_some() {
            return Ok(false);
        }
        let compacted = self.compact_any(needed);
        Ok(self.note(compacted)? || self.begin_small_spare(needed)?)
    }

    pub(crate) fn hold_reserve(&mut self) -> Result<(), JournalError> {
        let has_closed = (self.store.as_ref()).is_some_and(|it| !it.segments.closed.is_empty());
        if self.reserve != Reserve::Wanted || !has_closed {
            return Ok(());
        }
        let bytes = self.config.segment_bytes / 4 * 3;
        if self.disk.check_headroom(bytes).is_err() {
            return Ok(());
        }
        match self.disk.create(RESERVE, bytes) {
            // The file may hold a part of the space.
            Err(error) if is_exhausted(&error) => return self.discard(RESERVE).map(drop),
            created => created.at("create", RESERVE)?,
        };
        self.reserve = Reserve::Held;
        Ok(())
    }

    /// Frees the space of the reserve. Returns `false` if there was none.
    fn release_reserve(&mut self) -> Result<bool, JournalError> {
        if self.reserve == Reserve::Held {
            self.reserve = Reserve::Wanted;
        }
        let was_there = self.discard(RESERVE)?;
        if was_there {
            // Some file systems reuse the space only once the removal is durable.
            self.disk.sync_dir().at("sync directory of", RESERVE)?;
        }
        Ok(was_there)
    }

    /// Removes a file. Returns `false` if there was none.
    fn discard(&self, name: &str) -> Result<bool, JournalError> {
        match self.disk.remove(name) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
            removed => removed.at("remove", name).map(|()| true),
        }
    }

    fn compact_any(&mut self, needed: &NeededRecords) -> Result<bool, JournalError> {
        let closed = self.store.iter().flat_map(|store| &store.segments.closed);
        let (mut first, mut candidates) = (Mark::ZERO, Vec::new());
        for (index, segment) in closed.enumerate() {
            let end = segment.after.next;
            // A start goes on writing in the last segment that has a record.
            if let Some(records) = needed.between(std::mem::replace(&mut first, end), end)
                && end <= self.synced
                && compacted_bytes(records) <= segment.capacity / 4 * 3
            {
                candidates.push((index, *segment, records));
            }
        }
        // The smallest result is the likeliest to fit, and makes room for the others.
        candidates.sort_by_cached_key(|(.., records)| compacted_bytes(records));
        for (index, segment, records) in candidates {
            let Some(content) = self.read_compacted(segment, records) else {
                continue;
            };
            let mut is_done = self.replace_segment(segment, &content)?;
            if !is_done && self.release_reserve()? {
                is_done = self.replace_segment(segment, &content)?;
                self.hold_reserve()?;
            }
            if let Some(store) = self.store.as_mut().filter(|_| is_done) {
                store.segments.closed[index].capacity = content.len() as u64;
            }
            return Ok(is_done);
        }
        Ok(false)
    }

    /// Returns the content of `segment` with only these records. `None` if it is damaged or cannot be read.
    fn read_compacted(&self, segment: Closed, records: &[(Mark, u64)]) -> Option<Vec<u8>> {
        let (owner, generation) = (self.head.head.owner, segment.generation);
        let file = self.disk.open(&segment_name(generation)).ok()?;
        let image = Image::read::<D>(&file, &owner, generation, Vec::new()).ok()?;
        let (first, _) = image.header(PAGE).ok()?;
        let mut cursor = Cursor {
            next: first.mark,
            link: first.link,
        };
        let bytes = compacted_bytes(records);
        let mut content = encode_segment(COMPACTED, &owner, generation, bytes);
        content.reserve_exact(bytes as usize);
        content.resize(PAGE as usize, 0);
        let (mut offset, mut written, mut wanted) = (PAGE, cursor, records.iter().peekable());
        while cursor != segment.after {
            let found = image.record(offset, cursor).ok()?;
            let is_next = |(mark, _): &&(Mark, u64)| *mark == cursor.next;
            if !found.header.is_gap() && wanted.next_if(is_next).is_some() {
                if written != cursor {
                    content.extend(encode_gap(image.tag, written, cursor));
                }
                content.extend(image.bytes.get(offset as usize..found.end as usize)?);
                written = found.cursor;
            }
            (offset, cursor) = (found.end, found.cursor);
        }
        if written != cursor {
            content.extend(encode_gap(image.tag, written, cursor));
        }
        let is_complete = wanted.peek().is_none() && content.len() as u64 <= bytes;
        content.resize(bytes as usize, 0);
        is_complete.then_some(content)
    }

    /// Replaces the file of `segment` durably. Returns `false` if the disk has no room for that.
    fn replace_segment(&self, segment: Closed, content: &[u8]) -> Result<bool, JournalError> {
        let name = segment_name(segment.generation);
        let replace = || -> io::Result<()> {
            let file = self.disk.create(COMPACTED_TEMP, content.len() as u64)?;
            file.write_at(0, &[IoSlice::new(content)])?;
            file.sync()?;
            self.disk.rename(COMPACTED_TEMP, &name)
        };
        match replace() {
            Err(error) if is_exhausted(&error) => {
                return self.discard(COMPACTED_TEMP).map(|_| false);
            }
            replaced => replaced.at("compact", &name)?,
        }
        self.disk.sync_dir().at("sync directory of", &name)?;
        Ok(true)
    }

    fn begin_small_spare(&mut self, needed: &NeededRecords) -> Result<bool, JournalError> {
        let Some(store) = self.store.as_mut().filter(|_| !self.blocked) else {
            return Ok(false);
        };
        let segments = &mut store.segments;
        let first = segments.closed.back().map(|last| last.after.next);
        let Some(records) = needed.between(first.unwrap_or_default(), self.cursor.next) else {
            return Ok(false);
        };
        let (used, capacity) = (segments.tail.offset, segments.tail.capacity);
        if used < compacted_bytes(records) + capacity / 2 {
            return Ok(false);
        }
        segments.reduced = Some((capacity / 4).next_multiple_of(PAGE) + PAGE);
        let released = self.release_reserve();
        self.note(released)?;
        self.make_room()?;
        Ok(self.spare_bytes().is_some())
    }
}
