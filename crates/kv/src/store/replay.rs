//! Many commands at once, when nobody needs their replies.

use std::thread;

use quorate_core::{ApplyContext, Batch};

use super::KvStore;
use super::command::{Command, Expiry, Raw, SetCondition};
use super::entry::NEVER;
use super::filling::Filling;
use super::table::HashedEntry;

/// Number of new entries from which on a second thread is worth its start.
const MANY: usize = 4096;

/// Batches with their log indexes and times.
pub(super) type Batches<'a> = dyn Iterator<Item = (ApplyContext, Batch)> + 'a;

/// Applies batches that only set keys, without a condition or an expiry. Returns the first other one.
///
/// Log time advances to that of the last one that was applied.
pub(super) fn replay_sets(
    store: &mut KvStore,
    batches: &mut Batches<'_>,
) -> Option<(ApplyContext, Batch)> {
    let mut created = Vec::new();
    let left = create(store, batches, &mut created, MANY);
    if left.is_some() || created.len() < MANY {
        store.table.put_all(created);
        return left;
    }
    thread::scope(|scope| {
        let mut filling = Filling::begin(scope, std::mem::take(&mut store.table));
        let left = loop {
            created.drain(..).for_each(|entry| filling.put(entry));
            let left = create(store, batches, &mut created, 1);
            if left.is_some() || created.is_empty() {
                break left;
            }
        };
        store.table = filling.end();
        left
    })
}

/// Creates at least `count` entries from the next batches. Returns the first batch that does not only set keys.
fn create(
    store: &mut KvStore,
    batches: &mut Batches<'_>,
    created: &mut Vec<HashedEntry>,
    count: usize,
) -> Option<(ApplyContext, Batch)> {
    while created.len() < count {
        let (at, batch) = batches.next()?;
        let before = created.len();
        let mut commands = batch.commands();
        let only_sets = commands.all(|(_, command)| create_entries(command, created));
        drop(commands);
        if !only_sets {
            created.truncate(before);
            return Some((at, batch));
        }
        for entry in &created[before..] {
            store.watches.on_write(entry.key());
        }
        store.time = at.time.max(store.time);
    }
    None
}

/// Creates the entries that a command sets. Returns `false` if it needs the state.
fn create_entries(command: &[u8], created: &mut Vec<HashedEntry>) -> bool {
    match Command::decode(command) {
        Some(Command::Set {
            key,
            value,
            only: SetCondition::Always,
            expiry: Expiry::Never,
            get: false,
        }) => created.push(HashedEntry::new(key.0, value.0, NEVER)),
        Some(Command::SetMany { pairs }) => {
            let new = |(key, value): (Raw, Raw)| HashedEntry::new(key.0, value.0, NEVER);
            created.extend(pairs.into_iter().map(new));
        }
        _ => return false,
    }
    true
}
