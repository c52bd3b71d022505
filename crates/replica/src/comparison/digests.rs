//! Digests of the members' states at the same log indexes.

use alloc::collections::{BTreeSet, VecDeque};

use quorate_core::parts::MemberMap;
use quorate_core::{Member, NodeId, Position, Quorum, StateDigest};

/// Number of digests that are kept for each member. One that is further behind is compared once it has caught up.
pub(super) const KEPT: usize = 8;

/// Latest digests, oldest first.
type Latest = VecDeque<StateDigest>;

/// Digests that this member knows.
#[derive(Debug, Default)]
pub(super) struct Digests {
    own: Latest,
    /// Digests of a majority.
    agreed: Latest,
    /// Digests of the other members if this one leads, and else of the leader.
    others: MemberMap<Latest>,
    /// Those among them whose states are no copies.
    witnessed: MemberMap<Latest>,
    /// Members whose state a majority has overruled.
    overruled: BTreeSet<NodeId>,
    /// Log index at which another member differs from this one, until a majority agrees again.
    pub(super) contested: Option<Position>,
}

impl Digests {
    /// Adds a digest of this member. Returns `false` if it is known.
    pub(super) fn take(&mut self, own: StateDigest) -> bool {
        add(&mut self.own, own)
    }

    /// Adds a digest of another member. Returns `false` if it is known.
    pub(super) fn report(&mut self, from: NodeId, digest: StateDigest, is_copy: bool) -> bool {
        if digest == StateDigest::WITHHELD {
            let latest = self.others.get_or_default(from);
            latest.retain(|known| *known == digest);
            return add(latest, digest);
        }
        let counts = !is_copy && add(self.witnessed.get_or_default(from), digest);
        add(self.others.get_or_default(from), digest) || counts
    }

    /// Records if a majority has overruled the state of a member.
    pub(super) fn set_overruled(&mut self, id: NodeId, is_overruled: bool) {
        if is_overruled {
            self.overruled.insert(id);
        } else {
            self.overruled.remove(&id);
        }
    }

    /// Adds a digest of a majority. Returns `false` if it is known.
    pub(super) fn agree(&mut self, digest: StateDigest) -> bool {
        add(&mut self.agreed, digest)
    }

    /// Looks for a newer digest on which a quorum agrees. `own` is the id of this member, unless
    /// its digests do not count.
    ///
    /// Copies do not count, unless all `members` agree that are not overruled: then there is no other
    /// opinion to wait for. That includes learners, because one of them may have the last right state.
    pub(super) fn count(
        &mut self,
        own: Option<NodeId>,
        is_copy: bool,
        quorum: &Quorum,
        members: &[Member],
    ) {
        let last = self
            .agreed
            .back()
            .map_or(Position::ZERO, |agreed| agreed.at);
        let all = self.others.values().flatten().chain(&self.own);
        let is_agreed = |digest: &StateDigest| {
            let has = |id, others: &MemberMap<Latest>| {
                let latest = if Some(id) == own {
                    Some(&self.own)
                } else {
                    others.get(&id)
                };
                latest.is_some_and(|latest| latest.contains(digest))
            };
            quorum.reached(|id| has(id, &self.witnessed) && !(Some(id) == own && is_copy))
                || quorum.reached(|id| has(id, &self.others))
                    && members.iter().all(|Member { id, .. }| {
                        has(*id, &self.others) || self.overruled.contains(id)
                    })
        };
        let newest = all
            .filter(|digest| digest.at > last && is_agreed(digest))
            .max_by_key(|digest| digest.at);
        if let Some(newest) = newest.copied() {
            self.agree(newest);
        }
    }

    /// Compares this member with the majority at the last log index for which both digests are known. Returns that index, and
    /// `true` if they are equal.
    pub(super) fn compare(&self) -> Option<(Position, bool)> {
        self.agreed.iter().rev().find_map(|agreed| {
            let mut own = self.own.iter();
            let own = own.find(|own| own.is_comparable(agreed))?;
            Some((own.at, own == agreed))
        })
    }

    /// Returns `true` if this member has the state of `other`, which no majority has overruled, at
    /// a log index on which no majority has decided.
    pub(super) fn shares_open_state(&self, other: NodeId) -> bool {
        let theirs = self.others.get(&other).into_iter().flatten();
        let mut open = theirs.filter(|digest| self.is_open(digest.at));
        !self.overruled.contains(&other) && open.any(|digest| self.own.contains(digest))
    }

    /// Returns `true` if a member that is not overruled has this member's state at `first` or later.
    pub(super) fn is_shared_since(&self, first: Position) -> bool {
        let trusted = self
            .others
            .iter()
            .filter(|(id, _)| !self.overruled.contains(id));
        let mut theirs = trusted.flat_map(|(_, latest)| latest);
        theirs.any(|digest| digest.at >= first && self.own.contains(digest))
    }

    /// Returns `true` if another member waits for a digest that confirms its state.
    pub(super) fn has_unconfirmed(&self) -> bool {
        self.others
            .values()
            .any(|latest| latest.back() == Some(&StateDigest::WITHHELD))
    }

    /// Returns `true` if another member could confirm this member's state.
    pub(super) fn has_witness(&self, members: &[Member], own: NodeId) -> bool {
        let last = |id| self.others.get(id).and_then(VecDeque::back);
        members
            .iter()
            .any(|member| member.id != own && last(&member.id) != Some(&StateDigest::WITHHELD))
    }

    /// Returns `true` if a member's last digest contradicts the majority.
    pub(super) fn has_dissenter(&self) -> bool {
        let last = self.others.values().filter_map(VecDeque::back);
        let mut last = last.chain(self.own.back());
        last.any(|last| self.agreed.iter().any(|agreed| agreed.contradicts(last)))
    }

    /// Returns a log index at which members differ, if there has been no majority for as long as digests are kept.
    pub(super) fn disputed(&self) -> Option<Position> {
        let oldest = self.own.front().filter(|_| self.own.len() == KEPT)?;
        self.contradicted().filter(|_| self.is_open(oldest.at))
    }

    /// Returns the first log index at which another member differs from this one, if no majority
    /// has agreed since.
    pub(super) fn contradicted(&self) -> Option<Position> {
        let contradicted = |own: &&StateDigest| {
            let mut others = self.others.values().flatten();
            self.is_open(own.at) && others.any(|other| other.contradicts(own))
        };
        self.own.iter().find(contradicted).map(|own| own.at)
    }

    /// Returns `true` if some member, or this one, differs from another or from the majority.
    pub(super) fn shows_difference(&self) -> bool {
        let is_overruled = matches!(self.compare(), Some((_, false)));
        is_overruled || self.has_dissenter() || self.contradicted().is_some()
    }

    /// Renews [`Self::contested`]. It outlasts the digests that have shown it, which a new leader
    /// has to collect again.
    pub(super) fn follow_contest(&mut self) {
        let open = self.contested.filter(|at| self.is_open(*at));
        self.contested = open.or_else(|| self.contradicted());
    }

    /// Returns `true` if a member's last digest is for `first` or later, and has another version
    /// than this member's at the same log index.
    pub(super) fn has_member_apart(&self, first: Position) -> bool {
        let is_apart = |other: &StateDigest| {
            let own = self.own_at(other.at).filter(|own| own.at >= first);
            own.is_some_and(|own| own.version != other.version)
        };
        let mut last = self.others.values().filter_map(VecDeque::back);
        last.any(is_apart)
    }

    /// Returns `true` if no majority has agreed on the state at this log index or a later one.
    pub(super) fn is_open(&self, at: Position) -> bool {
        self.agreed.back().is_none_or(|agreed| agreed.at < at)
    }

    /// Returns the last digest of this member.
    pub(super) fn own(&self) -> Option<StateDigest> {
        self.own.back().copied()
    }

    /// Returns the digest of this member at a log index.
    pub(super) fn own_at(&self, at: Position) -> Option<StateDigest> {
        self.own.iter().find(|own| own.at == at).copied()
    }

    /// Returns the last digest of a majority.
    pub(super) fn agreed(&self) -> Option<StateDigest> {
        self.agreed.back().copied()
    }

    /// Removes the digests of this member, because its state is replaced.
    pub(super) fn clear_own(&mut self) {
        self.own.clear();
    }

    /// Removes the digests of another member.
    pub(super) fn forget(&mut self, id: NodeId) {
        self.others.remove(&id);
    }

    /// Removes the digests of the other members, because the leader has changed.
    pub(super) fn clear_others(&mut self) {
        self.others.clear();
        self.witnessed.clear();
        self.overruled.clear();
    }
}

fn add(latest: &mut Latest, digest: StateDigest) -> bool {
    // Most messages repeat the newest.
    if latest.back() == Some(&digest) || latest.contains(&digest) {
        return false;
    }
    // A member that has rebuilt its state takes back what it has said before.
    latest.retain(|known| !known.contradicts(&digest));
    if latest.len() == KEPT {
        latest.pop_front();
    }
    latest.push_back(digest);
    true
}

#[cfg(test)]
mod tests {
    use quorate_core::Epoch;

    use super::*;

    const MEMBERS: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

    fn digest(at: u64, digest: u64) -> StateDigest {
        StateDigest {
            at: Position(at),
            version: 1,
            digest,
        }
    }

    fn count(digests: &mut Digests) -> Option<StateDigest> {
        count_with(digests, &[])
    }

    fn count_with(digests: &mut Digests, learners: &[NodeId]) -> Option<StateDigest> {
        let configuration = quorate_core::Configuration::founding(&MEMBERS, learners);
        let quorum = configuration.quorum().expect("three voters");
        digests.count(Some(NodeId(1)), false, &quorum, configuration.members());
        digests.agreed()
    }

    #[test]
    fn a_majority_decides_who_is_wrong() {
        let mut leader = Digests::default();
        leader.take(digest(10, 7));
        assert_eq!(count(&mut leader), None);
        leader.report(NodeId(2), digest(10, 8), false);
        assert_eq!(count(&mut leader), None);
        leader.report(NodeId(3), digest(10, 8), false);
        assert_eq!(count(&mut leader), Some(digest(10, 8)));
        assert_eq!(leader.compare(), Some((Position(10), false)));
        assert!(leader.has_dissenter());

        leader.clear_own();
        assert_eq!(leader.compare(), None);
        leader.take(digest(10, 8));
        assert_eq!(leader.compare(), Some((Position(10), true)));
        assert!(!leader.has_dissenter());
    }

    #[test]
    fn members_that_differ_without_a_majority_dispute_the_state() {
        let mut leader = Digests::default();
        for at in 1..=KEPT as u64 {
            assert_eq!(leader.disputed(), None);
            leader.take(digest(at, 1));
            leader.report(NodeId(2), digest(at, 2), false);
            assert_eq!(count(&mut leader), None);
        }
        assert_eq!(leader.disputed(), Some(Position(1)));
        leader.report(NodeId(3), digest(3, 1), false);
        count(&mut leader);
        assert_eq!(leader.disputed(), None);
    }

    #[test]
    fn a_copy_counts_only_if_all_members_agree() {
        let mut leader = Digests::default();
        leader.take(digest(10, 7));
        leader.report(NodeId(2), digest(10, 8), false);
        leader.report(NodeId(3), digest(10, 8), true);
        assert_eq!(count(&mut leader), None);
        assert_eq!(leader.contradicted(), Some(Position(10)));

        leader.take(digest(11, 7));
        leader.report(NodeId(3), digest(11, 7), true);
        assert_eq!(count(&mut leader), None);
        leader.report(NodeId(2), digest(11, 7), true);
        assert_eq!(count(&mut leader), Some(digest(11, 7)));
        assert_eq!(leader.contradicted(), None);
    }

    #[test]
    fn copies_do_not_overrule_a_learner() {
        let (mut leader, learner) = (Digests::default(), NodeId(4));
        for (at, of_learner, agreed) in [(10, 8, None), (11, 7, Some(digest(11, 7)))] {
            leader.take(digest(at, 7));
            leader.report(NodeId(2), digest(at, 7), true);
            leader.report(NodeId(3), digest(at, 7), true);
            assert_eq!(count_with(&mut leader, &[learner]), None);
            leader.report(learner, digest(at, of_learner), false);
            assert_eq!(count_with(&mut leader, &[learner]), agreed);
        }
    }

    #[test]
    fn an_overruled_member_does_not_keep_a_copy_from_counting() {
        let mut leader = Digests::default();
        leader.take(digest(10, 7));
        leader.report(NodeId(2), digest(10, 8), false);
        leader.set_overruled(NodeId(2), true);
        assert_eq!(count(&mut leader), None);
        leader.report(NodeId(3), digest(10, 7), true);
        assert_eq!(count(&mut leader), Some(digest(10, 7)));
    }

    #[test]
    fn rebuilt_state_is_compared_with_the_leader_while_no_majority_decides() {
        let (mut follower, leader) = (Digests::default(), NodeId(1));
        follower.agree(digest(10, 7));
        follower.report(leader, digest(20, 8), false);
        follower.take(digest(20, 9));
        assert!(!follower.shares_open_state(leader));
        follower.report(leader, digest(30, 8), false);
        follower.take(digest(30, 8));
        assert!(follower.shares_open_state(leader));
        follower.set_overruled(leader, true);
        assert!(!follower.shares_open_state(leader));
        follower.set_overruled(leader, false);
        follower.agree(digest(40, 7));
        assert!(!follower.shares_open_state(leader));
    }

    #[test]
    fn every_epoch_has_a_version_of_its_own() {
        let nodes = [1, 2, 3, 1 << 16, 1 << 48, 1 << 63].map(NodeId);
        let epochs = (1..=4).flat_map(|round| nodes.map(|node| Some(Epoch { round, node })));
        let versions = epochs.map(|epoch| StateDigest::version_of(epoch, 7));
        let versions: BTreeSet<_> = versions.collect();
        assert_eq!(versions.len(), 4 * nodes.len());
        assert_eq!(StateDigest::version_of(None, 7), 7);
    }

    #[test]
    fn other_versions_are_not_compared() {
        let mut leader = Digests::default();
        let newer = |at| StateDigest {
            version: 2,
            ..digest(at, 2)
        };
        for at in 1..=KEPT as u64 {
            leader.take(digest(at, 1));
            leader.report(NodeId(2), newer(at), false);
            leader.report(NodeId(3), newer(at), false);
        }
        assert_eq!(count(&mut leader), Some(newer(KEPT as u64)));
        assert_eq!((leader.compare(), leader.disputed()), (None, None));
        assert!(!leader.has_dissenter());
    }
}
