//! Settings of a host for the cluster that it belongs to.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use quorate_core::{NodeId, Policy, Position};
use quorate_node::Node;
use quorate_placement::{HostRecord, Settings};

use crate::KvStore;
use crate::catalog::{ClusterCatalog, DataSet};
use crate::reconciler::Goals;
use crate::server::advice;

/// Settings of a [`Server`](crate::server::Server) for a cluster with data sets and shards.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[expect(
    clippy::struct_excessive_bools,
    reason = "each is a setting of its own"
)]
pub struct ClusterOptions {
    /// Hosts that this one calls, with their addresses for members.
    pub seeds: BTreeMap<NodeId, String>,
    /// `true` if this host has joined the seeds, and is none of them.
    pub joins: bool,
    /// `true` if its first log is founded only by an order. Default: `false`.
    pub awaits_init: bool,
    /// `true` if this host may join under a removed id while it is empty. Default: `false`.
    pub reuses_id: bool,
    /// `true` if a cluster without a catalog gets one at once, and manages itself. Default: `false`.
    pub manages: bool,
    /// `true` if database 0 of such a cluster speaks Redis Cluster. Default: `false`.
    pub is_redis_cluster: bool,
    /// Address at which other hosts reach this one. Default: that at which it listens.
    pub address: String,
    /// Group of hosts that can fail together with this one. Default: one zone for all.
    pub zone: String,
    /// Name that lets hosts without certificates join by themselves.
    pub name: Option<String>,
    /// `true` if members need a certificate or the secret of the cluster. Default: `false`.
    pub has_certificates: bool,
    /// Time after which the copies of a silent host are replaced. Default: five minutes.
    pub replace_after: Duration,
    /// Size from which on a shard is split, in bytes. Default: 256 MiB.
    pub shard_bytes_max: u64,
}

impl Default for ClusterOptions {
    fn default() -> Self {
        Self {
            seeds: BTreeMap::new(),
            joins: false,
            awaits_init: false,
            reuses_id: false,
            manages: false,
            is_redis_cluster: false,
            address: String::new(),
            zone: String::new(),
            name: None,
            has_certificates: false,
            replace_after: Duration::from_secs(300),
            shard_bytes_max: 256 << 20,
        }
    }
}

impl ClusterOptions {
    /// Returns the goals of a host whose first log has this policy.
    pub(super) fn goals(&self, policy: Policy) -> Goals {
        let first = DataSet {
            is_cluster: self.is_redis_cluster,
            port_offset: 0,
        };
        Goals {
            policy,
            managed: self.manages.then_some(first),
            shard_mebibytes_max: (self.shard_bytes_max >> 20).max(1),
        }
    }

    /// Returns the settings of the keeper, for a `first` log that has just started.
    pub(super) fn settings(&self, first: &Node<KvStore>) -> Settings {
        let can_dial = |it: &&str| {
            let socket = it.parse::<SocketAddr>().ok();
            !it.is_empty() && socket.is_none_or(|it| !it.ip().is_unspecified() && it.port() > 0)
        };
        // Without one, the others use the address with which an operator has added this host.
        let address = [&self.address, first.address()].into_iter().find(can_dial);
        let mut record = HostRecord::at(address.unwrap_or_default());
        record.zone.clone_from(&self.zone);
        let (listening, status) = (first.address().parse::<SocketAddr>(), first.copy_status());
        let mut settings = Settings::new(status.id, record, self.seeds.clone());
        let is_local = listening.is_ok_and(|socket| quorate_transport::is_loopback(socket.ip()));
        settings.trusts_peers = self.has_certificates || (is_local && self.name.is_none());
        (settings.cluster_name, settings.replace_after) = (self.name.clone(), self.replace_after);
        settings.awaits_init = self.awaits_init;
        settings.reuses_id = self.reuses_id;
        settings.kinds.insert(ClusterCatalog::KIND.to_owned());
        // An empty first log listens by itself.
        settings.wording = Some(advice::wording());
        (settings.is_embedded, settings.listens) =
            (true, self.manages && status.log.last > Position::ZERO);
        settings
    }
}
