//! One iteration of an engine, what follows from it, and its timer.

use std::time::Duration;

use quorate_core::{ActiveMode, Committed, Configuration, Epoch, Mark, ReplicationMode};
use quorate_engine::{End, Pressure, Update};
use quorate_replica::{AutoPromotionProgress, TransferProgress, TransferReason};

use super::engine::Input;
use super::host::CheckedRecord;
use super::io::{About, Answering, Memory, Output, TurnIo};
use super::phases::Phase;
use super::process::Exit;
use super::{At, Event, Family, LogEvent, Step, Stop, World};
use crate::checker::{Verdict, Violation};
use crate::trace::written;
use crate::{Moment, Remembered};

/// Largest number of consecutive ticks after which the deadline is still in the past.
const IDLE_TICKS_MAX: u32 = 1_000;

impl World<'_> {
    /// Passes an input to a log if it is open, and ends the log if that fails.
    pub(super) fn give(&mut self, at: At, input: Input) -> Verdict {
        if self[at].running.is_none() {
            return Ok(());
        }
        self.attempt(at, |this| this.input(at, input))
    }

    pub(super) fn input(&mut self, at: At, input: Input) -> Step {
        let engine = &mut self.running_mut(at).engine;
        let can_wait = matches!(input, Input::Durable(_)) && !engine.awaits_sync();
        engine.push(input);
        if can_wait {
            self.trace
                .mark("the end of a sync waited for the next turn");
            return Ok(());
        }
        self.turn(at)
    }

    /// Does one iteration of the engine, carries out its outputs, and checks its state.
    pub(super) fn turn(&mut self, at: At) -> Step {
        if self[at].copy.machine.hangs_for(self.now).is_some() {
            self.running_mut(at).idle_ticks = 0;
            self.running_mut(at).hung_at = self.now;
            return Ok(());
        }
        let differed = self.running(at).state.differs;
        let snapshot = self.running(at).state.snapshot;
        let mut outputs = std::mem::take(&mut self.outputs);
        let ended = self.run_engine(at, &mut outputs);
        let done = outputs
            .drain(..)
            .try_for_each(|output| self.on_output(at, output));
        self.outputs = outputs;
        done?;
        if self.process(at.host).has_work() {
            self.wake_journal(at.host);
        }
        let is_busy = match ended {
            Ok(is_busy) => is_busy,
            Err(end) => return self.on_engine_end(at, end),
        };
        if differed && !self.running(at).state.differs {
            self.trace.mark("a state that differed was rebuilt");
        }
        if self.running(at).state.snapshot != snapshot {
            self.record_folder(at);
        }
        self.check_replica(at)?;
        self.follow_replica(at);
        if at.log == 0 && self.managed.is_some() {
            self.follow_catalog(at.host)?;
        }
        if is_busy {
            self.turn_after(at, Duration::from_micros(100));
        }
        self.set_wake(at);
        Ok(())
    }

    /// Lets a log that ends in a running process tell its peers. Sometimes its task ends without that.
    pub(super) fn take_leave(&mut self, at: At) {
        if self[at].running.is_none() || !self.vouches(at.host) || self.rng.one_in(4) {
            return;
        }
        let mut outputs = Vec::new();
        self.running_mut(at).engine.push(Input::Leave);
        let _ = self.run_engine(at, &mut outputs);
        for output in outputs {
            if let Output::Send {
                to, bytes, about, ..
            } = output
            {
                self.trace.mark("a copy took its word back");
                let sent = self.send(at, to, false, bytes, about);
                sent.expect("the message claims nothing");
            }
        }
    }

    fn run_engine(&mut self, at: At, outputs: &mut Vec<Output>) -> Result<bool, End> {
        self.enter_program(at);
        let (budget, own) = (self.budget(), self.running(at));
        let host = &self.hosts[at.host];
        let (all, logs) = host.memory();
        let (queued, others) = (own.queued_bytes, all - own.held_bytes());
        let open: usize = host.open_logs().map(|one| one.state.open_commands).sum();
        let is_alone = open == own.state.open_commands;
        let replaced = self.hosts.iter().filter(|one| one.losses.changed.is_some());
        let met = self[at].facts.met_twice * u64::from(self.is_in_memory(at.log));
        let replaced = replaced.fold(met, |bits, one| bits | 1 << one.member);
        // In most runs, all records take the longer way, on which a crash can come between.
        let syncs_inline = self.plan.seed % 3 == 1;
        let (host, log) = (&mut self.hosts[at.host], &mut self.logs[at.log]);
        let slot = &mut host.slots[at.log];
        let running = slot.running.as_mut().expect("the log is open");
        let ended = running.engine.turn(&mut TurnIo {
            clock: host.clock.read(self.now),
            disk: &host.disk,
            process: host.process.as_mut().expect("the host runs"),
            stream: running
                .shared
                .as_ref()
                .and_then(|it| Some((&log.name, it.stream?))),
            sync_time: syncs_inline.then(|| self.plan.around.sync.1 + host.slow),
            memory: Memory {
                queued,
                others,
                logs,
                budget,
            },
            is_alone,
            // The check moves their clocks, so the other runs do without it.
            checks_concerns: self.plan.seed % 4 == 2,
            replaced,
            workload: &mut *log.crowd.workload,
            outputs,
            is_readable: self.trace.is_readable(),
            about: About::default(),
            answering: Answering::default(),
            has_applied: false,
            applies: slot.copy.machine.applies(self.now),
            command_time: self.command_time,
            needs_confirmation: &mut slot.build.needs_confirmation,
        });
        (slot.ran, running.state) = (self.now, running.engine.state());
        let has_commands = running.state.applied < running.state.committed()
            || running.state.backlog_bytes > 0 && running.state.sealing.generation.is_retired;
        slot.copy.machine.on_turn(self.now, has_commands);
        if !running.state.has_waiting_entries {
            running.queued_bytes = 0;
        }
        ended
    }

    fn on_engine_end(&mut self, at: At, end: End) -> Step {
        match end {
            End::Halted(halted) => Err(Exit::Halted(halted).into()),
            End::Disproved(by) if self.family == Family::Faults => Err(Exit::Disproved(by).into()),
            End::Disproved(by) => {
                self.decide(at, None, |admission, _| admission.on_disproved(by))?;
                Err(Exit::Disk(format!("disproved by {by}, without room to note it")).into())
            }
            End::Stopped => {
                if self.record_folder(at) {
                    self.trace.mark("a clean stop kept a machine on disk");
                }
                Err(Exit::Restart.into())
            }
            end => unreachable!("{end:?} is of a later engine"),
        }
    }

    fn on_output(&mut self, at: At, output: Output) -> Step {
        match output {
            Output::Commit {
                run,
                epoch,
                is_leader,
            } => self.on_commit(at, &run, epoch, is_leader)?,
            Output::Persist {
                record,
                bytes,
                rare,
            } => {
                rare.inspect(|mark| self.trace.mark(mark));
                self.on_persist(at, record, bytes)?;
            }
            Output::Applied(commands) => self.check_applied(at, commands)?,
            Output::Blocked(took) => self.on_slow_commands(at, took)?,
            Output::Entered(generation, first) => self.on_entered(at, generation, first)?,
            Output::Placed(place) => self[at].facts.records.on_placed(place),
            Output::Synced(upto) => self.on_synced_inline(at, upto)?,
            Output::Reclaim(below) => {
                // From now on, the records may be missing, because a crash can interrupt their
                // deletion.
                self[at].facts.records.reclaim(below);
                if let Some(history) = self.history_mut(at) {
                    history.checkers.on_reclaimed(at.host, below);
                }
            }
            Output::JournalFailed(exit) => return Err(Stop::Journal(exit)),
            Output::Send {
                to,
                is_bulk,
                bytes,
                about,
            } => self.send(at, to, is_bulk, bytes, about)?,
            Output::Reply {
                request,
                position,
                output,
                by,
            } => self.on_reply(at, request, position, output, by)?,
            Output::Read {
                request,
                stamp,
                output,
                by,
            } => self.on_read(at, request, &stamp, output, by)?,
            Output::Opened { request, session } => self.on_opened(at, request, session)?,
            Output::Failed { request, failure } => self.refuse(at, request, failure),
            Output::ForKeeper(ticket, answer) => {
                self.on_keeper_answer(at.host, ticket, answer);
            }
            Output::Snapshot(task) => self.queue_snapshot_task(at, *task)?,
            Output::Update(update) => self.on_update(at, &update)?,
            Output::Panicked(what) => return Err(Violation::new("no assertion fails", what).into()),
            Output::SkippedWork(work) => {
                let invariant = "a turn leaves out no work (M9)";
                return Err(self.violation(at, invariant, &work).into());
            }
            Output::Shrinks => {
                self.trace.mark("a log shrank under pressure");
                self.running_mut(at).own_seal = None;
            }
        }
        Ok(())
    }

    fn on_entered(&mut self, at: At, generation: u32, first: Mark) -> Verdict {
        self.line(at, |_| format!("enters generation {generation}"));
        let running = self.running_mut(at);
        running.configured = None;
        running.last_committed = None;
        running.has_committed = false;
        self.history_mut(at).map_or(Ok(()), |history| {
            history.checkers.on_entered(at.host, generation, first)
        })
    }

    fn on_commit(&mut self, at: At, run: &Committed, epoch: Epoch, is_leader: bool) -> Verdict {
        let running = self.running_mut(at);
        running.has_committed = true;
        if let Some(configuration) = run.batch.configured() {
            running.last_committed = Some((run.first, configuration));
        }
        if self[at].facts.is_unchecked {
            return Ok(());
        }
        if self
            .history(at)
            .is_some_and(|history| history.checkers.is_void(at.host, run.first))
        {
            self.trace.mark("entries were committed behind a seal");
        } else {
            self.note_commit(at, run);
            self.running_mut(at).own_seal = run.batch.is_seal().then_some(run.first);
        }
        let Some(history) = self.history_mut(at) else {
            let what = format!("it commits {} outside of any history", run.first);
            return Err(self.violation(at, "no acknowledged write is contradicted (H4)", &what));
        };
        if is_leader && history.checkers.is_lossy() {
            // It may commit in memory, before it has said anything.
            history.checkers.on_leader(at.host, epoch)?;
        }
        if run.batch.configured().is_some() {
            history.configured = history.configured.max(run.first);
        }
        history.checkers.on_commit(at.host, epoch, run)
    }

    fn on_persist(&mut self, at: At, record: CheckedRecord, bytes: u64) -> Verdict {
        let (mark, print, said) = record;
        self.line(at, |this| {
            format!("persist {mark}: {}", written(&said, this.is_chained(at)))
        });
        let is_noop = |one: &Remembered| match one {
            Remembered::Accepted { runs, .. } => runs.iter().any(|run| run.batch.is_noop()),
            _ => false,
        };
        if matches!(self.phase, Phase::Settling { .. }) && said.iter().any(is_noop) {
            self.moved = self.now;
        }
        if self.family == Family::Hosts {
            self[at].facts.records.append(print, bytes);
        }
        if let Some(history) = self.history_mut(at) {
            return history.checkers.on_persist(at.host, mark, print, said);
        }
        self.running_mut(at)
            .unchecked
            .persisted
            .push((mark, print, said));
        Ok(())
    }

    fn on_synced_inline(&mut self, at: At, upto: Mark) -> Step {
        self.trace.mark("a write was synced inline");
        self[at].facts.inline_surplus += 1;
        self.on_synced(at, upto)?;
        self.follow_readmission(at)?;
        Ok(())
    }

    /// Notes that the records of a log are durable up to this one.
    pub(super) fn on_synced(&mut self, at: At, upto: Mark) -> Verdict {
        self.hash(at, upto.0);
        self.line(at, |_| format!("synced up to {upto}"));
        self[at].facts.records.durable = upto;
        self.running_mut(at).unchecked.synced = upto;
        let history = self.history_mut(at);
        history.map_or(Ok(()), |history| history.checkers.on_synced(at.host, upto))
    }

    fn on_update(&mut self, at: At, update: &Update) -> Verdict {
        match update {
            Update::Report(report) => return self.on_report(at, report),
            Update::Link(event) => {
                if (event.direction, event.to) == (ReplicationMode::Auto, ActiveMode::Mixed) {
                    self.trace
                        .mark("links: a leader let its followers relay bodies");
                }
                self.line(at, |_| format!("link {event}"));
            }
            Update::Configured(configuration) => {
                return self.on_configured(at, configuration);
            }
            Update::Promotion(member, progress) => {
                if let AutoPromotionProgress::Granted(_) = progress {
                    self.trace.mark("a learner was promoted by its wish");
                }
                self.line(at, |_| format!("wish of {member}: {progress:?}"));
            }
            Update::Transfer { to, why, progress } => {
                if *why != TransferReason::Priority {
                    let is_done = matches!(progress, TransferProgress::Done(_));
                    self.on_slow_leader(at, is_done);
                    if let Some(history) = self.history_mut(at).filter(|_| !is_done) {
                        history.leader_gives_way = true;
                    }
                }
                self.moved = self.now;
                if let TransferProgress::Done(_) = progress {
                    self.trace.mark("a leader gave way by itself");
                }
                self.line(at, |_| format!("gives way to {to}, {why}: {progress:?}"));
            }
            _ => {}
        }
        Ok(())
    }

    fn on_configured(&mut self, at: At, configuration: &Configuration) -> Verdict {
        (self.running_mut(at).configured, self.moved) = (None, self.now);
        self.line(at, |_| format!("members: {configuration}"));
        // In a sparse log, no record shows which configuration is in force. The checkers need it
        // now: after an inline sync, its only voter leads before this turn ends.
        let committed = self.running_mut(at).last_committed.take();
        let is_sparse = !self.is_chained(at);
        let committed = committed.filter(|(_, last)| is_sparse && last == configuration);
        let Some(((position, _), history)) = committed.zip(self.history_mut(at)) else {
            return Ok(());
        };
        let checkers = &mut history.checkers;
        checkers.on_configured(at.host, position, configuration)
    }

    /// Returns the demands of its host on a log. There are none if it has a budget of its own.
    pub(super) fn pressure(&self, at: At) -> Pressure {
        let running = self.running(at);
        let memory = self.hosts[at.host].memory();
        let shares = running.shared.is_some();
        let pressure = shares.then(|| Pressure::of(running.held_bytes(), memory, self.budget()));
        pressure.unwrap_or_default()
    }

    /// Schedules a turn without an input, unless there is one.
    pub(super) fn turn_after(&mut self, at: At, wait: Duration) {
        if !std::mem::replace(&mut self.running_mut(at).has_turn, true) {
            self.schedule(at, wait, LogEvent::Turn);
        }
    }

    /// Sends the greetings that are due, and sets the timer.
    pub(super) fn set_wake(&mut self, at: At) {
        self.greet(at);
        self.set_timer(at);
    }

    /// Schedules the next wake-up. An earlier one that is scheduled stays, and looks at the deadline
    /// again.
    pub(super) fn set_timer(&mut self, at: At) {
        let grain = self.plan.around.timer_grain.as_nanos() as u64;
        let host = &mut self.hosts[at.host];
        let slot = &mut host.slots[at.log];
        let running = slot.running.as_mut().expect("the log is open");
        let greeting = running.shared.as_ref().and_then(|it| it.peers.deadline());
        let Some(deadline) = running.engine.wake_at().into_iter().chain(greeting).min() else {
            return;
        };
        let due = host.clock.moment_of(deadline).0.max(self.now.0 + 1_000);
        let due = Moment(due.next_multiple_of(grain.max(1)));
        if running.wake.is_none_or(|wake| wake > due) {
            running.wake = Some(due);
            self.agenda
                .put(due, Event::Log(at, slot.run, LogEvent::Wake));
        }
    }

    pub(super) fn on_wake(&mut self, at: At) -> Step {
        let (now, local) = (self.now, self.hosts[at.host].clock.monotonic(self.now));
        let running = self.running_mut(at);
        if running.wake.take_if(|wake| *wake <= now).is_none() {
            return Ok(());
        }
        if running.engine.wake_at().is_none_or(|due| due > local) {
            self.set_wake(at);
            return Ok(());
        }
        self.hash(at, 0);
        self.turn(at)?;
        // A tick has to move the deadline into the future. Otherwise a driver would spin.
        let running = self.running_mut(at);
        let deadline = running.state.deadline;
        let has_passed = deadline.is_some_and(|deadline| deadline <= local);
        running.idle_ticks = if has_passed {
            running.idle_ticks + 1
        } else {
            0
        };
        let holds = running.idle_ticks <= IDLE_TICKS_MAX;
        let what = || format!("deadline {deadline:?} at {local}");
        Ok(self.ensure(holds, at, "a tick serves its deadline", what)?)
    }
}
