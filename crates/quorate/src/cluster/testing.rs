//! A cluster within one process, for the tests of a program.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, fs};

use futures_util::future::join_all;
use quorate_core::NodeId;
use quorate_node::host::policy::DEFAULT_TIMING;
use quorate_node::runtime::system::random;
use quorate_transport::{MemoryNetwork, Network};
use tokio::time::timeout;

use super::{Cluster, ClusterConfig, ClusterError};

/// Longest wait for the snapshots before a stop.
const SNAPSHOTS_MAX: Duration = Duration::from_secs(5);
/// Number of them that are taken together. Each has a thread.
const SNAPSHOTS_AT_ONCE: usize = 32;

type Configure = Box<dyn Fn(ClusterConfig) -> ClusterConfig + Send + Sync>;

/// Hosts of a new cluster in this process, in temporary directories.
///
/// They run the same code as any others, but do not listen for an existing cluster first. They reach
/// each other through pipes, so tests can run side by side. Their ports for clients are real.
///
/// ```no_run
/// # use quorate::{LogSpec, Queryable, TestCluster};
/// # async fn run<Ledger: Queryable + Default>(pay: Ledger::Command) -> Result<(), Box<dyn std::error::Error>> {
/// let mut cluster = TestCluster::start(3, |config| config.machine("ledger", Ledger::default)).await?;
/// let acme = cluster.host(1).create::<Ledger>("acme", LogSpec::default()).await?;
/// cluster.stop(2).await;
/// acme.execute(&pay).await?;
/// cluster.restart(2).await?;
/// cluster.shutdown().await;
/// # Ok(())
/// # }
/// ```
pub struct TestCluster {
    running: BTreeMap<u64, Cluster>,
    seeds: u64,
    configure: Configure,
    network: MemoryNetwork,
    dir: PathBuf,
}

impl TestCluster {
    /// Starts the hosts 1 to `hosts`, and returns once all take orders. `configure` adds the state
    /// machines to the config of each.
    ///
    /// # Errors
    /// As [`Cluster::start`], or [`ClusterError::TimedOut`].
    ///
    /// # Cancel safety
    /// Not safe to cancel: a host may be left half started or half stopped.
    pub async fn start(
        hosts: u64,
        configure: impl Fn(ClusterConfig) -> ClusterConfig + Send + Sync + 'static,
    ) -> Result<Self, ClusterError> {
        if !(1..=crate::Catalog::HOSTS_MAX as u64).contains(&hosts) {
            return Err(ClusterError::Config("start 1 to 64 hosts".to_owned()));
        }
        let mut this = Self {
            running: BTreeMap::new(),
            seeds: hosts.min(3),
            configure: Box::new(configure),
            network: MemoryNetwork::default(),
            dir: std::env::temp_dir().join(format!("quorate-test-{:016x}", random())),
        };
        for id in 1..=hosts {
            this.restart(id).await?;
        }
        for host in this.running.values() {
            let joined = host.wait_for(None, Some(host.deadline()), |view| {
                (view.log.is_some() && view.catalog.hosts.len() as u64 == hosts).then_some(())
            });
            joined.await?;
        }
        Ok(this)
    }

    /// Returns a running host.
    ///
    /// # Panics
    /// If it is stopped, or was never started.
    pub fn host(&self, id: u64) -> &Cluster {
        let host = self.running.get(&id);
        host.unwrap_or_else(|| panic!("host {id} does not run"))
    }

    /// Returns the directory of a host. Delete it while the host is stopped to lose its disk.
    pub fn dir(&self, id: u64) -> PathBuf {
        self.dir.join(id.to_string())
    }

    /// [Shuts a host down](Cluster::shutdown), if it runs. Its copies take snapshots first, so that
    /// a restart shows whether the program can read those.
    ///
    /// # Cancel safety
    /// Not safe to cancel: a host may be left half started or half stopped.
    pub async fn stop(&mut self, id: u64) {
        if let Some(host) = self.running.remove(&id) {
            host.shut_down_with_snapshots().await;
        }
    }

    /// Stops a host if it runs, and starts it on its directory. A new id adds a host.
    ///
    /// # Errors
    /// As [`Cluster::start`].
    ///
    /// # Cancel safety
    /// Not safe to cancel: a host may be left half started or half stopped.
    pub async fn restart(&mut self, id: u64) -> Result<&Cluster, ClusterError> {
        self.stop(id).await;
        let address = |id| format!("127.0.0.1:{id}");
        let seeds = (1..=self.seeds).map(|seed| (NodeId(seed), address(seed)));
        let config = ClusterConfig::new(NodeId(id), self.dir(id), seeds).address(address(id));
        let mut config = (self.configure)(config);
        config.host.node.network = Network::Memory(self.network.clone());
        config.settings.is_for_tests = true;
        // The first election would take most of the start. If host 1 is too slow for this, another leads.
        let mut timing = DEFAULT_TIMING;
        timing.election_timeout /= if id == 1 { 3 } else { 1 };
        config.catalog_timing = Some(timing);
        config.awaits_init = Some(self.running.values().any(|host| host.catalog().serial > 0));
        config.is_new = true;
        let host = Cluster::start(config).await?;
        Ok(self.running.entry(id).or_insert(host))
    }

    /// Replaces `configure` for the hosts that start from now on, as a new release would.
    pub fn set_program(
        &mut self,
        configure: impl Fn(ClusterConfig) -> ClusterConfig + Send + Sync + 'static,
    ) {
        self.configure = Box::new(configure);
    }

    /// Stops all hosts, and deletes their directories. A drop does that without waiting for them.
    ///
    /// # Cancel safety
    /// Not safe to cancel: a host may be left half started or half stopped.
    pub async fn shutdown(self) {
        self.stop_all();
        for host in self.running.values() {
            host.stopped().await;
        }
    }

    fn stop_all(&self) {
        for host in self.running.values() {
            host.0.stop.send_replace(());
        }
    }
}

impl Cluster {
    /// Shuts this host down so that its next start has to read snapshots. A test thereby shows that
    /// a state machine can restore its state.
    ///
    /// # Cancel safety
    /// Not safe to cancel: the host may go on or stop.
    pub async fn shut_down_with_snapshots(&self) {
        let copies = self.ask(|driver| {
            let open = driver.open.values();
            open.map(|copy| Arc::clone(&copy.node)).collect::<Vec<_>>()
        });
        let copies = copies.await.unwrap_or_default();
        for some in copies.chunks(SNAPSHOTS_AT_ONCE) {
            let snapshots = join_all(some.iter().map(|copy| copy.take_snapshot()));
            // A copy may hang, or wait for others.
            if timeout(SNAPSHOTS_MAX, snapshots).await.is_err() {
                tracing::warn!(
                    "a copy stops without a new snapshot, so its next start does not test one"
                );
            }
        }
        self.shutdown().await;
    }

    /// Returns the health as of the last turn of the keeper.
    #[cfg(feature = "simulation")]
    pub(crate) fn last_health(&self) -> Arc<crate::Health> {
        Arc::clone(&self.0.front.view.borrow().health)
    }
}

impl Drop for TestCluster {
    #[allow(clippy::disallowed_methods, reason = "it is never simulated")]
    fn drop(&mut self) {
        self.stop_all();
        // A host that is still stopping finds no directory to write to after this.
        let removed = self.dir.with_extension("removed");
        let _ = fs::rename(&self.dir, &removed).and_then(|()| fs::remove_dir_all(removed));
    }
}

impl fmt::Debug for TestCluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TestCluster")
            .field("running", &self.running)
            .finish_non_exhaustive()
    }
}
