//! Port on which a member accepts clients, and their connections.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::io::{self, ErrorKind};
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use quorate_core::RequestError;
use quorate_core::parts::{strip_hash, without_hash};
use quorate_node::Node;
use quorate_node::runtime::knob::Knob;
use quorate_node::runtime::tasks::boxed;
use quorate_transport::{BindError, ChannelReader, ChannelWriter, ClientListener, IncomingCall};
use tokio::net::TcpListener;
use tokio::sync::{Semaphore, mpsc};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, sleep, timeout};

use super::calls::{Calls, Service};
use super::limits::{Budget, RateLimit};
use super::machine::{ClusterMachine, Codec};
use super::messages::{
    ANSWER_BYTES_MAX, Answer, Call, HEAD_BYTES_MAX, READS_HASHES, Request, split, write_head,
};
use super::view_threads::ViewThreads;

/// Largest number of unanswered requests on a connection. Beyond it, the connection is not read.
const PENDING_MAX: Knob = Knob::new("unanswered requests", 1024, 8);
/// Time after which a request no longer counts among those, nor for the memory of its connection.
/// All logs share a connection, and one whose state machine hangs answers nothing.
const SLOW_AFTER: Duration = Duration::from_secs(1);
/// Largest number of such slow requests on a connection, and of those that wait for a log to change.
const WAITING_MAX: usize = 16 << 10;
/// Memory for the requests and answers of all connections, in bytes.
const BUFFERED_BYTES_MAX: u32 = 2 * ANSWER_BYTES_MAX;
/// Share of that memory for one connection. A single larger message counts as half of it.
const SHARE_BYTES: u32 = 8 << 20;
/// Time in which a new connection has to name its cluster.
const HELLO_MAX: Duration = Duration::from_secs(5);
/// Pause after a failed `accept`, for example because too many files are open.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Limits and encryption of [`serve_clients`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct PortConfig {
    /// Largest command or query in bytes, at most 128 MiB. Default: 1 MiB.
    pub request_bytes_max: u32,
    /// Largest number of requests per second, of all clients together. Further ones fail as
    /// [`RequestError::Overloaded`]. Default: 100,000.
    pub requests_per_second: u32,
    /// Largest number of connections. Further ones are closed at once. Default: 1,024.
    pub connections_max: usize,
    /// Encrypts the port, and can require a key or a certificate of clients. A port off loopback
    /// needs that. Default: none.
    #[cfg(feature = "tls")]
    pub tls: Option<quorate_transport::ServerTls>,
    /// Lets a port off loopback do without such a check. **Whoever reaches it can then read and
    /// change all data.** Default: `false`.
    pub insecure: bool,
}

impl PortConfig {
    /// Fails if other machines may reach `listener`, and nobody has chosen to let them all in.
    pub(crate) fn check(&self, listener: &ClientListener) -> Result<(), BindError> {
        #[cfg(feature = "tls")]
        if let Some(tls) = &self.tls
            && (tls.verifies_clients() || tls.is_optional())
        {
            return Ok(());
        }
        match listener.exposed_address() {
            Some(address) if !self.insecure => Err(BindError::Exposed {
                address,
                advice: "Make `PortConfig::tls` from a `Secret`, with the feature `tls`, or accept \
                         that risk with `PortConfig::insecure`",
            }),
            _ => Ok(()),
        }
    }
}

impl Default for PortConfig {
    fn default() -> Self {
        Self {
            request_bytes_max: 1 << 20,
            requests_per_second: 100_000,
            connections_max: 1024,
            #[cfg(feature = "tls")]
            tls: None,
            insecure: false,
        }
    }
}

/// Serves [`Client`](crate::Client)s on `listener` until the member ends or the future is dropped.
///
/// Each client that the port admits may read the whole state, and send any command.
///
/// Beside `config`, these limits hold: an answer has at most 128 MiB. Waiting requests and answers
/// take at most 256 MiB, and those of one connection 8 MiB, or two larger messages. Decoding a
/// request may take 256 KiB of stack, and with CBOR also 256 levels. Inside untagged, internally
/// tagged and flattened types, which serde decodes from a buffer, only the levels count. So such a
/// type must not contain itself without a level between, as `struct A(Option<Box<A>>)` does.
///
/// # Errors
/// [`BindError::Exposed`] at once, if `listener` is off loopback and `config` would admit anybody.
///
/// # Cancel safety
/// Cancelling closes the port and its connections. Their commands may still be applied.
pub async fn serve_clients<S: ClusterMachine>(
    node: Node<S>,
    listener: TcpListener,
    config: PortConfig,
) -> Result<(), BindError> {
    let listener = ClientListener::from(listener);
    // Programs spawn this future, and may never look at its result.
    config
        .check(&listener)
        .inspect_err(|error| tracing::error!(%error, "clients are not served"))?;
    let calls = Calls::new(node.clone(), Codec::plain(), &ViewThreads::default());
    tokio::select! {
        _ = node.stopped() => {}
        () = serve(Arc::new(calls), Listener::Clients(listener), config) => {}
    }
    Ok(())
}

/// Source of connections.
pub(crate) enum Listener {
    Clients(ClientListener),
    Hosts(mpsc::Receiver<IncomingCall>),
}

impl Listener {
    async fn accept(&mut self) -> Option<IncomingCall> {
        match self {
            Self::Clients(listener) => listener.accept().await.ok(),
            Self::Hosts(calls) => calls.recv().await,
        }
    }
}

/// Passes the requests of clients to `service`, until the future is dropped.
pub(crate) async fn serve(
    service: Arc<dyn Service>,
    mut listener: Listener,
    mut config: PortConfig,
) {
    config.request_bytes_max = config.request_bytes_max.clamp(1, ANSWER_BYTES_MAX);
    // A host is checked as a member is.
    #[cfg(feature = "tls")]
    config
        .tls
        .take_if(|_| matches!(listener, Listener::Hosts(_)));
    let port = Arc::new(Port {
        service,
        rate: RateLimit::new(config.requests_per_second),
        memory: Budget::new(BUFFERED_BYTES_MAX),
        config,
    });
    let mut connections = JoinSet::new();
    loop {
        let Some(stream) = listener.accept().await else {
            sleep(ACCEPT_PAUSE).await;
            continue;
        };
        while connections.try_join_next().is_some() {}
        if connections.len() < port.config.connections_max {
            let connection = Arc::new(Connection {
                port: Arc::clone(&port),
                memory: Budget::new(SHARE_BYTES),
                slow_requests: Semaphore::new(WAITING_MAX),
                reads_hashes: AtomicBool::new(false),
            });
            connections.spawn(boxed(async move {
                let client = stream.caller().to_owned();
                if let Err(error) = connection.serve(stream).await {
                    tracing::debug!(?client, %error, "connection of a client ended");
                }
            }));
        }
    }
}

/// Polls the futures until this one is dropped.
async fn drive(futures: &mut FuturesUnordered<impl Future>) -> Infallible {
    while futures.next().await.is_some() {}
    std::future::pending().await
}

/// State that the connections of a port share.
struct Port {
    service: Arc<dyn Service>,
    config: PortConfig,
    rate: RateLimit,
    memory: Budget,
}

impl Port {
    /// Returns the error that lets a client try again after at least `wait`.
    fn overloaded(&self, wait: Duration) -> RequestError {
        let retry_after = wait.max(self.service.retry_after());
        RequestError::Overloaded { retry_after }
    }
}

/// One connection to a port.
struct Connection {
    port: Arc<Port>,
    /// Its share of the port's memory.
    memory: Budget,
    slow_requests: Semaphore,
    /// `true` if the client has asked for replies with a hash.
    reads_hashes: AtomicBool,
}

/// Memory of a message, in the budgets of the port and of its connection.
struct Memory {
    connection: Arc<Connection>,
    bytes: u32,
    /// The bytes that it counts for in the budget of its connection.
    share: u32,
}

impl Memory {
    fn take(connection: &Arc<Connection>, bytes: u32) -> Option<Self> {
        let share = bytes.min(SHARE_BYTES / 2);
        if !connection.memory.take(share) {
            return None;
        }
        if !connection.port.memory.take(bytes) {
            connection.memory.give_back(share);
            return None;
        }
        let connection = Arc::clone(connection);
        Some(Self {
            connection,
            bytes,
            share,
        })
    }

    /// Lets it count only in the budget of the port.
    fn give_back_share(&mut self) {
        self.connection
            .memory
            .give_back(std::mem::take(&mut self.share));
    }
}

impl Drop for Memory {
    fn drop(&mut self) {
        self.give_back_share();
        self.connection.port.memory.give_back(self.bytes);
    }
}

/// Answer that waits for the socket, and holds its memory until then.
struct Outgoing {
    id: u64,
    head: Result<u64, RequestError>,
    body: Bytes,
    _memory: Option<Memory>,
}

impl Connection {
    async fn serve(self: Arc<Self>, stream: IncomingCall) -> io::Result<()> {
        let (reader, writer) = timeout(HELLO_MAX, self.open(stream)).await??;
        let (answers, queue) = mpsc::channel::<Outgoing>(PENDING_MAX.get());
        let sending = writer.send_parts(queue, |answer, head| {
            write_head(answer.id, &answer.head, head);
            (head, std::slice::from_ref(&answer.body))
        });
        #[cfg(feature = "simulation")]
        let sending = quorate_node::runtime::simulated::pausable(sending);
        tokio::select! {
            biased;
            ended = sending => ended,
            ended = self.receive(reader, answers) => ended,
        }
    }

    async fn open(&self, call: IncomingCall) -> io::Result<(ChannelReader, ChannelWriter)> {
        let bytes_max = self.port.config.request_bytes_max + HEAD_BYTES_MAX;
        #[cfg(feature = "tls")]
        if let Some(tls) = &self.port.config.tls {
            return call.open_with(tls, bytes_max).await;
        }
        call.open(bytes_max).await
    }

    /// Answers the first request. Fails for a client of another cluster.
    async fn greet(
        self: &Arc<Self>,
        reader: &mut ChannelReader,
        answers: &mpsc::Sender<Outgoing>,
    ) -> io::Result<()> {
        let Some((id, Some((Call::Hello { cluster }, body)))) = split(&reader.recv().await?) else {
            return Err(ErrorKind::InvalidData.into());
        };
        let reads_hashes = body.starts_with(&READS_HASHES);
        self.reads_hashes.store(reads_hashes, Ordering::Relaxed);
        let (own, mut history) = self.port.service.hello();
        if reads_hashes {
            history = [history, READS_HASHES].concat().into();
        }
        let is_right = cluster == own;
        let limit = u64::from(is_right) * u64::from(self.port.config.request_bytes_max);
        let answer = self.outgoing(id, None, Ok((limit, history)));
        answers.send(answer).await.map_err(io::Error::other)?;
        if !is_right {
            // The client ends the connection once it has the answer.
            reader.recv().await?;
            return Err(ErrorKind::PermissionDenied.into());
        }
        Ok(())
    }

    async fn receive(
        self: &Arc<Self>,
        mut reader: ChannelReader,
        answers: mpsc::Sender<Outgoing>,
    ) -> io::Result<()> {
        timeout(HELLO_MAX, self.greet(&mut reader, &answers)).await??;
        let mut requests = JoinSet::new();
        let mut running = BTreeMap::<u64, AbortHandle>::new();
        let mut waiting = JoinSet::new();
        // A command only waits for its log, which is not worth a task.
        let mut commands = FuturesUnordered::new();
        loop {
            let next = async {
                let slot = answers
                    .clone()
                    .reserve_owned()
                    .await
                    .map_err(io::Error::other)?;
                io::Result::Ok((slot, reader.recv().await?))
            };
            let (slot, payload) = tokio::select! {
                biased;
                next = next => next?,
                never = drive(&mut commands) => match never {},
            };
            let (id, request) = split(&payload).ok_or(ErrorKind::InvalidData)?;
            if let Some((Call::Cancel, _)) = request {
                running.remove(&id).inspect(AbortHandle::abort);
                continue;
            }
            let mut accepted = self.accept(request.and_then(Request::read));
            while requests
                .try_join_next()
                .or_else(|| waiting.try_join_next())
                .is_some()
            {}
            let call = accepted.as_ref().ok().map(|(request, _)| request.call);
            if matches!(call, Some(Call::Feed { .. })) {
                if waiting.len() < WAITING_MAX {
                    // While it waits, it leaves its place in the queue to commands.
                    let answers = slot.release();
                    let this = Arc::clone(self);
                    waiting.spawn(boxed(async move {
                        drop(answers.send(this.answer(id, accepted).await).await);
                    }));
                    continue;
                }
                accepted = Err(self.port.overloaded(Duration::ZERO));
            }
            if matches!(call, Some(Call::Apply { .. })) {
                let answering = self.answer_in(slot, id, accepted);
                // As in a task, a panic of the program's decoding ends only this request.
                commands.push(AssertUnwindSafe(answering).catch_unwind());
            } else {
                let this = Arc::clone(self);
                if running.len() > 2 * requests.len() {
                    running.retain(|_, task| !task.is_finished());
                }
                let answering = async move { this.answer_in(slot, id, accepted).await };
                running.insert(id, requests.spawn(answering));
            }
        }
    }

    /// Answers a request that has no place in the queue of answers.
    async fn answer(
        self: &Arc<Self>,
        id: u64,
        accepted: Result<(Request, Memory), RequestError>,
    ) -> Outgoing {
        match accepted {
            Ok((request, _memory)) => {
                let call = request.call;
                self.outgoing(id, Some(call), self.port.service.answer(request).await)
            }
            Err(error) => self.outgoing(id, None, Err(error)),
        }
    }

    /// Answers a request that has this place. A slow one leaves that to later requests.
    fn answer_in(
        self: &Arc<Self>,
        slot: mpsc::OwnedPermit<Outgoing>,
        id: u64,
        accepted: Result<(Request, Memory), RequestError>,
    ) -> impl Future<Output = ()> {
        // The service takes the request at once, so that this future stays small.
        let begun = accepted
            .map(|(request, memory)| (request.call, self.port.service.answer(request), memory));
        async move {
            let (call, mut answer, mut memory) = match begun {
                Ok(begun) => begun,
                Err(error) => return drop(slot.send(self.outgoing(id, None, Err(error)))),
            };
            if let Ok(answer) = timeout(SLOW_AFTER, &mut answer).await {
                slot.send(self.outgoing(id, Some(call), answer));
            } else if let Ok(_permit) = self.slow_requests.try_acquire() {
                memory.give_back_share();
                let answers = slot.release();
                let outgoing = self.outgoing(id, Some(call), answer.await);
                // Boxed, so that the future of a quick request stays small.
                drop(Box::pin(answers.send(outgoing)).await);
            } else {
                slot.send(self.outgoing(id, None, Err(RequestError::Unknown)));
            }
        }
    }

    /// Checks the limits, and reserves the memory of a request.
    fn accept(
        self: &Arc<Self>,
        request: Option<Request>,
    ) -> Result<(Request, Memory), RequestError> {
        let accepted = self.port.rate.accept(Instant::now());
        accepted.map_err(|wait| self.port.overloaded(wait))?;
        let request = request.ok_or(RequestError::UNDECODABLE)?;
        let memory = self.reserve(&request.body, self.port.config.request_bytes_max)?;
        Ok((request, memory))
    }

    fn reserve(self: &Arc<Self>, body: &Bytes, limit: u32) -> Result<Memory, RequestError> {
        let (bytes, limit) = (without_hash(body).len() as u64, limit.into());
        if bytes > limit {
            return Err(RequestError::TooLarge { bytes, limit });
        }
        Memory::take(self, bytes as u32).ok_or_else(|| self.port.overloaded(Duration::ZERO))
    }

    fn outgoing(self: &Arc<Self>, id: u64, call: Option<Call>, answer: Answer) -> Outgoing {
        let reserved = answer.and_then(|(number, mut body)| {
            if call.is_some_and(Call::has_values) && !self.reads_hashes.load(Ordering::Relaxed) {
                body = strip_hash(body);
            }
            match self.reserve(&body, ANSWER_BYTES_MAX) {
                Ok(memory) => Ok((number, body, Some(memory))),
                // The few bytes of the greeting always fit. Clients take any error there for a wrong setting.
                Err(_) if call.is_none() => Ok((number, body, None)),
                // Any other error would say that the command had no effect.
                Err(_) if matches!(call, Some(Call::Apply { .. })) => Err(RequestError::Unknown),
                Err(error) => Err(error),
            }
        });
        let (head, body, memory) = match reserved {
            Ok((number, body, memory)) => (Ok(number), body, memory),
            Err(error) => (Err(error), Bytes::new(), None),
        };
        Outgoing {
            id,
            head,
            body,
            _memory: memory,
        }
    }
}
