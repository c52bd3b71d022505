//! Files that are written as a whole: the stored catalog, and backups. All calls block.

use std::io::{self, ErrorKind, IoSlice, Read, Take};
use std::path::{Path, PathBuf};

use bytes::Bytes;

use quorate_core::Position;
use quorate_journal::DiskFile;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::embedded::pieces::{PIECE_BYTES, chunks_of};
use crate::runtime::any_disk::AnyFile;
use crate::runtime::files::{self, Reader};

/// Chunks of a snapshot.
pub type Chunks<'a> = &'a mut dyn Iterator<Item = Bytes>;

/// Name of the stored catalog in the directory of a host.
const CATALOG: &str = "catalog";
const VERSION: u8 = 1;
/// Version of a backup whose chunks follow their lengths.
const WITH_LENGTHS: u8 = 2;
/// Version of a backup that names its log, and says which form its chunks have.
const WITH_NAME: u8 = 3;
/// Largest head of a backup, in bytes.
const HEAD_BYTES_MAX: u64 = 1024;

/// Kind of file: these magic bytes, the version, a head in postcard, a body, and the CRC-32C of all.
#[derive(Debug)]
pub struct Format(&'static [u8; 8]);

const STORED_CATALOG: Format = Format(b"QRTCATLG");
const BACKUP: Format = Format(b"QRTLOGBK");

impl Format {
    /// Returns the kind that has these magic bytes.
    pub const fn new(magic: &'static [u8; 8]) -> Self {
        Self(magic)
    }

    /// Replaces a file durably. After a crash, it is the old one or the new one.
    ///
    /// # Errors
    /// Those of the file system.
    pub fn write(&self, path: &Path, head: &impl Serialize, body: &[u8]) -> io::Result<()> {
        let mut file = self.begin(path, &(VERSION, head))?;
        file.append(body)?;
        file.finish(|| true)
    }

    fn begin(&self, path: &Path, head: &impl Serialize) -> io::Result<Replacement> {
        let head = postcard::to_vec(&(self.0, head)).map_err(io::Error::other)?;
        let mut file = Replacement::create(path)?;
        file.append(&head)?;
        Ok(file)
    }

    /// Returns the head and the body of a file.
    ///
    /// # Errors
    /// Those of the file system, and `InvalidData` for any other contents.
    pub fn read<H: DeserializeOwned>(&self, path: &Path) -> io::Result<(H, Bytes)> {
        let mut bytes = Vec::new();
        self.open(path)?.read_to_end(&mut bytes)?;
        let bytes = Bytes::from(bytes);
        let decoded = bytes
            .strip_prefix(&[VERSION])
            .and_then(|rest| postcard::take_from_bytes(rest).ok());
        let (head, body) = decoded.ok_or_else(|| invalid(LATER))?;
        Ok((head, bytes.slice_ref(body)))
    }

    /// Checks all of a file, and returns a reader of what lies between the magic and the checksum.
    fn open(&self, path: &Path) -> io::Result<Take<Reader>> {
        let file = Reader::open(path)?;
        let length = file.file.bytes()?.saturating_sub(size_of::<u32>() as u64);
        let mut reader = file.take(length);
        let mut part = read_up_to(&mut reader, self.0.len() as u64)?;
        if part != self.0[..] {
            return Err(invalid("it is another kind of file"));
        }
        let mut checksum = 0;
        while !part.is_empty() {
            checksum = crc32c::crc32c_append(checksum, &part);
            part = read_up_to(&mut reader, PIECE_BYTES.get_u64())?;
        }
        let mut file = reader.into_inner();
        if read_up_to(&mut file, 4)? != checksum.to_le_bytes()[..] {
            return Err(invalid("it is damaged or incomplete"));
        }
        let begin = self.0.len() as u64;
        file.offset = begin;
        Ok(file.take(length - begin))
    }
}

/// File that will replace another. If it is dropped before that, the former file stays.
pub struct Replacement {
    /// It stays open until it is renamed or removed, which keeps other writers out.
    file: AnyFile,
    temp: PathBuf,
    path: PathBuf,
    is_renamed: bool,
    parts: u64,
    bytes: u64,
    checksum: u32,
}

impl Replacement {
    fn create(path: &Path) -> io::Result<Self> {
        let mut temp = path.as_os_str().to_owned();
        temp.push(".tmp");
        Ok(Self {
            file: files::create_alone(temp.as_ref())?,
            temp: temp.into(),
            path: path.to_owned(),
            is_renamed: false,
            parts: 0,
            bytes: 0,
            checksum: 0,
        })
    }

    /// Writes the next part of the file.
    pub fn append(&mut self, part: &[u8]) -> io::Result<()> {
        if part.is_empty() {
            return Ok(());
        }
        self.file.write_at(self.bytes, &[IoSlice::new(part)])?;
        self.checksum = crc32c::crc32c_append(self.checksum, part);
        self.bytes += part.len() as u64;
        self.parts += 1;
        // One large sync at the end would hold up the journals on this disk.
        if self.parts.is_multiple_of(8) {
            self.file.sync()?;
        }
        Ok(())
    }

    /// Replaces the former file durably, if this one still `is_wanted` once it is on the disk.
    pub fn finish(mut self, is_wanted: impl FnOnce() -> bool) -> io::Result<()> {
        self.append(&self.checksum.to_le_bytes())?;
        self.file.sync()?;
        if !is_wanted() {
            return Err(io::Error::other("it was cancelled"));
        }
        files::rename(&self.temp, &self.path)?;
        self.is_renamed = true;
        files::sync_name(&self.path)
    }
}

impl Drop for Replacement {
    fn drop(&mut self) {
        // What was written would only take space, on a disk that may be full.
        if !self.is_renamed {
            let _ = files::remove(&self.temp);
        }
    }
}

const LATER: &str = "a later version has written it";

/// Returns the error for a file with wrong contents.
pub fn invalid(why: impl Into<String>) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, why.into())
}

/// Reads `bytes_max` bytes, or fewer at the end of the file.
pub fn read_up_to(reader: &mut impl Read, bytes_max: u64) -> io::Result<Bytes> {
    let mut bytes = Vec::with_capacity(bytes_max as usize);
    reader.take(bytes_max).read_to_end(&mut bytes)?;
    Ok(bytes.into())
}

/// Stores the catalog of the cluster with this history.
pub(crate) fn save_catalog(dir: &Path, history: u64, catalog: &impl Serialize) -> io::Result<()> {
    STORED_CATALOG.write(&dir.join(CATALOG), &(history, catalog), &[])
}

pub(crate) fn has_catalog(dir: &Path) -> bool {
    files::exists(&dir.join(CATALOG))
}

/// Returns the stored catalog. One that cannot be read is left out, because its log has it, too.
pub fn load_catalog<C: DeserializeOwned>(dir: &Path) -> Option<(u64, C)> {
    match STORED_CATALOG.read(&dir.join(CATALOG)) {
        Ok((stored, _)) => Some(stored),
        Err(error) if error.kind() == ErrorKind::NotFound => None,
        Err(error) => {
            tracing::warn!(%error, "cannot read the file `{CATALOG}`: logs may wait for the catalog's quorum");
            None
        }
    }
}

/// Head of the backup of a log. The body is a snapshot, as its
/// [pieces](crate::embedded::pieces::Pieces).
#[derive(Debug, PartialEq, Eq)]
pub struct BackupFile {
    /// Name of the kind of its state machine.
    pub kind: String,
    /// Last log index in its state.
    pub position: Position,
    /// `true` if each chunk of the state follows its length.
    pub has_lengths: bool,
    /// Name of the log. `None` in older files, and in that of a machine alone.
    pub log: Option<String>,
}

impl BackupFile {
    /// Begins the file that will replace the one at `path`.
    pub fn begin(&self, path: &Path) -> io::Result<Replacement> {
        if let Some(log) = &self.log {
            let head = (WITH_NAME, &self.kind, self.position, self.has_lengths, log);
            return BACKUP.begin(path, &head);
        }
        let version = if self.has_lengths {
            WITH_LENGTHS
        } else {
            VERSION
        };
        BACKUP.begin(path, &(version, &self.kind, self.position))
    }

    /// Passes the snapshot in a backup of this kind to `read`. Returns its head, too.
    pub fn read_chunks<T>(
        path: &Path,
        kind: &str,
        read: impl FnOnce(Chunks<'_>) -> io::Result<T>,
    ) -> io::Result<(Self, T)> {
        let (backup, body) = Self::read(path)?;
        if backup.kind != kind {
            return Err(invalid(format!(
                "it is of a {:?}, not of a {kind:?}",
                backup.kind
            )));
        }
        let mut failure = None;
        let pieces = body.map_while(|piece| piece.map_err(|error| failure = Some(error)).ok());
        let read = read(&mut chunks_of(pieces, backup.has_lengths));
        // To the reader, a failed read looks like the end.
        failure.map_or(Ok(()), Err)?;
        Ok((backup, read?))
    }

    fn decode(bytes: &[u8]) -> Option<(Self, &[u8])> {
        let ((version, kind, position), mut rest) = postcard::take_from_bytes(bytes).ok()?;
        let mut head = Self {
            kind,
            position,
            has_lengths: false,
            log: None,
        };
        match version {
            VERSION => {}
            WITH_LENGTHS => head.has_lengths = true,
            WITH_NAME => {
                let ((has_lengths, log), body) = postcard::take_from_bytes(rest).ok()?;
                head.has_lengths = has_lengths;
                head.log = Some(log);
                rest = body;
            }
            _ => return None,
        }
        Some((head, rest))
    }

    /// Checks a file, and returns its head and its body.
    pub fn read(
        path: &Path,
    ) -> io::Result<(Self, impl Iterator<Item = io::Result<Bytes>> + use<>)> {
        let mut reader = BACKUP.open(path)?;
        let first = read_up_to(&mut reader, HEAD_BYTES_MAX)?;
        let (head, rest) = Self::decode(&first).ok_or_else(|| invalid(LATER))?;
        let later = std::iter::repeat_with(move || read_up_to(&mut reader, PIECE_BYTES.get_u64()));
        let body = std::iter::once(Ok(first.slice_ref(rest))).chain(later);
        Ok((
            head,
            body.take_while(|piece| !piece.as_ref().is_ok_and(Bytes::is_empty)),
        ))
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use quorate_placement::Catalog;

    use super::*;
    use crate::embedded::pieces::Pieces;

    fn sealed(bytes: &[u8]) -> Vec<u8> {
        [bytes, &crc32c::crc32c(bytes).to_le_bytes()].concat()
    }

    #[test]
    fn a_stored_catalog_has_these_bytes_and_any_damage_is_found() -> io::Result<()> {
        let (dir, catalog) = (tempfile::tempdir()?, Catalog::default());
        let (path, load_catalog) = (dir.path().join(CATALOG), load_catalog::<Catalog>);
        assert_eq!(load_catalog(dir.path()), None);
        save_catalog(dir.path(), 258, &catalog)?;
        let bytes = sealed(b"QRTCATLG\x01\x82\x02\0\0\0\0\0\0\x01\x03\0");
        assert_eq!(fs::read(&path)?, bytes);
        assert_eq!(load_catalog(dir.path()), Some((258, catalog)));
        for at in 0..bytes.len() {
            let mut flipped = bytes.clone();
            flipped[at] ^= 1;
            for damaged in [&flipped, &bytes[..at]] {
                fs::write(&path, damaged)?;
                assert_eq!(load_catalog(dir.path()), None);
            }
        }
        Ok(())
    }

    #[test]
    fn backup_with_the_name_of_its_log_has_these_bytes() -> io::Result<()> {
        let dir = tempfile::tempdir()?;
        let path = dir.path().join("backup");
        let named = BackupFile {
            log: Some("c".into()),
            ..head(true)
        };
        named.begin(&path)?.finish(|| true)?;
        assert!(fs::read(&path)?.starts_with(b"QRTLOGBK\x03\x02ab\x07\x01\x01c"));
        assert_eq!(BackupFile::read(&path)?.0, named);
        Ok(())
    }

    fn head(has_lengths: bool) -> BackupFile {
        BackupFile {
            kind: "ab".into(),
            position: Position(7),
            has_lengths,
            log: None,
        }
    }

    fn write(path: &Path, bytes: usize, is_wanted: bool) -> io::Result<()> {
        let mut file = head(false).begin(path)?;
        file.append(&vec![bytes as u8; bytes])?;
        file.finish(|| is_wanted)
    }

    fn read(path: &Path) -> io::Result<(BackupFile, Vec<u8>)> {
        let (head, body) = BackupFile::read(path)?;
        Ok((head, body.collect::<io::Result<Vec<_>>>()?.concat()))
    }

    #[test]
    fn cancelled_backup_leaves_only_the_former_file() -> io::Result<()> {
        let dir = tempfile::tempdir()?;
        let path = dir.path().join("backup");
        // A process that was killed has left a longer file.
        fs::write(dir.path().join("backup.tmp"), [0; 99])?;
        write(&path, 1, true)?;
        assert!(write(&path, 2, false).is_err());
        head(false).begin(&path)?.append(b"cut off")?;
        assert_eq!(read(&path)?.1, [1]);
        assert_eq!(fs::read_dir(dir.path())?.count(), 1);
        Ok(())
    }

    #[cfg(unix)]
    #[test]
    fn backups_to_one_path_at_once_all_succeed_and_keep_it_whole() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = &dir.path().join("backup");
        std::thread::scope(|scope| {
            for writer in 1..=4 {
                scope.spawn(move || {
                    for _ in 0..10 {
                        write(path, writer * 9999, true).expect("it waits for its turn");
                        read(path).expect("it is whole");
                    }
                });
            }
        });
    }

    #[test]
    fn a_backup_has_these_bytes_and_a_later_version_is_refused() -> io::Result<()> {
        let dir = tempfile::tempdir()?;
        let path = dir.path().join("backup");
        let golden: [(_, &[u8]); 2] = [
            (false, b"QRTLOGBK\x01\x02ab\x07xy"),
            (true, b"QRTLOGBK\x02\x02ab\x07\x02\0\0\0\0\0\0\0xy"),
        ];
        for (has_lengths, bytes) in golden {
            let pieces = Pieces::new(Box::new(Some(Bytes::from("xy"))), has_lengths);
            let mut file = head(has_lengths).begin(&path)?;
            pieces
                .expect("bytes")
                .try_for_each(|piece| file.append(&piece))?;
            file.finish(|| true)?;
            assert_eq!(fs::read(&path)?, sealed(bytes));
            assert_eq!(read(&path)?, (head(has_lengths), bytes[13..].to_vec()));
        }
        fs::write(&path, sealed(b"QRTLOGBK\x03\x02ab\x07xy"))?;
        let refused = read(&path).map_err(|it| it.to_string());
        assert_eq!(refused, Err("a later version has written it".to_owned()));
        Ok(())
    }
}
