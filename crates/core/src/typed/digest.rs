//! Digest of a typed state: a hash of the length of its encoding, and then of each eight bytes.

use core::convert::Infallible;

use postcard::ser_flavors::Flavor;
use postcard::{serialize_with_flavor, serialized_size};
use serde::Serialize;

use super::encoding::to_cbor;
use crate::digest::mix;

pub(super) fn of<T: Serialize>(state: &T) -> u64 {
    // postcard comes first in any encoding, so that members agree while they change it.
    let length = serialized_size(state);
    let digest = length.and_then(|length| serialize_with_flavor(state, Hasher::new(length)));
    digest.unwrap_or_else(|_| {
        let bytes = to_cbor(state).unwrap_or_default();
        let mut hasher = Hasher::new(bytes.len());
        hasher.add(&bytes);
        hasher.finish()
    })
}

struct Hasher {
    digest: u64,
    /// Bytes that are not in the digest yet, in little-endian order, and their number.
    word: u64,
    filled: u32,
}

impl Hasher {
    const fn new(length: usize) -> Self {
        Self {
            digest: length as u64,
            word: 0,
            filled: 0,
        }
    }

    fn add(&mut self, mut bytes: &[u8]) {
        while let Some((byte, rest)) = bytes.split_first() {
            if let (0, Some((word, rest))) = (self.filled, bytes.split_first_chunk()) {
                self.digest = mix(self.digest, u64::from_le_bytes(*word));
                bytes = rest;
                continue;
            }
            self.word |= u64::from(*byte) << (8 * self.filled);
            self.filled = (self.filled + 1) % 8;
            if self.filled == 0 {
                self.digest = mix(self.digest, core::mem::take(&mut self.word));
            }
            bytes = rest;
        }
    }

    fn finish(self) -> u64 {
        if self.filled == 0 {
            self.digest
        } else {
            mix(self.digest, self.word)
        }
    }
}

impl Flavor for Hasher {
    type Output = u64;
    type PushError = Infallible;
    type FinalizeError = Infallible;

    fn try_extend(&mut self, bytes: &[u8]) -> Result<(), Infallible> {
        self.add(bytes);
        Ok(())
    }

    fn try_push(&mut self, byte: u8) -> Result<(), Infallible> {
        self.try_extend(&[byte])
    }

    fn finalize(self) -> Result<u64, Infallible> {
        Ok(self.finish())
    }
}

/// Members of different releases compare their digests, so the calculation must not change.
#[test]
fn the_digest_is_that_of_the_whole_encoding() {
    for length in 0..=26 {
        let text = &"abcdefghijklmnopqrstuvwxyz"[..length];
        let state = (text, 300_u32, text, "x");
        let bytes = crate::encode_command(&state);
        let whole = bytes.chunks(8).fold(bytes.len() as u64, |digest, chunk| {
            let mut word = [0; 8];
            word[..chunk.len()].copy_from_slice(chunk);
            mix(digest, u64::from_le_bytes(word))
        });
        assert_eq!(of(&state), whole);
    }
}
