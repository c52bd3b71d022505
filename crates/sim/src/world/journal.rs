//! Work of the threads of a journal, which belongs to one log or to all of a host.
//!
//! A write and its sync are two steps, so that a crash can come between them.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::Mark;
use quorate_engine::{HostHeartbeats, LogDirectory, LogDisk, LogName, Notice};
use quorate_journal::{Journal, JournalError, JournalRecord, SpareSegment, StreamId, scrub};

use super::engine::Input;
use super::process::Exit;
use super::{At, Event, Family, LogEvent, Step, Stop, World};
use crate::Moment;
use crate::disk::SimDisk;

/// Reserve of a full disk in some runs, in bytes. It is far below half a segment, so that the few
/// clients of a run exceed it.
pub(super) const SMALL_RESERVE: u64 = 1024;

pub(super) enum AnyJournal {
    Own(Journal<SimDisk>),
    Shared(Journal<LogDisk<SimDisk>>, LogDirectory<SimDisk>),
}

/// Evaluates the same expression for either kind of journal.
macro_rules! either {
    ($any:expr, $journal:ident => $what:expr) => {
        match $any {
            AnyJournal::Own($journal) => $what,
            AnyJournal::Shared($journal, _) => $what,
        }
    };
}

/// Entries that a journal takes on a full disk.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Reserve {
    None,
    /// The logs are told of [`SMALL_RESERVE`].
    Small,
    Whole,
}

/// Space on the disk, as the logs see it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Space {
    pub(super) spare_bytes: Option<u64>,
    pub(super) has_reserve: bool,
}

impl Space {
    const fn takes_entries(self) -> bool {
        self.spare_bytes.is_some() || self.has_reserve
    }
}

/// The process of a host, apart from its logs.
pub(super) struct Process {
    journal: AnyJournal,
    queue: VecDeque<JournalRecord>,
    /// Size of the records that are not durable yet, in bytes.
    pub(super) queued_bytes: u64,
    reclaim: Option<Mark>,
    /// Durable records of which their logs have not heard yet.
    synced: Vec<(Option<StreamId>, Mark)>,
    /// `true` while a write or a sync is scheduled.
    is_busy: bool,
    /// Number of the syncs that have ended.
    syncs: u64,
    pub(super) reserve: Reserve,
    pub(super) space: Space,
    /// Last times at which the shared journal and the memory were within their bounds.
    pub(super) bounded: [Moment; 2],
    /// Number of looks in a row at which a full disk held space that it could free.
    pub(super) wasteful_looks: u32,
    /// Log whose damaged record could not be copied at the last look.
    pub(super) stuck: Option<At>,
    pub(super) heartbeats: HostHeartbeats<u64>,
}

pub(super) enum JournalStep {
    Write,
    Sync,
    /// Looks whether records of a shared journal have to be copied, and reads them.
    Tend,
    /// Copies these records, for the oldest one of this log.
    Copy(At, Mark, Vec<(Mark, Bytes)>),
    /// Looks for damage.
    Scrub,
}

/// Returns `None` if the disk is full. The caller tries again later.
fn when_room<T>(outcome: Result<T, JournalError>) -> Result<Option<T>, Exit> {
    match outcome {
        Err(JournalError::NoRoom { .. }) => Ok(None),
        outcome => Ok(Some(outcome?)),
    }
}

impl Process {
    pub(super) fn directory(&self) -> Option<&LogDirectory<SimDisk>> {
        match &self.journal {
            AnyJournal::Own(_) => None,
            AnyJournal::Shared(_, directory) => Some(directory),
        }
    }

    /// Queues a record of the only log or of this `stream`, and returns its place in the journal.
    pub(super) fn append(
        &mut self,
        stream: Option<(&LogName, StreamId)>,
        mut record: JournalRecord,
    ) -> Mark {
        if let Some((directory, stream)) = self.directory().zip(stream) {
            record = directory.journal().append(stream, record);
        }
        let place = record.mark;
        self.queued_bytes += record.bytes();
        self.queue.push_back(record);
        place
    }

    pub(super) fn reclaim(&mut self, stream: Option<StreamId>, below: Mark) {
        match self.directory().zip(stream) {
            Some((directory, stream)) => directory.journal().reclaim(stream, below),
            // The log keeps nothing on disk.
            None if self.directory().is_some() => {}
            None => self.reclaim = self.reclaim.max(Some(below)),
        }
    }

    /// Appends the records for which there is room, and writes them.
    pub(super) fn write(&mut self) -> Result<(), Exit> {
        either!(&mut self.journal, journal => {
            while let Some(record) = self.queue.front()
                && when_room(journal.append(record))?.is_some()
            {
                self.queue.pop_front();
            }
            journal.allocate_spare()?;
            when_room(journal.write()).map(drop)
        })
    }

    pub(super) fn sync(&mut self) -> Result<(), Exit> {
        if !self.is_dirty() {
            return Ok(());
        }
        let Some(upto) = when_room(either!(&mut self.journal, it => it.sync()))? else {
            return Ok(());
        };
        self.queued_bytes = self.queue.iter().map(JournalRecord::bytes).sum();
        match &self.journal {
            AnyJournal::Own(_) => self.synced.push((None, upto)),
            AnyJournal::Shared(_, directory) => {
                let tell = |stream, mark| self.synced.push((Some(stream), mark));
                directory.journal().on_durable(upto, tell);
            }
        }
        Ok(())
    }

    /// Returns `true` if the last sync has reached this record, and forgets that sync.
    pub(super) fn take_synced_if(&mut self, record: (Option<StreamId>, Mark)) -> bool {
        let is_synced = self.synced.last() == Some(&record);
        if is_synced {
            self.synced.clear();
        }
        is_synced
    }

    fn free_segments(&mut self) -> Result<(), Exit> {
        if let Some(below) = self.reclaim
            && when_room(either!(&mut self.journal, it => it.reclaim(below)))?.is_some()
        {
            self.reclaim = None;
        }
        Ok(())
    }

    /// Prepares the next segment. That waits for an idle disk, unless it is urgent.
    pub(super) fn make_room(&mut self, is_idle: bool) -> Result<(), Exit> {
        either!(&mut self.journal, journal => match journal.room() {
            SpareSegment::Ready => {}
            SpareSegment::Making if !is_idle && !journal.is_late() => {}
            SpareSegment::Making | SpareSegment::Full => drop(journal.make_room()?),
        });
        Ok(())
    }

    /// Returns the space that the logs see if the journal reports this.
    fn space_of(reserve: Reserve, spare_bytes: Option<u64>, has_reserve: bool) -> Space {
        Space {
            spare_bytes: spare_bytes.map(|bytes| match reserve {
                Reserve::None => u64::MAX,
                Reserve::Small => 2 * SMALL_RESERVE,
                Reserve::Whole => bytes,
            }),
            has_reserve: spare_bytes.is_none() && has_reserve && reserve != Reserve::None,
        }
    }

    fn spare_bytes(&self) -> Option<u64> {
        either!(&self.journal, it => it.spare_bytes())
    }

    pub(super) fn is_full(&self) -> bool {
        self.spare_bytes().is_none()
    }

    fn has_reserve(&self) -> bool {
        self.queue.is_empty() && either!(&self.journal, it => it.has_reserve())
    }

    fn is_dirty(&self) -> bool {
        either!(&self.journal, it => it.is_dirty())
    }

    pub(super) fn has_work(&self) -> bool {
        !self.queue.is_empty()
            || !self.synced.is_empty()
            || self.reclaim.is_some()
            || self.is_dirty()
            || either!(&self.journal, it => it.room()) != SpareSegment::Ready
    }

    /// Returns the number of the sync that is under way.
    pub(super) fn pending_sync(&self) -> Option<u64> {
        self.is_busy.then_some(self.syncs)
    }

    pub(super) fn is_idle(&self) -> bool {
        !self.is_busy && !self.has_work()
    }
}

impl World<'_> {
    pub(super) fn process(&mut self, host: usize) -> &mut Process {
        self.hosts[host].process.as_mut().expect("the host runs")
    }

    /// Returns the directory of a running host with several logs.
    pub(super) fn directory(&self, host: usize) -> LogDirectory<SimDisk> {
        let process = self.hosts[host].process.as_ref();
        let directory = process.and_then(Process::directory);
        directory.expect("the host runs").clone()
    }

    /// Begins the process of a host with its open journal.
    pub(super) fn begin_process(&mut self, host: usize, journal: AnyJournal) {
        let reserve = match self.family {
            Family::Hosts => Reserve::Whole,
            _ if self.plan.seed % 5 == 4 => Reserve::Small,
            _ => Reserve::None,
        };
        self.runs += 1;
        self.hosts[host].run = self.runs;
        self.hosts[host].process = Some(Process {
            journal,
            queue: VecDeque::new(),
            queued_bytes: 0,
            reclaim: None,
            synced: Vec::new(),
            is_busy: false,
            syncs: 0,
            reserve,
            space: Process::space_of(reserve, Some(u64::MAX), true),
            bounded: [self.now; 2],
            wasteful_looks: 0,
            stuck: None,
            heartbeats: HostHeartbeats::default(),
        });
        self.wake_journal(host);
    }

    pub(super) fn journal_step(&mut self, host: usize, millis: u64, step: JournalStep) {
        self.within(millis, Event::Journal(host, self.hosts[host].run, step));
    }

    /// Wakes the journal if it is idle.
    pub(super) fn wake_journal(&mut self, host: usize) {
        self.write_after(host, Duration::from_micros(5));
    }

    fn write_after(&mut self, host: usize, wait: Duration) {
        if !std::mem::replace(&mut self.process(host).is_busy, true) {
            self.after(
                wait,
                Event::Journal(host, self.hosts[host].run, JournalStep::Write),
            );
        }
    }

    pub(super) fn on_journal(&mut self, host: usize, step: JournalStep) -> Step {
        match step {
            JournalStep::Write => self.write(host).map_err(Stop::Journal),
            JournalStep::Sync if self.hosts[host].is_hung => {
                self.journal_step(host, 200, JournalStep::Sync);
                Ok(())
            }
            JournalStep::Sync => self.sync(host),
            JournalStep::Tend => {
                self.read_due(host);
                self.compact(host).map_err(Stop::Journal)
            }
            JournalStep::Copy(at, oldest, records) => {
                self.copy(at, oldest, &records);
                Ok(())
            }
            JournalStep::Scrub => {
                let directory = self.directory(host);
                let found = scrub(&directory.journal_disk(), |_| true);
                if found.is_ok_and(|found| found.is_some_and(|files| !files.is_empty())) {
                    directory.journal().on_damage();
                }
                Ok(())
            }
        }
    }

    fn write(&mut self, host: usize) -> Result<(), Exit> {
        let process = self.process(host);
        if let Some(freed) = process.directory().map(|it| it.journal().take_reclaim()) {
            // Segments go at the earliest moment that the table allows.
            process.reclaim = process.reclaim.max(freed);
            let freed = process.free_segments();
            self.mark_if_dead(host, "the host ended while it freed segments");
            freed?;
        }
        self.process(host).write()?;
        let (least, most) = self.plan.around.sync;
        let latency = self.rng.duration(least, most) + self.hosts[host].slow;
        self.after(
            latency,
            Event::Journal(host, self.hosts[host].run, JournalStep::Sync),
        );
        Ok(())
    }

    fn sync(&mut self, host: usize) -> Step {
        let process = self.process(host);
        let is_idle = !process.is_dirty();
        let done = process.sync().and_then(|()| process.free_segments());
        done.and_then(|()| process.make_room(is_idle))
            .map_err(Stop::Journal)?;
        self.survive(host)?;
        let process = self.process(host);
        let synced = std::mem::take(&mut process.synced);
        process.is_busy = false;
        process.syncs += 1;
        if process.has_work() {
            // After a sync, pending deletions have no other cause than a full disk.
            let is_full = process.is_full() || process.reclaim.is_some();
            self.write_after(
                host,
                Duration::from_micros(if is_full { 100_000 } else { 10 }),
            );
        }
        self.follow_space(host);
        for at in self.logs_of(host) {
            let Some(running) = &self[at].running else {
                continue;
            };
            let stream = running.shared.as_ref().and_then(|shared| shared.stream);
            if let Some(&(_, upto)) = synced.iter().rfind(|(one, _)| *one == stream) {
                self[at].facts.inline_surplus -= 1;
                self.on_synced(at, upto)?;
                let late = self
                    .rng
                    .duration(Duration::ZERO, self.plan.around.told_late);
                self.schedule(at, late, LogEvent::Input(Input::Durable(upto)));
            }
        }
        Ok(())
    }

    /// Tells the logs if the space on the disk has changed.
    fn follow_space(&mut self, host: usize) {
        let process = self.process(host);
        let space = Process::space_of(
            process.reserve,
            process.spare_bytes(),
            process.has_reserve(),
        );
        let before = std::mem::replace(&mut process.space, space);
        if before == space {
            return;
        }
        if before.takes_entries() != space.takes_entries() {
            self.trace.mark(if space.takes_entries() {
                "a full disk has room again"
            } else {
                "a disk is full"
            });
            self.line(At::only(host), |_| {
                format!("room: {}", space.takes_entries())
            });
        }
        for at in self.logs_of(host) {
            if self[at].running.is_some() {
                self.turn_after(at, Duration::from_micros(1));
            }
        }
    }

    fn compact(&mut self, host: usize) -> Result<(), Exit> {
        if !self.process(host).is_full() {
            return Ok(());
        }
        let needed = self.directory(host).journal().needed_records();
        while either!(&mut self.process(host).journal, it => it.compact(&needed))? {
            self.trace.mark("a segment was compacted");
            self.aim(host, 12);
        }
        Ok(())
    }

    fn read_due(&mut self, host: usize) {
        let (directory, process) = (self.directory(host), self.process(host));
        let (is_full, mut table) = (process.is_full(), directory.journal());
        let due = table.copy_due(is_full);
        let (freed, is_copying) = (table.take_reclaim(), table.is_copying());
        drop(table);
        process.stuck.take_if(|_| due.is_none());
        let due = due.filter(|_| !is_full || process.has_reserve());
        process.reclaim = process.reclaim.max(freed);
        if process.has_work() || process.space.spare_bytes.is_none() {
            self.wake_journal(host);
        }
        if freed.is_some() {
            self.aim(host, 8);
        }
        let Some((name, oldest)) = due else {
            return self.journal_step(host, if is_copying { 10 } else { 200 }, JournalStep::Tend);
        };
        let log = self.logs.iter().position(|log| log.name == name);
        let log = log.expect("a known log");
        match directory.read_segment(oldest) {
            Ok(records) => self.journal_step(
                host,
                5,
                JournalStep::Copy(At { host, log }, oldest, records),
            ),
            Err(_) => self.journal_step(host, 1_000, JournalStep::Tend),
        }
    }

    fn copy(&mut self, at: At, oldest: Mark, records: &[(Mark, Bytes)]) {
        let (directory, process) = (self.directory(at.host), self.process(at.host));
        let is_full = process.is_full();
        let copies = directory.journal().copy(records, is_full);
        let is_stuck = directory.journal().is_stuck_at(oldest);
        let count = copies.len();
        process.stuck = is_stuck.then_some(at);
        for copy in copies {
            process.append(None, copy);
        }
        self.line(at, |_| {
            format!("{count} records copied for {oldest}, stuck: {is_stuck}")
        });
        if count > 0 {
            self.trace.mark(if is_full {
                "records were copied on a full disk"
            } else {
                "records were copied"
            });
            self.wake_journal(at.host);
            self.aim(at.host, 8);
        }
        if is_stuck && self[at].running.is_some() {
            let input = Input::Notice(Notice::RecordsDamaged);
            self.schedule(at, Duration::ZERO, LogEvent::Input(input));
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
