//! Copy of some slots into another store, in rounds. Each round holds what has changed since the last.

use std::collections::VecDeque;

use bytes::Bytes;
use quorate_core::Timestamp;

use super::entry::Entry;
use super::spare_memory::ENTRY_BYTES;
use super::trie::Trie;
use super::{KvStore, Raw, ShardCommand, Slots};

/// Bytes that count for a key in a chunk besides its own and those of its value.
const KEY_BYTES: usize = 16;

/// Keys of a store at one moment. Taking it costs constant time.
#[derive(Debug)]
pub(crate) struct Moment {
    entries: Trie,
    digest: u64,
    time: Timestamp,
}

impl KvStore {
    pub(crate) fn moment(&self) -> Moment {
        Moment {
            entries: self.table.entries().clone(),
            digest: self.table.digest(),
            time: self.time,
        }
    }
}

#[cfg(feature = "server")]
impl Moment {
    /// Returns the size of the keys and values in each of these slots, in bytes. It reads all keys.
    pub(crate) fn bytes_by_slot(&self, slots: Slots) -> Vec<u64> {
        let mut sizes = vec![0; slots.len().into()];
        for (_, key, entry) in self.entries.iter() {
            let slot = super::slot_of(key);
            if slots.contains(slot) {
                let bytes = KEY_BYTES + key.len() + entry.len();
                sizes[usize::from(slot - slots.start())] += bytes as u64;
            }
        }
        sizes
    }
}

/// State of a copy.
pub(crate) struct Transfer {
    slots: Slots,
    /// The target has its keys of these slots once it has all that are `pending`.
    last: Moment,
    /// Sum of the digests of its other keys.
    others: u64,
    /// Each with `true` if the key exists.
    pending: VecDeque<(Entry, bool)>,
    /// Size of the pending keys, in bytes.
    pub(crate) bytes: usize,
    /// Number of the chunks so far.
    pub(crate) chunks: u64,
}

impl Transfer {
    pub(crate) fn new(slots: Slots) -> Self {
        Self {
            slots,
            last: KvStore::new().moment(),
            others: 0,
            pending: VecDeque::new(),
            bytes: 0,
            chunks: 0,
        }
    }

    /// Begins the next round. The first one reads all keys.
    pub(crate) fn advance(&mut self, moment: Moment) {
        let mut found = |former: Option<&Entry>, present: Option<&Entry>| {
            let Some(entry) = present.or(former) else {
                return;
            };
            if self.slots.covers(entry.key()) {
                let pending = (entry.clone(), present.is_some());
                self.bytes += size(&pending);
                self.pending.push_back(pending);
            } else {
                let [from, to] = [former, present].map(|entry| entry.map_or(0, Entry::digest));
                self.others = self.others.wrapping_sub(from).wrapping_add(to);
            }
        };
        moment.entries.differences(&self.last.entries, &mut found);
        self.last = moment;
    }

    /// Returns the command with the next keys: up to `bytes_max`, or a single larger one.
    pub(crate) fn next_chunk(&mut self, bytes_max: usize) -> Bytes {
        let (mut count, mut bytes) = (0, 0);
        while let Some(next) = self.pending.get(count).map(size)
            && (count == 0 || bytes + next <= bytes_max)
        {
            (count, bytes) = (count + 1, bytes + next);
        }
        let keys = self.pending.iter().take(count).map(|(entry, exists)| {
            let content = exists.then(|| (Raw(entry.value()), entry.expiry()));
            (Raw(entry.key()), content)
        });
        let chunk = ShardCommand::Fill {
            number: self.chunks,
            time: self.last.time,
            keys: keys.collect(),
        }
        .encode();
        self.pending.drain(..count);
        (self.bytes, self.chunks) = (self.bytes - bytes, self.chunks + 1);
        chunk
    }

    /// Returns an estimate of the memory that the pending keys take in the target, in bytes.
    pub(crate) fn memory_bytes(&self) -> u64 {
        (self.bytes + self.pending.len() * ENTRY_BYTES) as u64
    }

    /// Returns `true` if a later state has the same keys in these slots as the last round, apart from those that have expired.
    pub(crate) fn matches(&self, later: &Moment) -> bool {
        let mut is_same = true;
        let mut found = |former: Option<&Entry>, present: Option<&Entry>| {
            let [from, to] = [former, present].map(|entry| {
                let counts = |it: &&Entry| it.expiry() > later.time && self.slots.covers(it.key());
                entry.filter(counts).map(Entry::digest)
            });
            is_same &= from == to;
        };
        later.entries.differences(&self.last.entries, &mut found);
        is_same
    }

    /// Returns the [`KvStore::keys_digest`] of a target that has all chunks.
    ///
    /// It follows from the source's own digest, so it also shows a key that a round has missed.
    pub(crate) const fn digest(&self) -> u64 {
        self.last.digest.wrapping_sub(self.others)
    }
}

fn size((entry, exists): &(Entry, bool)) -> usize {
    KEY_BYTES + entry.key().len() + if *exists { entry.len() } else { 0 }
}
