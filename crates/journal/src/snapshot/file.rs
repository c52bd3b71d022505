//! Encoding of snapshot files: a header, chunks of equal size, and a footer.

use bytes::Bytes;
use quorate_core::{ClusterId, Epoch, NodeId, Position, SnapshotMeta};

use super::index::Link;
use super::{CHUNK_BYTES_MAX, SnapshotError};
use crate::disk::read_full;
use crate::format::{Reader, VERSION, Writer, unseal};
use crate::{Disk, DiskFile};

pub(super) const HEADER: usize = 64;
pub(super) const CHUNK_HEADER: usize = 12;
const FOOTER: usize = 28;
const MAGIC: [u8; 8] = *b"QRTSNAPS";
/// Format version of a snapshot that continues another one. Complete ones have version 1, which every program reads.
const CONTINUED: u32 = 2;
const END_MAGIC: [u8; 8] = *b"QRTSNEND";

/// Content of the header, which is known before the first byte of the state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Header {
    pub(super) cluster: ClusterId,
    pub(super) position: Position,
    pub(super) epoch: Epoch,
    /// Size of every chunk except the last, in bytes.
    pub(super) chunk: u32,
    /// Snapshot that this one continues, by its position and the checksum of its stream.
    pub(super) after: Option<Link>,
}

impl Header {
    pub(super) fn encode(&self) -> Vec<u8> {
        let (version, after) = match self.after {
            Some(after) => (CONTINUED, after),
            None => (VERSION, (Position::ZERO, 0)),
        };
        Writer::default()
            .bytes(&MAGIC)
            .u32(version)
            .u32(self.chunk)
            .u64(self.cluster.0)
            .u64(self.position.0)
            .u64(self.epoch.round)
            .u64(self.epoch.node.0)
            .u64(after.0.0)
            .u32(after.1)
            .sealed()
    }

    fn decode(bytes: &[u8]) -> Result<Self, String> {
        let body = unseal(bytes, HEADER).ok_or("the checksum of the header is wrong")?;
        let mut body = Reader(body);
        if body.array() != MAGIC {
            return Err("this is not a snapshot".to_owned());
        }
        let version = body.u32();
        if !(VERSION..=CONTINUED).contains(&version) {
            return Err(format!(
                "it has format version {version}, but this program reads only up to {CONTINUED}"
            ));
        }
        let header = Self {
            chunk: body.u32(),
            cluster: ClusterId(body.u64()),
            position: Position(body.u64()),
            epoch: Epoch {
                round: body.u64(),
                node: NodeId(body.u64()),
            },
            after: (version == CONTINUED).then(|| (Position(body.u64()), body.u32())),
        };
        if header.chunk == 0 || header.chunk > CHUNK_BYTES_MAX {
            return Err(format!(
                "chunks of {} bytes are out of bounds",
                header.chunk
            ));
        }
        Ok(header)
    }
}

/// Returns the checksum of the header. Chunks and footer include it, which ties them to their file.
pub(super) fn seed(header: &[u8]) -> u32 {
    crc32c::crc32c(&header[..HEADER])
}

/// Encodes the header of a chunk.
pub(super) fn chunk_header(seed: u32, index: u32, data: &[u8]) -> [u8; CHUNK_HEADER] {
    let mut bytes = [0; CHUNK_HEADER];
    bytes[..4].copy_from_slice(&index.to_le_bytes());
    bytes[4..8].copy_from_slice(&(data.len() as u32).to_le_bytes());
    let check = crc32c::crc32c_append(crc32c::crc32c_append(seed, &bytes[..8]), data);
    bytes[8..].copy_from_slice(&check.to_le_bytes());
    bytes
}

pub(super) fn footer(seed: u32, bytes: u64, checksum: u32) -> Vec<u8> {
    Writer::default()
        .bytes(&END_MAGIC)
        .u64(bytes)
        .u32(checksum)
        .u32(seed)
        .sealed()
}

/// Open snapshot with a valid header and footer.
pub(super) struct SnapshotFile<D: Disk> {
    file: D::File,
    name: String,
    seed: u32,
    chunk: u64,
    pub(super) meta: SnapshotMeta,
    /// Snapshot that this one continues.
    pub(super) after: Option<Link>,
}

impl<D: Disk> SnapshotFile<D> {
    pub(super) fn open(disk: &D, name: &str, cluster: ClusterId) -> Result<Self, SnapshotError> {
        let file = disk.open(name).map_err(SnapshotError::io("open", name))?;
        Self::over(file, name, cluster)
    }

    pub(super) fn over(
        file: D::File,
        name: &str,
        cluster: ClusterId,
    ) -> Result<Self, SnapshotError> {
        let corrupt = |offset, why: &str| Err(SnapshotError::corrupt(name, offset, why));
        let length = file.bytes().map_err(SnapshotError::io("measure", name))?;
        if length < (HEADER + FOOTER) as u64 {
            return corrupt(length, "it is cut off");
        }
        let mut head = [0; HEADER];
        let mut foot = [0; FOOTER];
        let end = length - FOOTER as u64;
        read(&file, name, 0, &mut head)?;
        read(&file, name, end, &mut foot)?;
        let header = Header::decode(&head).map_err(|why| SnapshotError::corrupt(name, 0, why))?;
        if header.cluster != cluster {
            return corrupt(0, "it belongs to another cluster");
        }
        let Some(body) = unseal(&foot, FOOTER) else {
            return corrupt(end, "the checksum of the footer is wrong");
        };
        let mut body = Reader(body);
        let (magic, bytes, checksum) = (body.array(), body.u64(), body.u32());
        if magic != END_MAGIC || body.u32() != seed(&head) {
            return corrupt(end, "the footer belongs to another snapshot");
        }
        let this = Self {
            seed: seed(&head),
            chunk: u64::from(header.chunk),
            name: name.to_owned(),
            meta: SnapshotMeta {
                position: header.position,
                epoch: header.epoch,
                bytes,
                checksum,
            },
            after: header.after,
            file,
        };
        let chunks = bytes.div_ceil(this.chunk);
        if bytes > length || this.at(chunks) - (chunks * this.chunk - bytes) != end {
            return corrupt(end, "the length does not match the number of chunks");
        }
        Ok(this)
    }

    /// Returns the offset of a chunk in the file.
    fn at(&self, index: u64) -> u64 {
        HEADER as u64 + index * (self.chunk + CHUNK_HEADER as u64)
    }

    /// Reads and checks a chunk. Returns no bytes behind the last one.
    fn chunk(&self, index: u64) -> Result<Bytes, SnapshotError> {
        let left = self.meta.bytes.saturating_sub(index * self.chunk);
        let length = left.min(self.chunk) as usize;
        if length == 0 {
            return Ok(Bytes::new());
        }
        let place = (self.at(index), index as u32);
        read_chunk(&self.file, &self.name, self.seed, place, length)
    }

    /// Returns up to `len` bytes of the state from `offset` on.
    pub(super) fn range(&self, offset: u64, len: usize) -> Result<Bytes, SnapshotError> {
        let end = offset.saturating_add(len as u64).min(self.meta.bytes);
        let mut out = Vec::with_capacity(end.saturating_sub(offset) as usize);
        let mut at = offset;
        while at < end {
            let index = at / self.chunk;
            let data = self.chunk(index)?;
            let from = (at - index * self.chunk) as usize;
            let to = ((end - index * self.chunk) as usize).min(data.len());
            out.extend_from_slice(&data[from..to]);
            at = index * self.chunk + to as u64;
        }
        Ok(out.into())
    }

    /// Checks every chunk and the checksum of the whole.
    pub(super) fn verify(&self) -> Result<(), SnapshotError> {
        let mut checksum = 0;
        for index in 0..self.meta.bytes.div_ceil(self.chunk) {
            checksum = crc32c::crc32c_append(checksum, &self.chunk(index)?);
        }
        if checksum != self.meta.checksum {
            let why = "the checksum of the whole is wrong";
            return Err(SnapshotError::corrupt(&self.name, HEADER as u64, why));
        }
        Ok(())
    }
}

/// Reads and checks the chunk at an offset, with its index.
pub(super) fn read_chunk(
    file: &impl DiskFile,
    name: &str,
    seed: u32,
    (offset, index): (u64, u32),
    length: usize,
) -> Result<Bytes, SnapshotError> {
    let mut bytes = vec![0; CHUNK_HEADER + length];
    read(file, name, offset, &mut bytes)?;
    check_chunk(&bytes, name, seed, (offset, index))?;
    Ok(Bytes::from(bytes).split_off(CHUNK_HEADER))
}

/// Returns the data of a chunk that is given with its header, if they match.
pub(super) fn check_chunk<'a>(
    bytes: &'a [u8],
    name: &str,
    seed: u32,
    (offset, index): (u64, u32),
) -> Result<&'a [u8], SnapshotError> {
    match bytes.split_at_checked(CHUNK_HEADER) {
        Some((head, data)) if head == chunk_header(seed, index, data) => Ok(data),
        _ => {
            let why = format!("the checksum of chunk {index} is wrong");
            Err(SnapshotError::corrupt(name, offset, why))
        }
    }
}

fn read(
    file: &impl DiskFile,
    name: &str,
    offset: u64,
    buffer: &mut [u8],
) -> Result<(), SnapshotError> {
    let count = read_full(file, offset, buffer).map_err(SnapshotError::io("read", name))?;
    if count < buffer.len() {
        return Err(SnapshotError::corrupt(
            name,
            offset + count as u64,
            "it is cut off",
        ));
    }
    Ok(())
}

/// Iterator over the chunks of a snapshot. Checks each chunk, and the checksum of the whole at the end.
pub struct SnapshotChunks<D: Disk> {
    file: SnapshotFile<D>,
    next: u64,
    checksum: u32,
    ended: bool,
}

impl<D: Disk> SnapshotChunks<D> {
    /// Opens a snapshot file outside of a store, for example a backup. Returns the cluster in which it was taken, too.
    ///
    /// # Errors
    /// [`SnapshotError`] if the file cannot be read, or its header or footer is damaged.
    pub fn open(disk: &D, name: &str) -> Result<(ClusterId, Self), SnapshotError> {
        let file = disk.open(name).map_err(SnapshotError::io("open", name))?;
        let mut head = [0; HEADER];
        read(&file, name, 0, &mut head)?;
        let header = Header::decode(&head).map_err(|why| SnapshotError::corrupt(name, 0, why))?;
        let file = SnapshotFile::over(file, name, header.cluster)?;
        Ok((header.cluster, Self::new(file)))
    }

    pub(super) fn new(file: SnapshotFile<D>) -> Self {
        Self {
            file,
            next: 0,
            checksum: 0,
            ended: false,
        }
    }

    /// Returns the metadata of the snapshot.
    pub fn meta(&self) -> SnapshotMeta {
        self.file.meta
    }

    fn advance(&mut self) -> Result<Option<Bytes>, SnapshotError> {
        let data = self.file.chunk(self.next)?;
        self.next += 1;
        self.checksum = crc32c::crc32c_append(self.checksum, &data);
        if data.is_empty() {
            self.ended = true;
            if self.checksum != self.file.meta.checksum {
                let why = "the checksum of the whole is wrong";
                return Err(SnapshotError::corrupt(&self.file.name, HEADER as u64, why));
            }
            return Ok(None);
        }
        Ok(Some(data))
    }
}

impl<D: Disk> Iterator for SnapshotChunks<D> {
    type Item = Result<Bytes, SnapshotError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.ended {
            return None;
        }
        let next = self.advance().transpose();
        self.ended |= matches!(next, Some(Err(_)));
        next
    }
}
