//! Loading of the state at a start.

use std::cell::Cell;

use bytes::Bytes;
use quorate_core::{
    Epoch, Incarnation, MalformedSnapshot, Position, ReplicatedLog, Restorer, SnapshotMeta,
    StateMachine,
};
use quorate_journal::{Disk, JournalError, SnapshotError, SnapshotStore};
use quorate_replica::{Restored, StateNote};
use serde::{Deserialize, Serialize};

use crate::{HistoryId, RecoveryError, Store};

/// Function that builds a state machine from the chunks of a snapshot.
pub type Restore<S> = dyn Fn(&mut dyn Iterator<Item = Bytes>) -> Result<S, MalformedSnapshot>;

/// Function that reads a snapshot with those that it continues. The driver may use threads for it.
pub type Load<'a, D, S> = dyn Fn(
        &SnapshotStore<D>,
        SnapshotMeta,
        &Restore<S>,
    ) -> Result<Result<Restored<S>, MalformedSnapshot>, SnapshotError>
    + 'a;

/// State with which a member starts.
#[non_exhaustive]
pub struct LoadedState<D: Disk, S> {
    /// The state.
    pub restored: Restored<S>,
    /// Function that builds a state from the snapshots of other members.
    pub restore: Restorer<S>,
    /// `true` if the state machine keeps its state in memory only.
    pub in_memory: bool,
    pub(crate) snapshots: SnapshotStore<D>,
    /// Error of a newer snapshot that the disk failed to read.
    pub(crate) unread: Option<SnapshotError>,
}

/// Machine that was kept at a clean stop.
pub struct KeptState<S> {
    /// The machine.
    pub machine: S,
    /// Its description.
    pub note: KeptNote,
}

/// Description of a machine that was kept, and of the directory to which it belongs.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct KeptNote {
    // A snapshot's description has only 32 bits of checksum to tell it from that of another log.
    history: Option<u64>,
    disk: Incarnation,
    state: StateNote,
}

impl KeptNote {
    /// Returns the note of a member with this history and disk id.
    pub fn new(history: Option<HistoryId>, disk: Incarnation, state: StateNote) -> Self {
        Self {
            history: history.map(HistoryId::get),
            disk,
            state,
        }
    }
}

impl<D: Disk> Store<D> {
    /// Loads the state as [`Self::load_state`] does, but skips the reading if the machine that was
    /// `kept` has the state of the newest snapshot. Otherwise that machine is dropped first.
    pub fn load_kept_state<S: StateMachine>(
        &self,
        empty: S,
        kept: Option<KeptState<S>>,
        load: &Load<'_, D, S>,
    ) -> Result<LoadedState<D, S>, RecoveryError> {
        let is_own = |note: &KeptNote| {
            note.disk == self.incarnation() && note.history == self.history().map(HistoryId::get)
        };
        let kept = Cell::new(kept.filter(|kept| is_own(&kept.note)));
        self.load_state(empty, &|files, newest, restore| match kept
            .take()
            .and_then(|kept| kept.note.state.restore(kept.machine, newest))
        {
            Some(restored) => Ok(Ok(restored)),
            None => load(files, newest, restore),
        })
    }

    /// Loads the state: the machine's own one on disk if it is at least as new as the newest
    /// snapshot, and otherwise that snapshot.
    pub fn load_state<S: StateMachine>(
        &self,
        mut machine: S,
        load: &Load<'_, D, S>,
    ) -> Result<LoadedState<D, S>, RecoveryError> {
        let on_disk = machine.disk_state().map(|disk| disk.restorer());
        let in_memory = on_disk.is_none();
        let restore = machine.snapshot_reader();
        let mut loaded = None;
        let (disk, chunk_bytes) = (self.disk.clone(), self.settings.chunk_bytes);
        let opened = if in_memory {
            SnapshotStore::open_with(disk, self.owner, chunk_bytes, |store, newest| {
                // What is left of a damaged snapshot is freed before the next one is loaded.
                loaded = None;
                loaded = Some(load(store, *newest, &*restore)?);
                Ok(())
            })
        } else {
            SnapshotStore::open(disk, self.owner, chunk_bytes)
        };
        let (snapshots, found) = opened.map_err(|error| match error {
            // A failed read is no damage: the next start may be able to read the file.
            SnapshotError::AllCorrupt(all) => {
                failed_read(&all).unwrap_or(SnapshotError::AllCorrupt(all))
            }
            error => error,
        })?;
        let restored = match (&on_disk, found.newest.zip(loaded)) {
            (Some(restore), _) => self.resume(&snapshots, machine, restore, load)?,
            (None, Some((snapshot, loaded))) => {
                loaded.map_err(|why| RecoveryError::MalformedSnapshot(snapshot, why))?
            }
            (None, None) => Restored::empty(machine),
        };
        Ok(LoadedState {
            restored,
            restore: on_disk.unwrap_or(restore),
            in_memory,
            snapshots,
            unread: failed_read(&found.corrupt),
        })
    }

    /// Loads the state of a machine that keeps it on disk.
    fn resume<S: StateMachine>(
        &self,
        snapshots: &SnapshotStore<D>,
        machine: S,
        restore: &Restorer<S>,
        load: &Load<'_, D, S>,
    ) -> Result<Restored<S>, RecoveryError> {
        if !self.settings.is_persistent() {
            let why = "a state machine with its state on disk needs a journal on disk as well";
            return Err(JournalError::Config(why.to_owned()).into());
        }
        let newest = snapshots.newest();
        let chunks = newest.map(|newest| snapshots.read(&newest)).transpose()?;
        let mut chunks = chunks.into_iter().flatten().map_while(Result::ok);
        let machine = match Restored::resume(machine, newest, &mut chunks) {
            Ok(Ok(restored)) => return Ok(restored),
            Ok(Err(machine)) => machine,
            Err(why) => return Err(JournalError::Config(why.to_string()).into()),
        };
        let Some(snapshot) = newest else {
            return Ok(Restored::empty(machine));
        };
        // The state is restored in its place.
        drop(machine);
        load(snapshots, snapshot, &**restore)?
            .map_err(|why| RecoveryError::MalformedSnapshot(snapshot, why))
    }
}

fn failed_read(errors: &[SnapshotError]) -> Option<SnapshotError> {
    let mut errors = errors.iter();
    errors.find(|error| error.exit_code() == 74).cloned()
}

/// Checks that the journal has everything that a state on disk contains.
pub(crate) fn check<L: ReplicatedLog>(
    log: &L,
    resumed: Option<(Position, Epoch)>,
) -> Result<(), JournalError> {
    let Some((state, epoch)) = resumed else {
        return Ok(());
    };
    let last = log.status().last;
    let differs = |(proposed, _)| !log.elects() && proposed != epoch;
    let why = if state > last {
        format!(
            "the journal ends at position {last}, but the state on disk includes position {state}: \
             the journal is an older copy, or belongs to another member. Restore the newer \
             journal, or replace this member by a new one"
        )
    } else if log.held(state, 1).is_some_and(differs) {
        format!(
            "the state on disk includes entries up to position {state} that were lost with a \
             former leader: replace this member by a new one"
        )
    } else {
        return Ok(());
    };
    Err(JournalError::Config(why))
}

#[cfg(test)]
mod tests {
    use quorate_core::{Batch, Instant, Mark, NodeId, PersistedState, Timestamp};
    use quorate_primary_backup::{
        Point, PrimaryBackup, PrimaryBackupConfig, Record, Run, Standing, appoint,
    };

    use super::*;

    #[test]
    fn a_state_on_disk_is_refused_if_the_journal_lacks_or_has_replaced_its_last_entry() {
        let [former, epoch] = [1, 2].map(|round| appoint(round, NodeId(2)).expect("a valid round"));
        let (batch, appointed) = (Batch::noop(Timestamp::ZERO), false);
        let (prev, runs) = (Point::START, [Run { epoch, batch }].into_iter().collect());
        let records = [
            Record::Epoch(Standing { epoch, appointed }),
            Record::Append { prev, runs },
        ];
        let memory = PersistedState {
            records: &mut (1..).map(Mark).zip(records),
            durable: Mark(2),
            snapshot: None,
            configuration: None,
        };
        let config = PrimaryBackupConfig::new(NodeId(1), &[1, 2].map(NodeId));
        let log = PrimaryBackup::restore(config, Instant::ZERO, memory).expect("a valid journal");
        let fits = |position, epoch| check(&log, Some((Position(position), epoch))).is_ok();
        assert!(fits(1, epoch) && !fits(1, former) && !fits(2, epoch));
    }
}
