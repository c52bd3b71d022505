//! Execution of effects: records, messages, snapshot tasks and answers.

use quorate_core::{
    NodeId, ReplicatedLog, RequestError, SenderInfo, StateMachine, VisitBatches, encode_record,
    encode_with_info,
};
use quorate_replica::{Clock, Effect, EntryTask, Event, ReplicaMessage};

use super::sharing::FILLER;
use super::{Answer, Driver, Engine, Io, Outgoing, SnapshotTask, Update};

impl<L: ReplicatedLog, S: StateMachine> Engine<L, S> {
    /// Performs the pending effects, then passes on their records and messages.
    pub(super) fn perform_and_flush(&mut self, clock: Clock, driver: &mut impl Driver<L, S>) {
        self.perform_effects(clock, driver);
        let open = self.replica.open().0;
        self.journal.flush(open, clock.now, driver.io());
    }

    pub(super) fn perform_effects(&mut self, clock: Clock, driver: &mut impl Driver<L, S>) {
        if !self.effects.is_empty() {
            let mut effects = std::mem::take(&mut self.effects);
            for effect in effects.drain(..) {
                driver.observe_effect(&effect, &self.replica);
                self.perform(clock, effect, driver);
            }
            // A refused snapshot task is an event. The next call performs its effects.
            effects.append(&mut self.effects);
            self.effects = effects;
        }
        while let Some(task) = self.replica.next_entry_task() {
            let is_queued = driver.queue_snapshot_task(SnapshotTask::Entries(task));
            // Another member asks again, but this one cannot go on without its entries.
            if let (false, EntryTask::Read { first, upto }) = (is_queued, task) {
                (self.replica).on_entries_read(first, upto, None, &mut self.effects);
            }
        }
    }

    fn perform(&mut self, clock: Clock, effect: Effect<L, S>, driver: &mut impl Driver<L, S>) {
        match effect {
            Effect::Persist { mark, record } => {
                let mut commands = 0;
                record.batches(&mut |batch| commands += batch.len());
                let notes = self.replica.notes();
                self.journal
                    .write(mark, commands, || encode_record(&record, notes));
            }
            Effect::Send { to, parcel } => self.send(clock, to, &parcel, driver.io()),
            Effect::Reclaim { below } => self.journal.reclaim(below, driver.io()),
            Effect::Link(event) => driver.io().on_update(Update::Link(event)),
            Effect::Configured(members) => driver.io().on_update(Update::Configured(members)),
            Effect::Wish { member, answer } => {
                driver.io().on_update(Update::Promotion(member, answer));
            }
            Effect::HandOver { to, why, answer } => {
                let progress = answer;
                driver
                    .io()
                    .on_update(Update::Transfer { to, why, progress });
            }
            Effect::Report(report) => driver.io().on_update(Update::Report(report)),
            Effect::Reply { ticket, at, reply } => {
                let position = at;
                driver.answer(ticket, Answer::Applied { position, reply });
            }
            Effect::Opened { ticket, session } => driver.answer(ticket, Answer::Opened(session)),
            Effect::Closed { ticket: FILLER } | Effect::Fail { ticket: FILLER, .. } => {}
            Effect::Closed { ticket } => driver.answer(ticket, Answer::Closed),
            Effect::Fail { ticket, failure } => {
                let is_overload = matches!(failure, RequestError::Overloaded { .. });
                let answer = if is_overload && self.space.is_unstorable {
                    Answer::Unstorable(failure)
                } else {
                    Answer::Failed(failure)
                };
                driver.answer(ticket, answer);
            }
            Effect::Read { ticket, stamp } => {
                let (state, time) = (self.replica.machine(), self.replica.read_time());
                driver.answer(ticket, Answer::Read { state, stamp, time });
            }
            Effect::TakeSnapshot { .. }
            | Effect::ReadChunk { .. }
            | Effect::Receive { .. }
            | Effect::WriteChunk { .. }
            | Effect::Load { .. } => self.queue_snapshot_task(clock, effect, driver),
        }
    }

    fn send(
        &self,
        clock: Clock,
        to: NodeId,
        message: &ReplicaMessage<L::Message>,
        io: &mut dyn Io,
    ) {
        let is_bulk = message.is_bulk();
        let info = if is_bulk {
            SenderInfo::default()
        } else {
            self.replica.sender_info(clock, to, message)
        };
        if let Some(interval) = self.replica.vouching_interval(&info) {
            io.vouch(clock.now, to, interval);
        }
        io.send(Outgoing {
            to,
            is_bulk,
            heartbeat_kind: message.heartbeat_kind(),
            now: clock.now,
            info,
            encode: &|info| encode_with_info(message, info),
        });
    }

    /// Passes an effect on snapshots to the driver. Tells the replica if there is no room for it.
    fn queue_snapshot_task(
        &mut self,
        clock: Clock,
        effect: Effect<L, S>,
        driver: &mut impl Driver<L, S>,
    ) {
        if let Effect::TakeSnapshot { image, .. } = &effect {
            let is_complete = image.follows().is_none();
            self.replay_cost.on_snapshot_begun(clock.now, is_complete);
        }
        let task = match SnapshotTask::of(effect) {
            SnapshotTask::Receive { snapshot } => match self.replica.continued_by(snapshot) {
                Some(base) => SnapshotTask::ReceiveEntries { snapshot, base },
                None => SnapshotTask::Receive { snapshot },
            },
            task => task,
        };
        let refusal = match &task {
            SnapshotTask::Take { .. } => Some(Event::SnapshotFailed),
            &(SnapshotTask::Receive { snapshot }
            | SnapshotTask::ReceiveEntries { snapshot, .. }
            | SnapshotTask::Write { snapshot, .. }) => Some(Event::FetchFailed { snapshot }),
            // The other member asks again.
            _ => None,
        };
        let is_load = matches!(task, SnapshotTask::Load { .. });
        if driver.queue_snapshot_task(task) {
            return;
        }
        assert!(!is_load, "a state to be loaded is always taken");
        if let Some(event) = refusal {
            self.step(clock, event, driver);
        }
    }
}
