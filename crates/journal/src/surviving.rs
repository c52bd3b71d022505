//! Records that are left of a damaged journal.

use std::ops::Range;

use bytes::Bytes;
use quorate_core::{Incarnation, Mark};

use crate::error::At;
use crate::format::{
    ALIGN, Owner, PAGE, RECORD_HEADER, RecordHeader, record_bytes, segment_generation, segment_name,
};
use crate::head::{HEAD, HeadFile};
use crate::scan::{Cursor, Image};
use crate::watermark::{WATERMARK, WatermarkFile};
use crate::{Disk, JournalError, SetAside};

/// Returns the undamaged records of the journal that the last [`repair`](crate::repair) has set aside, in order. Marks are missing
/// where it was damaged.
///
/// They show what the member had confirmed only if [`RunRecord::has_surviving_records`](crate::RunRecord::has_surviving_records)
/// returns `true`. `None` if the last durable record is damaged, or it is unknown which one that was.
///
/// # Errors
/// [`JournalError`] if a file cannot be read.
pub fn surviving_records<D: Disk>(disk: &D) -> Result<Option<Vec<(Mark, Bytes)>>, JournalError> {
    let aside = SetAside::open(disk.clone()).at("list", "the directory")?;
    let journal = aside.map(DamagedJournal::open).transpose()?.flatten();
    journal.map(|it| it.records().collect()).transpose()
}

/// Journal that lacks records, but whose last durable record is intact. Reading it changes nothing, and holds one
/// segment in memory at a time.
#[derive(Debug)]
pub struct DamagedJournal<D> {
    disk: D,
    owner: Owner,
    generations: Vec<u64>,
    last_missing: Mark,
    last: Mark,
}

impl<D: Disk> DamagedJournal<D> {
    /// Finds the damage. Returns `None` if the last durable record is damaged, or it is unknown which one that was.
    ///
    /// # Errors
    /// [`JournalError`] if a file cannot be read.
    pub fn open(disk: D) -> Result<Option<Self>, JournalError> {
        let names = disk.list().at("list", "the directory")?;
        let has = |wanted| names.iter().any(|name| name == wanted);
        if !has(HEAD) || !has(WATERMARK) {
            return Ok(None);
        }
        let Some(HeadFile { head, .. }) = unless_damaged(HeadFile::open(&disk))? else {
            return Ok(None);
        };
        let Some(watermark) = unless_damaged(WatermarkFile::open(&disk, &head.owner))? else {
            return Ok(None);
        };
        let generations = names.iter().filter_map(|name| segment_generation(name));
        let generations = generations.filter(|found| *found >= head.first_generation);
        let this = Self {
            disk,
            owner: head.owner,
            generations: generations.collect(),
            last_missing: Mark::ZERO,
            last: Mark::ZERO,
        };
        let first = Cursor {
            next: head.first_mark,
            link: head.first_link,
        };
        this.find_damage(head.first_generation, first, watermark.durable)
    }

    /// Returns the disk id of the journal.
    pub const fn incarnation(&self) -> Incarnation {
        self.owner.incarnation
    }

    /// Returns the last record that is damaged or lost. All behind it are intact.
    pub const fn last_missing(&self) -> Mark {
        self.last_missing
    }

    /// Returns the intact records in order. Each keeps its whole segment in memory.
    pub fn records(&self) -> impl Iterator<Item = Result<(Mark, Bytes), JournalError>> {
        let (mut generations, mut last) = (self.generations.iter(), Mark::ZERO);
        let mut segment = Vec::<Survivor>::new().into_iter();
        std::iter::from_fn(move || {
            while last < self.last {
                if let Some(one) = segment.next() {
                    last = one.after.next.prev();
                    if one.header.is_gap() {
                        continue;
                    }
                    return Some(Ok((one.header.mark, one.payload)));
                }
                let Some(generation) = generations.next() else {
                    last = self.last;
                    let why = "the last record was intact a moment ago";
                    return Some(Err(JournalError::corrupt(
                        "the journal",
                        0,
                        Some(last),
                        why,
                    )));
                };
                match self.read(*generation, last) {
                    Ok(found) => segment = found.unwrap_or_default().0.into_iter(),
                    Err(error) => return Some(Err(error)),
                }
            }
            None
        })
    }

    /// Returns what [`undamaged`] does. `None` if the header of the segment is damaged: nothing in it can be told
    /// from old data then.
    fn read(&self, generation: u64, last: Mark) -> Result<Option<Undamaged>, JournalError> {
        let name = segment_name(generation);
        let file = self.disk.open(&name).at("open", &name)?;
        let image = Image::read::<D>(&file, &self.owner, generation, Vec::new());
        Ok(unless_damaged(image)?.map(|image| undamaged(image, last)))
    }

    fn find_damage(
        mut self,
        mut expected: u64,
        mut cursor: Cursor,
        mut durable: Mark,
    ) -> Result<Option<Self>, JournalError> {
        // The watermark is not synced, so it may miss a whole segment. Only later records show that
        // a lost segment was not the last one.
        let mut is_end_lost = false;
        // Intact record before each run of missing ones, and the last of that run.
        let mut holes = Vec::new();
        // First place at which old data has come back in the place of a record.
        let mut foreign = None;
        for &generation in &self.generations {
            is_end_lost |= generation != std::mem::replace(&mut expected, generation + 1);
            let Some((found, attested)) = self.read(generation, self.last)? else {
                is_end_lost = true;
                continue;
            };
            is_end_lost &= found.is_empty();
            durable = durable.max(attested);
            for Survivor { header, after, .. } in found {
                if header.mark != cursor.next {
                    holes.push((self.last, header.mark.prev()));
                } else if header.link != cursor.link {
                    foreign.get_or_insert(header.mark);
                }
                (cursor, self.last) = (after, after.next.prev());
            }
        }
        for (before, missing) in holes {
            if before >= durable {
                // Records behind the last durable one may be incomplete. They were never confirmed.
                self.last = before;
                break;
            }
            self.last_missing = missing;
        }
        let is_known = !is_end_lost && self.last >= durable;
        Ok((is_known && foreign.is_none_or(|mark| mark > self.last)).then_some(self))
    }
}

/// Valid record or gap, although others around it may be damaged.
pub(crate) struct Survivor {
    pub(crate) header: RecordHeader,
    after: Cursor,
    pub(crate) payload: Bytes,
}

type Undamaged = (Vec<Survivor>, Mark);

/// Returns all valid records of a segment whose marks are above `last`, and the last record that any valid header
/// proves to be durable.
pub(crate) fn undamaged(image: Image, mut last: Mark) -> Undamaged {
    let mut found: Vec<(RecordHeader, Cursor, Range<usize>)> = Vec::new();
    let end = image.written_end(PAGE);
    let (mut at, mut durable) = (PAGE, Mark::ZERO);
    while at < end {
        let valid = image.header(at).ok().and_then(|(header, check)| {
            durable = durable.max(header.durable);
            let start = at as usize + RECORD_HEADER;
            let range = start..start + header.length as usize;
            let payload = image.bytes.get(range.clone())?;
            let valid = header.mark > last && crc32c::crc32c(payload) == header.payload;
            valid.then_some((header, header.after(check), range))
        });
        let Some((header, after, _)) = valid else {
            at += ALIGN;
            continue;
        };
        last = after.next.prev();
        at += record_bytes(u64::from(header.length));
        found.extend(valid);
    }
    let bytes = Bytes::from(image.bytes);
    let found = found.into_iter().map(|(header, after, range)| Survivor {
        header,
        after,
        payload: bytes.slice(range),
    });
    (found.collect(), durable)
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
    use quorate_core::{ClusterId, NodeId};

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
