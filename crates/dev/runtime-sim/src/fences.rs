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
const LOOK_EVERY: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(crate) struct Fences {
    /// The host that has got each fence, and when.
    given: RefCell<BTreeMap<Position, (NodeId, Duration)>>,
    /// The fence that each host has last reported.
    held: RefCell<BTreeMap<NodeId, Option<Position>>>,
}

/// Takes the fence from a host whose process has ended. Its next one may never get to report.
struct Holder<'a>(&'a Fences, NodeId);

impl Drop for Holder<'_> {
    fn drop(&mut self) {
        self.0.held.borrow_mut().remove(&self.1);
    }
}

impl Fences {
    pub(crate) async fn follow(&self, cluster: &Cluster) -> Outcome {
        let mut leadership = cluster.leadership(MAIN).await?;
        let holder = Holder(self, cluster.id());
        let mut looked_at = elapsed();
        // A host that was paused needs time to learn of its successor.
        let mut running_since = looked_at;
        loop {
            let fence = *leadership.borrow_and_update();
            self.held.borrow_mut().insert(cluster.id(), fence);
            if let Some(fence) = fence {
                if elapsed() > looked_at + LOOK_EVERY * 2 {
                    running_since = elapsed();
                }
                self.check(cluster.id(), fence, running_since);
            }
            looked_at = elapsed();
            if let Ok(Err(_)) = timeout(LOOK_EVERY, leadership.changed()).await {
                drop(holder);
                let end = timeout(OVERLAP_MAX, cluster.stopped()).await;
                assert!(
                    end.is_ok(),
                    "the channel of a fence lasts as long as its host"
                );
                return Ok(());
            }
        }
    }

    fn check(&self, host: NodeId, fence: Position, running_since: Duration) {
        let mut given = self.given.borrow_mut();
        let (owner, _) = *given.entry(fence).or_insert((host, elapsed()));
        assert!(
            owner == host,
            "a fence has one host: {owner} and {host} have {fence}"
        );
        for (higher, (other, since)) in given.range(fence.next()..) {
            assert!(
                *other != host && elapsed() < running_since.max(*since) + OVERLAP_MAX,
                "fences rise: host {host} has {fence}, and host {other} has had {higher} since {since:?}"
            );
        }
    }

    /// Returns the highest fence so far, and its host.
    pub(crate) fn highest(&self) -> (Position, NodeId) {
        let given = self.given.borrow();
        let (fence, (host, _)) = given.last_key_value().expect("the log has had a leader");
        (*fence, *host)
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
