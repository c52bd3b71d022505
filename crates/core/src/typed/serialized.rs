//! Snapshots of a state that is serialized as a whole.

use alloc::vec::Vec;

use bytes::Bytes;
use serde::Serialize;

use super::EncodingError;
use crate::{MalformedSnapshot, SnapshotSource};

/// Function that encodes a state.
type Encode<T> = fn(&T) -> Result<Vec<u8>, EncodingError>;

/// Snapshot of a state that is serialized as a whole, by the thread that writes it to disk.
///
/// Its first two bytes are a version, in little-endian order.
#[derive(Debug)]
pub struct Serialized<T> {
    version: u16,
    state: Option<T>,
    encode: Encode<T>,
    rest: Bytes,
}

impl<T: Serialize> Serialized<T> {
    /// Creates a snapshot of `state`, whose type has this version. postcard encodes it.
    pub const fn new(version: u16, state: T) -> Self {
        Self::encoded_by(version, state, |state| {
            let encoded = postcard::to_extend(state, Vec::new());
            encoded.map_err(|error| EncodingError::new(alloc::format!("postcard: {error}")))
        })
    }

    pub(super) const fn encoded_by(version: u16, state: T, encode: Encode<T>) -> Self {
        Self {
            version,
            state: Some(state),
            encode,
            rest: Bytes::new(),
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
        whole.drain(..size_of::<u16>());
        Ok((version, whole))
    }
}

impl<T: Serialize + Send + 'static> SnapshotSource for Serialized<T> {
    fn prepare(&mut self) -> Result<(), EncodingError> {
        if let Some(state) = &self.state {
            let mut whole = (self.encode)(state)?;
            whole.splice(..0, self.version.to_le_bytes());
            (self.state, self.rest) = (None, whole.into());
        }
        Ok(())
    }

    fn next_chunk(&mut self, bytes_max: usize) -> Option<Bytes> {
        if let Err(error) = self.prepare() {
            panic!("the state cannot be stored: {error}");
        }
        let length = self.rest.len().min(bytes_max);
        Some(self.rest.split_to(length)).filter(|chunk| !chunk.is_empty())
    }
}
