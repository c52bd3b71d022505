//! Writing snapshots: this member's own, and those received from others.

use std::io::IoSlice;

use quorate_core::{Epoch, Position, SnapshotMeta};

use super::file::{
    CHUNK_HEADER, HEADER, Header, SnapshotFile, check_chunk, chunk_header, footer, read_chunk, seed,
};
use super::index::{Kept, Link};
use super::{ENDING, PART_ENDING, SnapshotError, SnapshotStore};
use crate::disk::read_full;
use crate::pages::PageWriter;
use crate::{Disk, DiskFile};

/// Bytes after which a snapshot is synced and read back while it is written. More would keep the disk busy, and the journal would
/// have to wait.
const SYNC_BYTES: u64 = 2 << 20;
/// The same for a received snapshot. Each sync stops the transfer, and the member needs the snapshot more urgently than its journal.
const RECEIVED_SYNC_BYTES: u64 = 16 << 20;
/// Size up to which a snapshot may use the last space of a disk, because it likely frees more.
const SMALL_BYTES: u64 = 128 << 10;

/// Snapshot that an unfinished one continues. The store keeps it until this is dropped.
pub(super) struct Continued<D: Disk> {
    store: SnapshotStore<D>,
    link: Link,
}

impl<D: Disk> Continued<D> {
    pub(super) fn new(
        store: &SnapshotStore<D>,
        snapshot: &SnapshotMeta,
    ) -> Result<Self, SnapshotError> {
        let mut index = store.lock();
        let kept = index.find(snapshot).ok_or(SnapshotError::Gone(*snapshot))?;
        let link = kept.link();
        index.awaited.push(link);
        let store = store.clone();
        Ok(Self { store, link })
    }
}

impl<D: Disk> Drop for Continued<D> {
    fn drop(&mut self) {
        let awaited = &mut self.store.lock().awaited;
        // An own snapshot and a received one can continue the same.
        if let Some(at) = awaited.iter().position(|link| *link == self.link) {
            awaited.swap_remove(at);
        }
    }
}

/// Snapshot that is being written. Dropping it before [`finish`](Self::finish) removes the file.
pub struct SnapshotWriter<D: Disk> {
    store: SnapshotStore<D>,
    file: D::File,
    temp: String,
    /// Metadata so far. `bytes` includes those in `pending`.
    meta: SnapshotMeta,
    /// Snapshot that this one continues.
    after: Option<Continued<D>>,
    seed: u32,
    chunks: u32,
    offset: u64,
    /// Offset up to which the file is synced.
    synced: u64,
    /// Bytes between two syncs.
    sync_bytes: u64,
    /// Number of chunks that were read back from the medium, and their checksum.
    verified: (u32, u32),
    pending: Vec<u8>,
    /// Set if the file bypasses the cache. Its last page is then written only when it is full, or at the end.
    pages: Option<PageWriter>,
    /// Set if the file remains when this is dropped, so that the next run can continue.
    stays: bool,
}

impl<D: Disk> SnapshotWriter<D> {
    /// Starts a snapshot, which continues `after` if that is given.
    pub(super) fn begin(
        store: SnapshotStore<D>,
        named: (Position, Epoch),
        after: Option<Continued<D>>,
    ) -> Result<Self, SnapshotError> {
        let temp = store.temp();
        Self::begin_as(store, named, after, temp, |disk, temp| {
            let file = disk.create(temp, 0)?;
            // The cache would be filled twice and dropped at once. Filling it takes a processor from the commits.
            let pages = PageWriter::new(&file, 0)?;
            Ok((file, pages))
        })
    }

    /// Continues the file `part`, or creates it. It remains when this is dropped.
    fn continued(
        store: SnapshotStore<D>,
        meta: &SnapshotMeta,
        after: Option<Continued<D>>,
        part: String,
        there: bool,
    ) -> Result<Self, SnapshotError> {
        let named = (meta.position, meta.epoch);
        let mut this = Self::begin_as(store, named, after, part, |disk, part| {
            let file = if there {
                disk.open(part)
            } else {
                disk.create(part, 0)
            };
            Ok((file?, None))
        })?;
        this.stays = true;
        this.sync_bytes = RECEIVED_SYNC_BYTES;
        if there {
            this.take_up(meta.bytes)?;
        }
        Ok(this)
    }

    /// Takes over the valid chunks of an earlier run, except the last one of the snapshot, so that at least one is
    /// still received.
    ///
    /// They may not be synced, but [`finish`](Self::finish) syncs and checks the whole file.
    fn take_up(&mut self, bytes: u64) -> Result<(), SnapshotError> {
        let chunk = self.store.chunk as usize;
        let mut buffer = vec![0; CHUNK_HEADER + chunk];
        while self.meta.bytes + (chunk as u64) < bytes {
            let count = read_full(&self.file, self.offset, &mut buffer);
            let count = count.map_err(SnapshotError::io("read", &self.temp))?;
            let (head, data) = buffer.split_at(CHUNK_HEADER);
            let whole = count == buffer.len() && head == chunk_header(self.seed, self.chunks, data);
            if !whole {
                break;
            }
            self.meta.checksum = crc32c::crc32c_append(self.meta.checksum, data);
            self.meta.bytes += chunk as u64;
            self.offset += buffer.len() as u64;
            self.chunks += 1;
        }
        Ok(())
    }

    fn begin_as(
        store: SnapshotStore<D>,
        (position, epoch): (Position, Epoch),
        after: Option<Continued<D>>,
        temp: String,
        open: impl FnOnce(&D, &str) -> std::io::Result<(D::File, Option<PageWriter>)>,
    ) -> Result<Self, SnapshotError> {
        if let Some(newest) = store.newest()
            && newest.position > position
        {
            return Err(SnapshotError::Stale {
                newest: newest.position,
                position,
            });
        }
        let header = Header {
            cluster: store.cluster,
            position,
            epoch,
            chunk: store.chunk,
            after: after.as_ref().map(|after| after.link),
        };
        let header = header.encode();
        let opened = open(&store.disk, &temp);
        let (file, pages) = opened.map_err(SnapshotError::io("create", &temp))?;
        let mut this = Self {
            file,
            temp,
            meta: SnapshotMeta {
                position,
                epoch,
                bytes: 0,
                checksum: 0,
            },
            after,
            seed: seed(&header),
            chunks: 0,
            offset: 0,
            synced: 0,
            sync_bytes: SYNC_BYTES,
            verified: (0, 0),
            pending: Vec::with_capacity(store.chunk as usize),
            pages,
            stays: false,
            store,
        };
        this.put(&[IoSlice::new(&header)])?;
        Ok(this)
    }

    /// Appends to the snapshot.
    ///
    /// # Errors
    /// [`SnapshotError::Full`] if the disk is full. Drop the writer to free the space.
    pub fn write(&mut self, mut bytes: &[u8]) -> Result<(), SnapshotError> {
        self.meta.checksum = crc32c::crc32c_append(self.meta.checksum, bytes);
        self.meta.bytes += bytes.len() as u64;
        let chunk = self.store.chunk as usize;
        while !bytes.is_empty() {
            let (now, later) = bytes.split_at(bytes.len().min(chunk - self.pending.len()));
            self.pending.extend_from_slice(now);
            bytes = later;
            if self.pending.len() == chunk {
                self.flush()?;
            }
        }
        Ok(())
    }

    /// Completes the snapshot: syncs it, reads the rest of it back from the medium, checks it, and renames it durably.
    ///
    /// The log may be compacted only after this.
    ///
    /// # Errors
    /// [`SnapshotError`]. The snapshot does not exist then.
    pub fn finish(mut self) -> Result<SnapshotMeta, SnapshotError> {
        self.flush()?;
        let foot = footer(self.seed, self.meta.bytes, self.meta.checksum);
        self.put(&[IoSlice::new(&foot)])?;
        if let Some(pages) = self.pages.take() {
            self.offset -= pages.last_page().len() as u64;
            self.put(&[IoSlice::new(pages.last_page())])?;
        }
        self.verify()?;
        let temp = self.temp.clone();
        let disk = &self.store.disk;
        let written = SnapshotFile::<D>::open(disk, &temp, self.store.cluster)?;
        if written.meta != self.meta || self.verified != (self.chunks, self.meta.checksum) {
            let why = "the file holds another snapshot than was written";
            return Err(SnapshotError::corrupt(&temp, 0, why));
        }
        let SnapshotMeta {
            position, checksum, ..
        } = self.meta;
        let name = format!("{:016x}-{checksum:08x}{ENDING}", position.0);
        disk.rename(&temp, &name)
            .map_err(SnapshotError::io("rename", &temp))?;
        disk.sync_dir()
            .map_err(SnapshotError::io("sync directory of", &name))?;
        Ok(self.store.keep(Kept {
            name,
            meta: self.meta,
            file: self.meta,
            after: self.after.as_ref().map(|after| after.link),
        }))
    }

    fn flush(&mut self) -> Result<(), SnapshotError> {
        if self.pending.is_empty() {
            return Ok(());
        }
        if self.meta.bytes > SMALL_BYTES {
            let allowed = self.store.disk.check_headroom(self.pending.len() as u64);
            allowed.map_err(SnapshotError::io("write", &self.temp))?;
        }
        let data = std::mem::take(&mut self.pending);
        let head = chunk_header(self.seed, self.chunks, &data);
        self.put(&[IoSlice::new(&head), IoSlice::new(&data)])?;
        self.chunks += 1;
        self.pending = data;
        self.pending.clear();
        if self.offset >= self.synced + self.sync_bytes {
            self.verify()?;
        }
        Ok(())
    }

    /// Syncs the file, and reads the chunks that were written since the last time back from the medium.
    ///
    /// The writer does this by itself after every 2 MiB. Shorter steps delay other files on the disk less.
    /// If the file bypasses the cache, chunks that end in its last, incomplete page wait for a later call or for [`finish`](Self::finish).
    ///
    /// # Errors
    /// [`SnapshotError`]. Drop the writer then.
    pub fn verify(&mut self) -> Result<(), SnapshotError> {
        let temp = &self.temp;
        self.file.sync().map_err(SnapshotError::io("sync", temp))?;
        self.synced = self.offset;
        let forgotten = self.file.forget_cached();
        forgotten.map_err(SnapshotError::io("forget the cache of", temp))?;
        let chunk = u64::from(self.store.chunk);
        let (verified, checksum) = &mut self.verified;
        while *verified < self.chunks {
            let before = u64::from(*verified);
            let offset = HEADER as u64 + before * (chunk + CHUNK_HEADER as u64);
            let length = chunk.min(self.meta.bytes - before * chunk) as usize;
            let place = (offset, *verified);
            *checksum = if let Some(pages) = &mut self.pages {
                let length = CHUNK_HEADER + length;
                if offset + length as u64 > self.offset - pages.last_page().len() as u64 {
                    // The end of this chunk is held back, so it is checked the next time.
                    break;
                }
                let bytes = pages.read(&self.file, offset, length);
                let bytes = bytes.map_err(SnapshotError::io("read", temp))?;
                crc32c::crc32c_append(*checksum, check_chunk(bytes, temp, self.seed, place)?)
            } else {
                let data = read_chunk(&self.file, temp, self.seed, place, length)?;
                crc32c::crc32c_append(*checksum, &data)
            };
            *verified += 1;
        }
        Ok(())
    }

    fn put(&mut self, parts: &[IoSlice<'_>]) -> Result<(), SnapshotError> {
        let written = match &mut self.pages {
            Some(pages) => pages.append_full_pages(&self.file, self.offset, parts),
            None => self.file.write_at(self.offset, parts),
        };
        written.map_err(SnapshotError::io("write", &self.temp))?;
        self.offset += parts.iter().map(|part| part.len() as u64).sum::<u64>();
        Ok(())
    }
}

impl<D: Disk> Drop for SnapshotWriter<D> {
    fn drop(&mut self) {
        // After a rename there is no such file. After a disk failure, the next start removes it.
        if !self.stays {
            drop(self.store.disk.remove(&self.temp));
        }
    }
}

/// Returns the name of an incomplete snapshot. It identifies the snapshot by all its metadata.
fn part_name(meta: &SnapshotMeta) -> String {
    let SnapshotMeta {
        position,
        epoch,
        bytes,
        checksum,
    } = meta;
    let (round, node) = (epoch.round, epoch.node.0);
    format!(
        "{:016x}-{round:x}-{node:x}-{bytes:x}-{checksum:08x}{PART_ENDING}",
        position.0
    )
}

/// Snapshot that is received from another member in chunks.
///
/// The received part remains when this is dropped or the process ends. The next receiver of the same snapshot continues
/// there.
pub struct SnapshotReceiver<D: Disk> {
    writer: SnapshotWriter<D>,
    meta: SnapshotMeta,
}

impl<D: Disk> SnapshotReceiver<D> {
    /// Starts to receive `meta`, or continues after an earlier run.
    pub(super) fn begin(
        store: SnapshotStore<D>,
        meta: SnapshotMeta,
        after: Option<Continued<D>>,
    ) -> Result<Self, SnapshotError> {
        let part = part_name(&meta);
        let names = store.disk.list();
        let names = names.map_err(SnapshotError::io("list", "the directory"))?;
        let parts = names.iter().filter(|name| name.ends_with(PART_ENDING));
        for other in parts.filter(|name| **name != part) {
            let removed = store.disk.remove(other);
            removed.map_err(SnapshotError::io("remove", other))?;
        }
        let there = names.contains(&part);
        let writer = SnapshotWriter::continued(store, &meta, after, part, there)?;
        Ok(Self { writer, meta })
    }

    /// Returns the metadata of the announced snapshot.
    pub fn meta(&self) -> SnapshotMeta {
        self.meta
    }

    /// Returns the number of bytes received without a gap, which is the offset to continue at.
    pub fn received_upto(&self) -> u64 {
        self.writer.meta.bytes
    }

    /// Returns `true` if all bytes were received.
    pub fn is_complete(&self) -> bool {
        self.received_upto() == self.meta.bytes
    }

    /// Adds a chunk and returns [`received_upto`](Self::received_upto). Skips bytes that are known, and ignores a chunk
    /// that would leave a gap.
    ///
    /// # Errors
    /// [`SnapshotError::Mismatch`] if the chunk exceeds the announced length.
    pub fn write(&mut self, offset: u64, bytes: &[u8]) -> Result<u64, SnapshotError> {
        let end = offset.saturating_add(bytes.len() as u64);
        if end > self.meta.bytes {
            let why = format!("a chunk ends at byte {end} of {}", self.meta.bytes);
            return Err(SnapshotError::Mismatch(why));
        }
        let upto = self.received_upto();
        if offset <= upto && upto < end {
            let written = self.writer.write(&bytes[(upto - offset) as usize..]);
            // On a full disk, dropping this frees the space.
            self.writer.stays = written.is_ok();
            written?;
        }
        Ok(self.received_upto())
    }

    /// Compares the data with the announced metadata, and completes the snapshot as [`SnapshotWriter::finish`] does.
    ///
    /// # Errors
    /// As there, and [`SnapshotError::Mismatch`].
    pub fn finish(mut self) -> Result<SnapshotMeta, SnapshotError> {
        // Data that is not the announced snapshot is useless to the next run.
        self.writer.stays = false;
        let received = self.writer.meta;
        if received != self.meta {
            let why = format!("{received:?} instead of {:?}", self.meta);
            return Err(SnapshotError::Mismatch(why));
        }
        self.writer.finish()
    }
}
