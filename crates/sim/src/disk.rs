//! Simulated disk that loses unsynced data, fills up, fails on command and gets corrupted.
//!
//! A [`MemDisk`] holds the files. This adds the end of processes, and draws what is lost.

mod decay;

use std::cell::RefCell;
use std::fmt;
use std::io::{self, IoSlice};
use std::rc::Rc;

use quorate_core::Rng;
use quorate_engine::LogDisk;
use quorate_journal::{Disk, DiskFault, DiskFile, MemDisk, MemFile, UnsyncedPart};

use decay::WriteHistory;

/// Unsynced data that survives a loss of power.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Survival {
    /// Nothing.
    Nothing,
    /// Everything.
    Everything,
    /// The first writes, up to a random one.
    Prefix,
    /// Random sectors, as after torn writes, and random changes of names.
    Sectors,
}

impl Survival {
    /// Sets the flags of the changes that survive.
    fn choose(self, part: UnsyncedPart, survivors: &mut [bool], rng: &mut Rng) {
        let is_file = part == UnsyncedPart::File;
        let is_random = matches!(self, Self::Prefix | Self::Sectors);
        let count = survivors.len() as u64;
        let prefix = (is_file || is_random).then(|| rng.below(count + 1) as usize);
        for (index, survives) in survivors.iter_mut().enumerate() {
            *survives = match self {
                Self::Nothing => false,
                Self::Everything => true,
                Self::Sectors => rng.one_in(2),
                Self::Prefix => Some(index) < prefix,
            };
        }
    }
}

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
/// Until then, [`Survival`] decides which of its 512-byte sectors survive, and which of the creations, renames and
/// removals since the last sync of the directory. Only those of one name keep their order.
#[derive(Clone)]
pub(crate) struct SimDisk {
    state: Rc<RefCell<State>>,
    /// Set if this shows only the files of one log of a host.
    view: Option<Rc<LogDisk<Self>>>,
}

/// Part of a disk that a copy takes along.
#[derive(Clone)]
pub(crate) struct DiskCopy {
    files: MemDisk,
    history: WriteHistory,
    /// `true` if files can bypass the cache.
    direct: bool,
    rng: Rng,
}

struct State {
    content: DiskCopy,
    /// Number of the process that uses the disk. Files that an earlier one has opened are invalid.
    process: u64,
    calls: u64,
    /// Faults by the number of their call. They stay planned through a loss of power.
    planned: Vec<(u64, CallFault)>,
    capacity: Option<u64>,
    short_reads: bool,
    /// Fault that ended the host or the process.
    ended: Option<CallFault>,
}

/// An open file. It fails after the end of its process.
#[derive(Clone)]
pub(crate) struct SimFile {
    state: Rc<RefCell<State>>,
    file: MemFile,
    process: u64,
}

impl DiskCopy {
    fn power_loss(&mut self, survival: Survival) {
        let rng = &mut self.rng;
        self.files
            .power_loss_with(|part, survivors| survival.choose(part, survivors, rng));
        self.history.on_power_loss();
    }
}

impl State {
    fn new(rng: Rng, process: u64) -> Self {
        let files = MemDisk::new();
        files.set_separate_lengths(true);
        files.set_unordered_names(true);
        Self {
            content: DiskCopy {
                files,
                history: WriteHistory::default(),
                direct: false,
                rng,
            },
            process,
            calls: 0,
            planned: Vec::new(),
            capacity: None,
            short_reads: false,
            ended: None,
        }
    }

    /// Counts a call. If a fault is due, injects it into the next call of the files and returns it.
    fn call(&mut self) -> io::Result<Option<CallFault>> {
        if self.ended.is_some() {
            return Err(io::Error::other(
                "the machine has no power, or the process is dead",
            ));
        }
        self.calls += 1;
        let Some(due) = self.planned.iter().position(|(at, _)| *at <= self.calls) else {
            return Ok(None);
        };
        let (_, fault) = self.planned.remove(due);
        self.ended = (fault != CallFault::Io).then_some(fault);
        let injected = self.ended.map_or(DiskFault::Io, |_| DiskFault::Crash);
        self.content.files.fail_call(1, injected);
        Ok(Some(fault))
    }

    /// Lets a new process use the files, with the limits that are in force.
    fn restart(&mut self) {
        self.process += 1;
        self.ended = None;
        self.content.files.thaw();
        self.apply_limits();
    }

    fn apply_limits(&self) {
        self.content.files.set_capacity(self.capacity);
        self.content.files.set_short_reads(self.short_reads);
    }
}

impl SimDisk {
    pub(crate) fn new(rng: Rng) -> Self {
        Self {
            state: Rc::new(RefCell::new(State::new(rng, 0))),
            view: None,
        }
    }

    /// Runs reads that are no calls of the member: no planned fault strikes or counts them.
    pub(crate) fn without_faults<R>(&self, read: impl FnOnce() -> R) -> R {
        let planned = std::mem::take(&mut self.state.borrow_mut().planned);
        let calls = self.state.borrow().calls;
        let result = read();
        let mut state = self.state.borrow_mut();
        state.planned = planned;
        state.calls = calls;
        result
    }

    /// Gives the files of a log on this disk the type of a whole one, so that the code of a member is compiled once.
    #[allow(dead_code, reason = "unused without the protocols")]
    pub(crate) fn showing(&self, view: LogDisk<Self>) -> Self {
        Self {
            state: Rc::clone(&self.state),
            view: Some(Rc::new(view)),
        }
    }

    /// Injects `fault` into the `n`th call from now on, once. The next call is 1.
    pub(crate) fn plan(&self, n: u64, fault: CallFault) {
        let mut state = self.state.borrow_mut();
        let at = state.calls + n.max(1);
        state.planned.push((at, fault));
    }

    /// Removes all planned faults.
    pub(crate) fn repair(&self) {
        let mut state = self.state.borrow_mut();
        state.planned.clear();
        state.capacity = None;
        state.short_reads = false;
        state.apply_limits();
    }

    /// Limits the space to what is in use plus `spare` bytes. `None` removes the limit.
    ///
    /// If `spare` is odd, overwriting takes new space, too, as on a copy-on-write file system.
    pub(crate) fn limit(&self, spare: Option<u64>) {
        let capacity = spare.map(|spare| self.used() + spare);
        let mut state = self.state.borrow_mut();
        let copies = spare.is_some_and(|spare| spare % 2 == 1);
        state.content.files.set_copy_on_write(copies);
        state.capacity = capacity;
        state.apply_limits();
    }

    pub(crate) fn short_reads(&self, short: bool) {
        let mut state = self.state.borrow_mut();
        state.short_reads = short;
        state.apply_limits();
    }

    /// Lets files bypass the cache, so that the journal writes its last page again and again. Writes still need a sync.
    pub(crate) fn allow_direct(&self, direct: bool) {
        self.state.borrow_mut().content.direct = direct;
    }

    /// Returns `true` if a [`CallFault::Crash`] or [`CallFault::Kill`] ended the host or the process.
    pub(crate) fn is_dead(&self) -> bool {
        self.state.borrow().ended.is_some()
    }

    /// Lets the next process use the disk after a [`CallFault::Kill`]. Returns `false` if there was none.
    pub(crate) fn outlive(&self) -> bool {
        let mut state = self.state.borrow_mut();
        let was_killed = state.ended == Some(CallFault::Kill);
        if was_killed {
            state.restart();
        }
        was_killed
    }

    /// Simulates a loss of power and a restart.
    pub(crate) fn power_loss(&self, survival: Survival) {
        let mut state = self.state.borrow_mut();
        state.content.power_loss(survival);
        state.restart();
    }

    /// Returns the size of all files in bytes.
    pub(crate) fn used(&self) -> u64 {
        self.used_by("", "")
    }

    /// Returns the size of the files whose names begin and end so, in bytes.
    pub(crate) fn used_by(&self, prefix: &str, suffix: &str) -> u64 {
        let files = &self.state.borrow().content.files;
        files.used_by(|name| name.starts_with(prefix) && name.ends_with(suffix))
    }

    /// Returns a copy of what the disk would hold after a loss of power now.
    pub(crate) fn image(&self) -> DiskCopy {
        let mut copy = self.state.borrow().content.clone();
        copy.files = copy.files.fork();
        copy.power_loss(Survival::Prefix);
        copy
    }

    /// Restores the content of `image`. Planned faults stay.
    pub(crate) fn go_back(&self, image: DiskCopy) {
        let mut state = self.state.borrow_mut();
        state.content = image;
        state.restart();
    }

    /// Deletes everything, as if the disk had been replaced.
    pub(crate) fn wipe(&self) {
        let mut state = self.state.borrow_mut();
        *state = State::new(state.content.rng.fork(), state.process + 1);
    }

    /// Makes one call of the files, with the fault that is due.
    fn call<R>(&self, call: impl FnOnce(&MemDisk) -> io::Result<R>) -> io::Result<R> {
        let mut state = self.state.borrow_mut();
        state.call()?;
        call(&state.content.files)
    }

    fn file(&self, file: MemFile) -> SimFile {
        SimFile {
            state: Rc::clone(&self.state),
            file,
            process: self.state.borrow().process,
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
        match &self.view {
            Some(view) => view.create(name, bytes),
            None => Ok(self.file(self.call(|files| files.create(name, bytes))?)),
        }
    }

    fn open(&self, name: &str) -> io::Result<SimFile> {
        match &self.view {
            Some(view) => view.open(name),
            None => Ok(self.file(self.call(|files| files.open(name))?)),
        }
    }

    fn list(&self) -> io::Result<Vec<String>> {
        match &self.view {
            Some(view) => view.list(),
            None => self.call(MemDisk::list),
        }
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        match &self.view {
            Some(view) => view.rename(from, to),
            None => self.call(|files| files.rename(from, to)),
        }
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        match &self.view {
            Some(view) => view.remove(name),
            None => self.call(|files| files.remove(name)),
        }
    }

    fn sync_dir(&self) -> io::Result<()> {
        self.call(MemDisk::sync_dir)?;
        let content = &mut self.state.borrow_mut().content;
        content.history.forget_removed(&content.files);
        Ok(())
    }
}

impl SimFile {
    /// Counts a call, as [`State::call`] does.
    fn call(&self) -> io::Result<Option<CallFault>> {
        let mut state = self.state.borrow_mut();
        if state.process != self.process {
            return Err(io::Error::other("the machine was restarted"));
        }
        state.call()
    }
}

impl DiskFile for SimFile {
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        self.call()?;
        self.file.read_at(offset, buffer)
    }

    fn write_at(&self, offset: u64, parts: &[IoSlice<'_>]) -> io::Result<()> {
        let fault = self.call()?;
        let whole: usize = parts.iter().map(|part| part.len()).sum();
        let arrives = if fault == Some(CallFault::Io) {
            whole / 2
        } else {
            whole
        };
        let (content, from) = (&mut self.state.borrow_mut().content, offset as usize);
        // Whole pages begin with records that were written before.
        let repeated = if content.direct {
            decay::repeated(&self.file, from, parts).min(arrives)
        } else {
            0
        };
        let result = self.file.write_at(offset, parts);
        if !matches!(&result, Err(error) if error.kind() == io::ErrorKind::StorageFull) {
            content.history.on_write(&self.file, from, from + repeated);
        }
        result
    }

    fn sync(&self) -> io::Result<()> {
        let fault = self.call()?;
        let result = self.file.sync();
        let history = &mut self.state.borrow_mut().content.history;
        match fault {
            None => history.on_sync(&self.file),
            Some(CallFault::Io) => history.on_writes_lost(&self.file),
            Some(CallFault::Crash | CallFault::Kill) => {}
        }
        result
    }

    fn bytes(&self) -> io::Result<u64> {
        self.call()?;
        self.file.bytes()
    }

    fn forget_cached(&self) -> io::Result<()> {
        self.call()?;
        self.file.forget_cached()
    }

    fn bypass_cache(&self) -> bool {
        self.state.borrow().content.direct
    }
}

#[cfg(test)]
mod tests;
