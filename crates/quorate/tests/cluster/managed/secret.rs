//! Ports off loopback, and the secret that they need.

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use quorate::transport::BindError;
use quorate::{
    ClientTls, ClusterClient, ClusterError, ClusterId, Host, HostConfig, Node, NodeConfig,
    PortConfig, Raft, RaftConfig, Secret, serve_clients,
};
use quorate_fixtures::files::write_private;

use super::*;

const EVERYWHERE: &str = "0.0.0.0:0";

fn new_secret(hosts: &Hosts) -> Secret {
    let file = hosts.dir.path().join("secret");
    write_private(&file, &Secret::generate());
    Secret::open(file).unwrap()
}

fn exposed(hosts: &Hosts, id: u64) -> ClusterConfig {
    hosts.config(id).listen_on(Ipv4Addr::UNSPECIFIED.into())
}

#[tokio::test(flavor = "multi_thread")]
async fn off_loopback_nothing_starts_without_a_secret_and_no_file_is_made() {
    let hosts = Hosts::new(3);
    let error = Cluster::start(exposed(&hosts, 1)).await.unwrap_err();
    assert!(matches!(&error, ClusterError::Config(why) if why.contains("`ClusterConfig::secret`")));

    // The port for clients is guarded, so only the one for hosts is at fault.
    let mut port = PortConfig::default();
    port.tls = Some((&new_secret(&hosts)).into());
    let why = refusal(Cluster::start(exposed(&hosts, 1).port(port)).await);
    assert!(why.contains("`ClusterConfig::secret`"), "{why}");

    let id = NodeId(1);
    let config = HostConfig::new(ClusterId(1), id, hosts.dir(1)).listen(EVERYWHERE);
    assert!(refusal(Host::start(config).await).contains("needs a secret"));
    for mut config in [
        NodeConfig::new(ClusterId(1), id, hosts.dir(1)),
        NodeConfig::in_memory(ClusterId(1), id),
    ] {
        EVERYWHERE.clone_into(&mut config.listen);
        let started = Node::start::<Raft>(config, RaftConfig::new(id, &[id]), Sum::default).await;
        assert_eq!(started.err().map(|error| error.exit_code()), Some(78));
    }
    assert!(!hosts.dir(1).exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_port_for_clients_off_loopback_has_to_check_them() {
    let hosts = Hosts::new(3);
    let signed = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let [cert, key] = ["cert", "key"].map(|name| hosts.dir.path().join(name));
    std::fs::write(&cert, signed.cert.pem()).unwrap();
    std::fs::write(&key, signed.signing_key.serialize_pem()).unwrap();
    let mut port = PortConfig::default();
    // It encrypts, but admits anybody.
    port.tls = quorate::transport::ServerTls::open(quorate::TlsFiles { cert, key }, None).ok();
    let config = exposed(&hosts, 1).secret(new_secret(&hosts)).port(port);
    assert!(refusal(Cluster::start(config).await).contains("needs a secret"));

    let id = NodeId(1);
    let config = NodeConfig::in_memory(ClusterId(1), id);
    let node = Node::start::<Raft>(config, RaftConfig::new(id, &[id]), Sum::default);
    let node = node.await.unwrap();
    // The port of a member that has ended closes at once, if it opens.
    node.stop().await;
    for insecure in [false, true] {
        let listener = tokio::net::TcpListener::bind(EVERYWHERE).await.unwrap();
        let mut port = PortConfig::default();
        port.insecure = insecure;
        let served = serve_clients(node.clone(), listener, port).await;
        assert_eq!(matches!(served, Err(BindError::Exposed { .. })), !insecure);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: `cargo xtask long-tests` runs it"]
async fn with_a_secret_only_an_order_founds_a_cluster_also_on_loopback() {
    let mut hosts = Hosts::new(3);
    let secret = new_secret(&hosts);
    for id in 1..=3 {
        hosts
            .start_with(hosts.config(id).secret(secret.clone()))
            .await;
    }
    let waits = |health: &Health| health.to_string().contains("`Cluster::init`");
    hosts.until(1, waits).await;
    hosts[1].init().await.unwrap();
    let log = hosts[2].create("a", spec("raft")).await.unwrap();
    assert_eq!(add(&log, 5).await, 5);
    hosts.stop().await;
}

/// A client that adds 1 until it is stopped. Each reply has to count all its earlier commands.
struct Writer {
    is_stopped: Arc<AtomicBool>,
    task: tokio::task::JoinHandle<u64>,
}

impl Writer {
    async fn start(hosts: &Hosts, tls: Option<ClientTls>, mut total: u64) -> Self {
        let client = connect(hosts, tls, PATIENCE).await.unwrap();
        let log = client.log("a").await.unwrap();
        let is_stopped = Arc::new(AtomicBool::new(false));
        let flag = Arc::clone(&is_stopped);
        let task = tokio::spawn(async move {
            while !flag.load(Ordering::Relaxed) {
                total += 1;
                assert_eq!(add(&log, 1).await, total);
            }
            total
        });
        Self { is_stopped, task }
    }

    async fn stop(self) -> u64 {
        self.is_stopped.store(true, Ordering::Relaxed);
        self.task.await.unwrap()
    }
}

async fn connect(
    hosts: &Hosts,
    tls: Option<ClientTls>,
    deadline: Duration,
) -> Result<ClusterClient, quorate::ClientError> {
    let mut config = ClusterClient::config([hosts[1].client_address()]);
    config.tls = tls;
    config.timeouts.deadline = deadline;
    ClusterClient::connect_with(config).await
}

async fn restart_each(hosts: &mut Hosts, change: impl Fn(ClusterConfig) -> ClusterConfig) {
    for id in 1..=3 {
        hosts.stop_host(id).await;
        hosts.start_with(change(exposed(hosts, id))).await;
        hosts.until(id, Health::is_settled).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: `cargo xtask long-tests` runs it"]
async fn two_rolling_restarts_give_a_busy_cluster_its_secret() {
    let mut hosts = Hosts::new(4);
    for id in 1..=3 {
        hosts.start_host(id).await;
    }
    hosts[1].create::<Sum>("a", spec("raft")).await.unwrap();
    hosts.until(1, Health::is_settled).await;
    let secret = new_secret(&hosts);
    let key = hosts.dir.path().join("key");
    write_private(&key, &secret.client_key());

    let writer = Writer::start(&hosts, None, 0).await;
    restart_each(&mut hosts, |config| {
        config.insecure(true).secret(secret.clone())
    })
    .await;
    let before = writer.stop().await;
    // While the secret is optional, a connection proves nothing about a new host.
    hosts.start_with(exposed(&hosts, 4).insecure(true)).await;
    let waits = |health: &Health| health.to_string().contains("host 4 waits to be added");
    hosts.until(1, waits).await;
    hosts.stop_host(4).await;

    let writer = Writer::start(&hosts, ClientTls::open_key(&key).ok(), before).await;
    restart_each(&mut hosts, |config| config.secret(secret.clone())).await;
    let total = writer.stop().await;
    assert!(0 < before && before < total);
    let why = refusal(connect(&hosts, None, Duration::from_secs(2)).await);
    assert!(why.contains("needs a key"), "{why}");

    hosts.start_with(exposed(&hosts, 4).secret(secret)).await;
    hosts.until(4, |health| health.hosts.len() == 4).await;
    assert_eq!(sum(&hosts[4], "a").await, total);
    hosts.stop().await;
}
