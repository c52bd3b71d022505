//! Iterator over the recovered records. It holds one segment in memory at a time.

use std::collections::VecDeque;

use bytes::Bytes;
use quorate_core::Mark;

use crate::error::At;
use crate::format::{Owner, PAGE, segment_name};
use crate::scan::{Cursor, Image};
use crate::survey::Segment;
use crate::{Disk, JournalError};

/// Iterator over the recovered records in order. It checks every record again.
#[derive(Clone)]
pub struct Records<D: Disk> {
    disk: D,
    owner: Owner,
    segments: VecDeque<Segment>,
    current: Option<Current>,
}

/// Position of a record in the files of a journal, for [`Rereading::read_at`](crate::Rereading::read_at).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordLocation {
    pub(crate) generation: u64,
    pub(crate) offset: u32,
    /// Size of the payload, in bytes.
    pub(crate) length: u32,
}

type Located = (Mark, RecordLocation, Bytes);

#[derive(Clone)]
struct Current {
    generation: u64,
    image: std::sync::Arc<Image>,
    offset: u64,
    end: u64,
    cursor: Cursor,
}

impl<D: Disk> Records<D> {
    pub(crate) fn new(disk: D, owner: Owner, segments: Vec<Segment>) -> Self {
        let filled = segments.into_iter().filter(|segment| segment.end > PAGE);
        Self {
            disk,
            owner,
            segments: filled.collect(),
            current: None,
        }
    }

    /// Returns the same records, each with its location.
    pub fn located(mut self) -> impl Iterator<Item = Result<Located, JournalError>> {
        std::iter::from_fn(move || self.next_located())
    }

    fn next_located(&mut self) -> Option<Result<Located, JournalError>> {
        while self.current.is_some() || !self.segments.is_empty() {
            match self.advance() {
                Ok(None) => {}
                Ok(Some(record)) => return Some(Ok(record)),
                Err(error) => {
                    self.segments.clear();
                    self.current = None;
                    return Some(Err(error));
                }
            }
        }
        None
    }

    /// Reads the next record. Returns `None` for a gap, and at the end.
    fn advance(&mut self) -> Result<Option<Located>, JournalError> {
        if self
            .current
            .as_ref()
            .is_none_or(|current| current.offset >= current.end)
        {
            let last = self.current.take();
            let Some(segment) = self.segments.pop_front() else {
                return Ok(None);
            };
            let name = segment_name(segment.generation);
            let file = self.disk.open(&name).at("open", &name)?;
            // Reuses the buffer, unless a clone of this iterator still reads it.
            let last = last.and_then(|current| std::sync::Arc::into_inner(current.image));
            let buffer = last.map_or_default(|image| image.bytes);
            let image = Image::read::<D>(&file, &self.owner, segment.generation, buffer)?;
            self.current = Some(Current {
                generation: segment.generation,
                image: image.into(),
                offset: PAGE,
                end: segment.end,
                cursor: segment.before,
            });
        }
        let current = self.current.as_mut().expect("a segment was just read");
        let Current {
            generation,
            image,
            offset,
            cursor,
            ..
        } = current;
        let found = image.record(*offset, *cursor).map_err(|flaw| {
            let why = format!("{flaw}, although it was valid when the journal was opened");
            JournalError::corrupt(&image.name, *offset, Some(cursor.next), why)
        })?;
        let location = RecordLocation {
            generation: *generation,
            // A segment has at most 1 GiB.
            offset: *offset as u32,
            length: found.header.length,
        };
        let record = (
            found.header.mark,
            location,
            Bytes::copy_from_slice(found.payload),
        );
        *offset = found.end;
        *cursor = found.cursor;
        Ok((!found.header.is_gap()).then_some(record))
    }
}

impl<D: Disk> Iterator for Records<D> {
    type Item = Result<(Mark, Bytes), JournalError>;

    fn next(&mut self) -> Option<Self::Item> {
        Some(
            self.next_located()?
                .map(|(mark, _, payload)| (mark, payload)),
        )
    }
}
