//! Content of a simulated disk: cached data, durable data, and the changes between them.

use std::collections::BTreeMap;
use std::io::{self, IoSlice};

use quorate_core::Rng;

use super::CallFault;

/// Size of an atomic write in bytes.
pub(super) const SECTOR: usize = 512;
/// Offset at which corruption of a segment may begin. Independent of the real format.
pub(super) const HEADER: usize = 4096;

/// Unsynced data that survives a loss of power.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Survival {
    /// Nothing.
    Nothing,
    /// Everything.
    Everything,
    /// The first writes, up to a random one.
    Prefix,
    /// Random sectors, as after torn writes.
    Sectors,
}

#[derive(Clone)]
pub(super) struct Medium {
    pub(super) inodes: Vec<Inode>,
    pub(super) names: BTreeMap<String, usize>,
    pub(super) durable_names: BTreeMap<String, usize>,
    moves: Vec<Move>,
    pub(super) boot: u64,
    pub(super) calls: u64,
    pub(super) planned: Vec<(u64, CallFault)>,
    pub(super) capacity: Option<u64>,
    /// `true` if overwriting takes new space.
    pub(super) copies: bool,
    pub(super) short_reads: bool,
    /// `true` if files can bypass the cache.
    pub(super) direct: bool,
    /// Fault that ended the host or the process.
    pub(super) ended: Option<CallFault>,
    rng: Rng,
}

#[derive(Clone, Default)]
pub(super) struct Inode {
    pub(super) cached: Vec<u8>,
    pub(super) durable: Vec<u8>,
    pub(super) changes: Vec<Change>,
    /// Content after the first sync of a record.
    pub(super) begun: Option<Vec<u8>>,
    /// Offsets of the writes behind the header, ascending.
    pub(super) writes: Vec<usize>,
    /// Number of these writes before the last [`SimDisk::watch_writes`](super::SimDisk::watch_writes).
    pub(super) unwatched: usize,
}

#[derive(Clone, Copy)]
pub(super) enum Change {
    Length(usize),
    Bytes { from: usize, to: usize },
}

#[derive(Clone)]
enum Move {
    Link(String, usize),
    Rename(String, String),
    Unlink(String),
}

/// Fault of the current call.
#[derive(Clone, Copy)]
pub(super) struct Fate(Option<CallFault>);

impl Fate {
    pub(super) fn is(self, fault: CallFault) -> bool {
        self.0 == Some(fault)
    }

    /// Fails a call before it has an effect.
    pub(super) fn before(self) -> io::Result<()> {
        if self.is(CallFault::Io) {
            return Err(io::Error::other("injected I/O error"));
        }
        Ok(())
    }

    /// Fails a call after its effect, because the process has ended.
    pub(super) fn after(self) -> io::Result<()> {
        if self.is(CallFault::Crash) || self.is(CallFault::Kill) {
            return Err(io::Error::other("injected crash"));
        }
        Ok(())
    }

    /// Fails a call for any fault.
    pub(super) fn always(self) -> io::Result<()> {
        self.before()?;
        self.after()
    }
}

impl Medium {
    pub(super) const fn new(rng: Rng) -> Self {
        Self {
            inodes: Vec::new(),
            names: BTreeMap::new(),
            durable_names: BTreeMap::new(),
            moves: Vec::new(),
            boot: 0,
            calls: 0,
            planned: Vec::new(),
            capacity: None,
            copies: false,
            short_reads: false,
            direct: false,
            ended: None,
            rng,
        }
    }

    pub(super) fn call(&mut self) -> io::Result<Fate> {
        if self.ended.is_some() {
            return Err(io::Error::other(
                "the machine has no power, or the process is dead",
            ));
        }
        self.calls += 1;
        if self.planned.is_empty() {
            return Ok(Fate(None));
        }
        let due = self.planned.iter().position(|(at, _)| *at <= self.calls);
        let fault = due.map(|index| self.planned.remove(index).1);
        self.ended = fault.filter(|fault| *fault != CallFault::Io);
        Ok(Fate(fault))
    }

    pub(super) fn used(&self) -> u64 {
        let bytes = self
            .names
            .values()
            .map(|inode| self.inodes[*inode].cached.len());
        bytes.sum::<usize>() as u64
    }

    pub(super) fn names(&self) -> Vec<String> {
        self.names.keys().cloned().collect()
    }

    pub(super) fn inode(&self, name: &str) -> io::Result<usize> {
        self.names
            .get(name)
            .copied()
            .ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    pub(super) fn cached(&self, inode: usize) -> &[u8] {
        &self.inodes[inode].cached
    }

    pub(super) fn create(&mut self, name: &str, bytes: u64) -> io::Result<usize> {
        let replaced = self.inode(name).map_or(0, |inode| self.cached(inode).len());
        self.ensure_room(bytes.saturating_sub(replaced as u64))?;
        self.inodes.push(Inode {
            cached: vec![0; bytes as usize],
            durable: Vec::new(),
            changes: vec![Change::Length(bytes as usize)],
            begun: None,
            writes: Vec::new(),
            unwatched: 0,
        });
        let inode = self.inodes.len() - 1;
        self.names.insert(name.to_owned(), inode);
        self.moves.push(Move::Link(name.to_owned(), inode));
        Ok(inode)
    }

    pub(super) fn rename(&mut self, from: &str, to: &str) -> io::Result<()> {
        let inode = self.names.remove(from).ok_or(io::ErrorKind::NotFound)?;
        self.names.insert(to.to_owned(), inode);
        self.moves
            .push(Move::Rename(from.to_owned(), to.to_owned()));
        Ok(())
    }

    pub(super) fn remove(&mut self, name: &str) -> io::Result<()> {
        self.names.remove(name).ok_or(io::ErrorKind::NotFound)?;
        self.moves.push(Move::Unlink(name.to_owned()));
        Ok(())
    }

    /// Writes the first `arrives` bytes of `parts`.
    pub(super) fn write(
        &mut self,
        inode: usize,
        offset: u64,
        parts: &[IoSlice<'_>],
        arrives: usize,
    ) -> io::Result<()> {
        let from = offset as usize;
        let to = from + arrives;
        let length = self.inodes[inode].cached.len();
        let grows = to.saturating_sub(length);
        self.ensure_room(if self.copies { arrives } else { grows } as u64)?;
        let Inode {
            cached, changes, ..
        } = &mut self.inodes[inode];
        if to > length {
            cached.resize(to, 0);
            changes.push(Change::Length(to));
        }
        // Whole pages begin with records that were written before.
        let old = cached[from..to].iter();
        let pairs = old.zip(parts.iter().flat_map(|part| part.iter()));
        let repeated = pairs.take_while(|(old, new)| self.direct && **old == **new);
        let first_new = from + repeated.count();
        let mut at = from;
        for part in parts {
            let count = part.len().min(to - at);
            cached[at..at + count].copy_from_slice(&part[..count]);
            at += count;
        }
        changes.push(Change::Bytes { from, to });
        let (inode, from) = (&mut self.inodes[inode], first_new);
        if inode.is_record(Change::Bytes { from, to }) {
            inode.writes.retain(|earlier| *earlier < from);
            inode.writes.push(from);
        }
        Ok(())
    }

    pub(super) fn sync(&mut self, inode: usize) {
        let inode = &mut self.inodes[inode];
        let changes = std::mem::take(&mut inode.changes);
        let begins = changes.iter().any(|change| inode.is_record(*change));
        for change in changes {
            inode.carry(change);
        }
        if begins && inode.begun.is_none() {
            inode.begun = Some(inode.durable.clone());
        }
    }

    /// Simulates a failed sync, after which the kernel marks the pages as clean.
    pub(super) fn forget_changes(&mut self, inode: usize) {
        self.inodes[inode].changes.clear();
    }

    /// Rereads clean pages from the medium. Dirty ones stay.
    pub(super) fn forget_cached(&mut self, inode: usize) {
        let inode = &mut self.inodes[inode];
        let dirty = std::mem::take(&mut inode.changes);
        let mut fresh = inode.durable.clone();
        for change in &dirty {
            match *change {
                Change::Length(length) => fresh.resize(length.max(fresh.len()), 0),
                Change::Bytes { from, to } => {
                    fresh.resize(to.max(fresh.len()), 0);
                    fresh[from..to].copy_from_slice(&inode.cached[from..to]);
                }
            }
        }
        (inode.cached, inode.changes) = (fresh, dirty);
    }

    pub(super) fn sync_names(&mut self) {
        if self.moves.is_empty() {
            return;
        }
        self.moves.clear();
        self.durable_names.clone_from(&self.names);
        self.release();
    }

    pub(super) fn power_loss(&mut self, survival: Survival) {
        let moves = std::mem::take(&mut self.moves);
        let kept = match survival {
            Survival::Nothing => 0,
            Survival::Everything => moves.len(),
            Survival::Prefix | Survival::Sectors => self.rng.below(moves.len() as u64 + 1) as usize,
        };
        for change in moves.into_iter().take(kept) {
            change.apply(&mut self.durable_names);
        }
        for inode in &mut self.inodes {
            inode.power_loss(survival, &mut self.rng);
        }
        self.names.clone_from(&self.durable_names);
        self.release();
        self.boot += 1;
        self.ended = None;
    }

    /// Implements [`SimDisk::outlive`](super::SimDisk::outlive).
    pub(super) fn outlive(&mut self) -> bool {
        let killed = self.ended.take_if(|fault| *fault == CallFault::Kill);
        self.boot += u64::from(killed.is_some());
        killed.is_some()
    }

    /// Replaces the content. Planned faults stay.
    pub(super) fn go_back(&mut self, image: Self) {
        let before = std::mem::replace(self, image);
        self.boot = before.boot + 1;
        self.calls = before.calls;
        self.planned = before.planned;
        self.capacity = before.capacity;
        self.short_reads = before.short_reads;
        self.ended = None;
    }

    pub(super) fn wipe(&mut self) {
        let rng = self.rng.fork();
        let boot = self.boot + 1;
        *self = Self {
            boot,
            ..Self::new(rng)
        };
    }

    fn ensure_room(&self, more: u64) -> io::Result<()> {
        match self.capacity {
            Some(capacity) if more > 0 && self.used() + more > capacity => {
                Err(io::ErrorKind::StorageFull.into())
            }
            _ => Ok(()),
        }
    }

    /// Frees files without a name.
    fn release(&mut self) {
        for (number, inode) in self.inodes.iter_mut().enumerate() {
            let named = |names: &BTreeMap<String, usize>| names.values().any(|n| *n == number);
            if !inode.cached.is_empty() && !named(&self.names) && !named(&self.durable_names) {
                *inode = Inode::default();
            }
        }
    }
}

impl Inode {
    /// Returns `true` if the change wrote a record behind the header.
    fn is_record(&self, change: Change) -> bool {
        matches!(change, Change::Bytes { from, .. }
            if from >= HEADER && self.cached.get(from).is_some_and(|first| *first != 0))
    }

    fn carry(&mut self, change: Change) {
        match change {
            Change::Length(length) => self.durable.resize(length, 0),
            Change::Bytes { from, to } => {
                let to = to.min(self.cached.len());
                if self.durable.len() < to {
                    self.durable.resize(to, 0);
                }
                self.durable[from..to].copy_from_slice(&self.cached[from..to]);
            }
        }
    }

    fn power_loss(&mut self, survival: Survival, rng: &mut Rng) {
        let changes = std::mem::take(&mut self.changes);
        if changes.is_empty() && self.cached == self.durable {
            return;
        }
        let pieces: Vec<Change> = changes.into_iter().flat_map(Change::sectors).collect();
        let prefix = rng.below(pieces.len() as u64 + 1) as usize;
        for (index, piece) in pieces.into_iter().enumerate() {
            let survives = match survival {
                Survival::Nothing => false,
                Survival::Everything => true,
                Survival::Prefix => index < prefix,
                Survival::Sectors => rng.one_in(2),
            };
            if survives {
                self.carry(piece);
            }
        }
        self.cached.clone_from(&self.durable);
    }
}

impl Change {
    /// Splits the change into parts that survive or get lost independently.
    fn sectors(self) -> Vec<Self> {
        let Self::Bytes { from, to } = self else {
            return vec![self];
        };
        let first = from / SECTOR;
        let last = to.saturating_sub(1) / SECTOR;
        let piece = |sector: usize| Self::Bytes {
            from: from.max(sector * SECTOR),
            to: to.min((sector + 1) * SECTOR),
        };
        (first..=last).map(piece).collect()
    }
}

impl Move {
    fn apply(self, names: &mut BTreeMap<String, usize>) {
        match self {
            Self::Link(name, inode) => {
                names.insert(name, inode);
            }
            Self::Rename(from, to) => {
                if let Some(inode) = names.remove(&from) {
                    names.insert(to, inode);
                }
            }
            Self::Unlink(name) => {
                names.remove(&name);
            }
        }
    }
}
