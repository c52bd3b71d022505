//! Inputs of a start.

use std::time::Duration;

use quorate_core::{ClusterId, NodeId};
use quorate_journal::{CHUNK_BYTES, Durability, JournalConfig};

/// Settings that concern the directory of a member.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
#[expect(
    clippy::struct_excessive_bools,
    reason = "each is a setting of its own"
)]
pub struct Settings {
    /// Number of the cluster.
    pub cluster: ClusterId,
    /// Id of this member.
    pub id: NodeId,
    /// Limits and durability of the journal.
    pub journal: JournalConfig,
    /// Size of a chunk in a snapshot file, in bytes.
    pub chunk_bytes: u32,
    /// `true` if the directory may be empty. Default: `true`.
    pub may_create: bool,
    /// `true` if an empty directory may be a lost disk. It then founds a cluster only together with
    /// all founders, and is readmitted otherwise. Default: `false`.
    pub repairs: bool,
    /// `true` if nobody has chosen `cluster`, so that an empty member takes the number of a restored
    /// cluster. Default: `false`.
    pub learns_cluster: bool,
    /// `true` if the member founds nothing. An empty one is a learner of the voters that its log
    /// names, and any other goes on with the members that it knows. Default: `false`.
    pub joins: bool,
    /// `true` if the voters that the log names may be any present members. An empty member then joins
    /// their cluster whoever has founded it, and listens for one before it founds. A member with a
    /// history goes on with its recorded founders. Default: `false`.
    pub has_seeds: bool,
    /// `true` if an empty member founds only by an order. A restored directory is not empty, and a
    /// member in memory needs no order. Default: `false`.
    pub awaits_init: bool,
    /// Quiet time after which the log [rests](quorate_replica::Replica::rest_after). Default: never.
    pub rests_after: Option<Duration>,
    /// `true` if the log is in a catalog that was not inherited from a former format. Sessions then
    /// get random ids although some members were never heard, and it is up to the catalog to begin
    /// a lost log in memory again. Default: `false`.
    pub has_catalog: bool,
    /// `false` if a sole founder founds at once although it `repairs`. Default: `true`.
    pub listens: bool,
}

impl Settings {
    /// Quiet time after which a named log of a host rests.
    pub const REST_AFTER: Duration = Duration::from_secs(2);

    /// Returns the default settings of member `id`.
    pub const fn new(cluster: ClusterId, id: NodeId, journal: JournalConfig) -> Self {
        Self {
            cluster,
            id,
            journal,
            chunk_bytes: CHUNK_BYTES,
            may_create: true,
            repairs: false,
            learns_cluster: false,
            joins: false,
            has_seeds: false,
            awaits_init: false,
            rests_after: None,
            has_catalog: false,
            listens: true,
        }
    }

    /// Returns `true` if an empty member has no vote until it has founded or joined a history.
    pub(crate) const fn holds_empty_member(&self) -> bool {
        self.repairs || self.awaits_init
    }

    /// Returns `true` if an empty directory may be a lost disk.
    pub(crate) const fn is_wary(&self) -> bool {
        self.holds_empty_member() || !self.may_create
    }

    pub(crate) fn is_persistent(&self) -> bool {
        self.journal.durability != Durability::Memory
    }
}

/// Values that a start takes from the operating system.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Environment {
    /// Wall clock, in microseconds since 1970.
    pub unix_micros: u64,
    /// Id of the current boot of the host, if the system has one.
    pub boot: Option<u64>,
    /// Random number, from which disk ids and history ids are drawn. It must differ at each start.
    pub seed: u64,
}

impl Environment {
    /// Collects the values.
    pub const fn new(unix_micros: u64, boot: Option<u64>, seed: u64) -> Self {
        Self {
            unix_micros,
            boot,
            seed,
        }
    }
}
