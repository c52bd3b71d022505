//! The logs of a [`Host`](quorate_node::Host), for the code that gives them their slots.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{Change, Instant, NodeId, Position, ReadLevel, RequestError, RoleKind};
use quorate_node::tasks::spawn_blocking;
use quorate_node::{Node, OrderError};
use quorate_placement::{Keeper, Peer};
use tokio::time::{sleep, timeout};

use super::host::ShardHost;
use crate::catalog::{ClusterCatalog, ShardId};
use crate::reconciler::{LogState, Logs};
use crate::store::{KvStore, Reply};

/// Time after which a change of members counts as undecided.
const ORDER_MAX: Duration = Duration::from_secs(2);
/// Largest size of the keys and values that are copied with one command, in bytes.
const CHUNK_BYTES_MAX: usize = 1 << 20;
fn state_of(node: &Node<KvStore>) -> LogState {
    let (status, configuration) = node.describe();
    LogState {
        leads: (status.log.role == RoleKind::Leader).then_some(status.log.epoch),
        configuration,
        configured: status.log.configured,
        committed: status.log.committed,
        durable: status.log.durable,
        differs: status.differs_since.is_some(),
        is_returning: status.is_returning,
    }
}

impl Logs for Arc<ShardHost> {
    fn id(&self) -> NodeId {
        self.id
    }

    fn now(&self) -> Instant {
        Instant::ZERO + self.began.elapsed()
    }

    fn chunk_bytes_max(&self) -> usize {
        CHUNK_BYTES_MAX.min(self.router.config.limits.request_bytes_max)
    }

    async fn sleep(&self, time: Duration) {
        sleep(time).await;
    }

    async fn pause(&self, log: ShardId, time: Duration) {
        let mut news = self.router.news().subscribe();
        let Ok(mut leadership) = self.node(log).map(|node| node.leadership()) else {
            return sleep(time).await;
        };
        // A follower has nothing to do at once, and the news of one shard would wake thousands.
        let leads = leadership.borrow_and_update().role == RoleKind::Leader;
        tokio::select! {
            () = sleep(time) => {}
            _ = news.changed(), if leads => {}
            Ok(()) = leadership.changed() => {}
        }
    }

    async fn compute<R: Send + 'static>(&self, work: impl FnOnce() -> R + Send + 'static) -> R {
        match spawn_blocking(work)
            .await
            .map_err(tokio::task::JoinError::try_into_panic)
        {
            Ok(result) => result,
            Err(Ok(panic)) => std::panic::resume_unwind(panic),
            // The runtime ends.
            Err(Err(_)) => std::future::pending().await,
        }
    }

    async fn propose(&self, log: ShardId, command: Bytes) -> Result<Reply, RequestError> {
        Ok(self.node(log)?.propose(command).await?.reply)
    }

    async fn read<R: Send + 'static>(
        &self,
        log: ShardId,
        level: ReadLevel,
        query: impl FnOnce(&KvStore, Position) -> R + Send + 'static,
    ) -> Result<R, RequestError> {
        let node = self.node(log)?;
        node.read(level, |store, stamp| query(store, stamp.applied))
            .await
    }

    async fn compare(&self, log: ShardId) -> Result<Position, RequestError> {
        self.node(log)?.compare_states().await
    }

    fn state(&self, log: ShardId) -> Option<LogState> {
        Some(state_of(&self.node(log).ok()?))
    }

    async fn peers(&self, log: ShardId) -> Vec<Peer> {
        let Ok(node) = self.node(log) else {
            return Vec::new();
        };
        let peers = node.peers().await.unwrap_or_default().into_iter();
        peers
            .map(|it| Peer::new(it.id, it.matched, it.silent_for))
            .collect()
    }

    async fn memory_room(&self, log: ShardId) -> BTreeMap<NodeId, u64> {
        let Ok(node) = self.node(log) else {
            return BTreeMap::new();
        };
        node.memory_room().await.unwrap_or_default()
    }

    async fn reconfigure(&self, log: ShardId, change: Change) -> Result<(), String> {
        let node = self.node(log).map_err(|error| error.to_string())?;
        // A leader waits for ever for an entry that cannot be committed.
        let changed = timeout(ORDER_MAX, node.reconfigure(change)).await;
        let changed = changed.unwrap_or(Err(OrderError::Undecided));
        changed.map(drop).map_err(|error| error.to_string())
    }

    async fn transfer(&self, log: ShardId, to: NodeId) -> Result<(), String> {
        let node = self.node(log).map_err(|error| error.to_string())?;
        let transferred = node.transfer(Some(to)).await;
        transferred.map(drop).map_err(|error| error.to_string())
    }

    fn catalog(&self) -> Option<ClusterCatalog> {
        self.router.keeping.catalog()
    }

    async fn keeper<R: Send + 'static>(
        &self,
        look: impl FnOnce(&Keeper, &ClusterCatalog) -> R + Send + 'static,
    ) -> Option<R> {
        let look = |keeper: &Keeper, known: Option<&ClusterCatalog>| Some(look(keeper, known?));
        self.router.keeping.ask(look).await?
    }
}
