//! The way from the name of a log to its client.

use std::sync::Arc;

use bytes::Bytes;
use quorate_core::{Position, RequestError, SessionId};
use quorate_node::Applied;
use quorate_placement::{Log, LogId, LogSpec, Order};
use tokio::time::{Instant, sleep};

use super::kind::MachineType;
use super::view::{Named, RETRY_AFTER};
use super::{Cluster, ClusterError, Pending};
use crate::remote::Members;
use crate::remote::messages::{Call, Lookup};
use crate::{Client, ClientError, ClusterMachine};

impl Cluster {
    /// Creates a log, or finds the one with this name, and returns a client once it serves.
    ///
    /// All hosts may make the same call at once. A name is any text of 1 to 128 bytes without
    /// control characters. A log that exists keeps its copies, whatever `spec` says about them. It
    /// gets the read copies of `spec` only if nobody has chosen any for it before.
    ///
    /// # Errors
    /// [`ClusterError::Refused`] if the log exists with another kind, if it exists and its name has
    /// never had this policy, if it would exceed a limit, or if there are too few hosts.
    /// Otherwise as [`Self::log`].
    ///
    /// # Cancel safety
    /// A cancelled call may still create the log, perhaps without its read copies. Repeating the
    /// call completes it.
    pub async fn create<S: ClusterMachine>(
        &self,
        name: &str,
        spec: LogSpec,
    ) -> Result<Client<S>, ClusterError> {
        self.create_log(name, MachineType::of::<S>(), spec)
            .await
            .map(|members| self.client(members))
    }

    fn create_log<'a>(
        &'a self,
        name: &'a str,
        machine: MachineType,
        spec: LogSpec,
    ) -> Pending<'a, Arc<Members>> {
        Box::pin(async move {
            let kinds = &self.0.front.kinds;
            let kind = kinds.names_of(machine)?[0];
            kinds.0[kind]
                .check(spec.policy())
                .map_err(ClusterError::Refused)?;
            let until = self.deadline();
            let fits = |log: &Log| {
                let has_read_copies =
                    log.read_copies.is_some() || spec.wanted_read_copies().is_none();
                log.kind == kind
                    && log.answers_to(spec.policy())
                    && log.replaces.is_none()
                    && has_read_copies
            };
            if let Some(members) = self.serving(name, fits) {
                self.switch_if_due(kind).await;
                return Ok(members);
            }
            let mut has_created = false;
            loop {
                // A log that exists is also found while the catalog has no quorum.
                let id = match self.look_up_unreserved(name, until).await? {
                    Some((id, log)) if fits(&log) => id,
                    _ => {
                        self.check_read_copies(&spec).await?;
                        self.skip_former_version(kind).await?;
                        let create = Order::create(name, kind, spec.clone());
                        let id = LogId::new(self.order(vec![create]).await?);
                        has_created = true;
                        self.add_read_copies(id, &spec)
                            .await
                            .map_err(ClusterError::after_creation)?;
                        id
                    }
                };
                match self.once_it_serves(name, id, Some(self.deadline())).await {
                    Err(ClusterError::NotFound(_) | ClusterError::Log(ClientError::Gone))
                        if self.is_replaced(name, id, until).await? => {}
                    Err(
                        error @ (ClusterError::NotFound(_) | ClusterError::Log(ClientError::Gone)),
                    ) => return Err(error),
                    Err(error) if has_created => return Err(error.after_creation()),
                    Err(error) => return Err(error),
                    Ok(client) => {
                        // In a new cluster, the first commands must not race with the switch.
                        self.switch_if_due(kind).await;
                        #[cfg(feature = "archive")]
                        if has_created {
                            self.until_first_base(name, id).await;
                        }
                        return Ok(client);
                    }
                }
            }
        })
    }

    /// Returns the way to a log that `fits`, if this process has called it before, and the health
    /// says that it serves.
    fn serving(&self, name: &str, fits: impl Fn(&Log) -> bool) -> Option<Arc<Members>> {
        let target = {
            let view = self.0.front.view.borrow();
            let (target, log) = view.serving_log(name)?;
            let serves = view.health.log_with_id(LogId::new(target.log))?.serves;
            (serves && fits(log)).then_some(target)?
        };
        self.0.logs.get(target)
    }

    /// Returns a client of the log that has this name now. You can call it for each request: it
    /// usually asks no other host, and all clients of a log share one session.
    ///
    /// The client stays with that log wherever it moves, and fails with [`ClientError::Gone`] once
    /// it is dropped. If this host hears no leader of the catalog, the name is looked up in the
    /// newest catalog that it can reach.
    ///
    /// # Errors
    /// [`ClusterError::NotFound`], [`ClusterError::Refused`] if the log has another state machine,
    /// or [`ClusterError::TimedOut`].
    ///
    /// # Cancel safety
    /// Safe to cancel: it changes nothing.
    pub async fn log<S: ClusterMachine>(&self, name: &str) -> Result<Client<S>, ClusterError> {
        self.client_of(name, MachineType::of::<S>())
            .await
            .map(|members| self.client(members))
    }

    fn client_of<'a>(&'a self, name: &'a str, machine: MachineType) -> Pending<'a, Arc<Members>> {
        let kinds = &self.0.front.kinds;
        let (serving, is_leaderless) = {
            let view = self.0.front.view.borrow();
            let serving = view
                .serving_log(name)
                .filter(|(_, log)| kinds.check(name, &log.kind, machine).is_ok());
            (serving.map(|(target, _)| target), view.is_leaderless)
        };
        if let Some(members) = serving.and_then(|target| self.0.logs.get(target)) {
            return Box::pin(async { Ok(members) });
        }
        Box::pin(async move {
            if is_leaderless && let Some(members) = self.ask_other_hosts(name, machine).await? {
                return Ok(members);
            }
            let until = self.deadline();
            loop {
                let found = self.look_up_unreserved(name, self.deadline()).await?;
                let (id, log) = found.ok_or_else(|| ClusterError::NotFound(name.to_owned()))?;
                kinds.check(name, &log.kind, machine)?;
                match self.members(name, id, Some(self.deadline())).await {
                    Err(ClusterError::NotFound(_)) if self.is_replaced(name, id, until).await? => {}
                    members => return members,
                }
            }
        })
    }

    /// Returns `true` if the cluster has a log with this name, whether that serves or not.
    ///
    /// # Errors
    /// [`ClusterError::TimedOut`], also while the name waits for a restore.
    ///
    /// # Cancel safety
    /// Safe to cancel: it changes nothing.
    pub async fn has_log(&self, name: &str) -> Result<bool, ClusterError> {
        let found: Pending<'_, _> = Box::pin(self.look_up_unreserved(name, self.deadline()));
        Ok(found.await?.is_some())
    }

    /// Returns a log index behind all writes to a log that were acknowledged before this call. It
    /// adds an entry without effect to the log.
    ///
    /// # Errors
    /// As [`Self::log`], and [`ClusterError::Log`] if the log takes no writes.
    ///
    /// # Cancel safety
    /// Safe to cancel: it changes no state.
    pub async fn last_index(&self, name: &str) -> Result<Position, ClusterError> {
        let touched: Pending<'_, _> = Box::pin(async {
            let (id, _) = self.find(name).await?;
            let members = self.members(name, id, Some(self.deadline())).await?;
            self.touch(&members).await
        });
        Ok(touched.await?.position)
    }

    pub(super) async fn touch(&self, log: &Members) -> Result<Applied<Bytes>, ClusterError> {
        let timeout = self.0.timeouts.patience;
        Ok(log.ask(Call::Touch, Bytes::new(), timeout).await?)
    }

    /// Looks a name up in the newest catalog within reach. `None` if there is no way to that log.
    async fn ask_other_hosts(
        &self,
        name: &str,
        machine: MachineType,
    ) -> Result<Option<Arc<Members>>, ClusterError> {
        let Ok(found) = self.0.logs.hosts.find(&Lookup::Name(name.to_owned())).await else {
            return Err(self.timed_out(None).await);
        };
        let Some(log) = found.log_details() else {
            return Err(ClusterError::NotFound(name.to_owned()));
        };
        self.0.front.kinds.check(name, &log.kind, machine)?;
        Ok(self.0.logs.client_for(&found))
    }

    /// Returns `true` if a later log than `id` has this name now.
    async fn is_replaced(
        &self,
        name: &str,
        id: LogId,
        until: Instant,
    ) -> Result<bool, ClusterError> {
        let found = self.look_up_unreserved(name, until).await?;
        Ok(found.is_some_and(|(present, _)| present > id))
    }

    pub(super) async fn look_up(
        &self,
        name: &str,
        until: Instant,
    ) -> Result<Option<(LogId, Arc<Log>)>, ClusterError> {
        let (catalog, id) = self.look_up_in_catalog(name, until).await?;
        Ok(id.map(|id| (id, Arc::clone(&catalog.logs[&id]))))
    }

    /// Looks a name up, and returns the catalog that has answered, too.
    pub(super) async fn look_up_in_catalog(
        &self,
        name: &str,
        until: Instant,
    ) -> Result<Named, ClusterError> {
        loop {
            if let Some(named) = self.0.front.find(name).await {
                return Ok(named);
            } else if self.0.front.view.has_changed().is_err() {
                return Err(ClusterError::Stopped);
            } else if until <= Instant::now() {
                return Err(self.timed_out(None).await);
            }
            sleep(RETRY_AFTER).await;
        }
    }

    pub(super) fn find<'a>(&'a self, name: &'a str) -> Pending<'a, (LogId, Arc<Log>)> {
        Box::pin(async move {
            let found = self.look_up(name, self.deadline()).await?;
            found.ok_or_else(|| ClusterError::NotFound(name.to_owned()))
        })
    }

    /// Waits until a log has its history, and returns the way to it.
    pub(super) async fn members(
        &self,
        name: &str,
        id: LogId,
        until: Option<Instant>,
    ) -> Result<Arc<Members>, ClusterError> {
        let catalog = self.wait_for(Some(name), until, |view| {
            view.has_decided(id).then(|| Arc::clone(&view.catalog))
        });
        let catalog = catalog.await?;
        let found = self
            .0
            .front
            .locate(&catalog, Some(id))
            .ok_or(ClusterError::Stopped)?;
        self.0
            .logs
            .client_for(&found)
            .ok_or_else(|| ClusterError::NotFound(name.to_owned()))
    }

    /// Returns a client of a log, once that has committed an entry without effect.
    pub(super) async fn once_it_serves(
        &self,
        name: &str,
        id: LogId,
        until: Option<Instant>,
    ) -> Result<Arc<Members>, ClusterError> {
        let members = self.members(name, id, until).await?;
        let touch = Call::Close {
            session: SessionId::ZERO,
        };
        match members
            .ask(touch, Bytes::new(), self.0.timeouts.patience)
            .await
        {
            Ok(_) | Err(ClientError::Request(RequestError::Session(_))) => Ok(members),
            // The log exists, so this error must not say that the call had no effect.
            Err(error) if error.is_retryable() => Err(self.timed_out(Some(name)).await),
            Err(error) => Err(error.into()),
        }
    }
}
