//! `quorate-kv backup --all`: copies all data sets and their settings to a directory.

use std::fs;
use std::path::Path;

use quorate_core::Protocol;
use quorate_kv::store::Slots;

use super::client::is_error;
use super::fetch::{Fetched, Wanted, gather, gather_stale};
use super::file::{self, Origin, Staging};
use super::hosts::Cluster;
use super::manifest::{Manifest, Part, State};
use super::slots::{Gathered, Missing};
use crate::End;

/// Directory of a backup that is being written.
struct Writer<'a> {
    dir: &'a Path,
    protocol: Option<Protocol>,
    manifest: Manifest,
}

/// Saves a cluster. The directory gets its name once it is complete and durable.
pub(super) fn save(cluster: &mut Cluster, path: &Path) -> Result<(), End> {
    let staging = Staging::open(path)?;
    let mut writer = Writer {
        dir: &staging.content,
        protocol: cluster.protocol(),
        manifest: read_catalog(cluster)?,
    };
    let databases = writer.manifest.data_sets.keys();
    let mut wanted: Wanted = (databases.map(|it| (*it, Missing::new(Slots::ALL)))).collect();
    let problems = gather(cluster, &mut wanted, &mut |fetched, slots| {
        writer.write(fetched, slots, State::Current)
    })?;
    wanted.retain(|_, missing| !missing.is_empty());
    // Only a quorum can tell that a data set is gone, and not just unknown to a host.
    if !wanted.is_empty() && cluster.confirm().is_ok() {
        for database in wanted.keys().copied().collect::<Vec<_>>() {
            if !cluster.databases().contains(&database) {
                wanted.remove(&database);
                writer.leave_out(database);
            }
        }
    }
    gather_stale(cluster, &mut wanted, &mut |fetched, slots| {
        writer.write(fetched, slots, State::Stale)
    })?;
    let (mut manifest, problems) = (writer.manifest, problems.join("; "));
    if manifest.parts.is_empty() {
        let why = format!("no shard could be copied, and nothing was saved: {problems}");
        return Err(End::new(69, why));
    }
    for (database, mut missing) in wanted {
        let lost = missing.take(|_| true).into_iter();
        (manifest.parts).extend(lost.map(|slots| Part::lost(database, slots)));
    }
    manifest.write(&staging.content)?;
    staging.publish(&staging.content)?;
    let keys: u64 = manifest.parts.iter().map(|part| part.keys).sum();
    let count = manifest.data_sets.len();
    say!("databases={count} keys={keys} directory={}", path.display());
    manifest.tell_limits();
    manifest.gaps().map_or(Ok(()), |gaps| {
        let why = format!("the backup was kept, but is incomplete: {gaps}. The cause: {problems}");
        Err(End::new(1, why))
    })
}

/// Returns a manifest with the data sets of the newest catalog, and no parts.
fn read_catalog(cluster: &mut Cluster) -> Result<Manifest, End> {
    let is_confirmed = match cluster.confirm() {
        Err(error) if is_error(&error, "NOPERM") => return Err(End::new(69, error)),
        confirmed => confirmed.is_ok(),
    };
    let mut manifest = Manifest {
        is_confirmed,
        ..Manifest::default()
    };
    for database in cluster.databases() {
        let Some(data_set) = cluster.data_set(database) else {
            let why =
                format!("database {database} has shards, but no settings: repeat the command");
            return Err(End::new(69, why));
        };
        if (cluster.shards_of(database)).any(|shard| shard.policy != data_set.policy) {
            say!(
                "the shards of database {database} differ in their policies: that of the newest is saved, {}",
                data_set.policy
            );
        }
        manifest.data_sets.insert(database, data_set);
    }
    Ok(manifest)
}

impl Writer<'_> {
    /// Writes some slots of a shard to a file of their own.
    fn write(&mut self, fetched: &Fetched, slots: Slots, state: State) -> Result<(), End> {
        let mut gathered = Gathered::new(slots);
        gathered.take(fetched.state.machine(), fetched.position, |_| true);
        let (position, content) = gathered.finish()?;
        let part = Part {
            database: fetched.database,
            slots,
            state,
            position,
            time: fetched.time,
            keys: content.machine().dbsize(),
            digest: content.machine().keys_digest(),
        };
        let origin = Origin::new(self.protocol, part.database);
        file::save(&part.path(self.dir), position, origin, content)?;
        say!("{part}");
        self.manifest.parts.push(part);
        Ok(())
    }

    fn leave_out(&mut self, database: u16) {
        say!("database {database} was dropped meanwhile, and is left out");
        self.manifest.data_sets.remove(&database);
        for part in (self.manifest.parts).extract_if(.., |part| part.database == database) {
            // A file that the manifest does not name is ignored.
            let _ = fs::remove_file(part.path(self.dir));
        }
    }
}
