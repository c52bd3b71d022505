//! Invariants of histories, by what the simulator knows of all directories.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_core::{Life, NodeId, Participation, Position, SessionId};
use quorate_host::{HistoryId, HistoryStatus, Standing};

use super::{Facts, Histories};
use crate::checker::{Verdict, Violation};
use crate::host::Exit;
use crate::{Moment, Protocol, Workload};

/// Longest time for which a member relies on the answer of another one, with the handshake.
const ANSWER_AGE: Duration = Duration::from_secs(6);

#[derive(Default)]
pub(super) struct Checks {
    histories: BTreeMap<HistoryId, History>,
    /// `true` if an operator has ordered a founding.
    pub(super) is_ordered: bool,
}

/// Everything that the members of one history have reported.
#[derive(Default)]
struct History {
    /// Origin, start and number of the command at each position. `None` for a no-op.
    committed: BTreeMap<Position, Option<(NodeId, Life, u64)>>,
    digests: BTreeMap<Position, u64>,
    /// Time of its founding, or of the last committed write.
    progress: Moment,
    /// Time of the last write that was committed for a client of each directory.
    served: BTreeMap<usize, Moment>,
}

impl Checks {
    pub(super) fn is_empty(&self) -> bool {
        self.histories.is_empty()
    }

    /// Checks that no session of an earlier history, also of an older program, names a log index of the `new` one.
    fn check_sessions(&self, new: HistoryId) -> Verdict {
        let index = SessionId(7);
        let given = self
            .histories
            .keys()
            .map(|old| old.session_for_clients(index));
        let is_taken = |id: &SessionId| new.session_in_log(*id).is_some_and(|at| at.0 < 1 << 20);
        let Some(id) = given.chain([index]).find(is_taken) else {
            return Ok(());
        };
        let what = format!("history {new} would take session {id}");
        Err(Violation::new(
            "a session belongs to one history (H7)",
            what,
        ))
    }

    pub(super) fn last_progress(&self, history: HistoryId) -> Moment {
        self.histories[&history].progress
    }

    pub(super) fn committed(&self) -> u64 {
        self.histories
            .values()
            .map(|one| one.committed.len() as u64)
            .sum()
    }
}

impl Facts {
    /// Returns `true` if the directory was admitted, and has all that its member has confirmed.
    pub(super) const fn is_whole(&self) -> bool {
        self.is_voting && !self.is_contested && self.retired.is_none() && !self.is_damaged
    }
}

impl<P: Protocol, W: Workload> Histories<'_, P, W> {
    /// Returns the facts of the other directories with the id and the history of this one.
    fn rivals(&mut self, at: usize) -> impl Iterator<Item = &mut Facts> {
        let own = (self.directories[at].id, self.directories[at].facts.history);
        let all = self.directories.iter_mut().enumerate();
        all.filter(move |(other, one)| *other != at && (one.id, one.facts.history) == own)
            .map(|(_, one)| &mut one.facts)
    }

    /// Checks the status of a process. With `has_founded`, it has just become one of the founders.
    pub(super) fn check_status(
        &mut self,
        at: usize,
        status: &HistoryStatus,
        has_founded: bool,
    ) -> Verdict {
        let facts = &mut self.directories[at].facts;
        match (facts.history, status.id) {
            (None, None) => facts.last_empty = Some(self.now),
            (Some(before), Some(now)) if before != now => {
                let what = format!("directory {at} went from history {before} to {now}");
                return Err(Violation::new("histories never mix (H1)", what));
            }
            _ => facts.history = facts.history.or(status.id),
        }
        let is_admitted = status.standing == Standing::Admitted;
        if !is_admitted {
            facts.last_waiting = Some(self.now);
        }
        if !std::mem::replace(&mut facts.is_admitted, is_admitted) && is_admitted {
            (facts.is_contested, facts.claim) = (false, (self.now, false));
            // A crash can end the process that has stored its admission before it reports that.
            let stored = facts.last_waiting.filter(|_| facts.last_start == self.now);
            let is_overtaken = |rival: &mut Facts| {
                rival.is_admitted && stored.is_some_and(|at| rival.claim.0 > at)
            };
            if has_founded || self.rivals(at).any(is_overtaken) {
                // However late a founder completes the founding, it is the first disk of its id.
                let rivals: Vec<_> = self.rivals(at).map(|rival| rival.clone()).collect();
                let facts = &mut self.directories[at].facts;
                facts.is_contested = rivals
                    .iter()
                    .any(|rival| rival.is_admitted || rival.has_voted);
                facts.retired = rivals.iter().any(|rival| rival.has_voted).then(Vec::new);
            } else {
                self.check_rivals(at)?;
            }
        }
        match status
            .id
            .filter(|id| !self.checks.histories.contains_key(id))
        {
            Some(id) => self.check_founding(at, id),
            None => Ok(()),
        }
    }

    /// Checks that a directory takes its id only from one that its peers no longer hear.
    fn check_rivals(&mut self, at: usize) -> Verdict {
        let (id, history) = (self.directories[at].id, self.directories[at].facts.history);
        let holder = self.running().into_iter().find(|other| {
            let one = &self.directories[*other];
            (one.id, one.facts.history) == (id, history)
                && one.facts.is_whole()
                && self.is_heard_since(*other, ANSWER_AGE)
        });
        if let Some(holder) = holder.filter(|holder| *holder != at) {
            let what = format!("directory {at} takes id {id} from directory {holder}");
            return Err(Violation::new(
                "a member that answers keeps its id (H3)",
                what,
            ));
        }
        self.rivals(at).for_each(|rival| rival.is_contested = true);
        Ok(())
    }

    fn check_founding(&mut self, at: usize, history: HistoryId) -> Verdict {
        let is_first = self.checks.is_empty();
        self.checks.check_sessions(history)?;
        self.checks.histories.entry(history).or_default().progress = self.now;
        if !is_first {
            self.trace.mark("a second cluster was founded");
        }
        let began = self.directories[at].facts.first_start.unwrap_or_default();
        let was_empty = |id: &&NodeId| {
            let mut own = self.directories.iter().filter(|one| one.id == **id);
            own.any(|one| {
                one.facts
                    .last_empty
                    .is_some_and(|last| last.after(ANSWER_AGE) >= began)
            })
        };
        let absent = self.cluster.members.iter().find(|id| !was_empty(id));
        let needs_all = self.repairs && !(is_first && self.checks.is_ordered);
        let what = match absent {
            _ if !is_first && self.directories.len() == self.places.len() => {
                "although no disk was lost".to_owned()
            }
            Some(id) if needs_all => format!("without an empty directory of member {id}"),
            _ => return Ok(()),
        };
        let what = format!("directory {at} has founded history {history} {what}");
        Err(Violation::new(
            "only all empty founders found anew (H2)",
            what,
        ))
    }

    /// Checks the end of a process, and the repair that has `moved` this many files.
    pub(super) fn check_repair(&mut self, at: usize, exit: &Exit, moved: Option<usize>) -> Verdict {
        let is_alone = self.places.len() == 1;
        let facts = &mut self.directories[at].facts;
        if matches!(exit, Exit::Refused(..)) && facts.is_whole() {
            let what = format!("directory {at}: {exit:?}");
            return Err(Violation::new("a whole disk is not retired (H5)", what));
        }
        let Some(moved) = moved else { return Ok(()) };
        if facts.has_voted && (is_alone || (moved > 0 && !facts.is_damaged)) {
            let what = format!("directory {at} was repaired, and {moved} files were set aside");
            return Err(Violation::new("no copy is given up (H6)", what));
        }
        facts.is_voting = false;
        self.trace
            .mark("an outdated or damaged directory was repaired");
        Ok(())
    }

    pub(super) fn check_delivery(&mut self, from: usize, to: usize, is_retired: bool) -> Verdict {
        let (id, theirs) = (self.directories[to].id, self.directories[to].facts.history);
        let receiver = self.directories[to].host.process.as_ref();
        let committed = receiver.map(|process| process.replica.status().committed);
        let facts = &mut self.directories[from].facts;
        if facts.history != theirs {
            let what = format!("directory {to} takes a message of directory {from}");
            return Err(Violation::new("histories never mix (H1)", what));
        }
        let Some(takers) = facts.retired.as_mut().filter(|_| is_retired) else {
            return Ok(());
        };
        if !takers.contains(&id) {
            takers.push(id);
        }
        // A member with the no-op of the readmission could lead, and count the retired disk.
        let knows = facts.retired_at.is_some_and(|at| committed >= Some(at));
        if knows || takers.len() >= self.places.len() / 2 {
            let what = format!("members {takers:?} take messages of retired directory {from}");
            return Err(Violation::new("an id has one voting disk (H3)", what));
        }
        Ok(())
    }

    /// Checks what a replica has committed and applied, and notes if it votes.
    pub(super) fn check_replica(&mut self, at: usize) -> Verdict {
        let directory = &mut self.directories[at];
        let replica = &directory.host.process.as_ref().expect("it runs").replica;
        replica.machine().take_applied();
        let history = directory.facts.history;
        let mut history = history.and_then(|id| self.checks.histories.get_mut(&id));
        let contradiction = |position| {
            let what = format!("directory {at} differs from its history at position {position}");
            Err(Violation::new(
                "no acknowledged write is contradicted (H4)",
                what,
            ))
        };
        while let Some(run) = replica.log().take_commit(u64::MAX) {
            let Some(history) = &mut history else {
                return contradiction(run.first);
            };
            let label = run.batch.label();
            for nth in 0..run.batch.len() {
                let is_command = !run.batch.is_noop() && run.batch.configured().is_none();
                let command = is_command.then(|| (label.origin, label.life, label.sequence + nth));
                if *history
                    .committed
                    .entry(run.first.plus(nth))
                    .or_insert(command)
                    != command
                {
                    return contradiction(run.first.plus(nth));
                }
                // Commits count, not replies: over long links, clients give up before those.
                if is_command && (label.origin, label.life) == (directory.id, directory.host.life) {
                    history.progress = self.now;
                    history.served.insert(at, self.now);
                }
            }
        }
        let (applied, digest) = (replica.applied(), replica.digest());
        if history
            .is_some_and(|history| *history.digests.entry(applied).or_insert(digest) != digest)
        {
            return contradiction(applied);
        }
        let facts = &mut directory.facts;
        let is_voting = facts.is_admitted && replica.participation() != Participation::Excluded;
        let is_new = is_voting && !facts.is_voting && !replica.has_taken_back();
        facts.is_voting = is_voting;
        let committed = Some(replica.status().committed).filter(|at| at.get() > 0);
        if is_new && !self.is_superseded(at) {
            let facts = &mut self.directories[at].facts;
            if std::mem::replace(&mut facts.has_voted, true) {
                self.trace
                    .mark("a retired or damaged directory was readmitted");
            }
            (facts.retired, facts.retired_at, facts.copied_after) = (None, None, None);
            self.line(at, || "votes".to_owned());
            for rival in self.rivals(at) {
                if rival.retired.is_none() {
                    (rival.retired, rival.retired_at) = (Some(Vec::new()), committed);
                }
            }
        }
        Ok(())
    }

    /// Returns `true` if the id has gone to another directory. Peers that still hear this one refuse
    /// a later claim, which then counts for nothing.
    fn is_superseded(&mut self, at: usize) -> bool {
        let facts = &self.directories[at].facts;
        let (is_contested, (claimed, _)) = (facts.is_contested, facts.claim);
        let later = self.rivals(at).filter(|rival| rival.claim.0 > claimed);
        is_contested && later.map(|rival| rival.claim.1).max().unwrap_or(true)
    }

    /// Returns `true` if a process has no open command, and none was committed since the healing.
    pub(super) fn is_unserved(&self, at: usize) -> bool {
        let one = &self.directories[at];
        let history = one.facts.history.map(|id| &self.checks.histories[&id]);
        let process = one.host.process.as_ref();
        process.is_some_and(|process| process.replica.open().0 == 0)
            && history.and_then(|history| history.served.get(&at)) <= Some(&self.plan.heals)
    }

    /// Returns what has still to happen after the faults, if a majority of the disks is whole.
    pub(super) fn outstanding(&self) -> Option<String> {
        let placed = || {
            self.places
                .iter()
                .map(|at| (*at, &self.directories[*at].facts))
        };
        let is_untouched = self.directories.len() == self.places.len()
            && placed().all(|(_, facts)| !facts.is_damaged);
        let is_all_empty = placed().all(|(_, facts)| facts.history.is_none() && !facts.is_damaged);
        if is_all_empty && (is_untouched || !self.checks.is_empty()) {
            return Some("the founders have not founded".to_owned());
        }
        let (id, history) = self.checks.histories.iter().find(|(id, _)| {
            let whole =
                placed().filter(|(_, facts)| facts.history == Some(**id) && facts.is_whole());
            is_untouched || whole.count() > self.places.len() / 2
        })?;
        let (at, _) = placed().find(|(at, facts)| {
            let serves = facts.is_voting && history.served.get(at) > Some(&self.plan.heals);
            facts.history.is_none_or(|own| own == *id) && !serves
        })?;
        let process = self.directories[at].host.process.as_ref();
        let status = process.map(|one| (one.admission.status(), one.replica.status()));
        Some(format!("directory {at} does not serve: {status:?}"))
    }
}
