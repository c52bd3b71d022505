//! State of a [`MemDisk`](super::MemDisk): visible data, durable data, and the changes in between.

use std::collections::BTreeMap;
use std::io;

use super::{DiskFault, UnsyncedPart};

/// Size that a medium writes completely or not at all, in bytes.
const SECTOR: u64 = 512;

#[derive(Clone, Default)]
#[allow(clippy::struct_excessive_bools, reason = "independent switches")]
pub(super) struct State {
    pub(super) inodes: Vec<Inode>,
    pub(super) names: BTreeMap<String, usize>,
    pub(super) durable_names: BTreeMap<String, usize>,
    /// Directory changes since the last sync of the directory.
    moves: Vec<Move>,
    /// Number of power failures. Files opened before the last one are invalid.
    pub(super) boot: u64,
    pub(super) calls: u64,
    pub(super) plan: Option<(u64, DiskFault)>,
    pub(super) frozen: bool,
    pub(super) capacity: Option<u64>,
    /// Set if overwriting uses new space.
    pub(super) copies: bool,
    /// Set if a write that extends a file changes its length first.
    pub(super) separate_lengths: bool,
    /// Set if changes of different names can become durable in any order.
    pub(super) unordered_names: bool,
    pub(super) short_reads: bool,
}

/// File without its name.
#[derive(Clone, Default)]
pub(super) struct Inode {
    /// Content that a read returns.
    pub(super) cached: Vec<u8>,
    /// Content that survives a power failure.
    pub(super) durable: Vec<u8>,
    /// Changes that the next sync applies to `durable`.
    pub(super) changes: Vec<Change>,
    /// `true` if `cached` may differ from what `durable` and `changes` give.
    is_cache_apart: bool,
}

#[derive(Clone)]
pub(super) enum Change {
    Length(usize),
    Write { offset: u64, bytes: Vec<u8> },
}

#[derive(Clone)]
enum Move {
    Link(String, usize),
    Rename(String, String),
    Unlink(String),
}

/// Fault planned for the current call.
#[derive(Clone, Copy)]
pub(super) struct Fate(Option<DiskFault>);

impl Fate {
    pub(super) fn fault(self) -> Option<DiskFault> {
        self.0
    }

    /// Fails a call that must have no effect.
    pub(super) fn before(self) -> io::Result<()> {
        match self.0 {
            None | Some(DiskFault::Crash) => Ok(()),
            Some(DiskFault::Io) => Err(io::Error::other("injected I/O error")),
            Some(DiskFault::Full) => Err(io::ErrorKind::StorageFull.into()),
        }
    }

    /// Fails a call after its effect, because the process dies.
    pub(super) fn after(self) -> io::Result<()> {
        match self.0 {
            Some(DiskFault::Crash) => Err(io::Error::other("injected crash")),
            None | Some(DiskFault::Io | DiskFault::Full) => Ok(()),
        }
    }

    /// Fails a call that can be treated as without effect: a read or a sync.
    pub(super) fn always(self) -> io::Result<()> {
        self.before()?;
        self.after()
    }
}

impl State {
    /// Counts a call and returns its planned fault.
    pub(super) fn call(&mut self) -> io::Result<Fate> {
        if self.frozen {
            return Err(io::Error::other("the disk is frozen"));
        }
        self.calls += 1;
        match self.plan {
            Some((at, fault)) if at == self.calls => {
                self.plan = None;
                self.frozen = fault == DiskFault::Crash;
                Ok(Fate(Some(fault)))
            }
            _ => Ok(Fate(None)),
        }
    }

    pub(super) fn create(&mut self, name: &str, bytes: u64) -> io::Result<usize> {
        let replaced = self
            .names
            .get(name)
            .map_or(0, |old| self.inodes[*old].cached.len());
        self.ensure_room(bytes.saturating_sub(replaced as u64))?;
        let length = bytes as usize;
        self.inodes.push(Inode {
            cached: vec![0; length],
            durable: Vec::new(),
            changes: vec![Change::Length(length)],
            is_cache_apart: false,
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

    pub(super) fn write(&mut self, inode: usize, offset: u64, bytes: Vec<u8>) -> io::Result<()> {
        let end = offset + bytes.len() as u64;
        let length = self.inodes[inode].cached.len() as u64;
        let grows = end.saturating_sub(length);
        self.ensure_room(if self.copies { end - offset } else { grows })?;
        let inode = &mut self.inodes[inode];
        if grows > 0 && self.separate_lengths {
            inode.changes.push(Change::Length(end as usize));
        }
        let change = Change::Write { offset, bytes };
        change.apply(&mut inode.cached);
        inode.changes.push(change);
        Ok(())
    }

    pub(super) fn used_by(&self, counts: impl Fn(&str) -> bool) -> u64 {
        let files = self.names.iter().filter(|(name, _)| counts(name));
        files
            .map(|(_, inode)| self.inodes[*inode].cached.len() as u64)
            .sum()
    }

    fn ensure_room(&self, more: u64) -> io::Result<()> {
        match self.capacity {
            Some(capacity) if more > 0 && self.used_by(|_| true) + more > capacity => {
                Err(io::ErrorKind::StorageFull.into())
            }
            _ => Ok(()),
        }
    }

    pub(super) fn sync_dir(&mut self) {
        if !self.moves.is_empty() {
            self.moves.clear();
            self.durable_names.clone_from(&self.names);
            self.release();
        }
    }

    /// Frees the files without a name. All names must be durable.
    fn release(&mut self) {
        let mut is_named = vec![false; self.inodes.len()];
        for number in self.names.values() {
            is_named[*number] = true;
        }
        for (inode, is_named) in self.inodes.iter_mut().zip(is_named) {
            let is_free = inode.cached.is_empty() && inode.changes.is_empty();
            if !is_free && !is_named {
                *inode = Inode::default();
            }
        }
    }

    pub(super) fn unsynced(&self) -> usize {
        let changes = self.inodes.iter().flat_map(|inode| &inode.changes);
        self.moves.len() + changes.map(|change| change.pieces().count()).sum::<usize>()
    }

    pub(super) fn power_loss(&mut self, choose: &mut dyn FnMut(UnsyncedPart, &mut [bool])) {
        let mut survivors = |part, count| {
            let mut flags = vec![false; count];
            choose(part, &mut flags);
            flags
        };
        let flags = survivors(UnsyncedPart::Directory, self.moves.len());
        let mut lost = Vec::new();
        for (change, survives) in self.moves.drain(..).zip(flags) {
            let precedes = |other: &Move| !self.unordered_names || other.shares_name(&change);
            if survives && !lost.iter().any(precedes) {
                change.apply(&mut self.durable_names);
            } else {
                lost.push(change);
            }
        }
        for inode in &mut self.inodes {
            // After a failed sync, the cache differs although no change is left.
            if inode.changes.is_empty() && inode.cached == inode.durable {
                continue;
            }
            let pieces: Vec<Change> = inode.changes.iter().flat_map(Change::pieces).collect();
            inode.lose_changes();
            let flags = survivors(UnsyncedPart::File, pieces.len());
            let kept = pieces
                .into_iter()
                .zip(flags)
                .filter(|(_, survives)| *survives);
            inode.changes = kept.map(|(piece, _)| piece).collect();
            inode.sync();
            inode.forget();
        }
        self.names.clone_from(&self.durable_names);
        self.release();
        self.boot += 1;
        self.plan = None;
        self.frozen = false;
    }
}

impl Inode {
    /// Creates a file whose whole content is durable.
    pub(super) fn holding(contents: Vec<u8>) -> Self {
        Self {
            durable: contents.clone(),
            cached: contents,
            ..Self::default()
        }
    }

    pub(super) fn sync(&mut self) {
        for change in self.changes.drain(..) {
            change.apply(&mut self.durable);
        }
    }

    /// Keeps the unsynced changes from the medium. The cache shows them until it is forgotten.
    pub(super) fn lose_changes(&mut self) {
        self.changes.clear();
        self.is_cache_apart = true;
    }

    pub(super) fn forget(&mut self) {
        // A snapshot asks for this after every few chunks, so it must not cost the whole file.
        if !std::mem::take(&mut self.is_cache_apart) {
            return;
        }
        self.cached.clone_from(&self.durable);
        for change in &self.changes {
            change.apply(&mut self.cached);
        }
    }

    /// Flips bits of a byte in all copies of the content.
    pub(super) fn flip(&mut self, byte: usize, bits: u8) {
        self.cached[byte] ^= bits;
        // The medium may not have this byte yet.
        self.is_cache_apart = true;
        if let Some(byte) = self.durable.get_mut(byte) {
            *byte ^= bits;
        }
        for change in &mut self.changes {
            if let Change::Write { offset, bytes } = change
                && let Some(at) = byte.checked_sub(*offset as usize)
                && let Some(byte) = bytes.get_mut(at)
            {
                *byte ^= bits;
            }
        }
    }
}

impl Change {
    fn apply(&self, contents: &mut Vec<u8>) {
        match self {
            Self::Length(length) => contents.resize(*length, 0),
            Self::Write { offset, bytes } => {
                let start = *offset as usize;
                let end = start + bytes.len();
                if contents.len() < end {
                    contents.resize(end, 0);
                }
                contents[start..end].copy_from_slice(bytes);
            }
        }
    }

    /// Splits the change into parts that survive a power failure independently.
    fn pieces(&self) -> Box<dyn Iterator<Item = Self> + '_> {
        match self {
            Self::Length(_) => Box::new(std::iter::once(self.clone())),
            Self::Write { offset, bytes } => Box::new(sectors(*offset, bytes)),
        }
    }
}

fn sectors(mut offset: u64, mut bytes: &[u8]) -> impl Iterator<Item = Change> {
    std::iter::from_fn(move || {
        let count = (SECTOR - offset % SECTOR).min(bytes.len() as u64);
        let (piece, rest) = bytes.split_at(count as usize);
        let change = Change::Write {
            offset,
            bytes: piece.to_vec(),
        };
        offset += count;
        bytes = rest;
        (count > 0).then_some(change)
    })
}

impl Move {
    fn names(&self) -> [&str; 2] {
        match self {
            Self::Link(name, _) | Self::Unlink(name) => [name, name],
            Self::Rename(from, to) => [from, to],
        }
    }

    fn shares_name(&self, other: &Self) -> bool {
        self.names().iter().any(|name| other.names().contains(name))
    }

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
