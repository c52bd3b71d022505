//! Troubles, size and rate of this host's copies, and which of their faults leave the host ready.

use std::time::Duration;

use quorate_core::{Instant, Position};

use super::Keeper;
use super::round::Round;
use crate::catalog::{CopyId, LogId};
use crate::driver::{CopyState, LogState};
use crate::report::{Archived, CopyReport, Notes, Pace, Progress, Report, Usage};
use crate::trouble::{Trouble, Troubles};
use crate::view::thresholds::{STALL, WITHOUT_QUORUM};
use crate::view::{Blame, Excuse};

/// Time over which the rate of commands is measured.
const RATE_PERIOD: Duration = Duration::from_secs(5);
/// Time after which a host that was never heard counts as down.
const FIRST_REPORT_WITHIN: Duration = Duration::from_secs(60);

/// Measurement of the commands that one copy applies.
#[derive(Debug, Default)]
pub(crate) struct Meter {
    /// Time and applied log index at the beginning of the present period.
    began: Option<(Instant, Position)>,
    per_second: u64,
}

impl Meter {
    /// Returns the usage of a copy. What it applies while it catches up is no load of clients.
    pub(crate) fn usage(&mut self, now: Instant, state: &LogState, is_live: bool) -> Usage {
        let (at, applied) = *self.began.get_or_insert((now, state.applied));
        if !is_live {
            *self = Self::default();
        } else if now.since(at) >= RATE_PERIOD {
            let commands = state.applied.get().saturating_sub(applied.get());
            let millis = now.since(at).as_millis();
            self.per_second = ((u128::from(commands) * 1000 + millis / 2) / millis) as u64;
            self.began = Some((now, state.applied));
        }
        Usage {
            bytes: state.copy.bytes,
            commands_per_second: self.per_second,
        }
    }
}

/// Knowledge about a copy since the start of this host. It outlasts each opening.
#[derive(Debug, Default)]
pub(super) struct Noted {
    pub(super) notes: Notes,
    meter: Meter,
    /// Its last halt. A copy that ends at a command is opened again and again, and is not mended
    /// while it replays its way there.
    halt: Option<Trouble>,
    /// `true` once it has applied all that was committed.
    has_applied: bool,
    faulty_since: Option<Instant>,
}

impl Noted {
    pub(super) fn follow(&mut self, now: Instant, copy: Option<&CopyState>, progress: &Progress) {
        let state = copy.and_then(|copy| copy.log.as_ref());
        let is_open = copy.is_some_and(|copy| copy.is_open);
        let is_live = progress.applies && progress.pace == Pace::Live;
        let mut troubles = state.map_or_default(Trouble::all_of);
        let unopened = copy
            .filter(|_| !is_open)
            .and_then(|copy| copy.halted.as_ref());
        if let Some(Trouble::Halted { .. }) = troubles.first() {
            self.halt = Some(troubles.remove(0));
        } else if let Some(halted) = unopened {
            self.halt = Some(Trouble::halted(halted));
        } else if let Some(Trouble::Halted { index, .. }) = self.halt
            && (is_live || state.is_none_or(|state| state.applied >= index))
        {
            self.halt = None;
        }
        troubles.retain(|trouble| is_open && !trouble.is_step());
        troubles.splice(..0, self.halt.clone());
        self.notes.troubles = Troubles(troubles);
        self.notes.usage = state.map_or_default(|state| self.meter.usage(now, state, is_live));
        let archive = state.and_then(|state| state.copy.archive.as_deref());
        self.notes.archive.0 = archive.map(|archive| Archived {
            position: archive.position,
            time: archive.time,
            behind: archive.behind,
        });
        self.has_applied |= progress.applies;
    }

    /// Returns `true` if its rate is zero, and stays so while it has `applied` no more than this.
    pub(super) fn is_at_rest(&self, applied: Position) -> bool {
        let meter = &self.meter;
        meter.per_second == 0 && meter.began.is_some_and(|(_, before)| before == applied)
    }

    /// Adds that the disk hangs. Only a halt is more urgent.
    pub(super) fn blame_disk(&mut self) {
        let place = usize::from(self.halt.is_some());
        self.notes.troubles.0.insert(place, Trouble::DiskHangs);
    }
}

impl Keeper {
    /// Notes since when each copy has a fault, and whether the other copies have confirmed it.
    pub(super) fn follow_faults(&mut self, round: &Round) {
        let (own, now) = (self.id(), self.now());
        for id in &round.copies {
            let Some(noted) = self.copies.get_mut(id).map(|kept| &mut kept.noted) else {
                continue;
            };
            let fault = self.heard.copy(own, *id).and_then(CopyReport::fault);
            let blame = fault.and_then(|fault| {
                Some(
                    self.heard
                        .blame(own, &fault, *id, self.catalog.log_of(*id)?),
                )
            });
            noted.faulty_since = blame.and(noted.faulty_since.or(Some(now)));
            noted.notes.is_fault_shared = blame == Some(Blame::Log);
        }
    }

    /// Returns the last reported progress of a log's archive. That in the view may be 10 s older.
    pub fn archived(&self, id: LogId) -> Option<Archived> {
        let log = self
            .catalog
            .logs
            .get(&id)
            .filter(|log| !log.is_in_memory())?;
        self.heard.archived(CopyId::new(id, log.birth))
    }

    /// Returns the longest time for which any host keeps old moments in the archive. `None` while
    /// a host that may have an archive has not told its setting.
    pub fn longest_keep(&self) -> Option<Duration> {
        let mut longest = Duration::ZERO;
        for (host, _) in self.catalog.members() {
            let Some(report) = self.heard.last_reports().find(|report| report.id == host) else {
                if self.heard.silent_for(host) < FIRST_REPORT_WITHIN {
                    return None;
                }
                continue;
            };
            let mut notes = report.copies.values().map(|copy| copy.notes.archive);
            match report.details.archive {
                Some(settings) => longest = longest.max(settings.keep),
                // Release 0.1.4 is not refused, and uploads without telling its setting.
                None if notes.any(|note| note.0.is_some()) => return None,
                None => {}
            }
        }
        Some(longest)
    }

    /// Returns `true` if no host is known to upload with an older format than this one. With
    /// `hears_all`, each host also has to be heard.
    pub fn hosts_know_archive_format(&self, format: u8, hears_all: bool) -> bool {
        let is_older = |report: &Report| {
            let mut notes = report.copies.values().map(|copy| copy.notes.archive);
            match report.details.archive {
                Some(settings) => settings.format < format,
                None => !report.is_confirmed || notes.any(|note| note.0.is_some()),
            }
        };
        self.catalog.members().all(|(host, _)| {
            let report = self.heard.report(host);
            report.map_or(!hears_all, |report| !is_older(report))
        })
    }

    /// Returns `true` if each host of a log has the catalog with this serial number, and
    /// a program that holds back
    /// the first writes to a log that is being replaced.
    pub fn all_hold_first_writes(&self, id: LogId, serial: u64) -> bool {
        let Some(log) = self.catalog.logs.get(&id) else {
            return false;
        };
        let hosts = self.catalog.members().map(|(host, _)| host);
        hosts
            .filter(|host| self.catalog.is_on(log, *host))
            .all(|host| {
                self.heard.report(host).is_some_and(|report| {
                    report.serial >= serial && report.details.archive.is_some()
                })
            })
    }

    /// Says whether this host can be ready although this copy applies no commands.
    pub fn excuse(&self, id: CopyId) -> Excuse {
        let Some((kept, log)) = self.copies.get(&id).zip(self.catalog.log_of(id)) else {
            return Excuse::None;
        };
        let Noted {
            has_applied,
            faulty_since,
            ..
        } = kept.noted;
        let lasted = faulty_since.map_or(Duration::ZERO, |since| self.now().since(since));
        let fault = self.heard.copy(self.id(), id).and_then(CopyReport::fault);
        let is_excused = match fault.map(|fault| self.heard.blame(self.id(), &fault, id, log)) {
            Some(Blame::Log | Blame::ProbablyLog) => true,
            Some(Blame::Undecided) => has_applied || lasted >= WITHOUT_QUORUM,
            // A live copy may reach the command that much later.
            Some(Blame::Copy) => has_applied && lasted < STALL,
            // The first host with the mended program finds no quorum among copies that hang.
            None if self.heard.shared_fault(id, log).is_some() => self
                .view()
                .log_with_id(id.log)
                .is_some_and(|health| health.leader.is_none()),
            None if has_applied => return Excuse::NewFault,
            None => false,
        };
        if is_excused {
            Excuse::Any
        } else {
            Excuse::None
        }
    }
}
