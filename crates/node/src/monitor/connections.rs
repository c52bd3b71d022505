//! Connections of the HTTP port. Clients that send nothing, or read nothing, hold up no probe.

use std::convert::Infallible;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::{AbortHandle, JoinSet, yield_now};
use tokio::time::{sleep, timeout};

use super::Site;
use super::http::Route;

/// Connections at once. A further one replaces the oldest that is not being answered.
const CONNECTIONS_MAX: usize = 64;
/// Answers at once that may be too large for the buffer of a socket. Further ones wait.
const LARGE_ANSWERS_MAX: usize = CONNECTIONS_MAX / 2;
/// Time limit for the head of a request.
const HEAD_MAX: Duration = Duration::from_secs(5);
/// Time limit for a request with its answer, so that a client that does not read loses its place.
const REQUEST_MAX: Duration = Duration::from_secs(60);
/// Pause after a failed `accept`, for example because too many files are open.
const PAUSE: Duration = Duration::from_millis(100);

/// Set once a connection is being answered. It holds the permit of a large answer.
type Turn = OnceLock<Option<OwnedSemaphorePermit>>;

/// Serves `site` on `listener`, and never returns.
///
/// # Cancel safety
/// Safe to cancel: that closes the port and all connections.
pub async fn serve(site: Arc<dyn Site>, listener: TcpListener) {
    let large = Arc::new(Semaphore::new(LARGE_ANSWERS_MAX));
    let mut tasks = JoinSet::new();
    let mut waiting: Vec<(Weak<Turn>, AbortHandle)> = Vec::new();
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            sleep(PAUSE).await;
            continue;
        };
        while tasks.try_join_next().is_some() {}
        waiting.retain(|(turn, _)| turn.upgrade().is_some_and(|turn| turn.get().is_none()));
        if tasks.len() >= CONNECTIONS_MAX {
            if let Some((_, oldest)) = waiting.first() {
                oldest.abort();
            }
            tasks.join_next().await;
        }
        let turn = Arc::new(Turn::new());
        let watched = Arc::downgrade(&turn);
        let served = serve_connection(Arc::clone(&site), stream, turn, Arc::clone(&large));
        waiting.push((watched, tasks.spawn(timeout(REQUEST_MAX, served))));
        // Lets it read its request before a burst of later connections makes it the oldest.
        yield_now().await;
    }
}

async fn serve_connection(
    site: Arc<dyn Site>,
    stream: TcpStream,
    turn: Arc<Turn>,
    large: Arc<Semaphore>,
) {
    let service = service_fn(|request| {
        let route = Route::of(request.method(), request.uri());
        let (site, turn, large) = (&*site, &*turn, &large);
        async move {
            let permit = if route.is_large() {
                Arc::clone(large).acquire_owned().await.ok()
            } else {
                None
            };
            turn.get_or_init(|| permit);
            Ok::<_, Infallible>(route.answer(site).await)
        }
    });
    let mut server = hyper::server::conn::http1::Builder::new();
    // Open pages ask each second, and would otherwise keep their turns.
    server.keep_alive(false);
    server
        .timer(TokioTimer::new())
        .header_read_timeout(HEAD_MAX);
    if let Err(error) = server.serve_connection(TokioIo::new(stream), service).await {
        tracing::debug!(%error, "HTTP connection lost");
    }
}
