//! Checks of what a directory keeps over starts, removals and damage.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_core::{Incarnation, Life, Mark, NodeId, Position, Rng};
use quorate_engine::{Environment, LogDirectory, Store};
use quorate_journal::{JournalError, SharedHead};

use crate::Moment;
use crate::checker::{Verdict, fingerprint};
use crate::disk::SimDisk;
use crate::world::directory::Task;
use crate::world::{At, Family, World};

/// Upper bound of what the journal and the host add to a record, in bytes.
const OVERHEAD: u64 = 80;

/// Facts about the directory of a log on a host. The checks use these, not the records of the host.
#[derive(Clone, Default)]
#[expect(clippy::struct_excessive_bools, reason = "each is a fact of its own")]
pub(in crate::world) struct Facts {
    /// Disk id at the last opening. `None` if there was none since the last removal.
    pub disk: Option<Incarnation>,
    /// Records in the shared journal.
    pub records: Records,
    /// Number of its syncs that were done inline, less those that the journal has done.
    pub inline_surplus: i64,
    /// Index of its history.
    pub history: Option<usize>,
    /// Start number of the last opening of this directory, and those of all before it.
    pub life: Life,
    pub lives: BTreeSet<Life>,
    /// Times of its first and of its last opening.
    pub first_start: Moment,
    pub last_start: Moment,
    /// Last time at which it or one before it ran without a history.
    pub last_empty: Option<Moment>,
    /// Last time at which it was not admitted, because it was empty or retired.
    pub last_waiting: Option<Moment>,
    /// Its start at that time, and the first one that reported the admission. Its claim has the
    /// number of a start from the one to the other.
    pub waited_in: Life,
    pub admitted_in: Life,
    pub may_be_there: bool,
    pub may_be_gone: bool,
    /// `true` if a repair may have drawn another disk id.
    pub may_be_new: bool,
    /// `true` once an opening has been completed.
    pub is_begun: bool,
    pub is_damaged: bool,
    /// `true` if damage to the shared journal may have taken its records.
    pub is_hit: bool,
    /// `true` if its records prove that the damage to the shared journal has taken none.
    pub must_be_kept: bool,
    /// `true` once a start has had the permission to set its records aside.
    pub may_lose_records: bool,
    /// `true` if it has stored that it is the only voter, and if it has ever been the only new one.
    pub is_alone: bool,
    pub was_alone: bool,
    /// `true` once its admission has seen a change of members, or accepted one that is no founder.
    pub has_seen_change: bool,
    pub has_met_joiner: bool,
    /// `true` if a directory with such a change was removed, and the program has not cleared the mark.
    pub must_be_marked: bool,
    /// `true` if the program knows that the log is founded.
    pub is_founded: bool,
    /// `true` once it has opened this directory without founding.
    pub joins: bool,
    pub is_admitted: bool,
    /// `true` if it has decided to draw the ids of sessions.
    pub draws_sessions: bool,
    /// `true` while it votes, or did when it stopped.
    pub is_voting: bool,
    /// `true` if it has ever voted.
    pub has_voted: bool,
    /// `true` if it has all that it has confirmed, and votes whenever it runs.
    pub is_intact: bool,
    /// `true` if another directory has asked for its id since.
    pub is_contested: bool,
    /// Time at which it last asked for its id, and `true` if a peer has accepted it since.
    pub claimed: Moment,
    pub is_accepted: bool,
    /// If another directory has voted under its id since: the peers that still take its messages.
    pub retired: Option<Vec<NodeId>>,
    /// Position that the other directory had committed by then.
    pub retired_at: Option<Position>,
    /// Start after which it was copied, if it is a copy that was not readmitted since.
    pub copied_after: Option<Life>,
    /// Latest start of each peer that it has accepted.
    pub met: BTreeMap<NodeId, Life>,
    /// Peers of which it has accepted several starts, one bit each.
    pub met_twice: u64,
    /// Log indexes of the configuration that it has used last, and of its last durable entry.
    pub configured: Position,
    pub durable: Position,
    /// `true` if no present copy has a say in its quorum, as far as it knew when it was closed.
    pub needs_nobody: bool,
    /// `true` if no checker follows it: it is in memory, or an older copy that needs nobody.
    pub is_unchecked: bool,
}

impl Facts {
    /// Returns `true` if it is intact, and no other directory has asked for its id.
    pub(in crate::world) const fn is_whole(&self) -> bool {
        self.is_intact && !self.is_contested && self.retired.is_none()
    }

    pub(in crate::world) fn on_removed(&mut self) {
        *self = Self {
            lives: std::mem::take(&mut self.lives),
            last_empty: self.last_empty,
            is_founded: self.is_founded,
            must_be_marked: self.must_be_marked || self.has_seen_change || self.has_met_joiner,
            ..Self::default()
        };
    }
}

/// Records that a directory has written.
#[derive(Clone, Default)]
pub(in crate::world) struct Records {
    /// Fingerprint and size of each, from the first.
    all: Vec<(u64, u64)>,
    /// First record that the log needs.
    needed: Mark,
    /// First record that the host may still hold.
    held: Mark,
    pub durable: Mark,
    /// Place of the last one of this run in the shared journal, and `true` if its envelope names the
    /// first needed one.
    pub newest: Option<(Mark, bool)>,
}

impl Records {
    pub(in crate::world) fn append(&mut self, print: u64, bytes: u64) {
        self.all.push((print, bytes));
    }

    pub(in crate::world) const fn on_placed(&mut self, place: Mark) {
        self.newest = Some((place, true));
    }

    pub(in crate::world) fn reclaim(&mut self, below: Mark) {
        self.newest = self.newest.map(|(place, _)| (place, false));
        self.needed = self.needed.max(below);
        // The last durable record stays in any case.
        self.held = self.held.max(below.min(self.durable));
    }

    pub(super) fn held_bytes(&self) -> u64 {
        let held = self
            .all
            .iter()
            .skip(self.held.get().saturating_sub(1) as usize);
        held.map(|(_, bytes)| bytes + OVERHEAD).sum()
    }
}

impl World<'_> {
    /// Notes damage to the files of a log, or with `None` to the shared journal.
    pub(in crate::world) fn note_damage(&mut self, host: usize, log: Option<usize>) {
        self.hosts[host].is_journal_damaged |= log.is_none();
        for at in self
            .logs_of(host)
            .filter(|at| log.is_none_or(|log| log == at.log))
        {
            self.logs[at.log].has_lost = true;
            let facts = &mut self[at].facts;
            facts.is_intact = false;
            if log.is_some() {
                (facts.is_damaged, facts.has_met_joiner) = (true, false);
            } else {
                facts.is_hit = true;
            }
        }
    }

    /// Notes the disk id of the shared journal at a start.
    pub(in crate::world) fn note_journal(&mut self, host: usize, found: Incarnation) {
        if self.hosts[host].journal_id.replace(found) != Some(found)
            && self.hosts[host].is_journal_damaged
        {
            self.trace.mark("the shared journal was replaced");
            self.note_damage(host, None);
            self.hosts[host].is_journal_damaged = false;
        }
    }

    /// Checks a host that does not start: its damaged journal may hold the only copy of a log.
    pub(in crate::world) fn check_refused_host(
        &self,
        host: usize,
        error: &JournalError,
    ) -> Verdict {
        // Without its own files, a log cannot show that it has other voters.
        let may_be_alone = |at: At| self[at].facts.was_alone || self[at].facts.is_damaged;
        let is_excused = self.hosts[host].is_journal_damaged
            && matches!(error, JournalError::Config(_))
            && self.logs_of(host).any(may_be_alone);
        let invariant = "a whole log is not refused (M4)";
        self.ensure(is_excused, At::only(host), invariant, || error.to_string())
    }

    pub(in crate::world) fn is_only_voter(&self, at: At) -> bool {
        let members = self.running(at).engine.configuration();
        members.votes(self.id_of(at)) && members.voters().len() == 1 && !members.is_joint()
    }

    /// Notes an opening as one of these `founders`. A sole founder is the only voter, also if its
    /// start fails before the first turn.
    pub(in crate::world) fn note_founders(&mut self, at: At, founders: &[NodeId]) {
        let is_sole_founder = founders == [self.id_of(at)];
        self[at].facts.was_alone |= is_sole_founder;
    }

    /// Notes after a turn whether a log has other voters.
    pub(in crate::world) fn note_voters(&mut self, at: At) {
        let (configured, facts) = (self.running(at).state.status.configured, &self[at].facts);
        if configured != facts.configured || facts.last_start == self.now {
            // Also in a joint configuration, whose successor it could have committed by itself since.
            let is_last = self.running(at).engine.configuration().voters() == [self.id_of(at)];
            let (is_alone, facts) = (self.is_only_voter(at), &mut self[at].facts);
            facts.was_alone |= is_last;
            facts.is_alone &= is_alone;
        }
    }

    /// Notes the logs whose records a start may set aside, if it `repairs`.
    pub(in crate::world) fn note_start(&mut self, host: usize, repairs: bool) {
        let may_repair = repairs && self.hosts[host].is_journal_damaged;
        for slot in &mut self.hosts[host].slots {
            slot.facts.may_lose_records |= may_repair && !slot.facts.is_alone;
        }
    }

    /// Sometimes checks that another member refuses a copy of this disk, if that is whole.
    pub(in crate::world) fn check_foreign_start(&mut self, host: usize) -> Verdict {
        let one = &self.hosts[host];
        let has_owner = match self.family {
            Family::Faults => {
                one.losses.has_founders && !one.losses.is_spoilt && one.losses.loss.is_none()
            }
            Family::Histories => one.slots[0].facts.is_intact,
            Family::Hosts => one.journal_id.is_some() && !one.is_journal_damaged,
        };
        // The check leaves the run as it is.
        let mut rng = Rng::new(self.plan.seed ^ self.now.0);
        if !has_owner || !rng.one_in(16) {
            return Ok(());
        }
        let copy = SimDisk::new(rng.fork());
        copy.go_back(self.hosts[host].disk.image());
        let environment = Environment::new(self.now.0, Some(1), rng.next());
        let mut settings = self.settings(host);
        if rng.one_in(2) {
            settings.id.0 += 1;
        } else {
            settings.cluster.0 += 1;
        }
        let starts = if self.family == Family::Hosts {
            LogDirectory::open(copy, &settings, environment).is_ok()
        } else {
            Store::open(copy, &settings, environment).is_ok()
        };
        self.trace.mark("the disk of another member was refused");
        let invariant = "a disk serves only its own member (C7)";
        self.ensure(!starts, At::only(host), invariant, || {
            format!("{settings:?}")
        })
    }

    /// Checks a directory that is refused or retired.
    ///
    /// A new sole founder has to stop if a host calls that has missed the removal of the log. It
    /// could as well have lost its disk.
    pub(in crate::world) fn check_refusal(&mut self, at: At, why: &str) -> Verdict {
        let facts = &self[at].facts;
        let has_former = |other: At| {
            self[other]
                .facts
                .history
                .is_some_and(|it| Some(it) != facts.history)
        };
        let gives_way =
            facts.was_alone && facts.met.is_empty() && self.all_of(at.log).any(has_former);
        let invariant = match self.family {
            Family::Hosts => "a whole log is not refused (M4)",
            Family::Faults | Family::Histories => "a whole disk is not retired (H5)",
        };
        self.ensure(!facts.is_whole() || gives_way, at, invariant, || {
            why.to_owned()
        })?;
        self[at].facts.is_intact = false;
        Ok(())
    }

    /// Checks a repair that has `moved` this many files.
    pub(in crate::world) fn check_repair(&mut self, at: At, moved: usize) -> Verdict {
        let facts = &self[at].facts;
        let loses = self.places.len() == 1 || (moved > 0 && !facts.is_damaged);
        let what = || format!("it was repaired, and {moved} files were set aside");
        self.ensure(
            !(facts.has_voted && loses),
            at,
            "no copy is given up (H6)",
            what,
        )?;
        self[at].facts.is_voting = false;
        self.trace
            .mark("an outdated or damaged directory was repaired");
        Ok(())
    }

    /// Checks at the start of a host whether it has a log.
    pub(in crate::world) fn check_presence(&mut self, at: At) -> Verdict {
        let Ok(is_there) = self.directory(at.host).has(&self.logs[at.log].name) else {
            return Ok(());
        };
        if is_there {
            self.check_kept(at)?;
        } else if self[at].facts.disk.is_some() && !self[at].facts.is_begun {
            self.trace.mark("a founding was cut off");
            self[at].facts.on_removed();
        }
        let facts = &self[at].facts;
        let holds = !is_there || facts.may_be_there;
        self.ensure(holds, at, "a removed log never returns (M2)", || {
            "it is there".to_owned()
        })?;
        let is_lost = !is_there && facts.disk.is_some() && !facts.may_be_gone;
        self.ensure(!is_lost, at, "a log gets back its records (M1)", || {
            "it is gone".to_owned()
        })?;
        let is_wanted =
            matches!(&self[at].task, Task::Remove(next) if !matches!(**next, Task::Nothing));
        if is_there && facts.may_be_gone && is_wanted {
            // The program has forgotten the removal, so the log has to be whole.
            self.trace
                .mark("a log came back after a removal that failed");
            (self[at].task, self[at].facts.may_be_gone) = (Task::Run, false);
        }
        Ok(())
    }

    /// Checks at the start of a host that damage has cost no log whose records show that it was not hit.
    fn check_kept(&mut self, at: At) -> Verdict {
        let (host, disk) = (
            &self.hosts[at.host],
            self.directory(at.host).disk(&self.logs[at.log].name),
        );
        let stream = SharedHead::stream(&disk, host.journal_id.expect("it was just opened"));
        let is_damaged = host.is_journal_damaged;
        let must_be_kept = std::mem::take(&mut self[at].facts.must_be_kept);
        let Ok(is_kept) = stream.map(|stream| stream.is_some()) else {
            return Ok(());
        };
        if is_kept && !is_damaged && std::mem::take(&mut self[at].facts.is_hit) {
            self.trace
                .mark("a log kept its records in a damaged journal");
        }
        let facts = &self[at].facts;
        let is_changing = facts.may_be_new || facts.may_be_gone || !facts.is_begun;
        let holds = is_kept
            || facts.may_lose_records
            || facts.is_damaged
            || is_changing
            || self.is_in_memory(at.log);
        let what = || "it starts without the records of this log".to_owned();
        self.ensure(
            holds,
            at,
            "a host that may not repair is refused (M4)",
            what,
        )?;
        let invariant = "damage costs only the logs that it may have hit (M4)";
        self.ensure(is_kept || !must_be_kept, at, invariant, || {
            "it was given up".to_owned()
        })
    }

    /// Checks the answer of a host that does not have the log, and is asked to found it.
    pub(in crate::world) fn check_mark(&self, at: At, refuses: bool) -> Verdict {
        let holds = if refuses {
            self.logs[at.log].may_have_changed
        } else {
            !self[at].facts.must_be_marked
        };
        let invariant = "a removal leaves a mark if members have changed (H2)";
        self.ensure(holds, at, invariant, || format!("refused: {refuses}"))
    }

    /// Checks the disk id, the start number and the records of a directory that was just opened.
    pub(in crate::world) fn check_opening(&mut self, at: At, store: &Store<SimDisk>) -> Verdict {
        let (disk, life, now) = (Some(store.incarnation()), store.life(), self.now);
        let before = std::mem::replace(&mut self[at].facts.life, life);
        if self.family == Family::Faults {
            // Its faults change disks without a repair, and tell the checkers themselves.
            return Ok(());
        }
        let facts = &self[at].facts;
        let (is_new, is_repaired) = (facts.disk != disk, facts.may_be_new);
        let holds = !is_new || facts.disk.is_none() || is_repaired;
        self.ensure(holds, at, "a log gets back its records (M1)", || {
            "it has another disk id".to_owned()
        })?;
        let is_later = (is_new || life > before) && !facts.lives.contains(&life);
        self.ensure(is_later, at, "a start number is never reused (M2)", || {
            format!("{life} after {before}")
        })?;
        if is_repaired && let Some(history) = self.history_mut(at) {
            history.checkers.on_loss(at.host);
        }
        let facts = &mut self[at].facts;
        if facts.disk.is_none() {
            facts.first_start = now;
        }
        (facts.disk, facts.may_be_new, facts.last_start) = (disk, false, now);
        facts.lives.insert(life);
        if store.stream().is_none() {
            return Ok(());
        }
        if is_new {
            (facts.records, facts.is_damaged, facts.is_hit) = (Records::default(), false, false);
            (facts.may_lose_records, facts.is_alone) = (false, false);
        }
        let found = store.shared_records();
        self.check_records(at, found)?;
        let records = &mut self[at].facts.records;
        records.durable = found.last().map_or(Mark::ZERO, |(mark, _)| *mark);
        records.newest = None;
        records.all.truncate(records.durable.get() as usize);
        records.held = found.first().map_or(Mark::ZERO, |(mark, _)| *mark);
        Ok(())
    }

    fn check_records(&self, at: At, found: &[(Mark, Bytes)]) -> Verdict {
        let Records {
            all,
            needed,
            durable,
            ..
        } = &self[at].facts.records;
        let first = found.first().map_or(Mark(1), |(mark, _)| *mark);
        for (expected, (mark, payload)) in (first.get()..).zip(found) {
            let summary = (fingerprint(expected, payload), payload.len() as u64);
            let is_own = mark.get() == expected && all.get(expected as usize - 1) == Some(&summary);
            self.ensure(
                is_own,
                at,
                "a log reads only its own records (M1, M2)",
                || format!("record {mark}"),
            )?;
        }
        let last = first.plus(found.len() as u64).prev();
        let is_complete = first <= Mark(1).max(*needed) && last >= *durable;
        let what = || format!("it has {first} to {last}, and needs {needed} to {durable}");
        self.ensure(is_complete, at, "a log gets back its records (M1)", what)
    }
}
