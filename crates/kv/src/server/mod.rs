//! Server that offers a member of the cluster to Redis clients.
//!
//! One task serves each connection, in rounds. A round takes all requests that have arrived, up to a limit. It proposes
//! consecutive writes without waiting in between, sends consecutive reads as one request, and waits between writes and
//! reads. Then it writes all answers in order. So a read sees the earlier writes of its pipeline and no later ones.
//!
//! Each folder imports only those below it:
//!
//! | folder | job |
//! |---|---|
//! | `connection` | sockets, logins, the order of a pipeline, and the routing of each request |
//! | `cluster` | the logs of the shards on this host, which follow the catalog |
//! | `admin` | status, health, metrics, members, users, orders about shards, `CLUSTER` and Sentinel |
//! | `shard` | the map, the way to each log, and what all connections share about it |
//! | `events` | subscriptions to changes of keys |
//! | `commands` | the table of commands, their parsers, what they do with a state, and Lua |
//!
//! To embed the server:
//! ```
//! use quorate_core::{ClusterId, NodeId};
//! use quorate_kv::KvStore;
//! use quorate_kv::server::{Limits, Server, ServerConfig};
//! use quorate_node::{Node, NodeConfig};
//! use quorate_raft::{Raft, RaftConfig};
//! use tokio::io::{AsyncReadExt, AsyncWriteExt};
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let id = NodeId(1);
//! let config = NodeConfig::in_memory(ClusterId(1), id);
//! let node = Node::start::<Raft>(config, RaftConfig::new(id, &[id]), KvStore::new).await?;
//!
//! let config = ServerConfig {
//!     policy: "raft/push/quorum/linearizable/memory".parse()?,
//!     limits: Limits::default(),
//!     allow_faults: false,
//! };
//! let server = Server::bind("127.0.0.1:0", config).await?;
//! let address = server.local_addr()?;
//! let (close, closing) = tokio::sync::watch::channel(false);
//! let serving = tokio::spawn(server.serve(node.clone(), closing));
//!
//! let mut client = tokio::net::TcpStream::connect(address).await?;
//! client.write_all(b"SET greeting hello\nSTRLEN greeting\nQUIT\n").await?;
//! let mut answers = String::new();
//! client.read_to_string(&mut answers).await?;
//! assert_eq!(answers, "+OK\r\n:5\r\n+OK\r\n");
//!
//! close.send_replace(true);
//! serving.await?;
//! node.stop().await;
//! # Ok(())
//! # }
//! ```

mod admin;
mod advice;
mod cluster;
mod commands;
mod config;
mod connection;
mod events;
mod memory;
mod shard;
mod support;
#[cfg(test)]
mod tests;

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use quorate_core::{NodeId, Policy};
use quorate_journal::SyncDelay;
use quorate_node::tasks::boxed;
use quorate_node::{Host, LogConfig, Node};
use quorate_placement::MemberReport;
use quorate_placement::Opening;
use quorate_transport::is_loopback;
use rustix::net::sockopt;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::task::JoinSet;

use crate::KvStore;
use admin::member::{Admin, Member};
pub use admin::metrics::ServerMetrics;
pub use admin::users::{InvalidUsers, Right, Users, hash_password};
pub use cluster::ClusterOptions;
use cluster::host::{ShardHost, observe_each_start};
use cluster::ports::{Arrival, on_accept_error};
#[doc(hidden)]
pub use commands::simulated::{SimulatedAnswer, SimulatedCall};
pub use config::{Limits, ServerConfig};
use connection::admission::AdmissionQueue;

use connection::budget::Budget;
use connection::clients::Clients;
pub use connection::descriptors::raise_descriptor_limit;
use connection::encryption::ServerTls;
use connection::stream::Stream;
use connection::{Connection, Shared, descriptors, encryption};
use shard::address::Entrance;
pub use shard::address::{AnnouncedAddress, InvalidAddress};
use shard::node::Backing;
use shard::router::{Route, Router};

/// A server that listens for clients.
#[derive(Debug)]
pub struct Server {
    listener: TcpListener,
    config: ServerConfig,
    disk: SyncDelay,
    users: Option<Users>,
    tls: Option<ServerTls>,
    is_insecure: bool,
    metrics: ServerMetrics,
    unread_max: Duration,
    answer_max: Duration,
    shards: Option<Shards>,
    cluster: ClusterOptions,
    memory_max: Option<u64>,
    split_memory: u64,
    announced: Option<AnnouncedAddress>,
    certificate_valid_for: watch::Receiver<Option<Duration>>,
}

/// Host for the logs of shards, and the source of their configs.
struct Shards {
    host: Host,
    make_log: Arc<cluster::MakeLog>,
    /// `true` if those logs can change their protocol in place.
    can_switch: bool,
}

impl std::fmt::Debug for Shards {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.host.fmt(f)
    }
}

/// Default time limit for requests that arrive together: a little longer than a [`NodeConfig`](quorate_node::NodeConfig)
/// allows for each.
const ANSWER_MAX: Duration = Duration::from_millis(5_100);
/// Time for which a client may read no answers while it sends more requests than may wait.
const UNREAD_MAX: Duration = Duration::from_secs(10);
/// Time without input after which TCP checks if the client is still there.
const KEEPALIVE_AFTER: Duration = Duration::from_secs(60);
/// Interval of further keepalive probes.
const KEEPALIVE_EVERY: Duration = Duration::from_secs(10);
const KEEPALIVE_TRIES: u32 = 6;
/// Number of threads that answer slow reads at the same time.
const SLOW_READS_MAX: usize = 4;
const CROWDED: &str = "-ERR max number of clients reached\r\n";
/// Answer to a client on another machine, with the first word that Redis has for that.
const DENIED: &str = "-DENIED this server has no users, so it serves only its own machine\r\n";

impl Server {
    /// Listens at `host:port`. Port 0 takes a free one.
    ///
    /// # Errors
    /// If the address cannot be listened at.
    pub async fn bind(address: &str, config: ServerConfig) -> io::Result<Self> {
        let listener = TcpListener::bind(address).await?;
        Ok(Self {
            listener,
            config,
            disk: SyncDelay::default(),
            users: None,
            tls: None,
            is_insecure: false,
            metrics: ServerMetrics::default(),
            unread_max: UNREAD_MAX,
            answer_max: ANSWER_MAX,
            shards: None,
            cluster: ClusterOptions::default(),
            memory_max: None,
            split_memory: 0,
            announced: None,
            certificate_valid_for: watch::channel(None).1,
        })
    }

    /// Answers the requests that come in together within `time`, apart from what the client takes to read. The default is
    /// 5.1 s.
    ///
    /// Requests that were not started by then are rejected. Started writes are answered with `UNKNOWN`. Set this a little above
    /// [`ReplicaConfig::request_timeout`](quorate_replica::ReplicaConfig::request_timeout), so that the member can first tell which
    /// writes were surely not applied.
    pub fn with_answer_time(self, time: Duration) -> Self {
        // `Duration::MAX` would overflow the clock.
        let years = Duration::from_hours(30 * 365 * 24);
        Self {
            answer_max: time.min(years),
            ..self
        }
    }

    /// Offers data sets and shards, whose logs run on `host`. The node that is served must be its first log.
    ///
    /// `log` returns the config of a shard for its policy and its voters. Its state has to begin as [`KvStore::without_slots`].
    pub fn with_host(
        self,
        host: Host,
        log: impl Fn(Policy, &[NodeId]) -> LogConfig<KvStore> + Send + Sync + 'static,
    ) -> Self {
        let make_log = Arc::new(move |opening: &Opening| log(opening.policy, &opening.voters));
        let shards = Some(Shards {
            host,
            make_log,
            can_switch: false,
        });
        Self { shards, ..self }
    }

    /// Does the same with logs of `quorate-switch`, so that a new policy needs no copy.
    #[doc(hidden)]
    pub fn with_switchable_host(
        self,
        host: Host,
        log: impl Fn(&Opening) -> LogConfig<KvStore> + Send + Sync + 'static,
    ) -> Self {
        let shards = Some(Shards {
            host,
            make_log: Arc::new(log),
            can_switch: true,
        });
        Self { shards, ..self }
    }

    /// Sets what the keeper of the [host](Self::with_host) tells the others, and what the cluster does by itself.
    pub fn with_cluster(self, cluster: ClusterOptions) -> Self {
        Self { cluster, ..self }
    }

    /// Sets the disk that `QUORATE FAULT disk` slows down. Without one, the command has no effect.
    pub fn with_disk(self, disk: SyncDelay) -> Self {
        Self { disk, ..self }
    }

    /// Serves clients on other machines although it asks for neither a password nor a certificate.
    /// **Whoever reaches the port can then read and change all data.** Default: `false`.
    pub fn with_insecure(self, is_insecure: bool) -> Self {
        Self {
            is_insecure,
            ..self
        }
    }

    /// Asks clients for the password of one of these users. Without them, clients on this machine
    /// may do everything, and others are refused unless they have to show a certificate.
    pub fn with_users(self, users: Users) -> Self {
        let users = Some(users);
        Self { users, ..self }
    }

    /// Refuses writes that add data while the process has `bytes` or more of resident memory. It
    /// has an effect only on Linux.
    pub fn with_max_memory(self, bytes: u64) -> Self {
        let memory_max = Some(bytes);
        Self { memory_max, ..self }
    }

    /// Lets a split exceed [that limit](Self::with_max_memory) by `bytes`, if another host can then
    /// take a part. Default: 0.
    pub fn with_split_memory(self, bytes: u64) -> Self {
        Self {
            split_memory: bytes,
            ..self
        }
    }

    /// Names this address to clients, in `MOVED`, `CLUSTER` and `SENTINEL`, instead of the one at
    /// which the server listens.
    pub fn with_announced_address(self, address: AnnouncedAddress) -> Self {
        let announced = Some(address);
        Self { announced, ..self }
    }

    /// Counts commands, errors and clients in `metrics`.
    pub fn with_metrics(self, metrics: ServerMetrics) -> Self {
        Self { metrics, ..self }
    }

    /// Accepts only encrypted connections.
    #[cfg(feature = "tls")]
    pub fn with_tls(self, tls: ServerTls) -> Self {
        let tls = Some(tls);
        Self { tls, ..self }
    }

    /// Gives the health the time until the first certificate of this host expires.
    #[doc(hidden)]
    pub fn with_certificate_expiry(self, valid_for: watch::Receiver<Option<Duration>>) -> Self {
        Self {
            certificate_valid_for: valid_for,
            ..self
        }
    }

    /// Returns the address at which the server listens.
    ///
    /// # Errors
    /// If the operating system does not tell.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }

    /// Serves clients until `closing` is `true` or its sender is dropped. Then every connection finishes its requests
    /// in progress, within [`CLOSE_GRACE`]. It returns before that if this host was removed from a cluster with a catalog.
    pub async fn serve(self, node: Node<KvStore>, closing: watch::Receiver<bool>) {
        self.serve_boxed(node, closing).await;
    }

    /// Hides the type of the future. Otherwise each program that awaits it would compile the whole
    /// server again.
    #[inline(never)]
    fn serve_boxed(
        self,
        node: Node<KvStore>,
        closing: watch::Receiver<bool>,
    ) -> Pin<Box<dyn Future<Output = ()> + Send>> {
        Box::pin(self.serve_node(node, closing))
    }

    async fn serve_node(mut self, node: Node<KvStore>, closing: watch::Receiver<bool>) {
        let address = self.local_addr().ok();
        // With a contact and no report, it would pass for a release before 0.1.5.
        node.set_report(MemberReport::default().encode()).await;
        let announced = self.announced.take().zip(address);
        let announced = announced.map(|(it, address)| it.or_port(address.port()));
        if let Some(address) = address {
            admin::overview::tell_client_address(&node, address, announced.as_ref(), false).await;
        }
        let first = Backing::new(node.clone(), self.config.policy, self.disk.clone());
        let has_host = self.shards.is_some();
        let mut router = Router::new(first.id(), first, &self.config, has_host);
        router.announced = announced;
        router.view.certificate_valid_for = self.certificate_valid_for.clone();
        let router = Arc::new(router);
        self.metrics.follow(&router);
        let (arrivals, arrived) = mpsc::channel(1);
        // A task of its own, so that a connection that is accepted does not poll all of it.
        let mut shards = JoinSet::new();
        if let Some((logs, address)) = self.shards.take().zip(address) {
            router.keeping.can_switch.get_or_init(|| logs.can_switch);
            let host = ShardHost::new(logs.host, logs.make_log, Arc::clone(&router), address);
            shards.spawn(boxed(host.run(std::mem::take(&mut self.cluster), arrivals)));
        }
        tokio::select! {
            never = cluster::first_log::keep_view(&router) => match never {},
            Some(Ok(())) = shards.join_next() => {}
            never = observe_each_start(&node, router.first.state.clone()) => match never {},
            never = admin::health::log_fetches(&node) => match never {},
            never = shard::space::free_space(&node) => match never {},
            never = memory::keep_limit(self.memory_max, self.split_memory, &router) => match never {},
            () = self.serve_router(Arc::clone(&router), arrived, closing) => {}
        }
    }

    async fn serve_router<M: Member>(
        mut self,
        router: Arc<Router<M>>,
        arrived: mpsc::Receiver<Arrival>,
        closing: watch::Receiver<bool>,
    ) {
        let limits = &mut self.config.limits;
        limits.connections_max = descriptors::clients_max(limits.connections_max, 0);
        let Route {
            member,
            state,
            evaluator,
            ..
        } = &router.first;
        let checks_clients =
            self.users.is_some() || self.tls.as_ref().is_some_and(ServerTls::verifies_clients);
        let shared = Arc::new(Shared {
            metrics: self.metrics,
            large_requests: Budget::new(self.config.limits.large_requests_bytes_max),
            config: self.config,
            admission: AdmissionQueue::new(),
            read_ahead: 0.into(),
            slow_reads: Arc::new(Semaphore::new(SLOW_READS_MAX)),
            clients: Clients::default(),

            unread_max: self.unread_max,
            answer_max: self.answer_max,
            users: self.users,
            is_local_only: !checks_clients && !self.is_insecure,
            memory_max: self.memory_max,
        });
        tokio::select! {
            never = shared.admission.attend() => match never {},
            never = state.stay_attached(member) => match never {},
            never = state.events.deliver(|| router.map().is_leaderless(0)) => match never {},
            never = admin::sentinel::announce_primaries(&router) => match never {},
            never = evaluator.serve(member.clone()) => match never {},
            () = take_all((self.listener, arrived, self.tls), &router, &shared, closing) => {}
        }
    }
}

/// Accepts connections until the server closes, and waits for the remaining ones.
async fn take_all<M: Member>(
    (listener, mut arrived, tls): (TcpListener, mpsc::Receiver<Arrival>, Option<ServerTls>),
    router: &Arc<Router<M>>,
    shared: &Arc<Shared>,
    mut closing: watch::Receiver<bool>,
) {
    let mut listener = Some(listener);
    let mut connections = JoinSet::new();
    let (mut last_id, mut maps) = (0, router.maps.subscribe());
    maps.mark_changed();
    let wanted = shared.config.limits.connections_max;
    let (mut ports, mut connections_max) = (0, wanted);
    loop {
        let (stream, address, entrance) = tokio::select! {
            // An error means that the sender is gone, so the server closes as well.
            () = async { drop(closing.wait_for(|closing| *closing).await) } => break,
            Some(_) = connections.join_next() => continue,
            Ok(()) = maps.changed() => {
                // A client whose connection is refused knows that nothing was done.
                listener.take_if(|_| router.refuses_clients());
                let now = maps.borrow_and_update().ports();
                if std::mem::replace(&mut ports, now) != now {
                    connections_max = descriptors::clients_max(wanted, ports);
                    shared.clients.keep_oldest(connections_max);
                }
                continue;
            }
            Some(arrival) = arrived.recv() => arrival,
            Some(accepted) = async { Some(listener.as_ref()?.accept().await) } => match accepted {
                Ok((stream, address)) => (stream, address, Entrance::default()),
                Err(error) => {
                    on_accept_error(&error).await;
                    continue;
                }
            },
        };
        last_id += 1;
        let is_denied = shared.is_local_only && !is_loopback(address.ip());
        if is_denied || connections.len() >= connections_max {
            if tls.is_none() {
                refuse(&stream, if is_denied { DENIED } else { CROWDED });
            }
            continue;
        }
        if let Err(error) = keep_alive(&stream) {
            tracing::debug!(%error, "no keepalive for a client");
        }
        let (router, shared) = (router.clone(), shared.clone());
        let connection =
            move |stream| Connection::new(stream, last_id, address, entrance, router, shared);
        let Some(tls) = tls.clone() else {
            connections.spawn(boxed(connection(Stream::new(stream, None)).run()));
            continue;
        };
        connections.spawn(boxed(async move {
            match encryption::accept(stream, &tls).await {
                Ok(stream) => connection(stream).run().await,
                Err(error) => on_tls_error(address, &error),
            }
        }));
    }
    shared.clients.close();
    let finished = async { while connections.join_next().await.is_some() {} };
    // Dropping the set ends those that have not finished.
    let _ = tokio::time::timeout(CLOSE_GRACE, finished).await;
}

/// Time that a closing server gives its connections to finish.
pub const CLOSE_GRACE: Duration = Duration::from_secs(2);

/// Enables keepalive, because the connection of a client that vanished would stay forever.
fn keep_alive(stream: &TcpStream) -> io::Result<()> {
    sockopt::set_socket_keepalive(stream, true)?;
    sockopt::set_tcp_keepidle(stream, KEEPALIVE_AFTER)?;
    sockopt::set_tcp_keepintvl(stream, KEEPALIVE_EVERY)?;
    sockopt::set_tcp_keepcnt(stream, KEEPALIVE_TRIES)?;
    Ok(())
}

/// Rejects a client with the reason. So short an answer fits into the buffer of any new socket.
fn refuse(stream: &TcpStream, reason: &str) {
    let _ = stream.try_write(reason.as_bytes());
}

/// Logs a failed handshake. Port scans and health checks connect and say nothing, so these are no warnings.
fn on_tls_error(address: SocketAddr, error: &io::Error) {
    if error.kind() == io::ErrorKind::UnexpectedEof {
        tracing::debug!(%address, "a client left before it was encrypted");
    } else {
        tracing::warn!(%address, %error, "no encrypted connection with a client");
    }
}
