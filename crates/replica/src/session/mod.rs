//! The path of a session's command, which is applied exactly once.
//!
//! 1. [`Replica::call`] takes the command. If this member has applied it before, it answers from `table`.
//! 2. If not, the command takes the path of a [write](super::write), behind a header that names the session.
//! 3. When it is applied, `table` tells whether it is new. The reply is stored there, so that a retry gets the same one.

mod reply;
pub(crate) mod table;

use alloc::vec::Vec;

use bytes::Bytes;
use quorate_core::{
    ApplyContext, Position, ReplicatedLog, RequestError, SessionCall, SessionError, SessionId,
    StateMachine, Ticket,
};

use self::table::Admission;
use super::Replica;
use super::event::{Clock, Effect, Effects};

/// Largest buffer for replies that a replica keeps. A host may have thousands of replicas.
const REPLY_BUFFER_BYTES_MAX: usize = 1 << 10;

/// Result of an applied call.
enum Outcome<R> {
    Opened(SessionId),
    Closed,
    Reply(Position, R),
    Failed(RequestError),
}

impl<L: ReplicatedLog, S: StateMachine> Replica<L, S> {
    /// Accepts a client's call for its session. `command` is the command for [`SessionCall::Apply`].
    ///
    /// The result is one [`Effect::Reply`], [`Effect::Opened`], [`Effect::Closed`] or [`Effect::Fail`] with `ticket`. If
    /// this member knows the reply already, it answers at once. Otherwise the call is sent with the next [`Self::flush`].
    pub fn call(
        &mut self,
        clock: Clock,
        ticket: Ticket,
        call: SessionCall,
        command: Bytes,
        out: &mut Effects<L, S>,
    ) {
        match self.known_reply(call, &command) {
            Some((at, reply)) => out.push(Effect::Reply { ticket, at, reply }),
            None => self.take(clock, ticket, Some(call), command, out),
        }
    }

    /// Returns the sessions that keep the bytes of a reply from up to this log index.
    #[doc(hidden)]
    pub fn sessions_with_replies(&self, upto: Position) -> Vec<SessionId> {
        self.state.bookkeeping.sessions.with_replies(upto).collect()
    }

    /// Returns the stored reply to a command that this member has applied.
    fn known_reply(&self, call: SessionCall, command: &[u8]) -> Option<(Position, S::Reply)> {
        let SessionCall::Apply {
            session, sequence, ..
        } = call
        else {
            return None;
        };
        if !self.condition.may_serve() || !self.log.is_sound() {
            return None;
        }
        let sessions = &self.state.bookkeeping.sessions;
        match sessions.known(session, sequence)? {
            Admission::Seen(at, reply) => Some((at, self.read_reply(command, &reply)?)),
            Admission::Fresh | Admission::Refused(_) => None,
        }
    }

    /// Decodes the stored reply to `command`, with the type that has given it.
    fn read_reply(&self, command: &[u8], stored: &[u8]) -> Option<S::Reply> {
        if self.state.bookkeeping.is_superseded(command) {
            self.state.machine.read_former_reply(stored)
        } else {
            self.state.machine.read_stored_reply(stored)
        }
    }

    /// Applies a call. `ticket` is the request id if a local client waits for it.
    pub(crate) fn apply_call(
        &mut self,
        at: ApplyContext,
        whole: &[u8],
        ticket: Option<Ticket>,
        out: &mut Effects<L, S>,
    ) {
        let outcome = self.carry_out(at, whole, ticket.is_some());
        if self.state.machine.halted().is_some() {
            self.condition.on_machine_halt(at.position);
            return;
        }
        let (Some(ticket), Some(outcome)) = (ticket, outcome) else {
            return;
        };
        out.push(match outcome {
            Outcome::Opened(session) => Effect::Opened { ticket, session },
            Outcome::Closed => Effect::Closed { ticket },
            Outcome::Reply(at, reply) => Effect::Reply { ticket, at, reply },
            Outcome::Failed(failure) => Effect::Fail { ticket, failure },
        });
    }

    /// Applies a call. May leave out the outcome unless it `is_awaited`.
    fn carry_out(
        &mut self,
        at: ApplyContext,
        whole: &[u8],
        is_awaited: bool,
    ) -> Option<Outcome<S::Reply>> {
        let sessions = &mut self.state.bookkeeping.sessions;
        let failed = |error: SessionError| Outcome::Failed(error.into());
        Some(match SessionCall::split(whole) {
            Some((SessionCall::Open { ttl_millis }, drawn)) => {
                let id = SessionId(drawn.try_into().map_or(at.position.0, u64::from_le_bytes));
                let opened = sessions.open(id, at.time, ttl_millis);
                opened.map_or_else(failed, Outcome::Opened)
            }
            Some((SessionCall::Close { session }, _)) => {
                if session == SessionId::ZERO {
                    self.comparison.on_asked();
                }
                let closed = sessions.close(session);
                closed.map_or_else(failed, |()| Outcome::Closed)
            }
            Some((
                SessionCall::Apply {
                    session,
                    sequence,
                    received,
                },
                command,
            )) => {
                let admission = sessions.admit(at.time, (session, sequence, received));
                let outcome = match admission {
                    Admission::Fresh if self.state.bookkeeping.is_superseded(command) => {
                        Outcome::Failed(RequestError::SUPERSEDED)
                    }
                    Admission::Fresh => {
                        let stored = &mut self.reply_buffer;
                        stored.clear();
                        let reply = self.state.apply(at, command, Some(stored), is_awaited);
                        let sessions = &mut self.state.bookkeeping.sessions;
                        sessions.keep(session, sequence, at.position, stored[..].into());
                        if stored.capacity() > REPLY_BUFFER_BYTES_MAX {
                            *stored = Vec::new();
                        }
                        return reply.map(|reply| Outcome::Reply(at.position, reply));
                    }
                    Admission::Seen(first, reply) => match self.read_reply(command, &reply) {
                        Some(reply) => Outcome::Reply(first, reply),
                        None => failed(SessionError::Forgotten),
                    },
                    Admission::Refused(error) => failed(error),
                };
                self.state.bookkeeping.skipped.insert(at.position, 1);
                outcome
            }
            // No member writes a malformed header. If there is one, all members ignore the call alike.
            None => failed(SessionError::Expired),
        })
    }
}
