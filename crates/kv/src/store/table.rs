//! Table of keys and values, with an index of expiries.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use bytes::BytesMut;
use quorate_core::Timestamp;
use xxhash_rust::xxh3::{Xxh3, xxh3_64};

use super::entry::{Entry, NEVER, digest_seed};
use super::spare_memory::Growth;
use super::trie::{Iter, Trie};

/// Key in the index of expiries. Keys are ordered by their hash, and by their bytes if the hashes are equal.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Key {
    hash: u64,
    name: Arc<[u8]>,
}

impl Key {
    pub(crate) fn name(&self) -> &[u8] {
        &self.name
    }
}

/// Returns the position of a key with this hash in a scan.
pub(crate) const fn slot(hash: u64) -> u64 {
    hash >> (u64::BITS - SLOT_BITS)
}

/// Number of bits of the hash that determine the order of a scan. A cursor of this size is exact in a double.
const SLOT_BITS: u32 = 48;

/// Keys with their values, and an index of those that expire. The table does not know the time: an expired entry stays
/// until it is [removed](Self::remove).
///
/// Invariants: `expiries` holds every entry with an expiry, and nothing else. `digest` is the wrapping sum of the
/// digests of all entries, and `bytes` the sum of their lengths.
#[derive(Clone, Debug, Default)]
pub(crate) struct Table {
    entries: Trie,
    expiries: BTreeSet<(Timestamp, Key)>,
    digest: u64,
    bytes: usize,
    appended: Option<Box<Appended>>,
    growth: Growth,
}

/// Long value that was appended to last, so that the next append need not hash it again.
#[derive(Clone)]
struct Appended {
    /// Digest of its entry. It changes with key, value and expiry.
    digest: u64,
    hasher: Xxh3,
}

impl fmt::Debug for Appended {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Appended({:016x})", self.digest)
    }
}

/// Entry with its digest and the hash of its key.
pub(super) struct HashedEntry {
    hash: u64,
    digest: u64,
    entry: Entry,
}

impl HashedEntry {
    pub(super) fn new(key: &[u8], value: &[u8], expiry: Timestamp) -> Self {
        let hash = xxh3_64(key);
        let entry = Entry::new(hash, key, value, expiry);
        Self {
            hash,
            digest: entry.digest_with(hash),
            entry,
        }
    }
}

impl Table {
    /// Length from which on a value has spare capacity, in bytes. Then [`Self::append`] is faster than
    /// [`Self::insert`].
    pub(crate) const LONG_VALUE: usize = 64 << 10;

    /// Number of entries from which on a table does not fit into the processor's caches.
    const MANY: usize = 4096;
    /// Number of entries whose places are read at once.
    const PREFETCHED: usize = 16;

    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    /// Returns the length of all keys and values.
    pub(super) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the entries. A clone takes constant time and does not change any more.
    pub(crate) const fn entries(&self) -> &Trie {
        &self.entries
    }

    /// Returns the sum of the digests of all entries, which does not depend on their order.
    pub(crate) const fn digest(&self) -> u64 {
        self.digest
    }

    /// Returns a copy for trying commands, in constant time. It does not know which keys expire first.
    #[cfg(feature = "server")]
    pub(crate) fn copy(&self) -> Self {
        Self {
            entries: self.entries.clone(),
            expiries: BTreeSet::new(),
            digest: self.digest,
            bytes: self.bytes,
            appended: None,
            growth: Growth::default(),
        }
    }

    pub(crate) fn get(&self, key: &[u8]) -> Option<&Entry> {
        self.entries.get(xxh3_64(key), key)
    }

    /// Reads the places of some keys into the processor's caches.
    pub(super) fn prefetch<'a>(&self, keys: impl Iterator<Item = &'a [u8]>) {
        if self.entries.len() >= Self::MANY {
            self.entries.prefetch(keys.map(xxh3_64));
        }
    }

    /// Sets a key and replaces any former entry.
    pub(crate) fn insert(&mut self, key: &[u8], value: &[u8], expiry: Timestamp) {
        self.put(HashedEntry::new(key, value, expiry));
    }

    /// Does the same with an entry that is complete.
    pub(super) fn put(&mut self, new: HashedEntry) {
        let HashedEntry {
            hash,
            digest,
            entry,
        } = new;
        self.digest = self.digest.wrapping_add(digest);
        let (bytes, expiry) = (entry.bytes(), entry.expiry());
        self.bytes += bytes;
        let expiring = (expiry != NEVER).then(|| entry.clone());
        let former = self.entries.insert(hash, entry);
        let Some(former) = former else {
            self.growth.add(bytes);
            if let Some(entry) = expiring {
                self.move_expiry((hash, entry.key()), NEVER, expiry);
            }
            return;
        };
        self.digest = self.digest.wrapping_sub(former.digest_with(hash));
        self.bytes -= former.bytes();
        self.move_expiry((hash, former.key()), former.expiry(), expiry);
    }

    /// Does the same with many entries.
    pub(super) fn put_all(&mut self, entries: Vec<HashedEntry>) {
        let mut entries = entries.into_iter();
        while !entries.as_slice().is_empty() {
            if self.entries.len() >= Self::MANY {
                let next = entries.as_slice().iter().take(Self::PREFETCHED);
                self.entries.prefetch(next.map(|entry| entry.hash));
            }
            let next = entries.by_ref().take(Self::PREFETCHED);
            next.for_each(|entry| self.put(entry));
        }
    }

    /// Appends bytes to a value with at least [`Self::LONG_VALUE`] bytes. Keeps its expiry.
    ///
    /// Most appends cost as much as the new bytes alone. The value is copied only if it has no more room, or if a snapshot or an
    /// answer still holds it.
    pub(crate) fn append(&mut self, key: &[u8], more: &[u8]) {
        let hash = xxh3_64(key);
        let last = &mut self.appended;
        let changed = self.entries.change(hash, key, |entry| {
            let (former, expiry) = (entry.digest(), entry.expiry());
            let known = last.take().filter(|last| last.digest == former);
            let mut known = known.unwrap_or_else(|| {
                let mut hasher = Xxh3::with_seed(digest_seed(hash, expiry));
                hasher.update(entry.value());
                Box::new(Appended { digest: 0, hasher })
            });
            known.hasher.update(more);
            known.digest = known.hasher.digest();
            entry.change_long(|value| {
                let whole = std::mem::take(value).try_into_mut();
                let mut whole = whole.unwrap_or_else(BytesMut::from);
                whole.extend_from_slice(more);
                *value = whole.freeze();
                known.digest
            });
            *last = Some(known);
            (former, entry.digest())
        });
        if let Some((former, digest)) = changed {
            self.bytes += more.len();
            self.digest = self.digest.wrapping_sub(former).wrapping_add(digest);
        }
    }

    /// Changes only the expiry of a key.
    pub(crate) fn set_expiry(&mut self, key: &[u8], expiry: Timestamp) {
        let hash = xxh3_64(key);
        let changed = self.entries.change(hash, key, |entry| {
            let former = (entry.digest(), entry.expiry());
            entry.set_expiry(expiry);
            (former, entry.digest())
        });
        if let Some(((former, from), digest)) = changed {
            self.digest = self.digest.wrapping_sub(former).wrapping_add(digest);
            self.move_expiry((hash, key), from, expiry);
        }
    }

    /// Removes a key.
    pub(crate) fn remove(&mut self, key: &[u8]) -> Option<Entry> {
        let hash = xxh3_64(key);
        let entry = self.entries.remove(hash, key)?;
        self.digest = self.digest.wrapping_sub(entry.digest_with(hash));
        self.bytes -= entry.bytes();
        self.move_expiry((hash, key), entry.expiry(), NEVER);
        Some(entry)
    }

    /// Returns the key that expires first, with its expiry.
    pub(crate) fn first_expiry(&self) -> Option<&(Timestamp, Key)> {
        self.expiries.first()
    }

    /// Returns the number of keys with an expiry.
    #[cfg(feature = "server")]
    pub(crate) fn expiring(&self) -> usize {
        self.expiries.len()
    }

    /// Returns the number of keys that have expired by `time` and are not removed yet.
    pub(crate) fn overdue(&self, time: Timestamp) -> usize {
        let gone = self.expiries.iter().take_while(|(at, _)| *at <= time);
        gone.count()
    }

    /// Returns the hashes, keys and entries in scan order, from `slot` on.
    pub(crate) fn slots_from(&self, slot: u64) -> Iter<'_> {
        self.entries.iter_from(slot << (u64::BITS - SLOT_BITS))
    }

    fn move_expiry(&mut self, (hash, name): (u64, &[u8]), from: Timestamp, to: Timestamp) {
        if from == to {
            return;
        }
        let name = name.into();
        let key = Key { hash, name };
        if from != NEVER {
            self.expiries.remove(&(from, key.clone()));
        }
        if to != NEVER {
            self.expiries.insert((to, key));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn appended_bytes_count_until_the_key_is_removed() {
        let mut table = Table::default();
        table.insert(b"key", &vec![7; Table::LONG_VALUE], NEVER);
        table.append(b"key", b"more");
        assert_eq!(table.bytes(), Table::LONG_VALUE + 7);
        table.remove(b"key");
        assert_eq!(table.bytes(), 0);
    }
}
