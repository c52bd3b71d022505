//! The list of a cluster's logs.
//!
//! Objects alone cannot tell that their log was dropped, or that the last of them is missing. So
//! the leader of the catalog uploads an inventory, which is a few seconds behind them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use object_store::path::Path;
use quorate_core::{Durability, NodeId, Policy, Timestamp};
use quorate_placement::{Catalog, Log, LogId, LogSpec, ReadCopies};
use serde::{Deserialize, Serialize};

use super::name::numbers;
use super::store::{FIRST, Store, WITH_PACKS, unreadable};
use super::{conflict, encode};
use crate::archive::{ArchiveError, Point, Result};

/// One history of one log. Later logs are greater.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Key {
    pub(crate) log: LogId,
    pub(crate) history: u64,
}

impl Key {
    /// Returns `None` for a log that has not served yet.
    pub(crate) fn of(id: LogId, log: &Log) -> Option<Self> {
        let history = log.history.filter(|_| !log.is_restoring)?;
        Some(Self { log: id, history })
    }

    pub(crate) fn folder(self, cluster: u64) -> Path {
        folder_of(cluster).join(format!("{}-{}", self.log, self.history))
    }

    fn parse(name: &str) -> Option<Self> {
        let [log, history] = numbers(name)?.try_into().ok()?;
        Some(Self {
            log: LogId::new(log.try_into().ok()?),
            history,
        })
    }
}

pub(crate) fn folder_of(cluster: u64) -> Path {
    Path::from(format!("cluster-{cluster}"))
}

/// Returns the ids of the clusters in a store.
pub(crate) async fn clusters(store: &Store) -> Result<BTreeSet<u64>> {
    let folders = store.children(None).await?.common_prefixes;
    let id = |folder: &Path| folder.filename()?.strip_prefix("cluster-")?.parse().ok();
    Ok(folders.iter().filter_map(id).collect())
}

/// Name, kind and goals of a log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Description {
    /// Empty if it is no longer known.
    pub(crate) name: String,
    pub(crate) kind: String,
    /// Policies that its name has had. The last is the wanted one.
    pub(crate) policies: Vec<Policy>,
    copies: Option<u8>,
    /// Hosts that an operator has named. The first is to lead.
    pub(crate) hosts: Vec<NodeId>,
    leader_zone: Option<String>,
    read_copies: Option<ReadCopies>,
}

impl Description {
    pub(crate) fn of(log: &Log) -> Self {
        Self {
            name: log.name.clone(),
            kind: log.kind.clone(),
            policies: log.known_policies(),
            copies: (!log.has_default_copies).then_some(log.copies),
            hosts: log.named_hosts(),
            leader_zone: log.leader_zone.clone(),
            read_copies: log.read_copies.clone(),
        }
    }

    pub(crate) fn spec(&self) -> LogSpec {
        let mut spec = LogSpec::new(self.policies.last().copied().unwrap_or_default());
        if !self.hosts.is_empty() {
            spec = spec.hosts(self.hosts.clone());
        } else if let Some(copies) = self.copies {
            spec = spec.copies(copies.into());
        }
        if let Some(zone) = &self.leader_zone {
            spec = spec.leader_zone(zone);
        }
        if let Some(copies) = &self.read_copies {
            spec = spec.read_copies(copies.clone());
        }
        spec
    }

    pub(crate) fn is_in_memory(&self) -> bool {
        self.policies
            .iter()
            .any(|policy| policy.durability == Durability::Memory)
    }

    pub(crate) fn path(folder: &Path) -> Path {
        folder.clone().join("log")
    }

    pub(crate) async fn put(&self, store: &Store, folder: &Path) -> Result<()> {
        store
            .put(&Self::path(folder), vec![encode(self).into()])
            .await
    }
}

/// A log in the inventory.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Listed {
    pub(crate) description: Description,
    /// An entry that was archived.
    pub(crate) archived: Point,
    /// Log time until which the log had no later entry.
    pub(crate) idle_until: Timestamp,
    /// Time at which it was found to be dropped or replaced.
    pub(crate) ended: Option<Timestamp>,
}

/// Age of an inventory. A deposed leader of the catalog writes lesser ones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Version {
    pub(crate) serial: u64,
    pub(crate) time: Timestamp,
}

impl Version {
    fn path(self, cluster: u64) -> Path {
        folder_of(cluster).join(format!("logs-{}-{}", self.serial, self.time.0))
    }

    fn parse(name: &str) -> Option<Self> {
        let [serial, time] = numbers(name.strip_prefix("logs-")?)?.try_into().ok()?;
        Some(Self {
            serial,
            time: Timestamp(time),
        })
    }
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Inventory {
    pub(crate) version: Version,
    /// `true` if a call has written it, and `false` if the cluster uploads by itself.
    pub(crate) is_saved: bool,
    last_log: LogId,
    /// Logs up to that one that had not served yet.
    unborn: BTreeSet<LogId>,
    pub(crate) logs: BTreeMap<Key, Listed>,
    /// Version in force of each kind of machine. If there are any, they are stored behind the other
    /// fields, where release 0.1.4 ignores them.
    #[serde(skip)]
    pub(crate) in_force: BTreeMap<String, u16>,
    /// Time for which the cluster keeps each moment. It is stored behind the versions, where release
    /// 0.1.5 ignores it.
    #[serde(skip)]
    pub(crate) keep: Option<Duration>,
    /// `true` once the hosts may write packs. It is stored as the version of the object.
    #[serde(skip)]
    pub(crate) has_packs: bool,
}

impl Inventory {
    async fn get(store: &Store, path: &Path) -> Result<Self> {
        let (version, body) = store.get_with_version(path).await?;
        let decoded = postcard::take_from_bytes::<Self>(&body).ok();
        let decoded = decoded.filter(|_| matches!(version, FIRST | WITH_PACKS));
        let (mut this, mut rest) = decoded.ok_or_else(|| unreadable(path))?;
        this.has_packs = version == WITH_PACKS;
        if !rest.is_empty() {
            (this.in_force, rest) =
                postcard::take_from_bytes(rest).map_err(|_| unreadable(path))?;
        }
        if !rest.is_empty() {
            this.keep = Some(postcard::from_bytes(rest).map_err(|_| unreadable(path))?);
        }
        Ok(this)
    }

    fn encode(&self) -> Vec<Bytes> {
        let mut parts = vec![encode(self).into()];
        if !self.in_force.is_empty() || self.keep.is_some() {
            parts.push(encode(&self.in_force).into());
        }
        parts.extend(self.keep.map(|keep| encode(&keep).into()));
        parts
    }

    /// Returns `false` if the catalog cannot have come from the one that this lists. After its disks
    /// were set back, it soon passes the serial number again, but gives its new logs other histories.
    fn precedes(&self, catalog: &Catalog) -> bool {
        let is_same = |(key, listed): (&Key, &Listed)| {
            let present = catalog.logs.get(&key.log);
            listed.description.is_in_memory()
                || present.is_none_or(|log| Key::of(key.log, log) == Some(*key))
        };
        self.version.serial <= catalog.serial
            && self.last_log <= catalog.last_log
            && self.logs.iter().all(is_same)
    }

    /// Returns `true` if a log has come and gone between its catalog and this later one.
    pub(crate) fn has_missed_a_log(&self, catalog: &Catalog) -> bool {
        let created = catalog.last_log.get().saturating_sub(self.last_log.get());
        let present = catalog.logs.keys().filter(|id| **id > self.last_log);
        present.count() < created as usize
            || self.unborn.iter().any(|id| !catalog.logs.contains_key(id))
    }

    /// Takes over the logs of a catalog. Those that it lacks have ended `now`.
    pub(crate) fn follow(&mut self, catalog: &Catalog, now: Timestamp) -> Result<()> {
        if !self.precedes(catalog) {
            return Err(ArchiveError::Refused(
                "the archive has a later state of this cluster: use another directory or prefix"
                    .to_owned(),
            ));
        }
        self.add_later_logs(catalog, now);
        self.version = Version {
            serial: catalog.serial,
            time: now.max(self.version.time),
        };
        self.last_log = catalog.last_log;
        let in_force = catalog.versions_in_force();
        self.in_force = in_force
            .map(|(kind, version)| (kind.to_owned(), version))
            .collect();
        self.unborn.clear();
        self.logs
            .retain(|_, listed| !listed.description.is_in_memory());
        for listed in self.logs.values_mut() {
            listed.ended.get_or_insert(now);
        }
        for (id, log) in catalog.all_logs() {
            let Some(key) = Key::of(id, log) else {
                self.unborn.insert(id);
                continue;
            };
            let listed = self.logs.entry(key).or_default();
            listed.description = Description::of(log);
            listed.ended = None;
        }
        Ok(())
    }

    /// Adds the logs of a later catalog that it cannot know, also those that were dropped while the
    /// store was down. Otherwise a restore would take an earlier log with that name for the last.
    pub(crate) fn add_later_logs(&mut self, catalog: &Catalog, now: Timestamp) {
        let living = catalog.all_logs().map(|(id, log)| (id, log, None));
        let dropped = catalog.unarchived_logs().iter();
        let dropped = dropped.map(|(id, log)| (*id, log, Some(now)));
        for (id, log, ended) in living.chain(dropped) {
            // The others may have expired.
            let is_later = id > self.last_log || self.unborn.contains(&id);
            if let Some(key) = Key::of(id, log).filter(|_| is_later) {
                self.logs.entry(key).or_insert_with(|| Listed {
                    description: Description::of(log),
                    ended,
                    ..Listed::default()
                });
            }
        }
    }

    /// Returns the latest log with each name, unless that has ended.
    pub(crate) fn living(&self) -> BTreeMap<&str, (Key, &Listed)> {
        let mut living = BTreeMap::new();
        for (key, listed) in self
            .logs
            .iter()
            .filter(|(_, listed)| listed.ended.is_none())
        {
            living.insert(listed.description.name.as_str(), (*key, listed));
        }
        living
    }
}

/// The folder of one cluster.
pub(crate) struct ClusterFolder {
    store: Store,
    pub(crate) cluster: u64,
    versions: BTreeSet<Version>,
    /// Inventories that were deleted since the listing. A later one may lag, and still show them.
    deleted: BTreeSet<Version>,
    folders: BTreeSet<Key>,
    /// `true` if it has the mark of a [`conflict`].
    pub(crate) has_conflict: bool,
}

impl ClusterFolder {
    pub(crate) async fn list(store: &Store, cluster: u64) -> Result<Self> {
        let children = store.children(Some(&folder_of(cluster))).await?;
        let objects = children
            .objects
            .iter()
            .filter_map(|object| object.location.filename());
        let folders = children.common_prefixes.iter().filter_map(Path::filename);
        Ok(Self {
            store: store.clone(),
            cluster,
            has_conflict: objects.clone().any(|name| name == conflict::NAME),
            versions: objects.filter_map(Version::parse).collect(),
            deleted: BTreeSet::new(),
            folders: folders.filter_map(Key::parse).collect(),
        })
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.versions.is_empty() && self.folders.is_empty()
    }

    /// Reads the latest inventory, or returns an empty one.
    pub(crate) async fn read(&mut self) -> Result<Inventory> {
        while let Some(&latest) = self.versions.last() {
            let why = match Inventory::get(&self.store, &latest.path(self.cluster)).await {
                Err(ArchiveError::Damaged(why)) => why,
                read => return read,
            };
            // A later one may just have replaced it.
            *self = Self::list(&self.store, self.cluster).await?;
            if self.versions.last() == Some(&latest) {
                return Err(ArchiveError::Damaged(format!(
                    "{why}. It lists the logs. Delete it to go on: dropped logs may then come back, \
                     and a lost end of a log goes unnoticed"
                )));
            }
        }
        Ok(Inventory::default())
    }

    /// Adds the logs that have objects, and that the inventory does not know.
    pub(crate) async fn complete(&self, inventory: &mut Inventory) -> Result<()> {
        for key in &self.folders {
            if inventory.logs.contains_key(key) {
                continue;
            }
            let has_ended = key.log <= inventory.last_log && !inventory.unborn.contains(&key.log);
            let folder = key.folder(self.cluster);
            let description = match self.store.decode(&Description::path(&folder)).await {
                // A directory exists before its first file, and may outlast the last.
                Err(ArchiveError::Damaged(_))
                    if self
                        .store
                        .objects(&folder, Timestamp::ZERO)
                        .await?
                        .is_empty() =>
                {
                    continue;
                }
                Err(ArchiveError::Damaged(_)) if has_ended => Description::default(),
                read => read?.0,
            };
            // The other history may have uploaded a log before the conflict was found.
            let mut listed = inventory.logs.values();
            if self.has_conflict && listed.any(|other| other.description.name == description.name) {
                continue;
            }
            let ended = has_ended.then_some(inventory.version.time);
            inventory.logs.insert(
                *key,
                Listed {
                    description,
                    ended,
                    ..Listed::default()
                },
            );
        }
        Ok(())
    }

    /// Returns the latest of its inventories that `known` lacks, and has not deleted.
    pub(crate) fn latest_beside(&self, known: &Self) -> Option<Version> {
        let others = self.versions.difference(&known.versions);
        let others = others.filter(|version| !known.deleted.contains(version));
        others.max_by_key(|version| version.time).copied()
    }

    pub(crate) async fn write(&mut self, inventory: &mut Inventory) -> Result<()> {
        inventory.version.time = inventory.version.time.plus_millis(1);
        self.versions.insert(inventory.version);
        let path = inventory.version.path(self.cluster);
        let version = if inventory.has_packs {
            WITH_PACKS
        } else {
            FIRST
        };
        self.store.put_as(version, &path, inventory.encode()).await
    }

    /// Returns the inventories before the last two, oldest first. A reader may have listed the
    /// last but one.
    pub(crate) fn outdated(&self) -> Vec<Path> {
        let count = self.versions.len().saturating_sub(2);
        let outdated = self.versions.iter().take(count);
        outdated.map(|version| version.path(self.cluster)).collect()
    }

    /// Forgets inventories that were deleted.
    pub(crate) fn forget(&mut self, deleted: &[Path]) {
        let deleted: BTreeSet<_> = deleted.iter().collect();
        let is_deleted = |version: &&Version| deleted.contains(&version.path(self.cluster));
        let gone: Vec<_> = self.versions.iter().filter(is_deleted).copied().collect();
        for version in gone {
            self.versions.remove(&version);
            self.deleted.insert(version);
        }
    }
}
