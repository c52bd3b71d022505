//! Start and end of a process and of its logs, with the code that the node runs.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{
    ByteBudget, ClusterId, Durability, Halted, Life, Mark, NodeId, Position, Retention,
};
use quorate_engine::{
    EngineConfig, Environment, Failure, LoadedState, LogDirectory, LogPeers, Outcome,
    RecoveryError, Repairs, Settings, Shares, SnapshotIo, SnapshotWorker, Store, View,
};
use quorate_journal::{JournalConfig, JournalError, Keep, SnapshotError};
use quorate_replica::{HealthConfig, ReplicaConfig};

use super::directory::Task;
use super::engine::{AnyEngine, Recovered, Start};
use super::host::{CheckedRecord, Running, Shared, Unchecked};
use super::journal::{AnyJournal, JournalStep};
use super::snapshots::Loader;
use super::{At, Event, Family, LogEvent, Step, Stop, World, id};
use crate::checker::{Verdict, Violation, fingerprint};
use crate::disk::SimDisk;
use crate::machine::AnyMachine;
use crate::plan::PLACES_MAX;
use crate::{Cluster, Loss, Member, Moment, Plan, Survival};

/// Segment size. It is small, so that a run uses several segments.
pub(super) const SEGMENT_BYTES: u64 = 64 << 10;

/// Reason for the end of a log.
#[derive(Clone, Debug)]
pub(super) enum Exit {
    /// The disk failed. It may work again after a restart.
    Disk(String),
    /// The content of the disk is corrupt, missing or outdated. The member does not start again,
    /// unless a repair keeps this part.
    Refused(String, Option<Keep>),
    /// The program cannot read a whole snapshot.
    Unreadable(String),
    /// The member has learned its founders or a higher start number, or was asked to stop.
    Restart,
    /// The state machine cannot go on.
    Halted(Halted),
    /// This leader knows of entries that the disk has lost.
    Disproved(NodeId),
}

impl From<JournalError> for Exit {
    fn from(error: JournalError) -> Self {
        match error {
            JournalError::Io { .. } | JournalError::NoRoom { .. } => Self::Disk(error.to_string()),
            _ => Self::Refused(error.to_string(), Failure::Journal(&error).keep()),
        }
    }
}

impl From<RecoveryError> for Exit {
    fn from(error: RecoveryError) -> Self {
        match error {
            RecoveryError::Journal(error) => error.into(),
            RecoveryError::Snapshots(SnapshotError::Io { .. } | SnapshotError::Full { .. }) => {
                Self::Disk(error.to_string())
            }
            RecoveryError::MalformedSnapshot(..) => Self::Unreadable(error.to_string()),
            error => Self::Refused(error.to_string(), error.keep()),
        }
    }
}

fn replica_config(id: NodeId, plan: &Plan) -> ReplicaConfig {
    let (around, timeout) = (&plan.around, plan.limits.election_timeout);
    ReplicaConfig {
        request_timeout: around.request_timeout,
        retry_interval: around.retry_interval,
        pending_max: around.pending_max,
        budget: ByteBudget {
            commands: around.pending_bytes,
            backlog: 2 * around.backlog_bytes,
            log: plan.limits.log_bytes,
            uncommitted: plan.limits.uncommitted_bytes,
            ..ByteBudget::DEFAULT
        },
        batch_bytes_max: around.batch_bytes,
        snapshot_every_bytes: around.snapshot_every,
        chunk_bytes: around.chunk_bytes,
        // Seconds instead of minutes, because runs are short.
        health: HealthConfig {
            every: timeout / 2,
            sustained: timeout * 3,
            hold_off: timeout * 5,
            hold_off_max: timeout * 100,
            ..HealthConfig::DEFAULT
        },
        ..ReplicaConfig::new(id, Life::ZERO)
    }
}

impl<'a> World<'a> {
    pub(super) fn settings(&self, host: usize) -> Settings {
        let journal = JournalConfig {
            segment_bytes: SEGMENT_BYTES,
            record_bytes_max: SEGMENT_BYTES / 2,
            reserve_bytes: SEGMENT_BYTES / 8,
            ..JournalConfig::default()
        };
        let mut settings = Settings::new(ClusterId(0x51), id(self.hosts[host].member), journal);
        settings.chunk_bytes = self.plan.around.chunk_bytes;
        settings.repairs = self.allows_repairs() && !self.hosts[host].losses.lacks_repair;
        settings
    }

    pub(super) fn environment(&mut self, host: usize) -> Environment {
        let one = &self.hosts[host];
        let mut micros = one.clock.wall(self.now).as_millis() * 1_000 + self.now.0 / 1_000 % 1_000;
        if self.family == Family::Faults && !one.losses.is_born {
            // A member that keeps no files derives its start number from the clock alone. If that
            // went back, it would be refused until the clock caught up (docs/lost-data.md).
            micros = micros.max(one.slots[0].facts.life.get() + 1);
        }
        Environment::new(micros, Some(1), self.rng.next())
    }

    pub(super) fn on_start(&mut self, host: usize) -> Verdict {
        let (one, at) = (&self.hosts[host], At::only(host));
        let is_refused = one.losses.is_refused;
        if one.process.is_some()
            || !one.is_mounted
            || one.down_until > self.now
            || self.is_off(host)
        {
            return Ok(());
        }
        self.check_foreign_start(host)?;
        let done = if self.family == Family::Hosts {
            self.start_host(host)
        } else if matches!(self[at].task, Task::Nothing) || is_refused {
            Ok(())
        } else {
            self.attempt(at, |this| this.start_member(at))
        };
        self.mark_if_dead(host, "power was lost in a recovery");
        done
    }

    /// Opens the shared journal. The logs follow one by one.
    fn start_host(&mut self, host: usize) -> Verdict {
        self.aim(host, 60);
        let (disk, environment) = (self.hosts[host].disk.clone(), self.environment(host));
        let mut settings = self.settings(host);
        settings.repairs = !self.hosts[host].is_journal_damaged || !self.rng.one_in(3);
        self.note_start(host, settings.repairs);
        let opened = LogDirectory::open(disk.clone(), &settings, environment);
        self.line(At::only(host), |_| {
            format!("host starts: {:?}", opened.as_ref().map(drop))
        });
        let opened = match opened {
            _ if disk.is_dead() => return Ok(()),
            Ok(opened) => opened,
            Err(JournalError::Io { .. } | JournalError::NoRoom { .. }) => {
                self.crash(host, None);
                return Ok(());
            }
            // The operator starts it again with `--repair`.
            Err(_) if !settings.repairs => {
                self.trace
                    .mark("a damaged host was refused without a repair");
                self.within(10, Event::Start(host));
                return Ok(());
            }
            Err(error) => {
                self.check_refused_host(host, &error)?;
                let member = self.hosts[host].member;
                self.lose(member);
                self.mount(self.places[member]);
                return Ok(());
            }
        };
        self.note_journal(host, opened.journal.incarnation());
        self.begin_process(host, AnyJournal::Shared(opened.journal, opened.directory));
        for at in self.logs_of(host) {
            self.check_presence(at)?;
            self.within(20, Event::Tend(at));
        }
        self.journal_step(host, 100, JournalStep::Tend);
        if self.vouches(host) {
            self.within(50, Event::HostTick(host, self.hosts[host].run));
        }
        if self.managed.is_some() {
            self.start_keeper(host);
        }
        Ok(())
    }

    /// Starts a process with one log and its own journal.
    fn start_member(&mut self, at: At) -> Step {
        let host = &self.hosts[at.host];
        let is_wiped = host.losses.is_born && host.disk.used() == 0;
        let is_misled = host.losses.has_founders
            && !host.losses.is_spoilt
            && self.now < self.plan.heals
            && self.rng.one_in(8);
        let own = self[at].cluster.as_ref();
        let mut cluster = own.unwrap_or(&self.logs[at.log].cluster).clone();
        if is_misled {
            self.name_other_founders(self.id_of(at), &mut cluster);
        }
        let opened = self.open_member(at, cluster);
        self.survive(at.host)?;
        match opened {
            Ok(()) if is_wiped => {
                let invariant = "a wiped disk is not the old one (C7, B21)";
                Err(self
                    .violation(at, invariant, "it starts with an empty disk")
                    .into())
            }
            Ok(()) => self.begin_log(at),
            Err(Stop::Exit(Exit::Refused(why, _))) if is_misled => {
                self.trace.mark("another list of founders was refused");
                self.line(at, |_| why);
                self.after(Duration::from_millis(100), Event::Start(at.host));
                Ok(())
            }
            Err(stop) => {
                if is_wiped {
                    self.trace.mark("a wiped disk was refused");
                }
                Err(stop)
            }
        }
    }

    fn open_member(&mut self, at: At, cluster: Cluster) -> Step {
        let (mut settings, environment) = (self.settings(at.host), self.environment(at.host));
        // The server's `--require-data`.
        settings.may_create = !self.hosts[at.host].losses.is_born;
        // Hosts let their logs rest after two seconds. Here it has to happen between the requests
        // of the clients.
        settings.rests_after = (self.plan.seed % 8 == 5).then_some(Duration::from_millis(100));
        let store = Store::open(self.hosts[at.host].disk.clone(), &settings, environment)?;
        self.hosts[at.host].losses.is_born = self.family == Family::Faults;
        let recovery = store.recovery().expect("the member has a journal");
        if !recovery.cut.is_empty() {
            self.trace.mark("a torn tail was cut");
        }
        let records = recovery.records().collect::<Result<_, _>>()?;
        self.recover(at, store, records, cluster)
    }

    /// Names founders that an operator may name by mistake: only this member, one too few or one
    /// too many.
    fn name_other_founders(&mut self, id: NodeId, cluster: &mut Cluster) {
        let members = &mut cluster.members;
        // Other settings depend on this number, such as the level of primary-backup, and must stay.
        let gone = members.len().saturating_sub(cluster.left);
        match self.rng.below(3) {
            0 => *members = vec![id],
            1 if members.len() > 2 => {
                let others = members.iter().position(|member| *member != id);
                members.remove(others.expect("there are three"));
            }
            _ => members.push(NodeId(99)),
        }
        cluster
            .learners
            .retain(|learner| !members.contains(learner));
        cluster.left = members.len().saturating_sub(gone);
    }

    /// Recovers a log from its open directory, which has these `records`.
    pub(super) fn recover(
        &mut self,
        at: At,
        store: Store<SimDisk>,
        records: Vec<(Mark, Bytes)>,
        cluster: Cluster,
    ) -> Step {
        if !self.is_in_memory(at.log) {
            self.check_opening(at, &store)?;
        }
        let (life, stream) = (store.life(), store.stream());
        let start = self.prepare(at, store, cluster)?;
        let mut found = self.logs[at.log].kind.recover(start)?;
        let records = Self::decode(&*found.engine, records)?;
        self.survive(at.host)?;
        if let Some(mut journal) = found.journal.take() {
            // As in the node.
            journal.allow_large_records();
            self.begin_process(at.host, AnyJournal::Own(journal));
        }
        if found.has_founders && self.family == Family::Faults {
            self.hosts[at.host].losses.has_founders = true;
        }
        let shared = (self.family == Family::Hosts).then(|| {
            let credentials = found.admission.credentials(None).to_bytes().into();
            Shared {
                stream,
                has_former_records: stream.is_some(),
                peers: LogPeers::new(self.logs[at.log].name.clone(), life, credentials),
                greeted: BTreeMap::new(),
                accepted: BTreeMap::new(),
            }
        });
        self.runs += 1;
        self[at].run = self.runs;
        self[at].running = Some(self.new_running(found, life, shared, records));
        Ok(())
    }

    fn decode(
        engine: &dyn AnyEngine,
        records: Vec<(Mark, Bytes)>,
    ) -> Result<Vec<CheckedRecord>, Exit> {
        let decoded = records.into_iter().map(|(mark, payload)| {
            let print = fingerprint(mark.0, &payload);
            let said = engine.remembered(payload);
            Ok((
                mark,
                print,
                said.map_err(|error| Exit::Refused(error.to_string(), None))?,
            ))
        });
        decoded.collect()
    }

    /// Loads the state of a log from its snapshot, or takes it from the folder of a machine on disk.
    fn load_state(
        &mut self,
        at: At,
        store: &Store<SimDisk>,
        empty: AnyMachine,
    ) -> Result<LoadedState<SimDisk, AnyMachine>, Exit> {
        self[at].disk = store.incarnation();
        let kept = self.folders.as_mut().and_then(|folders| folders.open(at));
        let has_folder = kept.is_some();
        let has_read = Cell::new(false);
        let limits = self.plan.session_limits();
        let state = store.load_kept_state(empty, kept, &|files, one, _| {
            has_read.set(true);
            Loader(limits).load(files, one)
        })?;
        if has_folder && has_read.get() {
            self.trace.mark("a folder that did not fit was restored");
        } else if has_folder && state.restored.snapshot().is_some() {
            self.trace.mark("a machine on disk started from its folder");
        }
        Ok(state)
    }

    /// Records the folder that a machine on disk would leave now. Returns `true` if there is one.
    pub(super) fn record_folder(&mut self, at: At) -> bool {
        let slot = &self.hosts[at.host].slots[at.log];
        let both = self.folders.as_mut().zip(slot.running.as_ref());
        both.is_some_and(|(folders, running)| folders.record(at, running, slot.disk))
    }

    /// Loads the state of a log, and collects its settings.
    fn prepare(&mut self, at: At, store: Store<SimDisk>, cluster: Cluster) -> Result<Start, Exit> {
        self.enter_program(at);
        let (id, limits) = (self.id_of(at), self.plan.session_limits());
        let large = self.large_state;
        let empty = self.logs[at.log].crowd.workload.machine();
        let empty = empty.padded(large.map_or(0, |large| large.bytes));
        let mut state = self.load_state(at, &store, empty)?;
        state.restored = state.restored.keeping(limits);
        let mut replica = replica_config(id, self.plan);
        replica.snapshot_bytes_per_second =
            large.map_or(0, |large| large.snapshot_bytes_per_second);
        let mut engine = EngineConfig::new(replica.budget);
        engine.limits.apply_bytes_per_turn = self.plan.around.apply_bytes;
        engine.limits.snapshot_retry = Duration::from_millis(300);
        if self.family == Family::Hosts {
            engine.shares = Shares::MemoryAndConnections;
            engine.has_host = self.vouches(at.host);
            // As in the runtime, the catalog does not.
            engine.saves_turns = engine.has_host && (at.log > 0 || self.managed.is_none());
            engine.leads_first = engine.has_host && self[at].copy.first_leader() == Some(id);
        }
        if self.is_in_memory(at.log) {
            engine.durability = Durability::Memory;
        } else if self.plan.seed % 8 == 3 {
            // The journal syncs all the same, so the checks need not allow for a loss.
            engine.durability = Durability::Buffered;
        }
        // Such a disk stands for a durability that the simulated journal does not have, or was put
        // back without a repair.
        let losses = &self.hosts[at.host].losses;
        let retention = losses.loss.map(|loss| match loss {
            _ if losses.is_repaired => Retention::Repaired,
            Loss::Everything if store.recovery().is_some_and(|it| it.is_new) => Retention::Nothing,
            _ => Retention::Partial,
        });
        let seed = if self.plan.around.in_step {
            self.plan.seed
        } else {
            self.rng.next()
        };
        let operator = self.history(at).and_then(|it| it.operator.as_ref());
        Ok(Start {
            latest_generation: self[at].copy.latest_generation(),
            member: Member {
                id,
                life: store.life(),
                seed,
                cluster,
            },
            store,
            state,
            is_weak: operator.is_some_and(|operator| operator.has_weakened),
            replica,
            engine,
            retention,
            entries_percent: self.entries_percent(at),
            needs_confirmation: self[at].build.needs_confirmation,
            now: self.hosts[at.host].clock.monotonic(self.now),
        })
    }

    fn new_running(
        &mut self,
        found: Recovered<'a>,
        life: Life,
        shared: Option<Shared>,
        recovered: Vec<CheckedRecord>,
    ) -> Running<'a> {
        let newest = found.snapshots.newest();
        if let Some(newest) = &newest {
            self.trace.mark("a member started from a snapshot");
            if found.snapshots.parts(newest).len() > 1 {
                self.trace
                    .mark("a member started from a snapshot and the entries behind it");
            }
        }
        Running {
            state: found.engine.state(),
            engine: found.engine,
            admission: found.admission,
            view: View::default(),
            snapshots: SnapshotWorker::new(found.snapshots),
            snapshots_until: Moment::START,
            life,
            serial: 0,
            shared,
            queued_bytes: 0,
            wake: None,
            tick: None,
            heard: [Moment::START; PLACES_MAX],
            hung_at: Moment::START,
            has_turn: false,
            idle_ticks: 0,
            unchecked: Unchecked {
                snapshot: newest.map_or(Position::ZERO, |newest| newest.position),
                recovered,
                ..Unchecked::default()
            },
            configured: None,
            last_committed: None,
            // It is not excluded before others tell it that its disk is new. That does not mean it
            // was readmitted.
            was_excluded: false,
            has_asked: false,
            has_committed: false,
            own_seal: None,
            ordered: Position::ZERO,
            feed: Position(1),
        }
    }

    /// Lets a log that has recovered take its first turn.
    pub(super) fn begin_log(&mut self, at: At) -> Step {
        let host = &mut self.hosts[at.host];
        if host.losses.image.is_some() {
            // A start syncs everything it relies on, including its start number, so a later loss
            // goes back no further.
            host.losses.image = Some(host.disk.image());
        }
        let running = self.running(at);
        let (life, count) = (running.life, running.unchecked.recovered.len());
        self.hash(at, count as u64);
        self.line(at, |_| format!("started as {life} with {count} records"));
        self.check_recovered(at)?;
        if self.family != Family::Faults {
            self.decide(at, None, |_, _| Ok(Outcome::default()))?;
        }
        if self.family == Family::Histories {
            self.schedule(at, Duration::ZERO, LogEvent::Dial { repeats: true });
        }
        self.turn(at)
    }

    /// Ends a run of a log. Its queued records are still written, if the process goes on.
    pub(super) fn close(&mut self, at: At) {
        self.take_leave(at);
        self.end_run(at);
    }

    fn end_run(&mut self, at: At) {
        self.record_folder(at);
        self.on_closing(at);
        let slot = &mut self[at];
        (slot.running, slot.run, slot.closing) = (None, 0, None);
    }

    /// Ends the process of a host, if it has one.
    pub(super) fn kill(&mut self, host: usize) {
        self.disconnect(host, None);
        self.logs_of(host).for_each(|at| self.end_run(at));
        self.end_keeper(host);
        let one = &mut self.hosts[host];
        (one.run, one.paused_until) = (0, Moment::START);
        let Some(process) = one.process.take() else {
            return;
        };
        self.line(At::only(host), |_| "the process ends".to_owned());
        if process
            .directory()
            .is_some_and(|it| it.journal().is_copying())
        {
            self.trace.mark("the host ended while it copied records");
        }
    }

    pub(super) fn lose_power(&mut self, host: usize, survival: Survival) {
        self.kill(host);
        let (boot, one) = (self.rng.below(1 << 50), &mut self.hosts[host]);
        one.survival = survival;
        one.disk.power_loss(survival);
        one.clock.reboot(self.now, boot);
    }

    /// Ends the process, with a loss of power if `survival` is given. A supervisor starts it again.
    pub(super) fn crash(&mut self, host: usize, survival: Option<Survival>) {
        match survival {
            Some(survival) => self.lose_power(host, survival),
            None => self.kill(host),
        }
        let (least, most) = match self.family {
            Family::Hosts => (0, self.pick(&[10, 300, 3_000])),
            Family::Faults | Family::Histories => (50, 1_550),
        };
        let wait = self
            .rng
            .duration(Duration::from_millis(least), Duration::from_millis(most));
        self.after(wait, Event::Start(host));
    }

    /// Handles a disk call during which the process or the host has ended.
    pub(super) fn on_dead_disk(&mut self, host: usize) {
        if self.hosts[host].disk.outlive() {
            self.trace.mark("a process died in a call");
            self.crash(host, None);
        } else {
            self.trace.mark("power was lost in a call");
            self.crash(host, Some(self.hosts[host].survival));
        }
    }

    pub(super) fn on_stop(&mut self, at: At, stop: Stop) -> Verdict {
        let exit = match stop {
            Stop::Violation(violation) => return Err(self.locate(at, violation)),
            // No process is left to see the error.
            _ if self.hosts[at.host].disk.is_dead() => return Ok(()),
            Stop::Journal(exit) if self.family == Family::Hosts => {
                self.line(at, |_| format!("the shared journal fails: {exit:?}"));
                self.trace.mark("the shared journal failed");
                self.crash(at.host, None);
                return Ok(());
            }
            Stop::Exit(exit) | Stop::Journal(exit) => exit,
        };
        self.line(at, |_| format!("exit: {exit:?}"));
        match (exit, self.family) {
            (Exit::Halted(halted), _) => return self.on_halted(at, &halted),
            (Exit::Disproved(by), _) => return self.on_disproved(at, by),
            (Exit::Unreadable(_), _) if self.replace_old_program(at, None) => {}
            (Exit::Unreadable(why), _) => return self.on_stop(at, Exit::Refused(why, None).into()),
            (Exit::Refused(why, keep), Family::Faults) => {
                return self.on_refused_disk(at, &why, keep);
            }
            (Exit::Refused(why, keep), Family::Histories) => {
                return self.on_refused_member(at, &why, keep);
            }
            (Exit::Refused(why, keep), Family::Hosts) => {
                return self.on_refused_log(at, &why, keep);
            }
            (Exit::Disk(why), _) if self.managed.is_some() => self.fail_copy(at, why),
            (Exit::Disk(_) | Exit::Restart, Family::Hosts) => self.close_for(at, 1_000),
            (Exit::Restart, _) => {
                self.trace
                    .mark("a member restarted with a higher start number");
                self.kill(at.host);
                self.after(Duration::from_millis(10), Event::Start(at.host));
            }
            (Exit::Disk(_), _) => {
                self.trace.mark("a member stopped because its disk failed");
                self.crash(at.host, None);
            }
        }
        Ok(())
    }

    /// Adds the log and the directory to a violation that names only members.
    pub(super) fn locate(&self, at: At, violation: Violation) -> Violation {
        let label = self.label(at);
        let is_named = violation.what.starts_with(&label);
        let what = if is_named {
            violation.what
        } else {
            label + &violation.what
        };
        Violation::new(violation.invariant, what)
    }

    /// Lets the server repair a member whose directory is refused, or a supervisor start it again.
    fn on_refused_member(&mut self, at: At, why: &str, keep: Option<Keep>) -> Verdict {
        self.check_refusal(at, why)?;
        self.kill(at.host);
        let (allowed, host) = (self.allows_repairs(), &mut self.hosts[at.host]);
        if std::mem::take(&mut host.losses.lacks_repair) {
            self.trace
                .mark("an empty directory ran for a while, and was then refused");
        }
        let now = host.clock.monotonic(self.now);
        let Some(keep) = keep.filter(|keep| host.repairs.permit(now, *keep).is_ok()) else {
            host.repairs = Repairs::new(allowed);
            self.crash(at.host, None);
            return Ok(());
        };
        let moved = self.repair(at, keep);
        self.after(Duration::from_millis(10), Event::Start(at.host));
        moved.map_or(Ok(()), |moved| self.check_repair(at, moved))
    }

    /// Repairs the directory of a stopped member. Returns the number of files that were set aside.
    pub(super) fn repair(&mut self, at: At, keep: Keep) -> Result<usize, Exit> {
        let (settings, environment) = (self.settings(at.host), self.environment(at.host));
        self[at].facts.may_be_new = true;
        let disk = &self.hosts[at.host].disk;
        Ok(quorate_engine::repair(disk, &settings, environment, keep)?)
    }
}
