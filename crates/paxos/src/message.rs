//! Messages between members.
//!
//! ```text
//! proposer                 acceptor      leader                       acceptor
//!    │ (own promise on disk)  │             │ Accept 7 in b             │
//!    │ Prepare b from 4       │             ├──────────── lost ──╳      │
//!    ├───────────────────────►│ persist     │ Accept 8 in b             │
//!    │                        │ on disk     ├──────────────────────────►│ persist
//!    │  Promise b: 4..6 next 7│             │            (on disk)      │
//!    │◄───────────────────────┤             │  Accepted b: 8            │
//!    │ Prepare b at 7         │             │◄──────────────────────────┤
//!    ├───────────────────────►│             │ Accept 7 in b (again)     │
//!    │  Promise b: 7..9 end   │             ├──────────────────────────►│ persist
//!    │◄───────────────────────┤             │  Accepted b: 7..8         │
//!    │ leads                  │             │◄──────────────────────────┤
//!                                           │ Chosen upto 8             │
//!  a higher ballot was promised:            ├──────────────────────────►│ delivers
//!     Prepare, Accept, … ► ◄ Nack           │ Heartbeat round           │
//!  slots were deleted:                      ├──────────────────────────►│
//!     Promise with a snapshot, or           │  Accepted round           │
//!     Snapshot ► (fetched separately)       │◄──────────────────────────┤
//!                                           │ Bid                       │
//!  between all members, all the time:       ├──────────────────────────►│ Prepare c …
//!     Gossip (peers heard, leader)
//! ```

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::fmt;

use quorate_core::parts::list_limit;
use quorate_core::{
    Batch, CommitInfo, Configuration, NodeId, Position, Ranges, SnapshotMeta, VisitBatches,
};
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

use crate::ballot::{POSITION_MAX, Span, slots, write_kind, write_values};
use crate::{Ballot, Value, Vote};

/// Message between members. Rare and large contents are boxed, because a message takes as much memory as the largest
/// variant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Message {
    /// Phase 1a: asks for a promise of this ballot, and for the accepted values in all slots from `at` on.
    Prepare {
        /// Ballot of the proposer.
        ballot: Ballot,
        /// First requested slot: the first open one, or the one after the last part of the answer.
        at: Position,
        /// Position of the configuration whose voters are asked, or zero for that of the config.
        configured: Position,
        /// Ballot of the leader that has asked the sender to take over, if any.
        released: Option<Ballot>,
    },
    /// Phase 1b: the answer, or a part of it.
    Promise(Box<Promise>),
    /// Phase 2a: asks to accept these values.
    Accept {
        /// Ballot of the leader.
        ballot: Ballot,
        /// All slots up to here are chosen, with the values that the receiver has accepted in this ballot.
        chosen: Position,
        /// Slot of the first value.
        first: Position,
        /// Values of consecutive slots.
        values: SmallVec<Value, 1>,
    },
    /// Phase 2b: all accepted slots of the sender. Also answers [`Message::Heartbeat`].
    Accepted(Accepted),
    /// Rejects a ballot, because a higher one was promised.
    Nack {
        /// Promised ballot of the sender.
        promised: Ballot,
    },
    /// Tells followers which slots are chosen if no proposal does so. Has no answer.
    Chosen {
        /// Ballot of the leader.
        ballot: Ballot,
        /// See `chosen` in [`Message::Accept`].
        upto: Position,
    },
    /// Announces the leader, and starts a round of reads.
    Heartbeat {
        /// Ballot of the leader.
        ballot: Ballot,
        /// See `chosen` in [`Message::Accept`].
        chosen: Position,
        /// Latest round of reads, or zero before the first.
        round: u64,
    },
    /// Offers a snapshot instead of deleted slots. The data is fetched separately.
    Snapshot {
        /// Ballot of the leader.
        ballot: Ballot,
        /// Offered snapshot.
        offer: Box<Offer>,
    },
    /// Asks the receiver to start phase 1 at once and take over.
    Bid {
        /// Ballot of the sender, in which it leads or has given up phase 1.
        ballot: Ballot,
        /// See `chosen` in [`Message::Accept`].
        chosen: Position,
    },
    /// Information for the electors, all of it observed by the sender itself. Has no effect on safety.
    Gossip {
        /// Promised ballot of the sender.
        promised: Ballot,
        /// Position of the configuration in force at the sender, or zero for that of the config.
        configured: Position,
        /// Peers that the sender has heard recently and that might lead it: voters, and peers with a later configuration.
        hears: Vec<NodeId>,
        /// Leader that the sender has heard recently, or is itself. `None` if that leader does not hear from a quorum.
        follows: Option<Ballot>,
        /// `true` if the sender is collecting promises for its promised ballot. Long answers take a while.
        bids: bool,
        /// `true` if the receiver is not a member in the sender's configuration, and this answers its message. Has no
        /// answer.
        answer: bool,
    },
}

/// Offer of a snapshot that replaces deleted slots.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Offer {
    /// Offered snapshot.
    pub meta: SnapshotMeta,
    /// Last configuration in the snapshot and its position, or `None` if the log has none up to there.
    pub configuration: Option<(Position, Configuration)>,
}

impl Offer {
    fn is_sane(&self) -> bool {
        let end = self.meta.position;
        let born = Ballot {
            round: self.meta.epoch.round,
            node: self.meta.epoch.node,
        };
        let configured = self.configuration.as_ref();
        // The snapshot with which a restored cluster begins is older than every ballot.
        (born.is_used() || born == Ballot::ZERO)
            && (Position(1)..=POSITION_MAX).contains(&end)
            && configured.is_none_or(|(at, configuration)| {
                (Position(1)..=end).contains(at) && configuration.is_sane()
            })
    }
}

/// Phase 1b: the promise, and a part of the accepted values.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Promise {
    /// Promised ballot.
    pub ballot: Ballot,
    /// First slot of this part.
    pub at: Position,
    /// First slot of the next part, or `None` if this is the last one with accepted values.
    pub next: Option<Position>,
    /// Accepted values of this part. Slots without one were never accepted.
    pub votes: Vec<Vote>,
    /// Last slot that the sender has delivered.
    pub chosen: Position,
    /// Snapshot that replaces deleted slots from `at` on. The answer then contains no values, not even of later slots.
    ///
    /// Without it, the proposer would take deleted slots for empty ones and could replace a chosen value.
    pub forgotten: Option<Offer>,
}

/// Phase 2b: durable slots that an acceptor has accepted in a ballot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Accepted {
    /// Ballot in which they were accepted.
    pub ballot: Ballot,
    /// Latest round of reads in this ballot that the sender has heard of.
    pub round: u64,
    /// Last slot that the sender has delivered.
    pub chosen: Position,
    /// Accepted slots after `chosen`, as half-open ranges. At most [`Accepted::RUNS_MAX`], the first ones.
    pub taken: SmallVec<(u64, u64), 2>,
}

impl Accepted {
    /// Maximum number of ranges in a message. Later ones are reported when earlier gaps are closed.
    pub const RUNS_MAX: usize = 32;

    /// Returns the ranges of `taken` after `chosen`.
    pub(crate) fn runs(taken: &Ranges, chosen: Position) -> SmallVec<(u64, u64), 2> {
        let next = chosen.next().get();
        let behind = taken.runs().iter().filter(|run| run.1 > next);
        let cut = behind.map(|run| (run.0.max(next), run.1));
        cut.take(list_limit(Self::RUNS_MAX, 1)).collect()
    }

    fn is_sane(&self) -> bool {
        let mut at = self.chosen.get();
        let ordered = |run: &(u64, u64)| {
            let fits = at < run.0 && run.0 < run.1 && run.1 <= POSITION_MAX.get() + 1;
            at = run.1;
            fits
        };
        self.ballot.is_used()
            && self.chosen <= POSITION_MAX
            && self.taken.len() <= Self::RUNS_MAX
            && self.taken.iter().all(ordered)
    }
}

impl Message {
    /// Returns the ballot, if only its proposer may send this message.
    pub(crate) const fn proposes_in(&self) -> Option<Ballot> {
        match self {
            Self::Prepare { ballot, .. }
            | Self::Accept { ballot, .. }
            | Self::Chosen { ballot, .. }
            | Self::Heartbeat { ballot, .. }
            | Self::Snapshot { ballot, .. }
            | Self::Bid { ballot, .. } => Some(*ballot),
            Self::Promise(_) | Self::Accepted(_) | Self::Nack { .. } | Self::Gossip { .. } => None,
        }
    }

    /// Returns `true` if a correct member can have sent this message.
    ///
    /// Others come from a faulty peer and are ignored. All code after this check can rely on numbers that do not overflow.
    pub(crate) fn is_sane(&self, from: NodeId) -> bool {
        let bounded = |position: Position| position <= POSITION_MAX;
        let own = self
            .proposes_in()
            .is_none_or(|ballot| ballot.is_used() && ballot.node == from);
        let known = |ballot: Ballot| ballot.is_used() || ballot == Ballot::ZERO;
        own && match self {
            Self::Prepare {
                at,
                configured,
                released,
                ..
            } => {
                let asked = released.is_none_or(Ballot::is_used);
                bounded(*at) && *at > Position::ZERO && bounded(*configured) && asked
            }
            Self::Promise(promise) => {
                promise.ballot.is_used()
                    && bounded(promise.at)
                    && promise.next.is_none_or(bounded)
                    && bounded(promise.chosen)
                    && promise.forgotten.as_ref().is_none_or(Offer::is_sane)
            }
            Self::Accept {
                ballot,
                chosen,
                first,
                values,
            } => {
                let length = values
                    .iter()
                    .fold(0u64, |sum, value| sum.saturating_add(value.slots()));
                bounded(*chosen)
                    && *first > Position::ZERO
                    && bounded(*first)
                    && first.get().saturating_add(length) <= POSITION_MAX.get()
                    && values.iter().all(|value| value.is_sane(*ballot))
            }
            Self::Accepted(accepted) => accepted.is_sane(),
            Self::Nack { promised } => promised.is_used(),
            Self::Chosen { upto, .. } => bounded(*upto),
            Self::Heartbeat { chosen, .. } | Self::Bid { chosen, .. } => bounded(*chosen),
            Self::Snapshot { offer, .. } => offer.is_sane(),
            Self::Gossip {
                promised,
                configured,
                follows,
                ..
            } => {
                let led = follows.is_none_or(Ballot::is_used);
                known(*promised) && bounded(*configured) && led
            }
        }
    }
}

impl quorate_core::Message for Message {
    fn heartbeat_kind(&self) -> Option<u8> {
        match self {
            Self::Heartbeat { .. } | Self::Accepted(_) => Some(0),
            Self::Gossip { .. } => Some(1),
            _ => None,
        }
    }

    fn is_bulk(&self) -> bool {
        match self {
            Self::Accept { values, .. } => !values.is_empty(),
            Self::Promise(promise) => !promise.votes.is_empty(),
            Self::Prepare { .. }
            | Self::Accepted(_)
            | Self::Nack { .. }
            | Self::Chosen { .. }
            | Self::Heartbeat { .. }
            | Self::Snapshot { .. }
            | Self::Bid { .. }
            | Self::Gossip { .. } => false,
        }
    }

    /// Promises are excluded, because their slots need not be consecutive and an election must not wait for missing bodies.
    fn first(&self) -> Option<Position> {
        match self {
            Self::Accept { first, values, .. } => (!values.is_empty()).then_some(*first),
            _ => None,
        }
    }

    fn news(&self) -> CommitInfo {
        match self {
            Self::Chosen { .. } => CommitInfo::Only,
            Self::Accept { .. } | Self::Heartbeat { .. } => CommitInfo::Also,
            _ => CommitInfo::Nothing,
        }
    }
}

impl VisitBatches for Message {
    fn batches(&self, visit: &mut dyn FnMut(&Batch)) {
        match self {
            Self::Accept { values, .. } => values.iter().for_each(|value| visit(&value.batch)),
            Self::Promise(promise) => {
                let values = promise.votes.iter().map(|vote| &vote.value);
                values.for_each(|value| visit(&value.batch));
            }
            _ => {}
        }
    }

    fn batches_mut(&mut self, visit: &mut dyn FnMut(&mut Batch)) {
        match self {
            Self::Accept { values, .. } => {
                values.iter_mut().for_each(|value| visit(&mut value.batch));
            }
            Self::Promise(promise) => {
                let values = promise.votes.iter_mut().map(|vote| &mut vote.value);
                values.for_each(|value| visit(&mut value.batch));
            }
            _ => {}
        }
    }
}

impl fmt::Display for Message {
    /// Writes one line for traces: values as `first..last@born`, votes with their ballot after `in`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Prepare {
                ballot,
                at,
                configured,
                released,
            } => {
                write!(f, "Prepare {ballot} at {at}")?;
                if *configured > Position::ZERO {
                    write!(f, " under {configured}")?;
                }
                released
                    .iter()
                    .try_for_each(|leader| write!(f, " released by {leader}"))
            }
            Self::Promise(promise) => promise.fmt(f),
            Self::Accept {
                ballot,
                chosen,
                first,
                values,
            } => {
                let last = first.plus(slots(values)).prev();
                write!(f, "Accept {} in {ballot}: ", Span(*first, last))?;
                write_values(f, *first, values)?;
                write!(f, " chosen {chosen}")
            }
            Self::Accepted(accepted) => accepted.fmt(f),
            Self::Nack { promised } => write!(f, "Nack promised {promised}"),
            Self::Chosen { ballot, upto } => write!(f, "Chosen {upto} in {ballot}"),
            Self::Heartbeat {
                ballot,
                chosen,
                round,
            } => write!(f, "Heartbeat {ballot} chosen {chosen} round {round}"),
            Self::Snapshot { ballot, offer } => write!(f, "Snapshot {offer} in {ballot}"),
            Self::Bid { ballot, chosen } => write!(f, "Bid in {ballot} chosen {chosen}"),
            Self::Gossip {
                promised,
                configured,
                hears,
                follows,
                bids,
                answer,
            } => {
                let kind = if *answer { "Answer" } else { "Gossip" };
                write!(f, "{kind} promised {promised} under {configured} hears")?;
                hears.iter().try_for_each(|id| write!(f, " {id}"))?;
                follows
                    .iter()
                    .try_for_each(|leader| write!(f, " follows {leader}"))?;
                f.write_str(if *bids { " bids" } else { "" })
            }
        }
    }
}

impl fmt::Display for Offer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.meta.position, self.meta.epoch)?;
        if let Some((at, configuration)) = &self.configuration {
            write!(f, " members {configuration} since {at}")?;
        }
        Ok(())
    }
}

impl fmt::Display for Promise {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Promise {} at {}:", self.ballot, self.at)?;
        for vote in &self.votes {
            let span = Span(vote.first, vote.end().prev());
            write!(f, " {span}@{} in {}", vote.value.born, vote.ballot)?;
            write_kind(f, &vote.value)?;
        }
        if self.votes.is_empty() {
            f.write_str(" nothing")?;
        }
        if let Some(next) = self.next {
            write!(f, " next {next}")?;
        }
        if let Some(offer) = &self.forgotten {
            write!(f, " forgotten, snapshot {offer}")?;
        }
        write!(f, " chosen {}", self.chosen)
    }
}

impl fmt::Display for Accepted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Accepted in {}:", self.ballot)?;
        for (start, end) in &self.taken {
            write!(f, " {}", Span(Position(*start), Position(end - 1)))?;
        }
        if self.taken.is_empty() {
            f.write_str(" nothing")?;
        }
        write!(f, " chosen {} round {}", self.chosen, self.round)
    }
}
