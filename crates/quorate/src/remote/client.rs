//! Typed client of a cluster whose members run in other processes.

use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;

use bytes::Bytes;
#[cfg(doc)]
use quorate_core::ReadLevel;
use quorate_core::parts::{has_hash, with_version};
use quorate_core::{
    ApplyContext, ClusterId, Encoding, MalformedSnapshot, Position, ReadOptions, RequestError,
    StateMachine, Timestamp, TypedStateMachine, decode_command,
};
use quorate_engine::HistoryId;
use quorate_node::log::typed::write_named_command;
use quorate_node::{Applied, SessionConfig};
use quorate_transport::Caller;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::feed::{Feed, FeedCursor};
use super::former::{Former, adopt};
use super::machine::encode_value;
use super::versions::{Encoded, Form, Outcome};
use super::{ClientError, ClusterMachine, Members, Queryable, Watch};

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
    /// Key or certificates of this client, which hosts off loopback ask for. Default: none.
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

    #[cfg_attr(not(feature = "tls"), allow(clippy::unused_self, reason = "for TLS"))]
    pub(super) fn caller(&self) -> Caller {
        #[cfg(feature = "tls")]
        if let Some(tls) = &self.tls {
            return Caller::TlsClient(tls.clone());
        }
        Caller::Client
    }
}

/// Client of one log: of members that [serve clients](crate::serve_clients), or of a log of a
/// [cluster](crate::ClusterClient), which it follows from host to host.
///
/// It connects when it is first used, and turns to the next member after a failure. In a cluster,
/// each call begins at the nearest live copy. Otherwise it stays with a member that answers.
///
/// Clones share the connections and the session. Concurrent commands are applied
/// in any order, as in a [`Session`](crate::Session).
///
/// A future that is dropped or not polled stops no other caller. A client may be used on several
/// runtimes, and outlive them. For a runtime without worker threads, its connections run on a thread
/// named `quorate-client`, of which a process has at most one.
///
/// A client belongs to one [history](crate::Node::history) of one log, and sends nothing to members of another.
///
/// ```no_run
/// # use quorate::{ClusterId, ReadLevel};
/// # use quorate::{Client, ClientConfig, ClientError, Queryable};
/// # async fn run<Jobs: Queryable>(put: Jobs::Command, count: Jobs::Query) -> Result<(), ClientError> {
/// let client = Client::<Jobs>::new(ClientConfig::new(ClusterId(1), ["a:7000", "b:7000", "c:7000"]));
/// let applied = client.execute(&put).await?;
/// let waiting = client.read(ReadLevel::Local.after(applied.position), &count).await?.reply;
/// # Ok(())
/// # }
/// ```
pub struct Client<S> {
    pub(super) members: Arc<Members>,
    pub(super) former: Option<Arc<Former>>,
    machine: PhantomData<fn() -> S>,
}

impl<S: StateMachine> Client<S> {
    /// Creates a client. It must be used within a tokio runtime.
    pub fn new(config: ClientConfig) -> Self {
        Self::of(Members::at(config).into())
    }

    pub(crate) const fn of(members: Arc<Members>) -> Self {
        Self::with_former(members, None)
    }

    pub(crate) const fn with_former(members: Arc<Members>, former: Option<Arc<Former>>) -> Self {
        Self {
            members,
            former,
            machine: PhantomData,
        }
    }

    /// Lets this client also call a log that still runs the former version `F`, as
    /// [`ClusterConfig::after`](crate::ClusterConfig::after) describes. The clients that a
    /// [`Cluster`](crate::Cluster) returns do so already.
    ///
    /// # Panics
    /// Unless `F` has a lower `VERSION` than `S`.
    #[must_use]
    #[track_caller]
    pub fn after<F: Queryable>(mut self) -> Self
    where
        S: Queryable,
    {
        assert!(
            F::VERSION < S::VERSION,
            "raise the `VERSION` of the new machine above that of the former one"
        );
        self.former = Some(Arc::new(Former::of::<F>()));
        self
    }

    /// Returns the same client for a machine that has the same replies, queries and answers.
    #[doc(hidden)]
    pub fn cast<T: StateMachine>(self) -> Client<T> {
        Client::of(self.members)
    }

    /// Returns the history to which this client belongs. `None` until a member has named one.
    pub fn history(&self) -> Option<HistoryId> {
        self.members.history()
    }

    /// Sends a command until its outcome is known. It is applied exactly once.
    ///
    /// # Errors
    /// [`RequestError::Unknown`] if the deadline passed, or the session expired, while the outcome
    /// was unknown. After [`ClientError::Answer`] or [`ClientError::FormerAnswer`], the command was
    /// applied. After any other error it never will be.
    ///
    /// # Cancel safety
    /// Not safe to cancel: the command may still be applied, at most once, and its reply is lost.
    pub async fn execute(
        &self,
        command: &S::Command,
    ) -> Result<Applied<<S as TypedStateMachine>::Reply>, ClientError>
    where
        S: TypedStateMachine,
    {
        let versions = &self.members.versions;
        let former = self.former.as_ref();
        loop {
            let (form, Encoded { bytes, needs }) = versions.encode(
                S::VERSION,
                former.map(|former| (former.version, former.commands)),
                &|name| encode_command::<S>(command, name),
                &|former, name| (former.encode)(command, name),
            )?;
            let outcome = self.members.apply(needs, bytes).await;
            if !versions.should_repeat(&form, &outcome) {
                return form.decode(outcome, decode_reply::<S>);
            }
        }
    }

    /// Does the same for a machine with its own encoding, which gets these bytes.
    ///
    /// # Errors
    /// As [`Self::execute`].
    ///
    /// # Cancel safety
    /// Not safe to cancel: the command may still be applied, at most once, and its reply is lost.
    pub async fn propose(
        &self,
        command: impl Into<Bytes>,
    ) -> Result<Applied<S::Reply>, ClientError> {
        decode(&self.members.apply(0, command.into()).await?)
    }

    /// Does the same for a command that the machine knows only since this
    /// [`version`](ClusterMachine::LATEST_VERSION).
    ///
    /// # Errors
    /// As [`Self::execute`]. The kind is `Version` until that version is in force.
    ///
    /// # Cancel safety
    /// Not safe to cancel: the command may still be applied, at most once, and its reply is lost.
    pub async fn propose_since(
        &self,
        version: u16,
        command: impl Into<Bytes>,
    ) -> Result<Applied<S::Reply>, ClientError> {
        decode(&self.members.apply(version, command.into()).await?)
    }

    /// Answers a query at the read level of the log's policy. Outside a cluster, that is
    /// [`ReadLevel::Linearizable`].
    ///
    /// # Errors
    /// As [`Self::read`].
    ///
    /// # Cancel safety
    /// Safe to cancel: it changes nothing.
    pub async fn query(&self, query: &S::Query) -> Result<Applied<S::Answer>, ClientError>
    where
        S: ClusterMachine,
    {
        self.ask(None, query).await
    }

    /// Answers a query with the consistency that `options` ask for, a [`ReadLevel`] or a
    /// [`ReadOptions`]. The result has the log index of the state that was read.
    ///
    /// # Errors
    /// [`ClientError`]. [`RequestError::Stopped`] also if the query panics on every member.
    ///
    /// # Cancel safety
    /// Safe to cancel: it changes nothing.
    pub async fn read(
        &self,
        options: impl Into<ReadOptions>,
        query: &S::Query,
    ) -> Result<Applied<S::Answer>, ClientError>
    where
        S: ClusterMachine,
    {
        self.ask(Some(options.into()), query).await
    }

    /// Answers a query with these options, or else at the read level of the log's policy.
    async fn ask(
        &self,
        options: Option<ReadOptions>,
        query: &S::Query,
    ) -> Result<Applied<S::Answer>, ClientError>
    where
        S: ClusterMachine,
    {
        loop {
            let (form, bytes) = self.prepare(query)?;
            let asked = match options {
                Some(options) => self.members.read(options, bytes),
                None => self.members.query(bytes),
            };
            let outcome = asked.await;
            if !self.members.versions.should_repeat(&form, &outcome) {
                return form.decode(outcome, decode_answer::<S>);
            }
        }
    }

    /// Encodes a query for the type that the log was last known to have.
    fn prepare(&self, query: &S::Query) -> Result<(Form, Bytes), ClientError>
    where
        S: ClusterMachine,
    {
        let former = self.former.as_ref();
        let (form, encoded) = self.members.versions.encode(
            S::LATEST_VERSION,
            former.map(|former| (former.version, former.queries)),
            &|name| encode_query::<S>(query, name),
            &|former, name| (former.encode)(query, name),
        )?;
        Ok((form, encoded.bytes))
    }

    /// Returns the answer to a query as [`Self::query`] does, and again whenever it has changed.
    pub fn watch(&self, query: &S::Query) -> Watch<S::Answer>
    where
        S: ClusterMachine,
    {
        // A query has no `Clone`, so the watch keeps its bytes for the time after a switch.
        let kept = encode_query::<S>(query, None).map(|encoded| encoded.bytes);
        let this = self.clone();
        let prepare = move || {
            let query = decode_command(&kept.clone()?).ok_or(RequestError::UNDECODABLE)?;
            this.prepare(&query)
        };
        Watch::new(
            Arc::clone(&self.members),
            self.prepare(query),
            Box::new(prepare),
            |form, outcome| form.decode(outcome, decode_answer::<S>),
        )
    }

    /// Returns a copy of the whole state.
    ///
    /// A member sends its state to one client at a time, and refuses others as overloaded.
    ///
    /// # Errors
    /// [`ClientError`].
    ///
    /// # Cancel safety
    /// Safe to cancel: it changes nothing.
    pub async fn state(&self, options: impl Into<ReadOptions>) -> Result<Applied<S>, ClientError>
    where
        S: TypedStateMachine,
    {
        let Applied { position, reply } =
            Arc::clone(&self.members).snapshot(options.into()).await?;
        if is_later_state(reply.first(), S::VERSION) {
            return Err(ClientError::Answer(position));
        }
        if let Some(former) = &self.former
            && !is_later_state(reply.first(), former.version)
        {
            let time = Timestamp::ZERO;
            let state = (former.state)(reply, ApplyContext { position, time });
            let reply = adopt(former.convert(state.ok_or(ClientError::Answer(position))?));
            let reply = reply.map_err(|why| ClientError::FormerAnswer { position, why })?;
            return Ok(Applied { position, reply });
        }
        let reply = S::restore(&mut reply.into_iter()).map_err(|why| {
            if why == MalformedSnapshot::OTHER_TYPE {
                ClientError::other_type::<S>()
            } else {
                ClientError::Answer(position)
            }
        })?;
        Ok(Applied { position, reply })
    }

    /// Returns the commands that are applied at `from` or later, from whichever member has them.
    pub fn feed(&self, from: Position) -> Feed<S> {
        self.resume_feed(FeedCursor::anywhere(from))
    }

    /// Continues the feed that has returned `cursor`. It fails if that was of another log or history.
    pub fn resume_feed(&self, cursor: FeedCursor) -> Feed<S> {
        Feed::of_client(self.clone(), cursor)
    }

    /// Closes the session, so that the members can drop its replies before it expires. A further
    /// command opens another one. In a cluster, it stays open while this process has other clients of
    /// the log, so there is no need for this call.
    ///
    /// # Errors
    /// [`ClientError`]; the session then expires.
    ///
    /// # Cancel safety
    /// Safe to cancel: a session that stays open expires.
    pub async fn close(self) -> Result<(), ClientError> {
        self.members.close().await
    }
}

/// Encodes a command, under a version if one is given.
pub(super) fn encode_command<S: TypedStateMachine>(
    command: &S::Command,
    name: Option<u16>,
) -> Result<Encoded, ClientError> {
    let bytes = write_named_command::<S>(command, name)?;
    let needs = S::version_of(command);
    Ok(Encoded { bytes, needs })
}

/// Does the same for a query.
pub(super) fn encode_query<S: ClusterMachine>(
    query: &S::Query,
    name: Option<u16>,
) -> Result<Encoded, ClientError> {
    let mut bytes = encode_value::<S, _>(query)?;
    if let Some(version) = name {
        bytes = with_version(version, &bytes);
    }
    Ok(Encoded { bytes, needs: 0 })
}

/// Decodes the outcome of a command.
pub(super) fn decode_reply<S: TypedStateMachine>(
    outcome: Outcome<Bytes>,
) -> Outcome<<S as TypedStateMachine>::Reply> {
    decode(&outcome.map_err(ClientError::naming::<S::Command>)?)
}

/// Decodes the reply to a command. Its one error tells callers that the command was applied.
fn decode<T: Serialize + DeserializeOwned>(
    answer: &Applied<Bytes>,
) -> Result<Applied<T>, ClientError> {
    let position = answer.position;
    let reply = Encoding::decode(&answer.reply).map_err(|error| {
        tracing::error!(%position, %error, "cannot read the reply to a command");
        ClientError::Answer(position)
    })?;
    Ok(Applied { position, reply })
}

/// Decodes the outcome of a query.
pub(super) fn decode_answer<S: ClusterMachine>(
    outcome: Result<Applied<Bytes>, ClientError>,
) -> Result<Applied<S::Answer>, ClientError> {
    let Applied { position, reply } = outcome.map_err(ClientError::naming::<S::Query>)?;
    match Encoding::decode(&reply) {
        Ok(reply) => Ok(Applied { position, reply }),
        Err(_) if has_hash(&reply) => Err(ClientError::other_type::<S::Answer>()),
        Err(_) => Err(ClientError::Answer(position)),
    }
}

/// Returns `true` if the snapshot of a typed machine that begins with this chunk is of a later
/// version than `known`. Its `upgrade` might take that for a former one.
pub(crate) fn is_later_state(first: Option<&Bytes>, known: u16) -> bool {
    let version = first.and_then(|chunk| chunk.first_chunk().copied());
    version.map(u16::from_le_bytes) > Some(known)
}

impl<S> Clone for Client<S> {
    fn clone(&self) -> Self {
        Self {
            members: Arc::clone(&self.members),
            former: self.former.clone(),
            machine: PhantomData,
        }
    }
}

impl<S> fmt::Debug for Client<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let session = self.members.retrying.session();
        f.debug_struct("Client")
            .field("session", &session)
            .finish_non_exhaustive()
    }
}
