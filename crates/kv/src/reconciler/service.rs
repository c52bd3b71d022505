//! The shards of a catalog, as the view needs them to route requests.

use quorate_core::NodeId;
use quorate_placement::LocalLog;

use crate::catalog::{Catalog, ShardId};

/// Describes the first log and all shards with slots, for host `own`.
///
/// `knows_leader` returns `None` for a log that takes no requests on this host.
pub fn local_logs(
    catalog: &Catalog,
    own: NodeId,
    knows_leader: impl Fn(ShardId) -> Option<bool>,
) -> impl Iterator<Item = LocalLog> {
    let first = (ShardId::FIRST, catalog.shards.get(&ShardId::FIRST));
    let others = catalog.serving().filter(|(id, _)| *id != ShardId::FIRST);
    let all = others.map(|(id, shard)| (id, Some(shard))).chain([first]);
    all.map(move |(id, shard)| LocalLog {
        id: id.into(),
        announced: shard.and_then(|shard| shard.leader),
        is_held: id == ShardId::FIRST || shard.is_some_and(|shard| shard.hosts.contains(&own)),
        knows_leader: knows_leader(id),
    })
}
