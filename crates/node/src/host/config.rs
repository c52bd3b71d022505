//! Settings of a host, and its errors.

use std::fmt;
use std::io;
use std::path::PathBuf;

use quorate_core::{ByteBudget, ClusterId, NodeId};
use quorate_engine::InvalidName;
use quorate_journal::{Disk, JournalError, SyncDelay};
use quorate_transport::{Dialer, Network};
use tokio::io::{AsyncRead, AsyncWrite};

use crate::config::NodeConfig;
use crate::error::{LogFailure, StartError};
use crate::host::Host;
use crate::runtime::any_disk::AnyDisk;

/// Settings of a [`Host`].
///
/// For settings without a method here, fill in a [`NodeConfig`] and convert it with `into`. They
/// then hold for each log.
#[must_use]
pub struct HostConfig {
    /// Settings that hold for each log.
    #[doc(hidden)]
    pub node: NodeConfig,
    pub(crate) learns_cluster: bool,
    pub(crate) has_seeds: bool,
    pub(crate) only_joins: bool,
    pub(crate) sync_delay: Option<SyncDelay>,
    /// Takes the place of the directory, for the first log.
    pub(crate) disk: Option<AnyDisk>,
    pub(super) dialer: Option<Dialer>,
    pub(super) logs_disk: Option<AnyDisk>,
}

impl HostConfig {
    /// Creates the config of host `id` of `cluster`, which writes to `dir`. It knows no other host, and
    /// listens on a free port of 127.0.0.1.
    pub fn new(cluster: ClusterId, id: NodeId, dir: impl Into<PathBuf>) -> Self {
        NodeConfig::new(cluster, id, dir).into()
    }

    pub(crate) const fn of(node: NodeConfig) -> Self {
        Self {
            node,
            learns_cluster: false,
            has_seeds: false,
            only_joins: false,
            sync_delay: None,
            disk: None,
            dialer: None,
            logs_disk: None,
        }
    }

    /// Sets the address to listen on for other hosts, `host:port`.
    pub fn listen(mut self, address: impl Into<String>) -> Self {
        self.node.listen = address.into();
        self
    }

    /// Adds addresses of other hosts. Of two hosts, one has to know the other. The list may include this one.
    pub fn peers(mut self, peers: impl IntoIterator<Item = (NodeId, impl Into<String>)>) -> Self {
        self.node
            .peers
            .extend(peers.into_iter().map(|(id, address)| (id, address.into())));
        self
    }

    /// Lets a log whose data is damaged or outdated get it back from the other hosts, behind the same
    /// [`Node`](crate::Node). Otherwise it does not open, or it ends. Default: `true`.
    pub const fn repair(mut self, repairs: bool) -> Self {
        self.node.repairs = repairs;
        self
    }

    /// Lets an empty [first log](Host::FIRST_LOG) take the number of a restored cluster that it
    /// meets, in place of the one in this config. Default: `false`.
    ///
    /// Start the host with [`Host::start_with_first_log`] then, so that the named logs follow.
    pub const fn learns_cluster(mut self, learns: bool) -> Self {
        self.learns_cluster = learns;
        self
    }

    /// Says that the voters which the [first log](Host::FIRST_LOG) names may be any present members.
    /// An empty one then joins their cluster whoever has founded it. With [`Self::repair`], it also
    /// listens for 5 s before it founds one. One with a history ignores those voters.
    /// Default: `false`.
    pub const fn has_seeds(mut self, has_seeds: bool) -> Self {
        self.has_seeds = has_seeds;
        self
    }

    /// Lets an empty [first log](Host::FIRST_LOG) wait for its cluster or for
    /// [`Node::init`](crate::Node::init) on loopback, too. Default: `false`.
    pub const fn join_only(mut self, only_joins: bool) -> Self {
        self.only_joins = only_joins;
        self
    }

    /// Delays the syncs in the directory by `delay`, for tests and demos.
    #[doc(hidden)]
    pub fn delay_syncs(mut self, delay: SyncDelay) -> Self {
        self.sync_delay = Some(delay);
        self
    }

    /// Sets the memory for the entries and the queues of all logs together, in bytes, and the limits
    /// that follow from it. At least 64 MiB. Default: 1 GiB. The states are not counted.
    pub fn budget(mut self, bytes: u64) -> Self {
        let (replica, budget) = (&mut self.node.replica, ByteBudget::of(bytes));
        replica.snapshot_every_bytes = budget.snapshot_every();
        replica.command_bytes_max = replica.command_bytes_max.min(budget.door / 2);
        replica.budget = budget;
        self
    }

    /// Sets the network. Default: TCP, which listens only on loopback. For other addresses, pass
    /// `Network::from(&secret)`.
    pub fn network(mut self, network: Network) -> Self {
        self.node.network = network;
        self
    }

    /// Lets the program supply the connections, such as streams of a server that it has anyway.
    ///
    /// The host then listens nowhere. It calls `dial` with the address of another host, which may be any
    /// text without spaces. There, the program passes the other end of the stream to [`Host::accept`].
    /// [`Self::listen`] sets the address that this host tells the others.
    #[doc(hidden)]
    pub fn dial_with<F, S>(mut self, dial: impl Fn(String) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = io::Result<S>> + Send + 'static,
        S: AsyncRead + AsyncWrite + Send + 'static,
    {
        self.dialer = Some(Dialer::new(dial));
        self
    }

    /// Keeps the files of the named logs on `disk`, in the place of the folder `logs`. Tests use it to inject faults.
    #[doc(hidden)]
    pub fn logs_disk<D: Disk<File: Send> + Send + 'static>(mut self, disk: D) -> Self {
        self.logs_disk = Some(AnyDisk::new(disk));
        self
    }
}

impl From<NodeConfig> for HostConfig {
    fn from(node: NodeConfig) -> Self {
        Self::of(node)
    }
}

impl fmt::Debug for HostConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut all = f.debug_struct("HostConfig");
        all.field("node", &self.node).finish_non_exhaustive()
    }
}

/// Error of a call of a [`Host`]. Its other logs go on.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum HostError {
    /// The text is no name of a log.
    #[error(transparent)]
    Name(#[from] InvalidName),
    /// The host does not have this log.
    #[error("there is no log {0} on this host: found it or join it")]
    NotFound(String),
    /// The log was removed from this host after its members had changed, so it may run elsewhere.
    #[error(
        "log {0} was removed from this host after its members had changed, so founding it could begin a \
         second log: join it, or call `Host::clear_mark` if it runs nowhere any more"
    )]
    Moved(String),
    /// The log runs, or another call works on it.
    #[error("log {0} is open, or another call works on it")]
    InUse(String),
    /// The host has [`Host::LOGS_MAX`] logs.
    #[error("a host has at most {} logs", Host::LOGS_MAX)]
    TooManyLogs,
    /// The call does not apply to this log. The text says why.
    #[error("{0}")]
    Unsupported(&'static str),
    /// The host was stopped.
    #[error("the host was stopped")]
    Stopped,
    /// The config is invalid, or the files cannot be used.
    #[error(transparent)]
    Start(#[from] StartError),
    /// The log of [`Host::start_with_first_log`] is damaged, and its repair has failed or has not
    /// helped.
    #[error(transparent)]
    Unrepaired(LogFailure),
}

impl From<JournalError> for HostError {
    fn from(error: JournalError) -> Self {
        Self::Start(error.into())
    }
}
