//! Replication modes and the state of links.
//!
//! A link is one way between two members: everything here is about how *this* member sends to a peer.

use core::fmt;
use core::str::FromStr;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::NodeId;

/// Configured replication mode of a link.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ReplicationMode {
    /// The sender decides: it sends as much as its window for this peer allows.
    #[default]
    Push,
    /// The receiver decides: it gets what it has asked for, and the sender queues nothing.
    Pull,
    /// The sender decides. Large commands are sent header only, and the receiver fetches their bodies from any member that
    /// has them. While the sender's link is full, each body leaves it only once. A peer that is behind decides itself.
    Mixed,
    /// As [`Self::Push`], but as [`Self::Mixed`] while the sender's link is full. A peer that is behind decides itself.
    Auto,
}

/// Error for a text that is none of `push`, `pull`, `mixed`, `auto`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the replication mode is one of push, pull, mixed, auto")]
pub struct UnknownReplicationMode;

impl ReplicationMode {
    /// All modes.
    pub const ALL: [Self; 4] = [Self::Push, Self::Pull, Self::Mixed, Self::Auto];

    /// Returns the name used in settings.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Push => "push",
            Self::Pull => "pull",
            Self::Mixed => "mixed",
            Self::Auto => "auto",
        }
    }
}

impl fmt::Display for ReplicationMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for ReplicationMode {
    type Err = UnknownReplicationMode;

    fn from_str(name: &str) -> Result<Self, UnknownReplicationMode> {
        let found = Self::ALL
            .into_iter()
            .find(|direction| direction.name() == name);
        found.ok_or(UnknownReplicationMode)
    }
}

/// Replication mode in effect on a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ActiveMode {
    /// The sender's window decides.
    Push,
    /// The receiver's requests decide.
    Pull,
    /// The sender's window decides. Large commands are sent header only.
    Mixed,
    /// The receiver's requests decide, and all but the smallest commands are sent header only: [`ReplicationMode::Mixed`] towards
    /// a peer that is behind.
    Catchup,
}

impl ActiveMode {
    /// Returns `true` if the receiver decides when entries are sent.
    pub const fn is_pull(self) -> bool {
        matches!(self, Self::Pull | Self::Catchup)
    }
}

impl fmt::Display for ActiveMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Push => "push",
            Self::Pull => "pull",
            Self::Mixed => "mixed",
            Self::Catchup => "catchup",
        })
    }
}

/// Change of the mode of a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LinkEvent {
    /// Receiver.
    pub peer: NodeId,
    /// Configured mode.
    pub direction: ReplicationMode,
    /// Mode in effect before.
    pub from: ActiveMode,
    /// Mode in effect now.
    pub to: ActiveMode,
    /// Reason for the change.
    pub why: LinkReason,
}

/// Reason for a change of the mode.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LinkReason {
    /// An operator or the configuration chose another mode.
    Directed,
    /// The peer had not confirmed what was committed this long ago. For a change to [`ActiveMode::Mixed`]: entries waited this
    /// long for their commit.
    Behind(Duration),
    /// The peer has been up to date for this long. For a change from [`ActiveMode::Mixed`]: followers relayed bodies this long.
    CaughtUp(Duration),
}

impl fmt::Display for LinkReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Directed => f.write_str("directed"),
            Self::Behind(lag) => write!(f, "behind by {lag:?}"),
            Self::CaughtUp(time) => write!(f, "caught up for {time:?}"),
        }
    }
}

impl fmt::Display for LinkEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            peer,
            direction,
            from,
            to,
            why,
        } = self;
        write!(f, "to {peer} ({direction}): {from} -> {to}, {why}")
    }
}

/// State of a link, as its sender sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LinkStatus {
    /// Receiver.
    pub peer: NodeId,
    /// Configured mode.
    pub direction: ReplicationMode,
    /// Mode in effect.
    pub flow: ActiveMode,
    /// Bytes that may be in flight. `None` if the receiver's requests decide.
    pub window: Option<u64>,
    /// Bytes of entries that may be sent now.
    pub credit: u64,
    /// Bytes of entries that were sent and not confirmed to be on the peer's disk. This is all that the member can hold in
    /// memory for this peer.
    pub flying: u64,
    /// Shortest recent time between sending and confirmation.
    pub round_trip: Option<Duration>,
    /// Messages sent since the start.
    pub messages: u64,
    /// Bytes of command bodies sent since the start.
    pub bytes: u64,
    /// Bytes of command bodies left out since the start, because only their headers were sent.
    pub hollow: u64,
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::string::ToString;

    #[test]
    fn a_direction_is_parsed_as_it_is_written() {
        for direction in ReplicationMode::ALL {
            assert_eq!(direction.to_string().parse(), Ok(direction));
        }
        assert_eq!(
            "Push".parse::<ReplicationMode>(),
            Err(UnknownReplicationMode)
        );
    }
}
