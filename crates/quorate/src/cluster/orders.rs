//! Orders that change the catalog.

use std::sync::Arc;
use std::time::Duration;

use quorate_core::{NodeId, Policy, RequestError, decode_command};
use quorate_placement::{
    Catalog, CopyId, HostRecord, HostState, LogId, LogSpec, Order, Outcome, ReadCopies,
};
use tokio::time::{Instant, sleep, timeout_at};

use super::config::check_address;
use super::kind::MachineType;
use super::view::{RETRY_AFTER, View};
use super::{Cluster, ClusterError, Pending};
use crate::ClusterMachine;

/// Longest wait for the turn that follows an order.
pub(super) const SHOWN_WITHIN: Duration = Duration::from_secs(5);

impl Cluster {
    /// Asks for this program's [latest version](ClusterMachine::LATEST_VERSION) of `S`. Once all
    /// hosts have it, the cluster switches all logs of that kind, also those that are created or
    /// restored later. **That is final**: older programs cannot run those logs any more.
    ///
    /// Returns `true` if the version is in force, so that its commands are accepted. Returns `false`
    /// if the switch waits for a host that is silent or has an older program, which the health
    /// names. Until the switch, the same call from an older program takes the request back.
    ///
    /// # Errors
    /// [`ClusterError::Refused`] if a later version is in force, if a state on this host cannot be
    /// [converted](crate::ClusterConfig::after), or while the upgrade of the catalog waits for a
    /// silent host. Otherwise as [`Self::drain`].
    ///
    /// # Cancel safety
    /// A cancelled call may still be carried out. It is safe to repeat.
    pub async fn switch_version<S: ClusterMachine>(&self) -> Result<bool, ClusterError> {
        let machine = MachineType::of::<S>();
        let is_switched = self.switch_to(machine, S::LATEST_VERSION).await?;
        for kind in self.0.front.kinds.names_of(machine)? {
            if self.catalog().version_of(kind) > S::LATEST_VERSION {
                let why = format!("a later version of {kind:?} is in force: install it");
                return Err(ClusterError::Refused(why));
            }
        }
        Ok(is_switched)
    }

    /// Switches the kinds that do so by themselves, each as soon as it can.
    pub(super) async fn switch_when_due(self) {
        let mut views = self.0.front.view.clone();
        let mut waiting: Vec<_> = self.0.front.kinds.0.keys().collect();
        while !waiting.is_empty() && views.changed().await.is_ok() {
            if views.borrow().log.is_none() {
                continue;
            }
            for kind in std::mem::take(&mut waiting) {
                if !self.switch_if_due(kind).await {
                    waiting.push(kind);
                }
            }
        }
    }

    /// Switches a kind that does so by itself, if all hosts have its version. Returns `false` if
    /// the switch is still to come.
    pub(super) async fn switch_if_due(&self, name: &str) -> bool {
        let kind = &self.0.front.kinds.0[name];
        let version = kind.version;
        if !kind.switches_by_itself || self.catalog().version_of(name).max(1) >= version {
            return true;
        }
        // An earlier request would stay in the catalog if the hosts went back to the older program.
        let name = name.to_owned();
        let is_due = self.ask(move |driver| driver.keeper().all_hosts_have(&name, version));
        matches!(is_due.await, Ok(true))
            && matches!(self.switch_to(kind.machine, version).await, Ok(true))
    }

    /// Returns `true` once this version is in force, or a later one.
    pub(super) fn switch_to(&self, machine: MachineType, version: u16) -> Pending<'_, bool> {
        Box::pin(async move {
            let kinds = self.0.front.kinds.names_of(machine)?;
            self.until_upgraded().await?;
            let mut orders = Vec::new();
            for kind in &kinds {
                orders.push(self.order_for_version(kind, version).await?);
            }
            self.order(orders).await?;
            let until = self.deadline();
            for kind in kinds {
                while self.catalog().version_of(kind) < version {
                    let kind = kind.to_owned();
                    let is_due =
                        self.ask(move |driver| driver.keeper().all_hosts_have(&kind, version));
                    if !is_due.await? || until <= Instant::now() {
                        return Ok(false);
                    }
                    sleep(RETRY_AFTER).await;
                }
            }
            // A host that lacks this catalog would refuse the new commands instead of holding them.
            let _ = timeout_at(Instant::now() + SHOWN_WITHIN, self.until_drops_are_known()).await;
            Ok(true)
        })
    }

    /// Replaces the snapshots of all copies on this host, so that it needs no command or state that
    /// an earlier program has encoded. That is a step in changing a machine's
    /// [encoding](quorate_core::TypedStateMachine#serde-attributes).
    ///
    /// # Errors
    /// [`ClusterError::TimedOut`] with the reason, if a copy is not live, cannot commit or cannot
    /// write. Call it again then.
    ///
    /// # Cancel safety
    /// A cancelled call may still be carried out. It is safe to repeat.
    pub async fn rewrite_snapshots(&self) -> Result<(), ClusterError> {
        self.ready().await.map_err(ClusterError::TimedOut)?;
        let copies = self.ask(|driver| {
            let named = driver.open.iter().filter_map(|(id, copy)| {
                let log = driver.keeper().catalog().log_of(*id)?;
                Some((log.name.clone(), Arc::clone(&copy.node)))
            });
            named.collect::<Vec<_>>()
        });
        for (name, copy) in copies.await? {
            let rewritten = copy.rewrite_snapshots().await;
            rewritten.map_err(|why| ClusterError::TimedOut(format!("log {name:?}: {why}")))?;
        }
        Ok(())
    }

    /// Sets the wanted number of copies of a log, 1 to 16, in place of the default.
    ///
    /// # Errors
    /// As [`Self::drop`].
    ///
    /// # Cancel safety
    /// A cancelled call may still be carried out. It is safe to repeat.
    pub async fn set_copies(&self, name: &str, copies: usize) -> Result<(), ClusterError> {
        let order = Order::Copies(self.find(name).await?.0, copies as u64);
        self.order(vec![order]).await.map(drop)
    }

    /// Changes the policy of a running log. Its clients, sessions, feeds, watches and fences go on.
    ///
    /// The mode and the read level change at once. Another protocol or acknowledgement is a goal:
    /// as soon as all voters are live and have stored a snapshot, the log changes in place, and
    /// requests wait for a moment. [`Self::until_settled`] waits for that.
    ///
    /// [`Client::query`](crate::Client::query) uses the new level on all hosts that follow the catalog.
    /// That includes the queries that they get from other processes.
    /// [`Self::create`] still finds the log by its former policies.
    ///
    /// # Errors
    /// [`ClusterError::Refused`] if more than the mode and the read level would change with `memory`
    /// on either side, if a log with read copies could lose writes, or while the upgrade of the
    /// catalog waits for a silent host. Otherwise as [`Self::drop`].
    ///
    /// # Cancel safety
    /// A cancelled call may still be carried out. It is safe to repeat.
    pub async fn set_policy(&self, name: &str, policy: Policy) -> Result<(), ClusterError> {
        // No host could decode an order with parts that contradict each other.
        let policy = policy
            .checked()
            .map_err(|why| ClusterError::Refused(why.to_string()))?;
        self.until_upgraded().await?;
        let (id, log) = self.find(name).await?;
        if let Some(kind) = self.0.front.kinds.0.get(&log.kind) {
            kind.check(policy).map_err(ClusterError::Refused)?;
        }
        self.order(vec![Order::SetPolicy(id, policy)]).await?;
        // A host that is behind follows when it has caught up.
        let _ = timeout_at(Instant::now() + SHOWN_WITHIN, self.until_drops_are_known()).await;
        Ok(())
    }

    /// Sets the copies without a vote that a log should have, in place of the present ones.
    ///
    /// # Errors
    /// [`ClusterError::Refused`] if its policy can lose writes, or while the upgrade of the
    /// catalog waits for a silent host. Otherwise as [`Self::drop`].
    ///
    /// # Cancel safety
    /// A cancelled call may still be carried out. It is safe to repeat.
    pub async fn set_read_copies(
        &self,
        name: &str,
        wanted: ReadCopies,
    ) -> Result<(), ClusterError> {
        self.until_upgraded().await?;
        let (log, _) = self.find(name).await?;
        self.order(vec![Order::ReadCopies {
            log,
            wanted,
            is_first: false,
        }])
        .await
        .map(drop)
    }

    /// Refuses the read copies of a `spec` before its log is made.
    pub(super) async fn check_read_copies(&self, spec: &LogSpec) -> Result<(), ClusterError> {
        let Some(wanted) = spec.wanted_read_copies() else {
            return Ok(());
        };
        wanted.check(spec.policy()).map_err(ClusterError::Refused)?;
        self.until_upgraded().await
    }

    /// Asks for the read copies of a `spec`, unless somebody has chosen those of the log before.
    pub(super) async fn add_read_copies(
        &self,
        log: LogId,
        spec: &LogSpec,
    ) -> Result<(), ClusterError> {
        if let Some(wanted) = spec.wanted_read_copies().cloned() {
            self.order(vec![Order::ReadCopies {
                log,
                wanted,
                is_first: true,
            }])
            .await?;
        }
        Ok(())
    }

    /// Moves a log to these hosts, of which the first is to lead. It stays on each, unless that is
    /// dead or drained.
    ///
    /// # Errors
    /// As [`Self::drop`].
    ///
    /// # Cancel safety
    /// A cancelled call may still be carried out. It is safe to repeat.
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
    ///
    /// # Cancel safety
    /// A cancelled call may still be carried out. It is safe to repeat.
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
    ///
    /// # Cancel safety
    /// A cancelled call may still be carried out. It is safe to repeat.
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
    ///
    /// # Cancel safety
    /// A cancelled call may still be carried out. It is safe to repeat.
    pub async fn add(&self, host: NodeId, address: impl Into<String>) -> Result<(), ClusterError> {
        let address = address.into();
        check_address(&address).map_err(ClusterError::Refused)?;
        if address.ends_with(":0") {
            let why = format!("others cannot dial {address}: name the port of that host");
            return Err(ClusterError::Refused(why));
        }
        let add = Order::Add(host, HostRecord::at(address));
        self.order(vec![add, Order::Host(host, HostState::Active)])
            .await
            .map(drop)
    }

    /// Sets the wanted number of voters of the catalog, 1 to 16. Default: 3.
    ///
    /// # Errors
    /// As [`Self::drain`].
    ///
    /// # Cancel safety
    /// A cancelled call may still be carried out. It is safe to repeat.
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
    ///
    /// # Cancel safety
    /// A cancelled call may still be carried out. Look at the health before you repeat it.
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

    pub(super) fn deadline(&self) -> Instant {
        quorate_node::runtime::clock::deadline_after(self.0.timeouts.deadline)
    }

    /// Returns the error that says what this host and the log `name` wait for.
    pub(super) async fn timed_out(&self, name: Option<&str>) -> ClusterError {
        let mut health = self.health().await;
        health.logs.retain(|log| Some(log.name.as_str()) == name);
        ClusterError::TimedOut(if health.is_settled() {
            "the hosts are slow, or cannot call each other".to_owned()
        } else {
            health.to_string().replace('\n', "; ")
        })
    }

    /// Waits for a view in which `find` finds something.
    pub(super) async fn wait_for<T>(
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

    /// Waits a moment for version 2 of the catalog, which follows once all hosts are heard.
    pub(super) async fn until_upgraded(&self) -> Result<(), ClusterError> {
        self.wait_for(None, Some(self.deadline()), |view| view.log.clone())
            .await?;
        let upgraded = self.wait_for(None, None, |view| view.catalog.is_upgraded.then_some(()));
        let upgraded = timeout_at(Instant::now() + SHOWN_WITHIN, upgraded).await;
        upgraded.unwrap_or_else(|_| {
            let why = "some host may run an older Quorate, which does not know this order: update \
                       and start all hosts";
            Err(ClusterError::Refused(why.to_owned()))
        })
    }

    /// Applies orders once, as one entry, and returns the number that the first has made. The
    /// catalog and the health of this host include them afterwards.
    pub(super) fn order(&self, orders: Vec<Order>) -> Pending<'_, u32> {
        Box::pin(self.apply_orders(orders))
    }

    async fn apply_orders(&self, orders: Vec<Order>) -> Result<u32, ClusterError> {
        // Just after the founding, the catalog lacks hosts that the order may count on.
        let log = self.wait_for(None, Some(self.deadline()), |view| {
            let log = view.log.clone()?;
            let voters = log.node.configuration().voters();
            voters
                .iter()
                .all(|it| view.catalog.hosts.contains_key(it))
                .then_some(log)
        });
        let log = log.await?;
        let applied = log.session.apply(0, quorate_core::encode_command(&orders));
        let outcomes = match applied.await {
            Ok(applied) => applied.reply.encode().unwrap_or_default(),
            Err(RequestError::Unknown) => return Err(ClusterError::Unknown),
            Err(RequestError::NotLeader { .. }) => return Err(self.timed_out(None).await),
            Err(error) => {
                return Err(ClusterError::Refused(format!(
                    "the catalog refuses: {error}"
                )));
            }
        };
        let outcomes: Vec<Outcome> = decode_command(&outcomes).ok_or(ClusterError::Unknown)?;
        let numbers: Result<Vec<_>, _> = outcomes.into_iter().collect();
        let number = numbers.map_err(ClusterError::Refused)?[0];
        let shown = async {
            let serial = log
                .node
                .inspect(|machine, _| machine.downcast::<Catalog>().serial)
                .await
                .ok()?;
            let shown = self.wait_for(None, None, |it| (it.catalog.serial >= serial).then_some(()));
            shown.await.ok()
        };
        // The order is carried out, even if this host ends now.
        let _ = timeout_at(Instant::now() + SHOWN_WITHIN, shown).await;
        Ok(number)
    }
}
