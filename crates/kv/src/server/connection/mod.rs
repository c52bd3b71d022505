//! Connection of one client.

pub(super) mod admission;
mod all_keys;
pub(super) mod budget;
mod caller;
mod calls;
pub(super) mod clients;
pub(super) mod descriptors;
mod dispatch;
#[cfg_attr(not(feature = "tls"), path = "no_encryption.rs")]
pub(super) mod encryption;
mod input;
mod login;
mod multi;
mod output;
mod pipeline;
mod read_ahead;
mod reads;
mod redirect;
mod routing;
mod settle;
pub(super) mod stream;
mod subscribe;
mod timer;
mod transactions;
pub(super) mod wire;

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::time::Duration;

use bytes::BytesMut;
use quorate_node::Backup;
use quorate_node::tasks::spawn_blocking;
use tokio::sync::{Semaphore, oneshot};
use tokio::task::coop::consume_budget;
use tokio::task::yield_now;
use tokio::time::Instant;

use self::admission::AdmissionQueue;
use self::budget::Budget;
use self::caller::Caller;
use self::calls::Calls;
use self::clients::Clients;
use self::input::Input;
use self::multi::Multi;
use self::output::Output;
use self::routing::Routing;
use self::stream::Stream;
use self::subscribe::{Listening, woken};
use self::wire::ProtocolError;
use crate::server::admin::member::Member;
use crate::server::admin::metrics::ServerMetrics;
use crate::server::admin::users::Users;
use crate::server::commands::answer::Answer;
use crate::server::config::ServerConfig;
use crate::server::shard::address::Entrance;
use crate::server::shard::client_maps::ClientMap;
use crate::server::shard::router::Router;
use crate::server::support::Deadline;
use crate::store::KvSnapshot;

/// Bytes of discarded input that are read at once.
const READ_BYTES: usize = 16 << 10;
/// Bytes that a client may still send while the last answers are written to it.
const DISCARDED_BYTES_MAX: usize = 1 << 30;
/// Size of answers after which other tasks run, in bytes. Each counts as at least a 4096th of it.
const WORK_BYTES: usize = 1 << 20;
/// Bytes that count for each answer beside its own, so that a pipeline of tiny requests does not pass for a small one.
const ANSWER_BYTES: usize = 128;
/// Answer to a client that keeps sending and reads no answers.
const UNREAD: &str = "OVERLOADED answers are not read: this request and all behind it were not carried out. \
                      Read answers while sending, or send less at once";

/// State that all connections share.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) config: ServerConfig,
    pub(crate) large_requests: Budget,
    /// Size of the rounds that took more than one read from their socket, in bytes.
    pub(crate) read_ahead: AtomicUsize,
    pub(crate) admission: AdmissionQueue,
    /// A permit for each thread that may answer slow reads.
    pub(crate) slow_reads: Arc<Semaphore>,
    pub(crate) clients: Clients,
    pub(crate) metrics: ServerMetrics,
    /// `None` if every client may do everything.
    pub(crate) users: Option<Users>,
    /// `true` if clients on other machines are refused, because nothing would check them.
    pub(crate) is_local_only: bool,
    /// Limit for the memory of the process, in bytes.
    pub(crate) memory_max: Option<u64>,
    pub(crate) unread_max: Duration,
    pub(crate) answer_max: Duration,
}

/// Connection of one client.
pub(crate) struct Connection<M> {
    stream: Stream,
    routing: Routing<M>,
    calls: Calls,
    shared: Arc<Shared>,
    /// Resolves when the server closes, or another client ends this connection.
    ended: oneshot::Receiver<()>,
    caller: Caller,
    multi: Multi,
    /// Data set whose map this connection has fetched last, and that map.
    told: Option<(u16, Arc<ClientMap>)>,
    /// Scan of several shards that the client has begun last.
    scan: Option<all_keys::Scan>,
    /// Events for the client, if it listens.
    listening: Option<Listening>,
    /// Copy of the state that the client is fetching.
    backup: Option<Backup<KvSnapshot>>,
    /// Size of the answers since other tasks could last run, in bytes.
    worked: usize,
    input: Input,
    output: Output,
}

/// Reason for which a connection ends, except socket errors.
#[derive(Clone, Debug, PartialEq, Eq)]
enum End {
    Asked,
    /// This member has no leader, and others may have one.
    Leaderless,
    /// A `SELECT` has failed for a passing reason.
    Unselected,
    Protocol(ProtocolError),
    /// Too many answers wait, and the client reads none.
    Unread,
}

impl<M: Member> Connection<M> {
    pub(crate) fn new(
        stream: Stream,
        id: u64,
        address: SocketAddr,
        entrance: Entrance,
        router: Arc<Router<M>>,
        shared: Arc<Shared>,
    ) -> Self {
        let input = Input::new(&shared.config.limits, shared.metrics.clone());
        let caller = Caller::new(id, address);
        let ended = shared.clients.join(id, &caller.address);
        shared.metrics.on_connected();
        Self {
            stream,
            told: None,
            routing: Routing::new(router, entrance),
            calls: Calls::new(Arc::clone(&shared)),
            caller,
            shared,
            ended,
            multi: Multi::default(),
            scan: None,
            listening: None,
            worked: 0,
            backup: None,
            input,
            output: Output::default(),
        }
    }

    /// Serves the client until it leaves, breaks the protocol, or the server closes.
    pub(crate) async fn run(mut self) {
        if let Err(error) = self.rounds().await {
            tracing::debug!(client = self.caller.id, %error, "connection lost");
        }
        self.stream.end();
        self.input.rest(&self.shared);
        self.output.end(&self.shared.large_requests);
        self.multi.end(&self.shared.large_requests);
        self.unsubscribe().await;
        self.shared.clients.leave(self.caller.id);
        self.shared.metrics.on_disconnected();
    }

    async fn rounds(&mut self) -> io::Result<()> {
        self.stream.set_nodelay()?;
        if self.routing.database > 0 {
            self.describe();
        }
        let mut is_admitted = false;
        loop {
            let mut round = self.input.take_round();
            if round.requests.is_empty() && round.malformed.is_none() {
                if !self.fill().await? {
                    return self.finish().await;
                }
                is_admitted = true;
                continue;
            }
            let claim = self.read_ahead(&mut round, is_admitted).await;
            is_admitted = false;
            self.calls.deadline = Deadline::after(self.shared.answer_max);
            self.routing.refresh();
            let mut end = if self.make_way().await? {
                self.execute(round.requests).await?
            } else {
                Some(End::Unread)
            };
            drop(claim);
            if let (None, Some(error)) = (&end, round.malformed) {
                tracing::debug!(client = self.caller.id, %error, "malformed request");
                self.say(Answer::err(&error))?;
                end = Some(End::Protocol(error));
            }
            if end == Some(End::Unread) {
                tracing::warn!(client = self.caller.id, "a client sends and does not read");
                self.say(Answer::Error(UNREAD.into()))?;
            }
            self.output.send(&mut self.stream)?;
            match end {
                None => {}
                Some(End::Asked) => return self.finish().await,
                // Only a client that has sent all of its request reads the reason.
                Some(
                    End::Protocol(ProtocolError::TooLarge(_) | ProtocolError::TooMany)
                    | End::Unread,
                ) => {
                    self.finish().await?;
                    return self.discard().await;
                }
                Some(End::Protocol(_) | End::Leaderless | End::Unselected) => {
                    self.finish().await?;
                    return self.linger().await;
                }
            }
        }
    }

    /// Waits until there is room for further answers. Returns `false` if the client reads none.
    async fn make_way(&mut self) -> io::Result<bool> {
        while !self.output.charge(&self.shared.large_requests) {
            let begun = Instant::now();
            let writable = self.output.writable(&self.stream);
            match tokio::time::timeout(self.shared.unread_max, writable).await {
                Ok(writable) => writable?,
                Err(_) => return Ok(false),
            }
            self.output.send(&mut self.stream)?;
            // The time that the client takes does not count.
            self.calls.deadline.at += begun.elapsed();
        }
        Ok(true)
    }

    /// Waits for more input. Returns `false` if the client has left, or the server closes.
    async fn fill(&mut self) -> io::Result<bool> {
        loop {
            if self.input.buffer.is_empty() {
                self.input.rest(&self.shared);
            }
            if !self.say_events().await? {
                return Ok(false);
            }
            tokio::select! {
                biased;
                _ = &mut self.ended => return Ok(false),
                ready = self.stream.readable() => ready?,
                writable = self.output.writable(&self.stream), if !self.output.is_empty() => {
                    writable?;
                    self.output.send(&mut self.stream)?;
                    continue;
                }
                () = woken(self.listening.as_ref()) => continue,
            }
            let (asks_for_data, recent_bytes) = (self.input.asks_for_data, self.input.recent_bytes);
            self.input.admitted = self
                .shared
                .admission
                .pass(asks_for_data, recent_bytes)
                .await;
            self.input.reserve();
            if !self.input.charge(&self.shared).await {
                self.say(Answer::Error(
                    "OVERLOADED retry after 100 ms: too many large requests".into(),
                ))?;
                self.finish().await?;
                self.discard().await?;
                return Ok(false);
            }
            if let Some(read) = self.stream.read_now(&mut self.input.buffer).await {
                self.output.excuse();
                self.input.recent_bytes = read?;
                return Ok(self.input.recent_bytes > 0);
            }
        }
    }

    /// Queues an answer.
    fn say(&mut self, mut answer: Answer) -> io::Result<()> {
        if let Answer::Error(text) = &mut answer {
            self.shared.metrics.on_error(text);
            // A member that takes no entries falls behind and cannot lead.
            let stalls = [
                "CLUSTERDOWN ",
                "LOADING ",
                "NOTLEADER ",
                "NOTAPPLIED ",
                "STALE ",
                "UNKNOWN ",
            ];
            // All logs of a host are on one disk.
            let mut routes = self.routing.map.routes.values();
            let is_stalled = stalls.iter().any(|word| text.starts_with(word));
            // With `CLUSTERDOWN` alone, the router has refused the request, and has said why.
            let cause = text.trim_start_matches("CLUSTERDOWN ");
            if stalls.iter().any(|word| cause.starts_with(word)) {
                self.routing.add_outages(text);
                self.add_why_empty(text);
            }
            if is_stalled && routes.any(|route| route.member.is_disk_full()) {
                text.push_str(". This member has no room on disk");
            }
        }
        answer.encode(self.caller.protocol, &mut self.output.gathering);
        self.output.on_answer(&mut self.stream)
    }

    /// Queues an answer, and lets other tasks run after much work. Another thread encodes a large one.
    async fn reply(&mut self, answer: Answer) -> io::Result<()> {
        let (weight, protocol) = (answer.weight(), self.caller.protocol);
        self.input.recent_bytes += weight + ANSWER_BYTES;
        if weight > 2 * WORK_BYTES {
            let encoded = spawn_blocking(move || {
                let mut encoded = BytesMut::new();
                answer.encode(protocol, &mut encoded);
                encoded
            });
            self.output.push(encoded.await?);
            return self.output.send(&mut self.stream);
        }
        self.worked += answer.work().max(WORK_BYTES / 4096);
        self.say(answer)?;
        if self.worked >= WORK_BYTES {
            self.worked = 0;
            yield_now().await;
        }
        Ok(())
    }

    /// Writes all answers. Discards what the client still sends, because many read nothing before all is sent.
    async fn finish(&mut self) -> io::Result<()> {
        self.output.send(&mut self.stream)?;
        let (mut scrap, mut discarded) = (Vec::new(), 0);
        while !self.output.is_empty() {
            tokio::select! {
                writable = self.output.writable(&self.stream) => {
                    writable?;
                    self.output.send(&mut self.stream)?;
                }
                ready = self.stream.readable(), if discarded < DISCARDED_BYTES_MAX => {
                    ready?;
                    scrap.resize(READ_BYTES, 0);
                    match self.stream.try_read(&mut scrap) {
                        // It sends no more.
                        Ok(0) => discarded = DISCARDED_BYTES_MAX,
                        Ok(count) => {
                            discarded += count;
                            self.output.excuse();
                        }
                        Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                        Err(error) => return Err(error),
                    }
                }
            }
        }
        Ok(())
    }

    /// Discards what the client still sends until it has read the last answer and closes, or is silent. Only a client that has
    /// sent all reads that answer.
    async fn discard(&mut self) -> io::Result<()> {
        self.input.rest(&self.shared);
        self.stream.shutdown().await?;
        let (mut scrap, mut left) = (vec![0; READ_BYTES], DISCARDED_BYTES_MAX);
        while left > 0 {
            // Other connections must be served as well, however much this client sends.
            consume_budget().await;
            let readable = self.stream.readable();
            match tokio::time::timeout(self.shared.unread_max, readable).await {
                Err(_) => return Ok(()),
                Ok(readable) => readable?,
            }
            match self.stream.try_read(&mut scrap) {
                Ok(0) => return Ok(()),
                Ok(count) => left = left.saturating_sub(count),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Ends the connection so that the last answer arrives. If a socket is closed with unread input, the peer may lose
    /// the answer. A client that keeps sending is cut off.
    async fn linger(&mut self) -> io::Result<()> {
        self.stream.shutdown().await?;
        let drain = async {
            let mut scrap = [0; 4096];
            for _ in 0..1024 {
                self.stream.readable().await?;
                match self.stream.try_read(&mut scrap) {
                    Ok(0) => break,
                    Err(error) if error.kind() != io::ErrorKind::WouldBlock => return Err(error),
                    Ok(_) | Err(_) => {}
                }
            }
            Ok(())
        };
        tokio::time::timeout(Duration::from_millis(500), drain)
            .await
            .unwrap_or(Ok(()))
    }
}
