//! Metrics of a server, in the text format of Prometheus.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use quorate_node::Node;
use quorate_placement::Health;
use quorate_placement::metrics::{Form, Metrics};

use super::cluster_health::ClusterHealth;
use super::status::StoreStatus;
use super::stopping;
use crate::KvStore;
use crate::catalog::{Catalog, ShardId};
use crate::server::commands::table::COMMANDS;
use crate::server::memory::resident;
use crate::server::shard::node::Backing;
use crate::server::shard::router::Router;
use crate::server::support::lock;

const NOT_RUNNING: &str = "this host takes no clients now";

/// First words of errors that are counted separately. A script can make up any other.
const ERRORS: [&str; 16] = [
    "BUSY",
    "CLUSTERDOWN",
    "ERR",
    "EXECABORT",
    "LOADING",
    "NOAUTH",
    "NOPERM",
    "NOSCRIPT",
    "NOTLEADER",
    "OOM",
    "OVERLOADED",
    "STALE",
    "TRYAGAIN",
    "UNKNOWN",
    "WRONGPASS",
    "other",
];

/// Counters of a [`Server`](crate::server::Server). Clones share them.
#[derive(Clone, Debug, Default)]
pub struct ServerMetrics(Arc<Counters>);

#[derive(Debug)]
struct Counters {
    /// In the order of [`COMMANDS`].
    commands: Box<[AtomicU64]>,
    errors: [AtomicU64; ERRORS.len()],
    connections: AtomicU64,
    clients: AtomicU64,
    router: OnceLock<Weak<Router<Backing>>>,
}

impl Default for Counters {
    fn default() -> Self {
        Self {
            commands: COMMANDS.iter().map(|_| AtomicU64::new(0)).collect(),
            errors: Default::default(),
            connections: AtomicU64::new(0),
            clients: AtomicU64::new(0),
            router: OnceLock::new(),
        }
    }
}

impl ServerMetrics {
    pub(crate) fn follow(&self, router: &Arc<Router<Backing>>) {
        self.0.router.get_or_init(|| Arc::downgrade(router));
    }

    fn router(&self) -> Option<Arc<Router<Backing>>> {
        self.0.router.get()?.upgrade()
    }

    /// Returns the catalog that the server follows.
    pub fn catalog(&self) -> Option<Arc<Catalog>> {
        self.router()?.map().stored_catalog().cloned()
    }

    /// Returns the log of a shard, if that is open on this host.
    pub fn shard(&self, id: ShardId) -> Option<Node<KvStore>> {
        Some(
            lock(&self.router()?.keeping.open)
                .get(&id)?
                .route
                .member
                .node
                .clone(),
        )
    }

    /// Returns the health of the cluster, as this host sees it. `None` unless the server runs.
    ///
    /// Without a catalog, [`Health::catalog`] describes the first log.
    pub fn health(&self) -> Option<Arc<Health>> {
        let router = self.router()?;
        let mut merged = ClusterHealth::of(&router).and_then(ClusterHealth::merged);
        if let Some((health, goals)) = merged.as_mut().zip(router.keeping.goals.get()) {
            // The keeper does not open the first log, so it does not know its policy.
            health.catalog.policy = goals.policy;
        }
        Some(merged.map_or_else(|| router.view.health(), Arc::new))
    }

    /// Says whether this host can be stopped now without stopping a log. The answer reserves
    /// nothing, and holds for one stop.
    ///
    /// # Errors
    /// The reason for which it cannot.
    pub async fn ok_to_stop(&self) -> Result<(), String> {
        let router = self.router().ok_or(NOT_RUNNING)?;
        stopping::ok_to_stop(&router).await
    }

    /// Fails with the reason if the view says that this host is not ready.
    #[doc(hidden)]
    pub fn applies(&self) -> Result<(), String> {
        let router = self.router().ok_or(NOT_RUNNING)?;
        if router.is_stopping.load(Ordering::Relaxed) {
            return Err("this host is stopping".to_owned());
        }
        router.view.health().applies(router.map().own, |_| true)
    }

    /// Prepares the end of this host: passes on its leads, and then refuses requests with answers
    /// that clients repeat elsewhere. It takes a few seconds at most, and cannot be undone.
    #[doc(hidden)]
    pub async fn leave(&self) {
        if let Some(router) = self.router() {
            stopping::leave(&router, || self.0.clients.load(Ordering::Relaxed) > 0).await;
        }
    }

    /// Returns the health of a cluster with a catalog, in the text format of Prometheus.
    #[allow(clippy::unused_async, reason = "its callers await it")]
    pub async fn cluster_text(&self) -> String {
        let mut metrics = Metrics::default();
        self.write_cluster(&mut metrics, Form::Full);
        metrics.into_text()
    }

    /// Adds the metrics of [`Self::cluster_text`].
    #[doc(hidden)]
    pub fn write_cluster(&self, metrics: &mut Metrics, form: Form) {
        let Some(router) = self.router() else {
            return;
        };
        let health = ClusterHealth::of(&router).and_then(ClusterHealth::merged);
        if let Some(health) = health.filter(|health| !health.hosts.is_empty()) {
            metrics.health(&health, form);
        } else {
            metrics.findings(&router.view.health());
        }
        let frozen = router.keeping.frozen(Duration::ZERO);
        let frozen: usize = frozen.iter().map(|it| usize::from(it.1.len())).sum();
        let help = "Slots that are frozen on this host";
        metrics.put("cluster_frozen_slots", help, frozen);
        let ports = lock(&router.keeping.taken_ports).len();
        let help = "Ports of data sets at which this host cannot listen";
        metrics.put("cluster_ports_taken", help, ports);
    }

    /// Counts the command at this index of [`COMMANDS`].
    pub(crate) fn on_command(&self, index: usize) {
        self.0.commands[index].fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn on_error(&self, text: &str) {
        let word = text.split(' ').next();
        let index = ERRORS.iter().position(|known| Some(*known) == word);
        self.0.errors[index.unwrap_or(ERRORS.len() - 1)].fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn on_connected(&self) {
        self.0.connections.fetch_add(1, Ordering::Relaxed);
        self.0.clients.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn on_disconnected(&self) {
        self.0.clients.fetch_sub(1, Ordering::Relaxed);
    }

    /// Returns the counters, the size of the store of `node`, and the memory of the process, in the
    /// text format of Prometheus.
    pub async fn text(&self, node: &Node<KvStore>) -> String {
        let mut metrics = Metrics::default();
        self.write(&mut metrics, node).await;
        metrics.into_text()
    }

    /// Adds the metrics of [`Self::text`]. It waits for `node` only after it has added the others.
    #[doc(hidden)]
    pub async fn write(&self, metrics: &mut Metrics, node: &Node<KvStore>) {
        let counters = &*self.0;
        let get = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        let help = "Commands of clients, also refused ones";
        let mut commands = metrics.family("commands_total", help);
        for (spec, counter) in COMMANDS.iter().zip(&counters.commands) {
            commands.add(&[("command", &spec.name)], get(counter));
        }
        let help = "Errors that clients got, by their first word";
        let mut errors = metrics.family("errors_total", help);
        for (word, counter) in ERRORS.iter().zip(&counters.errors) {
            errors.add(&[("error", word)], get(counter));
        }
        let help = "Connections that were accepted";
        metrics.put("connections_total", help, get(&counters.connections));
        metrics.put("clients", "Connected clients", get(&counters.clients));
        let help = "Resident memory of the process; 0 if unknown";
        metrics.put("memory_bytes", help, resident().unwrap_or(0));
        if let Some(store) = StoreStatus::of(node).await {
            metrics.put("keys", "Keys", store.keys);
            metrics.put("keys_expiring", "Keys with an expiry", store.expiring);
            let help = "Size of all keys and values in a snapshot";
            metrics.put("data_bytes", help, store.bytes);
        }
    }
}
