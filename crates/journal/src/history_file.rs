//! File in which a member records its place in the history of its cluster.
//!
//! It changes at every start, also on a full disk. So it is overwritten in place, as the head is:
//! two copies, one after the other, with a sync after each.

use std::io::IoSlice;

use crate::disk::read_full;
use crate::error::{At, is_exhausted};
use crate::format::{PAGE, Reader, Writer, unseal};
use crate::{Disk, DiskFile, JournalError};

pub(crate) const HISTORY: &str = "history";
pub(crate) const HISTORY_TEMP: &str = "history.tmp";
const MAGIC: [u8; 8] = *b"QRTHSTRY";
const VERSION: u32 = 1;
/// Size of name, version, sequence and length, in bytes.
const HEADER: usize = 24;
/// Largest file, in bytes.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// Durable bytes that `quorate-engine` defines. A repair leaves them in place.
#[derive(Debug)]
pub struct HistoryFile<D: Disk> {
    disk: D,
    /// Space for each copy, in bytes. Zero if there is no usable file.
    space: u64,
    sequence: u64,
}

impl<D: Disk> HistoryFile<D> {
    /// Returns a file that replaces the present one, if any, when it is first stored.
    pub const fn new(disk: D) -> Self {
        Self {
            disk,
            space: 0,
            sequence: 0,
        }
    }

    /// Opens the file, and returns its content if it exists. That content is durable.
    ///
    /// # Errors
    /// [`JournalError`] if the file cannot be read, has a later version, or both copies are damaged.
    pub fn open(disk: D) -> Result<(Self, Option<Vec<u8>>), JournalError> {
        let mut this = Self::new(disk);
        let content = this.load(|file| {
            // A killed process may have left a copy in the cache only.
            file.sync()?;
            file.forget_cached()
        })?;
        Ok((this, content))
    }

    /// Returns the content of the file if it exists, without changing anything.
    ///
    /// # Errors
    /// As [`HistoryFile::open`].
    pub fn read(disk: D) -> Result<Option<Vec<u8>>, JournalError> {
        Self::new(disk).load(|_| Ok(()))
    }

    fn load(
        &mut self,
        prepare: fn(&D::File) -> std::io::Result<()>,
    ) -> Result<Option<Vec<u8>>, JournalError> {
        let names = self.disk.list().at("list", "the directory")?;
        if !names.iter().any(|name| name == HISTORY) {
            return Ok(None);
        }
        let file = self.disk.open(HISTORY).at("open", HISTORY)?;
        prepare(&file).at("sync", HISTORY)?;
        let length = file.bytes().at("measure", HISTORY)?.min(FILE_BYTES_MAX);
        let mut bytes = vec![0; length as usize];
        read_full(&file, 0, &mut bytes).at("read", HISTORY)?;
        let (first, second) = bytes.split_at(bytes.len() / 2);
        let (sequence, content) = decode(first)?.max(decode(second)?).ok_or_else(|| {
            JournalError::corrupt(HISTORY, 0, None, "both copies of the record are damaged")
        })?;
        (self.space, self.sequence) = (length / 2, sequence);
        Ok(Some(content.to_vec()))
    }

    /// Replaces the content durably.
    ///
    /// # Errors
    /// [`JournalError::NoRoom`] if the disk is full and the file needs new space, or another error
    /// if the disk failed. The file then holds the old content or the new one.
    pub fn store(&mut self, content: &[u8]) -> Result<(), JournalError> {
        let bytes = (HEADER + content.len() + 4) as u64;
        let written = if bytes <= self.space {
            self.overwrite(content)
        } else {
            self.create(content, bytes.next_power_of_two().max(PAGE))
        };
        match written {
            Err(error) if is_exhausted(&error) => Err(JournalError::NoRoom { bytes }),
            written => written.at("write", HISTORY),
        }
    }

    fn overwrite(&mut self, content: &[u8]) -> std::io::Result<()> {
        let file = self.disk.open(HISTORY)?;
        for _ in 0..2 {
            // The copy that a crash may have torn goes first.
            let sequence = self.sequence + 1;
            let copy = encode(sequence, content);
            file.write_at(sequence % 2 * self.space, &[IoSlice::new(&copy)])?;
            file.sync()?;
            self.sequence = sequence;
        }
        Ok(())
    }

    fn create(&mut self, content: &[u8], space: u64) -> std::io::Result<()> {
        let file = self.disk.create(HISTORY_TEMP, 2 * space)?;
        for sequence in 0..2 {
            let copy = encode(sequence, content);
            file.write_at(sequence * space, &[IoSlice::new(&copy)])?;
        }
        file.sync()?;
        self.disk.rename(HISTORY_TEMP, HISTORY)?;
        (self.space, self.sequence) = (space, 1);
        self.disk.sync_dir()
    }
}

fn encode(sequence: u64, content: &[u8]) -> Vec<u8> {
    let header = Writer::default().bytes(&MAGIC).u32(VERSION).u64(sequence);
    header.u32(content.len() as u32).bytes(content).sealed()
}

/// Returns the sequence number and the content of a copy, or `None` if it is damaged.
fn decode(copy: &[u8]) -> Result<Option<(u64, &[u8])>, JournalError> {
    let Some(mut header) = copy.get(..HEADER).map(Reader) else {
        return Ok(None);
    };
    let (magic, found) = (header.array(), header.u32());
    let (sequence, length) = (header.u64(), header.u32() as usize);
    let Some(body) = unseal(copy, HEADER + length + 4).filter(|_| magic == MAGIC) else {
        return Ok(None);
    };
    if found != VERSION {
        let (file, known) = (HISTORY.to_owned(), VERSION);
        return Err(JournalError::Version { file, found, known });
    }
    Ok(Some((sequence, &body[HEADER..])))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{DiskFault, MemDisk};

    fn read(disk: &MemDisk) -> Result<Option<Vec<u8>>, JournalError> {
        HistoryFile::read(disk.clone())
    }

    #[test]
    fn a_crash_at_any_call_leaves_the_old_content_or_the_new_one() {
        let (old, small, large) = (vec![1; 2000], vec![2; 3000], vec![3; 9000]);
        let disk = MemDisk::new();
        HistoryFile::new(disk.clone()).store(&old).expect("works");
        for new in [small, large] {
            for calls in 1.. {
                let crashing = disk.fork();
                let (mut file, _) = HistoryFile::open(crashing.clone()).expect("whole");
                crashing.fail_call(calls, DiskFault::Crash);
                let stored = file.store(&new);
                let mut survives = false;
                crashing.power_loss(|| {
                    survives = !survives;
                    survives
                });
                let found = read(&crashing).expect("one copy is whole").expect("there");
                assert!(found == new || (found == old && stored.is_err()), "{calls}");
                if stored.is_ok() {
                    break;
                }
            }
        }
    }

    #[test]
    fn one_damaged_copy_does_no_harm_and_two_are_refused() {
        let disk = MemDisk::new();
        let mut file = HistoryFile::new(disk.clone());
        file.store(b"old").expect("works");
        file.store(b"new").expect("works");
        for bit in (0..31 * 8).flat_map(|bit| [bit, PAGE * 8 + bit]) {
            let damaged = disk.fork();
            damaged.flip(HISTORY, bit);
            assert_eq!(
                read(&damaged).expect("one is whole").expect("there"),
                b"new"
            );
        }
        disk.flip(HISTORY, 100);
        disk.flip(HISTORY, PAGE * 8 + 100);
        assert!(matches!(read(&disk), Err(JournalError::Corrupt { .. })));
    }

    /// The bytes described in crates/journal/FORMAT.md. All later versions must read them.
    #[test]
    fn the_format_is_the_documented_one() {
        let disk = MemDisk::new();
        HistoryFile::new(disk.clone()).store(b"hi").expect("works");
        let bytes = disk.contents(HISTORY).expect("written");
        let copy = b"QRTHSTRY\x01\0\0\0\x01\0\0\0\0\0\0\0\x02\0\0\0hi";
        let sealed = [&copy[..], &crc32c::crc32c(copy).to_le_bytes()].concat();
        assert_eq!((bytes.len(), &bytes[4096..4096 + 30]), (8192, &sealed[..]));
    }
}
