//! Table of keys and values, with an index of expiries.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use quorate_core::Timestamp;
use xxhash_rust::xxh3::{Xxh3, xxh3_64};

use super::entry::{Entry, NEVER};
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
    flat: FlatDigests,
    /// Number of times that a key was added. The store also counts deletions by commands here.
    pub(super) key_changes: u64,
    growth: Growth,
}

/// Digests of paged values, as versions 1 and 2 of the stored format need them.
#[derive(Clone, Debug, Default)]
struct FlatDigests {
    /// Set from version 3 on. The other fields are then zero.
    ended: bool,
    /// Number of paged values.
    count: usize,
    /// Wrapping sum of the differences between their flat digests and their digests.
    offset: u64,
    appended: Option<Box<Appended>>,
}

impl FlatDigests {
    fn add(&mut self, entry: &Entry) {
        if !self.ended && entry.pages().is_some() {
            let difference = entry.flat_digest().wrapping_sub(entry.digest());
            (self.count, self.offset) = (self.count + 1, self.offset.wrapping_add(difference));
        }
    }

    fn remove(&mut self, entry: &Entry) {
        if !self.ended && entry.pages().is_some() {
            let difference = entry.flat_digest().wrapping_sub(entry.digest());
            (self.count, self.offset) = (self.count - 1, self.offset.wrapping_sub(difference));
        }
    }

    /// Appends to a value, without hashing all of it if it was also the last to be appended to.
    fn append(&mut self, entry: &mut Entry, more: &[u8]) {
        if self.ended || entry.pages().is_none() {
            return entry.write(entry.len(), more);
        }
        let known = self
            .appended
            .take()
            .filter(|last| last.digest == entry.flat_digest());
        let mut known = known.unwrap_or_else(|| {
            let hasher = entry.flat_hasher();
            Box::new(Appended { digest: 0, hasher })
        });
        known.hasher.update(more);
        entry.write(entry.len(), more);
        known.digest = entry.flat_digest_or(|| known.hasher.digest());
        self.appended = Some(known);
    }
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
        Self::with(hash, Entry::new(hash, key, value, expiry))
    }

    pub(super) fn key(&self) -> &[u8] {
        self.entry.key()
    }

    pub(super) fn of(entry: Entry) -> Self {
        Self::with(xxh3_64(entry.key()), entry)
    }

    fn with(hash: u64, entry: Entry) -> Self {
        Self {
            hash,
            digest: entry.digest_with(hash),
            entry,
        }
    }
}

impl Table {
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
        self.digest.wrapping_add(self.flat.offset)
    }

    /// Switches to the digests of version 3, in constant time.
    pub(super) fn end_flat_digests(&mut self) {
        self.flat = FlatDigests {
            ended: true,
            ..FlatDigests::default()
        };
    }

    /// Returns `true` if a small change to some value would hash many pages.
    pub(super) const fn has_flat_digests(&self) -> bool {
        self.flat.count > 0
    }

    /// Removes all entries and returns them.
    pub(super) fn take(&mut self) -> Self {
        let former = std::mem::take(self);
        self.flat.ended = former.flat.ended;
        self.key_changes = former.key_changes + 1;
        former
    }

    /// Returns a copy for trying commands, in constant time. It does not know which keys expire first.
    #[cfg(feature = "server")]
    pub(crate) fn copy(&self) -> Self {
        let mut copy = Self {
            entries: self.entries.clone(),
            digest: self.digest,
            bytes: self.bytes,
            key_changes: self.key_changes,
            ..Self::default()
        };
        copy.end_flat_digests();
        copy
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

    /// Reads ahead for a loop over many keys. The loop calls it at each item, with the `rest` from there on.
    pub(super) fn prefetch_rest<'a, T>(
        &self,
        rest: &'a [T],
        key: impl Fn(&'a T) -> Option<&'a [u8]>,
    ) {
        if rest.len().is_multiple_of(Self::PREFETCHED) {
            self.prefetch(rest.iter().take(Self::PREFETCHED).filter_map(key));
        }
    }

    /// Sets a key, and returns the expiry of the entry that it replaces.
    pub(super) fn put(&mut self, new: HashedEntry) -> Option<Timestamp> {
        let HashedEntry {
            hash,
            digest,
            entry,
        } = new;
        self.digest = self.digest.wrapping_add(digest);
        self.flat.add(&entry);
        let (bytes, expiry) = (entry.bytes(), entry.expiry());
        self.bytes += bytes;
        let expiring = (expiry != NEVER).then(|| entry.clone());
        let former = self.entries.insert(hash, entry);
        let Some(former) = former else {
            self.key_changes += 1;
            self.growth.add(bytes);
            if let Some(entry) = expiring {
                self.move_expiry((hash, entry.key()), NEVER, expiry);
            }
            return None;
        };
        self.digest = self.digest.wrapping_sub(former.digest_with(hash));
        self.flat.remove(&former);
        self.bytes -= former.bytes();
        self.move_expiry((hash, former.key()), former.expiry(), expiry);
        Some(former.expiry())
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
            for entry in next {
                self.put(entry);
            }
        }
    }

    /// Appends bytes to the value of a key.
    pub(crate) fn append(&mut self, key: &[u8], more: &[u8]) {
        self.change(key, |entry, flat| flat.append(entry, more));
    }

    /// Overwrites the value of a key from `offset` on.
    #[cfg(feature = "server")]
    pub(super) fn write(&mut self, key: &[u8], offset: usize, bytes: &[u8]) {
        self.change(key, |entry, _| entry.write(offset, bytes));
    }

    /// Changes only the expiry of a key.
    pub(crate) fn set_expiry(&mut self, key: &[u8], expiry: Timestamp) {
        self.change(key, |entry, _| entry.set_expiry(expiry));
    }

    fn change(&mut self, key: &[u8], with: impl FnOnce(&mut Entry, &mut FlatDigests)) {
        let hash = xxh3_64(key);
        let expiries = self.entries.change(hash, key, |entry| {
            let from = entry.expiry();
            self.digest = self.digest.wrapping_sub(entry.digest_with(hash));
            self.bytes -= entry.bytes();
            self.flat.remove(entry);
            with(entry, &mut self.flat);
            self.digest = self.digest.wrapping_add(entry.digest_with(hash));
            self.bytes += entry.bytes();
            self.flat.add(entry);
            (from, entry.expiry())
        });
        if let Some((from, to)) = expiries {
            self.move_expiry((hash, key), from, to);
        }
    }

    /// Removes a key.
    pub(crate) fn remove(&mut self, key: &[u8]) -> Option<Entry> {
        let hash = xxh3_64(key);
        let entry = self.entries.remove(hash, key)?;
        self.digest = self.digest.wrapping_sub(entry.digest_with(hash));
        self.bytes -= entry.bytes();
        self.flat.remove(&entry);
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
    use xxhash_rust::xxh3::xxh3_64_with_seed;

    use super::*;
    use crate::store::pages::PAGE_BYTES;

    #[test]
    fn the_digest_of_versions_1_and_2_covers_a_paged_value_in_one_piece() {
        let (mut table, mut value) = (Table::default(), vec![7; PAGE_BYTES - 5]);
        table.put(HashedEntry::new(b"key", &value, NEVER));
        for round in 1..8 {
            let expiry = Timestamp(round / 3);
            if round == 1 || round % 3 == 0 {
                table.set_expiry(b"key", expiry);
            }
            table.append(b"key", b"more");
            value.extend_from_slice(b"more");
            let seed = xxh3_64_with_seed(&expiry.as_millis().to_le_bytes(), xxh3_64(b"key"));
            assert_eq!(table.digest(), xxh3_64_with_seed(&value, seed));
            assert_eq!(table.bytes(), value.len() + 3);
        }
        table.remove(b"key");
        assert_eq!((table.bytes(), table.digest()), (0, 0));
    }
}
