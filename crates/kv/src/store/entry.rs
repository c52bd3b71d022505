//! Key with its value and expiry.

use bytes::Bytes;
use quorate_core::Timestamp;
use smallvec::SmallVec;
use triomphe::{Arc, ThinArc};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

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

/// Long value, and the digest of its entry.
#[derive(Clone)]
struct Long {
    value: Bytes,
    digest: u64,
}

impl Entry {
    pub(crate) fn new(hash: u64, key: &[u8], value: &[u8], expiry: Timestamp) -> Self {
        let mut head = Head {
            expiry,
            long: None,
            key_bytes: key.len() as u32,
        };
        if value.len() <= SHORT_MAX {
            let mut both = SmallVec::<[u8; SHORT_MAX]>::from_slice(key);
            both.extend_from_slice(value);
            return Self(ThinArc::from_header_and_slice(head, &both));
        }
        head.long = Some(Box::new(Long {
            value: Bytes::copy_from_slice(value),
            digest: digest(hash, value, expiry),
        }));
        Self(ThinArc::from_header_and_slice(head, key))
    }

    fn head(&self) -> &Head {
        &self.0.header.header
    }

    pub(crate) fn key(&self) -> &[u8] {
        &self.0.slice[..self.head().key_bytes as usize]
    }

    pub(crate) fn value(&self) -> &[u8] {
        match &self.head().long {
            Some(long) => &long.value,
            None => &self.0.slice[self.head().key_bytes as usize..],
        }
    }

    /// Returns the length of key and value.
    pub(super) fn bytes(&self) -> usize {
        self.key().len() + self.value().len()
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
        match &self.head().long {
            Some(long) => long.value.clone(),
            None => Bytes::copy_from_slice(self.value()),
        }
    }

    /// Returns the log time at which the key expires, or [`NEVER`].
    pub(crate) fn expiry(&self) -> Timestamp {
        self.head().expiry
    }

    /// Returns a hash of key, value and expiry.
    pub(crate) fn digest(&self) -> u64 {
        self.digest_with(xxh3_64(self.key()))
    }

    /// Returns the same, given the hash of the key.
    pub(super) fn digest_with(&self, hash: u64) -> u64 {
        match &self.head().long {
            Some(long) => long.digest,
            None => digest(hash, self.value(), self.expiry()),
        }
    }

    /// Changes the expiry.
    pub(super) fn set_expiry(&mut self, expiry: Timestamp) {
        let hash = xxh3_64(self.key());
        self.change(|head| {
            head.expiry = expiry;
            if let Some(long) = &mut head.long {
                long.digest = digest(hash, &long.value, expiry);
            }
        });
    }

    /// Changes a long value. `with` returns the new digest of the entry.
    ///
    /// # Panics
    /// If the value is short.
    pub(super) fn change_long(&mut self, with: impl FnOnce(&mut Bytes) -> u64) {
        self.change(|head| {
            let long = head.long.as_mut().expect("the value is long");
            long.digest = with(&mut long.value);
        });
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

pub(super) fn digest_seed(key_hash: u64, expiry: Timestamp) -> u64 {
    xxh3_64_with_seed(&expiry.as_millis().to_le_bytes(), key_hash)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_and_long_values_behave_alike() {
        for length in [0, 1, SHORT_MAX, SHORT_MAX + 1, 9000] {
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
                assert_eq!(entry.digest(), digest(hash, &value, expiry));
            }
        }
    }
}
