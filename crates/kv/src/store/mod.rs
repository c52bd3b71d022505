//! Key-value state machine.

mod apply;
mod command;
#[cfg(feature = "server")]
mod damage;
mod entry;
mod filling;
mod glob;
mod merge;
mod observer;
mod ownership;
mod pages;
mod read_ahead;
mod replay;
mod reply;
mod slots;
mod snapshot;
mod spare_memory;
mod table;
mod transaction;
mod transfer;
#[cfg(feature = "server")]
mod trial;
mod trie;
mod update;
mod view;
mod watches;

use bytes::Bytes;
use quorate_core::{ApplyContext, Batch, MalformedSnapshot, StateMachine, Timestamp};
use xxhash_rust::xxh3::xxh3_64_with_seed;

#[cfg(feature = "server")]
pub(crate) use apply::parse_integer;
pub use command::{Command, ExpireBase, ExpireCondition, Expiry, Raw, SetCondition};
#[doc(no_inline)]
pub use command::{ExpireBase as Since, ExpireCondition as OnlyExpiry, SetCondition as Only};
use command::{first_key, stored_version};
#[cfg(feature = "server")]
pub(crate) use entry::Entry;
#[cfg(feature = "server")]
pub(crate) use glob::Matcher;
pub(crate) use observer::KeyChange;
#[cfg(feature = "server")]
pub(crate) use observer::Observer;
pub use ownership::{Copied, NOT_SERVED, Ownership, ShardCommand};
#[cfg(feature = "server")]
pub(crate) use pages::PAGE_BYTES;
use replay::{Batches, replay_sets};
pub use reply::{CommandError, Reply};
pub use slots::{Slots, slot_of};
pub use snapshot::KvSnapshot;
pub use spare_memory::keep_spare_memory;
use table::Table;
pub use transaction::{Outcome, Outcomes, Step, Transaction};
pub(crate) use transfer::Transfer;
#[cfg(feature = "server")]
pub(crate) use trial::{NotTried, Trial, Watch};
pub use update::Update;
#[cfg(feature = "server")]
pub(crate) use update::{Condition, Note};
pub use view::{KeysError, Lifetime, ScanPage, View};
#[cfg(feature = "server")]
pub(crate) use view::{scan_position, value_digest};
use watches::Watches;

use crate::catalog::{ClusterCatalog, ClusterOrder};

/// A map from keys to values, with expiry by log time.
///
/// - **Expiry.** A key is gone from the first log time at or after its end, for reads and writes alike. What is left
///   of it is removed a bounded number of keys at a time, so that a million keys that end together stall nobody.
/// - **Snapshots** share the map: taking one costs the same whatever the map holds.
/// - **Digest.** Kept up to date by every command; covers keys, values, expiries and log time, and does not depend on
///   the order in which they came to be.
#[derive(Clone, Debug, Default)]
pub struct KvStore {
    table: Table,
    watches: Watches,
    ownership: Ownership,
    catalog: Option<ClusterCatalog>,
    observers: observer::Observers,
    /// `true` if another store shares the entries, so that dropping them takes no time.
    is_copy: bool,
    /// `true` if it holds expired keys that its index of expiries lacks.
    hides_overdue: bool,
    /// Log time of the state.
    time: Timestamp,
    /// Latest version among the applied commands. From then on, every member has to know it.
    version: Version,
    /// Reason for which no further command can be applied.
    halted: Option<Box<str>>,
    #[cfg(feature = "server")]
    damage: damage::Damage,
}

/// Version of the command format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Version(u16);

impl Version {
    const fn has_updates(self) -> bool {
        self.0 >= Update::VERSION
    }

    const fn has_shards(self) -> bool {
        self.0 >= ShardCommand::VERSION
    }

    const fn has_hosts(self) -> bool {
        self.0 >= ClusterOrder::VERSION
    }
}

impl Default for Version {
    fn default() -> Self {
        Self(1)
    }
}

impl KvStore {
    /// Maximum number of expired keys that a command removes.
    const SWEEP_PER_COMMAND: usize = 64;
    /// Maximum number of expired keys that one [`advance`](StateMachine::advance) removes.
    const SWEEP_PER_ADVANCE: usize = 4096;
    /// Number of entries from which on a separate thread frees a cleared table.
    const SLOW_TO_DROP: usize = 10_000;

    /// Creates an empty store.
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns the highest log time that the store has seen.
    pub const fn time(&self) -> Timestamp {
        self.time
    }

    /// Returns an estimate of the memory that its keys and values take, in bytes.
    pub fn memory_bytes(&self) -> u64 {
        snapshot::bytes(self) + self.table.len() as u64 * spare_memory::ENTRY_BYTES as u64
    }

    /// Damages the state before the next command, so that it differs from that of the other members.
    #[cfg(feature = "server")]
    pub(crate) fn damage_next(&self) {
        self.damage.order();
    }

    /// Stops applying commands, because the state would differ from that of other members if one were skipped.
    fn halt(&mut self, needed: u16) {
        let known = Command::VERSION;
        let reason = format!(
            "it has version {needed} of the command format, and this program knows up to version {known}: \
             install a version of quorate-kv that knows version {needed}, then start this member again with its data"
        );
        self.halted = Some(reason.into());
    }

    fn raise_version(&mut self, version: Version) {
        if version.has_updates() && !self.version.has_updates() {
            self.table.end_flat_digests();
            // Earlier snapshots do not hold the count, so members disagree on it.
            self.table.key_changes = 0;
        }
        self.version = self.version.max(version);
    }

    fn decode_and_apply(&mut self, at: ApplyContext, command: &[u8]) -> Reply {
        if let Some(command) = Command::decode(command) {
            if !self.ownership.serves_command(&command) {
                return NOT_SERVED;
            }
            return self.execute(command);
        }
        if let Some(transaction) = Transaction::decode(command) {
            self.raise_version(Version(Transaction::VERSION));
            return self.transact(transaction);
        }
        if let Some(update) = Update::decode(command) {
            self.raise_version(Version(Update::VERSION));
            return self.update(at, update);
        }
        if let Some(command) = ShardCommand::decode(command) {
            self.raise_version(Version(ShardCommand::VERSION));
            let (before, reply, after) = (self.ownership, self.reshard(command), self.ownership);
            if (before.generation, before.frozen) != (after.generation, after.frozen) {
                self.observers.each(|it| it.on_slots(&before, &after));
            }
            return reply;
        }
        if let Some(order) = ClusterOrder::decode(command) {
            self.raise_version(Version(order.version()));
            return self.change_catalog(order);
        }
        if let Some(needed) = Command::needed_version(command) {
            self.halt(needed);
        }
        Reply::Refused(CommandError::NotACommand)
    }

    /// Returns a copy at log time `now` for reads and trials on another thread, in constant time.
    ///
    /// Its digest means nothing, and it does not know which keys expire first.
    #[cfg(feature = "server")]
    pub(crate) fn copy(&self, now: Timestamp) -> Self {
        let mut copy = Self::new();
        (copy.table, copy.watches) = (self.table.copy(), Watches(self.watches.0.copy()));
        (copy.time, copy.is_copy) = (self.time.max(now), true);
        copy.ownership = self.ownership;
        copy.hides_overdue = self.has_overdue(copy.time);
        copy
    }

    /// Returns the key that is removed first once it has expired.
    ///
    /// None is while keys are on their way between two stores: the other one may have renewed it, or tell its end, too.
    fn next_to_expire(&self) -> Option<&(Timestamp, table::Key)> {
        (self.table.first_expiry())
            .filter(|_| !self.ownership.is_filling() && self.ownership.frozen.is_empty())
    }

    /// Removes up to `limit` expired keys.
    fn sweep(&mut self, limit: usize) {
        for _ in 0..limit {
            let due = self.next_to_expire().filter(|(at, _)| *at <= self.time);
            let Some((_, key)) = due.cloned() else {
                return;
            };
            self.table.remove(key.name());
            if self.ownership.shows(key.name()) {
                let expired = KeyChange::Expired;
                self.observers.each(|it| it.on_change(key.name(), expired));
            }
        }
    }

    /// Removes all keys. Freeing a large map takes long, so another thread does it.
    fn clear(&mut self) {
        let table = self.table.take();
        if table.len() >= Self::SLOW_TO_DROP && !self.is_copy {
            // If no thread can be started, the closure is dropped here, and the table with it.
            let thread = std::thread::Builder::new().name("kv-drop".into());
            let _ = thread.spawn(move || drop(table));
        }
    }
}

/// Frees a replaced state on another thread, so that nobody waits for it.
impl Drop for KvStore {
    fn drop(&mut self) {
        self.clear();
    }
}

impl StateMachine for KvStore {
    type Reply = Reply;
    type Snapshot = KvSnapshot;

    fn apply(&mut self, at: ApplyContext, command: &[u8]) -> Reply {
        self.time = self.time.max(at.time);
        self.sweep(Self::SWEEP_PER_COMMAND);
        #[cfg(feature = "server")]
        if self.damage.take() {
            self.table
                .put(table::HashedEntry::new(damage::KEY, &[], entry::NEVER));
        }
        let reply = self.decode_and_apply(at, command);
        if self.table.has_flat_digests() {
            self.observers.each(|it| it.on_flat_digests());
        }
        reply
    }

    fn adds_data(&self, command: &[u8]) -> bool {
        let adds = |steps: &[Step<'_>]| {
            (steps.iter()).any(|step| matches!(step, Step::Write(command) if command.adds_data()))
        };
        Command::decode(command).is_some_and(|it| it.adds_data())
            || Transaction::decode(command).is_some_and(|it| adds(&it.steps))
            || Update::decode(command).is_some_and(|it| adds(&it.steps) || !it.edits.is_empty())
            || matches!(
                ShardCommand::decode(command),
                Some(ShardCommand::Fill { .. })
            )
    }

    fn prefetch(&self, commands: &[&[u8]]) {
        let keys = commands.iter().filter_map(|command| first_key(command));
        self.table.prefetch(keys);
    }

    fn replay(&mut self, batches: &mut Batches<'_>) -> Option<(ApplyContext, Batch)> {
        // Each command removes some of the keys that have expired, and may be refused.
        if self.table.first_expiry().is_some() || !self.ownership.serves_all() {
            return batches.next();
        }
        replay_sets(self, batches)
    }

    fn snapshot_bytes(&self) -> Option<u64> {
        Some(snapshot::bytes(self))
    }

    fn reject(&self, command: &[u8]) -> Option<Reply> {
        let known = Command::decode(command).is_some()
            || Transaction::decode(command).is_some()
            || Update::decode(command).is_some()
            || ShardCommand::decode(command).is_some()
            || ClusterOrder::decode(command).is_some();
        (!known).then_some(Reply::Refused(CommandError::NotACommand))
    }

    fn command_version(&self) -> u16 {
        Command::VERSION
    }

    fn version_in_use(&self) -> u16 {
        self.version.0
    }

    fn reject_above(&self, command: &[u8], common: u16) -> Option<Reply> {
        // Every member needs a version that is already in the log, also one that is down.
        if stored_version(command) > common.max(self.version.0) {
            return Some(Reply::Refused(CommandError::NotACommand));
        }
        self.reject(command)
    }

    fn halted(&self) -> Option<&str> {
        self.halted.as_deref()
    }

    fn advance(&mut self, time: Timestamp) {
        // Once for each time. The result must not depend on how often the driver calls this, or how it splits batches.
        if time > self.time {
            self.time = time;
            self.sweep(Self::SWEEP_PER_ADVANCE);
        }
    }

    fn wakeup(&self) -> Option<Timestamp> {
        // Expired keys are removed when log time advances.
        let at = self.next_to_expire()?.0;
        Some(at.max(self.time.plus_millis(1)))
    }

    fn snapshot(&self) -> KvSnapshot {
        KvSnapshot::new(self)
    }

    fn restore(chunks: &mut dyn Iterator<Item = Bytes>) -> Result<Self, MalformedSnapshot> {
        snapshot::restore(chunks)
    }

    fn release_state(&mut self) -> bool {
        self.clear();
        true
    }

    fn on_replace(&mut self, former: &mut Self) {
        self.observers = std::mem::take(&mut former.observers);
        self.observers.each(|it| it.on_gap());
    }

    fn digest(&self) -> u64 {
        let digest = xxh3_64_with_seed(&self.time.as_millis().to_le_bytes(), self.table.digest());
        if !self.version.has_updates() {
            return digest;
        }
        let more = [self.watches.0.digest(), self.table.key_changes];
        let digest = xxh3_64_with_seed(more.map(u64::to_le_bytes).as_flattened(), digest);
        if !self.version.has_shards() {
            return digest;
        }
        xxh3_64_with_seed(&self.encode_sharding(), digest)
    }
}
