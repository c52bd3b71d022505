//! Restores a member from its journal.

use quorate_core::parts::DiskCursor;
use quorate_core::{Epoch, Instant, Mark, Participation, PersistedState, Position, RestoreError};
use smallvec::SmallVec;

use crate::acceptor::Acceptor;
use crate::ballot::POSITION_MAX;
use crate::elector::Elector;
use crate::learner::Learner;
use crate::members::Members;
use crate::message::Offer;
use crate::offers::Snapshots;
use crate::paxos::Paxos;
use crate::role::Proposer;
use crate::slots::{Fit, Slots};
use crate::vote_hold::VoteHold;
use crate::{Ballot, PaxosConfig, Record, Value};

impl Paxos {
    /// Replays the records of the journal, and joins them to the snapshot.
    pub(crate) fn restored(
        config: PaxosConfig,
        now: Instant,
        memory: PersistedState<'_, Record>,
    ) -> Result<Self, RestoreError> {
        let members = Members::new(&config, memory.configuration.clone());
        let members = members.map_err(|error| RestoreError::Config(error.reason()))?;
        let mut replay = Replay::new();
        for (mark, record) in memory.records {
            replay.take(mark, record)?;
        }
        let replay = replay.finish(memory.durable)?;
        let snapshot = memory.snapshot.map_or(Position::ZERO, |meta| meta.position);
        let (promised, chosen) = (replay.promised, replay.chosen);
        let known = replay.slots.base();
        let (slots, learner) = join(replay.slots, chosen, snapshot)?;
        let unwritten = slots.base() > known;
        let newest = memory.snapshot.map(|meta| Offer {
            meta,
            configuration: memory.configuration,
        });
        let mut elector = Elector::new(&config, &members, now);
        let vote_hold = VoteHold::restored(promised, now, &config);
        let alone = members.decides_alone(config.id);
        let least = if alone {
            core::time::Duration::ZERO
        } else {
            config.election_timeout
        };
        elector.wait(now, least);
        Ok(Self {
            members,
            acceptor: Acceptor::restored(promised, slots, vote_hold),
            proposer: Proposer::Idle,
            elector,
            disk: DiskCursor::new(memory.durable),
            snapshots: Snapshots::restored(newest, unwritten),
            learner,
            transfer: None,
            round: 0,
            anomalies: 0,
            participation: Participation::Full,
            disproved_by: None,
            config,
        })
    }
}

/// Returns the first record of a log that begins behind `base`. Its epoch is below every ballot.
pub(crate) fn first_record(base: Position) -> (Epoch, Record) {
    let promised = Ballot::ZERO;
    let record = Record::Checkpoint { promised, base };
    (promised.epoch(), record)
}

/// Joins the slots to the snapshot from which the state machine was restored.
///
/// Slots that the journal knows to be chosen stay, even below the end of the snapshot, because others may need them. If the
/// snapshot reaches further, older slots are deleted, because they may hold votes for other values.
fn join(
    mut slots: Slots,
    chosen: Position,
    snapshot: Position,
) -> Result<(Slots, Learner), RestoreError> {
    if snapshot < slots.base() {
        return Err(RestoreError::MissingSnapshot {
            compacted: slots.base(),
            snapshot,
        });
    }
    let mut learner = Learner::default();
    if chosen < snapshot {
        slots.forget(snapshot);
    } else {
        slots.skip(snapshot);
        learner.learn(snapshot.next().get(), chosen.next().get());
    }
    Ok((slots, learner))
}

/// The records so far. If the journal has deleted the first ones, a checkpoint has to replace them.
struct Replay {
    promised: Ballot,
    slots: Slots,
    /// The highest slot known to be chosen.
    chosen: Position,
    last: Option<Mark>,
    /// The first record ever written was among them.
    whole: bool,
    /// A checkpoint was among them.
    checkpointed: bool,
}

impl Replay {
    const fn new() -> Self {
        Self {
            promised: Ballot::ZERO,
            slots: Slots::new(Position::ZERO),
            chosen: Position::ZERO,
            last: None,
            whole: true,
            checkpointed: false,
        }
    }

    fn take(&mut self, mark: Mark, record: Record) -> Result<(), RestoreError> {
        let wrong = |why| RestoreError::Contradiction { mark, why };
        match self.last {
            Some(last) if mark != last.next() => {
                return Err(wrong("a mark is missing or repeated"));
            }
            Some(_) => {}
            None => self.whole = mark == Mark(1),
        }
        self.last = Some(mark);
        let taken = match record {
            Record::Promise { ballot, chosen } => {
                self.promise(ballot).and_then(|()| self.hint(chosen))
            }
            Record::Accept {
                ballot,
                chosen,
                first,
                values,
            } => self
                .accept(mark, ballot, first, &values)
                .and_then(|()| self.hint(chosen)),
            Record::Checkpoint { promised, base } => self.checkpoint(promised, base),
        };
        taken.map_err(wrong)
    }

    fn promise(&mut self, ballot: Ballot) -> Result<(), &'static str> {
        if ballot <= self.promised || !ballot.is_used() {
            return Err("a promise that does not rise");
        }
        self.promised = ballot;
        Ok(())
    }

    fn hint(&mut self, chosen: Position) -> Result<(), &'static str> {
        if chosen > POSITION_MAX {
            return Err("more is chosen than there are slots");
        }
        self.chosen = self.chosen.max(chosen);
        Ok(())
    }

    fn accept(
        &mut self,
        mark: Mark,
        ballot: Ballot,
        first: Position,
        values: &SmallVec<Value, 1>,
    ) -> Result<(), &'static str> {
        let rises = ballot > self.promised && !self.whole && ballot.is_used();
        if ballot != self.promised && !rises {
            return Err("an acceptance outside of the promised ballot");
        }
        let sane = values.iter().all(|value| value.is_sane(ballot)) && !values.is_empty();
        let end = first.get().saturating_add(crate::ballot::slots(values));
        if !sane || end > POSITION_MAX.get() || first <= self.slots.base() {
            return Err("an acceptance that no member writes");
        }
        self.promised = ballot;
        if self.slots.fit(first, ballot, values) == Fit::Conflict {
            return Err("a second value in one slot and ballot");
        }
        let mut at = first;
        for value in values {
            self.slots.put(at, ballot, value.clone(), mark);
            at = at.plus(value.slots());
        }
        Ok(())
    }

    fn checkpoint(&mut self, promised: Ballot, base: Position) -> Result<(), &'static str> {
        if base <= self.slots.base() || base > POSITION_MAX {
            return Err("a checkpoint that forgets nothing");
        }
        if promised != self.promised && (self.whole || promised < self.promised) {
            return Err("a checkpoint of another promise");
        }
        (self.promised, self.checkpointed) = (promised, true);
        self.slots.forget(base);
        self.chosen = self.chosen.max(base);
        Ok(())
    }

    fn finish(mut self, durable: Mark) -> Result<Self, RestoreError> {
        let wrong = |why| Err(RestoreError::Contradiction { mark: durable, why });
        if self.last.unwrap_or(Mark::ZERO) != durable {
            return wrong("the records do not end at the highest mark");
        }
        if !self.whole && !self.checkpointed {
            return wrong("the beginning is missing and nothing says what it was");
        }
        self.chosen = self.chosen.max(self.slots.base());
        if self.slots.gap(self.slots.base().next()) <= self.chosen {
            return wrong("a slot that was chosen is missing");
        }
        Ok(self)
    }
}
