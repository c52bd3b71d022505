//! Settings of one host of a cluster.

use std::any::Any;
use std::collections::BTreeMap;
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use quorate_core::NodeId;
use quorate_node::embedded::files::load_catalog;
use quorate_node::host::HostConfig;
use quorate_node::host::policy::{DEFAULT_TIMING, raft_config};
use quorate_node::runtime::{BoxFuture, blocking};
use quorate_node::{SessionConfig, StartError};
use quorate_placement::{Catalog, HostRecord, Settings, Timing};
use quorate_transport::{ClientListener, check_loopback, is_loopback};

use super::access::{self, Access};
use super::factory::Constructors;
use super::kind::{Kind, Kinds, LogContext};
use super::{Cluster, ClusterError, DiskMachine};
use crate::remote::hosts::CLUSTER;
use crate::remote::{ClientConfig, ClusterClient, ClusterMachine, PortConfig};

/// Address of a host that is no seed, and was given none.
const NO_ADDRESS: &str = "127.0.0.1:0";

/// Task of the program, without its type.
pub(super) type Task = Box<dyn Fn(Cluster) -> BoxFuture<'static, ()> + Send + Sync>;

/// Settings of a [`Cluster`](crate::Cluster). They are the same on all hosts, apart from the id, the
/// zone and the addresses.
#[must_use]
pub struct ClusterConfig {
    pub(crate) host: HostConfig,
    pub(super) settings: Settings,
    pub(super) kinds: Kinds,
    /// Name of the kind that was added last.
    pub(super) last_kind: String,
    /// First mistake in the calls that name former versions.
    pub(super) mistake: Option<String>,
    pub(super) accepted_builds: Vec<String>,
    pub(super) tasks: Vec<Task>,
    pub(super) timing: Timing,
    /// Timing of the log of the catalog, if that is not the one of all others.
    pub(super) catalog_timing: Option<Timing>,
    pub(super) port: PortConfig,
    /// Settings with which this host calls the others.
    pub(super) client: ClientConfig,
    pub(super) access: Access,
    listen_on: Option<IpAddr>,
    /// Set by tests. Otherwise the addresses decide whether an empty seed waits for an order.
    pub(crate) awaits_init: Option<bool>,
    /// `true` if a test says that the cluster is new, whatever its archive holds.
    pub(crate) is_new: bool,
    #[cfg(feature = "archive")]
    pub(super) archive: Option<super::archive::Archive>,
}

impl ClusterConfig {
    /// Creates the config of host `id`, which writes to `dir`.
    ///
    /// The `seeds` are hosts with their addresses for other hosts, `host:port`. They found the
    /// cluster at [`Cluster::init`](crate::Cluster::init), or by themselves if all addresses are on
    /// loopback. For a host that joins, they may be any present hosts. For a host with data, they
    /// are only addresses to call.
    pub fn new(
        id: NodeId,
        dir: impl Into<PathBuf>,
        seeds: impl IntoIterator<Item = (NodeId, impl Into<String>)>,
    ) -> Self {
        let seeds = seeds.into_iter().map(|(id, address)| (id, address.into()));
        let seeds: BTreeMap<_, String> = seeds.collect();
        let record = HostRecord::at(seeds.get(&id).map_or(NO_ADDRESS, String::as_str));
        let mut host = HostConfig::new(CLUSTER, id, dir).peers(seeds.clone());
        // All hosts may call one that is empty, and as many may wait to be added.
        host.node.links.strangers_max = 2 * Catalog::HOSTS_MAX;
        let mut settings = Settings::new(id, record, seeds);
        settings.wording = Some(Arc::new(super::advice::Calls));
        Self {
            host,
            settings,
            kinds: Kinds::default(),
            last_kind: String::new(),
            mistake: None,
            accepted_builds: Vec::new(),
            tasks: Vec::new(),
            timing: DEFAULT_TIMING,
            catalog_timing: None,
            port: PortConfig::default(),
            client: ClusterClient::config::<String>([]),
            access: Access::default(),
            listen_on: None,
            awaits_init: None,
            is_new: false,
            #[cfg(feature = "archive")]
            archive: None,
        }
    }

    /// Names the group of hosts that can fail together with this one. The copies of a log go to as
    /// many zones as possible. Default: one zone for all.
    pub fn zone(mut self, zone: impl Into<String>) -> Self {
        self.settings.record.zone = zone.into();
        self
    }

    /// Names the release of the program, such as `"1.4.0"`, in at most 128 bytes. The health of all
    /// hosts shows it. Default: none.
    pub fn release(mut self, release: impl Into<String>) -> Self {
        self.settings.release = Some(release.into());
        self
    }

    /// Adds a kind of state machine. `empty` creates the state before the first command.
    ///
    /// The catalog stores the name `kind` with each log, so it must never change.
    pub fn machine<S: ClusterMachine>(
        self,
        kind: impl Into<String>,
        empty: impl Fn() -> S + Send + Sync + 'static,
    ) -> Self {
        self.machine_with(kind, move |_| empty())
    }

    /// Does the same with a factory that learns the name of its log. It must make the same state on
    /// all hosts, and may be called several times.
    ///
    /// A typed machine has to keep in its state all that `apply` uses, because a copy that starts from
    /// a snapshot has nothing else. Any other machine then gets an empty one in
    /// [`on_replace`](quorate_core::StateMachine::on_replace), and can take from that what is no
    /// part of its state.
    pub fn machine_with<S: ClusterMachine>(
        self,
        kind: impl Into<String>,
        empty: impl Fn(&LogContext) -> S + Send + Sync + 'static,
    ) -> Self {
        self.with_kind(
            kind.into(),
            Kind::new::<S>(Constructors::in_memory(empty, S::MAY_BE_SLOW)),
        )
    }

    /// Adds a kind of state machine that keeps its state in files. Its logs cannot have the
    /// durability `memory`.
    pub fn machine_on_disk<S: DiskMachine>(self, kind: impl Into<String>) -> Self {
        self.machine_on_disk_with::<S>(kind, ())
    }

    /// Does the same, and gives each machine `settings`, such as the size of its cache. It finds
    /// them in [`LogContext::settings`]. Hosts may have different ones, so no result may depend on them.
    pub fn machine_on_disk_with<S: DiskMachine>(
        self,
        kind: impl Into<String>,
        settings: impl Any + Send + Sync,
    ) -> Self {
        let constructors = Constructors::on_disk::<S>(Arc::new(settings));
        self.with_kind(kind.into(), Kind::new::<S>(constructors))
    }

    /// Adds a task that begins with the host, and is dropped when that ends. The handle that it gets
    /// does not keep the host running.
    pub fn task<F>(mut self, task: impl Fn(Cluster) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.tasks.push(Box::new(move |host| Box::pin(task(host))));
        self
    }

    /// Lets copies serve that have run old commands again with this [`build`](DiskMachine::build),
    /// although no other copy confirms the result. It does the same for a typed machine that gives
    /// old commands other results. The health names the build while the copies wait. For a typed
    /// machine, that name changes with the program's file, so read it from a setting.
    ///
    /// **Acknowledged writes may then have another result.** It is safer to start the former build
    /// once more, and to stop it with `shutdown`.
    pub fn accept_build(mut self, build: impl Into<String>) -> Self {
        self.accepted_builds.push(build.into());
        self
    }

    /// Uploads all logs to an archive while they run, apart from those in memory. Set the same one on
    /// all hosts. Default: none.
    #[cfg(feature = "archive")]
    pub fn archive(mut self, archive: super::archive::Archive) -> Self {
        self.archive = Some(archive);
        self
    }

    fn with_kind(mut self, name: String, kind: Kind) -> Self {
        self.settings.kinds.insert(name.clone());
        self.settings.versions.insert(name.clone(), kind.version);
        self.settings.former_versions.remove(&name);
        self.last_kind.clone_from(&name);
        self.kinds.0.insert(name, kind);
        self
    }

    /// Sets the time without a leader after which a voter stands for election, from 30 ms to an hour.
    /// It should span several round trips. Default: 300 ms.
    pub const fn election_timeout(mut self, timeout: Duration) -> Self {
        self.timing.election_timeout = timeout;
        self
    }

    /// Lets the leaders of Raft and Multi-Paxos answer [`Lease`](quorate_core::ReadLevel::Lease) reads
    /// without a round trip. Default: no leases, so that such reads ask a quorum.
    ///
    /// **A lease read can be stale** if the clocks of two hosts drift apart by more than `drift_ppm`
    /// parts per million, or while this setting or the election timeout differs between hosts.
    pub const fn leases(mut self, drift_ppm: u32) -> Self {
        self.timing.lease_drift_ppm = Some(drift_ppm);
        self
    }

    /// Sets the address at which other hosts reach this one, `host:port`. Port 0 picks a free port.
    /// Default: its address among the seeds, or else a free port of 127.0.0.1.
    pub fn address(mut self, address: impl Into<String>) -> Self {
        self.settings.record.address = address.into();
        self
    }

    /// Sets the address for clients, `host:port`. Default: a free port beside the
    /// [address](Self::address) for hosts, which the host takes again after a restart if it can.
    pub fn client_address(mut self, address: impl Into<String>) -> Self {
        self.settings.record.client_address = address.into();
        self
    }

    /// Listens on `ip`, such as 0.0.0.0, with the ports of both addresses. Default: on those
    /// addresses themselves.
    pub const fn listen_on(mut self, ip: IpAddr) -> Self {
        self.listen_on = Some(ip);
        self
    }

    /// Lets an empty host join if it has the same name, and ignores hosts with another one. The
    /// name prevents mistakes, and is no secret.
    ///
    /// In an [insecure](Self::insecure) cluster off loopback, a host without the name waits for
    /// [`Cluster::add`](crate::Cluster::add).
    pub fn cluster_name(mut self, name: impl Into<String>) -> Self {
        self.settings.cluster_name = Some(name.into());
        self
    }

    /// Keeps an empty seed on loopback from founding a cluster by itself. It then waits for its
    /// cluster or for [`Cluster::init`](crate::Cluster::init), as other seeds always do.
    /// Default: `false`.
    pub const fn join_only(mut self, only_joins: bool) -> Self {
        self.settings.awaits_init = only_joins;
        self
    }

    /// Lets an empty host join although its id was removed, once no log lists that id. It needs
    /// what any new host needs. A removed host on its old directory still ends. Default: `false`.
    pub const fn reuse_id(mut self, reuses: bool) -> Self {
        self.settings.reuses_id = reuses;
        self
    }

    /// Sets the time after which the copies of a silent host are replaced. Default: five minutes.
    pub const fn replace_after(mut self, time: Duration) -> Self {
        self.settings.replace_after = time;
        self
    }

    /// Limits the snapshots that all logs of this host send together. Default: 0, for no limit.
    pub const fn snapshot_bytes_per_second(mut self, bytes: u64) -> Self {
        self.host.node.replica.snapshot_bytes_per_second = bytes;
        self
    }

    /// Sets the memory for entries and queues, as [`HostConfig::budget`] does.
    pub fn budget(mut self, bytes: u64) -> Self {
        self.host = self.host.budget(bytes);
        self
    }

    /// Sets the timeouts of orders, and of the clients that this host returns.
    pub const fn timeouts(mut self, timeouts: SessionConfig) -> Self {
        self.client.timeouts = timeouts;
        self
    }

    /// Sets the limits of the port for clients. With TLS of its own, clients can have another
    /// authority than hosts: call this after `tls` then. Otherwise that of the hosts stays.
    pub fn port(mut self, port: PortConfig) -> Self {
        #[cfg(feature = "tls")]
        let port = PortConfig {
            tls: port.tls.or(self.port.tls),
            ..port
        };
        self.port = port;
        self
    }

    /// Encrypts both ports with the secret that all hosts share. Clients need its
    /// [key](crate::Secret::client_key). An empty host with the secret joins by itself.
    ///
    /// A host that listens off loopback needs this, [certificates](Self::tls) or
    /// [`insecure`](Self::insecure). With a secret, only [`Cluster::init`](crate::Cluster::init)
    /// founds a cluster, also on loopback.
    #[cfg(feature = "tls")]
    pub fn secret(mut self, secret: crate::Secret) -> Self {
        self.access.secret = Some(secret);
        self
    }

    /// Admits hosts and clients without a secret, also off loopback. **Whoever reaches a port can
    /// then read and change all data.** Default: `false`.
    ///
    /// Together with `secret`, this lets a running cluster get its secret host by host. It does not
    /// weaken certificates.
    pub const fn insecure(mut self, is_insecure: bool) -> Self {
        self.access.is_insecure = is_insecure;
        self
    }

    /// Encrypts both ports with this host's certificate, in place of a [secret](Self::secret).
    /// Hosts and clients have to show one that the `authorities` have signed. An empty host with
    /// such a certificate joins by itself.
    ///
    /// # Errors
    /// [`TlsError`](quorate_transport::TlsError) if a file is unreadable, or the other hosts would
    /// reject the certificate.
    #[cfg(feature = "tls")]
    pub fn tls(
        mut self,
        files: quorate_transport::TlsFiles,
        authorities: impl Into<PathBuf>,
    ) -> Result<Self, quorate_transport::TlsError> {
        use quorate_transport::{ClientTls, Network, PeerTls, ServerTls};

        let authorities = authorities.into();
        self.client.tls = Some(ClientTls::open(&authorities, Some(&files))?);
        self.port.tls = Some(ServerTls::open(files.clone(), Some(authorities.clone()))?);
        self.host.node.network = Network::Tls(PeerTls::open(files, authorities)?);
        self.settings.trusts_peers = true;
        Ok(self)
    }

    /// Checks the settings, and opens the port for clients.
    pub(super) async fn bind(&mut self) -> Result<ClientListener, ClusterError> {
        self.check().map_err(ClusterError::Config)?;
        self.check_loopback().await?;
        access::apply(self)?;
        self.settings.timing = Some(self.timing);
        let former_port = self.former_client_port().await?;
        let record = &mut self.settings.record;
        if record.client_address.is_empty() {
            record.client_address = with_port(&record.address, 0);
        }
        let listen = |address: &String| match self.listen_on.zip(port_of(address)) {
            Some(socket) => SocketAddr::from(socket).to_string(),
            None => address.clone(),
        };
        self.host.node.listen = listen(&record.address);
        if port_of(&record.address) != Some(0) {
            self.host.node.advertise.clone_from(&record.address);
        }
        let address = listen(&record.client_address);
        self.host.node.client_listen.clone_from(&address);
        self.settings.awaits_init |= self.awaits_init.unwrap_or(self.host.node.awaits_init());
        self.settings.is_on_one_machine =
            !self.settings.awaits_init && !self.host.node.awaits_init();
        let bound = bind_again(&address, former_port).await;
        let (port, listener) = bound.map_err(|source| {
            StartError::Bind(quorate_transport::BindError::Listen { address, source })
        })?;
        self.port.check(&listener).map_err(access::refusal)?;
        record.client_address = with_port(&record.client_address, port);
        self.client.members = vec![record.client_address.clone()];
        Ok(listener)
    }

    /// Returns the port for clients that the stored catalog has for this host.
    fn former_client_port(&self) -> impl Future<Output = Result<Option<u16>, StartError>> + use<> {
        let dir = self.host.node.data_dir.clone();
        let id = self.settings.id;
        blocking(move || {
            let stored = load_catalog::<Catalog>(&dir);
            Ok::<_, StartError>(
                stored.and_then(|(_, catalog)| {
                    port_of(&catalog.hosts.get(&id)?.record.client_address)
                }),
            )
        })
    }

    /// Fails if the host would listen on loopback by accident, out of the reach of a seed.
    fn check_loopback(&self) -> impl Future<Output = Result<(), ClusterError>> + use<> {
        let Settings { record, seeds, .. } = &self.settings;
        let address = Some(record.address.clone()).filter(|address| address != NO_ADDRESS);
        let is_chosen = self.listen_on.is_some();
        let seeds: Vec<_> = seeds.values().cloned().collect();
        let advice = match address {
            Some(_) => "set `ClusterConfig::listen_on`, for example to 0.0.0.0",
            None => "set `ClusterConfig::address`",
        };
        let check = move || Ok::<_, StartError>(check_loopback(address.as_deref(), &seeds, advice));
        async move {
            if is_chosen {
                return Ok(());
            }
            blocking(check).await?.map_err(ClusterError::Config)
        }
    }

    fn check(&self) -> Result<(), String> {
        let Settings { record, seeds, .. } = &self.settings;
        record.check()?;
        self.mistake.clone().map_or(Ok(()), Err)?;
        #[cfg(feature = "archive")]
        self.archive
            .iter()
            .try_for_each(super::archive::Archive::check)?;
        if !(1..=Catalog::COPIES_MAX).contains(&seeds.len()) || seeds.contains_key(&NodeId::ZERO) {
            return Err(format!(
                "name 1 to {} seeds, with ids from 1 on",
                Catalog::COPIES_MAX
            ));
        } else if self.kinds.0.contains_key("") {
            return Err("give each kind of machine a name".to_owned());
        } else if self.settings.release.as_ref().map(String::len) > Some(Catalog::NAME_BYTES_MAX) {
            return Err("name the release in at most 128 bytes".to_owned());
        }
        if !(30..=3_600_000).contains(&self.timing.election_timeout.as_millis()) {
            return Err("choose an election timeout from 30 ms to an hour".to_owned());
        }
        let mut raft = raft_config(&[NodeId(1)], self.timing);
        raft.id = NodeId(1);
        raft.validate().map_err(|error| error.to_string())?;
        let client = Some(&record.client_address).filter(|it| !it.is_empty());
        let mut addresses = seeds.values().chain([&record.address]).chain(client);
        addresses.try_for_each(|it| check_address(it))
    }
}

/// Listens on `address`. In place of port 0, it tries the `former` port, which clients may know.
async fn bind_again(address: &str, former: Option<u16>) -> std::io::Result<(u16, ClientListener)> {
    if let Some(port) = former.filter(|_| port_of(address) == Some(0)) {
        match ClientListener::bind(&with_port(address, port)).await {
            Ok(listener) => return Ok(listener),
            Err(error) => {
                tracing::warn!(port, %error, "the port for clients changes: set `client_address`");
            }
        }
    }
    ClientListener::bind(address).await
}

/// Notes the socket on which the host listens for others.
pub(super) fn on_listening(settings: &mut Settings, socket: &str) {
    if let Ok(socket) = socket.parse::<SocketAddr>() {
        settings.record.address = with_port(&settings.record.address, socket.port());
        settings.trusts_peers |= is_loopback(socket.ip()) && settings.cluster_name.is_none();
    }
}

/// Fails unless other hosts can dial an address.
pub(super) fn check_address(address: &str) -> Result<(), String> {
    let socket = address.parse::<SocketAddr>();
    let is_in_name = |letter: char| letter.is_ascii_alphanumeric() || "-._".contains(letter);
    let host = address.rsplit_once(':').map_or("", |(host, _)| host);
    // The resolver also takes IPv6 without brackets, and with the name of an interface.
    let ip = host.split('%').next().unwrap_or(host);
    let is_host = socket.is_ok()
        || ip.parse::<IpAddr>().is_ok()
        || (!host.is_empty() && host.chars().all(is_in_name));
    if port_of(address).is_none() || !is_host {
        return Err(format!("{address:?} is no address: write host:port"));
    } else if socket.is_ok_and(|it| it.ip().is_unspecified()) {
        return Err(format!(
            "others cannot dial {address}: name the host, and use `listen_on`"
        ));
    }
    Ok(())
}

fn port_of(address: &str) -> Option<u16> {
    address.rsplit_once(':')?.1.parse().ok()
}

fn with_port(address: &str, port: u16) -> String {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    format!("{host}:{port}")
}

impl fmt::Debug for ClusterConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClusterConfig")
            .field("settings", &self.settings)
            .finish_non_exhaustive()
    }
}
