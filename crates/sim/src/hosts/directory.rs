//! Opening, repair, removal and import of a log.

use quorate_host::{LogDirectory, Outcome};
use quorate_journal::{JournalError, JournalRecord};

use super::checks::Facts;
use super::journal::settings;
use super::member::Input;
use super::running::Running;
use super::world::{At, Happening, Step, World, id};
use crate::checker::Verdict;
use crate::disk::{CallFault, SimDisk};
use crate::host::Exit;
use crate::host::start::replica_config;
use crate::{Cluster, Member};

/// Wish of the program on a host for a log.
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

impl World<'_> {
    /// Takes the next step of the task of a log.
    pub(super) fn tend(&mut self, at: At) -> Step {
        let Some(process) = &self.hosts[at.host].process else {
            return Ok(());
        };
        let (directory, name) = (process.directory.clone(), self.logs[at.log].name.clone());
        if self[at].running.is_some() || self[at].closed_until > self.now {
            return Ok(());
        }
        match self[at].task.clone() {
            Task::Nothing => {}
            Task::Remove(next) => {
                if self.is_aiming() && self.rng.one_in(2) {
                    // The first calls decide whether the log is gone, and the host goes on after an error.
                    self.hosts[at.host]
                        .disk
                        .plan(1 + self.rng.below(2), CallFault::Io);
                }
                self.aim(at.host, 16);
                self[at].facts.may_be_gone = true;
                let removed = directory.remove(&name);
                self.line(at, || format!("removed: {removed:?}"));
                removed.inspect_err(|_| self.on_failed_removal(at))?;
                self[at].facts.on_removed();
                (self[at].task, self[at].repair) = (*next, None);
                let longest = [1, 3_000][self.rng.below(2) as usize];
                self.close_for(at, longest);
            }
            // A record of the last run could otherwise appear among those of the next.
            _ if !directory.journal().is_durable(&name) => self.within(100, Happening::Tend(at)),
            Task::Import(copy, facts) => {
                self[at].facts.may_be_there = true;
                if !directory.has(&name)? {
                    let imported = self.import(at, &directory, &copy);
                    imported.inspect_err(|_| self.trace.mark("an import was cut off"))?;
                }
                self.line(at, || "imported".to_owned());
                self.trace.mark("a log was imported");
                (self[at].task, self[at].facts) = (Task::Run, *facts);
                self.close_for(at, 300);
            }
            Task::Run => {
                if let Some(keep) = self[at].repair {
                    self.aim(at.host, 100);
                    let environment = self.environment(at.host);
                    self[at].facts.may_be_new = true;
                    let moved = directory.repair(&name, &settings(at.host), environment, keep);
                    self.line(at, || format!("repaired with {keep:?}: {moved:?}"));
                    self.mark_if_dead(at.host, "a repair was cut off");
                    moved?;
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
            // The journal frees what it may, before the next sync of the directory completes the removal.
            self.wake_journal(at.host);
            self.within(50, Happening::Blackout(at.host));
        }
    }

    fn open(&mut self, at: At, directory: &LogDirectory<SimDisk>) -> Step {
        self.aim(at.host, 60);
        let (environment, disk) = (self.environment(at.host), self.hosts[at.host].disk.clone());
        let (log, mut settings) = (&self.logs[at.log], settings(at.host));
        let (name, protocol, members) = (log.name.clone(), log.protocol, log.founders.clone());
        // A founder may call `join` or `open` once the log is founded, and has to stay with that.
        let is_founder = members.contains(&id(at.host));
        let draw = self.rng.one_in(2);
        let facts = &mut self[at].facts;
        facts.joins |= !is_founder || (facts.is_founded && draw);
        // A program may also open whatever the host lists, and found the rest.
        let (joins, is_listed) = (facts.joins, directory.has(&name)?);
        settings.joins = joins || (is_listed && self.rng.one_in(2));
        if !is_listed && !joins {
            self.prepare_founding(at, directory)?;
        }
        settings.chunk_bytes = self.plan.around.chunk_bytes;
        self[at].facts.may_be_there = true;
        let store = directory.open_log(&name, &settings, environment, |view| disk.showing(view))?;
        let (life, stream) = (store.life(), store.stream().expect("the log is on disk"));
        self.line(at, || {
            format!(
                "opened as {life}, disk {}, joins: {}",
                store.incarnation(),
                settings.joins
            )
        });
        self.check_opening(at, &store)?;
        let cluster = Cluster {
            left: members.len(),
            members,
            learners: Vec::new(),
            changes: true,
            seed: self.plan.seed ^ at.log as u64,
            limits: self.plan.limits,
            lease: None,
        };
        let member = Member {
            id: id(at.host),
            life,
            seed: self.rng.next(),
            cluster,
        };
        let (config, now) = (replica_config(member.id, self.plan), self.local(at));
        let (replica, admission) = protocol.recover(store, &member, config, now)?;
        self[at].facts.is_begun = true;
        let log = &self.logs[at.log];
        let votes = replica.configuration().votes(member.id);
        let holds = votes || joins || log.has_lost || log.may_have_changed;
        self.ensure(
            holds,
            at,
            "a founding that was cut off is completed (M4)",
            || "the founder has become a learner".to_owned(),
        )?;
        self[at].running = Some(Running::new((name, life, stream), replica, admission));
        let (is_full, available) = self.process(at.host).space;
        self.decide(at, None, |_, _| Ok(Outcome::default()))?;
        self.turn(at, Input::Space { is_full, available })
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
        if self.is_aiming() && self.rng.one_in(20) {
            // The first calls leave a head without founders.
            self.fail_call(at.host, 20);
        }
        Ok(())
    }

    /// Ends a run of a log. Its queued records are still written.
    pub(super) fn close(&mut self, at: At) {
        let slot = &mut self[at];
        (slot.running, slot.run) = (None, slot.run + 1);
    }

    /// Closes a log. Its task goes on after at most `millis`.
    pub(super) fn close_for(&mut self, at: At, millis: u64) {
        self.close(at);
        let until = self.soon(millis).max(self[at].closed_until);
        self[at].closed_until = until;
        self.agenda.put(until, Happening::Tend(at));
    }

    /// Handles the end of a log, or the failure of its task.
    pub(super) fn on_exit(&mut self, at: At, exit: &Exit) -> Verdict {
        self.line(at, || format!("{exit:?}"));
        let Exit::Refused(_, keep) = exit else {
            self.close_for(at, 1_000);
            return Ok(());
        };
        self.check_refusal(at, exit)?;
        self[at].facts.is_whole = false;
        match keep {
            Some(_) => self[at].repair = *keep,
            // No repair helps, so the operator gives up this directory.
            None => self.remove(at, Task::Run),
        }
        self.close_for(at, 100);
        Ok(())
    }

    /// Lets the host remove a log, and go on with `next`.
    pub(super) fn remove(&mut self, at: At, next: Task) {
        self.logs[at.log].has_lost = true;
        self[at].facts.is_whole = false;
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
        let (settings, environment) = (settings(at.host), self.environment(at.host));
        let directory = self.process(at.host).directory.clone();
        if !directory.journal().is_durable(&name) {
            return Ok(());
        }
        if self.rng.one_in(2) {
            let fault = [CallFault::Io, CallFault::Kill, CallFault::Crash];
            copy.plan(1 + self.rng.below(60), fault[self.rng.below(3) as usize]);
        }
        if directory
            .export(&name, &copy, (&settings, environment))
            .is_err()
        {
            self.trace.mark("an export was cut off");
            copy.outlive();
            copy.power_loss(self.survival());
            copy.repair();
            // The program relies on a copy that another directory takes, so that has to be whole.
            let other = LogDirectory::open(SimDisk::new(self.rng.fork()), &settings, environment)?;
            let start = (&settings, environment);
            if (other
                .directory
                .import(&name, &copy, start, &mut |_, _| Ok(())))
            .is_err()
            {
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
        if self.is_aiming() && self.rng.one_in(2) {
            self.fail_call(at.host, 60);
        }
        let (name, environment) = (self.logs[at.log].name.clone(), self.environment(at.host));
        self.wake_journal(at.host);
        let process = self.process(at.host);
        let mut store = |stream, records: Vec<JournalRecord>| {
            for record in records {
                let record = directory.journal().append((&name, stream), record);
                process.queue.push_back(record);
            }
            // The next step of the journal finds its error again.
            let _ = process.write().and_then(|()| process.sync());
            let is_durable = directory.journal().is_durable(&name);
            is_durable
                .then_some(())
                .ok_or(JournalError::NoRoom { bytes: 0 })
        };
        directory.import(&name, copy, (&settings(at.host), environment), &mut store)
    }
}
