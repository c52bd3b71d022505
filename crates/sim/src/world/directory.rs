//! Opening, repair, removal and import of the logs of a host.

use quorate_engine::LogDirectory;
use quorate_journal::{JournalError, JournalRecord, Keep};

use super::checks::Facts;
use super::{At, Event, Step, World};
use crate::checker::Verdict;
use crate::disk::{CallFault, SimDisk};

/// Task of the program on a host for a log.
#[derive(Clone, Default)]
pub(super) enum Task {
    #[default]
    Nothing,
    Run,
    /// Remove it, and go on with that task.
    Remove(Box<Task>),
    /// Import this directory, of which the simulator knows these facts, and run the log.
    Import(SimDisk, Box<Facts>),
}

impl Task {
    /// Returns the facts of the directory that it is going to import.
    pub(super) fn exported(&mut self) -> Option<&mut Facts> {
        match self {
            Self::Nothing | Self::Run => None,
            Self::Remove(next) => next.exported(),
            Self::Import(_, facts) => Some(facts),
        }
    }
}

impl World<'_> {
    /// Takes the next step of the task of a log.
    pub(super) fn tend(&mut self, at: At) -> Step {
        let is_due = self[at].running.is_none() && self[at].closed_until <= self.now;
        if !is_due || self.hosts[at.host].process.is_none() {
            return Ok(());
        }
        let (directory, name) = (self.directory(at.host), self.logs[at.log].name.clone());
        match self[at].task.clone() {
            Task::Nothing => {}
            Task::Remove(next) => {
                if self.is_aiming && self.rng.one_in(2) {
                    // The first calls decide whether the log is gone, and the host goes on after an
                    // error.
                    self.hosts[at.host]
                        .disk
                        .plan(1 + self.rng.below(2), CallFault::Io);
                }
                self.aim(at.host, 16);
                self[at].facts.may_be_gone = true;
                let removed = directory.remove(&name);
                self.line(at, |_| format!("removed: {removed:?}"));
                removed.inspect_err(|_| self.on_failed_removal(at))?;
                self[at].facts.on_removed();
                (self[at].task, self[at].repair) = (*next, None);
                if self.managed.is_some() {
                    self.end_work(at, None);
                    return Ok(());
                }
                let longest = self.pick(&[1, 3_000]);
                self.close_for(at, longest);
            }
            // A record of the last run could otherwise appear among those of the next.
            _ if !directory.journal().is_durable(&name) => self.within(100, Event::Tend(at)),
            Task::Import(copy, facts) => {
                self[at].facts.may_be_there = true;
                if !directory.has(&name)? {
                    let imported = self.import(at, &directory, &copy);
                    imported.inspect_err(|_| self.trace.mark("an import was cut off"))?;
                }
                self.line(at, |_| "imported".to_owned());
                self.trace.mark("a log was imported");
                (self[at].task, self[at].facts) = (Task::Run, *facts);
                self.close_for(at, 300);
            }
            Task::Run => {
                if let Some(keep) = self[at].repair {
                    self.aim(at.host, 100);
                    let environment = self.environment(at.host);
                    self[at].facts.may_be_new = true;
                    let moved = directory.repair(&name, &self.settings(at.host), environment, keep);
                    self.line(at, |_| format!("repaired with {keep:?}: {moved:?}"));
                    self.mark_if_dead(at.host, "a repair was cut off");
                    moved?;
                    let what = || "its only copy was repaired".to_owned();
                    self.ensure(
                        !self[at].facts.is_alone,
                        at,
                        "no copy is given up (H6)",
                        what,
                    )?;
                    self[at].repair = None;
                }
                self.open(at, &directory)?;
            }
        }
        Ok(())
    }

    fn on_failed_removal(&mut self, at: At) {
        self.trace.mark("a removal was cut off");
        if !self.rng.one_in(4) {
            // The journal frees what it may, before the next sync of the directory completes the
            // removal.
            self.wake_journal(at.host);
            self.within(50, Event::Blackout(at.host));
        }
    }

    fn open(&mut self, at: At, directory: &LogDirectory<SimDisk>) -> Step {
        self.aim(at.host, 60);
        if self.managed.is_some() {
            return self.open_copy(at, directory);
        }
        let (environment, disk) = (self.environment(at.host), self.hosts[at.host].disk.clone());
        let (log, mut settings) = (&self.logs[at.log], self.settings(at.host));
        let (name, cluster) = (log.name.clone(), log.cluster.clone());
        // A founder may call `join` or `open` once the log is founded, and has to stay with that.
        let (is_founder, may_join) = (cluster.members.contains(&settings.id), self.rng.one_in(2));
        let facts = &mut self[at].facts;
        facts.joins |= !is_founder || (facts.is_founded && may_join);
        // A program may also open whatever the host lists, and found the rest.
        let (joins, is_listed) = (facts.joins, directory.has(&name)?);
        settings.joins = joins || (is_listed && self.rng.one_in(2));
        if !is_listed && !joins {
            self.prepare_founding(at, directory)?;
            self.note_founders(at, &cluster.members);
        }
        self[at].facts.may_be_there = true;
        let store = directory.open_log(&name, &settings, environment, |view| disk.showing(view))?;
        self.line(at, |_| {
            format!(
                "opened disk {}, joins: {}",
                store.incarnation(),
                settings.joins
            )
        });
        let records = store.shared_records().to_vec();
        self.recover(at, store, records, cluster)?;
        self[at].facts.is_begun = true;
        let log = &self.logs[at.log];
        let votes = self.running(at).engine.configuration().votes(settings.id);
        let holds = votes || joins || log.has_lost || log.may_have_changed;
        let what = || "the founder has become a learner".to_owned();
        self.ensure(
            holds,
            at,
            "a founding that was cut off is completed (M4)",
            what,
        )?;
        self.begin_log(at)
    }

    fn prepare_founding(&mut self, at: At, directory: &LogDirectory<SimDisk>) -> Step {
        let name = self.logs[at.log].name.clone();
        let refuses = directory.refuses_founding(&name)?;
        self.check_mark(at, refuses)?;
        if refuses {
            self.trace.mark("a founding was refused after a move");
            self[at].facts.must_be_marked = false;
            directory.clear_mark(&name)?;
        }
        if self.is_aiming && self.rng.one_in(20) {
            // The first calls leave a head without founders.
            self.fail_call(at.host, 20);
        }
        Ok(())
    }

    /// Closes a log. Its task goes on after at most `millis`.
    pub(super) fn close_for(&mut self, at: At, millis: u64) {
        self.close(at);
        let until = self.soon(millis).max(self[at].closed_until);
        self[at].closed_until = until;
        self.agenda.put(until, Event::Tend(at));
    }

    /// Lets the host repair a log whose directory is refused.
    pub(super) fn on_refused_log(&mut self, at: At, why: &str, keep: Option<Keep>) -> Verdict {
        self.check_refusal(at, why)?;
        match keep {
            // The checkers could not follow it back into its log.
            _ if self[at].facts.is_unchecked => self.fail_copy(at, why.to_owned()),
            Some(_) if self[at].repair.is_none() || self.managed.is_none() => {
                self[at].repair = keep;
            }
            _ if self.managed.is_some() => self.fail_copy(at, why.to_owned()),
            // No repair helps, so the operator gives up this directory.
            _ => self.remove(at, Task::Run),
        }
        self.close_for(at, 100);
        Ok(())
    }

    /// Lets the host remove a log, and go on with `next`.
    pub(super) fn remove(&mut self, at: At, next: Task) {
        self.logs[at.log].has_lost = true;
        self[at].facts.is_intact = false;
        self[at].task = Task::Remove(Box::new(next));
        self.close_for(at, 10);
    }

    /// Exports a running log. The host then removes it and imports the copy.
    pub(super) fn export(&mut self, at: At) -> Step {
        self.close_for(at, 10);
        let (name, copy) = (
            self.logs[at.log].name.clone(),
            SimDisk::new(self.rng.fork()),
        );
        let (settings, environment) = (self.settings(at.host), self.environment(at.host));
        let (directory, start) = (self.directory(at.host), (&settings, environment));
        if !directory.journal().is_durable(&name) {
            return Ok(());
        }
        if self.rng.one_in(2) {
            let fault = self.pick(&[CallFault::Io, CallFault::Kill, CallFault::Crash]);
            copy.plan(1 + self.rng.below(60), fault);
        }
        if directory.export(&name, &copy, start).is_err() {
            self.trace.mark("an export was cut off");
            copy.outlive();
            copy.power_loss(self.any_survival());
            copy.repair();
            // The program relies on a copy that another directory takes, so that has to be whole.
            let other = LogDirectory::open(SimDisk::new(self.rng.fork()), &settings, environment)?;
            let imported = (other.directory).import(&name, &copy, start, &mut |_, _| Ok(()));
            if imported.is_err() {
                return Ok(());
            }
        }
        copy.repair();
        let facts = Box::new(self[at].facts.clone());
        self.remove(at, Task::Import(copy, facts));
        Ok(())
    }

    fn import(
        &mut self,
        at: At,
        directory: &LogDirectory<SimDisk>,
        copy: &SimDisk,
    ) -> Result<(), JournalError> {
        if self.is_aiming && self.rng.one_in(2) {
            self.fail_call(at.host, 60);
        }
        let (name, environment) = (self.logs[at.log].name.clone(), self.environment(at.host));
        self.wake_journal(at.host);
        let (settings, process) = (self.settings(at.host), self.process(at.host));
        let mut store = |stream, records: Vec<JournalRecord>| {
            for record in records {
                process.append(Some((&name, stream)), record);
            }
            // The next step of the journal finds its error again.
            let written = process.write().and_then(|()| process.sync());
            let _ = written.and_then(|()| process.make_room(true));
            let is_durable = directory.journal().is_durable(&name);
            is_durable
                .then_some(())
                .ok_or(JournalError::NoRoom { bytes: 0 })
        };
        directory.import(&name, copy, (&settings, environment), &mut store)
    }
}
