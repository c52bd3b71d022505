//! Questions about the read index, and the leader's answers.

use alloc::collections::BTreeMap;

use quorate_core::parts::list_limit;
use quorate_core::{Epoch, NodeId, Position, SenderInfo, Serial, Ticket, Timestamp};

/// Question to the leader.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Question {
    pub(crate) round: Serial,
    /// `true` if the leader may answer from its lease.
    pub(crate) lease: bool,
    /// Latest epoch in which the sender had voted when the question left, if its votes count.
    pub(crate) follows: Option<Epoch>,
}

impl Question {
    /// Returns the question in a message that came with these facts.
    pub(crate) const fn of(round: Serial, lease: bool, info: &SenderInfo) -> Self {
        Self {
            round,
            lease,
            follows: info.follows,
        }
    }
}

/// Sender of a question to the leader.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Asker {
    pub(crate) id: NodeId,
    pub(crate) round: Serial,
    /// Log time at which the question arrived.
    pub(crate) time: Timestamp,
    /// Log index that followers may have committed before the leader, when the question arrived.
    pub(crate) at_least: Position,
}

/// Answer of a leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ReadFrom {
    pub(crate) at: Position,
    /// `true` if the answer comes from a lease, without a quorum.
    pub(crate) leased: bool,
    /// Log time of the question. Zero if the answer came without one.
    pub(crate) time: Timestamp,
}

/// Questions that the log has not answered yet, by the log's request id.
#[derive(Debug, Default)]
pub(crate) struct OpenQuestions(BTreeMap<Ticket, Asker>);

impl OpenQuestions {
    const MAX: usize = 1024;

    /// Stores a question. Returns `false` if there are too many.
    pub(crate) fn insert(&mut self, ticket: Ticket, asker: Asker) -> bool {
        // With less than one for each of six followers, some would starve on a long link.
        let fits = self.0.len() < list_limit(Self::MAX, 6);
        if fits {
            self.0.insert(ticket, asker);
        }
        fits
    }

    /// Removes and returns the sender of the question that the log answers with `ticket`.
    pub(crate) fn remove(&mut self, ticket: Ticket) -> Option<Asker> {
        self.0.remove(&ticket)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Drops all questions after a loss of leadership. The log will not answer them, and their
    /// senders ask the next leader.
    pub(crate) fn clear(&mut self) {
        self.0.clear();
    }
}
