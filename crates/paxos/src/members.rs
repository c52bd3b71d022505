//! The members of the configuration in force, which is the last one that was delivered.

use alloc::vec;
use alloc::vec::Vec;

use quorate_core::parts::SendCredit;
use quorate_core::{Configuration, NodeId, Position, Quorum, VotingRole};

use crate::{ConfigError, PaxosConfig, Quorums};

#[derive(Clone, Debug)]
pub(crate) struct Members {
    me: NodeId,
    sizes: Option<Quorums>,
    /// The configurations in the log and their indexes, ascending. The last one is in force, and the first was in force at the
    /// end of the newest snapshot. Index zero stands for the members in the settings.
    history: Vec<(Position, Configuration)>,
    /// The quorum that has to promise a ballot.
    pub(crate) phase_1: Quorum,
    /// The quorum that has to accept a value.
    pub(crate) phase_2: Quorum,
    /// This member has a vote.
    pub(crate) voter: bool,
    /// All other members in ascending order, and how much each may be sent.
    pub(crate) others: Vec<(NodeId, SendCredit)>,
}

impl Members {
    /// Creates the members from the settings, or from the configuration in the log.
    pub(crate) fn new(
        config: &PaxosConfig,
        configured: Option<(Position, Configuration)>,
    ) -> Result<Self, ConfigError> {
        config.validate()?;
        let (phase_1, phase_2) = config.quorums()?;
        let founding = Configuration::founding(&config.voters, &config.learners);
        let mut members = Self {
            me: config.id,
            sizes: config.quorums,
            history: vec![(Position::ZERO, founding)],
            voter: phase_1.contains(config.id),
            phase_1,
            phase_2,
            others: Vec::new(),
        };
        members.renew_peers();
        if let Some((at, configuration)) = configured {
            members.enter(at, configuration);
            members.forget(at);
        }
        Ok(members)
    }

    /// Returns the configuration in force.
    pub(crate) fn configuration(&self) -> &Configuration {
        &self.last().1
    }

    /// Returns its index. Zero if it comes from the settings.
    pub(crate) fn configured(&self) -> Position {
        self.last().0
    }

    fn last(&self) -> &(Position, Configuration) {
        self.history.last().expect("one is in force")
    }

    /// Returns the configuration in force at `position`, which must not lie before the end of the newest snapshot. `None` if
    /// the log had none by then.
    pub(crate) fn at(&self, position: Position) -> Option<&(Position, Configuration)> {
        let before = self.history.partition_point(|(at, _)| *at <= position);
        let found = self.history[..before].last();
        found.filter(|(at, _)| *at > Position::ZERO)
    }

    /// Drops configurations that no later call will ask for, because `position` is the lowest from now on.
    pub(crate) fn forget(&mut self, position: Position) {
        let before = self.history.partition_point(|(at, _)| *at <= position);
        self.history.drain(..before.saturating_sub(1));
    }

    /// Puts a configuration of the log into force. Returns `true` if the voters are the same as before.
    pub(crate) fn enter(&mut self, at: Position, configuration: Configuration) -> bool {
        let voters = self.configuration().voters();
        self.history.push((at, configuration));
        let (phase_1, phase_2) = quorums(self.configuration(), self.sizes);
        (self.phase_1, self.phase_2) = (phase_1, phase_2);
        self.voter = self.votes(self.me);
        self.renew_peers();
        voters == self.configuration().voters()
    }

    /// Returns `true` if the configuration allows the quorum sizes in the settings.
    pub(crate) fn fits(&self, configuration: &Configuration) -> bool {
        sized(configuration, self.sizes).is_some()
    }

    /// Updates the list of other members. Those that stay keep their credit.
    fn renew_peers(&mut self) {
        let known = core::mem::take(&mut self.others);
        let credit = |id: NodeId| known.iter().find(|(other, _)| *other == id);
        let members = self.configuration().members().iter();
        let others = members.filter(|member| member.id != self.me);
        let seated = others.map(|member| {
            let (id, known) = (member.id, credit(member.id));
            (
                id,
                known.map_or_else(SendCredit::default, |(_, credit)| *credit),
            )
        });
        self.others = seated.collect();
    }

    /// Returns the position of `id` among the other members.
    pub(crate) fn index(&self, id: NodeId) -> Option<usize> {
        self.others.binary_search_by_key(&id, |(id, _)| *id).ok()
    }

    /// Returns `true` if `id` has a vote.
    pub(crate) fn votes(&self, id: NodeId) -> bool {
        self.phase_1.contains(id)
    }

    /// Returns `true` if `id` is a quorum by itself.
    pub(crate) fn decides_alone(&self, id: NodeId) -> bool {
        let alone = |member| member == id;
        self.phase_1.reached(alone) && self.phase_2.reached(alone)
    }

    /// Returns the number of different priorities above that of `id`, up to [`HANDICAP_MAX`]. Members without a vote get the
    /// maximum.
    pub(crate) fn handicap(&self, id: NodeId) -> u32 {
        let configuration = self.configuration();
        let Some(own) = configuration.member(id).filter(|_| self.votes(id)) else {
            return HANDICAP_MAX;
        };
        let voters = configuration.members().iter();
        let voters = voters.filter(|member| member.standing == VotingRole::Voter);
        let mut higher: Vec<u8> = voters.map(|member| member.priority).collect();
        higher.retain(|priority| *priority > own.priority);
        higher.sort_unstable();
        higher.dedup();
        (higher.len() as u32).min(HANDICAP_MAX)
    }
}

/// Maximum number of additional election timeouts that a member waits, so that preferred members come first.
const HANDICAP_MAX: u32 = 3;

/// Returns the quorums of both phases.
///
/// No leader proposes a configuration that does not fit the quorum sizes in its settings. A member that gets one anyway has
/// other settings, and uses majorities.
fn quorums(configuration: &Configuration, sizes: Option<Quorums>) -> (Quorum, Quorum) {
    let majorities = || sized(configuration, None).expect("a configuration has voters");
    sized(configuration, sizes).unwrap_or_else(majorities)
}

fn sized(configuration: &Configuration, sizes: Option<Quorums>) -> Option<(Quorum, Quorum)> {
    let voters = configuration.voters();
    let majority = voters.len() / 2 + 1;
    let Quorums { phase_1, phase_2 } = sizes.unwrap_or(Quorums {
        phase_1: majority,
        phase_2: majority,
    });
    Quorum::flexible(&voters, phase_1, phase_2).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_core::{Change, Member};

    fn members(sizes: Option<Quorums>) -> Members {
        let mut config = PaxosConfig::new(NodeId(1), &[1, 2, 3].map(NodeId));
        config.quorums = sizes;
        Members::new(&config, None).expect("three voters")
    }

    fn changed(members: &Members, change: &Change) -> Configuration {
        members.configuration().changed(change).expect("a change")
    }

    #[test]
    fn the_past_is_known_back_to_the_newest_snapshot() {
        let mut members = members(None);
        for (at, priority) in [(4, 1), (8, 2), (12, 3)] {
            let next = changed(&members, &Change::Prefer(NodeId(1), priority));
            assert!(members.enter(Position(at), next), "the same voters");
        }
        let at =
            |members: &Members, position| members.at(Position(position)).map(|(at, _)| at.get());
        assert_eq!((at(&members, 3), at(&members, 4)), (None, Some(4)));
        members.forget(Position(9));
        assert_eq!((at(&members, 9), at(&members, 12)), (Some(8), Some(12)));
        assert_eq!(members.configured(), Position(12));
    }

    #[test]
    fn sizes_that_do_not_fit_are_noticed_and_never_used() {
        let sizes = Quorums {
            phase_1: 3,
            phase_2: 1,
        };
        let mut members = members(Some(sizes));
        let learner = Change::Add(Member::learner(NodeId(4), ""));
        let grown = changed(&members, &learner);
        assert!(members.fits(&grown) && members.enter(Position(1), grown));
        let four = changed(&members, &Change::Promote(NodeId(4)));
        assert!(!members.fits(&four));
        assert!(!members.enter(Position(2), four), "another voter");
        let has = |ids: &'static [u64]| move |id: NodeId| ids.contains(&id.get());
        assert!(members.phase_2.reached(has(&[1, 2, 4])) && !members.phase_2.reached(has(&[1, 2])));
    }

    #[test]
    fn who_is_less_preferred_waits_longer_and_who_has_no_vote_longest() {
        let mut members = members(None);
        for (at, (id, priority)) in (1..).zip([(1, 7), (2, 200)]) {
            let next = changed(&members, &Change::Prefer(NodeId(id), priority));
            members.enter(Position(at), next);
        }
        let all = [1, 2, 3, 9].map(|id| members.handicap(NodeId(id)));
        assert_eq!(all, [1, 0, 2, HANDICAP_MAX]);
    }
}
