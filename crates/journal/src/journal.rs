//! Journal: append, write, sync and reclaim.

use quorate_core::{Incarnation, Life, Mark};

use crate::batch::{Batch, JournalRecord};
use crate::compaction::Reserve;
use crate::config::{SEGMENT_BYTES_MAX, SMALL_RECORD_BYTES};
use crate::error::{At, is_full};
use crate::format::{PAGE, RecordHeader, record_bytes, segment_name};
use crate::head::{Head, HeadFile};
use crate::scan::Cursor;
use crate::segments::{Segments, SpareSegment};
use crate::watermark::WatermarkFile;
use crate::{Disk, DiskFile, Durability, JournalConfig, JournalError};

/// Opaque records in order on a [`Disk`].
///
/// [`append`](Self::append) queues a record, [`sync`](Self::sync) writes the queue and makes it durable. After a failed
/// write or sync, every call returns the same error: the disk may have dropped the data, and a second sync could
/// succeed without it.
pub struct Journal<D: Disk> {
    pub(crate) disk: D,
    pub(crate) config: JournalConfig,
    pub(crate) head: HeadFile<D>,
    /// `None` with [`Durability::Memory`], which keeps no records.
    pub(crate) store: Option<Store<D>>,
    pub(crate) batch: Batch,
    pub(crate) cursor: Cursor,
    /// Last record that is synced to the disk.
    pub(crate) synced: Mark,
    /// Last record returned by [`sync`](Self::sync).
    pub(crate) acknowledged: Mark,
    /// Set if the last write failed because the disk was full.
    pub(crate) blocked: bool,
    pub(crate) reserve: Reserve,
    /// Record that begins a new segment although the current one has room, unless the disk is full.
    pub(crate) segment_start: Mark,
    pub(crate) failed: Option<JournalError>,
}

/// Files of the records.
pub(crate) struct Store<D: Disk> {
    pub(crate) segments: Segments<D>,
    pub(crate) watermark: WatermarkFile<D>,
}

impl<D: Disk> Journal<D> {
    /// Queues a record for the next [`sync`](Self::sync).
    ///
    /// If it does not fit into the current segment, the records queued before are written and synced first.
    ///
    /// # Errors
    /// [`JournalError::OutOfOrder`], [`JournalError::TooLarge`] and [`JournalError::NoRoom`] leave the journal
    /// unchanged. All others are fatal.
    pub fn append(&mut self, entry: &JournalRecord) -> Result<(), JournalError> {
        self.alive()?;
        let bytes = entry.bytes();
        if entry.mark != self.cursor.next {
            return Err(JournalError::OutOfOrder {
                expected: self.cursor.next,
                found: entry.mark,
            });
        }
        if bytes > self.config.record_bytes_max {
            return Err(JournalError::TooLarge {
                bytes,
                limit: self.config.record_bytes_max,
            });
        }
        if self.store.is_some() {
            let placed = self.place(bytes);
            if placed.is_err() {
                self.note(placed)?;
            }
            self.queue(entry, bytes);
        }
        self.cursor.next = self.cursor.next.next();
        Ok(())
    }

    /// Writes the queued records without syncing them.
    ///
    /// # Errors
    /// As [`sync`](Self::sync).
    pub fn write(&mut self) -> Result<(), JournalError> {
        self.alive()?;
        let written = self.write_batch();
        self.note(written)
    }

    /// Writes the queued records, makes them as durable as configured, and returns the last durable one.
    ///
    /// # Errors
    /// After [`JournalError::NoRoom`] the records remain queued, and the next call tries again. All others are fatal.
    pub fn sync(&mut self) -> Result<Mark, JournalError> {
        self.alive()?;
        let synced = self
            .write_batch()
            .and_then(|()| match self.config.durability {
                Durability::Memory | Durability::Buffered => Ok(()),
                Durability::Fsync => self.sync_tail(),
            });
        self.note(synced)?;
        self.acknowledged = self.last();
        Ok(self.acknowledged)
    }

    /// Writes and syncs the queued records, whatever the durability. To be called at a graceful end.
    ///
    /// # Errors
    /// As [`sync`](Self::sync).
    pub fn close(mut self) -> Result<Mark, JournalError> {
        self.sync()?;
        self.sync_tail()?;
        Ok(self.last())
    }

    /// Does one step towards the next spare segment: it writes and syncs 256 KiB of zeros.
    ///
    /// Call it when the disk is idle while the result is [`SpareSegment::Making`], and from time to time while it is
    /// [`SpareSegment::Full`]. Otherwise the whole segment is made when the current one is full.
    ///
    /// # Errors
    /// A fatal [`JournalError`]. A full disk is no error.
    pub fn make_room(&mut self) -> Result<SpareSegment, JournalError> {
        self.alive()?;
        let Some(store) = &mut self.store else {
            return Ok(SpareSegment::Ready);
        };
        let room = store.segments.make_room(&self.disk);
        if self.note(room)? == SpareSegment::Ready {
            let held = self.hold_reserve();
            self.note(held)?;
        }
        Ok(self.room())
    }

    /// Returns the state of the spare segment.
    ///
    /// With [`SpareSegment::Full`], the member should accept no new entries. The current segment still takes small
    /// records, and those in flight, as far as they fit.
    pub fn room(&self) -> SpareSegment {
        if self.blocked {
            return SpareSegment::Full;
        }
        self.store
            .as_ref()
            .map_or(SpareSegment::Ready, |store| store.segments.room())
    }

    /// Returns `true` if a quarter of the current segment is free. Its space is allocated, so it also takes records while
    /// the disk is full.
    pub fn has_reserve(&self) -> bool {
        let tail = self.store.as_ref().map(|store| &store.segments.tail);
        !self.blocked
            && tail.is_none_or(|tail| tail.offset + self.batch.bytes <= tail.capacity / 4 * 3)
    }

    /// Returns the size of the current segment and of its free part, in bytes.
    pub(crate) fn tail_space(&self) -> (u64, u64) {
        let store = self.store.as_ref().filter(|_| !self.blocked);
        store.map_or((0, 0), |store| {
            let tail = &store.segments.tail;
            (
                tail.capacity,
                tail.capacity - tail.offset - self.batch.bytes,
            )
        })
    }

    /// Allocates the space of the spare segment, unless that is done or has failed.
    ///
    /// Call it between [`append`](Self::append) and [`sync`](Self::sync). Then a full disk is known before any record of
    /// the last segment is acknowledged.
    ///
    /// # Errors
    /// As [`make_room`](Self::make_room).
    pub fn allocate_spare(&mut self) -> Result<(), JournalError> {
        if self.room() == SpareSegment::Making && self.spare_bytes().is_none() {
            self.make_room()?;
        }
        Ok(())
    }

    /// Returns the size of the spare segment in bytes, or `None` if its space is not allocated. Without records on disk,
    /// there is no limit.
    pub fn spare_bytes(&self) -> Option<u64> {
        let store = self.store.as_ref();
        let bytes = store.map_or(Some(u64::MAX), |store| store.segments.spare_bytes());
        bytes.filter(|_| !self.blocked)
    }

    /// Takes records of up to 512 MiB from now on, whatever the config says. One that exceeds
    /// [`JournalConfig::segment_bytes`] gets a larger segment.
    ///
    /// A follower needs this for the entries of a leader with higher limits.
    pub const fn allow_large_records(&mut self) {
        if self.config.record_bytes_max < SEGMENT_BYTES_MAX / 2 {
            self.config.record_bytes_max = SEGMENT_BYTES_MAX / 2;
        }
    }

    /// Lets a journal that never had a record begin with record `first`, as if those before it were reclaimed.
    ///
    /// # Errors
    /// As [`sync`](Self::sync).
    pub fn begin_at(&mut self, first: Mark) -> Result<(), JournalError> {
        assert_eq!(self.last(), Mark::ZERO, "the journal has begun");
        self.head.store(Head {
            first_mark: first,
            ..self.head.head
        })?;
        (self.cursor.next, self.synced, self.acknowledged) = (first, first.prev(), first.prev());
        Ok(())
    }

    /// Returns `true` if the current segment fills faster than the spare one is made, so that
    /// [`make_room`](Self::make_room) is urgent.
    pub fn is_late(&self) -> bool {
        self.store
            .as_ref()
            .is_some_and(|store| store.segments.is_late())
    }

    /// Removes the segments that hold only records below `below`, and returns the oldest remaining record.
    ///
    /// The new start of the log is durable before a file is removed. So a crash leaves either the old start with all
    /// its segments, or the new start and files that no longer count.
    ///
    /// # Errors
    /// After [`JournalError::NoRoom`] the next call tries again. All others are fatal.
    pub fn reclaim(&mut self, below: Mark) -> Result<Mark, JournalError> {
        self.alive()?;
        let reclaimed = self.reclaim_below(below);
        self.note(reclaimed)?;
        Ok(self.head.head.first_mark)
    }

    /// Returns `true` if there are records that the last [`sync`](Self::sync) did not include.
    pub fn is_dirty(&self) -> bool {
        self.last() > self.acknowledged
    }

    /// Returns the sequence number of the last record, or zero if there is none.
    pub fn last(&self) -> Mark {
        self.cursor.next.prev()
    }

    /// Returns the disk id of this directory.
    pub fn incarnation(&self) -> Incarnation {
        self.head.head.owner.incarnation
    }

    /// Returns the start number of this run.
    pub fn life(&self) -> Life {
        self.head.head.life
    }

    /// Returns the durability of this journal.
    pub fn durability(&self) -> Durability {
        self.config.durability
    }

    pub(crate) fn alive(&self) -> Result<(), JournalError> {
        self.failed.clone().map_or(Ok(()), Err)
    }

    /// Stores a fatal error, which every later call returns.
    pub(crate) fn note<T>(&mut self, result: Result<T, JournalError>) -> Result<T, JournalError> {
        if let Err(error) = &result
            && error.is_fatal()
        {
            tracing::error!(%error, "the journal failed; this member has to stop");
            self.failed = Some(error.clone());
        }
        result
    }

    /// Makes space for a payload of `bytes`, in the next segment if necessary.
    fn place(&mut self, bytes: u64) -> Result<(), JournalError> {
        let store = self.store.as_mut().expect("records are kept");
        let needed = record_bytes(bytes);
        if self.blocked {
            return Err(JournalError::NoRoom { bytes: needed });
        }
        let tail = &store.segments.tail;
        let left = tail.capacity - tail.offset - self.batch.bytes;
        let full = store.segments.room() == SpareSegment::Full;
        let begins_segment = self.cursor.next == self.segment_start
            && !full
            && tail.offset + self.batch.bytes > PAGE;
        if needed <= left && !begins_segment {
            let reserved = full && bytes > SMALL_RECORD_BYTES;
            let kept = if reserved {
                self.config.reserve_bytes
            } else {
                0
            };
            if left - needed < kept {
                return Err(JournalError::NoRoom { bytes: needed });
            }
            return Ok(());
        }
        if full {
            return Err(JournalError::NoRoom { bytes: needed });
        }
        store.segments.demand(needed);
        while store.segments.room() != SpareSegment::Ready {
            if store.segments.make_room(&self.disk)? == SpareSegment::Full {
                return Err(JournalError::NoRoom { bytes: needed });
            }
        }
        self.write_batch()?;
        // Recovery requires that a segment is synced before anything is written to the next one, whatever the
        // durability.
        self.sync_tail()?;
        let store = self.store.as_mut().expect("records are kept");
        store.segments.advance(self.cursor)
    }

    fn queue(&mut self, entry: &JournalRecord, bytes: u64) {
        let store = self.store.as_ref().expect("records are kept");
        let header = RecordHeader {
            length: bytes as u32,
            mark: entry.mark,
            tag: store.segments.tag,
            durable: self.synced,
            link: self.cursor.link,
            payload: entry.checksum(),
            skips: 0,
        };
        self.cursor.link = self.batch.push(&header, entry);
    }

    fn write_batch(&mut self) -> Result<(), JournalError> {
        let Some(store) = &mut self.store else {
            return Ok(());
        };
        if self.batch.bytes > 0 {
            let written = store.segments.write(&self.batch);
            // A copy-on-write file system needs new space for every write. The part that was written lies behind the
            // last valid record, and the next attempt overwrites it.
            self.blocked = written.as_ref().is_err_and(is_full);
            if self.blocked {
                let bytes = self.batch.bytes;
                return Err(JournalError::NoRoom { bytes });
            }
            if written.is_err() {
                written.at("write", &segment_name(store.segments.tail.generation))?;
            }
            self.batch.clear();
        }
        Ok(())
    }

    /// Syncs the written records and stores the last one in the watermark.
    fn sync_tail(&mut self) -> Result<(), JournalError> {
        let last = self.last();
        let Some(store) = &mut self.store else {
            return Ok(());
        };
        if last > self.synced {
            let tail = &store.segments.tail;
            let synced = tail.file.sync();
            if synced.is_err() {
                synced.at("sync", &segment_name(tail.generation))?;
            }
            self.synced = last;
            store.watermark.store(last)?;
        }
        Ok(())
    }

    fn reclaim_below(&mut self, below: Mark) -> Result<(), JournalError> {
        let Some(store) = &mut self.store else {
            return Ok(());
        };
        let dead = store.segments.take_below(below);
        let Some(last) = dead.last() else {
            return Ok(());
        };
        let head = Head {
            first_generation: last.generation + 1,
            first_mark: last.after.next,
            first_link: last.after.link,
            ..self.head.head
        };
        if let Err(error) = self.head.store(head) {
            // The disk is full. The next call removes the segments.
            store.segments.put_back(dead);
            return Err(error);
        }
        for closed in &dead {
            let name = segment_name(closed.generation);
            self.disk.remove(&name).at("remove", &name)?;
        }
        Ok(())
    }
}
