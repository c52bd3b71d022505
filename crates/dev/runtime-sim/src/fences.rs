//! Leaders of the main log, and the checks of their fences.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

use quorate::simulation::{Outcome, elapsed};
use quorate::{Cluster, NodeId, Position};
use tokio::time::timeout;

use crate::scene::MAIN;

/// Longest time for which a host may keep its fence after another has got a higher one.
const OVERLAP_MAX: Duration = Duration::from_secs(15);

#[derive(Default)]
pub(crate) struct Fences {
    /// The host that has got each fence, and when.
    given: RefCell<BTreeMap<Position, (NodeId, Duration)>>,
    /// The fence that each host has last reported.
    held: RefCell<BTreeMap<NodeId, Option<Position>>>,
}

impl Fences {
    pub(crate) async fn follow(&self, cluster: &Cluster) -> Outcome {
        let mut leadership = cluster.leadership(MAIN).await?;
        loop {
            let fence = *leadership.borrow_and_update();
            self.held.borrow_mut().insert(cluster.id(), fence);
            if let Some(fence) = fence {
                self.check(cluster.id(), fence);
            }
            if let Ok(changed) = timeout(Duration::from_secs(1), leadership.changed()).await {
                changed?;
            }
        }
    }

    fn check(&self, host: NodeId, fence: Position) {
        let mut given = self.given.borrow_mut();
        let (owner, _) = *given.entry(fence).or_insert((host, elapsed()));
        assert!(
            owner == host,
            "a fence has one host: {owner} and {host} have {fence}"
        );
        for (higher, (other, since)) in given.range(fence.next()..) {
            assert!(
                *other != host && elapsed() < *since + OVERLAP_MAX,
                "fences rise: host {host} has {fence}, and host {other} has had {higher} since {since:?}"
            );
        }
    }

    /// Returns `true` if only the highest fence is held.
    pub(crate) fn has_one_leader(&self) -> bool {
        let held: Vec<_> = self.held.borrow().values().flatten().copied().collect();
        self.given
            .borrow()
            .last_key_value()
            .is_some_and(|(highest, _)| held == [*highest])
    }
}
