//! [`Node`] as the member of the server.

use std::future::Future;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{Policy, ReadOptions, ReadStamp, RequestError, SessionId, Timestamp};
use quorate_journal::SyncDelay;
use quorate_node::{Applied, Node};

use super::Shard;
use crate::store::{KvStore, Observer, Reply};

/// A [`Node`] with the settings that its status shows.
#[derive(Clone, Debug)]
pub(crate) struct Backing {
    pub(crate) node: Node<KvStore>,
    /// That of a shard follows the catalog.
    pub(crate) policy: Arc<Mutex<Policy>>,
    pub(crate) disk: SyncDelay,
}

impl Backing {
    pub(crate) fn new(node: Node<KvStore>, policy: Policy, disk: SyncDelay) -> Self {
        let policy = Arc::new(Mutex::new(policy));
        Self { node, policy, disk }
    }
}

impl Shard for Backing {
    fn propose(
        &self,
        place: Option<(SessionId, u64)>,
        command: Bytes,
    ) -> impl Future<Output = Result<Applied<Reply>, RequestError>> + Send + use<> {
        // Clients of this protocol do not say which replies they have received. Old replies are removed by their
        // limits.
        let place = place.map(|(id, sequence)| (id, sequence, 0));
        let outcome = self.node.propose_at(place, command);
        let node = self.node.clone();
        async move {
            match outcome.await {
                // A full disk may be the reason that there is no leader, and the operator can change that.
                Err(RequestError::NotLeader { leader: None, .. })
                    if node.look(|copy| copy.is_disk_full) =>
                {
                    Err(RequestError::NoRoom)
                }
                outcome => outcome,
            }
        }
    }

    async fn open_session(&self, ttl: Duration) -> Result<SessionId, RequestError> {
        self.node.open_session(ttl).await
    }

    async fn close_session(&self, session: SessionId) -> Result<(), RequestError> {
        self.node.close_session(session).await
    }

    fn read<R: Send + 'static>(
        &self,
        call: ReadOptions,
        query: impl FnOnce(&KvStore, Timestamp) -> R + Send + 'static,
    ) -> impl Future<Output = Result<(R, ReadStamp), RequestError>> + Send {
        self.node
            .read_in_time(call, move |store, stamp, now| (query(store, now), stamp))
    }

    fn knows_leader(&self) -> bool {
        self.node.leadership().borrow().leader.is_some()
    }

    fn is_disk_full(&self) -> bool {
        self.node.look(|copy| copy.is_disk_full)
    }

    fn burst_bytes(&self) -> usize {
        self.node.burst_bytes().try_into().unwrap_or(usize::MAX)
    }

    async fn observe(&self, observer: Arc<dyn Observer>) -> Result<(), RequestError> {
        self.node.inspect(|store, _| store.observe(observer)).await
    }
}
