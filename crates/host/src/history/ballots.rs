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
    pub(super) fn propose<'a>(&mut self, quorum: impl Iterator<Item = &'a Self>, new: Proposal) {
        if self.accepted_in() == Some(self.promised) {
            return;
        }
        let earlier = quorum.filter_map(|other| other.accepted.clone());
        let earlier = earlier.chain(self.accepted.take());
        let latest = earlier.max_by_key(|(ballot, _)| *ballot);
        let proposal = latest.map_or(new, |(_, proposal)| proposal);
        self.accepted = Some((self.promised, proposal));
    }
}
