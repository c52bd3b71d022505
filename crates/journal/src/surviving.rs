//! Records that are left of a damaged journal.

use std::ops::Range;

use bytes::Bytes;
use quorate_core::Mark;

use crate::error::At;
use crate::format::{ALIGN, PAGE, RECORD_HEADER, RecordHeader, record_bytes, segment_generation};
use crate::head::{HEAD, HeadFile};
use crate::repair::ASIDE;
use crate::scan::Image;
use crate::watermark::{WATERMARK, WatermarkFile};
use crate::{Disk, JournalError};

/// Returns the undamaged records of the journal that the last [`repair`](crate::repair) has set aside, in order. Marks are missing
/// where it was damaged.
///
/// They show what the member had confirmed only if [`RunRecord::has_surviving_records`](crate::RunRecord::has_surviving_records)
/// returns `true`. `None` if the last durable record is damaged, or it is unknown which one that was.
///
/// # Errors
/// [`JournalError`] if a file cannot be read.
pub fn surviving_records<D: Disk>(disk: &D) -> Result<Option<Vec<(Mark, Bytes)>>, JournalError> {
    let names = disk.list().at("list", "the directory")?;
    let aside = |name: &str| format!("{name}{ASIDE}");
    if [HEAD, WATERMARK]
        .iter()
        .any(|name| !names.contains(&aside(name)))
    {
        return Ok(None);
    }
    let Some(head) = unless_damaged(HeadFile::open_as(disk, &aside(HEAD)))? else {
        return Ok(None);
    };
    let owner = head.head.owner;
    let watermark = WatermarkFile::open_as(disk, &aside(WATERMARK), &owner);
    let Some(watermark) = unless_damaged(watermark)? else {
        return Ok(None);
    };
    let mut durable = watermark.durable;
    let mut records: Vec<Survivor> = Vec::new();
    // The watermark is not synced, so it may miss a whole segment. Only later records show that
    // a lost segment was not the last one.
    let (mut expected, mut is_end_lost) = (head.head.first_generation, false);
    for name in &names {
        let generation = name.strip_suffix(ASIDE).and_then(segment_generation);
        let Some(generation) = generation.filter(|found| *found >= head.head.first_generation)
        else {
            continue;
        };
        is_end_lost |= generation != std::mem::replace(&mut expected, generation + 1);
        let file = disk.open(name).at("open", name)?;
        let image = Image::read::<D>(&file, &owner, generation, Vec::new());
        // Without its header, nothing in a segment can be told from old data.
        let Some(image) = unless_damaged(image)? else {
            is_end_lost = true;
            continue;
        };
        let last = records.last().map_or(Mark::ZERO, |last| last.header.mark);
        let found = undamaged(image, last);
        is_end_lost &= found.is_empty();
        records.extend(found);
    }
    for record in &records {
        durable = durable.max(record.header.durable);
    }
    // Records behind the last durable one may be incomplete. They were never confirmed.
    let ends = |pair: &[Survivor]| pair[0].header.mark >= durable && !pair[1].follows(&pair[0]);
    if let Some(end) = records.windows(2).position(ends) {
        records.truncate(end + 1);
    }
    // Old data has come back in the place of a record.
    let is_other =
        |pair: &[Survivor]| pair[1].follows(&pair[0]) && pair[1].header.link != pair[0].check;
    let last = records.last().map_or(Mark::ZERO, |last| last.header.mark);
    if is_end_lost || last < durable || records.windows(2).any(is_other) {
        return Ok(None);
    }
    let records = records.into_iter();
    Ok(Some(
        records.map(|one| (one.header.mark, one.payload)).collect(),
    ))
}

/// Valid record, although others around it may be damaged.
pub(crate) struct Survivor {
    pub(crate) header: RecordHeader,
    /// Checksum of the header, to which the next record links.
    check: u32,
    pub(crate) payload: Bytes,
}

impl Survivor {
    fn follows(&self, before: &Self) -> bool {
        self.header.mark == before.header.mark.next()
    }
}

/// Returns all valid records of a segment whose marks are above `last`.
pub(crate) fn undamaged(image: Image, mut last: Mark) -> Vec<Survivor> {
    let mut found: Vec<(RecordHeader, u32, Range<usize>)> = Vec::new();
    let end = image.written_end(PAGE);
    let mut at = PAGE;
    while at < end {
        let valid = image.header(at).ok().and_then(|(header, check)| {
            let start = at as usize + RECORD_HEADER;
            let range = start..start + header.length as usize;
            let payload = image.bytes.get(range.clone())?;
            let valid = header.mark > last && crc32c::crc32c(payload) == header.payload;
            valid.then_some((header, check, range))
        });
        let Some((header, ..)) = valid else {
            at += ALIGN;
            continue;
        };
        last = header.mark;
        at += record_bytes(u64::from(header.length));
        found.extend(valid);
    }
    let bytes = Bytes::from(image.bytes);
    let found = found.into_iter().map(|(header, check, range)| Survivor {
        header,
        check,
        payload: bytes.slice(range),
    });
    found.collect()
}

pub(crate) fn unless_damaged<T>(read: Result<T, JournalError>) -> Result<Option<T>, JournalError> {
    match read {
        Ok(read) => Ok(Some(read)),
        Err(JournalError::Corrupt { .. }) => Ok(None),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::{ClusterId, Incarnation, NodeId};

    use super::*;
    use crate::{Identity, Journal, JournalConfig, JournalRecord, Keep, MemDisk, repair};

    const SEGMENT: u64 = 64 << 10;
    const PAYLOAD: usize = 5000;

    fn identity(fresh: u64) -> Identity {
        Identity {
            cluster: ClusterId(1),
            member: NodeId(2),
            fresh: Some(Incarnation(fresh)),
            unix_micros: 1,
        }
    }

    fn config() -> JournalConfig {
        JournalConfig {
            segment_bytes: SEGMENT,
            record_bytes_max: 8 << 10,
            reserve_bytes: 8 << 10,
            ..JournalConfig::default()
        }
    }

    /// A journal of several segments with 60 records, all durable.
    fn journal() -> MemDisk {
        let disk = MemDisk::new();
        let (mut journal, _) = Journal::open(disk.clone(), identity(7), config()).expect("new");
        for mark in 1..=60 {
            let record = JournalRecord {
                mark: Mark(mark),
                head: vec![mark as u8; PAYLOAD].into(),
                bodies: smallvec::SmallVec::default(),
            };
            while journal.append(&record).is_err() {
                journal.sync().expect("the disk works");
                journal.make_room().expect("there is room");
            }
            journal.sync().expect("the disk works");
        }
        disk
    }

    /// Repairs a damaged journal and returns the marks of the records that are left.
    fn marks(disk: &MemDisk) -> Option<Vec<u64>> {
        repair(disk, identity(8), config(), Keep::Undamaged).expect("works");
        let records = surviving_records(disk).expect("readable")?;
        for (mark, payload) in &records {
            assert_eq!(payload[..], [mark.0 as u8; PAYLOAD]);
        }
        Some(records.into_iter().map(|(mark, _)| mark.0).collect())
    }

    #[test]
    fn only_damaged_records_are_missing() {
        let disk = journal();
        let segments = disk.list().expect("works");
        let segments: Vec<_> = segments
            .iter()
            .filter(|name| name.ends_with("segment"))
            .collect();
        assert!(segments.len() > 3, "{segments:?}");
        // One bit in the third record, and one in the header of the sixth.
        disk.flip(segments[0], (PAGE + 2 * 5048 + 100) * 8);
        disk.flip(segments[0], (PAGE + 5 * 5048 + 9) * 8);
        let left = marks(&disk).expect("the last record is there");
        let expected: Vec<u64> = (1..=60).filter(|mark| ![3, 6].contains(mark)).collect();
        assert_eq!(left, expected);
    }

    #[test]
    fn a_lost_segment_is_a_gap() {
        let disk = journal();
        disk.remove("0000000000000002.segment").expect("there");
        let left = marks(&disk).expect("the last record is there");
        assert_eq!((left[0], left.last()), (1, Some(&60)));
        let gaps = left.windows(2).filter(|pair| pair[1] != pair[0] + 1);
        assert_eq!(gaps.count(), 1);
    }

    /// A member once took back the votes of earlier segments, and forgot those of the last one.
    #[test]
    fn nothing_is_known_if_the_last_segment_is_lost_and_the_watermark_is_old() {
        for is_removed in [false, true] {
            let disk = journal();
            let rows = crate::inspect(disk.clone()).expect("readable");
            let is_record =
                |row: &crate::Row| matches!(row.what, crate::SegmentItem::Record { .. });
            let last = rows.filter(is_record).last().expect("there are records");
            let (mut journal, _) =
                Journal::open(disk.clone(), identity(7), config()).expect("whole");
            journal
                .make_room()
                .expect("there is room for a spare segment");
            drop(journal);
            let owner = HeadFile::open(&disk).expect("whole").head.owner;
            disk.remove(WATERMARK).expect("there");
            WatermarkFile::create(&disk, &owner).expect("works");
            if is_removed {
                disk.remove(&last.file).expect("there");
            } else {
                disk.flip(&last.file, 20 * 8);
            }
            assert_eq!(marks(&disk), None, "removed: {is_removed}");
        }
    }

    #[test]
    fn nothing_is_known_if_the_last_durable_record_is_damaged() {
        let disk = journal();
        let rows = crate::inspect(disk.clone()).expect("readable");
        let is_record = |row: &crate::Row| matches!(row.what, crate::SegmentItem::Record { .. });
        let last = rows.filter(is_record).last().expect("there are records");
        disk.flip(&last.file, (last.offset + 60) * 8);
        assert_eq!(marks(&disk), None);
    }
}
