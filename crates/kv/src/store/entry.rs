//! Key with its value and expiry.

use std::ops::Range;
use std::sync::OnceLock;

use bytes::Bytes;
use quorate_core::Timestamp;
use smallvec::SmallVec;
use triomphe::{Arc, ThinArc};
use xxhash_rust::xxh3::{Xxh3, xxh3_64, xxh3_64_with_seed};

use super::pages::{PAGE_BYTES, Pages};
use super::read_ahead::read_ahead;

/// Expiry of entries that never expire.
pub(crate) const NEVER: Timestamp = Timestamp(u64::MAX);

/// Length up to which a value shares the allocation of its key, in bytes. Longer ones are shared with answers and snapshots.
const SHORT_MAX: usize = 512;

/// Key with its value and expiry. A clone shares everything.
#[derive(Clone)]
pub(crate) struct Entry(ThinArc<Head, u8>);

/// Part of an entry before its key, which a short value follows.
#[derive(Clone)]
struct Head {
    expiry: Timestamp,
    long: Option<Box<Long>>,
    key_bytes: u32,
}

/// Value that has an allocation of its own.
#[derive(Clone)]
enum Long {
    /// Value of at most one page, and the digest of its entry.
    Flat { value: Bytes, digest: u64 },
    /// Longer value, and the [flat digest](Entry::flat_digest) of its entry once that was needed.
    Paged(Box<(Pages, OnceLock<u64>)>),
}

impl Entry {
    /// Creates an entry from what a transaction has read.
    #[cfg(feature = "server")]
    pub(crate) fn found(key: &[u8], value: &[u8], expiry: Option<Timestamp>) -> Self {
        Self::new(xxh3_64(key), key, value, expiry.unwrap_or(NEVER))
    }

    pub(crate) fn new(hash: u64, key: &[u8], value: &[u8], expiry: Timestamp) -> Self {
        if value.len() <= SHORT_MAX {
            let mut both = SmallVec::<u8, SHORT_MAX>::from(key);
            both.extend(value);
            return Self::with(key, &both, None, expiry);
        }
        let value = Bytes::copy_from_slice(value);
        if value.len() > PAGE_BYTES {
            return Self::paged(key, Pages::new(value), expiry);
        }
        let digest = digest(hash, &value, expiry);
        Self::with(key, key, Some(Long::Flat { value, digest }), expiry)
    }

    /// Creates an entry with the value of `source`, or an empty one. It shares a paged value.
    pub(super) fn copy(key: &[u8], source: Option<&Self>, expiry: Timestamp) -> Self {
        match source.and_then(Self::pages) {
            Some(pages) => Self::paged(key, pages.clone(), expiry),
            None => Self::new(xxh3_64(key), key, source.map_or(&[], Self::value), expiry),
        }
    }

    fn paged(key: &[u8], pages: Pages, expiry: Timestamp) -> Self {
        let long = Long::Paged(Box::new((pages, OnceLock::new())));
        Self::with(key, key, Some(long), expiry)
    }

    fn with(key: &[u8], content: &[u8], long: Option<Long>, expiry: Timestamp) -> Self {
        let head = Head {
            expiry,
            long: long.map(Box::new),
            key_bytes: key.len() as u32,
        };
        Self(ThinArc::from_header_and_slice(head, content))
    }

    fn head(&self) -> &Head {
        &self.0.header.header
    }

    pub(crate) fn key(&self) -> &[u8] {
        &self.0.slice[..self.head().key_bytes as usize]
    }

    /// Returns the value in one piece. A paged value that was changed is copied for that, and keeps
    /// the copy: prefer [`Self::chunks`] and [`Self::slice`].
    pub(crate) fn value(&self) -> &[u8] {
        match self.head().long.as_deref() {
            None => &self.0.slice[self.head().key_bytes as usize..],
            Some(Long::Flat { value, .. }) => value,
            Some(Long::Paged(paged)) => paged.0.contiguous(),
        }
    }

    /// Returns the pages of a value that is longer than one.
    pub(super) fn pages(&self) -> Option<&Pages> {
        match self.head().long.as_deref()? {
            Long::Flat { .. } => None,
            Long::Paged(paged) => Some(&paged.0),
        }
    }

    /// Returns the length of the value.
    pub(crate) fn len(&self) -> usize {
        self.pages().map_or_else(|| self.value().len(), Pages::len)
    }

    /// Returns `true` if [`Self::slice`] has to copy from a paged value.
    #[cfg(feature = "server")]
    pub(crate) fn is_split(&self) -> bool {
        self.pages().is_some_and(Pages::is_split)
    }

    /// Returns the pieces of the value, in order.
    pub(crate) fn chunks(&self) -> impl Iterator<Item = &[u8]> {
        let chunk = |index| {
            self.pages()
                .map_or_else(|| self.value(), |pages| pages.page(index))
        };
        (0..self.len().div_ceil(PAGE_BYTES)).map(chunk)
    }

    /// Returns the length of key and value.
    pub(super) fn bytes(&self) -> usize {
        self.key().len() + self.len()
    }

    /// Returns `true` if one is a clone of the other, so that nothing has written the key between.
    pub(super) fn is_same(&self, other: &Self) -> bool {
        self.0.ptr() == other.0.ptr()
    }

    /// Starts to read its head into the processor's caches.
    pub(super) fn read_ahead(&self) {
        read_ahead(&self.0.header);
    }

    /// Does the same with the key and a short value. Waits for the head, which has their length.
    pub(super) fn read_content_ahead(&self) {
        let content = &self.0.slice[..self.0.slice.len().min(SHORT_MAX)];
        content.iter().rev().step_by(64).for_each(read_ahead);
    }

    /// Returns the value for an answer.
    pub(crate) fn shared_value(&self) -> Bytes {
        self.slice(0..self.len())
    }

    /// Returns a part of the value for an answer.
    pub(crate) fn slice(&self, range: Range<usize>) -> Bytes {
        match self.head().long.as_deref() {
            None => Bytes::copy_from_slice(&self.value()[range]),
            Some(Long::Flat { value, .. }) => value.slice(range),
            Some(Long::Paged(paged)) => paged.0.slice(range),
        }
    }

    /// Returns the log time at which the key expires, or [`NEVER`].
    pub(crate) fn expiry(&self) -> Timestamp {
        self.head().expiry
    }

    /// Returns a hash of key, value and expiry, as version 3 of the stored format defines it.
    pub(crate) fn digest(&self) -> u64 {
        self.digest_with(xxh3_64(self.key()))
    }

    /// Returns the same, given the hash of the key.
    pub(super) fn digest_with(&self, hash: u64) -> u64 {
        match self.head().long.as_deref() {
            None => digest(hash, self.value(), self.expiry()),
            Some(Long::Flat { digest, .. }) => *digest,
            Some(Long::Paged(paged)) => digest(!hash, &paged.0.hash().to_le_bytes(), self.expiry()),
        }
    }

    /// Returns the digest of versions 1 and 2. It differs only for a paged value, all of which it
    /// reads once after each change.
    pub(super) fn flat_digest(&self) -> u64 {
        self.flat_digest_or(|| self.flat_hasher().digest())
    }

    /// Does the same, but takes an unknown digest of a paged value from `calculate`.
    pub(super) fn flat_digest_or(&self, calculate: impl FnOnce() -> u64) -> u64 {
        match self.head().long.as_deref() {
            Some(Long::Paged(paged)) => *paged.1.get_or_init(calculate),
            _ => self.digest(),
        }
    }

    /// Returns the hasher of the flat digest, behind the last byte of the value.
    pub(super) fn flat_hasher(&self) -> Xxh3 {
        let mut hasher = Xxh3::with_seed(digest_seed(xxh3_64(self.key()), self.expiry()));
        self.chunks().for_each(|chunk| hasher.update(chunk));
        hasher
    }

    /// Changes the expiry.
    pub(super) fn set_expiry(&mut self, expiry: Timestamp) {
        let hash = xxh3_64(self.key());
        self.change(|head| {
            head.expiry = expiry;
            match head.long.as_deref_mut() {
                None => {}
                Some(Long::Flat { value, digest: it }) => *it = digest(hash, value, expiry),
                Some(Long::Paged(paged)) => paged.1 = OnceLock::new(),
            }
        });
    }

    /// Overwrites the value from `offset` on. Zeros fill a gap behind its end.
    pub(super) fn write(&mut self, offset: usize, bytes: &[u8]) {
        let end = offset + bytes.len();
        if self.pages().is_some() {
            self.change(|head| {
                if let Some(Long::Paged(paged)) = head.long.as_deref_mut() {
                    paged.0.write(offset, bytes);
                    paged.1 = OnceLock::new();
                }
            });
        } else if end > PAGE_BYTES {
            let mut pages = Pages::new(self.shared_value());
            pages.write(offset, bytes);
            *self = Self::paged(self.key(), pages, self.expiry());
        } else {
            let mut value = Vec::with_capacity(end.max(self.len()));
            value.extend_from_slice(self.value());
            value.resize(end.max(self.len()), 0);
            value[offset..end].copy_from_slice(bytes);
            *self = Self::new(xxh3_64(self.key()), self.key(), &value, self.expiry());
        }
    }

    /// Changes the head, after copying an entry that others share.
    fn change(&mut self, with: impl FnOnce(&mut Head)) {
        if ThinArc::strong_count(&self.0) > 1 {
            self.0 = ThinArc::from_header_and_slice(self.head().clone(), &self.0.slice);
        }
        self.0.with_arc_mut(|entry| {
            let entry = Arc::get_mut(entry).expect("nobody else has it");
            with(entry.header_mut());
        });
    }
}

/// Returns the digest of an entry: XXH3 of the value, seeded with key and expiry. It is the same on every platform.
/// Members compare it, so it must never change.
fn digest(key_hash: u64, value: &[u8], expiry: Timestamp) -> u64 {
    xxh3_64_with_seed(value, digest_seed(key_hash, expiry))
}

fn digest_seed(key_hash: u64, expiry: Timestamp) -> u64 {
    xxh3_64_with_seed(&expiry.as_millis().to_le_bytes(), key_hash)
}

impl std::fmt::Debug for Entry {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "Entry({}, {} bytes)",
            self.key().escape_ascii(),
            self.len()
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_and_long_values_behave_alike() {
        for length in [
            0,
            1,
            SHORT_MAX,
            SHORT_MAX + 1,
            PAGE_BYTES,
            3 * PAGE_BYTES + 1,
        ] {
            let (key, value) = (b"key", vec![7; length]);
            let hash = xxh3_64(key);
            let mut entry = Entry::new(hash, key, &value, NEVER);
            let before = entry.clone();
            entry.set_expiry(Timestamp(5));
            for (entry, expiry) in [(&before, NEVER), (&entry, Timestamp(5))] {
                assert_eq!((entry.key(), entry.value()), (&key[..], &value[..]));
                assert_eq!(
                    (entry.shared_value(), entry.expiry()),
                    (value.clone().into(), expiry)
                );
                assert_eq!(entry.flat_digest(), digest(hash, &value, expiry));
            }
        }
    }
}
