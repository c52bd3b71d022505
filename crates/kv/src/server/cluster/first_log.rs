//! Task that shows the view the first log, for as long as no keeper gets reports.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use quorate_node::embedded::state_of;
use quorate_placement::{FirstLog, FirstLogTracker, MemberReport, Peer};
use tokio::time::{sleep, timeout};

use crate::server::admin::status::history;
use crate::server::shard::node::Backing;
use crate::server::shard::router::Router;
use crate::server::support::lock;

/// Keeps the view of the first log and the report of this member up to date. Never returns.
pub(crate) async fn keep_view(router: &Router<Backing>) -> Infallible {
    let node = &router.first.member.node;
    let mut tracker = FirstLogTracker::default();
    let mut leadership = node.leadership();
    let mut peers = Vec::new();
    while !router.map().is_stored || lock(&router.view.of_keeper).is_none() {
        if leadership.borrow_and_update().leader != Some(router.map().own) {
            peers.clear();
        } else if let Ok(Ok(progress)) = timeout(MemberReport::EVERY, node.peers()).await {
            // Under overload, the former answer stays.
            let all = progress.iter();
            peers = all
                .map(|peer| Peer::new(peer.id, peer.matched, peer.silent_for))
                .collect();
        }
        let inherited = router.keeping.catalog().map(|known| known.placement);
        let first = describe(router, peers.clone());
        let (report, health) = tracker.update(router.view.now(), first, inherited.as_deref());
        router.view.of_first_log.send_replace(Arc::new(health));
        router.publish_first_log();
        // It may wait for the disk, and goes on without this task.
        let _ = timeout(MemberReport::EVERY, node.set_report(report.encode())).await;
        tokio::select! {
            () = sleep(MemberReport::EVERY) => {}
            Ok(()) = leadership.changed() => {}
        }
    }
    std::future::pending().await
}

fn describe(router: &Router<Backing>, peers: Vec<Peer>) -> FirstLog {
    let Backing { node, policy, .. } = &router.first.member;
    let mut state = state_of(node);
    state.peers = peers;
    state.copy.history = Some(history(node));
    let report = |id| match node.report(id) {
        Some(bytes) => Some(MemberReport::decode(&bytes)),
        // A member that starts has told neither yet.
        None => node.contact(id).is_none().then(MemberReport::default),
    };
    let lanes = node.links().into_iter();
    let connected = lanes.filter(|lane| lane.incoming.connected_for.is_some());
    FirstLog {
        own: router.map().own,
        policy: *lock(policy),
        state,
        refusals: node
            .refusals()
            .iter()
            .map(|why| crate::config::with_flags(why))
            .collect(),
        is_stopping: router.is_stopping.load(Ordering::Relaxed),
        linked: connected
            .map(|lane| (lane.peer, report(lane.peer)))
            .collect(),
    }
}
