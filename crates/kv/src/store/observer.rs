//! Observers, through which a server learns what its store applies.
#![cfg_attr(not(feature = "server"), allow(dead_code, reason = "for the server"))]

use std::fmt::Debug;
use std::sync::{Arc, Mutex, PoisonError};

use super::entry::Entry;
use super::{KvStore, Ownership, Update, View};

/// Change of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum KeyChange {
    /// The value was written.
    Set,
    /// The expiry was set.
    Expire,
    /// The expiry was removed.
    Persist,
    /// The key has expired.
    Expired,
    /// The key was removed.
    Deleted,
}

impl KeyChange {
    /// Returns the name that Redis gives such an event.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Set => "set",
            Self::Expire => "expire",
            Self::Persist => "persist",
            Self::Expired => "expired",
            Self::Deleted => "del",
        }
    }
}

/// Receiver of what a store applies. It cannot change the state.
///
/// The store calls it on the event loop of the member, so it must be quick.
pub(crate) trait Observer: Debug + Send + Sync {
    /// A key has changed.
    fn on_change(&self, key: &[u8], change: KeyChange);

    /// All keys were removed. `former` holds them.
    fn on_clear(&self, former: View);

    /// A snapshot has replaced the state, so changes were missed.
    fn on_gap(&self);

    /// The store has got other slots, or its catalog may have changed.
    fn on_sharding(&self);

    /// Slots were frozen or granted.
    fn on_slots(&self, before: &Ownership, after: &Ownership);

    /// The state holds large values, and no command of version 3 has made changes to them cheap.
    fn on_flat_digests(&self);

    /// An update was applied, or was skipped because a condition did not hold.
    fn on_update(&self, update: &Update<'_>, applied: bool);

    /// The update with [`Note::Reader`](super::Note::Reader) `tag` has read the entries that `read`
    /// returns. Each call is one step.
    fn on_read(&self, tag: u64, read: &dyn Fn() -> Vec<Entry>);
}

/// Observers of one store. A clone of the store has none.
#[derive(Debug, Default)]
pub(super) struct Observers(Mutex<Vec<Arc<dyn Observer>>>);

impl Clone for Observers {
    fn clone(&self) -> Self {
        Self::default()
    }
}

impl Observers {
    /// Calls each observer. It takes no lock.
    pub(super) fn each(&mut self, call: impl Fn(&dyn Observer)) {
        let observers = self.0.get_mut().unwrap_or_else(PoisonError::into_inner);
        for observer in observers {
            call(&**observer);
        }
    }
}

impl KvStore {
    /// Adds an observer, unless it has been added before. Drops those that nobody else holds.
    pub(crate) fn observe(&self, observer: Arc<dyn Observer>) {
        if self.table.has_flat_digests() {
            observer.on_flat_digests();
        }
        let mut all = self
            .observers
            .0
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        all.retain(|other| Arc::strong_count(other) > 1 && !Arc::ptr_eq(other, &observer));
        all.push(observer);
    }
}
