//! Backup files.
//!
//! A backup is a snapshot file, as `crates/journal/FORMAT.md` describes it. Instead of the number of its cluster, it holds that
//! of the cluster that it will found. This number is random, so no member of the old cluster accepts a restored one.
//! Instead of an epoch, it names the protocol of the old cluster and its data set.

use std::fs::{self, DirBuilder, File};
use std::hash::{BuildHasher, RandomState};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use quorate_core::{ClusterId, Epoch, NodeId, Position, Protocol, SnapshotMeta, SnapshotSource};
use quorate_journal::{CHUNK_BYTES, FileDisk, SnapshotChunks, SnapshotStore};
use quorate_kv::KvStore;
use quorate_replica::Restored;

use crate::End;

/// Upper limit for the numbers of new clusters, so that people can read and type them.
const CLUSTERS: u64 = 1_000_000_000_000;

/// Protocols, and the round by which a backup names them. Backups of version 0.1.1 have round 0.
const PROTOCOLS: [(Protocol, u64); 3] = [
    (Protocol::Raft, 1),
    (Protocol::Paxos, 2),
    (Protocol::PrimaryBackup, 3),
];

/// Source of the keys in a backup. Older files name neither part.
#[derive(Clone, Copy)]
pub(super) struct Origin {
    pub(super) protocol: Option<Protocol>,
    pub(super) database: Option<u16>,
}

impl Origin {
    pub(super) const fn new(protocol: Option<Protocol>, database: u16) -> Self {
        let database = Some(database);
        Self { protocol, database }
    }

    /// Encodes it as the epoch of a snapshot, for which a backup has no other use.
    fn to_epoch(self) -> Epoch {
        let known = PROTOCOLS.into_iter().find(|it| Some(it.0) == self.protocol);
        Epoch {
            round: known.map_or(0, |(_, round)| round),
            node: NodeId(self.database.map_or(0, |number| u64::from(number) + 1)),
        }
    }

    fn of(epoch: Epoch) -> Self {
        let known = PROTOCOLS.into_iter().find(|it| it.1 == epoch.round);
        let database = epoch.node.get().checked_sub(1);
        Self {
            protocol: known.map(|(protocol, _)| protocol),
            database: database.and_then(|number| number.try_into().ok()),
        }
    }

    /// Fails unless the keys are of the data set that the operator has `named`, or else of `target`.
    pub(super) fn check(self, named: Option<u16>, target: u16) -> Result<(), End> {
        match self.database {
            Some(saved) if saved != named.unwrap_or(target) => {
                let why = format!(
                    "the file holds database {saved}, and its keys would go into database {target}. \
                     Nothing was changed: take another file, or say --from-database {saved}"
                );
                Err(End::new(78, why))
            }
            _ => Ok(()),
        }
    }
}

/// Content of a backup.
pub(super) struct Backup {
    /// Number of the cluster that it founds.
    pub(super) cluster: ClusterId,
    pub(super) origin: Origin,
    pub(super) state: Restored<KvStore>,
}

/// Fails if the file exists.
pub(super) fn check_new(path: &Path) -> Result<(), End> {
    if path.exists() {
        let why = format!("{} exists already", path.display());
        return Err(End::new(78, why));
    }
    Ok(())
}

/// Place in which a backup is written before it gets its name. It is removed when this is dropped.
pub(super) struct Staging {
    path: PathBuf,
    /// Locked, so that two commands do not mix their files.
    outer: FileDisk,
    /// Private directory that begins empty.
    pub(super) content: PathBuf,
}

impl Staging {
    /// Prepares a backup at `path`, and removes what one that was cut off has left.
    pub(super) fn open(path: &Path) -> Result<Self, End> {
        check_new(path)?;
        let outer = FileDisk::open(sibling(path, ".unfinished"));
        let outer = outer.map_err(|error| End::new(error.exit_code(), error))?;
        let this = Self {
            path: sibling(path, ""),
            content: outer.dir().join("content"),
            outer,
        };
        let _ = fs::remove_dir_all(&this.content);
        let made = DirBuilder::new().mode(0o700).create(&this.content);
        made.map_err(|error| this.failed(&error))?;
        Ok(this)
    }

    /// Gives a file, or all the content, the name of the backup.
    pub(super) fn publish(&self, written: &Path) -> Result<(), End> {
        check_new(&self.path)?;
        fs::rename(written, &self.path)
            .and_then(|()| File::open(parent(&self.path))?.sync_all())
            .map_err(|error| self.failed(&error))
    }

    fn failed(&self, error: &io::Error) -> End {
        End::new(74, format_args!("{}: {error}", self.path.display()))
    }
}

impl Drop for Staging {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(self.outer.dir());
    }
}

/// Writes a backup and reads it back. The file gets its name once it is complete and durable.
pub(super) fn write(
    path: &Path,
    position: Position,
    origin: Origin,
    mut next: impl FnMut() -> Result<Option<Bytes>, End>,
) -> Result<SnapshotMeta, End> {
    let staging = Staging::open(path)?;
    let broken = |error: quorate_journal::SnapshotError| End::new(error.exit_code(), error);
    let disk =
        FileDisk::open(&staging.content).map_err(|error| End::new(error.exit_code(), error))?;
    let cluster = ClusterId(2 + RandomState::new().hash_one(position) % CLUSTERS);
    let (store, _) = SnapshotStore::open(disk, cluster, CHUNK_BYTES).map_err(broken)?;
    let mut writer = store.write(position, origin.to_epoch()).map_err(broken)?;
    while let Some(chunk) = next()? {
        writer.write(&chunk).map_err(broken)?;
    }
    let meta = writer.finish().map_err(broken)?;
    let files = fs::read_dir(&staging.content).map_err(|error| staging.failed(&error))?;
    let names = files.filter_map(|file| file.ok().map(|file| file.path()));
    let mut snapshots = names.filter(|name| name.extension().is_some_and(|end| end == "snapshot"));
    staging.publish(&snapshots.next().expect("it was just written"))?;
    Ok(meta)
}

/// Writes a state as a backup, and checks that the file has its keys. Returns its size in bytes.
pub(super) fn save(
    path: &Path,
    position: Position,
    origin: Origin,
    state: Restored<KvStore>,
) -> Result<u64, End> {
    let digest = state.machine().keys_digest();
    let mut stream = state.into_new_cluster();
    let meta = write(path, position, origin, move || {
        Ok(stream.next_chunk(256 << 10))
    })?;
    if read(path)?.state.machine().keys_digest() != digest {
        let _ = fs::remove_file(path);
        let why = "the copy is not the state of the shards: nothing was kept";
        return Err(End::new(65, why));
    }
    Ok(meta.bytes)
}

/// Reads a backup.
pub(super) fn read(path: &Path) -> Result<Backup, End> {
    let invalid = |error: &dyn std::fmt::Display| {
        let why = format!("{} is no valid backup: {error}", path.display());
        End::new(65, why)
    };
    if path.is_dir() {
        let why = "it is a directory. Name a file in it, or use `quorate-kv restore --all`";
        return Err(invalid(&why));
    }
    let disk = FileDisk::read_only(parent(path));
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let opened = SnapshotChunks::open(&disk, &name);
    let (cluster, chunks) = opened.map_err(|error| invalid(&error))?;
    let (meta, mut failed) = (chunks.meta(), None);
    let mut chunks = chunks.map_while(|chunk| chunk.map_err(|error| failed = Some(error)).ok());
    let restored = Restored::read(meta, &mut chunks);
    if let Some(error) = failed {
        return Err(invalid(&error));
    }
    let state: Restored<KvStore> = restored.map_err(|error| invalid(&error))?;
    if state.machine().catalog().is_some() {
        return Err(invalid(&"it has a catalog, but not the keys of the shards"));
    }
    Ok(Backup {
        cluster,
        origin: Origin::of(meta.epoch),
        state,
    })
}

fn parent(path: &Path) -> &Path {
    let parent = path.parent().filter(|parent| *parent != Path::new(""));
    parent.unwrap_or(Path::new("."))
}

fn sibling(path: &Path, ending: &str) -> PathBuf {
    let mut name = path.file_name().unwrap_or_default().to_owned();
    name.push(ending);
    parent(path).join(name)
}
