//! Tasks of a keeper for the copies of its host.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{Durability, Position, ReplicationMode, SessionCall, SessionId};
use quorate_engine::{CopyStatus, LogDirectory, Request, Settings, Store, WriteKind};
use quorate_placement::{CopyId, CopyState, LogState, Opening, Task};

use super::driver::{Awaited, KeeperEvent};
use super::machines::Machine;
use super::switches::Switches;
use crate::checker::Verdict;
use crate::disk::SimDisk;
use crate::world::checks::Facts;
use crate::world::directory::Task as Work;
use crate::world::engine::Input;
use crate::world::journal::Process;
use crate::world::{At, Step, World};
use crate::{Cluster, Moment};

/// Place of a log on the host of a cluster.
#[derive(Default)]
pub(in crate::world) struct Copy {
    /// Settings of its last opening.
    opening: Option<Opening>,
    /// `true` while the keeper waits for its opening or removal.
    is_awaited: bool,
    /// Mode that the keeper has set in this run.
    pub(super) mode: Option<ReplicationMode>,
    /// Time since which it runs and counts, and the last time at which it did.
    pub(super) live_since: Option<Moment>,
    pub(super) live_at: Option<Moment>,
    pub(in crate::world) machine: Machine,
    /// Time until which its snapshots fail.
    pub(super) unsavable_until: Moment,
    /// Time at which it has last stored a snapshot of its own.
    pub(in crate::world) saved_at: Option<Moment>,
}

impl Copy {
    /// Returns the founder that campaigns at once.
    pub(in crate::world) fn first_leader(&self) -> Option<quorate_core::NodeId> {
        self.opening.as_ref()?.voters.first().copied()
    }

    /// Returns the latest generation of its log at its last opening.
    pub(in crate::world) fn latest_generation(&self) -> u32 {
        self.opening
            .as_ref()
            .map_or(0, |opening| opening.generation)
    }
}

impl World<'_> {
    fn shown(&mut self, at: At) -> &mut CopyState {
        let copy = self.cluster().logs[at.log].copy;
        self.driver(at.host).local.copies.entry(copy).or_default()
    }

    fn forget_copy(&mut self, at: At) {
        let copy = self.cluster().logs[at.log].copy;
        self.driver(at.host).local.copies.remove(&copy);
    }

    /// Shows the keeper the files of a copy, if there are any. Returns `false` if the disk fails.
    pub(super) fn find_files(&mut self, at: At) -> bool {
        let found = self.directory(at.host).has(&self.logs[at.log].name);
        if matches!(found, Ok(true)) {
            self.shown(at).is_stored = true;
        }
        found.is_ok()
    }

    /// Shows the keeper the state of a copy, if that runs.
    pub(super) fn show_copy(&mut self, at: At) {
        let copy = self.cluster().logs[at.log].copy;
        let is_in_memory = self.is_in_memory(at.log);
        let version = self.cluster().versions.of_log(at.log);
        let (now, host) = (self.now, &mut self.hosts[at.host]);
        let (slot, driver) = (&mut host.slots[at.log], host.driver.as_mut());
        let Some((running, driver)) = slot.running.as_ref().zip(driver) else {
            return;
        };
        let shown = driver.local.copies.entry(copy).or_default();
        let present = running.engine.configuration();
        let known = shown.log.take().map(|it| it.configuration);
        let members = known.filter(|it| **it == *present);
        let members = members.unwrap_or_else(|| Arc::new(present.clone()));
        let mut record = CopyStatus::new(running.state.status);
        running.engine.describe(&mut record);
        record.history = Some(running.admission.status());
        record.applying_for = slot.copy.machine.hangs_for(now).unwrap_or_default();
        record.version = version;
        let mut state = LogState::of(record, members);
        state.is_full = host.process.as_ref().is_some_and(Process::is_full);
        if driver.keeper.watches(copy) {
            state.peers = running.engine.peers(host.clock.monotonic(now));
        }
        state.mode = slot.copy.mode;
        let has_data = !is_in_memory || state.status.configured > Position::ZERO;
        let is_live = state.history.is_some() && has_data && !state.is_returning;
        let is_new = is_live && slot.copy.live_since.is_none();
        slot.copy.live_since = slot.copy.live_since.or(Some(now)).filter(|_| is_live);
        slot.copy.live_at = is_live.then_some(now).or(slot.copy.live_at);
        shown.log = Some(state);
        if is_new {
            // The planner may hear of it before the next regular look.
            self.note_quorums();
        }
    }

    /// Checks a task against what its keeper knows now, and passes it on.
    pub(super) fn take_task(&mut self, host: usize, copy: CopyId, task: Task) -> Verdict {
        let catalog = Arc::clone(self.driver(host).keeper.catalog());
        let at = self.at_of(host, copy).unwrap_or_else(|| {
            let entry = catalog.log_of(copy).expect("a new copy is in the catalog");
            let log = self.add_log(copy, entry);
            At { host, log }
        });
        self.line(at, |_| format!("task: {task:?}"));
        self.hash(at, self.events);
        self.check_task(at, &task)?;
        self.spawn(host, KeeperEvent::Task(at, Box::new(task)))
    }

    pub(super) fn begin_task(&mut self, at: At, task: Task) -> Verdict {
        let host = at.host;
        let copy = self.cluster().logs[at.log].copy;
        let awaited = Awaited::Task(copy);
        match task {
            Task::Open(opening) => {
                self.logs[at.log].crowd.reach |= 1 << self.hosts[host].member;
                self[at].copy.opening = Some(opening);
                self.work_on(at, Work::Run);
            }
            Task::Remove | Task::SetAside => {
                // The log may have come to need the copy since the keeper has decided.
                self.check_deletion(at)?;
                self[at].facts.is_intact = false;
                self.shown(at).is_open = false;
                self.work_on(at, Work::Remove(Box::default()));
            }
            Task::Close => {
                (self[at].task, self[at].copy.is_awaited) = (Work::Nothing, true);
                self.close(at);
                self.end_work(at, None);
            }
            Task::Found => {
                self.end_task(host, copy);
                if self[at].running.is_some() {
                    return self.order_founding(at);
                }
            }
            Task::Reconfigure(change) => {
                return self.ask(at, awaited, |it| Request::Reconfigure(it, change));
            }
            Task::Transfer(to) => {
                return self.ask(at, awaited, |it| Request::Transfer(it, Some(to)));
            }
            Task::Promote => {
                let (round, force) = (None, false);
                let promote = |ticket| Request::Promote {
                    ticket,
                    round,
                    force,
                };
                return self.ask(at, awaited, promote);
            }
            Task::SetMode(mode) => return self.set_mode(at, copy, mode),
            Task::Seal(_) | Task::Succeed(_) => return Switches::perform(self, at, copy, task),
            Task::ExpectSeal(is_expected) => {
                return self.tell(at, copy, Request::ExpectSeal(is_expected));
            }
            Task::ExpectVoters(voters) => {
                return self.tell(at, copy, Request::ExpectVoters(voters));
            }
            Task::Touch | Task::Switch(_) => return self.touch(at, awaited),
            task => unreachable!("no keeper asks for {task:?}"),
        }
        Ok(())
    }

    fn set_mode(&mut self, at: At, copy: CopyId, mode: ReplicationMode) -> Verdict {
        self.trace.mark("a running log changed its mode");
        self[at].copy.mode = Some(mode);
        self.tell(at, copy, Request::SetReplicationMode(None, mode))
    }

    /// Ends a task by a request that has no answer.
    pub(super) fn tell(&mut self, at: At, copy: CopyId, request: Request) -> Verdict {
        self.end_task(at.host, copy);
        self.give(at, Input::Request(request))
    }

    fn end_task(&mut self, host: usize, copy: CopyId) {
        let done = KeeperEvent::Answer(Awaited::Task(copy), Ok(None));
        if self.delay(host, done).is_some() {
            self.driver(host).keeper.on_done(copy);
        }
    }

    /// Commits an entry without effect.
    pub(super) fn touch(&mut self, at: At, awaited: Awaited) -> Verdict {
        let close = WriteKind::Session(SessionCall::Close {
            session: SessionId::ZERO,
        });
        self.ask(at, awaited, |it| Request::Write(it, close, Bytes::new()))
    }

    fn work_on(&mut self, at: At, work: Work) {
        (self[at].task, self[at].copy.is_awaited) = (work, true);
        self.close_for(at, 10);
    }

    /// Opens or reopens a copy, as its keeper has asked.
    pub(in crate::world) fn open_copy(
        &mut self,
        at: At,
        directory: &LogDirectory<SimDisk>,
    ) -> Step {
        let opening = self[at].copy.opening.clone().expect("it has the task");
        self[at].copy.mode = None;
        let (name, mut members) = (self.logs[at.log].name.clone(), opening.voters);
        members.sort_unstable();
        let cluster = Cluster {
            left: members.len(),
            members,
            ..self.logs[at.log].cluster.clone()
        };
        let (mut settings, mut environment) = (self.settings(at.host), self.environment(at.host));
        settings.joins = !opening.founds;
        settings.has_catalog = opening.has_catalog;
        let store = if self.is_in_memory(at.log) {
            settings.journal.durability = Durability::Memory;
            // If the clock went back, the copy would be refused until that caught up (docs/lost-data.md).
            let member = self.hosts[at.host].member;
            let life = &mut self.cluster_mut().places[member].life;
            *life = environment.unix_micros.max(*life + 1);
            environment.unix_micros = *life;
            settings.rests_after = Some(Settings::REST_AFTER);
            self[at].facts = Facts::default();
            self[at].facts.is_unchecked = true;
            Store::open(SimDisk::new(self.rng.fork()), &settings, environment)?
        } else {
            if !directory.has(&name)? && self[at].facts.may_be_gone {
                self[at].facts.on_removed();
            }
            if opening.founds {
                directory.clear_mark(&name)?;
                self.note_founders(at, &cluster.members);
            }
            self[at].facts.may_be_there = true;
            let disk = self.hosts[at.host].disk.clone();
            directory.open_log(&name, &settings, environment, |view| disk.showing(view))?
        };
        let records = store.shared_records().to_vec();
        self.recover(at, store, records, cluster)?;

        let facts = &mut self[at].facts;
        facts.is_begun = true;
        if facts.needs_nobody && facts.copied_after.is_some() {
            // It commits entries that contradict its history, and must never serve them.
            (facts.is_unchecked, facts.history) = (true, None);
            self.trace
                .mark("an older copy with its own quorum was opened");
        }
        self.end_work(at, None);
        self.begin_log(at)
    }

    /// Ends the opening, closing or removal of a copy, or its run.
    pub(in crate::world) fn end_work(&mut self, at: At, failure: Option<String>) {
        let (is_open, is_in_memory) = (self[at].running.is_some(), self.is_in_memory(at.log));
        let is_stored = self.directory(at.host).has(&self.logs[at.log].name);
        // As in the node, an error of the disk says nothing about files.
        let is_stored = !is_in_memory && is_stored.unwrap_or(is_open || self.shown(at).is_stored);
        if !is_open && !is_stored && failure.is_none() {
            self.forget_copy(at);
        } else {
            let shown = self.shown(at);
            (shown.is_open, shown.is_stored, shown.failure) = (is_open, is_stored, failure);
            shown.log.take_if(|_| !is_stored);
        }
        if std::mem::take(&mut self[at].copy.is_awaited) {
            let copy = self.cluster().logs[at.log].copy;
            self.driver(at.host).keeper.on_done(copy);
        }
        self.wake_keeper(at.host, Duration::ZERO);
    }

    /// Ends a copy that its host can neither run nor repair. The keeper decides what follows.
    pub(in crate::world) fn fail_copy(&mut self, at: At, why: String) {
        self.trace.mark("a copy has failed");
        (self[at].task, self[at].repair) = (Work::Nothing, None);
        self.close(at);
        self.end_work(at, Some(why));
    }

    /// Keeps the last state of a copy that is about to be closed.
    pub(in crate::world) fn on_closing(&mut self, at: At) {
        if self[at].running.is_some() && self.hosts[at.host].driver.is_some() {
            self.show_copy(at);
            let is_alone = self.running(at).engine.configuration().voters() == [self.id_of(at)];
            self[at].facts.needs_nobody = is_alone;
            let is_reopened = matches!(self[at].task, Work::Run);
            if let Some(state) = &mut self.shown(at).log {
                state.is_returning |= is_reopened;
            }
        }
        let now = self.now;
        self[at].copy.live_since = None;
        self[at].copy.machine.on_turn(now, false);
    }

    /// Returns `true` unless the keeper of a host keeps requests from its copy.
    pub(in crate::world) fn is_served(&self, at: At) -> bool {
        let driver = self.hosts[at.host].driver.as_ref();
        driver.is_none_or(|it| it.keeper.serves(self.cluster().logs[at.log].copy))
    }

    /// Forgets the tasks of a keeper whose process ends.
    pub(in crate::world) fn end_keeper(&mut self, host: usize) {
        if self.hosts[host].driver.take().is_some() {
            for slot in &mut self.hosts[host].slots {
                (slot.task, slot.repair, slot.copy.is_awaited) = (Work::Nothing, None, false);
            }
        }
    }
}
