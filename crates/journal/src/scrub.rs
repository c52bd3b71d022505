//! Check of a running member's files, so that damage is found while others still have the data.

use std::io;

use quorate_core::Mark;

use crate::disk::read_full;
use crate::error::At;
use crate::format::{
    Owner, PAGE, RECORD_HEADER, RecordHeader, decode_segment, record_bytes, segment_generation,
    segment_name,
};
use crate::head::HeadFile;
use crate::scan::{Cursor, Flaw};
use crate::snapshot::is_snapshot;
use crate::{Disk, DiskFile, JournalError, SnapshotChunks, SnapshotError};

/// Bytes that are read at once.
const BLOCK: usize = 256 << 10;

/// Damaged file of a running member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DamagedFile {
    /// File name, relative to the member's directory.
    pub name: String,
    /// Kind of damage.
    pub why: String,
}

/// Reads the snapshots and the full segments of a running member from the medium, and returns those that are damaged.
///
/// Calls `pace` after each block with its size. It may wait, and ends the check by returning `false`: then this returns `None`.
/// Records that are being written are not checked. Files that the member removes meanwhile count as whole.
///
/// # Errors
/// [`JournalError`] if the directory or the head cannot be read.
pub fn scrub<D: Disk>(
    disk: &D,
    mut pace: impl FnMut(usize) -> bool,
) -> Result<Option<Vec<DamagedFile>>, JournalError> {
    let mut damaged = Vec::new();
    let names = disk.list().at("list", "the directory")?;
    for name in names.into_iter().filter(|name| is_snapshot(name)) {
        match check_snapshot(disk, &name, &mut pace) {
            Ok(true) => {}
            Ok(false) => return Ok(None),
            Err(SnapshotError::Io { source, .. }) if is_gone(&source) => {}
            Err(error) => damaged.push(DamagedFile {
                name,
                why: error.to_string(),
            }),
        }
    }
    while let Some(last) = check_segments(disk, &mut pace, &mut damaged)? {
        // If the member has removed that segment meanwhile, the log begins behind it.
        if HeadFile::open(disk)?.head.first_generation > last {
            continue;
        }
        let names = disk.list().at("list", "the directory")?;
        let found: Vec<_> = names
            .iter()
            .filter_map(|name| segment_generation(name))
            .collect();
        if !found.contains(&last) && found.iter().any(|generation| *generation > last) {
            damaged.push(DamagedFile {
                name: segment_name(last),
                why: "the segment is missing".to_owned(),
            });
        }
        return Ok(Some(damaged));
    }
    Ok(None)
}

fn is_gone(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::NotFound
}

/// Returns `false` if `pace` has ended the check.
fn check_snapshot<D: Disk>(
    disk: &D,
    name: &str,
    pace: &mut impl FnMut(usize) -> bool,
) -> Result<bool, SnapshotError> {
    let file = disk.open(name).map_err(SnapshotError::io("open", name))?;
    let forgotten = file.forget_cached();
    forgotten.map_err(SnapshotError::io("forget the cache of", name))?;
    let (_, chunks) = SnapshotChunks::open(disk, name)?;
    for chunk in chunks {
        if !pace(chunk?.len()) {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Follows the log from its first segment up to the one that is being written. Returns the last one that it has
/// looked for, or `None` if `pace` has ended the check.
fn check_segments<D: Disk>(
    disk: &D,
    pace: &mut impl FnMut(usize) -> bool,
    damaged: &mut Vec<DamagedFile>,
) -> Result<Option<u64>, JournalError> {
    let head = HeadFile::open(disk)?.head;
    let first = Cursor {
        next: head.first_mark,
        link: head.first_link,
    };
    let mut generation = head.first_generation;
    let mut report = |generation, why: String| {
        let name = segment_name(generation);
        damaged.push(DamagedFile { name, why });
    };
    let mut present = match Segment::<D>::open(disk, &head.owner, generation) {
        Ok(Some(segment)) => segment.at(first),
        Ok(None) => return Ok(Some(generation)),
        Err(why) => {
            report(generation, why);
            return Ok(Some(generation));
        }
    };
    loop {
        if present.walk(pace).is_none() {
            return Ok(None);
        }
        let mut next = match Segment::<D>::open(disk, &head.owner, generation + 1) {
            Ok(Some(next)) => next,
            Ok(None) => return Ok(Some(generation + 1)),
            Err(why) => {
                report(generation + 1, why);
                return Ok(Some(generation + 1));
            }
        };
        let follows = match next.header() {
            Ok((header, _)) => Cursor {
                next: header.mark,
                link: header.link,
            },
            // It is a spare segment, so this one is being written.
            Err(Flaw::Blank) => return Ok(Some(generation + 1)),
            Err(flaw) => {
                report(generation + 1, flaw.to_string());
                return Ok(Some(generation + 1));
            }
        };
        // Records that were written since the first walk. The segment is full now.
        let Some(flaw) = present.walk(pace) else {
            return Ok(None);
        };
        if present.cursor != follows {
            let (offset, mark) = (present.offset, present.cursor.next);
            report(
                generation,
                format!("record {mark} at byte {offset}: {flaw}"),
            );
        }
        present = next.at(follows);
        generation += 1;
    }
}

/// Reader of one segment.
struct Segment<D: Disk> {
    file: D::File,
    tag: u64,
    bytes: u64,
    /// Place of the next record in the log and in the file.
    cursor: Cursor,
    offset: u64,
    /// Part of the file, from `start` on.
    block: Vec<u8>,
    start: u64,
}

impl<D: Disk> Segment<D> {
    /// Opens a segment. Returns `None` if there is none, and the damage if its header is invalid.
    fn open(disk: &D, owner: &Owner, generation: u64) -> Result<Option<Self>, String> {
        let name = segment_name(generation);
        let file = match disk.open(&name) {
            Ok(file) => file,
            Err(error) if is_gone(&error) => return Ok(None),
            Err(error) => return Err(error.to_string()),
        };
        let mut head = [0; 64];
        let read = file
            .forget_cached()
            .and_then(|()| read_full(&file, 0, &mut head));
        let count = read.map_err(|error| error.to_string())?;
        let bytes = decode_segment(&name, &head[..count], owner, generation);
        Ok(Some(Self {
            file,
            tag: owner.tag(generation),
            bytes: bytes.map_err(|error| error.to_string())?,
            cursor: Cursor {
                next: Mark::ZERO,
                link: 0,
            },
            offset: PAGE,
            block: Vec::new(),
            start: 0,
        }))
    }

    fn at(mut self, cursor: Cursor) -> Self {
        self.cursor = cursor;
        self
    }

    /// Returns up to `length` bytes at `offset`, at least one unless the file ends there.
    fn read(&mut self, offset: u64, length: usize, least: usize) -> Result<&[u8], Flaw> {
        let known = offset.checked_sub(self.start).map(|from| from as usize);
        let from = known.filter(|from| from + least <= self.block.len());
        let from = if let Some(from) = from {
            from
        } else {
            self.block.resize(BLOCK, 0);
            let count = read_full(&self.file, offset, &mut self.block);
            // The medium cannot read it.
            self.block.truncate(count.map_err(|_| Flaw::Payload)?);
            self.start = offset;
            0
        };
        let end = (from + length).min(self.block.len());
        Ok(&self.block[from..end])
    }

    /// Returns the header of the next record, and its checksum.
    fn header(&mut self) -> Result<(RecordHeader, u32), Flaw> {
        let (tag, offset) = (self.tag, self.offset);
        let head = self.read(offset, RECORD_HEADER, RECORD_HEADER)?;
        if head.len() < RECORD_HEADER || head.iter().all(|byte| *byte == 0) {
            return Err(Flaw::Blank);
        }
        RecordHeader::decode(head, tag).ok_or(Flaw::Header)
    }

    /// Reads records until one is missing or damaged, and returns why. `None` if `pace` has ended the check.
    fn walk(&mut self, pace: &mut impl FnMut(usize) -> bool) -> Option<Flaw> {
        // What was read before may have been written since.
        self.block.clear();
        let mut paced = self.offset;
        loop {
            if let Err(flaw) = self.step() {
                return pace((self.offset - paced) as usize).then_some(flaw);
            }
            if self.offset - paced >= BLOCK as u64 {
                if !pace((self.offset - paced) as usize) {
                    return None;
                }
                paced = self.offset;
            }
        }
    }

    /// Checks the next record.
    fn step(&mut self) -> Result<(), Flaw> {
        let (header, check) = self.header()?;
        if (header.mark, header.link) != (self.cursor.next, self.cursor.link) {
            return Err(Flaw::Link);
        }
        let (mut at, mut checksum) = (self.offset + RECORD_HEADER as u64, 0);
        let end = at + u64::from(header.length);
        if end > self.bytes {
            return Err(Flaw::Length);
        }
        while at < end {
            let part = self.read(at, (end - at) as usize, 1)?;
            if part.is_empty() {
                return Err(Flaw::Length);
            }
            checksum = crc32c::crc32c_append(checksum, part);
            at += part.len() as u64;
        }
        if checksum != header.payload {
            return Err(Flaw::Payload);
        }
        self.offset += record_bytes(u64::from(header.length));
        self.cursor = header.after(check);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::{ClusterId, Epoch, Incarnation, NodeId, Position};
    use smallvec::SmallVec;

    use super::*;
    use crate::{Identity, Journal, JournalConfig, JournalRecord, MemDisk, SnapshotStore};

    /// A running member with records in several segments, and a snapshot.
    fn running() -> (MemDisk, Journal<MemDisk>) {
        let disk = MemDisk::new();
        let identity = Identity {
            cluster: ClusterId(1),
            member: NodeId(2),
            fresh: Some(Incarnation(3)),
            unix_micros: 1,
        };
        let config = JournalConfig {
            segment_bytes: 64 << 10,
            record_bytes_max: 8 << 10,
            reserve_bytes: 4 << 10,
            ..JournalConfig::default()
        };
        let (mut journal, _) = Journal::open(disk.clone(), identity, config).expect("new");
        for mark in 1..=60 {
            journal.make_room().expect("there is room");
            let record = JournalRecord {
                mark: Mark(mark),
                head: vec![7; 100 * mark as usize].into(),
                bodies: SmallVec::default(),
            };
            journal.append(&record).expect("there is room");
            journal.sync().expect("the disk works");
        }
        let (store, _) = SnapshotStore::open(disk.clone(), identity.cluster, 512).expect("new");
        let mut writer = store.write(Position(3), Epoch::default()).expect("works");
        writer.write(&[1; 5000]).expect("works");
        writer.finish().expect("works");
        (disk, journal)
    }

    fn damaged(disk: &MemDisk) -> Vec<String> {
        let found = scrub(disk, |_| true).expect("readable").expect("complete");
        found.into_iter().map(|damage| damage.name).collect()
    }

    #[test]
    fn damage_in_any_full_segment_or_snapshot_is_found() {
        let (disk, _journal) = running();
        assert_eq!(damaged(&disk), [""; 0]);
        let names = disk.list().expect("works");
        let segments = names.iter().filter(|name| name.ends_with(".segment"));
        let last = segments.clone().count() - 1;
        // The last two are the spare segment and the one before it, which is being written.
        for name in segments.take(last - 1) {
            for byte in [10, 4096 + 10, 4096 + 60, 30_000] {
                let spoilt = disk.fork();
                spoilt.flip(name, byte * 8);
                assert_eq!(damaged(&spoilt), [name.as_str()], "byte {byte}");
            }
            let lacking = disk.fork();
            lacking.remove(name).expect("there");
            assert_eq!(damaged(&lacking), [name.as_str()], "missing");
        }
        let snapshot = names.iter().find(|name| is_snapshot(name)).expect("one");
        disk.flip(snapshot, 3000 * 8);
        assert_eq!(damaged(&disk), [snapshot.as_str()]);
    }

    #[test]
    fn a_check_can_be_ended_and_passes_over_files_that_are_removed() {
        let (disk, mut journal) = running();
        assert_eq!(scrub(&disk, |_| false).expect("readable"), None);
        // Damage behind what is removed during the check.
        let names = disk.list().expect("works");
        let segments: Vec<_> = names
            .iter()
            .filter(|name| name.ends_with(".segment"))
            .collect();
        let late = segments[segments.len() - 3];
        disk.flip(late, 30_000 * 8);
        let mut blocks = 0;
        let found = scrub(&disk, |_| {
            blocks += 1;
            if blocks == 12 {
                journal.reclaim(Mark(30)).expect("works");
            }
            true
        });
        let found = found.expect("readable").expect("complete");
        assert_eq!(found.len(), 1, "{found:?}");
        assert_eq!(found[0].name, *late);
        assert!(blocks > 12, "{blocks}");
    }
}
