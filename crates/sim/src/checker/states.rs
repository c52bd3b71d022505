//! Checks what members report: ordered and monotone positions, one leader for each epoch, equal states.

use std::collections::{BTreeMap, HashMap};

use quorate_core::{Epoch, Position, Status};

use super::{Verdict, Violation};

/// The state that a member shows.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Shown {
    pub(crate) status: Status,
    pub(crate) applied: Position,
    pub(crate) snapshot: Position,
    /// `None` if the state is damaged.
    pub(crate) digest: Option<u64>,
    /// `true` if a majority has overruled the state.
    pub(crate) differs: bool,
    /// `true` if the state is disputed, and the log is at most half full.
    pub(crate) keeps_log: bool,
}

pub(super) struct States {
    members: Vec<Seen>,
    /// Leader of each epoch, and the number of its start.
    leaders: BTreeMap<Epoch, (usize, u64)>,
    /// Start in which a member campaigned in an epoch.
    candidates: BTreeMap<(Epoch, usize), u64>,
    /// Digest after each position, and the member that reported it first. Never iterated.
    digests: HashMap<Position, (u64, usize)>,
}

/// Highest values that a member has reported.
#[derive(Clone, Copy, Debug, Default)]
struct Seen {
    /// Epoch, over all starts.
    epoch: Epoch,
    /// Last position that it had applied or answered for before the last start.
    formerly: Position,
    /// Number of starts.
    life: u64,
    /// The following values count from the last start. After it, an unreadable snapshot can be replaced by the previous one,
    /// and compaction of the log can be lost.
    snapshot: Position,
    compacted: Position,
    committed: Position,
    applied: Position,
    /// Position of the last command that it has answered.
    answered: Position,
}

impl States {
    pub(super) fn new(members: usize) -> Self {
        Self {
            members: vec![Seen::default(); members],
            leaders: BTreeMap::new(),
            candidates: BTreeMap::new(),
            digests: HashMap::new(),
        }
    }

    pub(super) fn add_host(&mut self) {
        self.members.push(Seen::default());
    }

    pub(super) fn on_restart(&mut self, host: usize) {
        let seen = &mut self.members[host];
        *seen = Seen {
            epoch: seen.epoch,
            formerly: seen.formerly.max(seen.applied).max(seen.answered),
            life: seen.life + 1,
            ..Seen::default()
        };
    }

    /// Handles the new log of a later generation, which lacks the void entries of the former one.
    pub(super) fn on_entered(&mut self, host: usize) {
        self.members[host].committed = Position::ZERO;
    }

    /// Returns the latest epoch that has had a leader.
    pub(super) fn last_led(&self) -> Option<Epoch> {
        self.leaders.keys().next_back().copied()
    }

    /// Handles a state that is rebuilt, so that entries are applied again.
    pub(super) fn on_rebuild(&mut self, host: usize) {
        let seen = &mut self.members[host];
        seen.formerly = seen.formerly.max(seen.applied).max(seen.answered);
        (seen.applied, seen.answered) = (Position::ZERO, Position::ZERO);
    }

    /// Handles a disk that lost the member's epochs and candidacies.
    pub(super) fn on_loss(&mut self, host: usize) {
        self.members[host].epoch = Epoch::default();
        self.candidates.retain(|(_, member), _| *member != host);
    }

    /// Checks that an epoch has one leader. Returns `true` if that leader is new.
    pub(super) fn on_leader(&mut self, host: usize, epoch: Epoch) -> Result<bool, Violation> {
        let life = self.members[host].life;
        let Some((first, in_life)) = self.leaders.get(&epoch).copied() else {
            self.leaders.insert(epoch, (host, life));
            return Ok(true);
        };
        if first != host {
            let what = format!("members {} and {} lead {epoch}", first + 1, host + 1);
            return Err(Violation::new("one leader a term (R1, B6, B7)", what));
        }
        one_life(host, epoch, (in_life, life)).map(|()| false)
    }

    pub(super) fn leads(&self, host: usize, epoch: Epoch) -> bool {
        self.leaders
            .get(&epoch)
            .is_some_and(|(leader, _)| *leader == host)
    }

    pub(super) fn has_campaigned(&self, host: usize, epoch: Epoch) -> bool {
        self.candidates.contains_key(&(epoch, host))
    }

    pub(super) fn on_candidate(&mut self, host: usize, epoch: Epoch) -> Verdict {
        let life = self.members[host].life;
        let first = *self.candidates.entry((epoch, host)).or_insert(life);
        one_life(host, epoch, (first, life))
    }

    pub(super) fn on_state(&mut self, host: usize, shown: &Shown) -> Verdict {
        let Shown {
            status,
            applied,
            snapshot,
            ..
        } = *shown;
        let order = ordered(&status, applied, snapshot);
        let before = self.members[host];
        let seen = &mut self.members[host];
        let monotone = status.epoch >= seen.epoch
            && status.committed >= seen.committed
            && status.compacted >= seen.compacted
            && applied >= seen.applied
            && snapshot >= seen.snapshot;
        *seen = Seen {
            epoch: seen.epoch.max(status.epoch),
            formerly: seen.formerly,
            life: seen.life,
            snapshot,
            compacted: status.compacted,
            committed: status.committed,
            applied,
            answered: before.answered,
        };
        if !order || !monotone {
            let how = if order {
                "went back"
            } else {
                "are out of order"
            };
            let what = format!("member {} {how}: {shown:?}, before {before:?}", host + 1);
            return Err(Violation::new(
                "positions are ordered and monotone (A4)",
                what,
            ));
        }
        self.on_digest(host, shown)
    }

    pub(super) fn on_reply(&mut self, host: usize, at: Position) {
        let answered = &mut self.members[host].answered;
        *answered = at.max(*answered);
    }

    /// Checks that a read shows no older state than this member has shown before, even before a restart.
    pub(super) fn on_read(&self, host: usize, at: Position) -> Verdict {
        let Seen {
            formerly,
            applied,
            answered,
            ..
        } = self.members[host];
        if at >= applied.max(answered).max(formerly) {
            return Ok(());
        }
        let what = format!(
            "member {} reads at {at}, has applied {applied} and answered {answered}, and {formerly} before it started",
            host + 1
        );
        Err(Violation::new("reads of one member never go back", what))
    }

    pub(super) fn on_digest(&mut self, host: usize, shown: &Shown) -> Verdict {
        let Some(own) = shown.digest else {
            return Ok(());
        };
        let known = self.digests.entry(shown.applied);
        let (digest, first) = *known.or_insert((own, host));
        if digest != own {
            let what = format!(
                "members {} and {} differ after applying {}",
                first + 1,
                host + 1,
                shown.applied
            );
            return Err(Violation::new("equal states at equal positions (A3)", what));
        }
        Ok(())
    }
}

/// Checks that a member uses an epoch in one start only.
fn one_life(host: usize, epoch: Epoch, (first, life): (u64, u64)) -> Verdict {
    if first == life {
        return Ok(());
    }
    let what = format!(
        "member {} uses {epoch} in its lives {first} and {life}",
        host + 1
    );
    Err(Violation::new(
        "an epoch is sought in one life (P3, R5)",
        what,
    ))
}

fn ordered(status: &Status, applied: Position, snapshot: Position) -> bool {
    status.compacted <= snapshot
        && snapshot <= applied.max(status.committed)
        && applied <= status.committed
        && status.compacted <= status.committed
        && status.committed <= status.last
        && status.durable <= status.last
}
