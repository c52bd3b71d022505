//! Closed-loop clients of a cluster in one process.

mod apart;
mod logs;
mod nodes;
mod tally;

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use tokio::task::JoinSet;

pub use self::apart::Apart;
pub use self::logs::Logs;
pub use self::nodes::{Links, Nodes, join, leader};
pub use self::tally::Tally;

/// Numbers of clients to measure.
pub const CLIENTS: [usize; 5] = [1, 64, 256, 1024, 4096];

/// A cluster that commits commands.
pub trait Service: Clone + Send + Sync + 'static {
    /// Proposes a command and waits until it is applied.
    ///
    /// # Panics
    /// If that fails, because the results would be meaningless.
    fn commit(&self, command: Bytes) -> impl Future<Output = ()> + Send;

    /// Returns the handle for the client with this number.
    fn for_client(&self, _number: usize) -> Self {
        self.clone()
    }
}

/// Runs `clients` tasks that commit commands of `payload` bytes, one after the other, for `time`. Returns the commits per
/// second.
///
/// # Panics
/// If a client panics.
pub async fn closed_loop<S: Service>(
    service: &S,
    clients: usize,
    payload: usize,
    time: Duration,
) -> f64 {
    let begun = Instant::now();
    let mut tasks = JoinSet::new();
    for number in 0..clients {
        tasks.spawn(client(service.for_client(number), payload, begun + time));
    }
    let mut commits = 0;
    while let Some(done) = tasks.join_next().await {
        commits += done.expect("a client ends by itself");
    }
    commits as f64 / begun.elapsed().as_secs_f64()
}

/// Commits `commits` commands in total with `clients` tasks. Returns the time.
///
/// The tasks share the work. With equal parts, those of a quick log would end early, and leave less load than asked for.
///
/// # Panics
/// If a client panics.
pub async fn closed_count<S: Service>(
    service: &S,
    clients: usize,
    payload: usize,
    commits: u64,
) -> Duration {
    let begun = Instant::now();
    let mut tasks = JoinSet::new();
    let begun_commits = Arc::new(AtomicU64::new(0));
    for client in 0..clients {
        let (service, begun_commits) = (service.for_client(client), Arc::clone(&begun_commits));
        tasks.spawn(async move {
            while begun_commits.fetch_add(1, Ordering::Relaxed) < commits {
                service.commit(command(payload)).await;
            }
        });
    }
    while let Some(done) = tasks.join_next().await {
        done.expect("a client ends by itself");
    }
    begun.elapsed()
}

async fn client<S: Service>(service: S, payload: usize, until: Instant) -> u64 {
    let mut commits = 0;
    loop {
        service.commit(command(payload)).await;
        commits += 1;
        if Instant::now() >= until {
            return commits;
        }
    }
}

/// Allocates a command each time, as a server does for each request.
fn command(payload: usize) -> Bytes {
    vec![7; payload].into()
}
