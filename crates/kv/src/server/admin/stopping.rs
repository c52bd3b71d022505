//! A planned stop: whether the cluster can do without this host, and how the host leaves.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use quorate_placement::{MemberReport, pause_after};
use tokio::time::{Instant, sleep, timeout};

use super::status::{or, yes_no};
use crate::server::commands::answer::Answer;
use crate::server::shard::Shard;
use crate::server::shard::node::Backing;
use crate::server::shard::router::Router;
use crate::server::support::{Deadline, lock};

/// Time limit for a look at the first log.
const LOOK_MAX: Duration = Duration::from_secs(2);
/// Time limit for passing on the lead of the first log without a keeper.
const TRANSFER_MAX: Duration = Duration::from_secs(5);
/// Time for which connected clients get refusals. A client whose connection just ended could not
/// tell whether its last request was applied.
const REFUSALS_MAX: Duration = Duration::from_millis(300);

/// Fails with the reason if a log would stop without this host.
pub(super) async fn ok_to_stop(router: &Router<impl Shard>) -> Result<(), String> {
    // After a start, the first log alone would say yes although shards need this host.
    let map = router.map_with(|map| map.is_stored, Deadline::after(LOOK_MAX));
    let has_catalog = map.await.map(|map| map.is_stored);
    let has_reports = lock(&router.view.of_keeper).is_some();
    if has_catalog == Ok(true) {
        let why = "the hosts do not report their shards yet: ask again, or go by quorate-kv status";
        let stopper = router.keeping.stopper.get().filter(|_| has_reports);
        return stopper.ok_or(why)?.ok_to_stop().await;
    }
    // The view has to show a connection that has ended just before this question.
    let mut views = router.view.of_first_log.subscribe();
    let is_fresh = timeout(LOOK_MAX, views.changed()).await.is_ok();
    let health = Arc::clone(&views.borrow());
    health.ok_to_stop(router.map().own)?;
    // Without a leader, nothing tells which members are behind.
    if !is_fresh || has_catalog.is_err() || health.catalog.leader.is_none() {
        return Err("no leader answers this host, so it cannot tell: ask again".to_owned());
    }
    Ok(())
}

/// Answers `QUORATE OK-TO-STOP`.
pub(super) async fn answer(router: &Router<impl Shard>) -> Answer {
    let verdict = ok_to_stop(router).await;
    super::map(vec![
        ("ok_to_stop", yes_no(verdict.is_ok())),
        ("why", or(verdict.err(), "none")),
    ])
}

/// Passes on all leads, and then sends the clients to other hosts.
pub(super) async fn leave(router: &Router<Backing>, has_clients: impl Fn() -> bool) {
    router.is_stopping.store(true, Ordering::Relaxed);
    let has_reports = lock(&router.view.of_keeper).is_some();
    if !has_reports && timeout(TRANSFER_MAX, pass_first_log(router)).await.is_err() {
        tracing::warn!("no member has taken the lead in time: stopping all the same");
    }
    if let Some(stopper) = router.keeping.stopper.get() {
        stopper.pass_leads().await;
    }
    router.refuse_clients();
    let begun = Instant::now();
    while has_clients() && begun.elapsed() < REFUSALS_MAX {
        sleep(pause_after(begun.elapsed())).await;
    }
}

/// Passes on the lead of the first log, if the view knows a successor.
async fn pass_first_log(router: &Router<Backing>) {
    let node = &router.first.member.node;
    let own = router.map().own;
    if node.configuration().voters() == [own] {
        return;
    }
    // Members that stop together must learn of each other first. If a primary passed its lead to a
    // member that has just ended, the log would need a promotion.
    sleep(3 * MemberReport::EVERY).await;
    let begun = Instant::now();
    while node.leadership().borrow().leader == Some(own) {
        let members = node.configuration();
        let Some(next) = router.view.health().successor(own, &members) else {
            return;
        };
        // The leadership shows the outcome.
        let _ = node.transfer(Some(next)).await;
        sleep(pause_after(begun.elapsed())).await;
    }
}
