//! Metrics in the text format of Prometheus, and health checks, over HTTP.

use std::convert::Infallible;
use std::fmt::{Display, Write};
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use quorate_core::{RoleKind, StateMachine};
use quorate_transport::LaneStatus;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};

use crate::log::node::Node;
use crate::log::stages::{Histogram, StageTimes};
use crate::log::status::NodeStatus;
use crate::readiness::{Probed, Readiness};

/// Time limit for the event loop to answer a health check.
const ALIVE_MAX: Duration = Duration::from_secs(2);
/// Connections at once. Further ones wait.
const CONNECTIONS_MAX: usize = 32;
/// Time limit for the head of a request.
const HEAD_MAX: Duration = Duration::from_secs(5);
const PAUSE: Duration = Duration::from_millis(100);

/// Function of the program that is called for each request.
type Source<T> = Box<dyn Fn() -> Pin<Box<dyn Future<Output = T> + Send>> + Send + Sync>;

/// Names of logs, with their members if they run.
type Logs<S> = Vec<(String, Option<Node<S>>)>;

/// Verdicts of the view of a cluster on this host. Each fails with the reason.
#[doc(hidden)]
pub struct Verdicts {
    /// Further condition of `/readyz`.
    pub applies: Box<dyn Fn() -> Result<(), String> + Send + Sync>,
    /// Answer of `/ok-to-stop`.
    pub ok_to_stop: Source<Result<(), String>>,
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
pub async fn serve_metrics<S: StateMachine>(node: Node<S>, listener: TcpListener) {
    serve_metrics_with(node, listener, || async { String::new() }).await;
}

/// Serves as [`serve_metrics`] does, and adds the metrics that `more` returns in the text format of Prometheus.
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

/// Serves as [`serve_metrics_of_logs`] does, and with `verdicts` also `/ok-to-stop`.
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
    let places = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    let accept = async {
        loop {
            let place = Arc::clone(&places).acquire_owned().await;
            let Ok((stream, _)) = listener.accept().await else {
                sleep(PAUSE).await;
                continue;
            };
            let sources = Arc::clone(&sources);
            tokio::spawn(async move {
                let _place = place;
                serve_connection(&sources, stream).await;
            });
        }
    };
    tokio::select! {
        _ = sources.node.stopped() => {}
        () = accept => {}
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

async fn serve_connection<S: StateMachine>(sources: &Sources<S>, stream: TcpStream) {
    let service = service_fn(|request| answer(sources, request));
    let mut server = hyper::server::conn::http1::Builder::new();
    server
        .timer(TokioTimer::new())
        .header_read_timeout(HEAD_MAX);
    if let Err(error) = server.serve_connection(TokioIo::new(stream), service).await {
        tracing::debug!(%error, "metrics connection lost");
    }
}

async fn answer<S: StateMachine>(
    sources: &Sources<S>,
    request: Request<Incoming>,
) -> Result<Response<Full<Bytes>>, Infallible> {
    let Sources { node, more, .. } = sources;
    let is_get = matches!(*request.method(), Method::GET | Method::HEAD);
    let (status, text) = match request.uri().path() {
        _ if !is_get => (StatusCode::METHOD_NOT_ALLOWED, "only GET\n".to_owned()),
        "/metrics" => (StatusCode::OK, node.metrics().await + &more().await),
        "/livez" => match timeout(ALIVE_MAX, node.inspect(|_, _| ())).await {
            Ok(Ok(())) => (StatusCode::OK, "ok\n".to_owned()),
            _ => unavailable("the event loop does not answer"),
        },
        "/readyz" => verdict(sources.check_readiness().await),
        path => match &sources.verdicts {
            Some(verdicts) if path == "/ok-to-stop" => verdict((verdicts.ok_to_stop)().await),
            Some(_) => (
                StatusCode::NOT_FOUND,
                "/metrics, /livez, /readyz or /ok-to-stop\n".to_owned(),
            ),
            None => (
                StatusCode::NOT_FOUND,
                "/metrics, /livez or /readyz\n".to_owned(),
            ),
        },
    };
    let mut response = Response::new(Full::from(text));
    *response.status_mut() = status;
    let plain = hyper::header::HeaderValue::from_static("text/plain; version=0.0.4; charset=utf-8");
    response
        .headers_mut()
        .insert(hyper::header::CONTENT_TYPE, plain);
    Ok(response)
}

fn verdict(outcome: Result<(), String>) -> (StatusCode, String) {
    match outcome {
        Ok(()) => (StatusCode::OK, "ok\n".to_owned()),
        Err(why) => unavailable(&why),
    }
}

fn unavailable(why: &str) -> (StatusCode, String) {
    (StatusCode::SERVICE_UNAVAILABLE, format!("{why}\n"))
}

impl<S: StateMachine> Node<S> {
    /// Returns the metrics of this member in the text format of Prometheus. [`serve_metrics`] serves them over HTTP.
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
        let help = "1 while the state of this member differs from that of the majority";
        let differs = compared.differs_since.is_some();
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
        text.family(
            "peer_lag_entries",
            "gauge",
            "On the leader: entries that a member does not have on disk yet",
        );
        for peer in &peers {
            let behind = status.log.last.get().saturating_sub(peer.matched.get());
            text.sample("peer_lag_entries", &format!("peer=\"{}\"", peer.id), behind);
        }
        text.family(
            "peer_silence_seconds",
            "gauge",
            "On the leader: time since the last message of a member",
        );
        for peer in &peers {
            let silence = peer.silent_for.as_secs_f64();
            text.sample(
                "peer_silence_seconds",
                &format!("peer=\"{}\"", peer.id),
                silence,
            );
        }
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
