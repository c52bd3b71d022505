//! Commands for the scripted log, and its outputs.

use quorate_core::{
    Batch, Change, CommitInfo, Configuration, Epoch, NodeId, Rejection, SnapshotMeta, VisitBatches,
};
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Order {
    Lead(u64),
    Follow(u64, u64),
    Commit(Batch),
    Answer(u64, u64),
    Refuse(Rejection),
    Offer(SnapshotMeta),
    /// Reports that another member needs a snapshot with this position.
    Want(u64),
    Doubt(bool),
    /// Sets the end of the lease, in milliseconds after the start.
    Lease(u64),
    Members(Configuration),
    Matched(u64),
    Reconfigured(u64),
    /// Sets the size of the log in bytes.
    Weigh(u64),
    /// Sets the last log index on disk.
    Store(u64),
    /// Has the log write a record.
    Write,
    /// Answers the last leadership transfer.
    HandedOver(Result<(NodeId, Epoch), Rejection>),
    /// Output: a leadership transfer was requested, with this ticket and target.
    Handed(u64, Option<u64>),
    /// Output: a change of members was requested, with this ticket.
    Changed(u64, Change),
    /// Puts these voters into force from this position on, committed or not.
    Configure(u64, Vec<u64>),
    /// Outputs: the log was asked to propose a batch, or to name a position for a read.
    Proposed(Batch),
    Asked(u64),
    /// Has the log send this to a member.
    Say(u64, Said),
    /// Has the leader step down at its next proposal.
    Resign,
    /// Sets the last log index.
    Last(u64),
    /// Drops the entries up to this log index.
    Forget(u64),
    /// Has the log send a heartbeat at each tick from now on.
    Beat,
}

/// Information about the commit index in a message of the log.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) enum Said {
    /// No information.
    Vote,
    /// This commit index and nothing else.
    Commit(u64),
    /// The commit index with other content.
    Entries,
    /// The commit index, as a sign of life.
    Heartbeat,
}

impl VisitBatches for Order {
    fn batches(&self, visit: &mut dyn FnMut(&Batch)) {
        if let Self::Commit(batch) | Self::Proposed(batch) = self {
            visit(batch);
        }
    }

    fn batches_mut(&mut self, visit: &mut dyn FnMut(&mut Batch)) {
        if let Self::Commit(batch) | Self::Proposed(batch) = self {
            visit(batch);
        }
    }
}

impl quorate_core::Message for Order {
    fn is_bulk(&self) -> bool {
        false
    }

    fn heartbeat_kind(&self) -> Option<u8> {
        matches!(self, Self::Matched(_) | Self::Say(_, Said::Heartbeat)).then_some(0)
    }

    fn news(&self) -> CommitInfo {
        match self {
            Self::Say(_, Said::Commit(_)) => CommitInfo::Only,
            Self::Say(_, Said::Entries | Said::Heartbeat) => CommitInfo::Also,
            _ => CommitInfo::Nothing,
        }
    }
}
