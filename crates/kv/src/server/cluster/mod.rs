//! Data sets and shards in the server.

pub(crate) mod host;
mod listing;
mod logs;
mod orders;
mod redis_cluster;

use quorate_core::{NodeId, Policy};
use quorate_node::LogConfig;

use crate::KvStore;

/// Source of the config of a shard, for its policy and its voters.
pub(crate) type MakeLog = dyn Fn(Policy, &[NodeId]) -> LogConfig<KvStore> + Send + Sync;
