//! Invariants of hosts, by what the simulator knows of all their logs.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{Epoch, Incarnation, Life, Mark, NodeId, Position, RoleKind};
use quorate_host::{HistoryId, HistoryStatus, Standing, Store};
use quorate_journal::{JournalError, JournalRecord, SharedHead};

use super::directory::Task;

use super::member::Output;
use super::running::Frame;
use super::world::{At, World, id, index};
use crate::Moment;
use crate::checker::{Verdict, Violation, fingerprint};
use crate::disk::SimDisk;
use crate::host::Exit;

/// Longest time for which a member relies on the greeting of another one, with its delay.
const GREETING_AGE: Duration = Duration::from_secs(8);
/// Upper bound of what the journal and the host add to a record, in bytes.
const OVERHEAD: u64 = 80;

/// Facts about the directory of a log on a host. The checks use these, not the records of the host.
#[derive(Clone, Default)]
#[allow(clippy::struct_excessive_bools, reason = "each is a fact of its own")]
pub(super) struct Facts {
    /// Disk id at the last opening. `None` if there was none since the last removal.
    disk: Option<Incarnation>,
    pub(super) records: Records,
    pub(super) history: Option<HistoryId>,
    /// Start number of the last opening of this directory, and those of all directories.
    lives: (Life, BTreeSet<Life>),
    /// First opening of this directory, and the last time at which any ran without a history.
    empty: (Moment, Option<Moment>),
    pub(super) may_be_there: bool,
    pub(super) may_be_gone: bool,
    /// `true` if a repair may have drawn another disk id.
    pub(super) may_be_new: bool,
    is_admitted: bool,
    /// `true` once an opening has been completed.
    pub(super) is_begun: bool,
    is_damaged: bool,
    /// `true` if damage to the shared journal may have taken its records.
    is_hit: bool,
    /// `true` if its records prove that the damage to the shared journal has taken none.
    pub(super) must_be_kept: bool,
    /// `true` once its admission has seen a change of members, and once it has accepted a member that is no founder.
    pub(super) has_changed: (bool, bool),
    /// `true` if a directory with such a change was removed, and the program has not cleared the mark.
    pub(super) must_be_marked: bool,
    /// `true` if it has all that it has confirmed, and votes whenever it runs.
    pub(super) is_whole: bool,
    /// `true` if the program knows that the log is founded.
    pub(super) is_founded: bool,
    /// `true` once it has opened this directory without founding.
    pub(super) joins: bool,
    /// Time of the last reply to a client.
    pub(super) served: Moment,
}

/// Records that a directory has written.
#[derive(Clone, Default)]
pub(super) struct Records {
    /// Fingerprint and size of each, from the first.
    all: Vec<(u64, u64)>,
    /// Last [`Output::Reclaim`], and the first record that the host may still hold.
    reclaimed: (Mark, Mark),
    pub(super) durable: Mark,
    /// Place of the last one of this run in the shared journal, and `true` if its envelope names the first needed one.
    pub(super) newest: Option<(Mark, bool)>,
}

/// Everything that the members of one history have reported.
#[derive(Default)]
pub(super) struct History {
    /// Origin, start and number of the command at each position. `None` for other entries.
    committed: BTreeMap<Position, Option<(NodeId, Life, u64)>>,
    commands: BTreeMap<Position, u64>,
    digests: BTreeMap<Position, u64>,
    leaders: BTreeMap<Epoch, usize>,
    votes: BTreeMap<(Option<Incarnation>, Epoch), NodeId>,
    /// Last directory that has voted on each host, and the last position that it has committed.
    voters: BTreeMap<usize, (Option<Incarnation>, Position)>,
    /// First epoch in which a member has rested.
    rested_in: Option<Epoch>,
    /// Position of the last committed configuration.
    pub(super) configured: Position,
}

impl Facts {
    pub(super) fn on_removed(&mut self) {
        *self = Self {
            lives: (Life::ZERO, std::mem::take(&mut self.lives.1)),
            empty: self.empty,
            is_founded: self.is_founded,
            must_be_marked: self.must_be_marked || self.has_changed != (false, false),
            ..Self::default()
        };
    }
}

impl Records {
    pub(super) fn append(&mut self, record: &JournalRecord) {
        let parts: Vec<&[u8]> = std::iter::once(&record.head)
            .chain(&record.bodies)
            .map(|part| &part[..])
            .collect();
        self.all.push(summary(&parts.concat()));
    }

    pub(super) fn reclaim(&mut self, below: Mark) {
        self.newest = self.newest.map(|(place, _)| (place, false));
        // The last durable record stays in any case.
        self.reclaimed = (
            self.reclaimed.0.max(below),
            self.reclaimed.1.max(below.min(self.durable)),
        );
    }

    pub(super) fn needed_bytes(&self) -> u64 {
        let needed = self
            .all
            .iter()
            .skip(self.reclaimed.1.get().saturating_sub(1) as usize);
        needed.map(|(_, bytes)| bytes + OVERHEAD).sum()
    }
}

fn summary(payload: &[u8]) -> (u64, u64) {
    (fingerprint(0, payload), payload.len() as u64)
}

/// Stores the first `value` for a key. Returns `true` if it is the same as that.
fn agrees<K: Ord, V: Copy + PartialEq>(all: &mut BTreeMap<K, V>, key: K, value: V) -> bool {
    *all.entry(key).or_insert(value) == value
}

impl World<'_> {
    pub(super) fn ensure(
        &self,
        holds: bool,
        at: At,
        invariant: &'static str,
        what: impl FnOnce() -> String,
    ) -> Verdict {
        if holds {
            return Ok(());
        }
        let (name, host) = (&self.logs[at.log].name, id(at.host));
        Err(Violation::new(
            invariant,
            format!("log {name} on host {host}: {}", what()),
        ))
    }

    pub(super) fn committed(&self) -> u64 {
        let all = self.logs.iter().flat_map(|log| log.histories.values());
        all.map(|history| history.committed.len() as u64).sum()
    }

    /// Notes damage to the files of a log, or with `None` to the shared journal.
    pub(super) fn note_damage(&mut self, host: usize, log: Option<usize>) {
        self.hosts[host].journal.1 |= log.is_none();
        for at in self
            .logs_of(host)
            .filter(|at| log.is_none_or(|log| log == at.log))
        {
            self.logs[at.log].has_lost = true;
            let facts = &mut self[at].facts;
            facts.is_whole = false;
            if log.is_some() {
                (facts.is_damaged, facts.has_changed.1) = (true, false);
            } else {
                facts.is_hit = true;
            }
        }
    }

    /// Notes the disk id of the shared journal at a start.
    pub(super) fn note_journal(&mut self, host: usize, found: Incarnation) {
        let (known, is_damaged) = self.hosts[host].journal;
        if known != Some(found) {
            if is_damaged {
                self.trace.mark("the shared journal was replaced");
                self.note_damage(host, None);
            }
            self.hosts[host].journal = (Some(found), false);
        }
    }

    /// Checks a host that does not start: its damaged journal may hold the only copy of a log.
    pub(super) fn check_refused_host(&self, host: usize, error: &JournalError) -> Verdict {
        let is_excused = self.hosts[host].journal.1 && error.to_string().contains("the only voter");
        self.ensure(
            is_excused,
            At { host, log: 0 },
            "a whole log is not refused (M4)",
            || error.to_string(),
        )
    }

    /// A new sole founder has to stop if a host calls that has missed the removal. It could as well have lost its disk.
    pub(super) fn check_refusal(&self, at: At, exit: &Exit) -> Verdict {
        let facts = &self[at].facts;
        let has_former = |other: At| {
            let history = self[other].facts.history;
            history.is_some() && history != facts.history
        };
        let gives_way = matches!(exit, Exit::Refused(why, _) if why.contains("founded a cluster alone"))
            && self.places(at.log).any(has_former);
        self.ensure(
            !facts.is_whole || gives_way,
            at,
            "a whole log is not refused (M4)",
            || format!("{exit:?}"),
        )
    }

    /// Checks at the start of a host whether it has a log.
    pub(super) fn check_presence(&mut self, at: At) -> Verdict {
        let name = self.logs[at.log].name.clone();
        let Ok(is_there) = self.process(at.host).directory.has(&name) else {
            return Ok(());
        };
        if is_there {
            self.check_kept(at)?;
        } else if self[at].facts.disk.is_some() && !self[at].facts.is_begun {
            self.trace.mark("a founding was cut off");
            self[at].facts.on_removed();
        }
        let facts = &self[at].facts;
        self.ensure(
            !is_there || facts.may_be_there,
            at,
            "a removed log never returns (M2)",
            || "it is there".to_owned(),
        )?;
        let is_lost = !is_there && facts.disk.is_some() && !facts.may_be_gone;
        self.ensure(!is_lost, at, "a log gets back its records (M1)", || {
            "it is gone".to_owned()
        })?;
        if is_there
            && facts.may_be_gone
            && matches!(&self[at].task, Task::Remove(next) if !matches!(**next, Task::Nothing))
        {
            // The program has forgotten the removal, so the log has to be whole.
            self.trace
                .mark("a log came back after a removal that failed");
            (self[at].task, self[at].facts.may_be_gone) = (Task::Run, false);
        }
        Ok(())
    }

    /// Checks at the start of a host that damage has cost no log whose records show that it was not hit.
    fn check_kept(&mut self, at: At) -> Verdict {
        let (name, (journal, is_damaged)) = (&self.logs[at.log].name, self.hosts[at.host].journal);
        let process = self.hosts[at.host].process.as_ref();
        let disk = process.expect("the host runs").directory.disk(name);
        let stream = SharedHead::stream(&disk, journal.expect("it was just opened"));
        let must_be_kept = std::mem::take(&mut self[at].facts.must_be_kept);
        let Ok(is_kept) = stream.map(|stream| stream.is_some()) else {
            return Ok(());
        };
        if is_kept && !is_damaged && std::mem::take(&mut self[at].facts.is_hit) {
            self.trace
                .mark("a log kept its records in a damaged journal");
        }
        let invariant = "damage costs only the logs that it may have hit (M4)";
        self.ensure(is_kept || !must_be_kept, at, invariant, || {
            "it was given up".to_owned()
        })
    }

    /// Checks the answer of a host that does not have the log, and is asked to found it.
    pub(super) fn check_mark(&self, at: At, refuses: bool) -> Verdict {
        let holds = if refuses {
            self.logs[at.log].may_have_changed
        } else {
            !self[at].facts.must_be_marked
        };
        let invariant = "a removal leaves a mark if members have changed (H2)";
        self.ensure(holds, at, invariant, || format!("refused: {refuses}"))
    }

    pub(super) fn check_opening(&mut self, at: At, store: &Store<SimDisk>) -> Verdict {
        let (disk, life, now) = (Some(store.incarnation()), store.life(), self.now);
        let facts = &self[at].facts;
        let is_new = facts.disk != disk;
        self.ensure(
            !is_new || facts.disk.is_none() || facts.may_be_new,
            at,
            "a log gets back its records (M1)",
            || "it has another disk id".to_owned(),
        )?;
        let is_later = (is_new || life > facts.lives.0) && !facts.lives.1.contains(&life);
        self.ensure(is_later, at, "a start number is never reused (M2)", || {
            format!("{life} after {}", facts.lives.0)
        })?;
        let facts = &mut self[at].facts;
        if facts.disk.is_none() {
            facts.empty.0 = now;
        }
        if is_new {
            (facts.records, facts.is_damaged, facts.is_hit) = (Records::default(), false, false);
        }
        (facts.disk, facts.may_be_new, facts.lives.0) = (disk, false, life);
        facts.lives.1.insert(life);
        let found = store.shared_records();
        self.check_records(at, found)?;
        let records = &mut self[at].facts.records;
        records.durable = found.last().map_or(Mark::ZERO, |(mark, _)| *mark);
        records.newest = None;
        records.all.truncate(records.durable.get() as usize);
        records.reclaimed.1 = found.first().map_or(Mark::ZERO, |(mark, _)| *mark);
        Ok(())
    }

    fn check_records(&self, at: At, found: &[(Mark, Bytes)]) -> Verdict {
        let Records {
            all,
            reclaimed: (reclaimed, _),
            durable,
            ..
        } = &self[at].facts.records;
        let first = found.first().map_or(Mark(1), |(mark, _)| *mark);
        for (expected, (mark, payload)) in (first.get()..).zip(found) {
            let is_own =
                mark.get() == expected && all.get(expected as usize - 1) == Some(&summary(payload));
            self.ensure(
                is_own,
                at,
                "a log reads only its own records (M1, M2)",
                || format!("record {mark}"),
            )?;
        }
        let last = first.plus(found.len() as u64).prev();
        let is_complete = first <= Mark(1).max(*reclaimed) && last >= *durable;
        self.ensure(is_complete, at, "a log gets back its records (M1)", || {
            format!("it has {first} to {last}, and needs {reclaimed} to {durable}")
        })
    }

    pub(super) fn check_status(&mut self, at: At, status: &HistoryStatus) -> Verdict {
        let (known, now) = (self[at].facts.history, self.now);
        let stays = known.zip(status.id).is_none_or(|(known, id)| known == id);
        self.ensure(stays, at, "histories never mix (H1)", || {
            format!("{known:?}, and now {status:?}")
        })?;
        let facts = &mut self[at].facts;
        (facts.history, facts.is_admitted) =
            (known.or(status.id), status.standing == Standing::Admitted);
        facts.is_founded |= facts.history.is_some();
        if status.id.is_none() {
            facts.empty.1 = Some(now);
        }
        let (history, began) = (facts.history, facts.empty.0);
        self.running(at).own.history = history;
        let log = &self.logs[at.log];
        let Some(new) = status.id.filter(|id| !log.histories.contains_key(id)) else {
            return Ok(());
        };
        let was_empty = |founder: &NodeId| {
            let last = self[At {
                host: index(*founder),
                ..at
            }]
            .facts
            .empty
            .1;
            last.is_some_and(|last| last.after(GREETING_AGE) >= began)
        };
        let is_allowed = (log.is_ordered || log.founders.iter().all(was_empty))
            && (log.has_lost || log.histories.is_empty());
        self.ensure(
            is_allowed,
            at,
            "only all empty founders found anew (H2)",
            || format!("history {new}"),
        )?;
        if !log.histories.is_empty() {
            self.trace.mark("a log was founded again");
        }
        self.logs[at.log].histories.insert(new, History::default());
        Ok(())
    }

    pub(super) fn check_delivery(&self, at: At, frame: &Frame) -> Verdict {
        let running = self[at].running.as_ref().expect("the log is open");
        let (origin, accepted) = (frame.origin, running.accepted.get(&frame.from.host));
        let what = || {
            format!(
                "a message of {origin:?} for {:?}, after {accepted:?}",
                frame.meant_for
            )
        };
        let is_own = frame.from.log == at.log && frame.meant_for == Some(running.own.life);
        self.ensure(
            is_own,
            at,
            "a message reaches only the run that it is for (M2)",
            what,
        )?;
        let follows =
            accepted.is_some_and(|one| one.life == origin.life && one.serial >= origin.serial);
        self.ensure(follows, at, "a message follows its credentials (M2)", what)?;
        self.ensure(
            origin.history == running.own.history,
            at,
            "histories never mix (H1)",
            what,
        )
    }

    fn history(&mut self, at: At) -> Option<&mut History> {
        let id = self[at].facts.history?;
        self.logs[at.log].histories.get_mut(&id)
    }

    pub(super) fn check_output(&mut self, at: At, output: &Output) -> Verdict {
        let disk = self[at].facts.disk;
        let (holds, position) = match output {
            Output::Vote(epoch, vote) => {
                let is_same = self
                    .history(at)
                    .is_none_or(|all| agrees(&mut all.votes, (disk, *epoch), *vote));
                return self.ensure(is_same, at, "no host votes twice in an epoch (M2)", || {
                    format!("epoch {epoch}")
                });
            }
            Output::Commit(run) => {
                let (label, batch) = (run.batch.label(), &run.batch);
                let is_command = !batch.is_noop() && batch.configured().is_none();
                let holds = self.history(at).is_some_and(|all| {
                    if batch.configured().is_some() {
                        all.configured = all.configured.max(run.first);
                    }
                    (0..batch.len()).all(|nth| {
                        let command =
                            is_command.then(|| (label.origin, label.life, label.sequence + nth));
                        agrees(&mut all.committed, run.first.plus(nth), command)
                    })
                });
                (holds, run.first)
            }
            Output::Applied(position, print) => (
                self.history(at)
                    .is_some_and(|all| agrees(&mut all.commands, *position, *print)),
                *position,
            ),
            Output::Reply(ticket, position) => {
                let Some(print) = self.running(at).commands.remove(ticket) else {
                    return Ok(());
                };
                (self[at].facts.served, self.logs[at.log].waits_since) = (self.now, None);
                (
                    self.history(at)
                        .is_some_and(|all| all.commands.get(position) == Some(&print)),
                    *position,
                )
            }
            _ => return Ok(()),
        };
        self.ensure(
            holds,
            at,
            "no acknowledged write is contradicted (H4)",
            || format!("position {position}"),
        )
    }

    pub(super) fn check_replica(&mut self, at: At) -> Verdict {
        let host = &mut self.hosts[at.host];
        let slot = &mut host.slots[at.log];
        let (facts, running) = (
            &mut slot.facts,
            slot.running.as_ref().expect("the log is open"),
        );
        let (state, status) = (&running.state, running.state.status);
        let Some(history) = facts
            .history
            .and_then(|id| self.logs[at.log].histories.get_mut(&id))
        else {
            return Ok(());
        };
        let is_voting = facts.is_admitted && !state.is_excluded;
        facts.is_whole = is_voting
            && !facts.is_damaged
            && !facts.is_hit
            && !host.journal.1
            && !running.admission.is_repaired();
        let is_equal = agrees(&mut history.digests, state.applied.0, state.applied.1);
        let leads_alone =
            status.role != RoleKind::Leader || agrees(&mut history.leaders, status.epoch, at.host);
        let mut lacks = None;
        if is_voting {
            let (disk, committed) = history
                .voters
                .entry(at.host)
                .or_insert((facts.disk, Position::ZERO));
            if std::mem::replace(disk, facts.disk) != facts.disk {
                lacks =
                    (status.committed < *committed && !state.has_taken_back).then_some(*committed);
                let marks = [
                    "a log was readmitted on a new directory",
                    "a log took back its records after a repair",
                ];
                self.trace.mark(marks[usize::from(state.has_taken_back)]);
            }
            *committed = status.committed.max(*committed);
        }
        if history.configured > Position::ZERO {
            self.trace.mark("members were changed");
        }
        if state.is_resting {
            self.trace.mark("a log rested");
            history.rested_in.get_or_insert(status.epoch);
        }
        let is_deposed = history.rested_in.is_some_and(|epoch| status.epoch > epoch);
        let what = || format!("{status:?}");
        let is_excused = !is_deposed || !self.faults.is_empty();
        self.ensure(is_excused, at, "a rest costs no leader (M5)", what)?;
        self.ensure(
            is_equal,
            at,
            "no acknowledged write is contradicted (H4)",
            what,
        )?;
        self.ensure(leads_alone, at, "an epoch has one leader (M2)", what)?;
        self.ensure(
            lacks.is_none(),
            at,
            "a new directory votes only once it has caught up (M2)",
            || format!("it lacks {lacks:?}: {status:?}"),
        )
    }
}
