//! Client sessions, which apply each command once, however often it is sent.

use alloc::vec::Vec;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::SessionId;

/// Header of a command in a batch of [`Kind::Session`](crate::BatchKind::Session).
///
/// A client opens a session, numbers its commands from 1 on, and repeats a command with its number, on any member, until it
/// learns the outcome. All members keep the reply for (session, number) in the replicated state and return it for a repeated
/// number (Ongaro's thesis, section 6.3, with RIFL's acknowledgement of received replies).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SessionCall {
    /// Open a session. Its id is the log index of this command, or the eight bytes behind this header, in little-endian order.
    ///
    /// Programs up to commit `6edbacbe` ignore those bytes, so send them only if no such program is a member.
    Open {
        /// Log time in ms without a command after which the session expires, at most [`Self::TTL_MAX`].
        ttl_millis: u64,
    },
    /// Apply the command behind this header, unless it was applied before.
    Apply {
        /// Session id.
        session: SessionId,
        /// Number within the session, from 1. Numbers may arrive in any order.
        sequence: u64,
        /// The client has received all replies up to this number, so they can be deleted.
        received: u64,
    },
    /// Close a session and delete its replies.
    Close {
        /// Session id.
        session: SessionId,
    },
}

impl SessionCall {
    /// Longest time to live of a session. Longer ones are reduced to this.
    pub const TTL_MAX: Duration = Duration::from_hours(7 * 24);
    /// Largest header in bytes: a tag and three numbers of up to ten bytes.
    #[doc(hidden)]
    pub const HEAD_MAX: usize = 31;

    /// Creates the call that opens a session with this time to live.
    pub fn open(ttl: Duration) -> Self {
        let ttl = ttl.min(Self::TTL_MAX);
        Self::Open {
            ttl_millis: ttl.as_millis() as u64,
        }
    }

    /// Encodes the header into `buffer`.
    #[doc(hidden)]
    #[inline]
    pub fn head<'a>(&self, buffer: &'a mut [u8; Self::HEAD_MAX]) -> &'a [u8] {
        postcard::to_slice(self, buffer).expect("the buffer holds the longest header")
    }

    /// Returns the header followed by `command`, as one command of a batch.
    pub fn before(&self, command: &[u8]) -> Vec<u8> {
        let mut whole = Vec::with_capacity(Self::HEAD_MAX + command.len());
        whole.extend_from_slice(self.head(&mut [0; Self::HEAD_MAX]));
        whole.extend_from_slice(command);
        whole
    }

    /// Splits a command of a batch into header and rest. Returns `None` if there is no valid header.
    pub fn split(whole: &[u8]) -> Option<(Self, &[u8])> {
        postcard::take_from_bytes(whole).ok()
    }
}

/// Reason why a session returned no reply. This attempt had no effect. An earlier one with the same number may have had.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, thiserror::Error)]
pub enum SessionError {
    /// The session has expired, was closed, or never existed in this history of this log.
    #[error("no such session: it has expired, was closed, or belongs to another log or history")]
    Expired,
    /// The number is at or below one whose reply was deleted. The command was applied earlier, or never will be.
    #[error("the reply under this number is not kept any more")]
    Forgotten,
    /// The largest number of sessions is reached.
    #[error("too many sessions")]
    TooMany,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_header_is_taken_off_again_and_never_longer_than_its_buffer() {
        let longest = SessionCall::Apply {
            session: SessionId(u64::MAX),
            sequence: u64::MAX,
            received: u64::MAX,
        };
        assert_eq!(longest.before(b"").len(), SessionCall::HEAD_MAX);
        let whole = longest.before(b"command");
        assert_eq!(SessionCall::split(&whole), Some((longest, &b"command"[..])));
        for length in 0..SessionCall::HEAD_MAX {
            assert_eq!(SessionCall::split(&whole[..length]), None);
        }
    }

    #[test]
    fn no_session_outlives_the_longest_time() {
        let SessionCall::Open { ttl_millis } = SessionCall::open(Duration::MAX) else {
            panic!("an open")
        };
        assert_eq!(u128::from(ttl_millis), SessionCall::TTL_MAX.as_millis());
    }
}
