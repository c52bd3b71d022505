//! Start of the host with its first log, and the configs of all logs.

use quorate_core::{NodeId, Policy, ReplicatedLog, ReplicationMode};
use quorate_journal::SyncDelay;
use quorate_kv::KvStore;
use quorate_kv::config::{LogConfig as Protocol, Options, Settings};
use quorate_kv::server::ClusterOptions;
use quorate_node::{Host, HostConfig, HostError, LogConfig, Node};
use quorate_paxos::Paxos;
use quorate_primary_backup::PrimaryBackup;
use quorate_raft::Raft;
use quorate_replication::{Linked, LinkedConfig};

use crate::End;

/// Fails if a name makes the host listen on loopback, out of the reach of its peers.
pub(crate) fn check_loopback(settings: &Settings) -> Result<(), End> {
    let listen = &settings.node.listen;
    let peers: Vec<_> = settings.node.peers.values().cloned().collect();
    let port = listen.rsplit(':').next().unwrap_or_default();
    let advice = format!("set --peer-addr to an IP address, such as 0.0.0.0:{port}");
    quorate_transport::check_loopback(Some(listen), &peers, &advice)
        .map_err(|why| End::new(78, why))
}

/// Starts the host and its first log, which the host repairs as far as it may.
pub(crate) async fn start(
    options: &Options,
    settings: &Settings,
    disk: &SyncDelay,
    cluster: &ClusterOptions,
) -> Result<(Host, Node<KvStore>), End> {
    let mut config = HostConfig::from(settings.node.clone())
        .repair(options.repair.unwrap_or(false))
        .learns_cluster(options.cluster.is_none())
        .has_seeds(cluster.manages)
        .join_only(cluster.only_joins);
    if settings.server.allow_faults {
        config = config.delay_syncs(disk.clone());
    }
    let (members, mode) = (settings.founding.members(), settings.server.policy.strategy);
    let first = log(settings.log.clone(), members, mode, KvStore::new);
    let started = Host::start_with_first_log(config, first).await;
    started.map_err(|error| match error {
        HostError::Start(error) => End::of_start(error, settings),
        HostError::Unrepaired(failure) => failure.into(),
        error => End::new(70, error),
    })
}

/// Returns the source of the configs of shards.
pub(crate) fn shard_logs(
    settings: &Settings,
) -> impl Fn(Policy, &[NodeId]) -> LogConfig<KvStore> + use<> {
    let first = settings.log.clone();
    move |policy, voters| {
        let (protocol, voters) = (first.for_shard(policy, voters), voters.to_vec());
        log(protocol, voters, policy.strategy, KvStore::without_slots).durability(policy.durability)
    }
}

/// Returns the config of a log. Its links use this replication `mode` until they are changed.
fn log(
    protocol: Protocol,
    members: Vec<NodeId>,
    mode: ReplicationMode,
    empty: fn() -> KvStore,
) -> LogConfig<KvStore> {
    match protocol {
        Protocol::Raft(raft) => linked::<Raft>(raft, members, mode, empty),
        Protocol::Paxos(paxos) => linked::<Paxos>(paxos, members, mode, empty),
        Protocol::PrimaryBackup(plain) => linked::<PrimaryBackup>(plain, members, mode, empty),
    }
}

fn linked<L: ReplicatedLog<Config: Clone + Send + Sync> + Send + 'static>(
    log: L::Config,
    members: Vec<NodeId>,
    mode: ReplicationMode,
    empty: fn() -> KvStore,
) -> LogConfig<KvStore> {
    let linked = move |id, life| LinkedConfig::new(log.clone(), id, life, &members, mode);
    LogConfig::with::<Linked<L>>(linked, empty)
}
