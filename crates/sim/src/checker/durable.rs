//! Durable records of each member.

mod claims;
mod returns;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use quorate_core::{Configuration, Epoch, Mark, NodeId, Position};

use super::choices::Choices;
use super::value::{Held, Value, held};
use super::{Verdict, Violation};
use crate::campaign::{ACCEPTED_AGAIN, ACCEPTED_BEHIND_A_HOLE};
use crate::{Remembered, Run};

/// Meaning of a record, with fingerprints instead of values.
#[derive(Clone, Debug)]
pub(super) enum Said {
    Promise {
        epoch: Epoch,
        vote: Option<NodeId>,
    },
    Accepted {
        first: Position,
        values: Vec<Held>,
        cuts: bool,
        /// Configurations among the values, with their positions and epochs.
        configured: Vec<(Position, Epoch, Configuration)>,
    },
    Learned {
        first: Position,
        values: Vec<Held>,
    },
    Chosen {
        upto: Position,
    },
    Base {
        upto: Position,
        keeps: bool,
    },
}

impl From<Remembered> for Said {
    fn from(remembered: Remembered) -> Self {
        match remembered {
            Remembered::Promise { epoch, vote } => Self::Promise { epoch, vote },
            Remembered::Accepted { first, runs, cuts } => Self::Accepted {
                first,
                values: held(&runs).collect(),
                cuts,
                configured: configured(first, &runs),
            },
            Remembered::Learned { first, runs } => Self::Learned {
                first,
                values: held(&runs).collect(),
            },
            Remembered::Chosen { upto } => Self::Chosen { upto },
            Remembered::Base { upto, keeps } => Self::Base { upto, keeps },
        }
    }
}

fn configured(first: Position, runs: &[Run]) -> Vec<(Position, Epoch, Configuration)> {
    let mut at = first;
    let mut all = Vec::new();
    for run in runs {
        if let Some(configuration) = run.batch.configured() {
            all.push((at, run.accepted, configuration));
        }
        at = at.plus(run.batch.len());
    }
    all
}

/// Content of a disk.
#[derive(Clone)]
pub(super) struct DiskView {
    /// Index of the member. It has several disks if directories are lost or copied.
    pub(super) member: usize,
    chained: bool,
    /// Records passed to the journal but not durable yet.
    flying: VecDeque<(Mark, u64, Vec<Said>)>,
    /// Fingerprints of the durable records, by mark.
    synced: BTreeMap<Mark, u64>,
    upto: Mark,
    /// Epoch promised by the records passed to the journal.
    written: Epoch,
    /// Epoch promised by the durable records, and the vote in it.
    epoch: Epoch,
    vote: Option<NodeId>,
    /// All votes that were ever durable, over all starts.
    votes: BTreeMap<Epoch, NodeId>,
    base: Position,
    /// Last position of the durable snapshot, even if no record refers to it yet.
    snapshot: Position,
    /// Accepted values after the base. `None` for gaps.
    slots: VecDeque<Option<Held>>,
    /// End of the part without gaps.
    whole: Position,
    pub(super) marks: BTreeSet<&'static str>,
    /// Former contents from before each loss of data, until the member is readmitted.
    former: Vec<Self>,
    /// `true` if the content does not count, because the member is excluded.
    excluded: bool,
    /// Marks and fingerprints of the records that were written meanwhile. They do not count when a later start reads them, either.
    uncounted: BTreeSet<(Mark, u64)>,
}

impl DiskView {
    pub(super) fn new(member: usize, chained: bool) -> Self {
        Self {
            member,
            chained,
            flying: VecDeque::new(),
            synced: BTreeMap::new(),
            upto: Mark::ZERO,
            written: Epoch::default(),
            epoch: Epoch::default(),
            vote: None,
            votes: BTreeMap::new(),
            base: Position::ZERO,
            snapshot: Position::ZERO,
            slots: VecDeque::new(),
            whole: Position::ZERO,
            marks: BTreeSet::new(),
            former: Vec::new(),
            excluded: false,
            uncounted: BTreeSet::new(),
        }
    }

    /// Continues the journal of an earlier generation, with this `first` record.
    pub(super) fn continue_from(&mut self, earlier: &Self, first: Mark) {
        self.upto = first.prev();
        self.snapshot = earlier.snapshot;
        self.excluded = earlier.excluded;
    }

    pub(super) const fn snapshot(&self) -> Position {
        self.snapshot
    }

    /// Checks a record that was passed to the journal.
    pub(super) fn on_persist(&mut self, mark: Mark, payload: u64, said: Vec<Said>) -> Verdict {
        let last = self.flying.back().map_or(self.upto, |(mark, ..)| *mark);
        if mark != last.next() {
            let what = format!("member {}: mark {mark} follows {last}", self.member + 1);
            return Err(Violation::new("marks rise by one (law 3)", what));
        }
        said.iter().try_for_each(|said| self.fits(said))?;
        // After a loss, the member may write the same record again at a time when it counts.
        self.uncounted.remove(&(mark, payload));
        self.flying.push_back((mark, payload, said));
        Ok(())
    }

    /// Checks that a record respects the promise written before it.
    fn fits(&mut self, said: &Said) -> Verdict {
        let written = self.written;
        match said {
            Said::Promise { epoch, .. } if *epoch < written => {
                let what = format!(
                    "member {} promises {epoch} after {written}",
                    self.member + 1
                );
                Err(Violation::new("a promise never goes back (P2, R5)", what))
            }
            Said::Promise { epoch, .. } => {
                self.written = *epoch;
                Ok(())
            }
            Said::Accepted { first, values, .. } => {
                let breaks = |held: &&Held| {
                    held.accepted > written || (!self.chained && held.accepted < written)
                };
                let Some(held) = values.iter().find(breaks) else {
                    return Ok(());
                };
                let what = format!(
                    "member {} promised {written} and accepts {first} in {}",
                    self.member + 1,
                    held.accepted
                );
                Err(Violation::new("accepted as promised (P2, P11)", what))
            }
            Said::Learned { .. } | Said::Chosen { .. } | Said::Base { .. } => Ok(()),
        }
    }

    /// Checks that the promise is durable when a member enters the configuration at `at`.
    ///
    /// The member learns that the configuration is chosen from a leader whose ballot it has promised. If it lost the promise
    /// but kept the configuration, it could start a ballot below the one that chose it.
    pub(super) fn judge_entry(&self, at: Position) -> Verdict {
        if self.written == self.epoch {
            return Ok(());
        }
        let what = format!(
            "member {} enters the configuration at {at}; promised on disk is {}, written {}",
            self.member + 1,
            self.epoch,
            self.written
        );
        Err(Violation::new(
            "a configuration is entered with the promise on disk (P17)",
            what,
        ))
    }

    pub(super) fn on_synced(&mut self, upto: Mark, choices: &mut Choices) -> Verdict {
        while self.flying.front().is_some_and(|(mark, ..)| *mark <= upto) {
            let (mark, payload, said) = self.flying.pop_front().expect("it was just there");
            self.synced.insert(mark, payload);
            let counts = self.counts(mark, payload);
            for said in said {
                let hint = match &said {
                    Said::Chosen { upto } => *upto,
                    Said::Promise { .. }
                    | Said::Accepted { .. }
                    | Said::Learned { .. }
                    | Said::Base { .. } => Position::ZERO,
                };
                self.learn(said, counts, choices)?;
                if hint > self.whole.max(self.snapshot) {
                    let what = format!(
                        "member {}: record {mark} knows {hint} to be chosen, all is held up to {}",
                        self.member + 1,
                        self.whole
                    );
                    return Err(Violation::new("a hint is never beyond the log (D3)", what));
                }
            }
        }
        self.upto = self.upto.max(upto);
        Ok(())
    }

    pub(super) fn on_reclaimed(&mut self, below: Mark) {
        self.synced = self.synced.split_off(&below);
    }

    pub(super) fn on_snapshot(&mut self, upto: Position) {
        self.snapshot = self.snapshot.max(upto);
    }

    /// Checks that all durable records are unchanged after a restart. Others may exist, too.
    ///
    /// Together, the remaining records must still contain the last promise.
    pub(super) fn on_recovered(
        &mut self,
        snapshot: Position,
        records: Vec<(Mark, u64, Vec<Said>)>,
        choices: &mut Choices,
    ) -> Verdict {
        self.read_back(&records)?;
        let promised = (self.epoch, self.vote);
        // The view is rebuilt from the records. Later records replace deleted ones.
        self.flying.clear();
        self.slots.clear();
        (self.base, self.whole, self.upto) = (Position::ZERO, Position::ZERO, Mark::ZERO);
        (self.epoch, self.vote, self.snapshot) = (Epoch::default(), None, snapshot);
        for (mark, payload, said) in records {
            self.upto = mark;
            self.synced.insert(mark, payload);
            let counts = self.counts(mark, payload);
            for said in said {
                self.learn(said, counts, choices)?;
            }
        }
        self.written = self.epoch;
        let kept = self.epoch > promised.0
            || (self.epoch == promised.0 && (promised.1.is_none() || self.vote == promised.1));
        if kept {
            return Ok(());
        }
        let what = format!(
            "member {} had promised {promised:?}, and knows of {:?} after a restart",
            self.member + 1,
            (self.epoch, self.vote)
        );
        Err(Violation::new(
            "a promise holds over all lives (P2, C6)",
            what,
        ))
    }

    fn read_back(&self, records: &[(Mark, u64, Vec<Said>)]) -> Verdict {
        let found: BTreeMap<Mark, u64> = records
            .iter()
            .map(|(mark, payload, _)| (*mark, *payload))
            .collect();
        let mut all = self.synced.iter();
        let Some((mark, _)) = all.find(|(mark, payload)| found.get(mark) != Some(payload)) else {
            return Ok(());
        };
        let state = if found.contains_key(mark) {
            "altered"
        } else {
            "gone"
        };
        let what = format!(
            "member {}: record {mark} is {state} after a restart",
            self.member + 1
        );
        Err(Violation::new(
            "what was synced is read back (B4, C2)",
            what,
        ))
    }

    /// Returns `true` if this disk has `value` at `at`, or a snapshot that covers it.
    fn holds(&self, at: Position, value: Value) -> bool {
        let here = || self.at(at).is_some_and(|held| held.value == value);
        at <= self.base.max(self.snapshot) || here()
    }

    /// Returns `true` if the log on this disk will have `value` at `at` once all records are durable.
    ///
    /// A fetched snapshot does not count before the log has installed it.
    pub(super) fn will_have(&self, at: Position, value: Value) -> bool {
        let mut has = at <= self.base || self.at(at).is_some_and(|held| held.value == value);
        for said in self.flying.iter().flat_map(|(_, _, said)| said) {
            match said {
                Said::Accepted {
                    first,
                    values,
                    cuts,
                    ..
                } if *first <= at => {
                    let held = values.get((at.0 - first.0) as usize);
                    if *cuts || held.is_some() {
                        has = held.is_some_and(|held| held.value == value);
                    }
                }
                Said::Base { upto, keeps } if *upto >= at || !keeps => has = *upto >= at,
                // Learners do not lead, so their records do not matter here.
                Said::Accepted { .. }
                | Said::Learned { .. }
                | Said::Base { .. }
                | Said::Promise { .. }
                | Said::Chosen { .. } => {}
            }
        }
        has
    }

    /// Returns `true` if the vote of this member in `epoch` is durable and for `member`.
    pub(super) fn voted(&self, epoch: Epoch, member: usize) -> bool {
        self.votes.get(&epoch) == Some(&NodeId(member as u64 + 1))
    }

    /// Returns the last epoch before `epoch` in which this member has voted.
    pub(super) fn last_vote_before(&self, epoch: Epoch) -> Option<Epoch> {
        let last = self.votes.range(..epoch).next_back();
        last.map(|(epoch, _)| *epoch)
    }

    fn at(&self, at: Position) -> Option<Held> {
        let index = at.0.checked_sub(self.base.0 + 1)?;
        self.slots.get(index as usize).copied().flatten()
    }

    /// Handles a durable record. Votes and values choose something only if the record `counts`.
    fn learn(&mut self, said: Said, counts: bool, choices: &mut Choices) -> Verdict {
        match said {
            Said::Promise { epoch, vote } => return self.on_promise(epoch, vote, counts),
            Said::Accepted {
                first,
                values,
                cuts,
                ..
            } => {
                let end = first.plus(values.len() as u64);
                for (held, at) in values.into_iter().zip(first.0..) {
                    if counts {
                        choices.on_stored(self.member, Position(at), held)?;
                    }
                    self.put(Position(at), held);
                }
                if cuts {
                    let kept = end.0.saturating_sub(self.base.0 + 1);
                    self.slots.truncate(kept as usize);
                    self.whole = self.whole.min(self.base.plus(kept));
                }
            }
            Said::Learned { first, values } => {
                for (held, at) in values.into_iter().zip(first.0..) {
                    self.put(Position(at), held);
                }
            }
            Said::Chosen { .. } => {}
            Said::Base { upto, keeps } => {
                let last = self.base.plus(self.slots.len() as u64);
                let gone = if keeps { upto.min(last) } else { last };
                self.slots
                    .drain(..gone.0.saturating_sub(self.base.0) as usize);
                self.base = if keeps { self.base.max(upto) } else { upto };
                self.whole = if keeps { self.whole.max(upto) } else { upto };
            }
        }
        while self.at(self.whole.next()).is_some() {
            self.whole = self.whole.next();
        }
        Ok(())
    }

    fn put(&mut self, at: Position, held: Held) {
        let Some(index) = at.0.checked_sub(self.base.0 + 1) else {
            return;
        };
        let index = index as usize;
        if index > self.slots.len() {
            self.marks.insert(ACCEPTED_BEHIND_A_HOLE);
            self.slots.resize(index, None);
        }
        match self.slots.get_mut(index) {
            None => self.slots.push_back(Some(held)),
            Some(slot) => {
                if slot.is_some_and(|before| before.accepted < held.accepted) {
                    self.marks.insert(ACCEPTED_AGAIN);
                }
                *slot = Some(held);
            }
        }
    }

    fn on_promise(&mut self, epoch: Epoch, vote: Option<NodeId>, counts: bool) -> Verdict {
        if epoch > self.epoch {
            (self.epoch, self.vote) = (epoch, None);
        }
        let Some(vote) = vote else { return Ok(()) };
        self.vote = Some(vote);
        if !counts {
            // An excluded member follows a leader, but its vote does not count.
            return Ok(());
        }
        let first = *self.votes.entry(epoch).or_insert(vote);
        if first != vote {
            let what = format!(
                "member {} voted for {first} and {vote} in {epoch}",
                self.member + 1
            );
            return Err(Violation::new(
                "one vote a term over all lives (R5, B1)",
                what,
            ));
        }
        Ok(())
    }
}

/// Returns the members with a disk for which `holds` is true, one bit each.
pub(super) fn having(disks: &[DiskView], holds: impl Fn(&DiskView) -> bool) -> u64 {
    let bits = disks
        .iter()
        .map(|disk| u64::from(holds(disk)) << disk.member);
    bits.fold(0, |all, one| all | one)
}
