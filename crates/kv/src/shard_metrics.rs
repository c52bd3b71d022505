//! Metrics of the shards of this host and of their changes, and the shards that `/readyz` covers.
//!
//! The metrics have names of their own, so that queries about the first log keep their meaning.

use std::fmt::Write;
use std::time::Duration;

use quorate_core::StateMachine;
use quorate_kv::KvStore;
use quorate_kv::catalog::{Catalog, Change, ShardId, State};
use quorate_kv::server::ServerMetrics;
use quorate_node::tasks::spawn;
use quorate_node::{Host, Node, Verdicts};
use tokio::time::{Instant, timeout_at};

/// Time limit for all stores to tell their sizes.
const ANSWER_MAX: Duration = Duration::from_secs(2);

/// Returns the metrics in the text format of Prometheus. There are none without a catalog.
pub(crate) async fn text(first: &Node<KvStore>, host: &Host, server: &ServerMetrics) -> String {
    let Some(catalog) = server.catalog() else {
        return String::new();
    };
    let logs = renamed(&host.metrics().await) + &of_stores(&catalog, first, server).await;
    logs + &of_changes(&catalog) + &server.cluster_text().await
}

/// Returns the answers of the view to the probes.
pub(crate) fn verdicts(server: &ServerMetrics) -> Verdicts {
    let for_readiness = server.clone();
    let for_health = server.clone();
    let server = server.clone();
    Verdicts {
        applies: Box::new(move || for_readiness.applies()),
        health: Box::new(move || for_health.health()),
        ok_to_stop: Box::new(move || {
            let server = server.clone();
            Box::pin(async move { server.ok_to_stop().await })
        }),
    }
}

/// Returns the shards in which this host votes, with their members if they run.
///
/// The catalog names them, because a host that has lost its disk knows no other way. A shard that
/// is being founded or filled has no data to lose, and would make all its hosts unready at once.
pub(crate) async fn counted_logs(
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
    let own = first.status().borrow().id;
    let logs = catalog.logs_of(own).into_iter().filter_map(|id| {
        let (shard, node) = (&catalog.shards[&id], server.shard(id));
        // During a move, hosts vote before the catalog names them.
        let votes = |node: &Node<KvStore>| node.status().borrow().configuration.votes(own);
        let is_voter = shard.hosts.contains(&own) || node.as_ref().is_some_and(votes);
        let has_data = shard.leader.is_some() && !shard.slots.is_empty();
        (is_voter && has_data).then(|| (format!("shard {id}"), node))
    });
    Some(logs.collect())
}

/// Gives the metrics of named logs the prefix `quorate_shard_` and the label `shard`, and leaves
/// out those of the first log.
fn renamed(of_host: &str) -> String {
    let first = format!("{{log=\"{}\"", Host::FIRST_LOG);
    let lines = of_host.split_inclusive('\n');
    let rename = |line: &str| {
        if line.contains("quorate_host_") {
            return line.to_owned();
        }
        let line = line.replacen("quorate_", "quorate_shard_", 1);
        let Some((name, rest)) = line.split_once("{log=\"shard-") else {
            return line;
        };
        // A log that was founded again has a further number.
        let (copy, rest) = rest.split_once('"').unwrap_or_default();
        let shard = copy.split('-').next().unwrap_or_default();
        format!("{name}{{shard=\"{shard}\"{rest}")
    };
    let lines = lines.filter(|line| !line.contains(&first));
    lines.map(rename).collect()
}

async fn of_stores(catalog: &Catalog, first: &Node<KvStore>, server: &ServerMetrics) -> String {
    let (own, deadline) = (first.status().borrow().id, Instant::now() + ANSWER_MAX);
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
        let labels = format!("shard=\"{id}\",database=\"{}\"", shard.data_set);
        asked.push((labels, size));
    }
    let mut up = gauge("shard_up", "1 if the log of a shard of this host runs");
    let mut keys = gauge("shard_keys", "Keys of a shard");
    let mut bytes = gauge("shard_data_bytes", "Size of a snapshot of a shard");
    for (labels, size) in asked {
        let size = size.await.ok().flatten();
        let runs = u8::from(size.is_some());
        let _ = writeln!(up, "quorate_shard_up{{{labels}}} {runs}");
        if let Some((count, size)) = size {
            let _ = writeln!(keys, "quorate_shard_keys{{{labels}}} {count}");
            let _ = writeln!(bytes, "quorate_shard_data_bytes{{{labels}}} {size}");
        }
    }
    up + &keys + &bytes
}

fn of_changes(catalog: &Catalog) -> String {
    let name = |change: &Change| match change.state {
        State::Waiting => "waiting",
        State::Running { .. } => "running",
        State::Done => "done",
        _ => "undone",
    };
    let mut text = gauge("changes", "Open changes of shards, and the last ended ones");
    for state in ["waiting", "running", "done", "undone"] {
        let changes = catalog.changes.values();
        let count = changes.filter(|it| name(it) == state).count();
        let _ = writeln!(text, "quorate_changes{{state=\"{state}\"}} {count}");
    }
    text
}

fn gauge(name: &str, help: &str) -> String {
    format!("# HELP quorate_{name} {help}\n# TYPE quorate_{name} gauge\n")
}
