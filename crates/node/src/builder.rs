//! Starts of a first log that its program repairs, and not its [`Host`].

use quorate_core::{Life, ReplicatedLog, StateMachine};
use quorate_journal::{Disk, SyncDelay};

use crate::config::NodeConfig;
use crate::error::StartError;
use crate::host::{Host, HostConfig, HostError, LogConfig};
use crate::log::node::Node;
use crate::runtime::any_disk::AnyDisk;

/// Start of a member with more choices than [`Node::start`] offers.
#[must_use]
pub struct NodeBuilder(HostConfig);

impl NodeBuilder {
    /// Prepares a start without repair, whatever `config` says.
    pub const fn new(mut config: NodeConfig) -> Self {
        config.repairs = false;
        Self(HostConfig::of(config))
    }

    /// Treats an empty directory as a disk that may be lost. Default: `false`.
    ///
    /// The member then founds a cluster only together with all founders, or after [`Node::found`].
    /// If the cluster exists, the member gets its data from the others before it votes. Without
    /// this, a majority of founders that have lost their disks found a second cluster.
    ///
    /// Start the member again if it ends and [`Node::needs_restart`] returns `true`, and call
    /// [`repair`](crate::repair) first if the reason [is repairable](crate::StopReason::is_repairable).
    pub const fn repairs(mut self, repairs: bool) -> Self {
        self.0.node.repairs = repairs;
        self
    }

    /// Lets an empty member take the number of a restored cluster that it meets, in place of
    /// [`NodeConfig::cluster`]. Default: `false`.
    pub const fn learns_cluster(mut self, learns: bool) -> Self {
        self.0.learns_cluster = learns;
        self
    }

    /// Keeps the files on `disk`. Messages name [`NodeConfig::data_dir`], which is not used otherwise.
    pub fn disk<D>(mut self, disk: D) -> Self
    where
        D: Disk + Send + 'static,
        D::File: Send,
    {
        self.0.disk = Some(AnyDisk::new(disk));
        self
    }

    /// Delays the syncs in the directory by `delay`, for tests and demos. That includes the further
    /// logs of its [host](Self::start_with_host), but no [disk](Self::disk) that was given.
    pub fn delay_syncs(mut self, delay: SyncDelay) -> Self {
        self.0.sync_delay = Some(delay);
        self
    }

    /// Starts the member as [`Node::start_with`] does.
    ///
    /// # Errors
    /// As [`Node::start`].
    ///
    /// # Cancel safety
    /// Not safe to cancel: work on the directory may go on, and keep it locked until that ends.
    pub async fn start<L, S>(
        self,
        log: impl FnOnce(Life) -> L::Config + Send + 'static,
        empty: impl FnOnce() -> S + Send + 'static,
    ) -> Result<Node<S>, StartError>
    where
        L: ReplicatedLog + Send + 'static,
        S: StateMachine,
    {
        Host::start_alone(self.0, LogConfig::once::<L>(log, empty)).await
    }

    /// Starts the member in the same way, as the [first log](Host::FIRST_LOG) of a host that takes further logs.
    ///
    /// Unlike a log that a host opens, the member has its own memory budget, and ends if it needs a repair. The host repairs
    /// the others if [`Self::repairs`] is set. [`Host::stop`] frees the directory and the port.
    ///
    /// # Errors
    /// [`HostError::Start`] as [`Node::start`], and [`HostError::Unsupported`] with durability `memory`.
    ///
    /// # Cancel safety
    /// Not safe to cancel: work on the directory may go on, and keep it locked until that ends.
    pub async fn start_with_host<L, S>(
        self,
        log: impl FnOnce(Life) -> L::Config + Send + 'static,
        empty: impl FnOnce() -> S + Send + 'static,
    ) -> Result<(Node<S>, Host), HostError>
    where
        L: ReplicatedLog + Send + 'static,
        S: StateMachine,
    {
        self.0.node.check().map_err(StartError::Config)?;
        if !self.0.node.is_persistent() {
            return Err(HostError::Unsupported("a host needs a directory"));
        }
        let log = LogConfig::once::<L>(log, empty);
        let (host, node) = Host::start_with_first_log(self.0, log).await?;
        Ok((node, host))
    }
}

impl<S: StateMachine> Node<S> {
    /// Starts the member that `config` describes, with the log `L`.
    ///
    /// A [`Host`] lets several logs share a directory and a port. Off loopback, a new log waits
    /// for [`Node::init`].
    ///
    /// This opens or creates the directory, recovers the state, and connects to the other members. `empty` creates the
    /// state before the first command, or opens the [one on disk](quorate_core::DiskState). It is
    /// called again if the member is [repaired](NodeConfig::repairs).
    ///
    /// Must be called within a tokio runtime of either flavour, with time and I/O enabled. Recovery runs on its
    /// blocking threads.
    ///
    /// # Errors
    /// [`StartError`]. Nothing is left running then, and the member has not voted.
    ///
    /// # Cancel safety
    /// Not safe to cancel: work on the directory may go on, and keep it locked until that ends.
    pub async fn start<L>(
        config: NodeConfig,
        log: L::Config,
        empty: impl Fn() -> S + Send + Sync + 'static,
    ) -> Result<Self, StartError>
    where
        L: ReplicatedLog<Config: Clone + Send + Sync> + Send + 'static,
    {
        let log = LogConfig::alone::<L>(log, empty, config.repairs);
        Host::start_alone(config.into(), log).await
    }

    /// Starts a member as [`Node::start`] does without repair, for a log whose config depends on the start number.
    ///
    /// `log` is called with that number once the journal is open.
    ///
    /// # Errors
    /// As [`Node::start`].
    ///
    /// # Cancel safety
    /// Not safe to cancel: work on the directory may go on, and keep it locked until that ends.
    #[doc(hidden)]
    pub async fn start_with<L>(
        config: NodeConfig,
        log: impl FnOnce(Life) -> L::Config + Send + 'static,
        empty: impl FnOnce() -> S + Send + 'static,
    ) -> Result<Self, StartError>
    where
        L: ReplicatedLog + Send + 'static,
    {
        NodeBuilder::new(config).start::<L, S>(log, empty).await
    }

    /// Starts a member as [`Node::start`] does without repair, on any [`Disk`]. Tests use it to inject disk faults.
    ///
    /// Messages name `config.data_dir`, which is not used otherwise.
    ///
    /// # Errors
    /// As [`Node::start`].
    ///
    /// # Cancel safety
    /// Not safe to cancel: work on the directory may go on, and keep it locked until that ends.
    #[doc(hidden)]
    pub async fn start_on<D, L>(
        disk: D,
        config: NodeConfig,
        log: L::Config,
        empty: impl FnOnce() -> S + Send + 'static,
    ) -> Result<Self, StartError>
    where
        D: Disk + Send + 'static,
        D::File: Send,
        L: ReplicatedLog + Send + 'static,
        L::Config: Send + 'static,
    {
        Self::start_with_on::<D, L>(disk, config, move |_| log, empty).await
    }

    /// Starts a member as [`Node::start_with`] does, on any [`Disk`].
    ///
    /// # Errors
    /// As [`Node::start`].
    ///
    /// # Cancel safety
    /// Not safe to cancel: work on the directory may go on, and keep it locked until that ends.
    #[doc(hidden)]
    pub async fn start_with_on<D, L>(
        disk: D,
        config: NodeConfig,
        log: impl FnOnce(Life) -> L::Config + Send + 'static,
        empty: impl FnOnce() -> S + Send + 'static,
    ) -> Result<Self, StartError>
    where
        D: Disk + Send + 'static,
        D::File: Send,
        L: ReplicatedLog + Send + 'static,
    {
        let builder = NodeBuilder::new(config).disk(disk);
        builder.start::<L, S>(log, empty).await
    }
}
