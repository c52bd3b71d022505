//! Event loop of a member: the one task that owns the replica.
//!
//! Each iteration takes all inputs, reads the clock, passes the inputs to the replica and performs the effects. Then it
//! applies a limited amount of committed commands, answers clients and publishes the status. Nothing in an iteration
//! blocks.

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

use quorate_core::{
    Clock, Effects, Event, Instant, Participation, Replica, ReplicatedLog, StateMachine,
};
use quorate_handoff::Ended;
use quorate_transport::Lane;
use tokio::sync::{oneshot, watch};
use tokio::task::block_in_place;

use crate::config::RuntimeLimits;
use crate::error::StopReason;
use crate::host::clock::{self, Clocks};
use crate::host::file_check::Checked;
use crate::host::gather::let_others_run;
use crate::host::heartbeats::has_other_threads;
use crate::log::admission::Decision;
use crate::log::apply_pace::ApplyPace;
use crate::log::backup::Backup;
use crate::log::comparison::StateComparison;
use crate::log::effects::Outputs;
use crate::log::halted::HaltedAt;
use crate::log::inputs::{Accepting, Inputs, Notice};
use crate::log::orders::OrderError;
use crate::log::peer_inbox::Arrival;
use crate::log::request::Request;
use crate::log::sharing::Sharing;
use crate::log::space::Space;
use crate::log::stages::Stages;
use crate::log::status::{StatusPublisher, Storage};

/// Running member.
pub(crate) struct Core<L: ReplicatedLog, S: StateMachine> {
    pub(crate) replica: Replica<L, S>,
    pub(crate) inputs: Inputs<L::Message, S>,
    pub(crate) outputs: Outputs<S>,
    pub(crate) publisher: StatusPublisher,
    pub(crate) stages: Stages,
    pub(crate) clocks: Clocks,
    pub(crate) limits: Limits,
    pub(crate) state: CoreState,
    pub(crate) scratch: Scratch<L, S>,
    /// Command that the state machine could not apply.
    pub(crate) halted: HaltedAt,
    pub(crate) comparison: watch::Sender<StateComparison>,
    /// `None` if the member writes nothing to disk.
    pub(crate) checked: Option<Checked>,
    /// `None` unless the log runs on a host.
    pub(crate) sharing: Option<Sharing>,
}

/// Limits from the config.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    pub(crate) pace: RuntimeLimits,
    /// Committed but unapplied bytes above which no more entries are accepted.
    pub(crate) backlog_bytes_max: u64,
    /// Size of a full log, in bytes.
    pub(crate) log_bytes_max: u64,
}

/// State of the event loop besides the replica.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct CoreState {
    /// Time limit for the pending requests, once the member is stopping.
    stopping_until: Option<Instant>,
    /// Time at which the replica is told that its snapshot failed, which delays the next attempt.
    snapshot_failed_at: Option<Instant>,
    /// Set if there is work left that needs no further input.
    busy: bool,
    pub(crate) space: Space,
    /// Set once the short election timeout was logged.
    warned_of_short_timeout: bool,
    /// Participation that was logged last.
    pub(crate) participation: Participation,
    apply_pace: ApplyPace,
}

/// Buffers that keep their capacity between iterations, in which they are empty.
pub(crate) struct Scratch<L: ReplicatedLog, S: StateMachine> {
    pub(crate) effects: Effects<L, S>,
    arrivals: Vec<Arrival<L::Message>>,
    requests: Vec<Request<S>>,
    notices: Vec<Notice<L::Message, S>>,
    /// Requests for a copy of the state.
    pub(crate) backups: Vec<oneshot::Sender<Option<Backup<S::Snapshot>>>>,
}

impl<L: ReplicatedLog, S: StateMachine> Scratch<L, S> {
    pub(crate) const fn new() -> Self {
        Self {
            effects: Vec::new(),
            arrivals: Vec::new(),
            requests: Vec::new(),
            notices: Vec::new(),
            backups: Vec::new(),
        }
    }
}

impl<L: ReplicatedLog, S: StateMachine> Core<L, S> {
    /// Runs until the member is asked to stop or fails.
    pub(crate) async fn run(&mut self) -> StopReason {
        loop {
            if let Err(stopped) = self.turn() {
                return stopped;
            }
            let (accepting, deadline) = (self.accepting(), self.wake_at());
            let ready_at_once = self.state.busy || self.inputs.ready(accepting, deadline).await;
            let is_alone = self.is_alone();
            if !is_alone && accepting.requests && !self.inputs.clients.is_empty() {
                // The clients that were just answered have further requests, which would miss this batch.
                let_others_run().await;
            } else if ready_at_once || (is_alone && self.gathers()) {
                // Yield, so that a busy replica does not starve the socket tasks on this thread.
                tokio::task::yield_now().await;
            }
        }
    }

    /// Returns `true` if the tasks that are ready should add their requests first.
    ///
    /// With several threads, tokio runs a woken task next. So each request would get a record and messages of its own.
    fn gathers(&self) -> bool {
        let (commands, _, reads) = self.replica.open();
        commands + reads > 8 && has_other_threads()
    }

    fn turn(&mut self) -> Result<(), StopReason> {
        self.take_inputs();
        self.stages.begin();
        let mut clock = self.clocks.read();
        self.take_durable(clock)?;
        self.take_notices(clock)?;
        self.follow_space(clock);
        self.take_arrivals(clock);
        let has_requests = !self.scratch.requests.is_empty();
        self.take_requests(clock);
        self.hold_requests(clock.now, has_requests);
        self.tick_if_due(clock);
        self.follow_host(clock);
        self.replica.flush(clock, &mut self.scratch.effects);
        self.perform_effects(clock);
        self.flush(clock);
        // Reads that have waited for this commit only go on with the next flush.
        let resumes = self.report_inline_durable(&mut clock) && self.replica.open().2 > 0;
        let more = self.apply(clock);
        self.answer_backups();
        self.perform_effects(clock);
        self.flush(clock);
        if let Some(halted) = self.replica.halted() {
            // `StopReason` cannot get another variant without breaking programs, so `Node::halted` returns this reason.
            self.halted.set(Some(halted));
            return Err(StopReason::Aborted);
        }
        self.follow_comparison();
        let settled = self.report_inline_durable(&mut clock);
        self.state.busy = more || resumes || settled || !self.scratch.effects.is_empty();
        self.hold_requests(clock.now, false);
        self.follow_participation()?;
        self.publish(clock);
        self.warn_of_short_timeout();
        self.stop_if_done(clock)
    }

    /// Applies committed commands. Returns `true` if there are more.
    ///
    /// After a panic, the member goes on without its state machine. If it cannot, the panic ends it.
    fn apply(&mut self, clock: Clock) -> bool {
        let most = self.limits.pace.apply_bytes_per_turn;
        let bytes_max = self.state.apply_pace.bytes(most);
        let waiting = self.replica.backlog_bytes();
        let (replica, effects) = (&mut self.replica, &mut self.scratch.effects);
        // After a panic, the replica replaces everything that can be half changed.
        let mut apply = || catch_unwind(AssertUnwindSafe(|| replica.apply(bytes_max, effects)));
        self.outputs.heartbeats.begin(clock.now);
        let applied = if self.state.apply_pace.is_slow() && has_other_threads() {
            // Tasks that wait for this thread, such as those of the sockets, go to another one.
            block_in_place(apply)
        } else {
            apply()
        };
        self.outputs.heartbeats.end();
        let panic = match applied {
            Ok(more) => {
                if waiting > 0 {
                    let took = self.clocks.now().since(clock.now);
                    let bytes = waiting.saturating_sub(replica.backlog_bytes());
                    self.state.apply_pace.on_applied(bytes, took, more);
                }
                return more;
            }
            Err(panic) => panic,
        };
        if !replica.on_panic(clock.now, message(&*panic), effects) {
            resume_unwind(panic);
        }
        let halted = replica.failed_command().cloned();
        if let Some(error) = &halted {
            tracing::error!(
                %error,
                "this member keeps its log, but serves only local reads of the state before that command: \
                 restart it with a program that can apply the command"
            );
        }
        self.halted.set(halted);
        true
    }

    /// Takes all inputs, control messages before entries.
    ///
    /// The clock is read afterwards, as [`Clock`] requires: no input is newer than the reading, even if this task or
    /// the process was suspended in between.
    fn take_inputs(&mut self) {
        let Accepting { bulk, requests } = self.accepting();
        self.sharing
            .as_ref()
            .inspect(|sharing| sharing.on_taking(requests, bulk));
        let (inputs, scratch) = (&mut self.inputs, &mut self.scratch);
        inputs.notices.take(&mut scratch.notices);
        inputs.peers.take(Lane::Control, &mut scratch.arrivals);
        if bulk {
            inputs.peers.take(Lane::Bulk, &mut scratch.arrivals);
        }
        if requests {
            inputs.clients.take(&mut scratch.requests);
        }
    }

    fn take_durable(&mut self, clock: Clock) -> Result<(), StopReason> {
        let Some(durable) = &mut self.inputs.durable else {
            return Ok(());
        };
        match durable.take() {
            Ok(None) => Ok(()),
            Ok(Some(upto)) => {
                if self.outputs.journal.on_durable(upto) {
                    self.step(clock, Event::Durable { upto });
                }
                Ok(())
            }
            // The journal has failed, so nothing more may be acknowledged.
            Err(Ended::Failed | Ended::Closed) => Err(self.outputs.journal.failure()),
        }
    }

    fn take_notices(&mut self, clock: Clock) -> Result<(), StopReason> {
        let mut notices = std::mem::take(&mut self.scratch.notices);
        for notice in notices.drain(..) {
            match notice {
                // It only wakes this task: `follow_space` asks the journal, which may know more.
                Notice::Event(Event::Room { .. }) => {}
                Notice::Event(Event::SnapshotFailed) => {
                    self.state.space.on_snapshot_failed(self.replica.snapshot());
                    self.on_snapshot_failed(clock, OrderError::SnapshotFailed);
                }
                Notice::Undecodable => {
                    self.state.space.on_undecodable(self.replica.snapshot());
                    self.on_snapshot_failed(clock, OrderError::UNDECODABLE);
                }
                Notice::Event(event) => self.step(clock, event),
                Notice::Loaded(restored) => {
                    let position = restored.snapshot().map(|snapshot| snapshot.position.0);
                    tracing::info!(position, "state replaced by a snapshot");
                    self.replica.loaded(*restored, &mut self.scratch.effects);
                    self.halted.set(self.replica.failed_command().cloned());
                }
                // If the state is not usable now, the next check asks again.
                Notice::Damaged => drop(self.replica.request_snapshot()),
                Notice::RecordsDamaged => self.replace_records(clock),
                Notice::Decided(Decision::Founded) => {
                    self.replica.found(clock.now);
                    self.state.participation = Participation::Full;
                }
                Notice::Decided(Decision::End(stopped)) | Notice::Failed(stopped) => {
                    return Err(stopped);
                }
            }
        }
        self.scratch.notices = notices;
        Ok(())
    }

    fn on_snapshot_failed(&mut self, clock: Clock, error: OrderError) {
        self.state.snapshot_failed_at = Some(clock.now + self.limits.pace.snapshot_retry);
        self.outputs.orders.on_snapshot_failed(error);
    }

    fn take_arrivals(&mut self, clock: Clock) {
        let mut arrivals = std::mem::take(&mut self.scratch.arrivals);
        for (from, arrived) in arrivals.drain(..) {
            let effects = &mut self.scratch.effects;
            self.replica.receive(clock, from, arrived, effects);
        }
        self.scratch.arrivals = arrivals;
    }

    fn take_requests(&mut self, clock: Clock) {
        let mut requests = std::mem::take(&mut self.scratch.requests);
        for request in requests.drain(..) {
            self.on_request(clock, request);
        }
        self.scratch.requests = requests;
    }

    fn tick_if_due(&mut self, clock: Clock) {
        if self
            .state
            .snapshot_failed_at
            .take_if(|at| *at <= clock.now)
            .is_some()
        {
            self.step(clock, Event::SnapshotFailed);
        }
        if self
            .replica
            .deadline()
            .is_some_and(|deadline| deadline <= clock.now)
        {
            self.step(clock, Event::Tick);
        }
    }

    pub(crate) fn step(&mut self, clock: Clock, event: Event<L::Message>) {
        self.replica.step(clock, event, &mut self.scratch.effects);
    }

    /// Performs the pending effects, then passes on the writes and messages of this iteration.
    pub(crate) fn perform_and_flush(&mut self, clock: Clock) {
        self.perform_effects(clock);
        self.flush(clock);
    }

    fn perform_effects(&mut self, clock: Clock) {
        let mut effects = std::mem::take(&mut self.scratch.effects);
        for effect in effects.drain(..) {
            if let Some(event) = self.outputs.perform(effect, &self.replica, clock) {
                self.step(clock, event);
            }
        }
        // The next call performs the effects of such events.
        std::mem::swap(&mut self.scratch.effects, &mut effects);
        self.scratch.effects.append(&mut effects);
    }

    fn flush(&mut self, clock: Clock) {
        self.outputs.flush(self.replica.open().0);
        self.outputs.snapshots.resume();
        self.outputs.members.follow(clock.now);
    }

    /// Warns once if the election timeout is too short for the round trip to the other members.
    fn warn_of_short_timeout(&mut self) {
        if !self.state.warned_of_short_timeout
            && let Some(trip) = self.replica.log().too_far()
        {
            self.state.warned_of_short_timeout = true;
            tracing::warn!(
                round_trip_ms = trip.as_millis(),
                "the election timeout is too short for these links, so leaders step down before the first answer arrives: \
                 set `election_timeout` to at least twice the round trip on all members"
            );
        }
    }

    /// Tells the replica which records became durable without the journal thread. Returns `true` if there were any.
    ///
    /// These are the records that were synced inline or, without a journal, all of them.
    fn report_inline_durable(&mut self, clock: &mut Clock) -> bool {
        let Some(upto) = self.outputs.journal.take_inline_durable() else {
            return false;
        };
        if self.inputs.durable.is_some() {
            // The sync took time, and the replica measures its disk by the clock.
            *clock = self.clocks.read();
        }
        self.step(*clock, Event::Durable { upto });
        self.perform_and_flush(*clock);
        true
    }

    /// Returns the inputs that the member can accept at the moment.
    fn accepting(&self) -> Accepting {
        let behind = self.outputs.journal.is_behind();
        let backlog = self.replica.backlog_bytes() > self.limits.backlog_bytes_max;
        Accepting {
            bulk: !behind && !backlog && self.sharing.as_ref().is_none_or(|all| all.takes_entries),
            requests: !behind && (self.holds_until().is_none() || self.inputs.stop.is_raised()),
        }
    }

    /// Returns the latest time for the next iteration.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        let CoreState {
            stopping_until,
            snapshot_failed_at,
            ..
        } = self.state;
        let own = [stopping_until, snapshot_failed_at, self.holds_until()];
        let others = [self.replica.deadline(), self.outputs.members.deadline()];
        own.into_iter().chain(others).flatten().min()
    }

    fn stop_if_done(&mut self, clock: Clock) -> Result<(), StopReason> {
        if !self.inputs.stop.is_raised() {
            return Ok(());
        }
        let grace = self.limits.pace.stop_grace;
        let until = *self.state.stopping_until.get_or_insert_with(|| {
            // Requests in the queue were accepted; no more are.
            self.inputs.clients.close();
            tracing::info!("stopping");
            self.state.busy = true;
            // The next start continues here.
            self.replica.request_save();
            clock.now + grace
        });
        let idle = !self.state.busy && !self.replica.is_saving();
        let done = idle && self.outputs.waiting.open() == 0;
        if done || until <= clock.now {
            Err(StopReason::Asked)
        } else {
            Ok(())
        }
    }

    fn publish(&mut self, clock: Clock) {
        while let Some(difference) = self.replica.next_clock_difference() {
            clock::report(difference);
        }
        self.outputs.orders.on_snapshot(self.replica.snapshot());
        self.outputs.follow_version(&self.replica);
        self.outputs.follow_health(&self.replica, clock.now);
        let status =
            self.outputs
                .status(&self.replica, &self.inputs.peers, self.state.space.no_room);
        self.stages.note(&status);
        self.publisher.publish(status);
        self.publisher.publish_storage(Storage {
            space: self.replica.disk_space(clock.now),
            fetch: self.replica.snapshot_fetch(),
        });
    }

    /// Fails all requests that the replica has taken.
    pub(crate) fn fail_pending(&mut self) {
        self.scratch.effects.clear();
        self.replica.fail_pending(&mut self.scratch.effects);
        let clock = self.clocks.read();
        for effect in std::mem::take(&mut self.scratch.effects) {
            // Answering requests cannot fail.
            let refused = self.outputs.perform(effect, &self.replica, clock);
            debug_assert!(refused.is_none());
        }
    }
}

/// Returns the message of a panic.
fn message(panic: &(dyn Any + Send)) -> &str {
    let text = panic.downcast_ref::<&str>().copied();
    let text = text.or_else(|| panic.downcast_ref::<String>().map(String::as_str));
    text.unwrap_or("no message")
}
