//! Appends as whole pages, for a file that [bypasses the cache](DiskFile::bypass_cache).
//!
//! The page in which the records end is written again with its old bytes and the new ones, as the cache would write it. So a loss of
//! power leaves the same sectors as with the cache.

use std::io::{self, IoSlice};
use std::ops::Range;

use crate::DiskFile;
use crate::batch::KEEP_MAX;
use crate::disk::read_full;

const PAGE: usize = crate::format::PAGE as usize;

/// Bytes at the address of a page.
#[repr(align(4096))]
pub(crate) struct Aligned<const BYTES: usize>(pub(crate) [u8; BYTES]);

/// Writer that appends to a file in whole pages.
pub(crate) struct PageWriter {
    /// Bytes of the last page, up to the end of what was appended.
    last_page: Vec<u8>,
    buffer: Vec<u8>,
    /// Part of the buffer that the last write has left filled with zeros.
    zeros: Range<usize>,
}

impl PageWriter {
    /// Returns a writer that continues at `end`, or `None` if the file cannot bypass the cache.
    pub(crate) fn new(file: &impl DiskFile, end: u64) -> io::Result<Option<Self>> {
        if !file.bypass_cache() {
            return Ok(None);
        }
        let (mut page, used) = (Aligned([0; PAGE]), end as usize % PAGE);
        if used > 0 && read_full(file, end - used as u64, &mut page.0)? < used {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        Ok(Some(Self {
            last_page: page.0[..used].to_vec(),
            buffer: Vec::new(),
            zeros: 0..0,
        }))
    }

    /// Writes `parts` at `end`, where the last successful write has ended, and fills the last page with zeros.
    pub(crate) fn append(
        &mut self,
        file: &impl DiskFile,
        end: u64,
        parts: &[IoSlice<'_>],
    ) -> io::Result<()> {
        self.write(file, end, parts, |used| used.next_multiple_of(PAGE))
    }

    /// Writes the pages that `parts` complete, and holds back the rest. So the file does not grow beyond its content.
    pub(crate) fn append_full_pages(
        &mut self,
        file: &impl DiskFile,
        end: u64,
        parts: &[IoSlice<'_>],
    ) -> io::Result<()> {
        self.write(file, end, parts, |used| used - used % PAGE)
    }

    /// Returns the bytes behind the last full page.
    pub(crate) fn last_page(&self) -> &[u8] {
        &self.last_page
    }

    /// Reads `length` bytes at `offset` from the whole pages around them. Returns fewer at the end of the file.
    pub(crate) fn read(
        &mut self,
        file: &impl DiskFile,
        offset: u64,
        length: usize,
    ) -> io::Result<&[u8]> {
        let before = offset as usize % PAGE;
        let padded = (before + length).next_multiple_of(PAGE);
        let start = align(&mut self.buffer, padded);
        self.zeros = 0..0;
        let pages = &mut self.buffer[start..start + padded];
        let count = read_full(file, offset - before as u64, pages)?;
        Ok(&pages[before.min(count)..(before + length).min(count)])
    }

    /// Joins the last page and `parts`. `written` says how many of these bytes, with zeros behind them, go to the file.
    fn write(
        &mut self,
        file: &impl DiskFile,
        end: u64,
        parts: &[IoSlice<'_>],
        written: fn(usize) -> usize,
    ) -> io::Result<()> {
        let Self {
            last_page,
            buffer,
            zeros,
        } = self;
        assert_eq!(last_page.len(), end as usize % PAGE);
        let used = last_page.len() + parts.iter().map(|part| part.len()).sum::<usize>();
        let padded = used.next_multiple_of(PAGE);
        let start = align(buffer, padded);
        let mut filled = start;
        for part in [IoSlice::new(last_page)].iter().chain(parts) {
            buffer[filled..filled + part.len()].copy_from_slice(part);
            filled += part.len();
        }
        // Small writes in a row end in the same page.
        let padding = filled..start + padded;
        if padding.start < zeros.start || padding.end > zeros.end {
            buffer[padding.clone()].fill(0);
        }
        *zeros = padding;
        let pages = &buffer[start..];
        if written(used) > 0 {
            let part = IoSlice::new(&pages[..written(used)]);
            file.write_at(end - last_page.len() as u64, &[part])?;
        }
        last_page.clear();
        last_page.extend_from_slice(&pages[used - used % PAGE..used]);
        buffer.truncate(KEEP_MAX);
        buffer.shrink_to(KEEP_MAX);
        Ok(())
    }
}

/// Returns an index of `buffer` with an aligned address, behind which it has `bytes` bytes.
fn align(buffer: &mut Vec<u8>, bytes: usize) -> usize {
    buffer.resize(buffer.len().max(PAGE + bytes), 0);
    buffer.as_ptr().addr().wrapping_neg() % PAGE
}

#[test]
fn nothing_of_an_earlier_write_or_read_follows_the_last_byte() {
    use crate::{Disk, MemDisk};

    let file = MemDisk::new().create("file", 0).expect("it has room");
    let mut writer = PageWriter {
        last_page: Vec::new(),
        buffer: Vec::new(),
        zeros: 0..0,
    };
    let mut rng = quorate_core::Rng::new(1);
    let mut written = Vec::new();
    for byte in 1..=u8::MAX {
        let most = if rng.one_in(5) { 9000 } else { 600 };
        let part = vec![byte; rng.below(most) as usize];
        writer
            .append(&file, written.len() as u64, &[IoSlice::new(&part)])
            .expect("it has room");
        written.extend(part);
        let mut found = vec![1; written.len().next_multiple_of(PAGE)];
        read_full(&file, 0, &mut found).expect("it exists");
        let (data, padding) = found.split_at(written.len());
        assert!(data == written && padding.iter().all(|byte| *byte == 0));
        if rng.one_in(4) {
            writer.read(&file, 0, PAGE).expect("it exists");
        }
    }
}
