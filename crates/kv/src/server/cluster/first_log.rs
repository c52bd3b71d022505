//! Task that shows the view the first log, for as long as no keeper gets reports.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use quorate_core::NodeId;
use quorate_node::Node;
use quorate_node::embedded::state_of;
use quorate_placement::{FirstLog, FirstLogTracker, MemberReport, Peer};
use tokio::time::{sleep, timeout};

use crate::KvStore;
use crate::server::admin::status::history;
use crate::server::advice;
use crate::server::shard::node::Backing;
use crate::server::shard::router::Router;
use crate::server::support::lock;

/// Keeps the view of the first log and the report of this member up to date. Never returns.
pub(crate) async fn keep_view(router: &Router<Backing>) -> Infallible {
    let node = &router.first.member.node;
    let mut tracker = FirstLogTracker::new(advice::wording());
    let mut leadership = node.leadership();
    let mut peers = Vec::new();
    let mut logged = BTreeSet::new();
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
        let linked = Linked::of(node);
        for id in linked.too_old.difference(&logged) {
            tracing::error!("{}", too_old(*id));
        }
        logged.clone_from(&linked.too_old);
        let first = describe(router, peers.clone(), linked);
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

/// Members that are connected to this one.
#[derive(Default)]
struct Linked {
    reports: BTreeMap<NodeId, Option<MemberReport>>,
    /// Those whose reports show a release that cannot run beside this one.
    too_old: BTreeSet<NodeId>,
}

impl Linked {
    fn of(node: &Node<KvStore>) -> Self {
        let mut linked = Self::default();
        for lane in node.links() {
            if lane.incoming.connected_for.is_some() {
                // A member tells its report before its contact, so they are read the other way round.
                let has_contact = node.contact(lane.peer).is_some();
                linked.add(lane.peer, has_contact, node.report(lane.peer).as_deref());
            }
        }
        linked
    }

    /// Notes what a member has told. One that is too old does not count as live.
    fn add(&mut self, id: NodeId, has_contact: bool, told: Option<&[u8]>) {
        let mut report = told.map_or_default(MemberReport::decode);
        let is_too_old = match told {
            // The report of 0.1.3 lacks the last field.
            Some(bytes) => bytes.len() < report.encode().len(),
            // 0.1.2 tells only a contact. A member that starts has told neither yet.
            None => has_contact,
        };
        if is_too_old {
            self.too_old.insert(id);
            report = MemberReport::default();
        }
        self.reports.insert(id, Some(report));
    }
}

fn too_old(id: NodeId) -> String {
    format!(
        "member {id} runs a release before 0.1.5: update all members to 0.1.5 first, or stop all \
         and update them together"
    )
}

fn describe(router: &Router<Backing>, peers: Vec<Peer>, linked: Linked) -> FirstLog {
    let Backing { node, policy, .. } = &router.first.member;
    let mut state = state_of(node);
    state.peers = peers;
    state.copy.history = Some(history(node));
    state.copy.certificate_valid_for = *router.view.certificate_valid_for.borrow();
    let refusals = node.refusals();
    let refusals = refusals.iter().map(|why| crate::config::with_flags(why));
    let outdated = linked.too_old.into_iter().map(too_old);
    FirstLog {
        own: router.map().own,
        policy: *lock(policy),
        state,
        refusals: refusals.chain(outdated).collect(),
        is_stopping: router.is_stopping.load(Ordering::Relaxed),
        linked: linked.reports,
    }
}

#[test]
fn a_member_whose_report_shows_an_old_release_is_named_and_is_not_live() {
    const LIVE: &[u8] = &[2, 0, 0, 0, 0];
    let mut linked = Linked::default();
    // The first member starts, and the others run 0.1.2, 0.1.3 and 0.1.5.
    linked.add(NodeId(1), false, None);
    linked.add(NodeId(2), true, None);
    linked.add(NodeId(3), true, Some(&LIVE[..4]));
    linked.add(NodeId(5), true, Some(LIVE));
    assert_eq!(linked.too_old, [NodeId(2), NodeId(3)].into());
    for (id, report) in linked.reports {
        let is_live = report == Some(MemberReport::decode(LIVE));
        assert_eq!(is_live, id == NodeId(5), "member {id}");
    }
}
