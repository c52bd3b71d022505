//! Checks what is chosen at each position.
//!
//! A value is *chosen* once a quorum has it on disk in one epoch, and *committed* once a member reports it. A chosen value
//! never changes, and later epochs propose no other. This module records all proposals, the disks that hold them, and the
//! choices.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::{Committed, Epoch, Position};

use super::durable::DiskView;
use super::having;
use super::members::Camp;
use super::value::{Held, Value, values};
use super::{Verdict, Violation};
use crate::Rules;
use crate::campaign::{CHOSEN_BEHIND_A_HOLE, STOP_SIGNS};

/// Largest distance of a position from the last known one. Beyond it, the position itself is wrong.
const APART_MAX: u64 = 1 << 21;

pub(super) struct Choices {
    rules: Rules,
    /// Voters for the positions behind each configuration, and the epoch in which it was chosen. Used if positions are
    /// decided one by one.
    ///
    /// A position's voters are known once everything before it is chosen. Values accepted in earlier epochs were accepted by
    /// the former voters, so they choose nothing.
    governing: BTreeMap<Position, (Camp, Epoch)>,
    /// End of the chosen prefix.
    whole: Position,
    /// Voters that each proposed configuration names, by its epoch and position.
    configured: BTreeMap<(Epoch, Position), Camp>,
    /// Positions from 1 on.
    places: Vec<Place>,
    /// Highest position that a member has reported as committed.
    committed: Position,
    /// Epochs whose own proposals were chosen.
    own: BTreeSet<Epoch>,
    pub(super) marks: BTreeSet<&'static str>,
}

/// State of one position.
#[derive(Default)]
struct Place {
    proposals: Vec<Proposal>,
    chosen: Option<Choice>,
}

/// Value of one epoch at a position, wherever it was seen.
struct Proposal {
    epoch: Epoch,
    value: Value,
    /// Epoch of the previous entry, in a chained log.
    before: Option<Epoch>,
    /// Disks that have accepted the value in this epoch, one bit each.
    disks: u64,
}

#[derive(Clone, Copy)]
struct Choice {
    /// Epoch of the choice. If that is not known, a later one by which the value was chosen.
    epoch: Epoch,
    value: Value,
}

impl Choices {
    pub(super) fn new(rules: Rules, founders: Camp) -> Self {
        Self {
            rules,
            governing: BTreeMap::from([(Position::ZERO, (founders, Epoch::default()))]),
            whole: Position::ZERO,
            configured: BTreeMap::new(),
            places: Vec::new(),
            committed: Position::ZERO,
            own: BTreeSet::new(),
            marks: BTreeSet::new(),
        }
    }

    /// Takes all positions up to `base` for committed, before anything is proposed.
    pub(super) const fn begin_behind(&mut self, base: Position) {
        self.whole = base;
        self.committed = base;
    }

    /// Returns the highest position that a member has reported as committed.
    pub(super) const fn committed(&self) -> Position {
        self.committed
    }

    /// Returns `true` if a value first proposed by this epoch is chosen.
    pub(super) fn has_chosen_in(&self, epoch: Epoch) -> bool {
        self.own.contains(&epoch)
    }

    /// Returns the last chosen position.
    pub(super) fn chosen(&self) -> Position {
        let last = self.places.iter().rposition(|place| place.chosen.is_some());
        Position(last.map_or(0, |index| index as u64 + 1))
    }

    /// Returns the last value chosen in an epoch before `epoch`.
    ///
    /// A leader of `epoch` must have it. It may lack later choices, if it was elected late.
    pub(super) fn last_before(&self, epoch: Epoch) -> Option<(Position, Value)> {
        let choices = self.places.iter().map(|place| place.chosen).enumerate();
        let before = |(index, choice): (usize, Option<Choice>)| {
            let choice = choice.filter(|choice| choice.epoch < epoch)?;
            Some((Position(index as u64 + 1), choice.value))
        };
        choices.rev().find_map(before)
    }

    /// Returns the epoch that first proposed the value chosen at a position.
    pub(super) fn epoch_at(&self, at: Position) -> Option<Epoch> {
        let place = self.places.get(at.0.checked_sub(1)? as usize)?;
        Some(place.chosen?.value.epoch)
    }

    /// Records values that were persisted or sent as proposals, from `first` on.
    pub(super) fn on_proposed(&mut self, first: Position, values: &[Held]) -> Verdict {
        let mut before = None;
        for (held, at) in values.iter().zip(first.0..) {
            self.on_proposal(Position(at), *held, before)?;
            before = self.rules.chained.then_some(held.accepted);
        }
        Ok(())
    }

    fn on_proposal(&mut self, at: Position, held: Held, before: Option<Epoch>) -> Verdict {
        let Held { accepted, value } = held;
        let place = self.place(at)?;
        let mut known = place.proposals.iter_mut();
        if let Some(known) = known.find(|proposal| proposal.epoch == accepted) {
            known.before = known.before.or(before);
            let matches = before.is_none_or(|before| known.before == Some(before));
            if known.value == value && matches {
                return Ok(());
            }
            let what = format!("two values at {at} in {accepted}");
            return Err(Violation::new(
                "one position and epoch, one value (R3, P20)",
                what,
            ));
        }
        if !self.may_propose(at, accepted) {
            let what = format!("{accepted} proposes at {at}, behind a configuration of its own");
            return Err(Violation::new("nothing behind a stop-sign (R19)", what));
        }
        let place = self.place(at)?;
        place.proposals.push(Proposal {
            epoch: accepted,
            value,
            before,
            disks: 0,
        });
        match place.chosen {
            Some(choice) if choice.epoch < accepted && choice.value != value => {
                Err(contradiction(at, accepted, choice.epoch))
            }
            _ => Ok(()),
        }
    }

    /// Returns `true` if `epoch` may propose a value at `at`.
    ///
    /// Nothing may follow a configuration that the epoch itself proposed. Two cases are allowed: an earlier epoch chose the
    /// configuration, or it is chosen and keeps the same voters, which have promised the epoch every position.
    fn may_propose(&self, at: Position, epoch: Epoch) -> bool {
        let before = (epoch, Position::ZERO)..(epoch, at);
        let Some(((_, stop), next)) = self.configured.range(before).next_back() else {
            return true;
        };
        let chosen = self.places[stop.0 as usize - 1].chosen;
        let Some(choice) = chosen.filter(|_| *stop <= self.whole) else {
            return false;
        };
        let own = choice.value.epoch == epoch;
        choice.epoch < epoch || (own && self.camp_at(*stop).0.has_the_voters_of(*next))
    }

    /// Records a configuration and the epoch that proposes it.
    pub(super) fn on_configured(&mut self, at: Position, epoch: Epoch, camp: Camp) {
        if !self.rules.chained {
            self.configured.insert((epoch, at), camp);
        }
    }

    /// Records that a value is durable on a disk. If positions are decided one by one, this can choose it.
    pub(super) fn on_stored(&mut self, host: usize, at: Position, held: Held) -> Verdict {
        if self.rules.chained {
            return Ok(());
        }
        let mut proposals = self.place(at)?.proposals.iter_mut();
        let stored = proposals.find(|one| one.epoch == held.accepted && one.value == held.value);
        let Some(stored) = stored else {
            return Ok(());
        };
        stored.disks |= 1 << host;
        let disks = stored.disks;
        if at > self.whole.next() {
            let (_, (last, _)) = self.governing.last_key_value().expect("the founders'");
            if last.decides(disks) {
                self.marks.insert(CHOSEN_BEHIND_A_HOLE);
            }
            return Ok(());
        }
        let (camp, since) = self.camp_at(at);
        if held.accepted >= since && camp.decides(disks) {
            self.choose(at, held.accepted, held.value)?;
        }
        self.advance()
    }

    /// Returns the voters for a position whose predecessors are all chosen, and the first epoch that counts for it.
    fn camp_at(&self, at: Position) -> (Camp, Epoch) {
        let before = self.governing.range(..at).next_back();
        *before.expect("the founders decide the first").1
    }

    /// Extends the chosen prefix, because the voters of the next position are known now.
    fn advance(&mut self) -> Verdict {
        loop {
            let at = self.whole.next();
            let (camp, since) = self.camp_at(at);
            self.place(at)?;
            let place = &self.places[at.0 as usize - 1];
            let proper = place.proposals.iter().filter(|one| one.epoch >= since);
            let enough = proper.filter(|one| camp.decides(one.disks));
            let first = enough.min_by_key(|one| one.epoch);
            let Some((epoch, value)) = first.map(|one| (one.epoch, one.value)) else {
                return Ok(());
            };
            let mut epochs = place.proposals.iter().map(|one| one.epoch);
            let sought = epochs.any(|epoch| self.configured.contains_key(&(epoch, at)));
            self.choose(at, epoch, value)?;
            self.whole = at;
            if let Some(next) = self.configured.get(&(epoch, at)) {
                self.governing.insert(at, (*next, epoch));
                if value.epoch < epoch {
                    self.marks.insert(STOP_SIGNS[2]);
                }
            } else if sought {
                self.marks.insert(STOP_SIGNS[1]);
            }
        }
    }

    /// Checks that values which a member sends or receives as chosen are chosen.
    pub(super) fn on_learned(&mut self, host: usize, first: Position, values: &[Held]) -> Verdict {
        for (held, at) in values.iter().zip(first.0..) {
            let chosen = self.place(Position(at))?.chosen;
            if chosen.is_none_or(|choice| choice.value != held.value) {
                let other = chosen.map(|choice| choice.value.epoch);
                let what = format!(
                    "member {}: a value of {} at {at}, chosen is one of {other:?}",
                    host + 1,
                    held.value.epoch
                );
                return Err(Violation::new("what is learned is chosen (X5)", what));
            }
        }
        Ok(())
    }

    /// Records that `value` is chosen at `at`, in `epoch` or before it.
    ///
    /// Later epochs can propose only the same value, even those that proposed before the choice (Lamport 2001, section 2.2,
    /// P2b; Ongaro and Ousterhout 2014, section 5.4.3).
    fn choose(&mut self, at: Position, epoch: Epoch, value: Value) -> Verdict {
        let place = self.place(at)?;
        match place.chosen {
            Some(choice) if choice.value != value => {
                let what = format!(
                    "at {at} a value of {} is chosen in {epoch}, and one of {} in {}",
                    value.epoch, choice.value.epoch, choice.epoch
                );
                return Err(Violation::new(
                    "what is chosen never changes (A1, P1)",
                    what,
                ));
            }
            Some(choice) if choice.epoch <= epoch => return Ok(()),
            Some(_) | None => {}
        }
        self.own.insert(value.epoch);
        let place = self.place(at)?;
        place.chosen = Some(Choice { epoch, value });
        let mut later = place.proposals.iter();
        let other = later.find(|one| one.epoch > epoch && one.value != value);
        if let Some(other) = other {
            return Err(contradiction(at, other.epoch, epoch));
        }
        Ok(())
    }

    /// Checks entries that a member in epoch `now` reports as committed.
    pub(super) fn on_commit(
        &mut self,
        host: usize,
        run: &Committed,
        now: Epoch,
        by: (&[DiskView], Camp),
    ) -> Verdict {
        for (value, at) in values(run.epoch, &run.batch).zip(run.first.0..) {
            let at = Position(at);
            let chosen = self.place(at)?.chosen;
            if let Some(choice) = chosen.filter(|choice| choice.value != value) {
                let what = format!(
                    "at {at} member {} commits a value of {}, chosen was one of {}",
                    host + 1,
                    value.epoch,
                    choice.value.epoch
                );
                return Err(Violation::new(
                    "what is chosen never changes (A1, P1)",
                    what,
                ));
            }
            if at > self.committed.next() {
                let what = format!("member {} commits {at} behind {}", host + 1, self.committed);
                return Err(Violation::new("commits have no gap (law 6)", what));
            }
            if chosen.is_none() {
                self.on_new_commit((host, now), at, value, by)?;
            }
            self.committed = self.committed.max(at);
        }
        Ok(())
    }

    /// Checks a commit of a value that is not known to be chosen.
    ///
    /// In a chained log, commits show what is chosen. Elsewhere the disks have shown it before.
    fn on_new_commit(
        &mut self,
        (host, now): (usize, Epoch),
        at: Position,
        value: Value,
        (disks, camp): (&[DiskView], Camp),
    ) -> Verdict {
        let chained = self.rules.chained;
        let having = if chained {
            having(disks, |disk| disk.has(at, value))
        } else {
            let proposals = self.place(at)?.proposals.iter();
            let same = proposals.filter(|one| one.value == value);
            let most = same.max_by_key(|one| one.disks.count_ones());
            most.map_or(0, |most| most.disks)
        };
        if !camp.decides(having) || !chained {
            let what = format!(
                "member {} commits {at}@{}, which is on the disks {having:#b} in one epoch, of {camp:?}",
                host + 1,
                value.epoch,
            );
            return Err(Violation::new(
                "chosen is on a quorum of disks (A5, B10)",
                what,
            ));
        }
        self.choose(at, now, value)
    }

    fn place(&mut self, at: Position) -> Result<&mut Place, Violation> {
        let count = self.places.len() as u64;
        if at == Position::ZERO || at.0 > count + APART_MAX {
            let what = format!("{at}, where there are {count}");
            return Err(Violation::new("positions are near each other", what));
        }
        if at.0 > count {
            self.places.resize_with(at.0 as usize, Place::default);
        }
        Ok(&mut self.places[at.0 as usize - 1])
    }
}

fn contradiction(at: Position, later: Epoch, chosen: Epoch) -> Violation {
    let what = format!("{later} proposes another value at {at} than {chosen} chose");
    Violation::new(
        "what is chosen is proposed by all later epochs (P5, R4)",
        what,
    )
}
