//! Reading the log at the start, and judging its end.
//!
//! The log ends before the first record that is missing or damaged. If that record was never acknowledged, what follows
//! is an incomplete write and can be removed. If it was durable, it was lost, and the journal must not be opened.
//!
//! Two sources tell how far the log was durable: the watermark, and the records themselves. Each record holds the last
//! durable one at the time of its writing. Records behind the damage count as well. A segment is started only after the
//! one before was synced, so every record in it proves that.

use quorate_core::Mark;

use crate::error::At;
use crate::format::{Owner, PAGE, segment_generation, segment_name};
use crate::head::Head;
use crate::scan::{Cursor, Flaw, Image, Rest};
use crate::{Disk, DiskFile, JournalError};

/// Part of a file that was removed at the start. It held records that were never acknowledged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DiscardedTail {
    /// File name, relative to the journal's directory.
    pub file: String,
    /// Offset of the part, in bytes.
    pub offset: u64,
    /// Size of the part, in bytes.
    pub bytes: u64,
    /// Number of valid record headers in it.
    pub records: u64,
}

/// Segment of the log.
#[derive(Clone, Debug)]
pub(crate) struct Segment {
    pub(crate) generation: u64,
    pub(crate) capacity: u64,
    /// Places in the log before the first record of this segment, and after the last.
    pub(crate) before: Cursor,
    pub(crate) after: Cursor,
    /// Offset behind the last record.
    pub(crate) end: u64,
    rest: Rest,
    flaw: Flaw,
}

impl Segment {
    /// Returns the end of the bytes to be removed, if there are any.
    pub(crate) fn cut_end(&self) -> Option<u64> {
        (self.rest.end > self.end).then_some(self.rest.end)
    }
}

/// All segments in order, and the index of the last one with records.
pub(crate) struct Survey {
    pub(crate) segments: Vec<Segment>,
    pub(crate) tail: usize,
    durable: Mark,
}

impl Survey {
    /// Reads every segment from the medium, not from the page cache.
    pub(crate) fn take<D: Disk>(
        disk: &D,
        head: &Head,
        watermark: Mark,
        names: &[String],
    ) -> Result<Self, JournalError> {
        let mut cursor = Cursor {
            next: head.first_mark,
            link: head.first_link,
        };
        let mut this = Self {
            segments: Vec::new(),
            tail: 0,
            durable: watermark,
        };
        let mut buffer = Vec::new();
        for generation in generations(head.first_generation, names)? {
            let image = read_past_cache(disk, &head.owner, generation, buffer)?;
            let walk = image.walk(cursor);
            if walk.records > 0 {
                this.tail = this.segments.len();
            }
            this.durable = this.durable.max(walk.durable);
            this.segments.push(Segment {
                generation,
                capacity: image.bytes.len() as u64,
                before: cursor,
                after: walk.cursor,
                end: walk.end,
                rest: image.rest(walk.end),
                flaw: walk.flaw,
            });
            cursor = walk.cursor;
            buffer = image.bytes;
        }
        this.judge()?;
        Ok(this)
    }

    /// Returns the parts to be removed: everything behind the last record.
    pub(crate) fn cuts(&self) -> Vec<DiscardedTail> {
        let behind = self.segments[self.tail..].iter();
        behind
            .filter_map(|segment| {
                Some(DiscardedTail {
                    file: segment_name(segment.generation),
                    offset: segment.end,
                    bytes: segment.cut_end()? - segment.end,
                    records: segment.rest.records,
                })
            })
            .collect()
    }

    /// Fails if a durable record is missing.
    fn judge(&self) -> Result<(), JournalError> {
        let behind = &self.segments[self.tail..];
        let attested = behind.iter().map(|segment| segment.rest.durable);
        let durable = attested.fold(self.durable, Mark::max);
        let next = behind[0].after.next;
        if next > durable {
            return Ok(());
        }
        // If the segment ends cleanly, the missing record was at the start of the next one.
        let at = match behind {
            [tail, lost, ..] if tail.rest.end == tail.end && lost.rest.end > PAGE => lost,
            _ => &behind[0],
        };
        let why = format!("{}, but all records up to {durable} were durable", at.flaw);
        let name = segment_name(at.generation);
        Err(JournalError::corrupt(&name, at.end, Some(next), why))
    }
}

/// Returns the generations from `first` on. Fails if there is a gap.
fn generations(first: u64, names: &[String]) -> Result<Vec<u64>, JournalError> {
    let live: Vec<u64> = names
        .iter()
        .filter_map(|name| segment_generation(name))
        .filter(|generation| *generation >= first)
        .collect();
    for (expected, found) in (first..).zip(live.iter().copied().chain([u64::MAX])) {
        if expected != found && (expected == first || found != u64::MAX) {
            let name = segment_name(expected);
            return Err(JournalError::corrupt(
                &name,
                0,
                None,
                "the segment is missing",
            ));
        }
    }
    Ok(live)
}

/// Reads a segment from the medium.
///
/// If a sync failed before the restart, the page cache may hold data that never reached it (Rebello et al., Can
/// applications recover from fsync failures?, ATC 2020).
fn read_past_cache<D: Disk>(
    disk: &D,
    owner: &Owner,
    generation: u64,
    buffer: Vec<u8>,
) -> Result<Image, JournalError> {
    let name = segment_name(generation);
    let file = disk.open(&name).at("open", &name)?;
    file.sync().at("sync", &name)?;
    file.forget_cached().at("forget the cache of", &name)?;
    Image::read::<D>(&file, owner, generation, buffer)
}
