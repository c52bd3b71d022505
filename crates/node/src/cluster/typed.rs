//! The [`Program`] of a [`Cluster`](crate::Cluster): typed state machines, and a log for the catalog.

use std::any::TypeId;
use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use quorate_cluster::{Catalog, CopyId, Opening, Order};
use quorate_journal::JournalError;
use tokio::sync::watch;
use tokio::time::Instant;

use super::copy::{OpenCopy, open_copy};
use super::driver::Driver;
use super::program::Program;
use super::view::{CatalogLog, View};
use crate::log::retries::Retrying;
use crate::log::typed::encode;
use crate::remote::Queryable;
use crate::remote::calls::{Calls, Service};
use crate::runtime::BoxFuture;
use crate::{Host, HostError, LogConfig, SessionConfig};

/// Receiver of the requests for a copy.
pub(super) enum Receiver {
    Catalog(Arc<CatalogLog>),
    Clients(Arc<dyn Service>),
}

type Opened = BoxFuture<'static, Result<OpenCopy<Receiver>, HostError>>;

/// Kind of state machine that the program knows.
#[derive(Clone)]
pub(super) struct Machine {
    pub(super) type_id: TypeId,
    open: Arc<dyn Fn(Host, String, Opening) -> Opened + Send + Sync>,
}

impl Machine {
    pub(super) fn new<S: Queryable>(empty: impl Fn() -> S + Send + Sync + 'static) -> Self {
        let empty = Arc::new(empty);
        let open = move |host, name: String, opening: Opening| -> Opened {
            let empty = Arc::clone(&empty);
            let log = LogConfig::with_policy(opening.policy, &opening.voters, move || empty());
            Box::pin(async move {
                let node = open_copy(&host, &name, log, opening.founds).await?;
                let calls = Receiver::Clients(Arc::new(Calls::new(node.clone())));
                Ok(OpenCopy::new(node, calls))
            })
        };
        Self {
            type_id: TypeId::of::<S>(),
            open: Arc::new(open),
        }
    }
}

pub(super) struct Typed {
    pub(super) machines: BTreeMap<String, Machine>,
    pub(super) timeouts: SessionConfig,
    pub(super) view: watch::Sender<View>,
}

impl Program for Typed {
    type Machine = Catalog;
    type Catalog = Arc<Catalog>;
    type Copy = Receiver;

    const PREFIX: &'static str = "log-";

    fn catalog(machine: &Catalog) -> Option<Arc<Catalog>> {
        Some(Arc::new(machine.clone()))
    }

    fn placement(catalog: &Arc<Catalog>) -> &Arc<Catalog> {
        catalog
    }

    fn commands(&self, _: &Catalog, orders: Vec<Order>) -> Vec<Bytes> {
        encode::<Catalog>(&orders).into_iter().collect()
    }

    fn open(&self, host: Host, id: CopyId, opening: Opening) -> Opened {
        let (name, timeouts) = (Self::name(id), self.timeouts);
        if let Some(machine) = self.machines.get(&opening.kind) {
            return (machine.open)(host, name, opening);
        }
        Box::pin(async move {
            if id != CopyId::CATALOG {
                let why = format!("the program knows no machine {:?}", opening.kind);
                return Err(JournalError::Config(why).into());
            }
            let log = LogConfig::with_policy(opening.policy, &opening.voters, Catalog::default);
            let node = open_copy(&host, &name, log, opening.founds).await?;
            let log = CatalogLog {
                node: node.clone(),
                session: Retrying::new(vec![node.clone()], timeouts),
            };
            Ok(OpenCopy::new(node, Receiver::Catalog(Arc::new(log))))
        })
    }

    fn publish(driver: &mut Driver<Self>) {
        let (keeper, view) = (driver.keeper(), &driver.program.view);
        let catalog = Arc::clone(keeper.catalog());
        let state = |id| driver.copies().get(&id)?.log.as_ref();
        let (mut log, mut serving) = (None, BTreeMap::new());
        for (id, receiver) in driver.open_copies() {
            match receiver {
                Receiver::Catalog(own) if keeper.is_confirmed() => log = Some(Arc::clone(own)),
                Receiver::Clients(calls) if keeper.serves(id) => {
                    let history = state(id).and_then(|it| it.history);
                    serving.extend(history.map(|it| (id, (it, Arc::clone(calls)))));
                }
                _ => {}
            }
        }
        let own = state(CopyId::CATALOG);
        let has_leader = log.is_some() && own.is_some_and(|it| it.status.leader.is_some());
        let since = view.borrow().leaderless_since;
        let address = |(id, _)| Some((id, keeper.client_address(id)?.to_owned()));
        view.send_replace(View {
            cluster: keeper.cluster(),
            log,
            leaderless_since: (!has_leader).then(|| since.unwrap_or_else(Instant::now)),
            addresses: catalog.members().filter_map(address).collect(),
            serving,
            catalog,
        });
    }
}
