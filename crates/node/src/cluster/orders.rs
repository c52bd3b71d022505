//! Orders that change the catalog, and lookups in it.

use std::any::{TypeId, type_name};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_cluster::{Catalog, CopyId, HostRecord, HostState, Log, LogId, LogSpec, Order};
use quorate_core::{NodeId, RequestError, SessionId};
use tokio::time::{Instant, sleep, timeout_at};

use super::config::check_address;
use super::view::{RETRY_AFTER, View, target_of};
use super::{Cluster, ClusterError};
use crate::log::typed::encode;
use crate::remote::Members;
use crate::remote::messages::Call;
use crate::{Client, ClientError, Queryable};

/// Longest wait for the turn that follows an order.
const SHOWN_WITHIN: Duration = Duration::from_secs(5);

impl Cluster {
    /// Creates a log, or finds the one with this name, and returns a client once it serves.
    ///
    /// All hosts may make the same call at once. A name is any text of 1 to 128 bytes without
    /// control characters. A log that exists keeps its copies, whatever `spec` says about them.
    ///
    /// # Errors
    /// [`ClusterError::Refused`] if the log exists with another kind or policy, if it would exceed
    /// a limit, or if there are too few hosts. Otherwise as [`Self::log`].
    pub async fn create<S: Queryable>(
        &self,
        name: &str,
        spec: LogSpec,
    ) -> Result<Client<S>, ClusterError> {
        let (kind, until) = (self.kind_of::<S>()?, self.deadline());
        let fits =
            |log: &Log| log.kind == kind && log.policy == spec.policy() && log.replaces.is_none();
        loop {
            // A log that exists is also found while the catalog has no quorum.
            let id = match self.look_up(name, until).await? {
                Some((id, log)) if fits(&log) => id,
                _ => LogId::new(
                    self.order(vec![Order::create(name, &kind, spec.clone())])
                        .await?,
                ),
            };
            match self.once_it_serves(name, id, Some(self.deadline())).await {
                Err(ClusterError::NotFound(_) | ClusterError::Log(ClientError::Gone))
                    if self.is_replaced(name, id, until).await? => {}
                outcome => return outcome,
            }
        }
    }

    /// Returns a client of the log that has this name now.
    ///
    /// The client stays with that log wherever it moves, and fails with [`ClientError::Gone`] once
    /// it is dropped. Each has a session of its own, so keep it and clone it. If the catalog has no
    /// quorum, the name is looked up in the last catalog that this host has seen.
    ///
    /// # Errors
    /// [`ClusterError::NotFound`], [`ClusterError::Refused`] if the log has another state machine,
    /// or [`ClusterError::TimedOut`].
    pub async fn log<S: Queryable>(&self, name: &str) -> Result<Client<S>, ClusterError> {
        let until = self.deadline();
        loop {
            let (id, log) = self.find(name).await?;
            self.check_kind::<S>(&log)?;
            match self.members(name, id, Some(self.deadline())).await {
                Err(ClusterError::NotFound(_)) if self.is_replaced(name, id, until).await? => {}
                members => return members.map(Client::of),
            }
        }
    }

    /// Returns `true` if a later log than `id` has this name now.
    async fn is_replaced(
        &self,
        name: &str,
        id: LogId,
        until: Instant,
    ) -> Result<bool, ClusterError> {
        let found = self.look_up(name, until).await?;
        Ok(found.is_some_and(|(present, _)| present > id))
    }

    pub(super) fn check_kind<S: 'static>(&self, log: &Log) -> Result<(), ClusterError> {
        let Log { name, kind, .. } = log;
        if self.0.kinds.get(kind) != Some(&TypeId::of::<S>()) {
            let asked = type_name::<S>();
            return Err(ClusterError::Refused(format!(
                "log {name:?} is a {kind:?}, not a {asked}"
            )));
        }
        Ok(())
    }

    /// Drops a log. Its hosts delete their copies, and the name is free at once.
    ///
    /// Returns once the hosts that are heard serve it no more. Others do so when they return.
    ///
    /// # Errors
    /// [`ClusterError::NotFound`], or as [`Self::drain`]. After [`ClusterError::TimedOut`], the log
    /// may be dropped, and still be served by a host that is behind.
    pub async fn drop(&self, name: &str) -> Result<(), ClusterError> {
        self.order(vec![Order::Drop(self.find(name).await?.0)])
            .await?;
        self.until_drops_are_known().await
    }

    /// Waits until no host that is heard serves a log that the catalog has dropped.
    pub(super) async fn until_drops_are_known(&self) -> Result<(), ClusterError> {
        let (serial, until) = (self.catalog().serial, self.deadline());
        let is_known = || self.ask(move |driver| driver.keeper().is_known_everywhere(serial));
        while !is_known().await? {
            if until <= Instant::now() {
                let why =
                    "the log is dropped, but some host has not confirmed that it serves it no more";
                return Err(ClusterError::TimedOut(why.to_owned()));
            }
            sleep(RETRY_AFTER).await;
        }
        Ok(())
    }

    /// Sets the wanted number of copies of a log, 1 to 16, in place of the default.
    ///
    /// # Errors
    /// As [`Self::drop`].
    pub async fn set_copies(&self, name: &str, copies: usize) -> Result<(), ClusterError> {
        let order = Order::Copies(self.find(name).await?.0, copies as u64);
        self.order(vec![order]).await.map(drop)
    }

    /// Moves a log to these hosts, of which the first is to lead. It stays on each, unless that is
    /// dead or drained.
    ///
    /// # Errors
    /// As [`Self::drop`].
    pub async fn move_to(&self, name: &str, hosts: &[NodeId]) -> Result<(), ClusterError> {
        let order = Order::Move(self.find(name).await?.0, hosts.to_vec());
        self.order(vec![order]).await.map(drop)
    }

    /// Lets the copies and the vote of a host go to the others, until it is [added](Self::add) again.
    ///
    /// Like all orders, it returns once the catalog has the goal. [`Self::until_settled`] waits
    /// until that is met.
    ///
    /// # Errors
    /// [`ClusterError::Refused`], [`ClusterError::TimedOut`] or [`ClusterError::Unknown`].
    pub async fn drain(&self, host: NodeId) -> Result<(), ClusterError> {
        self.order(vec![Order::Host(host, HostState::Draining)])
            .await
            .map(drop)
    }

    /// Drains a host, and then removes it. If it runs, it ends as
    /// [`ClusterEnd::Removed`](crate::ClusterEnd::Removed).
    ///
    /// # Errors
    /// As [`Self::drain`].
    pub async fn remove(&self, host: NodeId) -> Result<(), ClusterError> {
        self.order(vec![Order::Host(host, HostState::Leaving)])
            .await
            .map(drop)
    }

    /// Adds a host that waits or was removed, with its address for hosts. Ends the drain of a
    /// member, whose address stays the one that it reports.
    ///
    /// # Errors
    /// As [`Self::drain`].
    pub async fn add(&self, host: NodeId, address: impl Into<String>) -> Result<(), ClusterError> {
        let address = address.into();
        check_address(&address).map_err(ClusterError::Refused)?;
        let add = Order::Add(host, HostRecord::at(address));
        self.order(vec![add, Order::Host(host, HostState::Active)])
            .await
            .map(drop)
    }

    /// Sets the wanted number of voters of the catalog, 1 to 16. Default: 3.
    ///
    /// # Errors
    /// As [`Self::drain`].
    pub async fn set_catalog_voters(&self, voters: usize) -> Result<(), ClusterError> {
        self.order(vec![Order::Voters(voters as u64)])
            .await
            .map(drop)
    }

    /// Makes the copy on this host the primary of a primary-backup log, as
    /// [`Node::promote`](crate::Node::promote) does. It needs no quorum of the catalog.
    ///
    /// The cluster does that by itself where it loses nothing. Otherwise the health names the host.
    ///
    /// # Errors
    /// [`ClusterError::Refused`] if no copy runs here, [`ClusterError::Promotion`], or as [`Self::log`].
    pub async fn promote(&self, name: &str, force: bool) -> Result<(), ClusterError> {
        let (id, log) = self.find(name).await?;
        let id = CopyId::new(id, log.birth);
        let copy = self.ask(move |it| {
            let copy = it.open.get(&id).filter(|_| it.keeper().serves(id));
            copy.map(|it| Arc::clone(&it.node))
        });
        let copy = copy.await?.ok_or_else(|| {
            ClusterError::Refused(format!(
                "no copy of {name:?} runs here: promote it on one of its hosts"
            ))
        })?;
        Ok(copy.make_primary(force).await?)
    }

    pub(super) fn kind_of<S: 'static>(&self) -> Result<String, ClusterError> {
        let kind = self
            .0
            .kinds
            .iter()
            .find(|(_, it)| **it == TypeId::of::<S>());
        kind.map(|(kind, _)| kind.clone()).ok_or_else(|| {
            ClusterError::Config(format!(
                "add {} with `ClusterConfig::machine`",
                type_name::<S>()
            ))
        })
    }

    pub(super) fn deadline(&self) -> Instant {
        crate::runtime::clock::deadline_after(self.0.timeouts.deadline)
    }

    /// Returns the error that says what this host and the log `name` wait for.
    async fn timed_out(&self, name: Option<&str>) -> ClusterError {
        let mut health = self.health().await;
        health.logs.retain(|log| Some(log.name.as_str()) == name);
        ClusterError::TimedOut(if health.is_settled() {
            "the hosts are slow, or cannot reach each other's ports for clients".to_owned()
        } else {
            health.to_string().replace('\n', "; ")
        })
    }

    /// Waits for a view in which `find` finds something.
    async fn wait_for<T>(
        &self,
        name: Option<&str>,
        until: Option<Instant>,
        find: impl Fn(&View) -> Option<T>,
    ) -> Result<T, ClusterError> {
        let mut views = self.0.front.view.clone();
        loop {
            let found = find(&views.borrow_and_update());
            if let Some(found) = found {
                return Ok(found);
            }
            // A view follows each turn, so this looks at the time often enough.
            views.changed().await.map_err(|_| ClusterError::Stopped)?;
            if until.is_some_and(|it| it <= Instant::now()) {
                return Err(self.timed_out(name).await);
            }
        }
    }

    /// Waits a moment for version 2 of the catalog, which follows the update of the last host.
    pub(super) async fn until_upgraded(&self) -> Result<(), ClusterError> {
        let upgraded = self.wait_for(None, None, |view| view.catalog.is_upgraded.then_some(()));
        let upgraded = timeout_at(Instant::now() + SHOWN_WITHIN, upgraded).await;
        upgraded.unwrap_or_else(|_| {
            let why = "some host may run an older program, which does not know this order: update \
                       and start all hosts, or drop the log before you restore it";
            Err(ClusterError::Refused(why.to_owned()))
        })
    }

    pub(super) async fn look_up(
        &self,
        name: &str,
        until: Instant,
    ) -> Result<Option<(LogId, Arc<Log>)>, ClusterError> {
        loop {
            if let Some((catalog, id)) = self.0.front.find(name).await {
                return Ok(id.map(|id| (id, Arc::clone(&catalog.logs[&id]))));
            } else if self.0.front.view.has_changed().is_err() {
                return Err(ClusterError::Stopped);
            } else if until <= Instant::now() {
                return Err(self.timed_out(None).await);
            }
            sleep(RETRY_AFTER).await;
        }
    }

    pub(super) async fn find(&self, name: &str) -> Result<(LogId, Arc<Log>), ClusterError> {
        let found = self.look_up(name, self.deadline()).await?;
        found.ok_or_else(|| ClusterError::NotFound(name.to_owned()))
    }

    /// Waits until a log has its history, and returns the way to it.
    pub(super) async fn members(
        &self,
        name: &str,
        id: LogId,
        until: Option<Instant>,
    ) -> Result<Members, ClusterError> {
        let is_decided = |it: &Arc<Catalog>| match it.logs.get(&id) {
            Some(log) => target_of(id, log).is_some(),
            None => id <= it.last_log,
        };
        let catalog = self.wait_for(Some(name), until, |it| {
            Some(Arc::clone(&it.catalog)).filter(is_decided)
        });
        let catalog = catalog.await?;
        let found = self
            .0
            .front
            .locate(&catalog, Some(id))
            .ok_or(ClusterError::Stopped)?;
        self.0
            .hosts
            .members(&found)
            .ok_or_else(|| ClusterError::NotFound(name.to_owned()))
    }

    /// Returns a client of a log, once that has committed an entry without effect.
    pub(super) async fn once_it_serves<S: Queryable>(
        &self,
        name: &str,
        id: LogId,
        until: Option<Instant>,
    ) -> Result<Client<S>, ClusterError> {
        let members = self.members(name, id, until).await?;
        let touch = Call::Close {
            session: SessionId::ZERO,
        };
        match members
            .ask(touch, Bytes::new(), self.0.timeouts.patience)
            .await
        {
            Ok(_) | Err(ClientError::Request(RequestError::Session(_))) => Ok(Client::of(members)),
            Err(ClientError::TimedOut) => Err(self.timed_out(Some(name)).await),
            Err(error) => Err(error.into()),
        }
    }

    /// Applies orders once, as one entry, and returns the number that the first has made. The
    /// catalog and the health of this host include them afterwards.
    pub(super) async fn order(&self, orders: Vec<Order>) -> Result<u32, ClusterError> {
        // Just after the founding, the catalog lacks hosts that the order may count on.
        let log = self.wait_for(None, Some(self.deadline()), |view| {
            let log = view.log.clone()?;
            let voters = log.node.handle.status.borrow().configuration.voters();
            voters
                .iter()
                .all(|it| view.catalog.hosts.contains_key(it))
                .then_some(log)
        });
        let log = log.await?;
        let applied = async { log.session.apply(0, encode::<Catalog>(&orders)?).await };
        let outcomes = match applied.await {
            Ok(applied) => applied.reply,
            Err(RequestError::Unknown) => return Err(ClusterError::Unknown),
            Err(RequestError::NotLeader { .. }) => return Err(self.timed_out(None).await),
            Err(error) => {
                return Err(ClusterError::Refused(format!(
                    "the catalog refuses: {error}"
                )));
            }
        };
        let numbers: Result<Vec<_>, _> = outcomes.into_iter().collect();
        let number = numbers.map_err(ClusterError::Refused)?[0];
        let shown = async {
            let serial = log.node.inspect(|catalog, _| catalog.serial).await.ok()?;
            let shown = self.wait_for(None, None, |it| (it.catalog.serial >= serial).then_some(()));
            shown.await.ok()
        };
        // The order is carried out, even if this host ends now.
        let _ = timeout_at(Instant::now() + SHOWN_WITHIN, shown).await;
        Ok(number)
    }
}
