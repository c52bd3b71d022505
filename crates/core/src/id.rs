//! Numbers that identify members, log positions, requests and writes, each with a type of its own.

use core::fmt;

use serde::{Deserialize, Serialize};

macro_rules! number {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(
            Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
        )]
        #[serde(transparent)]
        pub struct $name(pub u64);

        impl $name {
            /// Zero, which comes before the first valid number.
            pub const ZERO: Self = Self(0);

            /// Returns the plain number.
            pub const fn get(self) -> u64 {
                self.0
            }

            /// Returns the next number.
            pub const fn next(self) -> Self {
                Self(self.0 + 1)
            }

            /// Returns the previous number, or zero for zero.
            pub const fn prev(self) -> Self {
                Self(self.0.saturating_sub(1))
            }

            /// Adds `n`.
            pub const fn plus(self, n: u64) -> Self {
                Self(self.0 + n)
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }

        impl From<u64> for $name {
            fn from(number: u64) -> Self {
                Self(number)
            }
        }
    };
}

number! {
    /// Id of a member. The operator chooses it. It is unique in the cluster and never reused for another disk.
    NodeId
}

impl NodeId {
    /// Returns this id, or `other` if this is zero, which identifies no member.
    pub const fn or(self, other: Self) -> Self {
        if self.0 == 0 { other } else { self }
    }
}

number! {
    /// Id of a cluster. Members talk only to members of their own cluster.
    ClusterId
}
number! {
    /// Disk id, drawn at random when a member's directory is made.
    ///
    /// A member that lost its disk gets another one. The old disk's promises are lost with it, so the others must not take
    /// the member for its former self.
    Incarnation
}
number! {
    /// Start number of a member's process.
    ///
    /// It rises with every start, also after a lost disk, so that late messages of an earlier run are recognised.
    Life
}
number! {
    /// Log index: Raft's index, Multi-Paxos's slot. The first entry has 1; zero means "before all entries".
    Position
}
number! {
    /// Journal sequence number of a write. It rises by one with each write. [`Input::Durable`](crate::Input::Durable) names
    /// the highest one on disk.
    Mark
}
number! {
    /// Request id chosen by the caller and repeated in the answer.
    Ticket
}
number! {
    /// Id of a client session: the log index of the command that opened it.
    SessionId
}

/// Number of a question, forward or order of one member.
///
/// It rises over all starts, so that an answer to an earlier run matches no question of this one. Start numbers alone do not
/// suffice: if the clock was set back, they may differ by one only.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Serial {
    /// Start number of the member that asks.
    pub life: Life,
    /// Counter within this start, from 1.
    pub number: u64,
}

impl Serial {
    /// Returns the value before the first one of this start.
    pub const fn new(life: Life) -> Self {
        Self { life, number: 0 }
    }

    /// Increments the counter and returns the new value.
    #[doc(hidden)]
    #[inline]
    pub const fn advance(&mut self) -> Self {
        self.number += 1;
        *self
    }
}

impl fmt::Debug for Serial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl fmt::Display for Serial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.life, self.number)
    }
}

/// Term of a leader, in a form that all protocols share: Raft's terms and Multi-Paxos's ballots map to it in order.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Epoch {
    /// Raft's term, or the round of a ballot.
    pub round: u64,
    /// Member of a ballot. Zero for Raft.
    pub node: NodeId,
}

impl fmt::Display for Epoch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.node == NodeId::ZERO {
            write!(f, "{}", self.round)
        } else {
            write!(f, "{}.{}", self.round, self.node)
        }
    }
}
