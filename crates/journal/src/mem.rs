//! Disk in memory with injected faults.

mod state;

use std::fmt;
use std::io::{self, IoSlice};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::{Disk, DiskFile};
use state::{Inode, State};

/// Fault that [`MemDisk::fail_call`] injects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskFault {
    /// The call fails with an I/O error.
    ///
    /// Half of a write is written. After a failed sync, the unsynced data can still be read until the cache is dropped
    /// or the power fails, but later syncs do not write it.
    Io,
    /// The call fails without effect, because the disk is full.
    Full,
    /// The process dies in this call.
    ///
    /// The call takes effect, but syncs nothing. All later calls fail until [`MemDisk::power_loss`] or
    /// [`MemDisk::thaw`].
    Crash,
}

/// Owner of the changes that [`MemDisk::power_loss_with`] asks about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum UnsyncedPart {
    /// Creations, renames and removals. One that is lost takes all later ones with it, unless
    /// [names are unordered](MemDisk::set_unordered_names).
    Directory,
    /// Lengths and sectors of one file.
    File,
}

/// Directory in memory.
///
/// Clones are handles to the same directory; [`fork`](Self::fork) copies it.
///
/// A write is visible at once and survives the process. It survives a power failure once its file is synced. Before
/// that, any subset of its 512-byte sectors may survive. Of the creations, renames and removals since the last
/// [`Disk::sync_dir`], the first ones may survive, in order. The caller decides which, so every run is deterministic.
#[derive(Clone, Default)]
pub struct MemDisk {
    state: Arc<Mutex<State>>,
}

/// File of a [`MemDisk`]. It becomes invalid after a power failure.
#[derive(Clone)]
pub struct MemFile {
    disk: MemDisk,
    inode: usize,
    boot: u64,
}

impl MemDisk {
    /// Creates an empty directory without a limit.
    pub fn new() -> Self {
        Self::default()
    }

    /// Limits the total size of all files. `None` removes the limit.
    pub fn set_capacity(&self, bytes: Option<u64>) {
        self.lock().capacity = bytes;
    }

    /// Makes every write use new space, as a copy-on-write file system does. On a full disk, overwriting then fails as
    /// well.
    pub fn set_copy_on_write(&self, copies: bool) {
        self.lock().copies = copies;
    }

    /// Makes the new length of a file a change apart from the write that extends the file. A power
    /// failure can then leave zeros at the end.
    pub fn set_separate_lengths(&self, separate: bool) {
        self.lock().separate_lengths = separate;
    }

    /// Lets a creation, rename or removal survive a power failure although an earlier one of other
    /// names is lost, as POSIX allows.
    pub fn set_unordered_names(&self, unordered: bool) {
        self.lock().unordered_names = unordered;
    }

    /// Makes reads return fewer bytes than requested.
    pub fn set_short_reads(&self, short: bool) {
        self.lock().short_reads = short;
    }

    /// Makes the `n`th call from now on fail once. The next call is number 1.
    pub fn fail_call(&self, n: u64, fault: DiskFault) {
        let mut state = self.lock();
        state.plan = Some((state.calls + n, fault));
    }

    /// Returns the number of calls so far.
    pub fn calls(&self) -> u64 {
        self.lock().calls
    }

    /// Makes every call fail until [`thaw`](Self::thaw).
    pub fn freeze(&self) {
        self.lock().frozen = true;
    }

    /// Ends [`freeze`](Self::freeze), or the state after [`DiskFault::Crash`]: the process restarts, and the host kept
    /// running.
    pub fn thaw(&self) {
        self.lock().frozen = false;
    }

    /// Returns the number of changes that a power failure could undo: sectors, lengths and directory changes.
    pub fn unsynced(&self) -> usize {
        self.lock().unsynced()
    }

    /// Simulates a power failure.
    ///
    /// `survives` is called once for every unsynced change. Directory changes come first, in order, up to the first
    /// that does not survive. Open files become invalid, and planned faults are removed.
    pub fn power_loss(&self, mut survives: impl FnMut() -> bool) {
        self.power_loss_with(|part, changes| {
            for change in changes {
                *change = survives();
                if !*change && part == UnsyncedPart::Directory {
                    break;
                }
            }
        });
    }

    /// Simulates a power failure, as [`power_loss`](Self::power_loss) does.
    ///
    /// `choose` is called for the directory, and then for each file that has anything to lose. It
    /// gets a flag for each unsynced change, oldest first, and sets the flags of those that survive.
    pub fn power_loss_with(&self, mut choose: impl FnMut(UnsyncedPart, &mut [bool])) {
        self.lock().power_loss(&mut choose);
    }

    /// Returns an independent copy, with unsynced changes but without planned faults.
    pub fn fork(&self) -> Self {
        let mut state = self.lock().clone();
        state.plan = None;
        state.frozen = false;
        Self {
            state: Arc::new(Mutex::new(state)),
        }
    }

    /// Returns the content of a file as a read would.
    pub fn contents(&self, name: &str) -> Option<Vec<u8>> {
        let state = self.lock();
        let inode = *state.names.get(name)?;
        Some(state.inodes[inode].cached.clone())
    }

    /// Returns the size of the files whose names `counts` accepts, in bytes.
    pub fn used_by(&self, counts: impl Fn(&str) -> bool) -> u64 {
        self.lock().used_by(counts)
    }

    /// Returns the files whose names survive any power failure, sorted by these names.
    pub fn durable_files(&self) -> Vec<(String, MemFile)> {
        let state = self.lock();
        let files = state.durable_names.iter();
        files
            .map(|(name, inode)| (name.clone(), self.file(&state, *inode)))
            .collect()
    }

    /// Removes a name durably, as damage to the directory does.
    pub fn lose(&self, name: &str) {
        let mut state = self.lock();
        state.names.remove(name);
        state.durable_names.remove(name);
    }

    /// Replaces or creates a file durably.
    pub fn set_contents(&self, name: &str, contents: Vec<u8>) {
        let mut state = self.lock();
        state.inodes.push(Inode::holding(contents));
        let inode = state.inodes.len() - 1;
        state.names.insert(name.to_owned(), inode);
        state.durable_names.insert(name.to_owned(), inode);
    }

    /// Flips one bit of a file, on the medium and in the cache.
    ///
    /// # Panics
    /// If there is no such file or bit.
    pub fn flip(&self, name: &str, bit: u64) {
        let mut state = self.lock();
        let inode = *state.names.get(name).expect("a file to flip a bit of");
        state.inodes[inode].flip((bit / 8) as usize, 1 << (bit % 8));
    }

    fn file(&self, state: &State, inode: usize) -> MemFile {
        MemFile {
            disk: self.clone(),
            inode,
            boot: state.boot,
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl fmt::Debug for MemDisk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let state = self.lock();
        let files = state
            .names
            .iter()
            .map(|(name, inode)| (name, state.inodes[*inode].cached.len()));
        f.debug_map().entries(files).finish()
    }
}

impl Disk for MemDisk {
    type File = MemFile;

    fn create(&self, name: &str, bytes: u64) -> io::Result<MemFile> {
        let mut state = self.lock();
        let fate = state.call()?;
        fate.before()?;
        let inode = state.create(name, bytes)?;
        fate.after()?;
        Ok(self.file(&state, inode))
    }

    fn open(&self, name: &str) -> io::Result<MemFile> {
        let mut state = self.lock();
        state.call()?.always()?;
        let inode = *state.names.get(name).ok_or(io::ErrorKind::NotFound)?;
        Ok(self.file(&state, inode))
    }

    fn list(&self) -> io::Result<Vec<String>> {
        let mut state = self.lock();
        state.call()?.always()?;
        Ok(state.names.keys().cloned().collect())
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let mut state = self.lock();
        let fate = state.call()?;
        fate.before()?;
        state.rename(from, to)?;
        fate.after()
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        let mut state = self.lock();
        let fate = state.call()?;
        fate.before()?;
        state.remove(name)?;
        fate.after()
    }

    fn sync_dir(&self) -> io::Result<()> {
        let mut state = self.lock();
        state.call()?.always()?;
        state.sync_dir();
        Ok(())
    }

    fn free_bytes(&self) -> Option<u64> {
        let state = self.lock();
        Some(state.capacity?.saturating_sub(state.used_by(|_| true)))
    }
}

impl MemFile {
    /// Returns a number that no other file of this disk has had. A fork keeps it.
    pub const fn number(&self) -> usize {
        self.inode
    }

    /// Shows the content as a read returns it. This is no call that could fail.
    pub fn with_cached<R>(&self, look: impl FnOnce(&[u8]) -> R) -> R {
        look(&self.disk.lock().inodes[self.inode].cached)
    }

    /// Shows the content that survives any power failure. This is no call that could fail.
    pub fn with_durable<R>(&self, look: impl FnOnce(&[u8]) -> R) -> R {
        look(&self.disk.lock().inodes[self.inode].durable)
    }

    /// Changes the content on the medium, and drops the cache with all unsynced writes.
    pub fn corrupt(&self, change: impl FnOnce(&mut Vec<u8>)) {
        let inode = &mut self.disk.lock().inodes[self.inode];
        change(&mut inode.durable);
        inode.lose_changes();
        inode.forget();
    }

    /// Locks the state. Fails if the file became invalid in a power failure.
    fn live(&self) -> io::Result<MutexGuard<'_, State>> {
        let state = self.disk.lock();
        if state.boot == self.boot {
            Ok(state)
        } else {
            Err(io::Error::other("the host was restarted"))
        }
    }
}

impl DiskFile for MemFile {
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        let mut state = self.live()?;
        state.call()?.always()?;
        let short = state.short_reads;
        let cached = &state.inodes[self.inode].cached;
        let rest = cached.get(offset as usize..).unwrap_or_default();
        let mut count = rest.len().min(buffer.len());
        if short && count > 1 {
            count /= 2;
        }
        buffer[..count].copy_from_slice(&rest[..count]);
        Ok(count)
    }

    fn write_at(&self, offset: u64, parts: &[IoSlice<'_>]) -> io::Result<()> {
        let mut state = self.live()?;
        let fate = state.call()?;
        let mut bytes = Vec::with_capacity(parts.iter().map(|part| part.len()).sum());
        for part in parts {
            bytes.extend_from_slice(part);
        }
        if fate.fault() == Some(DiskFault::Io) {
            bytes.truncate(bytes.len() / 2);
        } else {
            fate.before()?;
        }
        state.write(self.inode, offset, bytes)?;
        fate.always()
    }

    fn sync(&self) -> io::Result<()> {
        let mut state = self.live()?;
        let fate = state.call()?;
        if fate.fault() == Some(DiskFault::Io) {
            state.inodes[self.inode].lose_changes();
        }
        fate.always()?;
        state.inodes[self.inode].sync();
        Ok(())
    }

    fn bytes(&self) -> io::Result<u64> {
        let mut state = self.live()?;
        state.call()?.always()?;
        Ok(state.inodes[self.inode].cached.len() as u64)
    }

    fn forget_cached(&self) -> io::Result<()> {
        let mut state = self.live()?;
        state.call()?.always()?;
        state.inodes[self.inode].forget();
        Ok(())
    }
}

#[cfg(test)]
mod tests;
