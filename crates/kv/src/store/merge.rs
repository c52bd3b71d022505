//! One ordinary store from the slots of several shards, for a backup.

use super::table::HashedEntry;
use super::{KvStore, Update, Version, slot_of};

impl KvStore {
    /// Adds the keys that `shard` holds in the `wanted` slots, with their expiries, and advances to
    /// its log time. Its slots, its catalog and its watches are left out.
    pub fn merge(&mut self, shard: &Self, wanted: impl Fn(u16) -> bool) {
        // Earlier versions would hash each long value once more.
        self.raise_version(Version(Update::VERSION));
        self.time = self.time.max(shard.time);
        for (_, key, entry) in shard.table.entries().iter() {
            if entry.expiry() > shard.time && wanted(slot_of(key)) {
                self.table.put(HashedEntry::of(entry.clone()));
            }
        }
    }
}
