//! Values that carry their [hash](hash_of), so that a changed type does not read them as others.
//!
//! postcard stores no names, so its bytes still fit after fields or variants have traded places.
//! The writer hashes a value as it reads it back, because a `Deserialize` may correct it. The
//! reader hashes what it has decoded.

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::encoding::from_postcard;
use super::hash_of;

/// Marker before the four bytes of hash of a command, a query, a reply or an answer.
const VALUE: &[u8; 8] = b"\xff\xff\xff\xff\xffQRH";
/// Marker before the eight bytes of hash of a state.
const STATE: &[u8; 8] = b"\xff\xff\xff\xff\xffQRT";

/// Length of the marker and the hash before a value.
pub(super) const VALUE_HEADER_BYTES: usize = VALUE.len() + size_of::<u32>();
/// Length of the marker and the hash before a state.
pub(super) const STATE_HEADER_BYTES: usize = STATE.len() + size_of::<u64>();

/// Condition under which a log stores the commands and states of a machine with their hashes.
/// Programs on Quorate 0.1.5 cannot read those.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StoresHashes {
    /// The machine has an encoding of its own.
    Never,
    /// Once all members of the log have said that they read hashes.
    OnceMembersAgree,
    /// Once all hosts read hashes, because the log may move to any. `true` if they are known to.
    OnceHostsAgree(bool),
}

pub(super) fn value_header<T: Serialize>(read_back: &T) -> [u8; VALUE_HEADER_BYTES] {
    let mut header = [0; VALUE_HEADER_BYTES];
    let (marker, hash) = header.split_at_mut(VALUE.len());
    marker.copy_from_slice(VALUE);
    hash.copy_from_slice(&short_hash(read_back).to_le_bytes());
    header
}

pub(super) fn state_header(hash: u64) -> Bytes {
    [*STATE, hash.to_le_bytes()].concat().into()
}

fn short_hash<T: Serialize>(value: &T) -> u32 {
    hash_of(value) as u32
}

/// Returns the hash and the postcard of a value, if it carries a hash.
#[inline]
pub(super) fn split_value(bytes: &[u8]) -> Option<(u32, &[u8])> {
    let (hash, postcard) = bytes.strip_prefix(VALUE)?.split_first_chunk()?;
    Some((u32::from_le_bytes(*hash), postcard))
}

/// Returns the hash in the header of a state, if `bytes` begin with such a header.
pub(super) fn state_hash(bytes: &[u8]) -> Option<u64> {
    let hash = bytes.strip_prefix(STATE)?.first_chunk()?;
    Some(u64::from_le_bytes(*hash))
}

/// Returns `true` if an encoded value carries a hash.
#[inline]
pub fn has_hash(bytes: &[u8]) -> bool {
    split_value(bytes).is_some()
}

/// Returns an encoded value without its hash, as Quorate 0.1.5 reads it.
#[inline]
pub fn without_hash(bytes: &[u8]) -> &[u8] {
    split_value(bytes).map_or(bytes, |(_, postcard)| postcard)
}

/// Does the same for shared bytes.
#[inline]
pub fn strip_hash(mut bytes: Bytes) -> Bytes {
    if has_hash(&bytes) {
        bytes::Buf::advance(&mut bytes, VALUE_HEADER_BYTES);
    }
    bytes
}

/// Decodes a value that carries `hash`. Returns `None` if another type has written it.
pub(super) fn decode<T: Serialize + DeserializeOwned>(hash: u32, postcard: &[u8]) -> Option<T> {
    let read = || from_postcard::<T>(postcard).ok();
    let value = read()?;
    let fits = short_hash(&value) == hash
        || varies(postcard.len(), || read().map(|again| hash_of(&again)));
    fits.then_some(value)
}

/// Returns `true` if `read`, which decodes the same `length` bytes, does not always give one result.
///
/// A type may show a `HashMap` as a text, for example as JSON. Equal values of such a type have
/// different hashes, so a difference proves nothing.
#[cold]
pub(super) fn varies<R: PartialEq>(length: usize, read: impl Fn() -> R) -> bool {
    /// Number of bytes to decode in all, which bounds the time that a refusal takes.
    const WORK_BYTES: usize = 256 << 20;

    // A table with two entries has the same order in every second attempt.
    let attempts = (WORK_BYTES / length.max(1)).clamp(3, 32);
    let first = read();
    (1..attempts).any(|_| read() != first)
}

#[cfg(test)]
mod tests;
