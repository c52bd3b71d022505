//! Settings of a member.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use quorate_core::{BudgetError, ClusterId, Life, NodeId};
use quorate_engine::{RuntimeLimits, Settings};
use quorate_journal::{Durability, JournalConfig, JournalError};
use quorate_replica::ReplicaConfig;
use quorate_transport::{Network, Timing, names_loopback};

/// Settings of a [`Node`](crate::Node), apart from those of its log.
///
/// [`NodeConfig::new`] fills in the defaults, [`NodeConfig::check`] finds invalid combinations.
#[derive(Clone, Debug)]
pub struct NodeConfig {
    /// Cluster id. Members of other clusters are refused.
    pub cluster: ClusterId,
    /// Id of this member, not 0.
    pub id: NodeId,
    /// Network for the connections between members. Default: TCP, which listens only on loopback.
    /// For other addresses, make it from a `Secret`.
    pub network: Network,
    /// Address to listen on for other members, `host:port`. Port 0 picks a free port. In a
    /// [`MemoryNetwork`](quorate_transport::MemoryNetwork), any name.
    pub listen: String,
    /// Address that this member tells peers that do not know it, `host:port`. If empty, the listen address.
    pub advertise: String,
    /// Addresses of the other members, `host:port`, resolved at every dial. May include this member.
    ///
    /// If the log's configuration has another address of a member, both are tried.
    /// [`Node::set_peer`](crate::Node::set_peer) adds others at run time.
    pub peers: BTreeMap<NodeId, String>,
    /// Directory of the journal and the snapshots. Must be empty with [`Durability::Memory`], which writes nothing.
    pub data_dir: PathBuf,
    /// Allows the member to be created if the directory is empty or missing.
    ///
    /// If `false`, a member that lost its disk refuses to start. Otherwise it could vote twice in the same term.
    pub may_create: bool,
    /// Lets a member whose data is lost, damaged or outdated get it back from the others, if its
    /// protocol [allows that](quorate_core::ReplicatedLog::CAN_BE_REPAIRED). Default: `true`.
    ///
    /// If `false`, such a member ends. On loopback, a majority of empty founders then founds the log.
    pub repairs: bool,
    /// Address on which the program listens for clients, if it does.
    #[doc(hidden)]
    pub client_listen: String,
    /// `false` if a sole founder on loopback need not listen for other members before it founds.
    #[doc(hidden)]
    pub listens: bool,
    /// Settings of the journal, including its durability.
    pub journal: JournalConfig,
    /// Settings of the replica. `id` and `life` are set at the start. `budget` limits the memory of the whole member:
    /// its queues, its links and its log.
    #[doc(hidden)]
    pub replica: ReplicaConfig,
    /// Settings of the links to other members.
    #[doc(hidden)]
    pub links: LinkConfig,
    /// Limits of the runtime.
    #[doc(hidden)]
    pub pace: RuntimeLimits,
}

/// Settings of the links between members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LinkConfig {
    /// Timeouts of the connections.
    pub timing: Timing,
    /// Maximum number of connected members that this member's configuration does not list. Default: 16.
    ///
    /// A member that is behind must hear from newer members to learn about them.
    pub strangers_max: usize,
}

impl NodeConfig {
    /// Creates the config of member `id` of `cluster`, which writes to `data_dir` with [`Durability::Fsync`].
    ///
    /// The member has no peers and listens on a free port of 127.0.0.1.
    pub fn new(cluster: ClusterId, id: NodeId, data_dir: impl Into<PathBuf>) -> Self {
        Self {
            cluster,
            id,
            network: Network::default(),
            listen: "127.0.0.1:0".to_owned(),
            advertise: String::new(),
            peers: BTreeMap::new(),
            data_dir: data_dir.into(),
            may_create: true,
            repairs: true,
            client_listen: String::new(),
            listens: true,
            journal: JournalConfig::default(),
            replica: ReplicaConfig::new(id, Life::ZERO),
            links: LinkConfig {
                timing: Timing::default(),
                strangers_max: 16,
            },
            pace: RuntimeLimits::default(),
        }
    }

    /// Creates a config as [`NodeConfig::new`] does, but with [`Durability::Memory`]: the member loses its log when it
    /// stops.
    pub fn in_memory(cluster: ClusterId, id: NodeId) -> Self {
        let mut config = Self::new(cluster, id, "");
        config.journal.durability = Durability::Memory;
        config
    }

    /// Checks that the settings are valid and fit together. The transport checks its own limits when it binds.
    #[doc(hidden)]
    pub fn check(&self) -> Result<(), ConfigError> {
        self.journal.validate().map_err(ConfigError::Journal)?;
        if self.id == NodeId::ZERO {
            return refuse("id", "must not be 0");
        }
        self.check_dir()?;
        self.check_replica()?;
        self.check_runtime_limits()
    }

    /// Returns `true` if the member writes to disk.
    pub(crate) fn is_persistent(&self) -> bool {
        self.journal.durability != Durability::Memory
    }

    /// Returns `true` if empty founders wait for an order. They look the same on the first day and
    /// after a loss, and beyond one machine, the silence of other hosts proves nothing.
    #[doc(hidden)]
    pub fn awaits_init(&self) -> bool {
        let own = [&self.listen, &self.advertise, &self.client_listen];
        let mut addresses = own.into_iter().chain(self.peers.values());
        let is_remote = addresses.any(|address| !address.is_empty() && !names_loopback(address));
        // A secret shows that other machines reach this one, if only through a proxy.
        self.network.has_secret() || (is_remote && !matches!(self.network, Network::Memory(_)))
    }

    /// Returns the settings of the directory, for a member without further options.
    pub(crate) fn settings(&self) -> Settings {
        let mut settings = Settings::new(self.cluster, self.id, self.journal);
        settings.may_create = self.may_create;
        settings.repairs = self.repairs;
        settings.awaits_init = self.awaits_init();
        // Nobody calls a member that is on a new port, and knows of no other.
        let is_new = |address: &String| address.is_empty() || address.ends_with(":0");
        let is_unknown = is_new(&self.listen) && is_new(&self.advertise) && self.peers.is_empty();
        settings.listens = settings.awaits_init || (self.listens && !is_unknown);
        settings
    }

    fn check_dir(&self) -> Result<(), ConfigError> {
        let named = !self.data_dir.as_os_str().is_empty();
        match self.journal.durability {
            Durability::Memory if named => {
                refuse("data_dir", "must be empty with durability memory")
            }
            Durability::Buffered | Durability::Fsync if !named => {
                refuse("data_dir", "must be set unless durability is memory")
            }
            _ => Ok(()),
        }
    }

    fn check_replica(&self) -> Result<(), ConfigError> {
        let replica = &self.replica;
        let command = replica.command_bytes_max;
        let durations = [replica.request_timeout, replica.retry_interval];
        if durations.contains(&Duration::ZERO) {
            return refuse(
                "replica",
                "request_timeout and retry_interval must not be zero",
            );
        }
        if command == 0 || replica.pending_max == 0 || replica.batch_bytes_max == 0 {
            return refuse(
                "replica",
                "command_bytes_max, pending_max and batch_bytes_max must not be zero",
            );
        }
        if self.is_persistent() && self.journal.record_bytes_max < command + ROOM_AROUND {
            return refuse(
                "journal.record_bytes_max",
                "must be at least 4 KiB above replica.command_bytes_max",
            );
        }
        let snapshots = [
            u64::from(replica.chunk_bytes),
            replica.snapshot_every_bytes,
            replica.snapshot_receivers_max as u64,
        ];
        if snapshots.contains(&0) {
            return refuse(
                "replica",
                "chunk_bytes, snapshot_every_bytes and snapshot_receivers_max must not be zero",
            );
        }
        self.check_budget()
    }

    fn check_budget(&self) -> Result<(), ConfigError> {
        let ReplicaConfig {
            budget,
            command_bytes_max,
            chunk_bytes,
            snapshot_every_bytes,
            ..
        } = &self.replica;
        budget.check()?;
        let greatest = (*command_bytes_max).max(u64::from(*chunk_bytes));
        budget.fits(greatest.saturating_add(ROOM_AROUND))?;
        if *snapshot_every_bytes > budget.log / 4 {
            return refuse(
                "replica.snapshot_every_bytes",
                "must be at most an eighth of the budget, so that the log can hold the entries of two snapshot intervals",
            );
        }
        Ok(())
    }

    fn check_runtime_limits(&self) -> Result<(), ConfigError> {
        let RuntimeLimits {
            apply_bytes_per_turn,
            snapshot_retry,
            ..
        } = self.pace;
        if apply_bytes_per_turn == 0 {
            return refuse("pace.apply_bytes_per_turn", "must not be zero");
        }
        if snapshot_retry < Duration::from_millis(10) {
            return refuse("pace.snapshot_retry", "must be at least 10 ms");
        }
        Ok(())
    }
}

/// Upper bound for the data around a command in a record or a frame, in bytes.
const ROOM_AROUND: u64 = 4096;

fn refuse(field: &'static str, why: &'static str) -> Result<(), ConfigError> {
    Err(ConfigError::Absurd { field, why })
}

/// Error for a config that cannot work.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ConfigError {
    /// A field is invalid or contradicts another field.
    #[error("{field}: {why}")]
    Absurd {
        /// Name of the field.
        field: &'static str,
        /// Condition that must hold.
        why: &'static str,
    },
    /// The memory budget is invalid, or too small for the largest command or chunk.
    #[error("replica.budget: {0}")]
    Budget(#[from] BudgetError),
    /// The journal settings are invalid.
    #[error(transparent)]
    Journal(JournalError),
}

#[cfg(test)]
mod tests {
    use quorate_core::ByteBudget;

    use super::*;

    type Spoil = fn(&mut NodeConfig);

    #[test]
    fn any_address_off_loopback_makes_founders_wait_for_an_order() {
        let places: [fn(&mut NodeConfig, String); 4] = [
            |config, address| config.listen = address,
            |config, address| config.advertise = address,
            |config, address| config.client_listen = address,
            |config, address| config.peers = [(NodeId(2), address)].into(),
        ];
        let near = [
            "127.0.1.1:1",
            "[::1]:1",
            "[::ffff:127.0.0.1]:1",
            "localhost:1",
        ];
        let far = ["0.0.0.0:1", "[::]:1", "192.0.2.1:1", "db.example:1"];
        for place in places {
            for address in near.into_iter().chain(far) {
                let mut config = NodeConfig::new(ClusterId(1), NodeId(1), "/data");
                place(&mut config, address.to_owned());
                assert_eq!(config.awaits_init(), far.contains(&address), "{address}");
            }
        }
    }

    #[test]
    fn absurd_configs_are_refused_with_the_reason() {
        let sound = NodeConfig::new(ClusterId(1), NodeId(1), "/data");
        sound.check().expect("the defaults make sense");
        NodeConfig::in_memory(ClusterId(1), NodeId(1))
            .check()
            .expect("so do these");
        let spoilt: [(&str, Spoil); 11] = [
            ("id", |config| config.id = NodeId(0)),
            ("data_dir", |config| config.data_dir.clear()),
            ("data_dir", |config| {
                config.journal.durability = Durability::Memory;
            }),
            ("journal", |config| config.journal.segment_bytes = 1),
            ("record_bytes_max", |config| {
                config.replica.command_bytes_max = 40 << 20;
            }),
            ("commands has 1 bytes", |config| {
                config.replica.budget.commands = 1;
            }),
            ("below 67108864", |config| {
                config.replica.budget = ByteBudget::of(1 << 20);
            }),
            ("budget is too small", |config| {
                config.replica.chunk_bytes = 100 << 20;
            }),
            ("snapshot_every_bytes", |config| {
                config.replica.snapshot_every_bytes = 1 << 40;
            }),
            ("retry_interval", |config| {
                config.replica.retry_interval = Duration::ZERO;
            }),
            ("snapshot_retry", |config| {
                config.pace.snapshot_retry = Duration::ZERO;
            }),
        ];
        for (named, spoil) in spoilt {
            let mut config = sound.clone();
            spoil(&mut config);
            let error = config.check().expect_err(named).to_string();
            assert!(error.contains(named), "{named}: {error}");
        }
    }
}
