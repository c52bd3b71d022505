//! Shards of this host: their tasks, the map of the connections, and the ports of data sets.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::fmt::Display;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_core::{NodeId, RequestError};
use quorate_node::{Host, Node, StopReason};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::MakeLog;
use crate::KvStore;
use crate::catalog::{Catalog, Shard, ShardId};
use crate::reconciler::{keep_logs, lead};
use crate::server::admin::health::log_fetches;
use crate::server::admin::overview::{client_address, peer_address, tell_client_address};
use crate::server::config::ServerConfig;
use crate::server::shard::ShardState;
use crate::server::shard::address::Entrance;
use crate::server::shard::joining::Joining;
use crate::server::shard::node::Backing;
use crate::server::shard::router::{KnownHost, Map, Route, Router};
use crate::server::shard::space::{free_space, free_space_of_moved_slots};
use crate::server::support::lock;
use crate::store::{Observer, Slots};

/// Time between two looks at the addresses and links of the other hosts.
const LOOK_EVERY: Duration = Duration::from_millis(100);

/// Client that has connected at the port of a data set.
pub(crate) type Arrival = (TcpStream, SocketAddr, Entrance);

/// Value whose task ends when it is dropped.
type WithTask<T> = (T, JoinSet<()>);

/// Logs of this host, and what the server has for each.
pub(crate) struct ShardHost {
    pub(super) id: NodeId,
    pub(super) host: Host,
    pub(super) make_log: Arc<MakeLog>,
    pub(super) router: Arc<Router<Backing>>,
    pub(super) began: Instant,
    /// Address of the client port.
    address: SocketAddr,
    open: Mutex<BTreeMap<ShardId, WithTask<Route<Backing>>>>,
    data_sets: Mutex<BTreeMap<u16, WithTask<Arc<ShardState>>>>,
}

impl ShardHost {
    pub(crate) fn new(
        host: Host,
        make_log: Arc<MakeLog>,
        router: Arc<Router<Backing>>,
        address: SocketAddr,
    ) -> Arc<Self> {
        Arc::new(Self {
            id: router.map().own,
            host,
            make_log,
            router,
            began: Instant::now(),
            address,
            open: Mutex::default(),
            data_sets: Mutex::default(),
        })
    }

    /// Runs the shards once there is a catalog. Until then it only waits.
    pub(crate) async fn run(self: Arc<Self>, arrivals: mpsc::Sender<Arrival>) -> Infallible {
        /// The tasks hold the host, so they have to be ended.
        struct Tasks(Arc<ShardHost>);

        impl Drop for Tasks {
            fn drop(&mut self) {
                lock(&self.0.open).clear();
                lock(&self.0.data_sets).clear();
            }
        }

        let (first, mut news) = (&self.router.first, self.router.news().subscribe());
        let catalog = loop {
            let attached = first.state.attach(&first.member).await;
            match (attached, self.catalog().await) {
                (Ok(()), Ok(Some(catalog))) => break catalog,
                (Ok(()), Ok(None)) => drop(news.changed().await),
                _ => sleep(LOOK_EVERY).await,
            }
        };
        first.state.version.on_update();
        self.publish(catalog, &mut BTreeMap::new());
        let _tasks = Tasks(Arc::clone(&self));
        tokio::select! {
            never = self.keep_map() => never,
            never = self.keep_ports(arrivals) => never,
            never = free_space_of_moved_slots(&first.member.node, 0, news) => never,
            never = keep_logs(&self) => never,
            never = lead(&self, ShardId::FIRST) => never,
        }
    }

    async fn catalog(&self) -> Result<Option<Arc<Catalog>>, RequestError> {
        let first = &self.router.first.member.node;
        first.inspect(|store, _| store.catalog().cloned()).await
    }

    pub(super) fn node(&self, id: ShardId) -> Result<Node<KvStore>, RequestError> {
        if id == ShardId::FIRST {
            return Ok(self.router.first.member.node.clone());
        }
        let open = lock(&self.open);
        let (route, _) = open.get(&id).ok_or(RequestError::Stopped)?;
        Ok(route.member.node.clone())
    }

    /// Serves a log that was opened.
    pub(super) fn adopt(self: &Arc<Self>, id: ShardId, shard: &Shard, node: Node<KvStore>) {
        let (first, policy) = (&self.router.first, shard.policy);
        let member = Backing::new(node, policy, first.member.disk.clone());
        let config = ServerConfig {
            policy,
            ..self.router.config.clone()
        };
        let scripts = Arc::clone(&first.evaluator.scripts);
        let route = Route::new(id, member, self.state_of(shard.data_set), config, scripts);
        // Queued before any command of a client.
        let joining = Joining::new(Arc::clone(&route.state), shard.hosts.contains(&self.id));
        let observer = Arc::clone(&joining);
        let attached = route
            .member
            .node
            .inspect(|store, _| store.observe(observer));
        let (this, own, mut task) = (Arc::clone(self), route.clone(), JoinSet::new());
        let mut open = lock(&self.open);
        task.spawn(async move {
            let _ = attached.await;
            let reason = this.serve(&own, joining).await;
            if !matches!(reason, StopReason::Asked) {
                this.on_failure(id, &reason);
            }
            this.forget(id);
        });
        open.insert(id, (route, task));
        lock(&self.router.failures).remove(&id);
        self.router.news().send_replace(());
    }

    /// Does the work beside a log until it ends.
    async fn serve(self: &Arc<Self>, route: &Route<Backing>, joining: Arc<Joining>) -> StopReason {
        let Backing {
            node, leaderless, ..
        } = &route.member;
        tell_client_address(node, self.address, self.router.announced.as_ref()).await;
        tokio::select! {
            reason = node.stopped() => reason,
            () = leaderless.clone().follow(node.leadership()) => node.stopped().await,
            never = self.await_own_turn(route.id, &joining) => match never {},
            never = observe_each_start(node, joining.clone()) => match never {},
            never = route.evaluator.serve(route.member.clone()) => match never {},
            never = log_fetches(node) => match never {},
            never = free_space(node) => match never {},
            never = free_space_of_moved_slots(node, 1, self.router.news().subscribe()) => match never {},
            never = lead(self, route.id) => match never {},
        }
    }

    /// Lets subscribers hear of a shard once this host serves it.
    async fn await_own_turn(&self, id: ShardId, joining: &Joining) -> Infallible {
        let holds = |map: &Map<_>| map.catalog.shards.get(&id).is_some_and(|it| map.holds(it));
        let mut maps = self.router.maps.subscribe();
        let _ = maps.wait_for(|map| holds(map)).await.map(drop);
        joining.begin_to_serve();
        std::future::pending().await
    }

    /// Stops serving a log.
    pub(super) fn forget(&self, id: ShardId) -> Option<Node<KvStore>> {
        let (route, _) = lock(&self.open).remove(&id)?;
        self.router.news().send_replace(());
        Some(route.member.node)
    }

    pub(super) fn on_failure(&self, id: ShardId, why: &dyn Display) {
        let why = crate::config::with_flags(&why.to_string());
        let before = lock(&self.router.failures).insert(id, (Instant::now(), why.clone()));
        if before.is_none_or(|(_, before)| before != why) {
            tracing::error!(shard = %id, why, "the log of a shard does not run");
        }
    }

    fn state_of(&self, database: u16) -> Arc<ShardState> {
        if database == 0 {
            return Arc::clone(&self.router.first.state);
        }
        let mut all = lock(&self.data_sets);
        let (state, _) = all.entry(database).or_insert_with(|| {
            let state = Arc::new(ShardState::of_data_set(
                database,
                self.router.news().clone(),
            ));
            let (own, router, mut task) = (state.clone(), self.router.clone(), JoinSet::new());
            task.spawn(async move {
                match own
                    .events
                    .deliver(|| router.map().is_leaderless(database))
                    .await {}
            });
            (state, task)
        });
        Arc::clone(state)
    }

    async fn keep_map(&self) -> Infallible {
        let (mut news, mut addresses) = (self.router.news().subscribe(), BTreeMap::new());
        loop {
            if let Ok(Some(catalog)) = self.catalog().await {
                self.publish(catalog, &mut addresses);
            }
            let _ = timeout(LOOK_EVERY, news.changed()).await;
        }
    }

    /// Gives the connections a new map if anything has changed. The shards have been told these `addresses` of hosts.
    fn publish(&self, catalog: Arc<Catalog>, addresses: &mut BTreeMap<NodeId, String>) {
        let first = &self.router.first;
        let node = &first.member.node;
        let (members, links) = (node.status().borrow().configuration.clone(), node.links());
        let mut hosts = BTreeMap::new();
        for id in members.members().iter().map(|member| member.id) {
            let mut lanes = links.iter().filter(|lane| lane.peer == id);
            let is_up = id == self.id || lanes.any(|lane| lane.outgoing.connected_for.is_some());
            let address = client_address(node, id);
            hosts.insert(id, KnownHost { address, is_up });
            if let Some(address) =
                peer_address(node, id).filter(|it| id != self.id && !it.is_empty())
                && addresses.insert(id, address.clone()).as_ref() != Some(&address)
            {
                self.host.set_peer_of_named_logs(id, address);
            }
        }
        let open = lock(&self.open);
        let others: Vec<_> = open.values().map(|(route, _)| route).collect();
        let former = self.router.map();
        let has = |route: &&Route<_>| {
            let known = former.routes.get(&route.id);
            known.is_some_and(|it| Arc::ptr_eq(&it.evaluator, &route.evaluator))
        };
        if Arc::ptr_eq(&former.catalog, &catalog)
            && former.hosts == hosts
            && former.routes.len() == others.len() + 1
            && others.iter().all(has)
        {
            return;
        }
        let map = Map::new(self.id, Some(catalog), hosts, first, &others);
        drop(open);
        // First, because a new subscriber checks the map after it has subscribed.
        let map = self.router.publish(map);
        end_subscriptions(&former, &map);
        self.router.news().send_replace(());
    }

    /// Listens at the port of each data set that has one.
    async fn keep_ports(&self, arrivals: mpsc::Sender<Arrival>) -> Infallible {
        let (mut ports, mut failed) = (BTreeMap::new(), BTreeSet::new());
        let mut maps = self.router.maps.subscribe();
        loop {
            let catalog = Arc::clone(&maps.borrow_and_update().catalog);
            let all = catalog.data_sets.iter();
            let wanted: BTreeSet<_> = all.map(|(number, it)| (*number, it.port_offset)).collect();
            ports.retain(|port, _| wanted.contains(port));
            for (database, offset) in wanted {
                if offset == 0 || ports.contains_key(&(database, offset)) {
                    continue;
                }
                match listen(
                    self.address,
                    Entrance { database, offset },
                    arrivals.clone(),
                )
                .await
                {
                    Ok(task) => drop(ports.insert((database, offset), task)),
                    Err(error) if failed.insert((database, offset)) => {
                        tracing::error!(database, offset, %error, "cannot listen at the port of a data set");
                    }
                    Err(_) => {}
                }
            }
            let _ = timeout(10 * LOOK_EVERY, maps.changed()).await;
        }
    }
}

async fn listen(
    client_port: SocketAddr,
    entrance: Entrance,
    arrivals: mpsc::Sender<Arrival>,
) -> std::io::Result<JoinSet<()>> {
    let port = client_port.port().checked_add(entrance.offset);
    let port = port.ok_or_else(|| std::io::Error::other("it is above 65535"))?;
    let (listener, mut task) = (
        TcpListener::bind((client_port.ip(), port)).await?,
        JoinSet::new(),
    );
    task.spawn(async move {
        loop {
            match listener.accept().await {
                Ok((stream, address)) => drop(arrivals.send((stream, address, entrance)).await),
                Err(error) => on_accept_error(&error).await,
            }
        }
    });
    Ok(task)
}

/// Waits a moment if a connection could not be accepted, because file descriptors may be used up. There is no need to
/// wait if the client has already left.
pub(crate) async fn on_accept_error(error: &std::io::Error) {
    tracing::warn!(%error, "cannot accept a client");
    if !matches!(
        error.kind(),
        std::io::ErrorKind::ConnectionAborted | std::io::ErrorKind::ConnectionReset
    ) {
        sleep(Duration::from_millis(50)).await;
    }
}

/// Observes the new state of a log that was repaired. Its leader changes before it serves.
pub(crate) async fn observe_each_start(
    node: &Node<KvStore>,
    observer: Arc<dyn Observer>,
) -> Infallible {
    let (status, mut leadership) = (node.status(), node.leadership());
    let mut known = status.borrow().life;
    while leadership.changed().await.is_ok() {
        let (life, own) = (status.borrow().life, Arc::clone(&observer));
        if life != known && node.inspect(|store, _| store.observe(own)).await.is_ok() {
            known = life;
            observer.on_gap();
        }
    }
    std::future::pending().await
}

/// Disconnects the subscribers of each data set of which this host has lost slots, because they would miss events.
fn end_subscriptions(former: &Map<Backing>, map: &Map<Backing>) {
    let holds = |map: &Map<_>, id, shard: &Shard| map.holds(shard) && map.routes.contains_key(&id);
    for (id, old) in former
        .catalog
        .serving()
        .filter(|(id, old)| holds(former, *id, old))
    {
        let overlaps = |new: Slots| new.start() < old.slots.end() && old.slots.start() < new.end();
        let mut heirs = map
            .shards(old.data_set)
            .filter(|(_, new)| overlaps(new.slots));
        if !heirs.all(|(id, new)| holds(map, id, new)) {
            former.routes[&id].state.events.changes.on_gap();
        }
    }
}
