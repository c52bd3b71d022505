//! Choice of the shard that executes a command.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_core::{NodeId, Policy};
use tokio::sync::watch;

use super::ShardState;
use super::evaluator::Evaluator;
use crate::catalog::{Catalog, Shard, ShardId};
use crate::server::admin::member::ClientAddress;
use crate::server::config::ServerConfig;
use crate::server::script::Scripts;

/// Everything that a connection needs to execute commands on one shard.
#[derive(Clone, Debug)]
pub(crate) struct Route<M> {
    pub(crate) id: ShardId,
    pub(crate) policy: Policy,
    pub(crate) member: M,
    /// That of its data set.
    pub(crate) state: Arc<ShardState>,
    pub(crate) evaluator: Arc<Evaluator>,
}

/// Member of the first log, as this host knows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct KnownHost {
    pub(crate) address: Option<ClientAddress>,
    pub(crate) is_up: bool,
}

/// Shards of a cluster at one moment.
#[derive(Debug)]
pub(crate) struct Map<M> {
    pub(crate) own: NodeId,
    pub(crate) catalog: Arc<Catalog>,
    pub(crate) hosts: BTreeMap<NodeId, KnownHost>,
    /// Logs that are open on this host.
    pub(crate) routes: BTreeMap<ShardId, Route<M>>,
    /// Shards by data set and first slot.
    starts: BTreeMap<(u16, u16), ShardId>,
}

impl<M> Map<M> {
    pub(crate) fn new(
        own: NodeId,
        catalog: Arc<Catalog>,
        hosts: BTreeMap<NodeId, KnownHost>,
        routes: BTreeMap<ShardId, Route<M>>,
    ) -> Self {
        let start = |(id, shard): (_, &Shard)| ((shard.data_set, shard.slots.start()), id);
        Self {
            starts: catalog.serving().map(start).collect(),
            own,
            catalog,
            hosts,
            routes,
        }
    }

    /// Returns `true` if a data set speaks Redis Cluster.
    pub(crate) fn is_cluster(&self, database: u16) -> bool {
        let data_set = self.catalog.data_sets.get(&database);
        data_set.is_some_and(|it| it.is_cluster)
    }

    /// Returns the number of data sets that have a port of their own.
    pub(crate) fn ports(&self) -> usize {
        let data_sets = self.catalog.data_sets.values();
        data_sets.filter(|it| it.port_offset != 0).count()
    }

    /// Returns the shards of a data set, in the order of their slots.
    pub(crate) fn shards(&self, database: u16) -> impl Iterator<Item = (ShardId, &Shard)> {
        let ids = self.starts.range((database, 0)..=(database, u16::MAX));
        ids.map(|(_, id)| (*id, &self.catalog.shards[id]))
    }

    /// Returns the shard of a slot, or `None` if there is no such data set.
    pub(crate) fn owner(&self, database: u16, slot: u16) -> Option<(ShardId, &Shard)> {
        let (_, id) = (self.starts.range((database, 0)..=(database, slot))).next_back()?;
        Some((*id, &self.catalog.shards[id]))
    }

    /// Returns `true` if this host serves a shard.
    pub(crate) fn holds(&self, shard: &Shard) -> bool {
        shard.hosts.is_empty() || shard.hosts.contains(&self.own)
    }

    /// Returns the hosts of a shard whose addresses are known. Clients are sent to the first: the leader, or one that is up.
    pub(crate) fn servers(&self, shard: &Shard) -> Vec<(NodeId, &ClientAddress)> {
        let has_it = |id: &NodeId| shard.hosts.is_empty() || shard.hosts.contains(id);
        let hosts = self.hosts.iter().filter(|(id, _)| has_it(id));
        let mut servers: Vec<_> = hosts
            .filter_map(|(id, host)| Some((*id, host.address.as_ref()?)))
            .collect();
        servers.sort_by_key(|(id, _)| (!self.hosts[id].is_up, Some(*id) != shard.leader));
        servers
    }
}

/// Shards of a server.
#[derive(Debug)]
pub(crate) struct Router<M> {
    /// The first log. It serves everything as long as there is no catalog.
    pub(crate) first: Route<M>,
    /// `None` as long as there is no catalog.
    pub(crate) map: watch::Sender<Option<Arc<Map<M>>>>,
    /// `true` if the server can run further logs.
    pub(crate) has_host: bool,
    config: ServerConfig,
}

impl<M> Router<M> {
    pub(crate) fn new(member: M, config: &ServerConfig, has_host: bool) -> Self {
        let state = Arc::new(ShardState::default());
        let scripts = Arc::new(Scripts::default());
        let first = Route {
            id: ShardId::FIRST,
            policy: config.policy,
            member,
            evaluator: Arc::new(Evaluator::new(state.clone(), config.clone(), scripts)),
            state,
        };
        Self {
            first,
            map: watch::Sender::new(None),
            has_host,
            config: config.clone(),
        }
    }

    /// Returns the route of a further log.
    pub(crate) fn route(
        &self,
        (id, policy): (ShardId, Policy),
        member: M,
        state: Arc<ShardState>,
    ) -> Route<M> {
        let config = ServerConfig {
            policy,
            ..self.config.clone()
        };
        let scripts = Arc::clone(&self.first.evaluator.scripts);
        Route {
            id,
            policy,
            member,
            evaluator: Arc::new(Evaluator::new(state.clone(), config, scripts)),
            state,
        }
    }

    /// Returns the channel that tells when the map, the catalog or the slots of a store may have changed.
    pub(crate) fn news(&self) -> &watch::Sender<()> {
        &self.first.state.news
    }
}

impl<M: super::Shard> Router<M> {
    /// Returns `true` if this host has a shard of a data set that has heard no leader for long.
    pub(crate) fn is_leaderless(&self, database: u16) -> bool {
        let Some(map) = &*self.map.borrow() else {
            return self.first.member.is_leaderless();
        };
        let held = map.shards(database).filter(|(_, shard)| map.holds(shard));
        let mut routes = held.filter_map(|(id, _)| map.routes.get(&id));
        routes.any(|route| route.member.is_leaderless())
    }
}
