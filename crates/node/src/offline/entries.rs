//! Entries that a log of a running host has stored behind its newest snapshot.

use std::path::Path;

use bytes::Bytes;
use quorate_core::{
    Batch, Committed, Epoch, Generation, Mark, Position, ReplicatedLog, SnapshotMeta, StateMachine,
    VisitBatches,
};
use quorate_engine::StoredHistory;
use quorate_journal::{FoundersFile, SnapshotStore, inspect_remains};
use serde::{Deserialize, Serialize};

use super::{Newest, RUN_BYTES, Restore, refuse, restore, set_founders};
use crate::error::StartError;
use crate::log::snapshot_loading;
use crate::runtime::any_disk::AnyDisk;

/// Consecutive entries, committed or not.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Run {
    /// Log index of the first entry.
    pub first: Position,
    /// Epoch in which they were proposed.
    pub epoch: Epoch,
    /// As [`ReplicatedLog::ballot_at`].
    pub ballot: Option<Epoch>,
    /// The entries.
    pub batch: Batch,
}

impl Run {
    /// Returns the log index of the last entry.
    pub fn last(&self) -> Position {
        self.first.plus(self.batch.len()).prev()
    }

    /// Returns its entries from `first` to `last`, for a state that takes them as committed.
    pub fn part(&self, first: Position, last: Position) -> Committed {
        let offset = |at: Position| at.get() - self.first.get();
        Committed {
            first,
            epoch: self.epoch,
            batch: self.batch.slice(offset(first), offset(last.next())),
        }
    }
}

impl VisitBatches for Run {
    fn batches(&self, visit: &mut dyn FnMut(&Batch)) {
        visit(&self.batch);
    }

    fn batches_mut(&mut self, visit: &mut dyn FnMut(&mut Batch)) {
        visit(&mut self.batch);
    }
}

/// Contents of the files of a log.
pub struct StoredEntries {
    /// Place of the directory in the history of its log.
    pub history: StoredHistory,
    /// Newest snapshot.
    pub snapshot: Option<SnapshotMeta>,
    /// Generation of that snapshot, unless it is the first.
    pub generation: Option<Generation>,
    /// The entries in its journal, in order.
    pub runs: Vec<Run>,
}

/// Reads the log whose files are in `disk`, and changes nothing. Fails at any damage.
///
/// Only a replay tells the members and the generation at the newest snapshot, so `load` builds a
/// machine for that.
pub fn read_entries<L: ReplicatedLog, S: StateMachine>(
    dir: &Path,
    disk: &AnyDisk,
    records: &[(Mark, Bytes)],
    mut config: L::Config,
    load: Restore<'_, S>,
) -> Result<StoredEntries, StartError> {
    let head = inspect_remains(disk.clone())?;
    let history = StoredHistory::read(disk, &head)?;
    let (store, found) = SnapshotStore::read_only(disk.clone(), head.cluster)?;
    let load = |snapshot| {
        snapshot_loading::load(&store, snapshot, load)?
            .map_err(|why| StartError::MalformedSnapshot { snapshot, why })
    };
    let newest = Newest::of(found.newest.map(load).transpose()?.as_ref());
    let generation = newest.generation.clone();

    let file = FoundersFile::open(disk.clone(), head.cluster, head.member, head.incarnation);
    L::member_id(&mut config, head.member);
    set_founders::<L>(
        file.map(|file| file.founders().cloned()),
        &history,
        &mut config,
    )?;
    let log = restore::<L, _>(dir, config, records, |payload| Ok(payload.clone()), newest)?;

    let status = log.status();
    let mut first = found
        .newest
        .map_or(Position::ZERO, |meta| meta.position)
        .next();
    if first <= status.compacted {
        return refuse(format!("no snapshot has entry {first}"));
    }
    let mut runs = Vec::new();
    while first <= status.last {
        let Some((epoch, batch)) = log.held(first, RUN_BYTES) else {
            first = first.next();
            continue;
        };
        let run = Run {
            first,
            epoch,
            ballot: log.ballot_at(first),
            batch,
        };
        first = run.last().next();
        runs.push(run);
    }
    Ok(StoredEntries {
        history,
        snapshot: found.newest,
        generation,
        runs,
    })
}
