//! Decision of the seeds to found a cluster.
//!
//! Empty disks look the same on the first day and after a loss. So seeds found by themselves only if
//! their settings allow it and their archive is empty. Otherwise one of them gets an order, and
//! passes it on. The order is not stored, so it cannot outlast the disks for which it was meant.

use quorate_core::{Instant, NodeId};

use super::{Keeper, LISTENING};
use crate::catalog::Order;
use crate::driver::{Action, ArchiveContent, Local};
use crate::report::Message;
use crate::view::thresholds::SILENCE;
use crate::view::{Cause, Level, Subject};

/// Last order to found a cluster that this host has got.
#[derive(Debug)]
pub(super) struct FoundingOrder {
    at: Instant,
    /// Names of the logs that are about to be restored.
    reserved: Vec<String>,
}

/// Answer to an order to found a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Founding {
    /// The order is on its way to all seeds. It may get lost, so repeat it.
    Ordered,
    /// The cluster exists, and this run of the host has helped to found it.
    Done,
    /// The cluster exists.
    Exists,
    /// The host has just started, and the hosts of an existing cluster may still call it.
    Listening,
    /// This seed is silent, or has other seeds.
    Missing(NodeId),
    /// This host is no seed.
    NoSeed,
}

impl Keeper {
    /// Lets the seeds found a cluster, if all of them are heard and empty. Until they are restored
    /// or dropped, no new log gets one of the `reserved` names.
    pub fn order_founding(&mut self, reserved: &[String]) -> Founding {
        if self.knows_of_a_cluster() {
            return if self.joining.founds {
                Founding::Done
            } else {
                Founding::Exists
            };
        } else if let Some(obstacle) = self.obstacle_to_founding() {
            return obstacle;
        }
        let others = self.founders().into_iter().filter(|id| *id != self.id());
        let sends: Vec<_> = others
            .filter_map(|id| self.heard.report(id))
            .map(|seed| Action::Send(seed.id, Message::Found(seed.run, reserved.into()).encode()))
            .collect();
        self.actions.extend(sends);
        self.on_order_to_found(self.now(), self.id(), reserved.into());
        Founding::Ordered
    }

    /// Returns `true` if this host has a cluster, or has heard of one in this run.
    pub const fn knows_of_a_cluster(&self) -> bool {
        self.cluster.is_some() || self.joining.knows_of_a_cluster
    }

    /// Returns what this host waits for, with the next step, while it is empty.
    pub fn why_empty(&self) -> Option<String> {
        let cause = self.joining.waits_for.clone();
        let cause = cause.filter(|_| self.cluster.is_none())?;
        let finding = self
            .look()
            .finding(Subject::Host(self.id()), cause, Level::Degraded);
        Some(finding.to_string())
    }

    pub(super) fn on_order_to_found(&mut self, at: Instant, from: NodeId, reserved: Vec<String>) {
        if self.founders().contains(&from) {
            self.joining.founds = true;
            self.founding_order = Some(FoundingOrder { at, reserved });
        }
    }

    /// Returns the hosts with which this one would found a cluster: none, or all its seeds.
    pub(super) fn founders(&self) -> Vec<NodeId> {
        let seeds = &self.settings.seeds;
        let founds = !self.knows_of_a_cluster() && seeds.contains_key(&self.id());
        seeds.keys().copied().filter(|_| founds).collect()
    }

    /// Returns a seed that is silent, or would not found a cluster with the same seeds.
    fn missing_seed(&self) -> Option<NodeId> {
        let all = self.founders();
        let agrees = |id| self.heard.report(id).is_some_and(|it| it.founders == all);
        let mut others = all.iter().copied().filter(|id| *id != self.id());
        others.find(|id| !agrees(*id))
    }

    /// Seeds may have lost their disks, so they give the hosts of a cluster time to call them.
    fn obstacle_to_founding(&self) -> Option<Founding> {
        let has_listened = self.now().since(self.began) >= LISTENING || self.settings.is_for_tests;
        if !has_listened {
            Some(Founding::Listening)
        } else if self.founders().is_empty() {
            Some(Founding::NoSeed)
        } else {
            self.missing_seed().map(Founding::Missing)
        }
    }

    /// Returns `true` if this host opens the log of the catalog as one of its founders.
    pub(super) fn may_found(&self, local: &Local) -> bool {
        let order = self.founding_order.as_ref();
        let is_ordered = order.is_some_and(|order| self.now().since(order.at) < SILENCE);
        let needs_order = self.settings.awaits_init || local.archive != ArchiveContent::Nothing;
        (is_ordered || !needs_order) && self.obstacle_to_founding().is_none()
    }

    /// Returns the reason for which an empty host that nobody has invited has no cluster yet.
    pub(super) fn explain_no_founding(&self, local: &Local) -> Cause {
        let host = self.id();
        if let Some(seed) = self.missing_seed() {
            return Cause::AwaitsSeed { host, seed };
        }
        match &local.archive {
            _ if self.founders().is_empty() => Cause::AwaitsCall(host),
            ArchiveContent::Cluster => Cause::AwaitsRestore(host),
            ArchiveContent::Unknown(why) => Cause::AwaitsArchive {
                host,
                why: why.clone(),
            },
            ArchiveContent::Nothing if self.settings.awaits_init => Cause::AwaitsInit(host),
            ArchiveContent::Nothing => Cause::AwaitsCall(host),
        }
    }

    /// Puts the reserved names before all other orders of a new cluster. Each seed does that, so they
    /// are in the first entry, whoever proposes it.
    pub(super) fn reserve_names(&mut self) {
        if !self.catalog.hosts.is_empty() {
            self.founding_order = None;
        }
        // A seed of an earlier release founds by itself, and would stop at these orders.
        let all_know_it = (self.heard.reports()).all(|seed| seed.details.catalog_version >= 4);
        if let Some(order) = &self.founding_order
            && !order.reserved.is_empty()
            && self.catalog.reserved.is_empty()
            && all_know_it
        {
            let first = [
                Order::Upgrade,
                Order::RememberPolicies,
                Order::UpgradeToFourth,
                Order::Reserve(order.reserved.clone()),
            ];
            self.orders.splice(..0, first);
        }
    }
}
