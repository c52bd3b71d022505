//! Execution of commands on a copy of the state, before their effect is proposed.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_core::Timestamp;

use super::command::{Command, ExpireBase, ExpireCondition, Expiry, Raw, SetCondition};
use super::entry::{Entry, NEVER};
use super::pages::{PAGE_BYTES, Pages};
use super::table::HashedEntry;
use super::update::{Condition, Edit, Note};
use super::{KvStore, Reply, Step, Transaction, Update};

/// Copy of the state on which one member executes commands.
///
/// Their [`Effect`] is only applied if none of the keys that they used has changed meanwhile. So
/// the execution need not be deterministic. Log time stands still in a trial, and the effect holds
/// every expiry as a point in time.
///
/// The copy shares its memory with the state. Only keys that were used and values that were written
/// take more, and both are limited.
#[derive(Debug)]
pub(crate) struct Trial {
    /// Number of the data set, for commands that name it.
    pub(crate) database: u16,
    /// The state before the trial.
    base: KvStore,
    store: KvStore,
    /// `true` if the effect may be an [`Update`], and `false` for a [`Transaction`].
    has_updates: bool,
    used: BTreeMap<Bytes, Used>,
    /// Keys whose value was written, in the order of their first writes.
    written: Vec<Bytes>,
    watched: Vec<(Bytes, u64)>,
    /// Set if an answer depends on which keys exist: keys of the first and the last slot. As
    /// conditions, they have the effect refused after a split, which changes no key.
    listed: Option<[[u8; 2]; 2]>,
    cleared: bool,
    /// Size of the used keys and of the written values, in bytes.
    bytes: usize,
    bytes_max: usize,
    /// Set if a command was rejected because of this limit.
    full: bool,
}

/// Use of a key by a trial.
#[derive(Clone, Debug, Default)]
struct Used {
    is_written: bool,
    /// Bytes that count for its value.
    bytes: usize,
    /// Key from which the value was copied. It only makes the effect smaller.
    source: Option<Bytes>,
}

/// State of a key at the time of `WATCH`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Watch {
    /// The token of [`Update::watch`].
    Token(u64),
    /// The [fingerprint](KvStore::fingerprint), while a member knows no updates.
    Fingerprint(Option<u64>),
}

impl Watch {
    /// Returns `true` if the key counts as unchanged in `store`.
    pub(crate) fn holds(self, store: &KvStore, key: &[u8]) -> bool {
        match self {
            Self::Token(token) => store.holds(&Condition::Watched(Raw(key), token)),
            Self::Fingerprint(fingerprint) => store.fingerprint(key) == fingerprint,
        }
    }
}

/// The changes of a trial.
#[derive(Debug)]
pub(crate) struct Effect {
    /// The bytes to propose.
    pub(crate) command: Bytes,
    /// The keys that it writes. `None` if it removes all.
    pub(crate) written: Option<Vec<Bytes>>,
}

/// Reason for not executing a command. Nothing has changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum NotTried {
    /// The command concerns all keys, which no condition of version 2 expresses.
    #[error(
        "a command about all keys needs version 3 of the stored commands here: update all members"
    )]
    AllKeys,
    /// The store does not serve a key.
    #[error(
        "the script uses a key of another shard: use keys of one hash slot, and name one in KEYS"
    )]
    NotServed,
    /// The limit of the trial.
    #[error(
        "the keys and values of this script or transaction take more than {} bytes",
        Trial::BYTES_MAX
    )]
    TooMuch,
}

impl Trial {
    /// Largest size of the keys that are used and the values that are written, in bytes.
    pub(crate) const BYTES_MAX: usize = if cfg!(test) {
        // Tests hash them without optimisation.
        2 << 20
    } else {
        32 << 20
    };
    /// Approximate overhead of a key or a value, in bytes.
    const ITEM_BYTES: usize = 64;

    /// Copies `store` at log time `now`, in constant time. The trial may take `bytes_max`.
    pub(crate) fn new(store: &KvStore, now: Timestamp, bytes_max: usize) -> Self {
        Self {
            database: 0,
            has_updates: store.version.has_updates(),
            base: store.copy(now),
            store: store.copy(now),
            used: BTreeMap::new(),
            written: Vec::new(),
            watched: Vec::new(),
            listed: None,
            cleared: false,
            bytes: 0,
            bytes_max,
            full: false,
        }
    }

    /// Returns `true` if a command was refused because the trial would have held too many bytes.
    pub(crate) const fn is_full(&self) -> bool {
        self.full
    }

    /// Returns the size of the used keys and the written values, in bytes.
    pub(crate) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns `true` if the store serves this key, or without one all that it owns.
    pub(crate) fn serves(&self, key: Option<&[u8]>) -> bool {
        self.store.ownership.serves(key)
    }

    /// Returns the log time of the trial.
    pub(crate) const fn time(&self) -> Timestamp {
        self.store.time
    }

    /// Returns the present state for reading `keys`.
    pub(crate) fn look<'k>(
        &mut self,
        keys: impl IntoIterator<Item = &'k [u8]>,
    ) -> Result<&KvStore, NotTried> {
        for key in keys {
            if !self.used.contains_key(key) {
                if !self.serves(Some(key)) {
                    return Err(NotTried::NotServed);
                }
                self.bytes = self.within(self.bytes + key.len() + Self::ITEM_BYTES)?;
                self.used
                    .insert(Bytes::copy_from_slice(key), Used::default());
            }
        }
        Ok(&self.store)
    }

    /// Returns the present state for reading which keys exist.
    pub(crate) fn list(&mut self) -> Result<&KvStore, NotTried> {
        if !self.has_updates {
            return Err(NotTried::AllKeys);
        }
        if !self.serves(None) {
            return Err(NotTried::NotServed);
        }
        let owned = self.base.ownership.owned;
        self.listed.get_or_insert_with(|| owned.outer_keys());
        Ok(&self.store)
    }

    /// Returns `true` if a watched key is unchanged. The effect then depends on that.
    pub(crate) fn check(&mut self, key: &Bytes, watch: Watch) -> Result<bool, NotTried> {
        let holds = watch.holds(self.look([&key[..]])?, key);
        if let (true, Watch::Token(token)) = (holds, watch) {
            self.bytes = self.within(self.bytes + key.len() + Self::ITEM_BYTES)?;
            self.watched.push((key.clone(), token));
        }
        Ok(holds)
    }

    /// Executes a command.
    pub(crate) fn write(&mut self, command: Command<'_>) -> Result<Reply, NotTried> {
        let mut values = Vec::new();
        match &command {
            Command::Set { key, value, .. } => values.push((key.0, value.0.len(), usize::MAX)),
            Command::SetMany { pairs } => {
                values.extend(
                    pairs
                        .iter()
                        .map(|(key, value)| (key.0, value.0.len(), usize::MAX)),
                );
            }
            Command::Add { key, .. } => values.push((key.0, 0, 0)),
            Command::Append { key, value, .. } => {
                values.push((key.0, self.len(key.0) + value.0.len(), value.0.len()));
            }
            Command::Delete { keys } => drop(self.look(keys.iter().map(|key| key.0))?),
            Command::Take { key } | Command::Expire { key, .. } | Command::Persist { key } => {
                self.look([key.0])?;
            }
            Command::Clear => {
                self.list()?;
                self.cleared = true;
            }
        }
        for (key, len, changed) in &values {
            self.reserve(key, *len, *changed)?;
        }
        let holds = match &command {
            Command::Set { key, only, .. } if *only != SetCondition::Always => {
                self.store.exists(key.0) == (*only == SetCondition::Present)
            }
            _ => true,
        };
        let reply = self.store.execute(command);
        if holds && !matches!(reply, Reply::Refused(_)) {
            for (key, ..) in values {
                self.on_written(key);
            }
        }
        Ok(reply)
    }

    /// Overwrites a value from `offset` on. Zeros fill a gap behind its end.
    pub(crate) fn write_at(
        &mut self,
        key: &[u8],
        offset: usize,
        bytes: &[u8],
    ) -> Result<(), NotTried> {
        let (former, end) = (self.len(key), offset + bytes.len());
        self.reserve(key, former.max(end), end - offset.min(former))?;
        if !self.store.exists(key) {
            self.store.execute(Command::set(key, b""));
        }
        self.store.table.write(key, offset, bytes);
        self.store.watches.on_write(key);
        self.on_written(key);
        Ok(())
    }

    /// Gives `to` the value and the expiry of `from`.
    pub(crate) fn copy(&mut self, from: &Bytes, to: &[u8]) -> Result<(), NotTried> {
        self.look([&from[..]])?;
        self.reserve(to, self.len(from), usize::MAX)?;
        if let Some(source) = self.store.live(from) {
            let expiry = source.expiry();
            let entry = HashedEntry::of(Entry::copy(to, Some(source), expiry));
            self.store.put_entry(to, entry, expiry);
            self.on_written(to);
        }
        let source = self.used[from].source.clone().unwrap_or(from.clone());
        self.used.get_mut(to).expect("it is reserved").source = Some(source);
        Ok(())
    }

    fn len(&self, key: &[u8]) -> usize {
        self.store.live(key).map_or(0, Entry::len)
    }

    /// Counts a write of `changed` bytes that leaves a value of `len` bytes.
    fn reserve(&mut self, key: &[u8], len: usize, changed: usize) -> Result<(), NotTried> {
        self.look([key])?;
        let former = self.used[key].bytes;
        // A write copies whole pages, and a transaction holds the whole value.
        let more = if self.has_updates { changed } else { len };
        let copied = former.saturating_add(more).saturating_add(2 * PAGE_BYTES);
        let bytes = copied.min(len + Self::ITEM_BYTES).max(former);
        self.bytes = self.within(self.bytes + bytes - former)?;
        self.used.get_mut(key).expect("it was looked at").bytes = bytes;
        Ok(())
    }

    fn on_written(&mut self, key: &[u8]) {
        let used = self.used.get_mut(key).expect("it is reserved");
        if !std::mem::replace(&mut used.is_written, true) {
            self.written.push(Bytes::copy_from_slice(key));
        }
    }

    fn within(&mut self, bytes: usize) -> Result<usize, NotTried> {
        if bytes > self.bytes_max {
            self.full = true;
            return Err(NotTried::TooMuch);
        }
        Ok(bytes)
    }

    /// Runs `attempt`, and reverts its changes if it fails. What it has read stays a condition,
    /// because its error may depend on that.
    pub(crate) fn all_or_nothing<R, E>(
        &mut self,
        attempt: impl FnOnce(&mut Self) -> Result<R, E>,
    ) -> Result<R, E> {
        let (store, written, cleared) = (
            self.store.copy(self.time()),
            self.written.len(),
            self.cleared,
        );
        let outcome = attempt(self);
        if outcome.is_err() {
            (self.store, self.cleared) = (store, cleared);
            for key in self.written.drain(written..) {
                self.used.get_mut(&key).expect("it was used").is_written = false;
            }
        }
        outcome
    }

    /// Returns the changes so far, or `None` if nothing was written.
    pub(crate) fn effect(&self, note: Note) -> Option<Effect> {
        let mut update = Update {
            note,
            ..Update::default()
        };
        update
            .steps
            .extend(self.cleared.then_some(Step::Write(Command::Clear)));
        let mut written = Vec::new();
        for (key, used) in &self.used {
            if self.describe(key, used, &mut update) {
                written.push(key.clone());
            }
        }
        if written.is_empty() && !self.cleared {
            return None;
        }
        let command = if self.has_updates {
            update.conditions = self.conditions();
            update.encode()
        } else {
            let conditions = self
                .used
                .keys()
                .map(|key| (Raw(key), self.base.fingerprint(key)));
            Transaction::new(conditions.collect(), update.steps, 0).encode()
        };
        let written = (!self.cleared).then_some(written);
        Some(Effect { command, written })
    }

    /// Returns what must still hold for the answers of this trial to be right.
    pub(crate) fn conditions(&self) -> Vec<Condition<'_>> {
        let digest = |key: &[u8]| self.base.live(key).map(Entry::digest);
        let outer = self.listed.iter().flatten().map(|key| &key[..]);
        let keys = self.used.keys().map(|key| &key[..]).chain(outer);
        let contents = keys.map(|key| Condition::Content(Raw(key), digest(key)));
        let watched = self.watched.iter();
        let watched = watched.map(|(key, token)| Condition::Watched(Raw(key), *token));
        let listed = Condition::KeyChanges(self.base.table.key_changes);
        contents
            .chain(watched)
            .chain(self.listed.map(|_| listed))
            .collect()
    }

    /// Adds the change of a key to `update`. Returns `false` if there is none.
    ///
    /// A key that ends as it began is written nevertheless, so that watches and subscribers notice.
    fn describe<'k>(&'k self, name: &'k Bytes, used: &'k Used, update: &mut Update<'k>) -> bool {
        let key = Raw(name);
        let mut write = |command| update.steps.push(Step::Write(command));
        let before = self.base.live(name).filter(|_| !self.cleared);
        let Some(entry) = self.store.live(name) else {
            if before.is_none() && used.is_written {
                write(Command::set(name, b""));
            } else if before.is_none() {
                return false;
            }
            write(Command::delete(name));
            return true;
        };
        let expiry = (entry.expiry() != NEVER).then_some(entry.expiry());
        if !used.is_written {
            if before.is_some_and(|before| before.is_same(entry)) {
                return false;
            }
            write(Command::Expire {
                key,
                millis: i64::try_from(entry.expiry().as_millis()).unwrap_or(i64::MAX),
                since: ExpireBase::Epoch,
                only: ExpireCondition::Always,
            });
            if expiry.is_none() {
                write(Command::Persist { key });
            }
        } else if let Some(pages) = entry.pages().filter(|_| self.has_updates) {
            let source = used.source.as_ref().unwrap_or(name);
            let base = self.base.live(source).and_then(Entry::pages);
            let base = base.filter(|base| base.len() <= pages.len());
            let writes = pages
                .differences(base.unwrap_or(&Pages::default()))
                .into_iter();
            update.edits.push(Edit {
                key,
                base: base.map(|_| Raw(source)),
                len: pages.len() as u32,
                writes: writes.map(|(at, bytes)| (at as u32, Raw(bytes))).collect(),
                expiry,
            });
        } else {
            write(Command::Set {
                key,
                value: Raw(entry.value()),
                only: SetCondition::Always,
                expiry: expiry.map_or(Expiry::Never, Expiry::At),
                get: false,
            });
        }
        true
    }
}

#[cfg(test)]
mod tests;
