//! Consistency levels of reads.

use alloc::string::{String, ToString};
use core::fmt;
use core::str::FromStr;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::Position;

/// Consistency level of a read. Any member answers reads of every level.
///
/// | level | sees | relies on | needs messages to |
/// |---|---|---|---|
/// | linearizable | all writes acknowledged before it began, anywhere | nothing but the log | a quorum, once for all reads of an iteration |
/// | lease | the same | clocks that run at nearly the same rate | the leader |
/// | bounded | all writes acknowledged a given time before it began | the member's own clock | the leader, from time to time |
/// | local | all entries that the member has applied, and never fewer than it has shown before | nothing | nobody |
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub enum ReadLevel {
    /// Sees every write that was acknowledged before the read began, on any member.
    #[default]
    Linearizable,
    /// Has the same guarantee as [`ReadLevel::Linearizable`] if the clocks of members differ in speed by no more than the
    /// log's config allows.
    ///
    /// Without a lease, the leader asks a quorum instead, and the stamp says so.
    Lease,
    /// Sees every write that was acknowledged this long before the read began, by the clock of the member that answers.
    ///
    /// If the member cannot ensure that, the read fails as [`Failure::TooStale`](crate::RequestError::TooStale).
    Bounded(Duration),
    /// Sees the entries that this member has applied.
    ///
    /// The state may be old, but never older than this member has shown before, even before a restart. After a start, reads
    /// therefore wait until the member has once caught up with a leader.
    Local,
}

impl ReadLevel {
    /// All levels with an example bound, the strongest first.
    pub const ALL: [Self; 4] = [
        Self::Linearizable,
        Self::Lease,
        Self::Bounded(Duration::from_secs(1)),
        Self::Local,
    ];

    /// Returns the name of the level without its bound.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Linearizable => "linearizable",
            Self::Lease => "lease",
            Self::Bounded(_) => "bounded",
            Self::Local => "local",
        }
    }

    /// Returns `true` if the read sees every write that was acknowledged before it began.
    pub const fn is_linearizable(self) -> bool {
        matches!(self, Self::Linearizable | Self::Lease)
    }

    /// Returns options for a read of this level that also includes `position`.
    pub const fn after(self, position: Position) -> ReadOptions {
        ReadOptions {
            level: self,
            after: position,
        }
    }
}

impl fmt::Display for ReadLevel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Bounded(within) => write!(f, "bounded:{}ms", within.as_millis()),
            Self::Linearizable | Self::Lease | Self::Local => f.pad(self.name()),
        }
    }
}

/// Error for a text that is no [`ReadLevel`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a read is linearizable, lease, bounded:<milliseconds>ms or local")]
pub struct UnknownReadLevel;

impl FromStr for ReadLevel {
    type Err = UnknownReadLevel;

    fn from_str(text: &str) -> Result<Self, UnknownReadLevel> {
        match text {
            "linearizable" => Ok(Self::Linearizable),
            "lease" => Ok(Self::Lease),
            "local" => Ok(Self::Local),
            _ => {
                let millis = text
                    .strip_prefix("bounded:")
                    .and_then(|text| text.strip_suffix("ms"));
                let millis = millis.and_then(|millis| millis.parse::<u32>().ok());
                let within = millis.map(|millis| Duration::from_millis(u64::from(millis)));
                within.map(Self::Bounded).ok_or(UnknownReadLevel)
            }
        }
    }
}

impl TryFrom<String> for ReadLevel {
    type Error = UnknownReadLevel;

    fn try_from(text: String) -> Result<Self, UnknownReadLevel> {
        text.parse()
    }
}

impl From<ReadLevel> for String {
    fn from(level: ReadLevel) -> Self {
        level.to_string()
    }
}

/// Options of a read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReadOptions {
    /// Consistency level.
    pub level: ReadLevel,
    /// Log index that the answer must include at any level.
    ///
    /// Use the index of an earlier write or read of the client, from any member. The read waits until this member has
    /// applied it. Zero means no wait.
    pub after: Position,
}

impl From<ReadLevel> for ReadOptions {
    fn from(level: ReadLevel) -> Self {
        level.after(Position::ZERO)
    }
}

/// Consistency of an answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadStamp {
    /// Level of the answer. It equals that of the request, except that a lease read which needed a quorum is
    /// [`ReadLevel::Linearizable`].
    pub level: ReadLevel,
    /// Last log index applied to the state that the read saw. Pass it as [`ReadOptions::after`] to later reads on any member.
    pub applied: Position,
    /// Largest possible age of the state: all writes acknowledged this long before the read arrived are included. `None` if
    /// the age is unknown.
    pub behind: Option<Duration>,
}

impl fmt::Display for ReadStamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            level,
            applied,
            behind,
        } = self;
        write!(f, "{level} at {applied}")?;
        match behind {
            Some(behind) => write!(f, ", {behind:?} behind"),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_level_is_read_back_from_its_name() {
        for level in ReadLevel::ALL {
            assert_eq!(level.to_string().parse(), Ok(level));
        }
        for text in [
            "bounded",
            "bounded:ms",
            "bounded:5",
            "bounded:-1ms",
            "Local",
        ] {
            assert_eq!(text.parse::<ReadLevel>(), Err(UnknownReadLevel), "{text}");
        }
    }
}
