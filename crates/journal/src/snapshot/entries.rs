//! Entries on disk, found by log index: for members that are behind, and for feeds.
//!
//! A file with entries is a series of frames. The first reader of a file goes through it once and
//! notes where each frame is. Another member gets the entries that it lacks as one stream: the rest
//! of the frame with the first of them, and then the further frames of all files as they are.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::{Buf, Bytes, BytesMut};
use quorate_core::snapshot_format::{EntryPage, EntryStamp, MissingEntries};
use quorate_core::{Position, SnapshotMeta};

use super::file::SnapshotChunks;
use super::index::{Kept, Link};
use super::joined_checksum::joined_checksum;
use super::{SnapshotError, SnapshotStore};
use crate::Disk;

/// Number of files whose frames are remembered, and of streams that can be read.
const REMEMBERED: usize = 8;
/// Bytes of the length before a frame.
const LENGTH: usize = 4;

/// Knowledge that readers of entries have gained.
#[derive(Default)]
pub(super) struct Readers {
    frames: VecDeque<(Link, Arc<[Frame]>)>,
    streams: VecDeque<Arc<Stream>>,
    /// Files that could not be read. They count as gaps.
    damaged: VecDeque<Link>,
}

impl Readers {
    pub(super) fn is_damaged(&self, kept: &Kept) -> bool {
        self.damaged.contains(&kept.link())
    }
}

fn remember<T>(list: &mut VecDeque<T>, item: T) {
    list.truncate(REMEMBERED - 1);
    list.push_front(item);
}

/// Place of a frame in its file.
#[derive(Clone, Copy)]
struct Frame {
    /// Offsets of its content, without the length.
    start: u64,
    end: u64,
    /// Checksum of the file up to `end`.
    checksum: u32,
    /// Log index of its last entry.
    last: Position,
    last_stamp: EntryStamp,
}

/// Entries that another member fetches.
struct Stream {
    meta: SnapshotMeta,
    /// Log index of the first entry.
    first: Position,
    /// Frame with that entry, in the first file.
    frame: Frame,
    /// Length of the stream up to the end of that frame.
    head_bytes: u64,
    /// Files, each with the offset from which on it belongs to the stream.
    files: Vec<(Kept, u64)>,
}

/// Entries from some log index on.
struct Found {
    /// Files with them, oldest first.
    files: Vec<Kept>,
    /// Frame with the first of them, and its entries from that one on.
    frame: Frame,
    page: EntryPage,
}

/// Returns the checksum of the rest of a file, given that of its first `before` bytes.
fn checksum_behind(file: &SnapshotMeta, before: u64, checksum: u32) -> u32 {
    joined_checksum(checksum, file.checksum, file.bytes - before)
}

impl<D: Disk> SnapshotStore<D> {
    /// Returns some of the entries from `first` to the end of `upto`, or `None` if one of them is
    /// not on disk.
    ///
    /// # Errors
    /// [`SnapshotError`] if a file cannot be read. A damaged one counts as a gap from then on.
    #[doc(hidden)]
    pub fn read_entries(
        &self,
        first: Position,
        upto: &SnapshotMeta,
    ) -> Result<Option<EntryPage>, SnapshotError> {
        Ok(self.find_entries(first, upto)?.map(|found| found.page))
    }

    /// Describes a stream with all those entries, which [`read_chunk`](Self::read_chunk) then reads.
    ///
    /// # Errors
    /// As [`read_entries`](Self::read_entries).
    #[doc(hidden)]
    pub fn describe_entries(
        &self,
        first: Position,
        upto: &SnapshotMeta,
    ) -> Result<Option<MissingEntries>, SnapshotError> {
        let Some(Found { files, frame, page }) = self.find_entries(first, upto)? else {
            return Ok(None);
        };
        let head = page.to_stream();
        let mut meta = SnapshotMeta {
            bytes: head.len() as u64,
            checksum: crc32c::crc32c(&head),
            ..*upto
        };
        let begin = EntryPage::STREAM_BEGIN;
        let mut skipped = (frame.end, frame.checksum);
        let mut parts = Vec::new();
        for kept in files {
            let (offset, checksum) = skipped;
            let bytes = kept.file.bytes - offset;
            let rest = checksum_behind(&kept.file, offset, checksum);
            meta.checksum = joined_checksum(meta.checksum, rest, bytes);
            meta.bytes += bytes;
            parts.push((kept, offset));
            skipped = (begin.len() as u64, crc32c::crc32c(begin));
        }
        let stream = Stream {
            meta,
            first,
            frame,
            head_bytes: head.len() as u64,
            files: parts,
        };
        let streams = &mut self.lock().readers.streams;
        streams.retain(|known| known.meta != meta);
        remember(streams, Arc::new(stream));
        Ok(Some(MissingEntries {
            first,
            epoch_before: page.before.epoch,
            stream: meta,
        }))
    }

    /// Removes the entries that only other members and feeds could need, because the disk is full
    /// or a file is damaged.
    #[doc(hidden)]
    pub fn forget_entries(&self) {
        let mut index = self.lock();
        if !std::mem::take(&mut index.entries).is_empty() {
            self.remove_unused(&index);
        }
    }

    /// Reads a chunk of a stream that was [described](Self::describe_entries). Returns `None` if
    /// `meta` is no such stream.
    pub(super) fn read_described(
        &self,
        meta: &SnapshotMeta,
        offset: u64,
        len: usize,
    ) -> Option<Result<Bytes, SnapshotError>> {
        let streams = &self.lock().readers.streams.clone();
        let stream = streams.iter().find(|stream| stream.meta == *meta)?;
        Some(self.read_stream(stream, offset, len))
    }

    fn read_stream(
        &self,
        stream: &Stream,
        offset: u64,
        len: usize,
    ) -> Result<Bytes, SnapshotError> {
        let mut read = BytesMut::new();
        if offset < stream.head_bytes {
            let (kept, _) = &stream.files[0];
            let page = self.read_frame(kept, stream.frame, EntryStamp::default())?;
            let head = page.starting_at(stream.first).to_stream();
            let rest = &head[offset as usize..];
            read.extend_from_slice(&rest[..rest.len().min(len)]);
        }
        let mut before = stream.head_bytes;
        for (kept, skipped) in &stream.files {
            let (at, bytes) = (offset + read.len() as u64, kept.file.bytes - skipped);
            if read.len() < len && at < before + bytes {
                let range = self.read_range(kept, skipped + (at - before), len - read.len())?;
                read.extend_from_slice(&range);
            }
            before += bytes;
        }
        Ok(read.freeze())
    }

    fn find_entries(
        &self,
        first: Position,
        upto: &SnapshotMeta,
    ) -> Result<Option<Found>, SnapshotError> {
        let Some((files, before)) = self.files_from(first, upto) else {
            return Ok(None);
        };
        let frames = self.frames(&files[0])?;
        let at = frames.partition_point(|frame| frame.last < first);
        let before = match (at.checked_sub(1), before) {
            (Some(previous), _) => Some(frames[previous].last_stamp),
            (None, Some(before)) => Some(self.last_stamp(&before)?),
            (None, None) => None,
        };
        let begins_file = files[0].after.is_some_and(|(end, _)| end.next() == first);
        if before.is_none() && begins_file {
            // Nothing shows which entry these follow.
            return Ok(None);
        }
        let frame = frames[at];
        let page = self.read_frame(&files[0], frame, before.unwrap_or_default())?;
        let page = page.starting_at(first);
        Ok(Some(Found { files, frame, page }))
    }

    /// Returns the files with the entries from `first` to the end of `upto`, oldest first, and the
    /// snapshot before them if that is still there.
    fn files_from(
        &self,
        first: Position,
        upto: &SnapshotMeta,
    ) -> Option<(Vec<Kept>, Option<Kept>)> {
        let index = self.lock();
        let all = index.entry_files(upto);
        let count = all.partition_point(|kept| kept.file.position >= first);
        let (needed, earlier) = all.split_at(count);
        let after = needed.last()?.after.filter(|(end, _)| *end < first)?;
        let continued = || index.kept.iter().find(|kept| kept.link() == after);
        let before = earlier.first().copied().or_else(continued);
        let files = needed.iter().rev().map(|kept| (*kept).clone());
        Some((files.collect(), before.cloned()))
    }

    /// Returns the stamp of the last entry in a snapshot. A complete one does not tell its time.
    fn last_stamp(&self, kept: &Kept) -> Result<EntryStamp, SnapshotError> {
        if kept.after.is_none() {
            return Ok(EntryStamp {
                epoch: kept.file.epoch,
                ..EntryStamp::default()
            });
        }
        let frames = self.frames(kept)?;
        Ok(frames[frames.len() - 1].last_stamp)
    }

    fn read_frame(
        &self,
        kept: &Kept,
        frame: Frame,
        before: EntryStamp,
    ) -> Result<EntryPage, SnapshotError> {
        let bytes = self.read_range(kept, frame.start, (frame.end - frame.start) as usize)?;
        let page = EntryPage::decode(bytes, before).ok_or_else(|| malformed(kept));
        self.noting_damage(kept, page)
    }

    fn read_range(&self, kept: &Kept, offset: u64, len: usize) -> Result<Bytes, SnapshotError> {
        let file = self.reopen(&kept.meta, &kept.name);
        self.noting_damage(kept, file.and_then(|file| file.range(offset, len)))
    }

    /// Returns the frames of a file. There is at least one, and the last ends as the file says.
    fn frames(&self, kept: &Kept) -> Result<Arc<[Frame]>, SnapshotError> {
        let known = self.lock().readers.frames.clone();
        if let Some((_, frames)) = known.into_iter().find(|(link, _)| *link == kept.link()) {
            return Ok(frames);
        }
        let file = self.reopen(&kept.meta, &kept.name);
        let frames = file.and_then(|file| list_frames(kept, SnapshotChunks::new(file)));
        let frames: Arc<[Frame]> = self.noting_damage(kept, frames)?.into();
        let list = &mut self.lock().readers.frames;
        remember(list, (kept.link(), Arc::clone(&frames)));
        Ok(frames)
    }

    fn noting_damage<T>(
        &self,
        kept: &Kept,
        read: Result<T, SnapshotError>,
    ) -> Result<T, SnapshotError> {
        if matches!(
            read,
            Err(SnapshotError::Corrupt { .. } | SnapshotError::Gone(_))
        ) {
            remember(&mut self.lock().readers.damaged, kept.link());
        }
        read
    }
}

fn malformed(kept: &Kept) -> SnapshotError {
    SnapshotError::corrupt(&kept.name, 0, "its entries are malformed")
}

fn list_frames<D: Disk>(
    kept: &Kept,
    chunks: SnapshotChunks<D>,
) -> Result<Vec<Frame>, SnapshotError> {
    let mut frames: Vec<Frame> = Vec::new();
    let mut buffer = BytesMut::new();
    let (mut offset, mut checksum) = (0, 0);
    for chunk in chunks {
        buffer.extend_from_slice(&chunk?);
        while let Some(length) = buffer.first_chunk::<LENGTH>() {
            let length = LENGTH + u32::from_le_bytes(*length) as usize;
            if buffer.len() < length {
                break;
            }
            let mut bytes = buffer.split_to(length).freeze();
            checksum = crc32c::crc32c_append(checksum, &bytes);
            offset += length as u64;
            bytes.advance(LENGTH);
            // The stream begins with empty frames.
            if bytes.is_empty() {
                continue;
            }
            let start = offset - bytes.len() as u64;
            let before = frames.last().map(|frame| frame.last_stamp);
            let page = EntryPage::decode(bytes, before.unwrap_or_default());
            let page = page.ok_or_else(|| malformed(kept))?;
            frames.push(Frame {
                start,
                end: offset,
                checksum,
                last: page.last(),
                last_stamp: page.last_stamp(),
            });
        }
    }
    let is_whole = |last: &Frame| last.last == kept.file.position && last.end == kept.file.bytes;
    if !frames.last().is_some_and(is_whole) {
        return Err(malformed(kept));
    }
    Ok(frames)
}
