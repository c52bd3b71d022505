//! Settings of a keeper.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use quorate_core::NodeId;
use serde::{Deserialize, Serialize};

use crate::Wording;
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
    /// `true` if this host founds a cluster only [by order](crate::Keeper::order_founding).
    /// Default: `false`.
    pub awaits_init: bool,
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
    /// `true` if all hosts are on this machine. Such a quorum then counts once all known hosts are
    /// heard. Default: `false`.
    pub is_on_one_machine: bool,
    /// Latest version of each of the `kinds`.
    pub versions: BTreeMap<String, u16>,
    /// Version before that, for each kind whose former type the program still has. A copy of such a
    /// kind gives a [hint](crate::LogState::hint) while it needs that type.
    pub former_versions: BTreeMap<String, u16>,
    /// Release of the program, for the health. Default: none.
    pub release: Option<String>,
    /// Words of the front end for next steps. Default: plain words.
    pub wording: Option<Arc<dyn Wording>>,
    /// `None` if the program is built without archives.
    pub archive: Option<ArchiveSettings>,
    /// Timing of the logs, for comparing it between the hosts.
    pub timing: Option<Timing>,
    /// `true` if no other cluster and no older directory can exist, so that the host listens for
    /// neither. It also takes its turns more often.
    pub is_for_tests: bool,
}

/// Settings of the logs that have to be the same on all hosts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Timing {
    /// Time without a leader after which a voter stands for election.
    pub election_timeout: Duration,
    /// Largest drift of the clocks, in parts per million. `None` without leases.
    pub lease_drift_ppm: Option<u32>,
}

impl fmt::Display for Timing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "an election timeout of {:?} and ", self.election_timeout)?;
        match self.lease_drift_ppm {
            Some(drift) => write!(f, "leases for {drift} ppm"),
            None => f.write_str("no leases"),
        }
    }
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
            awaits_init: false,
            reuses_id: false,
            kinds: BTreeSet::new(),
            replace_after: Duration::from_secs(300),
            is_embedded: false,
            listens: true,
            versions: BTreeMap::new(),
            former_versions: BTreeMap::new(),
            release: None,
            wording: None,
            archive: None,
            timing: None,
            is_on_one_machine: false,
            is_for_tests: false,
        }
    }
}

/// Facts about its archive that a host tells the others. Its fields never change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ArchiveSettings {
    /// Time for which it keeps old moments. Zero if it has no archive.
    pub keep: Duration,
    /// Latest version of the objects that its program knows.
    pub format: u8,
}
