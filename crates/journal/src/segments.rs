//! Segment files: the current one, the older ones, and the spare one.
//!
//! Old segments are deleted and not reused. Among old records, a clean end could not be told from a torn write.

use std::collections::VecDeque;
use std::io::IoSlice;

use quorate_core::Mark;

use crate::batch::Batch;
use crate::error::{At, is_exhausted};
use crate::format::{Owner, PAGE, VERSION, encode_segment, segment_name};
use crate::pages::{Aligned, PageWriter};
use crate::scan::Cursor;
use crate::{Disk, DiskFile, JournalConfig, JournalError};

/// Name of a segment that is not finished.
pub(crate) const SEGMENT_TEMP: &str = "segment.tmp";

/// Number of zeros written and synced in one step towards a spare segment. A commit may have to wait for one step.
const STEP_BYTES: u64 = 256 << 10;
static ZEROS: &[u8] = &Aligned([0; STEP_BYTES as usize]).0;

/// Size of the first segment of a new log, in bytes. A member that stores little should start quickly and stay small.
const FIRST_BYTES: u64 = 4 << 20;

/// Returns the size of the segment after one of `bytes`: twice as much, up to the configured size.
pub(crate) fn bytes_after(bytes: u64, configured: u64) -> u64 {
    bytes.saturating_mul(2).min(configured)
}

/// Open segment.
pub(crate) struct Open<F> {
    pub(crate) file: F,
    pub(crate) generation: u64,
    pub(crate) capacity: u64,
    /// Offset of the next record.
    pub(crate) offset: u64,
}

impl<F: DiskFile> Open<F> {
    /// Overwrites the bytes from `from` to `to` with zeros and syncs them.
    pub(crate) fn clear(&self, from: u64, to: u64) -> Result<(), JournalError> {
        let name = segment_name(self.generation);
        let mut at = from;
        while at < to {
            let count = STEP_BYTES.min(to - at);
            let zeros = [IoSlice::new(&ZEROS[..count as usize])];
            self.file.write_at(at, &zeros).at("write", &name)?;
            at += count;
        }
        self.file.sync().at("sync", &name)
    }
}

/// Segment that is full.
#[derive(Clone, Copy)]
pub(crate) struct Closed {
    pub(crate) generation: u64,
    pub(crate) capacity: u64,
    /// Place in the log after its last record.
    pub(crate) after: Cursor,
}

/// Progress of the next spare segment.
enum Making<F> {
    No,
    /// The space is allocated, and zeros are written up to an offset.
    Zeroed {
        file: F,
        zeroed: u64,
        bytes: u64,
    },
    /// The disk is full, or no file can be opened at the moment.
    Refused,
}

/// State of the spare segment, into which the journal continues when the current one is full.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SpareSegment {
    /// The segment is ready.
    Ready,
    /// The segment is not finished.
    Making,
    /// The disk has no space for it. Do not append large records.
    Full,
}

pub(crate) struct Segments<D: Disk> {
    pub(crate) tail: Open<D::File>,
    /// Tag of all records in the current segment: see [`Owner::tag`].
    pub(crate) tag: u64,
    pub(crate) closed: VecDeque<Closed>,
    pub(crate) ready: VecDeque<Open<D::File>>,
    making: Making<D::File>,
    owner: Owner,
    /// Size of new segments once the log has grown, in bytes.
    bytes: u64,
    /// Smallest size of the next segment, for a large record. Zero if any size will do.
    least: u64,
    /// Size of the next segment if the usual one did not fit on the disk.
    pub(crate) reduced: Option<u64>,
    /// `None` if segments are written through the cache.
    pages: Option<PageWriter>,
}

impl<D: Disk> Segments<D> {
    pub(crate) fn new(tail: Open<D::File>, owner: Owner, bytes: u64) -> Self {
        Self {
            tag: owner.tag(tail.generation),
            tail,
            closed: VecDeque::new(),
            ready: VecDeque::new(),
            making: Making::No,
            owner,
            bytes,
            least: 0,
            reduced: None,
            pages: None,
        }
    }

    /// Bypasses the cache from now on, if the disk can.
    ///
    /// Records that are synced at once gain nothing from the cache, and filling it costs processor time and memory.
    pub(crate) fn bypass_cache(&mut self) -> Result<(), JournalError> {
        let tail = &self.tail;
        let pages = PageWriter::new(&tail.file, tail.offset);
        self.pages = pages.at("read", &segment_name(tail.generation))?;
        Ok(())
    }

    /// Writes encoded records behind those in the current segment.
    pub(crate) fn write(&mut self, batch: &Batch) -> std::io::Result<()> {
        let Open { file, offset, .. } = &mut self.tail;
        match &mut self.pages {
            Some(pages) => pages.append(file, *offset, &batch.slices())?,
            None => file.write_at(*offset, &batch.slices())?,
        }
        *offset += batch.bytes;
        Ok(())
    }

    /// Creates the first segment of a log.
    pub(crate) fn create_first(
        disk: &D,
        owner: Owner,
        config: &JournalConfig,
    ) -> Result<Open<D::File>, JournalError> {
        let least = (4 * config.reserve_bytes).next_multiple_of(PAGE);
        let bytes = FIRST_BYTES.max(least).min(config.segment_bytes);
        let file = begin(disk, &owner, 1, bytes).at("create", SEGMENT_TEMP)?;
        let mut zeroed = PAGE;
        while zeroed < bytes {
            zeroed = write_zeros(&file, zeroed, bytes).at("write", SEGMENT_TEMP)?;
        }
        file.sync().at("sync", SEGMENT_TEMP)?;
        finish(disk, file, 1, bytes)
    }

    /// Makes sure that the next segment can hold a record of `needed` bytes. A smaller spare segment is made again.
    pub(crate) fn demand(&mut self, needed: u64) {
        let least = PAGE + needed;
        let small = |bytes: u64| bytes < least;
        if self
            .ready
            .front()
            .is_some_and(|spare| small(spare.capacity))
        {
            // The new segment replaces the file.
            self.ready.clear();
        }
        if matches!(self.making, Making::Zeroed { bytes, .. } if small(bytes)) {
            self.making = Making::No;
        }
        self.least = least;
    }

    /// Returns the size of the next spare segment.
    fn next_bytes(&self) -> u64 {
        let grown = bytes_after(self.tail.capacity, self.bytes);
        let grown = self.reduced.unwrap_or(grown);
        let usual = grown.max(self.least.next_power_of_two()).min(self.bytes);
        usual.max(self.least.next_multiple_of(PAGE))
    }

    pub(crate) fn room(&self) -> SpareSegment {
        match self.making {
            _ if !self.ready.is_empty() => SpareSegment::Ready,
            Making::No | Making::Zeroed { .. } => SpareSegment::Making,
            Making::Refused => SpareSegment::Full,
        }
    }

    /// Returns the size of the spare segment, if its space is allocated.
    pub(crate) fn spare_bytes(&self) -> Option<u64> {
        match self.making {
            Making::Zeroed { bytes, .. } => Some(bytes),
            Making::No | Making::Refused => self.ready.back().map(|spare| spare.capacity),
        }
    }

    /// Returns `true` if the current segment fills faster than the spare one is made.
    pub(crate) fn is_late(&self) -> bool {
        let (zeroed, bytes) = match self.making {
            _ if !self.ready.is_empty() => return false,
            Making::No => (0, 1),
            Making::Zeroed { zeroed, bytes, .. } => (zeroed, bytes),
            Making::Refused => return false,
        };
        // Both sizes are at most 1 GiB.
        zeroed * self.tail.capacity < 2 * self.tail.offset * bytes
    }

    /// Does one step towards a spare segment. A full disk is a result, not an error.
    pub(crate) fn make_room(&mut self, disk: &D) -> Result<SpareSegment, JournalError> {
        if !self.ready.is_empty() {
            return Ok(SpareSegment::Ready);
        }
        let generation = self.tail.generation + 1;
        let (bytes, step) = match std::mem::replace(&mut self.making, Making::No) {
            Making::No | Making::Refused => {
                let bytes = self.next_bytes();
                // A reduced segment frees a larger one.
                let allowed = match self.reduced {
                    Some(_) => Ok(()),
                    None => disk.check_headroom(bytes),
                };
                let begun = allowed.and_then(|()| begin(disk, &self.owner, generation, bytes));
                if let (Ok(file), Some(_)) = (&begun, &self.pages) {
                    // The zeros are never read.
                    file.bypass_cache();
                }
                (bytes, begun.map(|file| (file, PAGE)))
            }
            Making::Zeroed {
                file,
                zeroed,
                bytes,
            } => {
                // A commit may wait for this step, so each step is synced.
                let written = write_zeros(&file, zeroed, bytes);
                let synced = written.and_then(|zeroed| file.sync().map(|()| zeroed));
                (bytes, synced.map(|zeroed| (file, zeroed)))
            }
        };
        match step {
            Ok((file, zeroed)) if zeroed < bytes => {
                self.making = Making::Zeroed {
                    file,
                    zeroed,
                    bytes,
                };
            }
            Ok((file, _)) => match finish(disk, file, generation, bytes) {
                Ok(open) => self.ready.push_back(open),
                Err(JournalError::Io {
                    action: "rename",
                    source,
                    ..
                }) if is_exhausted(&source) => self.refuse(disk, &source)?,
                Err(error) => return Err(error),
            },
            Err(error) if is_exhausted(&error) => self.refuse(disk, &error)?,
            Err(error) => return Err(error).at("make", SEGMENT_TEMP),
        }
        Ok(self.room())
    }

    /// Gives up the spare segment until there is space, and removes its file.
    fn refuse(&mut self, disk: &D, why: &std::io::Error) -> Result<(), JournalError> {
        self.making = Making::Refused;
        tracing::debug!(%why, "no space for a spare segment");
        // The file may hold a part of the space, or may not exist.
        match disk.remove(SEGMENT_TEMP) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                Err(error).at("remove", SEGMENT_TEMP)
            }
            _ => Ok(()),
        }
    }

    /// Continues in the spare segment, which must be ready. The current one must be synced.
    pub(crate) fn advance(&mut self, after: Cursor) -> Result<(), JournalError> {
        let next = self
            .ready
            .pop_front()
            .expect("the caller saw a spare segment");
        self.tag = self.owner.tag(next.generation);
        (self.least, self.reduced) = (0, None);
        let full = std::mem::replace(&mut self.tail, next);
        self.closed.push_back(Closed {
            generation: full.generation,
            capacity: full.capacity,
            after,
        });
        if self.pages.is_some() {
            self.bypass_cache()?;
        }
        Ok(())
    }

    /// Removes the oldest segments that hold only records below `below` from the list, not from the disk.
    pub(crate) fn take_below(&mut self, below: Mark) -> Vec<Closed> {
        let dead = self
            .closed
            .iter()
            .take_while(|closed| closed.after.next <= below)
            .count();
        self.closed.drain(..dead).collect()
    }

    /// Reverses [`take_below`](Self::take_below).
    pub(crate) fn put_back(&mut self, taken: Vec<Closed>) {
        for closed in taken.into_iter().rev() {
            self.closed.push_front(closed);
        }
    }
}

/// Allocates a segment under a temporary name and writes its header.
fn begin<D: Disk>(
    disk: &D,
    owner: &Owner,
    generation: u64,
    bytes: u64,
) -> std::io::Result<D::File> {
    let file = disk.create(SEGMENT_TEMP, bytes)?;
    let header = encode_segment(VERSION, owner, generation, bytes);
    let padding = &ZEROS[..PAGE as usize - header.len()];
    file.write_at(0, &[IoSlice::new(&header), IoSlice::new(padding)])?;
    Ok(file)
}

/// Writes the next zeros and returns their end.
///
/// Syncs into written space are cheaper than into space that is only allocated, because the file system has no metadata
/// to update.
fn write_zeros(file: &impl DiskFile, from: u64, end: u64) -> std::io::Result<u64> {
    let count = STEP_BYTES.min(end - from);
    file.write_at(from, &[IoSlice::new(&ZEROS[..count as usize])])?;
    Ok(from + count)
}

/// Renames a finished segment durably.
fn finish<D: Disk>(
    disk: &D,
    file: D::File,
    generation: u64,
    capacity: u64,
) -> Result<Open<D::File>, JournalError> {
    let name = segment_name(generation);
    disk.rename(SEGMENT_TEMP, &name)
        .at("rename", SEGMENT_TEMP)?;
    disk.sync_dir().at("sync directory of", &name)?;
    Ok(Open {
        file,
        generation,
        capacity,
        offset: PAGE,
    })
}
