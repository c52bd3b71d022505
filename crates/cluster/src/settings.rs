//! Settings of a keeper.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_core::NodeId;

use crate::catalog::HostRecord;

/// Settings of the [`Keeper`](crate::Keeper) of one host.
#[derive(Clone, Debug)]
#[non_exhaustive]
#[expect(
    clippy::struct_excessive_bools,
    reason = "each is a setting of its own"
)]
pub struct Settings {
    /// Id of this host.
    pub id: NodeId,
    /// Its addresses and its zone.
    pub record: HostRecord,
    /// Hosts that found the cluster, or some present ones, with their addresses.
    pub seeds: BTreeMap<NodeId, String>,
    /// Name that lets hosts without certificates join. Hosts with different names refuse each other.
    pub cluster_name: Option<String>,
    /// `true` if whoever reaches this host may join: it has a certificate, or is on this machine.
    pub trusts_peers: bool,
    /// `true` if this host founds no cluster, even as a seed. Default: `false`.
    pub only_joins: bool,
    /// `true` if this host, while it is empty, asks to join although its id was removed. Default:
    /// `false`.
    pub reuses_id: bool,
    /// Kinds of state machine that the program knows.
    pub kinds: BTreeSet<String>,
    /// Time after which the copies of a silent host are replaced. Default: five minutes.
    pub replace_after: Duration,
    /// `true` if the program opens the log of the catalog, and lets operators change its members.
    /// That log then keeps the voters that they add. Default: `false`.
    pub is_embedded: bool,
    /// `false` if a quorum of the catalog counts at once after a start, although it may consist of
    /// older copies. Default: `true`.
    pub listens: bool,
}

impl Settings {
    /// Returns the default settings of host `id`.
    pub const fn new(id: NodeId, record: HostRecord, seeds: BTreeMap<NodeId, String>) -> Self {
        Self {
            id,
            record,
            seeds,
            cluster_name: None,
            trusts_peers: false,
            only_joins: false,
            reuses_id: false,
            kinds: BTreeSet::new(),
            replace_after: Duration::from_secs(300),
            is_embedded: false,
            listens: true,
        }
    }
}
