//! Closed-loop clients of a cluster in one process.

mod apart;
mod nodes;
mod tally;

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate_core::NodeId;
use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinSet;

pub use self::apart::Apart;
pub use self::nodes::{Links, Nodes};
pub use self::tally::Tally;

/// Numbers of clients to measure.
pub const CLIENTS: [usize; 5] = [1, 64, 256, 1024, 4096];

/// The voters of most clusters.
pub const VOTERS: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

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
    let goes_on = move |done| done == 0 || begun.elapsed() < time;
    load(service, clients, payload, goes_on).await as f64 / begun.elapsed().as_secs_f64()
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
    let (begun, taken) = (Instant::now(), Arc::new(AtomicU64::new(0)));
    let goes_on = move |_| taken.fetch_add(1, Ordering::Relaxed) < commits;
    load(service, clients, payload, goes_on).await;
    begun.elapsed()
}

/// Runs each client while `goes_on`, given its commits so far. Returns the commits of all.
async fn load<S: Service>(
    service: &S,
    clients: usize,
    payload: usize,
    goes_on: impl Fn(u64) -> bool + Clone + Send + 'static,
) -> u64 {
    let mut tasks = JoinSet::new();
    for number in 0..clients {
        let (service, goes_on, mut done) = (service.for_client(number), goes_on.clone(), 0);
        tasks.spawn(async move {
            while goes_on(done) {
                // Each command is allocated, as a server does for each request.
                service.commit(vec![7; payload].into()).await;
                done += 1;
            }
            done
        });
    }
    tasks.join_all().await.iter().sum()
}

/// Returns a runtime without threads of its own. Panics if the system provides none.
pub fn current_thread() -> Runtime {
    let runtime = Builder::new_current_thread().enable_all().build();
    runtime.expect("a runtime starts")
}
