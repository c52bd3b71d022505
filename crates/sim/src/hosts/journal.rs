//! Start and end of a host, and the work of the threads of its shared journal.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::Mark;
use quorate_host::{LogDirectory, LogDisk, Settings};
use quorate_journal::{Journal, JournalError, JournalRecord, SpareSegment, StreamId, scrub};

use super::member::Input;
use super::world::{At, Happening, Own, World, id};
use crate::checker::Verdict;
use crate::disk::SimDisk;
use crate::host::Exit;
use crate::host::writer::when_room;
use crate::{Moment, Survival};

pub(super) struct Process {
    pub(super) directory: LogDirectory<SimDisk>,
    journal: Journal<LogDisk<SimDisk>>,
    pub(super) queue: VecDeque<JournalRecord>,
    reclaim: Option<Mark>,
    /// Durable records of which their logs have not heard yet.
    durable: Vec<(StreamId, Mark)>,
    /// `true` while a write or a sync is scheduled.
    is_busy: bool,
    /// View of the logs: whether the disk is full, and whether it takes entries.
    pub(super) space: (bool, bool),
    /// Last times at which the journal and the memory were within their bounds.
    pub(super) bounded: [Moment; 2],
    /// Number of looks in a row at which a full disk held space that it could free.
    pub(super) wasteful_looks: u32,
    /// Log whose damaged record could not be copied at the last look.
    pub(super) stuck: Option<At>,
}

pub(super) enum JournalStep {
    Write,
    Sync,
    /// Looks whether records have to be copied, and reads them.
    Tend,
    /// Copies these records, for the oldest one of this log.
    Copy(At, Mark, Vec<(Mark, Bytes)>),
    /// Looks for damage.
    Scrub,
}

impl Process {
    /// Appends the records for which there is room, and writes them.
    pub(super) fn write(&mut self) -> Result<(), Exit> {
        while let Some(record) = self.queue.front()
            && when_room(self.journal.append(record))?.is_some()
        {
            self.queue.pop_front();
        }
        self.journal.allocate_spare()?;
        when_room(self.journal.write()).map(drop)
    }

    pub(super) fn sync(&mut self) -> Result<(), Exit> {
        if self.journal.is_dirty()
            && let Some(upto) = when_room(self.journal.sync())?
        {
            let tell = |stream, mark| self.durable.push((stream, mark));
            self.directory.journal().on_durable(upto, tell);
        }
        if self.journal.room() != SpareSegment::Ready {
            self.journal.make_room()?;
        }
        Ok(())
    }

    fn has_reserve(&self) -> bool {
        self.queue.is_empty() && self.journal.has_reserve()
    }
}

pub(super) fn settings(host: usize) -> Settings {
    let mut settings = crate::host::start::settings(id(host));
    settings.repairs = true;
    settings
}

impl World<'_> {
    pub(super) fn process(&mut self, host: usize) -> &mut Process {
        self.hosts[host].process.as_mut().expect("the host runs")
    }

    pub(super) fn on_start(&mut self, host: usize) -> Verdict {
        if self.hosts[host].process.is_some() || self.hosts[host].down_until > self.now {
            return Ok(());
        }
        self.aim(host, 60);
        let (disk, environment) = (self.hosts[host].disk.clone(), self.environment(host));
        let opened = LogDirectory::open(disk.clone(), &settings(host), environment);
        let text = || format!("starts: {:?}", opened.as_ref().map(drop));
        self.trace.line(self.now, Some(host), text);
        let opened = match opened {
            _ if disk.is_dead() => return Ok(()),
            Ok(opened) => opened,
            Err(error) => {
                if !matches!(error, JournalError::Io { .. } | JournalError::NoRoom { .. }) {
                    self.check_refused_host(host, &error)?;
                    self.wipe(host);
                }
                self.crash(host, None);
                return Ok(());
            }
        };
        self.note_journal(host, opened.journal.incarnation());
        self.hosts[host].process = Some(Process {
            directory: opened.directory,
            journal: opened.journal,
            queue: VecDeque::new(),
            reclaim: None,
            durable: Vec::new(),
            is_busy: false,
            space: (false, true),
            bounded: [self.now; 2],
            wasteful_looks: 0,
            stuck: None,
        });
        for at in self.logs_of(host) {
            self.check_presence(at)?;
            self.within(20, Happening::Tend(at));
        }
        self.journal_step(host, 100, JournalStep::Tend);
        self.wake_journal(host);
        Ok(())
    }

    /// Ends the process of a host, with a loss of power if `survival` is given or the disk had one.
    pub(super) fn crash(&mut self, host: usize, survival: Option<Survival>) {
        self.trace
            .line(self.now, Some(host), || format!("ends: {survival:?}"));
        self.logs_of(host).for_each(|at| self.close(at));
        let longest = [10, 300, 3_000][self.rng.below(3) as usize];
        let (until, any) = (self.soon(longest), self.survival());
        let one = &mut self.hosts[host];
        if one
            .process
            .take()
            .is_some_and(|it| it.directory.journal().is_copying())
        {
            self.trace.mark("the host ended while it copied records");
        }
        one.disk.outlive();
        if let Some(survival) = survival.or(one.disk.is_dead().then_some(any)) {
            one.disk.power_loss(survival);
        }
        (one.run, one.paused_until) = (one.run + 1, Moment::START);
        one.down_until = one.down_until.max(until);
        self.agenda.put(one.down_until, Happening::Start(host));
    }

    pub(super) fn journal_step(&mut self, host: usize, millis: u64, step: JournalStep) {
        self.within(millis, Happening::Journal(host, self.hosts[host].run, step));
    }

    pub(super) fn wake_journal(&mut self, host: usize) {
        if !std::mem::replace(&mut self.process(host).is_busy, true) {
            self.journal_step(host, 1, JournalStep::Write);
        }
    }

    pub(super) fn on_journal(&mut self, host: usize, step: JournalStep) {
        let done = match step {
            JournalStep::Write => self.write(host),
            JournalStep::Sync => self.sync(host),
            JournalStep::Tend => {
                self.read_due(host);
                self.compact(host)
            }
            JournalStep::Copy(at, oldest, records) => {
                self.copy(at, oldest, &records);
                Ok(())
            }
            JournalStep::Scrub => {
                let directory = &self.process(host).directory;
                let found = scrub(&directory.journal_disk(), |_| true);
                if found.is_ok_and(|found| found.is_some_and(|files| !files.is_empty())) {
                    directory.journal().on_damage();
                }
                Ok(())
            }
        };
        if let Err(exit) = done
            && !self.hosts[host].disk.is_dead()
        {
            // All logs end, and a supervisor starts the process again.
            self.trace
                .line(self.now, Some(host), || format!("{exit:?}"));
            self.trace.mark("the shared journal failed");
            self.crash(host, None);
        }
    }

    fn write(&mut self, host: usize) -> Result<(), Exit> {
        // Segments go at the earliest moment that the table allows.
        let process = self.process(host);
        process.reclaim = process
            .reclaim
            .max(process.directory.journal().take_reclaim());
        if let Some(below) = process.reclaim {
            let freed = when_room(process.journal.reclaim(below));
            process.reclaim.take_if(|_| matches!(freed, Ok(Some(_))));
            self.mark_if_dead(host, "the host ended while it freed segments");
            freed?;
        }
        self.process(host).write()?;
        let millis = self.plan.around.sync.1.as_millis() as u64;
        self.journal_step(host, millis, JournalStep::Sync);
        Ok(())
    }

    fn sync(&mut self, host: usize) -> Result<(), Exit> {
        let process = self.process(host);
        process.sync()?;
        let is_full = process.journal.spare_bytes().is_none();
        let space = (is_full, !is_full || process.has_reserve());
        let has_changed = std::mem::replace(&mut process.space, space) != space;
        let durable = std::mem::take(&mut process.durable);
        process.is_busy = false;
        // On a full disk, the next look tries again.
        if !is_full && !process.queue.is_empty() {
            self.wake_journal(host);
        }
        for at in self.logs_of(host) {
            let Some(running) = &self[at].running else {
                continue;
            };
            let own = durable
                .iter()
                .rfind(|(stream, _)| *stream == running.stream);
            if let Some((_, upto)) = own {
                self[at].facts.records.durable = *upto;
                self.own(at, Duration::ZERO, Own::Input(Input::Durable(*upto)));
            }
            if has_changed {
                let (is_full, available) = space;
                self.own(
                    at,
                    Duration::ZERO,
                    Own::Input(Input::Space { is_full, available }),
                );
            }
        }
        Ok(())
    }

    fn compact(&mut self, host: usize) -> Result<(), Exit> {
        if self.process(host).journal.spare_bytes().is_some() {
            return Ok(());
        }
        let process = self.process(host);
        let needed = process.directory.journal().needed_records();
        while self.process(host).journal.compact(&needed)? {
            self.trace.mark("a segment was compacted");
            self.aim(host, 12);
        }
        Ok(())
    }

    pub(super) fn is_full(&self, host: usize) -> bool {
        let process = self.hosts[host].process.as_ref();
        process.is_some_and(|process| process.journal.spare_bytes().is_none())
    }

    fn read_due(&mut self, host: usize) {
        let process = self.process(host);
        let is_full = process.journal.spare_bytes().is_none();
        let mut table = process.directory.journal();
        let due = table.copy_due(is_full);
        let (freed, is_copying) = (table.take_reclaim(), table.is_copying());
        drop(table);
        process.stuck.take_if(|_| due.is_none());
        let due = due.filter(|_| !is_full || process.has_reserve());
        process.reclaim = process.reclaim.max(freed);
        let has_work = process.reclaim.is_some() || !process.queue.is_empty();
        if has_work || is_full || process.space.0 || !process.durable.is_empty() {
            self.wake_journal(host);
        }
        if freed.is_some() {
            self.aim(host, 8);
        }
        let Some((name, oldest)) = due else {
            return self.journal_step(host, if is_copying { 10 } else { 200 }, JournalStep::Tend);
        };
        let log = self.logs.iter().position(|log| log.name == name);
        let at = At {
            host,
            log: log.expect("a known log"),
        };
        match self.process(host).directory.read_segment(oldest) {
            Ok(records) => self.journal_step(host, 5, JournalStep::Copy(at, oldest, records)),
            Err(_) => self.journal_step(host, 1_000, JournalStep::Tend),
        }
    }

    fn copy(&mut self, at: At, oldest: Mark, records: &[(Mark, Bytes)]) {
        let process = self.process(at.host);
        let is_full = process.journal.spare_bytes().is_none();
        let copies = process.directory.journal().copy(records, is_full);
        let is_stuck = process.directory.journal().is_stuck_at(oldest);
        let count = copies.len();
        process.stuck = is_stuck.then_some(at);
        process.queue.extend(copies);
        self.line(at, || {
            format!("{count} records copied for {oldest}, stuck: {is_stuck}")
        });
        if count > 0 {
            self.trace.mark(
                ["records were copied", "records were copied on a full disk"][usize::from(is_full)],
            );
            self.wake_journal(at.host);
            self.aim(at.host, 8);
        }
        let until = self.now.after(Duration::from_secs(5));
        if is_stuck && let Some(running) = &mut self[at].running {
            running.replacing_until = until;
            self.own(at, Duration::ZERO, Own::Input(Input::Filler));
            self.trace
                .mark("a running log had to replace a damaged record");
        }
        self.journal_step(
            at.host,
            if is_stuck { 2_000 } else { 10 },
            JournalStep::Tend,
        );
    }

    pub(super) fn mark_if_dead(&mut self, host: usize, mark: &'static str) {
        if self.hosts[host].disk.is_dead() {
            self.trace.mark(mark);
        }
    }
}
