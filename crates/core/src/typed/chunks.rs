//! Encoding and decoding of a state in chunks, so that its bytes are never needed in one piece.

use alloc::collections::VecDeque;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::convert::Infallible;
use core::mem;

use bytes::{Buf, Bytes};
use postcard::UnexpectedEnd;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::chunk_decoder;
use super::encoding::{CBOR, Encoding};
use super::hashed::{self, STATE_HEADER_BYTES};
use super::reasons::{why_unreadable, why_unwritable};

/// Size of the chunks that a [`Writer`] makes, in bytes.
pub(super) const CHUNK_BYTES: usize = 256 << 10;

/// Encoded state. Reading it frees its memory bit by bit.
pub(super) type Chunks = VecDeque<Bytes>;

/// Encodes `state` behind its `version`, without a check.
pub(super) fn encode<T: Serialize>(
    encoding: Encoding,
    version: u16,
    state: &T,
) -> Result<Chunks, String> {
    let mut writer = Writer::default();
    writer.extend(&version.to_le_bytes());
    match encoding {
        Encoding::Postcard => postcard::serialize_with_flavor(state, Lent(&mut writer))
            .map_err(|error| why_unwritable(&error))?,
        Encoding::Cbor => {
            writer.extend(CBOR);
            ciborium::into_writer(state, Lent(&mut writer)).map_err(|error| error.to_string())?;
        }
    }
    writer.full.push_back(writer.last.into());
    Ok(writer.full)
}

/// Puts `header` between the version and the state.
pub(super) fn insert_header(chunks: &mut Chunks, header: Bytes) {
    let version = take(chunks, size_of::<u16>());
    chunks.push_front(header);
    chunks.push_front(version);
}

/// Removes the first `bytes_max` bytes. It copies them only if they lie in several chunks.
pub(super) fn take(chunks: &mut Chunks, bytes_max: usize) -> Bytes {
    let mut joined = Vec::new();
    while let Some(mut chunk) = chunks.pop_front() {
        let part = chunk.split_to(chunk.len().min(bytes_max - joined.len()));
        if !chunk.is_empty() {
            chunks.push_front(chunk);
        }
        if joined.is_empty() && (part.len() == bytes_max || chunks.is_empty()) {
            return part;
        }
        joined.extend_from_slice(&part);
        if joined.len() == bytes_max {
            break;
        }
    }
    joined.into()
}

#[derive(Default)]
struct Writer {
    full: Chunks,
    last: Vec<u8>,
}

impl Writer {
    #[inline]
    fn extend(&mut self, bytes: &[u8]) {
        if self.last.len() + bytes.len() <= CHUNK_BYTES {
            self.last.extend_from_slice(bytes);
        } else {
            self.extend_across_chunks(bytes);
        }
    }

    fn extend_across_chunks(&mut self, mut bytes: &[u8]) {
        while let Some((first, rest)) = bytes.split_at_checked(CHUNK_BYTES - self.last.len()) {
            self.last.extend_from_slice(first);
            let full = mem::replace(&mut self.last, Vec::with_capacity(CHUNK_BYTES));
            self.full.push_back(full.into());
            bytes = rest;
        }
        self.last.extend_from_slice(bytes);
    }
}

/// Reference to a writer or a reader, which the libraries take by value.
struct Lent<'a, T>(&'a mut T);

impl postcard::ser_flavors::Flavor for Lent<'_, Writer> {
    type Output = ();
    type PushError = Infallible;
    type FinalizeError = Infallible;

    #[inline]
    fn try_extend(&mut self, bytes: &[u8]) -> Result<(), Infallible> {
        self.0.extend(bytes);
        Ok(())
    }

    #[inline]
    fn try_push(&mut self, byte: u8) -> Result<(), Infallible> {
        self.try_extend(&[byte])
    }

    fn finalize(self) -> Result<(), Infallible> {
        Ok(())
    }
}

impl ciborium_io::Write for Lent<'_, Writer> {
    type Error = Infallible;

    #[inline]
    fn write_all(&mut self, bytes: &[u8]) -> Result<(), Infallible> {
        self.0.extend(bytes);
        Ok(())
    }

    fn flush(&mut self) -> Result<(), Infallible> {
        Ok(())
    }
}

/// Reader of a state whose chunks may end anywhere.
pub(super) struct Reader<'a> {
    later: &'a mut dyn Iterator<Item = Bytes>,
    chunk: Bytes,
    /// Number of the bytes of `chunk` that were read.
    offset: usize,
}

impl<'a> Reader<'a> {
    pub(super) fn new(chunks: &'a mut dyn Iterator<Item = Bytes>) -> Self {
        Self {
            later: chunks,
            chunk: Bytes::new(),
            offset: 0,
        }
    }

    pub(super) fn version(&mut self) -> Option<u16> {
        let bytes = self.read(size_of::<u16>()).ok()?;
        Some(u16::from_le_bytes([bytes[0], bytes[1]]))
    }

    /// Takes the hash behind the version, if the state carries one.
    pub(super) fn hash(&mut self) -> Option<u64> {
        let hash = hashed::state_hash(self.peek(STATE_HEADER_BYTES))?;
        self.offset += STATE_HEADER_BYTES;
        Some(hash)
    }

    /// Returns all bytes that are left, in one piece.
    pub(super) fn rest(&mut self) -> &[u8] {
        self.peek(usize::MAX)
    }

    /// Decodes all that is left as one value, in either encoding. The program writes `usual`.
    pub(super) fn decode<T: DeserializeOwned>(&mut self, usual: Encoding) -> Result<T, String> {
        if self.peek(CBOR.len()) == CBOR {
            if usual == Encoding::Cbor {
                return self.decode_cbor();
            }
            // postcard may begin like the marker by chance, so the bytes are kept for a second try.
            self.rest();
            let begin = (self.chunk.clone(), self.offset);
            if let Ok(value) = self.decode_cbor() {
                return Ok(value);
            }
            (self.chunk, self.offset) = begin;
        }
        self.decode_postcard()
    }

    pub(super) fn decode_postcard<T: DeserializeOwned>(&mut self) -> Result<T, String> {
        let value = chunk_decoder::decode(self).map_err(|error| why_unreadable(&error))?;
        self.check_end().map(|()| value)
    }

    fn decode_cbor<T: DeserializeOwned>(&mut self) -> Result<T, String> {
        self.offset += CBOR.len();
        let value = ciborium::from_reader(Lent(&mut *self)).map_err(|error| error.to_string())?;
        self.check_end().map(|()| value)
    }

    fn check_end(&mut self) -> Result<(), String> {
        if self.peek(1).is_empty() {
            return Ok(());
        }
        Err("bytes are left over".into())
    }

    /// Takes the next `count` bytes.
    #[inline]
    pub(super) fn read(&mut self, count: usize) -> Result<&[u8], UnexpectedEnd> {
        if self.peek(count).len() < count {
            return Err(UnexpectedEnd);
        }
        self.offset += count;
        Ok(&self.chunk[self.offset - count..self.offset])
    }

    /// Returns the next `count` bytes, or fewer at the end.
    #[inline]
    fn peek(&mut self, count: usize) -> &[u8] {
        if self.chunk.len() - self.offset < count {
            self.join_chunks(count);
        }
        let rest = &self.chunk[self.offset..];
        &rest[..count.min(rest.len())]
    }

    fn join_chunks(&mut self, count: usize) {
        self.chunk.advance(mem::take(&mut self.offset));
        let mut joined = self.chunk.to_vec();
        while joined.len() < count
            && let Some(chunk) = self.later.next()
        {
            joined.extend_from_slice(&chunk);
        }
        self.chunk = joined.into();
    }
}

impl ciborium_io::Read for Lent<'_, Reader<'_>> {
    type Error = UnexpectedEnd;

    #[inline]
    fn read_exact(&mut self, bytes: &mut [u8]) -> Result<(), UnexpectedEnd> {
        bytes.copy_from_slice(self.0.read(bytes.len())?);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use core::iter;

    use serde::{Deserialize, Deserializer};

    use super::*;

    fn decode<T: DeserializeOwned>(mut chunks: Chunks, size: usize) -> Result<T, String> {
        let next = || Some(take(&mut chunks, size)).filter(|chunk| !chunk.is_empty());
        let mut chunks = iter::from_fn(next);
        let mut reader = Reader::new(&mut chunks);
        assert_eq!(reader.version(), Some(7));
        reader.decode(Encoding::Postcard)
    }

    #[test]
    fn chunks_have_the_bytes_of_the_whole_and_decode_wherever_they_are_cut() {
        let state = [0, 1, CHUNK_BYTES - 8, 2 * CHUNK_BYTES + 1].map(|bytes| "x".repeat(bytes));
        for encoding in [Encoding::Postcard, Encoding::Cbor] {
            let chunks = encode(encoding, 7, &state).expect("texts");
            assert!(chunks.iter().all(|chunk| chunk.len() <= CHUNK_BYTES));
            let whole = take(&mut chunks.clone(), usize::MAX);
            assert_eq!(whole[2..], encoding.encode(&state).expect("texts"));
            for size in [3, CHUNK_BYTES, CHUNK_BYTES + 1] {
                assert_eq!(decode(chunks.clone(), size).as_ref(), Ok(&state));
            }
            let cut = [whole.slice(..whole.len() - 1)].into();
            for wrong in [cut, [whole, "x".into()].into()] {
                decode::<[String; 4]>(wrong, 999).expect_err("it has another length");
            }
        }
    }

    #[test]
    fn a_type_may_borrow_texts_across_chunks_while_it_decodes() {
        struct Joined(String);

        impl<'de> Deserialize<'de> for Joined {
            fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
                Ok(Self(<[&str; 2]>::deserialize(from)?.concat()))
            }
        }
        let chunks = encode(Encoding::Postcard, 7, &["abc", "de"]).expect("texts");
        assert_eq!(decode::<Joined>(chunks, 2).expect("texts").0, "abcde");
    }

    #[test]
    fn postcard_that_begins_like_the_marker_keeps_its_meaning() {
        let chunks = encode(Encoding::Postcard, 7, &(*CBOR, 9_u8)).expect("bytes");
        assert_eq!(decode(chunks, 3), Ok((*CBOR, 9_u8)));
    }
}
