//! Event loop of one log, without I/O.
//!
//! An [`Engine`] owns the replica and decides the order of an iteration. The node, the simulator
//! and the network models all run it. Each supplies queues, a journal, connections and clocks as a
//! [`Driver`], and repeats this:
//!
//! 1. Ask [`Engine::accepting`], and add what has arrived to the [`Inputs`].
//! 2. Call [`Engine::turn`]. It reads the clock, passes the inputs to the replica, writes records,
//!    sends messages, applies a limited amount of committed commands, and answers clients.
//! 3. Unless the engine [is busy](Engine::is_busy), wait for an input that it accepts, or until
//!    [`Engine::wake_at`].
//!
//! Snapshots take long, so a [`SnapshotWorker`] does that work wherever and whenever the driver
//! likes. Its results come back as inputs.

mod apply_pace;
mod config;
mod driver;
mod effects;
mod inputs;
mod journal_queue;
mod replay_cost;
mod sharing;
mod snapshots;
mod space;
mod status;

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::time::Duration;

use quorate_core::parts::earlier;
use quorate_core::{
    Durability, Halted, Instant, Mark, NodeId, Position, ReplicatedLog, StateMachine,
};
use quorate_replica::{Clock, ClockDifference, Effects, Event, Replica};

use self::apply_pace::ApplyPace;
pub use self::config::{EngineConfig, RuntimeLimits, Shares};
pub use self::driver::{Answer, Driver, Io, Outgoing, Update};
pub use self::inputs::{Accepting, Arrival, Inputs, Notice, Request, WriteKind};
use self::journal_queue::JournalQueue;
pub use self::journal_queue::JournalStatus;
use self::replay_cost::ReplayCost;
use self::sharing::Sharing;
pub use self::snapshots::{
    SnapshotFailure, SnapshotIo, SnapshotTask, SnapshotWorker, load_snapshot,
};
use self::space::Space;
pub use self::status::{ArchiveStatus, CopyStatus, Counters, ProgramFinding, Unsaved};

/// Longest time for which a stop waits for the last snapshot. Without it, the next start is slow.
const LAST_SNAPSHOT_MAX: Duration = Duration::from_secs(20);
/// Pause of a log whose commands wait for the records of others. Their sync does not wake it.
const ROOM_RETRY: Duration = Duration::from_millis(2);

/// Running member of one log.
#[expect(clippy::struct_excessive_bools, reason = "each is a fact of its own")]
pub struct Engine<L: ReplicatedLog, S: StateMachine> {
    replica: Replica<L, S>,
    /// Keeps its capacity between iterations.
    effects: Effects<L, S>,
    config: EngineConfig,
    journal: JournalQueue,
    space: Space,
    sharing: Sharing,
    apply_pace: ApplyPace,
    replay_cost: ReplayCost,
    stopping: Stopping,
    /// `true` if the driver keeps the machine after a stop.
    keeps_machine: bool,
    /// `true` once a stop has noted the digest of the state.
    has_noted_state: bool,
    /// Time at which the replica is told that its snapshot failed, which delays the next attempt.
    snapshot_failed_at: Option<Instant>,
    /// `true` from the founding by a member that [leads first](EngineConfig::leads_first), until there is a leader.
    awaits_first_leader: bool,
    /// Last log index at the start.
    recovered_last: Position,
    /// Last reading of the monotonic clock.
    now: Instant,
    is_busy: bool,
    is_watched: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stopping {
    No,
    Asked,
    /// Pending requests have until this time.
    Until(Instant),
    /// The last snapshot has until this time.
    Frozen(Instant),
}

/// Reason for which an engine takes no further turn.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum End {
    /// It has stopped after [`Engine::stop`]. The journal has all its records.
    Stopped,
    /// The state machine cannot go on.
    Halted(Halted),
    /// This leader knows of confirmed entries that the disk has lost. Pass that to
    /// [`Admission::on_disproved`](crate::Admission::on_disproved).
    Disproved(NodeId),
    /// [`Io::record_doubt`] has failed with this message.
    DoubtUnrecorded(String),
}

impl<L: ReplicatedLog, S: StateMachine> Engine<L, S> {
    /// Creates the engine of a recovered replica, whose journal ends at `durable`.
    pub fn new(mut replica: Replica<L, S>, durable: Mark, config: EngineConfig) -> Self {
        if config.durability != Durability::Memory {
            replica.share_entries();
        }
        if config.has_host {
            replica.rely_on_hosts();
        }
        if config.saves_turns {
            replica.save_turns();
        }
        Self {
            awaits_first_leader: false,
            recovered_last: replica.log().status().last,
            replica,
            effects: Vec::new(),
            journal: JournalQueue::new(&config, durable),
            config,
            space: Space::default(),
            sharing: Sharing::new(),
            apply_pace: ApplyPace::default(),
            replay_cost: ReplayCost::default(),
            stopping: Stopping::No,
            keeps_machine: false,
            has_noted_state: false,
            snapshot_failed_at: None,
            now: Instant::ZERO,
            is_busy: true,
            is_watched: false,
        }
    }

    /// Returns the replica.
    pub const fn replica(&self) -> &Replica<L, S> {
        &self.replica
    }

    /// Returns the replica, for the calls that have no effects.
    pub const fn replica_mut(&mut self) -> &mut Replica<L, S> {
        self.replica.name_all_concerns();
        &mut self.replica
    }

    /// Passes on what the driver knows before each turn: the room in memory, and whether anybody watches the state.
    pub fn note_surroundings(&mut self, memory_room: Option<u64>, is_watched: bool) {
        self.replica.disks_mut().set_memory_room(memory_room);
        self.is_watched = is_watched;
    }

    /// Returns the next difference of a clock that the operator should hear of.
    pub fn next_clock_difference(&mut self) -> Option<ClockDifference> {
        self.replica.next_clock_difference()
    }

    /// Returns [`Replica::skipped_work`] of the last turn, unless the next one is due anyway.
    pub fn skipped_work(&mut self, mut clock: Clock) -> Option<String> {
        clock.now = self.now;
        if self.replica.deadline().is_some_and(|at| at <= self.now) {
            return None;
        }
        self.replica.skipped_work(clock)
    }

    /// Returns `false` while [`Inputs::durable`] need not cause a turn.
    pub fn awaits_sync(&self, io: &dyn Io) -> bool {
        let is_usual =
            self.config.saves_turns && self.stopping == Stopping::No && !self.journal.is_behind(io);
        !is_usual || (self.journal.has_unsynced() && !self.replica.defers_sync())
    }

    /// Returns the settings.
    pub const fn config(&self) -> &EngineConfig {
        &self.config
    }

    /// Returns the time of the last iteration.
    pub const fn now(&self) -> Instant {
        self.now
    }

    /// Returns the status of the journal.
    pub fn journal(&self, io: &dyn Io) -> JournalStatus {
        self.journal.status(io, !self.space.no_room)
    }

    /// Returns `true` if there is work left that needs no further input.
    pub const fn is_busy(&self) -> bool {
        self.is_busy
    }

    /// Returns the inputs that the member can accept at the moment.
    pub fn accepting(&self, io: &dyn Io) -> Accepting {
        let is_behind = self.journal.is_behind(io);
        let has_backlog = self.replica.backlog_bytes() > self.config.budget.backlog;
        let holds = self.sharing.holds_until.is_some() && self.stopping == Stopping::No;
        Accepting {
            entries: !is_behind
                && !has_backlog
                && self.sharing.takes_entries
                && !self.space.holds_entries,
            requests: !is_behind && !holds,
        }
    }

    /// Does one iteration. Inputs that are not `accepting` stay where they are.
    ///
    /// The clock is read after the inputs have arrived, as [`Clock`] requires: no input is newer
    /// than the reading, even if the process was suspended in between.
    ///
    /// # Errors
    /// The member has ended. Call [`Self::fail_pending`] then, and nothing else.
    ///
    /// # Panics
    /// If the state machine panics, and the replica cannot go on without it.
    pub fn turn<D: Driver<L, S>>(
        &mut self,
        accepting: Accepting,
        inputs: &mut Inputs<L::Message, S, D::Request>,
        driver: &mut D,
    ) -> Result<(), End> {
        let mut clock = driver.io().clock();
        let has_requests = accepting.requests && !inputs.requests.is_empty();
        let is_crowded = !driver.io().is_alone();
        self.replica.set_crowded(is_crowded);
        self.sharing.on_turn(clock.now);
        if self.is_watched {
            self.replica.note_reader(clock.now);
        }
        if self.config.has_host {
            let io = driver.io();
            self.replica
                .hear_hosts(clock.now, &mut |peer| io.contact(clock.now, peer));
            self.awaits_first_leader &= self.replica.status().leader.is_none();
        }
        self.take_inputs(clock, accepting, inputs, driver)?;
        self.hold_requests(clock.now, has_requests && is_crowded);
        self.tick_if_due(clock, driver);
        self.follow_pressure(clock.now, driver.io());
        self.replica.flush_named(clock, &mut self.effects);
        self.perform_and_flush(clock, driver);
        // Reads that have waited for this commit only go on with the next flush.
        let resumes = self.report_inline_durable(&mut clock, driver) && self.replica.open().2 > 0;
        let applied = self.replica.applied();
        let more = self.apply(clock.now, driver.io());
        self.perform_and_flush(clock, driver);
        if let Some(halted) = self.replica.halted() {
            return Err(End::Halted(halted));
        }
        if self.replica.applied() != applied && self.replica.has_applied_lone_write() {
            self.replica.flush_named(clock, &mut self.effects);
            self.perform_and_flush(clock, driver);
        }
        let settled = self.report_inline_durable(&mut clock, driver);
        self.is_busy = more || resumes || settled || !self.effects.is_empty();
        self.is_busy |= self.replica.waits_for_room() && self.replica.has_taken_room();
        self.now = clock.now;
        self.hold_requests(clock.now, false);
        if let Some(by) = self.replica.disproved_by() {
            return Err(End::Disproved(by));
        }
        self.stop_if_done(driver)
    }

    /// Returns the time for the next iteration, unless an input comes first.
    pub fn wake_at(&mut self) -> Option<Instant> {
        self.wake_for(self.sharing.holds_until)
    }

    /// Does the same for a driver that knows whether any requests wait in their queue. Returns the time
    /// without any, and that from which on they are accepted again.
    pub fn wake_at_and_end_of_hold(&mut self) -> (Option<Instant>, Option<Instant>) {
        (self.wake_for(None), self.sharing.holds_until)
    }

    fn wake_for(&mut self, end_of_hold: Option<Instant>) -> Option<Instant> {
        let stopping = match self.stopping {
            Stopping::Until(until) | Stopping::Frozen(until) => Some(until),
            Stopping::No | Stopping::Asked => None,
        };
        let retry = self.replica.waits_for_room().then(|| self.now + ROOM_RETRY);
        let own = [stopping, retry, self.snapshot_failed_at, end_of_hold];
        self.shared_wake(own.into_iter().fold(self.replica.deadline(), earlier))
    }

    /// Lets the following iterations finish the pending requests, and then return [`End::Stopped`].
    /// The driver adds no further requests.
    pub fn stop(&mut self) {
        if self.stopping == Stopping::No {
            (self.stopping, self.is_busy) = (Stopping::Asked, true);
        }
    }

    /// Lets a stop also wait until the machine has a [note](Replica::state_note).
    pub const fn keep_machine(&mut self) {
        self.keeps_machine = true;
    }

    /// Ends the engine and returns its replica.
    pub fn into_replica(self) -> Replica<L, S> {
        self.replica
    }

    /// Fails all requests that the replica has taken, and tells the peers that rely on its host.
    pub fn fail_pending(&mut self, driver: &mut impl Driver<L, S>) {
        self.effects.clear();
        self.replica.fail_pending(&mut self.effects);
        let clock = driver.io().clock();
        self.perform_effects(clock, driver);
        if self.config.has_host {
            driver.io().flush(clock.now);
        }
    }

    fn step(&mut self, clock: Clock, event: Event<L::Message>, driver: &mut impl Driver<L, S>) {
        driver.observe_event(&event);
        self.replica.step(clock, event, &mut self.effects);
    }

    fn tick_if_due(&mut self, clock: Clock, driver: &mut impl Driver<L, S>) {
        let failed = self.snapshot_failed_at.take_if(|at| *at <= clock.now);
        if failed.is_some() {
            self.step(clock, Event::SnapshotFailed, driver);
        }
        if self.replica.deadline().is_some_and(|at| at <= clock.now) {
            self.step(clock, Event::Tick, driver);
        }
    }

    /// Tells the replica which records became durable within this iteration. Returns `true` if
    /// there were any.
    ///
    /// These are the records that were synced inline or, without a journal, all of them.
    fn report_inline_durable(&mut self, clock: &mut Clock, driver: &mut impl Driver<L, S>) -> bool {
        let Some(upto) = self.journal.take_inline_durable() else {
            return false;
        };
        if self.journal.is_on_disk() {
            // The sync took time, and the replica measures its disk by the clock.
            *clock = driver.io().clock();
        }
        let leader = self.replica.status().leader;
        self.step(*clock, Event::Durable { upto }, driver);
        if self.replica.status().leader != leader {
            // A member follows a new leader only once its epoch is durable. Commands and reads that
            // wait for one would otherwise wait for the next input, too.
            self.replica.flush_named(*clock, &mut self.effects);
        }
        self.perform_and_flush(*clock, driver);
        true
    }

    /// Applies committed commands. Returns `true` if there are more.
    ///
    /// After a panic, the member goes on without its state machine. If it cannot, the panic ends it.
    fn apply(&mut self, now: Instant, io: &mut dyn Io) -> bool {
        let most = self.config.limits.apply_bytes_per_turn;
        let bytes_max = self.apply_pace.bytes(most);
        let waiting = self.replica.unapplied_bytes();
        let (replica, effects) = (&mut self.replica, &mut self.effects);
        let began = if waiting > 0 { io.now() } else { now };
        let mut applied = Ok(false);
        let is_slow = waiting > 0 && (self.config.may_be_slow || self.apply_pace.is_slow());
        io.apply(now, is_slow, &mut || {
            // After a panic, the replica replaces everything that can be half changed.
            applied = catch_unwind(AssertUnwindSafe(|| replica.apply(bytes_max, effects)));
        });
        let panic = match applied {
            Ok(more) => {
                if waiting > 0 {
                    let bytes = waiting.saturating_sub(replica.unapplied_bytes());
                    let ended = io.now();
                    self.apply_pace.on_applied(bytes, ended.since(now), more);
                    if self.replay_cost.on_applied(bytes, ended.since(began)) {
                        return self.bound_replay() || more;
                    }
                }
                return more;
            }
            Err(panic) => panic,
        };
        if !replica.on_panic(now, panic_message(&*panic), effects) {
            resume_unwind(panic);
        }
        replica.name_all_concerns();
        report_panic(replica.failed_command(), io);
        true
    }

    /// Requests a complete snapshot if a start would replay for too long. Returns `true` if it has.
    fn bound_replay(&mut self) -> bool {
        let (complete, entries) = self.replica.snapshot_sizes();
        self.replay_cost.is_too_high(complete, entries)
            && self.journal.is_on_disk()
            && !self.space.is_full
            && self.stopping == Stopping::No
            && self.replica.shorten_replay()
    }

    /// Notes the digest of the state, once. Returns `true` if another turn has to write a record.
    fn note_state(&mut self) -> bool {
        if std::mem::replace(&mut self.has_noted_state, true) {
            return false;
        }
        let effects = self.effects.len();
        self.replica.note_before_stop(self.now, &mut self.effects);
        let has_record = self.effects.len() > effects;
        self.is_busy |= has_record;
        has_record
    }

    fn stop_if_done(&mut self, driver: &impl Driver<L, S>) -> Result<(), End> {
        if self.stopping == Stopping::Asked {
            self.stopping = Stopping::Until(self.now + self.config.limits.stop_grace);
            self.is_busy = true;
            // The next start continues here.
            self.replica.request_save();
        }
        let is_done = match self.stopping {
            Stopping::No | Stopping::Asked => false,
            Stopping::Until(until) => {
                let is_idle = !self.is_busy && !self.replica.is_saving();
                let has_answered =
                    until <= self.now || (is_idle && !driver.owes_answers(&self.replica));
                if has_answered && self.note_state() {
                    return Ok(());
                }
                if has_answered && self.keeps_machine && self.replica.freeze() {
                    self.stopping = Stopping::Frozen(self.now + LAST_SNAPSHOT_MAX);
                    self.is_busy = true;
                    return Ok(());
                }
                has_answered
            }
            Stopping::Frozen(until) => {
                until <= self.now || self.snapshot_failed_at.is_some() || !self.replica.freeze()
            }
        };
        if is_done { Err(End::Stopped) } else { Ok(()) }
    }
}

/// Returns the message of a panic.
pub fn panic_message(panic: &(dyn Any + Send)) -> &str {
    let text = panic.downcast_ref::<&str>().copied();
    let text = text.or_else(|| panic.downcast_ref::<String>().map(String::as_str));
    text.unwrap_or("no message")
}

fn report_panic(command: Option<&Halted>, io: &mut dyn Io) {
    if let Some(error) = command {
        tracing::error!(
            // A panic may quote a client's text, whose lines must not pass for events.
            error = ?error.to_string(),
            "this member keeps its log, but serves only local reads of the state before that command: \
             restart it with a program that can apply the command"
        );
    }
    io.on_update(Update::FailedCommand(command.cloned()));
}
