//! The task of each host that compares its store and its clock with those of the others.
//!
//! Each host looks for the uploads of the next host that leads a log. So if any two hosts have
//! different stores, one misses an upload, even if a single host leads all logs.

use std::sync::Arc;
use std::time::Duration;

use quorate_core::{NodeId, ReadLevel, Timestamp};
use quorate_node::runtime::lock;
use quorate_placement::{Keeper, LogId, Trouble};
use tokio::time::{Instant, sleep, timeout};

use super::Archiver;
use crate::archive::format::inventory::{ClusterFolder, Key};
use crate::archive::format::pack::{Pack, Packs};
use crate::archive::format::store::{Store, WITH_PACKS};
use crate::archive::{Archive, Point, Result};
use crate::cluster::view::{READ_TIMEOUT, RETRY_AFTER};

/// Longest time between two looks at whether packs are allowed.
const LOOK_EVERY: Duration = Duration::from_secs(5);
/// Time for which a host keeps what its new leaders have read of the packs.
const SEEN_KEPT_FOR: Duration = Duration::from_secs(60);

/// Results of the comparisons.
#[derive(Default)]
pub(super) struct Witnessed {
    /// The log time of the catalog, which goes by the clocks of several hosts, and when it was
    /// read.
    pub(super) catalog_time: Option<(Instant, Timestamp)>,
    /// Time at which it was first read.
    pub(super) confirmed_at: Option<Instant>,
    pub(super) conflict: Option<String>,
}

/// An entry that another host calls archived.
#[derive(Clone, PartialEq, Eq)]
struct Claim {
    host: NodeId,
    cluster: u64,
    key: Key,
    archived: Point,
}

pub(super) async fn run(archiver: Arc<Archiver>) {
    let mut views = archiver.views.clone();
    let has_ended = async { while views.changed().await.is_ok() {} };
    tokio::select! {
        biased;
        () = has_ended => {}
        () = follow_time(&archiver) => {}
        None = allow_packs(&archiver) => {}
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
            let mut witnessed = lock(&archiver.witnessed);
            witnessed.catalog_time = Some((Instant::now(), time));
            witnessed.confirmed_at.get_or_insert_with(Instant::now);
        }
        drop(log);
        sleep(archiver.check_period()).await;
    }
}

/// Tells the packer whether it may write. Returns when the host has ended.
async fn allow_packs(archiver: &Archiver) -> Option<()> {
    let is_fit = |keeper: &Keeper| {
        let health = keeper.view();
        // Only own pieces find out whether a clone hides them.
        let has_conflict = health.findings.iter().any(|finding| {
            finding.about.log() == Some(LogId::CATALOG)
                && matches!(finding.trouble(), Some(Trouble::ArchiveConflict(_)))
        });
        let is_fit = !has_conflict && keeper.hosts_know_archive_format(WITH_PACKS, false);
        keeper.cluster().filter(|_| is_fit)
    };
    loop {
        sleep(archiver.archive.interval.clamp(RETRY_AFTER, LOOK_EVERY)).await;
        match archiver.ask(is_fit).await? {
            None => archiver.packer.set_allowed(false),
            Some(cluster) if !archiver.packer.is_allowed() => {
                let read = async {
                    ClusterFolder::list(&archiver.archive.store, cluster)
                        .await?
                        .read()
                        .await
                };
                let has_packs = read.await.is_ok_and(|inventory| inventory.has_packs);
                archiver.packer.set_allowed(has_packs);
            }
            Some(_) => {}
        }
        if let Ok(mut seen) = archiver.seen.try_lock() {
            seen.take_if(|seen| seen.listed_at.elapsed() > SEEN_KEPT_FOR);
        }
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
        // The uploads of this host report a store that fails.
        let Ok(is_there) = claim.is_in(&archiver.archive.store).await else {
            continue;
        };
        let mut conflict = None;
        if is_repeated && !is_there {
            conflict = Some(describe_lack(&archiver.archive, claim.host).await);
        }
        lock(&archiver.witnessed).conflict = conflict;
        missed = (!is_there).then(|| claim.clone());
        found = is_there.then_some(claim);
    }
}

async fn describe_lack(archive: &Archive, host: NodeId) -> String {
    if let Some(directory) = &archive.directory
        && let Some(missing) = directory.report_missing().await
    {
        return missing;
    }
    format!("its store lacks the uploads of host {host}. All hosts need the same store")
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
            cluster: keeper.cluster()?,
            key,
            archived: Point::new(archived.position, archived.time),
        })
    }

    async fn is_in(&self, store: &Store) -> Result<bool> {
        let Point { position, time } = self.archived;
        let mut packs = Packs::default();
        let listed = Pack::list(store, self.cluster, time).await?;
        packs
            .follow(store, self.cluster, listed, &|key| key == self.key, 0)
            .await?;
        if packs
            .of(self.key)
            .iter()
            .any(|packed| packed.object.last.position >= position)
        {
            return Ok(true);
        }
        let own = store.objects(&self.key.folder(self.cluster), time).await?;
        Ok(own.iter().any(|object| object.last.position >= position))
    }

    /// Returns `true` if the leader of its log still calls that entry archived.
    fn stands(&self, keeper: &Keeper) -> bool {
        let present = keeper.archived(self.key.log).unwrap_or_default();
        present.position >= self.archived.position
    }
}
