//! Reads and writes that need only the standard library, for macOS and Windows.
//!
//! `tests/portable.rs` includes this file, so that it also runs on Linux.

use std::fs::File;
use std::io::{self, BufWriter, IoSlice, Write};
#[cfg(unix)]
use std::os::unix::fs::FileExt;
#[cfg(windows)]
use std::os::windows::fs::FileExt;

/// Small parts are joined up to this many bytes, because a call writes only one buffer.
const JOINED_MAX: usize = 256 << 10;

pub(crate) fn allocate(file: &File, bytes: u64) -> io::Result<()> {
    file.set_len(bytes)
}

pub(crate) fn read_at(file: &File, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
    loop {
        #[cfg(unix)]
        let read = file.read_at(buffer, offset);
        #[cfg(windows)]
        let read = file.seek_read(buffer, offset);
        match read {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            other => return other,
        }
    }
}

pub(crate) fn write_at(file: &File, offset: u64, parts: &[IoSlice<'_>]) -> io::Result<()> {
    let bytes: usize = parts.iter().map(|part| part.len()).sum();
    let mut writer = BufWriter::with_capacity(bytes.min(JOINED_MAX), Cursor { file, offset });
    let written = parts.iter().try_for_each(|part| writer.write_all(part));
    let written = written.and_then(|()| writer.flush());
    // Dropping the writer would repeat a write that has failed.
    drop(writer.into_parts());
    written
}

/// Does nothing: the standard library cannot drop cached pages.
#[allow(clippy::unnecessary_wraps, reason = "it can fail on Linux")]
pub(crate) fn forget_cached(_: &File) -> io::Result<()> {
    Ok(())
}

pub(crate) fn bypass_cache(_: &File) -> bool {
    false
}

/// Writer with an offset of its own, because threads share the one of the file.
struct Cursor<'a> {
    file: &'a File,
    offset: u64,
}

impl Write for Cursor<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        #[cfg(unix)]
        let count = self.file.write_at(bytes, self.offset)?;
        #[cfg(windows)]
        let count = self.file.seek_write(bytes, self.offset)?;
        self.offset += count as u64;
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
