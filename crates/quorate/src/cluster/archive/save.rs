//! One state of each log, from a running cluster or from the directories of stopped hosts.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_core::{Epoch, Position, ReadLevel, Timestamp};
use quorate_node::embedded::files::load_catalog;
use quorate_node::log::machines::Machines;
use quorate_node::runtime::any_disk::AnyDisk;
use quorate_node::runtime::clock::unix_time;
use quorate_node::runtime::tasks::{boxed, spawn_blocking};
use quorate_node::runtime::{catch_panic, files};
use quorate_node::{StartError, StoppedLogs, StoppedMember};
use quorate_placement::{Catalog, Log, LogId};

use super::batch::{Batch, Job};
use super::format::Digest;
use super::format::base::{Form, Head, Upload};
use super::format::chain::Chain;
use super::format::inventory::{ClusterFolder, Description, Key};
use super::format::name::Series;
use super::{Archive, ArchiveError, LogReport, Offline, Point, Result};
use crate::Cluster;
use crate::cluster::backup::{check_sound, read_copy};
use crate::cluster::factory::{Factory, NamedVersions};
use crate::cluster::machine::{AnyMachine, Chunks};

/// Number of the running logs that are saved together.
const AT_ONCE: usize = 4;
const IN_USE: &str =
    "the cluster uploads to this store by itself: save to another directory or prefix";

/// The place from which states are read.
enum Origin<'a> {
    Running(&'a Cluster, ReadLevel),
    Stopped(Arc<StoppedHosts>, &'a Offline),
}

impl Cluster {
    /// Saves the state of each log to an archive, with its name, kind and goals, for
    /// [`Self::restore_all`]. The states do not show the same moment. `level` is that of
    /// [`Self::backup`].
    ///
    /// Earlier states stay in the archive, and nothing deletes them. The store has to take 8 MiB
    /// within 20 s, or a larger log times out.
    ///
    /// # Errors
    /// [`ArchiveError::Incomplete`] with each log that has failed. [`ArchiveError::Refused`] if the
    /// cluster uploads to this store continuously.
    ///
    /// # Cancel safety
    /// Safe to cancel and to repeat. Each log has its new state in the archive, or the former.
    pub async fn backup_all(&self, archive: &Archive, level: ReadLevel) -> Result<Vec<LogReport>> {
        boxed(async {
            let own = self.0.archiver.as_ref();
            if own.is_some_and(|own| own.archive.shares_store_with(archive)) {
                return Err(ArchiveError::Refused(IN_USE.to_owned()));
            }
            let cluster = self.cluster_id().await?;
            // Without a quorum, the last known logs are better than none.
            let read = self.0.front.find("").await;
            let catalog = read.map_or_else(|| self.catalog(), |(catalog, _)| catalog);
            archive
                .save(cluster, &catalog, &Origin::Running(self, level))
                .await
        })
        .await
    }
}

impl Archive {
    /// Saves the best copy of each log from the directories of hosts that do not run, as
    /// [`Cluster::backup_all`] does. It needs no quorum, and changes nothing in them.
    ///
    /// A state lacks the writes that only lost copies had, and may have some that were never
    /// acknowledged. A log fails if its best copy is [damaged](Offline::accept_damage). The
    /// [notes](LogReport::notes) name damage in the others.
    ///
    /// # Errors
    /// [`ArchiveError::Refused`] if a directory is missing or in use, or they are not of one
    /// cluster. Otherwise as [`Cluster::backup_all`].
    ///
    /// # Cancel safety
    /// As [`Cluster::backup_all`].
    pub async fn save_stopped(
        &self,
        dirs: &[impl AsRef<Path> + Sync],
        offline: &Offline,
    ) -> Result<Vec<LogReport>> {
        let dirs = dirs.iter().map(|dir| dir.as_ref().to_owned()).collect();
        let hosts = Arc::new(spawn_blocking(move || StoppedHosts::open(dirs)).await??);
        let origin = Origin::Stopped(Arc::clone(&hosts), offline);
        boxed(self.save(hosts.cluster, &hosts.catalog, &origin)).await
    }

    async fn save(
        &self,
        cluster: u64,
        catalog: &Catalog,
        origin: &Origin<'_>,
    ) -> Result<Vec<LogReport>> {
        let mut root = ClusterFolder::list(&self.store, cluster).await?;
        let mut inventory = root.read().await?;
        if !inventory.is_saved && !root.is_empty() {
            return Err(ArchiveError::Refused(IN_USE.to_owned()));
        }
        inventory.is_saved = true;
        inventory.follow(catalog, now())?;
        // First, so that a restore misses the logs that an interrupted call has not reached.
        root.write(&mut inventory).await?;
        let batch = Batch::new(self);
        let mut jobs: Vec<Job<'_>> = Vec::new();
        for (key, _) in inventory.living().into_values() {
            let log = &catalog.logs[&key.log];
            let saving = Saving {
                batch: &batch,
                cluster,
                key,
                log,
            };
            jobs.push((&log.name, boxed(saving.run(origin))));
        }
        let at_once = if matches!(origin, Origin::Running(..)) {
            AT_ONCE
        } else {
            1
        };
        let outcome = batch.run(jobs, at_once).await;
        if let Ok(done) | Err(ArchiveError::Incomplete { done, .. }) = &outcome {
            for listed in inventory
                .logs
                .values_mut()
                .filter(|listed| listed.ended.is_none())
            {
                let found =
                    done.binary_search_by(|report| report.name.cmp(&listed.description.name));
                listed.archived = found.map_or(listed.archived, |number| done[number].point);
            }
            root.write(&mut inventory).await?;
            // A store may refuse to delete, and the next call tries again.
            let _ = self.store.delete(root.outdated()).await;
        }
        outcome
    }
}

fn now() -> Timestamp {
    Timestamp(unix_time().as_millis() as u64)
}

/// One log that is being saved.
struct Saving<'a> {
    batch: &'a Batch<'a>,
    cluster: u64,
    key: Key,
    log: &'a Arc<Log>,
}

impl Saving<'_> {
    async fn run(self, origin: &Origin<'_>) -> Result<LogReport> {
        match origin {
            _ if self.log.is_in_memory() => Ok(LogReport::in_memory(&self.log.name)),
            Origin::Running(cluster, level) => Box::pin(self.save_running(cluster, *level)).await,
            Origin::Stopped(hosts, offline) => {
                Box::pin(self.save_stopped(Arc::clone(hosts), offline)).await
            }
        }
    }

    async fn save_running(&self, cluster: &Cluster, level: ReadLevel) -> Result<LogReport> {
        let name = &self.log.name;
        let members = cluster
            .members(name, self.key.log, Some(cluster.deadline()))
            .await?;
        let mut download = members.download(level.into()).await?;
        let last = Point::new(download.position, now());
        let form = Form::Machine {
            has_lengths: download.has_lengths,
        };
        let mut upload = self.begin(last, Head { form, digest: None }).await?;
        while let Some(chunk) = download.next().await? {
            self.batch.on_object(name, chunk.len());
            upload.append(chunk).await?;
        }
        upload.finish().await?;
        Ok(LogReport::new(name, last))
    }

    async fn save_stopped(&self, hosts: Arc<StoppedHosts>, offline: &Offline) -> Result<LogReport> {
        let name = &self.log.name;
        let factory = offline.factory(&self.log.kind, name)?;
        let factory = factory.with_versions(NamedVersions::of(self.log, &hosts.catalog));
        let id = self.key.log;
        let last_sound = offline.last_sound(name);
        let read = spawn_blocking(move || {
            let (copy, notes) = hosts.best_copy(id, &factory)?;
            check_sound(&copy, last_sound, "`Offline::accept_damage`")
                .map_err(ArchiveError::Refused)?;
            let head = Head {
                form: Form::Replica(copy.last.1),
                digest: Digest::of(copy.state.machine(), None, true),
            };
            let last = Point::new(copy.position, copy.written);
            let mut report = LogReport::new(&factory.log.name, last);
            report.notes = notes;
            Ok::<_, ArchiveError>((report, head, copy.state.into_new_cluster()))
        });
        let (report, head, snapshot) = read.await??;
        let upload = self.begin(report.point, head).await?;
        upload
            .send(Box::new(snapshot), &|bytes| {
                self.batch.on_object(name, bytes);
            })
            .await?;
        Ok(report)
    }

    /// Begins a base that follows the earlier ones.
    async fn begin(&self, last: Point, head: Head) -> Result<Upload> {
        let store = &self.batch.archive.store;
        let folder = self.key.folder(self.cluster);
        let listed = store.objects(&folder, Timestamp::ZERO).await?;
        if listed.is_empty() {
            Description::of(self.log).put(store, &folder).await?;
        }
        let chain = Chain::of(&listed);
        if let Some(later) = chain.last().filter(|saved| saved.position > last.position) {
            let why = format!(
                "a state at {later} was saved here before: use another directory or prefix"
            );
            return Err(ArchiveError::Refused(why));
        }
        let earlier = chain
            .0
            .iter()
            .rfind(|object| object.last.position < last.position);
        let series = Series::new(Epoch::default(), now(), &listed, earlier);
        Ok(Upload::new(store, &folder, series, last, head))
    }
}

/// The directories of one cluster. All calls block.
struct StoppedHosts {
    cluster: u64,
    /// The latest one that they have.
    catalog: Catalog,
    hosts: Vec<(PathBuf, StoppedLogs)>,
    /// A line for each directory that cannot be used.
    notes: Vec<String>,
    _locks: Vec<AnyDisk>,
}

/// Locks the directories of hosts. A running host would acknowledge writes that a rescue lacks.
fn lock_all(dirs: &[PathBuf]) -> Result<Vec<AnyDisk>> {
    let mut locks = Vec::new();
    for dir in std::collections::BTreeSet::from_iter(dirs) {
        match files::exists(&dir.join("lock")).then(|| files::open_directory(dir)) {
            Some(Ok(lock)) => locks.push(lock),
            Some(Err(quorate_journal::JournalError::Locked { .. })) => {
                let why = format!("{} is in use: stop its host first", dir.display());
                return Err(ArchiveError::Refused(why));
            }
            // A directory without a lock, or on a read-only disk, has no host either.
            Some(Err(_)) | None => {}
        }
    }
    Ok(locks)
}

type Copy = StoppedMember<AnyMachine>;

impl StoppedHosts {
    fn open(dirs: Vec<PathBuf>) -> Result<Self> {
        let locks = lock_all(&dirs)?;
        let mut catalogs = Vec::<(u64, Catalog)>::new();
        let mut hosts = Vec::new();
        let mut notes = Vec::new();
        for dir in dirs {
            let shown = dir.display().to_string();
            if !files::is_directory(&dir) {
                return Err(ArchiveError::Refused(format!("{shown} is no directory")));
            }
            catalogs.extend(load_catalog(&dir));
            if catalogs
                .iter()
                .any(|(cluster, _)| *cluster != catalogs[0].0)
            {
                let why = format!("{shown} is of another cluster than the directories before it");
                return Err(ArchiveError::Refused(why));
            }
            match StoppedLogs::open(&dir) {
                Ok(Some(logs)) => hosts.push((dir, logs)),
                Ok(None) => notes.push(format!("{shown} has no logs")),
                Err(error) => notes.push(format!("{shown} cannot be read: {error}")),
            }
        }
        let latest = catalogs
            .into_iter()
            .max_by_key(|(_, catalog)| catalog.serial);
        let why = "no directory has a readable catalog: name those that the hosts ran on";
        let (cluster, catalog) = latest.ok_or_else(|| ArchiveError::Refused(why.to_owned()))?;
        Ok(Self {
            cluster,
            catalog,
            hosts,
            notes,
            _locks: locks,
        })
    }

    /// Returns the copy with the most acknowledged writes, and notes on all damage.
    fn best_copy(&self, id: LogId, factory: &Factory) -> Result<(Copy, Vec<String>)> {
        let mut best = None;
        let mut notes = self.notes.clone();
        for (dir, logs) in &self.hosts {
            let empty = factory
                .empty()
                .map_err(|error| ArchiveError::State(error.to_string()))?;
            let loading = factory.clone();
            let load = move |chunks: Chunks<'_>| loading.restore(chunks);
            let dir = dir.display();
            let read = || read_copy(logs, id, &self.catalog.logs[&id], || empty, &load);
            // The entries within a snapshot may panic, too.
            match catch_panic(read).unwrap_or_else(|why| Err(StartError::Panicked(why))) {
                Ok(Some(copy)) => {
                    notes.extend(
                        copy.damage
                            .iter()
                            .map(|why| format!("the copy in {dir} may lack writes: {why}")),
                    );
                    // A host that has lost its disk has an empty copy, which is no state of the log.
                    if copy.position > Position::ZERO
                        && best.as_ref().is_none_or(|best| is_better(&copy, best))
                    {
                        best = Some(copy);
                    }
                }
                Ok(None) => {}
                Err(error) => notes.push(format!("the copy in {dir} cannot be read: {error}")),
            }
        }
        let Some(best) = best else {
            notes.insert(0, "no directory has a usable copy of it".to_owned());
            notes.extend(factory.guard.failure().map(|halted| {
                let index = halted.position;
                format!("`Offline::skip_command` can leave out the command at index {index}")
            }));
            return Err(ArchiveError::Refused(notes.join("; ")));
        };
        Ok((best, notes))
    }
}

fn is_better(copy: &Copy, other: &Copy) -> bool {
    // The last epoch of a log with a hole says nothing about the state before that hole.
    if [copy, other].iter().any(|copy| copy.position < copy.last.0) {
        return copy.position > other.position;
    }
    copy.recency() > other.recency()
}
