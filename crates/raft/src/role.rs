//! Roles of a member and their state.
//!
//! ```text
//!           times out            a quorum would vote      a quorum voted, own vote on disk
//!  Follower ──────────────► PreCandidate ──────────► Candidate ──────────────► Leader
//!    ▲ ▲                        │   ▲                   │                        │
//!    │ │                        │   └──── times out ────┤                        │
//!    │ └── hears the leader ────┘                       │                        │
//!    ├──── hears the leader of its term ────────────────┘                        │
//!    └──── a higher term · no room · no quorum within an election timeout ───────┘
//! ```
//! `transitions.rs` contains the changes between them.

use alloc::vec::Vec;
use core::mem;
use core::time::Duration;

use quorate_core::parts::{LeaderLease, PeerSlot, Proposals, ReadRounds, earlier};
use quorate_core::{Instant, NodeId, Position, Rng, Ticket};
use smallvec::SmallVec;

use crate::Term;
use crate::progress::Peer;

#[derive(Clone, Debug)]
pub(crate) enum Role {
    /// Takes entries from a leader, if there is one. A learner never has another role.
    Follower(Follower),
    /// Asks who would vote for it. Its term stays.
    PreCandidate(PreCampaign),
    /// Asks for votes in its term. Its own vote counts once it is on disk.
    Candidate(Ballots),
    /// Leads its term.
    Leader(Leader),
}

#[derive(Clone, Debug)]
pub(crate) struct Follower {
    /// The leader of this term, once known.
    pub(crate) leader: Option<NodeId>,
    /// The last position up to which the log is known to agree with the leader's. Committed entries always do (5.4.3).
    pub(crate) verified: Position,
    /// The last position that was acknowledged to the leader.
    pub(crate) acknowledged: Position,
    /// The last position that the leader has on disk, if the two are a quorum.
    pub(crate) leader_stored: Position,
}

/// The answers that a pre-candidate has got, however often it has asked.
#[derive(Clone, Debug)]
pub(crate) struct PreCampaign {
    /// Members that would vote for it in the next term, by their last answer.
    pub(crate) willing: Ballots,
    /// Votes in the present term, if it was a candidate there. Its time ran out, but a late vote still counts.
    pub(crate) votes: Option<Ballots>,
}

/// The members that have agreed.
#[derive(Clone, Debug)]
pub(crate) struct Ballots {
    granted: SmallVec<NodeId, 8>,
    /// The time of the first question.
    pub(crate) since: Instant,
}

impl Ballots {
    pub(crate) fn new(since: Instant) -> Self {
        Self {
            granted: SmallVec::new(),
            since,
        }
    }

    /// Takes a vote back.
    pub(crate) fn revoke(&mut self, from: NodeId) {
        self.granted.retain(|member| *member != from);
    }

    /// Counts a vote, once.
    pub(crate) fn grant(&mut self, from: NodeId) {
        if !self.has(from) {
            self.granted.push(from);
        }
    }

    /// Returns `true` if `member` has agreed.
    pub(crate) fn has(&self, member: NodeId) -> bool {
        self.granted.contains(&member)
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Leader {
    /// The no-op of this term. Only from here on does counting replicas commit (5.4.2).
    pub(crate) first_own: Position,
    /// Every other member, in the order of the member list.
    pub(crate) peers: Vec<Peer>,
    /// Consecutive proposals that are not in the log yet.
    pub(crate) proposals: Proposals,
    /// The time of the next heartbeat.
    pub(crate) heartbeat_due: Instant,
    /// The time of its election.
    pub(crate) since: Instant,
    /// The time that the votes took to come in.
    pub(crate) elected_in: Duration,
    /// Reads that wait for a quorum to confirm this leadership.
    pub(crate) reads: ReadRounds,
    pub(crate) lease: LeaderLease,
    /// The request for the change of members in progress. `None` if there is none, or a former leader began it.
    pub(crate) change: Option<Ticket>,
}

impl Leader {
    /// Gives each of `slots` its peer, in their order. A new one is taken to be alive, and is sent the entries from `next`
    /// on.
    pub(crate) fn renew_peers(&mut self, slots: &[PeerSlot], next: Position, now: Instant) {
        let mut known = mem::take(&mut self.peers);
        let peers = slots.iter().map(|slot| {
            let index = known.iter().position(|peer| peer.id == slot.id);
            match index {
                Some(index) => known.swap_remove(index),
                None => Peer::new(slot.id, next, now),
            }
        });
        self.peers = peers.collect();
    }

    /// Returns the time of the next heartbeat, or of the first proposal that is not in the log yet. `None` if there is
    /// neither.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        let beat = (!self.peers.is_empty()).then_some(self.heartbeat_due);
        earlier(self.proposals.due(), beat)
    }

    /// Returns a peer. `None` for this member itself.
    pub(crate) fn peer(&self, id: NodeId) -> Option<&Peer> {
        self.peers.iter().find(|peer| peer.id == id)
    }
}

/// Election timer. Its random length changes each time it expires.
#[derive(Clone, Debug)]
pub(crate) struct Timer {
    since: Instant,
    timeout: Duration,
    rng: Rng,
}

impl Timer {
    pub(crate) fn new(now: Instant, rng: Rng) -> Self {
        Self {
            since: now,
            timeout: Duration::ZERO,
            rng,
        }
    }

    /// Puts the election off.
    pub(crate) fn touch(&mut self, now: Instant) {
        self.since = self.since.max(now);
    }

    /// Begins a new wait between `least` and twice that. Members draw different lengths, so that they do not campaign in
    /// step.
    pub(crate) fn restart(&mut self, now: Instant, least: Duration) {
        self.since = now;
        self.timeout = self.rng.duration(least, least.saturating_mul(2));
    }

    pub(crate) const fn timeout(&self) -> Duration {
        self.timeout
    }

    /// Returns the end of the wait.
    pub(crate) fn deadline(&self) -> Instant {
        self.since + self.timeout
    }

    /// Returns the time since the last sign of a leader.
    pub(crate) fn silence(&self, now: Instant) -> Duration {
        now.since(self.since)
    }
}

/// Leadership on its way to another member.
#[derive(Clone, Debug)]
pub(crate) struct Transfer {
    /// The request for it. `None` if the leader leaves because it has no vote any more.
    pub(crate) ticket: Option<Ticket>,
    pub(crate) to: NodeId,
    /// The term that ends with it.
    pub(crate) term: Term,
    /// The time at which it is given up.
    pub(crate) until: Instant,
    /// Set once the target was told to take over.
    pub(crate) told: bool,
}
