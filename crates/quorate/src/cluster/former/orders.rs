//! Orders that put a version in force which has a type of its own.

use std::sync::Arc;

use quorate_core::{ReadLevel, Timestamp};
use quorate_node::runtime::catch_panic;
use quorate_placement::Order;
use tokio::time::{Instant, timeout_at};

use crate::cluster::machine::AnyMachine;
use crate::cluster::orders::SHOWN_WITHIN;
use crate::cluster::{Cluster, ClusterError};

impl Cluster {
    /// Returns the order that asks for a version of a kind.
    pub(in crate::cluster) async fn order_for_version(
        &self,
        kind: &str,
        version: u16,
    ) -> Result<Order, ClusterError> {
        let former = self.0.front.kinds.0[kind].former();
        if former.is_none_or(|former| former.replaced_in != version) {
            return Ok(Order::WantVersion(kind.to_owned(), version));
        } else if !self.until_versions_have_names().await {
            let why = "some host may run Quorate 0.1.5, which cannot replace the type of a machine: \
                       update and start all hosts";
            return Err(ClusterError::Refused(why.to_owned()));
        } else if self.catalog().version_of(kind) < version {
            self.try_conversion(kind).await?;
        }
        Ok(Order::WantNamedVersion(kind.to_owned(), version))
    }

    /// Lets the first log of a kind begin in the new version, if all hosts have that.
    pub(in crate::cluster) async fn skip_former_version(
        &self,
        kind: &str,
    ) -> Result<(), ClusterError> {
        let Some(former) = self.0.front.kinds.0[kind].former() else {
            return Ok(());
        };
        let version = former.replaced_in;
        let catalog = self.catalog();
        if catalog.version_of(kind) >= version
            || catalog.all_logs().any(|(_, log)| log.kind == kind)
            || !self.until_versions_have_names().await
        {
            return Ok(());
        }
        let name = kind.to_owned();
        let is_due = self.ask(move |driver| driver.keeper().all_hosts_have(&name, version));
        if is_due.await? {
            let begin = Order::BeginWithVersion(kind.to_owned(), version);
            self.order(vec![begin]).await?;
        }
        Ok(())
    }

    /// Waits a moment for a catalog that knows named versions, and lists its founders. That follows
    /// once all hosts are heard.
    async fn until_versions_have_names(&self) -> bool {
        let upgraded = self.wait_for(None, None, |view| {
            let voters = view.log.as_ref()?.node.configuration().voters();
            let are_listed = voters.iter().all(|id| view.catalog.hosts.contains_key(id));
            (view.catalog.is_fourth && are_listed).then_some(())
        });
        let upgraded = timeout_at(Instant::now() + SHOWN_WITHIN, upgraded).await;
        matches!(upgraded, Ok(Ok(())))
    }

    /// Converts the states of this host's copies on trial, because nothing takes a switch back.
    async fn try_conversion(&self, kind: &str) -> Result<(), ClusterError> {
        let copies: Vec<_> = {
            let view = self.0.front.view.borrow();
            let copies = view.serving.iter().filter_map(|(id, copy)| {
                let log = view.catalog.log_of(*id).filter(|log| log.kind == kind)?;
                Some((log.name.clone(), Arc::clone(&copy.calls)))
            });
            copies.collect()
        };
        for (name, copy) in copies {
            let tried = copy
                .node()
                .read(ReadLevel::Local, |machine: &AnyMachine, stamp| {
                    let converted = || {
                        machine
                            .converted(stamp.applied, Timestamp::ZERO)
                            .transpose()
                    };
                    catch_panic(converted).flatten().map(drop)
                });
            // A copy that cannot be read has a finding of its own.
            if let Ok(Err(why)) = tried.await {
                return Err(ClusterError::Refused(format!(
                    "nothing is switched, because the state of log {name:?} cannot be converted: {why}"
                )));
            }
        }
        Ok(())
    }
}
