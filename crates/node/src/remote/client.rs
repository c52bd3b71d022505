//! Typed client of a cluster whose members run in other processes.

use std::fmt;
use std::marker::PhantomData;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{
    ClusterId, Encoding, EncodingError, Position, ReadLevel, ReadOptions, RequestError,
    StateMachine, TypedStateMachine, decode_command,
};
use quorate_host::HistoryId;
use serde::de::DeserializeOwned;

use super::Queryable;
use super::connection::Remote;
use super::member::Member;
use super::messages::{Answer, Call, WITH_TIMES, read_page};
use crate::log::retries::{Endpoint, NO_ANSWER, Retrying};
use crate::remote::feed::{Feed, FeedCursor, Page};
use crate::{Applied, SessionConfig};

/// Addresses, timeouts and encryption of a [`Client`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ClientConfig {
    /// Id of the cluster. Members of another one refuse the client.
    pub cluster: ClusterId,
    /// Addresses at which members [serve clients](crate::serve_clients), as `host:port`. Names are
    /// resolved at each attempt.
    pub members: Vec<String>,
    /// [History](crate::Node::history) of the log. Default: that of the first member that answers.
    pub history: Option<HistoryId>,
    /// Timeouts of commands and reads.
    pub timeouts: SessionConfig,
    /// Encrypts the connections. Default: none.
    #[cfg(feature = "tls")]
    pub tls: Option<quorate_transport::ClientTls>,
}

impl ClientConfig {
    /// Returns the default settings for these members.
    pub fn new<A: ToString>(cluster: ClusterId, members: impl IntoIterator<Item = A>) -> Self {
        Self {
            cluster,
            members: members.into_iter().map(|one| one.to_string()).collect(),
            history: None,
            timeouts: SessionConfig::default(),
            #[cfg(feature = "tls")]
            tls: None,
        }
    }
}

/// Error of a [`Client`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ClientError {
    /// The members have refused the request, which had no effect unless this is
    /// [`RequestError::Unknown`].
    #[error(transparent)]
    Request(#[from] RequestError),
    /// No member could be reached, so the request had no effect. The text has the reason for each.
    #[error("no member can be reached: {0}")]
    Unreachable(String),
    /// All members serve another log than the client knows, or the same one after a restore or a
    /// new beginning. The request had no effect.
    #[error(
        "this client belongs to history {expected}, but the address serves history {found}: another log is there, or \
         the log was restored or has begun anew. Correct the addresses, or create a new client"
    )]
    OtherHistory {
        /// History that the client knows.
        expected: HistoryId,
        /// History of a member.
        found: HistoryId,
    },
    /// The deadline has passed without an answer, and the request had no effect.
    #[error(
        "no member has answered in time: they are slow, have no leader, or lack the log index asked for"
    )]
    TimedOut,
    /// The command or query cannot be encoded, and was not sent.
    #[error(transparent)]
    Encoding(#[from] EncodingError),
    /// The request was carried out at this log index, but its answer cannot be decoded.
    #[error(
        "the request was carried out at log index {0}, but this program cannot decode the answer: \
         install the version that the members run"
    )]
    Answer(Position),
    /// The cluster has no log with this name.
    #[error("the cluster has no log {0:?}: create it first")]
    NotFound(String),
    /// The log was dropped from its cluster, or was in memory and has begun anew. The request had
    /// no effect.
    #[error("the log was dropped, or has begun anew: look its name up again")]
    Gone,
}

/// Client of one log: of members that [serve clients](crate::serve_clients), or of a log of a
/// [cluster](crate::ClusterClient), which it follows from host to host.
///
/// It connects when it is first used, stays with a member that answers, and turns to the next one
/// after a failure. Clones share the connections and the session. Concurrent commands are applied
/// in any order. A command waits while the one 1,024 places before it has no outcome.
///
/// A client belongs to one [history](crate::Node::history) of one log, and sends nothing to members of another.
///
/// ```no_run
/// # use quorate_core::{ClusterId, ReadLevel};
/// # use quorate_node::{Client, ClientConfig, ClientError, Queryable};
/// # async fn run<Jobs: Queryable>(put: Jobs::Command, count: Jobs::Query) -> Result<(), ClientError> {
/// let client = Client::<Jobs>::new(ClientConfig::new(ClusterId(1), ["a:7000", "b:7000", "c:7000"]));
/// let applied = client.execute(&put).await?;
/// let waiting = client.read(ReadLevel::Local.after(applied.position), &count).await?.reply;
/// # Ok(())
/// # }
/// ```
pub struct Client<S> {
    members: Arc<Members>,
    machine: PhantomData<fn() -> S>,
}

/// The part of a client that does not depend on the state machine.
pub(crate) struct Members {
    retrying: Retrying<Member>,
    history: Arc<OnceLock<HistoryId>>,
}

impl<S: TypedStateMachine> Client<S> {
    /// Creates a client. It must be used within a tokio runtime.
    pub fn new(config: ClientConfig) -> Self {
        let config = Arc::new(config);
        let history = Arc::new(config.history.map_or_else(OnceLock::new, OnceLock::from));
        let remote = |address: &String| {
            let remote = Remote::new(address.clone(), Arc::clone(&config), Arc::clone(&history));
            Member::At(Arc::new(remote))
        };
        let retrying = Retrying::new(config.members.iter().map(remote).collect(), config.timeouts);
        Self::of(Members { retrying, history })
    }

    pub(crate) fn of(members: Members) -> Self {
        Self {
            members: Arc::new(members),
            machine: PhantomData,
        }
    }

    /// Returns the history to which this client belongs. `None` until a member has named one.
    pub fn history(&self) -> Option<HistoryId> {
        self.members.history()
    }

    /// Sends a command until its outcome is known. It is applied exactly once.
    ///
    /// # Errors
    /// [`RequestError::Unknown`] if the deadline passed, or the session expired, while the outcome
    /// was unknown. After [`ClientError::Answer`], the command was applied. After any other error it
    /// never will be.
    pub async fn execute(&self, command: &S::Command) -> Result<Applied<S::Reply>, ClientError> {
        let bytes = S::ENCODING.encode(command)?.into();
        let applied = self
            .members
            .retrying
            .apply(S::version_of(command), bytes)
            .await;
        decode(&applied.map_err(|error| self.members.explain(error))?)
    }

    /// Answers a query with the consistency that `options` ask for, a [`ReadLevel`] or a
    /// [`ReadOptions`]. The result has the log index of the state that was read.
    ///
    /// # Errors
    /// [`ClientError`]. [`RequestError::Stopped`] also if the query panics on every member.
    pub async fn read(
        &self,
        options: impl Into<ReadOptions>,
        query: &S::Query,
    ) -> Result<Applied<S::Answer>, ClientError>
    where
        S: Queryable,
    {
        let ReadOptions { level, after } = sendable(options.into());
        let (call, query) = (Call::Read { level, after }, Encoding::encode_in_any(query)?);
        let patience = self.members.retrying.config().patience;
        decode(&self.members.ask(call, query.into(), patience).await?)
    }

    /// Returns a copy of the whole state, which may have up to 128 MiB when encoded.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn state(&self, options: impl Into<ReadOptions>) -> Result<Applied<S>, ClientError> {
        self.members.state(options.into()).await
    }

    /// Returns the commands that are applied at `from` or later, from whichever member has them.
    pub fn feed(&self, from: Position) -> Feed<S> {
        self.resume_feed(FeedCursor::anywhere(from))
    }

    /// Continues the feed that has returned `cursor`. It fails if that was of another log or history.
    pub fn resume_feed(&self, cursor: FeedCursor) -> Feed<S> {
        Feed::of_client(Arc::clone(&self.members), cursor)
    }

    /// Closes the session, so that the members can drop its replies before it expires. A further
    /// command opens another one.
    ///
    /// # Errors
    /// [`ClientError`]; the session then expires.
    pub async fn close(self) -> Result<(), ClientError> {
        let closed = self.members.retrying.close().await;
        closed.map_err(|error| self.members.explain(error))
    }
}

/// Lowers a bound to the largest one that the text of a level can hold.
fn sendable(mut options: ReadOptions) -> ReadOptions {
    if let ReadLevel::Bounded(bound) = &mut options.level {
        *bound = Duration::from_millis(u32::MAX.into()).min(*bound);
    }
    options
}

fn decode<T: DeserializeOwned>(answer: &Applied<Bytes>) -> Result<Applied<T>, ClientError> {
    let position = answer.position;
    let reply = decode_command(&answer.reply).ok_or(ClientError::Answer(position))?;
    Ok(Applied { position, reply })
}

/// Decodes the snapshot of a state.
pub(crate) fn decode_state<S: TypedStateMachine>(bytes: Bytes) -> Option<S> {
    // `upgrade` may take a later version for a former one.
    let version = bytes.first_chunk().copied().map(u16::from_le_bytes);
    let known = Some(bytes).filter(|_| version <= Some(S::VERSION))?;
    S::restore(&mut std::iter::once(known)).ok()
}

impl Members {
    /// Returns members that belong to `history`, or to no log.
    pub(super) fn new(
        members: Vec<Member>,
        timeouts: SessionConfig,
        history: Option<HistoryId>,
    ) -> Self {
        Self {
            retrying: Retrying::new(members, timeouts),
            history: Arc::new(history.map_or_else(OnceLock::new, OnceLock::from)),
        }
    }

    pub(crate) fn history(&self) -> Option<HistoryId> {
        self.history.get().copied()
    }

    /// Sends a request that changes nothing, and waits `patience` for each member.
    pub(crate) async fn ask(
        &self,
        call: Call,
        body: Bytes,
        patience: Duration,
    ) -> Result<Applied<Bytes>, ClientError> {
        let answer = self
            .retrying
            .read(patience, |member| member.call(call, body.clone()));
        let (position, reply) = answer.await.map_err(|error| self.explain(error))?;
        let position = Position(position);
        Ok(Applied { position, reply })
    }

    /// Returns the snapshot of the state.
    pub(crate) async fn state_bytes(
        &self,
        options: ReadOptions,
    ) -> Result<Applied<Bytes>, ClientError> {
        let ReadOptions { level, after } = sendable(options);
        // A large state takes longer than a command.
        let config = self.retrying.config();
        let patience = config.patience.max(config.deadline / 3);
        self.ask(Call::State { level, after }, Bytes::new(), patience)
            .await
    }

    pub(crate) async fn state<S: TypedStateMachine>(
        &self,
        options: ReadOptions,
    ) -> Result<Applied<S>, ClientError> {
        let Applied { position, reply } = self.state_bytes(options).await?;
        let reply = decode_state(reply).ok_or(ClientError::Answer(position))?;
        Ok(Applied { position, reply })
    }

    /// Returns the next commands, or `None` if no member that answers has them any more.
    pub(crate) async fn page(&self, from: Position) -> Result<Option<Page>, ClientError> {
        let patience = self.retrying.config().patience;
        let wait = patience / 2;
        let call = Call::Feed { from, wait };
        let mut answer = self.ask(call, WITH_TIMES, patience).await?;
        // Members drop their entries at different times.
        for member in self.retrying.members().iter().filter(|it| it.is_present()) {
            if answer.position != Position::ZERO {
                break;
            }
            let other = tokio::time::timeout(patience, member.call(call, WITH_TIMES)).await;
            let other: Answer = other.unwrap_or(Err(RequestError::Unknown));
            if let Some((next, list)) = other.ok().filter(|(next, _)| *next > from.get()) {
                (answer.position, answer.reply) = (Position(next), list);
            }
        }
        let next = answer.position;
        let page = read_page(next, &answer.reply).ok_or(ClientError::Answer(next))?;
        Ok((next != Position::ZERO).then_some(page))
    }

    /// Returns the commands that one member has applied from `from` on, if it answers in time.
    pub(crate) async fn page_at_once(&self, from: Position) -> Option<Page> {
        let (wait, patience) = (Duration::ZERO, self.retrying.config().patience);
        let asked = self.ask(Call::Feed { from, wait }, WITH_TIMES, patience);
        // An older program may refuse a request that does not wait, and `ask` would repeat it.
        let answer = tokio::time::timeout(patience, asked).await.ok()?.ok()?;
        read_page(answer.position, &answer.reply)
    }

    /// Adds the reasons to an error that comes from failed connections.
    fn explain(&self, error: RequestError) -> ClientError {
        let members = self.retrying.members();
        if matches!(members, [Member::Of(route, _), ..] if route.is_gone())
            && error != RequestError::Unknown
        {
            return ClientError::Gone;
        }
        let members: Vec<_> = members.iter().filter_map(Member::remote).collect();
        let others: Option<Vec<_>> = members.iter().map(|it| it.other_history()).collect();
        if let Some(other) = others.and_then(|mut all| all.pop())
            && error != RequestError::Unknown
        {
            return other;
        }
        let problems: Option<Vec<_>> = members.iter().map(|it| it.problem()).collect();
        match problems.filter(|_| error != RequestError::Unknown) {
            Some(_) if members.is_empty() => ClientError::Unreachable("no address is given".into()),
            Some(problems) => ClientError::Unreachable(problems.join("; ")),
            None if error == NO_ANSWER => ClientError::TimedOut,
            None => error.into(),
        }
    }
}

impl<S> Clone for Client<S> {
    fn clone(&self) -> Self {
        Self {
            members: Arc::clone(&self.members),
            machine: PhantomData,
        }
    }
}

impl<S> fmt::Debug for Client<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let session = self.members.retrying.session();
        f.debug_struct("Client").field("session", &session).finish()
    }
}
