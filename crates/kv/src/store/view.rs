//! Reads of the store.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use quorate_core::Timestamp;

use super::entry::{Entry, NEVER};
use super::glob::Matcher;
use super::table::slot;
use super::trie::Trie;
use super::{KvStore, Ownership};

/// Remaining time to live of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lifetime {
    /// There is no such key.
    Absent,
    /// The key does not expire.
    Forever,
    /// The key expires after this number of milliseconds of log time.
    Millis(u64),
}

/// One page of a scan.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScanPage {
    /// Start of the next page. 0 after the last one.
    pub cursor: u64,
    /// The keys that match.
    pub keys: Vec<Bytes>,
}

impl KvStore {
    /// Maximum number of keys that one page of a scan checks, except for further keys with the same 48-bit hash.
    pub const SCAN_MAX: usize = 4096;
    /// Size of keys from which on a page ends early, in bytes.
    pub const SCAN_BYTES_MAX: usize = 1 << 20;

    /// Returns the value of a key.
    pub fn get(&self, key: &[u8]) -> Option<Bytes> {
        self.live(key).map(Entry::shared_value)
    }

    /// Returns the values of several keys.
    pub fn mget<'k>(&self, keys: impl IntoIterator<Item = &'k [u8]>) -> Vec<Option<Bytes>> {
        keys.into_iter().map(|key| self.get(key)).collect()
    }

    /// Returns `true` if the key exists.
    pub fn exists(&self, key: &[u8]) -> bool {
        self.live(key).is_some()
    }

    /// Returns the length of a value in bytes, or 0 if there is none.
    pub fn strlen(&self, key: &[u8]) -> u64 {
        self.live(key).map_or(0, |entry| entry.len() as u64)
    }

    /// Returns the time to live of a key at the log time of the last command.
    pub fn lifetime(&self, key: &[u8]) -> Lifetime {
        self.lifetime_at(key, self.time)
    }

    /// Returns the time to live of a key from log time `now` on.
    ///
    /// It can be 0, because a key is only removed with the next command or advance of log time.
    pub fn lifetime_at(&self, key: &[u8], now: Timestamp) -> Lifetime {
        let now = now.max(self.time).as_millis();
        match self.live(key) {
            None => Lifetime::Absent,
            Some(entry) if entry.expiry() == NEVER => Lifetime::Forever,
            Some(entry) => Lifetime::Millis(entry.expiry().as_millis().saturating_sub(now)),
        }
    }

    /// Returns the log time at which a key expires. Returns `None` if the key is absent or does not expire.
    pub fn expiry(&self, key: &[u8]) -> Option<Timestamp> {
        let expiry = self.live(key)?.expiry();
        (expiry != NEVER).then_some(expiry)
    }

    /// Returns a store that holds only these entries at log time `time`.
    #[cfg(feature = "server")]
    pub(crate) fn holding(time: Timestamp, entries: Vec<Entry>) -> Self {
        let mut store = Self::new();
        (store.time, store.is_copy) = (time, true);
        store.table.end_flat_digests();
        for entry in entries {
            store.table.put(super::table::HashedEntry::of(entry));
        }
        store
    }

    /// Returns `true` if keys have expired by `time` and are not removed yet.
    #[cfg(feature = "server")]
    pub(crate) fn has_overdue(&self, time: Timestamp) -> bool {
        self.hides_overdue || self.table.first_expiry().is_some_and(|(at, _)| *at <= time)
    }

    /// Returns a random key, chosen by `seed`. The choice is as random as the hashes of the keys.
    #[cfg(feature = "server")]
    pub(crate) fn random_key(&self, seed: u64) -> Option<Bytes> {
        let from = seed >> 16;
        let behind = self.table.slots_from(from).chain(self.table.slots_from(0));
        let mut live = behind
            .filter(|(_, key, entry)| entry.expiry() > self.time && self.ownership.shows(key));
        live.next().map(|(_, key, _)| Bytes::copy_from_slice(key))
    }

    /// Returns the number of keys. After a split, it includes those that have moved until they are purged.
    pub fn dbsize(&self) -> u64 {
        if self.hides_overdue {
            return self.view().live().count() as u64;
        }
        (self.table.len() - self.table.overdue(self.time)) as u64
    }

    /// Returns the number of keys that expire.
    #[cfg(feature = "server")]
    pub(crate) fn expiring(&self) -> u64 {
        (self.table.expiring() - self.table.overdue(self.time)) as u64
    }

    /// Returns the next page of an iteration over all keys, or those that match a glob pattern. `count` is the number
    /// of keys to check, from 1 to [`Self::SCAN_MAX`].
    ///
    /// The keys come in the order of a 48-bit hash, and the cursor is the hash from which to continue. So the server
    /// keeps no state for a scan, and a cursor is valid on every member and after a restart. A scan from 0 to 0 returns
    /// every key exactly once that exists throughout. Keys that are added or removed meanwhile may be missing.
    pub fn scan(&self, cursor: u64, pattern: Option<&[u8]>, count: usize) -> ScanPage {
        let mut matcher = Matcher::new(u64::MAX);
        self.scan_with(cursor, count, |key| {
            pattern.is_none_or(|it| matcher.matches(it, key))
        })
    }

    /// Does the same for the keys that are `wanted`.
    pub(crate) fn scan_with(
        &self,
        cursor: u64,
        count: usize,
        mut wanted: impl FnMut(&[u8]) -> bool,
    ) -> ScanPage {
        let count = count.clamp(1, Self::SCAN_MAX);
        let mut keys = Vec::new();
        let (mut last, mut bytes) = (None, 0);
        for (seen, (hash, name, entry)) in self.table.slots_from(cursor).enumerate() {
            // Keys with the same hash are on one page, because the cursor cannot distinguish them.
            let cursor = slot(hash);
            if (seen >= count || bytes >= Self::SCAN_BYTES_MAX) && last != Some(cursor) {
                return ScanPage { cursor, keys };
            }
            last = Some(cursor);
            if entry.expiry() > self.time && self.ownership.shows(name) && wanted(name) {
                bytes += name.len();
                keys.push(Bytes::copy_from_slice(name));
            }
        }
        ScanPage { cursor: 0, keys }
    }

    /// Returns the present state, independent of the store, for reads that take long.
    pub fn view(&self) -> View {
        View {
            entries: self.table.entries().clone(),
            time: self.time,
            ownership: self.ownership,
            values: Arc::default(),
        }
    }
}

/// State of a store at one moment. A clone takes constant time and can be read on any thread.
#[derive(Clone, Debug)]
pub struct View {
    pub(super) entries: Trie,
    pub(super) time: Timestamp,
    ownership: Ownership,
    /// Copies of all values, for [`Self::iter`].
    values: Arc<OnceLock<Vec<Bytes>>>,
}

impl View {
    /// Returns the keys that match a glob pattern, in ascending order.
    ///
    /// # Errors
    /// [`KeysError`] if they have more than `bytes_max` bytes.
    pub fn keys(&self, pattern: &[u8], bytes_max: usize) -> Result<Vec<Bytes>, KeysError> {
        let mut matcher = Matcher::new(u64::MAX);
        self.keys_with(bytes_max, |key| matcher.matches(pattern, key))
    }

    /// Does the same for the keys that are `wanted`.
    pub(crate) fn keys_with(
        &self,
        bytes_max: usize,
        mut wanted: impl FnMut(&[u8]) -> bool,
    ) -> Result<Vec<Bytes>, KeysError> {
        let mut keys = Vec::new();
        let mut bytes = 0;
        for (_, name, entry) in self.entries.iter() {
            if entry.expiry() > self.time && self.ownership.shows(name) && wanted(name) {
                // The constant is the overhead of a key.
                bytes += name.len() + 64;
                if bytes > bytes_max {
                    return Err(KeysError { bytes_max });
                }
                keys.push(Bytes::copy_from_slice(name));
            }
        }
        keys.sort_unstable();
        Ok(keys)
    }

    /// Returns all keys and their values. The order depends on which keys there are.
    pub fn entries(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        self.live().map(|entry| (entry.key(), entry.value()))
    }

    /// Returns the same as [`Self::entries`]. The first call copies all short values, which the view then keeps.
    pub fn iter(&self) -> impl Iterator<Item = (&[u8], &Bytes)> {
        let copy = || self.live().map(Entry::shared_value).collect();
        let values = self.values.get_or_init(copy);
        self.live().map(Entry::key).zip(values)
    }

    /// Returns all keys, each with `true` if it has expired and was not removed yet.
    #[cfg(feature = "server")]
    pub(crate) fn into_keys(self) -> impl Iterator<Item = (Bytes, bool)> {
        let mut entries = super::trie::consumer::Consumer::new(self.entries);
        let all = std::iter::from_fn(move || {
            let (key, entry) = entries.peek()?;
            let next = (Bytes::copy_from_slice(key), entry.expiry() <= self.time);
            entries.advance();
            Some(next)
        });
        all.filter(move |(key, _)| self.ownership.shows(key))
    }

    /// Returns the number of keys, with those that have expired and were not removed yet.
    #[cfg(feature = "server")]
    pub(crate) const fn len(&self) -> usize {
        self.entries.len()
    }

    fn live(&self) -> impl Iterator<Item = &Entry> {
        let entries = self.entries.iter().map(|(.., entry)| entry);
        entries.filter(|entry| entry.expiry() > self.time && self.ownership.shows(entry.key()))
    }
}

/// More keys match than an answer may hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the matching keys take more than {bytes_max} bytes: use SCAN")]
pub struct KeysError {
    /// Largest answer in bytes.
    pub bytes_max: usize,
}

/// Returns the position of a key in a scan.
#[cfg(feature = "server")]
pub(crate) fn scan_position(key: &[u8]) -> u64 {
    slot(xxhash_rust::xxh3::xxh3_64(key))
}

/// Returns the hash of a value as `DIGEST` shows it.
#[cfg(feature = "server")]
pub(crate) fn value_digest(entry: &Entry) -> String {
    let mut hasher = xxhash_rust::xxh3::Xxh3::new();
    entry.chunks().for_each(|chunk| hasher.update(chunk));
    format!("{:016x}", hasher.digest())
}
