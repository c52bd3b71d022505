//! Faults of hosts with several logs, and what their programs and operators do to a log.

use std::time::Duration;

use quorate_core::{Change, Mark, Member};
use quorate_journal::{Disk, Keep, Row, SegmentItem, inspect, read_payload};

use crate::checker::Verdict;
use crate::disk::CallFault;
use crate::world::directory::Task;
use crate::world::journal::JournalStep;
use crate::world::{At, Event, World};
use crate::{HostFault, Moment, Rot, Survival};

/// Durable record in a shared journal.
struct Stored {
    log: usize,
    /// Number among the records of its log.
    number: u64,
    mark: Mark,
    row: Row,
}

impl World<'_> {
    pub(in crate::world) fn any_survival(&mut self) -> Survival {
        self.pick(&[
            Survival::Nothing,
            Survival::Everything,
            Survival::Prefix,
            Survival::Sectors,
        ])
    }

    /// In some runs, sometimes lets one of the next `calls` of the disk fail.
    pub(in crate::world) fn aim(&mut self, host: usize, calls: u64) {
        // The first founding would take most of the run otherwise.
        let rarity = if self.now.0 < 250_000_000 { 40 } else { 8 };
        if self.is_aiming && self.rng.one_in(rarity) {
            self.fail_call(host, calls);
        }
    }

    pub(in crate::world) fn fail_call(&mut self, host: usize, calls: u64) {
        let fault = self.pick(&[CallFault::Io, CallFault::Kill, CallFault::Crash]);
        self.hosts[host].survival = self.any_survival();
        self.hosts[host].disk.plan(1 + self.rng.below(calls), fault);
    }

    pub(super) fn begin_host_fault(
        &mut self,
        at: At,
        fault: HostFault,
        lasts: Duration,
    ) -> Verdict {
        let runs = self.is_active(at);
        match fault {
            HostFault::Aimed => self.is_aiming = true,
            HostFault::Close if runs && self.folders.is_some() && self[at].running.is_some() => {
                self.running_mut(at).engine.stop();
                self.turn_after(at, Duration::ZERO);
            }
            HostFault::Close if runs => {
                self.trace.mark("a log was opened again in a running host");
                self.close_for(at, lasts.as_millis() as u64);
            }
            HostFault::Stall(other) => {
                self.logs[at.log].is_stalled = true;
                for at in [at, self.place(other, at.log)] {
                    self.close(at);
                    self[at].closed_until = Moment(u64::MAX);
                }
            }
            HostFault::ExportAndImport if runs => return self.attempt(at, |this| this.export(at)),
            HostFault::ChangeMembers => return self.add_or_remove(at),
            HostFault::Remove if runs => self.remove(at, Task::Run),
            HostFault::RemoveEverywhere => self.remove_everywhere(at),
            HostFault::Halt if runs => {
                self.note_damage(at.host, Some(at.log));
                self[at].repair = Some(Keep::Nothing);
                self.close_for(at, 2_000);
            }
            HostFault::DamageLog | HostFault::DamageJournal | HostFault::DamageRunningJournal => {
                self.damage(at, fault);
            }
            HostFault::DamageRecord => self.damage_record(at),
            HostFault::LoseJournal => self.lose_journal(at.host),
            HostFault::Close | HostFault::ExportAndImport | HostFault::Remove | HostFault::Halt => {
            }
        }
        Ok(())
    }

    fn remove_everywhere(&mut self, at: At) {
        let is_missed = self.rng.one_in(2);
        if is_missed {
            let until = self.soon(6_000).max(self.hosts[at.host].down_until);
            self.hosts[at.host].down_until = until;
            self.kill(at.host);
            self.agenda.put(until, Event::Start(at.host));
        }
        for one in self.places_of(at.log) {
            if !is_missed || one != at {
                let is_founder = self.logs[at.log].cluster.members.contains(&self.id_of(one));
                self[one].facts.is_founded = false;
                self.remove(one, if is_founder { Task::Run } else { Task::Nothing });
            }
        }
        self.logs[at.log].is_ordered |= is_missed;
    }

    /// Lets the leader add the host of `at` to its log, or remove it.
    fn add_or_remove(&mut self, at: At) -> Verdict {
        let Some(leader) = self.newest_leader(at.log).filter(|it| self.is_active(*it)) else {
            return Ok(());
        };
        let id = self.id_of(at);
        let change = if self.running(leader).engine.configuration().contains(id) {
            Change::Remove(id)
        } else {
            Change::Add(Member::voter(id, ""))
        };
        self.ask_for(leader, change)
    }

    fn damage(&mut self, at: At, fault: HostFault) {
        let (prefix, kinds) = match fault {
            HostFault::DamageLog => (format!("{}.", self.logs[at.log].name), 2),
            HostFault::DamageJournal => ("_shared.".to_owned(), 3),
            _ => ("_shared.0".to_owned(), 2),
        };
        let goes_on = fault == HostFault::DamageRunningJournal;
        if self.hosts[at.host].process.is_none() {
            return;
        } else if !goes_on {
            self.crash(at.host, Some(Survival::Everything));
        } else if self.process(at.host).sync().is_ok() {
            self.wake_journal(at.host);
            self.journal_step(at.host, 2_000, JournalStep::Scrub);
        } else {
            return;
        }
        let rot = self.pick(&[Rot::Flip, Rot::Zeros, Rot::Lost][..kinds]);
        // Most records of a running journal are reclaimed before anybody reads them.
        for _ in 0..if goes_on { 12 } else { 1 } {
            if let Some(what) = self.hosts[at.host].disk.rot_in(&prefix, rot, &mut self.rng) {
                self.line(at, |_| what);
                for slot in &mut self.hosts[at.host].slots {
                    // As if the journal were lost, which may have had only this file.
                    slot.facts.may_lose_records |= rot == Rot::Lost;
                }
                // The damage may have taken the note of that.
                self[at].facts.is_alone &= fault != HostFault::DamageLog;
                self.note_damage(at.host, (fault == HostFault::DamageLog).then_some(at.log));
            }
        }
    }

    /// Ends a host, damages durable records of one log, and notes the logs that have to be kept.
    fn damage_record(&mut self, at: At) {
        if self.hosts[at.host].process.is_none() {
            return;
        }
        let (disk, was_whole) = (
            self.directory(at.host).journal_disk(),
            !self.hosts[at.host].is_journal_damaged,
        );
        let running = self
            .logs_of(at.host)
            .filter(|one| self[*one].running.is_some());
        let running: Vec<_> = running.collect();
        self.crash(at.host, Some(Survival::Everything));
        self.hosts[at.host].disk.repair();
        let Ok(rows) = inspect(disk.clone()) else {
            return;
        };
        let durable = rows.watermark;
        let records = rows.filter_map(|row| match row.what {
            SegmentItem::Record { mark, .. } if mark <= durable => {
                let payload = read_payload(&disk, &row).expect("the disk works");
                let (name, rest) = payload[2..].split_at(payload[1].into());
                let mut logs = self.logs.iter();
                let log = logs.position(|log| log.name.as_str().as_bytes() == name)?;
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
            let offset = row.offset + self.rng.below(60);
            self.hosts[at.host]
                .disk
                .flip(&format!("_shared.{}", row.file), Some(offset));
            self.line(at, |_| format!("damaged: {row}"));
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
            // The host starts with a new journal, and each log is refused by itself.
            (self[at].facts.must_be_kept, self[at].facts.may_lose_records) = (false, true);
        }
    }
}
