//! Client sessions, which apply each command exactly once.

use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{Position, RequestError, SessionId, StateMachine, TypedStateMachine};
use tokio::sync::oneshot;

use crate::log::node::Node;
use crate::log::request::{Applied, Request, WriteKind};
use crate::log::retries::{Endpoint, Retrying};
use crate::log::typed::encode;

/// Timeouts of a [`Session`] or a `Client`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SessionConfig {
    /// Log time without a command after which the session expires. Default: 1 minute.
    pub ttl: Duration,
    /// Time limit for a command, retries included. [`Duration::MAX`] means none. Default: 30 s.
    pub deadline: Duration,
    /// Time to wait for one member before the next is asked. It doubles after each round through the
    /// members in which one was too slow. Default: 2 s.
    pub patience: Duration,
}

impl Default for SessionConfig {
    fn default() -> Self {
        Self {
            ttl: Duration::from_secs(60),
            deadline: Duration::from_secs(30),
            patience: Duration::from_secs(2),
        }
    }
}

/// Client session with the log, which applies each of its commands exactly once.
///
/// The session numbers its commands and sends them again, through any member, until the outcome is
/// known. Commands may be proposed concurrently; the log then decides their order.
///
/// A command waits while the one 1,024 places before it has no outcome, because members keep no more
/// replies for a session. If that lasts, for example because a future is not polled, new commands
/// use another session [id](Self::id). They also do so after half of the
/// [`ttl`](SessionConfig::ttl) without a command, and after an expiry.
pub struct Session<S: StateMachine> {
    members: Retrying<Node<S>>,
}

impl<S: TypedStateMachine> Session<S> {
    /// Encodes a command, and proposes it as [`Session::propose`] does.
    ///
    /// # Errors
    /// As [`Session::propose`] and [`Node::execute`].
    ///
    /// # Cancel safety
    /// Not safe to cancel: the command may still be applied, at most once, and its reply is lost.
    pub async fn execute(&self, command: &S::Command) -> Result<Applied<S::Reply>, RequestError> {
        let (version, bytes) = (S::version_of(command), encode::<S>(command)?);
        self.members.apply(version, bytes).await
    }
}

impl<S: StateMachine> Session<S> {
    /// Opens a session through the first member that answers.
    ///
    /// # Errors
    /// As [`Session::propose`]. [`RequestError::Stopped`] if `members` is empty.
    ///
    /// # Cancel safety
    /// Safe to cancel: a session that was opened expires.
    pub async fn open(members: Vec<Node<S>>, config: SessionConfig) -> Result<Self, RequestError> {
        let members = Retrying::new(members, config);
        members.open().await?;
        Ok(Self { members })
    }

    /// Proposes a command, which is applied exactly once.
    ///
    /// # Errors
    /// [`RequestError::Unknown`] if the deadline passed, or the session expired, while the outcome of an attempt was
    /// unknown. After any other error the command was not and will not be applied.
    ///
    /// # Cancel safety
    /// Not safe to cancel: the command may still be applied, at most once, and its reply is lost.
    pub async fn propose(&self, command: Bytes) -> Result<Applied<S::Reply>, RequestError> {
        self.members.apply(0, command).await
    }

    /// Returns the current session id. It changes when the session is opened again.
    pub fn id(&self) -> SessionId {
        self.members.session()
    }

    /// Closes the session, so that the members can drop its replies. A session that is only dropped expires.
    ///
    /// # Errors
    /// [`RequestError`]; the session then expires as well.
    ///
    /// # Cancel safety
    /// Safe to cancel: a session that stays open expires.
    pub async fn close(self) -> Result<(), RequestError> {
        self.members.close().await
    }
}

impl<S: StateMachine> Node<S> {
    /// Closes the sessions that go on keeping a reply from before this call. Their clients open new
    /// ones.
    pub(crate) async fn forget_replies(&self) -> Result<(), RequestError> {
        /// Time in which a client repeats a command whose reply got lost. A busy client confirms
        /// its replies meanwhile, and so keeps its session.
        const GRACE: Duration = Duration::from_secs(3);
        const CLOSED_AT_ONCE: usize = 256;

        self.touch().await?;
        let (upto, sessions) = self.sessions_with_replies(None).await?;
        if sessions.is_empty() {
            return Ok(());
        }
        tokio::time::sleep(GRACE).await;
        let (_, sessions) = self.sessions_with_replies(Some(upto)).await?;
        for sessions in sessions.chunks(CLOSED_AT_ONCE) {
            let mut outcomes = Vec::new();
            for &session in sessions {
                let (answer, outcome) = oneshot::channel();
                self.push(Request::Close { session, answer })?;
                outcomes.push(outcome);
            }
            for outcome in outcomes {
                match outcome.await.unwrap_or(Err(RequestError::Unknown)) {
                    // Another member may have closed it first.
                    Ok(()) | Err(RequestError::Session(_)) => {}
                    Err(error) => return Err(error),
                }
            }
        }
        Ok(())
    }

    async fn sessions_with_replies(
        &self,
        upto: Option<Position>,
    ) -> Result<(Position, Vec<SessionId>), RequestError> {
        let (answer, found) = oneshot::channel();
        self.push(Request::SessionsWithReplies { upto, answer })?;
        found.await.map_err(|_| RequestError::Stopped)
    }
}

impl<S: StateMachine> Endpoint for Node<S> {
    type Reply = S::Reply;

    async fn open(&self, ttl: Duration) -> Result<SessionId, RequestError> {
        self.open_session(ttl).await
    }

    async fn close(&self, session: SessionId) -> Result<(), RequestError> {
        self.close_session(session).await
    }

    async fn apply(
        &self,
        place: (SessionId, u64, u64),
        version: u16,
        command: Bytes,
    ) -> Result<Applied<S::Reply>, RequestError> {
        self.propose_of(WriteKind::at(place), version, command)
            .await
    }
}

impl<S: StateMachine> fmt::Debug for Session<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Session")
            .field("id", &self.id())
            .finish_non_exhaustive()
    }
}
