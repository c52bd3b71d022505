//! Head of the journal: its owner, the start number of the run, and the start of the log.
//!
//! The file holds two checksummed copies on separate pages. They are written one after the other, with a sync in
//! between. So one of them is always valid, and damage to one does no harm.

use std::io::IoSlice;

use quorate_core::{ClusterId, Incarnation, Life, Mark, NodeId};

use crate::disk::read_full;
use crate::error::{At, is_full};
use crate::format::{Owner, PAGE, Reader, VERSION, Writer, unseal};
use crate::{Disk, DiskFile, JournalError};

pub(crate) const HEAD: &str = "head";
pub(crate) const HEAD_TEMP: &str = "head.tmp";
const MAGIC: [u8; 8] = *b"QRTHEAD\0";
const SIZE: usize = 84;
/// Version of a head whose directory holds further logs. Its fields are those of version 1. Programs
/// that would overlook these logs refuse it.
const BESIDE_LOGS: u32 = 2;

/// Content of the head.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Head {
    /// Increases with every copy written. The highest valid copy counts.
    pub(crate) sequence: u64,
    pub(crate) owner: Owner,
    pub(crate) life: Life,
    /// Oldest segment of the log, or zero if there never was one.
    pub(crate) first_generation: u64,
    /// First record in that segment, and the checksum that it links to.
    pub(crate) first_mark: Mark,
    pub(crate) first_link: u32,
}

impl Head {
    /// Returns the head of a directory that has no segment yet.
    pub(crate) const fn new(owner: Owner, life: Life) -> Self {
        Self {
            sequence: 0,
            owner,
            life,
            first_generation: 0,
            first_mark: Mark(1),
            first_link: owner.first_link(),
        }
    }
}

/// Open head file and its content.
pub(crate) struct HeadFile<D: Disk> {
    file: D::File,
    version: u32,
    pub(crate) head: Head,
}

impl<D: Disk> HeadFile<D> {
    /// Creates the file under a temporary name and renames it once it is durable.
    pub(crate) fn create(disk: &D, head: Head) -> Result<Self, JournalError> {
        let file = disk.create(HEAD_TEMP, 2 * PAGE).at("create", HEAD_TEMP)?;
        let mut this = Self {
            file,
            version: VERSION,
            head,
        };
        this.store(head)?;
        disk.rename(HEAD_TEMP, HEAD).at("rename", HEAD_TEMP)?;
        disk.sync_dir().at("sync directory of", HEAD)?;
        Ok(this)
    }

    /// Reads the newest valid copy from the medium.
    ///
    /// A process that was killed may have written a copy without syncing it. If segments were removed because of it, a
    /// power failure could bring back the old copy, which needs them.
    pub(crate) fn open_durable(disk: &D) -> Result<Self, JournalError> {
        let file = disk.open(HEAD).at("open", HEAD)?;
        file.sync().at("sync", HEAD)?;
        file.forget_cached().at("forget the cache of", HEAD)?;
        Self::read(file)
    }

    /// Reads the newest valid copy without changing anything.
    pub(crate) fn open(disk: &D) -> Result<Self, JournalError> {
        Self::open_as(disk, HEAD)
    }

    /// Reads a head that has another name.
    pub(crate) fn open_as(disk: &D, name: &str) -> Result<Self, JournalError> {
        Self::read(disk.open(name).at("open", name)?)
    }

    fn read(file: D::File) -> Result<Self, JournalError> {
        let mut pages = vec![0; 2 * PAGE as usize];
        read_full(&file, 0, &mut pages).at("read", HEAD)?;
        let copies = pages.chunks(PAGE as usize).map(decode);
        let mut newest: Option<(u32, Head)> = None;
        for copy in copies.collect::<Result<Vec<_>, _>>()?.into_iter().flatten() {
            if newest.is_none_or(|(_, other)| copy.1.sequence > other.sequence) {
                newest = Some(copy);
            }
        }
        let (version, head) = newest.ok_or_else(|| {
            let why =
                "both copies of the head are damaged, so votes and promises of this member may be lost";
            JournalError::corrupt(HEAD, 0, None, why)
        })?;
        Ok(Self {
            file,
            version,
            head,
        })
    }

    /// Records that the directory holds further logs.
    pub(crate) fn mark_beside_logs(&mut self) -> Result<(), JournalError> {
        let before = std::mem::replace(&mut self.version, BESIDE_LOGS);
        if before == BESIDE_LOGS {
            return Ok(());
        }
        self.store(self.head).inspect_err(|_| self.version = before)
    }

    /// Writes both copies, the older one first. Assigns the sequence number itself.
    ///
    /// # Errors
    /// After [`JournalError::NoRoom`], the file holds the old head, or the new one in one copy.
    pub(crate) fn store(&mut self, head: Head) -> Result<(), JournalError> {
        for _ in 0..2 {
            let sequence = self.head.sequence + 1;
            let next = Head { sequence, ..head };
            let copy = encode(self.version, &next);
            let offset = sequence % 2 * PAGE;
            let written = self.file.write_at(offset, &[IoSlice::new(&copy)]);
            if written.as_ref().is_err_and(is_full) {
                let bytes = copy.len() as u64;
                return Err(JournalError::NoRoom { bytes });
            }
            written.at("write", HEAD)?;
            self.file.sync().at("sync", HEAD)?;
            self.head = next;
        }
        Ok(())
    }
}

fn encode(version: u32, head: &Head) -> Vec<u8> {
    Writer::default()
        .bytes(&MAGIC)
        .u32(version)
        .u64(head.sequence)
        .u64(head.owner.cluster.0)
        .u64(head.owner.member.0)
        .u64(head.owner.incarnation.0)
        .u64(head.life.0)
        .u64(head.first_generation)
        .u64(head.first_mark.0)
        .u32(head.first_link)
        .u64(0)
        .sealed()
}

/// Decodes one copy and its version. Returns `None` if it is damaged.
///
/// # Errors
/// [`JournalError::Version`] if the copy is valid but has another version.
fn decode(page: &[u8]) -> Result<Option<(u32, Head)>, JournalError> {
    let Some(body) = unseal(page, SIZE) else {
        return Ok(None);
    };
    let mut body = Reader(body);
    if body.array() != MAGIC {
        return Ok(None);
    }
    let found = body.u32();
    if !(VERSION..=BESIDE_LOGS).contains(&found) {
        return Err(JournalError::Version {
            file: HEAD.to_owned(),
            found,
            known: BESIDE_LOGS,
        });
    }
    Ok(Some((
        found,
        Head {
            sequence: body.u64(),
            owner: Owner {
                cluster: ClusterId(body.u64()),
                member: NodeId(body.u64()),
                incarnation: Incarnation(body.u64()),
            },
            life: Life(body.u64()),
            first_generation: body.u64(),
            first_mark: Mark(body.u64()),
            first_link: body.u32(),
        },
    )))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::MemDisk;

    #[test]
    fn one_damaged_copy_does_no_harm_and_two_are_refused() {
        let disk = MemDisk::new();
        let head = Head {
            sequence: 0,
            owner: Owner {
                cluster: ClusterId(1),
                member: NodeId(2),
                incarnation: Incarnation(3),
            },
            life: Life(4),
            first_generation: 5,
            first_mark: Mark(6),
            first_link: 7,
        };
        assert_eq!(encode(VERSION, &head).len(), SIZE);
        HeadFile::create(&disk, head).expect("create");
        for copy in 0..2u64 {
            for byte in 0..SIZE as u64 {
                let spoilt = disk.fork();
                spoilt.flip(HEAD, (copy * PAGE + byte) * 8 + byte % 8);
                let found = HeadFile::open(&spoilt)
                    .expect("the other copy is whole")
                    .head;
                assert_eq!(
                    Head {
                        sequence: 0,
                        ..found
                    },
                    head
                );
            }
        }
        disk.flip(HEAD, 80);
        disk.flip(HEAD, PAGE * 8 + 80);
        assert!(HeadFile::open(&disk).is_err());
    }
}
