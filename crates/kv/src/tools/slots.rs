//! Backup of a data set, which is put together from the slots of its shards.

use std::collections::BTreeSet;

use quorate_core::{ApplyContext, Batch, Committed, Epoch, Position, StateMachine};
use quorate_kv::KvStore;
use quorate_kv::store::{ShardCommand, Slots};
use quorate_replica::Restored;

use crate::End;

/// Parses the first and the last of some slots, as in `0-8191`.
pub(super) fn parse_slots(text: &str) -> Result<Slots, String> {
    let parse = |(first, last): (&str, &str)| first.parse().ok().zip(last.parse::<u16>().ok());
    match text.split_once('-').and_then(parse) {
        Some((first, last)) if first <= last && last < Slots::COUNT => {
            Ok(Slots::new(first, last + 1))
        }
        _ => Err("give the first and the last slot, from 0 to 16383, as in 0-8191".to_owned()),
    }
}

/// Slots that are still to be found, as ascending runs.
pub(super) struct Missing(Vec<Slots>);

impl Missing {
    pub(super) fn new(slots: Slots) -> Self {
        Self(vec![slots])
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns `true` if one of these slots is missing.
    pub(super) fn lacks(&self, slots: Slots) -> bool {
        (self.0.iter()).any(|run| run.start() < slots.end() && slots.start() < run.end())
    }

    /// Removes the slots that a shard `has`, and returns them. So each slot is taken once.
    pub(super) fn take(&mut self, has: impl Fn(u16) -> bool) -> Vec<Slots> {
        let all = self.0.iter().flat_map(|run| run.start()..run.end());
        let (taken, left): (Vec<_>, Vec<_>) = all.partition(|slot| has(*slot));
        let runs = |slots: &[u16]| {
            let runs = slots.chunk_by(|one, next| one + 1 == *next);
            (runs.map(|run| Slots::new(run[0], run[run.len() - 1] + 1))).collect()
        };
        self.0 = runs(&left);
        runs(&taken)
    }
}

/// Keys of a data set, as far as they were found.
pub(super) struct Gathered {
    store: KvStore,
    wanted: Slots,
    missing: Missing,
    /// Highest log index that clients of these shards can have seen.
    position: Position,
}

impl Gathered {
    pub(super) fn new(slots: Slots) -> Self {
        Self {
            store: if slots == Slots::ALL {
                KvStore::new()
            } else {
                KvStore::without_slots()
            },
            wanted: slots,
            missing: Missing::new(slots),
            position: Position::ZERO,
        }
    }

    /// Takes the missing slots that a shard `has`, from its state at the log index that clients
    /// know as `position`. Returns their number.
    pub(super) fn take(
        &mut self,
        shard: &KvStore,
        position: Position,
        has: impl Fn(u16) -> bool,
    ) -> usize {
        let taken = self.missing.take(has);
        if !taken.is_empty() {
            (self.store).merge(shard, |slot| taken.iter().any(|run| run.contains(slot)));
            self.position = self.position.max(position);
        }
        taken.iter().map(|run| usize::from(run.len())).sum()
    }

    /// Returns the missing slots as text, or `None` if there are none.
    pub(super) fn missing(&self) -> Option<String> {
        let runs: Vec<_> = self.missing.0.iter().map(Slots::to_string).collect();
        (!runs.is_empty()).then(|| runs.join(","))
    }

    /// Returns the state for a backup, and its log index.
    pub(super) fn finish(mut self) -> Result<(Position, Restored<KvStore>), End> {
        if self.wanted != Slots::ALL {
            // The file names its slots, so that it replaces no shard that has others.
            grant(&mut self.store, 1, self.wanted);
        }
        Ok((self.position, state_of(self.store)?))
    }
}

/// Makes a store own these slots.
pub(super) fn grant(store: &mut KvStore, generation: u64, slots: Slots) {
    let (position, time) = (Position(1), store.time());
    let grant = ShardCommand::Grant { generation, slots };
    store.apply(ApplyContext { position, time }, &grant.encode());
}

/// Returns the state of a backup for a new cluster, which serves all slots.
pub(super) fn with_all_slots(state: Restored<KvStore>) -> Result<Restored<KvStore>, End> {
    if state.machine().ownership().owned == Slots::ALL {
        return Ok(state);
    }
    let mut store = KvStore::new();
    store.merge(state.machine(), |_| true);
    state_of(store)
}

/// Returns the state of a log that holds this store.
pub(super) fn state_of(store: KvStore) -> Result<Restored<KvStore>, End> {
    // An empty entry gives the state the log time of its store.
    let tick = Committed {
        first: Position(1),
        epoch: Epoch::default(),
        batch: Batch::noop(store.time()),
    };
    let state = Restored::empty(store).replay(std::iter::once(tick));
    Ok(state.map_err(|halted| End::new(70, halted))?.1)
}

/// Prints which data set a file holds, and which of `all` it does not.
///
/// # Errors
/// If there are others and the operator has `chosen` none: a job that was set up before they were
/// made must not go on as if it saved everything.
pub(super) fn tell_scope(chosen: Option<u16>, all: BTreeSet<u16>) -> Result<(), End> {
    let database = chosen.unwrap_or(0);
    let others = all.into_iter().filter(|other| *other != database);
    let others: Vec<_> = others.map(|other| other.to_string()).collect();
    if others.is_empty() {
        say!("database={database} not_saved=none");
        return Ok(());
    }
    let others = others.join(",");
    say!("database={database} not_saved={others}");
    if chosen.is_some() {
        return Ok(());
    }
    let why = format!(
        "only database 0 was saved, and not {others}: save each data set to a file of its own with --database, or a running cluster with backup --all"
    );
    Err(End::new(1, why))
}
