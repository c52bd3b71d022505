//! Faults, operators and clients.

use std::time::Duration;

use quorate_core::{Change, Mark, Member, ReadLevel, Rng, RoleKind, Ticket};
use quorate_journal::{Disk, Keep, Row, SegmentItem, inspect, read_payload};

use super::directory::Task;
use super::journal::JournalStep;
use super::member::Input;
use super::world::{At, Happening, Stage, World, id};
use crate::checker::{Verdict, fingerprint};
use crate::disk::CallFault;
use crate::{Entry, Key, Ledger, Moment, Rot, Survival, Workload};

const NEVER: Moment = Moment(u64::MAX);

/// Durable record in a shared journal.
struct Stored {
    log: usize,
    /// Number among the records of its log.
    number: u64,
    mark: Mark,
    row: Row,
}

/// Writes that a log gets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Load {
    /// None after the first, until the faults end.
    Quiet,
    Steady,
    Flood,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    Kill,
    PowerLoss,
    /// One of the next disk calls fails, or ends the process or the host.
    InCall,
    /// The same in the calls of starts, copies, repairs, removals and imports.
    Aimed,
    Full,
    Cut,
    /// Frames to a host are lost and late.
    BadLinks,
    Pause,
    ClockJump,
    Close,
    /// A log stays closed on some of its hosts, with or without a quorum on the others.
    Stall,
    ExportAndImport,
    ChangeMembers,
    Remove,
    /// A log is removed on all hosts that run, and founded again.
    RemoveEverywhere,
    /// A log ends, and is repaired as after a wrong state.
    Halt,
    DamageLog,
    DamageJournal,
    /// Records of one log in the shared journal are damaged, often its last ones.
    DamageRecord,
    DamageRunningJournal,
    LoseJournal,
    LoseDisk,
}

impl Fault {
    /// Draws the kinds of one run. With few, they meet each other more often. With none, no leader may change.
    pub(super) fn draw(rng: &mut Rng) -> Vec<Self> {
        #[allow(clippy::enum_glob_use, reason = "a list of all of them")]
        use Fault::*;
        let all = [
            Kill,
            PowerLoss,
            InCall,
            Full,
            Cut,
            BadLinks,
            Pause,
            ClockJump,
            Close,
            Stall,
            ExportAndImport,
            ChangeMembers,
            Remove,
            RemoveEverywhere,
            Halt,
            DamageLog,
            DamageJournal,
            DamageRecord,
            DamageRunningJournal,
            LoseJournal,
            LoseDisk,
        ];
        if rng.one_in(20) {
            return Vec::new();
        }
        let rarity = 2 + rng.below(4);
        let mut drawn: Vec<_> = all.into_iter().filter(|_| rng.one_in(rarity)).collect();
        drawn.push(if rng.one_in(3) { Close } else { Aimed });
        drawn
    }
}

impl World<'_> {
    fn pick<T: Copy>(&mut self, all: &[T]) -> T {
        all[self.rng.below(all.len() as u64) as usize]
    }

    pub(super) fn survival(&mut self) -> Survival {
        self.pick(&[
            Survival::Nothing,
            Survival::Everything,
            Survival::Prefix,
            Survival::Sectors,
        ])
    }

    pub(super) fn is_aiming(&self) -> bool {
        self.stage == Stage::Faults && self.faults.contains(&Fault::Aimed)
    }

    /// In some runs, sometimes lets one of the next `calls` of the disk fail.
    pub(super) fn aim(&mut self, host: usize, calls: u64) {
        // The first founding would take most of the run otherwise.
        let rarity = if self.now.0 < 100_000_000 { 40 } else { 8 };
        if self.is_aiming() && self.rng.one_in(rarity) {
            self.fail_call(host, calls);
        }
    }

    pub(super) fn fail_call(&mut self, host: usize, calls: u64) {
        let fault = self.pick(&[CallFault::Io, CallFault::Kill, CallFault::Crash]);
        self.hosts[host].disk.plan(1 + self.rng.below(calls), fault);
    }

    pub(super) fn on_fault(&mut self) -> Verdict {
        self.within(1_500, Happening::Fault);
        let fault = self.pick(&self.faults.clone());
        // Lost data mostly strikes one host, so that the logs keep a majority.
        let spreads = (fault as u8) < Fault::Remove as u8 || self.rng.one_in(4);
        let drawn = if spreads {
            self.rng.next()
        } else {
            self.plan.seed
        };
        let host = (drawn % self.hosts.len() as u64) as usize;
        let at = At {
            host,
            log: self.rng.below(self.logs.len() as u64) as usize,
        };
        let (until, other) = (
            self.soon(3_000),
            self.rng.below(self.hosts.len() as u64) as usize,
        );
        self.line(at, || format!("{fault:?}"));
        match fault {
            Fault::Kill => self.crash(host, None),
            Fault::PowerLoss => {
                let survival = self.survival();
                self.crash(host, Some(survival));
            }
            Fault::InCall | Fault::Aimed => self.fail_call(host, 40),
            Fault::Full => {
                let spare = self.pick(&[2, 20_000, 100_000]);
                self.hosts[host].disk.limit(Some(self.rng.below(spare)));
                self.hosts[host].full_until = until.after(Duration::from_secs(1));
            }
            Fault::Cut => {
                self.links[host][other].cut_until = until;
                if !self.rng.one_in(4) {
                    self.links[other][host].cut_until = until;
                }
            }
            Fault::BadLinks => self
                .links
                .iter_mut()
                .for_each(|from| from[host].bad_until = until),
            Fault::Pause => {
                self.hosts[host].paused_until = self.hosts[host].paused_until.max(until);
            }
            Fault::ClockJump => {
                let millis = self.pick(&[-3_600_000, -2_000, 2_000, 3_600_000]);
                self.hosts[host].clock.jump(millis);
            }
            Fault::DamageLog | Fault::DamageJournal | Fault::DamageRunningJournal => {
                self.damage(at, fault);
            }
            Fault::DamageRecord => self.damage_record(at),
            Fault::LoseJournal => self.lose_journal(host),
            Fault::LoseDisk => {
                self.crash(host, None);
                self.wipe(host);
            }
            _ => return self.operate(at, fault, other),
        }
        Ok(())
    }

    /// Does what a program or an operator can do to a log.
    fn operate(&mut self, at: At, fault: Fault, other: usize) -> Verdict {
        let runs = self.is_active(at);
        match fault {
            Fault::Close if runs => {
                self.trace.mark("a log was opened again in a running host");
                let longest = self.pick(&[1, 100, 3_000]);
                self.close_for(at, longest);
            }
            Fault::Stall => {
                self.logs[at.log].is_stalled = true;
                for at in [at, At { host: other, ..at }] {
                    self.close(at);
                    self[at].closed_until = NEVER;
                }
            }
            Fault::ExportAndImport if runs => return self.attempt(at, |this| this.export(at)),
            Fault::ChangeMembers => return self.change_members(at),
            Fault::Remove if runs => self.remove(at, Task::Run),
            Fault::RemoveEverywhere => {
                let is_missed = self.rng.one_in(2);
                if is_missed {
                    self.hosts[at.host].down_until = self.soon(6_000);
                    self.crash(at.host, None);
                }
                for one in self.places(at.log).filter(|one| !is_missed || *one != at) {
                    let is_founder = self.logs[at.log].founders.contains(&id(one.host));
                    self[one].facts.is_founded = false;
                    self.remove(one, if is_founder { Task::Run } else { Task::Nothing });
                }
                self.logs[at.log].is_ordered |= is_missed;
            }
            Fault::Halt if runs => {
                self.note_damage(at.host, Some(at.log));
                self[at].repair = Some(Keep::Nothing);
                self.close_for(at, 2_000);
            }
            _ => {}
        }
        Ok(())
    }

    /// Lets the leader add the host of `at` to its log, or remove it.
    fn change_members(&mut self, at: At) -> Verdict {
        let leads = |one: &At| {
            let running = self[*one].running.as_ref().filter(|_| self.is_active(*one));
            running.is_some_and(|running| running.state.status.role == RoleKind::Leader)
        };
        let Some(leader) = self.places(at.log).find(leads) else {
            return Ok(());
        };
        let change = if self
            .running(leader)
            .replica
            .configuration()
            .contains(id(at.host))
        {
            Change::Remove(id(at.host))
        } else {
            if let Task::Nothing = self[at].task {
                self[at].task = Task::Run;
                self.within(500, Happening::Tend(at));
            }
            Change::Add(Member::voter(id(at.host), ""))
        };
        self.logs[at.log].may_have_changed = true;
        self.line(leader, || format!("{change:?}"));
        self.attempt(leader, |this| this.turn(leader, Input::Change(change)))
    }

    fn damage(&mut self, at: At, fault: Fault) {
        let (prefix, kinds) = match fault {
            Fault::DamageLog => (format!("{}.", self.logs[at.log].name), 2),
            Fault::DamageJournal => ("_shared.".to_owned(), 3),
            _ => ("_shared.0".to_owned(), 2),
        };
        if self.hosts[at.host].process.is_none() {
            return;
        } else if fault != Fault::DamageRunningJournal {
            self.crash(at.host, Some(Survival::Everything));
        } else if self.process(at.host).sync().is_ok() {
            self.journal_step(at.host, 2_000, JournalStep::Scrub);
        } else {
            return;
        }
        let rot = self.pick(&[Rot::Flip, Rot::Zeros, Rot::Lost][..kinds]);
        // Most records of a running journal are reclaimed before anybody reads them.
        for _ in 0..if fault == Fault::DamageRunningJournal {
            12
        } else {
            1
        } {
            if let Some(what) = self.hosts[at.host].disk.rot_in(&prefix, rot, &mut self.rng) {
                self.line(at, || what);
                self.note_damage(at.host, (fault == Fault::DamageLog).then_some(at.log));
            }
        }
    }

    /// Ends a host, damages durable records of one log, and notes the logs that have to be kept.
    fn damage_record(&mut self, at: At) {
        let host = &self.hosts[at.host];
        let Some(directory) = host.process.as_ref().map(|it| it.directory.clone()) else {
            return;
        };
        let was_whole = !host.journal.1;
        let running = self
            .logs_of(at.host)
            .filter(|one| self[*one].running.is_some());
        let running: Vec<_> = running.collect();
        self.crash(at.host, Some(Survival::Everything));
        self.hosts[at.host].disk.repair();
        let disk = directory.journal_disk();
        let Ok(rows) = inspect(disk.clone()) else {
            return;
        };
        let durable = rows.watermark;
        let records = rows.filter_map(|row| match row.what {
            SegmentItem::Record { mark, .. } if mark <= durable => {
                let payload = read_payload(&disk, &row).expect("the disk works");
                let (name, rest) = payload[2..].split_at(payload[1].into());
                let log = self
                    .logs
                    .iter()
                    .position(|log| log.name.as_str().as_bytes() == name)?;
                let number = u64::from_le_bytes(rest[8..16].try_into().ok()?);
                Some(Stored {
                    log,
                    number,
                    mark,
                    row,
                })
            }
            _ => None,
        });
        let records: Vec<_> = records.collect();
        let victims = self.choose_victims(at, &records);
        let Some(victim) = victims.last() else {
            return;
        };
        for Stored { row, .. } in &victims {
            // In the header or in the envelope.
            let (file, offset) = (
                format!("_shared.{}", row.file),
                row.offset + self.rng.below(60),
            );
            self.hosts[at.host].disk.flip(&file, Some(offset));
            self.line(at, || format!("damaged: {row}"));
        }
        self.note_damage(at.host, None);
        for one in running {
            let facts = &mut self[one].facts;
            let follows = |(place, is_exact)| is_exact && victim.mark < place && place <= durable;
            facts.must_be_kept =
                was_whole && one.log != victim.log && facts.records.newest.is_some_and(follows);
        }
    }

    /// Returns records of one log, in order.
    fn choose_victims<'a>(&mut self, at: At, records: &'a [Stored]) -> Vec<&'a Stored> {
        let own = |log| records.iter().filter(move |one| one.log == log);
        for log in 0..self.logs.len() {
            // Without these, a copy of an older record looks like the end of the log.
            let last = own(log).next_back().map_or(0, |last| last.number);
            let newer: Vec<_> = own(log).filter(|one| one.number > last).collect();
            if !newer.is_empty() {
                return newer;
            }
        }
        let aimed = own(at.log).next_back().filter(|_| self.rng.one_in(2));
        let any = records.get(self.rng.below(records.len().max(1) as u64) as usize);
        aimed.or(any).into_iter().collect()
    }

    fn lose_journal(&mut self, host: usize) {
        self.crash(host, Some(Survival::Everything));
        let disk = &self.hosts[host].disk;
        disk.repair();
        let names = disk.list().expect("the disk works");
        for name in names.iter().filter(|name| name.starts_with("_shared.")) {
            disk.remove(name).expect("the disk works");
        }
        disk.sync_dir().expect("the disk works");
        self.note_damage(host, None);
        for at in self.logs_of(host) {
            self[at].facts.must_be_kept = false;
        }
    }

    /// Replaces the disk of a stopped host.
    pub(super) fn wipe(&mut self, host: usize) {
        self.hosts[host].disk.wipe();
        self.hosts[host].journal = (None, false);
        for at in self.logs_of(host) {
            self.logs[at.log].has_lost = true;
            self[at].facts.on_removed();
            self[at].facts.must_be_marked = false;
            self[at].repair = None;
        }
    }

    /// Sends a command to any host that has the log open.
    pub(super) fn on_write(&mut self, log: usize) -> Verdict {
        let is_flood = self.logs[log].load == Load::Flood && self.stage != Stage::Healed;
        let longest = if is_flood || self.stage != Stage::Faults {
            120
        } else {
            500
        };
        self.within(longest, Happening::Write(log));
        let is_wanted = |at: &At| {
            let (slot, load) = (&self[*at], self.logs[log].load);
            let is_idle = slot
                .running
                .as_ref()
                .is_some_and(|one| one.state.open_commands == 0);
            let is_steady = load == Load::Steady && self.stage == Stage::Faults;
            self.is_active(*at)
                && (is_flood || is_steady || (is_idle && slot.facts.served <= self.since))
        };
        let wanted: Vec<_> = self.places(log).filter(is_wanted).collect();
        if wanted.is_empty() {
            return Ok(());
        }
        let at = self.pick(&wanted);
        if self.pressure(at).refuses {
            self.trace.mark("a log refused commands under pressure");
            return Ok(());
        }
        self.requests += 1;
        let entry = Entry {
            key: if is_flood { Key::Cell(0) } else { Key::List(0) },
            change: Some(self.requests),
            filling: self.rng.below(if is_flood { 7_000 } else { 500 }) as u32,
            level: ReadLevel::Linearizable,
        };
        let command = Ledger::default().command(&entry).expect("a write");
        let ticket = Ticket(self.requests);
        self.running(at)
            .commands
            .insert(ticket, fingerprint(0, &command));
        self.logs[log].waits_since.get_or_insert(self.now);
        self.attempt(at, |this| this.turn(at, Input::Submit(ticket, command)))
    }

    /// Lets the operator appoint primaries, order foundings and free disks, and goes on to the next stage.
    pub(super) fn on_look(&mut self) -> Verdict {
        self.agenda
            .put(self.now.after(Duration::from_millis(250)), Happening::Look);
        for host in 0..self.hosts.len() {
            if self.hosts[host].full_until <= self.now {
                self.hosts[host].disk.limit(None);
            }
            self.check_bounds(host)?;
            self.check_full_disk(host)?;
        }
        for log in 0..self.logs.len() {
            let at = At {
                host: self.rng.below(self.hosts.len() as u64) as usize,
                log,
            };
            if self.is_active(at) {
                self.attempt(at, |this| this.assist(at))?;
            }
        }
        if self.now >= self.plan.heals && (self.stage == Stage::Faults || self.has_served()?) {
            self.next_stage();
        }
        Ok(())
    }

    fn assist(&mut self, at: At) -> super::world::Step {
        let log = &mut self.logs[at.log];
        let is_late = |since: &mut Moment| since.after(Duration::from_secs(2)) < self.now;
        if log.protocol.needs_promotion() && log.waits_since.take_if(is_late).is_some() {
            self.line(at, || "promoted".to_owned());
            self.turn(at, Input::Promote)?;
        }
        if self.logs[at.log].is_ordered && self[at].facts.history.is_none() {
            self.decide(at, None, |admission, now| {
                admission.order_founding(now).map(Result::unwrap_or_default)
            })?;
            self.turn(at, Input::Nothing)?;
        }
        Ok(())
    }

    fn next_stage(&mut self) {
        let stage = match self.stage {
            Stage::Faults => Stage::Beside,
            Stage::Beside => Stage::Healed,
            _ => Stage::Done,
        };
        (self.stage, self.since) = (stage, self.now);
        self.trace.line(self.now, None, || format!("{stage:?}"));
        for host in 0..self.hosts.len() {
            for link in &mut self.links[host] {
                (link.cut_until, link.bad_until) = (Moment::START, Moment::START);
            }
            let one = &mut self.hosts[host];
            one.disk.repair();
            (one.down_until, one.full_until) = (Moment::START, one.full_until.min(self.now));
            self.within(10, Happening::Start(host));
            for at in self.logs_of(host) {
                if self[at].closed_until != NEVER || stage == Stage::Healed {
                    self[at].closed_until = self.now;
                    self.within(10, Happening::Tend(at));
                }
            }
        }
    }
}
