//! Answers of the server on its HTTP port.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_core::{NodeId, StateMachine};
use quorate_kv::KvStore;
use quorate_kv::catalog::{Catalog, Change, ClusterCatalog, ShardId, State};
use quorate_kv::server::ServerMetrics;
use quorate_node::monitor::{self, ALIVE_MAX, Asked, ClusterSite, HostSample, MemberProbes, Site};
use quorate_node::tasks::{spawn, spawn_blocking};
use quorate_node::{Host, Node};
use quorate_placement::metrics::{Form, Metrics, Scope};
use quorate_placement::{CopyId, Health};
use tokio::net::TcpListener;
use tokio::time::{Instant, timeout, timeout_at};

use crate::certificates::InUse;
use crate::logging::dropped_lines;

const NOT_RUNNING: &str = "this host is starting or stopping";
/// Shards have names of their own in the full form, so that the others mean only the first log.
const SHARDS: Scope = Scope::prefixed("shard_");

/// Sources of the answers.
pub(crate) struct ServerSite {
    first: Node<KvStore>,
    host: Host,
    server: ServerMetrics,
    probes: MemberProbes<KvStore>,
    data: Option<PathBuf>,
    certificates: InUse,
}

impl ServerSite {
    pub(crate) fn new(
        first: &Node<KvStore>,
        host: &Host,
        server: &ServerMetrics,
        data: Option<PathBuf>,
        certificates: InUse,
    ) -> Self {
        let logs = {
            let (first, server) = (first.clone(), server.clone());
            move || counted_logs(first.clone(), server.clone())
        };
        Self {
            first: first.clone(),
            host: host.clone(),
            server: server.clone(),
            probes: MemberProbes::new(first.clone(), logs),
            data,
            certificates,
        }
    }

    /// Serves until the first log ends.
    pub(crate) async fn serve(self, listener: TcpListener) {
        let first = self.first.clone();
        tokio::select! {
            _ = first.stopped() => {}
            () = monitor::serve(Arc::new(self), listener) => {}
        }
    }

    async fn scrape(&self, form: Form) -> Result<String, String> {
        let mut metrics = Metrics::default();
        let sample = HostSample::take(&self.host, form, &|copy| scope_of(copy, form)).await;
        // If the first log is stuck, only the size of its store is missing.
        let _ = timeout(ALIVE_MAX, self.server.write(&mut metrics, &self.first)).await;
        if let Some(catalog) = self.server.catalog() {
            write_stores(&mut metrics, &catalog, &self.first, &self.server).await;
            write_changes(&mut metrics, &catalog);
            metrics.within(SHARDS, |metrics| sample.write_shared_links(metrics));
        }
        let help = "Log lines that were dropped, because standard error was not read";
        metrics.put("output_lines_dropped_total", help, dropped_lines());
        let server = self.server.clone();
        let data = self.data.clone();
        let certificates = self.certificates.clone();
        let text = spawn_blocking(move || {
            sample.write(&mut metrics);
            if server.catalog().is_some() {
                server.write_cluster(&mut metrics, form);
            } else if let Some(health) = server.health() {
                metrics.findings(&health);
            }
            certificates.write(&mut metrics);
            let help = "Size of the files in the data directory";
            let bytes = data.as_deref().map_or(0, bytes_of_files);
            metrics.put("disk_used_bytes", help, bytes);
            metrics.into_text()
        });
        text.await.map_err(|_| NOT_RUNNING.to_owned())
    }
}

impl Site for ServerSite {
    fn metrics(&self, form: Form) -> Asked<'_, String> {
        Box::pin(self.scrape(form))
    }

    fn live(&self) -> Asked<'_, ()> {
        Box::pin(self.probes.live())
    }

    fn ready(&self) -> Asked<'_, ()> {
        Box::pin(async {
            if let Some(why) = self.first.history().waits_for {
                let why = quorate_kv::config::with_flags(&why);
                return Err(format!("this member is empty or under repair: {why}"));
            }
            self.probes.ready().await?;
            self.server.applies()
        })
    }

    fn cluster(&self) -> Option<&dyn ClusterSite> {
        Some(self)
    }
}

impl ClusterSite for ServerSite {
    fn ok_to_stop(&self) -> Asked<'_, ()> {
        Box::pin(self.server.ok_to_stop())
    }

    fn health(&self) -> Asked<'_, (NodeId, Arc<Health>)> {
        let own = self.first.look(|copy| copy.id);
        Box::pin(async move { Ok((own, self.server.health().ok_or(NOT_RUNNING)?)) })
    }
}

/// Returns the shards in which this host votes, with their members if they run.
///
/// The catalog names them, because a host that has lost its disk knows no other way. A shard that
/// is being founded or filled has no data to lose, and would make all its hosts unready at once.
async fn counted_logs(
    first: Node<KvStore>,
    server: ServerMetrics,
) -> Option<Vec<(String, Option<Node<KvStore>>)>> {
    let stored = first
        .inspect(|store, _| store.catalog().cloned())
        .await
        .ok()?;
    // The server follows the first log a moment later, and may have stored a later catalog.
    let known = [server.catalog(), stored].into_iter().flatten();
    let Some(catalog) = known.max_by_key(|it| (it.last_change, it.last_shard)) else {
        return Some(Vec::new());
    };
    let own = first.look(|copy| copy.id);
    let logs = catalog.logs_of(own).into_iter().filter_map(|id| {
        let (shard, node) = (&catalog.shards[&id], server.shard(id));
        // During a move, hosts vote before the catalog names them.
        let votes = |node: &Node<KvStore>| node.configuration().votes(own);
        let is_voter = shard.hosts.contains(&own) || node.as_ref().is_some_and(votes);
        let has_data = shard.leader.is_some() && !shard.slots.is_empty();
        (is_voter && has_data).then(|| (format!("shard {id}"), node))
    });
    Some(logs.collect())
}

/// Returns the marks of the series of the copy with this name.
fn scope_of(copy: &str, form: Form) -> Option<Scope> {
    if copy == Host::FIRST_LOG {
        return Some(Scope::default());
    }
    let prefix = ClusterCatalog::LOG_PREFIX;
    let shard = ShardId::from(CopyId::parse(copy.strip_prefix(prefix)?)?.log);
    Some(match form {
        Form::Full => SHARDS.labelled("shard", &shard),
        Form::Compact => Scope::of_log(&format!("{prefix}{shard}")),
    })
}

async fn write_stores(
    metrics: &mut Metrics,
    catalog: &Catalog,
    first: &Node<KvStore>,
    server: &ServerMetrics,
) {
    let (own, deadline) = (first.look(|copy| copy.id), Instant::now() + ALIVE_MAX);
    let mut asked = Vec::new();
    for (id, shard) in catalog.serving() {
        let node = match id {
            ShardId::FIRST => Some(first.clone()),
            _ if shard.hosts.contains(&own) => server.shard(id),
            _ => continue,
        };
        let size = |store: &KvStore, _| (store.dbsize(), store.snapshot_bytes().unwrap_or(0));
        // All are asked at once, so that one that is stuck hides no other.
        let size = spawn(async move {
            let size = timeout_at(deadline, node?.inspect(size)).await;
            size.ok()?.ok()
        });
        asked.push((id, shard.data_set, size));
    }
    for (id, database, size) in asked {
        let size = size.await.ok().flatten();
        let mut put = |name, help, value: Option<u64>| {
            let mut family = metrics.family(name, help);
            if let Some(value) = value {
                family.add(&[("shard", &id), ("database", &database)], value);
            }
        };
        let (keys, bytes) = size.unzip();
        let help = "1 if the log of a shard of this host runs";
        put("shard_up", help, Some(size.is_some().into()));
        put("shard_keys", "Keys of a shard", keys);
        put("shard_data_bytes", "Size of a snapshot of a shard", bytes);
    }
}

fn write_changes(metrics: &mut Metrics, catalog: &Catalog) {
    let name = |change: &Change| match change.state {
        State::Waiting => "waiting",
        State::Running { .. } => "running",
        State::Done => "done",
        _ => "undone",
    };
    let mut family = metrics.family("changes", "Open changes of shards, and the last ended ones");
    for state in ["waiting", "running", "done", "undone"] {
        let changes = catalog.changes.values();
        let count = changes.filter(|it| name(it) == state).count();
        family.add(&[("state", &state)], count);
    }
}

/// Returns the size of the files in a data directory. Blocks on the disk.
fn bytes_of_files(data: &Path) -> u64 {
    let folders = [data.to_owned(), data.join(crate::tools::LOGS)];
    let files = folders.iter().flat_map(std::fs::read_dir).flatten();
    let sizes = files.filter_map(|file| Some(file.ok()?.metadata().ok()?.len()));
    sizes.sum()
}
