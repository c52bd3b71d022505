//! Roles of a member, and the transitions between them.
//!
//! ```text
//!             the operator promotes it, or the primary
//!             hands over; a quorum has answered,              a quorum has agreed, none is ahead
//!             none is ahead                                   (where it is asked at all)
//!  Backup ───────────────────────────────────► Fencing ──────────────────────────► Appointing
//!    ▲ ▲ │                                      ▲   │                                 │ its appointment
//!    │ │ └── by force ──────────────────────────┼───┼────────────────────────────►    │ is on disk
//!    │ │        (a primary that starts again) ──┘   │                                 ▼
//!    │ └─────────── another is ahead ───────────────┘                              Primary
//!    └───────────── a higher epoch ◄──────────────────────────────────────────────────┘
//! ```

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::time::Duration;

use quorate_core::parts::{Proposals, ReadRounds, RoundTrips};
use quorate_core::{Epoch, Instant, Mark, NodeId, Position, SnapshotMeta, Ticket};
use smallvec::SmallVec;

use crate::peer::Peer;
use crate::{Configured, Point};

#[derive(Clone, Debug)]
pub(crate) enum Role {
    /// Receives entries from the primary of its epoch, if there is one.
    Backup(Backup),
    /// Has the others agree to its epoch, and learns their last entries.
    Fencing(Campaign),
    /// Waits until its appointment is on disk.
    Appointing(Appointing),
    /// Takes reads and writes.
    Primary(Primary),
}

#[derive(Clone, Debug)]
pub(crate) struct Backup {
    /// The primary of this epoch, if it was heard recently.
    pub(crate) leader: Option<NodeId>,
    /// The time of its last message.
    pub(crate) heard: Instant,
    /// The last position up to which the log is known to agree with the primary's.
    pub(crate) verified: Position,
    /// The last position that was acknowledged to the primary.
    pub(crate) acknowledged: Position,
    /// The snapshot that the primary offered last.
    pub(crate) offered: Option<Offer>,
    /// Snapshot of another member that can replace the offered one.
    pub(crate) held: Option<Box<Offer>>,
    /// Set once it was reported that nothing of the log fits the primary's.
    pub(crate) told_lost: bool,
    /// First question of a promotion of this member.
    pub(crate) asking: Option<Campaign>,
    /// Set once another member has asked for the last entry. Then this one has a vote in some configuration, whatever is
    /// known here.
    pub(crate) counted: bool,
}

/// Snapshot offered by a primary.
#[derive(Clone, Debug)]
pub(crate) struct Offer {
    pub(crate) meta: SnapshotMeta,
    /// `true` if committed entries of this member are not the primary's.
    pub(crate) lost: bool,
    /// Last configuration in the snapshot.
    pub(crate) configured: Option<Configured>,
}

/// Offer that is being fetched, which later ones do not displace.
#[derive(Clone, Debug)]
pub(crate) struct KeptOffer {
    /// Epoch of the primary that has made it.
    pub(crate) epoch: Epoch,
    pub(crate) offer: Offer,
}

impl Offer {
    /// Returns this offer with `snapshot` in its place, if both end with the same entry.
    pub(crate) fn fulfilled_by(&self, snapshot: SnapshotMeta) -> Option<Self> {
        self.meta.ends_like(&snapshot).then(|| Self {
            meta: snapshot,
            ..self.clone()
        })
    }
}

/// A member's questions before it leads in an epoch of its own.
#[derive(Clone, Debug)]
pub(crate) struct Campaign {
    pub(crate) cause: Cause,
    pub(crate) epoch: Epoch,
    /// The members that have answered, and their last entries.
    pub(crate) answers: SmallVec<(NodeId, Point), 8>,
    /// The time to ask again.
    pub(crate) due: Instant,
    /// The time of the first question. After a restart, the time at which a quorum had answered.
    pub(crate) begun: Instant,
    /// The time from which the present answers are enough, and entries of other members are waited for no longer. `None`:
    /// never.
    pub(crate) deadline: Option<Instant>,
    /// Set once the deadline has passed. A quorum that is needed is waited for a little longer.
    pub(crate) late: bool,
}

/// The reason why a member seeks to be primary.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    /// Request of an operator.
    Order(Ticket),
    /// Request of an operator, who was told that its outcome is unknown.
    Undecided,
    /// The member was primary when it stopped, or has the appointment from such a member.
    Start,
    /// This primary transfers leadership.
    Handover(NodeId),
}

impl Cause {
    /// Returns the request to answer.
    pub(crate) const fn ticket(self) -> Option<Ticket> {
        match self {
            Self::Order(ticket) => Some(ticket),
            Self::Undecided | Self::Start | Self::Handover(_) => None,
        }
    }

    /// Returns the primary that has to agree.
    pub(crate) const fn former(self) -> Option<NodeId> {
        match self {
            Self::Handover(former) => Some(former),
            Self::Order(_) | Self::Undecided | Self::Start => None,
        }
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Appointing {
    pub(crate) cause: Cause,
    /// Record of the appointment.
    pub(crate) mark: Mark,
    pub(crate) missing: Option<u64>,
}

#[derive(Clone, Debug)]
pub(crate) struct Primary {
    /// The no-op of this epoch. Entries before it are committed with it or later, never by themselves (as Raft 5.4.2).
    pub(crate) first_own: Position,
    /// Every other member, in the order of the member list.
    pub(crate) peers: Vec<Peer>,
    /// Consecutive proposals that are not in the log yet.
    pub(crate) proposals: Proposals,
    /// The time of the next heartbeat.
    pub(crate) heartbeat_due: Instant,
    /// Reads that wait until a quorum confirms this epoch.
    pub(crate) reads: ReadRounds,
    /// The time until which it takes no writes, so that another can catch up and be promoted.
    pub(crate) paused: Option<Instant>,
    /// The request for the change of members in progress.
    pub(crate) change: Option<Ticket>,
    /// The member that did not take over at the last transfer, and when that was given up.
    pub(crate) failed: Option<(NodeId, Instant)>,
}

impl Primary {
    /// Returns the time of the next heartbeat, or of the first proposal that is not in the log yet. `None` if there is
    /// neither.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        let beat = (!self.peers.is_empty()).then_some(self.heartbeat_due);
        let company = [self.proposals.due(), beat];
        company.into_iter().flatten().min()
    }

    /// Returns a backup. `None` for this member itself.
    pub(crate) fn peer(&self, id: NodeId) -> Option<&Peer> {
        self.peers.iter().find(|peer| peer.id == id)
    }
}

impl Campaign {
    /// Records an answer, which replaces an earlier one of the same member.
    ///
    /// The first answer of a distant member moves the deadline, because entries that it sent before may be in flight for as
    /// long.
    pub(crate) fn note(&mut self, now: Instant, from: NodeId, last: Point, patience: Duration) {
        if !self.has(from) {
            let trip = now.since(self.begun);
            let later = self.begun + RoundTrips::timeout(patience, trip * 2);
            self.deadline = self.deadline.map(|deadline| deadline.max(later));
            self.late = false;
        }
        self.answers.retain(|(member, _)| *member != from);
        self.answers.push((from, last));
    }

    pub(crate) fn has(&self, member: NodeId) -> bool {
        self.answer_of(member).is_some()
    }

    /// Returns the last entry of a member that has answered.
    pub(crate) fn answer_of(&self, member: NodeId) -> Option<Point> {
        let found = self.answers.iter().find(|(id, _)| *id == member);
        found.map(|(_, last)| *last)
    }

    /// Returns `true` if it has outlasted its deadline, and no order waits for its outcome.
    pub(crate) const fn is_unattended(&self) -> bool {
        self.late && matches!(self.cause, Cause::Undecided | Cause::Handover(_))
    }

    /// Returns a voter with more entries than a log that ends at `own`, and its last entry.
    ///
    /// Members without a vote are ignored, because they could not be promoted instead.
    pub(crate) fn ahead(
        &self,
        own: Point,
        counts: impl Fn(NodeId) -> bool,
    ) -> Option<(NodeId, Point)> {
        let answers = self.answers.iter();
        let ahead = answers.filter(|(id, _)| counts(*id) || self.cause.former() == Some(*id));
        ahead
            .filter(|(_, last)| last.is_ahead_of(own))
            .max_by_key(|(_, last)| (last.epoch, last.position))
            .copied()
    }

    /// Returns the time of the next step if no answer arrives.
    pub(crate) fn wakes(&self) -> Instant {
        let deadline = self.deadline.filter(|_| !self.late);
        deadline.map_or(self.due, |deadline| self.due.min(deadline))
    }
}

impl Backup {
    pub(crate) const fn new(now: Instant) -> Self {
        Self {
            leader: None,
            heard: now,
            verified: Position::ZERO,
            acknowledged: Position::ZERO,
            offered: None,
            held: None,
            told_lost: false,
            asking: None,
            counted: false,
        }
    }
}

/// Transfer that a primary has begun. It ends when the successor is heard, even if this member is not primary any more.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Handover {
    /// The request for it. `None` if the configuration leaves this primary out.
    pub(crate) ticket: Option<Ticket>,
    pub(crate) to: NodeId,
    /// Set if the successor was told since it has everything.
    pub(crate) told: bool,
    /// Set once the successor has begun its promotion.
    pub(crate) has_begun: bool,
    /// The time at which the primary gives it up.
    pub(crate) until: Instant,
}
