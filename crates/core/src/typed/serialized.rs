//! Snapshots of a state that is serialized as a whole.

use alloc::vec::Vec;

use bytes::Bytes;
use serde::Serialize;

use super::chunks::{self, Chunks};
use super::hashed::{self, STATE_HEADER_BYTES};
use super::{Encoding, EncodingError};
use crate::{MalformedSnapshot, SnapshotSource};

/// Function that encodes a state behind its head.
type Encode<T> = fn(&mut Head, &T) -> Result<Chunks, EncodingError>;

/// Header that precedes the state in a snapshot.
#[derive(Clone, Copy, Debug)]
pub(super) struct Head {
    pub(super) version: u16,
    /// `true` if all readers know hashes.
    pub(super) may_have_hash: bool,
    /// `true` once the state is known to be decoded as another one.
    pub(super) is_changed_by_reading: bool,
}

/// Snapshot of a state that is serialized as a whole, by the thread that writes it to disk.
///
/// Its first two bytes are a version, in little-endian order.
#[derive(Debug)]
pub struct Serialized<T> {
    head: Head,
    state: Option<T>,
    encode: Encode<T>,
    rest: Chunks,
}

impl<T: Serialize> Serialized<T> {
    /// Creates a snapshot of `state`, whose type has this version. postcard encodes it.
    pub const fn new(version: u16, state: T) -> Self {
        Self::encoded_by(version, state, |head, state| {
            let encoded = chunks::encode(Encoding::Postcard, head.version, state);
            encoded.map_err(|error| EncodingError::new(alloc::format!("postcard: {error}")))
        })
    }

    pub(super) const fn encoded_by(version: u16, state: T, encode: Encode<T>) -> Self {
        Self {
            head: Head {
                version,
                may_have_hash: false,
                is_changed_by_reading: false,
            },
            state: Some(state),
            encode,
            rest: Chunks::new(),
        }
    }

    /// Returns the version and the serialized state from the chunks of a snapshot.
    ///
    /// # Errors
    /// [`MalformedSnapshot`] if there is no version.
    pub fn read(
        chunks: &mut dyn Iterator<Item = Bytes>,
    ) -> Result<(u16, Vec<u8>), MalformedSnapshot> {
        let mut whole = Vec::new();
        chunks.for_each(|chunk| whole.extend_from_slice(&chunk));
        let version = whole.first_chunk().copied().map(u16::from_le_bytes);
        let version = version.ok_or(MalformedSnapshot("no version"))?;
        let hash = hashed::state_hash(&whole[size_of::<u16>()..]);
        whole.drain(..size_of::<u16>() + hash.map_or(0, |_| STATE_HEADER_BYTES));
        Ok((version, whole))
    }
}

impl<T: Serialize + Send + 'static> SnapshotSource for Serialized<T> {
    fn add_hash(&mut self) {
        self.head.may_have_hash = true;
    }

    fn prepare(&mut self) -> Result<(), EncodingError> {
        if let Some(state) = &self.state {
            self.rest = (self.encode)(&mut self.head, state)?;
            self.state = None;
        }
        Ok(())
    }

    fn is_changed_by_reading(&self) -> bool {
        self.head.is_changed_by_reading
    }

    fn next_chunk(&mut self, bytes_max: usize) -> Option<Bytes> {
        if let Err(error) = self.prepare() {
            panic!("the state cannot be stored: {error}");
        }
        Some(chunks::take(&mut self.rest, bytes_max)).filter(|chunk| !chunk.is_empty())
    }
}
