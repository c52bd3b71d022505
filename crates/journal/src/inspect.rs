//! Read-only inspection of a journal, for operators and tests.

use std::collections::VecDeque;
use std::fmt;

use bytes::Bytes;
use quorate_core::{ClusterId, Incarnation, Life, Mark, NodeId};

use crate::disk::read_full;
use crate::error::At;
use crate::format::{
    ALIGN, Owner, PAGE, RECORD_HEADER, record_bytes, segment_generation, segment_name,
};
use crate::head::HeadFile;
use crate::scan::{Cursor, Image};
use crate::watermark::{WATERMARK, WatermarkFile};
use crate::{Disk, JournalError};

/// Properties of a journal, and an iterator over the content of its segments.
pub struct Inspection<D: Disk> {
    /// Cluster of the owner.
    pub cluster: ClusterId,
    /// Id of the owner.
    pub member: NodeId,
    /// Disk id of the directory.
    pub incarnation: Incarnation,
    /// Start number of the last run.
    pub life: Life,
    /// First record of the log.
    pub first: Mark,
    /// Last record that is known to be durable.
    pub watermark: Mark,
    no_watermark: Option<JournalError>,
    disk: D,
    owner: Owner,
    cursor: Cursor,
    generations: VecDeque<u64>,
    rows: VecDeque<Row>,
}

/// Part of a segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Row {
    /// File name, relative to the journal's directory.
    pub file: String,
    /// Offset of the part, in bytes.
    pub offset: u64,
    /// Size of the part, in bytes.
    pub bytes: u64,
    /// Content of the part.
    pub what: SegmentItem,
}

/// Content of a part of a segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SegmentItem {
    /// Valid record.
    Record {
        /// Sequence number of the record.
        mark: Mark,
        /// Size of the payload, in bytes. It starts 48 bytes after the start of the record.
        payload: u64,
        /// Last durable record at the time of its writing.
        durable: Mark,
    },
    /// Bytes that are not the expected record. The next start removes them or fails.
    Damaged {
        /// Sequence number of the expected record.
        expected: Mark,
        /// Kind of damage.
        why: String,
    },
    /// Space that was never written, or the place of records that a [compaction](crate::Journal::compact) has removed.
    Blank,
}

impl fmt::Display for Row {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            file,
            offset,
            bytes,
            what,
        } = self;
        write!(f, "{file} {offset:>10} {bytes:>10}  ")?;
        match what {
            SegmentItem::Record {
                mark,
                payload,
                durable,
            } => {
                write!(f, "record {mark}, payload {payload}, durable {durable}")
            }
            SegmentItem::Damaged { expected, why } => {
                write!(f, "DAMAGED, expected {expected}: {why}")
            }
            SegmentItem::Blank => f.write_str("blank"),
        }
    }
}

/// Inspects the journal in `disk` without changing it. Another process may be using it.
///
/// # Errors
/// [`JournalError`] if the head or the watermark cannot be read. Damaged segments are reported in the rows.
pub fn inspect<D: Disk>(disk: D) -> Result<Inspection<D>, JournalError> {
    let mut inspection = inspect_remains(disk)?;
    inspection.no_watermark.take().map_or(Ok(inspection), Err)
}

/// Inspects a journal as [`inspect`] does, also if its watermark cannot be read. A last row then reports that damage.
///
/// # Errors
/// [`JournalError`] if the head cannot be read.
pub fn inspect_remains<D: Disk>(disk: D) -> Result<Inspection<D>, JournalError> {
    let head = HeadFile::open(&disk)?.head;
    let owner = head.owner;
    let names = disk.list().at("list", "the directory")?;
    let generations = names.iter().filter_map(|name| segment_generation(name));
    let generations = generations.filter(|number| *number >= head.first_generation.max(1));
    let watermark = match head.first_generation {
        0 => Ok(Mark::ZERO),
        _ => WatermarkFile::open(&disk, &owner).map(|file| file.durable),
    };
    Ok(Inspection {
        cluster: owner.cluster,
        member: owner.member,
        incarnation: owner.incarnation,
        life: head.life,
        first: head.first_mark,
        watermark: *watermark.as_ref().unwrap_or(&Mark::ZERO),
        no_watermark: watermark.err(),
        generations: generations.collect(),
        disk,
        owner,
        cursor: Cursor {
            next: head.first_mark,
            link: head.first_link,
        },
        rows: VecDeque::new(),
    })
}

/// Reads the payload of a record that [`inspect`] has found.
///
/// # Errors
/// [`JournalError`] if the file cannot be read.
pub fn read_payload<D: Disk>(disk: &D, row: &Row) -> Result<Bytes, JournalError> {
    let SegmentItem::Record { payload, .. } = row.what else {
        return Ok(Bytes::new());
    };
    let file = disk.open(&row.file).at("open", &row.file)?;
    let mut bytes = vec![0; payload as usize];
    read_full(&file, row.offset + RECORD_HEADER as u64, &mut bytes).at("read", &row.file)?;
    Ok(bytes.into())
}

impl<D: Disk> Iterator for Inspection<D> {
    type Item = Row;

    fn next(&mut self) -> Option<Row> {
        while self.rows.is_empty() {
            let Some(generation) = self.generations.pop_front() else {
                let error = self.no_watermark.take()?;
                return Some(self.unreadable(WATERMARK.to_owned(), &error));
            };
            let name = segment_name(generation);
            let file = self.disk.open(&name).at("open", &name);
            match file.and_then(|file| Image::read::<D>(&file, &self.owner, generation, Vec::new()))
            {
                Ok(image) => self.look(&image),
                Err(error) => return Some(self.unreadable(name, &error)),
            }
        }
        self.rows.pop_front()
    }
}

impl<D: Disk> Inspection<D> {
    /// Describes the first damage, given all `rows` of this inspection. An incomplete end counts as damage.
    pub fn first_damage(&self, rows: &[Row]) -> Option<String> {
        let (mut next, durable) = (self.first, self.watermark);
        for row in rows {
            match row.what {
                SegmentItem::Record { mark, .. } => next = mark.next(),
                SegmentItem::Damaged { .. } => return Some(row.to_string()),
                SegmentItem::Blank => {}
            }
        }
        // A segment that is missing or all zeros looks like the end of the journal.
        (next <= durable).then(|| format!("records {next} to {durable} are missing"))
    }

    fn unreadable(&self, file: String, error: &JournalError) -> Row {
        Row {
            file,
            offset: 0,
            bytes: 0,
            what: self.damaged(error.to_string()),
        }
    }

    fn damaged(&self, why: String) -> SegmentItem {
        SegmentItem::Damaged {
            expected: self.cursor.next,
            why,
        }
    }

    /// Describes a segment. After damage, it continues with the next valid header.
    fn look(&mut self, image: &Image) {
        let written = image.written_end(PAGE);
        let mut offset = PAGE;
        loop {
            let (end, what) = match image.record(offset, self.cursor) {
                Ok(found) if found.header.is_gap() => {
                    self.cursor = found.cursor;
                    (found.end, SegmentItem::Blank)
                }
                Ok(found) => {
                    self.cursor = found.cursor;
                    let record = SegmentItem::Record {
                        mark: found.header.mark,
                        payload: u64::from(found.header.length),
                        durable: found.header.durable,
                    };
                    (found.end, record)
                }
                Err(_) if offset >= written => break,
                Err(flaw) => (
                    self.resume(image, offset, written),
                    self.damaged(flaw.to_string()),
                ),
            };
            self.push(image, offset, end, what);
            offset = end;
        }
        let end = image.bytes.len() as u64;
        if offset < end {
            self.push(image, offset, end, SegmentItem::Blank);
        }
    }

    /// Returns the offset of the next valid header after `offset`, or `written`, and continues the log there.
    fn resume(&mut self, image: &Image, offset: u64, written: u64) -> u64 {
        if let Ok((header, check)) = image.header(offset) {
            // The header is valid, so the payload or the place is wrong.
            self.cursor = header.after(check);
            return (offset + record_bytes(u64::from(header.length))).min(image.bytes.len() as u64);
        }
        let next = (offset + ALIGN..written)
            .step_by(ALIGN as usize)
            .find_map(|at| Some((at, image.header(at).ok()?.0)));
        let Some((at, header)) = next else {
            return written;
        };
        self.cursor.next = header.mark;
        self.cursor.link = header.link;
        at
    }

    fn push(&mut self, image: &Image, offset: u64, end: u64, what: SegmentItem) {
        self.rows.push_back(Row {
            file: image.name.clone(),
            offset,
            bytes: end - offset,
            what,
        });
    }
}
