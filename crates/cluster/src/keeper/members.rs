//! Steps from the present members of a log to the wanted ones.
//!
//! New hosts catch up as learners. One joint change then gives one of them the vote of an old host,
//! which stays a learner until the catalog has let it go. So no step lowers the number of copies.

use std::time::Duration;

use quorate_core::{Change, Member, NodeId, Position, VotingRole};

use crate::driver::{LogState, Task};

/// Time without a message after which a member counts as down.
const DOWN_AFTER: Duration = Duration::from_millis(1500);

/// Next step of a leader.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Step {
    Do(Task),
    /// The only voter gives this host a vote.
    Share(NodeId, Task),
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
    /// Members that say that their copies count.
    pub(super) whole: Vec<NodeId>,
    /// Members that the catalog does not reach. They would do none of the duties of a leader.
    pub(super) behind: Vec<NodeId>,
}

impl Members<'_> {
    pub(super) fn answers(&self, id: NodeId) -> bool {
        let mut peers = self.state.peers.iter();
        id == self.own || peers.any(|it| it.id == id && it.silent_for < DOWN_AFTER)
    }

    pub(super) fn is_live(&self, id: NodeId) -> bool {
        self.answers(id) && self.whole.contains(&id)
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
        let mut lacking = goal.iter().copied().filter(|id| !voters.contains(id));
        // A host that lacks entries which this log has dropped needs another snapshot first.
        let needed = configured.max(self.state.status.compacted);
        let new = (lacking.clone()).find(|id| self.is_live(*id) && self.matched(*id) >= needed);
        if let Some(host) = lacking.next().filter(|_| new.is_none()) {
            return Step::WaitFor(host);
        }
        let old = voters.iter().filter(|id| **id != own && !goal.contains(id));
        let may_live = |id: NodeId| self.whole.contains(&id) || self.answers(id);
        let old = old
            .copied()
            .min_by_key(|id| (self.is_live(*id), may_live(*id)));
        let down = goal.iter().copied().find(|id| !self.is_live(*id));
        let is_leaving = old.map_or(!goal.contains(&own), may_live);
        if let Some(down) = down.filter(|_| new.is_none() && is_leaving) {
            // A live copy would go, and none take its place.
            return Step::WaitFor(down);
        }
        let heirs = goal
            .iter()
            .filter(|id| voters.contains(id) && self.is_live(**id));
        if let Some(next) = heirs
            .min_by_key(|id| self.behind.contains(id))
            .filter(|_| old.is_none() && !goal.contains(&own))
        {
            // The next leader takes the vote of this one, so that the log is never without one.
            return Step::Do(Task::Transfer(*next));
        }
        let swap = self.edit(|member| {
            if Some(member.id) == new {
                member.standing = VotingRole::Voter;
            } else if Some(member.id) == old {
                member.standing = VotingRole::Learner;
            }
            true
        });
        match (swap, new) {
            (Some(swap), Some(new)) if voters == [own] => Step::Share(new, swap),
            (Some(swap), _) => Step::Do(swap),
            (None, _) => self.spread_configuration(),
        }
    }

    /// Waits until the live voters would use the present configuration also after a restart.
    ///
    /// With Multi-Paxos, a member uses it once it knows that it is chosen, and stores that with a
    /// later entry. Until then it would ask former voters, which may be gone.
    fn spread_configuration(&self) -> Step {
        let (status, voters) = (self.state.status, self.state.configuration.voters());
        let live = voters.iter().filter(|id| self.is_live(**id));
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
