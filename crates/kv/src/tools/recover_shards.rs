//! `quorate-kv recover` for a cluster with a catalog: finds a data set in the logs of stopped hosts.

use std::path::PathBuf;

use quorate_journal::{FileDisk, inspect_remains};
use quorate_kv::catalog::{Catalog, Shard, ShardId};
use quorate_kv::config::with_flags;
use quorate_kv::store::Slots;

use super::LOGS;
use super::recover::{Member, is_short_of_quorum, missing, sort};
use super::slots::Gathered;
use super::stopped_host::{Failure, StoppedHost};
use crate::End;

/// Directories of stopped hosts, and the best of their first logs.
pub(super) struct Remains<'a> {
    pub(super) dirs: &'a [PathBuf],
    pub(super) first: &'a Member,
    pub(super) catalog: &'a Catalog,
}

impl Remains<'_> {
    /// Takes each slot of a data set from the most complete copy of its shard, and prints what may
    /// be missing.
    pub(super) fn gather(&self, database: u16) -> Result<Gathered, End> {
        let mut hosts = Vec::new();
        for dir in self.dirs.iter().filter(|dir| dir.join(LOGS).is_dir()) {
            let owner = inspect_remains(FileDisk::read_only(dir)).map_err(Failure::from);
            match owner.and_then(|it| StoppedHost::open_copy(dir, self.first.cluster, it.member)) {
                Ok(host) => hosts.push(host),
                Err(error) => left_out(&format!("the shards in {}", dir.display()), &error),
            }
        }
        let mut gathered = Gathered::new(Slots::ALL);
        // Slots only go to shards with higher numbers. So the catalog may even be outdated.
        let shards = self.catalog.shards.iter().rev();
        for (id, shard) in shards.filter(|(_, shard)| shard.data_set == database) {
            let mut found = copies(&hosts, *id, shard);
            sort(&mut found)
                .map_err(|end| End::new(end.code, format!("shard {id}: {}", end.why)))?;
            let first = Some(self.first).filter(|_| *id == ShardId::FIRST);
            let Some(best) = first.or(found.first()) else {
                println!("shard {id}: none of these directories has it");
                continue;
            };
            let (store, position) = (best.state.machine(), best.position.plus(shard.index_base));
            let owned = store.ownership().owned;
            let taken = gathered.take(store, position, |slot| owned.contains(slot));
            if first.is_none() {
                let needs_all = is_short_of_quorum(shard.policy);
                println!("shard {id}: {}", missing(&found, needs_all));
            }
            println!("shard {id} gives {taken} slots");
        }
        if let Some(slots) = gathered.missing() {
            println!("ALL KEYS of the slots {slots} of database {database} are missing");
        }
        Ok(gathered)
    }
}

/// Returns the copies of a shard.
fn copies(hosts: &[StoppedHost], id: ShardId, shard: &Shard) -> Vec<Member> {
    let mut found = Vec::new();
    for host in hosts {
        match host.read(id, shard) {
            Ok(member) => found.extend(member),
            Err(error) => left_out(&format!("shard {id} of host {}", host.id), &error),
        }
    }
    found
}

fn left_out(what: &str, error: &Failure) {
    println!("left out: {what}: {}", with_flags(&error.to_string()));
}
