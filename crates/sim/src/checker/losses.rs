//! Protocols that may lose committed entries. Checks which ones may be lost and when, and that members report the loss.
//!
//! An entry may be lost as soon as there is a leader without it, if the protocol's [`Guarantee`] allows such a leader. The
//! same applies to entries committed by a member that has not heard of a later leader.

use std::collections::{BTreeMap, HashMap};

use quorate_core::{Committed, Epoch, Position};

use super::value::{Held, Value, values};
use super::{Shown, Verdict, Violation};
use crate::Guarantee;

pub(super) struct Losses {
    pub(super) guarantee: Guarantee,
    /// Epochs whose leaders an operator has promoted. `true` if by force.
    promoted: BTreeMap<Epoch, bool>,
    /// Highest epoch of a forced leader that the guarantee allows to lack entries.
    forced: Option<Epoch>,
    /// `true` once a configuration has been written.
    pub(super) has_changed: bool,
    /// Committed values at each position. `true` if the value may be lost.
    committed: BTreeMap<Position, Vec<(Value, bool)>>,
    /// Latest leader.
    newest: Option<(Epoch, usize)>,
    members: Vec<Own>,
    /// Digest of the state after each entry, by position and epoch. Never iterated.
    digests: HashMap<(Position, Epoch, u64), u64>,
}

/// State of one member since its last start.
#[derive(Default)]
struct Own {
    committed: BTreeMap<Position, Value>,
    /// Last position that it has reported as lost.
    reported: Position,
}

impl Losses {
    pub(super) fn new(hosts: usize, guarantee: Guarantee) -> Option<Self> {
        let loses = !matches!(guarantee, Guarantee::Kept | Guarantee::KeptByForce);
        loses.then(|| Self {
            guarantee,
            promoted: BTreeMap::new(),
            forced: None,
            has_changed: false,
            committed: BTreeMap::new(),
            newest: None,
            members: (0..hosts).map(|_| Own::default()).collect(),
            digests: HashMap::new(),
        })
    }

    /// Returns the last position that any member has committed.
    pub(super) fn last(&self) -> Position {
        let last = self.committed.last_key_value();
        last.map_or(Position::ZERO, |(at, _)| *at)
    }

    pub(super) fn on_restart(&mut self, host: usize) {
        self.members[host] = Own::default();
    }

    /// Returns the last entry that a member has committed since its start.
    pub(super) fn last_commit(&self, host: usize) -> Option<(Position, Value)> {
        let last = self.members[host].committed.last_key_value();
        last.map(|(at, value)| (*at, *value))
    }

    pub(super) fn on_promoted(&mut self, epoch: Epoch, forced: bool) {
        self.promoted.insert(epoch, forced);
    }

    pub(super) fn is_forced(&self, epoch: Epoch) -> bool {
        self.promoted.get(&epoch) == Some(&true)
    }

    /// Returns `true` if `epoch` is the latest with a leader, and no operator has promoted that one.
    pub(super) fn is_unpromoted_and_newest(&self, epoch: Epoch) -> bool {
        let is_newest = self.newest.is_some_and(|(newest, _)| newest == epoch);
        is_newest && !self.promoted.contains_key(&epoch)
    }

    /// Returns `true` if committed entries may have been lost by now.
    pub(super) const fn may_have_lost(&self) -> bool {
        self.forced.is_some() || self.any_leader_may_lack()
    }

    /// Returns `true` if also a leader that is not forced may lack committed entries.
    const fn any_leader_may_lack(&self) -> bool {
        match self.guarantee {
            Guarantee::Kept | Guarantee::KeptByForce => false,
            // A forced leader may not know of a change. Then two quorums need not overlap any more.
            Guarantee::LostByForce => self.forced.is_some() && self.has_changed,
            Guarantee::LostByForceInChange => self.forced.is_some(),
            Guarantee::LostByPromotion | Guarantee::LostByRestart => true,
        }
    }

    /// Returns `true` if a leader after `epoch` may lack what is committed in `epoch` from now on.
    pub(super) fn is_deposed(&self, epoch: Epoch) -> bool {
        let newest = self.newest.map(|(newest, _)| newest);
        let lacking = newest.filter(|_| self.any_leader_may_lack());
        lacking.max(self.forced) > Some(epoch)
    }

    /// Checks a new leader, whose log `holds` some of the committed entries.
    pub(super) fn on_leader(
        &mut self,
        host: usize,
        epoch: Epoch,
        is_settled_voter: bool,
        holds: impl Fn(Position, Value) -> bool,
    ) -> Verdict {
        let is_excused = self.is_forced(epoch)
            && match self.guarantee {
                Guarantee::LostByForce => true,
                Guarantee::LostByForceInChange => !is_settled_voter,
                _ => false,
            };
        if is_excused {
            // Also if a later leader is there already: this one's log may still win a promotion.
            self.forced = self.forced.max(Some(epoch));
        } else if self.newest.is_some_and(|(newest, _)| epoch < newest) {
            return Ok(());
        }
        let stays = self.newest.is_some_and(|(_, leader)| leader == host);
        self.newest = self.newest.max(Some((epoch, host)));
        let keeps_own = stays && self.guarantee != Guarantee::LostByRestart;
        let may_lack = is_excused || self.any_leader_may_lack() && !keeps_own;
        for (at, entries) in &mut self.committed {
            // A snapshot seems to hold every value that was ever committed at a position.
            let held = entries.iter().filter(|(value, _)| holds(*at, *value));
            let is_unknown = may_lack && entries.len() > 1 && held.count() > 1;
            for (value, lost) in entries.iter_mut().filter(|(_, lost)| !lost) {
                if holds(*at, *value) && !is_unknown {
                    continue;
                }
                if !may_lack {
                    let what = format!("member {} leads {epoch} without {at}", host + 1);
                    return Err(Violation::new("a leader lacks only what may be lost", what));
                }
                *lost = true;
            }
        }
        Ok(())
    }

    /// Checks entries that a member in epoch `now` reports as committed. Returns the last of them
    /// that no member has committed before.
    pub(super) fn on_commit(
        &mut self,
        host: usize,
        now: Epoch,
        run: &Committed,
    ) -> Result<Option<(Position, Value)>, Violation> {
        let deposed = self.is_deposed(now);
        let own = &mut self.members[host];
        let mut new = None;
        for (value, at) in values(run.epoch, &run.batch).zip(run.first.0..) {
            let at = Position(at);
            let last = own.committed.last_key_value();
            if last.is_some_and(|(last, _)| at <= *last) {
                let what = format!("member {} commits {at} again", host + 1);
                return Err(Violation::new("a commit is never retracted (law 6)", what));
            }
            own.committed.insert(at, value);
            let entries = self.committed.entry(at).or_default();
            if entries.iter().any(|(known, _)| *known == value) {
                continue;
            }
            if !deposed && entries.iter().any(|(_, lost)| !lost) {
                let what = format!("member {} commits another value at {at} in {now}", host + 1);
                return Err(Violation::new("only what may be lost is lost", what));
            }
            entries.push((value, deposed));
            new = Some((at, value));
        }
        Ok(new)
    }

    /// Records a member's report that committed entries up to `last` are lost.
    pub(super) fn on_lost(&mut self, host: usize, last: Position) {
        let own = &mut self.members[host];
        own.reported = last.max(own.reported);
    }

    /// Checks that states after the same entry are equal.
    pub(super) fn on_state(&mut self, host: usize, shown: &Shown) -> Verdict {
        let Some(value) = self.members[host].committed.get(&shown.applied) else {
            return Ok(());
        };
        let key = (shown.applied, value.epoch, value.print);
        let Some(digest) = shown.digest else {
            return Ok(());
        };
        if *self.digests.entry(key).or_insert(digest) == digest {
            return Ok(());
        }
        let what = format!("member {} at {}", host + 1, shown.applied);
        Err(Violation::new(
            "equal states behind equal entries (A3)",
            what,
        ))
    }

    /// Checks that a member has reported the loss of committed entries that it replaces by `values`, from position `first`
    /// on.
    ///
    /// This is skipped if a snapshot replaces its whole log, because the lost entries are unknown then.
    pub(super) fn on_written(&self, host: usize, first: Position, values: &[Held]) -> Verdict {
        let own = &self.members[host];
        let lost = values.iter().zip(first.0..).find(|(held, at)| {
            let before = own.committed.get(&Position(*at));
            Position(*at) > own.reported && before.is_some_and(|before| *before != held.value)
        });
        let Some((_, at)) = lost else {
            return Ok(());
        };
        let what = format!("member {} has committed another value at {at}", host + 1);
        Err(Violation::new("a loss is reported", what))
    }
}
