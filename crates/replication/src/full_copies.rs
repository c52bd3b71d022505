//! Choice of the members that are sent a large body with its message, so that the others can fetch it from them.
//!
//! As many members get the body as are needed for a majority. So a commit waits for no request, and the others do not
//! use the sender's link. A commit does wait for the chosen members, so they are the ones that take bodies quickly, in
//! turn.
//!
//! Their speed is measured by the bodies that they were sent. A member without a measurement gets one body in addition,
//! and so does a slow one from time to time. No member has to fetch from one that is much slower than itself.

use quorate_core::{ActiveMode, Instant, NodeId, Position, ReplicatedLog};
use smallvec::SmallVec;

use crate::linked::{Linked, Peer};
use crate::strip::Lack;

/// Peer that may be sent bodies with their messages.
#[derive(Clone, Copy, Debug)]
struct Candidate {
    id: NodeId,
    speed: u64,
    /// Set if the peer has confirmed something recently, or nothing is in flight.
    lively: bool,
    loaded: bool,
}

impl Candidate {
    /// Returns `true` if the peer is not much slower than `best`.
    const fn is_quick(&self, best: u64) -> bool {
        self.speed >= best / 4
    }

    const fn is_usable(&self) -> bool {
        self.lively && !self.loaded
    }
}

impl<L: ReplicatedLog> Linked<L> {
    /// Decides if `to` gets the body at `at` with its message. If not, returns a member that does.
    pub(crate) fn lacks(&self, now: Instant, to: NodeId, at: Position) -> Lack {
        let budget = &self.name.budget;
        let members = self.log.configuration();
        let pushed = |peer: &&Peer<_>| {
            // Only voters count for a commit.
            members.votes(peer.id)
                && matches!(peer.sender.flow(), ActiveMode::Push | ActiveMode::Mixed)
        };
        let pushed = self.peers.iter().filter(pushed);
        let candidate = |peer: &Peer<_>| {
            let body_speed = peer.sender.body_speed();
            Some(Candidate {
                id: peer.id,
                speed: body_speed.speed()?,
                lively: peer.sender.is_lively(now, budget),
                loaded: body_speed.is_loaded(budget),
            })
        };
        let known: SmallVec<Candidate, 8> = pushed.clone().filter_map(candidate).collect();
        let best = best(&known);
        let own = known.iter().find(|peer| peer.id == to);
        let quick = own.is_some_and(|own| own.is_quick(best));
        let due = pushed.filter(|peer| peer.id == to).any(|peer| {
            let due = peer.sender.body_speed().is_due(now, budget.restore_after);
            due && !quick && peer.sender.is_lively(now, budget)
        });
        let full_copies = full_copies(known.clone(), self.name.needed, at);
        if due || full_copies.iter().any(|peer| peer.id == to) {
            return Lack::Nothing;
        }
        let least = own.map_or(0, |own| own.speed);
        let holder = full_copies.iter().find(|peer| peer.is_quick(least));
        holder.map_or(Lack::Nothing, |holder| Lack::Body(Some(holder.id)))
    }
}

/// Returns the `needed` members that are sent the body at `at`: fast ones in turn or, if there are too few, the best of
/// the others.
fn full_copies(
    mut known: SmallVec<Candidate, 8>,
    needed: usize,
    at: Position,
) -> SmallVec<Candidate, 8> {
    let best = best(&known);
    let fit = |peer: &Candidate| peer.is_usable() && peer.is_quick(best);
    known.sort_by(|a, b| {
        let rank = |peer: &Candidate| (fit(peer), peer.is_usable(), peer.speed);
        rank(b).cmp(&rank(a))
    });
    let pool = known.iter().filter(|peer| fit(peer)).count();
    known.truncate(pool.max(needed));
    known.sort_unstable_by_key(|peer| peer.id);
    let turn = at.get() as usize % known.len().max(1);
    known.rotate_left(turn);
    known.truncate(needed);
    known
}

fn best(known: &[Candidate]) -> u64 {
    known.iter().map(|peer| peer.speed).max().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use core::ops::RangeInclusive;

    use super::*;

    const USABLE: (bool, bool) = (true, false);
    const SILENT: (bool, bool) = (false, false);
    const LOADED: (bool, bool) = (true, true);

    /// Returns all members that are sent the body at some of twelve positions.
    fn all(peers: &[(u64, (bool, bool))], needed: usize) -> SmallVec<u64, 8> {
        let candidate = |(id, (speed, (lively, loaded))): (u64, &_)| Candidate {
            id: NodeId(id),
            speed: *speed,
            lively: *lively,
            loaded: *loaded,
        };
        let peers: SmallVec<_, 8> = (1..).zip(peers).map(candidate).collect();
        let positions: RangeInclusive<u64> = 1..=12;
        let each = positions.map(|at| full_copies(peers.clone(), needed, Position(at)));
        let mut ids: SmallVec<u64, 8> = each
            .inspect(|ids| assert!(ids.len() == needed.min(peers.len())))
            .flatten()
            .map(|peer| peer.id.get())
            .collect();
        ids.sort_unstable();
        ids.dedup();
        ids
    }

    #[test]
    fn the_quick_carry_turn_by_turn_and_the_slow_only_where_they_are_needed() {
        let three = [(40, USABLE), (1, USABLE), (10, USABLE)];
        assert_eq!(all(&three, 1)[..], [1, 3]);
        assert_eq!(all(&three, 2)[..], [1, 3]);
        assert_eq!(all(&three, 3)[..], [1, 2, 3]);
        assert!(all(&[], 1).is_empty());
    }

    #[test]
    fn the_silent_are_replaced_but_not_by_one_that_has_enough_to_do() {
        assert_eq!(all(&[(40, SILENT), (1, USABLE)], 1)[..], [2]);
        assert_eq!(all(&[(40, SILENT), (1, LOADED)], 1)[..], [1]);
        assert_eq!(all(&[(40, USABLE), (40, LOADED)], 1)[..], [1]);
    }
}
