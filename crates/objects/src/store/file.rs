//! The file below redb. It checks each block that it reads, and never syncs.
//!
//! redb checks its pages only in a repair, so damage could otherwise hide an object. The checksums
//! stay in memory, because no file outlasts a crash.

use std::fs::File;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use crc32c::crc32c;
use quorate::parts::{leave_worker, lock};
use redb::backends::FileBackend;
use redb::{BackendError, StorageBackend};

/// Size of a page of redb.
const BLOCK_BYTES: usize = 4096;
const BLOCK: u64 = BLOCK_BYTES as u64;

/// Checksums of the blocks of one file.
#[derive(Debug, Default)]
pub(super) struct Checksums {
    sums: Mutex<Vec<u32>>,
    is_damaged: AtomicBool,
}

impl Checksums {
    pub(super) fn new(sums: Vec<u32>) -> Self {
        Self {
            sums: sums.into(),
            is_damaged: false.into(),
        }
    }

    pub(super) fn all(&self) -> Vec<u32> {
        lock(&self.sums).clone()
    }

    pub(super) fn is_damaged(&self) -> bool {
        self.is_damaged.load(Ordering::Relaxed)
    }

    fn check(&self, offset: u64, blocks: &[u8]) -> io::Result<()> {
        let numbered = ((offset / BLOCK) as usize..).zip(blocks.chunks(BLOCK_BYTES));
        for (number, block) in numbered {
            let sum = crc32c(block);
            if lock(&self.sums).get(number) != Some(&sum) {
                self.is_damaged.store(true, Ordering::Relaxed);
                return Err(io::Error::other(format!("block {number} is damaged")));
            }
        }
        Ok(())
    }

    fn set(&self, offset: u64, blocks: &[u8]) {
        let mut sums = lock(&self.sums);
        let places = sums.iter_mut().skip((offset / BLOCK) as usize);
        for (sum, block) in places.zip(blocks.chunks(BLOCK_BYTES)) {
            *sum = crc32c(block);
        }
    }
}

#[derive(Debug)]
pub(super) struct CheckedFile {
    file: FileBackend,
    checksums: Arc<Checksums>,
}

impl CheckedFile {
    pub(super) fn new(file: File, checksums: Arc<Checksums>) -> Self {
        let file = FileBackend::new(file);
        Self { file, checksums }
    }

    /// Reads the whole blocks around some bytes, and returns the place of those within them.
    fn read_around(&self, offset: u64, length: usize) -> Result<(Vec<u8>, usize), BackendError> {
        let start = (offset % BLOCK) as usize;
        let mut blocks = vec![0; (start + length).next_multiple_of(BLOCK_BYTES)];
        self.read(offset - start as u64, &mut blocks)?;
        Ok((blocks, start))
    }
}

const fn is_aligned(offset: u64, length: usize) -> bool {
    offset.is_multiple_of(BLOCK) && length.is_multiple_of(BLOCK_BYTES)
}

impl StorageBackend for CheckedFile {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(lock(&self.checksums.sums).len() as u64 * BLOCK)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        if is_aligned(offset, out.len()) {
            // Only a miss of the cache waits for the disk, so only that frees tokio's worker.
            leave_worker(|| self.file.read(offset, out))?;
            self.checksums.check(offset, out)?;
        } else {
            let (blocks, start) = self.read_around(offset, out.len())?;
            out.copy_from_slice(&blocks[start..start + out.len()]);
        }
        Ok(())
    }

    fn set_len(&self, length: u64) -> Result<(), BackendError> {
        let blocks = length.div_ceil(BLOCK);
        self.file.set_len(blocks * BLOCK)?;
        lock(&self.checksums.sums).resize(blocks as usize, crc32c(&[0; BLOCK_BYTES]));
        Ok(())
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        if is_aligned(offset, data.len()) {
            self.checksums.set(offset, data);
            return self.file.write(offset, data);
        }
        let (mut blocks, start) = self.read_around(offset, data.len())?;
        blocks[start..start + data.len()].copy_from_slice(data);
        self.write(offset - start as u64, &blocks)
    }
}
