//! Work of each host that makes its logs follow the [catalog](crate::catalog).
//!
//! This code decides which logs a host keeps, who their members are, and which shard serves a slot. It has no sockets,
//! files, threads or clocks: it gets them through [`Logs`], so the server and the simulator run the same code.
//!
//! Once the first log has a catalog, a host runs [`keep_logs`], and [`lead`] for each open log. All of it may be
//! cancelled at any moment. `docs/shards.md` says why it is safe.
#![doc(hidden)]

mod copy;
mod keeper;
mod leader;
mod members;
mod watchdog;

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{
    Change, Configuration, Epoch, Instant, NodeId, Position, ReadLevel, RequestError,
};

pub use self::keeper::keep_logs;
pub use self::leader::lead;
use crate::catalog::{Catalog, Order, Shard, ShardId};
use crate::store::{KvStore, Reply, ShardCommand};

/// Longest time between two looks at the catalog.
const TICK: Duration = Duration::from_millis(250);
/// Time before a request that has failed is repeated.
const RETRY: Duration = Duration::from_millis(20);
/// Time between the reports of a host that runs a change.
const REPORT_EVERY: Duration = Duration::from_millis(500);
/// Time without progress after which a change is undone.
const PATIENCE: Duration = Duration::from_secs(5);
/// Time for which a host stays in a log that it no longer serves, so that requests under way get their answers.
const LINGER: Duration = Duration::from_secs(1);

/// State of a log on one host.
#[derive(Clone, Debug)]
pub struct LogState {
    /// Epoch in which this host leads it, if it does.
    pub leads: Option<Epoch>,
    /// Configuration in force.
    pub configuration: Arc<Configuration>,
    /// Its log index.
    pub configured: Position,
    /// Last committed log index.
    pub committed: Position,
    /// Last log index on the disk of this host.
    pub durable: Position,
    /// `true` while the state of this host is known to differ from that of the majority.
    pub differs: bool,
    /// `true` while this host gives no vote, because it has to catch up first.
    pub is_returning: bool,
}

/// Progress of another member, as the leader knows it.
#[derive(Clone, Copy, Debug)]
pub struct Peer {
    /// The member.
    pub id: NodeId,
    /// Last log index that it has on disk.
    pub matched: Position,
    /// Time since its last message.
    pub silent_for: Duration,
}

/// Logs of one host, as `quorate_node::Host` and `Node` offer them. A log that is not open fails as stopped.
#[allow(async_fn_in_trait, reason = "the simulator has one thread")]
pub trait Logs {
    /// Returns the id of this host.
    fn id(&self) -> NodeId;

    /// Returns the time of a steady clock.
    fn now(&self) -> Instant;

    /// Returns the largest size of the keys and values in one command, in bytes.
    fn chunk_bytes_max(&self) -> usize;

    /// Waits for this time.
    async fn sleep(&self, time: Duration);

    /// Waits until the catalog or the leader of a log may have changed, but no longer than `time`.
    async fn pause(&self, log: ShardId, time: Duration);

    /// Does slow work on another thread.
    async fn compute<R: Send + 'static>(&self, work: impl FnOnce() -> R + Send + 'static) -> R;

    /// Proposes a command, and returns its reply once this host has applied it.
    async fn propose(&self, log: ShardId, command: Bytes) -> Result<Reply, RequestError>;

    /// Reads the state of this host, with the log index that it includes.
    async fn read<R: Send + 'static>(
        &self,
        log: ShardId,
        level: ReadLevel,
        query: impl FnOnce(&KvStore, Position) -> R + Send + 'static,
    ) -> Result<R, RequestError>;

    /// Asks the members of a log to compare their states. Returns the last log index at which that of this host was a majority's.
    async fn compare(&self, log: ShardId) -> Result<Position, RequestError>;

    /// Returns the state of a log, or `None` if it does not run.
    fn state(&self, log: ShardId) -> Option<LogState>;

    /// Returns the other members of a log. Empty unless this host leads it.
    async fn peers(&self, log: ShardId) -> Vec<Peer>;

    /// Returns the bytes that still fit into the memory of the members of a log that have a limit, as far as this host hears them.
    async fn memory_room(&self, log: ShardId) -> BTreeMap<NodeId, u64>;

    /// Changes the members of a log. After an error, that may still happen.
    async fn reconfigure(&self, log: ShardId, change: Change) -> Result<(), String>;

    /// Transfers the leadership of a log.
    async fn transfer(&self, log: ShardId, to: NodeId) -> Result<(), String>;

    /// Returns the logs that are open or on disk, apart from the first.
    fn stored(&self) -> Vec<ShardId>;

    /// Opens a log, or tries to. If the host does not have it, it `founds` it with the shard's hosts, or joins them.
    ///
    /// If `check` fails, the log is closed again before it has served a request.
    async fn open(
        &self,
        log: ShardId,
        shard: &Shard,
        founds: bool,
        check: impl FnOnce(&LogState) -> Result<(), String>,
    );

    /// Stops a log, and returns its last state.
    async fn close(&self, log: ShardId) -> Option<LogState>;

    /// Deletes a log, or tries to.
    async fn remove(&self, log: ShardId);
}

/// Failure of a step, as the status shows it if the change is undone.
type Why = String;

/// Returns the catalog. After a linearizable read, no later one of this run is older.
async fn catalog(host: &impl Logs, level: ReadLevel) -> Result<Arc<Catalog>, Why> {
    let read = host.read(ShardId::FIRST, level, |store, _| store.catalog().cloned());
    let catalog = read.await.map_err(|error| failed(ShardId::FIRST, error))?;
    catalog.ok_or_else(|| "there is no catalog".to_owned())
}

/// Proposes a command. Returns `false` if the store has refused it.
async fn command(host: &impl Logs, log: ShardId, command: Bytes) -> Result<bool, Why> {
    let reply = host.propose(log, command).await;
    let reply = reply.map_err(|error| failed(log, error))?;
    Ok(matches!(reply, Reply::Ok | Reply::Integer(_)))
}

/// Proposes an order. Returns `false` if the catalog has refused it.
async fn order(host: &impl Logs, order: Order) -> Result<bool, Why> {
    command(host, ShardId::FIRST, ShardCommand::Catalog(order).encode()).await
}

fn failed(log: ShardId, error: impl std::fmt::Display) -> Why {
    format!("shard {log}: {error}")
}

/// Fails if `bytes` of data would fill the memory of a host that has this `room`.
fn check_room(host: NodeId, room: u64, bytes: u64) -> Result<(), Why> {
    if room <= bytes {
        return Err(format!(
            "the data needs {bytes} more bytes of memory, and host {host} has {room} left: delete keys, or raise --max-memory"
        ));
    }
    Ok(())
}

/// Repeats an attempt until it succeeds, or has failed for too long.
async fn persist<R, F>(host: &impl Logs, mut attempt: impl FnMut() -> F) -> Result<R, Why>
where
    F: Future<Output = Result<R, Why>>,
{
    let begun = host.now();
    loop {
        match attempt().await {
            Err(_) if host.now().since(begun) < PATIENCE => host.sleep(RETRY).await,
            outcome => return outcome,
        }
    }
}

/// Does the `work` of a change, and reports its `percent` meanwhile. Undoes the change if the work fails.
async fn run_change(
    host: &impl Logs,
    change: u32,
    percent: &AtomicU8,
    work: impl Future<Output = Result<(), Why>>,
) -> Result<(), Why> {
    // An election can swallow the answer. The repetition is refused then, but a report shows that this host runs the change.
    if !persist(host, || order(host, Order::Start(change, host.id()))).await?
        && !persist(host, || order(host, Order::Progress(change, host.id(), 0))).await?
    {
        return Ok(());
    }
    let mut reports = pin!(async {
        loop {
            host.sleep(REPORT_EVERY).await;
            let report = Order::Progress(change, host.id(), percent.load(Ordering::Relaxed));
            if order(host, report).await == Ok(false) {
                // The change has ended, or another host runs it.
                return Ok(());
            }
        }
    });
    let mut work = pin!(work);
    let outcome = poll_fn(|context| match work.as_mut().poll(context) {
        Poll::Pending => reports.as_mut().poll(context),
        ready @ Poll::Ready(_) => ready,
    });
    if let Err(why) = outcome.await {
        persist(host, || order(host, Order::Undo(change, why.clone()))).await?;
    }
    Ok(())
}
