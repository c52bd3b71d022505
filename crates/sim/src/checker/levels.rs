//! Checks of protocols that may lose committed entries: the disks behind a commit, the votes behind
//! a leader, and leadership transfers. `losses` knows which entries may be lost.

use quorate_core::{Committed, Epoch, NodeId, Position};

use super::durable::having;
use super::{Checkers, Verdict, Violation};
use crate::Guarantee;

impl Checkers {
    /// Returns `true` if committed entries may be lost in this run.
    pub(crate) const fn is_lossy(&self) -> bool {
        self.losses.is_some()
    }

    /// Returns `true` if committed entries may have been lost by now.
    pub(crate) fn may_have_lost(&self) -> bool {
        let losses = self.losses.as_ref();
        losses.is_some_and(super::Losses::may_have_lost)
    }

    /// Records a report that committed entries up to `last` are lost. Returns `false` if none can be.
    pub(crate) fn on_lost(&mut self, host: usize, last: Position) -> bool {
        if let Some(losses) = &mut self.losses {
            losses.on_lost(host, last);
        }
        self.may_have_lost()
    }

    /// Records that an operator forces the promotion of a member. Then even a learner may lead.
    pub(crate) fn on_force_ordered(&mut self, host: usize) {
        self.views[host].members.allow_to_lead(host);
    }

    /// Records that an operator has made a member the leader of `epoch`.
    pub(crate) fn on_promoted(&mut self, epoch: Epoch, forced: bool) {
        if let Some(losses) = &mut self.losses {
            losses.on_promoted(epoch, forced);
        }
    }

    /// Records that all members have stopped, and from now on acknowledge by the leader's disk alone.
    pub(crate) fn on_weakened(&mut self) {
        if let Some(losses) = &mut self.losses {
            losses.guarantee = Guarantee::LostByPromotion;
        }
    }

    /// Checks that a new leader has the votes and the entries that the guarantee demands.
    pub(super) fn judge_appointment(&mut self, host: usize, epoch: Epoch) -> Verdict {
        let Some(losses) = &mut self.losses else {
            return Ok(());
        };
        let camp = self.views[host].members.in_force(host);
        let votes = having(&self.views[host].disks, |disk| disk.voted(epoch, host));
        let is_settled_voter = camp.is_settled_voter(host);
        let needs_votes = match losses.guarantee {
            Guarantee::LostByForce => true,
            Guarantee::LostByForceInChange => !is_settled_voter,
            _ => false,
        };
        if needs_votes && !losses.is_forced(epoch) && !camp.decides(votes) {
            let what = format!(
                "member {} leads {epoch} by the votes {votes:#b} on disk, of {camp:?}",
                host + 1
            );
            return Err(Violation::new("a quorum elects (R1, B6, P4)", what));
        }
        let disk = &self.views[host].disks[host];
        losses.on_leader(host, epoch, is_settled_voter, |at, value| {
            disk.will_have(at, value)
        })
    }

    /// Checks a commit. What is committed for the first time must be on the disks that the
    /// guarantee demands.
    pub(super) fn judge_level(&mut self, host: usize, now: Epoch, run: &Committed) -> Verdict {
        let Some(losses) = &mut self.losses else {
            return Ok(());
        };
        // A later leader that lacks the entry may have removed it from disks that were counted.
        let is_at_risk = losses.is_deposed(now);
        let new = losses.on_commit(host, now, run)?;
        let Some((at, value)) = new.filter(|_| !is_at_risk) else {
            return Ok(());
        };
        let camp = self.views[host].members.in_force(host);
        let disks = having(&self.views[host].disks, |disk| disk.has(at, value));
        let own = disks >> host & 1 == 1;
        let is_enough = match losses.guarantee {
            Guarantee::LostByPromotion => own,
            Guarantee::LostByForce => own && camp.decides(disks),
            Guarantee::LostByForceInChange => own && camp.is_unanimous(disks),
            _ => true,
        };
        if is_enough {
            return Ok(());
        }
        let what = format!(
            "member {} commits {at} in {now}, which is on the disks {disks:#b}, of {camp:?}",
            host + 1
        );
        Err(Violation::new(
            "a commit is on the disks that its level demands",
            what,
        ))
    }

    /// Checks that the target of a transfer has the last entry that `former` committed as leader.
    pub(crate) fn on_transferred(&self, former: usize, to: NodeId, epoch: Epoch) -> Verdict {
        let target = to.0 as usize - 1;
        // The target may also lead because it was promoted or has restarted meanwhile.
        let losses = self.losses.as_ref();
        let losses = losses.filter(|losses| losses.is_unpromoted_and_newest(epoch));
        let last = losses.and_then(|losses| losses.last_commit(former));
        let Some((at, value)) = last.filter(|_| self.states.has_campaigned(target, epoch)) else {
            return Ok(());
        };
        // A leader reports any successor that it hears, also one that follows another leader.
        let disk = &self.views[target].disks[target];
        let has_followed = disk.last_vote_before(epoch) == Some(value.epoch);
        if !has_followed || !self.states.leads(former, value.epoch) || disk.will_have(at, value) {
            return Ok(());
        }
        let what = format!("member {to} takes over {epoch} without {at}");
        Err(Violation::new("a transfer loses nothing (R18)", what))
    }
}
