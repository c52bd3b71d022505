//! Knowledge that the driver publishes after each turn, and the answers to clients that follow from it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_cluster::{Catalog, CopyId, Log, LogId};
use quorate_core::{ClusterId, NodeId, ReadLevel, RequestError};
use quorate_host::HistoryId;
use tokio::sync::watch;
use tokio::time::timeout;

use crate::Node;
use crate::log::retries::{NO_ANSWER, Retrying};
use crate::remote::calls::Service;
use crate::remote::messages::{Answer, Call, Found, Lookup, Request, Target, write_history};
use crate::remote::route::CLUSTER;
use crate::runtime::BoxFuture;

/// Time for one linearizable read of the catalog. A client waits longer for its answer.
const READ_TIMEOUT: Duration = Duration::from_secs(1);
/// Time after which a refused request may succeed.
pub(super) const RETRY_AFTER: Duration = Duration::from_millis(50);

/// Log of the catalog on this host, with the session for orders.
pub(super) struct CatalogLog {
    pub(super) node: Node<Catalog>,
    pub(super) session: Retrying<Node<Catalog>>,
}

/// State of a host after a turn of its keeper. It is empty before the first, and after the end.
#[derive(Default)]
pub(super) struct View {
    /// History of the catalog.
    pub(super) cluster: Option<u64>,
    pub(super) catalog: Arc<Catalog>,
    /// `None` until a quorum has confirmed the catalog.
    pub(super) log: Option<Arc<CatalogLog>>,
    /// `true` if that log is missing, or has had no leader for longer than an election takes.
    pub(super) is_leaderless: bool,
    /// Addresses for clients.
    pub(super) addresses: BTreeMap<NodeId, String>,
    /// Copies that take requests, with their histories.
    pub(super) serving: BTreeMap<CopyId, (u64, Arc<dyn Service>)>,
}

/// Reader of the views of a host. It serves the port for clients.
pub(super) struct Front {
    pub(super) id: NodeId,
    pub(super) view: watch::Receiver<View>,
    pub(super) request_bytes_max: u64,
}

/// Catalog in which a name was looked up, and the log that has it.
pub(super) type Named = (Arc<Catalog>, Option<LogId>);

impl Front {
    /// Looks a name up linearizably. Without a quorum, it is found in the last catalog, which cannot
    /// tell that a name is free. Returns `None` if there is no answer at present.
    pub(super) async fn find(&self, name: &str) -> Option<Named> {
        let (log, last, is_leaderless) = {
            let view = self.view.borrow();
            (
                view.log.clone(),
                Arc::clone(&view.catalog),
                view.is_leaderless,
            )
        };
        if is_leaderless {
            let id = last.find(name)?.0;
            return Some((last, Some(id)));
        }
        let read = log?.node.read(ReadLevel::Linearizable, |it, _| it.clone());
        let catalog = timeout(READ_TIMEOUT, read).await.ok()?.ok()?;
        let id = catalog.find(name).map(|(id, _)| id);
        Some((Arc::new(catalog), id))
    }

    /// Returns the hosts of the cluster and of a log in `catalog`. `None` while either serves nothing.
    pub(super) fn locate(&self, catalog: &Catalog, id: Option<LogId>) -> Option<Found> {
        let view = self.view.borrow();
        let addresses = |mut hosts: Vec<NodeId>, first| {
            hosts.sort_by_key(|it| Some(*it) != first);
            hosts
                .iter()
                .filter_map(|it| view.addresses.get(it).cloned())
                .collect()
        };
        let log = match id.and_then(|id| Some((id, catalog.logs.get(&id)?))) {
            Some((id, log)) => Some((
                target_of(id, log)?,
                addresses(log.hosts.clone(), log.leader),
            )),
            None => None,
        };
        Some(Found {
            cluster: view.cluster?,
            serial: catalog.serial,
            hosts: addresses(view.addresses.keys().copied().collect(), Some(self.id)),
            log,
        })
    }

    async fn look_up(&self, lookup: Lookup) -> Option<Found> {
        let (cluster, last) = {
            let view = self.view.borrow();
            (view.cluster?, Arc::clone(&view.catalog))
        };
        let (catalog, id) = match lookup {
            Lookup::Hosts => (last, None),
            Lookup::Name(name) => self.find(&name).await?,
            Lookup::Log(theirs, target) => {
                let id = LogId::new(target.log);
                let birth = last.logs.get(&id).map(|it| it.birth);
                // Only a catalog that has known the log can tell that it is gone.
                if theirs != cluster
                    || id > last.last_log
                    || birth.is_some_and(|it| it < target.birth)
                {
                    return None;
                }
                (last, Some(id).filter(|_| birth == Some(target.birth)))
            }
        };
        self.locate(&catalog, id)
    }

    fn copy(&self, target: Target) -> Option<Arc<dyn Service>> {
        let view = self.view.borrow();
        let (history, calls) = view
            .serving
            .get(&CopyId::new(LogId::new(target.log), target.birth))?;
        (*history == target.history.get()).then(|| Arc::clone(calls))
    }

    async fn call(&self, request: Request) -> Answer {
        // Requests from this process pass no port, and must not succeed only while the log is here.
        let (bytes, limit) = (request.body.len() as u64, self.request_bytes_max);
        if bytes > limit {
            return Err(RequestError::TooLarge { bytes, limit });
        }
        let Some(target) = request.to else {
            let lookup = postcard::from_bytes(&request.body).ok();
            let lookup = lookup.filter(|_| request.call == Call::Find);
            let found = self.look_up(lookup.ok_or(RequestError::UNDECODABLE)?).await;
            let body = postcard::to_extend(&found.ok_or(NO_ANSWER)?, Vec::new());
            return Ok((0, body.expect("numbers and texts always serialize").into()));
        };
        match self.copy(target).ok_or(NO_ANSWER)?.answer(request).await {
            // The copy has left this host, and the log goes on elsewhere.
            Err(RequestError::Stopped) if self.copy(target).is_none() => Err(NO_ANSWER),
            answer => answer,
        }
    }
}

/// Returns the name by which clients call a log, once it may serve.
pub(super) fn target_of(id: LogId, log: &Log) -> Option<Target> {
    Some(Target {
        log: id.get(),
        birth: log.birth,
        history: HistoryId::new(log.history.filter(|_| !log.is_restoring)?),
    })
}

impl Service for Front {
    fn hello(&self) -> (ClusterId, Bytes) {
        // Each request names its history.
        (CLUSTER, write_history(Ok(None)))
    }

    fn retry_after(&self) -> Duration {
        RETRY_AFTER
    }

    fn answer(&self, request: Request) -> BoxFuture<'_, Answer> {
        Box::pin(self.call(request))
    }
}
