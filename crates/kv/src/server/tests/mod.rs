//! The server with a member that the test controls, on real sockets.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

mod events;
mod hostile;
mod pipeline;
mod reads;
mod routing;
#[cfg(feature = "scripts")]
mod scripts;
mod topology;
mod transactions;
mod unread;

use std::collections::VecDeque;
use std::future::Future;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{
    ApplyContext, ClusterId, Epoch, NodeId, Policy, Position, ReadOptions, ReadStamp, Rejection,
    RequestError, RoleKind, SessionError, SessionId, StateMachine, Timestamp,
};
use quorate_node::{
    Applied, Backup, FoundingError, Leadership, Node, NodeConfig, OrderError, Promoted,
};
use quorate_placement::Service;
use quorate_raft::{Raft, RaftConfig};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::task::JoinHandle;

use super::{Limits, Server, ServerConfig};
use crate::KvStore;
use crate::catalog::ShardId;
use crate::server::admin::member::{Admin, FaultOrder};
use crate::server::admin::members::{MemberOrder, Ordered};
use crate::server::admin::order::{DirectOrder, PromoteOrder};
use crate::server::admin::status::{Status, StoreStatus};
use crate::server::cluster::ports::Arrival;
use crate::server::shard::Shard;
use crate::server::shard::address::ClientAddress;
use crate::server::shard::router::Map;
use crate::server::shard::router::Router;
use crate::store::{KvSnapshot, Observer, Reply};

/// Member that applies every write at once, but answers only when the test allows it.
#[derive(Clone)]
struct Fake {
    state: Arc<Mutex<State>>,
    /// A permit for each answer.
    allowed: Arc<Semaphore>,
}

#[derive(Default)]
struct State {
    store: KvStore,
    /// Calls in order: `w` for a write, `r` for a read.
    seen: String,
    failures: VecDeque<RequestError>,
    faults: Vec<FaultOrder>,
    places: Vec<(SessionId, u64)>,
    directed: Vec<DirectOrder>,
    leaderless: bool,
    is_disk_full: bool,
    burst_bytes: Option<usize>,
    /// Version of the stored commands that every member knows, if it is later than 1.
    version: u16,
    /// Number of the commands that were proposed, and their size with that of their replies.
    writes: u64,
    bytes: usize,
    /// Log time, less one.
    time: u64,
    /// Command of another member that is applied right after the next read.
    after_read: Option<Bytes>,
}

const UNLIMITED: usize = Semaphore::MAX_PERMITS / 2;

impl Fake {
    fn new(allowed: usize) -> Self {
        Self {
            state: Arc::default(),
            allowed: Arc::new(Semaphore::new(allowed)),
        }
    }

    fn seen(&self) -> String {
        self.state.lock().unwrap().seen.clone()
    }

    /// Waits until these calls have arrived, and a little longer for calls that must not follow.
    async fn saw(&self, expected: &str) {
        let wait = async {
            while self.seen().len() < expected.len() {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        };
        let _ = tokio::time::timeout(Duration::from_secs(5), wait).await;
        tokio::time::sleep(Duration::from_millis(20)).await;
        assert_eq!(self.seen(), expected);
    }
}

/// Returns the outcome of a command once there are permits.
async fn tell(
    allowed: Arc<Semaphore>,
    permits: u32,
    outcome: Result<Applied<Reply>, RequestError>,
) -> Result<Applied<Reply>, RequestError> {
    allowed.acquire_many(permits).await.unwrap().forget();
    outcome
}

impl Shard for Fake {
    fn propose(
        &self,
        place: Option<(SessionId, u64)>,
        command: Bytes,
    ) -> impl Future<Output = Result<Applied<Reply>, RequestError>> + Send + use<> {
        let allowed = self.allowed.clone();
        let outcome = {
            let mut state = self.state.lock().unwrap();
            let common = state.version.max(1);
            if let Some(reply) = state.store.reject_above(&command, common) {
                let position = Position(1);
                return tell(allowed, 0, Ok(Applied { position, reply }));
            }
            state.seen.push('w');
            state.places.extend(place);
            (state.writes, state.bytes) = (state.writes + 1, state.bytes + command.len());
            let at = ApplyContext {
                position: Position(state.writes),
                time: Timestamp(state.time + 1),
            };
            state.failures.pop_front().map_or(Ok(()), Err).map(|()| {
                let (position, reply) = (Position(1), state.store.apply(at, &command));
                if let Reply::Bulk(bytes) = &reply {
                    state.bytes += bytes.len();
                }
                Applied { position, reply }
            })
        };
        tell(allowed, 1, outcome)
    }

    async fn open_session(&self, ttl: Duration) -> Result<SessionId, RequestError> {
        Ok(SessionId(ttl.as_millis() as u64))
    }

    async fn close_session(&self, _: SessionId) -> Result<(), RequestError> {
        Err(SessionError::Expired.into())
    }

    async fn read<R: Send + 'static>(
        &self,
        call: ReadOptions,
        query: impl FnOnce(&KvStore, Timestamp) -> R + Send + 'static,
    ) -> Result<(R, ReadStamp), RequestError> {
        self.state.lock().unwrap().seen.push('r');
        self.allowed.acquire().await.unwrap().forget();
        let mut state = self.state.lock().unwrap();
        if let Some(failure) = state.failures.pop_front() {
            return Err(failure);
        }
        let (time, applied) = (state.store.time(), Position(1).max(call.after));
        let found = query(&state.store, time);
        if let Some(command) = state.after_read.take() {
            state.store.apply(
                ApplyContext {
                    position: applied,
                    time,
                },
                &command,
            );
        }
        Ok((
            found,
            ReadStamp {
                level: call.level,
                applied,
                behind: None,
            },
        ))
    }

    fn knows_leader(&self) -> bool {
        !self.state.lock().unwrap().leaderless
    }

    fn is_disk_full(&self) -> bool {
        self.state.lock().unwrap().is_disk_full
    }

    fn burst_bytes(&self) -> usize {
        self.state.lock().unwrap().burst_bytes.unwrap_or(1 << 20)
    }

    async fn observe(&self, observer: Arc<dyn Observer>) -> Result<(), RequestError> {
        self.state.lock().unwrap().store.observe(observer);
        Ok(())
    }
}

impl Admin for Fake {
    fn id(&self) -> NodeId {
        NodeId(1)
    }

    fn leadership(&self) -> watch::Receiver<Leadership> {
        let (role, epoch) = (RoleKind::Leader, Epoch::default());
        watch::channel(Leadership {
            role,
            epoch,
            leader: Some(NodeId(1)),
        })
        .1
    }

    fn client_address(&self, _: NodeId) -> Option<ClientAddress> {
        None
    }

    /// Returns that of a real member that leads alone.
    async fn status(&self) -> Status {
        let id = self.id();
        let config = NodeConfig::in_memory(ClusterId(1), id);
        let node = Node::start::<Raft>(config, RaftConfig::new(id, &[id]), KvStore::new);
        let node = node.await.unwrap();
        node.leadership()
            .wait_for(|now| now.leader.is_some())
            .await
            .unwrap();
        Status::of(&node, Policy::default()).await
    }

    async fn store(&self) -> Option<StoreStatus> {
        None
    }

    fn peers(&self) -> Vec<NodeId> {
        vec![NodeId(2), NodeId(3)]
    }

    fn direct(&self, order: DirectOrder) -> Result<(), RequestError> {
        let mut state = self.state.lock().unwrap();
        state.directed.push(order);
        state.failures.pop_front().map_or(Ok(()), Err)
    }

    fn why_empty(&self) -> Option<String> {
        None
    }

    async fn init(&self) -> Result<(), FoundingError> {
        Err(FoundingError::NotEmpty)
    }

    async fn found(&self) -> Result<(), FoundingError> {
        Err(FoundingError::NotEmpty)
    }

    async fn promote(&self, order: PromoteOrder) -> Result<Promoted, OrderError> {
        if order.force {
            return Err(Rejection::Unsupported.into());
        }
        let (round, node) = (order.round.unwrap_or(2), NodeId(1));
        Ok(Promoted {
            epoch: Epoch { round, node },
            missing: order.round,
        })
    }

    async fn order(&self, order: MemberOrder) -> Result<Ordered, OrderError> {
        match order {
            MemberOrder::Change(_) => Ok(Ordered::Changed(Position(7))),
            MemberOrder::Transfer(_) => Err(OrderError::Undecided),
            MemberOrder::Snapshot => Err(OrderError::Empty),
        }
    }

    async fn backup(&self) -> Result<Backup<KvSnapshot>, RequestError> {
        Err(RequestError::Stopped)
    }

    fn fault(&self, order: &FaultOrder) {
        self.state.lock().unwrap().faults.push(order.clone());
    }
}

fn config() -> ServerConfig {
    ServerConfig {
        policy: Policy::default(),
        limits: Limits::default(),
        allow_faults: false,
    }
}

/// Running server, with the means to close it.
struct Running {
    address: String,
    /// Takes clients that have connected at the port of a data set.
    arrivals: mpsc::Sender<Arrival>,
    close: watch::Sender<bool>,
    serving: JoinHandle<()>,
}

async fn serve(member: &Fake, config: ServerConfig) -> Running {
    let server = Server::bind("127.0.0.1:0", config).await.unwrap();
    run(member, server)
}

/// Starts a server whose members all know this version of the stored commands.
async fn updated(version: u16, allowed: usize) -> (Fake, Running, Client) {
    let member = Fake::new(allowed);
    member.state.lock().unwrap().version = version;
    let server = serve(&member, config()).await;
    let client = Client::connect(&server).await;
    (member, server, client)
}

fn run(member: &Fake, server: Server) -> Running {
    let router = Router::new(member.id(), member.clone(), &server.config, false);
    router.publish(Map::new(
        member.id(),
        None,
        [].into(),
        impatient(),
        &router.first,
        &[],
    ));
    run_router(&Arc::new(router), server)
}

/// Returns a service in which no request waits for an election.
fn impatient() -> Service {
    Service {
        leaderless: (0..3).map(|id| ShardId::new(id).into()).collect(),
        ..Service::default()
    }
}

fn run_router(router: &Arc<Router<Fake>>, server: Server) -> Running {
    let (address, (close, closing)) = (server.local_addr().unwrap(), watch::channel(false));
    let (arrivals, arrived) = mpsc::channel(1);
    let serving = server.serve_router(Arc::clone(router), arrived, closing);
    Running {
        address: address.to_string(),
        arrivals,
        close,
        serving: tokio::spawn(serving),
    }
}

struct Client(TcpStream);

impl Client {
    async fn connect(server: &Running) -> Self {
        Self(TcpStream::connect(&server.address).await.unwrap())
    }

    async fn send(&mut self, bytes: impl AsRef<[u8]>) {
        self.0.write_all(bytes.as_ref()).await.unwrap();
    }

    /// Reads the expected text. Panics on any other.
    async fn expect(&mut self, expected: &str) {
        let mut said = vec![0; expected.len()];
        let mut length = 0;
        let read = async {
            while length < said.len() {
                match self.0.read(&mut said[length..]).await {
                    Ok(0) | Err(_) => break,
                    Ok(more) => length += more,
                }
            }
        };
        let _ = tokio::time::timeout(Duration::from_secs(5), read).await;
        let said = said[..length].escape_ascii().to_string();
        assert_eq!(said, expected.as_bytes().escape_ascii().to_string());
    }

    /// Sends a request with these words, and returns the answer with spaces for line breaks.
    async fn call(&mut self, words: &[&str]) -> String {
        let bulks = words
            .iter()
            .map(|word| format!("${}\r\n{word}\r\n", word.len()));
        let bulks = bulks.collect::<Vec<_>>().concat();
        self.ask(&format!("*{}\r\n{bulks}", words.len())).await
    }

    /// Sends requests, and returns their answers with spaces for line breaks.
    async fn ask(&mut self, requests: &str) -> String {
        self.send(format!("{requests}\r\nECHO last\r\n")).await;
        self.until("$4\r\nlast\r\n").await
    }

    /// Reads up to `end`, and returns what came before with spaces for line breaks.
    async fn until(&mut self, end: &str) -> String {
        let mut said = Vec::new();
        while !said.ends_with(end.as_bytes()) {
            let read = tokio::time::timeout(Duration::from_secs(60), self.0.read_buf(&mut said));
            let last = |said: &[u8]| {
                said[said.len().saturating_sub(200)..]
                    .escape_ascii()
                    .to_string()
            };
            assert!(
                read.await.is_ok_and(|read| read.unwrap() > 0),
                "{}",
                last(&said)
            );
        }
        let said = String::from_utf8_lossy(&said[..said.len() - end.len()]);
        said.trim_end().replace("\r\n", " ")
    }

    /// Reads to the end of the connection.
    async fn rest(&mut self) -> String {
        let mut rest = Vec::new();
        let read = self.0.read_to_end(&mut rest);
        let _ = tokio::time::timeout(Duration::from_secs(5), read)
            .await
            .expect("it ends");
        rest.escape_ascii().to_string()
    }

    async fn expect_end(&mut self) {
        assert_eq!(self.rest().await, "");
    }
}
