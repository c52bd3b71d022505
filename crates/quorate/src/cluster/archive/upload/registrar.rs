//! The task of the catalog's leader: it keeps the inventory, and deletes logs that have long ended.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use object_store::path::Path;
use quorate_core::{ReadLevel, Timestamp};
use quorate_placement::{Archived, Catalog, Keeper, LogId};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::lead::{Chore, Lead};
use super::unpack::Marks;
use super::{Archiver, packer, retention, unfinished};
use crate::ClusterError;
use crate::archive::format::conflict;
use crate::archive::format::inventory::{
    ClusterFolder, Description, Inventory, Key, Listed, folder_of,
};
use crate::archive::format::store::{Store, WITH_PACKS};
use crate::archive::moment::{before, wall_time};
use crate::archive::{Archive, ArchiveError, Point, Result};

/// Age that a report of another host can have.
const REPORT_AGE_MAX: Duration = Duration::from_secs(5);
/// Longest time between two inventories. Each tells until when the idle logs had no write, and
/// shows a clone of the cluster that it is not alone.
const WRITE_EVERY: Duration = Duration::from_secs(30);

pub(super) const TWO_HISTORIES: &str = "a clone of this cluster has used the store, or its disks \
                                        were set back. So uploads to that store have ended";

struct Registrar {
    archiver: Arc<Archiver>,
    lead: Arc<Lead>,
    cluster: u64,
    /// `None` after a failure.
    known: Option<Known>,
    /// Deletions. They may be slow or refused, so the rounds go on beside them.
    cleanup: JoinSet<(Garbage, Result<()>)>,
    /// `true` once another history of this cluster was seen. Its lists would replace each other's.
    has_conflict: bool,
    /// Stays `true` even if the inventory gets lost.
    has_packs: bool,
}

/// The folder of the cluster, as the registrar has read and written it.
struct Known {
    root: ClusterFolder,
    inventory: Inventory,
    /// The last inventory in the store. `None` if the next one is due at once.
    stored: Option<Inventory>,
    listed_at: Instant,
    compared_at: Instant,
    written_at: Instant,
    /// Log time behind which no former leader has written an inventory. `None` before the first
    /// round.
    alone_since: Option<Timestamp>,
    /// `true` once the files of unfinished uploads were looked for.
    has_swept: bool,
}

#[derive(Default)]
struct Garbage {
    inventories: Vec<Path>,
    logs: Vec<Key>,
    /// `true` if the files of unfinished uploads are looked for.
    has_unfinished: bool,
}

pub(super) async fn run(archiver: Arc<Archiver>, lead: Arc<Lead>) {
    let work = async {
        let mut views = archiver.views.clone();
        let cluster = views
            .wait_for(|view| view.log.is_some())
            .await
            .ok()?
            .cluster?;
        let mut registrar = Registrar {
            archiver: Arc::clone(&archiver),
            lead: Arc::clone(&lead),
            cluster,
            known: None,
            cleanup: JoinSet::new(),
            has_conflict: false,
            has_packs: false,
        };
        while !registrar.has_conflict {
            lead.on_work();
            match registrar.update().await {
                Ok(()) => lead.on_archived(Point::default(), Instant::now()),
                Err(error) => lead.on_failure("catalog", &error),
            }
            if !registrar.has_conflict {
                sleep(archiver.archive.interval.min(WRITE_EVERY)).await;
            }
        }
        while conflict::mark(&archiver.archive.store, &folder_of(cluster))
            .await
            .is_err()
        {
            sleep(archiver.check_period()).await;
        }
        std::future::pending().await
    };
    tokio::select! {
        biased;
        () = lead.ended() => {}
        None::<()> = work => {}
        None = retire_packs(&archiver, &lead) => {}
    }
}

/// Sees to the packs that their hosts have left. Returns when the host has ended.
async fn retire_packs(archiver: &Archiver, lead: &Lead) -> Option<()> {
    let mut marks = Marks::default();
    loop {
        sleep(packer::period(&archiver.archive) / 4).await;
        if let Some(cluster) = archiver.ask(Keeper::cluster).await? {
            let retired = archiver.retire_packs(cluster, &mut marks).await;
            lead.on_chore(Chore::Packs, "catalog", retired);
        }
    }
}

/// Returns what the leaders of the logs say they have archived.
fn reported(keeper: &Keeper) -> BTreeMap<LogId, Archived> {
    let ids = keeper.catalog().logs.keys();
    let all = ids.filter_map(|id| Some((*id, keeper.archived(*id)?)));
    all.filter(|(_, archived)| archived.position.0 > 0)
        .collect()
}

impl Registrar {
    async fn update(&mut self) -> Result<()> {
        let archiver = Arc::clone(&self.archiver);
        let archive = &archiver.archive;
        let mut has_stranger = false;
        let former = self.known.take();
        let mut known = match former {
            Some(mut known) => {
                let is_old = known.listed_at.elapsed() >= retention::period(archive);
                if is_old || known.compared_at.elapsed() >= archiver.check_period() {
                    has_stranger = known.has_stranger(archive).await?;
                }
                if is_old {
                    known = Known::read(archive, self.cluster).await?;
                }
                known
            }
            None => Known::read(archive, self.cluster).await?,
        };
        let read = self
            .lead
            .node
            .read_in_time(ReadLevel::Linearizable, |machine, _, now| {
                (machine.downcast::<Catalog>().clone(), now)
            });
        let (catalog, now) = read.await?;
        let has_missed_a_log = known.inventory.has_missed_a_log(&catalog);
        if has_stranger || known.root.has_conflict || known.inventory.follow(&catalog, now).is_err()
        {
            // This fails if the stranger is the successor of this leader.
            self.lead.check_lasts().await?;
            self.has_conflict = true;
            return Err(self.lead.on_conflict(TWO_HISTORIES));
        }
        known.inventory.is_saved = false;
        if known.alone_since.is_none() {
            let margin = REPORT_AGE_MAX.as_millis() as u64;
            known.alone_since = Some(known.inventory.version.time.plus_millis(margin));
            known.root.complete(&mut known.inventory).await?;
        } else if has_missed_a_log {
            // Otherwise it would expire late, and come back in a restore of all logs.
            let present = ClusterFolder::list(&archive.store, self.cluster).await?;
            present.complete(&mut known.inventory).await?;
        }
        let reported = archiver.ask(reported).await.ok_or(ClusterError::Stopped)?;
        for (key, listed) in &mut known.inventory.logs {
            if let Some(archived) = reported.get(&key.log).filter(|_| listed.ended.is_none()) {
                listed.archived = Point::new(archived.position, archived.time);
                listed.idle_until = before(now.min(wall_time()), archived.behind + REPORT_AGE_MAX);
            }
        }
        let all_know = |keeper: &Keeper| keeper.hosts_know_archive_format(WITH_PACKS, true);
        known.inventory.has_packs |= self.has_packs || archiver.ask(all_know).await == Some(true);
        self.has_packs = known.inventory.has_packs;
        let keep = archiver.ask(Keeper::longest_keep).await.flatten();
        known.inventory.keep = keep.or(known.inventory.keep).max(Some(archive.window));
        // First, because a full store takes only deletes.
        self.clean_up(&mut known, archiver.oldest_kept(now).await);
        known.write_news().await?;
        self.known = Some(known);
        Ok(())
    }

    /// Begins to delete outdated inventories, and the logs that have ended before `oldest`.
    fn clean_up(&mut self, known: &mut Known, oldest: Timestamp) {
        if let Some(Ok((deleted, outcome))) = self.cleanup.try_join_next() {
            known.root.forget(&deleted.inventories);
            for key in &deleted.logs {
                known.inventory.logs.remove(key);
            }
            self.lead.on_chore(Chore::Sweep, "catalog", outcome);
        }
        if !self.cleanup.is_empty() {
            return;
        }
        let logs = known.inventory.logs.iter();
        let expired = logs.filter(|(_, listed)| listed.ended.is_some_and(|ended| ended < oldest));
        let garbage = Garbage {
            inventories: known.root.outdated(),
            logs: expired.map(|(key, _)| *key).collect(),
            has_unfinished: !std::mem::replace(&mut known.has_swept, true),
        };
        let archive = self.archiver.archive.clone();
        self.cleanup.spawn(garbage.delete(archive, self.cluster));
    }
}

impl Garbage {
    /// Returns what it has deleted, and the first error.
    async fn delete(self, archive: Archive, cluster: u64) -> (Self, Result<()>) {
        let store = &archive.store;
        let mut deleted = Self::default();
        let mut outcome = Ok(());
        for key in self.logs {
            outcome = delete_log(store, &key.folder(cluster)).await;
            if outcome.is_err() {
                break;
            }
            deleted.logs.push(key);
        }
        if self.has_unfinished {
            outcome = outcome.and(unfinished::delete(&archive, &folder_of(cluster)).await);
        }
        // In steps, because a lock refuses only the younger ones.
        for paths in self.inventories.chunks(16) {
            if let Err(error) = store.delete(paths.to_vec()).await {
                return (deleted, outcome.and(Err(error)));
            }
            deleted.inventories.extend_from_slice(paths);
        }
        (deleted, outcome)
    }
}

async fn delete_log(store: &Store, folder: &Path) -> Result<()> {
    // First, so that `verify` can tell this from a loss.
    store.delete(vec![Description::path(folder)]).await?;
    let objects = store.objects(folder, Timestamp::ZERO).await?;
    let paths = objects.iter().map(|object| object.path(folder));
    store
        .delete(paths.chain([conflict::path(folder)]).collect())
        .await
}

impl Known {
    async fn read(archive: &Archive, cluster: u64) -> Result<Self> {
        let mut root = ClusterFolder::list(&archive.store, cluster).await?;
        let inventory = match root.read().await {
            // The logs that have ended then stay for another window.
            Err(ArchiveError::Damaged(_)) => Inventory::default(),
            read => read?,
        };
        Ok(Self {
            root,
            // If this is a clone, the original has to see it before it deletes anything.
            stored: None,
            inventory,
            listed_at: Instant::now(),
            compared_at: Instant::now(),
            written_at: Instant::now(),
            alone_since: None,
            has_swept: false,
        })
    }

    /// Returns `true` if somebody else has written an inventory or a mark during this lead.
    async fn has_stranger(&mut self, archive: &Archive) -> Result<bool> {
        self.compared_at = Instant::now();
        let present = ClusterFolder::list(&archive.store, self.root.cluster).await?;
        let other = present.latest_beside(&self.root).zip(self.alone_since);
        Ok(present.has_conflict || other.is_some_and(|(version, since)| version.time > since))
    }

    /// Writes the inventory, unless only a short time has passed.
    async fn write_news(&mut self) -> Result<()> {
        fn facts<'a>((key, listed): (&'a Key, &'a Listed)) -> impl PartialEq + 'a {
            (key, &listed.description, listed.archived, listed.ended)
        }
        let Inventory { logs, in_force, .. } = &self.inventory;
        let is_same = |stored: &Inventory| {
            stored.logs.iter().map(facts).eq(logs.iter().map(facts))
                && stored.in_force == *in_force
                && stored.has_packs == self.inventory.has_packs
        };
        if !self.stored.as_ref().is_some_and(is_same) || self.written_at.elapsed() >= WRITE_EVERY {
            self.written_at = Instant::now();
            self.root.write(&mut self.inventory).await?;
            self.stored = Some(self.inventory.clone());
        }
        Ok(())
    }
}
