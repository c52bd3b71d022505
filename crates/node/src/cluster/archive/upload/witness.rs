//! The task of each host that compares its store and its clock with those of the others.
//!
//! Each host looks for the uploads of the next host that leads a log. So if any two hosts have
//! different stores, one misses an upload, even if a single host leads all logs.

use std::sync::Arc;

use object_store::path::Path;
use quorate_cluster::{Keeper, LogId};
use quorate_core::{NodeId, ReadLevel, Timestamp};
use tokio::time::{Instant, sleep, timeout};

use super::Archiver;
use crate::archive::Point;
use crate::archive::format::inventory::Key;
use crate::cluster::view::READ_TIMEOUT;
use crate::runtime::lock;

/// Results of the comparisons.
#[derive(Default)]
pub(super) struct Witnessed {
    /// The log time of the catalog, which goes by the clocks of several hosts, and when it was
    /// read.
    pub(super) catalog_time: Option<(Instant, Timestamp)>,
    pub(super) conflict: Option<String>,
}

/// An entry that another host calls archived.
#[derive(Clone, PartialEq, Eq)]
struct Claim {
    host: NodeId,
    log: LogId,
    folder: Path,
    archived: Point,
}

pub(super) async fn run(archiver: Arc<Archiver>) {
    let mut views = archiver.views.clone();
    let has_ended = async { while views.changed().await.is_ok() {} };
    tokio::select! {
        biased;
        () = has_ended => {}
        () = follow_time(&archiver) => {}
        None = check_store(&archiver) => {}
    }
}

async fn follow_time(archiver: &Archiver) {
    let mut views = archiver.views.clone();
    loop {
        let view = views.wait_for(|view| view.log.is_some()).await;
        let Some(log) = view.ok().and_then(|view| view.log.clone()) else {
            return;
        };
        let read = log
            .node
            .read_in_time(ReadLevel::Linearizable, |_, _, now| now);
        if let Ok(Ok(time)) = timeout(READ_TIMEOUT, read).await {
            lock(&archiver.witnessed).catalog_time = Some((Instant::now(), time));
        }
        drop(log);
        sleep(archiver.check_period()).await;
    }
}

/// Returns when the host has ended.
async fn check_store(archiver: &Archiver) -> Option<()> {
    let own = archiver.id;
    let mut found = None::<Claim>;
    let mut missed = None::<Claim>;
    loop {
        sleep(archiver.check_period()).await;
        // The same entry is looked for again, because a listing may lag behind the uploads.
        let former = missed.clone();
        let asked = archiver.ask(|keeper| former.filter(|claim| claim.stands(keeper)));
        missed = asked.await?;
        let is_repeated = missed.is_some();
        if !is_repeated {
            lock(&archiver.witnessed).conflict = None;
        }
        let latest = archiver
            .ask(move |keeper| Claim::of_next_host(keeper, own))
            .await?;
        let Some(claim) = missed
            .clone()
            .or(latest.filter(|claim| found.as_ref() != Some(claim)))
        else {
            continue;
        };
        let store = &archiver.archive.store;
        // The uploads of this host report a store that fails.
        let Ok(objects) = store.objects(&claim.folder, claim.archived.time).await else {
            continue;
        };
        let position = claim.archived.position;
        let is_there = objects
            .iter()
            .any(|object| object.last.position >= position);
        lock(&archiver.witnessed).conflict = (is_repeated && !is_there).then(|| {
            let host = claim.host;
            format!("its store lacks the uploads of host {host}. All hosts need the same store")
        });
        missed = (!is_there).then(|| claim.clone());
        found = is_there.then_some(claim);
    }
}

impl Claim {
    /// Returns the latest upload of the next host, in the order of the ids, that has any.
    fn of_next_host(keeper: &Keeper, own: NodeId) -> Option<Self> {
        let health = keeper.view();
        let claims = health.logs.iter().filter_map(|log| {
            let host = log.leader.filter(|host| *host != own)?;
            let archived = keeper.archived(log.id)?;
            (archived.position.0 > 0).then_some((host, log.id, archived))
        });
        let (host, log, archived) = claims.min_by_key(|(host, _, archived)| {
            (*host < own, *host, std::cmp::Reverse(archived.time))
        })?;
        let key = Key::of(log, keeper.catalog().logs.get(&log)?)?;
        Some(Self {
            host,
            log,
            folder: key.folder(keeper.cluster()?),
            archived: Point::new(archived.position, archived.time),
        })
    }

    /// Returns `true` if the leader of its log still calls that entry archived.
    fn stands(&self, keeper: &Keeper) -> bool {
        let present = keeper.archived(self.log).unwrap_or_default();
        present.position >= self.archived.position
    }
}
