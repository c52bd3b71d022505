//! Handle to a running member.

use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicU16, AtomicU64};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{
    Halted, NodeId, Position, ReadOptions, ReadStamp, RequestError, SessionCall, SessionError,
    SessionId, SnapshotSource, StateMachine, Timestamp,
};
use quorate_engine::{HistoryId, Standing};
use quorate_handoff::{BatchSender, Publisher, PushError};
use quorate_transport::{Faults, LaneStatus, Transport};
use tokio::sync::{oneshot, watch};
use tokio::time::timeout;

use crate::error::{LogFailure, StopReason};
use crate::log::admission::Verifier;
use crate::log::backup::Backup;
use crate::log::halted::HaltedAt;
use crate::log::parts::Connections;
use crate::log::request::{Applied, Digest, Request, WriteKind};
use crate::log::retries::NO_ANSWER;
use crate::log::session::{Session, SessionConfig};
use crate::log::status::{Leadership, NodeStatus};
use crate::runtime::file_check::LastCheck;
use crate::runtime::heartbeats::Applying;
use crate::runtime::links::Links;
use crate::runtime::lock;
use crate::runtime::memory::{Part, Share};
use crate::runtime::system::random;

/// Handle to a running member of a replicated log.
///
/// Clones are cheap and share the member. Dropping the last clone stops it, as [`Node::stop`] does. A [`Host`](crate::Host) holds a
/// clone of each of its logs.
pub struct Node<S: StateMachine> {
    /// Queues and status that all clones share.
    #[doc(hidden)]
    pub handle: Arc<Handle<S>>,
}

/// State shared by all clones of a [`Node`].
pub struct Handle<S: StateMachine> {
    pub(crate) clients: BatchSender<Request<S>>,
    /// Raising or dropping it stops the member.
    pub(crate) stop: Mutex<Publisher>,
    /// Transport of the first run. Later ones have the same address and faults.
    pub(crate) transport: Transport,
    pub(crate) run: watch::Receiver<Arc<Run>>,
    /// `None` if the log has its own budget.
    pub(crate) memory: Option<Arc<Share>>,
    pub(crate) status: watch::Receiver<NodeStatus>,
    pub(crate) applied: watch::Receiver<()>,
    pub(crate) leadership: watch::Receiver<Leadership>,
    pub(crate) memory_room: crate::log::memory_room::MemoryRoom,
    pub(crate) ended: watch::Receiver<Option<(StopReason, LogFailure)>>,
    pub(crate) halted: HaltedAt,
    /// [`StateMachine::version_in_use`] after the last iteration of the event loop.
    pub version: Arc<AtomicU16>,
    pub(crate) burst_bytes: Arc<AtomicU64>,
    pub(crate) turns: super::turns::Turns,
    pub(crate) refusal: RequestLimits,
    #[cfg(feature = "metrics")]
    pub(crate) stages: Arc<crate::log::stages::StageTimes>,
}

/// Parts of a [`Handle`] that are new after a host has started the member again.
pub struct Run {
    pub(crate) connections: Arc<dyn Connections>,
    pub(crate) links: Arc<Links>,
    pub verifier: Arc<Verifier>,
    pub(crate) file_check: LastCheck,
    pub(crate) applying: Applying,
    /// Set once this run has ended, and the host prepares the next one.
    pub(crate) is_restarting: AtomicBool,
    /// Mode that the keeper has set. The next run begins with that of the config again.
    pub(crate) mode: Mutex<Option<quorate_core::ReplicationMode>>,
}

impl Run {
    /// Returns the id of the history. `None` in a cluster with members that know no such ids.
    ///
    /// # Errors
    /// [`RequestError::NotLeader`] until the member has founded or joined a history.
    pub fn history(&self) -> Result<Option<HistoryId>, RequestError> {
        let status = self.verifier.status.borrow();
        let is_known = status.id.is_some() || status.standing != Standing::Empty;
        is_known.then_some(status.id).ok_or(NO_ANSWER)
    }
}

impl<S: StateMachine> Handle<S> {
    pub fn run(&self) -> Arc<Run> {
        Arc::clone(&self.run.borrow())
    }

    pub(crate) fn ask_to_stop(&self) {
        lock(&self.stop).publish(1);
    }
}

/// Limits that are checked before a request is queued.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RequestLimits {
    pub(crate) retry_after: Duration,
    pub(crate) request_timeout: Duration,
    pub(crate) limit: u64,
}

impl<S: StateMachine> Node<S> {
    pub(crate) fn new(handle: Handle<S>) -> Self {
        Self {
            handle: Arc::new(handle),
        }
    }

    /// Proposes `command` and returns a future that resolves to its reply once it is applied.
    ///
    /// The command is queued by this call, not by the first poll, so commands are proposed in call order. Dropping the
    /// future does not cancel the command.
    ///
    /// # Errors
    /// [`RequestError::Unknown`] if the command may or may not be applied. After any other error it never will be.
    /// [`RequestError::Overloaded`] is returned at once if the member's queue is full.
    ///
    /// # Cancel safety
    /// Not safe to cancel: the command may still be applied, at most once, and its reply is lost.
    pub fn propose(
        &self,
        command: Bytes,
    ) -> impl Future<Output = Result<Applied<S::Reply>, RequestError>> + Send + use<S> {
        self.propose_at(None, command)
    }

    /// Proposes `command` as part of a session. [`Session`] is easier to use: it numbers the commands and sends them
    /// again.
    ///
    /// `place` holds the session id, the number of this command, and the number up to which the client has received all
    /// replies.
    ///
    /// # Errors
    /// As [`Node::propose`], and [`RequestError::Session`].
    ///
    /// # Cancel safety
    /// A cancelled command may still be applied. Repeat it with the same `place` to get its reply.
    #[doc(hidden)]
    pub fn propose_in(
        &self,
        place: (SessionId, u64, u64),
        command: Bytes,
    ) -> impl Future<Output = Result<Applied<S::Reply>, RequestError>> + Send + use<S> {
        self.propose_at(Some(place), command)
    }

    /// Proposes `command`, as part of a session if `place` is given.
    ///
    /// # Errors
    /// As [`Node::propose`] and [`Node::propose_in`].
    ///
    /// # Cancel safety
    /// Not safe to cancel: the command may still be applied, at most once, and its reply is lost.
    #[doc(hidden)]
    pub fn propose_at(
        &self,
        place: Option<(SessionId, u64, u64)>,
        command: Bytes,
    ) -> impl Future<Output = Result<Applied<S::Reply>, RequestError>> + Send + use<S> {
        self.write(place.map_or(WriteKind::Plain, WriteKind::at), command)
    }

    /// Proposes a command that the caller has checked, without showing it to the state machine first.
    #[doc(hidden)]
    pub fn propose_checked(
        &self,
        command: Bytes,
    ) -> impl Future<Output = Result<Applied<S::Reply>, RequestError>> + Send + use<S> {
        self.write(WriteKind::Checked, command)
    }

    pub(crate) fn write(
        &self,
        kind: WriteKind,
        command: Bytes,
    ) -> impl Future<Output = Result<Applied<S::Reply>, RequestError>> + Send + use<S> {
        let (answer, fate) = oneshot::channel();
        let RequestLimits { limit, .. } = self.handle.refusal;
        let bytes = command.len() as u64;
        let pushed = if bytes > limit {
            Err(RequestError::TooLarge { bytes, limit })
        } else {
            self.in_log(kind).and_then(|kind| {
                self.push(Request::Write {
                    kind,
                    command,
                    answer,
                    since: tokio::time::Instant::now(),
                })
            })
        };
        async move {
            pushed?;
            // The member ended before it replied, so the outcome is unknown.
            fate.await.unwrap_or(Err(RequestError::Unknown))
        }
    }

    /// Replaces the session id of a client by the one that the log knows.
    fn in_log(&self, mut kind: WriteKind) -> Result<WriteKind, RequestError> {
        if let WriteKind::Session(SessionCall::Apply { session, .. }) = &mut kind {
            *session = self.session_in_log(*session)?;
        }
        Ok(kind)
    }

    fn session_in_log(&self, session: SessionId) -> Result<SessionId, RequestError> {
        // No history has this session, so closing it is a command without effect.
        if session == SessionId::ZERO {
            return Ok(session);
        }
        match self.handle.run.borrow().history()? {
            Some(history) => Ok(history
                .session_in_log(session)
                .ok_or(SessionError::Expired)?),
            None => Ok(session),
        }
    }

    /// Opens a session through this member. Each command of the session is applied exactly once.
    ///
    /// # Errors
    /// As [`Session::propose`].
    ///
    /// # Cancel safety
    /// Safe to cancel: a session that was opened expires.
    pub async fn session(&self) -> Result<Session<S>, RequestError> {
        Session::open(vec![self.clone()], SessionConfig::default()).await
    }

    /// Opens a session, which expires after `ttl` of log time without a command.
    ///
    /// The id is below 2⁵³, and valid on every member of this [history](Node::history). Any other one refuses it as
    /// [`SessionError::Expired`], for example after a restore.
    ///
    /// # Errors
    /// [`RequestError`].
    ///
    /// # Cancel safety
    /// Safe to cancel: a session that was opened expires.
    #[doc(hidden)]
    pub fn open_session(
        &self,
        ttl: Duration,
    ) -> impl Future<Output = Result<SessionId, RequestError>> + Send + use<S> {
        let queued = self
            .queue_opening(ttl)
            .map_err(|error| (error, self.clone()));
        let run = self.handle.run.clone();
        async move {
            let opened = match queued {
                Ok(opened) => opened,
                Err((NO_ANSWER, node)) => {
                    node.until_it_has_a_history().await?;
                    node.queue_opening(ttl)?
                }
                Err((error, _)) => return Err(error),
            };
            let index = opened.await.unwrap_or(Err(RequestError::Unknown))?;
            let history = run.borrow().history()?;
            Ok(history.map_or(index, |history| history.session_for_clients(index)))
        }
    }

    /// Queues the opening of a session. That fails until the member knows its history.
    fn queue_opening(
        &self,
        ttl: Duration,
    ) -> Result<oneshot::Receiver<Result<SessionId, RequestError>>, RequestError> {
        let (run, (answer, opened)) = (self.handle.run(), oneshot::channel());
        let drawn = {
            let status = run.verifier.status.borrow();
            if status.awaits_history() {
                return Err(NO_ANSWER);
            }
            status.draw_session(random())
        };
        self.push(Request::Open { ttl, drawn, answer })?;
        Ok(opened)
    }

    /// Waits until the member has founded or joined a history, at most for the timeout of a request.
    async fn until_it_has_a_history(&self) -> Result<(), RequestError> {
        let mut status = self.handle.run().verifier.status.subscribe();
        let joined = async { drop(status.wait_for(|status| !status.awaits_history()).await) };
        tokio::select! {
            // The caller looks at the history again.
            _ = timeout(self.handle.refusal.request_timeout, joined) => Ok(()),
            _ = self.stopped() => Err(RequestError::Stopped),
        }
    }

    /// Closes a session.
    ///
    /// # Errors
    /// [`RequestError`].
    ///
    /// # Cancel safety
    /// A cancelled call goes on, and only its result is lost.
    #[doc(hidden)]
    pub fn close_session(
        &self,
        session: SessionId,
    ) -> impl Future<Output = Result<(), RequestError>> + Send + use<S> {
        let (answer, fate) = oneshot::channel();
        let session = self.session_in_log(session);
        let pushed = session.and_then(|session| self.push(Request::Close { session, answer }));
        async move {
            pushed?;
            fate.await.unwrap_or(Err(RequestError::Unknown))
        }
    }

    /// Commits and applies an entry without effect: it closes a session that does not exist.
    #[doc(hidden)]
    pub async fn touch(&self) -> Result<(), RequestError> {
        match self.close_session(SessionId::ZERO).await {
            Err(RequestError::Session(_)) => Ok(()),
            outcome => outcome,
        }
    }

    /// Runs `query` on this member's state, with the consistency that `call` asks for.
    ///
    /// `call` is a [`ReadLevel`](quorate_core::ReadLevel), or a [`ReadOptions`] with a position that the state must
    /// include. The read is queued by this call, not by the first poll.
    ///
    /// `query` runs on the event loop of the member, so it should be short: copy the data and process it elsewhere. If
    /// it panics, the member ends.
    ///
    /// # Errors
    /// [`RequestError`], but never [`RequestError::Unknown`], because a read has no effect.
    ///
    /// # Cancel safety
    /// Safe to cancel: it changes nothing.
    pub fn read<C, R, Q>(
        &self,
        call: C,
        query: Q,
    ) -> impl Future<Output = Result<R, RequestError>> + Send + use<S, C, R, Q>
    where
        C: Into<ReadOptions>,
        R: Send + 'static,
        Q: FnOnce(&S, ReadStamp) -> R + Send + 'static,
    {
        self.read_in_time(call, move |state, stamp, _| query(state, stamp))
    }

    /// Runs `query` as [`Node::read`] does, and also passes it the log time of the read.
    ///
    /// Use it to compute how long an item has left before it expires. Expired items are already removed from the state:
    /// if nobody writes and an item is due, a linearizable read advances the log time first.
    ///
    /// # Errors
    /// As [`Node::read`].
    ///
    /// # Cancel safety
    /// Safe to cancel: it changes nothing.
    pub fn read_in_time<C, R, Q>(
        &self,
        call: C,
        query: Q,
    ) -> impl Future<Output = Result<R, RequestError>> + Send + use<S, C, R, Q>
    where
        C: Into<ReadOptions>,
        R: Send + 'static,
        Q: FnOnce(&S, ReadStamp, Timestamp) -> R + Send + 'static,
    {
        let (answer, fate) = oneshot::channel();
        let query = Box::new(
            move |state: Result<(&S, ReadStamp, Timestamp), RequestError>| {
                if !answer.is_closed() {
                    // The client may no longer wait.
                    let _ =
                        answer.send(state.map(|(state, stamp, time)| query(state, stamp, time)));
                }
            },
        );
        let call = call.into();
        let pushed = self.push(Request::Read { call, query });
        async move {
            pushed?;
            match fate.await {
                Ok(Err(RequestError::Unknown)) | Err(_) => Err(RequestError::Stopped),
                Ok(answer) => answer,
            }
        }
    }

    /// Runs `look` on this member's current state and last applied position, without any guarantee of consistency.
    ///
    /// It also works without a leader, which helps with diagnosis. After a restart, the state may be older than what
    /// this member showed before. While the machine has [released](StateMachine::release_state) its
    /// state, `look` sees what is left of it, at position zero.
    ///
    /// # Errors
    /// [`RequestError::Overloaded`] or [`RequestError::Stopped`].
    ///
    /// # Cancel safety
    /// Safe to cancel: it changes nothing.
    pub fn inspect<R, Q>(
        &self,
        look: Q,
    ) -> impl Future<Output = Result<R, RequestError>> + Send + use<S, R, Q>
    where
        R: Send + 'static,
        Q: FnOnce(&S, Position) -> R + Send + 'static,
    {
        let (answer, seen) = oneshot::channel();
        let look = Box::new(move |state: &S, applied: Position| {
            // The client may no longer wait.
            let _ = answer.send(look(state, applied));
        });
        let pushed = self.push(Request::Inspect { look });
        async move {
            pushed?;
            seen.await.map_err(|_| RequestError::Stopped)
        }
    }

    /// Returns the digest of the state at the last applied position.
    ///
    /// # Errors
    /// [`RequestError::Overloaded`], also while the state is [released](StateMachine::release_state),
    /// or [`RequestError::Stopped`].
    ///
    /// # Cancel safety
    /// Safe to cancel: it changes nothing.
    #[doc(hidden)]
    pub fn digest(&self) -> impl Future<Output = Result<Digest, RequestError>> + Send + use<S> {
        let (answer, fate) = oneshot::channel();
        let pushed = self.push(Request::Digest { answer });
        let retry_after = self.retry_after();
        async move {
            pushed?;
            let digest = fate.await.map_err(|_| RequestError::Stopped)?;
            digest.ok_or(RequestError::Overloaded { retry_after })
        }
    }

    /// Returns the shortest time after which a rejected request may succeed.
    #[doc(hidden)]
    pub fn retry_after(&self) -> Duration {
        self.handle.refusal.retry_after
    }

    /// Returns a copy of this member's state. Reads and writes go on meanwhile.
    ///
    /// The copy includes everything that this member has applied. To include every acknowledged write, call [`Node::read`] at the
    /// level `Linearizable` before.
    ///
    /// # Errors
    /// [`RequestError::Overloaded`] if the member's queue is full, nothing was applied yet, or a fetched snapshot is just replacing
    /// the state. [`RequestError::UNDECODABLE`] if the copy could not be read again. [`RequestError::Stopped`].
    ///
    /// # Cancel safety
    /// Safe to cancel: it changes nothing.
    pub fn backup(
        &self,
    ) -> impl Future<Output = Result<Backup<S::Snapshot>, RequestError>> + Send + use<S> {
        let (answer, copy) = oneshot::channel();
        let pushed = self.push(Request::Backup { answer });
        let retry_after = self.retry_after();
        async move {
            pushed?;
            let copy = copy.await.map_err(|_| RequestError::Stopped)?;
            let mut copy = copy.ok_or(RequestError::Overloaded { retry_after })?;
            copy.stream.prepare().map_err(|error| {
                tracing::error!(%error, "no backup was made");
                RequestError::UNDECODABLE
            })?;
            Ok(copy)
        }
    }

    /// Queues a request for the event loop.
    pub(crate) fn push(&self, request: Request<S>) -> Result<(), RequestError> {
        let RequestLimits { retry_after, .. } = self.handle.refusal;
        let weight = request.weight();
        let memory = self.handle.memory.as_ref();
        if matches!(request, Request::Write { .. })
            && memory.is_some_and(|all| all.pressure().refuses)
        {
            return Err(RequestError::Overloaded { retry_after });
        }
        match self.handle.clients.push(request, weight) {
            Ok(()) => {
                memory.inspect(|share| share.add(Part::Requests, weight));
                Ok(())
            }
            // The size of commands was checked before, and every other request fits into an empty queue.
            Err(PushError::Full(_) | PushError::TooHeavy(_)) => {
                Err(RequestError::Overloaded { retry_after })
            }
            Err(PushError::Closed(_)) => Err(RequestError::Stopped),
        }
    }

    /// Returns a channel with the current leader. Changes within one iteration of the event loop appear as one.
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.handle.leadership.clone()
    }

    /// Returns the address on which this member listens for others. Port 0 is replaced by the actual port.
    pub fn address(&self) -> &str {
        self.handle.transport.address()
    }

    /// Sets the address of another member. It takes precedence over the config and the log's configuration.
    pub fn set_peer(&self, id: NodeId, address: impl Into<String>) {
        self.handle.run().links.set_peer(id, address.into());
    }

    /// Returns the state of the connections to the other members.
    #[doc(hidden)]
    pub fn links(&self) -> Vec<LaneStatus> {
        self.handle.run().connections.transport().links()
    }

    /// Describes the handshakes with other members that keep failing, for example because of a
    /// certificate.
    #[doc(hidden)]
    pub fn refusals(&self) -> Vec<String> {
        self.handle.run().connections.transport().refusals()
    }

    /// Returns the handle for injecting faults into the links, for tests and demos.
    pub fn faults(&self) -> &Faults {
        self.handle.transport.faults()
    }

    /// Stops the member and waits for its end.
    ///
    /// New requests are rejected. Pending ones have [`RuntimeLimits::stop_grace`](crate::RuntimeLimits::stop_grace) to
    /// finish; the rest fails with [`RequestError::Stopped`] or, if already forwarded to a leader, with
    /// [`RequestError::Unknown`]. Then the journal is synced, connections are closed in order, and no task or thread
    /// remains.
    ///
    /// # Cancel safety
    /// The stop goes on if the call is cancelled. Call it again to wait for the end.
    pub async fn stop(&self) {
        self.handle.ask_to_stop();
        self.stopped().await;
    }

    /// Waits for the end of the member and returns its reason.
    ///
    /// # Cancel safety
    /// Safe to cancel: it only waits.
    pub async fn stopped(&self) -> StopReason {
        let mut ended = self.handle.ended.clone();
        let end = ended
            .wait_for(Option::is_some)
            .await
            .ok()
            .and_then(|end| end.clone());
        end.map_or(StopReason::Aborted, |(reason, _)| reason)
    }

    /// Returns the exit code and the last words for a process that ends because this member has.
    /// `None` while the member runs, and after a normal stop.
    pub fn failure(&self) -> Option<LogFailure> {
        match &*self.handle.ended.borrow() {
            None | Some((StopReason::Asked, _)) => None,
            Some((_, failure)) => Some(failure.clone()),
        }
    }

    /// Returns the command that the state machine could not apply, and the reason. [`Node::until_halted`] waits for that.
    ///
    /// If the state machine refused it ([`StateMachine::halted`]), the member ends: [`Node::stopped`] returns
    /// [`StopReason::Aborted`], and the exit code for the process is [`Halted::exit_code`].
    ///
    /// If it panicked, the member goes on storing entries, voting, and serving [`ReadLevel::Local`] reads of the state
    /// before the command. Everything else fails as [`RequestError::Stopped`]. No acknowledged write is lost: after a start
    /// with a program that can apply the command, the member continues there. The program must give the same result as the
    /// members that have applied the command, if there are any.
    ///
    /// [`ReadLevel::Local`]: quorate_core::ReadLevel::Local
    pub fn halted(&self) -> Option<Halted> {
        self.handle.halted.get()
    }
}

impl<S: StateMachine> Clone for Node<S> {
    fn clone(&self) -> Self {
        Self {
            handle: Arc::clone(&self.handle),
        }
    }
}

impl<S: StateMachine> fmt::Debug for Node<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Node")
            .field("id", &self.look(|copy| copy.id))
            .field("address", &self.address())
            .finish_non_exhaustive()
    }
}
