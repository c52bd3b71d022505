//! Metrics in the text format of Prometheus, and health checks, over HTTP.

pub(crate) mod http;
pub(crate) mod page;

use std::fmt::{Display, Write};
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use quorate_core::{RoleKind, StateMachine};
use quorate_transport::LaneStatus;
use tokio::net::TcpListener;
use tokio::time::timeout;

use self::http::{Answer, Route, Site};
use crate::log::node::Node;
use crate::log::stages::{Histogram, StageTimes};
use crate::log::status::NodeStatus;
use crate::readiness::{Probed, Readiness};
use crate::runtime::BoxFuture;

/// Time limit for the event loop to answer a health check.
pub(crate) const ALIVE_MAX: Duration = Duration::from_secs(2);

/// Function of the program that is called for each request.
type Source<T> = Box<dyn Fn() -> Pin<Box<dyn Future<Output = T> + Send>> + Send + Sync>;

/// Names of logs, with their members if they run.
type Logs<S> = Vec<(String, Option<Node<S>>)>;

/// Verdicts of the view of a cluster on this host.
#[doc(hidden)]
pub struct Verdicts {
    /// Further condition of `/readyz`.
    pub applies: Box<dyn Fn() -> Result<(), String> + Send + Sync>,
    /// Answer of `/ok-to-stop`.
    pub ok_to_stop: Source<Result<(), String>>,
    /// Answer of `/health`, or `None` while the host does not run.
    pub health: Box<dyn Fn() -> Option<Arc<quorate_cluster::Health>> + Send + Sync>,
}

/// Sources of the answers.
struct Sources<S: StateMachine> {
    node: Node<S>,
    /// The program's own metrics.
    more: Source<String>,
    logs: Source<Option<Logs<S>>>,
    readiness: Readiness,
    verdicts: Option<Verdicts>,
}

/// Serves `/metrics`, `/livez` and `/readyz` on `listener` until the member ends.
///
/// A member is live while its event loop answers. It is ready once it has applied everything that
/// was committed when it started, as long as it knows a leader. It is not ready while it lacks data,
/// is under repair, or waits for its vote.
///
/// # Cancel safety
/// Safe to cancel: that closes the port.
pub async fn serve_metrics<S: StateMachine>(node: Node<S>, listener: TcpListener) {
    serve_metrics_with(node, listener, || async { String::new() }).await;
}

/// Serves as [`serve_metrics`] does, and adds the metrics that `more` returns in the text format of Prometheus.
///
/// # Cancel safety
/// Safe to cancel: that closes the port.
pub async fn serve_metrics_with<S, F>(
    node: Node<S>,
    listener: TcpListener,
    more: impl Fn() -> F + Send + Sync + 'static,
) where
    S: StateMachine,
    F: Future<Output = String> + Send + 'static,
{
    serve_metrics_of_logs(node, listener, more, || async { Some(Vec::new()) }).await;
}

/// Serves as [`serve_metrics_with`] does, with a `/readyz` that also covers further logs of the host.
///
/// `logs` returns the name of each log that counts on this host, with its member if that runs, or
/// `None` if it cannot tell. It may take them from the state of `node`.
///
/// The host is ready once each log has caught up since its start, as long as one of them has a
/// leader. It is never ready with a log that does not run, is empty or is under repair. A whole copy
/// of a log without a quorum stops counting after a minute.
///
/// # Cancel safety
/// Safe to cancel: that closes the port.
pub async fn serve_metrics_of_logs<S, F, G>(
    node: Node<S>,
    listener: TcpListener,
    more: impl Fn() -> F + Send + Sync + 'static,
    logs: impl Fn() -> G + Send + Sync + 'static,
) where
    S: StateMachine,
    F: Future<Output = String> + Send + 'static,
    G: Future<Output = Option<Vec<(String, Option<Node<S>>)>>> + Send + 'static,
{
    serve_metrics_of_host(node, listener, more, logs, None).await;
}

/// Serves as [`serve_metrics_of_logs`] does, and with `verdicts` also `/ok-to-stop`, `/health` and
/// the page.
///
/// # Cancel safety
/// Safe to cancel: that closes the port.
#[doc(hidden)]
pub async fn serve_metrics_of_host<S, F, G>(
    node: Node<S>,
    listener: TcpListener,
    more: impl Fn() -> F + Send + Sync + 'static,
    logs: impl Fn() -> G + Send + Sync + 'static,
    verdicts: Option<Verdicts>,
) where
    S: StateMachine,
    F: Future<Output = String> + Send + 'static,
    G: Future<Output = Option<Logs<S>>> + Send + 'static,
{
    let sources = Arc::new(Sources {
        verdicts,
        node,
        more: Box::new(move || Box::pin(more())),
        logs: Box::new(move || Box::pin(logs())),
        readiness: Readiness::default(),
    });
    tokio::select! {
        _ = sources.node.stopped() => {}
        () = http::serve(sources.clone(), listener) => {}
    }
}

impl<S: StateMachine> Sources<S> {
    /// Fails with the reason if the host is not ready.
    async fn check_readiness(&self) -> Result<(), String> {
        let list = async || {
            let logs = timeout(ALIVE_MAX, (self.logs)()).await.ok().flatten();
            logs.ok_or("this member cannot tell yet which logs it has")
        };
        let logs = list().await?;
        let mut probed = vec![("this member", Some(&self.node as &dyn Probed))];
        for (name, node) in &logs {
            probed.push((name, node.as_ref().map(|node| node as &dyn Probed)));
        }
        self.readiness.check(&probed).await?;
        if let Some(verdicts) = &self.verdicts {
            (verdicts.applies)()?;
        }
        // The first list may be from a state that had not caught up.
        let is_checked = |name: &String| logs.iter().any(|(other, _)| other == name);
        match list().await?.iter().find(|(name, _)| !is_checked(name)) {
            Some((name, _)) => Err(format!("{name} is new on this host")),
            None => Ok(()),
        }
    }
}

impl<S: StateMachine> Site for Sources<S> {
    fn answer(&self, route: Route) -> BoxFuture<'_, Answer> {
        Box::pin(async move {
            match (route, &self.verdicts) {
                (Route::Metrics, _) => http::text(self.node.metrics().await + &(self.more)().await),
                (Route::Live, _) => match timeout(ALIVE_MAX, self.node.inspect(|_, _| ())).await {
                    Ok(Ok(())) => http::verdict(Ok(())),
                    _ => http::unavailable("the event loop does not answer"),
                },
                (Route::Ready, _) => http::verdict(self.check_readiness().await),
                (Route::OkToStop, Some(verdicts)) => http::verdict((verdicts.ok_to_stop)().await),
                (Route::Health, Some(verdicts)) => match (verdicts.health)() {
                    Some(health) => {
                        let id = self.node.status().borrow().id;
                        page::json(id, health).await
                    }
                    None => http::unavailable("this host is starting or stopping"),
                },
                (Route::Page, Some(_)) => page::html(),
                _ => http::not_found(),
            }
        })
    }
}

impl<S: StateMachine> Node<S> {
    /// Returns the metrics of this member in the text format of Prometheus. [`serve_metrics`] serves them over HTTP.
    ///
    /// # Cancel safety
    /// Safe to cancel: it changes nothing.
    pub async fn metrics(&self) -> String {
        self.log_metrics(true).await
    }

    pub(crate) async fn log_metrics(&self, with_links: bool) -> String {
        // Only a leader knows the others, and a member that has stopped or is stuck knows none.
        let peers = timeout(ALIVE_MAX, self.peers()).await;
        let peers = peers.ok().and_then(Result::ok).unwrap_or_default();
        let status = self.status().borrow().clone();
        let mut text = Text::default();
        text.status(&status);
        let compared = self.state_comparison();
        let help =
            "1 while the state of this member differs from that of the majority, or there is none";
        let undecided = self.handle.storage.borrow().troubles.undecided_since;
        let differs = compared.differs_since.or(undecided).is_some();
        text.one("state_differs", "gauge", help, u8::from(differs));
        // A small state is rebuilt between two scrapes.
        let help = "Times that the state of this member was found to differ";
        let differences = self
            .handle
            .differences
            .load(std::sync::atomic::Ordering::Relaxed);
        text.one("state_differences_total", "counter", help, differences);
        let help = "1 while this member has no vote, because it lost confirmed data";
        text.one("returning", "gauge", help, u8::from(compared.returning));
        let space = self.disk_space();
        let is_full = u8::from(space.is_full);
        text.one("disk_full", "gauge", "1 if the disk is full", is_full);
        let help = "1 if the process has reached its memory limit";
        text.one("memory_full", "gauge", help, u8::from(space.is_memory_full));
        let fetch = self.snapshot_fetch();
        let left = fetch.map_or(0, |fetch| fetch.snapshot.bytes - fetch.stored);
        let help = "Bytes that are missing of the snapshot that this member fetches";
        text.one("snapshot_fetch_left_bytes", "gauge", help, left);
        let help = "1 if this leader slows the writes down, so that a member can catch up";
        let is_slowed = u8::from(self.slows_writes_for().is_some());
        text.one("writes_slowed", "gauge", help, is_slowed);
        let check = self.file_check();
        let help = "Files that were damaged at the last check, until the member has replaced them";
        text.one("files_damaged", "gauge", help, check.damaged.len());
        let help = "Checks that have found a damaged file";
        let failures = self.handle.run().file_check.failures();
        text.one("file_checks_failed_total", "counter", help, failures);
        let at = check.completed.unwrap_or(UNIX_EPOCH);
        let at = at.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        let help = "Time of the last complete check of all files, in seconds since 1970; 0 if there was none yet";
        text.one("files_checked_timestamp_seconds", "gauge", help, at);
        text.peers(&peers, &status);
        if with_links {
            text.links(&self.links());
        }
        text.stages(self.stage_times());
        text.0
    }
}

/// Metrics in the text format of Prometheus.
#[derive(Default)]
pub(crate) struct Text(pub(crate) String);

impl Text {
    fn peers(&mut self, peers: &[crate::PeerProgress], status: &NodeStatus) {
        self.family(
            "peer_lag_entries",
            "gauge",
            "On the leader: entries that a member does not have on disk yet",
        );
        for peer in peers {
            let behind = status.log.last.get().saturating_sub(peer.matched.get());
            self.sample("peer_lag_entries", &format!("peer=\"{}\"", peer.id), behind);
        }
        self.family(
            "peer_silence_seconds",
            "gauge",
            "On the leader: time since the last message of a member",
        );
        for peer in peers {
            let silence = peer.silent_for.as_secs_f64();
            self.sample(
                "peer_silence_seconds",
                &format!("peer=\"{}\"", peer.id),
                silence,
            );
        }
    }

    fn family(&mut self, name: &str, kind: &str, help: &str) {
        let _ = writeln!(
            self.0,
            "# HELP quorate_{name} {help}\n# TYPE quorate_{name} {kind}"
        );
    }

    fn sample(&mut self, name: &str, labels: &str, value: impl Display) {
        let _ = writeln!(self.0, "quorate_{name}{{{labels}}} {value}");
    }

    pub(crate) fn one(&mut self, name: &str, kind: &str, help: &str, value: impl Display) {
        self.family(name, kind, help);
        let _ = writeln!(self.0, "quorate_{name} {value}");
    }

    fn status(&mut self, status: &NodeStatus) {
        for (name, help, value) in log_gauges(status).into_iter().chain(queue_gauges(status)) {
            self.one(name, "gauge", help, value);
        }
        let measured = status.health.measured;
        let times = [
            (
                "disk_seconds",
                "Recent time of a durable write",
                measured.disk,
            ),
            (
                "link_seconds",
                "Recent round trip to a quorum",
                measured.link,
            ),
        ];
        for (name, help, time) in times {
            let time = time.map_or(f64::NAN, |time| time.as_secs_f64());
            self.one(name, "gauge", help, time);
        }
        for (name, help, value) in counters(status) {
            self.one(name, "counter", help, value);
        }
    }

    pub(crate) fn links(&mut self, links: &[LaneStatus]) {
        type Value = fn(&LaneStatus) -> u64;
        let families: [(&str, &str, &str, Value); 5] = [
            (
                "link_connected",
                "gauge",
                "1 if the connection to a member is open",
                |link| link.outgoing.connected_for.is_some().into(),
            ),
            (
                "link_queue_bytes",
                "gauge",
                "Bytes that wait for a member",
                |link| link.bytes_waiting as u64,
            ),
            (
                "link_sent_bytes_total",
                "counter",
                "Bytes sent to a member",
                |link| link.bytes_sent,
            ),
            (
                "link_sent_messages_total",
                "counter",
                "Messages sent to a member",
                |link| link.frames_sent,
            ),
            (
                "link_received_bytes_total",
                "counter",
                "Bytes received from a member",
                |link| link.bytes_received,
            ),
        ];
        for (name, kind, help, value) in families {
            self.family(name, kind, help);
            for link in links {
                let labels = format!("peer=\"{}\",lane=\"{}\"", link.peer, link.lane);
                self.sample(name, &labels, value(link));
            }
        }
    }

    fn stages(&mut self, times: &StageTimes) {
        self.family(
            "stage_seconds",
            "histogram",
            "Time that writes spend in each stage",
        );
        let stages: [(&str, &Histogram); 4] = [
            ("waiting", &times.waiting),
            ("disk", &times.disk),
            ("network", &times.network),
            ("applying", &times.applying),
        ];
        for (stage, histogram) in stages {
            let (buckets, count, sum) = histogram.read();
            for (bound, upto) in buckets {
                let labels = format!("stage=\"{stage}\",le=\"{}\"", bound.as_secs_f64());
                self.sample("stage_seconds_bucket", &labels, upto);
            }
            let stage = format!("stage=\"{stage}\"");
            self.sample(
                "stage_seconds_bucket",
                &format!("{stage},le=\"+Inf\""),
                count,
            );
            self.sample("stage_seconds_sum", &stage, sum.as_secs_f64());
            self.sample("stage_seconds_count", &stage, count);
        }
    }
}

/// Name, description and value of a metric.
type Metric = (&'static str, &'static str, u64);

fn log_gauges(status: &NodeStatus) -> [Metric; 8] {
    let log = &status.log;
    let leads = u8::from(log.role == RoleKind::Leader);
    let snapshot = status
        .snapshot
        .map_or(0, |snapshot| snapshot.position.get());
    [
        ("is_leader", "1 if this member leads", leads.into()),
        (
            "has_leader",
            "1 if this member hears a leader",
            log.leader.is_some().into(),
        ),
        ("epoch", "Term, or round of the ballot", log.epoch.round),
        ("log_last", "Last log index", log.last.get()),
        ("log_committed", "Commit index", log.committed.get()),
        (
            "log_applied",
            "Last applied log index",
            status.applied.get(),
        ),
        ("log_bytes", "Bytes of the log in memory", log.bytes),
        (
            "snapshot_position",
            "Log index of the newest snapshot",
            snapshot,
        ),
    ]
}

fn queue_gauges(status: &NodeStatus) -> [Metric; 5] {
    let NodeStatus { journal, load, .. } = status;
    [
        (
            "commands_open",
            "Client commands in progress",
            load.commands_open as u64,
        ),
        ("command_bytes_open", "Their size", load.command_bytes_open),
        ("reads_open", "Reads in progress", load.reads_open as u64),
        (
            "backlog_bytes",
            "Committed bytes to be applied",
            load.backlog_bytes,
        ),
        (
            "journal_queue_bytes",
            "Bytes that wait for the disk",
            journal.bytes_under_way,
        ),
    ]
}

fn counters(status: &NodeStatus) -> [Metric; 3] {
    let NodeStatus { load, health, .. } = status;
    [
        (
            "leader_changes_total",
            "Changes of role, term or leader",
            status.leader_changes,
        ),
        (
            "leadership_transfers_total",
            "Automatic leadership transfers",
            health.hand_overs,
        ),
        (
            "messages_lost_total",
            "Messages that were dropped",
            load.parcels_lost,
        ),
    ]
}

/// Returns the metric for these settings with their first expiries, in seconds since 1970.
#[doc(hidden)]
pub fn certificate_metrics(expiries: &[(&str, Option<u64>)]) -> String {
    let name = "quorate_certificate_expiry_timestamp_seconds";
    let mut text = format!(
        "# HELP {name} First expiry among the certificates in use, in seconds since 1970\n\
         # TYPE {name} gauge\n"
    );
    for (setting, expiry) in expiries {
        if let Some(expiry) = expiry {
            let _ = writeln!(text, "{name}{{setting=\"{setting}\"}} {expiry}");
        }
    }
    text
}
