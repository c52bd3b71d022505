//! Members of a cluster, as one of them sees them.

use alloc::vec::Vec;

use super::{ConfigurationHistory, SendCredit};
use crate::{Configuration, NodeId, Position, Quorum, VotingRole};

/// Members according to the log. Updated when a configuration is appended, removed or committed.
#[derive(Clone, Debug)]
pub struct MemberList {
    own: NodeId,
    history: ConfigurationHistory,
    /// Quorum of the configuration in force.
    quorum: Quorum,
    /// All other members of that configuration, and of earlier ones that may come into force again, by ascending id.
    peers: Vec<PeerSlot>,
    /// Position of the configuration in force, if it is not known to be committed.
    open: Option<Position>,
    /// `true` if this member has a vote in any configuration that may be in force.
    stands: bool,
    handicap: u32,
}

/// Another member, and its credit.
#[derive(Clone, Debug)]
pub struct PeerSlot {
    /// Id of the member.
    pub id: NodeId,
    /// Bytes that may be sent to it. Kept when the configuration changes.
    pub credit: SendCredit,
}

impl MemberList {
    /// Largest handicap, so that members with a low priority do not wait forever.
    const HANDICAP_MAX: u32 = 3;

    /// Creates the list for a log that is committed up to `committed`.
    pub fn new(own: NodeId, history: ConfigurationHistory, committed: Position) -> Self {
        let quorum = majority(history.current().1);
        let mut list = Self {
            own,
            history,
            quorum,
            peers: Vec::new(),
            open: None,
            stands: false,
            handicap: 0,
        };
        list.refresh(committed);
        list
    }

    /// Returns the configuration in force.
    pub fn configuration(&self) -> &Configuration {
        self.history.current().1
    }

    /// Returns the position of the configuration in force, or zero if the log has none.
    pub fn configured(&self) -> Position {
        self.history.current().0
    }

    /// Returns the configurations by position.
    pub const fn history(&self) -> &ConfigurationHistory {
        &self.history
    }

    /// Returns the position of the configuration in force, if it is not known to be committed.
    pub const fn open(&self) -> Option<Position> {
        self.open
    }

    /// Returns the quorum of the configuration in force.
    pub const fn quorum(&self) -> &Quorum {
        &self.quorum
    }

    /// Returns all other members, by ascending id.
    pub fn peers(&self) -> &[PeerSlot] {
        &self.peers
    }

    /// Returns all other members, to change their credit.
    pub fn peers_mut(&mut self) -> &mut [PeerSlot] {
        &mut self.peers
    }

    /// Returns the configurations, and the other members to change their credit.
    pub fn split(&mut self) -> (&ConfigurationHistory, &mut [PeerSlot]) {
        (&self.history, &mut self.peers)
    }

    /// Returns the index of `id` in [`Self::peers`].
    pub fn slot(&self, id: NodeId) -> Option<usize> {
        self.peers.iter().position(|peer| peer.id == id)
    }

    /// Returns `true` if `id` has a vote in the configuration in force, in either half of it.
    pub fn votes(&self, id: NodeId) -> bool {
        self.quorum.contains(id)
    }

    /// Returns `true` if `id` has a vote and keeps it at the end of a change of members.
    pub fn stays(&self, id: NodeId) -> bool {
        let member = self.configuration().member(id);
        member.is_some_and(|member| member.standing == VotingRole::Voter)
    }

    /// Returns `true` if this member may try to lead.
    ///
    /// This includes a member that was removed by a configuration which is not known to be committed, because it may be the
    /// only one with all entries (section 4.2.2 of the Raft thesis). Its own vote does not count then.
    pub const fn stands(&self) -> bool {
        self.stands
    }

    /// Returns `true` if `id` alone is a quorum.
    pub fn decides_alone(&self, id: NodeId) -> bool {
        self.quorum.reached(|member| member == id)
    }

    /// Returns the number of different priorities among the voters that are higher than that of this member, at most three.
    pub const fn handicap(&self) -> u32 {
        self.handicap
    }

    /// Adds a configuration at position `at`, after all others.
    pub fn append(&mut self, at: Position, configuration: Configuration, committed: Position) {
        self.history.append(at, configuration);
        self.refresh(committed);
    }

    /// Updates the list after the entries following `after` were removed.
    pub fn truncate(&mut self, after: Position, committed: Position) {
        if self.history.truncate(after) {
            self.refresh(committed);
        }
    }

    /// Updates the list after the log was compacted up to `base`.
    pub fn compact(&mut self, base: Position) {
        self.history.compact(base);
    }

    /// Updates the list after a snapshot has replaced the log up to `committed`. `configured` is the configuration in the
    /// snapshot.
    pub fn install(&mut self, configured: Option<(Position, Configuration)>, committed: Position) {
        self.history.install(configured);
        self.refresh(committed);
    }

    /// Updates the list after entries up to `committed` were committed.
    ///
    /// Returns `true` if this commits the configuration in force. Members that are only in earlier configurations are then
    /// dropped.
    pub fn settle(&mut self, committed: Position) -> bool {
        let is_settled = self.open.is_some_and(|at| at <= committed);
        if is_settled {
            self.refresh(committed);
        }
        is_settled
    }

    fn refresh(&mut self, committed: Position) {
        let (at, current) = self.history.current();
        self.quorum = majority(current);
        self.handicap = handicap(current, self.own);
        self.open = (at > committed).then_some(at);
        let mut possible = self.history.since(committed);
        self.stands = possible.any(|one| one.votes(self.own));
        let members = self.history.since(committed);
        let members = members.flat_map(Configuration::members);
        let mut ids: Vec<_> = members.map(|member| member.id).collect();
        ids.sort_unstable();
        ids.dedup();
        let others = ids.into_iter().filter(|id| *id != self.own);
        let peers = others.map(|id| PeerSlot {
            id,
            credit: self
                .slot(id)
                .map_or(SendCredit::Open, |slot| self.peers[slot].credit),
        });
        self.peers = peers.collect();
    }
}

fn majority(configuration: &Configuration) -> Quorum {
    let quorum = configuration.quorum();
    quorum.expect("it has voters: that was checked when it was read")
}

/// Returns the number of different priorities among the voters that are higher than that of `id`, within limits.
fn handicap(configuration: &Configuration, id: NodeId) -> u32 {
    let Some(own) = configuration.member(id) else {
        return 0;
    };
    let voters = configuration.members().iter();
    let voters = voters.filter(|member| member.standing == VotingRole::Voter);
    let mut higher: Vec<_> = voters.map(|member| member.priority).collect();
    higher.retain(|priority| *priority > own.priority);
    higher.sort_unstable();
    higher.dedup();
    (higher.len() as u32).min(MemberList::HANDICAP_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Change, Credit};

    fn ids<const N: usize>(ids: [u64; N]) -> Vec<NodeId> {
        ids.map(NodeId).to_vec()
    }

    fn list(configuration: Configuration) -> MemberList {
        let history = ConfigurationHistory::new(configuration);
        MemberList::new(NodeId(1), history, Position::ZERO)
    }

    fn known(list: &MemberList) -> Vec<NodeId> {
        list.peers().iter().map(|peer| peer.id).collect()
    }

    /// Member 4 replaces 3: the configuration is joint from position 5 on, and simple from 7 on.
    #[test]
    fn who_leaves_is_known_until_that_is_committed() {
        let three = Configuration::founding(&ids([1, 2, 3]), &ids([4]));
        let (old, new) = (NodeId(3), NodeId(4));
        let target = three.changed(&Change::Replace { old, new });
        let target = target.expect("4 is a learner");
        let joint = three.joint(&target).expect("voters change");
        let mut list = list(three);
        list.peers_mut()[0].credit.grant(Credit::Only(9));
        list.append(Position(5), joint, Position(4));
        assert!(list.votes(old) && !list.stays(old) && list.stays(new));
        assert!(list.settle(Position(6)) && !list.settle(Position(6)));
        list.append(Position(7), target, Position(6));
        assert!(!list.votes(old));
        assert_eq!(known(&list), ids([2, 3, 4]));
        assert!(list.settle(Position(7)));
        assert_eq!(known(&list), ids([2, 4]));
        let credit = list.peers()[0].credit;
        assert_eq!(credit, SendCredit::Metered(9), "what was granted");
    }

    #[test]
    fn who_is_left_out_stands_until_that_is_committed() {
        let mut list = list(Configuration::founding(&ids([1, 2, 3]), &[]));
        let two = Configuration::founding(&ids([2, 3]), &[]);
        list.append(Position(5), two, Position(4));
        assert!(list.stands() && !list.votes(NodeId(1)));
        assert_eq!(list.open(), Some(Position(5)));
        list.settle(Position(5));
        assert!(!list.stands());
        assert_eq!(list.open(), None);
    }

    #[test]
    fn a_handicap_counts_higher_priorities_and_has_a_limit() {
        let mut configuration = Configuration::founding(&ids([1, 2, 3, 4, 5, 6]), &[]);
        for (id, priority, handicap) in [(2, 7, 1), (3, 7, 1), (4, 9, 2), (5, 8, 3), (6, 6, 3)] {
            let prefer = Change::Prefer(NodeId(id), priority);
            configuration = configuration.changed(&prefer).expect("a voter");
            assert_eq!(list(configuration.clone()).handicap(), handicap);
        }
    }
}
