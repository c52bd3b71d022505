//! Errors of client requests.

use core::fmt;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{Epoch, NodeId, Position, Rejection, SessionError};

/// Error of a client request. Except for [`RequestError::Unknown`], the request certainly had no effect.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum RequestError {
    /// No leader accepted the request in time.
    #[error("no leader took the request in time")]
    NotLeader {
        /// Leader, if this member knows one.
        leader: Option<NodeId>,
        /// Highest epoch that this member knows.
        epoch: Epoch,
    },
    /// A queue is full.
    #[error("overloaded, try again in {retry_after:?}")]
    Overloaded {
        /// Time after which a retry may succeed.
        retry_after: Duration,
    },
    /// The disk has no room for entries.
    #[error("no room on disk")]
    NoRoom,
    /// The request is too large, or, with a limit of zero, one of the constants of this type.
    #[error(fmt = too_large)]
    TooLarge {
        /// Size of the request in bytes.
        bytes: u64,
        /// Largest allowed size in bytes.
        limit: u64,
    },
    /// The request may have been executed, or may still be executed later.
    #[error("it is not known whether the request was or will be carried out")]
    Unknown,
    /// The session rejected the command. This attempt had no effect, but an earlier one with the same number may have had
    /// one.
    #[error(transparent)]
    Session(#[from] SessionError),
    /// The state of this member may be older than the read allows, and no leader confirmed in time that it is not.
    #[error(
        "the state here may be older than the read allows, and no leader said otherwise in time"
    )]
    TooStale {
        /// Largest possible age of the state. `None` if it has never been known since the start of the member.
        behind: Option<Duration>,
    },
    /// This member has not applied the requested log index in time.
    #[error("position {after} was not applied here in time, the last one is {applied}")]
    NotApplied {
        /// Requested log index.
        after: Position,
        /// Last applied log index.
        applied: Position,
    },
    /// The member stopped before it accepted the request.
    #[error("the member has stopped")]
    Stopped,
}

/// Further errors, which can be matched like variants.
///
/// They are forms of [`TooLarge`](Self::TooLarge), because errors travel to clients, and a client
/// of 0.1.5 could not decode a new variant. So their numbers must never change.
impl RequestError {
    /// The type of the command or the state cannot decode its own encoding.
    /// [`Encoding::encode`](crate::Encoding::encode) gives the details.
    pub const UNDECODABLE: Self = Self::further(0);
    /// The command belongs to a [version](crate::TypedStateMachine::version_of) that is not in force.
    pub const NOT_SWITCHED: Self = Self::further(1);
    /// The version cannot be switched, because not every member is known to have it.
    pub const OLDER_MEMBER: Self = Self::further(2);
    /// The command or query belongs to a version that the log has left behind.
    pub const OUTDATED: Self = Self::further(32);
    /// As [`Self::OUTDATED`], and no earlier attempt at the command has had an effect, or will.
    #[doc(hidden)]
    pub const SUPERSEDED: Self = Self::further(33);
    /// The command [adds data](crate::StateMachine::adds_data), and the memory of this member or of a voter
    /// is full. It can succeed once data is removed.
    pub const NO_MEMORY: Self = Self::further(16);
    /// A command with the same bytes has stopped a log, and this one would do so again.
    pub const BANNED: Self = Self::further(24);
    /// The hash of the command or query shows that the member has another type for it.
    pub const OTHER_TYPE: Self = Self::further(41);

    /// Returns the error for an encoded command or query that a member cannot read.
    #[doc(hidden)]
    pub fn unreadable(bytes: &[u8]) -> Self {
        if crate::typed::hashed::has_hash(bytes) {
            Self::OTHER_TYPE
        } else {
            Self::UNDECODABLE
        }
    }

    const fn further(number: u64) -> Self {
        let (bytes, limit) = (u64::MAX - number, 0);
        Self::TooLarge { bytes, limit }
    }

    /// Returns the name and the text of one of the constants.
    const fn described(self) -> Option<(&'static str, &'static str)> {
        Some(match self {
            Self::UNDECODABLE => (
                "UNDECODABLE",
                "the type of the command or state cannot decode its own encoding; the member's log or \
                 `Encoding::encode` names the cause. postcard reads neither `skip_serializing_if`, \
                 `flatten`, nor tagged or untagged enums: add `const ENCODING: Encoding = Encoding::Cbor;` \
                 to the state machine. With CBOR, avoid the values that its documentation lists. \
                 During an update, the member may just not know this query yet",
            ),
            Self::NOT_SWITCHED => (
                "NOT_SWITCHED",
                "the command belongs to a version that is not in force: install that version on all \
                 members, then call `switch_version`",
            ),
            Self::OLDER_MEMBER => (
                "OLDER_MEMBER",
                "not every member has reported this version: install it on all members, and start or \
                 remove those that are down",
            ),
            Self::OUTDATED | Self::SUPERSEDED => (
                "OUTDATED",
                "the log has switched to a later version than this client has: update the client",
            ),
            Self::NO_MEMORY => (
                "NO_MEMORY",
                "the memory of a member is full: remove data, or raise its limit",
            ),
            Self::BANNED => (
                "BANNED",
                "the same command has stopped a log, so it is refused until the program changes or \
                 an operator retries the log",
            ),
            Self::OTHER_TYPE => (
                "OTHER_TYPE",
                "the member has another type for this command or query: build the client from the \
                 source that the members run",
            ),
            _ => return None,
        })
    }
}

#[expect(
    clippy::trivially_copy_pass_by_ref,
    reason = "thiserror passes references"
)]
fn too_large(&bytes: &u64, &limit: &u64, f: &mut fmt::Formatter<'_>) -> fmt::Result {
    match (RequestError::TooLarge { bytes, limit }).described() {
        Some((_, text)) => f.write_str(text),
        None => write!(f, "request of {bytes} bytes over the limit of {limit}"),
    }
}

/// Shows the constants with their texts, because `unwrap` and `main` print this form.
impl fmt::Debug for RequestError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some((name, text)) = self.described() {
            return f.debug_tuple(name).field(&text).finish();
        }
        macro_rules! variant {
            ($name:ident $(, $field:ident)*) => {
                f.debug_struct(stringify!($name))$(.field(stringify!($field), $field))*.finish()
            };
        }
        match self {
            Self::NotLeader { leader, epoch } => variant!(NotLeader, leader, epoch),
            Self::Overloaded { retry_after } => variant!(Overloaded, retry_after),
            Self::NoRoom => variant!(NoRoom),
            Self::TooLarge { bytes, limit } => variant!(TooLarge, bytes, limit),
            Self::Unknown => variant!(Unknown),
            Self::Session(error) => f.debug_tuple("Session").field(error).finish(),
            Self::TooStale { behind } => variant!(TooStale, behind),
            Self::NotApplied { after, applied } => variant!(NotApplied, after, applied),
            Self::Stopped => variant!(Stopped),
        }
    }
}

impl Rejection {
    /// Becomes [`RequestError::OTHER_TYPE`].
    #[doc(hidden)]
    pub const OTHER_TYPE: Self = match RequestError::OTHER_TYPE {
        RequestError::TooLarge { bytes, limit } => Self::TooLarge { bytes, limit },
        _ => unreachable!(),
    };
}

impl From<Rejection> for RequestError {
    fn from(rejection: Rejection) -> Self {
        match rejection {
            Rejection::NotLeader { leader, epoch } => Self::NotLeader { leader, epoch },
            Rejection::Overloaded { retry_after } => Self::Overloaded { retry_after },
            Rejection::NoRoom => Self::NoRoom,
            Rejection::TooLarge { bytes, limit } => Self::TooLarge { bytes, limit },
            // No log rejects a write or a read like this. A peer that does so has not accepted it.
            Rejection::Unsupported | Rejection::Unfit(_) | Rejection::Change(_) => {
                Self::NotLeader {
                    leader: None,
                    epoch: Epoch::default(),
                }
            }
        }
    }
}
