//! Knowledge that the driver publishes after each turn, and the answers to clients that follow from it.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use quorate_core::parts::without_hash;
use quorate_core::{ClusterId, NodeId, ReadLevel, RequestError};
use quorate_engine::HistoryId;
use quorate_node::Node;
use quorate_node::host::overload::{CallLimit, Stage};
use quorate_node::log::retries::{NO_ANSWER, Retrying};
use quorate_node::runtime::BoxFuture;
use quorate_placement::{Catalog, CopyId, Health, Log, LogId, Standing, Trouble};
use tokio::sync::watch;
use tokio::time::timeout;

use super::kind::Kinds;
use super::leadership::Fence;
use super::machine::AnyMachine;
use super::stops::StoppedCopies;
use crate::remote::calls::{Calls, Presence, Service};
use crate::remote::hosts::CLUSTER;
use crate::remote::messages::{
    Answer, Call, Details, Found, LogDetails, Lookup, Place, Request, Target, write_history,
};

/// Time for one linearizable read of the catalog. A client waits longer for its answer.
pub(super) const READ_TIMEOUT: Duration = Duration::from_secs(1);
/// Time after which a refused request may succeed.
pub(super) const RETRY_AFTER: Duration = Duration::from_millis(50);

/// Log of the catalog on this host, with the session for orders.
pub(super) struct CatalogLog {
    pub(super) node: Node<AnyMachine>,
    pub(super) session: Retrying<Node<AnyMachine>>,
}

/// State of a host after a turn of its keeper. It is empty before the first, and after the end.
#[derive(Default)]
pub(super) struct View {
    /// History of the catalog.
    pub(super) cluster: Option<u64>,
    pub(super) catalog: Arc<Catalog>,
    names: Names,
    /// As of the last full turn, so it may lack the newest logs.
    pub(super) health: Arc<Health>,
    /// `None` until a quorum has confirmed the catalog.
    pub(super) log: Option<Arc<CatalogLog>>,
    /// `true` if that log is missing, has had no leader for longer than an election takes, or has
    /// one that does not hear this host.
    pub(super) is_leaderless: bool,
    /// `true` if another host has told of drops or moves that the catalog lacks.
    pub(super) is_outdated: bool,
    /// Hosts with their addresses for clients.
    pub(super) hosts: BTreeMap<NodeId, (String, Place)>,
    pub(super) serving: BTreeMap<CopyId, Serving>,
}

/// Index of the logs in the catalog of a view.
type Names = HashMap<String, LogId>;

/// Copy that may take requests.
pub(super) struct Serving {
    pub(super) history: u64,
    pub(super) presence: Presence,
    pub(super) takes_writes: bool,
    pub(super) calls: Arc<Calls<AnyMachine>>,
    pub(super) fence: Arc<Fence>,
    /// `true` once it has acknowledged a command.
    pub(super) has_writes: Arc<AtomicBool>,
}

impl View {
    /// Replaces the catalog, and brings the index of names up to date. Returns the former catalog.
    pub(super) fn set_catalog(&mut self, catalog: &Arc<Catalog>) -> Arc<Catalog> {
        let former = std::mem::replace(&mut self.catalog, Arc::clone(catalog));
        if !Arc::ptr_eq(&former, catalog) {
            for (_, name) in names_only_in(&former, catalog) {
                self.names.remove(name);
            }
            for (id, name) in names_only_in(catalog, &former) {
                self.names.insert(name.to_owned(), id);
            }
        }
        former
    }

    const fn is_current(&self) -> bool {
        self.log.is_some() && !self.is_leaderless && !self.is_outdated
    }

    fn id_of(&self, name: &str) -> Option<LogId> {
        self.names.get(name).copied()
    }

    /// Returns the log with this name, if it serves and this host follows the catalog.
    ///
    /// That needs no quorum to be right: a drop returns only once all such hosts know of it.
    pub(super) fn serving_log(&self, name: &str) -> Option<(Target, &Log)> {
        let id = self.id_of(name).filter(|_| self.is_current())?;
        let log = &self.catalog.logs[&id];
        // A log in memory begins anew without an order that could wait.
        let may_be_lost = log.is_in_memory() && !self.health.log_with_id(id)?.serves;
        Some((target_of(id, log).filter(|_| !may_be_lost)?, log))
    }

    /// Returns `true` if a log has got its history, or was dropped.
    pub(super) fn has_decided(&self, id: LogId) -> bool {
        match self.catalog.logs.get(&id) {
            Some(log) => target_of(id, log).is_some(),
            None => id <= self.catalog.last_log,
        }
    }

    fn copy(&self, target: Target) -> Option<&Serving> {
        let copy = self
            .serving
            .get(&CopyId::new(LogId::new(target.log), target.birth));
        copy.filter(|copy| copy.history == target.history.get())
    }

    fn is_being_replaced(&self, target: Target) -> bool {
        let id = LogId::new(target.log);
        let mut later = self.catalog.logs.range(id..);
        later.any(|(_, log)| log.replaces == Some(id))
    }

    /// Returns the reason for which all copies of a log have halted. They may have ended, too.
    fn why_halted(&self, target: Target) -> Option<&str> {
        let log = self.health.log_with_id(LogId::new(target.log))?;
        match &log.shared_fault {
            Some(Trouble::Halted { why, .. }) if !log.serves => Some(why),
            _ => None,
        }
    }

    /// Returns the hosts of a log, and the number of those with live copies. These come
    /// first, and the leader is the first of them.
    fn hosts_of(&self, id: LogId, log: &Log) -> (Vec<NodeId>, usize) {
        let health = self.health.log_with_id(id);
        let leader = health.and_then(|health| health.leader).or(log.leader);
        let is_live = |host: &NodeId| {
            let copy = health.and_then(|health| health.copy_on(*host));
            copy.is_some_and(|copy| copy.standing == Standing::Live)
        };
        let mut hosts = [&log.hosts[..], &log.readers].concat();
        hosts.retain(|host| self.hosts.contains_key(host));
        hosts.sort_by_key(|host| (!is_live(host), Some(*host) != leader));
        let live_copies = hosts.partition_point(is_live);
        (hosts, live_copies)
    }
}

/// Returns the logs of `one` catalog that the `other` lacks, or has under another name.
fn names_only_in<'a>(
    one: &'a Catalog,
    other: &'a Catalog,
) -> impl Iterator<Item = (LogId, &'a str)> {
    let mut others = other.logs.iter().peekable();
    one.logs.iter().filter_map(move |(id, log)| {
        while others.next_if(|(other, _)| *other < id).is_some() {}
        let same = others.next_if(|(other, _)| *other == id);
        let is_known =
            same.is_some_and(|(_, same)| Arc::ptr_eq(same, log) || same.name == log.name);
        (!is_known).then(|| (*id, log.name.as_str()))
    })
}

/// Reader of the views of a host. It serves the port for clients.
pub(super) struct Front {
    pub(super) id: NodeId,
    pub(super) view: watch::Receiver<View>,
    pub(super) kinds: Arc<Kinds>,
    pub(super) request_bytes_max: u64,
    pub(super) stopped: StoppedCopies,
    pub(super) calls: Arc<CallLimit>,
}

/// Catalog in which a name was looked up, and the log that has it.
pub(super) type Named = (Arc<Catalog>, Option<LogId>);

impl Front {
    /// Looks a name up linearizably. Without a quorum, it is found in the last catalog, which cannot
    /// tell that a name is free. Returns `None` if there is no answer at present.
    pub(super) async fn find(&self, name: &str) -> Option<Named> {
        let (log, last, known, is_leaderless) = {
            let view = self.view.borrow();
            (
                view.log.clone(),
                Arc::clone(&view.catalog),
                view.id_of(name),
                view.is_leaderless,
            )
        };
        if is_leaderless {
            return Some((last, Some(known?)));
        }
        let name = name.to_owned();
        let read = log?.node.read(ReadLevel::Linearizable, move |machine, _| {
            let catalog = machine.downcast::<Catalog>();
            if catalog.serial == last.serial {
                return (last, known);
            }
            let id = catalog.find(&name).map(|(id, _)| id);
            (Arc::new(catalog.clone()), id)
        });
        timeout(READ_TIMEOUT, read).await.ok()?.ok()
    }

    /// Returns the hosts of the cluster and of a log in `catalog`. `None` while either serves nothing.
    pub(super) fn locate(&self, catalog: &Catalog, id: Option<LogId>) -> Option<Found> {
        let view = self.view.borrow();
        let mut all: Vec<_> = view.hosts.iter().collect();
        all.sort_by_key(|(id, _)| **id != self.id);
        let (hosts, places) = all.into_iter().map(|(_, host)| host.clone()).unzip();
        let (log, details) = match id.and_then(|id| Some((id, catalog.logs.get(&id)?))) {
            Some((id, log)) => {
                let (hosts, live_copies) = view.hosts_of(id, log);
                let addresses = hosts
                    .iter()
                    .map(|host| view.hosts[host].0.clone())
                    .collect();
                let details = LogDetails {
                    hosts,
                    kind: log.kind.clone(),
                    type_name: self
                        .kinds
                        .0
                        .get(&log.kind)
                        .map(|kind| kind.type_name.clone()),
                    read_level: log.policy.read_level,
                    live_copies,
                };
                (Some((target_of(id, log)?, addresses)), Some(details))
            }
            None => (None, None),
        };
        Some(Found {
            cluster: view.cluster?,
            serial: catalog.serial,
            hosts,
            log,
            details: Details {
                is_current: view.is_current(),
                places,
                log: details,
            },
        })
    }

    async fn look_up(&self, lookup: Lookup) -> Option<Found> {
        let (cluster, last) = {
            let view = self.view.borrow();
            (view.cluster?, Arc::clone(&view.catalog))
        };
        let (catalog, id) = match lookup {
            Lookup::Hosts => (last, None),
            Lookup::Name(name) => {
                let serving = {
                    let view = self.view.borrow();
                    view.serving_log(&name).map(|(target, _)| {
                        (Arc::clone(&view.catalog), Some(LogId::new(target.log)))
                    })
                };
                match serving {
                    Some(named) => named,
                    None => (self.find(&name).await)
                        .filter(|(catalog, id)| id.is_some() || !catalog.withholds(&name))?,
                }
            }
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
                (last, (birth == Some(target.birth)).then_some(id))
            }
        };
        self.locate(&catalog, id)
    }

    /// Returns the copy that takes a call. If there is none, the client tries the next host.
    fn copy_for(&self, target: Target, call: Call) -> Option<Arc<Calls<AnyMachine>>> {
        let view = self.view.borrow();
        let copy = view.copy(target)?;
        let has_begun = matches!(
            call,
            Call::IsRunning | Call::Piece { .. } | Call::EndExport { .. }
        );
        (has_begun || copy.presence != Presence::Absent).then(|| Arc::clone(&copy.calls))
    }

    /// Returns `true` if a call would be the first command that a copy acknowledges.
    fn is_first_write(&self, target: Target, call: Call) -> bool {
        let is_unused = |copy: &Serving| !copy.has_writes.load(Ordering::Relaxed);
        matches!(call, Call::Apply { .. }) && self.view.borrow().copy(target).is_none_or(is_unused)
    }

    /// Passes such a command on, unless its log is being replaced. A restore that replaces only an
    /// empty log relies on that, as `archive/empty.rs` explains.
    async fn first_write(
        &self,
        target: Target,
        copy: &Calls<AnyMachine>,
        call: Call,
        body: Bytes,
    ) -> Answer {
        if self.view.borrow().is_being_replaced(target) {
            return Err(NO_ANSWER);
        }
        let answer = copy.call(call, body).await?;
        // The restore may have begun meanwhile, and found the log empty.
        let view = self.view.borrow();
        let copy = view
            .copy(target)
            .filter(|_| !view.is_being_replaced(target));
        let copy = copy.ok_or(RequestError::Unknown)?;
        copy.has_writes.store(true, Ordering::Relaxed);
        Ok(answer)
    }

    /// Lets a command need at least the version that is in force for its kind. A new or restored log
    /// begins in a former version, and must apply no command before its leader has switched it.
    ///
    /// Returns `true` if the command needs no later version, so that it only has to wait.
    fn require_version(&self, target: Target, call: &mut Call) -> bool {
        let Call::Apply { version, .. } = call else {
            return false;
        };
        let catalog = &self.view.borrow().catalog;
        let log = catalog.logs.get(&LogId::new(target.log));
        let in_force = log.map_or(0, |log| catalog.version_of(&log.kind));
        *version = in_force.max(*version);
        *version == in_force
    }

    /// Gives a query the read level of its log's policy, if this host follows the catalog.
    fn with_read_level(&self, target: Target, call: Call) -> Call {
        match call {
            Call::Query { after } if self.view.borrow().is_current() => self
                .read_level(target)
                .map_or(call, |level| Call::Read { level, after }),
            _ => call,
        }
    }

    /// Answers a call that names no running log.
    async fn call_of_host(&self, request: Request) -> Answer {
        if request.call != Call::Find {
            let catalog = Arc::clone(&self.view.borrow().catalog);
            return self
                .stopped
                .call(&catalog, request.call, &request.body)
                .await;
        }
        let lookup = postcard::from_bytes(&request.body).map_err(|_| RequestError::UNDECODABLE)?;
        Ok((0, self.look_up(lookup).await.ok_or(NO_ANSWER)?.encode()))
    }

    async fn call(&self, request: Request) -> Answer {
        // Requests from this process pass no port, and must not succeed only while the log is here.
        let (bytes, limit) = (
            without_hash(&request.body).len() as u64,
            self.request_bytes_max,
        );
        if bytes > limit {
            return Err(RequestError::TooLarge { bytes, limit });
        }
        let Some(target) = request.to else {
            // Boxed, so that the future of a command stays small.
            return Box::pin(self.call_of_host(request)).await;
        };
        let Request { call, mut body, .. } = request;
        let mut call = self.with_read_level(target, call);
        let is_in_force = self.require_version(target, &mut call);
        let is_in_force = self.name_version(target, call, &mut body) || is_in_force;
        let Some(copy) = self.copy_for(target, call) else {
            return match self.view.borrow().why_halted(target) {
                Some(why) if call == Call::WhyHalted => Ok((0, why.to_owned().into())),
                Some(_) => Err(RequestError::Stopped),
                None => Err(NO_ANSWER),
            };
        };
        let admit = || self.calls.admit(Stage::Serving, &copy.arrivals);
        let _admitted = call.is_new_work().then(admit).transpose()?;
        let answer = if self.is_first_write(target, call) {
            Box::pin(self.first_write(target, &copy, call, body)).await
        } else {
            copy.call(call, body).await
        };
        let is_same = |now: Arc<_>| Arc::ptr_eq(&now, &copy);
        match answer {
            // The log goes on elsewhere, or in a new copy on this host.
            Err(RequestError::Stopped) if !self.copy_for(target, call).is_some_and(is_same) => {
                Err(NO_ANSWER)
            }
            Err(RequestError::NOT_SWITCHED) if is_in_force => Err(RequestError::Overloaded {
                retry_after: RETRY_AFTER,
            }),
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

    fn call_limit(&self) -> Option<&CallLimit> {
        Some(&self.calls)
    }

    fn presence(&self, target: Target) -> Presence {
        let view = self.view.borrow();
        match view.copy(target) {
            Some(copy) => copy.presence,
            // This host can tell the cause.
            None if view.why_halted(target).is_some() => Presence::Behind,
            None => Presence::Absent,
        }
    }

    fn read_level(&self, target: Target) -> Option<ReadLevel> {
        let view = self.view.borrow();
        let log = view.catalog.logs.get(&LogId::new(target.log))?;
        (!view.is_outdated).then_some(log.policy.read_level)
    }

    fn answer(&self, request: Request) -> BoxFuture<'_, Answer> {
        Box::pin(self.call(request))
    }
}
