//! Checksums of the blocks of a file.
//!
//! They are kept in memory, beside the file, so a database keeps SQLite's own format. They need not
//! survive a crash, because the file does not either. Unlike a checksum within a page, they also
//! expose a write that the disk has lost or misplaced.

use std::fs::File;
use std::io::{self, BufReader, Read, Seek, SeekFrom, Write};
use std::ops::Range;
use std::path::Path;
use std::sync::Mutex;

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use crate::guard::lock;

/// Size of the pages of a new database, in bytes.
pub(crate) const USUAL_PAGE_BYTES: u64 = 4096;
const WAL_HEADER_BYTES: u64 = 32;
const FRAME_HEADER_BYTES: u64 = 24;
/// Checksum of a block that was never written, and so has only zeros.
const UNWRITTEN: u32 = 0;

/// Reason for which a copy halts if a checksum is wrong.
pub(crate) const DAMAGED: &str = "the disk has returned other bytes than were written, so the copy \
    is restored from its snapshot: check the disk";

/// File without checks.
pub(crate) trait RawFile {
    type Error;

    /// Fills `buffer`, with zeros behind the end of the file.
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> Result<(), Self::Error>;
    fn write_at(&self, offset: u64, data: &[u8]) -> Result<(), Self::Error>;
    /// Notes that the file is damaged, and returns the error for that.
    fn on_damage(&self) -> Self::Error;
}

impl RawFile for File {
    type Error = io::Error;

    fn read_at(mut self: &Self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        self.seek(SeekFrom::Start(offset))?;
        self.chain(io::repeat(0)).read_exact(buffer)
    }

    fn write_at(mut self: &Self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.seek(SeekFrom::Start(offset))?;
        self.write_all(data)
    }

    fn on_damage(&self) -> io::Error {
        io::Error::new(io::ErrorKind::InvalidData, DAMAGED)
    }
}

/// Division of a file into blocks, given the size of a page.
///
/// Any layout is correct for any file. But using only a part of a block costs a further read.
#[derive(Clone, Copy, Serialize, Deserialize)]
enum Layout {
    Pages(u64),
    /// A header, and then the header and the page of each frame.
    Wal(u64),
}

struct Block {
    number: usize,
    start: u64,
    length: usize,
}

impl Layout {
    fn block_at(self, offset: u64) -> Block {
        let block = |number: u64, start: u64, length: u64| Block {
            number: number as usize,
            start,
            length: length as usize,
        };
        match self {
            Self::Pages(page) => block(offset / page, offset - offset % page, page),
            Self::Wal(_) if offset < WAL_HEADER_BYTES => block(0, 0, WAL_HEADER_BYTES),
            Self::Wal(page) => {
                let frame = (offset - WAL_HEADER_BYTES) / (FRAME_HEADER_BYTES + page);
                let start = WAL_HEADER_BYTES + frame * (FRAME_HEADER_BYTES + page);
                if offset < start + FRAME_HEADER_BYTES {
                    block(2 * frame + 1, start, FRAME_HEADER_BYTES)
                } else {
                    block(2 * frame + 2, start + FRAME_HEADER_BYTES, page)
                }
            }
        }
    }

    /// Splits a buffer for the bytes at `offset` where the blocks end.
    fn parts(self, offset: u64, length: usize) -> impl Iterator<Item = Part> {
        let mut done = 0;
        std::iter::from_fn(move || {
            (done < length).then(|| {
                let block = self.block_at(offset + done as u64);
                let skipped = (offset + done as u64 - block.start) as usize;
                let shared = (block.length - skipped).min(length - done);
                done += shared;
                Part {
                    block,
                    in_block: skipped..skipped + shared,
                    in_buffer: done - shared..done,
                }
            })
        })
    }
}

/// Bytes that a buffer and a block have in common.
struct Part {
    block: Block,
    in_block: Range<usize>,
    in_buffer: Range<usize>,
}

fn checksum(block: &[u8]) -> u32 {
    (xxh3_64(block) as u32).max(UNWRITTEN + 1)
}

/// Expected contents of a file. Its last block counts as filled with zeros.
#[derive(Default, Serialize, Deserialize)]
struct Expected {
    length: u64,
    sums: Vec<u32>,
}

impl Expected {
    fn sum(&self, block: &Block) -> u32 {
        self.sums.get(block.number).copied().unwrap_or(UNWRITTEN)
    }

    fn set(&mut self, block: &Block, bytes: &[u8]) {
        if self.sums.len() <= block.number {
            self.sums.resize(block.number + 1, UNWRITTEN);
        }
        self.sums[block.number] = checksum(bytes);
    }

    fn read<F: RawFile>(&self, file: &F, block: &Block) -> Result<Vec<u8>, F::Error> {
        let mut bytes = vec![0; block.length];
        if self.sum(block) != UNWRITTEN {
            file.read_at(block.start, &mut bytes)?;
            if checksum(&bytes) != self.sum(block) {
                return Err(file.on_damage());
            }
        }
        Ok(bytes)
    }
}

/// Checksums of one file. All its reads and writes have to pass through them.
#[derive(Serialize, Deserialize)]
pub(crate) struct Checksums {
    layout: Layout,
    /// Locked for as long as the file changes.
    expected: Mutex<Expected>,
}

impl Checksums {
    fn new(layout: Layout) -> Self {
        Self {
            layout,
            expected: Mutex::default(),
        }
    }

    /// Returns the checksums of an empty temporary file.
    pub(crate) fn temporary() -> Self {
        Self::new(Layout::Pages(USUAL_PAGE_BYTES))
    }

    pub(crate) fn length(&self) -> u64 {
        lock(&self.expected).length
    }

    /// Fills `buffer` with what was written at `offset`, and with zeros behind the end.
    pub(crate) fn read<F: RawFile>(
        &self,
        file: &F,
        offset: u64,
        buffer: &mut [u8],
    ) -> Result<(), F::Error> {
        // Without the lock, so that a query that waits for the disk delays no write.
        file.read_at(offset, buffer)?;
        for part in self.layout.parts(offset, buffer.len()) {
            let bytes = &mut buffer[part.in_buffer];
            let found = (bytes.len() == part.block.length).then(|| checksum(bytes));
            let expected = lock(&self.expected);
            if found != Some(expected.sum(&part.block)) {
                bytes.copy_from_slice(&expected.read(file, &part.block)?[part.in_block]);
            }
        }
        Ok(())
    }

    pub(crate) fn write<F: RawFile>(
        &self,
        file: &F,
        offset: u64,
        data: &[u8],
    ) -> Result<(), F::Error> {
        let mut expected = lock(&self.expected);
        for part in self.layout.parts(offset, data.len()) {
            let bytes = &data[part.in_buffer];
            if bytes.len() == part.block.length {
                expected.set(&part.block, bytes);
            } else {
                let mut whole = expected.read(file, &part.block)?;
                whole[part.in_block].copy_from_slice(bytes);
                expected.set(&part.block, &whole);
            }
        }
        file.write_at(offset, data)?;
        expected.length = expected.length.max(offset + data.len() as u64);
        Ok(())
    }

    /// Lets `truncate` give the file this `length`.
    pub(crate) fn truncate<F: RawFile>(
        &self,
        file: &F,
        length: u64,
        truncate: impl FnOnce() -> Result<(), F::Error>,
    ) -> Result<(), F::Error> {
        let mut expected = lock(&self.expected);
        let last = self.layout.block_at(length);
        let kept = (length - last.start) as usize;
        let cut = (kept > 0).then(|| expected.read(file, &last)).transpose()?;
        truncate()?;
        expected.length = length;
        expected.sums.truncate(last.number);
        if let Some(mut bytes) = cut {
            bytes[kept..].fill(0);
            expected.set(&last, &bytes);
        }
        Ok(())
    }

    /// Notes that the file was deleted.
    pub(crate) fn clear(&self) {
        *lock(&self.expected) = Expected::default();
    }

    /// Takes the present contents of a file as the right ones.
    fn adopt(&self, file: File) -> io::Result<()> {
        let mut expected = lock(&self.expected);
        expected.length = file.metadata()?.len();
        let mut reader = BufReader::with_capacity(1 << 20, file).chain(io::repeat(0));
        let mut bytes = Vec::new();
        for part in self.layout.parts(0, expected.length as usize) {
            bytes.resize(part.block.length, 0);
            reader.read_exact(&mut bytes)?;
            expected.set(&part.block, &bytes);
        }
        Ok(())
    }
}

/// Checksums of a database and of its write-ahead log.
#[derive(Serialize, Deserialize)]
pub(crate) struct DatabaseChecksums {
    pub(crate) pages: Checksums,
    pub(crate) wal: Checksums,
}

impl DatabaseChecksums {
    /// Returns the checksums of empty files.
    pub(crate) fn new(page_bytes: u64) -> Self {
        Self {
            pages: Checksums::new(Layout::Pages(page_bytes)),
            wal: Checksums::new(Layout::Wal(page_bytes)),
        }
    }

    /// Does the same for a database that will begin with these bytes.
    pub(crate) fn for_header(header: &[u8]) -> Self {
        Self::new(match header.get(16..18) {
            Some([0, 1]) => 1 << 16,
            Some(&[high @ 2..=128, 0]) => u64::from(high) << 8,
            _ => USUAL_PAGE_BYTES,
        })
    }

    pub(crate) const fn page_bytes(&self) -> u64 {
        let (Layout::Pages(bytes) | Layout::Wal(bytes)) = self.pages.layout;
        bytes
    }

    /// Reads all of a database that has no checksums yet, and that no connection has open.
    pub(crate) fn of_file(database: &Path) -> io::Result<Self> {
        let mut header = [0; 18];
        File::open(database)?.read_at(0, &mut header)?;
        let this = Self::for_header(&header);
        this.pages.adopt(File::open(database)?)?;
        let mut wal = database.as_os_str().to_owned();
        wal.push("-wal");
        if Path::new(&wal).try_exists()? {
            this.wal.adopt(File::open(wal)?)?;
        }
        Ok(this)
    }
}
