//! Work of the snapshot thread of a log.

use std::time::Duration;

use quorate_core::{MalformedSnapshot, SnapshotMeta, StateMachine};
use quorate_engine::{
    Notice, RecoveryError, SnapshotFailure, SnapshotIo, SnapshotTask, load_snapshot,
};
use quorate_journal::{SnapshotError, SnapshotStore};
use quorate_replica::{Restored, SessionLimits};

use super::engine::Input;
use super::{At, Event, LogEvent, Step, World};
use crate::checker::Verdict;
use crate::disk::SimDisk;
use crate::machine::{AnyMachine, AnySnapshot};

/// Reader of snapshots whose sessions have these limits.
pub(super) struct Loader(pub(super) SessionLimits);

impl SnapshotIo<SimDisk, AnyMachine> for Loader {
    fn load(
        &mut self,
        store: &SnapshotStore<SimDisk>,
        snapshot: SnapshotMeta,
    ) -> Result<Result<Restored<AnyMachine>, MalformedSnapshot>, SnapshotError> {
        let loaded = load_snapshot(
            store,
            snapshot,
            |part, chunks| Restored::read_within(self.0, part, chunks, &AnyMachine::restore),
            |chunks| chunks,
        )?;
        // The entries behind a complete snapshot were applied before.
        Ok(loaded.inspect(|state| drop(state.machine().take_applied())))
    }
}

impl World<'_> {
    /// Returns the argument of `Replica::store_entries`. A large state has that of the node.
    pub(super) fn entries_percent(&self, at: At) -> Option<u64> {
        match self.large_state {
            Some(_) => Some(100),
            None => self.plan.entries_percent(self.id_of(at)),
        }
    }

    /// Schedules a task behind those that the thread has.
    pub(super) fn queue_snapshot_task(
        &mut self,
        at: At,
        task: SnapshotTask<AnySnapshot>,
    ) -> Verdict {
        let micros = match &task {
            SnapshotTask::Take { image, .. } => {
                let holds = !self.running(at).engine.machine().is_rewritten();
                let what = || "it takes a snapshot".to_owned();
                self.ensure(holds, at, "a rewritten past is never stored (C12)", what)?;
                if image.follows().is_some() {
                    self.trace.mark("a snapshot of entries was taken");
                }
                500
            }
            SnapshotTask::Load { .. } => {
                self.trace.mark("a snapshot was installed");
                2_000
            }
            SnapshotTask::ReceiveEntries { .. } => {
                self.trace.mark("only the missing entries were fetched");
                500
            }
            SnapshotTask::Write { .. } => 1,
            _ => 500,
        };
        let slow = self
            .managed
            .as_ref()
            .filter(|_| at.log > 0 && matches!(task, SnapshotTask::Write { .. }));
        let wait = slow.map_or(Duration::ZERO, |it| it.slow)
            + Duration::from_micros(1 + self.rng.below(micros));
        let (due, running) = (self.now.after(wait), self.running_mut(at));
        running.snapshots_until = running.snapshots_until.max(due);
        let (due, event) = (running.snapshots_until, LogEvent::Snapshot(task));
        self.agenda.put(due, Event::Log(at, self[at].run, event));
        Ok(())
    }

    pub(super) fn on_snapshot_task(&mut self, at: At, task: SnapshotTask<AnySnapshot>) -> Step {
        self.enter_program(at);
        let mut loader = Loader(self.plan.session_limits());
        let is_take = matches!(task, SnapshotTask::Take { .. });
        if is_take && self.fails_to_save(at) {
            return self.on_snapshot_outcome(at, Ok(Some(Notice::SnapshotFailed)));
        }
        let worker = &mut self.running_mut(at).snapshots;
        let outcome = worker.execute(task, &mut loader);
        if is_take && worker.is_writing() {
            // Other tasks may come between.
            let longest = self.plan.around.sync.1.max(Duration::from_millis(5));
            let wait = self.rng.duration(Duration::ZERO, longest);
            self.schedule(at, wait, LogEvent::WriteSnapshot);
        }
        self.on_snapshot_outcome(at, outcome)
    }

    pub(super) fn write_snapshot(&mut self, at: At) -> Step {
        self.enter_program(at);
        let mut loader = Loader(self.plan.session_limits());
        let (worker, mut outcome) = (&mut self.running_mut(at).snapshots, Ok(None));
        while worker.is_writing() {
            outcome = worker.write_on(1 << 10, &mut loader);
        }
        self.on_snapshot_outcome(at, outcome)
    }

    fn on_snapshot_outcome(
        &mut self,
        at: At,
        outcome: Result<Option<Notice<AnyMachine>>, SnapshotFailure>,
    ) -> Step {
        self.survive(at.host)?;
        let Some(notice) = outcome.map_err(RecoveryError::from)? else {
            return Ok(());
        };
        match &notice {
            Notice::SnapshotStored(snapshot) | Notice::Fetched(snapshot) => {
                self.line(at, |_| format!("stored {snapshot:?}"));
                if let Some(history) = self.history_mut(at) {
                    history.checkers.on_snapshot(at.host, snapshot.position);
                }
            }
            Notice::EntriesRead { page: Some(_), .. } => {
                self.trace.mark("fetched entries were applied to the state");
            }
            Notice::SnapshotFailed => self.line(at, |_| "no snapshot stored".to_owned()),
            Notice::FetchFailed(snapshot) | Notice::NoRoomToFetch(snapshot) => {
                self.line(at, |_| format!("not fetched: {snapshot:?}"));
            }
            _ => {}
        }
        if let Notice::SnapshotStored(_) = &notice {
            self[at].copy.saved_at = Some(self.now);
        }
        if let Notice::Fetched(snapshot) = &notice {
            self.check_fetched(at, snapshot)?;
            self.survive(at.host)?;
        }
        self.input(at, Input::Notice(notice))
    }

    /// Checks that a member can load the snapshot that it has fetched.
    fn check_fetched(&mut self, at: At, snapshot: &SnapshotMeta) -> Verdict {
        self.trace.mark("a snapshot was fetched");
        self.running_mut(at).own_seal = None;
        if self.running(at).state.sealing.generation.is_retired {
            self.trace.mark("a copy fetched a later generation");
            if self.lacks_primary(at.log) {
                self.trace
                    .mark("a copy fetched a generation that had no primary");
            }
        }
        if let Some(history) = self.history_mut(at) {
            history.checkers.on_fetched(at.host, snapshot.position);
        }
        let begin = self
            .running(at)
            .snapshots
            .store()
            .read_chunk(snapshot, 0, 12);
        // Three empty frames stand before several snapshots.
        if !begin.is_ok_and(|begin| begin[..] == [0; 12]) {
            return Ok(());
        }
        self.trace
            .mark("a snapshot was fetched with those that it continues");
        let can_load = self.entries_percent(at).is_some();
        let what = || "it has fetched several as one".to_owned();
        self.ensure(can_load, at, "a member can load what it fetches", what)
    }
}
