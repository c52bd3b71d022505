//! Detection of a primary that is cut off. Unlike the leader of a consensus log, it does not step
//! down.

use std::convert::Infallible;
use std::sync::atomic::Ordering;
use std::time::Duration;

use quorate_core::RoleKind;
use tokio::time::sleep;

use super::member::Member;
use super::status::Status;
use crate::server::shard::leaderless::PATIENCE;
use crate::server::shard::router::{Router, asks_quorum};

const CHECK_EVERY: Duration = Duration::from_millis(500);

/// Marks the shards that this host leads without hearing a quorum. Never returns.
///
/// It asks the logs only while the first one has no leader, so that they can rest otherwise.
pub(crate) async fn watch_primaries(router: &Router<impl Member>) -> Infallible {
    loop {
        sleep(CHECK_EVERY).await;
        let (map, is_in_doubt) = (router.map(), router.first.member.is_leaderless());
        for route in map.routes.values() {
            let can_be = !route.policy.protocol.is_consensus() && asks_quorum(route.policy);
            let is_isolated = is_in_doubt && can_be && is_isolated(&route.member.status().await);
            route.is_isolated.store(is_isolated, Ordering::Relaxed);
        }
    }
}

fn is_isolated(status: &Status) -> bool {
    let voters = status.node.configuration.voters();
    let peers = voters.iter().filter_map(|id| status.progress.get(id));
    let heard = 1 + peers.filter(|peer| peer.silent_for < PATIENCE).count();
    status.node.log.role == RoleKind::Leader && 2 * heard <= voters.len()
}
