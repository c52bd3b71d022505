//! The roles of a proposer, and the state of each.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::time::Duration;

use quorate_core::parts::{LeaderLease, ReadRounds};
use quorate_core::{Instant, Life, NodeId, Position, Proposals, Ticket};

use crate::peer::Peer;
use crate::slots::Slots;
use crate::{Ballot, Message, Vote};

#[derive(Clone, Debug)]
pub(crate) enum Proposer {
    /// Another member may lead.
    Idle,
    /// Phase 1: collects promises.
    Preparing(Preparing),
    /// Phase 2: leads and proposes.
    Leading(Leading),
}

impl Proposer {
    /// Returns `true` if this member leads, and the disk of `peer` has lost chosen slots.
    pub(crate) fn disproves(&self, peer: NodeId) -> bool {
        let Self::Leading(leading) = self else {
            return false;
        };
        let mut peers = leading.peers.iter();
        peers.any(|one| one.id == peer && one.disk.is_disproved())
    }
}

/// The start number with which each member has last returned without its data.
pub(crate) type Returns = BTreeMap<NodeId, Life>;

#[derive(Clone, Debug)]
pub(crate) struct Preparing {
    pub(crate) ballot: Ballot,
    /// The first slot without a chosen value.
    pub(crate) from: Position,
    /// The index of the configuration whose voters are asked. Another configuration ends this attempt.
    pub(crate) configured: Position,
    /// The ballot whose leader has asked this member to take over.
    pub(crate) released: Option<Ballot>,
    /// The returns that were known before the first question of this ballot.
    pub(crate) returns: Returns,
    /// All other voters.
    pub(crate) asked: Vec<Asked>,
    /// The time of the last new answer.
    pub(crate) moved: Instant,
    /// The time of the first question.
    pub(crate) begun: Instant,
}

/// A voter and its answers.
#[derive(Clone, Debug)]
pub(crate) struct Asked {
    pub(crate) id: NodeId,
    /// The first slot of the next question. `None` if all are answered.
    pub(crate) at: Option<Position>,
    pub(crate) votes: Vec<Vote>,
    pub(crate) chosen: Option<Position>,
}

impl Preparing {
    /// Returns the crash vector: the latest start with which each voter has asked to be readmitted,
    /// as far as the complete promises and the `own` votes show it.
    pub(crate) fn returns_shown(&self, own: &[Vote]) -> Returns {
        let complete = self.asked.iter().filter(|asked| asked.at.is_none());
        let mut returns = self.returns.clone();
        for vote in complete.flat_map(|asked| &asked.votes).chain(own) {
            let batch = &vote.value.batch;
            let is_asked = |id: &NodeId| self.asked.iter().any(|asked| asked.id == *id);
            if let Some(member) = batch.readmitted().filter(is_asked) {
                let latest = returns.entry(member).or_default();
                *latest = batch.label().life.max(*latest);
            }
        }
        returns
    }

    /// Returns `true` if a voter has promised, and `shown` has a later return of it than was known
    /// when it was asked. It may have forgotten that promise.
    pub(crate) fn has_doubtful_promise(&self, shown: &Returns) -> bool {
        let mut complete = self.asked.iter().filter(|asked| asked.at.is_none());
        complete.any(|asked| shown.get(&asked.id) > self.returns.get(&asked.id))
    }

    /// Returns the next question to every voter that has not answered all of them.
    pub(crate) fn questions(&self) -> impl Iterator<Item = (NodeId, Message)> {
        let open = self
            .asked
            .iter()
            .filter_map(|asked| Some((asked.id, asked.at?)));
        open.map(|(id, at)| (id, self.question(at)))
    }

    pub(crate) fn question(&self, at: Position) -> Message {
        Message::Prepare {
            ballot: self.ballot,
            at,
            configured: self.configured,
            released: self.released,
        }
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Leading {
    /// The last slot that earlier ballots can have chosen, as phase 1 has found, up to the first configuration.
    pub(crate) found: Position,
    /// The configuration that is proposed but not chosen. Nothing is proposed after it.
    pub(crate) stop: Option<Stop>,
    /// All other members, in the order of [`Members::others`](crate::members::Members::others).
    pub(crate) peers: Vec<Peer>,
    /// Proposals that wait for others to share a message.
    pub(crate) proposals: Proposals,
    /// Reads that wait until a quorum confirms the ballot.
    pub(crate) reads: ReadRounds,
    pub(crate) lease: LeaderLease,
    /// The time at which a quorum had promised the ballot, and how long that took.
    pub(crate) begun: (Instant, Duration),
}

impl Leading {
    /// Returns the last slot with a proposal in this ballot. Later slots were accepted in other ballots.
    pub(crate) fn last(&self, slots: &Slots) -> Position {
        self.stop.map_or_else(|| slots.last(), |stop| stop.at)
    }
}

/// A configuration that a leader has proposed and that is not chosen yet.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Stop {
    pub(crate) at: Position,
    /// The ticket of the operator's order. `None` if phase 1 has found the configuration.
    pub(crate) asked: Option<Ticket>,
}

impl Stop {
    /// Returns a configuration that phase 1 has found.
    pub(crate) const fn found(at: Position) -> Self {
        Self { at, asked: None }
    }
}

/// A leadership transfer that this member has begun. It may outlast its own leadership.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Transfer {
    /// The ticket of the operator's order. `None` if this leader transfers leadership because it has no vote.
    pub(crate) ticket: Option<Ticket>,
    pub(crate) to: NodeId,
    /// The time at which the transfer is given up.
    pub(crate) until: Instant,
    /// The other member was asked to take over.
    pub(crate) asked: bool,
}
