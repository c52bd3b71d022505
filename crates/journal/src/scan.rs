//! Reading the records of one segment.

use std::fmt;

use quorate_core::Mark;

use crate::disk::read_full;
use crate::error::At;
use crate::format::{
    ALIGN, Owner, PAGE, RECORD_HEADER, RecordHeader, decode_segment, record_bytes, segment_name,
};
use crate::{Disk, JournalError};

/// Content of a segment. Bytes missing at the end of the file are zero.
pub(crate) struct Image {
    pub(crate) name: String,
    pub(crate) bytes: Vec<u8>,
    /// Length of the file, which is less than that of `bytes` if it was truncated.
    pub(crate) present: u64,
    pub(crate) tag: u64,
}

impl Image {
    /// Reads a segment into `bytes`, the buffer of an earlier one or an empty vector.
    pub(crate) fn read<D: Disk>(
        file: &D::File,
        owner: &Owner,
        generation: u64,
        mut bytes: Vec<u8>,
    ) -> Result<Self, JournalError> {
        let name = segment_name(generation);
        let mut head = [0; 64];
        let count = read_full(file, 0, &mut head).at("read", &name)?;
        let length = decode_segment(&name, &head[..count], owner, generation)?;
        if bytes.is_empty() {
            // The allocator provides zeroed pages, so they need not be written.
            bytes = vec![0; length as usize];
        } else {
            bytes.resize(length as usize, 0);
        }
        let present = read_full(file, 0, &mut bytes).at("read", &name)?;
        bytes[present..].fill(0);
        Ok(Self {
            name,
            bytes,
            present: present as u64,
            tag: owner.tag(generation),
        })
    }

    /// Returns the record at `offset` if it is the one that `cursor` expects.
    pub(crate) fn record(&self, offset: u64, cursor: Cursor) -> Result<Found<'_>, Flaw> {
        let rest = self.bytes.get(offset as usize..).unwrap_or_default();
        let (header, check) = self.header(offset)?;
        if header.mark != cursor.next {
            return Err(Flaw::Mark(header.mark));
        }
        if header.link != cursor.link {
            return Err(Flaw::Link);
        }
        let payload = rest
            .get(RECORD_HEADER..RECORD_HEADER + header.length as usize)
            .ok_or(Flaw::Length)?;
        if crc32c::crc32c(payload) != header.payload {
            return Err(Flaw::Payload);
        }
        Ok(Found {
            header,
            payload,
            end: offset + record_bytes(u64::from(header.length)),
            cursor: header.after(check),
        })
    }

    /// Returns the header at `offset`, of any record.
    pub(crate) fn header(&self, offset: u64) -> Result<(RecordHeader, u32), Flaw> {
        let rest = self.bytes.get(offset as usize..).unwrap_or_default();
        let Some(head) = rest.get(..RECORD_HEADER) else {
            return Err(Flaw::Blank);
        };
        if head.iter().all(|byte| *byte == 0) {
            return Err(Flaw::Blank);
        }
        RecordHeader::decode(head, self.tag).ok_or(Flaw::Header)
    }

    /// Returns the offset from which on only zeros follow, or `offset` if that is later. Missing bytes count as written.
    pub(crate) fn written_end(&self, offset: u64) -> u64 {
        if self.present < self.bytes.len() as u64 {
            return self.bytes.len() as u64;
        }
        let rest = self.bytes.get(offset as usize..).unwrap_or_default();
        offset + written_len(rest) as u64
    }

    /// Examines the bytes from `offset` on, at which no valid record follows. Slow, because a header may begin anywhere.
    pub(crate) fn rest(&self, offset: u64) -> Rest {
        let mut rest = Rest {
            end: self.written_end(offset),
            records: 0,
            durable: Mark::ZERO,
        };
        for at in (offset..rest.end).step_by(ALIGN as usize) {
            if let Ok((header, _)) = self.header(at) {
                rest.records += 1;
                rest.durable = rest.durable.max(header.durable);
            }
        }
        rest
    }

    /// Reads the records from the start of the segment until one is missing or invalid.
    pub(crate) fn walk(&self, mut cursor: Cursor) -> Walk {
        let mut walk = Walk {
            end: PAGE,
            cursor,
            records: 0,
            durable: Mark::ZERO,
            flaw: Flaw::Blank,
        };
        loop {
            match self.record(walk.end, cursor) {
                Ok(found) => {
                    walk.end = found.end;
                    walk.records += 1;
                    walk.durable = walk.durable.max(found.header.durable);
                    cursor = found.cursor;
                    walk.cursor = cursor;
                }
                Err(flaw) => {
                    walk.flaw = flaw;
                    return walk;
                }
            }
        }
    }
}

/// Returns the length up to the last byte that is not zero.
fn written_len(mut bytes: &[u8]) -> usize {
    const ZEROS: [u8; PAGE as usize] = [0; PAGE as usize];
    while let Some((rest, page)) = bytes.split_last_chunk()
        && *page == ZEROS
    {
        bytes = rest;
    }
    bytes
        .iter()
        .rposition(|byte| *byte != 0)
        .map_or(0, |last| last + 1)
}

/// Place in the log: the next sequence number, and the checksum to which that record links.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Cursor {
    pub(crate) next: Mark,
    pub(crate) link: u32,
}

/// Valid record.
pub(crate) struct Found<'a> {
    pub(crate) header: RecordHeader,
    pub(crate) payload: &'a [u8],
    /// Offset of the next record.
    pub(crate) end: u64,
    pub(crate) cursor: Cursor,
}

/// Valid records of a segment.
pub(crate) struct Walk {
    pub(crate) end: u64,
    pub(crate) cursor: Cursor,
    pub(crate) records: u64,
    /// Last record that they prove to be durable.
    pub(crate) durable: Mark,
    /// Reason for which no further record follows.
    pub(crate) flaw: Flaw,
}

/// Bytes behind the last valid record of a segment.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Rest {
    /// Offset behind the last byte that is not zero.
    pub(crate) end: u64,
    /// Number of valid record headers.
    pub(crate) records: u64,
    /// Last record that they prove to be durable.
    pub(crate) durable: Mark,
}

/// Reason for which there is no valid record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Flaw {
    /// There are only zeros, or the segment is full.
    Blank,
    /// There is no valid header of a record of this segment.
    Header,
    /// There is a valid header of another record.
    Mark(Mark),
    /// The sequence number is right, but the record links to another one.
    Link,
    /// The payload does not fit into the segment.
    Length,
    /// The checksum of the payload is wrong.
    Payload,
}

impl fmt::Display for Flaw {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Blank => f.write_str("nothing is written here"),
            Self::Header => f.write_str("there is no valid record header"),
            Self::Mark(mark) => write!(f, "there is record {mark} instead"),
            Self::Link => f.write_str("the record does not follow the one before it"),
            Self::Length => f.write_str("the record is longer than the segment"),
            Self::Payload => f.write_str("the checksum of the payload is wrong"),
        }
    }
}
