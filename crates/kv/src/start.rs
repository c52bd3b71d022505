//! Start of the host with its first log, and the configs of all logs.

use quorate_core::{NodeId, Policy};
use quorate_journal::SyncDelay;
use quorate_kv::KvStore;
use quorate_kv::config::{LogConfig as Protocol, Options, Settings};
use quorate_kv::server::ClusterOptions;
use quorate_node::{Host, HostConfig, HostError, LogConfig, Node};
use quorate_placement::Opening;
use quorate_switch::{SwitchableConfig, SwitchableLog};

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
        .learns_cluster(options.cluster.is_none())
        .has_seeds(cluster.manages)
        .join_only(cluster.awaits_init);
    if settings.server.allow_faults {
        config = config.delay_syncs(disk.clone());
    }
    let protocols = vec![settings.log.clone()];
    let first = log(
        settings.server.policy,
        0,
        protocols,
        settings.founding.members(),
        KvStore::new,
    );
    let started = Host::start_with_first_log(config, first).await;
    started.map_err(|error| match error {
        HostError::Start(error) => End::of_start(error, settings),
        HostError::Unrepaired(failure) => failure.into(),
        error => End::new(70, error),
    })
}

/// Returns the source of the configs of shards.
pub(crate) fn shard_logs(settings: &Settings) -> impl Fn(&Opening) -> LogConfig<KvStore> + use<> {
    let first = settings.log.clone();
    move |opening| {
        let policy = opening.policy;
        let of_protocol =
            |protocol| first.for_shard(Policy { protocol, ..policy }, &opening.voters);
        let protocols = quorate_core::Protocol::ALL.map(of_protocol).into();
        log(
            policy,
            opening.generation,
            protocols,
            opening.voters.clone(),
            KvStore::without_slots,
        )
        .durability(policy.durability)
    }
}

/// Returns the config of a log that was founded with this `policy`, and has reached this
/// `generation`. `protocols` has the settings of each one that it can get.
fn log(
    policy: Policy,
    generation: u32,
    protocols: Vec<Protocol>,
    members: Vec<NodeId>,
    empty: fn() -> KvStore,
) -> LogConfig<KvStore> {
    let config = move |id, life| {
        let mut config = SwitchableConfig::new(policy, &members, id, life);
        config.latest = generation;
        for protocol in protocols.iter().cloned() {
            match protocol {
                Protocol::Raft(raft) => config.raft.log = raft,
                Protocol::Paxos(paxos) => config.paxos.log = paxos,
                Protocol::PrimaryBackup(plain) => config.primary_backup.log = plain,
            }
        }
        config
    };
    LogConfig::with::<SwitchableLog>(config, empty)
}
