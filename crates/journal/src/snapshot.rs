//! Snapshot files.
//!
//! A snapshot is written under a temporary name, synced, read back, and then renamed. The newest one and the one before
//! it are kept.
//!
//! A snapshot may [continue](SnapshotStore::write_after) another one, which is kept as long. Its description is that of both together,
//! and other members get both as one.
//!
//! Such snapshots hold [entries](entries). The latest ones stay also after a complete snapshot has
//! replaced them, for members that are behind and for feeds.

mod entries;
mod error;
mod file;
mod index;
mod joined_checksum;
mod write;

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::{Bytes, BytesMut};
pub use error::SnapshotError;
pub use file::SnapshotChunks;
use file::SnapshotFile;
use index::{Index, Kept};
use quorate_core::snapshot_format::joined_head;
use quorate_core::{ClusterId, Epoch, Position, SnapshotMeta};
use write::Continued;
pub use write::{SnapshotReceiver, SnapshotWriter};

use crate::Disk;

/// Default size of a snapshot's chunks, in bytes.
pub const CHUNK_BYTES: u32 = 256 << 10;
/// Largest chunk, in bytes. Limits the memory that a damaged header can request.
const CHUNK_BYTES_MAX: u32 = 16 << 20;

const ENDING: &str = ".snapshot";
const PART_ENDING: &str = ".snapshot.part";
const TEMP_ENDING: &str = ".snapshot.tmp";
/// Number of snapshots that are kept, so that one remains if the newest is damaged.
const KEPT: usize = 2;

/// Returns `true` if `name` is that of a complete snapshot.
pub(crate) fn is_snapshot(name: &str) -> bool {
    name.ends_with(ENDING)
}

/// Returns `true` if `name` is that of a snapshot that is being written or received.
pub(crate) fn is_unfinished_snapshot(name: &str) -> bool {
    name.ends_with(PART_ENDING) || name.ends_with(TEMP_ENDING)
}

/// Snapshots in a directory.
///
/// Clones are handles to the same store, for use by several threads. A directory must have only one store.
#[derive(Clone)]
pub struct SnapshotStore<D: Disk> {
    disk: D,
    cluster: ClusterId,
    chunk: u32,
    index: Arc<Mutex<Index>>,
}

/// Result of opening the store.
#[derive(Clone, Debug, Default)]
pub struct SnapshotsFound {
    /// Newest valid snapshot.
    pub newest: Option<SnapshotMeta>,
    /// Errors of the invalid snapshots, newest first.
    pub corrupt: Vec<SnapshotError>,
}

impl SnapshotsFound {
    /// Records an invalid snapshot. Returns the error if the file could not be opened, because it may be valid.
    fn reject(&mut self, error: SnapshotError) -> Result<(), SnapshotError> {
        if matches!(error, SnapshotError::Full { .. }) {
            return Err(error);
        }
        tracing::error!(%error, "invalid snapshot");
        self.corrupt.push(error);
        Ok(())
    }
}

impl<D: Disk> SnapshotStore<D> {
    /// Opens the store, removes unfinished files, and checks the newest snapshot completely. If it is invalid, checks
    /// the next one.
    ///
    /// # Errors
    /// [`SnapshotError::AllCorrupt`] if there are snapshots, but no valid one. The log before them is compacted, so the
    /// member must not start without them.
    pub fn open(
        disk: D,
        cluster: ClusterId,
        chunk_bytes: u32,
    ) -> Result<(Self, SnapshotsFound), SnapshotError> {
        Self::open_with(disk, cluster, chunk_bytes, Self::verify)
    }

    /// Opens the store as [`open`](Self::open) does, but checks the newest snapshot with `load`, which reads all its
    /// [parts](Self::read_parts). So a member that needs the state reads it only once.
    ///
    /// # Errors
    /// As [`open`](Self::open).
    pub fn open_with(
        disk: D,
        cluster: ClusterId,
        chunk_bytes: u32,
        load: impl FnMut(&Self, &SnapshotMeta) -> Result<(), SnapshotError>,
    ) -> Result<(Self, SnapshotsFound), SnapshotError> {
        if !(512..=CHUNK_BYTES_MAX).contains(&chunk_bytes) {
            return Err(SnapshotError::ChunkBytes(chunk_bytes));
        }
        let this = Self {
            disk,
            cluster,
            chunk: chunk_bytes,
            index: Arc::default(),
        };
        let names = this
            .disk
            .list()
            .map_err(SnapshotError::io("list", "the directory"))?;
        for temp in names.iter().filter(|name| name.ends_with(TEMP_ENDING)) {
            this.disk
                .remove(temp)
                .map_err(SnapshotError::io("remove", temp))?;
        }
        if names.iter().any(|name| is_snapshot(name)) {
            // A process that was killed may have renamed the file without syncing the directory. A power failure would
            // then remove the snapshot after the log was compacted.
            this.disk
                .sync_dir()
                .map_err(SnapshotError::io("sync", "the directory"))?;
        }
        let found = this.survey(&names, load)?;
        Ok((this, found))
    }

    /// Opens the store of a stopped member to read it. Changes nothing.
    ///
    /// # Errors
    /// As [`open`](Self::open).
    pub fn read_only(disk: D, cluster: ClusterId) -> Result<(Self, SnapshotsFound), SnapshotError> {
        let names = disk.list();
        let names = names.map_err(SnapshotError::io("list", "the directory"))?;
        let this = Self {
            disk,
            cluster,
            chunk: CHUNK_BYTES,
            index: Arc::default(),
        };
        let found = this.survey(&names, Self::verify)?;
        Ok((this, found))
    }

    /// Adds the valid snapshots in the directory to the index. Only the newest is read completely, with `load`.
    fn survey(
        &self,
        names: &[String],
        mut load: impl FnMut(&Self, &SnapshotMeta) -> Result<(), SnapshotError>,
    ) -> Result<SnapshotsFound, SnapshotError> {
        let mut found = SnapshotsFound::default();
        let mut index = Index::default();
        for name in names.iter().rev().filter(|name| is_snapshot(name)) {
            match self.open_file(name) {
                Ok(file) => index.kept.push(Kept {
                    name: name.clone(),
                    meta: file.meta,
                    file: file.meta,
                    after: file.after,
                }),
                Err(error) => found.reject(error)?,
            }
        }
        // A complete snapshot loads faster than the entries that it has replaced.
        let order = |kept: &Kept| (Reverse(kept.file.position), kept.after.is_some());
        index.kept.sort_by_key(order);
        while let Some(newest) = index.kept.first() {
            let loaded = if index.is_whole(newest) {
                let meta = index.whole(newest);
                self.lock().kept = index.usable();
                load(self, &meta).map(|()| meta)
            } else {
                let why = "the snapshot that it continues is missing or damaged";
                Err(SnapshotError::corrupt(&newest.name, 0, why))
            };
            match loaded {
                Ok(meta) => {
                    found.newest = Some(meta);
                    break;
                }
                Err(error) => {
                    let mut damaged = index.kept.iter().map(|kept| &kept.name);
                    let damaged = damaged.find(|name| error.file() == Some(name));
                    let damaged = damaged.unwrap_or(&newest.name).clone();
                    index.kept.retain(|kept| kept.name != damaged);
                    found.reject(error)?;
                }
            }
        }
        if found.newest.is_none() && !found.corrupt.is_empty() {
            return Err(SnapshotError::AllCorrupt(found.corrupt));
        }
        let replaced = index
            .kept
            .first()
            .map(|newest| index.replaced_entries(newest));
        let mut own = self.lock();
        own.kept = index.usable();
        own.entries = replaced.unwrap_or_default();
        Ok(found)
    }

    /// Reads a snapshot completely, with those that it continues.
    fn verify(&self, newest: &SnapshotMeta) -> Result<(), SnapshotError> {
        let files = self.files(newest).into_iter();
        files
            .rev()
            .try_for_each(|name| self.open_file(&name)?.verify())
    }

    fn open_file(&self, name: &str) -> Result<SnapshotFile<D>, SnapshotError> {
        SnapshotFile::open(&self.disk, name, self.cluster)
    }

    /// Returns the newest snapshot.
    pub fn newest(&self) -> Option<SnapshotMeta> {
        self.lock().kept.first().map(|kept| kept.meta)
    }

    /// Returns all snapshots, newest first.
    pub fn list(&self) -> Vec<SnapshotMeta> {
        self.lock().kept.iter().map(|kept| kept.meta).collect()
    }

    /// Keeps these snapshots, however old, because other members are fetching them. Replaces the previous list.
    pub fn hold(&self, held: Vec<SnapshotMeta>) {
        self.lock().held = held;
    }

    /// Starts a snapshot of the state at `position`.
    ///
    /// # Errors
    /// [`SnapshotError::Stale`] if there is a newer one, [`SnapshotError::Full`] if the disk is full.
    pub fn write(
        &self,
        position: Position,
        epoch: Epoch,
    ) -> Result<SnapshotWriter<D>, SnapshotError> {
        SnapshotWriter::begin(self.clone(), (position, epoch), None)
    }

    /// Starts a snapshot that holds only what follows `before`. Without that, it is complete, as with [`write`](Self::write).
    ///
    /// # Errors
    /// As [`write`](Self::write), and [`SnapshotError::Gone`] if there is no such snapshot.
    pub fn write_after(
        &self,
        before: Option<&SnapshotMeta>,
        position: Position,
        epoch: Epoch,
    ) -> Result<SnapshotWriter<D>, SnapshotError> {
        let Some(before) = before else {
            return self.write(position, epoch);
        };
        let before = Continued::new(self, before)?;
        SnapshotWriter::begin(self.clone(), (position, epoch), Some(before))
    }

    /// Returns `newest` and the snapshots that it continues, oldest first. Together they hold its state.
    ///
    /// Read them with [`read_parts`](Self::read_parts).
    pub fn parts(&self, newest: &SnapshotMeta) -> Vec<SnapshotMeta> {
        let index = self.lock();
        let parts = index.parts(newest).into_iter();
        parts.map(|kept| kept.meta).collect()
    }

    /// Returns the names of the files that hold the state of `newest`.
    pub(crate) fn files(&self, newest: &SnapshotMeta) -> Vec<String> {
        let index = self.lock();
        let parts = index.parts(newest).into_iter();
        parts.map(|kept| kept.name.clone()).collect()
    }

    /// Returns `false` if the state is not in the snapshot, because its machine keeps it elsewhere on disk.
    pub(crate) fn has_state(&self, newest: &SnapshotMeta) -> bool {
        let parts = self.parts(newest);
        let begin = parts.first().map(|first| self.read_chunk(first, 0, 8));
        // An empty frame stands before what is left of such a state. More of them stand before several snapshots.
        let has_state = |begin: &[u8]| begin[..4] != [0; 4] || begin[4..] == [0; 4];
        begin.is_some_and(|begin| begin.is_ok_and(|begin| has_state(&begin)))
    }

    /// Starts to receive the snapshot `meta`, or continues after an earlier run. Removes the parts of other snapshots.
    ///
    /// # Errors
    /// As [`write`](Self::write).
    pub fn receive(&self, meta: SnapshotMeta) -> Result<SnapshotReceiver<D>, SnapshotError> {
        SnapshotReceiver::begin(self.clone(), meta, None)
    }

    /// Starts to receive a snapshot that holds only what follows `before`, as [`receive`](Self::receive) does.
    ///
    /// # Errors
    /// As [`write_after`](Self::write_after).
    #[doc(hidden)]
    pub fn receive_after(
        &self,
        before: &SnapshotMeta,
        meta: SnapshotMeta,
    ) -> Result<SnapshotReceiver<D>, SnapshotError> {
        let before = Continued::new(self, before)?;
        SnapshotReceiver::begin(self.clone(), meta, Some(before))
    }

    /// Returns the chunks of a snapshot, without those of the one that it continues. Each is checked.
    ///
    /// # Errors
    /// [`SnapshotError::Gone`] if the snapshot was replaced, or another error if it cannot be read.
    pub fn read(&self, meta: &SnapshotMeta) -> Result<SnapshotChunks<D>, SnapshotError> {
        let name = self.lock().find(meta).map(|kept| kept.name.clone());
        let name = name.ok_or(SnapshotError::Gone(*meta))?;
        Ok(SnapshotChunks::new(self.reopen(meta, &name)?))
    }

    /// Returns each of the [`parts`](Self::parts) of `newest` with its chunks. Opens a file only when its turn comes.
    ///
    /// A description does not identify a file: a received snapshot may hold in one file what this member has stored in several.
    /// So [`read`](Self::read) could mix the files of both.
    pub fn read_parts(
        &self,
        newest: &SnapshotMeta,
    ) -> impl Iterator<Item = Result<(SnapshotMeta, SnapshotChunks<D>), SnapshotError>> {
        let parts: Vec<Kept> = self.lock().parts(newest).into_iter().cloned().collect();
        parts.into_iter().map(|part| {
            let file = self.reopen(&part.meta, &part.name)?;
            Ok((part.meta, SnapshotChunks::new(file)))
        })
    }

    /// Returns up to `len` bytes of a snapshot from `offset` on, for another member. Checks the chunks that hold them.
    ///
    /// Those that it continues come first.
    ///
    /// # Errors
    /// As [`read`](Self::read).
    pub fn read_chunk(
        &self,
        meta: &SnapshotMeta,
        offset: u64,
        len: usize,
    ) -> Result<Bytes, SnapshotError> {
        if let Some(chunk) = self.read_described(meta, offset, len) {
            return chunk;
        }
        let parts: Vec<_> = {
            let index = self.lock();
            let parts = index.parts(meta).into_iter();
            parts.map(|kept| (kept.name.clone(), kept.file)).collect()
        };
        if let [(name, _)] = &parts[..] {
            return self.reopen(meta, name)?.range(offset, len);
        }
        if parts.is_empty() {
            return Err(SnapshotError::Gone(*meta));
        }
        let files: Vec<_> = parts.iter().map(|(_, file)| *file).collect();
        let head = joined_head(&files);
        let begin = offset.min(head.len() as u64) as usize;
        let mut read = BytesMut::from(&head[begin..head.len().min(begin + len)]);
        let mut before = head.len() as u64;
        for (name, file) in parts {
            let at = offset + read.len() as u64;
            if read.len() < len && at < before + file.bytes {
                let file = self.reopen(meta, &name)?;
                read.extend_from_slice(&file.range(at - before, len - read.len())?);
            }
            before += file.bytes;
        }
        Ok(read.freeze())
    }

    /// Opens a file that the index named when it held `meta`.
    fn reopen(&self, meta: &SnapshotMeta, name: &str) -> Result<SnapshotFile<D>, SnapshotError> {
        match self.open_file(name) {
            // The file was removed after the lookup.
            Err(SnapshotError::Io { source, .. })
                if source.kind() == std::io::ErrorKind::NotFound =>
            {
                Err(SnapshotError::Gone(*meta))
            }
            other => other,
        }
    }

    /// Adds a durable snapshot to the index and removes old ones. Returns its description.
    fn keep(&self, mut new: Kept) -> SnapshotMeta {
        let mut index = self.lock();
        new.meta = index.whole(&new);
        let meta = new.meta;
        index.kept.insert(0, new);
        index.kept.sort_by_key(|kept| Reverse(kept.meta.position));
        index.choose_entries();
        let Index {
            kept,
            held,
            awaited,
            ..
        } = &mut *index;
        let (mut rank, mut continued, mut last) = (0, awaited.clone(), None);
        kept.retain(|kept| {
            // A later one with the same position replaces it, unless another snapshot continues it.
            let is_first = last.replace(kept.meta.position) != Some(kept.meta.position);
            rank += usize::from(is_first);
            let is_newest = is_first && rank <= KEPT;
            let is_continued = continued.contains(&kept.link());
            let stays = is_newest || is_continued || held.contains(&kept.meta);
            continued.extend(kept.after.filter(|_| stays));
            stays
        });
        self.remove_unused(&index);
        meta
    }

    /// Removes the files of all snapshots that are not in the index.
    fn remove_unused(&self, index: &Index) {
        let used = index.kept.iter().chain(&index.entries);
        let used: BTreeSet<_> = used.map(|kept| &kept.name).collect();
        let names = self.disk.list().unwrap_or_default();
        for name in names.iter().filter(|name| is_snapshot(name)) {
            if used.contains(name) {
                continue;
            }
            // A file that remains only wastes space. The next snapshot tries again.
            if let Err(error) = self.disk.remove(name) {
                tracing::warn!(%error, name, "cannot remove an old snapshot; its space stays in use");
            }
        }
    }

    /// Returns a temporary name that no other writer of this store uses.
    fn temp(&self) -> String {
        let mut index = self.lock();
        index.temps += 1;
        format!("{:x}{TEMP_ENDING}", index.temps)
    }

    fn lock(&self) -> MutexGuard<'_, Index> {
        self.index.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
