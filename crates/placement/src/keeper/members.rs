//! Steps from the present members of a log to the wanted ones.
//!
//! New hosts catch up as learners. One joint change then gives one of them the vote of an old host,
//! which stays a learner until the catalog has let it go. So no step lowers the number of copies.
//! A sole voter gives votes to all new hosts in one change, because two voters stop if either does.

use quorate_core::{Change, Member, NodeId, Position, VotingRole};

use crate::driver::{LogState, Task};

/// Next step of a leader.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Step {
    Do(Task),
    /// The only voter gives these hosts votes.
    Share(Vec<NodeId>, Task),
    /// A change of the members is under way, or the voters are about to learn of it.
    Wait,
    /// This member has to answer or to catch up first.
    WaitFor(NodeId),
    /// Only the wanted hosts vote, and they can elect a leader without any other.
    Reached,
}

/// Members of a log, as its leader sees them.
pub(super) struct Members<'a> {
    pub(super) own: NodeId,
    pub(super) state: &'a LogState,
    /// Members whose hosts and this one hear each other, and are not about to stop.
    pub(super) reached: Vec<NodeId>,
    /// Members whose copies vote and store entries.
    pub(super) whole: Vec<NodeId>,
    /// Members whose copies are live.
    pub(super) live: Vec<NodeId>,
    /// Members that the catalog does not reach. They would do none of the duties of a leader.
    pub(super) behind: Vec<NodeId>,
}

impl Members<'_> {
    fn counts(&self, id: NodeId) -> bool {
        self.reached.contains(&id) && self.whole.contains(&id)
    }

    pub(super) fn is_live(&self, id: NodeId) -> bool {
        self.reached.contains(&id) && self.live.contains(&id)
    }

    pub(super) fn matched(&self, id: NodeId) -> Position {
        if id == self.own {
            return self.state.status.durable;
        }
        let peer = self.state.peers.iter().find(|it| it.id == id);
        peer.map_or(Position::ZERO, |it| it.matched)
    }

    /// Returns the task that edits each member, and removes those for which `edit` returns `false`.
    /// `None` if nothing would change.
    pub(super) fn edit(&self, edit: impl FnMut(&mut Member) -> bool) -> Option<Task> {
        let present = self.state.configuration.members();
        let mut members = present.to_vec();
        members.retain_mut(edit);
        (members != present).then_some(Task::Reconfigure(Change::Set(members)))
    }

    /// Returns the task that makes learners of those of `hosts` that are no members.
    pub(super) fn add(&self, hosts: impl Iterator<Item = NodeId>) -> Option<Task> {
        let configuration = &self.state.configuration;
        let new = hosts.filter(|id| !configuration.contains(*id));
        let mut members = configuration.members().to_vec();
        members.extend(new.map(|id| Member::learner(id, "")));
        (members != configuration.members()).then_some(Task::Reconfigure(Change::Set(members)))
    }

    /// Returns the next step towards a log in which only the hosts of `goal` vote.
    pub(super) fn step(&self, goal: &[NodeId]) -> Step {
        let (configuration, own) = (&self.state.configuration, self.own);
        // The driver shows the peers from the next turn on.
        let lacks_peers = self.state.peers.is_empty() && configuration.members().len() > 1;
        if !self.state.is_steady() || lacks_peers {
            return Step::Wait;
        } else if let Some(add) = self.add(goal.iter().copied()) {
            return Step::Do(add);
        }
        let (voters, configured) = (configuration.voters(), self.state.status.configured);
        let lacking = goal.iter().copied().filter(|id| !voters.contains(id));
        // A host that lacks entries which this log has dropped needs another snapshot first.
        let needed = configured.max(self.state.status.compacted);
        let is_ready = |id: &NodeId| self.is_live(*id) && self.matched(*id) >= needed;
        let (mut new, late): (Vec<_>, Vec<_>) = lacking.partition(is_ready);
        let is_alone = voters == [own];
        if let Some(host) = late.first().filter(|_| new.is_empty() || is_alone) {
            return Step::WaitFor(*host);
        } else if !is_alone {
            new.truncate(1);
        }
        let old = voters.iter().filter(|id| **id != own && !goal.contains(id));
        let may_live = |id: NodeId| self.whole.contains(&id) || self.reached.contains(&id);
        let old = old
            .copied()
            .min_by_key(|id| (self.is_live(*id), self.counts(*id), may_live(*id)));
        let leaving = old.or((!goal.contains(&own)).then_some(own));
        if let Some(leaving) = leaving.filter(|id| new.is_empty() && may_live(*id)) {
            let is_worse = |id: &&NodeId| {
                !self.counts(**id) || (self.live.contains(&leaving) && !self.is_live(**id))
            };
            if let Some(worse) = goal.iter().find(is_worse) {
                // A copy would go although it is of more use than one that stays.
                return Step::WaitFor(*worse);
            }
        }
        let heirs = goal
            .iter()
            .filter(|id| voters.contains(id) && self.counts(**id));
        if let Some(next) = heirs
            .min_by_key(|id| (self.behind.contains(id), !self.is_live(**id)))
            .filter(|_| old.is_none() && !goal.contains(&own))
        {
            // The next leader takes the vote of this one, so that the log is never without one.
            return Step::Do(Task::Transfer(*next));
        }
        let swap = self.edit(|member| {
            if new.contains(&member.id) {
                member.standing = VotingRole::Voter;
            } else if Some(member.id) == old {
                member.standing = VotingRole::Learner;
            }
            true
        });
        match swap {
            Some(swap) if is_alone => Step::Share(new, swap),
            Some(swap) => Step::Do(swap),
            None => self.spread_configuration(),
        }
    }

    /// Waits until the live voters would use the present configuration also after a restart.
    ///
    /// With Multi-Paxos, a member uses it once it knows that it is chosen, and stores that with a
    /// later entry. Until then it would ask former voters, which may be gone.
    fn spread_configuration(&self) -> Step {
        let (status, voters) = (self.state.status, self.state.configuration.voters());
        let live = voters.iter().filter(|id| self.counts(**id));
        let matched: Vec<_> = live.map(|id| self.matched(*id)).collect();
        let least = matched.iter().copied().min().unwrap_or_default();
        if 2 * matched.len() <= voters.len() {
            Step::Wait
        } else if status.configured == Position::ZERO || least >= status.configured.plus(2) {
            Step::Reached
        } else if least >= status.last {
            Step::Do(Task::Touch)
        } else {
            Step::Wait
        }
    }
}
