//! Id of a history, and the ids of its sessions.
//!
//! In the log, a session is known by a [random id](super::sessions), or by the index at which it
//! was opened. Another history has the same indexes, so clients get a number that also depends on
//! the history. Only the member that has the client converts it.
//!
//! A history that began before there were such numbers keeps plain indexes, which its clients know.
//! The last bits of the id tell the two kinds apart.

use std::fmt;

use quorate_core::{Rng, SessionId};
use serde::{Deserialize, Serialize};

/// Bits of an id that are a hash of the others if the history has session ids of its own.
const CHECK: u64 = (1 << 24) - 1;
/// Smallest session id that depends on a history. No log index gets there, and all such ids stay exact in a JavaScript number.
const SESSIONS: u64 = 1 << 52;

/// Id of a history: of everything that a cluster has done since its founding.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct HistoryId(pub(super) u64);

impl HistoryId {
    /// Returns the id for which [`Self::get`] has returned this number.
    pub const fn new(number: u64) -> Self {
        Self(number)
    }

    /// Returns its number.
    pub const fn get(self) -> u64 {
        self.0
    }

    /// Returns the id that differs from this one only in the last bits, and has session ids of its own.
    pub(super) fn with_own_sessions(self) -> Self {
        let drawn = self.0 & !CHECK;
        Self(drawn | Rng::new(drawn).next() & CHECK)
    }

    /// Returns `true` if the sessions of this history have ids that no other one gives.
    pub(super) fn has_own_sessions(self) -> bool {
        self == self.with_own_sessions()
    }

    /// Returns an id for a new session from a `random` number. No log index is as high.
    ///
    /// Returns `None` if this history keeps plain indexes.
    #[doc(hidden)]
    pub fn draw_session(self, random: u64) -> Option<SessionId> {
        self.has_own_sessions()
            .then_some(SessionId((random % SESSIONS) | (SESSIONS / 2)))
    }

    /// Returns the number that is added to log indexes, or `None` if this history keeps them plain.
    fn session_offset(self) -> Option<u64> {
        self.has_own_sessions().then(|| Rng::new(self.0).next())
    }

    /// Returns the id by which clients know the session that the log knows as `index`.
    #[doc(hidden)]
    pub fn session_for_clients(self, index: SessionId) -> SessionId {
        let shifted = |offset| SessionId(SESSIONS + index.0.wrapping_add(offset) % SESSIONS);
        self.session_offset().map_or(index, shifted)
    }

    /// Returns the id by which the log knows a client's session, or `None` if this history cannot have given it.
    ///
    /// The id of another history becomes a random index, at which no session was opened.
    #[doc(hidden)]
    pub fn session_in_log(self, id: SessionId) -> Option<SessionId> {
        let Some(offset) = self.session_offset() else {
            return Some(id);
        };
        let shifted = id.0.checked_sub(SESSIONS).filter(|low| *low < SESSIONS)?;
        Some(SessionId(shifted.wrapping_sub(offset) % SESSIONS))
    }
}

impl fmt::Display for HistoryId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Clients keep their sessions while members are updated.
    #[test]
    fn sessions_have_these_ids() {
        let (older, index) = (HistoryId(0x0123_4567_89ab_cdef), SessionId(1250));
        assert_eq!(older.session_for_clients(index), index);
        assert_eq!(older.session_in_log(index), Some(index));
        let history = older.with_own_sessions();
        let id = history.session_for_clients(index);
        assert_eq!(
            (history.to_string(), id.0),
            ("0123456789ed4022".to_owned(), 6_190_419_012_434_437)
        );
        assert_eq!(history.session_in_log(id), Some(index));
        assert_eq!(history.session_in_log(index), None);
        assert_eq!(history.session_in_log(SessionId(id.0 + SESSIONS)), None);
    }
}
