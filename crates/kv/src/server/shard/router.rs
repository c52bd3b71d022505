//! The map, which names the shard of each slot, and the router, which has the latest map.
//!
//! There is always a map. A cluster without a catalog has one with a single shard, the first log.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use quorate_core::{Durability, NodeId, Policy, ReadLevel};
use quorate_placement::{Availability, Service};
use tokio::sync::watch;
use tokio::time::{timeout, timeout_at};

use super::ShardState;
use super::address::ClientAddress;
use super::client_maps::ClientMaps;
use super::evaluator::Evaluator;
use super::keeper::Keeping;
use super::topology::History;
use super::view::SharedView;
use crate::catalog::{Catalog, Shard, ShardId};
use crate::server::commands::answer::{Answer, NO_ANSWER, NO_DATABASE, refused};
use crate::server::commands::script::Scripts;
use crate::server::config::ServerConfig;
use crate::server::support::Deadline;
use crate::store::KvStore;

/// Longest time between two looks at something that [`Router::news`] should announce.
pub(crate) const LOOK_EVERY: Duration = Duration::from_millis(50);

/// Everything that a connection needs to execute commands on one shard.
#[derive(Clone, Debug)]
pub(crate) struct Route<M> {
    pub(crate) id: ShardId,
    pub(crate) policy: Policy,
    pub(crate) member: M,
    /// That of its data set.
    pub(crate) state: Arc<ShardState>,
    pub(crate) evaluator: Arc<Evaluator>,
    /// Number that is added to its log indexes for clients. The map sets it.
    pub(crate) index_base: u64,
    /// `true` if its keys can move to another shard. The map sets it.
    pub(crate) keys_can_move: bool,
    /// `true` if the view counts it as without a leader. The map sets it.
    was_leaderless: bool,
    /// `true` if the view names another host for its requests. The map sets it.
    pub(crate) has_substitute: bool,
}

impl<M> Route<M> {
    pub(crate) fn new(
        id: ShardId,
        member: M,
        state: Arc<ShardState>,
        config: ServerConfig,
        scripts: Arc<Scripts>,
    ) -> Self {
        Self {
            id,
            policy: config.policy,
            member,
            evaluator: Arc::new(Evaluator::new(Arc::clone(&state), config, scripts)),
            state,
            index_base: 0,
            keys_can_move: false,
            was_leaderless: false,
            has_substitute: false,
        }
    }
}

impl<M: super::Shard> Route<M> {
    /// Returns `true` if requests should not wait for a leader. The view learns a moment later than
    /// the log that there is one again.
    pub(crate) fn is_leaderless(&self) -> bool {
        self.was_leaderless && !self.member.knows_leader()
    }
}

/// Members of the first log, with their addresses for clients if they have told them.
pub(crate) type Hosts = BTreeMap<NodeId, Option<ClientAddress>>;

/// Shards of a cluster at one moment.
#[derive(Debug)]
pub(crate) struct Map<M> {
    pub(crate) own: NodeId,
    pub(crate) catalog: Arc<Catalog>,
    /// `false` as long as no catalog was read from the first log. Then `hosts` is empty.
    pub(crate) is_stored: bool,
    pub(crate) hosts: Hosts,
    pub(crate) service: Service,
    /// Logs that may serve on this host.
    pub(crate) routes: BTreeMap<ShardId, Arc<Route<M>>>,
    pub(crate) history: History,
    /// Shards of each data set in the order of their slots, so that a request needs one search.
    spans: BTreeMap<u16, Vec<Span<M>>>,
}

/// Shard that has the slots from `start` to the next span.
#[derive(Debug)]
struct Span<M> {
    start: u16,
    id: ShardId,
    is_held: bool,
    is_led: bool,
    /// `true` while it moves here. Other hosts may learn first that it has arrived.
    is_arriving: bool,
    route: Option<Arc<Route<M>>>,
}

impl<M: super::Shard> Map<M> {
    /// Creates the map of host `own`, on which the `first` log and the `others` are open.
    pub(crate) fn new(
        own: NodeId,
        stored: Option<Arc<Catalog>>,
        hosts: Hosts,
        service: Service,
        first: &Route<M>,
        others: &[&Route<M>],
    ) -> Self {
        let is_stored = stored.is_some();
        let catalog = stored.unwrap_or_else(|| Arc::new(Catalog::of_first_log(first.policy)));
        let routes = others.iter().copied().chain([first]).map(|route| {
            let availability = service.availability(route.id.into());
            // Each host has its own settings for the first log.
            let shard = catalog
                .shards
                .get(&route.id)
                .filter(|_| route.id != ShardId::FIRST);
            let route = Route {
                policy: shard.map_or(route.policy, |shard| shard.policy),
                was_leaderless: service.leaderless.contains(&route.id.into()),
                has_substitute: matches!(availability, Availability::At(_)),
                index_base: catalog.shards.get(&route.id).map_or(0, |it| it.index_base),
                keys_can_move: is_stored,
                ..route.clone()
            };
            (route.id, Arc::new(route))
        });
        let mut map = Self {
            own,
            routes: routes.collect(),
            catalog,
            is_stored,
            hosts,
            history: History::default(),
            service,
            spans: BTreeMap::new(),
        };
        let changes = map.catalog.open_changes().map(|(_, change)| change);
        let wanted = changes.filter(|it| it.goal.hosts.contains(&own));
        let wanted: BTreeSet<_> = wanted.map(|it| it.shard).collect();
        for (id, shard) in map.catalog.serving() {
            let is_open = map.routes.contains_key(&id) && !shard.leaving.contains(&own);
            let span = Span {
                start: shard.slots.start(),
                id,
                is_held: map.holds(shard),
                is_led: shard.leader == Some(own),
                is_arriving: !map.holds(shard) && (is_open || wanted.contains(&id)),
                route: map.routes.get(&id).cloned(),
            };
            let spans = map.spans.entry(shard.data_set).or_default();
            spans.insert(spans.partition_point(|it| it.start < span.start), span);
        }
        map
    }

    /// Returns the way to the shard of a slot, or `None` if its log is not open on this host yet.
    ///
    /// # Errors
    /// `MOVED` if other hosts serve the slot. It names their port at this `offset`.
    pub(crate) fn route(
        &self,
        database: u16,
        slot: u16,
        offset: u16,
    ) -> Result<Option<&Route<M>>, Answer> {
        match self.span(database, slot) {
            Some(span) if span.is_held => Ok(span.route.as_deref()),
            Some(span) => Err(self.moved(span.id, slot, offset)),
            None => Err(Answer::err(NO_DATABASE)),
        }
    }

    /// Returns the answer that sends a request for `slot` to a host of shard `id`, or says why none
    /// would serve it.
    pub(crate) fn moved(&self, id: ShardId, slot: u16, offset: u16) -> Answer {
        let primary = self.primary(id);
        // Local reads go on at a copy that takes no writes.
        let may_read = self.catalog.shards[&id].policy.read_level == ReadLevel::Local
            && primary.is_some_and(|host| self.hears(host));
        let address = primary.and_then(|host| self.address(host, offset));
        Answer::Error(match (self.outage(id).filter(|_| !may_read), address) {
            (Some(outage), _) => format!("CLUSTERDOWN {outage}. Nothing was done"),
            (None, Some(ClientAddress { host, port })) => format!("MOVED {slot} {host}:{port}"),
            (None, None) => format!("CLUSTERDOWN no host of shard {id} is known: nothing was done"),
        })
    }

    /// Returns the other host to which the view sends the requests for a shard.
    pub(crate) fn substitute(&self, id: ShardId) -> Option<NodeId> {
        match self.service.availability(id.into()) {
            Availability::At(host) => Some(*host),
            Availability::Here | Availability::Down(_) => None,
        }
    }

    /// Returns the view's reason for which a shard takes no writes, as one line.
    pub(crate) fn outage(&self, id: ShardId) -> Option<String> {
        let Availability::Down(why) = self.service.availability(id.into()) else {
            return None;
        };
        let why = why.replace(char::is_control, " ");
        Some(format!("shard {id} {DOES_NOT_SERVE}: {why}"))
    }

    /// Returns `true` if the shard of a slot moves here, or with `None` any shard of the data set.
    pub(crate) fn is_arriving(&self, database: u16, slot: Option<u16>) -> bool {
        match slot {
            Some(slot) => self.span(database, slot).is_some_and(|it| it.is_arriving),
            None => self.spans(database).iter().any(|it| it.is_arriving),
        }
    }

    fn spans(&self, database: u16) -> &[Span<M>] {
        self.spans.get(&database).map_or(&[], Vec::as_slice)
    }

    fn span(&self, database: u16, slot: u16) -> Option<&Span<M>> {
        let spans = self.spans(database);
        spans[..spans.partition_point(|it| it.start <= slot)].last()
    }

    /// Returns the shard of a slot, or `None` if there is no such data set.
    pub(crate) fn owner(&self, database: u16, slot: u16) -> Option<ShardId> {
        Some(self.span(database, slot)?.id)
    }

    /// Returns a slot for a script or a transaction without keys: one of this host, if it has any.
    pub(crate) fn any_slot(&self, database: u16) -> u16 {
        let held = || self.spans(database).iter().filter(|it| it.is_held);
        let best = held().find(|it| it.is_led).or_else(|| held().next());
        best.map_or(0, |it| it.start)
    }

    /// Returns the catalog, unless it only stands for the first log.
    pub(crate) fn stored_catalog(&self) -> Option<&Arc<Catalog>> {
        self.is_stored.then_some(&self.catalog)
    }

    /// Returns `true` if a data set speaks Redis Cluster.
    pub(crate) fn is_cluster(&self, database: u16) -> bool {
        let data_set = self.catalog.data_sets.get(&database);
        data_set.is_some_and(|it| it.is_cluster)
    }

    /// Returns `true` if a data set is the first log, as in a cluster without a catalog. Its
    /// primary is then the leader of that log.
    pub(crate) fn is_first_log(&self, database: u16) -> bool {
        !self.is_cluster(database) && self.owner(database, 0) == Some(ShardId::FIRST)
    }

    /// Returns `true` if this host has a shard of a data set that has heard no leader for long.
    pub(crate) fn is_leaderless(&self, database: u16) -> bool {
        let held = self.spans(database).iter().filter(|it| it.is_held);
        let mut routes = held.filter_map(|it| it.route.as_ref());
        routes.any(|route| route.is_leaderless())
    }

    /// Returns `true` unless the view says that a shard is down.
    pub(crate) fn is_served(&self, id: ShardId) -> bool {
        !matches!(self.service.availability(id.into()), Availability::Down(_))
    }

    /// Returns `true` if the first log has heard no leader for long, so that this map may be old.
    pub(crate) fn is_first_leaderless(&self) -> bool {
        self.routes[&ShardId::FIRST].is_leaderless()
    }

    /// Returns the number of data sets that have a port of their own.
    pub(crate) fn ports(&self) -> usize {
        let data_sets = self.catalog.data_sets.values();
        data_sets.filter(|it| it.port_offset != 0).count()
    }

    /// Returns the shards of a data set, in the order of their slots.
    pub(crate) fn shards(&self, database: u16) -> impl Iterator<Item = (ShardId, &Shard)> {
        let spans = self.spans(database).iter();
        spans.map(|it| (it.id, &self.catalog.shards[&it.id]))
    }

    /// Returns `true` if this host serves a shard.
    pub(crate) fn holds(&self, shard: &Shard) -> bool {
        shard.hosts.is_empty() || shard.hosts.contains(&self.own)
    }

    /// Returns `true` if `host` serves a shard.
    pub(crate) fn is_host(&self, id: ShardId, host: NodeId) -> bool {
        let hosts = &self.catalog.shards[&id].hosts;
        hosts.is_empty() || hosts.contains(&host)
    }

    /// Returns `true` unless the view says that a host is silent.
    pub(crate) fn hears(&self, host: NodeId) -> bool {
        self.service.heard.contains(&host)
    }

    /// Returns the address of a host's port at this `offset`.
    pub(crate) fn address(&self, host: NodeId, offset: u16) -> Option<ClientAddress> {
        Some(self.hosts.get(&host)?.as_ref()?.with_offset(offset))
    }

    /// Returns the host to which clients are sent for a shard.
    ///
    /// All hosts have to name the same, or `KEYS` and `DBSIZE` on the primaries would not add up.
    /// So the leader in the catalog comes first, as it does in the view.
    pub(crate) fn primary(&self, id: ShardId) -> Option<NodeId> {
        let leader = self.catalog.shards[&id].leader;
        let substitute = self.substitute(id);
        let is_served = self.is_served(id);
        let is_informed = !self.is_first_leaderless();
        let is_known = |host: &NodeId| *host == self.own || self.hosts[host].is_some();
        let hosts = self.hosts.keys().copied();
        let hosts = hosts.filter(|host| self.is_host(id, *host));
        hosts.filter(is_known).min_by_key(|&host| {
            let is_leader = leader == Some(host);
            if is_served || is_informed {
                // If a silent leader had a successor, the catalog would name that.
                let is_alive = self.hears(host) || (is_leader && is_served && is_informed);
                (substitute != Some(host), !is_alive, !is_leader)
            } else {
                // This host is cut off. If any hosts serve, they are among those it does not hear.
                (host == self.own, self.hears(host), !is_leader)
            }
        })
    }
}

/// Words between a shard and the reason for its outage.
pub(crate) const DOES_NOT_SERVE: &str = "does not serve";

/// Shards of a server.
#[derive(Debug)]
pub(crate) struct Router<M> {
    /// The first log, which has the catalog.
    pub(crate) first: Route<M>,
    pub(crate) maps: watch::Sender<Arc<Map<M>>>,
    pub(crate) keeping: Keeping<M>,
    pub(crate) view: SharedView,
    /// Set once this host is asked to stop.
    pub(crate) is_stopping: AtomicBool,
    /// Set once it has passed on its leads, and sends clients to other hosts.
    refuses_clients: AtomicBool,
    pub(crate) client_maps: ClientMaps,
    pub(crate) config: ServerConfig,
    /// Address to which clients are sent for this host, if the operator has set one.
    pub(crate) announced: Option<ClientAddress>,
    /// `true` if the server can run further logs.
    has_host: bool,
    /// `true` once a quorum has confirmed a map since the start.
    was_confirmed: AtomicBool,
}

impl<M: super::Shard> Router<M> {
    pub(crate) fn new(own: NodeId, member: M, config: &ServerConfig, has_host: bool) -> Self {
        let (state, scripts) = (Arc::default(), Arc::default());
        let first = Route::new(ShardId::FIRST, member, state, config.clone(), scripts);
        let map = Map::new(own, None, Hosts::new(), Service::default(), &first, &[]);
        Self {
            first,
            maps: watch::Sender::new(Arc::new(map)),
            keeping: Keeping::new(),
            view: SharedView::new(own),
            is_stopping: AtomicBool::new(false),
            refuses_clients: AtomicBool::new(false),
            client_maps: ClientMaps::default(),
            config: config.clone(),
            announced: None,
            has_host,
            was_confirmed: AtomicBool::new(!has_host || !can_have_catalog(config.policy)),
        }
    }

    /// Gives the connections a new map, which continues the epochs of the former one.
    pub(crate) fn publish(&self, mut map: Map<M>) -> Arc<Map<M>> {
        let hosts: Vec<_> = map.hosts.keys().copied().collect();
        map.history = self.map().history.after(&map.catalog, &hosts);
        let map = Arc::new(map);
        self.maps.send_replace(Arc::clone(&map));
        map
    }

    /// Brings the service in the map up to date, unless the map has a catalog. Then the task of the
    /// keeper does that.
    pub(crate) fn publish_first_log(&self) {
        // Under the lock of the channel, so that it never replaces the first map with a catalog.
        self.maps.send_if_modified(|map| {
            if map.is_stored {
                return false;
            }
            let knows_leader = |_| Some(self.first.member.knows_leader());
            let service = self.view.service(&map.service, &map.catalog, knows_leader);
            let is_new = service != map.service;
            if is_new {
                *map = Map::new(map.own, None, Hosts::new(), service, &self.first, &[]).into();
            }
            is_new
        });
    }

    /// Returns `true` while the map may be from long before the start of this process.
    pub(crate) fn is_unconfirmed(&self) -> bool {
        !self.was_confirmed.load(Ordering::Acquire)
    }

    /// Sends clients to other hosts from now on, and wakes the tasks that have to close the ports.
    pub(crate) fn refuse_clients(&self) {
        let refuse = |_: &mut _| self.refuses_clients.store(true, Ordering::Relaxed);
        self.maps.send_modify(refuse);
    }

    pub(crate) fn refuses_clients(&self) -> bool {
        self.refuses_clients.load(Ordering::Relaxed)
    }

    /// Returns the latest map.
    pub(crate) fn map(&self) -> Arc<Map<M>> {
        Arc::clone(&self.maps.borrow())
    }

    /// Returns the channel that tells when the map, the catalog or the slots of a store may have changed.
    pub(crate) fn news(&self) -> &watch::Sender<()> {
        &self.first.state.news
    }

    /// Fails with the reason if this cluster cannot have data sets.
    pub(crate) fn can_shard(&self) -> Result<(), Answer> {
        if !can_have_catalog(self.first.policy) {
            return Err(Answer::err(
                "the catalog of data sets is in the first log, which needs raft or paxos, and fsync, for that",
            ));
        } else if !self.has_host {
            return Err(Answer::err(
                "this server was started without a host for further logs",
            ));
        }
        Ok(())
    }

    /// Returns the latest map. If that is not `enough`, first makes sure that it is not outdated:
    /// after a start, the catalog may not have been read yet.
    pub(crate) async fn map_with(
        &self,
        enough: impl FnOnce(&Map<M>) -> bool,
        deadline: Deadline,
    ) -> Result<Arc<Map<M>>, Answer> {
        if !enough(&self.map()) && self.can_shard().is_ok() {
            self.update_map(deadline).await?;
        }
        Ok(self.map())
    }

    /// Waits until the map has all that was ordered before.
    pub(crate) async fn update_map(&self, deadline: Deadline) -> Result<(), Answer> {
        self.await_map(ReadLevel::Linearizable, deadline).await?;
        self.was_confirmed.store(true, Ordering::Release);
        Ok(())
    }

    /// Waits until the map has the catalog that a read of this `level` returns.
    pub(crate) async fn await_map(
        &self,
        mut level: ReadLevel,
        deadline: Deadline,
    ) -> Result<(), Answer> {
        if !self.has_host {
            return Ok(());
        }
        let mut news = self.news().subscribe();
        let updated = timeout_at(deadline.at, async {
            loop {
                let catalog = |store: &KvStore, _| store.catalog().cloned();
                let (latest, _) = self.first.member.read(level.into(), catalog).await?;
                if self.map().stored_catalog().map(Arc::as_ptr) == latest.as_ref().map(Arc::as_ptr)
                {
                    return Ok(());
                }
                let _ = timeout(LOOK_EVERY, news.changed()).await;
                level = ReadLevel::Local;
            }
        });
        updated.await.unwrap_or(Err(NO_ANSWER)).map_err(refused)
    }
}

/// Returns `true` if a first log with this policy never loses an entry, as the catalog needs.
fn can_have_catalog(policy: Policy) -> bool {
    policy.protocol.is_consensus() && policy.durability == Durability::Fsync
}
