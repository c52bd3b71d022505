//! Requests of clients, passed to the member.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{
    ClusterId, Encoding, Position, ReadLevel, ReadOptions, ReadStamp, RequestError, SnapshotSource,
    StateMachine, decode_command,
};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use super::Queryable;
use super::messages::{
    Answer, Call, Request, WITH_TIMES, write_commands, write_history, write_times,
};
use super::nesting::is_too_deep;
use crate::log::backup::whole_snapshot;
use crate::log::retries::Endpoint;
use crate::runtime::BoxFuture;
use crate::{Applied, Node};

/// Longest time for which a feed waits for a command before it answers.
const FEED_WAIT_MAX: Duration = Duration::from_secs(10);

/// Receiver of the requests of a port: one member, or a host of a cluster.
pub(crate) trait Service: Send + Sync {
    /// Returns the cluster, and the body of the answer to [`Call::Hello`].
    fn hello(&self) -> (ClusterId, Bytes);

    /// Returns the shortest time after which a rejected request may succeed.
    fn retry_after(&self) -> Duration;

    fn answer(&self, request: Request) -> BoxFuture<'_, Answer>;
}

impl<S: Queryable> Service for Calls<S> {
    fn hello(&self) -> (ClusterId, Bytes) {
        let run = self.node.handle.run();
        let cluster = run.verifier.status.borrow().cluster;
        (cluster, write_history(run.history()))
    }

    fn retry_after(&self) -> Duration {
        self.node.retry_after()
    }

    fn answer(&self, request: Request) -> BoxFuture<'_, Answer> {
        Box::pin(self.call(request.call, request.body))
    }
}

/// Member that answers calls.
pub(crate) struct Calls<S: Queryable> {
    node: Node<S>,
    /// Held while the state is copied for a client, so that there is one copy at most.
    copying: Arc<Semaphore>,
}

impl<S: Queryable> Calls<S> {
    pub(crate) fn new(node: Node<S>) -> Self {
        let copying = Semaphore::new(1).into();
        Self { node, copying }
    }

    async fn call(&self, call: Call, body: Bytes) -> Answer {
        let node = &self.node;
        match call {
            Call::Hello { .. } | Call::To(_) | Call::Find => Err(RequestError::UNDECODABLE),
            Call::Open { ttl } => Ok((node.open_session(ttl).await?.0, Bytes::new())),
            Call::Close { session } => {
                node.close_session(session).await?;
                Ok((0, Bytes::new()))
            }
            Call::Apply { .. } if is_too_deep::<S::Command>(&body) => {
                Err(RequestError::UNDECODABLE)
            }
            Call::Apply { place, version } => {
                let command = in_own_encoding::<S>(body)?;
                let Applied { position, reply } = node.apply(place, version, command).await?;
                // The client cannot decode an empty body either, and knows that the command was applied.
                Ok((position.get(), encode(&reply).unwrap_or_default()))
            }
            Call::Read { level, after } => self.read(level.after(after), &body).await,
            Call::State { level, after } => self.state(level.after(after)).await,
            Call::Feed { from, wait } => self.feed(from, wait.min(FEED_WAIT_MAX), &body).await,
        }
    }

    async fn read(&self, options: ReadOptions, query: &[u8]) -> Answer {
        let query = Some(query).filter(|query| !is_too_deep::<S::Query>(query));
        let query = query.and_then(decode_command);
        let query = query.ok_or(RequestError::UNDECODABLE)?;
        let read = self.node.read(options, move |state, stamp| {
            // A query cannot change the state, so its panic need not end the member.
            let answer = catch_unwind(AssertUnwindSafe(|| state.query(query)));
            (stamp.applied, answer.ok())
        });
        let (position, answer) = read.await?;
        Ok((
            position.get(),
            encode(&answer.ok_or(RequestError::Stopped)?)?,
        ))
    }

    async fn state(&self, options: ReadOptions) -> Answer {
        let copying = Arc::clone(&self.copying).try_acquire_owned();
        let retry_after = self.retry_after();
        let copying = copying.map_err(|_| RequestError::Overloaded { retry_after })?;
        let copy = |state: &S, stamp: ReadStamp| (stamp.applied, StateMachine::snapshot(state));
        let (position, mut snapshot) = self.node.read(options, copy).await?;
        let encoded = spawn_blocking(move || {
            let _copying = copying;
            snapshot.prepare().map_err(|_| RequestError::UNDECODABLE)?;
            Ok((position.get(), whole_snapshot(snapshot)))
        });
        encoded.await.unwrap_or(Err(RequestError::Stopped))
    }

    async fn feed(&self, from: Position, wait: Duration, body: &[u8]) -> Answer {
        let found = if wait.is_zero() {
            self.node.ask_for_page(from).await
        } else if let Ok(found) = timeout(wait, self.node.applied_commands(from)).await {
            found
        } else {
            // A member that is cut off sees no commands either. Its client should ask another one.
            self.node.read(ReadLevel::Bounded(wait), |_, _| ()).await?;
            return Ok((from.get().max(1), Bytes::new()));
        };
        Ok(found?.map_or_else(Default::default, |found| {
            let times = (body == WITH_TIMES).then(|| write_times(found.times()));
            let list = write_commands(found.commands().chain(times));
            (found.next().get(), list)
        }))
    }
}

/// Converts the command of a client that has another encoding. After a change to CBOR, the log must
/// get no more postcard, which the types may soon be unable to read.
fn in_own_encoding<S: Queryable>(command: Bytes) -> Result<Bytes, RequestError> {
    if Encoding::of(&command) == S::ENCODING {
        return Ok(command);
    }
    crate::log::typed::encode::<S>(&decode_command(&command).ok_or(RequestError::UNDECODABLE)?)
}

fn encode<T: Serialize + DeserializeOwned>(value: &T) -> Result<Bytes, RequestError> {
    Encoding::encode_in_any(value)
        .map(Bytes::from)
        .map_err(|error| {
            tracing::error!(%error, "cannot send an answer to a client");
            RequestError::UNDECODABLE
        })
}
