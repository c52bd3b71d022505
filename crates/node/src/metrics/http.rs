//! The HTTP port of a member, of a host of a cluster, and of the server. It only reads.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::header::{ALLOW, CACHE_CONTROL, CONTENT_TYPE, HeaderValue, X_CONTENT_TYPE_OPTIONS};
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::runtime::BoxFuture;

/// Connections at once. Further ones wait.
const CONNECTIONS_MAX: usize = 32;
/// Time limit for the head of a request.
const HEAD_MAX: Duration = Duration::from_secs(5);
/// Time limit for a request with its answer, so that a client that does not read loses its place.
const REQUEST_MAX: Duration = Duration::from_secs(60);
/// Pause after a failed `accept`, for example because too many files are open.
const PAUSE: Duration = Duration::from_millis(100);

pub(crate) type Answer = Response<Full<Bytes>>;

/// Meaning of a path.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Route {
    Metrics,
    Live,
    Ready,
    OkToStop,
    Health,
    Page,
}

/// Source of the answers.
pub(crate) trait Site: Send + Sync {
    fn answer(&self, route: Route) -> BoxFuture<'_, Answer>;
}

/// Serves until the future is dropped, which closes the port and all connections.
pub(crate) async fn serve(site: Arc<dyn Site>, listener: TcpListener) {
    let mut connections = JoinSet::new();
    loop {
        if connections.len() >= CONNECTIONS_MAX {
            connections.join_next().await;
        }
        let Ok((stream, _)) = listener.accept().await else {
            sleep(PAUSE).await;
            continue;
        };
        connections.spawn(timeout(
            REQUEST_MAX,
            serve_connection(Arc::clone(&site), stream),
        ));
    }
}

async fn serve_connection(site: Arc<dyn Site>, stream: TcpStream) {
    let service = service_fn(|request| answer(&*site, request));
    let mut server = hyper::server::conn::http1::Builder::new();
    // Open pages ask each second, and would otherwise keep all places from the probes.
    server.keep_alive(false);
    server
        .timer(TokioTimer::new())
        .header_read_timeout(HEAD_MAX);
    if let Err(error) = server.serve_connection(TokioIo::new(stream), service).await {
        tracing::debug!(%error, "HTTP connection lost");
    }
}

async fn answer(site: &dyn Site, request: Request<Incoming>) -> Result<Answer, Infallible> {
    if !matches!(*request.method(), Method::GET | Method::HEAD) {
        let mut answer = refusal(StatusCode::METHOD_NOT_ALLOWED, "only GET");
        answer
            .headers_mut()
            .insert(ALLOW, HeaderValue::from_static("GET, HEAD"));
        return Ok(answer);
    }
    let route = match request.uri().path() {
        "/metrics" => Route::Metrics,
        "/livez" => Route::Live,
        "/readyz" => Route::Ready,
        "/ok-to-stop" => Route::OkToStop,
        "/health" => Route::Health,
        "/" => Route::Page,
        _ => return Ok(not_found()),
    };
    Ok(site.answer(route).await)
}

pub(super) fn content(media_type: &'static str, body: String) -> Answer {
    let mut answer = Response::new(Full::from(body));
    // Reasons quote the names that users have chosen, so no browser may take them for HTML.
    for (name, value) in [
        (CONTENT_TYPE, media_type),
        (X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (CACHE_CONTROL, "no-store"),
    ] {
        answer
            .headers_mut()
            .insert(name, HeaderValue::from_static(value));
    }
    answer
}

pub(crate) fn text(body: String) -> Answer {
    content("text/plain; version=0.0.4; charset=utf-8", body)
}

/// Returns the answer to a probe.
pub(crate) fn verdict(outcome: Result<(), String>) -> Answer {
    match outcome {
        Ok(()) => text("ok\n".to_owned()),
        Err(why) => unavailable(&why),
    }
}

pub(crate) fn unavailable(why: &str) -> Answer {
    refusal(StatusCode::SERVICE_UNAVAILABLE, why)
}

pub(super) fn not_found() -> Answer {
    let paths =
        "/metrics, /livez or /readyz; on the host of a cluster also /, /health or /ok-to-stop";
    refusal(StatusCode::NOT_FOUND, paths)
}

fn refusal(status: StatusCode, why: &str) -> Answer {
    let mut answer = text(format!("{why}\n"));
    *answer.status_mut() = status;
    answer
}
