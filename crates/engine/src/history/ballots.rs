//! Agreement on the id of a history, before there is a log to agree in.
//!
//! Without it, two founders could each draw an id, and split the cluster for good. It is
//! single-decree Paxos (Lamport, "Paxos Made Simple"). Members exchange their whole acceptor state
//! with their credentials, so that any member passes on any ballot, and nothing is sent again.

use std::collections::BTreeMap;

use quorate_core::{Incarnation, NodeId};
use serde::{Deserialize, Serialize};

use super::record::History;

/// Attempt of one directory to have its proposal accepted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Ballot {
    pub(super) round: u32,
    member: NodeId,
    disk: Incarnation,
}

/// History that a ballot proposes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Proposal {
    pub(super) history: History,
    /// Disks that found it. They vote without a readmission.
    pub(super) disks: BTreeMap<NodeId, Incarnation>,
}

/// Durable state of an acceptor.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Ballots {
    pub(super) promised: Ballot,
    pub(super) accepted: Option<(Ballot, Proposal)>,
}

impl Ballots {
    /// Accepts and promises what another acceptor has.
    pub(super) fn follow(&mut self, other: &Self) {
        if let Some((ballot, _)) = &other.accepted
            && *ballot >= self.promised
        {
            self.accepted.clone_from(&other.accepted);
        }
        self.promised = self.promised.max(other.promised);
    }

    pub(super) fn is_led_by(&self, member: NodeId, disk: Incarnation) -> bool {
        (self.promised.member, self.promised.disk) == (member, disk)
    }

    pub(super) fn begin(&mut self, member: NodeId, disk: Incarnation) {
        let round = self.promised.round.saturating_add(1);
        self.promised = Ballot {
            round,
            member,
            disk,
        };
    }

    pub(super) fn accepted_in(&self) -> Option<Ballot> {
        self.accepted.as_ref().map(|(ballot, _)| *ballot)
    }

    /// Proposes in the own ballot, which `quorum` has promised. An earlier proposal may have been
    /// chosen, so the latest one that any of them has accepted takes the place of `new`.
    ///
    /// A proposal names a majority of the disks. If all of these were replaced, nobody can complete
    /// it, and it counts as little as a history whose disks are lost.
    pub(super) fn propose<'a>(&mut self, quorum: impl Iterator<Item = &'a Self>, new: Proposal) {
        if self.accepted_in() == Some(self.promised) {
            return;
        }
        let earlier = quorum.filter_map(|other| other.accepted.clone());
        let earlier = earlier.chain(self.accepted.take());
        let is_here = |(id, disk): (&NodeId, &Incarnation)| new.disks.get(id) == Some(disk);
        let earlier =
            earlier.filter(|(_, one)| one.disks.is_empty() || one.disks.iter().any(is_here));
        let latest = earlier.max_by_key(|(ballot, _)| *ballot);
        let proposal = latest.map_or(new, |(_, proposal)| proposal);
        self.accepted = Some((self.promised, proposal));
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::Rng;

    use super::super::HistoryId;
    use super::*;

    #[test]
    fn an_earlier_proposal_counts_while_one_of_its_disks_is_there() {
        let proposal = |id, disks: [u64; 2]| Proposal {
            history: History {
                id: HistoryId(id),
                founders: None,
            },
            disks: (1..).map(NodeId).zip(disks.map(Incarnation)).collect(),
        };
        let mut ballots = Ballots::default();
        for (id, disks, kept) in [(1, [1, 2], 1), (2, [1, 3], 1), (3, [4, 3], 3)] {
            ballots.begin(NodeId(1), Incarnation(disks[0]));
            ballots.propose(std::iter::empty(), proposal(id, disks));
            let accepted = ballots.accepted.as_ref().map(|(_, one)| one.history.id);
            assert_eq!(accepted, Some(HistoryId(kept)));
        }
    }

    /// Three founders begin ballots at any time, and hear any earlier state of each other.
    #[test]
    fn a_majority_never_accepts_two_ids() {
        for seed in 0..300 {
            let mut rng = Rng::new(seed);
            let mut shown = [0; 3].map(|_| vec![Ballots::default()]);
            let mut chosen = None;
            for step in 0..60 {
                let (one, member) = (step % 3, NodeId(step as u64 % 3));
                let other = &shown[(one + 1 + rng.below(2) as usize) % 3];
                let other = &other[other.len().saturating_sub(1 + rng.below(3) as usize)];
                let mut own = shown[one].last().expect("the first state").clone();
                own.follow(other);
                if rng.one_in(6) {
                    own.begin(member, Incarnation(1));
                }
                if own.is_led_by(member, Incarnation(1)) && other.promised == own.promised {
                    let history = History {
                        id: HistoryId(rng.next()),
                        founders: None,
                    };
                    own.propose(
                        [other].into_iter(),
                        Proposal {
                            history,
                            disks: BTreeMap::new(),
                        },
                    );
                }
                if let Some((_, proposal)) = own
                    .accepted
                    .as_ref()
                    .filter(|_| own.accepted == other.accepted)
                {
                    let id = proposal.history.id;
                    assert_eq!(*chosen.get_or_insert(id), id, "seed {seed}");
                }
                shown[one].push(own);
            }
        }
    }
}
