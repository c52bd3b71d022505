//! The [`Program`] of a [`Cluster`](crate::Cluster): typed state machines, and a log for the catalog.

use std::any::TypeId;
use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use quorate_cluster::{
    Availability, Catalog, CopyId, LocalLog, LogId, Opening, Order, ServiceTracker,
};
use quorate_journal::JournalError;
use tokio::sync::watch;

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
    pub(super) service: ServiceTracker,
}

/// Returns the log of the catalog, and the logs whose copies on this host may serve.
fn local_logs(driver: &Driver<Typed>) -> Vec<LocalLog> {
    let keeper = driver.keeper();
    let local = |id: CopyId, is_trusted: bool| {
        let state = driver
            .copies()
            .get(&id)
            .filter(|copy| copy.is_open && is_trusted);
        let leader = state.and_then(|copy| copy.log.as_ref()?.status.leader);
        LocalLog {
            id: id.log,
            announced: None,
            is_held: true,
            knows_leader: Some(leader.is_some()),
        }
    };
    let serving = driver.open_copies().filter(|(id, _)| keeper.serves(*id));
    serving
        .map(|(id, _)| local(id, true))
        .chain([local(CopyId::CATALOG, keeper.is_confirmed())])
        .collect()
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
        let health = driver.keeper().view();
        let logs = local_logs(driver).into_iter();
        let now = driver.now();
        let service = driver.program.service.update(now, &health, logs);
        // A refused client tries the next host. If the log is down, local reads still work here.
        let is_elsewhere = |id: CopyId| matches!(service.availability(id.log), Availability::At(_));
        let (keeper, view) = (driver.keeper(), &driver.program.view);
        let catalog = Arc::clone(keeper.catalog());
        let state = |id| driver.copies().get(&id)?.log.as_ref();
        let (mut log, mut serving) = (None, BTreeMap::new());
        for (id, receiver) in driver.open_copies() {
            match receiver {
                Receiver::Catalog(own) if keeper.is_confirmed() => log = Some(Arc::clone(own)),
                Receiver::Clients(calls) if keeper.serves(id) && !is_elsewhere(id) => {
                    let history = state(id).and_then(|it| it.history);
                    serving.extend(history.map(|it| (id, (it, Arc::clone(calls)))));
                }
                _ => {}
            }
        }
        let address = |(id, _)| Some((id, keeper.client_address(id)?.to_owned()));
        view.send_replace(View {
            cluster: keeper.cluster(),
            log,
            is_leaderless: service.leaderless.contains(&LogId::CATALOG),
            addresses: catalog.members().filter_map(address).collect(),
            serving,
            catalog,
        });
    }
}
