//! Table of client sessions with the replies to their commands, so that a repeated command is applied once.

use alloc::collections::{BTreeMap, BTreeSet, BinaryHeap, VecDeque};
use alloc::sync::Arc;
use core::cmp::Reverse;

use quorate_core::parts::{mix, pop_due};
use quorate_core::{Position, SessionCall, SessionError, SessionId, Timestamp, partition_from_end};
use serde::{Deserialize, Serialize};

use super::reply::StoredReply;

/// All open sessions. The table is part of the replicated state and equal on all members at the same log index.
///
/// All decisions depend only on the log and on constants: log index, sequence numbers, log time and limits. Snapshots that
/// are being written share the sessions, and a session is copied when it changes meanwhile.
#[derive(Debug, Default)]
pub(crate) struct Sessions {
    pub(crate) limits: SessionLimits,
    open: BTreeMap<SessionId, Arc<Session>>,
    /// Sessions by expiry.
    ends: BTreeSet<(Timestamp, SessionId)>,
    /// Log index, session and number of the oldest replies, some of which may be deleted already. It
    /// is only filled when the limit on the weight needs it.
    oldest: BinaryHeap<Reverse<(Position, SessionId, u64)>>,
    /// Number of all replies.
    count: usize,
    /// Total weight of all replies.
    weight: u64,
    /// Exclusive or of the hashes of all sessions and replies.
    digest: u64,
}

/// Limits of the session table.
///
/// They decide what is applied, so they must be equal on all members and never change. Only simulations and tests use others
/// than the default.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SessionLimits {
    /// Largest number of sessions.
    pub sessions: usize,
    /// Largest number of stored replies for a session.
    pub replies: usize,
    /// Largest total weight of all replies in bytes. Beyond it, the oldest are deleted.
    pub weight: u64,
}

impl Default for SessionLimits {
    fn default() -> Self {
        Self {
            sessions: 1 << 16,
            replies: 1024,
            weight: 64 << 20,
        }
    }
}

/// A client session.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Session {
    id: SessionId,
    ttl_millis: u64,
    ends: Timestamp,
    /// Commands up to this number have no stored reply and are never applied again.
    floor: u64,
    /// Sorted by their numbers. Most arrive in that order.
    replies: VecDeque<(u64, Kept)>,
}

/// A stored reply.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Kept {
    /// Log index of the command.
    at: Position,
    reply: StoredReply,
}

/// Decision about a command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Admission {
    /// Apply it, then [`keep`](Sessions::keep) the reply.
    Fresh,
    /// It was applied before, at this log index and with this reply.
    Seen(Position, StoredReply),
    /// Reject it.
    Refused(SessionError),
}

impl Sessions {
    /// Weight of a reply in addition to its length.
    const OVERHEAD: u64 = 128;

    /// Opens a session with this id.
    pub(crate) fn open(
        &mut self,
        id: SessionId,
        time: Timestamp,
        ttl_millis: u64,
    ) -> Result<SessionId, SessionError> {
        if self.open.len() >= self.limits.sessions || self.open.contains_key(&id) {
            return Err(SessionError::TooMany);
        }
        let ttl_millis = ttl_millis.min(SessionCall::TTL_MAX.as_millis() as u64);
        let session = Session {
            id,
            ttl_millis,
            ends: time.plus_millis(ttl_millis),
            floor: 0,
            replies: VecDeque::new(),
        };
        self.add(session);
        Ok(id)
    }

    /// Closes a session.
    pub(crate) fn close(&mut self, id: SessionId) -> Result<(), SessionError> {
        let session = self.open.remove(&id).ok_or(SessionError::Expired)?;
        self.digest ^= session.fingerprint();
        self.ends.remove(&(session.ends, id));
        for (sequence, kept) in &session.replies {
            self.digest ^= kept.fingerprint(id, *sequence);
            self.weight -= kept.weight();
            self.count -= 1;
        }
        Ok(())
    }

    /// Closes all sessions that expire until `time`.
    pub(crate) fn expire(&mut self, time: Timestamp) {
        while let Some((ends, id)) = self.ends.first().copied() {
            if ends > time {
                return;
            }
            self.close(id).expect("what ends is open");
        }
    }

    /// Returns the earliest expiry, at which log time should advance even if no command comes.
    pub(crate) fn wakeup(&self) -> Option<Timestamp> {
        self.ends.first().map(|(ends, _)| *ends)
    }

    /// Decides about the command `sequence` of a session at log time `time`.
    ///
    /// This extends the session and deletes the replies that the client has `received`.
    pub(crate) fn admit(
        &mut self,
        time: Timestamp,
        (id, sequence, received): (SessionId, u64, u64),
    ) -> Admission {
        let Some(session) = self.open.get_mut(&id) else {
            return Admission::Refused(SessionError::Expired);
        };
        let ends = time.plus_millis(session.ttl_millis);
        if ends > session.ends {
            self.ends.remove(&(session.ends, id));
            self.ends.insert((ends, id));
            self.digest ^= session.fingerprint();
            Arc::make_mut(session).ends = ends;
            self.digest ^= session.fingerprint();
        }
        self.forget_upto(id, received);
        self.known(id, sequence).unwrap_or(Admission::Fresh)
    }

    /// Returns the decision about a command that was applied or forgotten before. `None` if the command is new.
    pub(crate) fn known(&self, id: SessionId, sequence: u64) -> Option<Admission> {
        let session = self.open.get(&id)?;
        if sequence <= session.floor {
            return Some(Admission::Refused(SessionError::Forgotten));
        }
        let kept = session.reply(sequence)?;
        Some(Admission::Seen(kept.at, kept.reply.clone()))
    }

    /// Stores the reply to a new command. Older replies are deleted if a limit is reached.
    pub(crate) fn keep(&mut self, id: SessionId, sequence: u64, at: Position, reply: StoredReply) {
        let session = self.open.get_mut(&id).expect("it was admitted");
        let kept = Kept { at, reply };
        self.digest ^= kept.fingerprint(id, sequence);
        self.weight += kept.weight();
        self.count += 1;
        let session = Arc::make_mut(session);
        session
            .replies
            .insert(session.index_for(sequence), (sequence, kept));
        if session.replies.len() > self.limits.replies {
            let (lowest, _) = session.replies[0];
            self.forget_upto(id, lowest);
        }
        while self.weight > self.limits.weight && self.count > 1 {
            let (id, sequence) = self.take_oldest();
            self.forget_upto(id, sequence);
        }
    }

    /// Returns the session and the number of the reply with the lowest log index. There must be one.
    fn take_oldest(&mut self) -> (SessionId, u64) {
        loop {
            // Replies that are stored later are younger than all in the heap.
            if self.oldest.is_empty() {
                for (id, session) in &self.open {
                    for (sequence, kept) in &session.replies {
                        self.oldest.push(Reverse((kept.at, *id, *sequence)));
                    }
                }
            }
            let Reverse((at, id, sequence)) = self.oldest.pop().expect("there is a reply");
            let kept = self
                .open
                .get(&id)
                .and_then(|session| session.reply(sequence));
            if kept.is_some_and(|kept| kept.at == at) {
                return (id, sequence);
            }
        }
    }

    /// Raises the floor of a session.
    fn forget_upto(&mut self, id: SessionId, floor: u64) {
        let session = self.open.get_mut(&id).expect("asked for one that is open");
        if floor <= session.floor {
            return;
        }
        self.digest ^= session.fingerprint();
        let session = Arc::make_mut(session);
        session.floor = floor;
        while let Some((sequence, kept)) = pop_due(&mut session.replies, |first| first.0 <= floor) {
            self.digest ^= kept.fingerprint(id, sequence);
            self.weight -= kept.weight();
            self.count -= 1;
        }
        // The limit on the weight does not count unused capacity.
        if session.replies.capacity() > 4 * session.replies.len() + 16 {
            session.replies.shrink_to(2 * session.replies.len() + 4);
        }
        self.digest ^= session.fingerprint();
    }

    /// Returns the sessions that keep the bytes of a reply from up to this log index.
    pub(crate) fn with_replies(&self, upto: Position) -> impl Iterator<Item = SessionId> {
        let is_old = move |(_, kept): &(u64, Kept)| kept.at <= upto && !kept.reply.is_empty();
        let sessions = self.open.values();
        let found = sessions.filter(move |session| session.replies.iter().any(is_old));
        found.map(|session| session.id)
    }

    /// Returns a hash of the table.
    pub(crate) const fn digest(&self) -> u64 {
        self.digest
    }

    /// Returns all sessions, sorted by id.
    pub(crate) fn all(&self) -> impl ExactSizeIterator<Item = Arc<Session>> {
        self.open.values().cloned()
    }

    /// Adds a session from a snapshot. Returns `false` if it is invalid or out of order.
    pub(crate) fn restore(&mut self, session: Session) -> bool {
        let numbers = session.replies.iter().map(|(sequence, _)| *sequence);
        let numbers = core::iter::once(session.floor).chain(numbers);
        let sound = self.open.len() < self.limits.sessions
            && self
                .open
                .last_key_value()
                .is_none_or(|(last, _)| *last < session.id)
            && numbers.is_sorted_by(|one, next| one < next);
        if !sound {
            return false;
        }
        for (sequence, kept) in &session.replies {
            self.digest ^= kept.fingerprint(session.id, *sequence);
            self.weight += kept.weight();
            self.count += 1;
        }
        self.add(session);
        true
    }

    fn add(&mut self, session: Session) {
        self.digest ^= session.fingerprint();
        self.ends.insert((session.ends, session.id));
        self.open.insert(session.id, Arc::new(session));
    }
}

impl Session {
    /// Returns the index that the reply with this number has, or would get.
    fn index_for(&self, sequence: u64) -> usize {
        partition_from_end(self.replies.len(), |at| self.replies[at].0 < sequence)
    }

    fn reply(&self, sequence: u64) -> Option<&Kept> {
        let (found, kept) = self.replies.get(self.index_for(sequence))?;
        (*found == sequence).then_some(kept)
    }

    /// Returns a hash of the session without its replies.
    fn fingerprint(&self) -> u64 {
        let Self {
            id,
            ttl_millis,
            ends,
            floor,
            ..
        } = self;
        [*ttl_millis, ends.0, *floor].into_iter().fold(id.0, mix)
    }
}

impl Kept {
    fn fingerprint(&self, id: SessionId, sequence: u64) -> u64 {
        let (words, rest) = self.reply.as_chunks::<8>();
        let mut last = [0; 8];
        last[..rest.len()].copy_from_slice(rest);
        let head = [sequence, self.at.0, self.reply.len() as u64];
        let mut hash = head.into_iter().fold(!id.0, mix);
        for word in words {
            hash = mix(hash, u64::from_le_bytes(*word));
        }
        mix(hash, u64::from_le_bytes(last))
    }

    fn weight(&self) -> u64 {
        Sessions::OVERHEAD + self.reply.len() as u64
    }
}

#[cfg(test)]
mod tests;
