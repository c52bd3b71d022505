//! Simulated disk that loses unsynced data, fills up, fails on command and gets corrupted.

mod decay;
mod medium;

use std::cell::RefCell;
use std::fmt;
use std::io::{self, IoSlice};
use std::rc::Rc;

use quorate_core::Rng;
use quorate_host::LogDisk;
use quorate_journal::{Disk, DiskFile};

pub use medium::Survival;
use medium::{Fate, Medium};

/// Fault during one disk call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum CallFault {
    /// The call fails with an I/O error, and half of a write is done.
    ///
    /// After a failed sync, the page cache shows data that will never reach the medium (Rebello et al., ATC'20).
    Io,
    /// The host loses power during the call.
    ///
    /// The call can have any effect that an unsynced call can have. Later calls have none until the host is up again.
    Crash,
    /// The process dies during the call, but the host stays up. All writes and renames stay visible, synced or not.
    Kill,
}

/// Kinds of corruption of stored data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Rot {
    /// One bit flips.
    Flip,
    /// A sector is overwritten by another one, as by a misdirected write.
    Stray,
    /// A sector reads as zeros.
    Zeros,
    /// A whole file is lost.
    Lost,
    /// A file is empty.
    Empty,
    /// A segment other than the newest reverts to its state after the first sync.
    Old,
}

impl Rot {
    /// All kinds.
    pub const ALL: [Self; 6] = [
        Self::Flip,
        Self::Stray,
        Self::Zeros,
        Self::Lost,
        Self::Empty,
        Self::Old,
    ];
}

/// One data directory of a member, in memory. Clones refer to the same directory.
///
/// A write is visible at once and survives the end of the process. It survives a loss of power only once its file is synced.
/// Until then, [`Survival`] decides which of its 512-byte sectors survive. Names survive in order: a prefix of the
/// creations, renames and removals since the last sync of the directory.
#[derive(Clone)]
pub(crate) struct SimDisk {
    medium: Rc<RefCell<Medium>>,
    /// Set if this shows only the files of one log of a host.
    view: Option<Rc<LogDisk<Self>>>,
}

/// Content of a disk at some time.
pub(crate) struct DiskCopy(Medium);

/// An open file. It fails after a loss of power.
#[derive(Clone)]
pub(crate) struct SimFile {
    medium: Rc<RefCell<Medium>>,
    inode: usize,
    boot: u64,
}

impl SimDisk {
    pub(crate) fn new(rng: Rng) -> Self {
        Self {
            medium: Rc::new(RefCell::new(Medium::new(rng))),
            view: None,
        }
    }

    /// Gives the files of a log on this disk the type of a whole one, so that the code of a member is compiled once.
    #[allow(dead_code, reason = "unused without the protocols")]
    pub(crate) fn showing(&self, view: LogDisk<Self>) -> Self {
        Self {
            medium: Rc::clone(&self.medium),
            view: Some(Rc::new(view)),
        }
    }

    /// Injects `fault` into the `n`th call from now on, once. The next call is 1.
    pub(crate) fn plan(&self, n: u64, fault: CallFault) {
        let mut medium = self.medium.borrow_mut();
        let at = medium.calls + n.max(1);
        medium.planned.push((at, fault));
    }

    /// Removes all planned faults.
    pub(crate) fn repair(&self) {
        let mut medium = self.medium.borrow_mut();
        medium.planned.clear();
        medium.capacity = None;
        medium.short_reads = false;
    }

    /// Limits the space to what is in use plus `spare` bytes. `None` removes the limit.
    ///
    /// If `spare` is odd, overwriting takes new space, too, as on a copy-on-write file system.
    pub(crate) fn limit(&self, spare: Option<u64>) {
        let mut medium = self.medium.borrow_mut();
        medium.copies = spare.is_some_and(|spare| spare % 2 == 1);
        medium.capacity = spare.map(|spare| medium.used() + spare);
    }

    pub(crate) fn short_reads(&self, short: bool) {
        self.medium.borrow_mut().short_reads = short;
    }

    /// Lets files bypass the cache, so that the journal writes its last page again and again. Writes still need a sync.
    pub(crate) fn allow_direct(&self, direct: bool) {
        self.medium.borrow_mut().direct = direct;
    }

    /// Returns `true` if a [`CallFault::Crash`] or [`CallFault::Kill`] ended the host or the process.
    pub(crate) fn is_dead(&self) -> bool {
        self.medium.borrow().ended.is_some()
    }

    /// Lets the next process use the disk after a [`CallFault::Kill`]. Returns `false` if there was none.
    pub(crate) fn outlive(&self) -> bool {
        self.medium.borrow_mut().outlive()
    }

    /// Simulates a loss of power and a restart.
    pub(crate) fn power_loss(&self, survival: Survival) {
        self.medium.borrow_mut().power_loss(survival);
    }

    /// Returns the size of all files in bytes.
    pub(crate) fn used(&self) -> u64 {
        self.medium.borrow().used()
    }

    /// Returns the size of the files whose names begin and end so, in bytes.
    #[allow(dead_code, reason = "unused without the protocols")]
    pub(crate) fn used_by(&self, prefix: &str, suffix: &str) -> u64 {
        let medium = self.medium.borrow();
        let names = medium.names.iter();
        let chosen = names.filter(|(name, _)| name.starts_with(prefix) && name.ends_with(suffix));
        chosen
            .map(|(_, inode)| medium.cached(*inode).len() as u64)
            .sum()
    }

    /// Corrupts any file and returns a description. `None` if no file is old enough.
    ///
    /// The second half of a segment and its last write stay intact.
    pub(crate) fn rot(&self, rot: Rot, rng: &mut Rng) -> Option<String> {
        self.rot_in("", rot, rng)
    }

    /// Corrupts a file whose name begins with `prefix`, as [`Self::rot`] does.
    pub(crate) fn rot_in(&self, prefix: &str, rot: Rot, rng: &mut Rng) -> Option<String> {
        self.medium.borrow_mut().rot(prefix, rot, rng)
    }

    /// Notes where the next records are written, for [`Self::rot_watched`].
    pub(crate) fn watch_writes(&self) {
        for file in &mut self.medium.borrow_mut().inodes {
            file.unwatched = file.writes.len();
        }
    }

    /// Corrupts the first one to three writes to a segment since [`Self::watch_writes`], and returns a description. `None` if there
    /// were too few.
    pub(crate) fn rot_watched(&self, rng: &mut Rng) -> Option<String> {
        self.medium.borrow_mut().rot_watched(rng)
    }

    /// Flips a bit of a file at this offset, or else in its middle.
    pub(crate) fn flip(&self, name: &str, offset: Option<u64>) {
        self.medium.borrow_mut().flip(name, offset);
    }

    /// Returns a copy of what the disk would hold after a loss of power now.
    pub(crate) fn image(&self) -> DiskCopy {
        let mut medium = self.medium.borrow().clone();
        medium.power_loss(Survival::Prefix);
        DiskCopy(medium)
    }

    /// Restores the content of `image`.
    pub(crate) fn go_back(&self, image: DiskCopy) {
        self.medium.borrow_mut().go_back(image.0);
    }

    /// Deletes everything, as if the disk had been replaced.
    pub(crate) fn wipe(&self) {
        self.medium.borrow_mut().wipe();
    }

    fn file(&self, inode: usize) -> SimFile {
        SimFile {
            medium: Rc::clone(&self.medium),
            inode,
            boot: self.medium.borrow().boot,
        }
    }
}

impl fmt::Debug for SimDisk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SimDisk")
            .field("used", &self.used())
            .finish()
    }
}

impl Disk for SimDisk {
    type File = SimFile;

    fn create(&self, name: &str, bytes: u64) -> io::Result<SimFile> {
        if let Some(view) = &self.view {
            return view.create(name, bytes);
        }
        let mut medium = self.medium.borrow_mut();
        let fate = medium.call()?;
        fate.before()?;
        let inode = medium.create(name, bytes)?;
        fate.after()?;
        drop(medium);
        Ok(self.file(inode))
    }

    fn open(&self, name: &str) -> io::Result<SimFile> {
        if let Some(view) = &self.view {
            return view.open(name);
        }
        let mut medium = self.medium.borrow_mut();
        medium.call()?.always()?;
        let inode = medium.inode(name)?;
        drop(medium);
        Ok(self.file(inode))
    }

    fn list(&self) -> io::Result<Vec<String>> {
        if let Some(view) = &self.view {
            return view.list();
        }
        let mut medium = self.medium.borrow_mut();
        medium.call()?.always()?;
        Ok(medium.names())
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        if let Some(view) = &self.view {
            return view.rename(from, to);
        }
        let mut medium = self.medium.borrow_mut();
        let fate = medium.call()?;
        fate.before()?;
        medium.rename(from, to)?;
        fate.after()
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        if let Some(view) = &self.view {
            return view.remove(name);
        }
        let mut medium = self.medium.borrow_mut();
        let fate = medium.call()?;
        fate.before()?;
        medium.remove(name)?;
        fate.after()
    }

    fn sync_dir(&self) -> io::Result<()> {
        let mut medium = self.medium.borrow_mut();
        medium.call()?.always()?;
        medium.sync_names();
        Ok(())
    }
}

impl SimFile {
    fn call(&self) -> io::Result<(std::cell::RefMut<'_, Medium>, Fate)> {
        let mut medium = self.medium.borrow_mut();
        if medium.boot != self.boot {
            return Err(io::Error::other("the machine was restarted"));
        }
        let fate = medium.call()?;
        Ok((medium, fate))
    }
}

impl DiskFile for SimFile {
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        let (medium, fate) = self.call()?;
        fate.always()?;
        let cached = medium.cached(self.inode);
        let rest = cached.get(offset as usize..).unwrap_or_default();
        let mut count = rest.len().min(buffer.len());
        if medium.short_reads && count > 1 {
            count /= 2;
        }
        buffer[..count].copy_from_slice(&rest[..count]);
        Ok(count)
    }

    fn write_at(&self, offset: u64, parts: &[IoSlice<'_>]) -> io::Result<()> {
        let (mut medium, fate) = self.call()?;
        let whole: usize = parts.iter().map(|part| part.len()).sum();
        let arrives = if fate.is(CallFault::Io) {
            whole / 2
        } else {
            whole
        };
        medium.write(self.inode, offset, parts, arrives)?;
        fate.always()
    }

    fn sync(&self) -> io::Result<()> {
        let (mut medium, fate) = self.call()?;
        if fate.is(CallFault::Io) {
            medium.forget_changes(self.inode);
        }
        fate.always()?;
        medium.sync(self.inode);
        Ok(())
    }

    fn bytes(&self) -> io::Result<u64> {
        let (medium, fate) = self.call()?;
        fate.always()?;
        Ok(medium.cached(self.inode).len() as u64)
    }

    fn forget_cached(&self) -> io::Result<()> {
        let (mut medium, fate) = self.call()?;
        fate.always()?;
        medium.forget_cached(self.inode);
        Ok(())
    }

    fn bypass_cache(&self) -> bool {
        self.medium.borrow().direct
    }
}

#[cfg(test)]
mod tests;
