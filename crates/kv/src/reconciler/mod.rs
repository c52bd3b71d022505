//! Work of each host for the slots of its shards: grants, copies and freezes.
//!
//! The keeper of `quorate-placement` opens, moves and deletes the logs. This code decides which of them serves a slot. It has
//! no sockets, files, threads or clocks: it gets them through [`Logs`], so the server and the simulator run the same code.
//!
//! Beside its keeper, a host runs [`pursue`], and [`lead`] for each open log. All of it may be cancelled at any moment.
//! `docs/server/shards.md` says why it is safe.
#![doc(hidden)]

mod copy;
mod goals;
mod leader;
mod service;
mod split;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use std::sync::Arc;

use std::time::Duration;

use bytes::Bytes;
use quorate_core::{
    Change, Configuration, Epoch, Instant, NodeId, Position, ReadLevel, RequestError,
};
pub use quorate_placement::Peer;
use quorate_placement::{Keeper, pause_after};

pub use self::goals::{Goals, Need, failures, leave_first_log, moves, pursue};
pub use self::leader::lead;
pub use self::service::local_logs;
pub use self::split::Split;
use crate::catalog::{ClusterCatalog, Order, ShardId};
use crate::store::{KvStore, Reply, ShardCommand};

/// Longest time between two looks at the catalog.
const TICK: Duration = Duration::from_millis(250);
/// Time without progress after which a change is undone.
const PATIENCE: Duration = Duration::from_secs(5);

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

/// Logs of one host, as `quorate_node::Host` and `Node` offer them. One that does not serve fails as stopped.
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

    /// Waits until the leader of a log may have changed, or the catalog if this host leads it, but no longer than `time`.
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

    /// Returns the catalog that the keeper follows. It may be older than the logs.
    fn catalog(&self) -> Option<ClusterCatalog>;

    /// Looks at the keeper and its catalog. Returns `None` if it has none.
    async fn keeper<R: Send + 'static>(
        &self,
        look: impl FnOnce(&Keeper, &ClusterCatalog) -> R + Send + 'static,
    ) -> Option<R>;
}

/// Failure of a step, as the status shows it if the change is undone.
type Why = String;

/// Returns the state of a log if this host still leads it in `epoch`, and its configuration is committed.
fn steady(host: &impl Logs, id: ShardId, epoch: Epoch) -> Result<LogState, Why> {
    match host.state(id).filter(|state| state.leads == Some(epoch)) {
        Some(state) if state.configured <= state.committed && !state.configuration.is_joint() => {
            Ok(state)
        }
        Some(_) => Err(failed(id, "a change of its members is under way")),
        None => Err(failed(id, "its leader has changed")),
    }
}

/// Returns the members that are up, with this one.
async fn answering(host: &impl Logs, id: ShardId) -> Vec<NodeId> {
    let peers = host.peers(id).await.into_iter();
    let up = peers.filter(Peer::answers);
    up.map(|peer| peer.id).chain([host.id()]).collect()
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
        let outcome = attempt().await;
        let waited = host.now().since(begun);
        match outcome {
            Err(_) if waited < PATIENCE => host.sleep(pause_after(waited)).await,
            outcome => return outcome,
        }
    }
}
