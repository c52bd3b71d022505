//! Observer of a shard that this host joins. The changes that it applies until it serves the shard are no news.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use super::ShardState;
use crate::store::{Entry, KeyChange, Observer, Ownership, Update, View};

/// Passes everything on to the state of the data set, but events only once this host serves the shard.
#[derive(Debug)]
pub(crate) struct Joining {
    state: Arc<ShardState>,
    serves: AtomicBool,
}

impl Joining {
    pub(crate) fn new(state: Arc<ShardState>, serves: bool) -> Arc<Self> {
        let serves = AtomicBool::new(serves);
        Arc::new(Self { state, serves })
    }

    pub(crate) fn begin_to_serve(&self) {
        self.serves.store(true, Ordering::Relaxed);
    }

    fn if_serving(&self, tell: impl FnOnce(&ShardState)) {
        if self.serves.load(Ordering::Relaxed) {
            tell(&self.state);
        }
    }
}

impl Observer for Joining {
    fn on_change(&self, key: &[u8], change: KeyChange) {
        self.if_serving(|state| state.on_change(key, change));
    }

    fn on_clear(&self, former: View) {
        self.if_serving(|state| state.on_clear(former));
    }

    fn on_gap(&self) {
        self.if_serving(ShardState::on_gap);
    }

    fn on_slots(&self, before: &Ownership, after: &Ownership) {
        self.if_serving(|state| state.on_slots(before, after));
    }

    fn on_sharding(&self) {
        self.state.on_sharding();
    }

    fn on_flat_digests(&self) {
        self.state.on_flat_digests();
    }

    fn on_update(&self, update: &Update<'_>, applied: bool) {
        self.state.on_update(update, applied);
    }

    fn on_read(&self, tag: u64, read: &dyn Fn() -> Vec<Entry>) {
        self.state.on_read(tag, read);
    }
}
