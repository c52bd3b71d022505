//! Small files that belong to one log, are written as a whole and end with a checksum.

use std::io::{ErrorKind, IoSlice};
use std::ops::RangeInclusive;

use crate::disk::read_full;
use crate::error::{At, is_exhausted};
use crate::format::{Owner, Reader, Writer, unseal};
use crate::{Disk, DiskFile, JournalError};

/// Format of a small file: magic bytes, version, log id, fields, checksum.
#[derive(Debug)]
pub(crate) struct Format {
    pub(crate) name: &'static str,
    /// Name of the file until it is complete.
    pub(crate) temp: &'static str,
    pub(crate) magic: [u8; 8],
    /// `None` if the file holds no version.
    pub(crate) version: Option<u32>,
    /// Possible sizes of the fields, in bytes.
    pub(crate) field_bytes: RangeInclusive<usize>,
}

impl Format {
    /// Size of the rest of the file, in bytes.
    const fn overhead(&self) -> usize {
        let version = if self.version.is_some() { 4 } else { 0 };
        8 + version + 8 + 4
    }

    pub(crate) fn corrupt(&self, why: &str) -> JournalError {
        JournalError::corrupt(self.name, 0, None, why)
    }

    fn check_length(&self, bytes: usize) -> Result<(), JournalError> {
        let fields = bytes.checked_sub(self.overhead());
        match fields {
            Some(fields) if self.field_bytes.contains(&fields) => Ok(()),
            _ => Err(self.corrupt("the length is out of bounds")),
        }
    }

    /// Checks a file and returns its log id and its fields.
    pub(crate) fn decode<'a>(&self, bytes: &'a [u8]) -> Result<(u64, &'a [u8]), JournalError> {
        self.check_length(bytes.len())?;
        let body = unseal(bytes, bytes.len());
        let mut reader = Reader(body.ok_or_else(|| self.corrupt("the checksum is wrong"))?);
        if reader.array() != self.magic {
            return Err(self.corrupt("this is another kind of file"));
        }
        if let Some(known) = self.version {
            let found = reader.u32();
            if found != known {
                let file = self.name.to_owned();
                return Err(JournalError::Version { file, found, known });
            }
        }
        Ok((reader.u64(), reader.0))
    }
}

/// Small file of one log.
#[derive(Debug)]
pub(crate) struct ChecksummedFile<D: Disk> {
    disk: D,
    format: &'static Format,
    log: u64,
}

impl<D: Disk> ChecksummedFile<D> {
    pub(crate) fn new(disk: D, format: &'static Format, owner: &Owner) -> Self {
        let log = owner.log();
        Self { disk, format, log }
    }

    pub(crate) fn list_directory(&self) -> Result<Vec<String>, JournalError> {
        self.disk.list().at("list", "the directory")
    }

    pub(crate) fn exists(&self) -> Result<bool, JournalError> {
        let names = self.list_directory()?;
        Ok(names.iter().any(|name| name == self.format.name))
    }

    /// Reads the fields, or returns `None` if there is no such file.
    pub(crate) fn read(&self) -> Result<Option<Vec<u8>>, JournalError> {
        if !self.exists()? {
            return Ok(None);
        }
        let name = self.format.name;
        // A process that was killed may have renamed the file without syncing the directory. A power failure would then
        // remove what this process relies on.
        match self.disk.sync_dir() {
            // Whoever only inspects the directory relies on nothing.
            Err(error) if error.kind() == ErrorKind::ReadOnlyFilesystem => {}
            synced => synced.at("sync directory of", name)?,
        }
        let file = self.disk.open(name).at("open", name)?;
        let length = file.bytes().at("measure", name)? as usize;
        self.format.check_length(length)?;
        let mut bytes = vec![0; length];
        read_full(&file, 0, &mut bytes).at("read", name)?;
        let (log, fields) = self.format.decode(&bytes)?;
        if log != self.log {
            return Err(self.format.corrupt("it belongs to another member"));
        }
        Ok(Some(fields.to_vec()))
    }

    /// Replaces the file durably. Returns `false` if the disk is full; the old file remains in this case.
    pub(crate) fn replace(&self, fields: &Writer) -> Result<bool, JournalError> {
        let (name, temp) = (self.format.name, self.format.temp);
        let bytes = self.encode(fields);
        let created = self.disk.create(temp, bytes.len() as u64);
        let written = created.and_then(|file| {
            file.write_at(0, &[IoSlice::new(&bytes)])?;
            file.sync()
        });
        match written {
            Err(error) if is_exhausted(&error) => return Ok(false),
            written => written.at("write", temp)?,
        }
        self.disk.rename(temp, name).at("rename", temp)?;
        self.disk.sync_dir().at("sync directory of", name)?;
        Ok(true)
    }

    /// Replaces the file durably.
    ///
    /// # Errors
    /// [`JournalError::NoRoom`] if the disk is full, or another error if it failed.
    pub(crate) fn store(&self, fields: &Writer) -> Result<(), JournalError> {
        if self.replace(fields)? {
            return Ok(());
        }
        let bytes = fields.0.len() as u64;
        Err(JournalError::NoRoom { bytes })
    }

    /// Overwrites the file in place, which works on a full disk. The length must not change.
    ///
    /// After a crash during the write, the checksum may be wrong.
    pub(crate) fn overwrite(&self, fields: &Writer) -> Result<(), JournalError> {
        let name = self.format.name;
        let file = self.disk.open(name).at("open", name)?;
        let bytes = self.encode(fields);
        file.write_at(0, &[IoSlice::new(&bytes)])
            .at("write", name)?;
        file.sync().at("sync", name)
    }

    fn encode(&self, fields: &Writer) -> Vec<u8> {
        let mut writer = Writer::default().bytes(&self.format.magic);
        if let Some(version) = self.format.version {
            writer = writer.u32(version);
        }
        writer.u64(self.log).bytes(&fields.0).sealed()
    }
}
