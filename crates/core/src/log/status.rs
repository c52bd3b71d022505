//! State of a member and its peers, as a log reports it.

use core::fmt;

use serde::{Deserialize, Serialize};

use crate::{Epoch, Instant, NodeId, Position};

/// Role of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum RoleKind {
    /// Accepts proposals.
    Leader,
    /// Campaigns.
    Candidate,
    /// Follows a leader, or waits for one.
    Follower,
    /// Follows without a vote.
    Learner,
}

impl fmt::Display for RoleKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Leader => "leader",
            Self::Candidate => "candidate",
            Self::Follower => "follower",
            Self::Learner => "learner",
        })
    }
}

/// State of a member. Always `compacted <= committed <= last` and `durable <= last`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Status {
    /// Role.
    pub role: RoleKind,
    /// Highest known term. Never goes back, also over restarts.
    pub epoch: Epoch,
    /// Leader of that term, if known.
    pub leader: Option<NodeId>,
    /// Last log index.
    pub last: Position,
    /// Last log index on this member's disk.
    pub durable: Position,
    /// Commit index.
    pub committed: Position,
    /// Last log index that was dropped.
    pub compacted: Position,
    /// Bytes of entries in memory.
    pub bytes: u64,
    /// Log index of the configuration in force. Zero if it comes from the settings.
    pub configured: Position,
}

/// Progress of another member, as its leader sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PeerStatus {
    /// Id.
    pub id: NodeId,
    /// Last log index known to be on its disk and equal to the leader's.
    pub matched: Position,
    /// Time of its last answer in this term. [`Instant::ZERO`] if it has given none that counts.
    pub heard: Instant,
}
