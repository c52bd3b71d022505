//! Files that are written as a whole: the stored catalog, and backups. All calls block.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::path::Path;

use bytes::Bytes;

use quorate_core::Position;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Name of the stored catalog in the directory of a host.
const CATALOG: &str = "catalog";
const VERSION: u8 = 1;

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
        self.write_if(path, head, body, || true)
    }

    /// Does the same, but keeps the old file unless the new one `is_wanted` once it is complete.
    fn write_if(
        &self,
        path: &Path,
        head: &impl Serialize,
        body: &[u8],
        is_wanted: impl FnOnce() -> bool,
    ) -> io::Result<()> {
        let head = postcard::to_extend(&(self.0, VERSION, head), Vec::new());
        let head = head.map_err(io::Error::other)?;
        let checksum = crc32c::crc32c_append(crc32c::crc32c(&head), body);
        let mut temp = path.as_os_str().to_owned();
        temp.push(".tmp");
        // It stays open until it is renamed or removed, which keeps other writers out.
        let mut file = open_alone(temp.as_ref())?;
        let replace = || {
            file.set_len(0)?;
            for part in [&head, body, &checksum.to_le_bytes()] {
                file.write_all(part)?;
            }
            file.sync_all()?;
            if !is_wanted() {
                return Err(io::Error::other("it was cancelled"));
            }
            fs::rename(&temp, path)
        };
        // What was written would only take space, on a disk that may be full.
        replace().inspect_err(|_| drop(fs::remove_file(&temp)))?;
        let dir = path.parent().filter(|it| *it != Path::new(""));
        if cfg!(unix) {
            File::open(dir.unwrap_or(Path::new(".")))?.sync_all()?;
        }
        Ok(())
    }

    /// Returns the head and the body of a file.
    ///
    /// # Errors
    /// Those of the file system, and `InvalidData` for any other contents.
    pub fn read<H: DeserializeOwned>(&self, path: &Path) -> io::Result<(H, Bytes)> {
        let invalid = |why| io::Error::new(ErrorKind::InvalidData, why);
        let bytes = Bytes::from(fs::read(path)?);
        let parts = bytes
            .split_last_chunk()
            .filter(|(all, _)| all.starts_with(self.0));
        let (all, checksum) = parts.ok_or_else(|| invalid("it is another kind of file"))?;
        if crc32c::crc32c(all) != u32::from_le_bytes(*checksum) {
            return Err(invalid("it is damaged or incomplete"));
        }
        let rest = all[self.0.len()..].strip_prefix(&[VERSION]);
        let decoded = rest.and_then(|rest| postcard::take_from_bytes(rest).ok());
        let (head, body) = decoded.ok_or_else(|| invalid("a later version has written it"))?;
        Ok((head, bytes.slice_ref(body)))
    }
}

/// Opens or creates a file for writing. Waits until no other thread or process has it open so.
#[cfg(unix)]
fn open_alone(path: &Path) -> io::Result<File> {
    use std::os::unix::fs::{MetadataExt, OpenOptionsExt};

    use rustix::fs::{FlockOperation, flock};

    let mut options = File::options();
    options.write(true).create(true).mode(0o600);
    loop {
        let file = options.open(path)?;
        match flock(&file, FlockOperation::LockExclusive) {
            Ok(()) => {}
            Err(rustix::io::Errno::INTR) => continue,
            Err(error) => {
                tracing::warn!(?path, %error, "cannot lock the file: do not write it twice at once");
                return Ok(file);
            }
        }
        // The writer before may have renamed it, and then it is the last good file.
        match fs::metadata(path) {
            Ok(named) if named.ino() == file.metadata()?.ino() => return Ok(file),
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
            _ => {}
        }
    }
}

/// Opens or creates a file for writing. Fails while another thread or process has it open so.
#[cfg(windows)]
fn open_alone(path: &Path) -> io::Result<File> {
    use std::os::windows::fs::OpenOptionsExt;

    /// `FILE_SHARE_READ | FILE_SHARE_DELETE`. The second allows the rename.
    const ALL_BUT_WRITES: u32 = 1 | 4;
    let mut options = File::options();
    options.write(true).create(true).share_mode(ALL_BUT_WRITES);
    options.open(path)
}

/// Stores the catalog of the cluster with this history.
pub(super) fn save_catalog(dir: &Path, history: u64, catalog: &impl Serialize) -> io::Result<()> {
    STORED_CATALOG.write(&dir.join(CATALOG), &(history, catalog), &[])
}

pub(super) fn has_catalog(dir: &Path) -> bool {
    dir.join(CATALOG).exists()
}

/// Returns the stored catalog. One that cannot be read is left out, because its log has it, too.
pub(super) fn load_catalog<C: DeserializeOwned>(dir: &Path) -> Option<(u64, C)> {
    match STORED_CATALOG.read(&dir.join(CATALOG)) {
        Ok((stored, _)) => Some(stored),
        Err(error) if error.kind() == ErrorKind::NotFound => None,
        Err(error) => {
            tracing::warn!(%error, "cannot read the file `{CATALOG}`: logs may wait for the catalog's quorum");
            None
        }
    }
}

/// State of a log at one log index.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct BackupFile {
    pub(super) kind: String,
    pub(super) position: Position,
    /// Snapshot of the state machine.
    pub(super) state: Bytes,
}

impl BackupFile {
    /// Replaces the file at `path`, if the backup still `is_wanted` once it is on the disk.
    pub(super) fn write(&self, path: &Path, is_wanted: impl FnOnce() -> bool) -> io::Result<()> {
        BACKUP.write_if(path, &(&self.kind, self.position), &self.state, is_wanted)
    }

    pub(super) fn read(path: &Path) -> io::Result<Self> {
        let ((kind, position), state) = BACKUP.read(path)?;
        Ok(Self {
            kind,
            position,
            state,
        })
    }
}

#[cfg(test)]
mod tests {
    use quorate_cluster::Catalog;

    use super::*;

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

    fn backup_of(bytes: usize) -> BackupFile {
        BackupFile {
            kind: "k".into(),
            position: Position(1),
            state: vec![bytes as u8; bytes].into(),
        }
    }

    #[test]
    fn cancelled_backup_leaves_only_the_former_file() -> io::Result<()> {
        let dir = tempfile::tempdir()?;
        let path = dir.path().join("backup");
        // A process that was killed has left a longer file.
        fs::write(dir.path().join("backup.tmp"), [0; 99])?;
        backup_of(1).write(&path, || true)?;
        assert!(backup_of(2).write(&path, || false).is_err());
        assert_eq!(BackupFile::read(&path)?, backup_of(1));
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
                        backup_of(writer * 9999)
                            .write(path, || true)
                            .expect("it waits for its turn");
                        BackupFile::read(path).expect("it is whole");
                    }
                });
            }
        });
    }

    #[test]
    fn a_backup_has_these_bytes_and_a_later_version_is_refused() -> io::Result<()> {
        let dir = tempfile::tempdir()?;
        let path = dir.path().join("backup");
        let backup = BackupFile {
            kind: "ab".into(),
            position: Position(7),
            state: "xy".into(),
        };
        backup.write(&path, || true)?;
        assert_eq!(fs::read(&path)?, sealed(b"QRTLOGBK\x01\x02ab\x07xy"));
        assert_eq!(BackupFile::read(&path)?, backup);
        fs::write(&path, sealed(b"QRTLOGBK\x02\x02ab\x07xy"))?;
        let refused = BackupFile::read(&path).map_err(|it| it.to_string());
        assert_eq!(refused, Err("a later version has written it".to_owned()));
        Ok(())
    }
}
