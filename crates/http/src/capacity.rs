//! Limits on what callers can occupy. A request beyond one is refused at once, and never queued.

use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, HttpBody};
use axum::http::StatusCode;
use http_body_util::BodyExt;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};
use tokio::time::timeout;

use crate::Problem;

/// Time that a peer gets to send a head or a body, or to read on.
pub(crate) const PEER_TIMEOUT: Duration = Duration::from_secs(10);
/// Number of the connections of a port, if the process may open enough files.
const CONNECTIONS_MAX: u64 = 32 << 10;

#[derive(Clone, Copy)]
pub(crate) struct Limits {
    pub(crate) body_bytes: u32,
    /// Size of the bodies of all requests that have no answer yet.
    pub(crate) pending_bytes: u32,
    pub(crate) body_timeout: Duration,
    pub(crate) calls: u32,
    /// `None` lets it follow the limit of open files.
    pub(crate) streams: Option<u32>,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            body_bytes: 1 << 20,
            pending_bytes: 64 << 20,
            body_timeout: PEER_TIMEOUT,
            calls: 4096,
            streams: None,
        }
    }
}

/// The unused part of each limit.
pub(crate) struct Capacity {
    limits: Limits,
    bytes: Semaphore,
    calls: Semaphore,
    streams: Arc<Semaphore>,
}

/// Body of a request, which counts against the limit while it lives.
pub(crate) struct Received<'a> {
    pub(crate) bytes: Vec<u8>,
    permit: Option<SemaphorePermit<'a>>,
}

impl Capacity {
    pub(crate) fn new(limits: Limits) -> Self {
        // Calls need connections, too.
        let streams = connections_max() * 3 / 4;
        let streams = limits.streams.map_or(streams, |streams| streams as usize);
        Self {
            limits,
            bytes: Semaphore::new(limits.pending_bytes.max(limits.body_bytes) as usize),
            calls: Semaphore::new(limits.calls as usize),
            streams: Arc::new(Semaphore::new(streams)),
        }
    }

    pub(crate) fn admit_call(&self) -> Result<SemaphorePermit<'_>, Problem> {
        let permit = self.calls.try_acquire();
        permit.map_err(|_| Problem::overloaded("calls in progress"))
    }

    pub(crate) fn admit_stream(&self) -> Result<OwnedSemaphorePermit, Problem> {
        let permit = Arc::clone(&self.streams).try_acquire_owned();
        permit.map_err(|_| Problem::overloaded("open watches"))
    }

    pub(crate) async fn receive(&self, body: Body) -> Result<Received<'_>, Problem> {
        self.check_size(body.size_hint().lower())?;
        let time = self.limits.body_timeout;
        timeout(time, self.read(body)).await.unwrap_or_else(|_| {
            let why = format!("the body has not arrived within {time:?}");
            Err(Problem::new(StatusCode::REQUEST_TIMEOUT, "too-slow", why))
        })
    }

    /// Counts bytes only once they have arrived, so that a mere `Content-Length` occupies nothing.
    async fn read(&self, mut body: Body) -> Result<Received<'_>, Problem> {
        let mut received = Received {
            bytes: Vec::new(),
            permit: None,
        };
        while let Some(frame) = body.frame().await {
            let frame = frame
                .map_err(|error| Problem::invalid(format!("the body is incomplete: {error}")))?;
            let Some(data) = frame.data_ref() else {
                continue;
            };
            self.check_size((received.bytes.len() + data.len()) as u64)?;
            let more = self.bytes.try_acquire_many(data.len() as u32);
            let more = more.map_err(|_| Problem::overloaded("large requests in progress"))?;
            match &mut received.permit {
                Some(permit) => permit.merge(more),
                None => received.permit = Some(more),
            }
            received.bytes.extend_from_slice(data);
        }
        Ok(received)
    }

    fn check_size(&self, bytes: u64) -> Result<(), Problem> {
        let limit = self.limits.body_bytes;
        if bytes <= limit.into() {
            return Ok(());
        }
        let why = format!("a body may have {limit} bytes");
        Err(Problem::new(
            StatusCode::PAYLOAD_TOO_LARGE,
            "too-large",
            why,
        ))
    }
}

/// Returns the number of the connections that a port may have. A quarter of the process's files
/// stays for the host, whose journal would fail without them.
pub(crate) fn connections_max() -> usize {
    let files = raise_open_files().unwrap_or(u64::MAX);
    CONNECTIONS_MAX.min(files / 4 * 3) as usize
}

/// Raises the limit of open files, which is often just 1,024, and returns it.
#[cfg(unix)]
fn raise_open_files() -> Option<u64> {
    use rustix::process::{Resource, getrlimit, setrlimit};

    let mut limit = getrlimit(Resource::Nofile);
    // macOS refuses to go without a limit.
    let wanted = limit.maximum.unwrap_or(2 * CONNECTIONS_MAX);
    if limit.current? < wanted {
        limit.current = Some(wanted);
        if let Err(error) = setrlimit(Resource::Nofile, limit) {
            tracing::warn!(%error, "cannot raise the limit of open files");
        }
    }
    getrlimit(Resource::Nofile).current
}

#[cfg(not(unix))]
const fn raise_open_files() -> Option<u64> {
    None
}
