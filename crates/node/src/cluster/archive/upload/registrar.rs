//! The task of the catalog's leader: it keeps the inventory, and deletes logs that have long ended.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use quorate_cluster::{Catalog, LogId};
use quorate_core::{NodeId, ReadLevel, Timestamp};
use tokio::time::{Instant, sleep};

use super::lead::{Chore, Lead};
use super::{Archiver, retention};
use crate::archive::format::inventory::{ClusterFolder, Description, Inventory, Key, Listed};
use crate::archive::moment::before;
use crate::archive::{Archive, ArchiveError, Point, Result};
use crate::{Archived, ClusterError};

/// Age that a report of another host can have.
const REPORT_AGE_MAX: Duration = Duration::from_secs(5);

struct Registrar {
    root: ClusterFolder,
    inventory: Inventory,
    /// Logs of the last inventory in the store. `None` if a call has saved that.
    stored: Option<BTreeMap<Key, Listed>>,
    listed_at: Instant,
    /// `true` once the inventory has the logs of that listing.
    is_complete: bool,
    /// Hosts of which this store has shown an upload since then.
    checked: BTreeSet<NodeId>,
}

pub(super) async fn run(archiver: Arc<Archiver>, lead: Arc<Lead>) {
    let work = async {
        let mut views = archiver.views.clone();
        let cluster = views
            .wait_for(|view| view.log.is_some())
            .await
            .ok()?
            .cluster?;
        let mut known = None;
        loop {
            lead.on_work();
            match update(known.take(), &archiver, &lead, cluster).await {
                Ok(registrar) => {
                    lead.on_archived(Point::default(), Instant::now());
                    known = Some(registrar);
                }
                Err(error) => lead.on_failure("catalog", &error),
            }
            sleep(archiver.archive.interval).await;
        }
    };
    tokio::select! {
        biased;
        () = lead.ended() => {}
        None::<()> = work => {}
    }
}

async fn update(
    known: Option<Registrar>,
    archiver: &Archiver,
    lead: &Lead,
    cluster: u64,
) -> Result<Registrar> {
    let archive = &archiver.archive;
    let mut this = match known {
        Some(known) if known.listed_at.elapsed() < retention::period(archive) => known,
        _ => Registrar::read(archive, cluster).await?,
    };
    let read = lead
        .node
        .read_in_time(ReadLevel::Linearizable, |machine, _, now| {
            (machine.downcast::<Catalog>().clone(), now)
        });
    let (catalog, now) = read.await?;
    this.inventory.follow(&catalog, now)?;
    this.inventory.is_saved = false;
    if !std::mem::replace(&mut this.is_complete, true) {
        this.root.complete(&mut this.inventory).await?;
    }
    let reported = reported(archiver).await.ok_or(ClusterError::Stopped)?;
    for (key, listed) in &mut this.inventory.logs {
        if let Some(archived) = reported.get(&key.log).filter(|_| listed.ended.is_none()) {
            listed.archived = Point::new(archived.position, archived.time);
            listed.idle_until = before(now, archived.behind + REPORT_AGE_MAX);
        }
    }
    // A full store takes only deletes, and another may refuse those.
    let expired = this.expire(archive, before(now, archive.window)).await;
    lead.on_chore(Chore::Sweep, "catalog", expired);
    this.write_news().await?;
    this.check_stores(archiver, &reported).await?;
    Ok(this)
}

/// Returns what the leaders of the logs say they have archived.
async fn reported(archiver: &Archiver) -> Option<BTreeMap<LogId, Archived>> {
    let asked = archiver.driver.get()?.ask(|driver| {
        let keeper = driver.keeper();
        let all = keeper
            .catalog()
            .logs
            .keys()
            .filter_map(|id| Some((*id, keeper.archived(*id)?)));
        all.filter(|(_, archived)| archived.position.0 > 0)
            .collect()
    });
    asked.await
}

impl Registrar {
    async fn read(archive: &Archive, cluster: u64) -> Result<Self> {
        let mut root = ClusterFolder::list(&archive.store, cluster).await?;
        let inventory = match root.read().await {
            // The logs that have ended then stay for another window.
            Err(ArchiveError::Damaged(_)) => Inventory::default(),
            read => read?,
        };
        Ok(Self {
            root,
            stored: (!inventory.is_saved).then(|| inventory.logs.clone()),
            inventory,
            listed_at: Instant::now(),
            is_complete: false,
            checked: BTreeSet::new(),
        })
    }

    /// Writes the inventory, unless only time has passed.
    async fn write_news(&mut self) -> Result<()> {
        fn facts<'a>((key, listed): (&'a Key, &'a Listed)) -> impl PartialEq + 'a {
            (key, &listed.description, listed.archived, listed.ended)
        }
        let logs = &self.inventory.logs;
        let is_same = |stored: &BTreeMap<_, _>| stored.iter().map(facts).eq(logs.iter().map(facts));
        if !self.stored.as_ref().is_some_and(is_same) {
            self.root.write(&mut self.inventory).await?;
            self.stored = Some(self.inventory.logs.clone());
        }
        Ok(())
    }

    /// Fails if a host uploads to another store, such as a directory of its own.
    async fn check_stores(
        &mut self,
        archiver: &Archiver,
        reported: &BTreeMap<LogId, Archived>,
    ) -> Result<()> {
        let health = Arc::clone(&archiver.views.borrow().health);
        for (key, listed) in &self.inventory.logs {
            let leader = health.log_with_id(key.log).and_then(|log| log.leader);
            let Some(host) =
                leader.filter(|host| reported.contains_key(&key.log) && self.checked.insert(*host))
            else {
                continue;
            };
            let folder = key.folder(self.root.cluster);
            let objects = archiver
                .archive
                .store
                .objects(&folder, listed.archived.time)
                .await?;
            if objects
                .iter()
                .all(|object| object.last.position < listed.archived.position)
            {
                let why =
                    format!("it lacks the uploads of host {host}. All hosts need the same store");
                return Err(ArchiveError::Refused(why));
            }
        }
        Ok(())
    }

    /// Deletes the logs that have ended before this time.
    async fn expire(&mut self, archive: &Archive, oldest: Timestamp) -> Result<()> {
        let is_old = |listed: &Listed| listed.ended.is_some_and(|ended| ended < oldest);
        for (key, listed) in &self.inventory.logs {
            if is_old(listed) {
                let folder = key.folder(self.root.cluster);
                let objects = archive.store.objects(&folder, Timestamp::ZERO).await?;
                let mut paths: Vec<_> = objects.iter().map(|object| object.path(&folder)).collect();
                paths.push(Description::path(&folder));
                archive.store.delete(paths).await?;
            }
        }
        self.inventory.logs.retain(|_, listed| !is_old(listed));
        Ok(())
    }
}
