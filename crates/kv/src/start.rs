//! Start of the first log, and the configs of those of shards.

use quorate_core::{NodeId, Policy, ReplicatedLog};
use quorate_journal::SyncDelay;
use quorate_kv::KvStore;
use quorate_kv::config::{LogConfig, Options, Settings};
use quorate_node::{Host, HostError, Node, NodeBuilder};
use quorate_paxos::Paxos;
use quorate_primary_backup::PrimaryBackup;
use quorate_raft::Raft;
use quorate_replication::{Linked, LinkedConfig};

use crate::End;

/// The first log, and its host if it has a directory.
type Started = (Node<KvStore>, Option<Host>);

pub(crate) async fn start(
    options: &Options,
    settings: &Settings,
    disk: &SyncDelay,
) -> Result<Started, End> {
    let node = &settings.node;
    let started = async {
        let mut builder = NodeBuilder::new(node.clone())
            .repairs(options.repair.unwrap_or(false))
            .learns_cluster(options.cluster.is_none());
        if settings.server.allow_faults {
            builder = builder.delay_syncs(disk.clone());
        }
        match settings.log.clone() {
            LogConfig::Raft(raft) => launch::<Raft>(builder, settings, raft).await,
            LogConfig::Paxos(paxos) => launch::<Paxos>(builder, settings, paxos).await,
            LogConfig::PrimaryBackup(plain) => {
                launch::<PrimaryBackup>(builder, settings, plain).await
            }
        }
    };
    started.await.map_err(|error| match error {
        HostError::Start(error) => End::of_start(error, settings),
        error => End::new(70, error),
    })
}

fn has_directory(settings: &Settings) -> bool {
    settings.node.journal.durability != quorate_core::Durability::Memory
}

/// Starts a member with this log. Its links use the policy's replication mode until they are changed.
async fn launch<L>(
    builder: NodeBuilder,
    settings: &Settings,
    log: L::Config,
) -> Result<Started, HostError>
where
    L: ReplicatedLog + Send + 'static,
    L::Config: Send + 'static,
{
    let (id, strategy) = (settings.node.id, settings.server.policy.strategy);
    let members = settings.founding.members();
    let linked = move |life| LinkedConfig::new(log, id, life, &members, strategy);
    if !has_directory(settings) {
        return Ok((
            Box::pin(builder.start::<Linked<L>, _>(linked, KvStore::new)).await?,
            None,
        ));
    }
    let (node, host) =
        Box::pin(builder.start_with_host::<Linked<L>, _>(linked, KvStore::new)).await?;
    Ok((node, Some(host)))
}

/// Returns the source of the configs of shards.
pub(crate) fn shard_logs(
    settings: &Settings,
) -> impl Fn(Policy, &[NodeId]) -> quorate_node::LogConfig<KvStore> + use<> {
    let first = settings.log.clone();
    move |policy, voters| match first.for_shard(policy, voters) {
        LogConfig::Raft(raft) => shard_log::<Raft>(raft, policy, voters),
        LogConfig::Paxos(paxos) => shard_log::<Paxos>(paxos, policy, voters),
        LogConfig::PrimaryBackup(plain) => shard_log::<PrimaryBackup>(plain, policy, voters),
    }
}

fn shard_log<L: ReplicatedLog<Config: Clone + Send + Sync> + Send + 'static>(
    log: L::Config,
    policy: Policy,
    voters: &[NodeId],
) -> quorate_node::LogConfig<KvStore> {
    let voters = voters.to_vec();
    let linked = move |id, life| LinkedConfig::new(log.clone(), id, life, &voters, policy.strategy);
    quorate_node::LogConfig::with::<Linked<L>>(linked, KvStore::without_slots)
        .durability(policy.durability)
}
